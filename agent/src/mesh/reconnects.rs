//! Feeds [`mesh::reconnects`] with what happens on this node's connections.

use std::time::Duration;
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use mesh::{
    control::Disconnected,
    reconnects::{Caller, EndedBy, Reconnects, Server},
};
use model::id::TaskId;
use model::time::Instant;

use super::{duplex::Observer, proxy::ProxyState};

/// A connection that ends sooner was made for one request, and its client will make another.
const POOLED_AFTER: Duration = Duration::from_secs(2);

/// The state that all connections share.
#[derive(Debug, Default)]
pub struct Tracker {
    reconnects: Mutex<Reconnects>,
    /// How many requests this node had sent to each of its own tasks at the last judgement. Pooled HTTP
    /// connections show no other sign of clients.
    requests: Mutex<BTreeMap<TaskId, u64>>,
}

impl Tracker {
    /// A panic elsewhere cannot leave the state half-changed.
    pub fn lock(&self) -> MutexGuard<'_, Reconnects> {
        self.reconnects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This node's containers that have not replaced their broken connections.
pub fn judge(proxy: &ProxyState) -> Vec<Disconnected> {
    let (table, now) = (proxy.table.load(), proxy.clock.now());
    let stats = proxy.balancer().stats(now);
    let local = stats.into_iter().filter(|stats| table.local_attempt(stats.task).is_some());
    let requests: BTreeMap<TaskId, u64> = local.map(|stats| (stats.task, stats.total)).collect();
    let mut before = proxy.reconnects.requests.lock().unwrap_or_else(PoisonError::into_inner);
    let active = proxy.gates.take_active();
    let had_clients = |task| active.contains(&task) || requests.get(&task) > before.get(&task);
    let found = proxy.reconnects.lock().judge(&table, now, had_clients);
    *before = requests;
    found
}

/// One open connection of a container to a service.
pub struct Tracked<'p> {
    proxy: &'p ProxyState,
    caller: Caller,
    server: Server,
    opened: Instant,
    has_ended: AtomicBool,
}

impl<'p> Tracked<'p> {
    pub fn new(proxy: &'p ProxyState, caller: Caller, server: Server) -> Self {
        proxy.reconnects.lock().opened(caller);
        Self { proxy, caller, server, opened: proxy.clock.now(), has_ended: AtomicBool::new(false) }
    }

    fn end(&self, by: EndedBy) {
        if !self.has_ended.swap(true, Ordering::Relaxed) {
            let now = self.proxy.clock.now();
            let by = if now.since(self.opened) < POOLED_AFTER { EndedBy::Client } else { by };
            self.proxy.reconnects.lock().ended(self.caller, self.server, by, now);
        }
    }
}

impl Observer for Tracked<'_> {
    fn server_ended(&self, error: Option<io::ErrorKind>) {
        self.end(if error == Some(io::ErrorKind::ConnectionAborted) {
            EndedBy::Outage
        } else {
            EndedBy::Server
        });
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        self.end(EndedBy::Client);
    }
}
