//! Requests through the proxy: the real mesh process, between a client and a replica on loopback.
//!
//! This thread is both of them, one word after the other, so that the process reads and writes the same in every run.

use std::{
    fs::Permissions,
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use mesh::control::{LocalTask, MeshConfig};
use model::{
    id::{NodeId, ServiceId, TaskId},
    traffic::route::{Endpoint, HttpPort, IngressPort, RouteTable, ServiceRoute},
};
use rustix::net::{RecvFlags, recv};
use tests::{
    mesh::{Agent, Authority},
    process::Process,
    wait,
};

use super::callgrind::{Cost, Profile};

/// A request's head without its last field.
const REQUEST: &str = "GET /ispyb/rest/proposal/list?limit=20 HTTP/1.1\r\nHost: ispyb.example\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64)\r\n\
    Accept: application/json\r\nAccept-Encoding: gzip, deflate, br\r\nCookie: JSESSIONID=0A1B2C3D4E5F\r\n";
const ANSWER: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 13\r\n\r\n{\"list\": [1]}";
/// What a connection does whenever there is something to be done on it.
const SERVE: &str = "orch_agent::mesh::ports::serve::{closure#0}";
/// Under callgrind everything takes fifty times as long.
const LIMIT: Duration = Duration::from_secs(60);

/// What clients ask, one after the other.
#[derive(Debug, Clone, Copy)]
pub struct Piece {
    /// In the record.
    pub name: &'static str,
    connections: usize,
    /// On each of them.
    requests: usize,
    /// With a full handshake of TLS 1.3 on each.
    secure: bool,
}

/// Requests on a kept connection, as most come; and what a new one costs, without TLS and with it.
pub const PIECES: [Piece; 3] = [
    Piece { name: "request", connections: 1, requests: 100, secure: false },
    Piece { name: "connection", connections: 50, requests: 1, secure: false },
    Piece { name: "handshake", connections: 10, requests: 1, secure: true },
];

/// Counts what the process does for the connections of a piece.
///
/// # Errors
/// It does not start, or a request is not answered.
pub fn count(agent: &Path, piece: Piece, directory: &Path) -> Result<Cost> {
    Authority::found()?.enrol(directory, NodeId(1))?;
    let profile = Profile { path: directory.join("profile"), function: SERVE };
    let mut command = profile.command(agent);
    command.arg("mesh").arg("--dir").arg(directory).arg("--resolv-conf").arg(directory.join("resolv.conf"));
    let process = Process::spawn("mesh", directory, command)?;
    let replica = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    // Free a moment ago, on every address.
    let published = tests::port::free();
    // Where the process may read it as the user that it becomes.
    let files = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
    // No port presents what the cluster's own has issued.
    let authority = Authority::found()?;
    let tls = piece.secure.then(|| authority.site(files.path())).transpose()?;
    let port = HttpPort { tls, ..HttpPort::default() };
    let words = || process.log_text();
    let mut configured = Agent::connect(directory, LIMIT).with_context(words)?;
    let config = config(published, replica.local_addr()?.port(), port);
    let problems = configured.configure(&config).with_context(words)?;
    ensure!(problems.is_empty(), "the mesh: {problems:?}");
    replica.set_nonblocking(true)?;
    let mut replica = Replica { listener: replica, connections: Vec::new() };
    for _ in 0..piece.connections {
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, published))?;
        client.set_read_timeout(Some(LIMIT))?;
        client.set_nodelay(true)?;
        let asked = match piece.secure {
            true => converse(&mut authority.greet(client)?, piece.requests, &mut replica),
            false => converse(&mut client, piece.requests, &mut replica),
        };
        asked.with_context(words)?;
    }
    ensure!(process.terminate(LIMIT)?.success(), "the mesh failed:\n{}", process.log_text());
    profile.read()
}

/// The requests of one connection, which the last of them ends.
fn converse(client: &mut (impl Read + Write), requests: usize, replica: &mut Replica) -> Result<()> {
    for number in 1..=requests {
        let connection = if number < requests { "keep-alive" } else { "close" };
        client.write_all(format!("{REQUEST}Connection: {connection}\r\n\r\n").as_bytes())?;
        client.flush()?;
        replica.answer()?;
        read_until(client, "{\"list\": [1]}")?;
    }
    ensure!(client.read(&mut [0])? == 0, "the mesh said more than its answer");
    Ok(())
}

/// The other end of the process's connections to its one replica.
struct Replica {
    listener: TcpListener,
    connections: Vec<TcpStream>,
}

impl Replica {
    /// Answers the next request, on whichever connection it comes.
    fn answer(&mut self) -> Result<()> {
        let asked = wait::until_every(Duration::from_millis(1), "a request at the replica", LIMIT, || {
            self.connections.extend(self.listener.accept().map(|(stream, _)| stream));
            let has_request = |stream| recv(stream, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT);
            self.connections.iter().position(|stream| has_request(stream).is_ok_and(|(read, _)| read > 0))
        })?;
        let stream = &mut self.connections[asked];
        stream.set_read_timeout(Some(LIMIT))?;
        read_until(stream, "\r\n\r\n")?;
        Ok(stream.write_all(ANSWER.as_bytes())?)
    }
}

/// Reads a message whose end is known.
fn read_until(stream: &mut impl Read, end: &str) -> Result<()> {
    let (mut read, mut buffer) = (Vec::new(), [0; 4096]);
    while !read.ends_with(end.as_bytes()) {
        let count = stream.read(&mut buffer)?;
        ensure!(count > 0, "the mesh hung up after {:?}", String::from_utf8_lossy(&read));
        read.extend_from_slice(&buffer[..count]);
    }
    Ok(())
}

/// A service with one replica.
fn config(published: u16, target: u16, port: HttpPort) -> MeshConfig {
    let task = TaskId(1);
    let service = ServiceRoute {
        service: ServiceId(1),
        name: "ispyb".to_owned(),
        addresses: Vec::new(),
        ports: vec![IngressPort {
            published,
            target,
            http: Some(port),
            proxy_protocol: false,
            ..IngressPort::default()
        }],
        endpoints: vec![Endpoint {
            attempt: 1,
            is_unheard: false,
            listening: None,
            task,
            node: NodeId(1),
            addresses: Vec::new(),
            targets: Vec::new(),
            hostname: String::new(),
            ..Endpoint::default()
        }],
        ..ServiceRoute::default()
    };
    MeshConfig {
        table: RouteTable { ingress: true, services: vec![service], ..RouteTable::default() },
        locals: [LocalTask {
            task,
            service: ServiceId(1),
            address: Ipv4Addr::LOCALHOST,
            attempt: 1,
            unready: false,
        }]
        .into(),
        ..MeshConfig::default()
    }
}
