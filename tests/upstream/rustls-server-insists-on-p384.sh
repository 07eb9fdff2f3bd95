#!/bin/sh
# A rustls server uses ring and its default groups. The client sends an X25519 key share and also
# offers P-256 and P-384, as browsers and OpenSSL do.
#
# Expected: X25519 in one round trip, in every 0.23 release.
# Observed with rustls 0.23.49: the server sends a HelloRetryRequest for P-384, whatever its
# position in the server's list. A new connection then costs a proxy four times the CPU time. rustls
# 0.23.46 behaves as expected.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet rcgen@0.14 --no-default-features --features ring
cat > src/main.rs <<'END'
#![allow(deprecated)]
use std::{net, sync::Arc};

use rustls::crypto::{CryptoProvider, ring, ring::kx_group::*};

fn main() {
    let kx_groups = vec![X25519, SECP256R1, SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }.install_default().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (made.cert.der().clone(), made.signing_key.serialize_der());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let server = rustls::ServerConfig::builder().with_no_client_auth();
    let server = server.with_single_cert(vec![certificate], key.try_into().unwrap()).unwrap();
    let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut socket = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    std::thread::spawn(move || {
        let mut server = rustls::ServerConnection::new(Arc::new(server)).unwrap();
        server.complete_io(&mut listener.accept().unwrap().0).unwrap();
    });
    let client = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let mut client = rustls::ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap()).unwrap();
    client.complete_io(&mut socket).unwrap();
    let group = client.negotiated_key_exchange_group().unwrap().name();
    println!("{group:?} {:?}", client.handshake_kind().unwrap());
}
END
seen=$(for version in 0.23.46 0.23.49; do
    cargo add --quiet "rustls@=$version" --no-default-features --features ring,std
    cargo run --quiet --target-dir target
done | xargs)
echo "$seen"
[ "$seen" = 'X25519 Full secp384r1 FullWithHelloRetryRequest' ]
