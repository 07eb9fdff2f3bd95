//! Certificates that the managers order and renew, from a real authority.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use rustls::client::Resumption;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tests::hosts::namespace;
use tests::names::Names;
use tests::pebble::Pebble;

use super::*;

const NAME: &str = "web.site.example";
/// A renewal is due after two thirds of it: long enough to kill a leader in between, and for a busy
/// machine to renew.
const LIFE: Duration = Duration::from_secs(60);
/// How a certificate names the curve P-256 (DER of 1.2.840.10045.3.1.7).
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";

/// Shakes hands as a browser does that trusts one root, asks for a page, and says which certificate it was shown.
fn visit(config: &Arc<ClientConfig>, target: SocketAddr) -> Result<Vec<u8>> {
    let name = ServerName::try_from(NAME)?;
    let socket = TcpStream::connect_timeout(&target, Duration::from_secs(5))?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut stream = StreamOwned::new(ClientConnection::new(config.clone(), name)?, socket);
    write!(stream, "GET /version HTTP/1.1\r\nHost: {NAME}\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let shown = stream.conn.peer_certificates().and_then(<[_]>::first).context("a certificate")?;
    Ok(shown.to_vec())
}

#[test]
fn port_has_a_certificate_that_a_killed_leaders_successor_renews_and_no_client_notices() {
    if !can_run("traffic: certificates", &LAB) {
        return;
    }
    let cluster = Cluster::start(Plan::lab(3, 1)).expect("managers and a node");
    cluster.load_mimic().expect("the mimic's images");
    let site = Site { cluster };
    let lab = site.cluster.lab();
    let _names = Names::start(lab, &[(NAME.into(), site.host(0).address())]).expect("a name server");
    let pebble = Pebble::start(lab, LIFE).expect("an authority");

    let host = format!("host={NAME}");
    let port = format!("published=443,target=8080,{host},tls=auto");
    let refused =
        site.cluster.ctl().say(&["service", "create", "--name", "web", "--publish", &port, MIMIC_1]);
    assert!(refused.all().contains("orchctl acme set"), "{}", refused.all());
    let (directory, ca) = (pebble.directory(), pebble.authority().display().to_string());
    site.ok(&["acme", "set", "site", "--directory", &directory, "--ca", &ca, "--host", "*.site.example"]);
    // Port 80 has a service of its own, which keeps all other paths.
    site.create("web", 1, &["--publish", &port, "--publish", "published=80,target=8080,http"]);

    let mut roots = RootCertStore::empty();
    let root = pebble.root().expect("its root");
    roots.add(CertificateDer::from_pem_slice(root.as_bytes()).expect("PEM")).expect("a root");
    let provider = https::provider();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let mut config = config.expect("versions").with_root_certificates(roots).with_no_client_auth();
    // A resumed session shows the certificate of the one before.
    config.resumption = Resumption::disabled();
    let config = Arc::new(config);
    let target = SocketAddr::from((site.host(0).address(), 443));
    let clients = lab.switch().namespace().to_owned();
    let shown = || namespace::within(&clients, || visit(&config, target)).expect("a namespace");
    let first = wait::until("the first certificate", PATIENCE, || shown().ok()).unwrap_or_else(|error| {
        panic!("{error:#}: {:?}\n{}\n{}", shown(), site.ok(&["why", "web"]), site.cluster.last_words())
    });
    assert!(first.windows(P256.len()).any(|part| part == P256), "a key that is slower to sign with");
    site.served(80, "/version");
    assert!(!site.ok(&["why", "web"]).contains("certificate"), "{}", site.ok(&["why", "web"]));

    site.cluster.manager(site.cluster.leader().expect("a leader")).kill().expect("killed");
    let mut visits = 0;
    wait::until_true("another certificate", PATIENCE, || {
        visits += 1;
        shown().unwrap_or_else(|error| panic!("visit {visits}: {error:#}")) != first
    })
    .unwrap_or_else(|error| panic!("{error:#}\n{}\n{}", site.ok(&["why", "web"]), site.cluster.last_words()));
    assert!(visits > 10, "{visits}");

    // An authority that is away costs nothing but a sentence.
    pebble.stop().expect("stopped");
    let why = || site.ok(&["why", "web"]);
    site.ok(&[
        "service",
        "update",
        "web",
        "--publish-add",
        "published=8443,target=8080,host=b.site.example,tls=auto",
        "--quiet",
    ]);
    wait::until_true("the reason", PATIENCE, || {
        why().contains("site has issued no certificate for b.site.example")
    })
    .unwrap_or_else(|error| panic!("{error:#}: {}", why()));
    assert!(site.ok(&["status"]).contains("b.site.example"), "{}", site.ok(&["status"]));
    shown().expect("the other one is served");
}
