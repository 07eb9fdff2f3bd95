//! `orch-agent mesh`: the process that carries a node's traffic.
//!
//! It is a process of its own, started by the agent and outliving it, so that an agent's crash or upgrade cuts no connection. It
//! serves the last configuration that an agent gave it, from its own file after a crash. What is decided is decided in the crate
//! `mesh`; here are the sockets.
//!
//! Reading order: `process` (start and end), `handover`, `predecessor` and `successor` (from one
//! process to the next), `control` (the agent), `cookies` (what clients keep), `proxy` (what all
//! connections share), `ports` (listeners) and `claims` (who else has them),
//! `workers` (threads), `tcp`, `udp` and `http` (what a listener accepts), `dial`, `gate` and `duplex`
//! (towards a container), `peers` (other nodes), `dns` (names), `addresses` (services by their own
//! address), `reconnects` (dead connection pools), `access` (the log of requests),
//! `user` (whose process it is).

mod access;
mod addresses;
mod claims;
mod control;
mod cookies;
mod dial;
mod dns;
mod duplex;
mod gate;
mod handover;
mod http;
mod identity;
mod peers;
mod ports;
mod predecessor;
mod process;
mod proxy;
mod random;
mod reconnects;
mod socket;
mod sockets;
mod splice;
mod storage;
mod successor;
mod tcp;
mod udp;
mod user;
mod workers;

use std::{net::IpAddr, path::Path, time::Duration};

use anyhow::{Context, Result};
use mesh::control::MeshConfig;
pub use peers::images::dial as dial_for_images;
pub use user::{current, forget, listen_for_images, user_of};

/// Bytes of one file of the access log, and how many files there are, unless something else is said.
pub const ACCESS_LOG_SIZE: u64 = 16 << 20;
/// See [`ACCESS_LOG_SIZE`].
pub const ACCESS_LOG_FILES: u32 = 4;

/// How much of the access log is kept.
#[derive(Debug, Clone, Copy)]
pub struct AccessLogBounds {
    /// Bytes of one file.
    pub size: u64,
    /// Files.
    pub files: u32,
}

/// What an admin sets of the process.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How much of the access log is kept.
    pub log: AccessLogBounds,
    /// Where published ports are opened; `None`: on all addresses.
    pub listen_address: Option<IpAddr>,
    /// The user that it runs as, if not the usual one.
    pub user: Option<String>,
}

impl Settings {
    /// The same in the agent and in a process that it would start now.
    pub fn fingerprint(&self) -> String {
        format!("{} {self:?}", crate::host::program::build())
    }
}

/// More threads than this help nobody on a node that runs containers.
const MOST_THREADS: usize = 4;

/// What the mesh of an agent's directory last went by; `None` when that is not known.
pub fn last_config(directory: &Path) -> Option<MeshConfig> {
    storage::Storage::new(&current(directory)).load().ok().flatten()
}

/// Serves until it is told to end; connections may go on for `grace` after that.
///
/// # Errors
/// The directory or the identity cannot be used.
pub fn run(directory: &Path, resolv_conf: &Path, grace: Duration, settings: Settings) -> Result<()> {
    telemetry::init(&telemetry::LogConfig::default())?;
    telemetry::abort_on_panic();
    process::be_first_to_go();
    // Another user may not look at the program.
    let fingerprint = settings.fingerprint();
    // Before there is a second thread.
    let home = user::enter(directory, settings.user.as_deref())?;
    telemetry::outlive_hangups().context("SIGHUP")?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MOST_THREADS);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()
        .context("the runtime")?;
    let path = home.directory.join("access").join("access.log");
    let AccessLogBounds { size, files } = settings.log;
    let log = access::AccessLog::new(access::Place { path, size, files: files.max(1) });
    runtime.block_on(process::serve(home, resolv_conf, log, settings.listen_address, grace, fingerprint))
}
