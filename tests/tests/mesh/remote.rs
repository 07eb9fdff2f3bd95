//! The leg between two nodes.

use std::{
    io::{BufReader, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use mesh::control::MeshConfig;
use model::{
    id::{NodeId, TaskId},
    traffic::route::IngressPort,
};
use rustix::process::{Resource, Rlimit};
use tests::wait;

use super::{
    backend::Backend,
    client::{Client, Load, get},
    http::{answer_early, is_answered_after_full_queue},
    stage::{Authority, LIMIT, Mesh, address_of, config, free_port, http, peer, tcp},
};

/// Where a node of a test is dialled.
fn somewhere() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// An ingress node's view of a service whose tasks run on node 2.
pub fn from_afar(mut config: MeshConfig, dialled_at: Option<String>) -> MeshConfig {
    config.locals.clear();
    config.table.services[0].endpoints.iter_mut().for_each(|endpoint| endpoint.node = NodeId(2));
    config.table.peers = vec![peer(2, dialled_at)];
    config
}

/// The other node's view: it has the tasks and publishes nothing.
pub fn at_home(mut config: MeshConfig, hub: Option<String>) -> MeshConfig {
    config.table.ingress = false;
    config.table.services[0].endpoints.iter_mut().for_each(|endpoint| endpoint.node = NodeId(2));
    config.table.peers = vec![peer(1, hub)];
    config
}

pub fn wait_until_served(port: u16) {
    let served = || Client::connect(port).and_then(|mut client| client.ask("GET", "/", "", "")).ok();
    wait::until_true("an answer from afar", LIMIT, || served().is_some_and(|answer| answer.status == 200))
        .unwrap();
}

/// Two meshes that carry a port to task 1 on the second node, once it answers.
fn between_nodes(port: IngressPort) -> [Mesh; 2] {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let address = somewhere();
    let (port, wanted) = (port.published, config(port, &[1]));
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&MeshConfig { listen: Some(somewhere()), ..from_afar(wanted, Some(address)) });
    wait_until_served(port);
    [here, there]
}

/// Reads the end of a connection, and writes until that fails.
fn learns_of_close(mut end: TcpStream) {
    assert_eq!(end.read(&mut [0]).unwrap(), 0);
    end.set_write_timeout(Some(LIMIT)).unwrap();
    let failed = std::iter::repeat_with(|| end.write_all(&[0; 1 << 16])).find_map(Result::err).unwrap();
    assert_ne!(failed.kind(), ErrorKind::WouldBlock, "it waits for ever");
}

#[test]
fn a_request_that_is_given_up_does_not_stay_on_the_node_of_a_replica_that_hangs() {
    let (port, target) = (free_port(), free_port());
    let backend = Backend::start(1, target);
    let [_here, mut there] = between_nodes(http(port, target));
    let (mut client, before) = (Client::connect(port).unwrap(), backend.requests());
    client.send(b"POST /never HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    wait::until_true("the request", LIMIT, || backend.requests() > before).unwrap();
    drop(client);
    there.drain(1);
    assert!(there.is_drained(1, LIMIT));
}

#[test]
fn a_client_that_only_writes_learns_that_a_task_on_another_node_has_closed() {
    let (port, target) = (free_port(), free_port());
    let _backend = Backend::start(1, target);
    let _meshes = between_nodes(tcp(port, target));
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.write_all(b"GET /break HTTP/1.1\r\n\r\n").unwrap();
    learns_of_close(client);
}

#[test]
fn a_task_that_only_writes_learns_that_a_client_on_another_node_has_closed() {
    let (port, target) = (free_port(), free_port());
    let backend = Backend::start(1, target);
    let _meshes = between_nodes(tcp(port, target));
    drop(backend);
    let listener = TcpListener::bind((address_of(1), target)).unwrap();
    let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let (task, _) = listener.accept().unwrap();
    drop(client);
    learns_of_close(task);
}

#[test]
fn an_answer_without_a_length_is_whole_only_if_its_task_has_ended_it() {
    for end in ["close", "reset", "node lost"] {
        let (port, target) = (free_port(), free_port());
        let backend = Backend::start(1, target);
        let [_here, there] = between_nodes(http(port, target));
        drop(backend);
        let replica = answer_early(target, "HTTP/1.0 200 OK\r\n\r\nsome", BufReader::into_inner);
        let mut client = Client::connect(port).unwrap();
        client.send(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        assert_eq!(client.receive_head().unwrap().status, 200);
        assert_eq!(client.read(9).unwrap(), b"4\r\nsome\r\n");
        let socket = replica.join().unwrap();
        match end {
            "reset" => rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO)).unwrap(),
            "node lost" => drop(there),
            _ => {}
        }
        drop(socket);
        assert_eq!(client.read(5).is_ok(), end == "close", "{end}");
    }
}

#[test]
fn the_only_task_is_waited_for_while_its_queue_is_full() {
    let (port, target) = (free_port(), free_port());
    let backend = Backend::start(1, target);
    let _meshes = between_nodes(tcp(port, target));
    drop(backend);
    is_answered_after_full_queue(port, target, "none=0");
}

#[test]
fn connections_between_two_nodes_grow_with_what_they_carry() {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    rustix::process::setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let (port, target) = (free_port(), free_port());
    let backend = Backend::start(1, target);
    let _meshes = between_nodes(tcp(port, target));
    drop(backend);
    let listener = TcpListener::bind((address_of(1), target)).unwrap();
    // More than the first two hold.
    const HELD: usize = 1_100;
    let greet = |mut server: TcpStream| server.write_all(b"!").map(|()| server);
    let servers = thread::spawn(move || Vec::from_iter(listener.incoming().flatten().take(HELD).map(greet)));
    let mut clients = Vec::new();
    for _ in 0..HELD {
        clients.push(Client::connect(port).unwrap());
        clients.last_mut().unwrap().read(1).unwrap();
    }
    servers.join().unwrap();
}

#[test]
fn a_request_goes_to_a_task_on_another_node() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, raw, target, address) = (free_port(), free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let mut wanted = config(http(port, target), &[1]);
    wanted.table.services[0].ports.push(tcp(raw, target));
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&MeshConfig { listen: Some(somewhere()), ..from_afar(wanted, Some(address)) });
    wait_until_served(port);
    assert_eq!((get(port, "/").body.as_str(), get(raw, "/").body.as_str()), ("task 1", "task 1"));
    let body = "z".repeat(8 << 20);
    for port in [port, raw] {
        let answer = Client::connect(port).unwrap().ask("PUT", "/length", "", &body).unwrap();
        assert_eq!(answer.body, body.len().to_string());
    }
    let mut client = Client::connect(port).unwrap();
    client.ask("GET", "/socket", "Connection: Upgrade\r\nUpgrade: websocket\r\n", "").unwrap();
    client.send(b"echo").unwrap();
    assert_eq!(client.read(4).unwrap(), b"echo");
}

#[test]
fn kept_connections_of_another_node_end_when_a_task_is_unready_without_managers() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    let ready = MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) };
    there.serve(&ready);
    here.serve(&MeshConfig { listen: Some(somewhere()), ..from_afar(wanted, Some(address)) });
    wait_until_served(port);
    // Whether a request takes a kept connection is up to the pool; this one is known to be open.
    let mut kept = Client::connect(port).unwrap();
    kept.ask("GET", "/socket", "Connection: Upgrade\r\nUpgrade: websocket\r\n", "").unwrap();
    let mut echoes = || kept.send(b"echo").is_ok() && kept.read(4).is_ok_and(|echo| echo == b"echo");
    assert!(echoes());
    let mut unready = ready.clone();
    unready.locals[0].unready = true;
    there.serve(&unready);
    wait::until_true("the end of the connection", LIMIT, || !echoes()).unwrap();
    assert_ne!(get(port, "/").status, 200);
    there.serve(&ready);
    wait_until_served(port);
}

#[test]
fn a_node_that_only_dials_out_serves_its_tasks_all_the_same() {
    let authority = Authority::found();
    let (mut hub, mut workstation) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    hub.serve(&MeshConfig { listen: Some(address.clone()), ..from_afar(wanted.clone(), None) });
    assert_eq!(get(port, "/").status, 503);
    workstation.serve(&at_home(wanted, Some(address)));
    wait_until_served(port);
    let load = Load::start(port, 4, "GET", false);
    load.wait_for(200);
    // A hub that was killed is dialled again.
    hub.process.kill().unwrap();
    drop(load.stop());
    drop(hub.start_again());
    wait_until_served(port);
}

#[test]
fn a_hub_is_replaced_without_a_failed_request_to_a_node_that_only_dials_out() {
    let authority = Authority::found();
    let (mut hub, mut workstation) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    hub.serve(&MeshConfig { listen: Some(address.clone()), ..from_afar(wanted.clone(), None) });
    workstation.serve(&at_home(wanted, Some(address)));
    wait_until_served(port);
    let load = Load::start(port, 3, "GET", false);
    load.wait_for(100);
    let old = hub.start_again();
    load.wait_for(300);
    assert!(old.wait_exit(LIMIT).unwrap().success());
    load.wait_for(100);
    let old = workstation.start_again();
    load.wait_for(300);
    assert!(old.wait_exit(LIMIT).unwrap().success());
    load.wait_for(100);
    let (done, failed) = load.stop();
    assert!(failed.is_empty(), "{} of {done}: {failed:?}", failed.len());
}

#[test]
fn a_task_that_is_not_there_is_refused_at_once() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backends = [1, 2].map(|task| Backend::start(task, target));
    let both = config(http(port, target), &[1, 2]);
    let mut one = at_home(both.clone(), None);
    one.locals.retain(|local| local.task == TaskId(2));
    there.serve(&MeshConfig { listen: Some(address.clone()), ..one });
    here.serve(&from_afar(both, Some(address)));
    wait_until_served(port);
    for _ in 0..20 {
        assert_eq!(get(port, "/").body, "task 2");
    }
    there.drain(2);
    // The connection that was kept for the next request is given up first.
    assert!(there.is_drained(2, LIMIT));
    assert_eq!(get(port, "/").status, 503, "what drains is opened for nobody");
}

#[test]
fn a_drain_waits_for_streams_from_other_nodes() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let wanted = config(tcp(port, target), &[1]);
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&from_afar(wanted, Some(address)));
    wait_until_served(port);
    let mut client = Client::connect(port).unwrap();
    client.ask("GET", "/", "", "").unwrap();
    there.drain(1);
    assert!(!there.is_drained(1, Duration::from_millis(200)));
    client.ask("GET", "/", "", "").unwrap();
    drop(client);
    assert!(there.is_drained(1, LIMIT));
}

#[test]
fn a_withdrawal_closes_idle_connections_on_the_other_node() {
    // They would be kept for twice as long; a busy machine may take more than one try.
    wait::until_true("a drain that waits for none", 3 * LIMIT, is_drained_at_once).unwrap();
}

fn is_drained_at_once() -> bool {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let _backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    let view = from_afar(wanted, Some(address));
    here.serve(&view);
    wait_until_served(port);
    here.serve(&super::stage::withdrawn(&view, 1));
    there.drain(1);
    there.is_drained(1, Duration::from_secs(2))
}

#[test]
fn a_node_of_another_cluster_is_refused() {
    let (mut here, mut there) = (Mesh::start(&Authority::found(), 1), Mesh::start(&Authority::found(), 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&from_afar(wanted, Some(address)));
    there.process.wait_for_line("refused", LIMIT).unwrap();
    here.process.wait_for_line("not connected", LIMIT).unwrap();
    assert_eq!((get(port, "/").status, backend.requests()), (503, 0));
}

#[test]
fn another_node_than_the_expected_one_is_not_trusted_with_a_request() {
    let authority = Authority::found();
    let (mut here, mut other) = (Mesh::start(&authority, 1), Mesh::start(&authority, 3));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    other.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) });
    here.serve(&from_afar(wanted, Some(address)));
    here.process.wait_for_line("the other side is orch://", LIMIT).unwrap();
    assert_eq!((get(port, "/").status, backend.requests()), (503, 0));
}

#[test]
fn a_node_that_cannot_be_reached_is_a_problem_until_it_can() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (wanted, address) = (config(http(free_port(), free_port()), &[1]), somewhere());
    let afar = from_afar(wanted.clone(), Some(address.clone()));
    here.serve(&afar);
    here.process.wait_for_line("no connection with", LIMIT).unwrap();
    let problems = here.configure(&afar);
    assert!(problems.len() == 1 && problems[0].contains(&address), "{problems:?}");
    there.serve(&MeshConfig { listen: Some(address), ..at_home(wanted, None) });
    wait::until_true("the problem to end", LIMIT, || here.configure(&afar).is_empty()).unwrap();
}

#[test]
fn who_says_nothing_to_the_other_nodes_port_is_cut_off() {
    let mut there = Mesh::alone();
    let address = somewhere();
    there.serve(&MeshConfig { listen: Some(address.clone()), ..MeshConfig::default() });
    let mut silent = TcpStream::connect(&address).unwrap();
    silent.set_read_timeout(Some(LIMIT)).unwrap();
    let ended = std::io::Read::read(&mut silent, &mut [0]).or_else(|error| match error.kind() {
        std::io::ErrorKind::ConnectionReset => Ok(0),
        _ => Err(error),
    });
    assert_eq!(ended.unwrap(), 0);
}

#[test]
fn a_removed_nodes_connections_end_and_its_certificate_opens_none() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), somewhere());
    let backend = Backend::start(1, target);
    let wanted = config(http(port, target), &[1]);
    let mut home = MeshConfig { listen: Some(address.clone()), ..at_home(wanted.clone(), None) };
    there.serve(&home);
    here.serve(&from_afar(wanted, Some(address)));
    wait_until_served(port);
    let mut hung = Client::connect(port).unwrap();
    hung.send(b"GET /never HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    wait::until_true("a request that hangs", LIMIT, || backend.requests() >= 2).unwrap();

    home.table.removed = vec![NodeId(1)];
    let removed = Instant::now();
    there.serve(&home);
    here.process.wait_for_line("disconnected", LIMIT).unwrap();
    let refusals = || there.process.log_text().matches("was removed from the cluster").count();
    wait::until_true("it to dial again and again", LIMIT, || refusals() >= 4).unwrap();
    // A slow machine only makes it later.
    assert!(removed.elapsed() > Duration::from_millis(500), "it does not pause between its dials");
    assert_eq!(get(port, "/").status, 503);
}
