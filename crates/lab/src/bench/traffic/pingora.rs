//! Pingora as a peer. It is a library, so the smallest proxy that does what the others do is
//! compiled from it, outside this workspace.

use std::{fs, path::PathBuf};

use anyhow::Result;
use tests::{
    command::{cached, cargo, run},
    packages,
};

/// The release that is measured.
pub const RELEASE: &str = "0.9.1";

/// With the library for TLS that the mesh has.
const MANIFEST: &str = r#"
[package]
name = "peer"
edition = "2024"

[workspace]

[dependencies]
async-trait = "0.1"
pingora = { version = "=RELEASE", features = ["proxy", "rustls"] }

[profile.release]
panic = "abort"
"#;

/// Its arguments: the port, the port with TLS, the file with certificate and key, the replicas.
const MAIN: &str = r#"
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
};

use pingora::{listeners::tls::TlsSettings, prelude::*, server::configuration::ServerConf};

struct Proxy(Vec<SocketAddr>, AtomicUsize);

#[async_trait::async_trait]
impl ProxyHttp for Proxy {
    type CTX = ();

    fn new_ctx(&self) {}

    async fn upstream_peer(&self, _: &mut Session, _: &mut ()) -> Result<Box<HttpPeer>> {
        let replica = self.0[self.1.fetch_add(1, Ordering::Relaxed) % self.0.len()];
        Ok(Box::new(HttpPeer::new(replica, false, String::new())))
    }

    async fn upstream_request_filter(
        &self,
        session: &mut Session,
        request: &mut RequestHeader,
        _: &mut (),
    ) -> Result<()> {
        if let Some(client) = session.client_addr().and_then(|client| client.as_inet()) {
            request.insert_header("X-Forwarded-For", client.ip().to_string())?;
        }
        if let Some(host) = request.headers.get("host").cloned() {
            request.insert_header("X-Forwarded-Host", host)?;
        }
        // Connections to replicas are kept whatever the client does with its own.
        request.remove_header("connection");
        request.insert_header("X-Forwarded-Proto", "http")
    }
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [port, tls_port, certificate, replicas @ ..] = &words[..] else { panic!("{words:?}") };
    let replicas = replicas.iter().map(|replica| replica.parse().unwrap()).collect();
    let settings = ServerConf { threads: 2, work_stealing: false, ..ServerConf::default() };
    let mut server = Server::new_with_opt_and_conf(None, settings);
    server.bootstrap();
    let mut proxy = http_proxy_service(&server.configuration, Proxy(replicas, AtomicUsize::new(0)));
    let mut tls = TlsSettings::intermediate(certificate, certificate).unwrap();
    tls.enable_h2();
    proxy.add_tcp(&format!("0.0.0.0:{port}"));
    proxy.add_tls_with_settings(&format!("0.0.0.0:{tls_port}"), None, tls);
    server.add_service(proxy);
    server.run_forever()
}
"#;

/// The proxy, compiled on first use.
///
/// # Errors
/// The release cannot be had or compiled.
pub fn program() -> Result<PathBuf> {
    let place = cached("pingora", RELEASE, |place| {
        println!("compiles Pingora {RELEASE}, once");
        packages::ensure(&packages::CMAKE)?;
        let work = place.join("work");
        fs::create_dir_all(work.join("src"))?;
        fs::write(work.join("Cargo.toml"), MANIFEST.replace("RELEASE", RELEASE))?;
        fs::write(work.join("src/main.rs"), MAIN)?;
        run(cargo().args(["build", "--release", "--target-dir", "target"]).current_dir(&work))?;
        fs::rename(work.join("target/release/peer"), place.join("peer"))?;
        Ok(fs::remove_dir_all(&work)?)
    })?;
    Ok(place.join("peer"))
}
