//! Jobs: which slots run now, and when a job has come to its end.
//!
//! Looked at as a whole: which slot may run depends on how many others do, and the end on all of them. In order: a job that is over has its
//! tasks stopped, and is forgotten when its time has come; a slot that failed for good, or the deadline, ends it; otherwise the lowest
//! slots that have not completed run, as many at a time as it allows.
//!
//! At least once: a slot whose node fell silent runs again elsewhere, although its container may still run there or may just have
//! ended well. What that node reports later counts: a slot with any task that completed has completed.
//! A container that runs is given up only after [`SILENCE`].

use std::time::Duration;

use model::{
    command::Decision,
    message,
    node::{Node, NodeState},
    service::{
        Mode, Service, Slot,
        job::{JobPolicy, JobState, JobStatus, OnLost},
        task::{DesiredState, Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{
    fill, global,
    slot::{SlotTasks, is_on_lost_node, node_of},
};
use crate::{
    enforce,
    pass::{Fill, Key, Pass},
    reconcile::{reap, restart, restart::runs_once},
    scheduler::{Want, lack},
    slots::{CONFIRMED_AFTER, read, wanted, wants},
    words,
};

/// Refusals of a slot in a row, by as many nodes as there are, that end a job: half a minute of tries, after which an image that does not
/// exist will not appear.
const MAX_REJECTIONS: u32 = 5;

/// Of the nodes that a global job has left out so many are named.
const NAMED_NODES: usize = 5;

/// How long a node may be down before the work of a job there counts as lost. Nobody waits for a
/// job's answer as for a replica's, and hours of work must not end with a link cut for seconds.
const SILENCE: Duration = Duration::from_secs(30);

/// An ended job stays at least so long: whoever waits for it has yet to read how it ended.
pub(crate) const STAYS: Duration = Duration::from_secs(5);

/// When a job's task on a node that is down is given up, if that is after `now`. One that has not
/// begun to run and can go elsewhere is not waited for.
pub(crate) fn given_up_at(store: &Store, task: &Task, now: ClusterTime) -> Option<ClusterTime> {
    let stays = matches!(task.slot, Slot::Node(_)) || store.service(task.service).is_some_and(runs_once);
    let is_worth_it = task.observed.state == TaskState::Running || (stays && task.is_active());
    let node = node_of(store, task).filter(|_| is_worth_it && is_on_lost_node(store, task))?;
    Some(node.since + SILENCE).filter(|at| *at > now)
}

/// Looks at a whole job; returns whether the plan was full before the end.
pub(crate) fn job(pass: &mut Pass<'_>, service: &Service, policy: &JobPolicy, status: &JobStatus) -> bool {
    if status.is_over() {
        return clear(pass, service, policy, status);
    }
    let mut slots = slots(pass, service);
    if let Some((state, message)) = end(pass, service, &slots, policy, status) {
        let (service, expected) = (service.id, service.generation);
        pass.decisions.push(Decision::EndJob { service, expected, state, message });
        return false;
    }
    let overdue = overdue_at(pass.store, &slots, status);
    if pass.now < overdue {
        pass.wake(overdue, Key::Service(service.id));
    }
    if !slots.is_empty()
        && slots.iter().all(|(_, tasks)| completed(tasks))
        && let Some(at) = awaited_until(pass, service, &slots, status)
    {
        pass.wake(at, Key::Service(service.id));
    }
    // A node that cannot take its task now does not use up the turn of one that can.
    slots.sort_by_cached_key(|(slot, _)| {
        let Slot::Node(id) = *slot else { return false };
        let want = Want { service, version: service.template, only: Some(id), avoid: &[], hook: false };
        policy.concurrency > 0 && lack(pass.nodes, want, id).is_some()
    });
    let mut running = slots.iter().filter(|(_, tasks)| runs(tasks)).count();
    for (slot, tasks) in &slots {
        if pass.is_full() {
            return true;
        }
        if pass.has_acted(service.id, *slot) {
            continue;
        }
        forget_waiting(pass, service, *slot);
        reap::trim(pass, tasks, reap::MAX_ENDED_PER_SLOT);
        if completed(tasks) && !planted::is(Bug::CompletedRunsAgain) {
            for task in &tasks.active {
                pass.stop(task, message!(CompletedElsewhere));
            }
        } else if !tasks.active.is_empty() {
            for task in &tasks.active {
                keep(pass, service, tasks, task);
            }
        } else if tasks.stopping.is_none()
            && (policy.has_room(running) || planted::is(Bug::ConcurrencyIgnored))
        {
            running += 1;
            let version = service.template;
            pass.create(Fill { service, slot: *slot, version, previous: tasks.newest, alongside: None });
        }
    }
    clear_unwanted(pass, service);
    false
}

/// The slots that must complete, as they are: those of the nodes that take one now, and those that
/// have ended.
fn slots<'a>(pass: &Pass<'a>, service: &Service) -> Vec<(Slot, SlotTasks<'a>)> {
    let mut slots = wanted(pass, service, 0);
    // A node that left, or takes no task any more, has done what it did.
    let is_lost = |task: &Task| runs_once(service) && task.observed.state == TaskState::Lost;
    let has_ended = |task: &Task| is_done(task) || has_failed(task) || is_lost(task);
    let tasks = pass.store.tasks_of_service(service.id);
    slots.extend(tasks.filter(|task| has_ended(task) || is_begun_once(service, task)).map(|task| task.slot));
    slots.sort_unstable();
    slots.dedup();
    slots.into_iter().map(|slot| (slot, read(pass, service, slot))).collect()
}

/// Whether a task of such a job may have begun. Its slot is never left out: it would begin again
/// when its node takes tasks again.
fn is_begun_once(service: &Service, task: &Task) -> bool {
    runs_once(service) && task.is_active() && task.node.is_some()
}

/// Whether the next look at a job ends it.
pub(crate) fn is_ending(pass: &Pass<'_>, service: &Service) -> bool {
    let (Some(policy), Some(status)) = (&service.spec.job, &service.job) else { return false };
    let is_open = !status.is_over() && !service.removing;
    is_open && end(pass, service, &slots(pass, service), policy, status).is_some()
}

/// How a job that is not over yet has come to its end.
fn end(
    pass: &Pass<'_>,
    service: &Service,
    slots: &[(Slot, SlotTasks<'_>)],
    policy: &JobPolicy,
    status: &JobStatus,
) -> Option<(JobState, Message)> {
    if !slots.is_empty() && slots.iter().all(|(_, tasks)| completed(tasks)) {
        let is_whole = awaited_until(pass, service, slots, status).is_none();
        return is_whole.then(|| (JobState::Complete, left_out(pass.store, service, slots)));
    }
    for (slot, tasks) in slots {
        if let Some(why) = failed(pass, service, tasks, policy) {
            return Some((
                JobState::Failed,
                message!(JobSlotFailed { slot: words::slot_name(pass.store, *slot), why }),
            ));
        }
    }

    if pass.now >= overdue_at(pass.store, slots, status) && !planted::is(Bug::JobDeadlineIgnored) {
        let done = slots.iter().filter(|(_, tasks)| completed(tasks)).count();
        let whole = status.deadline.since(status.begun);
        let message =
            message!(JobDeadlineExceeded { deadline: format!("{whole:?}"), done, slots: slots.len() });
        return Some((JobState::Failed, message));
    }
    None
}

/// When a job has missed its deadline. That is known up to [`SILENCE`] later if all that is left of
/// it ran on nodes that are down or just back: it may have completed in time.
fn overdue_at(store: &Store, slots: &[(Slot, SlotTasks<'_>)], status: &JobStatus) -> ClusterTime {
    let known_at = |task: &&Task| {
        let node = node_of(store, task).filter(|_| task.observed.state == TaskState::Running)?;
        match is_on_lost_node(store, task) {
            true => Some(node.since + SILENCE),
            false => (node.since > task.since).then(|| node.since + CONFIRMED_AFTER),
        }
    };
    let left = slots.iter().filter(|(_, tasks)| !completed(tasks));
    let known = left.map(|(_, tasks)| tasks.active.iter().filter_map(known_at).max()).min().flatten();
    known.unwrap_or_default().clamp(status.deadline, status.deadline + SILENCE)
}

/// The nodes that a global job is for and on which it has no slot.
fn without_slot<'s>(store: &'s Store, service: &Service, slots: &[(Slot, SlotTasks<'_>)]) -> Vec<&'s Node> {
    let is_left_out = |node: &&Node| {
        service.spec.template.placement.admits(node)
            && slots.binary_search_by_key(&Slot::Node(node.id), |(slot, _)| *slot).is_err()
    };
    store.nodes().filter(|_| service.spec.mode == Mode::Global).filter(is_left_out).collect()
}

/// Until when a global job waits for nodes that went down before their turn, if that is after now.
fn awaited_until(
    pass: &Pass<'_>,
    service: &Service,
    slots: &[(Slot, SlotTasks<'_>)],
    status: &JobStatus,
) -> Option<ClusterTime> {
    let nodes = without_slot(pass.store, service, slots);
    let since = nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| node.since);
    since.map(|since| (since + SILENCE).min(status.deadline)).filter(|at| *at > pass.now).min()
}

/// Names the nodes on which a global job has not run; empty if there is none.
fn left_out(store: &Store, service: &Service, slots: &[(Slot, SlotTasks<'_>)]) -> Message {
    let nodes = without_slot(store, service, slots);
    let mut names: Vec<&str> = nodes.iter().map(|node| &*node.facts.hostname).collect();
    names.sort_unstable();
    let more = names.split_off(names.len().min(NAMED_NODES));
    if names.is_empty() {
        return Message::NONE;
    }
    message!(NodesLeftOut { nodes: names.join(", "), more: more.len() })
}

/// Why a slot will not complete.
fn failed(pass: &Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, policy: &JobPolicy) -> Option<Message> {
    let newest = tasks.newest.filter(|_| !completed(tasks))?;
    if has_failed(newest) {
        return Some(message!(Failed).because(words::cause(newest)));
    }
    if newest.observed.state == TaskState::Rejected && restart::failures(newest) >= MAX_REJECTIONS {
        let times = words::times(restart::failures(newest));
        return Some(message!(JobTaskRejected { times }).because(words::cause(newest)));
    }
    let is_silent =
        is_on_lost_node(pass.store, newest) && given_up_at(pass.store, newest, pass.now).is_none();
    let lost = newest.observed.state == TaskState::Lost || is_silent;
    let asked = newest.desired == DesiredState::Running || newest.observed.state == TaskState::Lost;
    if lost && asked && policy.on_lost == OnLost::Fail {
        let node = newest.node.map(|node| words::node_name(pass.store, node)).unwrap_or_default();
        return Some(message!(JobNodeLost { node }));
    }
    // Elsewhere it would begin again. Its node may have started it since the last report.
    let may_have_begun = newest.is_active() && newest.node.is_some() && !is_on_lost_node(pass.store, newest);
    let leaves = enforce::must_leave(pass.store, service, newest);
    leaves
        .filter(|_| may_have_begun && policy.on_lost == OnLost::Fail)
        .map(|why| message!(JobTaskStopped { why }))
}

fn is_done(task: &Task) -> bool {
    task.observed.state == TaskState::Completed
}

fn has_failed(task: &Task) -> bool {
    // A node that was left out as down may come back with a failure of the program's own.
    let by_itself = task.observed.exit.as_ref().is_none_or(|exit| !exit.is_from_outside());
    task.observed.state == TaskState::Failed
        && (task.desired == DesiredState::Running || (matches!(task.slot, Slot::Node(_)) && by_itself))
}

fn completed(tasks: &SlotTasks<'_>) -> bool {
    tasks.ended.iter().any(|task| is_done(task))
}

/// Whether a container of the slot may run where it can be heard.
fn runs(tasks: &SlotTasks<'_>) -> bool {
    !tasks.active.is_empty() || tasks.stopping.is_some()
}

/// A task that is wanted: it is placed, replaced when its node is lost, and stopped when it may not stay where it is; its slot is then
/// filled anew.
fn keep(pass: &mut Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, task: &Task) {
    // One that waits has no node yet, only its slot has.
    if let (None, Slot::Node(id)) = (task.node, task.slot)
        && let Some(node) = pass.store.node(id).filter(|node| !global::is_open(pass.store, service, node))
    {
        let at = node.since + SILENCE;
        if node.state == NodeState::Ready || at <= pass.now {
            return pass.stop(task, message!(JobNodeClosed));
        }
        pass.wake(at, Key::Service(service.id));
    }
    match (enforce::must_leave(pass.store, service, task), given_up_at(pass.store, task, pass.now)) {
        (Some(reason), _) => pass.stop(task, reason),
        (None, Some(at)) => pass.wake(at, Key::Service(service.id)),
        // No other node can do its work, and the job must not wait for it.
        (None, None) if service.spec.mode == Mode::Global && is_on_lost_node(pass.store, task) => {
            pass.stop(task, message!(JobNodeDown));
        }
        (None, None) => fill::keep(pass, service, tasks, task),
    }
}

/// Tasks on nodes that a global job is not about any more.
fn clear_unwanted(pass: &mut Pass<'_>, service: &Service) {
    let active = pass.store.tasks_of_service(service.id).filter(|task| task.is_active());
    for task in active.filter(|task| !is_begun_once(service, task)) {
        if !pass.is_full() && !pass.has_acted(service.id, task.slot) && !wants(pass, service, task.slot) {
            pass.stop(task, message!(JobNodeNotWanted));
        }
    }
}

/// A job that is over: its tasks stop, and when its time has come it goes.
fn clear(pass: &mut Pass<'_>, service: &Service, policy: &JobPolicy, status: &JobStatus) -> bool {
    for task in pass.store.tasks_of_service(service.id) {
        if pass.is_full() {
            return true;
        }
        forget_waiting(pass, service, task.slot);
        if task.is_active() && !pass.has_acted(service.id, task.slot) {
            pass.stop(task, message!(JobOver { state: status.state }).because(&status.message));
        }
    }
    // Those of a cron are kept by number, see there; a cron that is gone keeps none.
    let keep = match status.cron {
        Some(run) => pass.store.cron(run.cron).is_none().then_some(Duration::ZERO),
        None => policy.keep,
    };
    match status.ended.zip(keep).map(|(ended, keep)| ended + keep.max(STAYS)) {
        Some(at) if at <= pass.now => {
            let (service, expected) = (service.id, service.generation);
            pass.decisions.push(Decision::RemoveJob { service, expected });
        }
        Some(at) => pass.wake(at, Key::Service(service.id)),
        None => {}
    }
    false
}

fn forget_waiting(pass: &mut Pass<'_>, service: &Service, slot: Slot) {
    if let Some(waiting) = pass.soft.waiting.get_mut(&service.id) {
        waiting.remove(&slot);
        if waiting.is_empty() {
            pass.soft.waiting.remove(&service.id);
        }
    }
}
