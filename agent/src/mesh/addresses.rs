//! Services by their own address: what a container sends there, the kernel hands to one listener (an nftables redirect that the
//! agent makes), and the connection itself says where it was going.
//!
//! The asker's address decides what it may reach: only services of a network that it is in. Other nodes' containers are reached
//! the same way, by their addresses.

use std::net::Ipv4Addr;
use std::{
    net::{IpAddr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use mesh::reconnects::{Caller, Server};
use mesh::{Table, peer_stream::Kind, table::Target};
use model::{id::TaskId, service::container::Protocol};
use rpc::admission::Admission;
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::reconnects::Tracked;
use super::{
    ports::{MAX_CONNECTIONS, place},
    proxy::ProxyState,
    socket, tcp, udp,
};

/// Where redirected connections arrive, on all addresses.
pub const PORT: u16 = 7422;
/// When the process is out of descriptors, accepting again at once would only burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The listener, which is there as long as the node has networks.
#[derive(Debug, Default)]
pub struct Redirected(Option<CancellationToken>);

impl Redirected {
    /// Opens or closes the listener.
    ///
    /// # Errors
    /// The port is taken.
    pub fn reconcile(&mut self, proxy: &Arc<ProxyState>, table: &Table) -> Result<(), String> {
        if table.networks.is_empty() {
            self.close();
            return Ok(());
        }
        if self.0.is_some() {
            return Ok(());
        }
        let listen = || {
            let (listener, held) = proxy.sockets.listen(SocketAddr::from(([0, 0, 0, 0], PORT)))?;
            let (socket, also_held) =
                proxy.sockets.listen_for_clients(Some([0, 0, 0, 0].into()), (PORT, Protocol::Udp))?;
            let relaying = udp::serve(proxy, socket, udp::Entrance::Redirected, &udp::Limits::default())?;
            let accepting = accept(proxy.clone(), listener);
            std::io::Result::Ok(([held, also_held], accepting, relaying))
        };
        let (held, accepting, relaying) = listen().map_err(|error| {
            format!("services cannot be reached by their addresses: port {PORT}: {error}")
        })?;
        let stop = CancellationToken::new();
        proxy.connections.spawn(stop.clone().run_until_cancelled_owned(relaying));
        let stopped = stop.clone();
        proxy.connections.spawn(async move {
            let _held = held;
            stopped.run_until_cancelled(accepting).await
        });
        self.0 = Some(stop);
        Ok(())
    }

    /// Listens no more; connections go on.
    pub fn close(&mut self) {
        if let Some(stop) = self.0.take() {
            stop.cancel();
        }
    }
}

async fn accept(proxy: Arc<ProxyState>, listener: TcpListener) {
    // Of this node's containers.
    let places = Admission::new(MAX_CONNECTIONS);
    loop {
        match listener.accept().await {
            Ok((socket, asker)) => {
                let lost = CancellationToken::new();
                let place = place(&places, asker.ip(), &lost).await;
                let carried = serve(proxy.clone(), socket, asker);
                proxy.connections.spawn(async move {
                    place.establish();
                    lost.run_until_cancelled(carried).await;
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a redirected connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Carries a connection to whom it was meant for; one that was not redirected, or that comes from elsewhere, is closed at once.
async fn serve(proxy: Arc<ProxyState>, socket: TcpStream, asker: SocketAddr) {
    let Some(meant) = meant_for(&socket) else { return };
    let IpAddr::V4(source) = asker.ip() else { return };
    if socket::tune(&socket).is_err() {
        return;
    }
    // Whichever of its addresses the container's routes have chosen, it asks in this network.
    let beside = proxy.table.load().address_beside(source, (*meant.ip()).into());
    let asker = SocketAddr::from((beside.unwrap_or(source), asker.port()));
    let own = proxy.table.load().calls_itself(*meant.ip(), source).cloned();
    if let Some(own) = own {
        if let Ok(backend) =
            super::dial::open_local(&proxy, own.task, own.address, meant.port(), asker.ip(), Kind::Service)
                .await
        {
            tcp::join(socket, backend, &[], &()).await;
        }
        return;
    }
    let find = |table: &Table| Some((table.at_address(*meant.ip(), source)?, Target::fixed(meant.port())));
    let reached = tcp::reach(&proxy, find, asker, false).await;
    let ends = ends_of(&proxy.table.load(), source, meant, reached.as_ref().map(|(_, ticket)| ticket.task()));
    let Some((backend, _ticket)) = reached else {
        if let Some((caller, _)) = ends {
            proxy.reconnects.lock().refused(caller);
        }
        return socket::abort(&socket);
    };
    match ends {
        Some((caller, Some(server))) => {
            tcp::join(socket, backend, &[], &Tracked::new(&proxy, caller, server)).await
        }
        _ => tcp::join(socket, backend, &[], &()).await,
    }
}

/// The container that has opened a connection to another service, and the `reached` one.
fn ends_of(
    table: &Table,
    source: Ipv4Addr,
    meant: SocketAddrV4,
    reached: Option<TaskId>,
) -> Option<(Caller, Option<Server>)> {
    let (local, service) = (table.task_at(source)?, table.at_address(*meant.ip(), source)?);
    let server = reached.and_then(|task| {
        Some(Server {
            task,
            attempt: table.attempt_of(task)?,
            node: service.replica(task)?.node,
            port: meant.port(),
        })
    });
    // Replicas of one service would replace each other without end.
    (service.id != local.service)
        .then_some((Caller { task: local.task, attempt: local.attempt, service: service.id }, server))
}

/// Where a connection was going before it was redirected.
fn meant_for(socket: &TcpStream) -> Option<SocketAddrV4> {
    let meant = sockopt::ip_original_dst(socket).ok()?;
    let is_redirected = socket.local_addr().is_ok_and(|local| local != SocketAddr::V4(meant));
    (is_redirected && meant.port() != PORT).then_some(meant)
}
