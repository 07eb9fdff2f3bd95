#!/bin/sh
# bollard, the Rust client of Docker's API, hands a registry's login to the engine in a header.
# Engines read it as base64url, and pull without a login when they cannot (Moby's DecodeAuthConfig).
#
# Guess before: bollard writes base64url; its function for that is called `base64_url_encode`.
# Seen on 2027-01-03 with bollard 0.21.1: it writes plain base64. The two differ for few passwords:
# `a?bc` is base64url, `ab?c` is not, and with a name that is one letter longer it is the reverse.
# Mended in bollard 0.22.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet bollard@=0.21.1 base64@0.22 futures-util@0.3
cargo add --quiet tokio@1 --features rt,macros
cat > src/main.rs <<'END'
use std::io::{BufRead, BufReader, Write};

use base64::{Engine, prelude::BASE64_URL_SAFE};
use bollard::{auth::DockerCredentials, query_parameters::CreateImageOptions};
use futures_util::StreamExt;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let login = head.iter().find_map(|line| line.strip_prefix("x-registry-auth: ")).unwrap();
            println!("{}", if BASE64_URL_SAFE.decode(login).is_ok() { "read" } else { "unreadable" });
            (&stream).write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{}").unwrap();
        }
    });
    let client = bollard::Docker::connect_with_http(&address, 10, bollard::API_DEFAULT_VERSION).unwrap();
    for (name, password) in [("ann", "a?bc"), ("ann", "ab?c"), ("anna", "a?bc"), ("anna", "ab?c")] {
        let (username, password) = (Some(name.into()), Some(password.into()));
        let login = DockerCredentials { username, password, ..Default::default() };
        client.create_image(None::<CreateImageOptions>, None, Some(login)).next().await.unwrap().unwrap();
    }
}
END
seen=$(cargo run --quiet --target-dir target | xargs)
echo "$seen"
[ "$seen" = 'read unreadable unreadable read' ]
