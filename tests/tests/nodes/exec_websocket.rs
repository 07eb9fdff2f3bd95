//! `exec` through the HTTP API.

use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use tungstenite::Message;

use super::{PATIENCE, Site};

#[test]
fn a_websocket_carries_input_all_output_and_the_exit_code() {
    let Some(site) = Site::with_shell("exec over a WebSocket", 1, 1) else { return };
    let connect = |query: &str| {
        let socket =
            UnixStream::connect(site.cluster.manager(0).dir().join("manager.sock")).expect("a socket");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        tungstenite::client(format!("ws://orch/v1/services/{query}"), socket).map(|(socket, _)| socket).ok()
    };
    assert!(connect("other/exec?command=true").is_none(), "there is no such service");

    let script = "wc+-c+>%262;+head+-c+5000000+/dev/zero;+exit+3".replace('>', "%3E");
    let mut socket =
        connect(&format!("box/exec?stdin=true&command=sh&command=-c&command={script}")).expect("open");
    socket.send(Message::binary([&[0][..], &vec![b'x'; 200_000]].concat())).expect("input");
    socket.send(Message::binary(vec![255, 0])).expect("the end of the input");
    let mut channels: [Vec<u8>; 4] = Default::default();
    while channels[3].is_empty() {
        if let Message::Binary(bytes) = socket.read().expect("a message") {
            channels[usize::from(bytes[0])].extend_from_slice(&bytes[1..]);
        }
    }
    assert_eq!((channels[1].len(), channels[2].trim_ascii()), (5_000_000, &b"200000"[..]));
    assert_eq!(serde_json::from_slice::<Value>(&channels[3]).expect("a status"), json!({ "exit_code": 3 }));
}
