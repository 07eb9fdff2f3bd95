//! Everything that an agent can want done. Each is carried out as it stands; the shell makes no choice.

use std::{collections::BTreeMap, time::Duration};

use mesh::control::MeshConfig;
use model::{
    cluster::sealed::Clear,
    exec::Exec,
    id::{ServiceId, TaskId},
    node::session::{AgentMessage, LogOptions},
    service::item::FileMode,
    time::Instant,
};

use crate::{engine::EngineCall, probes::ProbeRequest, state::stored::StoreWrite};

/// One output.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Dial a manager and open the session's stream. Answered by `ManagerConnected` or `ManagerClosed`.
    Connect {
        /// Names the connection from now on; never reused.
        connection: u64,
        /// `host:port`.
        address: String,
    },
    /// Close it; what was sent before may be flushed first.
    Disconnect {
        /// Which.
        connection: u64,
        /// Why, for the log.
        reason: String,
    },
    /// Say something to the manager.
    Send {
        /// On which connection.
        connection: u64,
        /// What.
        message: Box<AgentMessage>,
    },
    /// Call the engine; answered by `EngineDone`. Calls run at the same time as each other.
    Engine {
        /// Names the call; never reused.
        op: u64,
        /// What.
        call: EngineCall,
    },
    /// Stop working on a call. An answer that comes all the same is ignored.
    CancelEngine {
        /// Which.
        op: u64,
    },
    /// Have the watchdog kill these containers, by the engine's ids, when their time has come,
    /// whatever becomes of the agent and the engine. In place of what it was told before; to be
    /// done before the next action.
    Leases(BTreeMap<String, Instant>),
    /// Write durably, in order; answered by `Stored`.
    Store {
        /// Counts up by one.
        sequence: u64,
        /// What.
        write: Box<StoreWrite>,
    },
    /// Open a log stream of its own to the manager of this connection and send what these containers printed.
    OpenLogs {
        /// The session it was asked in.
        connection: u64,
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose logs: what was kept of its attempts comes first.
        task: TaskId,
        /// Its attempts that have a container here, with the engine's ids, oldest first.
        containers: Vec<(u32, String)>,
        /// What of the logs.
        options: LogOptions,
    },
    /// Open a log stream of its own to the manager of this connection and send what is kept of a service's logs.
    SearchLogs {
        /// The session it was asked in.
        connection: u64,
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose logs.
        service: ServiceId,
        /// Which lines.
        options: LogOptions,
    },
    /// Open a log stream of its own to the manager of this connection and send what the containers of these tasks use.
    OpenStats {
        /// The session it was asked in.
        connection: u64,
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose.
        tasks: Vec<TaskId>,
        /// Go on, instead of saying it once.
        follow: bool,
    },
    /// Measure the load of replicas. Answered by `LoadMeasured`, unless the engine or the proxy is silent.
    MeasureLoad {
        /// This node's tasks whose CPU time is wanted.
        cpu: Vec<TaskId>,
        /// The tasks whose requests in flight are wanted.
        requests: Vec<TaskId>,
    },
    /// Open a stream of its own to the manager of this connection and run a command there, for as long as it is open.
    OpenExec {
        /// The session it was asked in.
        connection: u64,
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// The container that runs, by the engine's id; `None`: there is none.
        container: Option<String>,
        /// What.
        exec: Box<Exec>,
    },
    /// Give the mesh process this configuration, in place of any that it has not taken yet; start one when there is none and there
    /// is something to serve. Answered by `MeshApplied`.
    Mesh(Box<MeshConfig>),
    /// Have the mesh take nothing new for a task, and say when nothing is under way. Answered by `MeshDrained`.
    DrainTask {
        /// Which.
        task: TaskId,
        /// What is still open after this time is to be cut; `None`: the end of its container does that.
        cut_after: Option<Duration>,
    },
    /// Ask a container. Answered by `Probed` or `ProbeSkipped`, within twice the request's timeout
    /// and a second.
    Probe {
        /// Names the question; never reused.
        probe: u64,
        /// What.
        request: Box<ProbeRequest>,
    },
    /// Find out whether any file in these mounts has changed since a container was created. Answered by
    /// `DataScanned` within seconds.
    ScanData {
        /// The container's task.
        task: TaskId,
        /// The engine's id.
        container: String,
        /// The mounts, by their paths in the container.
        paths: Vec<String>,
    },
    /// Find out on which ports a running container listens. Answered by `PortsListed`.
    ListPorts {
        /// The container's task.
        task: TaskId,
        /// The engine's id.
        container: String,
    },
    /// Keep the secrets and configs of a task in memory, all or none, where the engine can mount them: see
    /// [`ContainerRequest::files`](crate::engine::ContainerRequest). Never on a disk. Answered by `FilesKept`.
    KeepFiles {
        /// Whose.
        task: TaskId,
        /// What.
        files: Vec<KeptFile>,
    },
    /// Forget a task's secrets and configs. Harmless when there are none.
    WipeFiles {
        /// Whose.
        task: TaskId,
    },
    /// Keep the certificate of a published port in memory, in place of an earlier one, where the mesh finds it. Never on a disk. Answered
    /// by `CertificateKept`.
    KeepCertificate {
        /// The secret that holds it.
        secret: String,
        /// Which version of it.
        version: u64,
        /// The certificate chain and its key, PEM.
        value: Clear,
    },
    /// Forget a certificate. Harmless when there is none.
    WipeCertificate {
        /// The secret that holds it.
        secret: String,
    },
    /// Keep the authority's bundle and trust it and nobody else.
    Authority {
        /// PEM, as a manager said it.
        bundle: String,
        /// Ask for another certificate at once: the present one is of an authority that is being replaced.
        renew: bool,
    },
    /// One line on what the agent does now, for the service manager and people. Only when it changed.
    Status(String),
    /// The goodbye is said; the process may end.
    Exit,
}

/// One secret or config to be kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptFile {
    /// Names the file, among those of its task.
    pub place: u32,
    /// What is in it.
    pub value: Clear,
    /// Its owner; `None` = whoever writes it.
    pub uid: Option<u32>,
    /// Its group; `None` = whoever writes it.
    pub gid: Option<u32>,
    /// Who may read it.
    pub mode: FileMode,
}
