//! Ports of a container that a client reaches: many connections on one stream, by yamux, so that a slow one holds up no other.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::{
    exec::{FORWARD_RESET, FORWARD_STREAMS, FORWARD_WINDOW, Frame, MAX_DATA},
    message,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy, duplex, sink, split},
    time::timeout,
};
use tokio_util::{
    compat::{FuturesAsyncReadCompatExt as _, TokioAsyncReadCompatExt as _},
    sync::CancellationToken,
};
use yamux::{Config, Connection, Mode, Stream};

use super::stream::{Cut, FromClient, ToClient};
use crate::{engine::Engine, network::dial};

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
    tokio::select! {
        () = reading => Err(Cut::Gone),
        cut = writing => cut.map(|()| 0),
        () = serve(near, address, ports) => Err(Cut::Gone),
        // The engine gives its address to the next container, which may be anybody's.
        () = engine.until_ended(container) => Err(Cut::Interrupted(message!(ExecContainerGone))),
    }
}

/// Carries the client's connections until its stream breaks.
async fn serve(near: DuplexStream, address: IpAddr, ports: &[u16]) {
    let mut config = Config::default();
    config.set_max_num_streams(FORWARD_STREAMS).set_max_connection_receive_window(Some(FORWARD_WINDOW));
    let mut connection = Connection::new(near.compat(), config, Mode::Server);
    let mut open = FuturesUnordered::new();
    let mut resets: BTreeMap<u32, CancellationToken> = BTreeMap::new();
    loop {
        tokio::select! {
            stream = std::future::poll_fn(|cx| connection.poll_next_inbound(cx)) => {
                let Some(Ok(stream)) = stream else { return };
                let id = stream.id().val();
                let reset = resets.entry(id).or_default().clone();
                open.push(async move { (id, connect(stream, address, ports, reset).await) });
            }
            Some((id, end)) = open.next() => {
                resets.remove(&id);
                if let Ok(Some(other)) = end && let Some(reset) = resets.get(&other) {
                    reset.cancel();
                }
            }
        }
    }
}

/// One connection: which port it is for comes first, and whether it stands is answered. Of a
/// [`FORWARD_RESET`] it returns the id of the stream that is meant.
async fn connect(
    stream: Stream,
    address: IpAddr,
    ports: &[u16],
    reset: CancellationToken,
) -> io::Result<Option<u32>> {
    let mut stream = stream.compat();
    let port = stream.read_u16().await?;
    if port == FORWARD_RESET {
        return stream.read_u32().await.map(Some);
    }
    let socket = match ports.contains(&port) {
        true => timeout(CONNECT, dial::connect(SocketAddr::new(address, port))).await.ok(),
        false => None,
    };
    let Some(Ok(mut socket)) = socket else {
        stream.write_u8(0).await?;
        return stream.shutdown().await.map(|()| None);
    };
    // The second piece of a request would wait 40 ms for an ACK.
    drop(socket.set_nodelay(true));
    stream.write_u8(1).await?;
    let ((mut from_client, mut to_client), (mut from_task, mut to_task)) = (split(stream), socket.split());
    // What the client sent before a reset still arrives.
    let asking = async {
        if copy(&mut from_client, &mut to_task).await.is_ok() {
            return to_task.shutdown().await;
        }
        // The task takes no more, as after it has refused an upload. yamux cannot tell the client
        // once the answer has ended, and many clients read that only when they have sent all.
        copy(&mut from_client, &mut sink()).await.map(drop)
    };
    let answering = async {
        tokio::select! {
            copied = copy(&mut from_task, &mut to_client) => copied?,
            () = reset.cancelled() => return Ok(()),
        };
        to_client.shutdown().await
    };
    tokio::try_join!(asking, answering).map(|_| None)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::{
        io::repeat,
        net::{TcpListener, TcpStream},
    };
    use tokio_util::compat::Compat;

    use super::*;

    /// The task's end and the client's end of a forwarded connection, and a stream that is unused.
    async fn forwarded() -> (TcpStream, Compat<Stream>, Compat<Stream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let task = listener.local_addr().unwrap();
        let (near, far) = duplex(MAX_DATA);
        tokio::spawn(async move { serve(near, task.ip(), &[task.port()]).await });
        let mut connection = Connection::new(far.compat(), Config::default(), Mode::Client);
        let mut stream = poll_fn(|cx| connection.poll_new_outbound(cx)).await.unwrap().compat();
        let unused = poll_fn(|cx| connection.poll_new_outbound(cx)).await.unwrap().compat();
        tokio::spawn(async move { poll_fn(|cx| connection.poll_next_inbound(cx)).await });
        stream.write_u16(task.port()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 1);
        (listener.accept().await.unwrap().0, stream, unused)
    }

    #[tokio::test]
    async fn an_upload_ends_although_its_task_has_answered_and_closed() {
        let (mut socket, mut stream, _unused) = forwarded().await;
        socket.write_all(b"too large").await.unwrap();
        drop(socket);
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "too large");
        let sent = timeout(Duration::from_secs(60), stream.write_all(&vec![0; 32 << 20])).await;
        sent.expect("the upload ends").unwrap();
    }

    #[tokio::test]
    async fn a_task_stops_writing_to_a_client_that_has_left() {
        let (mut socket, mut stream, mut reset) = forwarded().await;
        let id = stream.get_ref().id().val();
        stream.shutdown().await.unwrap();
        drop(stream);
        reset.write_u16(FORWARD_RESET).await.unwrap();
        reset.write_u32(id).await.unwrap();
        drop(reset);

        let written = timeout(Duration::from_secs(60), copy(&mut repeat(0), &mut socket)).await;
        written.expect("the connection is closed").unwrap_err();
    }
}
