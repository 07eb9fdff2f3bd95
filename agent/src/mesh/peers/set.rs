//! All connections with other nodes, by node.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use mesh::{
    Table,
    balance::Failure,
    peer_stream::{Header, Kind},
};
use model::{
    id::{NodeId, TaskId},
    traffic::route::PeerRoute,
};
use pki::CaCertificate;
use tokio::{sync::Notify, time::timeout};

use super::{CONNS, MOST_CONNS, conn::PeerConn, stream::PeerStream};

/// Until the task's node has answered: its own connect timeout and a way there and back.
const OPEN: Duration = Duration::from_millis(700);

/// A connection that is being made for a node that has just got a replica is waited for; one that is not there by then is being
/// tried in vain, and another replica is faster.
const CONNECT: Duration = Duration::from_millis(300);
/// So long without a connection is a problem. Managers notice sooner that a server is down.
const MISSING: Duration = Duration::from_secs(15);
/// The same for a node that only dials out: a workstation that is off is down after 30 s.
const MISSING_OUTBOUND: Duration = Duration::from_secs(45);
/// Connections that fall silent within this time have one cause.
const TOGETHER: Duration = Duration::from_secs(3);
/// So many stalls within so long are a problem.
const STALLS: (usize, Duration) = (3, Duration::from_secs(60));
/// Nodes in the text of that problem.
const MAX_NAMED: usize = 3;

/// All connections with other nodes.
#[derive(Debug, Default)]
pub struct Peers {
    conns: Mutex<BTreeMap<NodeId, Vec<Arc<PeerConn>>>>,
    /// Links came or went, or other nodes are wanted.
    pub(super) changed: Notify,
    /// A connection came.
    linked: Notify,
    /// Since when there is no connection with each node that has replicas for this one.
    missing: Mutex<BTreeMap<NodeId, Instant>>,
    stalls: Mutex<BTreeMap<NodeId, Stalls>>,
    /// Those that count, once they have changed.
    authorities: Mutex<Option<Vec<CaCertificate>>>,
}

/// The last times, oldest first, at which a connection with a node fell silent while another one
/// did not. That is how a link behaves that loses large packets only.
#[derive(Debug, Default)]
struct Stalls(VecDeque<Instant>);

impl Stalls {
    fn note(&mut self, now: Instant) {
        if self.0.back().is_none_or(|last| now - *last >= TOGETHER) {
            self.0.push_back(now);
            self.0.drain(..self.0.len().saturating_sub(STALLS.0));
        }
    }

    fn are_many(&self, now: Instant) -> bool {
        self.0.iter().filter(|time| now - **time < STALLS.1).count() >= STALLS.0
    }
}

impl Peers {
    /// Names the nodes whose replicas this one has not been able to reach for a while, or one whose
    /// connections stall. To be asked every few seconds.
    pub fn problem(&self, table: &Table) -> Option<String> {
        self.unreached(table).or_else(|| self.stalled(table))
    }

    fn stalled(&self, table: &Table) -> Option<String> {
        let mut stalls = self.stalls.lock().unwrap_or_else(PoisonError::into_inner);
        stalls.retain(|node, _| table.peers.contains_key(node));
        let (node, _) = stalls.iter().find(|(_, stalls)| stalls.are_many(Instant::now()))?;
        let name = &table.peers.get(node)?.name;
        Some(format!(
            "connections with {name} stall again and again: does the link lose large packets (MTU)?"
        ))
    }

    /// A connection was removed because the other node answered no more on it.
    pub(super) fn fell_silent(&self, node: NodeId) {
        if self.is_reachable(node) {
            let mut stalls = self.stalls.lock().unwrap_or_else(PoisonError::into_inner);
            stalls.entry(node).or_default().note(Instant::now());
        }
    }

    fn unreached(&self, table: &Table) -> Option<String> {
        // Two that only dial out never reach each other.
        let can_meet = |peer: &&PeerRoute| peer.mesh.is_some() || !table.outbound;
        let mut peers: Vec<&PeerRoute> = table.peers.values().filter(can_meet).collect();
        peers.retain(|peer| !self.is_reachable(peer.node) && !table.unheard.contains(&peer.node));
        if !peers.is_empty() {
            let destinations = table.destinations();
            peers.retain(|peer| destinations.contains(&peer.node));
        }
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        let since = |node| (node, missing.get(&node).copied().unwrap_or_else(Instant::now));
        *missing = peers.iter().map(|peer| since(peer.node)).collect();
        let named = peers.iter().filter_map(|peer| match (&peer.mesh, missing[&peer.node].elapsed()) {
            (Some(address), lasts) if lasts > MISSING => Some(format!("{} at {address}", peer.name)),
            (None, lasts) if lasts > MISSING_OUTBOUND => {
                Some(format!("{}, which dials this node", peer.name))
            }
            _ => None,
        });
        let named: Vec<String> = named.take(MAX_NAMED).collect();
        (!named.is_empty()).then(|| {
            format!(
                "no connection with {}: does a firewall block the port between nodes?",
                named.join(" and ")
            )
        })
    }

    /// Opens a stream to a task on its node.
    ///
    /// # Errors
    /// Nothing was sent to the task.
    pub async fn open(
        &self,
        node: NodeId,
        task: TaskId,
        port: u16,
        client: SocketAddr,
        kind: Kind,
    ) -> Result<(PeerStream, Arc<PeerConn>), Failure> {
        let conn = timeout(CONNECT, self.conn(node)).await.map_err(|_| Failure::Unreachable)?;
        if conn.is_filling() {
            self.look_again();
        }
        let opened = timeout(OPEN, conn.open(Header::Open { task, port, client, kind })).await;
        let stream = opened.unwrap_or(Err(Failure::Unreachable))?;
        Ok((stream, conn))
    }

    /// A connection to a node: one that is there, or the next that comes.
    async fn conn(&self, node: NodeId) -> Arc<PeerConn> {
        self.once_linked(|| self.least_loaded(node)).await
    }

    /// What `look` finds, now or after the next connection came.
    async fn once_linked<T>(&self, look: impl Fn() -> Option<T>) -> T {
        loop {
            let mut linked = std::pin::pin!(self.linked.notified());
            linked.as_mut().enable();
            match look() {
                Some(found) => return found,
                None => linked.await,
            }
        }
    }

    /// Something changed that connections follow from.
    pub fn look_again(&self) {
        self.changed.notify_one();
    }

    /// Ends the connections of these nodes, with all that is under way on them.
    pub fn cut(&self, nodes: &BTreeSet<NodeId>) {
        let conns = self.lock();
        conns
            .iter()
            .filter(|(node, _)| nodes.contains(node))
            .flat_map(|(_, conns)| conns)
            .for_each(|conn| conn.cut());
    }

    /// Replaces the connections whose certificate is of none of these authorities.
    pub fn trust_only(&self, authorities: Vec<CaCertificate>) {
        *self.authorities.lock().unwrap_or_else(PoisonError::into_inner) = Some(authorities);
        let conns: Vec<Arc<PeerConn>> = self.lock().values().flatten().cloned().collect();
        conns.into_iter().for_each(|conn| self.check_authority(conn));
    }

    fn check_authority(&self, conn: Arc<PeerConn>) {
        let authorities = self.authorities.lock().unwrap_or_else(PoisonError::into_inner);
        if authorities.as_ref().is_some_and(|all| !all.iter().any(|of| of.issued(&conn.certificate))) {
            conn.set_retired();
            tokio::spawn(conn.distrust());
            self.look_again();
        }
    }

    /// Asks every other node to open its streams elsewhere from now on.
    pub async fn retire(&self) {
        let conns: Vec<Arc<PeerConn>> = self.lock().values().flatten().cloned().collect();
        // One that does not hear of it notices when the connection ends.
        drop(timeout(OPEN, join_all(conns.iter().map(|conn| conn.open(Header::Retire)))).await);
    }

    /// Waits until a node is connected.
    pub async fn met(&self, node: NodeId) {
        self.once_linked(|| (self.count(node, |_| true) > 0).then_some(())).await;
    }

    /// Whether a node is connected, and answers.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.lock()
            .get(&node)
            .is_some_and(|conns| conns.iter().any(|conn| !conn.is_unreachable() && !conn.is_distrusted()))
    }

    fn least_loaded(&self, node: NodeId) -> Option<Arc<PeerConn>> {
        let conns = self.lock();
        let usable = conns.get(&node)?.iter().filter(|conn| conn.takes_streams());
        // One that retires serves until there is another.
        usable.min_by_key(|conn| (conn.is_retired(), conn.opened())).cloned()
    }

    /// How many connections with a node are not retired and meet a condition.
    fn count(&self, node: NodeId, is_so: impl Fn(&PeerConn) -> bool) -> usize {
        self.lock().get(&node).into_iter().flatten().filter(|conn| !conn.is_retired() && is_so(conn)).count()
    }

    /// How many more connections there should be with a node.
    pub(super) fn missing(&self, node: NodeId) -> usize {
        let with_room = self.count(node, |conn| !conn.is_filling());
        CONNS.saturating_sub(with_room).min(MOST_CONNS.saturating_sub(self.count(node, |_| true)))
    }

    pub(super) fn add(&self, conn: Arc<PeerConn>) {
        self.lock().entry(conn.node).or_default().push(conn.clone());
        // They may have changed during its handshake.
        self.check_authority(conn);
        self.linked.notify_waiters();
    }

    pub(super) fn remove(&self, conn: &Arc<PeerConn>) {
        let mut conns = self.lock();
        if let Some(known) = conns.get_mut(&conn.node) {
            known.retain(|other| !Arc::ptr_eq(other, conn));
            if known.is_empty() {
                conns.remove(&conn.node);
            }
        }
        drop(conns);
        self.look_again();
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Arc<PeerConn>>>> {
        self.conns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalls_count_once_for_each_time_and_not_for_ever() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        for (times, is_problem) in [([0, 10, 20], true), ([0, 1, 20], false)] {
            let mut stalls = Stalls::default();
            times.into_iter().for_each(|time| stalls.note(at(time)));
            assert_eq!((stalls.are_many(at(30)), stalls.are_many(at(70))), (is_problem, false));
        }
    }
}
