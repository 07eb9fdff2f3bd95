//! Replicas that run and stay not ready: a connection pool that is dead since the database was restarted, say. After a while one of them is
//! replaced, to see whether a new one does better.
//!
//! One at a time. While some replica is ready, the others are replaced one after another, the longest unready first. When none is, the
//! newest is: if its successor stays unready too, that is the newest again, and the others are left as they are.
//!
//! Where nothing else was declared this begins after seconds when it can only help: when none is ready any more, and when a newer one is.
//!
//! While something is away that the service [needs], a new start helps nobody. Once it is back, what it left unready has [`SOON`].

use std::time::Duration;

use model::{
    message,
    node::Availability,
    service::{
        Rollout, Service, Slot,
        container::ContainerSpec,
        task::{Health, Task, TaskState},
    },
    time::ClusterTime,
};

use crate::{
    home, needs,
    pass::{Key, Pass},
    reconcile::slot::{is_healthy, is_on_lost_node, node_of},
    slots,
    volumes::loads,
    words,
};

/// A pool that looks after its connections is well again this soon after its database.
const SOON: Duration = Duration::from_secs(10);
/// A replica that was well for so long is no successor that fails as the one before it did.
const LONG: Duration = Duration::from_secs(300);

fn is_unready(pass: &Pass<'_>, task: &Task) -> bool {
    task.is_unready() && !is_on_lost_node(pass.store, task)
}

/// Whether a slot has one, so that its whole service has to be looked at.
pub(crate) fn is_in(pass: &Pass<'_>, service: &Service, slot: Slot) -> bool {
    pass.store.tasks_of_slot(service.id, slot).any(|task| is_unready(pass, task))
}

/// Since when it has been so; of one that an earlier version kept, since when it runs.
fn since(task: &Task) -> ClusterTime {
    task.unfit_since.unwrap_or(task.since)
}

/// Whether a replica had served for longer than any is watched when it became unready. A moment of
/// that, as while its database restarts, fails no release that is still waiting for other replicas.
/// Canaries are there to be judged all the time.
pub(crate) fn has_proved_itself(service: &Service, task: &Task) -> bool {
    let judged = task.since + service.spec.healthy_within() + service.rollout_spec().watched();
    task.unfit_since > Some(judged) && service.rollout.as_ref().and_then(Rollout::holding).is_none()
}

/// Until when a replica that became unready while something that it needs was away may be well
/// again by itself; `None` when that time is over.
pub(crate) fn may_recover_until(pass: &Pass<'_>, service: &Service, task: &Task) -> Option<ClusterTime> {
    let back = is_unready(pass, task).then(|| needs::reachable_since(pass.store, service))??;
    Some(back + SOON).filter(|until| since(task) <= back && *until > pass.now)
}

/// Whether a task's successor could start, and no rollout is replacing or judging it now. One may
/// wait for days, for a person or the end of a freeze. `serves`: some replica is healthy.
fn may_replace(pass: &Pass<'_>, service: &Service, task: &Task, serves: bool) -> bool {
    // Its successor could start nowhere.
    let is_paused = node_of(pass.store, task).is_some_and(|it| it.spec.availability == Availability::Pause);
    let is_tied = matches!(task.slot, Slot::Node(_)) || home::keeps(service, task);
    if loads::by(pass.store, service).is_some() || (is_paused && is_tied) {
        return false;
    }
    let Some(rollout) = service.rollout.as_ref().filter(|_| slots::is_under_way(service)) else {
        return true;
    };
    // Replicas may be unready by what the hook does, and the old release may not start on that.
    let migrates = service.hook_of(rollout.target).is_some_and(|hook| hook.migration);
    if pass.store.tasks_of_slot(service.id, Slot::HOOK).any(Task::may_have_container) {
        false
    } else if slots::keeps_its_own(pass, service, task.slot) {
        rollout.hook.is_some() || !migrates
    } else {
        // While none serves, its database may be away, and its successor would fail the release.
        serves && pass.store.is_current(task) && has_proved_itself(service, task)
    }
}

/// Replaces those that began before what they need was back, and have not become ready since: after
/// a power cut nodes start their containers without asking. A start-up probe has its own deadline.
/// Returns whether one was passed over for now.
pub(crate) fn restart_early(pass: &mut Pass<'_>, service: &Service) -> bool {
    let Some(back) = needs::complete_since(pass.store, service) else { return false };
    let container = &service.spec.template.container;
    let probes = &container.probes;
    let is_judged = probes.readiness.is_some() && probes.startup.is_none() && !container.writes_data();
    let due = back + probes.restart_after.unwrap_or(SOON);
    if !is_judged || container.restart_unready().is_none() {
        return false;
    }
    let (store, mut is_passed_over) = (pass.store, false);
    let starts = |task: &&Task| {
        (task.observed.state, task.observed.health) == (TaskState::Running, Health::Starting)
            && task.is_active()
            && !is_on_lost_node(store, task)
    };
    for task in store.replicas_of_service(service.id).filter(starts).filter(|task| task.since < back) {
        if due > pass.now {
            pass.wake(due, Key::Service(service.id));
        } else if !pass.is_full()
            && !pass.has_acted(service.id, task.slot)
            && may_replace(pass, service, task, false)
        {
            pass.stop(task, message!(StartedBeforeDependency).because(words::cause(task)));
        } else {
            is_passed_over = true;
        }
    }
    is_passed_over
}

/// Replaces one that has been unready for long enough. Whether there are any whose turn may come: then every change of the service counts.
pub(crate) fn restart(pass: &mut Pass<'_>, service: &Service) -> bool {
    // Mostly none is, and then the others need no look.
    if pass.store.unready_tasks(service.id).next().is_none() {
        return false;
    }
    let Some(container) = service.template_of(service.template).map(|template| &template.container) else {
        return false;
    };
    let Some(after) = container.restart_unready() else { return false };
    let tasks: Vec<&Task> =
        pass.store.replicas_of_service(service.id).filter(|task| task.is_active()).collect();
    let unready: Vec<&Task> = tasks.iter().copied().filter(|task| is_unready(pass, task)).collect();
    let healthy: Vec<&Task> = tasks.iter().copied().filter(|task| is_healthy(pass.store, task)).collect();
    let candidates: Vec<&Task> = unready
        .iter()
        .copied()
        .filter(|task| may_replace(pass, service, task, !healthy.is_empty()))
        .collect();
    if candidates.is_empty() {
        return !unready.is_empty();
    }
    if needs::missing(pass.store, service).is_some() {
        return true;
    }
    // One that is on its way up may be the one that does better; not one that has no node, or a
    // lost one. One that ends again and again is waited for only if it may be such a successor.
    let first_unready = unready.iter().map(|task| since(task)).min().unwrap_or_default();
    let is_changing = |task: &Task| {
        let is_hopeless = task.observed.state == TaskState::CrashLoop && task.created < first_unready;
        let is_judged =
            is_unready(pass, task) || (task.is_active() && (is_hopeless || is_healthy(pass.store, task)));
        task.may_have_container() && !task.stands_by() && !is_judged && !is_on_lost_node(pass.store, task)
    };
    if pass.store.replicas_of_service(service.id).any(is_changing)
        || slots::wanted(pass, service, 0).into_iter().any(|slot| pass.has_acted(service.id, slot))
    {
        return true;
    }
    let chosen = match healthy.len() {
        0 => candidates.iter().max_by_key(|task| (task.created, task.id)),
        _ => candidates.iter().min_by_key(|task| (since(task), task.id)),
    };
    let Some(chosen) = chosen.filter(|task| !pass.has_acted(service.id, task.slot)) else { return true };
    // What the database's return heals comes back within seconds of the first one.
    let first_ready = healthy.iter().filter_map(|task| task.healthy_since).min().unwrap_or_default();
    let back = needs::reachable_since(pass.store, service).filter(|back| since(chosen) < *back);
    let patience = if is_promising(container, chosen, &unready, &healthy) { SOON } else { after };
    let has_own_way = container.probes.restart_after.is_some() || container.probes.remedy.is_some();
    let after_return = if has_own_way { after } else { SOON };
    let due = back.map_or(since(chosen) + patience, |back| back + after_return).max(first_ready + SOON);
    if due > pass.now {
        pass.wake(due, Key::Service(service.id));
    } else {
        let seconds = pass.now.since(since(chosen)).as_secs();
        pass.stop(chosen, message!(UnreadyTooLong { seconds }).because(words::cause(chosen)));
    }
    true
}

/// Whether a successor of it may well do better, and nothing is lost if it does not: a newer one is ready, or none is and none was replaced
/// for that yet.
fn is_promising(container: &ContainerSpec, chosen: &Task, unready: &[&Task], healthy: &[&Task]) -> bool {
    let probes = &container.probes;
    if probes.restart_after.is_some() || probes.remedy.is_some() || container.writes_data() {
        return false;
    }
    match (healthy, unready) {
        // Alone it does not tell whether it is a successor itself, unless it was well for long.
        ([], [_]) => since(chosen) > chosen.created + LONG,
        ([], _) => unready.iter().all(|task| since(task) >= chosen.created),
        _ => healthy.iter().any(|task| task.created > since(chosen)),
    }
}
