//! The Docker Engine, as `agent-core` wants to see it.
//!
//! `calls` carries out one call and sorts what went wrong (`error`); `create` and `view` translate
//! a container there and back; `credentials` reads the logins for registries; `networks` makes
//! networks; `devices` hands devices over; `places` looks where binds lead, and `hold` sees to it that they lead nowhere else;
//! `product` refuses engines that only look like Docker's; `watch` keeps the event stream; `usage`
//! reads what containers use, `logs` and `lines` what they print, and `cause` why they ended;
//! `exec` runs programs in them, `attach` those that people talk to, `archive` copies files, `load`
//! loads images, `share` gives images to other nodes and takes theirs, `volumes` knows where those
//! of volumes lie, `predecessor` who else still writes to them, `verifier` makes containers in
//! which backups are verified, `docker_api` gives them a socket of the managers. But for the streams
//! that `raw` reads, everything goes through bollard, whose traps are: its timeout is per client,
//! and its streams end with the engine.

mod archive;
mod attach;
mod calls;
mod create;
mod devices;
mod docker_api;
mod error;
mod exec;
mod hidden;
mod images;
mod listeners;
mod logs;
pub mod mounts;
mod networks;
mod predecessor;
mod product;
mod routing;
mod signalled;
mod unnoticed;
mod usage;
mod view;
mod watch;

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker, errors::Error as DockerError};

pub use attach::{Attached, Output};
pub use error::{chain, lacks_containerd};
pub use images::{Images, MAX_USED, credentials::Logins};
pub(crate) use logs::{before_now, split_stamp};
pub use mounts::{
    first_copy::MARKERS as FILLING,
    verifier::VerifierId,
    volumes::{exchange, is_mounted},
};
pub use usage::Used;
pub use watch::watch;

use model::policy::places::clean;

use crate::{
    attempts::Attempts,
    docker_api::DockerApi,
    files::Files,
    host::{cdi::Devices, ports::Refused},
    network::Networks,
};
pub use logs::{ContainerLog, follower::MISSING};
use mounts::hold::Holds;
pub use networks::ISOLATED;

/// Where an engine usually listens.
pub const DEFAULT_ADDRESS: &str = "unix:///var/run/docker.sock";
/// For what bollard does by itself. Each call has a limit of its own, chosen where it is made.
const CLIENT_TIMEOUT_S: u64 = 24 * 3600;
/// For creating a container: the engine mounts new volumes and fills them from the image. A call
/// that times out goes on in the engine, and keeps the container's name from the next try.
const CREATE_TIMEOUT: Duration = Duration::from_secs(600);

/// An engine. Cheap to clone; every call makes a connection of its own, so a hanging call delays no other.
#[derive(Debug, Clone)]
pub struct Engine(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    address: String,
    /// A client that speaks the engine's version.
    negotiated: Mutex<Option<Docker>>,
    /// Thousandths of a core that the machine has, once it is known: the engine refuses limits beyond.
    cpu_millis: AtomicU64,
    logins: Logins,
    networks: Option<Networks>,
    attempts: Option<Attempts>,
    files: Option<Files>,
    /// Sockets of the managers; `None`: as for `holds`.
    docker_api: Option<DockerApi>,
    /// Places that containers are about to get; `None`: their engine is not on this machine.
    holds: Option<Holds>,
    /// What no service gets: the agent's own directory, the engine's socket.
    own: Vec<String>,
    devices: Devices,
    /// Where the engine keeps what is its, once it has said so.
    root: Mutex<Option<String>>,
    remaps_users: AtomicBool,
    /// It runs with `selinux-enabled`.
    has_selinux: AtomicBool,
    /// Its images and the containers' own files are containerd's.
    has_snapshotter: AtomicBool,
    refused: Refused,
    images: Option<Images>,
    /// Containers from or to which files are being copied, once for each copy.
    copies: Mutex<Vec<String>>,
    pauses: mounts::pause::Pauses,
    volume_locks: mounts::first_copy::VolumeLocks,
}

/// What an engine's containers get of a node, and what they do not.
#[derive(Debug, Default)]
pub struct Parts {
    /// What it may tell registries.
    pub logins: Logins,
    /// Networks to put containers into.
    pub networks: Option<Networks>,
    /// Where to keep what is left of containers.
    pub attempts: Option<Attempts>,
    /// Where their secrets and configs are.
    pub files: Option<Files>,
    /// How they ask the managers.
    pub docker_api: Option<DockerApi>,
    /// Files of this machine that no container may have.
    pub own: Vec<PathBuf>,
    /// The machine's devices.
    pub devices: Devices,
    /// Images that may go when the disk is nearly full.
    pub images: Option<Images>,
}

impl Engine {
    /// The engine at `unix:///path` or `http://host:port`. Nothing is contacted.
    pub fn new(address: &str) -> Self {
        Self::of_node(address, Parts::default())
    }

    /// The same, for the containers of a node.
    pub fn of_node(address: &str, parts: Parts) -> Self {
        let Parts { logins, networks, attempts, files, docker_api, own, devices, images } = parts;
        let socket = address.strip_prefix("unix://").map(std::path::Path::new);
        Self(Arc::new(Inner {
            address: address.to_owned(),
            negotiated: Mutex::new(None),
            copies: Mutex::default(),
            pauses: mounts::pause::Pauses::default(),
            volume_locks: mounts::first_copy::VolumeLocks::default(),
            cpu_millis: AtomicU64::new(0),
            logins,
            networks,
            attempts,
            holds: files.clone().zip(socket).map(|(files, socket)| Holds::new(files, socket)),
            files,
            docker_api,
            own: own.iter().filter_map(|path| Some(clean(path.canonicalize().ok()?.to_str()?))).collect(),
            devices,
            root: Mutex::new(None),
            remaps_users: AtomicBool::new(false),
            has_selinux: AtomicBool::new(false),
            has_snapshotter: AtomicBool::new(false),
            refused: Refused::default(),
            images,
        }))
    }

    async fn client(&self) -> Result<Docker, DockerError> {
        let known = self.negotiated().clone();
        match known {
            Some(client) => Ok(client),
            None => self.renegotiate().await,
        }
    }

    /// Asks the engine for its version again: it may be another one since it was last reached.
    async fn renegotiate(&self) -> Result<Docker, DockerError> {
        let address = &self.0.address;
        let client = match address.strip_prefix("unix://") {
            Some(path) => Docker::connect_with_unix(path, CLIENT_TIMEOUT_S, API_DEFAULT_VERSION)?,
            None => Docker::connect_with_http(address, CLIENT_TIMEOUT_S, API_DEFAULT_VERSION)?,
        };
        let client = client.negotiate_version().await?;
        // A call without a version is answered in the engine's newest one. With an engine that is
        // older than our types that is the negotiated one, and such a call also passes right after
        // an upgrade to an engine that refuses the old version.
        let is_older = client.client_version() < *API_DEFAULT_VERSION;
        let client = if is_older { client.with_request_modifier(without_version) } else { client };
        *self.negotiated() = Some(client.clone());
        Ok(client)
    }

    /// The lock is held for a clone only; a value that a panic left behind is whole.
    fn negotiated(&self) -> MutexGuard<'_, Option<Docker>> {
        self.0.negotiated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where the engine keeps images and containers.
    fn knows_root(&self, root: Option<&str>) {
        let root = root.filter(|root| !root.is_empty()).map(clean);
        *self.0.root.lock().unwrap_or_else(PoisonError::into_inner) = root;
    }

    /// Where it keeps images and containers, once it has said so.
    pub fn root(&self) -> Option<String> {
        self.0.root.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// With `userns-remap`: the user and the group of this machine that are root in containers. The
    /// engine names its directory after them.
    fn remapped_root(&self) -> Option<(u32, u32)> {
        let root = self.root().filter(|_| self.0.remaps_users.load(Ordering::Relaxed))?;
        let (user, group) = root.rsplit('/').next()?.split_once('.')?;
        Some((user.parse().ok()?, group.parse().ok()?))
    }

    /// What no service gets.
    fn own_places(&self) -> Vec<String> {
        self.0.own.iter().cloned().chain(self.root()).collect()
    }

    fn cpu_millis(&self) -> u64 {
        self.0.cpu_millis.load(Ordering::Relaxed)
    }
}

/// Takes the version of the API, such as `/v1.41`, from before a request's path.
fn without_version(mut request: BollardRequest) -> BollardRequest {
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = parts.path_and_query.and_then(|path| {
        let rest = path.as_str().strip_prefix("/v1.")?;
        rest.trim_start_matches(|it: char| it.is_ascii_digit()).parse().ok()
    });
    if let Ok(uri) = http::Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;
