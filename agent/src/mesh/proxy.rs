//! What all connections share: the table, what was seen of the replicas, the gates, and the signal to end.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use mesh::{
    Table,
    balance::{Balancer, Draw, Failure},
    retry::MAX_TRIES,
    table::{Replica, Service},
};
use model::id::{NodeId, ServiceId, TaskId};
use rpc::tls::NodeTls;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::reconnects::Tracker;
use super::{
    dial::{self, Backend},
    gate::Gates,
    peers::set::Peers,
    predecessor::Predecessor,
    random::Random,
    sockets::Sockets,
    workers::Workers,
};
use crate::host::clock::Clock;

/// What no replica takes waits so long for newer routes: less than anybody notices, more
/// than a route needs.
pub const NEWER: Duration = Duration::from_millis(500);

/// Shared by everything that runs here.
#[derive(Debug)]
pub struct ProxyState {
    /// This node.
    pub node: NodeId,
    /// What is served.
    pub table: ArcSwap<Table>,
    /// The way to this node's tasks.
    pub gates: Gates,
    /// The connections of this node's containers to services.
    pub reconnects: Tracker,
    /// The process that served before, until it ends.
    pub predecessor: Predecessor,
    /// What is listened on.
    pub sockets: Sockets,
    /// Connections with other nodes.
    pub peers: Peers,
    /// How they are made.
    pub tls: NodeTls,
    /// The socket of the agent that gives images to other nodes.
    pub agent_images: PathBuf,
    /// For choices.
    pub random: Random,
    /// The process's clock.
    pub clock: Clock,
    /// The threads that carry clients' connections.
    pub workers: Workers,
    /// What is waited for at the end: connections, and the loops that accept them. A loop that is
    /// told to stop may have just accepted one more.
    pub connections: TaskTracker,
    /// Nothing new is accepted, idle connections close.
    pub retiring: CancellationToken,
    balancer: Mutex<Balancer>,
    renewed: Notify,
}

/// One connection or request that a replica was chosen for; over when it is dropped.
#[derive(Debug)]
pub struct Ticket {
    proxy: Arc<ProxyState>,
    service: ServiceId,
    task: TaskId,
    port: u16,
    began: model::time::Instant,
    is_upgraded: bool,
}

impl ProxyState {
    /// An empty one.
    pub fn new(node: NodeId, tls: NodeTls, seed: u64, workers: Workers) -> Self {
        Self {
            node,
            table: ArcSwap::default(),
            gates: Gates::default(),
            reconnects: Tracker::default(),
            predecessor: Predecessor::default(),
            sockets: Sockets::default(),
            peers: Peers::default(),
            tls,
            agent_images: PathBuf::new(),
            random: Random::new(seed),
            clock: Clock::start(),
            workers,
            connections: TaskTracker::new(),
            retiring: CancellationToken::new(),
            balancer: Mutex::default(),
            renewed: Notify::new(),
        }
    }

    /// What was seen of the replicas. A panic elsewhere cannot leave it half-changed.
    pub fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves another table from now on. Whoever keeps connections to replicas closes those that are
    /// not in it afterwards.
    pub fn exchange(&self, table: Table, locals: &BTreeSet<TaskId>) {
        let services = table.services();
        let now = self.clock.now();
        self.balancer().welcome(&table, now);
        self.balancer().retain(&table.endpoints, &services);
        self.gates.retain(locals);
        self.table.store(Arc::new(table));
        self.renewed.notify_waiters();
        self.peers.cut(&self.table.load().removed);
        self.peers.look_again();
    }

    /// A table that is newer than `known`, once there is one, unless it is later than `until`. For who found no replica in the old
    /// one: when replicas change, their agents know before the routes do.
    pub async fn newer(&self, known: &Arc<Table>, until: Instant) -> Option<Arc<Table>> {
        let mut renewed = std::pin::pin!(self.renewed.notified());
        renewed.as_mut().enable();
        let table = self.table.load_full();
        if !Arc::ptr_eq(&table, known) {
            return Some(table);
        }
        timeout_at(until, renewed).await.ok()?;
        Some(self.table.load_full())
    }

    /// Whether connections to a task may be kept for the next request. Asked under the pool's lock: whoever closes the connections of
    /// a task says so here before it takes that lock, so that none is kept behind its back.
    pub fn welcomes(&self, task: TaskId) -> bool {
        self.table.load().endpoints.contains(&task)
            && !self.gates.is_draining(task)
            && !self.retiring.is_cancelled()
    }

    /// Chooses a replica of a service for its declared `port`, and counts the connection or request
    /// in; the choice keeps to the newest table.
    pub fn choose<'a>(
        self: &Arc<Self>,
        service: &'a Service,
        port: u16,
        tried: &[TaskId],
        preferred: Option<TaskId>,
        draw: Option<Draw>,
    ) -> Option<(&'a Replica, Ticket)> {
        let now = self.clock.now();
        let mut tasks = service.endpoints.iter().map(|replica| replica.task);
        let draw = draw.unwrap_or_else(|| Draw::Random(self.random.next()));
        let mut balancer = self.balancer();
        let task = balancer.choose(&mut tasks, port, tried, preferred, now, draw)?;
        balancer.begin(task, port, now);
        let ticket =
            Ticket { proxy: self.clone(), service: service.id, task, port, began: now, is_upgraded: false };
        drop(balancer);
        Some((service.replica(task)?, ticket))
    }

    /// Whether a replica is worth waiting for, since none can be tried after it. `tries`: with this
    /// one; `failed`: other replicas so far. A node that is away is as silent as a full queue.
    pub fn is_last_resort(&self, service: &Service, replica: &Replica, tries: usize, failed: usize) -> bool {
        (tries >= MAX_TRIES || failed + 1 >= service.endpoints.len())
            && (replica.node == self.node || self.peers.is_reachable(replica.node))
    }

    /// Connects to a replica that was chosen.
    ///
    /// # Errors
    /// Nothing was sent to it, so another may be tried.
    pub async fn open(
        &self,
        table: &Table,
        replica: &Replica,
        port: u16,
        client: SocketAddr,
    ) -> Result<Backend, Failure> {
        let opened = dial::open(self, table, replica, port, client).await?;
        // It may have left while we dialled; from the moment that this was acknowledged it gets nothing new.
        if !replica.is_direct && !self.table.load().endpoints.contains(&replica.task) {
            return Err(Failure::Withdrawn);
        }
        Ok(opened)
    }

    /// The same, again and again until a time while the replica neither takes nor refuses
    /// connections, as when its queue is full.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn open_until(
        &self,
        until: Option<Instant>,
        table: &Table,
        replica: &Replica,
        port: u16,
        client: SocketAddr,
    ) -> Result<Backend, Failure> {
        loop {
            let silent = until.map(|until| Instant::now() + dial::CONNECT..until);
            match self.open(table, replica, port, client).await {
                Err(Failure::Unreachable)
                    if silent.is_some_and(|it| it.contains(&Instant::now()))
                        && self.welcomes(replica.task) => {}
                opened => return opened,
            }
        }
    }
}

impl Ticket {
    /// Its request has become a WebSocket.
    pub fn upgraded(mut self) -> Self {
        self.proxy.balancer().set_upgraded(self.task, true);
        self.is_upgraded = true;
        self
    }

    /// For whom it is.
    pub fn task(&self) -> TaskId {
        self.task
    }

    /// The replica has taken a connection.
    pub fn connected(&self) {
        self.proxy.balancer().connect(self.task, self.port);
    }

    /// The replica answered a request with this status.
    pub fn answered(&self, status: u16) {
        let waited = self.proxy.clock.now().since(self.began);
        self.proxy.balancer().answer(self.service, self.task, self.port, status, waited);
    }

    /// The replica failed.
    pub fn fail(&self, failure: Failure) {
        self.proxy.balancer().fail(self.task, self.port, failure, self.proxy.clock.now());
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut balancer = self.proxy.balancer();
        if self.is_upgraded {
            balancer.set_upgraded(self.task, false);
        }
        balancer.end(self.task, self.port);
    }
}
