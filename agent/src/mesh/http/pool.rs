//! Connections to replicas that wait for their next request.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use model::id::TaskId;
use tokio::time::Instant;

use super::{conn::ReplicaConn, http2::conn::Http2Conns};
use crate::mesh::{proxy::ProxyState, workers};

/// Shorter than what servers keep an idle connection for (5 s is the least of the usual ones), so
/// that we close it, not they.
const IDLE: Duration = Duration::from_secs(4);
/// A request that cannot be repeated takes no connection that was idle for longer: the server may
/// be closing it. Some do after a second, which begins before we have their answer.
const FRESH: Duration = Duration::from_millis(500);
/// Idle connections to one port of a replica. More are closed.
const MOST_IDLE: usize = 128;
/// Connections that are closed as a precaution between two sweeps, which are a second apart. Each
/// holds a local port for a minute: at 470 a second a replica could not be reached any more.
const MOST_DISCARDED: usize = 50;

/// All idle connections.
#[derive(Debug)]
pub struct Pools {
    /// Those that many requests share.
    pub http2: Http2Conns,
    /// Those of each thread that take one request at a time.
    http1: Vec<Pool>,
    /// How often [`Self::may_discard`] was asked since the last sweep.
    discarded: AtomicUsize,
}

/// Idle connections of one thread.
#[derive(Debug, Default)]
pub struct Pool(Mutex<BTreeMap<(TaskId, u16), Vec<ReplicaConn>>>);

/// Since when a connection must have been used to take a request.
pub fn since(now: Instant, repeatable: bool) -> Option<Instant> {
    // A clock that began later than that has no older connection.
    if repeatable { None } else { now.checked_sub(FRESH) }
}

impl Default for Pools {
    fn default() -> Self {
        let http1 = (0..workers::count()).map(|_| Pool::default()).collect();
        Self { http2: Http2Conns::default(), http1, discarded: AtomicUsize::new(0) }
    }
}

impl Pools {
    /// Those of this thread.
    pub fn http1(&self) -> &Pool {
        &self.http1[workers::here()]
    }

    /// Whether one more connection that seems usable may be closed as a precaution.
    pub fn may_discard(&self) -> bool {
        self.discarded.fetch_add(1, Ordering::Relaxed) < MOST_DISCARDED
    }

    /// Closes connections to a task.
    pub fn forget(&self, task: TaskId) {
        self.keep(|known| *known != task);
    }

    /// Closes connections to tasks that take no requests any more.
    pub fn retain(&self, endpoints: &BTreeSet<TaskId>) {
        self.keep(|task| endpoints.contains(task));
    }

    /// Closes all.
    pub fn clear(&self) {
        self.keep(|_| false);
    }

    /// Closes connections that were idle for too long.
    pub fn sweep(&self) {
        self.discarded.store(0, Ordering::Relaxed);
        self.http2.sweep();
        self.http1.iter().for_each(Pool::sweep);
    }

    fn keep(&self, is_kept: impl Fn(&TaskId) -> bool) {
        self.http2.keep(&is_kept);
        for pool in &self.http1 {
            pool.lock().retain(|(task, _), _| is_kept(task));
        }
    }
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(TaskId, u16), Vec<ReplicaConn>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An idle connection that is still open and was used since then, the last one used first.
    pub fn take(&self, task: TaskId, port: u16, since: Option<Instant>) -> Option<ReplicaConn> {
        let mut pool = self.lock();
        let conns = pool.get_mut(&(task, port))?;
        while let Some(mut conn) = conns.pop() {
            if since.is_none_or(|since| *conn.used() >= since) && conn.is_ready() {
                return Some(conn);
            }
        }
        None
    }

    fn sweep(&self) {
        let now = Instant::now();
        self.lock().retain(|_, conns| {
            conns.retain_mut(|conn| now.duration_since(*conn.used()) < IDLE);
            !conns.is_empty()
        });
    }

    /// Keeps a connection, unless its task is on its way out.
    pub fn put(&self, proxy: &ProxyState, task: TaskId, port: u16, mut conn: ReplicaConn) {
        let mut pool = self.lock();
        let is_welcome = proxy.welcomes(task);
        let conns = pool.entry((task, port)).or_default();
        if is_welcome && conns.len() < MOST_IDLE {
            *conn.used() = Instant::now();
            conns.push(conn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_of_errors_closes_only_so_many_connections_between_two_sweeps() {
        let pools = Pools::default();
        assert_eq!((0..1_000).filter(|_| pools.may_discard()).count(), MOST_DISCARDED);
        pools.sweep();
        assert!(pools.may_discard());
    }
}
