//! Tasks: one placement of one slot on one node, with the container attempts made there.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    id::{Generation, NodeId, ServiceId, TaskId},
    service::{Service, Slot, TemplateVersion, hook::Hook, storage::Storage},
    status::{Message, ReasonCode},
    time::ClusterTime,
    traffic::route::NetworkAddress,
};

/// What the managers want of a task; it only grows, but for a way back from [`Standby`](Self::Standby).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DesiredState {
    /// Its container runs, or is restarted by policy.
    #[default]
    Running,
    /// A replica of the release before. Its container runs on and is probed, and no client reaches it: a rollback makes it
    /// `Running` again.
    Standby,
    /// Its container is stopped and removed; the task stays for the history until it is reaped.
    Stopped,
}

impl DesiredState {
    /// Whether its container is to run.
    pub fn has_container(self) -> bool {
        self != Self::Stopped
    }
}

/// After a run of this length, the next end of a container has nothing to do with earlier ones.
pub const STEADY_RUN: Duration = Duration::from_secs(600);

/// What is observed of a task. The states before [`Completed`](Self::Completed) may come and go with attempts; the
/// terminal ones are final.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// No node fits yet; see [`Task::pending`].
    #[default]
    Pending,
    /// A node was chosen; its agent has not answered.
    Assigned,
    /// The image is being pulled, mounts are being checked.
    Preparing,
    /// The container is being created and started.
    Starting,
    /// The process runs. Whether it is fit for work says [`Health`].
    Running,
    /// It ended; the next attempt waits for its backoff.
    Restarting,
    /// It ended again and again; the next attempt waits for a long backoff.
    CrashLoop,
    /// The stop signal was sent.
    Stopping,
    /// Ended by itself with exit code 0, and the policy does not restart it.
    Completed,
    /// Ended with a failure, and the policy does not restart it (any more).
    Failed,
    /// The node could not run it (image, port, mount, engine error); the managers choose another place.
    Rejected,
    /// Stopped because the managers wanted it.
    Stopped,
    /// Its node was removed, or lost it; nobody will ever report on it again.
    Lost,
}

impl TaskState {
    /// No further change follows.
    pub fn is_terminal(self) -> bool {
        self >= Self::Completed
    }
}

display_as_stored!(TaskState);

/// What the health check and the probes say together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// There is no check: running counts as healthy.
    #[default]
    None,
    /// The check has not succeeded yet.
    Starting,
    /// The newest check succeeded.
    Healthy,
    /// It failed as often as the check allows.
    Unhealthy,
    /// The readiness probe failed as often as it allows: it takes no traffic, and nothing restarts it.
    Unready,
}

/// How a container ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Exit {
    /// The exit code; 128 + n for signal n.
    pub code: i64,
    /// The kernel killed it for memory.
    pub oom: bool,
    /// The cause in words.
    #[serde(flatten)]
    pub message: Message,
}

impl Exit {
    /// Whether the end says nothing of the container's program.
    pub fn is_from_outside(&self) -> bool {
        self.message.has(ReasonCode::StoppedFromOutside) || self.message.has(ReasonCode::FoundEnded)
    }
}

/// One container of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Attempt {
    /// From 1.
    pub number: u32,
    /// The engine's id of the container.
    pub container: String,
    /// How long the process ran.
    pub ran: Duration,
    /// How much of that time passed before the container was first ready.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub startup: Duration,
    /// How it ended.
    pub exit: Exit,
}

impl Attempt {
    /// Whether the container ended before it had been ready for so long.
    pub fn ended_within(&self, time: Duration) -> bool {
        self.ran.saturating_sub(self.startup) < time || (!self.startup.is_zero() && self.startup >= self.ran)
    }
}

/// A port as the engine bound it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BoundPort {
    /// In the container.
    pub target: u16,
    /// On the host.
    pub published: u16,
    /// TCP or UDP.
    pub protocol: crate::service::container::Protocol,
}

/// Past attempts kept per task; older ones are forgotten, so that a crash loop stays bounded.
pub const MAX_ATTEMPTS_KEPT: usize = 5;

/// The most ports in [`Observed::listening`]. A container with more counts as listening on any.
pub const MAX_LISTENING: usize = 64;

/// What the agent last said of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Observed {
    /// The state.
    pub state: TaskState,
    /// The check's word.
    pub health: Health,
    /// The attempt that `state` speaks of, from 1; 0 before the first.
    pub attempt: u32,
    /// Restarts over the task's life.
    pub restarts: u32,
    /// The engine's id of the current container, empty before the first.
    pub container: String,
    /// The image that runs, as the engine names it (an id or a digest); shared by the tasks that run it.
    pub image: Arc<str>,
    /// Why it is in this state, in words; empty where the state says all.
    #[serde(flatten)]
    pub message: Message,
    /// How the newest attempt ended.
    pub exit: Option<Box<Exit>>,
    /// At most [`MAX_ATTEMPTS_KEPT`] ended attempts, oldest first.
    pub attempts: Vec<Attempt>,
    /// Ports as bound.
    pub ports: Vec<BoundPort>,
    /// The container's address in each of the service's networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<NetworkAddress>,
    /// The replica's anonymous volumes and network mounts; `None` if the replica has written no data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Box<Storage>>,
    /// The TCP ports on which a container without a health check listens, while it may still be starting.
    /// Connections to other ports of its service are refused meanwhile. `None`: any port may be open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listening: Option<Box<[u16]>>,
    /// A file below the [watched paths](crate::service::storage::SlotData::watched) has changed since the task
    /// began, or its node cannot tell.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub changed_data: bool,
}

impl Observed {
    /// Whether the replica has clients, but has not replaced its broken connections to some service.
    pub fn has_lost_connections(&self) -> bool {
        self.is_healthy() && self.message.has(ReasonCode::ConnectionsLost)
    }

    /// Whether it is fit for work.
    pub fn is_healthy(&self) -> bool {
        self.state == TaskState::Running && matches!(self.health, Health::None | Health::Healthy)
    }
}

/// How many nodes one filter of the scheduler removed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FilterCount {
    /// Such as "constraint node.labels.gpu==a100" or "memory".
    #[serde(flatten, with = "crate::status::wire::filter")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::status::wire::filter::Fields"))]
    pub filter: Message,
    /// Nodes that passed every earlier filter and failed this one.
    pub nodes: u32,
}

/// Why a task has no node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PendingReason {
    /// A sentence.
    #[serde(flatten)]
    pub message: Message,
    /// Nodes that were looked at.
    pub nodes: u32,
    /// How each filter reduced them, in the order of application.
    pub filters: Vec<FilterCount>,
}

/// What a replacement inherits, so that no leader forgets a backoff.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Inheritance {
    /// Rejections and losses of the slot in a row.
    pub failures: u32,
    /// Not assigned before this time.
    pub not_before: ClusterTime,
    /// Nodes that rejected it lately, newest last, at most 5: ranked behind all others.
    pub avoid: Vec<NodeId>,
    /// Set by a restore or recovery of the managers, until a container of the slot is reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<Unconfirmed>,
}

/// What wrote to a volume when the managers' state was made, and may have been replaced since. A
/// task of the same container does not start on that node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Unconfirmed {
    /// Where.
    pub node: NodeId,
    /// Which release.
    pub template: TemplateVersion,
}

/// A task as the cluster keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Task {
    /// Its identity.
    pub id: TaskId,
    /// Index of the last change.
    pub generation: Generation,
    /// Whose.
    pub service: ServiceId,
    /// Which place of the service.
    pub slot: Slot,
    /// Which template.
    pub template: TemplateVersion,
    /// Where; set once, never changed.
    pub node: Option<NodeId>,
    /// The devices of its node that are its own, such as `nvidia.com/gpu=0`: chosen with the node, free again when it has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// What the managers want.
    pub desired: DesiredState,
    /// What was observed.
    pub observed: Observed,
    /// When it was created.
    pub created: ClusterTime,
    /// When `observed.state` last changed.
    pub since: ClusterTime,
    /// When the running process became healthy, for monitor windows; reset when it is not.
    pub healthy_since: Option<ClusterTime>,
    /// Since when it runs and is unhealthy or not ready. `None` also for one that an earlier version kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit_since: Option<ClusterTime>,
    /// Since when its slot has been rejected or restarted again and again, without a
    /// [steady run](STEADY_RUN) between. Still set during such a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<ClusterTime>,
    /// Why it has no node.
    pub pending: Option<Box<PendingReason>>,
    /// What it inherited.
    pub inherited: Inheritance,
    /// Somebody asked for balance: it goes when a successor on another node is good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves: bool,
    /// What routers saw of it while its release was watched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faulted: Option<Box<Fault>>,
}

/// Routers saw too many of a new replica's requests fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fault {
    /// When that was noted.
    pub at: ClusterTime,
    /// In words.
    #[serde(flatten)]
    pub message: Message,
}

impl Task {
    /// Wanted running and not ended for good: it fills its slot.
    pub fn is_active(&self) -> bool {
        self.desired == DesiredState::Running && !self.observed.state.is_terminal()
    }

    /// Whether it is [repeated work](crate::service::ServiceSpec::repeats) that last ended well.
    pub fn is_repeated(&self, service: &Service) -> bool {
        let last = self.observed.attempts.last().map(|attempt| &attempt.exit);
        last.is_some_and(|exit| exit.code == 0 && !exit.oom && !exit.is_from_outside())
            && service.template_of(self.template).is_some_and(|template| service.spec.repeats(template))
    }

    /// The migration of its service that it runs: its container has been started, and is to go on.
    pub fn running_migration<'s>(&self, service: &'s Service) -> Option<&'s Hook> {
        let has_begun = matches!(self.observed.state, TaskState::Starting | TaskState::Running);
        let runs = self.slot == Slot::HOOK && self.is_active() && has_begun;
        service.hook_of(self.template).filter(|hook| runs && hook.migration)
    }

    /// Whether its node holds it back: it is a writer that the managers know from a restored state,
    /// and that may have been replaced since.
    pub fn is_held_since_restore(&self) -> bool {
        self.is_active() && self.observed.message.is(ReasonCode::ReplacedBeforeRestore)
    }

    /// Marks its own release on its node as [`Unconfirmed`].
    pub fn mark_unconfirmed(&mut self) {
        let own = self.node.map(|node| Unconfirmed { node, template: self.template });
        self.inherited.unconfirmed = own.or(self.inherited.unconfirmed);
    }

    /// Whether it would run what is [`Unconfirmed`], where that was. Other constraints or another
    /// number, as after a rollback, make no other release of it.
    pub fn is_unconfirmed(&self, service: &Service) -> bool {
        let Some(mark) = self.inherited.unconfirmed.filter(|mark| self.node == Some(mark.node)) else {
            return false;
        };
        let released = || Some(&service.release(mark.template)?.spec.template);
        let marked = service.template_of(mark.template).map(Arc::as_ref).or_else(released);
        marked
            .zip(service.template_of(self.template))
            .is_some_and(|(marked, own)| marked.differs_in_placement_at_most(own))
    }

    /// Whether a report changes it.
    pub fn is_changed_by(&self, observed: &Observed) -> bool {
        self.observed != *observed || (self.inherited.unconfirmed.is_some() && !observed.container.is_empty())
    }

    /// It is active and runs, and its readiness probe fails.
    pub fn is_unready(&self) -> bool {
        self.is_active()
            && (self.observed.state, self.observed.health) == (TaskState::Running, Health::Unready)
    }

    /// Kept beside its successor, ready for a rollback.
    pub fn stands_by(&self) -> bool {
        self.desired == DesiredState::Standby && !self.observed.state.is_terminal()
    }

    /// What routers saw of it since then.
    pub fn fault_since(&self, begun: ClusterTime) -> Option<&Fault> {
        self.faulted.as_deref().filter(|fault| fault.at >= begun)
    }

    /// May still have a container on its node.
    pub fn may_have_container(&self) -> bool {
        self.node.is_some() && !self.observed.state.is_terminal()
    }
}
