//! Carries the datagrams of a flow between its client and a replica, on this node or on another.

use std::{
    cell::RefCell,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    net::{IpAddr, Ipv4Addr},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::{Sink, StreamExt, TryStreamExt, sink, stream, stream::BoxStream};
use mesh::{
    Table,
    names::DNS_PORT,
    peer_stream::{Answer, Kind},
    retry::MAX_TRIES,
    table::{Reach, Replica},
};
use model::id::TaskId;
use tokio::{io::Interest, net::UdpSocket, time::Instant};
use tokio_util::codec::LengthDelimitedCodec;

use super::flows::Flow;
use crate::{
    mesh::{
        peers::{
            conn::PeerConn,
            stream::{PeerStream, answer},
        },
        proxy::{NEWER, ProxyState},
    },
    network::dial,
};

/// A flow without datagrams ends after this time. DNS clients use a new port for each query.
const IDLE: Duration = Duration::from_secs(60);
const DNS_IDLE: Duration = Duration::from_secs(5);
/// How often a flow is checked when the routes do not change.
const CHECK: Duration = Duration::from_secs(1);

thread_local! {
    /// Any datagram fits.
    pub static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; 1 << 16].into_boxed_slice());
}

/// One side of a flow.
pub struct Link<'a> {
    pub incoming: BoxStream<'a, io::Result<Bytes>>,
    pub outgoing: Pin<Box<dyn Sink<Bytes, Error = io::Error> + Send + 'a>>,
}

impl Link<'_> {
    fn to_node(stream: PeerStream) -> Self {
        let framed = LengthDelimitedCodec::builder().length_field_type::<u16>().new_framed(stream);
        let (outgoing, incoming) = framed.split();
        Self { incoming: incoming.map_ok(BytesMut::freeze).boxed(), outgoing: Box::pin(outgoing) }
    }

    /// The container is addressed in the client's network if it is in that one, else at its `first` address.
    fn to_container(table: &Table, first: Ipv4Addr, port: u16, client: IpAddr) -> io::Result<Self> {
        let address = table.address_beside(first, client).unwrap_or(first);
        let socket = Arc::new(dial::connect_udp((address, port).into())?);
        let incoming =
            stream::unfold(socket.clone(), |socket| async move { Some((receive(&socket).await, socket)) });
        let outgoing = sink::unfold(socket, |socket, datagram: Bytes| async move {
            // The error may be about an earlier datagram, which found the port closed.
            if socket.send(&datagram).await.is_err() {
                drop(socket.send(&datagram).await);
            }
            Ok(socket)
        });
        Ok(Self { incoming: incoming.boxed(), outgoing: Box::pin(outgoing) })
    }
}

async fn receive(socket: &UdpSocket) -> io::Result<Bytes> {
    loop {
        socket.ready(Interest::READABLE).await?;
        let received = BUFFER.with_borrow_mut(|buffer| {
            socket.try_recv(buffer).map(|length| Bytes::copy_from_slice(&buffer[..length]))
        });
        if let Ok(datagram) = received {
            return Ok(datagram);
        }
    }
}

/// Relays a client's datagrams until it is idle or its replica leaves the rotation. Returns whether it had a replica.
pub async fn to_replica(proxy: &ProxyState, flow: Flow, client: Link<'_>) -> bool {
    let mut table = proxy.table.load_full();
    let until = Instant::now() + NEWER;
    let (service, target) = loop {
        if let Some(destination) = flow.destination(&table) {
            break destination;
        }
        let Some(newer) = proxy.newer(&table, until).await else { return false };
        table = newer;
    };
    // Every proxy process ranks the replicas alike, so a client keeps its replica across a handover.
    let rank = |replica: &&Replica| {
        let is_away = replica.node != proxy.node && !proxy.peers.is_reachable(replica.node);
        (is_away, BuildHasherDefault::<DefaultHasher>::new().hash_one((flow.client(), replica.task)))
    };
    let mut replicas: Vec<&Replica> = service.endpoints.iter().collect();
    replicas.sort_by_cached_key(rank);
    for replica in replicas.into_iter().take(MAX_TRIES) {
        let (task, port) = (replica.task, target.of(replica.task));
        let Some(reach) = table.reach(replica, proxy.node) else { continue };
        let Some((link, conn)) = connect(proxy, &table, flow, (task, port), reach).await else { continue };
        let is_current = |table: &Table| {
            let serves = flow.destination(table).is_some_and(|(service, target)| {
                target.of(task) == port
                    && service.replica(task).and_then(|it| table.reach(it, proxy.node)) == Some(reach)
            });
            serves && !conn.as_ref().is_some_and(|conn| conn.is_retired())
        };
        relay(proxy, table, [client, link], idle(port), is_current).await;
        return true;
    }
    false
}

async fn connect(
    proxy: &ProxyState,
    table: &Table,
    flow: Flow,
    (task, port): (TaskId, u16),
    reach: Reach,
) -> Option<(Link<'static>, Option<Arc<PeerConn>>)> {
    match reach {
        Reach::Local(address) => {
            Some((Link::to_container(table, address, port, flow.client().ip()).ok()?, None))
        }
        Reach::Remote(node) => {
            let (stream, conn) =
                proxy.peers.open(node, task, port, flow.client(), Kind::Datagrams).await.ok()?;
            Some((Link::to_node(stream), Some(conn)))
        }
    }
}

/// Relays another node's flow to a container of this node, for as long as that has its address.
pub async fn serve_stream(
    proxy: &ProxyState,
    task: TaskId,
    port: u16,
    client: IpAddr,
    mut stream: PeerStream,
) {
    let table = proxy.table.load_full();
    let address_in = |table: &Table| table.container(task).map(|container| container.address);
    let address = address_in(&table);
    let Some(link) = address.and_then(|address| Link::to_container(&table, address, port, client).ok())
    else {
        return drop(answer(&mut stream, Answer::NoSuchTask).await);
    };
    if answer(&mut stream, Answer::Open).await.is_ok() {
        let is_current = |table: &Table| address_in(table) == address && !proxy.retiring.is_cancelled();
        // The other node ends an idle flow first, so that no datagram is on its way.
        relay(proxy, table, [Link::to_node(stream), link], idle(port) * 2, is_current).await;
    }
}

fn idle(port: u16) -> Duration {
    if port == DNS_PORT { DNS_IDLE } else { IDLE }
}

async fn relay(
    proxy: &ProxyState,
    mut table: Arc<Table>,
    [client, replica]: [Link<'_>; 2],
    idle: Duration,
    is_current: impl Fn(&Table) -> bool,
) {
    let has_moved = AtomicBool::new(false);
    let note = |_: &io::Result<Bytes>| has_moved.store(true, Ordering::Relaxed);
    let ended = async {
        let mut moved = Instant::now();
        loop {
            if let Some(newer) = proxy.newer(&table, Instant::now() + CHECK).await {
                table = newer;
            }
            if has_moved.swap(false, Ordering::Relaxed) {
                moved = Instant::now();
            }
            if moved.elapsed() >= idle || !is_current(&table) {
                return;
            }
        }
    };
    tokio::select! {
        _ = client.incoming.inspect(note).forward(replica.outgoing) => {}
        _ = replica.incoming.inspect(note).forward(client.outgoing) => {}
        () = ended => {}
    }
}
