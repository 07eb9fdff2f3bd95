//! What a container is made of: everything an agent needs besides the task's identity.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    access::hidden::{HIDDEN, concealed_option},
    node::counted::Counts,
    policy::places::{clean, is_under},
    registry::is_named,
    service::{
        hook::LifecycleHook,
        item::FileMount,
        probe::{Diagnosis, Probes},
        runtime::Runtime,
        security::Security,
    },
    signature::ImageSignature,
};

/// A container's declaration. Zero or empty means "the image's or the engine's default", unless a field says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContainerSpec {
    /// The image: `name`, `name:tag`, `registry/name:tag`, `name@sha256:…`, or `sha256:…` (a local id).
    pub image: String,
    /// When to pull.
    pub pull: PullPolicy,
    /// Replaces the image's entry point when not empty.
    pub command: Vec<String>,
    /// Replaces the image's arguments when not empty.
    pub args: Vec<String>,
    /// Environment; a value may use the templates of [`hostname`](Self::hostname).
    pub env: BTreeMap<String, String>,
    /// Labels of the container; `orch.` is reserved.
    pub labels: BTreeMap<String, String>,
    /// `user`, `uid`, `user:group` or `uid:gid`.
    pub user: Option<String>,
    /// The working directory, absolute.
    pub workdir: Option<String>,
    /// May contain `{{.Service.Name}}`, `{{.Task.Slot}}`, `{{.Task.ID}}`, `{{.Task.Name}}`, `{{.Node.Hostname}}` and `{{.Node.ID}}`.
    pub hostname: Option<String>,
    /// Binds, volumes and tmpfs.
    pub mounts: Vec<Mount>,
    /// Ports published on the node that runs the task. Those that every ingress node answers on are the service's.
    pub ports: Vec<PortSpec>,
    /// Networks by name: what it reaches by service name, and who reaches it so. Empty: the engine's default bridge.
    pub networks: Vec<String>,
    /// Limits and reservations.
    pub resources: Resources,
    /// GPUs, other devices and counted resources that are its own while it is there: `gpu`, `nvidia.com/gpu`, or a name that an admin
    /// declared on nodes. Each from 1.
    #[serde(skip_serializing_if = "Counts::is_empty")]
    pub counted: Counts,
    /// Replaces the image's health check.
    pub healthcheck: Option<Healthcheck>,
    /// What the node's agent asks it, besides the health check.
    pub probes: Probes,
    /// What is run in a replica once it stands by after an update, such as stopping its scheduled jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_standby: Option<Diagnosis>,
    /// What is run in it when a rollback takes it back. May run again after a restart of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_resume: Option<Diagnosis>,
    /// Commands that run in it after each start. It is not ready until they have succeeded, and unhealthy if one fails.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<LifecycleHook>,
    /// Commands that run in it before the stop signal, together for no longer than `stop_grace`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<LifecycleHook>,
    /// The signal that asks it to stop, such as `SIGTERM` (the default).
    pub stop_signal: Option<String>,
    /// How long it may take to stop before it is killed; `None` means 10 s.
    pub stop_grace: Option<Duration>,
    /// How long connections and requests that are under way may last once it takes no new ones; then it is asked to stop.
    /// `None` means 10 s.
    pub drain: Option<Duration>,
    /// At most one container of a replica runs in the whole cluster: it runs while the managers confirm its node, and ends at the
    /// latest so long after the last time. Its replacement on another node begins when that has surely passed. `None`: a node that
    /// cannot be reached lets it run on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<Duration>,
    /// Run an init as process 1.
    pub init: bool,
    /// The root file system is read-only.
    pub read_only: bool,
    /// Limits such as `nofile`.
    pub ulimits: Vec<Ulimit>,
    /// The cap of its logs on the node.
    pub log: LogPolicy,
    /// Files in the container whose lines are kept like what it prints, by their absolute paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log_files: Vec<String>,
    /// Names, kernel settings, terminal, log driver.
    #[serde(skip_serializing_if = "Runtime::is_default")]
    pub runtime: Runtime,
    /// Power over the node, which needs a grant.
    #[serde(skip_serializing_if = "Security::is_default")]
    pub security: Security,
    /// Secrets that it sees as files; see [`files`](Self::files).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<FileMount>,
    /// Configs that it sees as files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<FileMount>,
    /// Signatures of the image, which is named by its digest then. Managers bring them where a policy asks for them; they hold for
    /// whoever sees them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub signatures: Vec<ImageSignature>,
}

/// What the lines of a log file are shown with: its name, without what its `*` stands for.
pub fn log_name(file: &str) -> String {
    const BETWEEN: [char; 3] = ['.', '_', '-'];
    let name = file.rsplit('/').next().unwrap_or_default();
    match name.split_once('*') {
        None => name.to_owned(),
        Some((before, after)) if before.trim_end_matches(BETWEEN).is_empty() => {
            after.trim_start_matches(BETWEEN).to_owned()
        }
        Some((before, after)) => format!("{}{after}", before.trim_end_matches(BETWEEN)),
    }
}

impl ContainerSpec {
    /// Takes over the digest and the signatures that the managers have added to the same image.
    pub fn keep_signed_image(&mut self, before: &Self) {
        if before.has_image(&self.image) {
            self.image.clone_from(&before.image);
            self.signatures.clone_from(&before.signatures);
        }
    }

    /// Whether it has the image that somebody names: the same text, or the tag that managers brought it by before they had its
    /// signatures.
    pub fn has_image(&self, name: &str) -> bool {
        self.image == name || (!self.signatures.is_empty() && is_named(&self.image, name))
    }

    /// Whether more than its process says that it is well: a health check, or a probe that gates traffic or restarts. An image may
    /// bring a check of its own, which is not known here.
    pub fn is_checked(&self) -> bool {
        let check = self.healthcheck.as_ref().is_some_and(|check| check.test != ["NONE"]);
        check || !self.probes.is_empty()
    }

    /// Whether this is the incomplete view that other teams get, which must not be applied or compared.
    pub fn is_redacted(&self) -> bool {
        self.command == [HIDDEN]
    }

    /// Whether both mount the same secrets in the same way, in whichever versions.
    pub fn mounts_same_secrets(&self, other: &Self) -> bool {
        let unversioned = |mount: &FileMount| FileMount { version: None, ..mount.clone() };
        self.secrets.iter().map(unversioned).eq(other.secrets.iter().map(unversioned))
    }

    /// The named volumes that hold its data, without its caches.
    pub fn volumes(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter(|mount| !mount.cache).filter_map(|mount| match &mount.source {
            MountSource::Volume(name) => Some(name.as_str()),
            MountSource::Bind(_)
            | MountSource::Anonymous
            | MountSource::Remote { .. }
            | MountSource::Tmpfs(_)
            | MountSource::DockerApi => None,
        })
    }

    /// All named volumes, wherever they lie.
    pub fn volume_names(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Volume(name) | MountSource::Remote { name, .. } => Some(name.as_str()),
            MountSource::Bind(_)
            | MountSource::Anonymous
            | MountSource::Tmpfs(_)
            | MountSource::DockerApi => None,
        })
    }

    /// The paths of its node that it mounts.
    pub fn binds(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Bind(path) => Some(path.as_str()),
            _ => None,
        })
    }

    /// The paths that its node must have: those that it mounts, and its devices'.
    pub fn node_paths(&self) -> impl Iterator<Item = &str> {
        self.binds().chain(self.security.devices.iter().map(|device| device.host.as_str()))
    }

    /// Whether it mounts a volume of this name.
    pub fn has_volume(&self, name: &str) -> bool {
        self.volume_names().any(|own| own == name)
    }

    /// Whether it mounts a volume that only one container may write to.
    pub fn has_exclusive_volume(&self) -> bool {
        self.mounts.iter().any(|mount| mount.exclusive_volume().is_some())
    }

    /// Whether it may write to a volume of its node.
    pub fn writes_volume(&self, name: &str) -> bool {
        let is_it = |mount: &Mount| matches!(&mount.source, MountSource::Volume(own) if own == name);
        self.mounts.iter().any(|mount| is_it(mount) && !mount.read_only)
    }

    /// How long a replica may stay not ready until it is replaced; `None`: for ever.
    pub fn restart_unready(&self) -> Option<Duration> {
        let after = self.probes.restart_after.unwrap_or(Duration::from_secs(300));
        Some(after).filter(|after| !after.is_zero())
    }

    /// Whether the container writes to a mount that other replicas on its node would share.
    pub fn writes_data(&self) -> bool {
        let keeps = |mount: &Mount| {
            !matches!(mount.source, MountSource::Anonymous | MountSource::Tmpfs(_) | MountSource::DockerApi)
        };
        let writes = |mount: &Mount| !mount.read_only && keeps(mount);
        self.mounts.iter().any(writes)
    }

    /// Whether it has a socket of the managers' Docker API.
    pub fn has_docker_api(&self) -> bool {
        self.mounts.iter().any(|mount| mount.source == MountSource::DockerApi)
    }

    /// Whether a link can be made in the container at a path: its root can be written, and nothing is mounted above.
    pub fn takes_link(&self, path: &str) -> bool {
        let path = clean(path);
        let above = |mount: &Mount| {
            let target = clean(&mount.target);
            target != path && is_under(&path, &target)
        };
        !self.read_only && !self.mounts.iter().any(above)
    }

    /// Whether the directory of a path is meant for the Docker API's socket alone, and can be mounted as a whole.
    pub fn is_socket_directory(path: &str) -> bool {
        let path = clean(path);
        path.ends_with("/docker.sock") && path.matches('/').count() > 2 && path != MountSource::DOCKER_SOCKET
    }

    /// Its `post_start` and `pre_stop` hooks.
    pub fn lifecycle_hooks(&self) -> impl Iterator<Item = &LifecycleHook> {
        self.post_start.iter().chain(&self.pre_stop)
    }

    /// The grace between the stop signal and the kill.
    pub fn stop_grace(&self) -> Duration {
        self.stop_grace.unwrap_or(Duration::from_secs(10))
    }

    /// The time between its last new request and the stop signal, at most.
    pub fn drain(&self) -> Duration {
        self.drain.unwrap_or(Duration::from_secs(10))
    }
}

/// When an image is pulled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PullPolicy {
    /// When the node does not have it.
    #[default]
    Missing,
    /// Before every start, unless the tag was resolved to a digest that the node has.
    Always,
    /// Never: the image must be there.
    Never,
}

/// What is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MountSource {
    /// A path of the host; it must exist, it is never created.
    Bind(String),
    /// A named volume of the node's engine, created on demand.
    Volume(String),
    /// A volume without a name. Each slot has its own, as for an image's `VOLUME`.
    Anonymous,
    /// A volume that is no directory of the node, such as one on an NFS server: each node that has a
    /// replica mounts it, and it keeps no replica where it is.
    Remote {
        /// The volume's name, the same on each node.
        name: String,
        /// The engine's volume driver; `local` mounts shared file systems.
        driver: String,
        /// As the driver has them.
        options: BTreeMap<String, String>,
    },
    /// Memory.
    Tmpfs(Tmpfs),
    /// A socket of the managers' Docker API, where programs look for an engine's. What may be asked there says a grant.
    DockerApi,
}

/// A directory in memory. Nothing on it is a device or has more rights than who runs it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Tmpfs {
    /// Bytes; 0 = the engine's default.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Size")))]
    pub size: u64,
    /// Octal mode such as 0o1777; 0 = the engine's default.
    #[serde(default)]
    pub mode: u32,
    /// Whether programs on it can be run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exec: bool,
    /// The number of the user whose it is, if not root's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The number of its group, if not root's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
}

impl MountSource {
    /// Whether it has [`HIDDEN`] in place of a password.
    pub fn is_concealed(&self) -> bool {
        matches!(self, Self::Remote { options, .. } if options.values().any(|value| value.contains(HIDDEN)))
    }

    /// As those see it who may not change its service: with [`HIDDEN`] for its passwords.
    pub fn concealed(&self) -> Self {
        let mut source = self.clone();
        if let Self::Remote { options, .. } = &mut source {
            options.iter_mut().for_each(|(name, value)| *value = concealed_option(name, value));
        }
        source
    }

    /// The usual path of an engine's socket.
    pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";

    /// What a bind in a Swarm's terms means here: there the engine's socket knows the services, here the managers do. The
    /// engine's own is `/run/docker.sock`.
    pub fn bind_of_swarm(path: String) -> Self {
        if path == Self::DOCKER_SOCKET { Self::DockerApi } else { Self::Bind(path) }
    }

    /// What a volume of an engine's driver is here, and whether its options make it read-only.
    pub fn of_driver(name: String, driver: String, options: BTreeMap<String, String>) -> (Self, bool) {
        let has = |flag| options.get("o").is_some_and(|flags| flags.split(',').any(|own| own == flag));
        match options.get("device") {
            Some(device) if driver == "local" && (has("bind") || has("rbind")) => {
                (Self::Bind(device.clone()), has("ro"))
            }
            _ if driver == "local" && options.is_empty() => (Self::Volume(name), false),
            _ => (Self::Remote { name, driver, options }, false),
        }
    }
}

/// One mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Mount {
    /// From where.
    pub source: MountSource,
    /// To where in the container, absolute.
    pub target: String,
    /// Read-only.
    #[serde(default)]
    pub read_only: bool,
    /// A volume whose contents may be lost: its replica moves to other nodes without them. An
    /// anonymous cache is new in each container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cache: bool,
    /// Several containers may write to this volume or directory at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// The directory in a named volume that is mounted instead of the whole volume; empty: the whole volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subpath: String,
    /// Of a bind mount: whether mounts that are made below it later are passed on.
    #[serde(default, skip_serializing_if = "Propagation::is_private")]
    pub propagation: Propagation,
}

/// Docker's bind propagation. The modes with `r` also apply to the mounts that exist below the bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Propagation {
    /// Later mounts are not passed on.
    #[default]
    Rprivate,
    /// The node's mounts reach the container.
    Slave,
    /// The same, recursively.
    Rslave,
    /// The container's mounts reach the node too.
    Shared,
    /// The same, recursively.
    Rshared,
}

display_as_stored!(Propagation);

impl Propagation {
    /// Whether this is the default, which is not stored.
    pub fn is_private(&self) -> bool {
        *self == Self::Rprivate
    }
}

impl std::str::FromStr for Propagation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Rprivate, Self::Slave, Self::Rslave, Self::Shared, Self::Rshared];
        let found =
            all.into_iter().find(|mode| mode.to_string() == text || (mode.is_private() && text == "private"));
        found.ok_or_else(|| {
            format!("\"{text}\" is no propagation; write rprivate, slave, rslave, shared or rshared")
        })
    }
}

impl Mount {
    /// A writable mount without options.
    pub fn new(source: MountSource, target: impl Into<String>) -> Self {
        let (read_only, cache, shared, subpath, propagation) = Default::default();
        Self { source, target: target.into(), read_only, cache, shared, subpath, propagation }
    }

    /// The volume that only one container may write to, since it holds data.
    pub fn exclusive_volume(&self) -> Option<&str> {
        match &self.source {
            MountSource::Volume(name) if !self.read_only && !self.cache && !self.shared => Some(name),
            _ => None,
        }
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
}

display_as_stored!(Protocol);

impl Protocol {
    /// Whether this is the default, which is not stored.
    pub fn is_tcp(&self) -> bool {
        *self == Self::Tcp
    }
}

/// A port of the container published on its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PortSpec {
    /// In the container, 1-65535.
    pub target: u16,
    /// On the host; 0 lets the engine choose, and such a port never keeps two tasks from sharing a node.
    #[serde(default)]
    pub published: u16,
    /// TCP or UDP.
    #[serde(default)]
    pub protocol: Protocol,
    /// The only address of the node on which it is open, such as 127.0.0.1; `None`: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}

impl PortSpec {
    /// The port that it occupies on its node.
    pub fn binding(&self) -> (u16, Protocol) {
        (self.published, self.protocol)
    }
}

/// Limits (enforced by the kernel) and reservations (never over-committed by the scheduler).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Resources {
    /// Thousandths of a core; 0 = no limit.
    pub cpu_limit_millis: u64,
    /// Bytes; 0 = no limit.
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Size")))]
    pub memory_limit: u64,
    /// Thousandths of a core kept free for it.
    pub cpu_reserve_millis: u64,
    /// Bytes kept free for it.
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Size")))]
    pub memory_reserve: u64,
    /// Processes and threads; 0 = the default of 4096.
    pub pids_limit: u32,
}

impl Resources {
    /// The memory that it is declared to need at most, in bytes; 0 = nobody said.
    pub fn memory(&self) -> u64 {
        self.memory_limit.max(self.memory_reserve)
    }
}

/// Docker's health check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Healthcheck {
    /// `["NONE"]` turns the image's check off; `["CMD", …]` or `["CMD-SHELL", "…"]`.
    pub test: Vec<String>,
    /// Between two checks; zero = the engine's default (30 s).
    pub interval: Duration,
    /// For one check; zero = the engine's default (30 s).
    pub timeout: Duration,
    /// Failures during this time after the start do not count.
    pub start_period: Duration,
    /// Failures in a row until unhealthy; 0 = the engine's default (3).
    pub retries: u32,
    /// Between two checks during `start_period`; zero = the engine's default (5 s). Engines before
    /// Docker 25 take `interval`.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub start_interval: Duration,
}

impl Healthcheck {
    /// No check, whatever the image has.
    pub fn off() -> Self {
        Self { test: vec!["NONE".into()], ..Self::default() }
    }
}

/// One ulimit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ulimit {
    /// Such as `nofile`.
    pub name: String,
    /// The soft limit; -1 = unlimited.
    pub soft: i64,
    /// The hard limit; -1 = unlimited.
    pub hard: i64,
}

/// Capped logs: a container can never fill a disk with what it prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LogPolicy {
    /// Bytes of one file.
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Size")))]
    pub max_size: u64,
    /// Files kept.
    pub max_files: u32,
}

impl Default for LogPolicy {
    fn default() -> Self {
        Self { max_size: 10 << 20, max_files: 3 }
    }
}
