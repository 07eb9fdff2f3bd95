//! The object that a status is about.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kinds of object that can need attention.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SubjectKind {
    /// A service that is not a job.
    Service,
    /// A job.
    Job,
    /// A cron.
    Cron,
    /// A node.
    Node,
    /// A manager.
    Manager,
    /// An alert receiver.
    Alert,
    /// A named volume.
    Volume,
    /// A stack.
    Stack,
    /// Any other part of the cluster, such as its CA or a deploy token.
    #[default]
    #[serde(other)]
    Cluster,
}

display_as_stored!(SubjectKind);

/// An object, by kind and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ObjectRef {
    /// The kind.
    pub kind: SubjectKind,
    /// The name; for the kind `cluster`, the part of the cluster.
    pub name: String,
}

impl SubjectKind {
    /// The object of this kind that has this name.
    pub fn named(self, name: impl Into<String>) -> ObjectRef {
        ObjectRef { kind: self, name: name.into() }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            SubjectKind::Cluster => f.write_str(&self.name),
            kind => write!(f, "{kind} {}", self.name),
        }
    }
}
