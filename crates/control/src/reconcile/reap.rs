//! Trims history: ended tasks beyond a few per slot, removed services, tokens that admit nobody any more.

use std::time::Duration;

use model::{
    command::Decision,
    id::TokenId,
    message,
    node::NodeState,
    service::{
        Service,
        task::{Task, TaskState},
    },
    stack::{KEPT_FOR_USERS, NAMESPACE},
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::{
    home, lease,
    pass::{Key, Pass},
    plan::MAX_DECISIONS,
    reconcile::slot::{SlotTasks, is_left_behind, node_of},
    sole_writer,
    volumes::local_data,
};

/// Ended tasks kept per slot: enough to see why a slot moved, bounded under a crash loop.
pub(crate) const MAX_ENDED_PER_SLOT: usize = 5;
/// Clients remove a stack's services one by one, Docker's in the order of their names. The next one
/// is expected for so long.
const NEXT_REMOVAL: Duration = Duration::from_secs(2);

/// Forgets the oldest ended tasks of a slot, but `kept` and the one that tells its home.
pub(crate) fn trim(pass: &mut Pass<'_>, tasks: &SlotTasks<'_>, kept: usize) {
    if planted::is(Bug::HistoryUnbounded) {
        return;
    }
    // What a job has completed says that it is not to be done again.
    let job =
        |task: &Task| pass.store.service(task.service).is_some_and(|service| service.spec.job.is_some());
    let done = |task: &&&Task| task.observed.state == TaskState::Completed && job(task);
    // Nobody else knows that its container may run on.
    let leased = |task: &Task| lease::lost_until(pass.store, task).filter(|until| *until > pass.now);
    let is_over = |task: &&&Task| !done(task) && leased(task).is_none();
    let mut ended: Vec<&Task> = tasks.ended.iter().filter(is_over).copied().collect();
    let next = tasks.ended.iter().find_map(|task| Some((leased(task)?, Key::Slot(task.service, task.slot))));
    next.into_iter().for_each(|(at, key)| pass.wake(at, key));
    let excess = ended.len().saturating_sub(kept);
    if excess > 0 && kept > 0 {
        // A paused release fills the slot with the template of the task that ended last, which may
        // be the oldest. Where only one is kept, that is the newest.
        let last = ended.iter().max_by_key(|task| (task.since, task.created)).filter(|_| kept > 1);
        let last = last.map(|task| task.id);
        // The newest one does not go in its place: the next task inherits from that.
        ended.pop();
        ended.retain(|task| Some(task.id) != last && !home::is_known_by(pass.store, task));
    }
    let room = (MAX_DECISIONS - 8).saturating_sub(pass.decisions.len());
    ended.iter().take(excess.min(room)).for_each(|task| pass.reap(task));
    if let Some(task) = ended.get(room).filter(|_| room < excess) {
        pass.act(task.service, task.slot);
    }
}

/// Stops and forgets the tasks of a removed service, then the service. Returns whether the plan was full before the end.
pub(crate) fn removed_service(pass: &mut Pass<'_>, service: &Service) -> bool {
    pass.decisions.extend(local_data::remember(pass.store, service));
    let (mut tasks, mut kept) = (0, None);
    for task in pass.store.tasks_of_service(service.id) {
        if pass.is_full() {
            return true;
        }
        tasks += 1;
        // One that is lost while its node is still known was given up here, after its lease.
        let is_given_up = task.observed.state == TaskState::Lost && node_of(pass.store, task).is_some();
        let lease_ends = lease::ends(pass.store, service, task, pass.began).filter(|_| !is_given_up);
        if task.desired.has_container() && !task.observed.state.is_terminal() {
            if task.observed.state == TaskState::Running
                && let Some(until) = *kept.get_or_insert_with(|| kept_until(pass.store, service, pass.now))
            {
                pass.wake(until, Key::Service(service.id));
            } else {
                pass.stop(task, message!(ServiceRemoved));
            }
        } else if let Some(until) = lease_ends.filter(|until| *until > pass.now) {
            // Its name stays taken, or a new service of that name would run beside the container.
            pass.wake(until, Key::Service(service.id));
        } else if task.observed.state.is_terminal() {
            pass.reap(task);
        } else if sole_writer::delays_removal(pass.store, service, task).is_some() {
            // The node's return or removal ends the task.
        } else if node_of(pass.store, task).is_none_or(|node| node.state == NodeState::Down) {
            // Nobody answers for it; on its return the node's agent removes what it is not assigned.
            pass.lose(task, message!(RemovedWhileNodeDown));
        } else if is_left_behind(pass.store, task) {
            pass.lose(task, message!(RemovedWhileEngineDown));
        }
    }
    if tasks == 0 {
        pass.decisions.push(Decision::DropService { service: service.id, expected: service.generation });
    }
    pass.soft.forget_service(service.id);
    pass.soft.kept_for_users.extend(kept.flatten().map(|_| service.id));
    false
}

/// Until when a removed service runs on for others of its stack that are removed with it; `None`:
/// it stops now. What a container writes while it stops is to reach its own database, whose name may
/// afterwards mean that of another stack.
fn kept_until(store: &Store, service: &Service, now: ClusterTime) -> Option<ClusterTime> {
    let stack = service.spec.labels.get(NAMESPACE)?;
    let all: Vec<&Service> =
        store.services().filter(|it| it.spec.labels.get(NAMESPACE) == Some(stack)).collect();
    let next = all.iter().filter(|it| it.removing).map(|it| it.updated + NEXT_REMOVAL).max()?;
    let runs = |it: &&&Service| store.tasks_of_service(it.id).any(Task::may_have_container);
    let users = all.iter().filter(|other| may_use(other, service, &all)).filter(runs);
    let last = service.updated + KEPT_FOR_USERS;
    users.map(|user| if user.removing { last } else { next.min(last) }).max().filter(|until| *until > now)
}

/// Whether one service of a `stack` stops before another. It never holds both ways, also through
/// others. Beside what is declared, a volume is taken for a database's: most Compose files leave
/// `depends_on` out, or name only a migration between the two.
fn may_use(one: &Service, other: &Service, stack: &[&Service]) -> bool {
    let needs = |one: &Service, other: &Service| one.spec.needs.contains(&other.spec.name);
    let has_volume = |it: &Service| it.spec.template.container.volume_names().next().is_some();
    let is_last = |it: &Service| has_volume(it) && it.spec.needs.is_empty();
    let is_first = |it: &Service| !has_volume(it) && !stack.iter().any(|user| needs(user, it));
    needs(one, other) || (is_last(other) && !is_last(one)) || (has_volume(other) && is_first(one))
}

/// Forgets a token that is used up or has expired.
pub(crate) fn token(pass: &mut Pass<'_>, id: TokenId) {
    let Some(token) = pass.store.token(id) else { return };
    if token.uses_left == 0 || token.expires <= pass.now {
        pass.decisions.push(Decision::DropToken { id });
    } else {
        pass.wake(token.expires, Key::Token(id));
    }
}
