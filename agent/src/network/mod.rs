//! This node's part of the cluster's networks: a bridge, the engine's network on it, routes and packet rules; made on demand. What
//! is missing of them is made again.
//!
//! Containers get addresses of the node's own /24 in the network's /16. All other addresses of the /16 (the virtual ones of services,
//! the other nodes' containers) are local to the host on its bridge: it answers for them, and TCP and UDP to them are redirected to the mesh,
//! which finds out whom they mean. Nothing leaves the host on that bridge, and nothing of the engine's own rules is touched: they
//! are in tables that the engine replaces as it likes, ours are in one of their own, replaced as a whole.
//!
//! Read in this order: `plan` (names and addresses), `kernel` (links and routes), `ports`
//! (containers that are off their bridge), `rules` (nftables), `firewall` (what the host's own
//! rules break), `resolver` (where containers ask for names), this file, then `keep`. `routing` keeps
//! these addresses out of the host's own traffic, `dial` connects to containers, and
//! `refusals` rejects connections to services that do not listen.

pub mod dial;
mod firewall;
pub mod keep;
mod kernel;
mod nft;
pub mod plan;
pub mod ports;
pub mod refusals;
pub mod resolver;
pub mod routing;
mod rules;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use model::{id::NetworkId, service::runtime::Runtime, traffic::route::NetworkRoute};
use tokio::sync::Mutex;

use crate::ours::Ours;
pub use kernel::link_mtu;
use routing::Routing;

/// Why a network could not be created.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// The network has to wait for the end of a former one.
    #[error("a network that was removed has its name or addresses until its containers are gone")]
    StillTaken,
    /// The error of the network of this name.
    #[error("network {0}: {1}")]
    Of(String, Box<Self>),
    /// Any other cause.
    #[error("{0}")]
    Other(String),
}

impl NetworkError {
    /// Whether a later try will succeed by itself.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::StillTaken => true,
            Self::Of(_, error) => error.is_temporary(),
            Self::Other(_) => false,
        }
    }
}

impl From<String> for NetworkError {
    fn from(cause: String) -> Self {
        Self::Other(cause)
    }
}

/// For a network whose addresses have another use.
const REMEDY: &str = "choose others with `orchctl network pool set` and create the network anew";

/// The node's networks. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Networks(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    ours: Ours,
    /// The agent's.
    directory: PathBuf,
    routing: Routing,
    /// Where this node is dialled; 0: nowhere.
    mesh_port: u16,
    /// See [`MeshConfig::frees_dns_port`](mesh::control::MeshConfig::frees_dns_port).
    frees_dns_port: AtomicBool,
    /// Made, or being made: one at a time.
    made: Mutex<BTreeMap<NetworkId, NetworkRoute>>,
}

impl Networks {
    /// None made yet. `had_proxy`: see [`Routing::new`].
    pub fn new(ours: Ours, agent: &Path, had_proxy: bool, mesh_port: u16) -> Self {
        Self(Arc::new(Inner {
            ours,
            directory: agent.to_owned(),
            routing: Routing::new(had_proxy),
            mesh_port,
            frees_dns_port: AtomicBool::default(),
            made: Mutex::default(),
        }))
    }

    /// Sets whether the packet rules lead DNS queries to the resolver's other port. Returns whether that changes them.
    pub fn free_dns_port(&self, frees: bool) -> bool {
        self.0.frees_dns_port.swap(frees, Ordering::Relaxed) != frees
    }

    pub fn routing(&self) -> &Routing {
        &self.0.routing
    }

    /// The file that a container in these networks gets as its `/etc/resolv.conf`; `None`: it keeps
    /// the engine's.
    ///
    /// # Errors
    /// It cannot be written.
    pub async fn resolver(
        &self,
        networks: &[NetworkRoute],
        runtime: &Runtime,
    ) -> io::Result<Option<PathBuf>> {
        let (own, networks, runtime) = (self.clone(), networks.to_vec(), runtime.clone());
        // On a thread of its own: a busy disk must not hold up the heartbeats.
        let written = tokio::task::spawn_blocking(move || {
            let servers = resolver::servers(&networks, &runtime);
            // One at a time: several containers may need the same file.
            let _made = own.0.made.blocking_lock();
            (!servers.is_empty()).then(|| resolver::file(&own.0.directory, &servers, &runtime)).transpose()
        });
        written.await?
    }
}
