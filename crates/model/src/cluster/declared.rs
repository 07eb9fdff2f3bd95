//! What all objects have in common that are declared as a whole.

use serde::{Deserialize, Serialize};

use super::table::Row;
use crate::{access::identity::Identity, id::Generation, problems::Problems, time::ClusterTime};

/// A declaration as the cluster keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Declared{S}"))]
pub struct Declared<S> {
    /// What was declared.
    pub spec: S,
    /// Index of the last change; 0 of kinds that keep none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generation: Generation,
    /// Who declared it.
    pub by: Identity,
    /// When.
    pub set: ClusterTime,
}

impl<S> Declared<S> {
    /// The same with another form of its declaration.
    pub fn with<T>(&self, spec: T) -> Declared<T> {
        Declared { spec, generation: self.generation, by: self.by.clone(), set: self.set }
    }
}

impl<S: Declaration + Clone> Row for Declared<S> {
    fn name(&self) -> &str {
        self.spec.name()
    }
}

/// What a number in a declaration counts, and so how people write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// `1m30s`
    Duration,
    /// `512MiB`
    Size,
    /// `1/100`
    Share,
    /// `2026-11-23T08:00:00Z`
    Time,
}

/// What each kind says of its declarations, in its own file.
pub trait Declaration {
    /// Unique among its kind.
    fn name(&self) -> &str;
    /// What the audit calls declaring one.
    fn verb(&self) -> &'static str {
        "set"
    }
    /// Whether its changes are counted, so that somebody may ask for one on what was seen.
    fn has_generation(&self) -> bool {
        false
    }
    /// The fields that people write with a unit, by their paths, such as `windows[].from`.
    fn units(&self) -> &'static [(&'static str, Unit)] {
        &[]
    }
    /// Adds everything that is wrong with it.
    fn check(&self, problems: &mut Problems);
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
