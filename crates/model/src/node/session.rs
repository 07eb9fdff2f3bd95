//! The conversation of an agent and the leader: one stream each way, plus streams of their own for logs.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::service::autoscale::LoadSample;
use crate::{
    cluster::{
        restore::{Checkpoint, RunningTask},
        sealed::Clear,
    },
    exec::Exec,
    id::{ClusterId, MemberId, NodeId, ServiceId, TaskId},
    node::{Facts, Incarnation},
    registry::{DefaultRegistry, Login},
    service::{
        ImagePin, RestartPolicy, Slot, TemplateVersion,
        container::{ContainerSpec, PullPolicy},
        item::TaskFile,
        storage::SlotData,
        task::{DesiredState, Observed},
    },
    status::Message,
    time::WallTime,
    traffic::{
        ServiceCounts,
        acme::Challenge,
        route::{NetworkRoute, PeerRoute, RouteVersion, ServiceRoute},
    },
};

/// The version of this protocol; each side refuses a peer with a lower one. Messages only gain
/// fields, so the number stays the same from 0.3 on.
pub const PROTOCOL: u32 = 14;

/// Orders every desired set that a node is ever sent; the agent stores the highest and refuses less. Compared in the
/// order of the fields; sets of different clusters never compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fence {
    /// Whose.
    pub cluster: ClusterId,
    /// The node's registration.
    pub incarnation: Incarnation,
    /// The leader's term.
    pub term: u64,
    /// The leader's count of sessions.
    pub session: u64,
    /// Counts the sets of the session, from 1.
    pub sequence: u64,
}

/// What an agent is to do for one task: all that it needs, also without any manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Which task.
    pub task: TaskId,
    /// Of which service.
    pub service: ServiceId,
    /// Its name.
    pub service_name: String,
    /// Which place.
    pub slot: Slot,
    /// From which template.
    pub template: TemplateVersion,
    /// What is wanted.
    pub desired: DesiredState,
    /// The container.
    pub container: Arc<ContainerSpec>,
    /// What happens when it ends.
    pub restart: RestartPolicy,
    /// It is a service's replica, no job and no hook: an end that it did not choose completes
    /// nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replica: bool,
    /// The managers know this replica from a backup. If the node does not have it, it was replaced
    /// since, and its volumes may be old copies or of a newer release: it is not started.
    /// Nor is a hook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// Named volumes that have had data on this node: its engine must not create them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub required_volumes: Vec<String>,
    /// The TCP target ports of a replica. Without a health check, its container is ready once it listens on one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub target_ports: Vec<u16>,
    /// What the image's tag means.
    pub pin: Option<ImagePin>,
    /// The image of the release that a rollback goes to, as it is pulled: the node does not remove
    /// it to make room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_image: Option<String>,
    /// Under which ids other nodes run the image, if no registry has it: engines with another image
    /// store have another one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<String>,
    /// Where the image is from if its name tells no registry.
    #[serde(default)]
    pub registry: DefaultRegistry,
    /// The node's devices that are the task's own; their CDI specifications say what that means.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// The data that the task takes over from its slot.
    #[serde(default, skip_serializing_if = "SlotData::is_default")]
    pub data: SlotData,
    /// The node, for templates.
    pub node: NodeId,
    /// The node's host name, for templates.
    pub node_name: String,
}

/// The most that one part of a set carries, encoded: a large set must not delay the answer to a heartbeat, nor need a
/// message as large as itself.
pub const MAX_SET_PART: usize = 256 << 10;

/// A desired set, or a difference to the one before it; or, of a large one, a part. Parts follow each other on their stream,
/// alike in everything but `upsert` and `remove`, and nothing of them holds before the last one is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentSet {
    /// Its place in the order.
    pub fence: Fence,
    /// `None`: the whole set, what is not in it goes. `Some(n)`: a difference to sequence `n` of the same session; an
    /// agent that does not hold `n` asks for the whole set.
    pub base: Option<u64>,
    /// New or changed.
    pub upsert: Vec<Assignment>,
    /// No longer assigned: stop, remove, forget.
    pub remove: Vec<TaskId>,
    /// [`set_hash`] of the whole set that results.
    pub hash: u64,
    /// Which part of it this is, from 0.
    #[serde(default)]
    pub part: u32,
    /// Further parts follow.
    #[serde(default)]
    pub more: bool,
    /// The state that the set was made from; the agent stores both in one write.
    #[serde(default, skip_serializing_if = "Checkpoint::is_empty")]
    pub checkpoint: Checkpoint,
}

/// What changed of a node's routes; or, of a large change, a part. Parts follow each other on their stream, alike in their
/// version, and nothing of them holds before the last one is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteChange {
    /// Of the table that results.
    pub version: RouteVersion,
    /// What is not in it goes; else it is a difference to the version before, of the same session.
    pub whole: bool,
    /// Whether the node answers on published ports.
    pub ingress: bool,
    /// The other nodes do not dial this one: it dials them.
    #[serde(default)]
    pub outbound: bool,
    /// New or changed.
    pub upsert: Vec<ServiceRoute>,
    /// No longer to be reached.
    pub remove: Vec<ServiceId>,
    /// All of them; `None` = as they were.
    #[serde(default)]
    pub peers: Option<Vec<PeerRoute>>,
    /// All of them; `None` = as they were.
    #[serde(default)]
    pub networks: Option<Vec<NetworkRoute>>,
    /// All nodes that were removed lately; `None` = as they were.
    #[serde(default)]
    pub removed: Option<Vec<NodeId>>,
    /// What sticky cookies are made with; `None` = as it was.
    #[serde(default)]
    pub cookies: Option<Clear>,
    /// All that the node is to answer to authorities that issue certificates; `None` = as it was.
    #[serde(default)]
    pub challenges: Option<Vec<Challenge>>,
    /// Further parts follow.
    #[serde(default)]
    pub more: bool,
}

/// A hash over a set of assignments that does not depend on their order: FNV-1a of (task, desired state, template, pin),
/// mixed and summed.
pub fn set_hash<'a>(set: impl IntoIterator<Item = &'a Assignment>) -> u64 {
    set.into_iter().fold(0u64, |sum, a| {
        let mut hash = crate::hash::Fnv::new();
        hash.write_u64(a.task.0);
        // Agents refuse a set of another hash, so these numbers must not change.
        hash.write_u64(match a.desired {
            DesiredState::Running => 0,
            DesiredState::Stopped => 1,
            DesiredState::Standby => 2,
        });
        hash.write_u64(a.template.0);
        match &a.pin {
            None => hash.write_u64(0),
            Some(ImagePin::Digest(text) | ImagePin::LocalId(text)) => hash.write(text.as_bytes()),
        }
        sum.wrapping_add(hash.finish_mixed())
    })
}

/// What an agent says of one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// Which.
    pub task: TaskId,
    /// Everything observed.
    pub observed: Observed,
}

/// What one mesh process saw of a replica, since it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Which.
    pub task: TaskId,
    /// Connections and requests that it was chosen for.
    pub requests: u64,
    /// Of those, how many it refused, broke, did not answer in time, or answered with a status of 500 or more.
    pub failures: u64,
    /// Of those, how many had no answer within the time that their port declares.
    #[serde(default)]
    pub late: u64,
}

/// Where a manager is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerAddress {
    /// Which.
    pub id: MemberId,
    /// `host:port`.
    pub address: String,
}

/// A node that gives an image to others of its site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSource {
    /// Which.
    pub node: NodeId,
    /// Where other nodes dial it, `host:port`.
    pub address: String,
}

/// Agent to manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AgentMessage {
    /// The first message.
    Hello {
        /// The agent's [`PROTOCOL`].
        protocol: u32,
        /// What the node is.
        facts: Facts,
        /// The highest fence that it has stored.
        fence: Option<Fence>,
        /// [`set_hash`] of the set that it holds.
        hash: u64,
        /// Its registration, as it has stored it; `None` after a loss of its ledger.
        incarnation: Option<Incarnation>,
        /// What it knows of every task that it holds.
        reports: Vec<TaskReport>,
        /// Drawn at every start of the agent, not zero: tells its process from one with a copy of
        /// its directory.
        #[serde(default)]
        run: u64,
        /// The replicas that it is to run, each with a volume that only it may write to. Managers
        /// that were restored from a backup learn from this that a volume has moved since.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        writers: Vec<(TaskId, String)>,
        /// The newest checkpoint that it was given.
        #[serde(default, skip_serializing_if = "Checkpoint::is_empty")]
        checkpoint: Box<Checkpoint>,
        /// The tasks that it runs. Restored managers list the differences from their state.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        running: Vec<RunningTask>,
    },
    /// Alive.
    Heartbeat {
        /// Counts up from 1; the manager's answer repeats it.
        number: u64,
        /// Milliseconds since the engine last answered; `None` = never.
        engine_age_ms: Option<u64>,
        /// The machine's clock, so that one that is wrong is found.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        clock: Option<WallTime>,
    },
    /// Answer to [`ManagerMessage::Ping`].
    Pong,
    /// Transitions.
    Report(Vec<TaskReport>),
    /// The facts changed.
    Facts(Facts),
    /// The set that was sent could not be applied (its base is not held): send all.
    NeedFullSet,
    /// What an image reference means here (answer to [`ManagerMessage::ResolveImage`]).
    ImageResolved {
        /// The reference.
        image: String,
        /// Its meaning, or why there is none.
        outcome: Result<ImagePin, String>,
    },
    /// The node's mesh goes by this table from now on, and by none before it.
    Routed(RouteVersion),
    /// What the node's mesh saw, as the sender, of replicas that are new or of which it saw any request fail.
    Seen(Vec<Seen>),
    /// The answer to [`ManagerMessage::MeasureLoad`].
    Load(Vec<LoadSample>),
    /// Requests that the node's mesh took for services.
    Counted {
        /// Over how long.
        span: Duration,
        /// Those that were asked for anything meanwhile.
        services: Vec<ServiceCounts>,
    },
    /// May this image be pulled, and with which login? Answered by [`ManagerMessage::PullGranted`], at once or after
    /// [`ManagerMessage::PullQueued`]; to be followed by [`PullEnded`](Self::PullEnded).
    PullWish {
        /// The task that it is for.
        pull: TaskId,
        /// The image.
        image: String,
    },
    /// An image that was to be fetched is there, or will not come and why.
    Fetched {
        /// Which.
        fetch: TaskId,
        /// The outcome.
        outcome: Result<(), String>,
        /// The reason of the error; agents of 0.3 send none.
        #[serde(default, skip_serializing_if = "Message::is_empty")]
        why: Message,
    },
    /// An image that was to be fetched is tried again: the last try failed.
    FetchDelayed {
        /// Which.
        fetch: TaskId,
        /// Why it failed.
        why: String,
    },
    /// A pull that was wished for has ended, well or not, or is not wanted any more.
    PullEnded {
        /// Which.
        pull: TaskId,
        /// The image came: other nodes may get it here.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        came: bool,
    },
    /// A planned restart of the agent: hold its tasks for so long.
    Goodbye {
        /// At most a minute is granted.
        hold: Duration,
    },
    /// The secrets and configs of a task are needed. Answered by [`ManagerMessage::Files`].
    FileWish {
        /// Whose.
        task: TaskId,
    },
    /// The leases of the node's containers are to be renewed. Answered by [`ManagerMessage::LeasesRenewed`] when a majority of the
    /// managers still has this leader, which counts the node as ready; not at all otherwise.
    RenewLeases {
        /// Counts up; the answer repeats it. Leases last from the time at which this was said.
        number: u64,
    },
    /// The certificate of a port that this node answers on is needed. Answered by [`ManagerMessage::Certificate`].
    CertificateWish {
        /// The secret that holds it.
        secret: String,
    },
}

/// Manager to agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ManagerMessage {
    /// The session is open.
    Welcome {
        /// The manager's [`PROTOCOL`].
        protocol: u32,
        /// Sequence 0 of the session: what its sets will be fenced with.
        fence: Fence,
        /// Beat so often.
        heartbeat: Duration,
        /// All managers, to be stored for reconnects.
        managers: Vec<ManagerAddress>,
    },
    /// This manager does not lead.
    Redirect {
        /// Who does, as far as it knows.
        leader: Option<ManagerAddress>,
        /// All managers.
        managers: Vec<ManagerAddress>,
    },
    /// The node is not (or no longer) of this cluster; do not come back.
    Refused {
        /// Why.
        message: String,
        /// It may ask again after so long; `None`: as rarely as the agent sees fit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        again: Option<Duration>,
    },
    /// Are you there? Answered by [`AgentMessage::Pong`] at once.
    Ping,
    /// Answer to a heartbeat.
    HeartbeatAck {
        /// The number answered.
        number: u64,
        /// The parts of the checkpoint that have changed.
        #[serde(default, skip_serializing_if = "Checkpoint::is_empty")]
        checkpoint: Checkpoint,
    },
    /// Answer to [`AgentMessage::RenewLeases`].
    LeasesRenewed {
        /// The number answered.
        number: u64,
    },
    /// What to run.
    Assign(AssignmentSet),
    /// How to reach services.
    Routes(Box<RouteChange>),
    /// The managers changed.
    Managers(Vec<ManagerAddress>),
    /// What does this reference mean on your engine or its registry?
    ResolveImage {
        /// The reference.
        image: String,
        /// The registry that it is from if it tells none.
        #[serde(default)]
        registry: DefaultRegistry,
        /// What the node got from the registry earlier is no answer: is the tag another by now?
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        current: bool,
        /// The login of the service that has the image, if it brings one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        login: Option<Login>,
    },
    /// A pull may begin.
    PullGranted {
        /// Which.
        pull: TaskId,
        /// How to log in; `None`: as the node does it itself.
        login: Option<Login>,
        /// A node of the same site that has the image. The node itself: it gets the image from the registry, and others will from it.
        /// `None`: each pulls for itself.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from: Option<ImageSource>,
    },
    /// A pull waits for others to end.
    PullQueued {
        /// Which.
        pull: TaskId,
    },
    /// Images that this node is to have soon, in place of those of the last such message.
    Fetch(Vec<FetchWish>),
    /// Open a log stream of its own and send what is asked for.
    OpenLogs {
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose logs.
        task: TaskId,
        /// What of them.
        options: LogOptions,
    },
    /// Open a log stream of its own and send what this node keeps of a service's logs.
    SearchLogs {
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose logs.
        service: ServiceId,
        /// Which lines. The node is the one that is asked.
        options: LogOptions,
    },
    /// Open a log stream of its own and send what the containers of these tasks use.
    OpenStats {
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// Whose.
        tasks: Vec<TaskId>,
        /// Go on, instead of saying it once.
        follow: bool,
    },
    /// Answer with [`AgentMessage::Load`].
    MeasureLoad {
        /// The node's tasks whose CPU time is wanted.
        cpu: Vec<TaskId>,
        /// The tasks, on any node, whose requests in flight are wanted.
        requests: Vec<TaskId>,
    },
    /// Open a stream of its own and run a command in the task's container.
    OpenExec {
        /// Chosen by the manager; names the stream.
        stream: u64,
        /// In whose container.
        task: TaskId,
        /// What.
        exec: Box<Exec>,
    },
    /// The secrets and configs of a task of this node, or why they do not come.
    Files {
        /// Whose.
        task: TaskId,
        /// The answer.
        answer: FileAnswer,
    },
    /// The certificate of a port that the node answers on, or why it does not come yet.
    Certificate {
        /// The secret that holds it.
        secret: String,
        /// The answer.
        answer: Result<PortCertificate, String>,
    },
    /// The cluster's authority, after it has replaced another one.
    Authority {
        /// Its [`bundle`](crate::cluster::Authority::bundle).
        bundle: String,
        /// The node's certificate is of an authority that is being replaced: ask for another one.
        renew: bool,
    },
}

/// The certificate of a published port as its nodes get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortCertificate {
    /// Which version of the secret it is.
    pub version: u64,
    /// The certificate chain and its key, PEM.
    pub value: Clear,
}

/// What a node is answered that needs a task's files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileAnswer {
    /// Some of them, at most [`MAX_SET_PART`] bytes unless one alone is larger.
    Some {
        /// In the order of their places.
        files: Vec<TaskFile>,
        /// Further ones follow.
        more: bool,
    },
    /// Not now, and why: ask again.
    NotYet(String),
    /// Not on this node, and why.
    Never(String),
}

/// An image that a node is to have before a task that needs it comes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchWish {
    /// Names it; no task has this id.
    pub fetch: TaskId,
    /// For which service, so that services take turns.
    pub service: ServiceId,
    /// The image, as declared.
    pub image: String,
    /// When it is pulled.
    pub pull: PullPolicy,
    /// What its tag means.
    pub pin: Option<ImagePin>,
    /// As [`Assignment::ids`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<String>,
    /// Where it is from if its name tells no registry.
    #[serde(default)]
    pub registry: DefaultRegistry,
    /// Paths that the task will mount, and those of its devices: the fetch fails if the node lacks
    /// one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub binds: Vec<String>,
}

/// What the container of a task uses, as its engine counts it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// `SERVICE.SLOT`, as the container's labels say it.
    pub label: String,
    /// The engine's id of the container: during a release a slot has two.
    pub container: String,
    /// Nanoseconds on all cores together, since the container started.
    pub cpu_ns: u64,
    /// Nanoseconds of the machine's clock at which all of this was read.
    pub at_ns: u64,
    /// Bytes, without files that the kernel can drop at once.
    pub memory: u64,
    /// Bytes that it may have; without a limit those of the machine.
    pub memory_limit: u64,
    /// Bytes that came in by its networks since it started.
    pub received: u64,
    /// Bytes that went out.
    pub sent: u64,
    /// Bytes read from disks.
    pub read: u64,
    /// Bytes written to disks.
    pub written: u64,
}

/// What of a task's logs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOptions {
    /// Go on as new lines come.
    pub follow: bool,
    /// Only so many last lines; `None` = all.
    pub tail: Option<u32>,
    /// Only lines of the last so long.
    pub since: Option<Duration>,
    /// Lines begin with the engine's time stamp.
    pub timestamps: bool,
    /// Search what all nodes keep, also of containers that are gone, instead of reading the containers that there are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<LogSearch>,
    /// Go on behind the frame of this task that had this cursor. `tail` and `since` then do not
    /// count. Empty: there was no frame yet, so they count, and [`LogFrame::Gap`] is still sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Of a service, also the last lines of the tasks that were replaced and are still on record,
    /// where their nodes are connected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
}

/// Which of the lines that nodes keep; all by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogSearch {
    /// Only lines that are older than this.
    pub until: Option<Duration>,
    /// Only lines whose text this regular expression matches.
    pub grep: Option<String>,
    /// Only those of this release.
    pub release: Option<u64>,
    /// Only those of this slot, as people write it.
    pub slot: Option<String>,
    /// Only those of this task.
    pub task: Option<TaskId>,
    /// Only those on this node, by name or id.
    pub node: Option<String>,
}

/// Whose lines a node found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOrigin {
    /// `ispyb.3`.
    pub label: String,
    /// The task.
    pub task: TaskId,
    /// The number of its release.
    pub release: u64,
    /// The file in the container that they are of; empty: what it printed.
    pub file: String,
}

/// One frame of a log stream, agent to manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFrame {
    /// Output, about 64 KiB at most, not cut inside a line unless the line is longer.
    Data {
        /// Standard error when true.
        stderr: bool,
        /// The bytes.
        bytes: bytes::Bytes,
        /// Where they end in a log that is followed, for [`LogOptions::after`]. Only agents read
        /// it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cursor: Option<String>,
    },
    /// Lines may be missing here: the node no longer has them. Only with [`LogOptions::after`].
    Gap,
    /// The end: `None` when all was sent, else why not.
    End(Option<String>),
    /// Lines that a search found, at most 64 KiB of them; each begins with its time, 30 bytes whose order is that of time, and a blank.
    Found {
        /// Whose.
        of: LogOrigin,
        /// Standard error when true.
        stderr: bool,
        /// The lines.
        bytes: bytes::Bytes,
    },
    /// A search will find no line of before this time any more, which is written like that of a line.
    Reached(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(task: u64, desired: DesiredState) -> Assignment {
        Assignment {
            task: TaskId(task),
            service: ServiceId(1),
            service_name: "web".to_owned(),
            slot: Slot::Replica(1),
            template: TemplateVersion(1),
            desired,
            container: Arc::default(),
            restart: RestartPolicy::default(),
            is_replica: false,
            is_restored: false,
            target_ports: Vec::new(),
            required_volumes: Vec::new(),
            previous_image: None,
            pin: None,
            ids: Vec::new(),
            registry: DefaultRegistry::default(),
            data: Default::default(),
            devices: Vec::new(),
            node: NodeId(1),
            node_name: "host".to_owned(),
        }
    }

    #[test]
    fn stopping_two_tasks_at_once_never_leaves_the_hash_of_a_set_as_it_was() {
        let hash = |tasks: [u64; 2], desired| set_hash(&tasks.map(|task| assignment(task, desired)));
        for task in 0..1_000_u64 {
            let tasks = [task, task.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1];
            assert_ne!(hash(tasks, DesiredState::Running), hash(tasks, DesiredState::Stopped), "{tasks:?}");
        }
    }

    #[test]
    fn agents_of_0_2_find_the_hash_that_they_expect() {
        let hash = |desired| set_hash(&[assignment(7, desired)]);
        assert_eq!(hash(DesiredState::Running), 0x7fcc_53af_891d_211a);
        assert_eq!(hash(DesiredState::Stopped), 0xb661_ab65_c631_cdaf);
    }
}
