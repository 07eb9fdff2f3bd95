//! What one client does costs the others nothing.

use std::collections::BTreeSet;

use tests::wait;

use super::backend::Backend;
use super::client::{Client, get};
use super::stage::{LIMIT, Mesh, config, free_port, http};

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
