//! Slots of a replicated service: the first n numbers that are not vacant, `1..=n` for most. A slot keeps its number, its history and
//! what is named after it (host names) for as long as it exists.
//!
//! Scaling down takes the replicas without a node first, then those that are not healthy, then
//! those of a release that is paused or not promoted, but for its canaries, then those on the nodes
//! that have most. Which slots stay is [written down](Decision::KeepSlots) before anything stops: a
//! replica that was kept and fails a moment later is still the one that is wanted. Services that
//! keep data in volumes give up their highest slots, as a StatefulSet does: the same replicas, and
//! the same data, are there after scaling down and up again. Only their replicas that wait and
//! have no data to come back to go before those.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    command::Decision,
    id::NodeId,
    service::{Mode, RolloutState, Service, Slot, task::Task},
};
use store::Store;

use super::slot::{has_engine, is_healthy, is_surplus};
use crate::{home, volumes::local_data};

/// Ended tasks of slots that were scaled away stay visible for the first few of them.
const KEPT_BEYOND: u32 = 5;

/// Ended tasks kept in a slot that was scaled away.
pub(crate) fn kept_of_surplus(replicas: u32, number: u32) -> usize {
    usize::from(number <= replicas.saturating_add(KEPT_BEYOND))
}

/// What has to be decided before a service that has too many replicas stops some, or one with
/// volumes fills a new slot; `None`: its slots are the right ones. `silent`: nodes that are not
/// heard now.
pub(crate) fn choose(store: &Store, service: &Service, silent: &BTreeSet<NodeId>) -> Option<Decision> {
    let Mode::Replicated(replicas) = service.spec.mode else { return None };
    let best = match service.spec.template.container.volumes().next().is_some() {
        true => waiting_last(store, service).or_else(|| with_data(store, service))?,
        false if has_surplus(store, service) => best_first(store, service, replicas, silent),
        false => vec![local_data::slot_to_resume(store, service)?],
    };
    let mut kept: BTreeSet<u32> = best.into_iter().take(replicas as usize).collect();
    let free: Vec<u32> =
        (1..).filter(|number| !kept.contains(number)).take(replicas as usize - kept.len()).collect();
    kept.extend(free);
    let highest = kept.last().copied().unwrap_or_default();
    let vacant: Vec<u32> = (1..highest).filter(|number| !kept.contains(number)).collect();
    let is_new = vacant != service.vacant;
    let (service, expected) = (service.id, service.generation);
    is_new.then_some(Decision::KeepSlots { service, expected, vacant })
}

/// Whether a service has replicas in slots that are not its own any more.
pub(crate) fn has_surplus(store: &Store, service: &Service) -> bool {
    let surplus = store.used_slots(service.id).filter(|slot| is_surplus(service, *slot));
    surplus.flat_map(|slot| store.tasks_of_slot(service.id, slot)).any(Task::is_active)
}

/// The slots of a service with volumes that is being scaled down, if one is to go before a higher
/// one: last those that wait for a removed node, before them those that wait for their first.
fn waiting_last(store: &Store, service: &Service) -> Option<Vec<u32>> {
    let order = |number: &u32| {
        let slot = Slot::Replica(*number);
        let waits = store.tasks_of_slot(service.id, slot).any(|task| task.is_active() && task.node.is_none());
        (home::waits_for_removed(store, service, slot), waits && !home::has_data(store, service, slot))
    };
    let mut leaving: BTreeSet<u32> = BTreeSet::new();
    for task in store.replicas_of_service(service.id).filter(|task| task.is_active()) {
        if let Slot::Replica(number) = task.slot
            && is_surplus(service, task.slot)
        {
            leaving.insert(number);
        }
    }
    let best = leaving.iter().map(order).min()?;
    service.slots().find(|number| order(number) > best)?;
    let mut all: Vec<u32> = service.slots().chain(leaving).collect();
    all.sort_by_key(order);
    Some(all)
}

/// The slots in use, then the surplus ones with data, if one of those can stand for an unused one.
/// Slots may have been vacant before the service got its volume, and scaling to 0 forgets that.
fn with_data(store: &Store, service: &Service) -> Option<Vec<u32>> {
    let mut surplus = BTreeSet::new();
    for task in store.replicas_of_service(service.id).filter(|task| is_surplus(service, task.slot)) {
        if let Slot::Replica(number) = task.slot
            && home::has_data(store, service, task.slot)
        {
            surplus.insert(number);
        }
    }
    if surplus.is_empty() {
        return None;
    }
    let (unused, used): (Vec<u32>, Vec<u32>) =
        service.slots().partition(|number| home::is_unused(store, service, Slot::Replica(*number)));
    // Of a volume that is shared or only read, one slot with the data is enough.
    let is_needed = used.is_empty() || service.spec.template.container.has_exclusive_volume();
    (is_needed && !unused.is_empty()).then(|| used.into_iter().chain(surplus).collect())
}

/// How a replica is; the least of several stays longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Healthy,
    /// Its node or engine has fallen silent since.
    WasHealthy,
    Unfit,
}

/// A slot that has a replica, as far as it matters for who stays: the least of several stays longest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    has_no_node: bool,
    fitness: Fitness,
    /// It has a release that is held, and is beyond the share of the canaries.
    is_ahead: bool,
    /// Its replica is the third one, say, of this service on its node. With `spread`, later
    /// rounds of sorting count in its rack or zone instead.
    count: usize,
    /// Tasks of other services on its node.
    others: usize,
    number: u32,
    node: Option<NodeId>,
}

/// The slots with a release that is paused or not promoted, except for the canaries that `wanted`
/// replicas would have. To keep them in place of the others would promote it.
fn ahead(store: &Store, service: &Service, wanted: u32) -> BTreeSet<Slot> {
    let Some(rollout) = service.rollout.as_ref().filter(|it| it.state.is_open()) else {
        return BTreeSet::new();
    };
    let canaries = match rollout.holding() {
        _ if rollout.state == RolloutState::Paused && !rollout.is_paused_rollback() => 0,
        Some(policy) => policy.replicas.some_of(wanted),
        None => return BTreeSet::new(),
    };
    let has_it = |task: &&Task| task.is_active() && store.is_current(task) && is_healthy(store, task);
    let slots: BTreeSet<Slot> =
        store.replicas_of_service(service.id).filter(has_it).map(|task| task.slot).collect();
    slots.into_iter().skip(canaries as usize).collect()
}

/// The slots that have a replica, the one that is given up last first.
fn best_first(store: &Store, service: &Service, wanted: u32, silent: &BTreeSet<NodeId>) -> Vec<u32> {
    let ahead = ahead(store, service, wanted);
    let mut replicas: BTreeMap<u32, (Reverse<Fitness>, Option<NodeId>)> = BTreeMap::new();
    for task in store.replicas_of_service(service.id).filter(|task| task.is_active()) {
        let Slot::Replica(number) = task.slot else { continue };
        let is_heard = has_engine(store, task) && task.node.is_some_and(|node| !silent.contains(&node));
        let fitness = match (is_healthy(store, task), is_heard) {
            (true, true) => Fitness::Healthy,
            (true, false) => Fitness::WasHealthy,
            (false, _) => Fitness::Unfit,
        };
        // Of two in one slot the better one stands for it.
        let own = (Reverse(fitness), task.node);
        replicas.entry(number).and_modify(|other| *other = own.max(*other)).or_insert(own);
    }
    let mut by_node: BTreeMap<Option<NodeId>, Vec<(Fitness, bool, u32)>> = BTreeMap::new();
    for (number, (Reverse(fitness), node)) in replicas {
        by_node.entry(node).or_default().push((fitness, ahead.contains(&Slot::Replica(number)), number));
    }
    let mut places = Vec::new();
    for (node, mut replicas) in by_node {
        replicas.sort_unstable();
        let tasks = node.map_or(0, |node| store.tasks_on_node(node).filter(|task| task.is_active()).count());
        let others = tasks.saturating_sub(replicas.len());
        places.extend(replicas.into_iter().zip(1..).map(|((fitness, is_ahead, number), count)| Place {
            has_no_node: node.is_none(),
            fitness,
            is_ahead,
            count: if node.is_none() { 0 } else { count },
            others,
            number,
            node,
        }));
    }
    places.sort_unstable();
    // The first preference counts most, so it sorts last.
    let spread = &service.spec.template.placement.spread;
    for depth in (1..=spread.len()).rev() {
        let mut counts: BTreeMap<Vec<Option<String>>, usize> = BTreeMap::new();
        for place in &mut places {
            let Some(node) = place.node.and_then(|id| store.node(id)) else { continue };
            let count = counts.entry(spread[..depth].iter().map(|it| it.of(node)).collect()).or_default();
            *count += 1;
            place.count = *count;
        }
        places.sort_by_key(|place| (place.has_no_node, place.fitness, place.is_ahead, place.count));
    }
    let has_data = |place: &Place| local_data::has_data(store, service, Slot::Replica(place.number));
    if service.spec.is_pinned_by_data() && places.iter().any(has_data) {
        // After a scale from 1 to 2 and back, the data is with the replica that was there first.
        let since =
            |number| store.tasks_of_slot(service.id, Slot::Replica(number)).map(|it| it.created).min();
        places.sort_by_key(|place| (!has_data(place), place.is_ahead, since(place.number)));
    }
    places.into_iter().map(|place| place.number).collect()
}
