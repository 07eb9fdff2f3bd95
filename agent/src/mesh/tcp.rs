//! Layer 4: a client's connection goes to a replica as it is.

use std::{net::SocketAddr, sync::Arc};

use mesh::{
    Table,
    balance::HANGS_SURELY,
    proxy_protocol,
    retry::MAX_TRIES,
    table::{Port, Service, Target},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};

use super::{
    dial::Backend,
    duplex,
    proxy::{ProxyState, Ticket},
};

/// Carries a connection to a published port. Without a replica that takes it, it is closed at once.
pub async fn serve(
    proxy: &Arc<ProxyState>,
    port: u16,
    socket: TcpStream,
    client: SocketAddr,
    proxy_protocol: bool,
) {
    let mut head = Vec::new();
    if proxy_protocol && let Ok(server) = socket.local_addr() {
        head = proxy_protocol::header(client, super::socket::canonical(server));
    }
    let find = |table: &Table| match table.ports.get(&port)? {
        Port::Tcp(route) => Some((route.service.clone(), route.target.clone())),
        Port::Http(_) => None,
    };
    carry(proxy, find, socket, client, &head).await;
}

/// Carries a connection to a replica of the service, at the port, that `find` names.
pub async fn carry(
    proxy: &Arc<ProxyState>,
    find: impl Fn(&Table) -> Option<(Arc<Service>, Target)>,
    socket: TcpStream,
    client: SocketAddr,
    head: &[u8],
) {
    let Some((backend, _ticket)) = reach(proxy, find, client).await else { return };
    join(socket, backend, head).await;
}

/// Carries a connection to a backend, which gets `head` first.
pub async fn join(mut socket: TcpStream, mut backend: Backend, head: &[u8]) {
    if backend.transport.write_all(head).await.is_ok() {
        tokio::select! {
            // A broken connection is its two ends' business: both see it closed.
            _ = duplex::join_socket(&mut socket, &mut backend.transport) => {}
            () = backend.guard.cut() => {}
        }
    }
}

/// Each try goes by the table of its moment: the replicas of an older one may all have left. The
/// last replica is waited for: a pool that fills itself overruns a server's queue for a moment.
async fn reach(
    proxy: &Arc<ProxyState>,
    find: impl Fn(&Table) -> Option<(Arc<Service>, Target)>,
    client: SocketAddr,
) -> Option<(Backend, Ticket)> {
    let (mut tried, until) = (Vec::new(), Instant::now() + HANGS_SURELY);
    while tried.len() < MAX_TRIES {
        let table = proxy.table.load_full();
        let (service, target) = find(&table)?;
        let (replica, ticket) = proxy.choose(&service, &tried, None, None)?;
        let is_last = proxy.is_last_resort(&service, replica, tried.len() + 1, tried.len());
        let port = target.of(replica.task);
        match proxy.open_until(is_last.then_some(until), &table, replica, port, client).await {
            Ok(backend) => {
                ticket.succeed();
                return Some((backend, ticket));
            }
            Err(failure) => {
                ticket.fail(failure);
                tracing::debug!(service = service.name, task = %replica.task, ?failure, "not connected");
                tried.push(replica.task);
            }
        }
    }
    None
}
