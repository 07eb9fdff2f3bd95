//! Stacks: applications that the managers deploy as a whole.
//!
//! A client sends a [`StackSpec`]. The leader checks all of it and stores it as a [`Revision`], together with a
//! [`Deployment`] that any leader can continue. The objects of a stack carry the label [`NAMESPACE`].

pub(crate) mod deployment;
pub(crate) mod label;
mod request;
mod revision;

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::{
    deployment::{Applied, Deployment, DeploymentState, Failure, Progress, Step},
    label::{NAMESPACE, is_of, registry_auth_secret},
    request::{StackAction, StackItem, StackRequest, StackRollback, StackSpec},
    revision::{Cause, Revision, StackService},
};
use crate::{id::Generation, service::item::ItemKind};

/// How long a removed service runs on at most, for services of its stack that stop before it.
pub const KEPT_FOR_USERS: Duration = Duration::from_secs(300);

/// The revisions that a stack keeps, among them the current and the last good one.
pub const KEPT_REVISIONS: usize = 10;

/// The name in the cluster of the service that is called like its stack.
pub fn main_service(stack: &str) -> String {
    format!("{stack}_{stack}")
}

/// A stack as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// Index of the last change; 0 for a stack that exists only as labels.
    pub generation: Generation,
    /// One for each kept revision, oldest first. Never empty, and only the newest can be active.
    pub deployments: Vec<Deployment>,
}

impl Stack {
    /// The newest deployment.
    ///
    /// # Panics
    /// Never for a stored stack.
    pub fn newest(&self) -> &Deployment {
        self.deployments.last().expect("a stack has a deployment")
    }

    /// The deployment of a kept revision.
    pub fn deployment(&self, revision: u64) -> Option<&Deployment> {
        self.deployments.iter().find(|deployment| deployment.revision.number == revision)
    }

    /// The deployment whose revision the services should match.
    pub fn current(&self) -> &Deployment {
        let newest = self.newest();
        let returned_to = newest.progress.from.filter(|_| newest.progress.is_returning);
        returned_to.and_then(|number| self.deployment(number)).unwrap_or(newest)
    }

    /// The newest deployment that has succeeded.
    pub fn last_good(&self) -> Option<&Deployment> {
        self.deployments.iter().rfind(|deployment| deployment.progress.is_good)
    }

    /// All kept revisions, and the state that an active deployment would roll back to.
    pub fn revisions(&self) -> impl Iterator<Item = &Revision> {
        self.deployments
            .iter()
            .flat_map(|it| it.base.iter().chain([&it.revision]))
            .map(|revision| &**revision)
    }
}

/// The kinds of object that a stack contains, in the order in which they are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum StackObjectKind {
    /// A cron.
    Cron,
    /// A service or job.
    Service,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A network.
    Network,
}
display_as_stored!(StackObjectKind);

impl StackObjectKind {
    /// The object of this kind with this name.
    pub fn named(self, name: impl Into<String>) -> StackObject {
        StackObject { kind: self, name: name.into() }
    }

    /// The same kind, if it is a secret or config.
    pub fn item(self) -> Option<ItemKind> {
        match self {
            Self::Secret => Some(ItemKind::Secret),
            Self::Config => Some(ItemKind::Config),
            Self::Cron | Self::Service | Self::Network => None,
        }
    }
}

impl From<ItemKind> for StackObjectKind {
    fn from(kind: ItemKind) -> Self {
        match kind {
            ItemKind::Secret => Self::Secret,
            ItemKind::Config => Self::Config,
        }
    }
}

/// An object of a stack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StackObject {
    /// Its kind.
    pub kind: StackObjectKind,
    /// Its name in the cluster.
    pub name: String,
}

impl fmt::Display for StackObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}
