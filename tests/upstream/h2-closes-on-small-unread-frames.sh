#!/bin/sh
# An h2 client streams one log line per frame to a server that pauses reading. The client stays
# within its flow-control windows.
#
# Expected: flow control blocks the client, and every line arrives after the pause.
# Observed with h2 0.4.20 and hyper's 1 MiB windows: with 100-byte lines the server closes the
# connection with ENHANCE_YOUR_CALM; 300-byte lines all arrive. Unread frames below 256 bytes count
# against a budget that hyper 1.12 and tonic 0.14 do not expose.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --name finding --vcs none
cargo add --quiet h2@=0.4.20 http@1 bytes@1
cargo add --quiet tokio@1 --features rt,macros,time,io-util
cat > src/main.rs <<'END'
use std::time::Duration;

const LINES: usize = 5_000;

async fn stream(length: usize) -> String {
    let (near, far) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move {
        let (mut client, connection) = h2::client::handshake(near).await?;
        tokio::spawn(connection);
        let request = http::Request::post("http://logs/").body(()).unwrap();
        let (answer, mut body) = client.send_request(request, false)?;
        for line in 1..=LINES {
            body.send_data(bytes::Bytes::from(vec![b'x'; length]), line == LINES)?;
        }
        answer.await
    });
    let mut server = h2::server::Builder::new();
    server.initial_window_size(1 << 20).initial_connection_window_size(1 << 20);
    let mut connection = server.handshake::<_, bytes::Bytes>(far).await.unwrap();
    let (request, _answer) = connection.accept().await.unwrap().unwrap();
    tokio::spawn(async move { connection.accept().await.is_some() });
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (mut body, mut read) = (request.into_body(), 0);
    while let Some(data) = body.data().await {
        let data = match data {
            Ok(data) => data,
            Err(error) => return format!("{:?}", error.reason()),
        };
        read += data.len();
        drop(body.flow_control().release_capacity(data.len()));
    }
    format!("{} lines", read / length)
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    print!("{}, {}", stream(100).await, stream(300).await);
}
END
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = 'Some(ENHANCE_YOUR_CALM), 5000 lines' ]
