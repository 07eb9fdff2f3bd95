//! What one client does costs the others nothing.

use std::collections::BTreeSet;

use super::backend::Backend;
use super::client::{Client, get};
use super::stage::{Mesh, config, free_port, http};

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
