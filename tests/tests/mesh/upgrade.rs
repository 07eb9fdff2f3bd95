//! Connections that live long, in a process that another has taken over from.

use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::time::Duration;

use mesh::control::{AgentFrame, MeshConfig};
use model::id::{NodeId, TaskId};
use rustix::process::Signal;
use tests::shim::Shim;

use super::backend::Backend;
use super::client::Client;
use super::remote::{at_home, from_afar, wait_until_served};
use super::stage::{Authority, LIMIT, Mesh, config, free_port, tcp, wait_for};

const GRACE: &str = "--grace=2";
const LONGER: Duration = Duration::from_secs(4);

/// A mesh, a connection through it to task 1, and its configuration.
fn connected(grace: &str) -> (Mesh, Client, MeshConfig, Backend) {
    let (mut mesh, port, target) = (Mesh::with(&[grace]), free_port(), free_port());
    let (backend, wanted) = (Backend::start(1, target), config(tcp(port, target), &[1]));
    mesh.serve(&wanted);
    let mut client = Client::connect(port).unwrap();
    client.ask("GET", "/", "", "").unwrap();
    (mesh, client, wanted, backend)
}

#[test]
fn a_connection_outlasts_two_upgrades_and_is_cut_when_its_replica_stands_by() {
    let (mut mesh, mut client, wanted, _backend) = connected(GRACE);
    let earlier = [(); 2].map(|()| mesh.start_again_with(&[GRACE]));
    assert!(!client.is_closed(LONGER));
    client.ask("GET", "/", "", "").unwrap();
    mesh.serve(&MeshConfig { locals: Vec::new(), ..wanted });
    mesh.drain(1);
    assert!(!mesh.is_drained(1, Duration::from_millis(300)));
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(Duration::ZERO) });
    assert!(client.is_closed(LIMIT));
    assert!(mesh.is_drained(1, LIMIT));
    assert!(earlier.iter().all(|process| process.wait_exit(LIMIT).unwrap().success()));
}

#[test]
fn a_process_whose_sockets_were_removed_is_found_again() {
    let (mut mesh, client, wanted, _backend) = connected(GRACE);
    for name in ["mesh.sock", "mesh.handover"] {
        let socket = mesh.dir.path().join("traffic").join(name);
        std::fs::remove_file(&socket).unwrap();
        tests::wait::until_true(name, LIMIT, || socket.exists()).unwrap();
    }
    let earlier = mesh.start_again_with(&[GRACE]);
    mesh.serve(&wanted);
    drop(client);
    assert!(earlier.wait_exit(LIMIT).unwrap().success());
}

#[test]
fn a_newcomer_that_was_given_up_leaves_the_sockets_to_the_process_that_serves() {
    let mut mesh = Mesh::alone();
    // In place of that process: it has no sockets to give, and does not listen any more.
    let directory = mesh.dir.path().join("traffic");
    let listener = UnixListener::bind(directory.join("other")).unwrap();
    wait_for("its socket", || directory.join("mesh.handover").exists());
    std::fs::rename(directory.join("other"), directory.join("mesh.handover")).unwrap();
    let newcomer = mesh.start_beside(&[]);
    let (mut stream, _) = listener.accept().unwrap();
    stream.shutdown(Shutdown::Read).unwrap();
    stream.write_all(&[0, 0, 0, 1, 0x90]).unwrap();
    assert!(!newcomer.wait_exit(LIMIT).unwrap().success());
    mesh.connect_again();
}

#[test]
fn an_agent_does_not_stay_with_a_process_that_has_handed_over() {
    let (mesh, mut client, _, _backend) = connected(GRACE);
    let _newcomer = mesh.start_beside(&[GRACE]);
    mesh.process.wait_for_line("another process serves it", LIMIT).unwrap();
    client.ask("GET", "/", "", "").unwrap();
}

#[test]
fn an_earlier_process_that_is_slow_for_a_while_keeps_its_connections() {
    let (mut mesh, mut client, wanted, _backend) = connected(GRACE);
    let old = mesh.start_again_with(&[GRACE]);
    old.wait_for_line("the mesh ends when they have", LIMIT).unwrap();
    old.signal(Signal::STOP).unwrap();
    (2..2000).for_each(|task| mesh.drain(task));
    mesh.serve(&wanted);
    old.signal(Signal::CONT).unwrap();
    assert!(!client.is_closed(LONGER));
}

#[test]
fn a_connection_that_is_accepted_during_the_handover_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let shim = Shim::new(&Shim::compile(dir.path()).unwrap(), dir.path().join("orders")).unwrap();
    let mut command = Command::new("env");
    shim.put_under(&mut command);
    let (mut mesh, port, target) = (Mesh::within(command, &[]), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(tcp(port, target), &[1]));
    shim.hang_accepts(true).unwrap();
    let mut client = Client::connect(port).unwrap();
    mesh.process.wait_for_line("accept hangs", LIMIT).unwrap();
    let old = mesh.start_again();
    old.wait_for_line("the mesh ends when they have", LIMIT).unwrap();
    assert!(!client.is_closed(Duration::from_secs(1)));
    shim.hang_accepts(false).unwrap();
    assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
    drop(client);
    assert!(old.wait_exit(LIMIT).unwrap().success());
}

#[test]
fn a_hangup_cuts_no_connection() {
    let (mesh, mut client, _, _backend) = connected(GRACE);
    mesh.process.signal(Signal::HUP).unwrap();
    mesh.process.wait_for_line("SIGHUP changes nothing", LIMIT).unwrap();
    client.ask("GET", "/", "", "").unwrap();
}

#[test]
fn a_process_that_ends_opens_no_port_for_a_late_configuration() {
    let (mut mesh, client, wanted, _backend) = connected("--grace=600");
    mesh.process.signal(Signal::TERM).unwrap();
    let port = wanted.table.services[0].ports[0].published;
    wait_for("its port to close", || Client::connect(port).is_err());
    mesh.configure(&wanted);
    assert!(Client::connect(port).is_err());
    drop(client);
    assert!(mesh.process.wait_exit(LIMIT).unwrap().success());
}

#[test]
fn earlier_processes_end_with_the_one_that_serves() {
    let (mut mesh, mut client, _, _backend) = connected(GRACE);
    let earlier = [(); 2].map(|()| mesh.start_again_with(&[GRACE]));
    assert!(mesh.process.terminate(LIMIT).unwrap().success());
    assert!(client.is_closed(LIMIT));
    assert!(earlier.iter().all(|process| process.wait_exit(LIMIT).unwrap().success()));
}

#[test]
fn an_earlier_process_ends_at_once_when_its_node_has_left() {
    let (mut mesh, _client, _, _backend) = connected("--grace=600");
    let old = mesh.start_again();
    // What `orch-agent leave` does.
    assert!(mesh.process.terminate(LIMIT).unwrap().success());
    std::fs::remove_file(mesh.dir.path().join("traffic/mesh.table")).unwrap();
    assert!(old.wait_exit(LIMIT).unwrap().success());
}

#[test]
fn an_earlier_process_can_be_told_to_end() {
    let (mut mesh, mut client, _, _backend) = connected(GRACE);
    let old = mesh.start_again();
    old.wait_for_line("the mesh ends when they have", LIMIT).unwrap();
    assert!(old.terminate(LIMIT).unwrap().success());
    assert!(client.is_closed(LIMIT));
}

#[test]
fn an_earlier_process_ends_the_connections_of_a_removed_node() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), format!("127.0.0.1:{}", free_port()));
    let (_backend, wanted) = (Backend::start(1, target), config(tcp(port, target), &[1]));
    let mut home = MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) };
    there.serve(&home);
    here.serve(&from_afar(wanted, Some(address)));
    wait_until_served(port);
    let mut client = Client::connect(port).unwrap();
    client.ask("GET", "/", "", "").unwrap();
    let old = [(); 2].map(|()| there.start_again());
    client.ask("GET", "/", "", "").unwrap();
    home.table.removed = vec![NodeId(1)];
    there.serve(&home);
    assert!(client.is_closed(LIMIT));
    assert!(!old[0].log_text().contains("connections are cut"), "only its time was over");
}

#[test]
fn an_earlier_process_ends_when_its_last_bytes_have_reached_the_other_node() {
    const LENGTH: usize = 4 << 20;
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), format!("127.0.0.1:{}", free_port()));
    let (backend, wanted) = (Backend::start(1, target), config(tcp(port, target), &[1]));
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&from_afar(wanted, Some(address)));
    wait_until_served(port);
    let (mut client, before) = (Client::connect(port).unwrap(), backend.requests());
    client.send(format!("GET /held?{LENGTH} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).unwrap();
    // So the replica's last byte is the end of the whole connection.
    client.finish();
    tests::wait::until_true("the request", LIMIT, || backend.requests() > before).unwrap();
    let old = there.start_again();
    backend.release();
    assert_eq!(client.receive().unwrap().body.len(), LENGTH);
    assert!(old.wait_exit(LIMIT).unwrap().success());
}

#[test]
fn a_node_of_a_former_authority_opens_nothing_new_and_what_is_open_goes_on() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), format!("127.0.0.1:{}", free_port()));
    let (_backend, wanted) = (Backend::start(1, target), config(tcp(port, target), &[1]));
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&from_afar(wanted, Some(address)));
    wait_until_served(port);
    let mut client = Client::connect(port).unwrap();
    client.ask("GET", "/", "", "").unwrap();
    let next = Authority::found();
    next.take_over(&there);
    super::stage::wait_for("a refusal", || Client::connect(port).unwrap().ask("GET", "/", "", "").is_err());
    client.ask("GET", "/", "", "").unwrap();
    next.take_over(&here);
    wait_until_served(port);
    client.ask("GET", "/", "", "").unwrap();
}
