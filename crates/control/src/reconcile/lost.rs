//! A healthy replica whose node fell silent is replaced at once, and stopped only when its
//! replacement is healthy. A link that is cut for some seconds must not cost the minutes in which a
//! JVM starts.
//!
//! If the node is back first, the replica takes requests again. Once the node's return is
//! [`confirmed`] the slot has two tasks like any other, and keeps the healthier one. Until then
//! the others who decide about the slot see the replacement alone ([`SlotTasks::replaced`]).
//!
//! Only where two containers of a slot may live side by side, as in a start-first update.
//!
//! Such replicas are also replaced when their node has [lost its engine](has_lost_engine), and so
//! are tasks of jobs that have not begun. An engine's return needs no confirmation.

use std::time::Duration;

use model::{
    message,
    node::{Node, NodeState},
    service::{
        Service,
        task::{DesiredState, Task},
    },
    status::Message,
};

use super::slot::{SlotTasks, is_healthy, is_on_lost_node, may_begin_elsewhere, node_of};
use crate::{
    pass::{Key, Pass},
    slots::{confirmed, is_outdated, wants_to_move},
};

/// Between two replacements of a task on a lost engine, when the first has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);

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
    // One of a release before gets a replacement like itself, which may have a lease.
    let may_double = pass.store.is_current(task) || service.spec_with(task.template).order().start_first;
    is_wanted && pass.store.starts_first(service) && may_double && !needs_pause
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
    let (Some(old), Some(new)) = (tasks.replaced, tasks.active.first()) else { return };
    let Some(node) = node_of(pass.store, old) else { return };
    if is_healthy(pass.store, new) || !old.observed.is_healthy() {
        pass.stop_beside(old, Some(new), reason(node));
    } else if node.state != NodeState::Down && node.facts.engine_ok {
        pass.wake(confirmed(service, tasks, node, (old, new)), Key::Slot(old.service, old.slot));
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
