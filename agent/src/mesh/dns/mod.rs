//! Names: a server on the gateway address of each of this node's networks.
//!
//! Containers ask it because the engine tells them to (`--dns`). What a name means is decided in
//! [`mesh::names`]; what is not ours goes to the host's resolvers, and their answer comes back as
//! it is. Every question is answered within four seconds, if only by "cannot say": a client that
//! hears nothing waits five for its next try. The first question of a container that the agent has
//! not seen running yet may take one more.
//!
//! Reading order: `server` (sockets), `message` (questions and our answers), `forward` (the
//! others').

mod forward;
mod message;
mod server;

use std::{
    collections::BTreeMap,
    net::SocketAddrV4,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use mesh::{
    Table,
    names::{DNS_PORT, MOVED_DNS_PORT},
};
use model::id::NetworkId;
use tokio_util::sync::CancellationToken;

use super::proxy::ProxyState;
use crate::host::resolvers::Resolvers;

/// The servers that run.
#[derive(Debug)]
pub struct Names {
    proxy: Arc<ProxyState>,
    resolvers: Arc<Resolvers>,
    running: Mutex<BTreeMap<NetworkId, (SocketAddrV4, CancellationToken)>>,
}

impl Names {
    /// None so far; questions that are not ours go to the resolvers of a file like `/etc/resolv.conf`.
    pub fn new(proxy: Arc<ProxyState>, resolv_conf: &Path) -> Self {
        let resolvers = Arc::new(Resolvers::new(resolv_conf));
        Self { proxy, resolvers, running: Mutex::default() }
    }

    /// Answers on the gateways of the table's networks, and says where that cannot be done.
    pub fn reconcile(&self, table: &Table) -> Vec<String> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let port = if table.frees_dns_port { MOVED_DNS_PORT } else { DNS_PORT };
        let is_wanted = |id: &NetworkId, address: SocketAddrV4| {
            table
                .networks
                .iter()
                .any(|n| n.route.network == *id && SocketAddrV4::new(n.route.gateway(), port) == address)
        };
        running.retain(|id, (gateway, stop)| {
            is_wanted(id, *gateway) || {
                stop.cancel();
                false
            }
        });
        let mut problems = Vec::new();
        for network in &table.networks {
            let (id, gateway) = (network.route.network, network.route.gateway());
            if running.contains_key(&id) {
                continue;
            }
            let address = SocketAddrV4::new(gateway, port);
            match server::start(&self.proxy, &self.resolvers, id, address) {
                Ok(stop) => drop(running.insert(id, (address, stop))),
                Err(error) => {
                    let name = &network.route.name;
                    let hint = match error.kind() {
                        std::io::ErrorKind::AddrInUse => {
                            "; have this machine's name server listen on its own addresses only"
                        }
                        _ => "",
                    };
                    problems.push(format!(
                        "names in network {name} cannot be answered at {gateway}: {error}{hint}"
                    ));
                }
            }
        }
        problems
    }

    /// Answers nobody any more.
    pub fn close(&self) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.values().for_each(|(_, stop)| stop.cancel());
        running.clear();
    }
}
