//! What one client does costs the others nothing.

use std::collections::BTreeSet;

use mesh::control::MeshConfig;
use tests::wait;

use super::backend::Backend;
use super::client::{Client, get};
use super::remote::{at_home, from_afar, wait_until_served};
use super::stage::{Authority, LIMIT, Mesh, config, free_port, http, withdrawn};

#[test]
fn an_answer_with_too_many_fields_is_not_asked_of_another_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(http(port, target), &[1, 2]));
    let refused = get(port, "/fields");
    assert!(refused.status == 502 && refused.body.contains("more than 100 fields"), "{}", refused.body);
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 1);
}

#[test]
fn the_connection_of_a_refused_upload_carries_no_other_request() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    assert_eq!(client.ask("POST", "/refuse", "", &"x".repeat(300_000)).unwrap().status, 403);
    assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
    assert_eq!(backend.connections(), 2);
}

#[test]
fn a_connection_is_kept_unless_its_replica_has_failed_or_may_have_left_a_body_unread() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    let mut is_kept = |status: u16, body: &str| {
        assert_eq!(client.ask("PUT", &format!("/status?{status}"), "", body).unwrap().status, status);
        let before = backend.connections();
        assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
        backend.connections() == before
    };
    assert!(!is_kept(401, "{}") && !is_kept(500, ""));
    assert!(is_kept(401, "") && is_kept(303, "{}") && is_kept(429, "{}"));
}

#[test]
fn a_connection_that_a_replica_may_take_for_logged_in_is_not_shared() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    for (scheme, is_kept) in [("NTLM", false), ("negotiate", false), ("Bearer", true)] {
        let field = format!("Authorization: {scheme} e30=\r\n");
        assert!(client.ask("GET", "/head", &field, "").unwrap().body.contains(&field));
        let before = backend.connections();
        assert_eq!(client.ask("GET", "/", "", "").unwrap().status, 200);
        assert_eq!(backend.connections() == before, is_kept, "{scheme}");
    }
}

#[test]
fn idle_websockets_keep_no_requests_from_their_replica() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backends = [1, 2].map(|task| Backend::start(task, target));
    mesh.serve(&config(http(port, target), &[1, 2]));
    let mut socket = Client::connect(port).unwrap();
    let answer = socket.ask("GET", "/socket", "Connection: Upgrade\r\nUpgrade: websocket\r\n", "").unwrap();
    assert_eq!(answer.status, 101);
    let mut client = Client::connect(port).unwrap();
    let answered: BTreeSet<String> = (0..60).map(|_| client.ask("GET", "/", "", "").unwrap().body).collect();
    assert_eq!(answered.len(), 2);
}

#[test]
fn a_replica_whose_first_page_is_slow_does_not_stay_left_out() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    let mut published = http(port, target);
    published.http.as_mut().unwrap().path = "/slow".into();
    mesh.serve(&config(published, &[1]));
    backend.freeze();
    let mut client = Client::connect(port).unwrap();
    client.send(b"POST /slow HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").unwrap();
    wait::until_true("the question", LIMIT, || backend.asked() > 0).unwrap();
    // Its answer would clear the replica too.
    drop(client);
    wait::until_true("its end", LIMIT, || mesh.stats(1).is_some_and(|it| it.in_flight == 0)).unwrap();
    backend.release();
    wait::until_true("its return", 2 * LIMIT, || mesh.stats(1).is_some_and(|it| !it.ejected)).unwrap();
}

#[test]
fn a_slow_request_stays_with_a_replica_that_leaves_another_node() {
    let authority = Authority::found();
    let (mut here, mut there) = (Mesh::start(&authority, 1), Mesh::start(&authority, 2));
    let (port, target, address) = (free_port(), free_port(), format!("127.0.0.1:{}", free_port()));
    let backends = [1, 2].map(|task| Backend::start(task, target));
    let both = config(http(port, target), &[1, 2]);
    there.serve(&MeshConfig { listen: Some(address.clone()), ..at_home(both.clone(), None) });
    here.serve(&from_afar(both.clone(), Some(address.clone())));
    wait_until_served(port);
    let before = backends.each_ref().map(Backend::requests);
    let [mut client, mut other] = [(); 2].map(|()| Client::connect(port).unwrap());
    client.send(b"GET /held HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let holder = || (0..2).find(|at| backends[*at].requests() > before[*at]);
    let holder = wait::until("the request", LIMIT, holder).unwrap();
    let (leaves, stays) = (holder as u64 + 1, &backends[1 - holder]);
    there.drain(leaves);
    here.serve(&from_afar(withdrawn(&both, leaves), Some(address)));
    // The questions about another slow request tell the time: the third comes after 4 s.
    other.send(b"POST /held HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").unwrap();
    wait::until_true("time to pass", 2 * LIMIT, || stays.asked() > 2).unwrap();
    backends.iter().for_each(Backend::release);
    assert_eq!(client.receive().unwrap().body, format!("task {leaves}"));
}
