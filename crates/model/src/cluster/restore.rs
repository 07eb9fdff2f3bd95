//! Managers whose state is older than what the nodes have seen, after `restore`, `recover`, or a
//! data directory that was copied back. They change nothing on nodes until an admin confirms.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{id::TaskId, service::TemplateVersion};

/// The command that lets restored managers continue.
pub const CONFIRM_COMMAND: &str = "orchctl manager confirm-restore";

/// A restore that no admin has confirmed yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingRestore {
    /// A node has reported which credentials were valid last, and all others are revoked again.
    pub credentials_checked: bool,
}

/// Evidence of the managers' state that a node stores and presents when it connects. Both parts are
/// signed by the managers and opaque to the node. An empty part means "unchanged".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checkpoint {
    /// How far the managers' log had come.
    #[serde(skip_serializing_if = "Bytes::is_empty")]
    pub position: Bytes,
    /// Which users, tokens and nodes were valid.
    #[serde(skip_serializing_if = "Bytes::is_empty")]
    pub credentials: Bytes,
}

impl Checkpoint {
    /// Whether both parts are empty.
    pub fn is_empty(&self) -> bool {
        self.position.is_empty() && self.credentials.is_empty()
    }

    /// Replaces the parts that `newer` has.
    pub fn merge(&mut self, newer: &Self) {
        if !newer.position.is_empty() {
            self.position = newer.position.clone();
        }
        if !newer.credentials.is_empty() {
            self.credentials = newer.credentials.clone();
        }
    }
}

/// A task that a node runs, described for managers whose state may not contain it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningTask {
    /// The task's id.
    pub task: TaskId,
    /// The name of its service.
    pub service: String,
    /// The number of its release.
    pub release: TemplateVersion,
    /// Its image, as declared.
    pub image: String,
}
