//! Sorts the datagrams of one socket into flows. Flows and waiting datagrams are bounded; what exceeds a bound is dropped.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::ready, sink, stream};
use mesh::{
    Table,
    table::{Service, Target},
};
use model::traffic::rules::allows;
use rpc::admission::Admission;
use socket2::Socket;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::{JoinSet, coop::consume_budget},
};
use tokio_util::sync::CancellationToken;

use super::{
    listener::{Ends, Listener},
    relay::{self, BUFFER, Link},
};
use crate::mesh::{proxy::ProxyState, socket::canonical};

/// Flows of all published ports together; the node's containers have as many.
const MAX_FLOWS: usize = 4_096;
/// Datagrams that wait in one flow.
const MAX_QUEUED: usize = 1_024;
/// Bytes that wait in all flows together, and what each datagram counts beside its contents.
const MAX_BYTES: usize = 32 << 20;
const OVERHEAD: usize = 128;

/// Where datagrams enter the proxy.
#[derive(Debug, Clone, Copy)]
pub enum Entrance {
    /// A published port.
    Published(u16),
    /// The port to which packet rules redirect what containers send to services and to other nodes' containers.
    Redirected,
}

/// The bounds that several sockets share.
#[derive(Debug, Clone)]
pub struct Limits {
    flows: Admission,
    bytes: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { flows: Admission::new(MAX_FLOWS), bytes: Arc::new(Semaphore::new(MAX_BYTES)) }
    }
}

type Queued = (Bytes, OwnedSemaphorePermit);

/// One client and the address that it sends to.
#[derive(Debug, Clone, Copy)]
pub struct Flow {
    entrance: Entrance,
    /// With the destination that the client has named.
    ends: Ends,
    port: u16,
}

impl Flow {
    fn new(entrance: Entrance, ends: Ends) -> Self {
        match (entrance, ends.local, ends.client.ip()) {
            (Entrance::Published(port), ..) => Self { entrance, ends, port },
            // The packet rules write the port over the first half of the destination, which the client's address has too.
            (Entrance::Redirected, IpAddr::V4(local), IpAddr::V4(client)) => {
                let ([high, low, third, fourth], [first, second, ..]) = (local.octets(), client.octets());
                let local = Ipv4Addr::new(first, second, third, fourth).into();
                Self { entrance, ends: Ends { local, ..ends }, port: u16::from_be_bytes([high, low]) }
            }
            (Entrance::Redirected, ..) => Self { entrance, ends, port: 0 },
        }
    }

    pub fn client(&self) -> SocketAddr {
        canonical(self.ends.client)
    }

    /// The service and the port that the client may reach.
    pub fn destination(&self, table: &Table) -> Option<(Arc<Service>, Target)> {
        match (self.entrance, self.ends.local, self.client().ip()) {
            (Entrance::Published(port), _, client) => {
                let route = table.udp_ports.get(&port).filter(|route| allows(&route.allow, client))?;
                Some((route.service.clone(), route.target.clone()))
            }
            (Entrance::Redirected, IpAddr::V4(address), IpAddr::V4(client)) => {
                let service = table.itself(address, client).or_else(|| table.at_address(address, client))?;
                Some((service, Target::fixed(self.port)))
            }
            (Entrance::Redirected, ..) => None,
        }
    }
}

/// Prepares a socket. The result carries its datagrams until it is dropped.
///
/// # Errors
/// The socket cannot be configured.
pub fn serve(
    proxy: &Arc<ProxyState>,
    socket: Socket,
    entrance: Entrance,
    limits: &Limits,
) -> io::Result<impl Future<Output = ()> + use<>> {
    let listener = Arc::new(Listener::new(socket)?);
    let (proxy, limits) = (proxy.clone(), limits.clone());
    let mut flows =
        Flows { proxy, listener, entrance, limits, queues: HashMap::new(), tasks: JoinSet::new() };
    Ok(async move {
        loop {
            tokio::select! {
                biased;
                Some(Ok(ends)) = flows.tasks.join_next() => flows.forget(ends),
                _ = flows.listener.readable() => flows.receive(),
            }
            consume_budget().await;
        }
    })
}

struct Flows {
    proxy: Arc<ProxyState>,
    listener: Arc<Listener>,
    entrance: Entrance,
    limits: Limits,
    queues: HashMap<Ends, mpsc::Sender<Queued>>,
    tasks: JoinSet<Ends>,
}

impl Flows {
    fn receive(&mut self) {
        let received = BUFFER.with_borrow_mut(|buffer| {
            let (length, ends) = self.listener.try_receive(buffer).ok()?;
            let cost = u32::try_from(length + OVERHEAD).ok()?;
            let permit = self.limits.bytes.clone().try_acquire_many_owned(cost).ok()?;
            Some((ends, (Bytes::copy_from_slice(&buffer[..length]), permit)))
        });
        let Some((ends, queued)) = received else { return };
        match self.queues.get(&ends).filter(|queue| !queue.is_closed()) {
            Some(queue) => drop(queue.try_send(queued)),
            None => self.open(ends, queued),
        }
    }

    fn open(&mut self, ends: Ends, first: Queued) {
        let (flow, lost) = (Flow::new(self.entrance, ends), CancellationToken::new());
        // A container may know of another node's replica a moment before this proxy does.
        if matches!(self.entrance, Entrance::Published(_))
            && flow.destination(&self.proxy.table.load()).is_none()
        {
            return;
        }
        let Some(place) = self.limits.flows.enter(flow.client().ip(), lost.clone()) else { return };
        let (sender, queue) = mpsc::channel(MAX_QUEUED);
        drop(sender.try_send(first));
        self.queues.insert(ends, sender);
        let carried = carry(self.proxy.clone(), self.listener.clone(), flow, queue);
        self.tasks.spawn(async move {
            place.establish();
            lost.run_until_cancelled(carried).await;
            ends
        });
    }

    fn forget(&mut self, ends: Ends) {
        if self.queues.get(&ends).is_some_and(mpsc::Sender::is_closed) {
            self.queues.remove(&ends);
        }
    }
}

/// Carries a flow to one replica after the other, until no datagram waits when a relay ends.
async fn carry(
    proxy: Arc<ProxyState>,
    listener: Arc<Listener>,
    flow: Flow,
    mut queue: mpsc::Receiver<Queued>,
) {
    loop {
        if queue.is_empty() {
            // Later datagrams begin a new flow.
            queue.close();
        }
        let Some(first) = queue.recv().await else { return };
        let datagrams = stream::iter([first]).chain(stream::poll_fn(|context| queue.poll_recv(context)));
        let replies = sink::unfold((), |(), reply: Bytes| {
            listener.reply(&reply, flow.ends);
            ready(Ok(()))
        });
        let client = Link {
            incoming: datagrams.map(|(datagram, _)| Ok(datagram)).boxed(),
            outgoing: Box::pin(replies),
        };
        if !relay::to_replica(&proxy, flow, client).await {
            // Datagrams that lead nowhere must not hold the memory that all flows share.
            while queue.try_recv().is_ok() {}
        }
    }
}
