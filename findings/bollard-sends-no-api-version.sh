#!/bin/sh
# bollard, the Rust client of Docker's API, is made with a version of that API and can negotiate a
# lower one. Its types are those of one version, and engines answer by the version in the path.
#
# Guess before: a client of version 1.41 asks for /v1.41/info, as Docker's own clients do.
# Seen on 2027-01-03 with bollard 0.21.1: it asks for /info, before and after negotiating, while
# `client_version` says 1.41 and then 1.40. So every engine answers in its newest version.
# Mended in bollard 0.22.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet bollard@=0.21.1
cargo add --quiet tokio@1 --features rt,macros
cat > src/main.rs <<'END'
use std::io::{BufRead, BufReader, Write};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            println!("{}", head[0].split(' ').nth(1).unwrap());
            let answer = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"ApiVersion\":\"1.40\"}";
            (&stream).write_all(answer.as_bytes()).unwrap();
        }
    });
    let version = bollard::ClientVersion { major_version: 1, minor_version: 41 };
    let client = bollard::Docker::connect_with_http(&address, 10, &version).unwrap();
    println!("{}", client.client_version());
    client.info().await.unwrap();
    let client = client.negotiate_version().await.unwrap();
    println!("{}", client.client_version());
    client.info().await.unwrap();
}
END
seen=$(cargo run --quiet --target-dir target | xargs)
echo "$seen"
[ "$seen" = '1.41 /info /version 1.40 /info' ]
