//! What becomes of a connection's streams while the other node is unreachable.
//!
//! A client whose service has a replica elsewhere is better off with an error, and connects anew.
//! One whose service has none gains nothing by it, and many pools of database connections never
//! recover from it. So its stream waits, and goes on when packets pass again.

use std::{
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    time::{Duration, Instant},
};

use tokio::{net::TcpStream, time::sleep};

use super::{
    conn::{self, PeerConn, UNREACHABLE},
    stream::Purpose,
};
use crate::{host::sock_diag, mesh::proxy::ProxyState};

/// Streams wait so long at most.
const LONGEST: Duration = Duration::from_secs(120);
/// A task keeps the clients of a node that the managers no longer name for so long. After an outage
/// of the whole network nodes come back one by one. But the clients may have been replaced, and a
/// database must not keep their locks: InnoDB lets others wait 50 s for one.
const UNNAMED: Duration = Duration::from_secs(30);
/// The longest pause between two tries to send data. More than the time between two looks, by which
/// the kernel may have begun to try before it is seen.
const RETRY: Duration = Duration::from_secs(6);
/// Between two looks at a connection in trouble, and at the routes.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Watches a connection in place of the kernel, which can only end it as a whole.
#[derive(Debug)]
pub struct Watch {
    socket: OwnedFd,
    local: SocketAddr,
    remote: SocketAddr,
}

/// Since when something holds without a break.
#[derive(Debug, Default)]
struct Since(Option<Instant>);

impl Watch {
    /// `None` where the kernel does not tell what has arrived: it ends the connection after
    /// [`UNREACHABLE`] then.
    pub fn new(socket: &TcpStream) -> Option<Self> {
        let (local, remote) = (socket.local_addr().ok()?, socket.peer_addr().ok()?);
        sock_diag::progress(local, remote)?;
        Some(Self { socket: socket.as_fd().try_clone_to_owned().ok()?, local, remote })
    }

    /// Returns when the other node is unreachable and no stream waits for it.
    pub async fn run(self, proxy: &ProxyState, conn: &PeerConn) {
        let node = conn.node;
        let (mut retrying, mut unnamed) = (Since::default(), Since::default());
        loop {
            // Without a descriptor to ask with, the next look tells.
            let Some(progress) = sock_diag::progress(self.local, self.remote) else {
                sleep(LOOK_AGAIN).await;
                continue;
            };
            let retried = retrying.note(progress.is_retrying);
            // The kernel doubles its pauses: after an outage of a minute it is silent for another.
            // But it never pauses beyond the time at which it gives up, so that is kept just ahead.
            // An ICMP error would undo that; the node's packet rules drop those (`network::rules`).
            drop(conn::give_up_after(&self.socket, retried.map_or(LONGEST, |retried| retried + RETRY)));

            let stalled = progress.quiet.max(retried.unwrap_or_default());
            let (is_unreachable, table) = (stalled >= UNREACHABLE, proxy.table.load_full());
            let is_down = !table.peers.contains_key(&node) || table.unheard.contains(&node);
            let unnamed_for = unnamed.note(is_unreachable && is_down);
            if is_unreachable {
                conn.streams.retain(|purpose| match purpose {
                    Purpose::Outbound(service) => table.is_only_on(service, node),
                    Purpose::Inbound(service) => {
                        table.is_only_on(service, proxy.node) && unnamed_for < Some(UNNAMED)
                    }
                });
                if conn.streams.is_empty() || stalled >= LONGEST {
                    return;
                }
            }
            drop(table);
            if conn.set_unreachable(is_unreachable) {
                if is_unreachable {
                    tracing::warn!(%node, "unreachable; connections without another replica wait");
                } else {
                    tracing::info!(%node, "reachable again");
                }
                proxy.peers.look_again();
            }
            let until_due =
                if progress.is_retrying { LOOK_AGAIN } else { UNREACHABLE.saturating_sub(stalled) };
            sleep(until_due.max(LOOK_AGAIN)).await;
        }
    }
}

impl Since {
    /// Notes whether it holds now; returns for how long it has.
    fn note(&mut self, holds: bool) -> Option<Duration> {
        self.0 = holds.then(|| self.0.unwrap_or_else(Instant::now));
        self.0.map(|since| since.elapsed())
    }
}
