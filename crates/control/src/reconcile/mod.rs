//! Keeps the right tasks in a service's slots.
//!
//! Flow: [`mod@slot`] reads one slot; [`fill`] does what cannot wait (an empty slot, a lost node, a slot that is not wanted any
//! more); what may be done in an order of our choice (a new template, a drained node) is left to [`update`],
//! which holds the budget. [`lost`] keeps the replica of a lost node until its replacement is
//! healthy. [`replicated`] and [`global`] say which slots there should be. A [`mod@job`] looks at
//! its slots by itself.

pub(crate) mod fill;
pub(crate) mod global;
pub(crate) mod job;
pub(crate) mod lost;
pub(crate) mod pacing;
pub(crate) mod reap;
pub(crate) mod replicated;
pub(crate) mod restart;
pub(crate) mod slot;
pub(crate) mod unready;

use model::{
    id::ServiceId,
    service::{Mode, Rollout, Service, Slot, task::Task},
};
use store::Store;

use crate::{
    claims, home, order,
    pass::{Key, Pass},
    reports, rollout, slots,
    slots::{wanted, wants},
    volumes::local_data,
};

/// Looks at a whole service. `resume` is the replica to begin with; returns where to go on when the plan is full.
pub(crate) fn service(pass: &mut Pass<'_>, id: ServiceId, resume: u32) -> Option<u32> {
    let store = pass.store;
    pass.soft.behind.remove(&id);
    let Some(service) = store.service(id) else {
        pass.soft.forget_service(id);
        pass.nodes.forget_service(id);
        return None;
    };
    if service.removing {
        return reap::removed_service(pass, service).then_some(0);
    }
    if service.spec.mode == Mode::Global {
        pass.soft.global.insert(id);
    }
    for name in service.spec.needs.iter().chain(order::needed(store, service).map(|it| &it.spec.name)) {
        pass.soft.needed.entry(name.clone()).or_default().insert(id);
    }
    if let (Some(policy), Some(status)) = (&service.spec.job, &service.job) {
        let waits = !status.is_over() && reports::are_awaited(pass, service, Key::Service(id));
        let is_full = !waits && job::job(pass, service, policy, status);
        claims::release(pass);
        return is_full.then_some(0);
    }

    // A change of the service begins at 0 again; a look that goes on has been through all its tasks.
    if resume == 0
        && let Some(choice) = replicated::choose(store, service, &pass.soft.silent)
    {
        pass.decisions.push(choice);
        return None;
    }
    let mut moves = pass.wait_for_budget.contains(&id);
    for slot in slots(pass, service, resume) {
        if pass.is_full() {
            return Some(match slot {
                // A look that went on from here would miss the earlier slots that are to move.
                Slot::Replica(number) if !moves && wants(pass, service, slot) => number,
                Slot::Replica(_) | Slot::Node(_) => 0,
            });
        }
        moves |= fill::slot(pass, service, slot) || is_left_behind(pass, service, slot);
    }
    let is_judged = moves
        || slots::is_under_way(service)
        || !service.spec.needs.is_empty()
        || store.unready_tasks(id).next().is_some();
    if is_judged && reports::are_awaited(pass, service, Key::Service(id)) {
        return None;
    }
    moves |= unready::restart_early(pass, service);
    moves |= unready::restart(pass, service);
    if !moves && !slots::is_under_way(service) {
        pass.soft.moving.remove(&id);
        return None;
    }
    pass.soft.moving.insert(id);
    if pass.is_full() {
        return Some(0);
    }
    if pass.advanced.insert(id) {
        rollout::advance(pass, service);
    }
    None
}

/// Looks at one slot; returns whether the whole service must be looked at.
pub(crate) fn slot(pass: &mut Pass<'_>, id: ServiceId, slot: Slot) -> bool {
    match pass.store.service(id) {
        Some(service) if !service.removing && service.job.is_none() => {
            let gives_way = (home::is_unused(pass.store, service, slot)
                || local_data::slot_to_resume(pass.store, service).is_some())
                && replicated::choose(pass.store, service, &pass.soft.silent).is_some();
            if gives_way || slot::is_surplus(service, slot) {
                return true;
            }
            if fill::slot(pass, service, slot) {
                pass.wait_for_budget.insert(id);
                return true;
            }
            unready::is_in(pass, service, slot) || is_left_behind(pass, service, slot)
        }
        Some(_) => true,
        None => false,
    }
}

/// Whether a slot follows a rollout that has ended once its freeze is over.
fn is_left_behind(pass: &Pass<'_>, service: &Service, slot: Slot) -> bool {
    service.is_rolled_out() && slots::frozen(pass, service, slot).is_some()
}

/// Whether it is a replica that a rollout has stopped and not replaced yet, also one that follows
/// late. Its slot comes first, or one that is lost or has no place would take the room that was
/// freed for it.
pub(crate) fn has_made_room(store: &Store, service: &Service, task: &Task) -> bool {
    let is_ended = |rollout: &Rollout| task.observed.state.is_terminal() && task.since >= rollout.started;
    let is_wanted = || matches!(task.slot, Slot::Replica(number) if service.rank(number).is_some());
    let is_placed = |other: &Task| other.is_active() && other.node.is_some();
    (service.rollout.as_ref().is_some_and(is_ended) && task.node.is_some() && task.slot != Slot::HOOK)
        && (service.is_rolling() || (is_wanted() && !store.is_current(task)))
        && !store.tasks_of_slot(service.id, task.slot).any(is_placed)
}

/// The slots to look at: surplus ones and the hook's first, then the wanted ones from replica
/// `resume` on.
fn slots(pass: &Pass<'_>, service: &Service, resume: u32) -> Vec<Slot> {
    let mut slots: Vec<Slot> = Vec::new();
    if resume == 0 {
        let used = pass.store.used_slots(service.id);
        slots.extend(used.filter(|slot| *slot == Slot::HOOK || !wants(pass, service, *slot)));
    }
    slots.extend(wanted(pass, service, resume));
    slots
}
