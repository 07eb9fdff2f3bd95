//! Layer 4: a client's connection goes to a replica as it is.

use std::{net::SocketAddr, sync::Arc};

use mesh::{
    Table,
    balance::{Failure, HANGS_SURELY, OTHER_PORTS},
    proxy_protocol,
    retry::MAX_TRIES,
    table::{Port, Service, Target},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::Instant};

use super::dial::Transport;
use super::duplex::Observer;
use super::{
    dial::{Backend, CONNECT},
    duplex,
    proxy::{NEWER, ProxyState, Ticket},
};

/// Replicas that are tried for one connection, where each refuses it at once.
const MAX_REFUSALS: usize = 16;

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
    let Some((backend, _ticket)) = reach(proxy, find, client, true).await else { return };
    join(socket, backend, &head, &()).await;
}

/// Carries a connection to a backend, which gets `head` first. A reset at one end resets the other.
pub async fn join(mut socket: TcpStream, mut backend: Backend, head: &[u8], observer: &dyn Observer) {
    if let Transport::Peer(stream) = &mut backend.transport {
        stream.report_resets();
    }
    let observers: (&dyn Observer, &dyn Observer) = (&backend.guard, observer);
    let is_broken = backend.transport.write_all(head).await.is_err()
        || tokio::select! {
            ended = duplex::join_socket(&mut socket, &mut backend.transport, &observers) => ended.is_err(),
            () = backend.guard.cut() => false,
        };
    if is_broken {
        super::socket::abort(&socket);
        backend.transport.abort();
    }
}

/// Connects to a replica of the service, at the port, that `find` names. Unless that port
/// `is_declared`, only silence counts against a replica: nobody may be meant to listen there.
///
/// Each try goes by the table of its moment: the replicas of an older one may all have left. The
/// last replica is waited for: a pool that fills itself overruns a server's queue for a moment.
pub async fn reach(
    proxy: &Arc<ProxyState>,
    find: impl Fn(&Table) -> Option<(Arc<Service>, Target)>,
    client: SocketAddr,
    is_declared: bool,
) -> Option<(Backend, Ticket)> {
    let (mut tried, mut failed, began) = (Vec::new(), 0, Instant::now());
    let (mut table, mut is_outdated) = (proxy.table.load_full(), false);
    while failed < MAX_TRIES && tried.len() < MAX_REFUSALS {
        let Some((service, target)) = find(&table) else {
            // A container may know of another node's replica a moment before this proxy does.
            (!is_declared).then_some(())?;
            table = proxy.newer(&table, began + NEWER).await?;
            continue;
        };
        let counted = if is_declared { target.declared } else { OTHER_PORTS };
        let Some((replica, ticket)) = proxy.choose(&service, counted, &tried, None, None) else {
            // A replica's own node hears of an exchange before this one.
            is_outdated.then_some(())?;
            table = proxy.newer(&table, began + NEWER).await?;
            continue;
        };
        let is_last = proxy.is_last_resort(&service, replica, failed + 1, tried.len());
        let (port, until, dialled) = (target.of(replica.task), began + HANGS_SURELY, Instant::now());
        match proxy.open_until(is_last.then_some(until), &table, replica, port, client).await {
            Ok(backend) => {
                ticket.connected();
                return Some((backend, ticket));
            }
            Err(failure) => {
                tracing::debug!(service = service.name, task = %replica.task, ?failure, "not connected");
                tried.push(replica.task);
                is_outdated |= failure == Failure::Withdrawn;
                if is_declared || failure != Failure::Unreachable || dialled.elapsed() >= CONNECT {
                    failed += 1;
                    ticket.fail(failure);
                }
            }
        }
        table = proxy.table.load_full();
    }
    None
}
