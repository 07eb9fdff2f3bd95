//! `port-forward`: ports of this machine that lead to those of a task. All connections share one stream by yamux, whose windows keep a
//! slow one from holding up the others.

use std::{net::Ipv4Addr, task::Poll, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::{
    exec::{
        Exec, FORWARD_CONNECTIONS, FORWARD_RESET, FORWARD_STREAMS, FORWARD_WINDOW, Frame, MAX_DATA, Work,
    },
    request::Request,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy_bidirectional, duplex, split},
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
};
use tokio_util::compat::{FuturesAsyncReadCompatExt as _, TokioAsyncReadCompatExt as _};
use yamux::{Config, Connection, Mode, Stream};

use super::Session;
use crate::{
    args::PortForward,
    client::ExecStream,
    exit::{Code, Failure},
    output,
};

/// After a connection that could not be taken, such as for want of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// A connection that came in, and the port that it is for.
type Accepted = (TcpStream, u16);

/// Forwards ports until it is interrupted.
///
/// # Errors
/// A port is taken here, it was refused, or the connection broke.
pub async fn run(session: &Session, forward: PortForward) -> Result<Code, Failure> {
    let mut listeners = Vec::new();
    for (local, remote) in &forward.ports {
        let address = (Ipv4Addr::LOCALHOST, *local);
        let failed = |error| Failure::error(format!("port {local} of this machine: {error}"));
        listeners.push((TcpListener::bind(address).await.map_err(failed)?, *remote));
    }
    let ports = forward.ports.iter().map(|(_, remote)| *remote).collect();
    let exec = Exec {
        work: Work::Forward { ports },
        limit: session.global.timeout,
        despite_freeze: forward.despite_freeze,
    };
    let stream = session.client()?.exec(Request::Exec { of: forward.of, exec: Box::new(exec) }).await?;
    for (listener, remote) in &listeners {
        let local = listener.local_addr().map_err(|error| Failure::error(error.to_string()))?;
        output::print(format!("{local} leads to {}:{remote}", stream.place.label));
    }
    tokio::select! {
        outcome = carry(stream, listeners) => outcome,
        () = crate::terminal::interrupted() => Ok(Code::INTERRUPTED),
    }
}

async fn carry(stream: ExecStream, listeners: Vec<(TcpListener, u16)>) -> Result<Code, Failure> {
    let ExecStream { mut output, input, .. } = stream;
    let (near, far) = duplex(MAX_DATA);
    let (mut sent, mut received) = split(far);
    let receiving = async {
        loop {
            match output.next().await.map_err(|why| Failure::error(format!("the connection broke: {why}")))? {
                Frame::Data { bytes, .. } => {
                    if received.write_all(&bytes).await.is_err() {
                        return Ok(Code::DONE);
                    }
                }
                Frame::Exited(_) => return Ok(Code::DONE),
                Frame::Failed(why) => return Err(Failure::error(why)),
                Frame::Interrupted(why) => return Err(Failure::error(why.to_string())),
                Frame::Ready | Frame::Found { .. } | Frame::Has(_) | Frame::End | Frame::Resize(_) => {}
            }
        }
    };
    let sending = async {
        let mut buffer = vec![0; MAX_DATA];
        while let Ok(read @ 1..) = sent.read(&mut buffer).await {
            let bytes = bytes::Bytes::copy_from_slice(&buffer[..read]);
            input.send(Frame::Data { stderr: false, bytes }).await;
        }
        // The other half says why.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        outcome = receiving => outcome,
        () = sending => Ok(Code::DONE),
        () = serve(near, listeners) => Err(Failure::error("the connection broke")),
    }
}

/// Carries the connections that come in, until the stream to the agent breaks.
async fn serve(near: DuplexStream, listeners: Vec<(TcpListener, u16)>) {
    let mut config = Config::default();
    config.set_max_num_streams(FORWARD_STREAMS).set_max_connection_receive_window(Some(FORWARD_WINDOW));
    let connection = Connection::new(near.compat(), config, Mode::Client);
    let (orders, queue) = mpsc::channel(1);
    let accepting = async {
        let (accepted, mut connections) = mpsc::channel::<Accepted>(1);
        let mut listening: FuturesUnordered<_> =
            listeners.into_iter().map(|(listener, port)| listen(listener, port, accepted.clone())).collect();
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some((socket, port)) = connections.recv(), if open.len() < FORWARD_CONNECTIONS => {
                    open.push(connect(socket, port, &orders));
                }
                Some(()) = open.next() => {}
                Some(()) = listening.next() => {}
            }
        }
    };
    tokio::select! {
        () = drive(connection, queue) => {}
        () = accepting => {}
    }
}

async fn listen(listener: TcpListener, port: u16, accepted: mpsc::Sender<Accepted>) {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                // An answer is written in pieces, and the second would wait 40 ms for an ACK.
                drop(socket.set_nodelay(true));
                if accepted.send((socket, port)).await.is_err() {
                    return;
                }
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// One connection, to the end of both its directions.
async fn connect(mut socket: TcpStream, port: u16, orders: &mpsc::Sender<oneshot::Sender<Stream>>) {
    let Some(stream) = open_stream(orders).await else { return };
    let id = stream.id().val();
    let mut stream = stream.compat();
    let asked = async {
        stream.write_u16(port).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    let Ok(answer) = asked.await else { return };
    if answer != 1 {
        output::warn(format!("nothing listens on port {port} of the task"));
    } else if copy_bidirectional(&mut socket, &mut stream).await.is_err() {
        drop(stream);
        reset(id, orders).await;
    }
}

/// Tells the agent that nobody reads a stream any more; the task would wait for that for ever.
async fn reset(id: u32, orders: &mpsc::Sender<oneshot::Sender<Stream>>) {
    let Some(stream) = open_stream(orders).await else { return };
    let message = [&FORWARD_RESET.to_be_bytes()[..], &id.to_be_bytes()[..]].concat();
    let mut stream = stream.compat();
    drop(stream.write_all(&message).await);
}

async fn open_stream(orders: &mpsc::Sender<oneshot::Sender<Stream>>) -> Option<Stream> {
    let (order, stream) = oneshot::channel();
    orders.send(order).await.ok()?;
    stream.await.ok()
}

/// Moves all connections' bytes and opens streams for new ones; returns when it cannot any more.
async fn drive(
    mut connection: Connection<tokio_util::compat::Compat<DuplexStream>>,
    mut queue: mpsc::Receiver<oneshot::Sender<Stream>>,
) {
    let mut order: Option<oneshot::Sender<Stream>> = None;
    std::future::poll_fn(|cx| {
        loop {
            if order.is_none() {
                match queue.poll_recv(cx) {
                    Poll::Ready(Some(next)) => order = Some(next),
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            match connection.poll_new_outbound(cx) {
                Poll::Ready(Ok(stream)) => drop(order.take().map(|order| order.send(stream))),
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }
        // The other end opens none; this moves the bytes.
        match connection.poll_next_inbound(cx) {
            Poll::Ready(Some(Ok(_)) | None | Some(Err(_))) => Poll::Ready(()),
            Poll::Pending => Poll::Pending,
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, io, net::SocketAddr};

    use tokio_util::compat::Compat;

    use super::*;

    /// Forwards a port. Its address here, and the streams that reach the agent.
    async fn forwarded() -> (SocketAddr, mpsc::UnboundedReceiver<Stream>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let ((near, far), (sender, streams)) = (duplex(MAX_DATA), mpsc::unbounded_channel());
        tokio::spawn(serve(near, vec![(listener, 80)]));
        tokio::spawn(async move {
            let mut connection = Connection::new(far.compat(), Config::default(), Mode::Server);
            while let Some(Ok(stream)) = poll_fn(|cx| connection.poll_next_inbound(cx)).await {
                drop(sender.send(stream));
            }
        });
        (address, streams)
    }

    /// The agent's end of the next connection.
    async fn accept(streams: &mut mpsc::UnboundedReceiver<Stream>) -> io::Result<Compat<Stream>> {
        let mut stream = streams.recv().await.expect("the port is forwarded").compat();
        assert_eq!(stream.read_u16().await?, 80);
        stream.write_u8(1).await?;
        Ok(stream)
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits_for_another_to_end() {
        let (address, mut streams) = forwarded().await;
        let mut open = Vec::new();
        for _ in 0..FORWARD_CONNECTIONS {
            let socket = TcpStream::connect(address).await.unwrap();
            open.push((socket, accept(&mut streams).await.unwrap()));
        }
        let _waiting = TcpStream::connect(address).await.unwrap();
        let (socket, mut stream) = open.pop().unwrap();
        drop(socket);
        stream.read_u8().await.unwrap_err();
        stream.shutdown().await.unwrap();
        accept(&mut streams).await.unwrap();
    }

    #[tokio::test]
    async fn pieces_of_an_answer_leave_at_once() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, mut connections) = mpsc::channel(1);
        tokio::spawn(listen(listener, 80, accepted));
        assert!(connections.recv().await.unwrap().0.nodelay().unwrap());
    }

    #[tokio::test]
    async fn the_agent_hears_of_a_client_that_has_left_during_an_answer() {
        let (address, mut streams) = forwarded().await;
        let socket = TcpStream::connect(address).await.unwrap();
        let mut stream = accept(&mut streams).await.unwrap();
        let id = stream.get_ref().id().val();
        drop(socket);
        stream.read_u8().await.unwrap_err();
        tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(0), &mut stream).await });
        let told = tokio::time::timeout(Duration::from_secs(60), streams.recv()).await;
        let mut told = told.expect("it is told").unwrap().compat();
        assert_eq!((told.read_u16().await.unwrap(), told.read_u32().await.unwrap()), (FORWARD_RESET, id));
    }
}
