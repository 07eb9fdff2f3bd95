//! How a client's connection to an HTTP port begins and ends.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use hyper::client::conn::http2::handshake;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tests::wait;

use super::backend::Backend;
use super::client::Client;
use super::stage::{LIMIT, Mesh, config, free_port, http, tcp};

#[test]
fn the_last_answer_of_a_connection_comes_together_with_its_end() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    // Sent apart, both may still be there by the time that a busy client looks.
    let together = (0..100).filter(|_| {
        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.set_read_timeout(Some(LIMIT)).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
        assert!(client.read(&mut [0; 4096]).unwrap() > 0);
        client.set_nonblocking(true).unwrap();
        matches!(client.read(&mut [0]), Ok(0))
    });
    assert_eq!(together.count(), 100);
}

#[test]
fn the_last_answer_reaches_a_client_that_has_sent_more_than_was_read() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut client = Client::connect(port).unwrap();
    client.send(b"GET /held HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
    client.send(&[b'x'; 150_000]).unwrap();
    wait::until_true("the request to arrive", LIMIT, || backend.requests() == 1).unwrap();
    backend.release();
    assert_eq!(client.receive().unwrap().status, 200);
}

/// States of TCP, as `/proc/net/tcp` has them.
const SYN_RECV: &str = "03";
const FIN_WAIT: [&str; 2] = ["04", "05"];

/// Whether the other end of a client's connection is in this state.
fn peer_is(client: &TcpStream, state: &str) -> bool {
    let ends = [client.peer_addr(), client.local_addr()].map(|end| format!(":{:04X}", end.unwrap().port()));
    let tables = ["tcp", "tcp6"].map(|table| std::fs::read_to_string(format!("/proc/net/{table}")));
    tables.iter().flatten().flat_map(|table| table.lines()).any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields[1].ends_with(&ends[0]) && fields[2].ends_with(&ends[1]) && fields[3] == state
    })
}

/// Whether the kernel keeps a new connection to a port from whoever listens there.
fn is_deferred(port: u16) -> bool {
    peer_is(&TcpStream::connect(("127.0.0.1", port)).unwrap(), SYN_RECV)
}

#[test]
fn a_late_line_end_after_a_body_does_not_cut_the_last_answer() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let backend = Backend::start(1, target);
    backend.release();
    mesh.serve(&config(http(port, target), &[1]));
    let is_whole = |_| {
        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.set_read_timeout(Some(LIMIT)).unwrap();
        let request = "POST /held?300000 HTTP/1.0\r\nHost: a\r\nContent-Length: 1\r\n\r\nx";
        client.write_all(request.as_bytes()).unwrap();
        // Unless the kernel has no room for all of the answer: then the line end is read anyway.
        let is_written = || FIN_WAIT.iter().any(|state| peer_is(&client, state));
        drop(wait::until_true("the answer to be written", Duration::from_secs(5), is_written));
        client.write_all(b"\r\n").unwrap();
        client.read_to_end(&mut Vec::new()).is_ok_and(|length| length > 300_000)
    };
    // The proxy waits two seconds for such bytes, which a busy test may miss.
    assert!((0..3).any(is_whole));
}

#[test]
fn a_silent_client_waits_in_the_kernel_only_while_its_port_speaks_http() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    for _ in 0..2 {
        mesh.serve(&config(http(port, target), &[1]));
        // After a second it is accepted, and a busy test may look later than that.
        wait::until_true("a connection to be deferred", LIMIT, || is_deferred(port)).unwrap();
        // A database greets first, and would do so a second late.
        mesh.serve(&config(tcp(port, target), &[1]));
        wait::until_true("a connection to be accepted at once", LIMIT, || !is_deferred(port)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_connections_end_when_their_port_has_become_one_of_tcp() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    mesh.serve(&config(http(port, target), &[1]));
    let mut first = Client::connect(port).unwrap();
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let (mut second, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut statuses = async || {
        let request = http::Request::get("http://a/").body(String::new()).unwrap();
        let of_second = second.send_request(request).await.unwrap().status().as_u16();
        [first.ask("GET", "/", "", "").unwrap().status, of_second]
    };
    assert_eq!(statuses().await, [200, 200]);
    mesh.serve(&config(tcp(port, target), &[1]));
    assert_eq!(statuses().await, [503, 503]);
    assert!(tokio::time::timeout(LIMIT, connection).await.is_ok(), "that of HTTP/2 has ended");
    assert!(first.is_closed(LIMIT));
}
