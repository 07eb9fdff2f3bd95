//! Deployments: a revision with the stored cursor from which any leader continues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Revision, StackObject};
use crate::{
    id::ServiceId,
    service::{ImagePin, TemplateVersion},
    status::Message,
    time::ClusterTime,
};

/// The state of a deployment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DeploymentState {
    /// The managers are deploying the revision.
    #[default]
    Running,
    /// It needs a person, and continues when the reason is gone.
    Paused,
    /// Every service is ready and every job has completed.
    Succeeded,
    /// It has failed, and the managers are restoring the previous state.
    RollingBack,
    /// It has failed, and the previous state is restored.
    RolledBack,
    /// It has failed, and there is no previous state or it cannot be restored.
    Failed,
    /// A later deployment or a manual change came before its end.
    Superseded,
}
display_as_stored!(DeploymentState);

impl DeploymentState {
    /// Whether the deployment has not ended.
    pub fn is_active(self) -> bool {
        self.is_progressing() || self == Self::Paused
    }

    /// Whether the deployment continues without a person.
    pub fn is_progressing(self) -> bool {
        matches!(self, Self::Running | Self::RollingBack)
    }
}

/// The deployment of one revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// What is deployed.
    pub revision: Arc<Revision>,
    /// What a failure restores: the previous revision with the manual changes since. `None` for a first
    /// deployment, for a rollback, and after the end.
    pub base: Option<Arc<Revision>>,
    /// The cursor.
    pub progress: Progress,
}

impl Deployment {
    /// The revision that the services are moving to.
    pub fn target(&self) -> &Arc<Revision> {
        self.base.as_ref().filter(|_| self.progress.is_returning).unwrap_or(&self.revision)
    }

    /// The contents of a service's image in this revision, as far as they are known.
    pub fn pin(&self, service: &str) -> Option<&ImagePin> {
        self.revision.service(service)?.pin.as_ref().or_else(|| self.progress.pins.get(service))
    }
}

/// How far a deployment has come.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Its state.
    pub state: DeploymentState,
    /// What it waits for, or why it has paused or failed.
    pub message: Message,
    /// The revision that was current before it.
    pub from: Option<u64>,
    /// When it began. Objects that were created later are not pruned.
    pub started: ClusterTime,
    /// When it last changed a service.
    pub stepped: ClusterTime,
    /// When it ended.
    pub ended: Option<ClusterTime>,
    /// The services that it changes, by name.
    pub steps: BTreeMap<String, Step>,
    /// The crons that it has changed.
    pub crons: BTreeSet<String>,
    /// The services to remove first, because they hold ports, volumes or quota that others need.
    pub remove_first: BTreeSet<String>,
    /// The objects to remove after all services are ready.
    pub remove_last: BTreeSet<StackObject>,
    /// The first failure.
    pub failure: Option<Failure>,
    /// It has failed, and the steps lead to the base.
    pub is_returning: bool,
    /// All services are ready, and only crons and removals remain.
    pub is_finishing: bool,
    /// All services of this revision have been ready.
    pub is_good: bool,
    /// The contents of images that became known during the deployment, by service.
    pub pins: BTreeMap<String, ImagePin>,
    /// Warnings for the author.
    pub notes: Vec<Message>,
}

/// What a deployment does to one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    /// The service does not have its new spec yet.
    pub is_pending: bool,
    /// The deployment does not change the replica count, so scaling meanwhile stays.
    pub keeps_count: bool,
    /// The last change by this deployment, or by one that it superseded.
    pub applied: Option<Applied>,
}

/// A change that a deployment has made to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The service.
    pub id: ServiceId,
    /// Its release after the change.
    pub release: TemplateVersion,
    /// The deployment has made that release.
    pub is_release: bool,
    /// The deployment has removed the service.
    pub is_removal: bool,
    /// The service had no healthy replica before.
    pub was_down: bool,
}

/// Why a deployment has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The service or job that has failed.
    pub service: String,
    /// The reason.
    #[serde(flatten)]
    pub message: Message,
}
