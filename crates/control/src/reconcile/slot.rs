//! One slot as the store shows it: who fills it, who is on the way out, who was there before.

use model::{
    id::ServiceId,
    node::{Availability, Node, NodeState},
    service::{
        Service, Slot,
        job::OnLost,
        release::ReleaseResult,
        task::{DesiredState, Health, Task, TaskState},
    },
};
use planted::Bug;
use store::Store;

/// The tasks of one slot by their part in it.
pub(crate) struct SlotTasks<'a> {
    /// Wanted and not ended, oldest first; two during a start-first replacement.
    pub(crate) active: Vec<&'a Task>,
    /// Wanted too, and not among the active ones: its node was lost, and the active one is its
    /// replacement; see [`lost`](super::lost).
    pub(crate) replaced: Option<&'a Task>,
    /// Kept for a rollback, beside whoever fills the slot.
    pub(crate) standby: Vec<&'a Task>,
    /// On its way out on a node that can be heard: its container may still run.
    pub(crate) stopping: Option<&'a Task>,
    /// Ended ones, oldest first; but `newest` is the last.
    pub(crate) ended: Vec<&'a Task>,
    /// The last one created, whatever became of it; or the [survivor](Self::survivor).
    pub(crate) newest: Option<&'a Task>,
}

impl<'a> SlotTasks<'a> {
    pub(crate) fn read(store: &'a Store, service: ServiceId, slot: Slot) -> Self {
        let (active, standby, ended) = Default::default();
        let mut tasks = Self { active, replaced: None, standby, stopping: None, ended, newest: None };
        for task in store.tasks_of_slot(service, slot) {
            if tasks.newest.is_none_or(|newest| age(newest) < age(task)) {
                tasks.newest = Some(task);
            }
            if task.is_active() {
                tasks.active.push(task);
            } else if task.stands_by() {
                tasks.standby.push(task);
            } else if task.observed.state.is_terminal() {
                tasks.ended.push(task);
            } else if !is_on_lost_node(store, task) && !is_left_behind(store, task) {
                tasks.stopping = Some(task);
            }
        }
        tasks.active.sort_unstable_by_key(|task| age(task));
        tasks.ended.sort_unstable_by_key(|task| age(task));
        if let Some(last) = tasks.survivor(store) {
            tasks.newest = Some(last);
            tasks.ended.sort_by_key(|task| task.id == last.id);
        }
        tasks
    }

    /// The replica that has outlived successors which were given up, where they would be taken for
    /// the slot's state: it has ended for good, or the newest one has in a release that is past.
    fn survivor(&self, store: &'a Store) -> Option<&'a Task> {
        // One that has completed was not given up, and must not run again.
        let is_over =
            |it: &&Task| it.observed.state.is_terminal() && it.observed.state != TaskState::Completed;
        let newest = self.newest.filter(|it| is_over(it) && self.active.is_empty())?;
        let service = store.service(newest.service).filter(|service| service.job.is_none())?;
        let last = self.stopping.or_else(|| self.ended.iter().copied().max_by_key(|task| task.since))?;
        let is_given_up = newest.template != service.template
            && service.release(newest.template).is_none_or(|it| it.result != ReleaseResult::Done);
        let hides_it = is_given_up && has_ended_for_good(newest) && last.node.is_some();
        (has_ended_for_good(last) || hides_it).then_some(last)
    }

    /// The task that ended for good and keeps the slot: its policy is exhausted or it completed.
    pub(crate) fn occupant(&self) -> Option<&'a Task> {
        self.newest.filter(|task| self.active.is_empty() && has_ended_for_good(task))
    }
}

/// Whether a task has ended by itself, and its policy does not restart it.
pub(crate) fn has_ended_for_good(task: &Task) -> bool {
    task.desired == DesiredState::Running
        && matches!(task.observed.state, TaskState::Completed | TaskState::Failed)
}

/// Orders a slot's tasks; the id decides between tasks of one log entry.
fn age(task: &Task) -> impl Ord + use<> {
    (task.created, task.id)
}

/// Where a task is.
pub(crate) fn node_of<'a>(store: &'a Store, task: &Task) -> Option<&'a Node> {
    task.node.and_then(|node| store.node(node))
}

/// Whether the task's node cannot be heard; false for a task without a node.
pub(crate) fn is_on_lost_node(store: &Store, task: &Task) -> bool {
    task.node.is_some() && node_of(store, task).is_none_or(|node| node.state == NodeState::Down)
}

/// Whether the engine of its node is lost, or does not answer during a drain. Where two containers
/// may live side by side, the next one does not wait for an end that nobody can bring about.
pub(crate) fn is_left_behind(store: &Store, task: &Task) -> bool {
    let is_given_up = |node: &Node| {
        node.facts.engine_lost || (node.spec.availability == Availability::Drain && !node.facts.engine_ok)
    };
    node_of(store, task).is_some_and(is_given_up)
        && store
            .service(task.service)
            .is_some_and(|service| store.starts_first(service) || may_begin_elsewhere(service, task))
}

/// Whether a job's task has had no container, as far as its node has said, and another node can do
/// its work. Not where the job must run once: the engine may be back before the node hears of a
/// stop.
pub(crate) fn may_begin_elsewhere(service: &Service, task: &Task) -> bool {
    let observed = &task.observed;
    service.spec.job.as_ref().is_some_and(|job| job.on_lost != OnLost::Fail)
        && matches!(task.slot, Slot::Replica(_))
        && matches!(observed.state, TaskState::Assigned | TaskState::Preparing)
        && (observed.container.is_empty() && observed.attempts.is_empty())
}

/// Whether the engine of the task's node answers, as far as the node last said.
pub(crate) fn has_engine(store: &Store, task: &Task) -> bool {
    node_of(store, task).is_some_and(|node| node.facts.engine_ok)
}

/// Whether the task is known to be fit for work: what a lost node last said does not count.
pub(crate) fn is_healthy(store: &Store, task: &Task) -> bool {
    let known = task.observed.is_healthy() && !is_on_lost_node(store, task);
    known || planted::is(Bug::UnknownIsHealthy)
}

/// Whether repeated work waits out its delay.
pub(crate) fn is_between_runs(service: &Service, task: &Task) -> bool {
    task.observed.state == TaskState::Restarting && task.is_repeated(service)
}

/// Whether a task is starting again after its engine or machine went down, which says nothing
/// against its release.
pub(crate) fn is_coming_back(task: &Task) -> bool {
    let observed = &task.observed;
    observed.exit.as_ref().is_some_and(|exit| exit.is_from_outside())
        && matches!(observed.health, Health::None | Health::Starting)
        && !matches!(observed.state, TaskState::CrashLoop)
        && task.is_active()
}

/// Whether a task waits because no node takes it.
pub(crate) fn fits_nowhere(task: &Task) -> bool {
    task.node.is_none() && task.pending.as_ref().is_some_and(|reason| !reason.filters.is_empty())
}

/// Whether a replica's slot is none of its service's any more.
pub(crate) fn is_surplus(service: &Service, slot: Slot) -> bool {
    matches!(slot, Slot::Replica(number) if slot != Slot::HOOK && service.rank(number).is_none())
}
