//! Conditions: the few facts about an object that programs wait for and alert on.

use serde::{Deserialize, Serialize};

use super::Message;
use crate::{id::Generation, time::ClusterTime};

/// What a condition is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ConditionType {
    /// The object is as it was declared, and works. Every kind of object has this condition.
    Ready,
    /// The managers are starting, replacing or stopping replicas of the service.
    Progressing,
    /// Fewer replicas of the service take requests than are wanted, or one has lost its connections to
    /// another service.
    Degraded,
    /// The services and crons of the stack match its current revision.
    Synced,
    /// A condition of a later release.
    #[serde(other)]
    Other,
}
display_as_stored!(ConditionType);

/// Whether a condition holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ConditionStatus {
    /// It holds.
    True,
    /// It does not hold.
    False,
    /// The managers cannot tell, as for a task whose node is down.
    Unknown,
}
display_as_stored!(ConditionStatus);

/// One fact about an object, as the managers judge it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Condition {
    /// What it is about.
    #[serde(rename = "type")]
    pub kind: ConditionType,
    /// Whether it holds.
    pub status: ConditionStatus,
    /// Why; empty when all is well.
    #[serde(flatten, with = "super::wire::message")]
    #[cfg_attr(feature = "schema", schemars(with = "super::wire::message::Fields"))]
    pub message: Message,
    /// The last change that has a bearing on it, where the managers know that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<ClusterTime>,
    /// The generation of the object that was judged, for kinds that have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<Generation>,
}

impl Condition {
    /// `Ready`, unless there is a problem.
    pub fn ready(problem: impl Into<Message>) -> Self {
        let message = problem.into();
        Self::new(ConditionType::Ready, message.is_empty(), message)
    }

    /// A condition without a time or generation.
    pub fn new(kind: ConditionType, holds: bool, message: Message) -> Self {
        let status = if holds { ConditionStatus::True } else { ConditionStatus::False };
        Self { kind, status, message, since: None, observed_generation: None }
    }

    /// The same with its time and generation.
    #[must_use]
    pub fn observed(self, since: ClusterTime, generation: Option<Generation>) -> Self {
        Self { since: Some(since), observed_generation: generation, ..self }
    }
}

/// The conditions of one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Conditions(pub Vec<Condition>);

impl Conditions {
    /// The condition of a type, if the object has it.
    pub fn get(&self, kind: ConditionType) -> Option<&Condition> {
        self.0.iter().find(|condition| condition.kind == kind)
    }

    /// Whether the object has the condition, and it is true.
    pub fn holds(&self, kind: ConditionType) -> bool {
        self.get(kind).is_some_and(|condition| condition.status == ConditionStatus::True)
    }

    /// Whether `Ready` is true.
    pub fn is_ready(&self) -> bool {
        self.holds(ConditionType::Ready)
    }

    /// Whether `Degraded` is true.
    pub fn is_degraded(&self) -> bool {
        self.holds(ConditionType::Degraded)
    }

    /// Whether a reason is among those of any condition.
    pub fn have(&self, reason: super::ReasonCode) -> bool {
        self.0.iter().any(|condition| condition.message.has(reason))
    }
}
