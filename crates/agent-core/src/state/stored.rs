//! What the agent remembers across its own end, so that it needs no manager to go on.

use std::{collections::BTreeSet, time::Duration};

use mesh::control::MeshConfig;
use model::{
    cluster::restore::Checkpoint,
    id::TaskId,
    node::session::{Assignment, Fence, ManagerAddress},
    service::task::Observed,
};
use serde::{Deserialize, Serialize};

/// Everything that was stored. All of it may be lost: then the managers send it again and containers are adopted by label.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stored {
    /// The highest fence ever accepted; `None` in a new or lost ledger.
    pub fence: Option<Fence>,
    /// Evidence of the newest state of the managers that this node has seen.
    pub checkpoint: Checkpoint,
    /// The managers as last heard.
    pub managers: Vec<ManagerAddress>,
    /// The desired set.
    pub assignments: Vec<Assignment>,
    /// What is known of its tasks.
    pub records: Vec<(TaskId, TaskRecord)>,
    /// What the node's mesh last went by.
    pub mesh: Option<MeshConfig>,
    /// Tasks whose secrets and configs the shell still has in memory.
    pub files: BTreeSet<TaskId>,
    /// The secrets whose certificates the shell still has in memory.
    pub certificates: BTreeSet<String>,
}

/// What is remembered of one task: enough that no backoff, attempt number or final state is forgotten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskRecord {
    /// As last observed.
    pub observed: Observed,
    /// Ends in a row, without a stable period between them.
    pub failures: u32,
    /// How long before this record was written each counted restart was, oldest first. Of the time
    /// since, the next agent knows only how long the present container has run.
    pub restarts: Vec<Duration>,
    /// The engine's id of a container with probes that has not been ready yet; empty when there is
    /// none. It may take long, and the next agent must not take it for one that has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub starting: String,
    /// The engine's id of the container whose start-up probe has succeeded; empty when there is
    /// none. What that asks for may be gone since, and the next agent must not ask again.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub started: String,
    /// The engine's id of a container that was told to stop though its task is wanted; empty when
    /// there is none. It may end with 0, and the next agent must not take that for completion.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stopping: String,
}

/// One durable change; all of it or nothing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StoreWrite {
    /// The new fence.
    pub fence: Option<Fence>,
    /// The parts of the checkpoint that have changed.
    pub checkpoint: Checkpoint,
    /// The managers.
    pub managers: Option<Vec<ManagerAddress>>,
    /// Assignments that are new or changed.
    pub assignments: Vec<Assignment>,
    /// Assignments that are gone, and their tasks' records with them.
    pub removed: Vec<TaskId>,
    /// Records that are new or changed.
    pub records: Vec<(TaskId, TaskRecord)>,
}

impl StoreWrite {
    /// Nothing to write.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
