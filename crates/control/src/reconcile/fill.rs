//! What cannot wait in one slot: an empty one is filled, a task on a lost node is replaced, a surplus slot is cleared.

use model::{
    message,
    node::Node,
    service::{
        Mode, Service, Slot,
        task::{Task, TaskState},
    },
    time::ClusterTime,
};
use planted::Bug;

use super::{
    global, lost, replicated,
    slot::{SlotTasks, has_engine, is_on_lost_node, node_of},
};
use crate::{
    enforce, home,
    pass::{Fill, Key, Pass},
    reconcile::reap,
    slots,
    slots::{is_outdated, read, version_for, wants, wants_to_move},
    standby,
    volumes::local_data,
};

/// Brings one slot forward; returns whether something in it waits for the budget of [`update`](crate::rollout).
pub(crate) fn slot(pass: &mut Pass<'_>, service: &Service, slot: Slot) -> bool {
    if pass.has_acted(service.id, slot) {
        return false;
    }
    if let Some(waiting) = pass.soft.waiting.get_mut(&service.id) {
        waiting.remove(&slot);
        if waiting.is_empty() {
            pass.soft.waiting.remove(&service.id);
        }
    }
    let tasks = read(pass, service, slot);
    if !wants(pass, service, slot) {
        let stays = slots::outlasts_release(pass, service, slot);
        if !stays {
            clear(pass, service, slot, &tasks);
        }
        return stays;
    }
    reap::trim(pass, &tasks, reap::MAX_ENDED_PER_SLOT);
    if slot == Slot::HOOK {
        return true;
    }
    if standby::look(pass, service, slot, &tasks) {
        return slots::is_under_way(service);
    }
    if tasks.active.is_empty() {
        return fill_empty(pass, service, slot, &tasks);
    }
    lost::look(pass, service, &tasks);
    for task in &tasks.active {
        keep(pass, service, &tasks, task);
    }
    tasks.active.len() > 1 || tasks.active.iter().any(|task| wants_to_move(pass, service, task))
}

fn clear(pass: &mut Pass<'_>, service: &Service, slot: Slot, tasks: &SlotTasks<'_>) {
    // Only its tasks tell which node has which replica's data.
    let has_own_data = (service.spec.mode != Mode::Global && slot != Slot::HOOK)
        && service.spec.template.container.has_exclusive_volume()
        && home::has_data(pass.store, service, slot);
    let has_local_data = service.spec.mode != Mode::Global && local_data::has_data(pass.store, service, slot);
    // Told to stop, one that has ended for good no longer keeps the slot from its next replica.
    let ended = tasks.occupant().filter(|_| has_own_data || has_local_data);
    for task in tasks.active.iter().chain(&tasks.replaced).chain(&tasks.standby).chain(&ended) {
        let reason = match (service.spec.mode, node_of(pass.store, task)) {
            _ if slot == Slot::HOOK => message!(ReleaseCancelled),
            (Mode::Global, Some(node)) => enforce::must_leave(pass.store, service, task)
                .unwrap_or_else(|| message!(NodeTakesNoTask { node: node.facts.hostname })),
            (Mode::Global, None) => message!(NodeNotWanted),
            (Mode::Replicated(replicas), _) => message!(ScaledDown { replicas }),
        };
        pass.stop(task, reason);
    }
    let is_left_over = |task: &Task| {
        let is_wanted = |node| global::wants(&service.spec.template, node, true);
        task.observed.state == TaskState::Failed && !node_of(pass.store, task).is_some_and(is_wanted)
    };
    let kept = match (service.spec.mode, slot) {
        (_, Slot::HOOK) => 1,
        // Its data is given up, in the plan that stops it: afterwards nothing tells that it waited.
        (Mode::Replicated(1..), _) if home::waits_for_removed(pass.store, service, slot) => 0,
        (Mode::Replicated(1), _) if !has_own_data && local_data::is_superseded(pass.store, service, slot) => {
            0
        }
        // The next replica with this number begins anew, and does not count as ended already.
        (Mode::Replicated(_), _) if tasks.occupant().is_some() && ended.is_none() => 0,
        (Mode::Replicated(replicas), Slot::Replica(number)) => {
            // An empty slot of a paused release has to know which of them ran last.
            let tasks = if slots::is_paused(service) { reap::MAX_ENDED_PER_SLOT } else { 1 };
            if has_own_data || has_local_data {
                tasks
            } else {
                replicated::kept_of_surplus(replicas, number) * tasks
            }
        }
        // Clients would take it for a slot that is wanted and has failed, at each later change.
        (Mode::Global, Slot::Node(_)) if tasks.occupant().is_some_and(is_left_over) => 0,
        (_, Slot::Node(node)) => usize::from(pass.store.node(node).is_some()),
        (Mode::Global, Slot::Replica(_)) => 0,
    };
    reap::trim(pass, tasks, kept);
}

fn fill_empty(pass: &mut Pass<'_>, service: &Service, slot: Slot, tasks: &SlotTasks<'_>) -> bool {
    if let Some(occupant) = tasks.occupant() {
        return is_outdated(pass, service, occupant);
    }
    // The old container must be gone first: it may hold the port, the volume, the name.
    if tasks.stopping.is_none() || planted::is(Bug::StopNotAwaited) {
        // The replica that ran last may be older than the successor for which a rollout is paused.
        let ended = slots::is_paused(service).then(|| pass.store.tasks_of_slot(service.id, slot));
        let last =
            ended.and_then(|ended| ended.max_by_key(|task| (task.since, task.created))).or(tasks.newest);
        let version = version_for(pass, service, slot, last);
        // A node that only a release admits which is held back waits for that.
        if slots::takes(pass, service, slot, version) {
            pass.create(Fill { service, slot, version, previous: tasks.newest, alongside: None });
        }
    }
    false
}

/// An active task that needs attention at once: it has no node yet, or its node or its engine is
/// lost.
pub(super) fn keep(pass: &mut Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, task: &Task) {
    let Some(id) = task.node else {
        if slots::is_former_canary(pass, service, task) {
            pass.stop(task, message!(CanaryElsewhere));
        } else if !wants_to_move(pass, service, task) {
            pass.assign(service, task);
        }
        return;
    };
    let Some(node) = pass.store.node(id) else {
        pass.lose(task, message!(NodeLeftCluster));
        return;
    };
    let is_lost = is_on_lost_node(pass.store, task);
    // From here on it is replaced like any other replica of that node.
    if is_lost && task.moves {
        return pass.cancel_move(task, lost::reason(node));
    }
    // Nobody will know whether this successor is good; the next one goes to another node.
    if let [old, new] = tasks.active[..]
        && (new.id == task.id && node.facts.engine_lost && !is_lost && !pass.store.is_current(old))
        && (has_engine(pass.store, old) && !is_on_lost_node(pass.store, old))
    {
        return pass.stop_beside(task, Some(old), lost::reason(node));
    }
    if service.spec.mode == Mode::Global || !(is_lost || lost::has_lost_engine(pass, service, tasks, node)) {
        return;
    }
    if lost::awaits_successor(pass, service, tasks, task) {
        return;
    }
    let reason = lost::reason(node);
    // Of two on lost nodes the older one is kept, to go on or to be replaced as soon as it is alone.
    let is_first = tasks.active.first().is_some_and(|first| first.id == task.id);
    let heard = is_lost && tasks.active.iter().any(|other| !is_on_lost_node(pass.store, other));
    if heard || !is_first || tasks.replaced.is_some() {
        pass.stop(task, reason);
    } else if tasks.active.len() == 1 && !tasks.stopping.is_some_and(|old| has_engine(pass.store, old)) {
        // An engine that does not answer holds an old container for as long as it likes: nobody waits for it.
        if let Some(at) = lost::waits_until(pass, service, task) {
            return pass.wake(at, Key::Slot(service.id, task.slot));
        }
        if is_lost && let Some(at) = others_return_by(pass, service, node).filter(|at| *at > pass.now) {
            // The node that is back may go again, and leave one that was never cut off.
            pass.wait(service.id, task.slot);
            return pass.wake(at, Key::Slot(service.id, task.slot));
        }
        let version = version_for(pass, service, task.slot, Some(task));
        let alongside = lost::stays(pass, service, tasks, task).then_some(task.id);
        let fill = Fill { service, slot: task.slot, version, previous: None, alongside };
        pass.replace_if_possible(task, fill, reason);
    }
}

/// When a lost node would be back, if it was cut off together with every node that could take its
/// task. They do not all connect at once, and the first one would get the replicas of all.
fn others_return_by(pass: &mut Pass<'_>, service: &Service, lost: &Node) -> Option<ClusterTime> {
    let takes = |node: &&Node| node.facts.engine_ok && global::wants(&service.spec.template, node, false);
    let (store, now) = (pass.store, pass.now);
    let longest = || {
        let mut all = Vec::new();
        for node in store.nodes().filter(takes) {
            // Mostly the first one shows that the time is over.
            if node.since + slots::CONFIRMED_AFTER <= now {
                return None;
            }
            all.push((node.since, node.joined));
        }
        all.into_iter().min()
    };
    let (since, joined) = (*pass.longest_ready.entry(service.id).or_insert_with(longest))?;
    (joined < lost.since && lost.since < since).then(|| since + slots::CONFIRMED_AFTER)
}
