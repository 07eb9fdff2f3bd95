//! Which nodes have been silent for too long: leases on the leader's monotonic clock, by node class.
//!
//! Leader-local on purpose: heartbeats never enter the log. A new leader knows nothing of what its predecessor heard, so it
//! grants every node a fresh lease, with time to find the new leader, before it judges anybody. A closed connection alone
//! condemns nobody: an agent that restarts, or moves to another manager, comes back within its patience.
//!
//! When most servers fall silent at once, the fault is more likely the leader's: its machine is
//! starved, or its network is. Taking them for down one after the other would move all replicas
//! to the few that are heard at the moment, and stop those that serve. So for a while every node
//! is waited for longer, as Kubernetes slows its evictions when most nodes of a zone are not ready.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    id::NodeId,
    message,
    node::{NodeClass, NodeState},
    status::Message,
    time::Instant,
};
use planted::Bug;
use store::Store;

/// What every node gets beyond its patience after a change of leaders: to notice, to find the new leader, and to be
/// admitted there among thousands of others.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(3);
/// The longest hold that a planned restart of an agent is granted.
const MAX_HOLD: Duration = Duration::from_secs(60);
/// When a node that was reported as expired is reported again, should the state not say so by then.
const REPEAT: Duration = Duration::from_secs(1);
/// The least patience after most servers were silent at once: what Docker Swarm has at all times.
const LONG_PATIENCE: Duration = Duration::from_secs(15);
/// For how long that holds. Nodes reach a starved leader now and then, and lose it again.
const LONG_PATIENCE_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
struct Lease {
    heard: Instant,
    ends: Instant,
    closed: bool,
    /// It is a server that has announced no restart and was not reported as expired.
    is_expected: bool,
}

impl Lease {
    fn new(store: &Store, node: NodeId, now: Instant) -> Self {
        let class = store.node(node).map(|node| node.spec.class).unwrap_or_default();
        let ends = now + store.patience(class);
        Self { heard: now, ends, closed: false, is_expected: class == NodeClass::Server }
    }
}

/// The leases of one leadership.
#[derive(Debug, Clone, Default)]
pub struct Liveness {
    leases: BTreeMap<NodeId, Lease>,
    by_end: BTreeSet<(Instant, NodeId)>,
    long_patience_until: Instant,
}

impl Liveness {
    /// A new leader's: a fresh lease for every node that is thought to be ready.
    pub fn new_leader(store: &Store, now: Instant) -> Self {
        let mut liveness = Self::default();
        for node in store.nodes().filter(|node| node.state == NodeState::Ready) {
            let lease = Lease::new(store, node.id, now);
            let ends = match planted::is(Bug::DownAtOnce) {
                true => now,
                false => lease.ends + NEW_LEADER_GRACE,
            };
            liveness.set(node.id, Lease { ends, ..lease });
        }
        liveness
    }

    /// The node was heard: any message counts. Also opens the lease of a node that registers.
    pub fn beat(&mut self, store: &Store, node: NodeId, now: Instant) {
        self.set(node, Lease::new(store, node, now));
    }

    /// The node's connection was closed: remembered for the message, no shorter lease.
    pub fn closed(&mut self, node: NodeId) {
        if let Some(lease) = self.leases.get_mut(&node) {
            lease.closed = true;
        }
    }

    /// The agent announced a restart: its tasks are held for so long, at most a minute.
    pub fn goodbye(&mut self, store: &Store, node: NodeId, hold: Duration, now: Instant) {
        let ends = Lease::new(store, node, now).ends.max(now + hold.min(MAX_HOLD));
        self.set(node, Lease { heard: now, ends, closed: true, is_expected: false });
    }

    /// The leader itself stood still for so long: what the nodes said meanwhile may lie unread, so nobody is judged for it.
    pub fn forgive(&mut self, stall: Duration) {
        self.by_end.clear();
        if self.long_patience_until > Instant::default() {
            self.long_patience_until = self.long_patience_until + stall;
        }
        for (id, lease) in &mut self.leases {
            (lease.heard, lease.ends) = (lease.heard + stall, lease.ends + stall);
            self.by_end.insert((lease.ends, *id));
        }
    }

    /// The nodes whose lease has ended although the store has them as ready, and why, in words. Each is returned again
    /// after a second if the store still says ready by then.
    pub fn expired(&mut self, store: &Store, now: Instant) -> Vec<(NodeId, Message)> {
        if self.next_deadline().is_some_and(|at| at <= now) && self.most_servers_are_silent(store, now) {
            self.long_patience_until = now + LONG_PATIENCE_LASTS;
        }
        let mut expired = Vec::new();
        while let Some((ends, id)) = self.by_end.first().copied().filter(|(ends, _)| *ends <= now) {
            self.by_end.remove(&(ends, id));
            let Some(lease) = self.leases.remove(&id) else { continue };
            if store.node(id).is_none_or(|node| node.state != NodeState::Ready) {
                continue;
            }
            let later = self.long_patience_until.min(lease.heard + LONG_PATIENCE);
            if later > now {
                self.set(id, Lease { ends: later, ..lease });
                continue;
            }
            self.set(id, Lease { ends: now + REPEAT, is_expected: false, ..lease });
            let silent = now.since(lease.heard).as_millis();
            expired.push((
                id,
                match lease.closed {
                    true => message!(ConnectionClosed { milliseconds: silent }),
                    false => message!(HeartbeatTimeout { milliseconds: silent }),
                },
            ));
        }
        expired
    }

    /// For how long a node has not been heard; `None`: it has no lease.
    pub fn silence(&self, node: NodeId, now: Instant) -> Option<Duration> {
        self.leases.get(&node).map(|lease| now.since(lease.heard))
    }

    /// When to ask [`expired`](Self::expired) next.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_end.first().map(|(ends, _)| *ends)
    }

    /// How long each node is waited for at least, if most servers were silent lately.
    pub fn long_patience(&self, now: Instant) -> Option<Duration> {
        (now < self.long_patience_until).then_some(LONG_PATIENCE)
    }

    /// Linear in the nodes. Half of the patience counts: their last heartbeats came one by one.
    fn most_servers_are_silent(&self, store: &Store, now: Instant) -> bool {
        let servers = || self.leases.values().filter(|lease| lease.is_expected);
        let long = store.patience(NodeClass::Server) / 2;
        let silent = servers().filter(|lease| now.since(lease.heard) >= long).count();
        silent > 1 && 2 * silent > servers().count()
    }

    fn set(&mut self, node: NodeId, lease: Lease) {
        if let Some(old) = self.leases.insert(node, lease) {
            self.by_end.remove(&(old.ends, node));
        }
        self.by_end.insert((lease.ends, node));
    }
}
