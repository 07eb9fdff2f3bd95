//! What is said of replicas that end again and again, and since when; and of their successors.

use std::time::Duration;

use model::{
    message,
    node::Node,
    service::task::{Attempt, STEADY_RUN, Task, TaskState},
    status::Message,
    time::ClusterTime,
};
use store::Store;

use crate::words::{cause, node_name, slot_name};

/// Shorter runs are a crash loop to their agent: a run of this length is the end of one.
const CRASH_LOOP_RUN: Duration = Duration::from_secs(10);
/// So many runs in a row that are not steady need a person, although they may look well.
const SHORT_RUNS: usize = 3;

/// Since when a task is unwell: from its slot's first failure in a row, or else from its probe's.
pub(crate) fn failing_since(task: &Task, now: ClusterTime) -> Option<ClusterTime> {
    let is_steady = task.observed.state == TaskState::Running && now.since(task.since) >= STEADY_RUN;
    task.failing_since.filter(|_| !is_steady && !task.observed.is_healthy()).or(task.unfit_since)
}

/// That a replica runs now, but its last containers did not run for long; and since about when.
/// It is over when the present one has run for longer.
pub(crate) fn ends_often(store: &Store, task: &Task) -> Option<(Message, ClusterTime)> {
    let last = task.observed.attempts.last_chunk::<SHORT_RUNS>().filter(|_| task.is_active())?;
    let is_loop = last.iter().any(|attempt| attempt.ran < CRASH_LOOP_RUN);
    let is_young = store.time().since(task.since) < if is_loop { CRASH_LOOP_RUN } else { STEADY_RUN };
    // What is done in seconds and ends with 0 is meant to be run again.
    let is_well = |it: &Attempt| it.ran >= STEADY_RUN || (it.ran < CRASH_LOOP_RUN && it.exit.code == 0);
    if !is_young || last.iter().any(is_well) {
        return None;
    }
    let ran: Duration = last.iter().map(|attempt| attempt.ran).sum();

    let began = ClusterTime(task.since.0.saturating_sub(ran.as_secs() * 1_000_000));
    let restarts = task.observed.restarts;
    let restarts = if restarts as usize > SHORT_RUNS { restarts } else { 0 };
    let since = task.failing_since.map_or(began, |first| first.min(began));
    Some((
        message!(EndsOften { count: SHORT_RUNS, seconds: ran.as_secs(), restarts }).because(last_end(task)),
        since,
    ))
}

/// How the newest container that ended did so, where its agent said it.
pub(crate) fn last_end(task: &Task) -> Option<&Message> {
    task.observed.exit.as_ref()?.message.some()
}

/// For a node that is being drained: how the last try to replace one of its tasks has failed.
pub(crate) fn failed_successor(store: &Store, node: &Node) -> Option<Message> {
    store.tasks_on_node(node.id).filter(|task| task.is_active()).find_map(|task| {
        let has_failed = |it: &&Task| {
            it.created > task.created && matches!(it.observed.state, TaskState::Rejected | TaskState::Failed)
        };
        let last =
            store.tasks_of_slot(task.service, task.slot).filter(has_failed).max_by_key(|it| it.created)?;
        let (name, slot) = (&store.service(task.service)?.spec.name, slot_name(store, task.slot));
        let there = node_name(store, last.node?);
        Some(message!(SuccessorFailed { service: name, slot, node: there }).because(cause(last)))
    })
}
