//! One connection with another node: TLS below, yamux on it.

use std::{
    os::fd::AsFd,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use mesh::{
    balance::Failure,
    peer_stream::{Answer, Header},
};
use model::id::NodeId;
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_rustls::TlsStream;
use tokio_util::{
    compat::{Compat, TokioAsyncReadCompatExt},
    sync::CancellationToken,
};
use yamux::{Config, Connection, Mode, Stream};

use super::stream::{Counted, PeerStream, Streams};
use crate::mesh::socket;

/// Streams that we open on one connection; another replica is tried beyond. As many may come from the other end.
const MAX_STREAMS: usize = 512;
/// yamux ends a connection that has more: never reached, because each end keeps to its own bound.
const YAMUX_STREAMS: usize = 4 * MAX_STREAMS;
/// What may lie unread here, of all streams together: a slow reader holds up its sender. Each stream has 256 KiB to begin with,
/// and yamux wants that kept for as many as there may be; what is more is for the fast ones to grow.
const RECEIVE_WINDOW: usize = YAMUX_STREAMS * 256 * 1024 + (64 << 20);
/// Requests for a stream that wait for the connection's task.
const QUEUE: usize = 64;
/// A connection that is idle is probed after this long, and then every second.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// A node that has sent nothing or taken nothing for so long is unreachable.
pub(super) const UNREACHABLE: Duration = Duration::from_secs(4);
/// In this time a retired connection has a successor.
const REPLACED: Duration = Duration::from_secs(3);

type Socket = Compat<TlsStream<TcpStream>>;
type Order = oneshot::Sender<Stream>;

/// A connection that runs.
#[derive(Debug)]
pub struct PeerConn {
    /// Who is at the other end.
    pub node: NodeId,
    /// We made it.
    pub dialled: bool,
    /// The other end's certificate, DER.
    pub(super) certificate: Vec<u8>,
    /// Its authority counts no more: it takes no new streams.
    distrusted: AtomicBool,
    pub(super) streams: Streams,
    orders: mpsc::Sender<Order>,
    opened: Arc<AtomicUsize>,
    retired: AtomicBool,
    unreachable: AtomicBool,
    cut: CancellationToken,
}

impl PeerConn {
    /// A connection after its handshake, and what it is asked to open.
    pub(super) fn new(
        node: NodeId,
        dialled: bool,
        certificate: Vec<u8>,
    ) -> (Arc<Self>, mpsc::Receiver<Order>) {
        let (orders, queue) = mpsc::channel(QUEUE);
        let (distrusted, streams, opened, retired, unreachable, cut) = Default::default();
        (
            Arc::new(Self {
                node,
                dialled,
                certificate,
                distrusted,
                streams,
                orders,
                opened,
                retired,
                unreachable,
                cut,
            }),
            queue,
        )
    }

    /// Moves the connection's bytes, opens what is asked for and hands `serve` what the other end
    /// opens. Returns why it ended; nothing when it was cut.
    pub(super) async fn drive(
        &self,
        stream: TlsStream<TcpStream>,
        mut queue: mpsc::Receiver<Order>,
        mut serve: impl FnMut(Stream),
    ) -> Option<String> {
        let mut config = Config::default();
        config.set_max_num_streams(YAMUX_STREAMS).set_max_connection_receive_window(Some(RECEIVE_WINDOW));
        let mode = if self.dialled { Mode::Client } else { Mode::Server };
        let mut connection = Connection::new(stream.compat(), config, mode);
        let mut order: Option<Order> = None;
        let driven = std::future::poll_fn(|cx| {
            if let Poll::Ready(reason) = poll_orders(cx, &mut connection, &mut queue, &mut order) {
                return Poll::Ready(reason);
            }
            loop {
                match connection.poll_next_inbound(cx) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(Some(Ok(stream))) => serve(stream),
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(error.to_string()),
                    Poll::Ready(None) => return Poll::Ready("closed by the other node".to_owned()),
                }
            }
        });
        self.cut.run_until_cancelled(driven).await
    }

    /// Opens a stream and says what it is for.
    ///
    /// # Errors
    /// The other node does not open it, or is gone.
    pub async fn open(self: &Arc<Self>, header: Header) -> Result<PeerStream, Failure> {
        let counted = Counted::new(self.opened.clone());
        let (order, stream) = oneshot::channel();
        self.orders.send(order).await.map_err(|_| Failure::Unreachable)?;
        let stream = stream.await.map_err(|_| Failure::Unreachable)?;
        let mut stream = PeerStream::new(stream, self.clone(), Some(counted));
        let answered = async {
            stream.write_all(&header.encode()).await?;
            stream.flush().await?;
            stream.read_u8().await
        };
        match answered.await.map(Answer::decode) {
            Ok(Answer::Open) => Ok(stream),
            Ok(Answer::NoSuchTask | Answer::Draining) => Err(Failure::Withdrawn),
            Ok(Answer::Unreachable) | Err(_) => Err(Failure::Unreachable),
        }
    }

    /// Streams that we opened and that live.
    pub fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Whether a stream can be opened.
    pub fn takes_streams(&self) -> bool {
        self.opened() < MAX_STREAMS && !self.is_unreachable() && !self.is_distrusted()
    }

    /// Whether the other end has no right to it any more.
    pub(super) fn is_distrusted(&self) -> bool {
        self.distrusted.load(Ordering::Relaxed)
    }

    /// Ends it once both ends have had time to make another, and its streams are over: those of
    /// honest nodes are connections to databases, which a planned rotation must not cut.
    pub(super) async fn distrust(self: Arc<Self>) {
        drop(timeout(REPLACED, self.open(Header::Retire)).await);
        sleep(REPLACED).await;
        self.distrusted.store(true, Ordering::Relaxed);
        while !self.streams.is_empty() {
            sleep(REPLACED).await;
        }
        self.cut();
    }

    /// Whether it is time to dial another one. The other end's streams count: it may be unable to.
    pub(super) fn is_filling(&self) -> bool {
        self.streams.len() >= MAX_STREAMS * 3 / 4
    }

    /// Whether new streams belong on another connection: the other end asked for it, or is
    /// unreachable.
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed) || self.is_unreachable()
    }

    /// Whether nothing has got through for [`UNREACHABLE`].
    pub(super) fn is_unreachable(&self) -> bool {
        self.unreachable.load(Ordering::Relaxed)
    }

    /// Notes that; returns whether it is news.
    pub(super) fn set_unreachable(&self, is: bool) -> bool {
        self.unreachable.swap(is, Ordering::Relaxed) != is
    }

    /// The other end asks us to open streams elsewhere.
    pub fn set_retired(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    /// Ends it with everything on it.
    pub fn cut(&self) {
        self.cut.cancel();
    }
}

/// Tunes a socket for a connection.
pub fn tune(socket: &TcpStream) -> std::io::Result<()> {
    socket::tune(socket)?;
    give_up_after(socket, UNREACHABLE)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
    Ok(sockopt::set_tcp_keepintvl(socket, Duration::from_secs(1))?)
}

/// Has the kernel end a connection when data or probes are not acknowledged for so long.
pub(super) fn give_up_after(socket: impl AsFd, limit: Duration) -> std::io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, u32::try_from(limit.as_millis()).expect("minutes"))?)
}

fn poll_orders(
    cx: &mut Context<'_>,
    connection: &mut Connection<Socket>,
    queue: &mut mpsc::Receiver<Order>,
    order: &mut Option<Order>,
) -> Poll<String> {
    loop {
        if order.as_ref().is_none_or(oneshot::Sender::is_closed) {
            match queue.poll_recv(cx) {
                Poll::Ready(Some(next)) => *order = Some(next),
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
        match connection.poll_new_outbound(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Err(error)) => return Poll::Ready(error.to_string()),
            Poll::Ready(Ok(stream)) => {
                // Who gave up in the meantime drops the stream unused.
                drop(order.take().map(|order| order.send(stream)));
            }
        }
    }
}
