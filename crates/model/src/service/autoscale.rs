//! Autoscaling: the range of a service's replicas, and the load that each replica should have.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{id::TaskId, status::Message, time::ClusterTime};

/// How many steps a service keeps for `orchctl why`.
pub const MAX_STEPS: usize = 5;

/// The managers choose the number of replicas. With both targets, the one that needs more replicas counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Autoscale {
    /// The fewest replicas, at least 1.
    pub min: u32,
    /// The most replicas.
    pub max: u32,
    /// The average CPU use of a replica, in percent of its CPU reservation, else of its CPU limit, else of one core; 0 = no target.
    pub cpu_percent: u32,
    /// The average number of requests and connections in flight at a replica; 0 = no target.
    pub requests: u32,
    /// How long the load must stay low before replicas are removed.
    pub down_after: Duration,
}

impl Default for Autoscale {
    fn default() -> Self {
        Self { min: 1, max: 0, cpu_percent: 0, requests: 0, down_after: Duration::from_mins(5) }
    }
}

/// A change of the replica count by the autoscaler, or the reason why it made none although the load asks for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScalingStep {
    /// When.
    pub at: ClusterTime,
    /// What happened, and why.
    #[serde(flatten)]
    pub message: Message,
}

/// What a node has measured of one replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadSample {
    /// The replica.
    pub task: TaskId,
    /// If the replica runs on this node: its CPU time so far, and the node's time of that reading, both in nanoseconds.
    pub cpu: Option<(u64, u64)>,
    /// The requests and connections that this node's proxy has open to the replica.
    pub in_flight: u32,
}
