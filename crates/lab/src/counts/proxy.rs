//! Requests through the proxy: the real mesh process, between a client and a replica on loopback.
//!
//! This thread is both of them, one word after the other, so that the process reads and writes the same in every run.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mesh::control::{LocalTask, MeshConfig};
use model::{
    id::{NodeId, ServiceId, TaskId},
    route::{Endpoint, HttpPort, IngressPort, RouteTable, ServiceRoute},
};
use tests::{
    mesh::{Agent, Authority},
    process::Process,
    wait,
};

use super::callgrind::{Cost, Profile};

/// On one connection, as most come: the first of them opens the one to the replica.
const REQUESTS: usize = 100;
const REQUEST: &str = "GET /ispyb/rest/proposal/list?limit=20 HTTP/1.1\r\nHost: ispyb.example\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64)\r\n\
    Accept: application/json\r\nAccept-Encoding: gzip, deflate, br\r\nCookie: JSESSIONID=0A1B2C3D4E5F\r\nConnection: keep-alive\r\n\r\n";
const ANSWER: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 13\r\n\r\n{\"list\": [1]}";
/// What a connection does whenever there is something to be done on it.
const SERVE: &str =
    "orch_agent::mesh::http::engine::serve::<&mut tokio::net::tcp::stream::TcpStream>::{closure#0}";
/// Under callgrind everything takes fifty times as long.
const LIMIT: Duration = Duration::from_secs(60);

/// Counts what the process does for a connection with a hundred requests.
///
/// # Errors
/// It does not start, or a request is not answered.
pub fn count(agent: &Path, directory: &Path) -> Result<Cost> {
    Authority::found()?.enrol(directory, NodeId(1))?;
    let profile = Profile { path: directory.join("profile"), function: SERVE };
    let mut command = profile.command(agent);
    command.arg("mesh").arg("--dir").arg(directory).arg("--resolv-conf").arg(directory.join("resolv.conf"));
    let process = Process::spawn("mesh", directory, command)?;
    let replica = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    // Free a moment ago, on every address.
    let published = tests::port::free();
    let words = || process.log_text();
    let mut configured = Agent::connect(directory, LIMIT).with_context(words)?;
    let problems =
        configured.configure(&config(published, replica.local_addr()?.port())).with_context(words)?;
    ensure!(problems.is_empty(), "the mesh: {problems:?}");
    converse(published, &replica).with_context(words)?;
    ensure!(process.terminate(LIMIT)?.success(), "the mesh failed:\n{}", process.log_text());
    profile.read()
}

fn converse(published: u16, replica: &TcpListener) -> Result<()> {
    replica.set_nonblocking(true)?;
    let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, published))?;
    client.write_all(REQUEST.as_bytes())?;
    let (mut server, _) = wait::until("the mesh to dial the replica", LIMIT, || replica.accept().ok())?;
    for stream in [&client, &server] {
        stream.set_read_timeout(Some(LIMIT))?;
        stream.set_nodelay(true)?;
    }
    for number in 1..=REQUESTS {
        read_until(&mut server, "\r\n\r\n")?;
        server.write_all(ANSWER.as_bytes())?;
        read_until(&mut client, "{\"list\": [1]}")?;
        if number < REQUESTS {
            client.write_all(REQUEST.as_bytes())?;
        }
    }
    Ok(())
}

/// Reads a message whose end is known.
fn read_until(stream: &mut TcpStream, end: &str) -> Result<()> {
    let (mut read, mut buffer) = (Vec::new(), [0; 4096]);
    while !read.ends_with(end.as_bytes()) {
        let count = stream.read(&mut buffer)?;
        ensure!(count > 0, "the mesh hung up after {:?}", String::from_utf8_lossy(&read));
        read.extend_from_slice(&buffer[..count]);
    }
    Ok(())
}

/// A service with one replica.
fn config(published: u16, target: u16) -> MeshConfig {
    let task = TaskId(1);
    let http = Some(HttpPort::default());
    let service = ServiceRoute {
        service: ServiceId(1),
        name: "ispyb".to_owned(),
        addresses: Vec::new(),
        ports: vec![IngressPort { published, target, http, proxy_protocol: false }],
        endpoints: vec![Endpoint {
            task,
            node: NodeId(1),
            addresses: Vec::new(),
            targets: Vec::new(),
            hostname: String::new(),
        }],
        ..ServiceRoute::default()
    };
    MeshConfig {
        table: RouteTable { ingress: true, services: vec![service], ..RouteTable::default() },
        locals: [LocalTask { task, service: ServiceId(1), address: Ipv4Addr::LOCALHOST, unready: false }]
            .into(),
        ..MeshConfig::default()
    }
}
