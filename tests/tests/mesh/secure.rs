//! Published ports with certificates.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use hyper::client::conn::http2::handshake;
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::traffic::route::{HttpPort, IngressPort, PortTls};
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned, SupportedProtocolVersion,
    crypto::{
        CryptoProvider,
        ring::kx_group::{SECP256R1, SECP384R1, X25519},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tests::wait;

use super::{
    backend::Backend,
    client::Client,
    stage::{Authority, LIMIT, Mesh, config, free_port, http},
};

/// What a client finds behind a port.
struct Found {
    certificate: CertificateDer<'static>,
    protocol: Option<Vec<u8>>,
    answer: String,
}

fn ask(authority: &Authority, port: u16, offered: &[&str]) -> anyhow::Result<Found> {
    ask_in((rustls::DEFAULT_VERSIONS, true), authority, port, offered)
}

fn ask_in(
    (versions, names_host): (&[&'static SupportedProtocolVersion], bool),
    authority: &Authority,
    port: u16,
    offered: &[&str],
) -> anyhow::Result<Found> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes())?)?;
    let mut config = ClientConfig::builder_with_provider(https::provider())
        .with_protocol_versions(versions)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.enable_sni = names_host;
    config.alpn_protocols = offered.iter().map(|name| name.as_bytes().to_vec()).collect();
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("orch-manager")?)?;
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(LIMIT))?;
    let mut stream = StreamOwned::new(connection, socket);
    stream.write_all(b"GET /head HTTP/1.1\r\nHost: orch-manager\r\nConnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    // The end of the connection may come without a farewell.
    drop(stream.read_to_end(&mut answer));
    let certificate = stream.conn.peer_certificates().unwrap()[0].clone().into_owned();
    let protocol = stream.conn.alpn_protocol().map(<[u8]>::to_vec);
    Ok(Found { certificate, protocol, answer: String::from_utf8_lossy(&answer).into_owned() })
}

fn write(dir: &Path, (certificate, key): &(String, String)) -> PortTls {
    let (certificate_file, key_file) = (dir.join("host.pem"), dir.join("host.key"));
    std::fs::write(&certificate_file, certificate).unwrap();
    std::fs::write(&key_file, key).unwrap();
    PortTls {
        certificate: certificate_file.to_str().unwrap().to_owned(),
        key: key_file.to_str().unwrap().to_owned(),
        ..PortTls::default()
    }
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

#[test]
fn a_port_takes_the_key_that_a_client_sends_first_and_p384_where_it_has_no_other() {
    let authority = Authority::found();
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let settings = HttpPort { tls: Some(write(mesh.dir.path(), &authority.host(1))), ..HttpPort::default() };
    mesh.serve(&config(IngressPort { http: Some(settings), ..http(port, target) }, &[]));
    for kx_groups in [vec![X25519, SECP256R1, SECP384R1], vec![SECP256R1, SECP384R1], vec![SECP384R1]] {
        let first = kx_groups[0].name();
        let mut roots = RootCertStore::empty();
        roots.add(der(authority.pem())).unwrap();
        let provider = Arc::new(CryptoProvider { kx_groups, ..(*https::provider()).clone() });
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth());
        let mut client = ClientConnection::new(config, "orch-manager".try_into().unwrap()).unwrap();
        client.complete_io(&mut TcpStream::connect(("127.0.0.1", port)).unwrap()).unwrap();
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full), "a second round trip");
        assert_eq!(client.negotiated_key_exchange_group().map(|group| group.name()), Some(first));
    }
}

#[test]
fn a_port_speaks_tls_with_the_certificate_of_the_moment() {
    let authority = Authority::found();
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let first = authority.host(1);
    let files = write(mesh.dir.path(), &first);
    let settings = HttpPort { tls: Some(files), sticky: true, ..HttpPort::default() };
    let published = IngressPort { http: Some(settings), ..http(port, target) };
    mesh.serve(&config(published.clone(), &[1]));
    let found = ask(&authority, port, &["http/1.1"]).unwrap();
    assert!(found.answer.starts_with("HTTP/1.1 200"), "{}", found.answer);
    assert!(found.answer.to_lowercase().contains("x-forwarded-proto: https"), "{}", found.answer);
    assert!(found.answer.contains("; Secure"), "{}", found.answer);
    assert_eq!(found.certificate, der(&first.0));
    let modern = ask(&authority, port, &["h2", "http/1.1"]).unwrap();
    assert_eq!(modern.protocol.as_deref(), Some(b"h2".as_slice()));
    assert_eq!(
        ask(&authority, port, &["http/1.0"]).unwrap().protocol.as_deref(),
        Some(b"http/1.0".as_slice())
    );
    let old = ask_in((&[&rustls::version::TLS12], true), &authority, port, &[]).unwrap();
    assert!(old.answer.starts_with("HTTP/1.1 200"), "{}", old.answer);

    // What cannot be read changes nothing but what is said.
    std::fs::write(mesh.dir.path().join("host.pem"), "no certificate").unwrap();
    let problems = mesh.configure(&config(published.clone(), &[1]));
    assert!(problems.len() == 1 && problems[0].contains("host.pem"), "{problems:?}");
    assert_eq!(ask(&authority, port, &["http/1.1"]).unwrap().certificate, der(&first.0));

    let second = authority.host(2);
    write(mesh.dir.path(), &second);
    wait::until_true("the new certificate", LIMIT, || {
        ask(&authority, port, &["http/1.1"]).is_ok_and(|found| found.certificate == der(&second.0))
    })
    .unwrap();
    mesh.serve(&config(published.clone(), &[1]));

    // The routes name another one before it has come.
    let elsewhere = tempfile::tempdir().unwrap();
    let (mut renamed, third) = (published, authority.host(3));
    let files = write(elsewhere.path(), &third);
    std::fs::remove_file(&files.certificate).unwrap();
    renamed.http.as_mut().unwrap().tls = Some(files);
    assert_eq!(mesh.configure(&config(renamed.clone(), &[1])).len(), 1);
    assert_eq!(ask(&authority, port, &[]).unwrap().certificate, der(&second.0));
    write(elsewhere.path(), &third);
    mesh.serve(&config(renamed, &[1]));
    assert_eq!(ask(&authority, port, &[]).unwrap().certificate, der(&third.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_from_before_a_port_had_tls_carries_no_more_requests() {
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
    let tls = Some(write(mesh.dir.path(), &Authority::found().host(1)));
    let settings = HttpPort { tls, ..HttpPort::default() };
    mesh.serve(&config(IngressPort { http: Some(settings), ..http(port, target) }, &[1]));
    assert_eq!(statuses().await, [400, 400]);
    assert!(tokio::time::timeout(LIMIT, connection).await.is_ok(), "that of HTTP/2 has ended");
    assert!(first.is_closed(LIMIT));
}

#[test]
fn a_plain_request_to_a_port_with_tls_is_told_so() {
    let (mut mesh, port, target) = (Mesh::alone(), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let tls = Some(write(mesh.dir.path(), &Authority::found().host(1)));
    let settings = HttpPort { tls, ..HttpPort::default() };
    mesh.serve(&config(IngressPort { http: Some(settings), ..http(port, target) }, &[1]));
    let mut client = Client::connect(port).unwrap();
    let answer = client.ask("POST", "/", "", "a=1").unwrap();
    assert_eq!((answer.status, answer.body.trim()), (400, "this port takes only HTTPS"));
    assert!(client.is_closed(LIMIT));
}

#[test]
fn a_certificate_for_another_host_is_a_problem() {
    let (mut mesh, port) = (Mesh::alone(), free_port());
    let files = write(mesh.dir.path(), &Authority::found().host(1));
    let mut problems = |host: &str| {
        let settings = HttpPort { tls: Some(files.clone()), hosts: vec![host.into()], ..HttpPort::default() };
        mesh.configure(&config(IngressPort { http: Some(settings), ..http(port, 80) }, &[])).join("; ")
    };
    assert_eq!(problems("orch-manager"), "");
    assert!(problems("shop.example").contains("is not for shop.example"));
}

#[test]
fn of_the_certificates_of_a_hosts_routes_the_one_for_that_host_is_shown() {
    let (authority, mut mesh, port) = (Authority::found(), Mesh::alone(), free_port());
    let (own, other) = (authority.host(1), tests::certificate::ended("other.example").unwrap());
    let place = tempfile::tempdir().unwrap();
    let files = [write(mesh.dir.path(), &own), write(place.path(), &(other.clone(), other))];
    for order in [[0, 1], [1, 0]] {
        let route = |index: usize| {
            let (tls, hosts) = (Some(files[index].clone()), vec!["orch-manager".into()]);
            let settings = HttpPort { tls, hosts, path: format!("/{index}"), ..HttpPort::default() };
            IngressPort { http: Some(settings), ..http(port, 80) }
        };
        let mut both = config(route(order[0]), &[]);
        both.table.services[0].ports.push(route(order[1]));
        mesh.configure(&both);
        assert_eq!(ask(&authority, port, &[]).unwrap().certificate, der(&own.0), "{order:?}");

        // A client that names no host is for the route that has none.
        for (place, route) in order.into_iter().zip(&mut both.table.services[0].ports) {
            route.http.as_mut().unwrap().hosts = Vec::from_iter((place == 1).then(|| "other.example".into()));
        }
        mesh.configure(&both);
        let nameless = ask_in((rustls::DEFAULT_VERSIONS, false), &authority, port, &[]);
        assert_eq!(nameless.unwrap().certificate, der(&own.0), "{order:?}");
    }
}

#[test]
fn a_port_presents_no_identity_of_the_cluster() {
    let authority = Authority::found();
    let (mut mesh, port, target) = (Mesh::start(&authority, 1), free_port(), free_port());
    let _backend = Backend::start(1, target);
    let mut refused = |files: PortTls| {
        let settings = HttpPort { tls: Some(files), ..HttpPort::default() };
        mesh.configure(&config(IngressPort { http: Some(settings), ..http(port, target) }, &[1])).join("; ")
    };
    // Whatever lies where: it is what the cluster's authority has issued.
    let place = tempfile::tempdir().unwrap();
    let files = write(place.path(), &authority.host(1));
    let problem = refused(files.clone());
    assert!(problem.contains("is an identity of the cluster"), "{problem}");
    assert!(ask(&authority, port, &["http/1.1"]).is_err());

    // A manager's key beside another certificate, by a link.
    let manager = tempfile::tempdir().unwrap();
    std::fs::write(manager.path().join("identity.toml"), "").unwrap();
    let other = write(manager.path(), &Authority::found().host(1));
    std::fs::remove_file(&files.key).unwrap();
    std::os::unix::fs::symlink(&other.key, &files.key).unwrap();
    let problem = refused(PortTls { certificate: other.certificate, ..files });
    assert!(problem.contains("is a part of an identity"), "{problem}");
}
