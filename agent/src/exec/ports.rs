//! Ports of a container that a client reaches: many connections on one stream, by yamux, so that a slow one holds up no other.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::exec::{FORWARD_STREAMS, FORWARD_WINDOW, Frame, MAX_DATA};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional, duplex, split},
    net::TcpStream,
    time::timeout,
};
use tokio_util::compat::{FuturesAsyncReadCompatExt as _, TokioAsyncReadCompatExt as _};
use yamux::{Config, Connection, Mode, Stream};

use super::{Cut, FromClient, ToClient};
use crate::engine::Engine;

/// A container on this machine takes a connection at once, or does not at all.
const CONNECT: Duration = Duration::from_secs(5);

/// Connects to ports of a container for as long as the client and the container are there.
pub async fn forward(
    engine: &Engine,
    container: &str,
    ports: &[u16],
    mut from: FromClient<'_>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let address = engine.address(container).await.map_err(Cut::Over)?;
    let (near, far) = duplex(MAX_DATA);
    let (mut sent, mut received) = split(far);
    let reading = async {
        while let Some(frame) = from.next().await {
            if let Frame::Data { bytes, .. } = frame
                && received.write_all(&bytes).await.is_err()
            {
                return;
            }
        }
    };
    let writing = async {
        let mut buffer = vec![0; MAX_DATA];
        while let Ok(read @ 1..) = sent.read(&mut buffer).await {
            let bytes = Bytes::copy_from_slice(&buffer[..read]);
            to.send(Frame::Data { stderr: false, bytes }).await?;
        }
        Err::<(), Cut>(Cut::Gone)
    };
    let mut config = Config::default();
    config.set_max_num_streams(FORWARD_STREAMS).set_max_connection_receive_window(Some(FORWARD_WINDOW));
    let mut connection = Connection::new(near.compat(), config, Mode::Server);
    let serving = async {
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                stream = std::future::poll_fn(|cx| connection.poll_next_inbound(cx)) => match stream {
                    Some(Ok(stream)) => open.push(connect(stream, address, ports)),
                    _ => return,
                },
                // However one ended, its two ends know.
                Some(_) = open.next() => {}
            }
        }
    };
    tokio::select! {
        () = reading => Err(Cut::Gone),
        cut = writing => cut.map(|()| 0),
        () = serving => Err(Cut::Gone),
        // The engine gives its address to the next container, which may be anybody's.
        () = engine.until_ended(container) => Err(Cut::Over("ended: the task's container is gone".into())),
    }
}

/// One connection: which port it is for comes first, and whether it stands is answered.
async fn connect(stream: Stream, address: IpAddr, ports: &[u16]) -> io::Result<()> {
    let mut stream = stream.compat();
    let port = stream.read_u16().await?;
    let socket = match ports.contains(&port) {
        true => timeout(CONNECT, TcpStream::connect(SocketAddr::new(address, port))).await.ok(),
        false => None,
    };
    let Some(Ok(mut socket)) = socket else {
        stream.write_u8(0).await?;
        return stream.shutdown().await;
    };
    // The second piece of a request would wait 40 ms for an ACK.
    drop(socket.set_nodelay(true));
    stream.write_u8(1).await?;
    copy_bidirectional(&mut stream, &mut socket).await.map(drop)
}
