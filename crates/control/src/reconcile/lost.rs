//! Replaces the replicas of a node that has fallen silent, without turning a pause into an outage.
//!
//! A replacement that [may run beside](may_overlap) the original starts at once; any other waits
//! [for the node](replace_at). A healthy original is stopped only when its replacement is healthy, because a
//! link that is cut for some seconds must not cost the minutes in which a JVM starts.
//!
//! If the node is back first, the original takes requests again. Once the node's return is
//! [`confirmed`] the slot has two tasks like any other, and keeps the healthier one. Until then
//! the others who decide about the slot see the replacement alone ([`SlotTasks::replaced`]). Two that may
//! not run side by side get no such time: one of them is stopped as soon as the node has reported.
//!
//! Start-first replicas are also replaced when their node has [lost its engine](has_lost_engine), and so
//! are tasks of jobs that have not begun. An engine's return needs no confirmation.

use std::{cell::OnceCell, time::Duration};

use model::{
    message,
    node::{Node, NodeState},
    service::{
        Mode, Service,
        task::{DesiredState, Task},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{
    pacing::DownServers,
    slot::{SlotTasks, is_healthy, is_on_lost_node, may_begin_elsewhere, node_of},
};
use crate::{
    enforce, lease,
    pass::{Key, Pass},
    slots::{confirmed, is_outdated, may_overlap, may_return, wants_to_move},
};

/// Between two replacements of a task on a lost engine, when the first has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The silence after which a replica is replaced that allows no second one. Swarm waits as long, which
/// covers most pauses and live migrations of virtual machines.
const EXCLUSIVE_LOST_AFTER: Duration = Duration::from_secs(15);

/// When a replica on a node that is down may be replaced; `None` for any other task.
pub(crate) fn replace_at(
    store: &Store,
    service: &Service,
    task: &Task,
    down: &OnceCell<DownServers>,
) -> Option<ClusterTime> {
    let node = node_of(store, task).filter(|node| node.state == NodeState::Down)?;
    // A job has a policy of its own for lost nodes.
    if service.spec.mode == Mode::Global
        || service.job.is_some()
        || enforce::must_leave(store, service, task).is_some()
    {
        return None;
    }
    // The node was silent for its heartbeat timeout before it went down.
    let after_silence = |time: Duration| node.since + time.saturating_sub(store.patience(node.spec.class));
    if let Some(declared) = service.spec.lost_after {
        return Some(after_silence(declared));
    }
    // A lease has its own time.
    let waits = !may_overlap(store, service, task)
        && !lease::has_one(service, task)
        && !planted::is(Bug::PauseIsLoss);
    let due = after_silence(if waits { EXCLUSIVE_LOST_AFTER } else { Duration::ZERO });
    let delay = down.get_or_init(|| DownServers::new(store)).delay_of(node);
    let serves = || store.replicas_of_service(service.id).any(|it| it.is_active() && is_healthy(store, it));
    Some(if !delay.is_zero() && serves() { due + delay } else { due })
}

/// Until when a replica waits for its node; `None` once that time is over.
pub(crate) fn waits_until(pass: &Pass<'_>, service: &Service, task: &Task) -> Option<ClusterTime> {
    replace_at(pass.store, service, task, &pass.down_servers).filter(|at| *at > pass.now)
}

/// Whether the only active task of a slot is to be replaced now because its node has lost its
/// engine. Its container may still run and serve, and nobody can end it. So never where only one
/// may run at a time, and not where an update decides what comes next.
pub(super) fn has_lost_engine(
    pass: &mut Pass<'_>,
    service: &Service,
    tasks: &SlotTasks<'_>,
    node: &Node,
) -> bool {
    let (true, [task]) = (node.facts.engine_lost, &tasks.active[..]) else { return false };
    let may_double = service.job.is_none() && pass.store.starts_first(service) && pass.store.is_current(task);
    if !(may_double || may_begin_elsewhere(service, task))
        || task.moves
        || pass.has_acted(service.id, task.slot)
    {
        return false;
    }
    let retry = failed_successor(tasks, task).map(|failed| failed.since + RETRY_AFTER);
    let Some(at) = retry.filter(|at| *at > pass.now) else { return true };
    pass.wake(at, Key::Slot(service.id, task.slot));
    false
}

fn failed_successor<'a>(tasks: &SlotTasks<'a>, task: &Task) -> Option<&'a Task> {
    tasks.newest.filter(|newest| newest.id != task.id && newest.desired == DesiredState::Running)
}

/// Whether a task on a lost node stays wanted beside the replacement that it is about to get.
pub(super) fn stays(pass: &Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, task: &Task) -> bool {
    // After a replacement that failed, the next ones need the pauses between tries of an empty
    // slot. One that may be serving has had a pause of its own.
    let is_since_loss =
        |failed: &Task| node_of(pass.store, task).is_none_or(|node| failed.since >= node.since);
    let needs_pause =
        failed_successor(tasks, task).is_some_and(is_since_loss) && is_on_lost_node(pass.store, task);
    let is_wanted = task.observed.is_healthy() && !task.moves && !is_outdated(pass, service, task);
    is_wanted && may_return(service, task) && !needs_pause
}

/// Whether a task on a lost node stays wanted beside the successor that a release has given it.
pub(super) fn awaits_successor(
    pass: &Pass<'_>,
    service: &Service,
    tasks: &SlotTasks<'_>,
    task: &Task,
) -> bool {
    let [old, new] = tasks.active[..] else { return false };
    (old.id == task.id && old.observed.is_healthy() && is_outdated(pass, service, old))
        && (new.node.is_some() && !new.observed.is_healthy() && !is_on_lost_node(pass.store, new))
        && !wants_to_move(pass, service, new)
}

/// Ends the replaced task of a slot when it is of no use any more.
pub(super) fn look(pass: &mut Pass<'_>, service: &Service, tasks: &SlotTasks<'_>) {
    if let [old, new] = tasks.active[..] {
        return end_overlap(pass, service, old, new);
    }
    let (Some(old), Some(new)) = (tasks.replaced, tasks.active.first()) else { return };
    let Some(node) = node_of(pass.store, old) else { return };
    if is_healthy(pass.store, new) || !old.observed.is_healthy() {
        pass.stop_beside(old, Some(new), reason(node));
    } else if node.state != NodeState::Down
        && (node.facts.engine_ok || !may_overlap(pass.store, service, old))
    {
        pass.wake(confirmed(pass.store, service, tasks, node, (old, new)), Key::Slot(old.service, old.slot));
    }
}

/// Stops one of two tasks that may not run side by side, when the node of the older one is back.
fn end_overlap(pass: &mut Pass<'_>, service: &Service, old: &Task, new: &Task) {
    let is_back = |node: &&Node| node.state != NodeState::Down && node.since >= new.created;
    let Some(node) = node_of(pass.store, old).filter(is_back) else { return };
    if may_overlap(pass.store, service, old)
        || old.node == new.node
        || new.node.is_none()
        || is_on_lost_node(pass.store, new)
    {
        return;
    }
    let is_fit = old.observed.is_healthy() && node.facts.engine_ok && !wants_to_move(pass, service, old);
    if is_fit && !new.observed.is_healthy() {
        pass.stop_beside(new, Some(old), message!(OriginalReturned { node: node.facts.hostname }));
    } else {
        pass.stop_beside(old, Some(new), reason(node));
    }
}

/// Why a task is stopped whose node or engine was lost.
pub(super) fn reason(node: &Node) -> Message {
    match node.state {
        NodeState::Down => message!(TaskNodeDown { node: node.facts.hostname }).because(&node.message),
        _ if !node.facts.engine_ok => message!(TaskEngineDown { node: node.facts.hostname }),
        _ => message!(ReplacedWhileDown { node: node.facts.hostname }),
    }
}
