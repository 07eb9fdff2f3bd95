//! The cluster in short, as the dashboard and `orchctl top` show it: what is wrong, since when and why, what is being released, and what
//! runs where.

use serde::{Deserialize, Serialize};

pub use crate::cluster::alert::Level;
use crate::{
    access::Verb,
    node::{Availability, NodeClass, NodeState},
    request::Waiting,
    service::{
        ReleaseResult,
        rollout::RolloutState,
        task::{Health, TaskState},
    },
    status::Message,
    time::ClusterTime,
};

/// All of it. Points in time are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Overview {
    /// One sentence on the state of everything.
    #[serde(with = "crate::status::wire::text")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub summary: Message,
    /// How bad the worst is; `null`: all is well.
    pub level: Option<Level>,
    /// Every event up to this index of the log is seen in it.
    pub index: u64,
    /// The cluster's time, by which ages are told.
    pub time: ClusterTime,
    /// No manager leads, as far as the one knows that answers: what it says may be old, and nothing
    /// can be changed.
    pub cut_off: bool,
    /// Managers.
    pub managers: Vec<Manager>,
    /// What needs a person, the worst first.
    pub problems: Vec<Problem>,
    /// Releases under way, then those of the last day, the newest first.
    pub releases: Vec<Released>,
    /// Services by name.
    pub services: Vec<Row>,
    /// Nodes by name.
    pub nodes: Vec<Place>,
}

/// A manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewManager"))]
pub struct Manager {
    /// Its host's name.
    pub name: String,
    /// Leads.
    pub leader: bool,
    /// The leader hears from it.
    pub reachable: bool,
    /// Of its software.
    pub version: String,
}

/// Something that needs a person, with everything that waits because of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewProblem"))]
pub struct Problem {
    /// How bad it is.
    pub level: Level,
    /// `service`, `job`, `cron`, `node`, `manager`, or another part of the cluster.
    pub kind: String,
    /// Of what.
    pub name: String,
    /// Why, in a sentence.
    #[serde(with = "crate::status::wire::text")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub summary: Message,
    /// Since when.
    pub since: ClusterTime,
    /// How often its replica was started again.
    pub restarts: u32,
    /// Everything that waits because of it.
    pub reasons: Vec<Waiting>,
    /// The replica whose log lines tell more.
    pub logs: Option<String>,
    /// Of a volume: the services that have their data in it, and the crons whose kept runs do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub used_by: Vec<String>,
    /// No alert begins for it yet: only nodes are hurt that are left alone now, such as in beam
    /// time, or it is a removal within its grace period.
    pub frozen: bool,
}

/// A release that is under way or came within the last day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewRelease"))]
pub struct Released {
    /// Of which service.
    pub service: String,
    /// Counts the service's releases.
    pub number: u64,
    /// The image that it brings.
    pub image: String,
    /// Who asked for it.
    pub by: Option<String>,
    /// The pipeline's job; empty without one.
    pub job: String,
    /// When it came.
    pub at: ClusterTime,
    /// When it was over.
    pub ended: Option<ClusterTime>,
    /// What became of it.
    pub result: ReleaseResult,
    /// Of the release that is under way.
    pub state: Option<RolloutState>,
    /// Why, if it did not go well.
    #[serde(flatten)]
    pub message: Message,
    /// Replicas that run it, of all; for the newest one.
    pub replicas: Option<(usize, usize)>,
}

/// A service, or a job that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewService"))]
pub struct Row {
    /// Its name.
    pub name: String,
    /// What it runs.
    pub image: String,
    /// The stack that it came with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// It ends by itself.
    pub job: bool,
    /// Replicas wanted.
    pub wanted: u32,
    /// Replicas that serve.
    pub healthy: u32,
    /// `down` or `degraded` while the service's `Degraded` condition holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// What the caller may do with it.
    pub may: Vec<Verb>,
    /// Each of them.
    pub replicas: Vec<Replica>,
}

/// A replica that runs or is to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewReplica"))]
pub struct Replica {
    /// Its number, or for a global service its node.
    pub slot: String,
    /// Where it is; empty: it waits for a node.
    pub node: String,
    /// What its container does.
    pub state: TaskState,
    /// What its probes say.
    pub health: Health,
    /// It belongs to a release before, runs for a way back, and gets no requests.
    #[serde(default)]
    pub standby: bool,
    /// The engine of its node does not answer: state and health are what was known before.
    #[serde(default)]
    pub engine_down: bool,
    /// Since when it is so.
    pub since: ClusterTime,
    /// How often it was started again.
    pub restarts: u32,
    /// Why it is so.
    #[serde(flatten)]
    pub message: Message,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewNode"))]
pub struct Place {
    /// Its host's name.
    pub name: String,
    /// Whether it answers.
    pub state: NodeState,
    /// Whether it takes replicas.
    pub availability: Availability,
    /// Its agent is of an earlier release than the managers, so it gets no new replicas.
    #[serde(default)]
    pub outdated: bool,
    /// What sort of machine it is.
    pub class: NodeClass,
    /// Since when its state is so.
    pub since: ClusterTime,
    /// When the freeze ends that is open for it, and why there is one.
    pub frozen: Option<(ClusterTime, String)>,
    /// What the caller may do with it.
    pub may: Vec<Verb>,
}
