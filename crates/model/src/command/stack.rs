//! The log entry that changes a stack and its objects together.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::{
    access::identity::Identity,
    id::Generation,
    service::{ImagePin, TemplateVersion},
    stack::{Deployment, Progress, Stack},
    time::ClusterTime,
};

/// One step of a stack. It is applied whole or not at all.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackChange {
    /// The stack's name.
    pub name: String,
    /// The generation that it was decided on; 0 if the stack was not stored.
    pub expected: Generation,
    /// The time of the state that it was decided on. It is rejected if a spec that it replaces is newer.
    pub seen: ClusterTime,
    /// The author of the revision, who counts as the author of the steps.
    pub by: Identity,
    /// New deployments. Each supersedes the one before it, or replaces it if both have one number.
    pub added: Vec<Deployment>,
    /// The new cursor of the newest deployment.
    pub progress: Option<Progress>,
    /// The changes of the stack's objects, in order.
    pub steps: Vec<StackStep>,
    /// The stack has no objects left, and is forgotten.
    pub forgets: bool,
}

impl StackChange {
    /// A change of nothing so far.
    pub fn new(stack: &Stack, by: &Identity, seen: ClusterTime) -> Self {
        Self {
            name: stack.name.clone(),
            expected: stack.generation,
            seen,
            by: by.clone(),
            added: Vec::new(),
            progress: None,
            steps: Vec::new(),
            forgets: false,
        }
    }
}

/// One command of a [`StackChange`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackStep {
    /// A command about a service, cron, network, secret or config.
    pub command: Command,
    /// What it means for the release that it makes.
    pub note: StepNote,
}

/// What only the managers may say about a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepNote {
    /// The contents of its image.
    pub pin: Option<ImagePin>,
    /// It is a rollback, so it has no hook and no canaries.
    pub is_rollback: bool,
    /// The kept release that the rollback restores.
    pub returns_to: Option<TemplateVersion>,
    /// See [`Release::follows_migration`](crate::service::Release::follows_migration).
    pub follows_migration: bool,
}
