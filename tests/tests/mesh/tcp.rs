//! Layer 4.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use mesh::control::AgentFrame;
use model::id::TaskId;
use tests::wait;

use super::backend::Backend;
use super::client::{Client, Load, get};
use super::stage::{LIMIT, Mesh, config, free_port, http, tcp};

#[test]
fn connections_are_spread_over_the_replicas() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(tcp(port, target), &[1, 2]));
    for _ in 0..40 {
        assert_eq!(get(port, "/").status, 200);
    }
    assert!(backends.iter().all(|backend| backend.requests() >= 5), "{:?}", backends.map(|b| b.requests()));
}

#[test]
fn replicas_of_two_releases_are_reached_each_on_its_own_port() {
    for kind in [tcp, http] {
        let (mut mesh, port, targets) = (Mesh::alone(), free_port(), [free_port(), free_port()]);
        let backends = [Backend::start(1, targets[0]), Backend::start(2, targets[1])];
        let mut wanted = config(kind(port, targets[1]), &[1, 2]);
        wanted.table.services[0].endpoints[0].targets = vec![targets[0]];
        mesh.serve(&wanted);
        let both_answer = || {
            assert_eq!(get(port, "/").status, 200);
            backends.iter().all(|backend| backend.requests() >= 3)
        };
        wait::until_true("answers of both", LIMIT, both_answer).unwrap();
        assert_eq!(mesh.stats(1).unwrap().failed, 0);
    }
}

#[test]
fn a_dead_replica_costs_no_new_connection() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(tcp(port, target), &[1, 2]));
    backends[0].kill();
    for _ in 0..40 {
        assert_eq!(get(port, "/").body, "task 2");
    }
    let stats = mesh.stats(1).unwrap();
    assert!(stats.failed < 5, "{stats:?}");
    // Its time out may just have ended; the next connection that tries it begins another.
    let is_ejected = || {
        assert_eq!(get(port, "/").body, "task 2");
        mesh.stats(1).unwrap().ejected
    };
    wait::until_true("it to be left out", LIMIT, is_ejected).unwrap();
}

#[test]
fn new_connections_survive_the_death_of_a_replica_under_load() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(tcp(port, target), &[1, 2]));
    let load = Load::start(port, 4, "GET", true);
    load.wait_for(200);
    backends[0].kill();
    load.wait_for(400);
    let (done, failed) = load.stop();
    // Those that were under way on the dead one: one for each client at most.
    assert!(failed.len() <= 4, "{} of {done}: {failed:?}", failed.len());
}

#[test]
fn without_a_replica_a_connection_is_closed_at_once() {
    let (mut mesh, port) = (Mesh::alone(), free_port());
    mesh.serve(&config(tcp(port, free_port()), &[]));
    let closed = || Client::connect(port).unwrap().is_closed(LIMIT);
    assert!(wait::until_quick("the end", Duration::from_secs(2), LIMIT, closed).unwrap());
}

#[test]
fn a_container_learns_the_client_by_the_proxy_protocol() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let listener = std::net::TcpListener::bind((super::stage::address_of(1), target)).unwrap();
    let mut published = tcp(port, target);
    published.proxy_protocol = true;
    mesh.serve(&config(published, &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"hello").unwrap();
    let (mut accepted, _) = listener.accept().unwrap();
    let mut bytes = [0; 33];
    std::io::Read::read_exact(&mut accepted, &mut bytes).unwrap();
    assert_eq!((bytes[12], bytes[13], &bytes[16..20]), (0x21, 0x11, &[127, 0, 0, 1][..]));
    assert_eq!(bytes[26..28], port.to_be_bytes());
    assert_eq!(&bytes[28..], b"hello");
}

#[test]
fn a_taken_port_is_a_problem_until_it_is_free_and_hinders_no_other() {
    let (mut mesh, port, other, target) = (Mesh::alone(), free_port(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let holder = std::net::TcpListener::bind(("0.0.0.0", port)).unwrap();
    let mut wanted = config(tcp(port, target), &[1]);
    wanted.table.services[0].ports.push(tcp(other, target));
    let problems = mesh.configure(&wanted);
    assert!(problems.len() == 1 && problems[0].contains(&format!("port {port}")), "{problems:?}");
    assert_eq!(get(other, "/").status, 200);
    drop(holder);
    wait::until_true("the port to be taken", LIMIT, || Client::connect(port).is_ok()).unwrap();
    assert_eq!(get(port, "/").status, 200);
}

#[test]
fn a_port_of_the_machines_own_service_is_left_to_it_while_it_restarts() {
    let (mut mesh, target) = (Mesh::alone(), free_port());
    let _backend = Backend::start(1, target);
    let own = (600..1_000).find_map(|port| TcpListener::bind(("0.0.0.0", port)).ok()).expect("a low port");
    let port = own.local_addr().unwrap().port();
    let problems = mesh.configure(&config(tcp(port, target), &[1]));
    assert!(problems.len() == 1 && problems[0].contains("a service of this machine"), "{problems:?}");
    drop(own);
    // The mesh looks each second.
    let taken =
        wait::until_true("the port to be taken", Duration::from_secs(4), || Client::connect(port).is_ok());
    assert!(taken.is_err(), "port {port} was taken");
    let again = TcpListener::bind(("0.0.0.0", port)).expect("it has its port again");
    drop(again);
    // Whoever publishes it anew means it.
    mesh.serve(&config(tcp(free_port(), target), &[1]));
    mesh.serve(&config(tcp(port, target), &[1]));
    assert_eq!(get(port, "/").status, 200);
}

#[test]
fn a_replica_that_stands_by_loses_its_clients_and_has_new_ones_when_it_is_back() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(tcp(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    assert_eq!(client.ask("GET", "/", "", "").unwrap().body, "task 1");
    mesh.serve(&config(tcp(port, target), &[2]));
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(3 * LIMIT) });
    // Frames are answered in order, so it drains after this.
    mesh.stats(1);
    assert_eq!(client.ask("GET", "/", "", "").unwrap().body, "task 1", "what is under way has its time");
    let (begun, soon) = (Instant::now(), Duration::from_millis(200));
    mesh.send(&AgentFrame::Drain { task: TaskId(1), cut_after: Some(soon) });
    assert!(client.is_closed(LIMIT));
    assert!(begun.elapsed() >= soon, "it was cut early");
    assert_eq!(get(port, "/").body, "task 2");
    mesh.serve(&config(tcp(port, target), &[1]));
    assert_eq!(get(port, "/").body, "task 1");
}

#[test]
fn bulk_passes_whole_both_ways() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(tcp(port, target), &[1]));
    let body = "x".repeat(8 << 20);
    let answer = Client::connect(port).unwrap().ask("PUT", "/length", "", &body).unwrap();
    assert_eq!(answer.body, body.len().to_string());
}
