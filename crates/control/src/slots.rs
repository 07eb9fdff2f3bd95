//! What is asked of a slot by all who decide about it: whether the service wants it, which version
//! is for it, and whether a rollout leaves it alone.

use std::{collections::BTreeSet, time::Duration};

use model::{
    node::{Node, NodeState},
    service::{
        CanaryPolicy, Mode, Promotion, Rollout, RolloutState, Service, Slot, TaskTemplate, TemplateVersion,
        UpdateOrder,
        task::{DesiredState, Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::{
    enforce, lease, order,
    pass::{Key, Pass},
    reconcile::{
        global,
        slot::{SlotTasks, fits_nowhere, is_healthy, is_on_lost_node, node_of},
    },
    reconnect,
};

/// A node is ready before it has reported what became of its containers, and a link that came back
/// may go again.
pub(crate) const CONFIRMED_AFTER: Duration = Duration::from_secs(5);
/// The same for two tasks that may not run side by side, which wait only for the node's first report.
const FIRST_REPORT: Duration = Duration::from_secs(1);
/// A replica leaves its node once this many replacements were given up within [`FLAPS_WITHIN`].
const FLAPS: usize = 3;
const FLAPS_WITHIN: Duration = Duration::from_secs(600);
/// Reports, decisions and a slow engine, for one step of a rollout.
pub(crate) const SLACK: Duration = Duration::from_secs(5);

/// The wanted slots, in order.
pub(crate) fn wanted(pass: &Pass<'_>, service: &Service, resume: u32) -> Vec<Slot> {
    match service.spec.mode {
        Mode::Replicated(_) => {
            service.slots().filter(|number| *number >= resume).map(Slot::Replica).collect()
        }
        Mode::Global => {
            let nodes = pass.store.nodes().map(|node| Slot::Node(node.id));
            nodes.filter(|slot| wants(pass, service, *slot)).collect()
        }
    }
}

/// Whether the service should have this slot.
pub(crate) fn wants(pass: &Pass<'_>, service: &Service, slot: Slot) -> bool {
    if slot == Slot::HOOK {
        return wants_hook(service);
    }
    match (service.spec.mode, slot) {
        (Mode::Replicated(_), Slot::Replica(number)) => service.rank(number).is_some(),
        (Mode::Global, Slot::Node(id)) => pass.store.node(id).is_some_and(|node| {
            let has_task = || pass.store.tasks_of_slot(service.id, slot).any(|task| task.is_active());
            let template = &service.spec.template;
            global::is_open(pass.store, service, node) || (global::wants(template, node, true) && has_task())
        }),
        (Mode::Replicated(_), Slot::Node(_)) | (Mode::Global, Slot::Replica(_)) => false,
    }
}

/// Whether a global service keeps its task on a node that only its newest constraints exclude:
/// until their release is done, which may fail, and while the node is frozen.
pub(crate) fn outlasts_release(pass: &mut Pass<'_>, service: &Service, slot: Slot) -> bool {
    let (Slot::Node(id), Some(rollout)) = (slot, &service.rollout) else { return false };
    let fits = |task: &Task| {
        let both = service.template_of(task.template).zip(pass.store.node(id));
        task.is_active()
            && task.node.is_some()
            && both.is_some_and(|(own, node)| global::wants(own, node, true))
    };
    let Some(task) = pass.store.tasks_of_slot(service.id, slot).find(|task| fits(task)) else { return false };
    let goes_back = goes_back(service);
    let is_protected = rollout.despite_freeze.is_none() && (!goes_back || task.observed.is_healthy());
    if let Some((_, until)) = pass.store.freeze_of(id, pass.now).filter(|_| is_protected) {
        pass.wake(until, Key::Service(service.id));
        return true;
    }
    rollout.state.is_open() && !goes_back
}

/// Whether the node of a global slot takes a new task of this version. On a paused node the old one
/// simply goes on.
pub(crate) fn takes(pass: &Pass<'_>, service: &Service, slot: Slot, version: TemplateVersion) -> bool {
    let Slot::Node(id) = slot else { return true };
    let both = service.template_of(version).zip(pass.store.node(id));
    both.is_some_and(|(template, node)| global::wants(template, node, false))
}

/// Reads a slot of a service.
pub(crate) fn read<'a>(pass: &Pass<'a>, service: &Service, slot: Slot) -> SlotTasks<'a> {
    let mut tasks = SlotTasks::read(pass.store, service.id, slot);
    if let [old, new] = tasks.active[..]
        && is_replaced(pass, service, &tasks, old, new)
    {
        tasks.replaced = Some(tasks.active.remove(0));
    }
    tasks
}

/// Whether `new` was made for `old`, whose node or engine is lost or has not been back for long
/// enough.
fn is_replaced(pass: &Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, old: &Task, new: &Task) -> bool {
    let is_unconfirmed = node_of(pass.store, old).is_some_and(|node| {
        let is_just_back =
            node.since >= new.created && pass.now < confirmed(pass.store, service, tasks, node, (old, new));
        node.state == NodeState::Down
            || is_just_back
            || (!node.facts.engine_ok && may_overlap(pass.store, service, old))
    });
    is_unconfirmed
        && may_return(service, old)
        && !is_on_lost_node(pass.store, new)
        && (old.template == new.template || [old, new].iter().all(|task| pass.store.is_current(task)))
        && [old, new].iter().all(|task| !wants_to_move(pass, service, task))
}

/// Whether a task and its replacement on another node may run at the same time.
pub(crate) fn may_overlap(store: &Store, service: &Service, task: &Task) -> bool {
    // The task of an earlier release gets a replacement like itself.
    service.spec.may_overlap_across_nodes()
        && (store.is_current(task) || service.spec_with(task.template).may_overlap_across_nodes())
}

/// Whether a task can stay wanted while its node is down and its replacement starts.
pub(crate) fn may_return(service: &Service, task: &Task) -> bool {
    service.job.is_none()
        && service.rollout_policy().order != UpdateOrder::StopFirst
        && service.spec.template.container.lease.is_none()
        && !lease::has_one(service, task)
}

/// When a replacement is given up for the replica on a node that is back. On a node that
/// comes and goes, the replacement has all its time to become healthy.
pub(crate) fn confirmed(
    store: &Store,
    service: &Service,
    tasks: &SlotTasks<'_>,
    node: &Node,
    (old, new): (&Task, &Task),
) -> ClusterTime {
    if !may_overlap(store, service, old) {
        return node.since + FIRST_REPORT;
    }
    let is_given_up = |task: &&&Task| {
        task.template == old.template && task.created > old.created && new.created < task.since + FLAPS_WITHIN
    };
    let flaps = tasks.ended.iter().chain(&tasks.stopping).filter(is_given_up).count() >= FLAPS;
    let has_time = if flaps { service.spec.healthy_within() } else { Duration::ZERO };
    (node.since + CONFIRMED_AFTER).max(new.created + has_time)
}

/// Whether a task should be replaced when the budget allows it.
pub(crate) fn wants_to_move(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    task.moves
        || is_outdated(pass, service, task)
        || enforce::must_leave(pass.store, service, task).is_some()
        || reconnect::reason(pass.store, service, task).is_some()
}

/// Whether a task carries another template than its slot should. While a rollout is paused, or waits for its canaries, the
/// slots that it does not touch keep their own.
pub(crate) fn is_outdated(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    !pass.store.is_current(task) && !keeps_its_own(pass, service, task.slot)
}

/// Whether the newest template is none of this slot's business now.
pub(crate) fn keeps_its_own(pass: &Pass<'_>, service: &Service, slot: Slot) -> bool {
    let awaits_hook = service.rollout.as_ref().is_some_and(|rollout| rollout.awaited_hook().is_some());
    (is_paused(service) || awaits_hook || awaits_canaries(pass, service, slot))
        || frozen(pass, service, slot).is_some()
        || (!service.spec.needs.is_empty() && awaits_needed(pass, service))
}

fn awaits_needed(pass: &Pass<'_>, service: &Service) -> bool {
    // On a way back nothing is to start with the release that is being left.
    let is_forward = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Updating);
    let mut known = pass.awaits_needed.borrow_mut();
    is_forward && *known.entry(service.id).or_insert_with(|| order::awaited(pass.store, service).is_some())
}

fn awaits_canaries(pass: &Pass<'_>, service: &Service, slot: Slot) -> bool {
    let rollout = service.rollout.as_ref().filter(|rollout| rollout.state.is_under_way());
    match rollout.and_then(Rollout::holding) {
        Some(policy) if !planted::is(Bug::CanariesNotAwaited) => !is_canary(pass, service, policy, slot),
        _ => false,
    }
}

/// Whether a rollout's canaries were good once and a person is to decide, which may take weeks.
pub(crate) fn awaits_decision(rollout: &Rollout) -> bool {
    // Before their promotion it is updating again only for a canary that is not what it was.
    let has_waited = rollout.state == RolloutState::AwaitingPromotion
        || (rollout.state == RolloutState::Updating && rollout.since > rollout.begun());
    has_waited && waits_for_a_person(rollout)
}

/// Whether the replicas behind a rollout's canaries follow only on a person's word.
pub(crate) fn waits_for_a_person(rollout: &Rollout) -> bool {
    rollout.holding().is_some_and(|policy| policy.promotion == Promotion::Manual)
}

/// Whether a task of a global service's newest release is on a node that is no canary any more.
pub(crate) fn is_former_canary(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    (service.spec.mode == Mode::Global && task.template == service.template)
        && awaits_canaries(pass, service, task.slot)
        && version_for(pass, service, task.slot, None) != task.template
}

/// Until when a freeze holds a slot back: its task is on a node that is left alone, and the rollout is not one that goes on all the same.
/// A slot that was empty before is nobody's beam time, one whose move has begun ends it, and one
/// that waits for the canaries waits for them.
pub(crate) fn frozen(pass: &Pass<'_>, service: &Service, slot: Slot) -> Option<ClusterTime> {
    // One that is over may have ended without the slot, whose node was off.
    let state = service.rollout.as_ref()?.state;
    let is_off = service.overrides_freezes() || pass.store.freezes().is_empty();
    if is_off || state == RolloutState::Paused || planted::is(Bug::FreezeIgnored) {
        return None;
    }
    let tasks = || pass.store.tasks_of_slot(service.id, slot).filter(|task| task.is_active());
    let is_forward = service.is_rolling() && state != RolloutState::RollingBack;
    let has_arrived =
        |task: &Task| task.template == service.template || (!is_forward && pass.store.is_current(task));
    let is_well = |task: &Task| task.observed.is_healthy() && task.faulted.is_none();
    // Otherwise a hot fix that fails would keep its service down for all of the beam time.
    let is_rescued = state == RolloutState::RollingBack && !tasks().any(is_well);
    // Nothing runs there that a freeze would protect, and only a release can start it.
    let is_held = tasks().next().is_some() && tasks().all(Task::is_held_since_restore);
    if tasks().any(has_arrived) || is_rescued || is_held || awaits_canaries(pass, service, slot) {
        return None;
    }
    let nodes = tasks().chain(stopped_in_freeze(pass, service, slot)).filter_map(|task| task.node);
    nodes.filter_map(|node| pass.store.freeze_of(node, pass.now)).map(|(_, until)| until).max()
}

/// The last replica of a slot, if it was told to stop while a release waited for the freeze of its
/// node, and so not by that release: it stayed unready, say. It comes back as what it was.
pub(crate) fn stopped_in_freeze<'a>(pass: &Pass<'a>, service: &Service, slot: Slot) -> Option<&'a Task> {
    let rollout = service.rollout.as_ref().filter(|_| service.is_rolling())?;
    let has_run = |task: &&Task| task.node.is_some() && task.observed.state != TaskState::Rejected;
    let last = pass
        .store
        .tasks_of_slot(service.id, slot)
        .filter(has_run)
        .max_by_key(|task| (task.created, task.id))?;
    let before = |span: Duration| {
        ClusterTime(last.since.0.saturating_sub(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    };
    let told = match last.observed.state {
        state if state.is_terminal() => before(stops_within(service.template_of(last.template)?)),
        TaskState::Stopping => before(SLACK),
        _ => pass.now,
    };
    // What is held since a restore a release stops in a freeze too.
    let is_stopped = last.desired == DesiredState::Stopped
        && last.template != rollout.target
        && last.inherited.unconfirmed.is_none();
    let was_waiting = rollout.state != RolloutState::RollingBack && told >= rollout.started;
    (is_stopped && was_waiting && pass.store.freeze_of(last.node?, told).is_some()).then_some(last)
}

/// How long it may take until a replica that was told to stop is known to be gone.
pub(crate) fn stops_within(template: &TaskTemplate) -> Duration {
    let container = &template.container;
    let hooks = if container.pre_stop.is_empty() { Duration::ZERO } else { container.stop_grace() };
    container.drain() + hooks + container.stop_grace() + SLACK
}

/// Whether a slot is among the first of its service: those that have the release, then the lowest
/// replicas or the first nodes that take a task. A rule without memory, so that every leader means
/// the same ones, and a lost canary comes back as one.
fn is_canary(pass: &Pass<'_>, service: &Service, policy: &CanaryPolicy, slot: Slot) -> bool {
    let mut known = pass.canaries.borrow_mut();
    known.entry(service.id).or_insert_with(|| canaries(pass.store, service, policy, pass.now)).contains(&slot)
}

fn canaries(store: &Store, service: &Service, policy: &CanaryPolicy, now: ClusterTime) -> BTreeSet<Slot> {
    let tasks = |slot| store.tasks_of_slot(service.id, slot);
    let newest = |slot| tasks(slot).max_by_key(|task| (task.created, task.id));
    let of_node = |node: &Node| {
        let slot = Slot::Node(node.id);
        let never_had_room = tasks(slot).next().is_some() && tasks(slot).all(|task| task.node.is_none());
        let has_one = tasks(slot).any(|task| task.is_active() && task.template == service.template);
        // Where a person decides, a canary whose node is away is not made up for: with time all
        // nodes would have one.
        let stays = has_one && policy.promotion == Promotion::Manual;
        let takes_it =
            global::wants(&service.spec.template, node, stays) && (has_one || !node.facts.engine_lost);
        takes_it.then_some((never_had_room, has_one, slot))
    };
    let of_replica = |slot| (false, newest(slot).is_some_and(|task| task.template == service.template), slot);
    let mut slots: Vec<_> = match service.spec.mode {
        Mode::Global => store.nodes().filter_map(of_node).collect(),
        Mode::Replicated(_) => service.slots().map(Slot::Replica).map(of_replica).collect(),
    };
    let is_sick = |slot| {
        newest(slot)
            .is_some_and(|it| !store.is_current(it) && !is_on_lost_node(store, it) && !fits_nowhere(it))
            && !tasks(slot).any(|task| task.is_active() && is_healthy(store, task))
    };
    // No healthy replica could be stopped then, and the release may be what mends the others.
    let last_allowed = service.rollout_policy().parallelism.saturating_sub(1) as usize;
    let sick_first = !store.starts_first(service)
        && slots.iter().filter(|(.., slot)| is_sick(*slot)).nth(last_allowed).is_some();
    // One that was rejected, or the canary of a release that this one has superseded.
    let from = service.rollout.as_ref().and_then(|rollout| rollout.from).unwrap_or(service.template);
    let was_one =
        |slot| newest(slot).is_some_and(|task| task.template > from && !is_on_lost_node(store, task));
    let some = policy.replicas.some_of(u32::try_from(slots.len()).unwrap_or(u32::MAX));
    // The last replicas that serve do not take the risk for one that has no place.
    let placed = slots.iter().filter(|(.., slot)| !newest(*slot).is_some_and(fits_nowhere)).count();
    let has_spare = placed > some.max(service.rollout_policy().parallelism) as usize;
    // The release would fail there untried, or wait for days.
    let is_out_of_reach = |slot| {
        let is_frozen = |node| !service.overrides_freezes() && store.freeze_of(node, now).is_some();
        let mut old = tasks(slot).filter(|task| task.is_active() && task.template != service.template);
        old.any(|task| (has_spare && fits_nowhere(task)) || task.node.is_some_and(is_frozen))
    };
    slots.sort_by_cached_key(|&(never_had_room, has_one, slot)| {
        let was_rejected =
            was_one(slot) && newest(slot).is_some_and(|task| task.template == service.template);
        let is_due = (!was_rejected, !(sick_first && is_sick(slot)), !was_one(slot));
        (never_had_room, !has_one, is_due, !has_one && is_out_of_reach(slot), slot)
    });
    slots.into_iter().take(some as usize).map(|(.., slot)| slot).collect()
}

/// The template for a new task of the slot: the newest one, but nothing new is started where a rollout is held.
pub(crate) fn version_for(
    pass: &Pass<'_>,
    service: &Service,
    slot: Slot,
    previous: Option<&Task>,
) -> TemplateVersion {
    if keeps_its_own(pass, service, slot) { held_version(service, previous) } else { service.template }
}

/// The template with which the one replica of a service would start again now: [`version_for`], for
/// those who choose its node outside of a plan.
pub(crate) fn next_version(store: &Store, service: &Service) -> TemplateVersion {
    let is_held = |rollout: &Rollout| match rollout.state {
        RolloutState::Paused => true,
        RolloutState::Updating => {
            (rollout.awaited_hook().is_some() || order::awaited(store, service).is_some())
                || order::frozen_node(store, service).is_some()
        }
        _ => false,
    };
    if !service.rollout.as_ref().is_some_and(is_held) {
        return service.template;
    }
    let replicas = store.replicas_of_service(service.id);
    held_version(service, replicas.max_by_key(|task| (task.is_active(), task.since, task.created)))
}

/// The template for a new task of a slot that its rollout does not touch.
fn held_version(service: &Service, previous: Option<&Task>) -> TemplateVersion {
    // A release whose hook has not succeeded runs nowhere, even if an earlier one has the same contents.
    let is_prepared =
        |version: &TemplateVersion| service.release(*version).is_none_or(|release| !release.unprepared);
    let kept = |version: &TemplateVersion| service.templates.contains_key(version) && is_prepared(version);
    let rollout = service.rollout.as_ref();
    // Not what a slot had that was empty when the rollout began, nor a canary that has gone
    // elsewhere.
    let is_own = |task: &&Task| {
        let has_ended_in = |it: &Rollout| {
            !it.is_paused_rollback()
                && task.since >= it.started
                && (it.state == RolloutState::Paused || task.template != it.target)
        };
        !task.observed.state.is_terminal() || rollout.is_some_and(has_ended_in)
    };
    let own = previous.filter(is_own).map(|task| enforce::last_placed(service, task.template));
    // What a way back comes from is the release that is being left.
    let from = rollout.and_then(|it| if it.is_paused_rollback() { Some(it.target) } else { it.from });
    own.into_iter()
        .chain(from)
        // `from` is forgotten with its last task if a later release had the same contents.
        .chain(service.previous_template())
        .chain(previous.map(|task| task.template))
        .chain(service.templates.keys().rev().copied().filter(|_| !is_prepared(&service.template)))
        .find(kept)
        .unwrap_or(service.template)
}

/// What routers saw of a successor that was given up in a release which is done, while the replica
/// before it is healthy. That one stays: routers judge nobody any more.
pub(crate) fn fault_beside_old<'t>(store: &Store, service: &Service, task: &'t Task) -> Option<&'t Message> {
    let rollout = service.rollout.as_ref().filter(|rollout| rollout.state == RolloutState::Done)?;
    let fault = task.fault_since(rollout.begun()).filter(|_| task.template == rollout.target)?;
    let serves = |old: &Task| old.is_active() && !store.is_current(old) && is_healthy(store, old);
    store.tasks_of_slot(service.id, task.slot).any(serves).then_some(&fault.message)
}

/// Whether the stored cursor stands in the middle of a rollout.
pub(crate) fn is_under_way(service: &Service) -> bool {
    service.is_rolling()
}

/// Whether its rollout is paused.
pub(crate) fn is_paused(service: &Service) -> bool {
    service.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused)
}

/// Whether it returns to an earlier release, or has.
pub(crate) fn goes_back(service: &Service) -> bool {
    let state = service.rollout.as_ref().map(|rollout| rollout.state);
    matches!(state, Some(RolloutState::RollingBack | RolloutState::RolledBack))
}

/// Whether the rollout has a use for its hook's slot; one that is paused lets the hook end.
fn wants_hook(service: &Service) -> bool {
    service.rollout.as_ref().is_some_and(|rollout| {
        let held = rollout.state == RolloutState::Paused && rollout.hook.is_some();
        rollout.awaited_hook().is_some() || held
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_that_is_not_declared_takes_as_long_as_the_default() {
        let (undeclared, mut declared) = (TaskTemplate::default(), TaskTemplate::default());
        declared.container.drain = Some(undeclared.container.drain());
        assert_eq!(stops_within(&undeclared), stops_within(&declared));
    }
}
