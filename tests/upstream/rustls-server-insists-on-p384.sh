#!/bin/sh
# rustls with ring and its default groups, as a server. A client sends a key of X25519 and also
# names P-256 and P-384, as browsers and OpenSSL do. Which group do they agree on?
#
# Guess before: X25519 in one round trip, in every patch release of 0.23.
# Seen on 2027-01-08: so with 0.23.46. 0.23.49 asks again, for P-384, wherever that stands in the
# server's own list. A proxy then needs four times the processor's time for a new connection.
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
