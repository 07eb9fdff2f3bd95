//! Whether a service has become what was declared, and whether it is well. This is the one place that
//! judges it; `orchctl`, alerts, metrics, the dashboard and Ansible read the resulting conditions.
//!
//! A service is `Ready` when each wanted slot has a healthy task of the current release, no rollout is
//! open, and no other task may still have a container. Tasks on a node that is down are not waited
//! for, because nobody knows when the node returns. But a service needs one replica that can be heard,
//! unless its replicas are on workstations.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Condition, ConditionType, Conditions, Message, ReasonCode};
use crate::{
    id::{NodeId, TaskId},
    message,
    node::{NodeClass, NodeState},
    request::{Response, ServiceView, SlotPhase, SlotStatus, TaskNode},
    service::{
        Mode, Promotion, Rollout, RolloutState, Service, Slot,
        job::JobState,
        task::{DesiredState, Task, TaskState},
    },
    time::ClusterTime,
};

/// A replica that has crashed must run for its monitor time before it counts, but no longer than this.
const LONGEST_PROBATION: Duration = Duration::from_secs(60);

/// What a service is judged by.
pub struct Replicas<'a> {
    /// The service.
    pub service: &'a Service,
    /// All of its tasks.
    pub tasks: Vec<&'a Task>,
    /// At least those of their nodes that are down, frozen or without an engine.
    pub nodes: &'a BTreeMap<NodeId, TaskNode>,
    /// How many tasks a global service should have.
    pub global_tasks: u32,
    /// How many replicas take requests, and how many should.
    pub serving: (u32, u32),
    /// The present.
    pub now: ClusterTime,
}

/// The judgement of a service.
pub struct Convergence {
    /// `Ready`, `Progressing` and `Degraded`.
    pub conditions: Conditions,
    /// Each wanted replica.
    pub slots: Vec<SlotStatus>,
    /// The tasks that still have to stop.
    pub surplus: Vec<TaskId>,
}

impl ServiceView {
    /// Fills in the conditions, slots and surplus tasks. `serving`: as in [`Replicas`].
    #[must_use]
    pub fn judged(self, serving: (u32, u32), now: ClusterTime) -> Self {
        let nodes = &self.nodes.iter().map(|node| (node.id, node.clone())).collect();
        let (tasks, global_tasks) = (self.tasks.iter().collect(), self.wanted.unwrap_or_default());
        let replicas = Replicas { service: &self.service, tasks, nodes, global_tasks, serving, now };
        let Convergence { conditions, slots, surplus } = replicas.judge();
        Self { conditions, slots, surplus, ..self }
    }
}

impl Response {
    /// Judges services that a manager has not judged. A new `orchctl` upgrades the cluster, and until
    /// then must not take a service without conditions for well.
    #[must_use]
    pub fn judged(mut self, now: ClusterTime) -> Self {
        match self {
            Self::Service(view) if view.conditions.0.is_empty() => {
                let healthy = view.tasks.iter().filter(|task| task.is_active() && task.observed.is_healthy());
                let serving =
                    (u32::try_from(healthy.count()).unwrap_or(u32::MAX), view.wanted.unwrap_or_default());
                return Self::Service(Box::new(view.judged(serving, now)));
            }
            Self::Services(ref mut rows) => {
                for row in rows.iter_mut().filter(|row| row.conditions.0.is_empty()) {
                    row.conditions.0.push(degraded(&row.service, (row.healthy, row.wanted), None));
                }
            }
            _ => {}
        }
        self
    }
}

fn degraded(service: &Service, (ready, desired): (u32, u32), fault: Option<Message>) -> Condition {
    let missing = match ready {
        _ if ready >= desired || service.job.is_some() => Message::default(),
        0 => message!(NoReplicaAvailable { desired }),
        _ => message!(ReplicasMissing { ready, desired }),
    };
    let why = missing.and(fault);
    Condition::new(ConditionType::Degraded, !why.is_empty(), why)
}

impl Rollout {
    /// Whether its canaries hold the other replicas back until somebody promotes them.
    pub fn needs_promotion(&self) -> bool {
        self.holding().is_some_and(|canary| canary.promotion == Promotion::Manual)
    }

    /// Whether its canaries are good, and nothing moves until somebody promotes them.
    pub fn awaits_manual_promotion(&self) -> bool {
        self.state == RolloutState::AwaitingPromotion && self.needs_promotion()
    }
}

/// What the rollout's state means for replicas of an earlier release.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldReplicas {
    AreReplaced,
    MayStay,
    /// The rollout has ended, although their successors failed.
    AreLeftBehind,
}

impl<'a> Replicas<'a> {
    /// Judges the service, in time that is linear in its tasks.
    pub fn judge(&self) -> Convergence {
        let (service, old) = (self.service, self.old_replicas());
        let (mut mains, mut kept) = (BTreeMap::<Slot, &Task>::new(), BTreeMap::<Slot, &Task>::new());
        for &task in &self.tasks {
            // An active task goes before an ended one, and a newer release before an older one.
            let rank = |task: &Task| (task.is_active(), task.template, task.created);
            if task.desired == DesiredState::Running && task.slot != Slot::HOOK {
                let main = mains.entry(task.slot).or_insert(task);
                if rank(task) >= rank(main) {
                    *main = task;
                }
            }
            if task.is_active() && !service.is_current(task.template) {
                kept.entry(task.slot).or_insert(task);
            }
        }
        let runs_release = |task: &&Task| {
            task.observed.is_healthy() && service.is_current(task.template) && !self.is_unheard(task)
        };
        let is_proven = service.is_rolled_out() && mains.values().any(runs_release);
        let is_done = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Done);
        let mut wanted = BTreeSet::new();
        let status = |slot: Option<Slot>| {
            let task = slot.and_then(|slot| mains.get(&slot).copied());
            // With start-first, the old replica stays beside a successor that has failed.
            let stays =
                old == OldReplicas::AreLeftBehind || (is_done && task.is_some_and(|it| it.faulted.is_some()));
            let kept = slot.and_then(|slot| kept.get(&slot).copied()).filter(|_| stays);
            wanted.extend(task.into_iter().chain(kept).map(|task| task.id));
            let phase = task.map_or(SlotPhase::Starting, |task| self.phase(task, kept, old, is_proven));
            SlotStatus { slot, task: task.map(|task| task.id), phase }
        };
        let slots: Vec<SlotStatus> = self.wanted_slots(&mains).into_iter().map(status).collect();
        // A task that stands by for a rollback stays for a while, and nobody waits for its end.
        let is_surplus = |task: &&&Task| {
            task.may_have_container()
                && !task.stands_by()
                && !wanted.contains(&task.id)
                && !self.is_away(task)
        };
        let surplus: Vec<TaskId> = self.tasks.iter().filter(is_surplus).map(|task| task.id).collect();
        let mains: Vec<Option<&Task>> = slots.iter().map(|it| mains.get(&it.slot?).copied()).collect();
        Convergence { conditions: self.conditions(&slots, &mains, surplus.len()), slots, surplus }
    }

    /// The slots that must be filled; `None` for a task of a global service that does not exist yet.
    fn wanted_slots(&self, mains: &BTreeMap<Slot, &Task>) -> Vec<Option<Slot>> {
        match self.service.spec.mode {
            _ if self.service.removing => Vec::new(),
            Mode::Replicated(_) => self.service.slots().map(|number| Some(Slot::Replica(number))).collect(),
            Mode::Global => {
                let mut slots: Vec<Option<Slot>> = mains.keys().copied().map(Some).collect();
                slots.resize(slots.len().max(self.global_tasks as usize), None);
                slots
            }
        }
    }

    fn old_replicas(&self) -> OldReplicas {
        let Some(rollout) = &self.service.rollout else { return OldReplicas::AreReplaced };
        match rollout.state {
            RolloutState::Done if rollout.has_gone_past_failures() => OldReplicas::AreLeftBehind,
            // A rollout that is done may have skipped their nodes.
            RolloutState::Done | RolloutState::Paused => OldReplicas::MayStay,
            RolloutState::RolledBack if !rollout.counts_failures() => OldReplicas::MayStay,
            _ if rollout.awaits_manual_promotion() => OldReplicas::MayStay,
            _ => OldReplicas::AreReplaced,
        }
    }

    /// `kept`: the old replica that stays in the slot. `is_proven`: the release runs in some slot.
    fn phase(&self, task: &Task, kept: Option<&Task>, old: OldReplicas, is_proven: bool) -> SlotPhase {
        let (service, pending) = (self.service, task.pending.as_deref().filter(|_| task.is_active()));
        let is_current = service.is_current(task.template);
        let is_held =
            task.is_held_since_restore() || pending.is_some_and(|it| it.message.has(ReasonCode::HomeUnknown));
        let is_left_behind = old == OldReplicas::AreLeftBehind;
        let phase = match task.observed.state {
            _ if is_held && is_current && !service.is_rolling() => return SlotPhase::Held,
            _ if service.spec.mode == Mode::Global && self.is_away(task) => return SlotPhase::Ready,
            _ if is_left_behind && (kept.is_some() || !is_current) => return SlotPhase::LeftBehind,
            _ if is_proven && task.node.is_none() && pending.is_some_and(|it| !it.filters.is_empty()) => {
                return SlotPhase::Unplaceable;
            }
            TaskState::Completed => SlotPhase::Ready,
            TaskState::Restarting if task.is_repeated(service) => SlotPhase::Ready,
            TaskState::Failed => SlotPhase::Failed,
            // The rollout has counted it as failed, and is over.
            TaskState::CrashLoop if is_left_behind => SlotPhase::Failed,
            _ if task.observed.is_healthy() => SlotPhase::Ready,
            _ => SlotPhase::Starting,
        };
        match phase {
            _ if is_current || old != OldReplicas::AreReplaced => phase,
            SlotPhase::Ready => SlotPhase::Outdated,
            _ => SlotPhase::Starting,
        }
    }

    /// `mains`: the task of each slot.
    fn conditions(&self, slots: &[SlotStatus], mains: &[Option<&Task>], stopping: usize) -> Conditions {
        let (service, rollout) = (self.service, self.service.rollout.as_ref());
        let count =
            |phase| Some(slots.iter().filter(|slot| slot.phase == phase).count()).filter(|count| *count > 0);
        let (desired, release) = (slots.len(), service.template.0);
        let awaits_promotion = rollout.is_some_and(Rollout::awaits_manual_promotion);
        let is_on_hold = !awaits_promotion && self.is_on_hold();
        let is_rolling = service.is_rolling() && !awaits_promotion && !is_on_hold;
        let under_way = Message::join([
            service.removing.then(|| message!(ServiceRemoving)),
            is_rolling.then(|| message!(RolloutInProgress { release })),
            count(SlotPhase::Starting).map(|count| message!(ReplicasNotReady { count, desired })),
            count(SlotPhase::Outdated)
                .filter(|_| !is_on_hold)
                .map(|count| message!(ReplicasOutdated { count, desired })),
            (stopping > 0).then(|| message!(TasksStopping { count: stopping })),
            is_on_hold.then(|| message!(RolloutOnHold { release })),
        ]);
        let job = service.job.as_ref().map(|job| job.state);
        let is_paused = rollout.is_some_and(|rollout| rollout.state == RolloutState::Paused);
        let problems = Message::join([
            (job == Some(JobState::Failed)).then(|| message!(JobHasFailed)),
            is_paused.then(|| message!(ReleasePaused { release })),
            count(SlotPhase::Held).map(|count| message!(ReplicasHeld { count, desired })),
            count(SlotPhase::Failed).map(|count| message!(ReplicasHaveFailed { count, desired })),
            count(SlotPhase::LeftBehind)
                .map(|count| message!(ReplicasLeftBehind { release, count, desired })),
            count(SlotPhase::Unplaceable).map(|count| message!(ReplicasUnplaceable { count, desired })),
            self.is_unreachable(mains).then(|| message!(ReplicasUnreachable)),
            self.tasks.iter().any(|task| self.has_just_crashed(task)).then(|| message!(ReplicaJustCrashed)),
            awaits_promotion.then(|| message!(PromotionAwaited { release })),
            Some(under_way.clone()),
            (job == Some(JobState::Running)).then(|| message!(JobIsRunning)),
        ]);
        // The tasks of a job that is complete may have been removed.
        let problems = if job == Some(JobState::Complete) { Message::default() } else { problems };
        let is_progressing = !under_way.is_empty() && job.is_none_or(|job| job == JobState::Running);
        let under_way = if is_progressing { under_way } else { Message::default() };
        let changes = self.tasks.iter().map(|task| task.healthy_since.unwrap_or_default().max(task.since));
        let since = changes.chain(rollout.map(|rollout| rollout.since)).fold(service.updated, Ord::max);
        let all = [
            Condition::ready(problems),
            Condition::new(ConditionType::Progressing, is_progressing, under_way),
            degraded(service, self.serving, self.lost_connections()),
        ];
        Conditions(all.map(|condition| condition.observed(since, Some(service.generation))).into())
    }

    /// The first replica's report that it has not reconnected to some service.
    fn lost_connections(&self) -> Option<Message> {
        let is_it = |task: &&&Task| task.is_active() && task.observed.has_lost_connections();
        let task = self.tasks.iter().find(is_it).filter(|_| self.service.job.is_none())?;
        task.observed.message.parts().into_iter().find(|part| part.is(ReasonCode::ConnectionsLost))
    }

    /// Whether the rollout stands still until a time has come: the end of a soak or of a freeze.
    fn is_on_hold(&self) -> bool {
        let service = self.service;
        let mut old = self
            .tasks
            .iter()
            .filter(|task| task.is_active() && !service.is_current(task.template))
            .peekable();
        let soaks = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::AwaitingPromotion);
        soaks
            || (service.is_rolling()
                && !service.overrides_freezes()
                && old.peek().is_some()
                && old.all(|task| self.node_of(task).is_some_and(|node| node.frozen)))
    }

    /// Whether no replica can be heard, although they are not all on workstations that are off.
    fn is_unreachable(&self, mains: &[Option<&'a Task>]) -> bool {
        let is_missed =
            |task: &Task| task.is_active() && self.service.is_current(task.template) && self.is_unheard(task);
        let is_off = |task: &&Task| {
            self.node_of(task)
                .is_some_and(|it| (it.class, it.state) == (NodeClass::Workstation, NodeState::Down))
        };
        mains.iter().all(|task| task.is_some_and(is_missed)) && !mains.iter().flatten().all(is_off)
    }

    /// A replica that only crashes is running most of the time. During a rollout, the rollout
    /// monitors the replicas.
    fn has_just_crashed(&self, task: &Task) -> bool {
        let service = self.service;
        let (time, last) =
            (service.spec.update.monitor.min(LONGEST_PROBATION), task.observed.attempts.last());
        last.is_some_and(|last| last.ran < time && !last.exit.is_from_outside())
            && (task.is_active() && service.rollout.is_none() && service.job.is_none())
            && !task.is_repeated(service)
            && task.healthy_since.is_some_and(|since| self.now < since + time)
    }

    fn node_of(&self, task: &Task) -> Option<&TaskNode> {
        self.nodes.get(&task.node?)
    }

    /// Whether the task's last report says nothing: its node is down, or the engine does not answer.
    fn is_unheard(&self, task: &Task) -> bool {
        self.node_of(task).is_some_and(|node| node.state == NodeState::Down || node.engine_down)
    }

    /// Whether the task cannot be stopped: its node is down, or has been without an engine for long.
    fn is_away(&self, task: &Task) -> bool {
        self.node_of(task).is_some_and(|node| node.state == NodeState::Down || node.engine_lost)
    }
}
