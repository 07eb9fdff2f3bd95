//! Which connections there should be, and making them.
//!
//! A node dials all that it is told of: those that its traffic goes to, those that it may go to next, and, when it cannot be dialled
//! itself, those that have no other way to it. Connections that the other end made count as well.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mesh::Table;
use model::id::NodeId;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{
    conn::{self, PeerConn},
    inbound,
    set::Peers,
};
use crate::mesh::proxy::ProxyState;

/// For the address and TCP: a machine that is there answers within a few round trips.
pub(super) const CONNECT: Duration = Duration::from_secs(3);
/// After a first failure; doubled by each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// A connection that ends sooner was refused after its handshake, as those of a removed node are.
const SHORT_LIVED: Duration = Duration::from_secs(1);
/// A connection that nothing needs is kept so long.
const LINGER: Duration = Duration::from_secs(60);
/// When nothing happens at all.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Dials under way, and failures.
#[derive(Debug, Default)]
struct Attempts(Mutex<BTreeMap<NodeId, Attempt>>);

#[derive(Debug, Default, Clone, Copy)]
struct Attempt {
    dialling: usize,
    failures: u32,
    not_before: Option<Instant>,
}

/// Keeps connections as they should be, for as long as it is polled.
pub async fn keep_links(proxy: &Arc<ProxyState>) {
    let attempts = Arc::new(Attempts::default());
    let mut unwanted = BTreeMap::new();
    loop {
        let table = proxy.table.load_full();
        let wanted = wanted(&table, proxy.node);
        for (node, address) in &wanted {
            let missing = proxy.peers.missing(*node);
            for _ in 0..attempts.allowed(*node, missing) {
                tokio::spawn(dial(proxy.clone(), attempts.clone(), *node, address.clone()));
            }
        }
        let unneeded = unneeded(&proxy.peers, &wanted.into_keys().collect(), &mut unwanted, Instant::now());
        unneeded.iter().for_each(|conn| conn.cut());
        // Not both at once: a notice that came meanwhile is kept.
        drop(timeout(LOOK_AGAIN, proxy.peers.changed.notified()).await);
    }
}

/// Nodes that are to be connected before traffic is accepted: where it goes, and where we must be heard.
pub fn expected(proxy: &ProxyState) -> BTreeSet<NodeId> {
    let table = proxy.table.load();
    let mut nodes = table.destinations();
    if table.outbound {
        nodes.extend(wanted(&table, proxy.node).into_keys());
    }
    nodes.remove(&proxy.node);
    nodes
}

fn wanted(table: &Table, own: NodeId) -> BTreeMap<NodeId, String> {
    let peers = table.peers.values().filter(|peer| peer.node != own);
    peers.filter_map(|peer| Some((peer.node, peer.mesh.clone()?))).collect()
}

/// Connections of ours that nothing has needed for a while. Replicas come back to where they were,
/// and the other end may be about to use what we made. `unwanted`: since when, kept between calls.
fn unneeded(
    peers: &Peers,
    wanted: &BTreeSet<NodeId>,
    unwanted: &mut BTreeMap<NodeId, Instant>,
    now: Instant,
) -> Vec<Arc<PeerConn>> {
    let conns = peers.lock();
    unwanted.retain(|node, _| !wanted.contains(node) && conns.contains_key(node));
    conns
        .iter()
        .filter(|(node, _)| !wanted.contains(node) && now - *unwanted.entry(**node).or_insert(now) > LINGER)
        .flat_map(|(_, conns)| conns)
        .filter(|conn| conn.dialled && conn.streams.is_empty())
        .cloned()
        .collect()
}

async fn dial(proxy: Arc<ProxyState>, attempts: Arc<Attempts>, node: NodeId, address: String) {
    // So that many nodes do not come at the same moment when one is back.
    sleep(Duration::from_millis(proxy.random.next() % 50)).await;
    let dialled = async {
        let socket = timeout(CONNECT, TcpStream::connect(&address)).await??;
        conn::tune(&socket)?;
        anyhow::Ok(proxy.tls.dial(socket, node).await?)
    };
    match dialled.await {
        Ok(stream) => {
            // A refusal comes after the handshake. Until it can no longer come the dial counts as
            // under way, or each handshake would let the next dial begin without a pause.
            let mut used = pin!(inbound::run(proxy.clone(), stream, node, true));
            if timeout(SHORT_LIVED, &mut used).await.is_err() {
                attempts.succeed(node);
                proxy.peers.look_again();
                return used.await;
            }
        }
        Err(error) => tracing::info!(%node, address, error = %format!("{error:#}"), "not connected"),
    }
    sleep(attempts.fail(node, proxy.random.next())).await;
    proxy.peers.look_again();
}

impl Attempts {
    /// How many more dials may begin, when so many connections are missing.
    fn allowed(&self, node: NodeId, missing: usize) -> usize {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let attempt = attempts.entry(node).or_default();
        if attempt.not_before.is_some_and(|until| until > Instant::now()) {
            return 0;
        }
        // Until one has succeeded, one is enough to try.
        let most = if attempt.failures > 0 { 1 } else { missing };
        let more = most.min(missing).saturating_sub(attempt.dialling);
        attempt.dialling += more;
        more
    }

    /// Notes a connection that has lasted.
    fn succeed(&self, node: NodeId) {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let attempt = attempts.entry(node).or_default();
        *attempt = Attempt { dialling: attempt.dialling.saturating_sub(1), ..Attempt::default() };
    }

    /// Notes a failure; returns how long to wait.
    fn fail(&self, node: NodeId, jitter: u64) -> Duration {
        let mut attempts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let attempt = attempts.entry(node).or_default();
        let pause = (FIRST_PAUSE * 2u32.pow(attempt.failures.min(8))).min(LONGEST_PAUSE);
        let pause = pause.mul_f64(0.75 + (jitter % 512) as f64 / 1024.0);
        attempt.dialling = attempt.dialling.saturating_sub(1);
        attempt.failures += 1;
        attempt.not_before = Some(Instant::now() + pause);
        pause
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio_util::compat::TokioAsyncReadCompatExt;
    use yamux::{Config, Connection, Mode};

    use super::*;
    use crate::mesh::peers::stream::PeerStream;

    #[tokio::test]
    async fn a_connection_that_carries_only_the_other_nodes_streams_is_needed() {
        let (peers, (conn, _orders)) = (Peers::default(), PeerConn::new(NodeId(2), true, Vec::new()));
        peers.add(conn.clone());
        let mut yamux = Connection::new(tokio::io::duplex(64).0.compat(), Config::default(), Mode::Client);
        let theirs = PeerStream::new(poll_fn(|cx| yamux.poll_new_outbound(cx)).await.unwrap(), conn, None);
        let (mut unwanted, began) = (BTreeMap::new(), Instant::now());
        let mut unneeded_at = |now| unneeded(&peers, &BTreeSet::new(), &mut unwanted, now).len();
        assert_eq!([began, began + 2 * LINGER].map(&mut unneeded_at), [0, 0]);
        drop(theirs);
        assert_eq!(unneeded_at(began + 2 * LINGER), 1);
    }
}
