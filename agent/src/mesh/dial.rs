//! One connection to a replica, wherever it runs.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use mesh::{
    Table,
    balance::Failure,
    peer_stream::Kind,
    table::{Reach, Replica},
};
use model::id::TaskId;
use rustix::io::Errno;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::timeout,
};
use tokio_util::either::Either;

use super::duplex::Observer;
use super::{
    gate::ConnPermit,
    peers::{
        conn::PeerConn,
        stream::{PeerStream, Purpose},
    },
    proxy::ProxyState,
    socket,
};
use crate::network::dial;

/// A container on this host answers within a millisecond or not at all: one that was killed does not even refuse.
pub const CONNECT: Duration = Duration::from_millis(300);

/// A connection to a replica.
#[derive(Debug)]
pub struct Backend {
    /// The bytes.
    pub transport: Transport,
    /// To be kept for as long as they move.
    pub guard: ConnGuard,
}

/// What a connection to a replica rests on.
#[derive(Debug)]
pub enum ConnGuard {
    /// The gate of a task of this node, counted until it is dropped.
    Local(ConnPermit),
    /// The connection with the task's node.
    Remote(Arc<PeerConn>),
    /// Nothing: the container was asked for by its address, and keeps the connection until it ends.
    Direct,
}

impl ConnGuard {
    /// Whether what follows is better sent over another connection.
    pub fn is_retired(&self) -> bool {
        matches!(self, Self::Remote(conn) if conn.is_retired())
    }

    /// Waits until the connection has to end, whatever it carries. With another node's task that is for that node to say.
    pub fn cut(&self) -> impl Future<Output = ()> + use<> {
        match self {
            Self::Local(permit) => Either::Left(permit.cut()),
            Self::Remote(_) | Self::Direct => Either::Right(std::future::pending()),
        }
    }
}

impl Observer for ConnGuard {
    fn client_sent(&self) {
        if let Self::Local(permit) = self {
            permit.note_request();
        }
    }
}

/// What carries a connection's bytes.
#[derive(Debug)]
pub enum Transport {
    /// A socket to a container.
    Socket(TcpStream),
    /// A stream to another node, which has the container.
    Peer(Box<PeerStream>),
}

impl Transport {
    /// Makes the replica see a reset when this is dropped. A stream to another node does so by itself.
    pub fn abort(&self) {
        if let Self::Socket(backend) = self {
            socket::abort(backend);
        }
    }
}

/// Connects to a replica.
///
/// # Errors
/// Nothing was sent to it, so another may be tried.
pub async fn open(
    proxy: &ProxyState,
    table: &Table,
    replica: &Replica,
    port: u16,
    client: SocketAddr,
) -> Result<Backend, Failure> {
    let open_as = async |kind| match table.reach(replica, proxy.node) {
        Some(Reach::Local(address)) => {
            open_local(proxy, replica.task, address, port, client.ip(), kind).await
        }
        Some(Reach::Remote(node)) => {
            let (stream, conn) = proxy.peers.open(node, replica.task, port, client, kind).await?;
            stream.set_purpose(Purpose::Outbound(replica.service));
            Ok(Backend { transport: Transport::Peer(Box::new(stream)), guard: ConnGuard::Remote(conn) })
        }
        None => Err(Failure::Unreachable),
    };
    // A replica in rotation counts a direct connection too, so that it drains.
    let mut kind = if replica.is_direct && !table.endpoints.contains(&replica.task) {
        Kind::Direct
    } else {
        Kind::Service
    };
    loop {
        match open_as(kind).await {
            Err(Failure::Withdrawn) if replica.is_direct && kind == Kind::Service => kind = Kind::Direct,
            opened => return opened,
        }
    }
}

/// Connects to a container of this node, in the client's network if it is in that one: a server
/// grants by the network that a connection comes from. Otherwise at its `first` address.
///
/// # Errors
/// As [`open`].
pub async fn open_local(
    proxy: &ProxyState,
    task: TaskId,
    first: Ipv4Addr,
    port: u16,
    client: IpAddr,
    kind: Kind,
) -> Result<Backend, Failure> {
    let guard = match kind {
        Kind::Service => ConnGuard::Local(proxy.gates.pass(task).ok_or(Failure::Withdrawn)?),
        Kind::Direct | Kind::Datagrams => ConnGuard::Direct,
    };
    let address = proxy.table.load().address_beside(first, client).unwrap_or(first);
    let connect = async {
        match dial::connect((address, port)).await {
            // A server that listens on its host name has only the first one.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && address != first => {
                dial::connect((first, port)).await
            }
            connected => connected,
        }
    };
    let dialled = timeout(CONNECT, connect).await;
    let socket = dialled.map_err(|_| Failure::Unreachable)?.map_err(|error| {
        warn_of_own_lack(&error);
        Failure::Unreachable
    })?;
    socket::tune(&socket).map_err(|_| Failure::Unreachable)?;
    Ok(Backend { transport: Transport::Socket(socket), guard })
}

/// Logs that a connection has failed for this node's limits: to everybody else it looks as if the
/// replica were down. Once a minute at most.
fn warn_of_own_lack(error: &io::Error) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let remedy = match Errno::from_io_error(error) {
        Some(Errno::ADDRNOTAVAIL) => "no local port is free; set net.ipv4.tcp_tw_reuse=1",
        Some(Errno::MFILE | Errno::NFILE) => "too many files are open; raise LimitNOFILE of orch-agent",
        _ => return,
    };
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
        *last = Some(Instant::now());
        tracing::warn!(%error, "a replica cannot be dialled: {remedy}");
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_read(cx, buf),
            Self::Peer(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_write(cx, buf),
            Self::Peer(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_flush(cx),
            Self::Peer(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Peer(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
