//! Revisions: what a stack is to consist of. A revision never changes.

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{StackObject, StackObjectKind};
use crate::{
    access::{Scope, identity::Identity},
    service::{ImagePin, ServiceSpec, cron::CronSpec, item::ItemKind},
    time::ClusterTime,
    traffic::network::NetworkSpec,
};

/// One version of a stack. Its specs name secrets and configs by version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// The stack's name.
    pub stack: String,
    /// Counted from 1.
    pub number: u64,
    /// The author. Each step of its deployment is checked against this identity's rights.
    pub by: Identity,
    /// If the author is a deploy token: the team whose rights apply, since the token may end before the deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<Scope>,
    /// When it was made.
    pub at: ClusterTime,
    /// What made it.
    pub cause: Cause,
    /// The objects that differed from it when it was made, and those that it prunes.
    pub changes: BTreeSet<StackObject>,
    /// Services and jobs.
    pub services: Vec<StackService>,
    /// Crons.
    pub crons: Vec<Arc<CronSpec>>,
    /// The networks that the stack creates.
    pub networks: Vec<NetworkSpec>,
    /// Its secrets and configs, and the objects that are [spared](super::StackSpec::spared).
    pub others: BTreeSet<StackObject>,
}

/// What made a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A deployment of Compose files.
    Files,
    /// The objects existed with the stack's label, such as after `docker stack deploy`.
    Adopted,
    /// An image was deployed to one service.
    Image {
        /// The service.
        service: String,
    },
    /// A rollback on request.
    Rollback {
        /// The revision that it restores.
        to: u64,
        /// It restores the values of secrets too.
        with_secrets: bool,
    },
    /// The removal of the stack.
    Removal,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files => f.write_str("deploy"),
            Self::Adopted => f.write_str("adopted"),
            Self::Image { service } => write!(f, "image of {service}"),
            Self::Rollback { to, .. } => write!(f, "rollback to {to}"),
            Self::Removal => f.write_str("removal"),
        }
    }
}

/// A service of a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackService {
    /// The spec to deploy.
    pub spec: Arc<ServiceSpec>,
    /// The contents of its image, if they were known when the revision was made.
    pub pin: Option<ImagePin>,
    /// The image in the Compose files. The spec has another one after an image was deployed to the service.
    pub file_image: String,
    /// The Compose files name its replica count.
    pub is_counted: bool,
}

impl Revision {
    /// A service by its name in the cluster.
    pub fn service(&self, name: &str) -> Option<&StackService> {
        self.services.iter().find(|service| service.spec.name == name)
    }

    /// The specs of its services and of its crons' jobs.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.services.iter().map(|service| &*service.spec).chain(self.crons.iter().map(|cron| &*cron.job))
    }

    /// Whether a deployment with `--prune` keeps this object.
    pub fn declares(&self, object: &StackObject) -> bool {
        let name = &object.name;
        self.others.contains(object)
            || match object.kind {
                StackObjectKind::Service => self.service(name).is_some(),
                StackObjectKind::Cron => self.crons.iter().any(|cron| cron.name == *name),
                StackObjectKind::Network => self.networks.iter().any(|network| network.name == *name),
                StackObjectKind::Secret | StackObjectKind::Config => false,
            }
    }

    /// Whether one of its specs mounts a secret or config, presents it as a certificate, or pulls with it.
    pub fn uses_item(&self, kind: ItemKind, name: &str) -> bool {
        self.specs().any(|spec| {
            spec.template.container.mounts_item(kind, name).next().is_some()
                || spec.pulls_with(kind, name)
                || (kind == ItemKind::Secret && spec.ports.iter().any(|port| port.presents(name)))
        })
    }
}
