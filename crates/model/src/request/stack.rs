//! Stacks as clients read them.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{ApiError, Preview, ServiceView};
use crate::{
    access::identity::Identity,
    service::{ServiceSpec, cron::CronSpec},
    stack::{Cause, DeploymentState, StackObject},
    status::{Conditions, Message},
    time::ClusterTime,
};

/// A stack with its history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StackView {
    /// Its name.
    pub name: String,
    /// The revision that its services should match.
    pub revision: u64,
    /// The newest revision whose deployment has succeeded.
    pub last_good: Option<u64>,
    /// The number of its services and jobs.
    pub services: u32,
    /// How many of them match the revision and are neither degraded nor failed.
    pub as_declared: u32,
    /// `Ready`, `Progressing`, `Degraded` and `Synced`.
    pub conditions: Conditions,
    /// The deployments of the kept revisions, oldest first. A list of stacks has only the newest.
    pub deployments: Vec<DeploymentView>,
    /// Absent in a list of stacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<StackDetails>,
}

/// The services of a stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StackDetails {
    /// Its services and jobs, with their tasks.
    pub services: Vec<ServiceView>,
    /// What nodes report about published ports, by service.
    pub port_problems: BTreeMap<String, Vec<Message>>,
    /// What differs from the current revision; `None` for members of other teams.
    pub drift: Option<Vec<Difference>>,
}

/// A revision and the state of its deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeploymentView {
    /// The revision's number.
    pub revision: u64,
    /// Its author.
    pub by: Identity,
    /// What made it.
    pub trigger: Cause,
    /// When the revision was made.
    pub created: ClusterTime,
    /// The services, jobs and crons that the revision has changed or pruned.
    pub changes: Vec<StackObject>,
    /// When its latest deployment began. The same files again are deployed as the same revision.
    pub started: ClusterTime,
    /// When it ended.
    pub ended: Option<ClusterTime>,
    /// Its state.
    pub state: DeploymentState,
    /// What it waits for, or why it has paused or failed.
    #[serde(flatten, with = "crate::status::wire::message")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::status::wire::message::Fields"))]
    pub message: Message,
    /// The service or job that has failed.
    pub failed: Option<String>,
    /// The services that it changes.
    pub changed: Vec<String>,
    /// The crons that it has changed.
    pub changed_crons: Vec<String>,
    /// The image of each service.
    pub images: BTreeMap<String, String>,
    /// Warnings for the author.
    pub warnings: Vec<Message>,
}

/// What a deployment would do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StackPlan {
    /// The objects that differ from the revision.
    pub differences: Vec<Difference>,
    /// Warnings.
    pub notes: Vec<Message>,
    /// Why the deployment would be refused.
    pub refusal: Option<ApiError>,
    /// The object for which it would be refused.
    pub refused: Option<StackObject>,
}

/// An object that differs from a revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Difference {
    /// The object.
    pub object: StackObject,
    /// What a deployment does about it.
    pub kind: DifferenceKind,
    /// Of a service or job that exists: its spec now, and in the revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub specs: Option<(Arc<ServiceSpec>, Arc<ServiceSpec>)>,
    /// Of a cron: its spec now if it exists, and in the revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crons: Option<(Option<Arc<CronSpec>>, Arc<CronSpec>)>,
    /// The image's tag means other contents by now.
    #[serde(default)]
    pub is_tag_moved: bool,
    /// The job has failed.
    #[serde(default)]
    pub has_failed: bool,
    /// The replicas that an update would replace or stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Preview>,
    /// The services outside the stack that would get the new value of a secret or config at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<String>,
}

impl Difference {
    /// A difference without details.
    pub fn new(object: StackObject, kind: DifferenceKind) -> Self {
        Self {
            object,
            kind,
            specs: None,
            crons: None,
            is_tag_moved: false,
            has_failed: false,
            effect: None,
            followers: Vec::new(),
        }
    }
}

/// What a deployment does about an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceKind {
    /// It is created.
    Create,
    /// It gets another spec or value.
    Update,
    /// A job cannot change, so it is removed and created anew.
    Replace,
    /// The revision does not declare it. It is removed with `--prune`.
    Surplus,
}
