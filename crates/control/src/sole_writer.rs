//! Keeps a second writer away from data at run time, where the spec alone cannot be refused.
//!
//! - A single replica on shared storage is not replaced while its node is down, because its
//!   container may still write. A [lease](crate::lease) bounds that time instead. The removal of
//!   such a service waits too, so that no new service of its name starts beside that container.
//! - A pre-deploy hook that writes to a replica's data runs alone: the replica stops once the
//!   hook's container exists, and its slot stays empty until the hook's result is recorded.
//! - Jobs that write to one volume take turns.

use model::policy::places::clean;
use model::{
    id::NodeId,
    message,
    node::NodeState,
    service::{
        Rollout, Service, Slot, TaskTemplate,
        container::{ContainerSpec, Mount, MountSource},
        storage::{SlotData, Storage},
        task::{Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::reconcile::slot::node_of;
use crate::room;
use crate::{
    lease,
    lease::Held,
    reconcile::slot::is_on_lost_node,
    volumes::{local_data, writers::share_a_node},
    words::node_name,
};

/// What the agent of a task needs to know about the data of the task's slot.
pub fn slot_data(store: &Store, service: &Service, task: &Task) -> SlotData {
    SlotData { new_directories: service.spec.new_directories.clone(), ..data_of_slot(store, service, task) }
}

fn data_of_slot(store: &Store, service: &Service, task: &Task) -> SlotData {
    if service.job.is_some() {
        return SlotData::default();
    }
    if task.slot == Slot::HOOK {
        let is_exclusive = is_exclusive_hook(store, service, task);
        let replica = local_data::first_slot(store, service);
        let data = is_exclusive.then(|| local_data::inherited(store, service, task, replica));
        let watched =
            data.as_ref().map(|data| watched_paths(service, task, &data.storage)).unwrap_or_default();
        return SlotData { is_exclusive, watched, ..data.unwrap_or_default() };
    }
    let has_predecessor = store.tasks_of_slot(service.id, task.slot).any(|it| it.created < task.created);
    let overlaps = has_predecessor && store.starts_first(service);
    let inherited = local_data::inherited(store, service, task, task.slot);
    SlotData { overlaps, watched: watched_paths(service, task, &inherited.storage), ..inherited }
}

/// Where a new replica, or its hook, has data that only it writes to, while its release may be rolled back by default.
fn watched_paths(service: &Service, task: &Task, storage: &Storage) -> Vec<String> {
    let is_on_trial = |rollout: &Rollout| rollout.is_unfinished() && rollout.target == task.template;
    if !service.spec.update.failure_action.is_auto() || !service.rollout.as_ref().is_some_and(is_on_trial) {
        return Vec::new();
    }
    let (container, is_only_copy) = (&service.spec.template.container, service.spec.protects_local_data());
    let is_own = |mount: &&Mount| {
        mount.exclusive_volume().is_some() || (is_only_copy && mount.holds_data() && !mount.shared)
    };
    let anonymous = storage.volumes_of(container).filter(|_| is_only_copy).map(|(target, _)| target.clone());
    container.mounts.iter().filter(is_own).map(|mount| clean(&mount.target)).chain(anonymous).collect()
}

/// Why the next container of a slot must wait for another writer. `began`: when this leader began.
pub(crate) fn held(
    store: &Store,
    service: &Service,
    slot: Slot,
    (began, now): (ClusterTime, ClusterTime),
) -> Option<Held> {
    if service.job.is_some() {
        return None;
    }
    let lost = lost_writer(store, service, (began, now));
    lost.or_else(|| {
        let mut hooks = store.tasks_of_slot(service.id, Slot::HOOK).filter(|_| slot != Slot::HOOK);
        let hook = hooks.find(|hook| holds_data(store, service, hook))?;
        let node = local_data::last_run(store, service, slot).and_then(|task| task.node);
        let why = message!(WaitsForHook);
        (service.spec.is_single_replica() || node == hook.node).then_some(Held { until: None, why })
    })
}

/// A container that may still write to the shared storage of a single replica: its node is down,
/// or it has not stopped yet.
fn lost_writer(store: &Store, service: &Service, (began, now): (ClusterTime, ClusterTime)) -> Option<Held> {
    if !service.spec.is_single_replica() || planted::is(Bug::SharedWriterReplaced) {
        return None;
    }
    let is_leaving =
        |task: &&Task| task.may_have_container() && (!task.is_active() || is_on_lost_node(store, task));
    // A replica has run beside this task already, when the service had several or allowed it.
    let last = local_data::last_run(store, service, local_data::first_slot(store, service));
    let was_accepted = |task: &Task| {
        let is_other_replica = |last: &Task| task.slot != last.slot && task.slot != Slot::HOOK;
        is_on_lost_node(store, task)
            && last.is_some_and(|last| last.created > task.created || is_other_replica(last))
    };
    let leaving = store.tasks_of_service(service.id).filter(is_leaving);
    leaving.filter(|task| !was_accepted(task)).find_map(|task| {
        // Whoever declares start-first accepts two writers.
        let storage = shared_storage(store, service, task).filter(|_| !service.spec.order().start_first)?;
        let node = node_name(store, task.node?);
        if !lease::has_one(service, task) {
            let why = match is_on_lost_node(store, task) {
                true => message!(SharedWriterLost { cause: waits_for(&node, storage) }),
                false => message!(WaitsForWriterStop { node, storage }),
            };
            return Some(Held { until: None, why });
        }
        // The lease of a replica already holds its own slot, but that of a hook does not.
        let until =
            lease::ends(store, service, task, began).filter(|at| task.slot == Slot::HOOK && *at > now)?;
        Some(Held { until: Some(until), why: message!(WaitsForHookLease { node }) })
    })
}

fn waits_for(node: &str, storage: &str) -> Message {
    message!(WaitsForSharedWriter { node, storage })
}

/// Why a removed service keeps a task, and with it its name, although the task's node is down.
pub(crate) fn delays_removal(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    let node = store.node(task.node?).filter(|node| node.state == NodeState::Down)?;
    let is_sole_writer = service.spec.is_single_replica()
        && !service.spec.order().start_first
        && !lease::has_one(service, task)
        && !planted::is(Bug::SharedWriterReplaced);
    let container = &service.template_of(task.template)?.container;
    // Until the task's first report, any of its directories may be on a network file system.
    let unreported = || {
        let mut exclusive = container.mounts.iter().filter(|mount| !mount.shared);
        exclusive.find_map(Mount::writable_path).filter(|_| task.observed.storage.is_none())
    };
    let storage = container.shared_storage(task.storage()).or_else(unreported)?;
    (is_sole_writer && task.may_have_container()).then(|| waits_for(&node.facts.hostname, storage))
}

/// The shared storage that a task writes to. Before the task's first report, its predecessor tells.
fn shared_storage<'s>(store: &'s Store, service: &'s Service, task: &'s Task) -> Option<&'s str> {
    let container = &service.template_of(task.template)?.container;
    let slot = if task.slot == Slot::HOOK { local_data::first_slot(store, service) } else { task.slot };
    container.shared_storage(&local_data::inherited(store, service, task, slot).storage)
}

/// Whether the hook of a release would write to data that allows one writer only.
pub(crate) fn hook_runs_alone(store: &Store, service: &Service, template: &TaskTemplate) -> bool {
    let container = &template.container;
    if container.has_exclusive_volume() {
        return true;
    }
    if !service.spec.is_single_replica() || store.starts_first(service) {
        return false;
    }
    let last = local_data::last_run(store, service, local_data::first_slot(store, service));
    let unknown = Storage::default();
    let storage = last.map_or(&unknown, Task::storage);
    let has_local = container.local_directories(storage).next().is_some()
        || storage.volumes_of(container).next().is_some();
    container.shared_storage(storage).is_some() || (has_local && service.spec.protects_local_data())
}

/// The node of the replica that an exclusive hook has to take turns with, which only an agent can do.
pub(crate) fn hook_node(store: &Store, service: &Service, template: &TaskTemplate) -> Option<NodeId> {
    if !service.spec.is_single_replica() || !hook_runs_alone(store, service, template) {
        return None;
    }
    let replicas = store.replicas_of_service(service.id).filter(|task| task.may_have_container());
    replicas.filter(|task| task.is_active() || !is_on_lost_node(store, task)).find_map(|task| task.node)
}

fn is_exclusive_hook(store: &Store, service: &Service, hook: &Task) -> bool {
    service.template_of(hook.template).is_some_and(|template| hook_runs_alone(store, service, template))
        && !planted::is(Bug::HookBesideReplica)
}

/// Whether an exclusive hook has a node, or has succeeded without its rollout knowing yet.
fn holds_data(store: &Store, service: &Service, hook: &Task) -> bool {
    let awaits_it = |rollout: &Rollout| rollout.awaited_hook().is_some() && rollout.target == hook.template;
    let is_unrecorded =
        hook.observed.state == TaskState::Completed && service.rollout.as_ref().is_some_and(awaits_it);
    let is_placed = hook.may_have_container() && !is_on_lost_node(store, hook);
    (is_placed || is_unrecorded) && is_exclusive_hook(store, service, hook)
}

/// The replicas that must stop so that a hook can start. They serve while the hook's image is pulled.
pub(crate) fn in_way_of<'s>(store: &'s Store, service: &Service, hook: &Task) -> Vec<&'s Task> {
    // A node that was paused since the hook was placed would not start the replica again.
    let is_closed = node_of(store, hook).is_some_and(|node| room::takes_no_successor(store, node));
    if hook.observed.container.is_empty() || is_closed || !holds_data(store, service, hook) {
        return Vec::new();
    }
    let replicas = store.replicas_of_service(service.id);
    replicas.filter(|task| task.node == hook.node && (task.is_active() || task.stands_by())).collect()
}

/// The volumes of a container that allow one writer only.
fn exclusive_volumes(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let is_exclusive = |mount: &&Mount| !mount.read_only && !mount.cache && !mount.shared;
    container.mounts.iter().filter(is_exclusive).filter_map(|mount| match &mount.source {
        MountSource::Volume(name) => Some(name.as_str()),
        MountSource::Remote { name, .. } if mount.is_remote_share() => Some(name.as_str()),
        _ => None,
    })
}

/// Why a job waits for another job that writes to one of its volumes. `is_placed`: whether the
/// current plan has given that job a node.
pub(crate) fn other_job(
    store: &Store,
    job: &Service,
    is_placed: impl Fn(&Service) -> bool,
) -> Option<Message> {
    let container = &job.job.as_ref().map(|_| &job.spec.template)?.container;
    exclusive_volumes(container).find_map(|volume| {
        let is_local = container.volumes().any(|name| name == volume);
        let writes = |other: &&Service| {
            let runs = |task: &Task| task.may_have_container() && (is_local || !is_on_lost_node(store, task));
            (other.id != job.id && other.job.is_some())
                && exclusive_volumes(&other.spec.template.container).any(|name| name == volume)
                && (is_placed(other) || store.tasks_of_service(other.id).any(runs))
                && (!is_local || share_a_node(store, &job.spec, &other.spec))
        };
        let other = store.services().find(writes)?;
        Some(message!(WaitsForJob { job: other.spec.name, volume }))
    })
}
