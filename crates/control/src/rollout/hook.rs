//! The pre-deploy hook of a rollout: created once, waited for, judged.
//!
//! Until it has succeeded every slot keeps what it runs, as if the rollout were paused; only a
//! replica with the same data stops meanwhile ([`sole_writer`]).
//! It is never started beside another
//! hook of its service, and never a second time while nobody knows what became of the first: its node may be down, and then
//! its time runs out and the rollout fails without a replica having changed. A person who resumes the rollout starts it anew.

use model::{
    exec::MAX_LIFE,
    id::NodeId,
    message,
    service::{
        Rollout, RolloutState, Service, Slot,
        task::{DesiredState, Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{
    bound,
    cursor::{self, Next},
    standing::Standing,
};
use crate::{
    home, order,
    pass::{Fill, Key, Pass},
    reconcile::slot::{is_healthy, is_on_lost_node},
    slots, sole_writer, upgrade,
    volumes::{
        loads,
        loads::{migrates_until, migration_ends_by},
    },
    words::{cause, node_name},
};

/// The next step of a rollout that waits for the release of a service that it needs. It has its
/// whole time after that one's, and after a job that it needs.
pub(super) fn after_needed(pass: &Pass<'_>, service: &Service, slots: usize) -> Option<Next> {
    let rollout = service.rollout.as_ref().filter(|_| service.is_rolling())?;
    let needed = order::awaited(pass.store, service);
    if let Some(noted) = needed.and_then(|_| noted_as_waiting(pass.store, service, rollout)) {
        return Some(noted);
    }
    // One without a deadline, as after a promotion, is about to have all of its time from now.
    let job_ended = order::jobs_ended(pass.store, service)
        .filter(|at| *at > rollout.begun() && rollout.deadline.is_some());
    let until = needed.and_then(|needed| needed.rollout.as_ref()?.deadline).max(job_ended);
    let deadline = until.map(|until| until + bound::whole(service, rollout, slots));
    if rollout.deadline < deadline {
        return Some(Next::Change(Rollout { deadline, ..rollout.clone() }));
    }
    let needed = needed?;
    if !cursor::is_late(rollout, pass.now) || needed.is_rolling() {
        return Some(Next::Wait(None));
    }
    // This release has not failed, so it pauses whatever its policy.
    Some(cursor::stop(rollout, message!(DependencyNotReleased { service: needed.spec.name }), pass.now))
}

/// The next step of a release that would stop a database while another service migrates it. It has
/// its whole time afterwards.
pub(super) fn after_migration(
    pass: &Pass<'_>,
    service: &Service,
    standings: &[Standing<'_>],
) -> Option<Next> {
    let store = pass.store;
    let rollout = service.rollout.as_ref()?;
    let (_, until) = migrating(store, service, pass.now)?;
    // It may be unready by what the migration does.
    let runs = |old: &Task| old.observed.state == TaskState::Running && !is_on_lost_node(store, old);
    let would_stop = standings.iter().any(|standing| standing.goes.is_some_and(runs));
    (would_stop && !standings.iter().any(Standing::fails_rollout))
        .then(|| cursor::thaw(service, rollout, standings.len(), until))
}

/// The service for whose migration the release of a database stops no replica, and until when.
pub(crate) fn migrating<'s>(
    store: &'s Store,
    service: &Service,
    now: ClusterTime,
) -> Option<(&'s Service, ClusterTime)> {
    let is_updating = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Updating);
    let needs_it = |other: &&Service| order::needed(store, other).any(|it| it.id == service.id);
    let others = (is_updating && service.spec.template.container.writes_data()).then(|| store.services())?;
    let migrations = others.filter(needs_it).filter_map(|it| Some((it, migration_ends_by(store, it)?)));
    migrations.max_by_key(|(_, until)| *until).filter(|(_, until)| *until > now)
}

/// Writes down that a hook has not begun, so that nobody takes its migration for done.
fn noted_as_waiting(store: &Store, service: &Service, rollout: &Rollout) -> Option<Next> {
    let has_begun = |task: &Task| task.template == rollout.target && task.node.is_some();
    let is_new = (rollout.hook.is_some() && !rollout.hook_waits && rollout.resumed.is_none())
        && !store.tasks_of_slot(service.id, Slot::HOOK).any(has_begun);
    is_new.then(|| Next::Change(Rollout { hook_waits: true, ..rollout.clone() }))
}

/// The next step of a rollout whose hook has not succeeded yet; `None` when there is no such hook.
pub(super) fn next(pass: &mut Pass<'_>, service: &Service, slots: usize) -> Option<Next> {
    let rollout = service.rollout.as_ref()?;
    let Some(hook) = rollout.awaited_hook() else {
        let earlier = lingering(pass.store, service)?;
        if !cursor::is_late(rollout, pass.now) {
            return Some(Next::Wait(None));
        }
        let why = message!(EarlierHookNotStopped).because(state(pass, Some(earlier)));
        return Some(cursor::give_up(pass.store, service, rollout, &[], why, pass.now));
    };
    if pass.has_acted(service.id, Slot::HOOK) {
        return Some(Next::Go);
    }
    let store = pass.store;
    let tasks = || store.tasks_of_slot(service.id, Slot::HOOK);
    let own = |task: &&Task| task.template == rollout.target;
    let succeeded = |task: &Task| task.observed.state == TaskState::Completed;
    if tasks().filter(own).any(succeeded) || planted::is(Bug::HookNotAwaited) {
        return Some(Next::Change(Rollout { hook: None, hook_waits: false, ..rollout.clone() }));
    }
    let begins_now = || Next::Change(Rollout { hook_waits: false, ..rollout.clone() });
    // The plan that gave it a node was applied in part.
    if rollout.hook_waits && tasks().filter(own).any(|task| task.node.is_some()) {
        return Some(begins_now());
    }
    let live = tasks().find(|task| !task.observed.state.is_terminal());
    // One that has run on through a pause is still this rollout's only run.
    let ran_on = |task: &Task| task.desired == DesiredState::Running && has_broken_off(task, rollout);
    let counts = |task: &&Task| task.created >= rollout.begun() || ran_on(task);
    let failed = tasks().filter(own).filter(counts).filter(|_| live.is_none());
    if let Some(task) = failed.max_by_key(|task| (task.created, task.id)) {
        let why = message!(PreDeployHookFailed { state: task.observed.state }).because(cause(task));
        return Some(cursor::give_up(pass.store, service, rollout, &[], why, pass.now));
    }
    // No other begins unasked on what a migration has left halfway while this release waited.
    let broke = |task: &&Task| has_broken_off(task, rollout);
    if let Some(task) =
        tasks().filter(broke).find(|task| live.is_none() && migrates_until(service, task).is_some())
    {
        let why = match task.observed.state {
            TaskState::Lost => message!(MigrationLost { release: task.template.0 }),
            _ => message!(MigrationFailed { release: task.template.0 }),
        };
        let why = why.because(cause(task));
        return Some(cursor::give_up(pass.store, service, rollout, &[], why, pass.now));
    }
    // Correcting a hook makes no new release.
    if live.is_none() && rollout.hook != service.spec.update.pre_deploy {
        return Some(Next::Change(Rollout {
            hook: service.spec.update.pre_deploy.clone(),
            ..rollout.clone()
        }));
    }
    let has_not_begun = live.is_none_or(|task| task.node.is_none());
    let upgraded =
        || upgrade::awaited_by_hook(store, service).map(|_| cursor::upgrade_wait(rollout, pass.now));
    if has_not_begun && let Some(until) = frozen(pass, service, rollout).or_else(upgraded) {
        let noted = noted_as_waiting(store, service, rollout);
        return noted.or_else(|| Some(cursor::thaw(service, rollout, slots, until)));
    }
    // What it did would go with the files that are about to be replaced.
    if has_not_begun && loads::replaced_under(store, service).is_some() {
        // A restore ends within this time, and the release has all of its own after that.
        let until = Some(rollout.begun() + MAX_LIFE).filter(|until| *until > pass.now);
        let waits = until.map_or(Next::Wait(None), |until| cursor::thaw(service, rollout, slots, until));
        return noted_as_waiting(store, service, rollout).or(Some(waits));
    }
    // No replica would be stopped for its successor there, and the data would be changed by then.
    let home = node(store, service).and_then(|node| store.node(node)).filter(|_| live.is_none());
    if let Some((host, full)) = home.and_then(|node| Some((&node.facts.hostname, node.facts.full_disk()?)))
        && store.replicas_of_service(service.id).any(|task| task.is_active() && is_healthy(store, task))
    {
        return Some(noted_as_waiting(store, service, rollout).unwrap_or_else(|| {
            cursor::give_up(
                pass.store,
                service,
                rollout,
                &[],
                message!(NodeReports { node: host, cause: full }),
                pass.now,
            )
        }));
    }
    let ours = live.filter(own).filter(|task| task.is_active());
    if let Some(other) = live.filter(|task| ours.is_none() && is_on_lost_node(pass.store, task)) {
        let why = message!(EarlierHookMayRun).because(state(pass, Some(other)));
        return Some(cursor::give_up(pass.store, service, rollout, &[], why, pass.now));
    }
    let migrates_until = live.filter(|_| ours.is_none()).and_then(|other| migrates_until(service, other));
    // Its own hook and its replicas have all of their time afterwards, and after a wait for a node.
    let late_start = ours.map(|task| task.created).filter(|at| *at > rollout.begun() + slots::SLACK);
    let deadline = migrates_until.or(late_start).map(|at| at + bound::whole(service, rollout, slots));
    if rollout.deadline < deadline {
        return Some(Next::Change(Rollout { deadline, ..rollout.clone() }));
    }
    if let Some(task) = ours.filter(|task| task.node.is_none() && !cursor::is_late(rollout, pass.now)) {
        // A new task, whose time begins now: what is left of this one's may end in a migration.
        let (slot, version) = (Slot::HOOK, task.template);
        let fill = Fill { service, slot, version, previous: None, alongside: None };
        pass.replace_if_possible(task, fill, message!(HookPlaced));
        if pass.has_acted(service.id, slot) {
            return Some(if rollout.hook_waits { begins_now() } else { Next::Go });
        }
        if let Some(noted) = noted_as_waiting(store, service, rollout) {
            return Some(noted);
        }
    }
    let begins = ours.map(|task| task.created).or(migrates_until);
    let over = begins.map_or(rollout.begun(), |at| at.max(rollout.begun())) + hook.timeout;
    if (live.is_some() && over <= pass.now) || cursor::is_late(rollout, pass.now) {
        live.into_iter()
            .filter(|task| task.is_active())
            .for_each(|task| pass.stop(task, message!(HookTimeout)));
        let why = message!(PreDeployHookTimeout).because(state(pass, live));
        return Some(cursor::give_up(pass.store, service, rollout, &[], why, pass.now));
    }
    pass.wake(over, Key::Service(service.id));
    match (live, ours) {
        (_, Some(task)) => keep(pass, service, task),
        // The hook of a release before this one: it must be gone first.
        (Some(other), None) if other.is_active() => match migrates_until {
            Some(until) if until > pass.now && other.observed.state == TaskState::Running => {
                pass.wake(until, Key::Service(service.id))
            }
            _ => pass.stop(other, message!(Superseded)),
        },
        (Some(_), None) => {}
        (None, None) if rollout.hook_waits => return Some(begins_now()),
        (None, None) => {
            let (slot, version) = (Slot::HOOK, rollout.target);
            pass.create(Fill { service, slot, version, previous: None, alongside: None });
        }
    }
    Some(Next::Go)
}

/// The hook of a release before, for which one without a hook waits: it may be changing data still.
pub(crate) fn lingering<'s>(store: &'s Store, service: &Service) -> Option<&'s Task> {
    let is_updating = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Updating);
    let lingers = |task: &&Task| !task.observed.state.is_terminal() && !is_on_lost_node(store, task);
    store.tasks_of_slot(service.id, Slot::HOOK).find(lingers).filter(|_| is_updating)
}

/// Whether a hook has failed since a rollout began or was resumed, or was lost before anybody had
/// given it up.
fn has_broken_off(task: &Task, rollout: &Rollout) -> bool {
    let is_lost = task.observed.state == TaskState::Lost && task.desired == DesiredState::Running;
    (task.observed.state == TaskState::Failed || is_lost) && task.since > rollout.begun()
}

fn keep(pass: &mut Pass<'_>, service: &Service, task: &Task) {
    match task.node {
        None => pass.assign(service, task),
        Some(node) if pass.store.node(node).is_none() => {
            pass.lose(task, message!(NodeLeftCluster));
        }
        Some(_) => {
            for replica in sole_writer::in_way_of(pass.store, service, task) {
                if !pass.has_acted(service.id, replica.slot) {
                    pass.stop(replica, message!(StoppedForHook));
                }
            }
        }
    }
}

/// Until when it does not begin, since the release would wait for the end of a freeze on what it has changed.
fn frozen(pass: &Pass<'_>, service: &Service, rollout: &Rollout) -> Option<ClusterTime> {
    if rollout.despite_freeze.is_some() {
        return None;
    }
    let wanted = slots::wanted(pass, service, 0).into_iter();
    let replaced = wanted.filter_map(|slot| slots::stopped_in_freeze(pass, service, slot));
    let replicas = pass.store.replicas_of_service(service.id).filter(|task| task.is_active()).chain(replaced);
    let nodes = replicas.filter_map(|task| task.node).chain(node(pass.store, service));
    nodes.filter_map(|node| pass.store.freeze_of(node, pass.now)).map(|(_, until)| until).max()
}

/// Where it has to run, for its volumes: also while its service is scaled to 0.
pub(crate) fn node(store: &Store, service: &Service) -> Option<NodeId> {
    home::of(store, service, &service.spec.template, Slot::HOOK).node()
}

/// What is known of it.
fn state(pass: &Pass<'_>, task: Option<&Task>) -> Message {
    let node = |id: NodeId| node_name(pass.store, id);
    match task {
        Some(task) if is_on_lost_node(pass.store, task) => {
            message!(TaskNodeDown { node: task.node.map(node).unwrap_or_default() })
        }
        Some(task) => message!(InState { state: task.observed.state }).because(cause(task)),
        None => Message::NONE,
    }
}
