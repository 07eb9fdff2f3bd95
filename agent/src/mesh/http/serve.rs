//! A client's connection, as it comes in.

use std::{io::Cursor, time::Duration};

use tokio::{
    io::{AsyncReadExt, join},
    net::TcpStream,
    time::{Instant, timeout_at},
};

use super::{
    engine, http2,
    secure::{Acceptor, HTTP2},
    state::Arrival,
};

/// A handshake takes two round trips; whoever needs longer is broken or hostile.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Serves a plain connection: HTTP/1.1, or HTTP/2 when it begins so.
pub async fn serve(arrival: Arrival, mut socket: TcpStream) {
    let Some((read, _)) = engine::serve(&arrival, &mut socket, None).await else {
        return;
    };
    let (reader, writer) = socket.into_split();
    let whole = join(Cursor::new(read).chain(reader), writer);
    Box::pin(http2::client::serve(arrival, whole)).await;
}

/// Serves a connection that begins with a handshake. A plain request is told that it needs one.
pub async fn serve_tls(arrival: Arrival, acceptor: Acceptor, socket: TcpStream) {
    let (until, mut first) = (Instant::now() + HANDSHAKE, [0]);
    let Ok(Ok(1)) = timeout_at(until, socket.peek(&mut first)).await else { return };
    // A method begins with a capital, and no record of TLS does.
    if first[0].is_ascii_uppercase() {
        return Box::pin(serve(Arrival { secure: false, ..arrival }, socket)).await;
    }
    let Ok(Ok(mut stream)) = timeout_at(until, Box::pin(acceptor.accept(socket))).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
    if is_http2 {
        Box::pin(http2::client::serve(arrival, stream)).await;
    } else {
        drop(engine::serve(&arrival, &mut stream, None).await);
    }
}
