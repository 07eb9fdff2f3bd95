//! At most one container of a slot in the whole cluster, for services that declare a lease.
//!
//! A node runs such a container only while managers confirm the node, and for the time of the lease
//! after it last asked; they confirm no node that is recorded as down. So the slot is free that
//! long after its node went down, by a clock of managers that may be faster than the node's.
//! Nothing is stored for it but what the state has anyway.

use std::time::Duration;

use model::{
    id::TaskId,
    message,
    node::NodeState,
    service::{
        Mode, Service, Slot, TaskTemplate,
        task::{Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::{reconcile::slot::is_on_lost_node, slots, words::node_name};

/// What the node's watchdog may be late.
const MARGIN: Duration = Duration::from_secs(1);

/// Why a slot's next container must wait.
pub(crate) struct Held {
    /// Until then; `None`: until something changes.
    pub(crate) until: Option<ClusterTime>,
    pub(crate) why: Message,
}

/// How long after its node went down a container may run at most. A cluster's time goes up to a
/// tenth too fast, and clocks differ.
fn bound(lease: Duration) -> Duration {
    lease * 5 / 4 + MARGIN
}

/// Who may still have a container of the slot, besides task `own`. `began`: when the leader did;
/// its clock may have leapt before.
pub(crate) fn held(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    (slot, own): (Slot, Option<TaskId>),
    (began, now): (ClusterTime, ClusterTime),
) -> Option<Held> {
    let has_lease = template.container.lease.is_some();
    // Whoever declares a release without the lease knows of it; a way back may come by itself.
    if !(has_lease || slots::goes_back(service)) || planted::is(Bug::LeaseNotAwaited) {
        return None;
    }
    let counts = |task: &&Task| Some(task.id) != own && (has_lease || has_one(service, task));
    let others = store.tasks_of_slot(service.id, slot).filter(counts);
    // The only replica may have another number than before a scale to 0.
    let is_only = service.spec.mode == Mode::Replicated(1) && slot != Slot::HOOK;
    let former = is_only.then(|| store.replicas_of_service(service.id)).into_iter().flatten();
    // One that this slot's replica has outlasted ran beside it, and is no predecessor.
    let is_outlasted = |task: &Task| {
        let mut ran = store.tasks_of_slot(service.id, slot).filter(|it| it.node.is_some());
        ran.any(|it| has_one(service, it) && (it.is_active() || it.generation > task.generation))
    };
    let former = former.filter(|task| task.slot != slot && !task.is_active() && has_one(service, task));
    let former = former.filter(|task| !is_outlasted(task));
    let held = others.chain(former).filter_map(|task| by(store, service, task, began));
    let lasting = held.filter(|held| held.until.is_none_or(|until| until > now));
    // The one that lasts longest: without an end, or with the last.
    lasting.max_by_key(|held| (held.until.is_none(), held.until))
}

/// Why no container with a lease can start in a slot until a person acts.
pub(crate) fn held_without_end(store: &Store, service: &Service, slot: Slot) -> Option<Message> {
    let lost = store.tasks_of_slot(service.id, slot).filter(|task| is_on_lost_node(store, task));
    let mut held = lost.filter_map(|task| by(store, service, task, ClusterTime(0)));
    held.find(|held| held.until.is_none()).map(|held| held.why)
}

/// Whether its container runs by a lease.
pub(crate) fn has_one(service: &Service, task: &Task) -> bool {
    service.template_of(task.template).is_some_and(|template| template.container.lease.is_some())
}

/// Until when a task that was lost may still have its container.
pub(crate) fn lost_until(store: &Store, task: &Task) -> Option<ClusterTime> {
    let service = store.service(task.service).filter(|_| task.observed.state == TaskState::Lost)?;
    ends(store, service, task, ClusterTime(0))
}

/// When the container of a task whose node is lost has surely ended by its lease.
pub(crate) fn ends(store: &Store, service: &Service, task: &Task, began: ClusterTime) -> Option<ClusterTime> {
    by(store, service, task, began)?.until
}

fn by(store: &Store, service: &Service, task: &Task, began: ClusterTime) -> Option<Held> {
    let lease = service.template_of(task.template).and_then(|template| template.container.lease);
    let name = node_name(store, task.node?);
    let is_lost = task.observed.state == TaskState::Lost;
    if !is_lost && !task.may_have_container() {
        return None;
    }
    let down = store.node(task.node?).filter(|node| node.state == NodeState::Down);
    let since = match (is_lost, down) {
        (true, _) => task.since,
        (false, Some(node)) => node.since,
        (false, None) => {
            let why = message!(WaitsForContainerEnd { node: name });
            return Some(Held { until: None, why });
        }
    };
    let Some(lease) = lease else {
        // An administrator who removes a node says that nothing runs there.
        let why = message!(ContainerWithoutLease { node: name });
        return (!is_lost).then_some(Held { until: None, why });
    };
    let until = since.max(began) + bound(lease);
    let why = message!(WaitsForLease { node: name, seconds: bound(lease).as_secs() });
    Some(Held { until: Some(until), why })
}
