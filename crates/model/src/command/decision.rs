//! The managers' own decisions.

use serde::{Deserialize, Serialize};

use crate::{
    id::{CronId, Generation, NodeId, ServiceId, TaskId, TokenId},
    service::{
        Rollout, Slot, TemplateVersion,
        cron::CronStep,
        job::JobState,
        storage::FormerHome,
        task::{Inheritance, PendingReason},
    },
    status::Message,
    time::ClusterTime,
};

/// One of the managers' own decisions, with what it was decided on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// Fill a slot. Rejected when the slot has an active task other than `alongside` (start-first), when the service is
    /// gone or removing, or when it has not this template.
    CreateTask {
        /// Chosen by the leader.
        id: TaskId,
        /// Whose.
        service: ServiceId,
        /// Which place.
        slot: Slot,
        /// From which template.
        template: TemplateVersion,
        /// Where; `None` = pending.
        node: Option<NodeId>,
        /// See [`Task::devices`](crate::service::task::Task::devices). Rejected when another task of the node has one of them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        devices: Vec<String>,
        /// Why it has no node.
        pending: Option<PendingReason>,
        /// What it inherits.
        inherited: Inheritance,
        /// The one active task of the slot that may stay beside it.
        alongside: Option<TaskId>,
    },
    /// Give a pending task its node. Rejected when the node is not ready and active, or another task has one of the devices.
    AssignTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Where.
        node: NodeId,
        /// See [`Task::devices`](crate::service::task::Task::devices).
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        devices: Vec<String>,
    },
    /// Why a task stays pending, when that changed.
    ExplainPending {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Why.
        reason: PendingReason,
    },
    /// Desired state `Stopped`. A task without a node ends at once.
    StopTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Its service, as decided on: what it declares says who has to go. `None` in logs of 0.1.0: not compared.
        #[serde(default)]
        service: Option<Generation>,
        /// The task of its slot that is kept in place of it: without that one it goes on. `None`: nobody is, or not compared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keeps: Option<TaskId>,
        /// Its node, as decided on, where that is why it goes: one that is active again by now keeps it. `None`: not compared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<Generation>,
        /// Why, for the history.
        #[serde(flatten, with = "crate::status::wire::decision")]
        reason: Message,
    },
    /// Which slots a service keeps that has more replicas than it wants: those that are not vacant, the lowest first. The others are
    /// stopped by decisions of their own.
    KeepSlots {
        /// Whose.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
        /// See [`Service::vacant`](crate::service::Service::vacant).
        vacant: Vec<u32>,
    },
    /// Desired state `Standby`: its successor has its place, and a rollback may want it back. Rejected when the successor is not active.
    ParkTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Its service, as decided on.
        service: Generation,
        /// The task that has its slot now.
        successor: TaskId,
    },
    /// Desired state `Running` again, of a task that stands by. Rejected when its slot has another active task than `alongside`.
    RecallTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Its service, as decided on.
        service: Generation,
        /// The one active task of the slot that may stay beside it until it is stopped.
        alongside: Option<TaskId>,
    },
    /// A task that [was to move](crate::service::task::Task::moves) stays where it is.
    CancelMove {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Why, for the history.
        #[serde(flatten, with = "crate::status::wire::decision")]
        reason: Message,
    },
    /// Nobody will report on it again.
    LoseTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
        /// Why.
        #[serde(flatten, with = "crate::status::wire::decision")]
        reason: Message,
    },
    /// Forget an ended task.
    ReapTask {
        /// Which.
        id: TaskId,
        /// Decided on.
        expected: Generation,
    },
    /// Move the rollout's cursor.
    SetRollout {
        /// Whose.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
        /// The whole new cursor.
        rollout: Rollout,
    },
    /// Make the previous template the newest one (automatic rollback): the declaration returns, the cursor is set.
    RollBack {
        /// Whose.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
        /// Why.
        #[serde(flatten, with = "crate::status::wire::decision")]
        reason: Message,
        /// See [`ReleaseNote::keeps_secrets`](crate::service::release::ReleaseNote::keeps_secrets).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_secrets: bool,
    },
    /// Record where a removed service leaves its directories.
    SetFormerHome {
        /// The removed service.
        service: ServiceId,
        /// `None` forgets the record of the service's name.
        home: Option<FormerHome>,
    },
    /// Forget a removed service that has no task left.
    DropService {
        /// Which.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
    },
    /// A job has come to its end. Rejected when it has before.
    EndJob {
        /// Which.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
        /// Complete or failed.
        state: JobState,
        /// Why it failed.
        #[serde(flatten)]
        message: Message,
    },
    /// Forget an ended job with its tasks.
    RemoveJob {
        /// Which.
        service: ServiceId,
        /// Decided on.
        expected: Generation,
    },
    /// What happens at one time of a cron. Rejected unless it is later than every one decided before.
    RunCron {
        /// Which.
        cron: CronId,
        /// Decided on.
        expected: Generation,
        /// The time that was due.
        due: ClusterTime,
        /// The next one.
        next: Option<ClusterTime>,
        /// What happens.
        step: CronStep,
    },
    /// Forget a token that expired or has no use left.
    DropToken {
        /// Which.
        id: TokenId,
    },
}
