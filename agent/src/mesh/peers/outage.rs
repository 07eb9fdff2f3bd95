//! What becomes of a connection's streams while the other node is unreachable.
//!
//! A client whose service has a replica elsewhere is better off with an error, and connects anew.
//! One whose service has none gains nothing by it, and many pools of database connections never
//! recover from it. So its stream waits as TCP would, and goes on when packets pass again.

use std::{net::SocketAddr, time::Duration};

use mesh::Table;
use model::id::NodeId;
use tokio::{net::TcpStream, time::sleep};

use super::{
    conn::{self, PeerConn, UNREACHABLE},
    stream::Purpose,
};
use crate::{mesh::proxy::ProxyState, sock_diag};

/// Streams wait so long at most. Data that waits is sent again for the last time after about 105 s.
const LONGEST: Duration = Duration::from_secs(120);
/// Between two looks at a connection whose node is unreachable, and at the routes.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Watches a connection in place of the kernel, which can only end it as a whole.
#[derive(Debug)]
pub struct Watch {
    local: SocketAddr,
    remote: SocketAddr,
}

impl Watch {
    /// `None` where the kernel does not tell what has arrived: it ends the connection after
    /// [`UNREACHABLE`] then.
    pub fn new(socket: &TcpStream) -> Option<Self> {
        let (local, remote) = (socket.local_addr().ok()?, socket.peer_addr().ok()?);
        sock_diag::quiet_for(local, remote)?;
        conn::give_up_after(socket, LONGEST).ok()?;
        Some(Self { local, remote })
    }

    /// Returns when the other node is unreachable and no stream waits for it.
    pub async fn run(self, proxy: &ProxyState, conn: &PeerConn) {
        let node = conn.node;
        loop {
            // Without a descriptor to ask with, the next look tells.
            let Some(quiet) = sock_diag::quiet_for(self.local, self.remote) else {
                sleep(LOOK_AGAIN).await;
                continue;
            };
            let is_unreachable = quiet >= UNREACHABLE;
            if is_unreachable {
                let table = proxy.table.load();
                conn.streams.retain(|purpose| waits(&table, purpose, proxy.node, node));
                if conn.streams.is_empty() {
                    return;
                }
            }
            if conn.set_unreachable(is_unreachable) {
                if is_unreachable {
                    tracing::warn!(%node, "unreachable; connections without another replica wait");
                } else {
                    tracing::info!(%node, "reachable again");
                }
                proxy.peers.look_again();
            }
            sleep(UNREACHABLE.saturating_sub(quiet).max(LOOK_AGAIN)).await;
        }
    }
}

fn waits(table: &Table, purpose: Purpose, own: NodeId, other: NodeId) -> bool {
    match purpose {
        Purpose::Outbound(service) => table.is_only_on(service, other),
        // Managers name no node that is down. Its clients are being replaced, and a database must
        // not keep their locks.
        Purpose::Inbound(service) => table.is_only_on(service, own) && table.peers.contains_key(&other),
    }
}
