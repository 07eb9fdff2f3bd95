//! Judges one service of a deployment.

use std::collections::BTreeMap;

use model::{
    message,
    service::{Mode, RolloutState, Service, TaskTemplate, job::JobState, task::Task},
    stack::{Applied, Deployment, StackService},
    status::{Message, ReasonCode, convergence::Replicas},
    time::ClusterTime,
};
use store::Store;

use super::live;
use crate::{
    needs,
    reconcile::slot::is_healthy,
    status::service::{task_node, wanted_tasks},
};

/// What a service means for its deployment.
pub(super) enum Verdict {
    /// The service is ready, or the job has completed.
    Ready,
    /// It is on its way. It is judged again at the given time, or after a change.
    Working(Option<ClusterTime>),
    /// It waits for another service of the stack.
    Blocked,
    /// It needs a person.
    Paused(Message),
    /// Its change has failed, so the stack rolls back.
    Failed(Message),
    /// It will never be ready, and a rollback would not change that.
    Broken(Message),
    /// Somebody has replaced or removed it before its change was done.
    ChangedByHand,
}

/// Judges a service that has no pending step.
pub(super) fn judge(
    store: &Store,
    deployment: &Deployment,
    wanted: &StackService,
    now: ClusterTime,
) -> Verdict {
    let (name, progress) = (&wanted.spec.name, &deployment.progress);
    let applied = progress.steps.get(name).and_then(|step| step.applied.as_ref());
    let live = live::service(store, &deployment.revision.stack, name)
        .filter(|live| applied.is_none_or(|it| it.id == live.id));
    let Some(live) = live else {
        let has_expired = wanted.spec.job.as_ref().is_some_and(|job| job.keep.is_some());
        return if has_expired { Verdict::Ready } else { Verdict::ChangedByHand };
    };
    if let Some(job) = &live.job {
        let failure = || message!(JobFailedInStack { job: name }).because(&job.message);
        return match job.state {
            JobState::Complete => Verdict::Ready,
            JobState::Running if waits_within_stack(store, deployment, live) => Verdict::Blocked,
            JobState::Running => Verdict::Working(None),
            JobState::Failed if applied.is_some() => Verdict::Failed(failure()),
            JobState::Failed => Verdict::Broken(failure()),
        };
    }
    let stack = &deployment.revision.stack;
    match &live.rollout {
        Some(rollout) if applied.is_some_and(|applied| has_returned(live, applied)) => {
            let left = live.releases.iter().rfind(|release| release.number < live.template);
            let why = left.map_or(&rollout.message, |release| &release.message);
            return Verdict::Failed(message!(ServiceRolledBack { service: name }).because(why));
        }
        _ if applied.is_some_and(|it| {
            is_changed_by_hand(live, it) && it.is_release && !live.was_done(it.release)
        }) =>
        {
            return Verdict::ChangedByHand;
        }
        Some(rollout) if rollout.state == RolloutState::Paused => {
            let paused = message!(ServicePaused { service: name }).because(&rollout.message);
            let advice = match live.is_held_by_migration() {
                true => message!(StackHeldByMigration { service: name, stack }),
                false => message!(StackPauseAdvice { service: name, stack }),
            };
            return Verdict::Paused(paused.and(advice));
        }
        Some(rollout) if rollout.awaits_manual_promotion() => {
            return Verdict::Paused(
                message!(ServicePaused { service: name })
                    .because(message!(PromotionAwaited { release: live.template.0 })),
            );
        }
        // A rollout has its own deadline.
        _ if live.is_rolling() => return Verdict::Working(None),
        _ => {}
    }
    readiness(store, deployment, live, applied, now)
}

/// Judges a service without an open rollout by its `Ready` condition.
fn readiness(
    store: &Store,
    deployment: &Deployment,
    live: &Service,
    applied: Option<&Applied>,
    now: ClusterTime,
) -> Verdict {
    let (name, tasks) = (&live.spec.name, Vec::from_iter(store.tasks_of_service(live.id)));
    let nodes = tasks.iter().filter_map(|task| store.node(task.node?));
    let nodes = &nodes.map(|node| (node.id, task_node(store, node))).collect::<BTreeMap<_, _>>();
    let global_tasks = wanted_tasks(store, live);
    let replicas =
        Replicas { service: live, tasks: tasks.clone(), nodes, global_tasks, serving: (0, 0), now };
    let conditions = replicas.judge().conditions;
    let is_new = applied.is_some_and(|it| it.is_release) && live.rollout.is_none();
    // No rollout watches the replicas of a new service, and one that only crashes is running most of the time.
    let is_watched =
        |task: &&&Task| task.is_active() && task.observed.is_healthy() && !task.is_repeated(live);
    let ends = tasks
        .iter()
        .filter(is_watched)
        .filter_map(|task| Some(task.healthy_since? + live.spec.update.monitor));
    let watched_until = ends.max().filter(|end| *end > now);
    if conditions.is_ready() {
        return watched_until.filter(|_| is_new).map_or(Verdict::Ready, |end| Verdict::Working(Some(end)));
    }
    let cause = || {
        let troubled = tasks
            .iter()
            .filter(|task| !is_healthy(store, task))
            .max_by_key(|task| (task.is_active(), task.since));
        troubled.map(|task| task.pending.as_ref().map_or(&task.observed.message, |pending| &pending.message))
    };
    if conditions.have(ReasonCode::ReplicasHaveFailed) || conditions.have(ReasonCode::ReplicasLeftBehind) {
        let failure = message!(ServiceHasFailed { service: name }).because(cause());
        return if is_new { Verdict::Failed(failure) } else { Verdict::Broken(failure) };
    }
    let late = message!(NotReadyInTime { service: name }).because(cause());
    if conditions.have(ReasonCode::ReplicasHeld) {
        return Verdict::Paused(late);
    }
    if waits_within_stack(store, deployment, live) {
        return Verdict::Blocked;
    }
    let deadline = needs::complete_since(store, live).unwrap_or_default().max(deployment.progress.stepped)
        + live.spec.healthy_within();
    match now < deadline {
        true => Verdict::Working(Some(watched_until.map_or(deadline, |end| end.min(deadline)))),
        false if is_new && deployment.base.is_some() && !deployment.progress.is_returning => {
            Verdict::Failed(late)
        }
        false => Verdict::Paused(late),
    }
}

/// Whether a service lacks a dependency, and all of them are in its stack, where each has its own deadline.
fn waits_within_stack(store: &Store, deployment: &Deployment, live: &Service) -> bool {
    let is_coming = |name: &String| {
        let is_pending = deployment.progress.steps.get(name).is_some_and(|step| step.is_pending);
        let is_off = store.service_by_name(name).is_some_and(|it| it.spec.mode == Mode::Replicated(0));
        deployment.target().service(name).is_some() && (is_pending || !is_off)
    };
    let is_placed = || live.job.is_some() && store.tasks_of_service(live.id).any(|task| task.node.is_some());
    // A rollback judges only the services that it restores.
    let is_judged =
        |name: &String| !deployment.progress.is_returning || deployment.progress.steps.contains_key(name);
    needs::missing(store, live).is_some()
        && live.spec.needs.iter().all(|name| is_coming(name) && is_judged(name))
        && !is_placed()
}

/// Whether a service has rolled back past the release that a deployment gave it.
pub(super) fn has_returned(live: &Service, applied: &Applied) -> bool {
    let is_rollback = live.rollout.as_ref().is_some_and(|rollout| {
        matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
            || rollout.is_paused_rollback()
    });
    let returns_to = live.release(live.template).and_then(|release| release.returns_to);
    live.template > applied.release && is_rollback && returns_to < Some(applied.release)
}

/// Whether somebody has given a service another template since a deployment's change. A restart or a new value of
/// a secret is no such change.
pub(super) fn is_changed_by_hand(live: &Service, applied: &Applied) -> bool {
    let contents = |template: &TaskTemplate| {
        let mut template = TaskTemplate { force: 0, ..template.clone() };
        template.container.files_mut().for_each(|(_, mount)| mount.version = None);
        template
    };
    let is_same = || {
        live.release(applied.release)
            .is_some_and(|it| contents(&it.spec.template) == contents(&live.spec.template))
    };
    live.template != applied.release && !has_returned(live, applied) && !is_same()
}
