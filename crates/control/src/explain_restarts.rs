//! What is said of replicas that end again and again, and since when; and of their successors.

use std::time::Duration;

use model::{
    node::Node,
    task::{Attempt, STEADY_RUN, Task, TaskState},
    time::ClusterTime,
};
use store::Store;

use crate::words::{node_name, slot_name, with_cause};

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
pub(crate) fn ends_often(store: &Store, task: &Task) -> Option<(String, ClusterTime)> {
    let last = task.observed.attempts.last_chunk::<SHORT_RUNS>().filter(|_| task.is_active())?;
    let is_loop = last.iter().any(|attempt| attempt.ran < CRASH_LOOP_RUN);
    let is_young = store.time().since(task.since) < if is_loop { CRASH_LOOP_RUN } else { STEADY_RUN };
    // What is done in seconds and ends with 0 is meant to be run again.
    let is_well = |it: &Attempt| it.ran >= STEADY_RUN || (it.ran < CRASH_LOOP_RUN && it.exit.code == 0);
    if !is_young || last.iter().any(is_well) {
        return None;
    }
    let ran: Duration = last.iter().map(|attempt| attempt.ran).sum();
    let cause = last_end(task).map(|end| format!(": {end}")).unwrap_or_default();
    let began = ClusterTime(task.since.0.saturating_sub(ran.as_secs() * 1_000_000));
    let restarts = task.observed.restarts;
    let all = if restarts as usize > SHORT_RUNS { format!(" ({restarts} in all)") } else { String::new() };
    let since = task.failing_since.map_or(began, |first| first.min(began));
    Some((format!("has ended {SHORT_RUNS} times within {} s{all}{cause}", ran.as_secs()), since))
}

/// How the newest container that ended did so, where its agent said it.
pub(crate) fn last_end(task: &Task) -> Option<&str> {
    let exit = task.observed.exit.as_ref()?;
    Some(exit.message.as_str()).filter(|message| !message.is_empty())
}

/// For a node that is being drained: how the last try to replace one of its tasks has failed.
pub(crate) fn failed_successor(store: &Store, node: &Node) -> Option<String> {
    store.tasks_on_node(node.id).filter(|task| task.is_active()).find_map(|task| {
        let has_failed = |it: &&Task| {
            it.created > task.created && matches!(it.observed.state, TaskState::Rejected | TaskState::Failed)
        };
        let last =
            store.tasks_of_slot(task.service, task.slot).filter(has_failed).max_by_key(|it| it.created)?;
        let (name, slot) = (&store.service(task.service)?.spec.name, slot_name(store, task.slot));
        let there = node_name(store, last.node?);
        Some(format!("; the successor of {name}.{slot} has failed on node {there}{}", with_cause(last)))
    })
}
