//! A client's connection, as it comes in.

use std::{io::Cursor, time::Duration};

use tokio::{
    io::{AsyncReadExt, join},
    net::TcpStream,
    time::timeout,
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

/// Serves a connection that begins with a handshake.
pub async fn serve_tls(arrival: Arrival, acceptor: Acceptor, socket: TcpStream) {
    let Ok(Ok(mut stream)) = timeout(HANDSHAKE, Box::pin(acceptor.accept(socket))).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
    if is_http2 {
        Box::pin(http2::client::serve(arrival, stream)).await;
    } else {
        drop(engine::serve(&arrival, &mut stream, None).await);
    }
}
