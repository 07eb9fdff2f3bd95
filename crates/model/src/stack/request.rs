//! What a client asks of a stack.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::StackObject;
use crate::{
    cluster::sealed::Clear,
    service::{ServiceSpec, cron::CronSpec, item::ItemSpec},
    traffic::network::NetworkSpec,
};

/// A request that begins a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackRequest {
    /// The stack's name.
    pub name: String,
    /// What to deploy.
    pub action: StackAction,
    /// Change nothing, and answer with a [`StackPlan`](crate::request::StackPlan).
    pub dry_run: bool,
}

/// What a deployment leads to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StackAction {
    /// The contents of Compose files.
    Deploy {
        /// The objects that the files declare.
        spec: Box<StackSpec>,
        /// Remove the stack's other objects after the deployment has succeeded.
        prune: bool,
    },
    /// An earlier revision.
    Rollback(StackRollback),
    /// No objects at all. Volumes stay.
    Remove,
}

impl StackAction {
    /// The verb in the audit log.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Deploy { .. } => "deploy",
            Self::Rollback(_) => "roll back",
            Self::Remove => "remove",
        }
    }
}

/// The options of a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct StackRollback {
    /// The revision. Default: the last good one before the current one.
    pub to: Option<u64>,
    /// Do nothing if the newest deployment is a rollback or was rolled back.
    pub once: bool,
    /// Roll back although a migration has run since.
    pub keep_migration: bool,
    /// Restore the revision's replica counts too.
    pub with_counts: bool,
    /// Restore the revision's values of secrets too.
    pub with_secrets: bool,
}

/// What Compose files declare, with the names that the objects have in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StackSpec {
    /// Services and jobs, each after those that it depends on.
    pub services: Vec<ServiceSpec>,
    /// The services whose replica count the files name.
    pub counted: BTreeSet<String>,
    /// Crons.
    pub crons: Vec<CronSpec>,
    /// The networks that the stack creates.
    pub networks: Vec<NetworkSpec>,
    /// The secrets and configs that the stack creates.
    pub items: Vec<StackItem>,
    /// Objects that are never pruned although they are not deployed: external ones, and those of a profile
    /// that is not selected.
    pub spared: BTreeSet<StackObject>,
    /// The volumes that must exist before the stack is deployed.
    pub external_volumes: BTreeSet<String>,
}

/// A secret or config with its value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackItem {
    /// Its kind, name and labels.
    pub spec: ItemSpec,
    /// Its value.
    pub value: Clear,
}
