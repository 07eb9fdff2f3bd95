//! Keeps a service's only replica on the node that has its directories and anonymous volumes, and
//! hands a slot's anonymous volumes from one task to the next.
//!
//! The record of that data is the slot's [last run](last_run), which is therefore never reaped. A
//! removed service leaves a [`FormerHome`] in its place. Named volumes are in [`home`](crate::home).

use model::{
    command::Decision,
    id::NodeId,
    message,
    node::NodeState,
    policy::places::clean,
    service::{
        Mode, Service, ServiceSpec, Slot, TaskTemplate,
        container::{Mount, MountSource},
        storage::{FormerHome, LocalData, PreviousRun, SlotData, Storage},
        task::Task,
    },
    stack::NAMESPACE,
    status::Message,
};
use planted::Bug;
use store::Store;

use crate::{
    reconcile::slot::{is_on_lost_node, is_surplus},
    words::node_name,
};

/// The node that a single replica must run on, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) node: NodeId,
    pub(crate) data: LocalData,
    service: String,
}

impl Pin {
    /// Why the replica does not start elsewhere, with the setting that frees the replica.
    pub(crate) fn waits(&self, store: &Store) -> Message {
        let Self { node, data, service } = self;
        let cause = match store.node(*node) {
            Some(_) => message!(WaitsForLocalData { node: node_name(store, *node), data }),
            None => message!(LocalDataNodeRemoved { data, node }),
        };
        cause.and(message!(StartWithoutData).because(how_to_unpin(service)))
    }
}

/// The command, and the Compose key, that let a replica leave its local data behind.
pub(crate) fn how_to_unpin(service: &str) -> Message {
    message!(MakeMovable { service })
}

/// The line of `orchctl why` about a pinned replica whose node is ready.
pub(crate) fn describe(store: &Store, service: &Service) -> Option<Message> {
    let pin = pin(store, service, &service.spec.template, first_slot(store, service))?;
    let node = store.node(pin.node).filter(|node| node.state == NodeState::Ready)?;
    Some(message!(PinnedByData { node: node.facts.hostname, data: pin.data }))
}

/// The task that has the slot's newest data.
pub(crate) fn last_run<'s>(store: &'s Store, service: &Service, slot: Slot) -> Option<&'s Task> {
    let tasks = store.tasks_of_slot(service.id, slot).filter(|task| task.node.is_some() && task.has_run());
    tasks.max_by_key(|task| (task.is_active(), task.created, task.id))
}

/// The newest task of a slot that has had a container. A later task that its node has rejected has
/// the slot's storage, but says nothing about the paths at which the data was written.
fn last_container<'s>(store: &'s Store, service: &Service, slot: Slot) -> Option<&'s Task> {
    let tasks = store.tasks_of_slot(service.id, slot).filter(|task| task.has_had_container());
    tasks.max_by_key(|task| (task.is_active(), task.created, task.id))
}

/// The newest task of a slot that has mounted a writable directory, unless that was on a network.
fn last_run_with_directory<'s>(store: &'s Store, service: &Service, slot: Slot) -> Option<&'s Task> {
    let container = |task: &Task| service.template_of(task.template).map(|template| &template.container);
    let mounts_one = |task: &&Task| {
        container(task).is_some_and(|own| own.mounts.iter().any(|mount| mount.writable_path().is_some()))
    };
    let tasks = store.tasks_of_slot(service.id, slot).filter(|task| task.node.is_some() && task.has_run());
    let last = tasks.filter(mounts_one).max_by_key(|task| (task.is_active(), task.created, task.id))?;
    container(last)?.local_directories(last.storage()).next().map(|_| last)
}

/// The slot of the service's first replica; at zero replicas, the slot that would be filled next.
pub(crate) fn first_slot(store: &Store, service: &Service) -> Slot {
    Slot::Replica(service.slots().next().or_else(|| lowest_with_data(store, service)).unwrap_or(1))
}

/// The pin of a slot, or of the hook, whose next container is made from `template`.
pub(crate) fn pin(store: &Store, service: &Service, template: &TaskTemplate, slot: Slot) -> Option<Pin> {
    if service.job.is_some() && !service.spec.movable && matches!(slot, Slot::Replica(_)) {
        return shared_directory(store, service, template);
    }
    if !service.spec.is_pinned_by_data() || planted::is(Bug::LocalDataIgnored) {
        return None;
    }
    let slot = if slot == Slot::HOOK { first_slot(store, service) } else { slot };
    // A node that has fallen silent may have started its first container since.
    let is_unreported = |task: &&Task| task.may_have_container() && is_on_lost_node(store, task);
    let last =
        last_run(store, service, slot).or_else(|| store.tasks_of_slot(service.id, slot).find(is_unreported));
    let (node, data) = match last {
        Some(task) => match task.local_data(service, &template.container) {
            Some(data) => (task.node?, data),
            // A release has dropped the mount, and this one brings it back.
            None => {
                let earlier = last_run_with_directory(store, service, slot)?;
                let data = earlier.local_data(service, &template.container);
                (earlier.node?, data.filter(|data| matches!(data, LocalData::Directory(_)))?)
            }
        },
        None => match former_directory(store, service, template) {
            Some(found) => found,
            None => return shared_directory(store, service, template),
        },
    };
    Some(Pin { node, data, service: service.spec.name.clone() })
}

/// The directory that a removed service has left for a new one, with its node.
fn former_directory(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
) -> Option<(NodeId, LocalData)> {
    store.cluster()?.former_homes_of(&service.spec).find_map(|former| {
        // Constraints that exclude the node say that the new service is meant for another one.
        let is_meant = store.node(former.node).is_none_or(|node| template.placement.admits(node));
        let directory = former.directories.iter().find(|path| template.container.uses_directory(path));
        Some((former.node, LocalData::Directory(directory.filter(|_| is_meant)?.clone())))
    })
}

/// The stack of a service whose template mounts a directory of its node.
pub(crate) fn stack_with_directory<'s>(service: &'s Service, template: &TaskTemplate) -> Option<&'s String> {
    let is_directory = |it: &Mount| matches!(it.source, MountSource::Bind(_)) || it.writable_path().is_some();
    service.spec.labels.get(NAMESPACE).filter(|_| template.container.mounts.iter().any(is_directory))
}

/// Whether a service starts where `other` has a directory that both mount: in Compose they have the
/// same files. A replica also follows a job, which may have prepared those files.
pub(crate) fn follows(service: &Service, other: &Service) -> bool {
    let stack = service.spec.labels.get(NAMESPACE);
    let is_first_job = other.job.is_some() && service.job.is_none() && other.spec.mode != Mode::Global;
    (other.id != service.id && stack.is_some() && other.spec.labels.get(NAMESPACE) == stack)
        && (other.spec.is_pinned_by_data() || is_first_job)
}

/// The pin to a directory that `template` shares with a service that it [`follows`].
fn shared_directory(store: &Store, service: &Service, template: &TaskTemplate) -> Option<Pin> {
    stack_with_directory(service, template)?;
    let found = store.services().filter(|other| follows(service, other)).filter_map(|other| {
        let placed = store.replicas_of_service(other.id).filter(|it| it.has_run() || it.is_active());
        let task = placed.filter(|it| it.node.is_some()).max_by_key(|it| (it.has_run(), it.created))?;
        let node = store.node(task.node?).filter(|node| template.placement.admits(node))?;
        let mut directories = other.template_of(task.template)?.container.local_directories(task.storage());
        let directory = directories.find(|path| template.container.uses_directory(path))?;
        Some((other.job.is_some(), node.id, directory, &other.spec.name))
    });
    let (_, node, directory, owner) = found.min()?;
    // A job cannot be updated; it is freed together with the replica that it follows.
    let service = if service.job.is_some() { owner } else { &service.spec.name };
    Some(Pin { node, data: LocalData::Directory(directory.to_owned()), service: service.clone() })
}

/// The node that has the anonymous volumes of a slot. A replica that is not pinned prefers it.
pub(crate) fn preferred_node(store: &Store, service: &Service, slot: Slot) -> Option<NodeId> {
    let last = last_run(store, service, slot).filter(|task| !task.storage().volumes.is_empty())?;
    last.node.filter(|_| !last.moves)
}

/// Whether a slot's last run records data that a later replica of the slot has to find.
pub(crate) fn has_data(store: &Store, service: &Service, slot: Slot) -> bool {
    let records_data = |task: &Task| {
        let own = service.template_of(task.template);
        !task.storage().is_empty()
            || own.is_some_and(|own| task.local_data(service, &own.container).is_some())
    };
    service.job.is_none() && slot != Slot::HOOK && last_run(store, service, slot).is_some_and(records_data)
}

/// Whether this task is the record of its slot's data.
pub(crate) fn is_record(store: &Store, service: &Service, task: &Task) -> bool {
    let is_it = |last: Option<&Task>| last.is_some_and(|last| last.id == task.id);
    let is_pinned = service.spec.is_pinned_by_data() && task.slot == first_slot(store, service);
    (is_it(last_run(store, service, task.slot)) && has_data(store, service, task.slot))
        || (is_pinned && is_it(last_run_with_directory(store, service, task.slot)))
        || (is_pinned
            && task.template != service.template
            && is_it(last_container(store, service, task.slot)))
}

/// Whether a surplus slot lies below the only replica's slot, and that one has data. Such a slot is
/// forgotten, so that the [lowest slot with data](lowest_with_data) is the replica's.
pub(crate) fn is_superseded(store: &Store, service: &Service, slot: Slot) -> bool {
    let only = || first_slot(store, service);
    service.spec.mode == Mode::Replicated(1) && slot < only() && has_data(store, service, only())
}

/// The slot to fill in place of an unused first one. Scaling to zero forgets which slot the only
/// replica had.
pub(crate) fn slot_to_resume(store: &Store, service: &Service) -> Option<u32> {
    let own = Slot::Replica(service.slots().next().filter(|_| service.spec.is_single_replica())?);
    let is_unused = !store.tasks_of_slot(service.id, own).any(|task| task.is_active() || task.has_run());
    is_unused.then(|| lowest_with_data(store, service))?
}

fn lowest_with_data(store: &Store, service: &Service) -> Option<u32> {
    let surplus = store.used_slots(service.id).filter(|slot| is_surplus(service, *slot));
    let with_data = surplus.filter(|slot| has_data(store, service, *slot));
    with_data.filter_map(|slot| if let Slot::Replica(number) = slot { Some(number) } else { None }).min()
}

/// Why `new` cannot replace a service's spec: the replica would start without its local data.
/// `volume_node`: where the named volumes of `new` are.
pub(crate) fn abandoned_by(
    store: &Store,
    service: &Service,
    new: &ServiceSpec,
    volume_node: impl FnOnce(Slot) -> Option<NodeId>,
) -> Option<Message> {
    if !service.spec.is_pinned_by_data() || !new.is_pinned_by_data() {
        return None;
    }
    let (name, slot) = (&service.spec.name, first_slot(store, service));
    let refusal = |data: &LocalData, node: NodeId, fault: Message| {
        message!(LocalDataAbandoned { service: name, data, node: node_name(store, node), cause: fault })
    };
    if let Some(last) = last_run(store, service, slot) {
        let is_data = |mount: &&Mount| {
            !mount.cache && !matches!(mount.source, MountSource::Anonymous | MountSource::Tmpfs(_))
        };
        let mut targets = last.storage().volumes_of(&service.spec.template.container).map(|(path, _)| path);
        if let Some(target) = targets.find(|it| new.template.container.mount_at(it).filter(is_data).is_some())
        {
            let data = LocalData::AnonymousVolume(target.clone());
            return Some(refusal(&data, last.node?, message!(MountHidesData)));
        }
    }
    let Pin { node, data, .. } = pin(store, service, &new.template, slot)?;
    let home = store.node(node)?;
    // A node that has lost a label does not block other changes.
    let mut added = new.template.placement.constraints.iter();
    let known = &service.spec.template.placement.constraints;
    if let Some(broken) = added.find(|constraint| !known.contains(constraint) && !constraint.admits(home)) {
        return Some(refusal(&data, node, message!(ConstraintExcludesData { constraint: broken })));
    }
    let has_new_volume =
        new.template.container.volumes().any(|it| !service.spec.template.container.has_volume(it));
    let elsewhere = volume_node(slot).filter(|other| has_new_volume && *other != node)?;
    Some(refusal(&data, node, message!(NewVolumeElsewhere { node: node_name(store, elsewhere) })))
}

/// Why a service cannot follow a named volume to another node.
pub fn prevents_move(store: &Store, service: &Service) -> Option<Message> {
    let Pin { node, data, service } = pin(store, service, &service.spec.template, first_slot(store, service))
        .filter(|_| service.job.is_none())?;
    store.node(node).filter(|node| node.state == NodeState::Ready).map(|node| {
        message!(LocalDataPreventsMove {
            service,
            data,
            node: node.facts.hostname,
            advice: how_to_unpin(&service)
        })
    })
}

/// Records where a removed service leaves its directories, or forgets an earlier record of its name.
pub(crate) fn remember(store: &Store, service: &Service) -> Option<Decision> {
    let last = last_run(store, service, first_slot(store, service)).filter(|_| service.job.is_none())?;
    let own = &service.template_of(last.template)?.container;
    let directories: Vec<String> = own.local_directories(last.storage()).map(str::to_owned).collect();
    let is_pinned = service.spec.is_pinned_by_data() && !directories.is_empty();
    let home =
        is_pinned.then_some(FormerHome { service: service.spec.name.clone(), node: last.node?, directories });
    // A manager of an earlier release could not read the entry.
    let mut versions = store.members().filter(|member| !member.is_unheard()).map(|member| &member.version);
    let is_one_version = versions.next().is_none_or(|first| versions.all(|version| version == first));
    let is_new = store.cluster()?.former_home(&service.spec.name) != home.as_ref();
    (is_new && is_one_version).then_some(Decision::SetFormerHome { service: service.id, home })
}

/// The storage that a task takes over from the last run of `slot`.
pub(crate) fn inherited(store: &Store, service: &Service, task: &Task, slot: Slot) -> SlotData {
    let last = Some(task).filter(|task| task.has_run()).or_else(|| last_run(store, service, slot));
    let storage = last.and_then(|last| {
        let (old, new) = (service.template_of(last.template)?, service.template_of(task.template)?);
        let was_on_network = |mount: &&Mount| {
            let mut targets = last.storage().network.iter();
            targets.any(|target| old.container.mount_at(target).is_some_and(|old| old.source == mount.source))
        };
        let network =
            new.container.mounts.iter().filter(was_on_network).map(|it| clean(&it.target)).collect();
        let is_here = last.node == task.node && !planted::is(Bug::VolumesNotInherited);
        let volumes = if is_here { last.storage().volumes.clone() } else { Default::default() };
        Some(Storage { volumes, network })
    });
    let storage = storage.unwrap_or_default();
    let is_required = service.spec.protects_local_data() && !storage.is_empty();
    let written = last.filter(|_| service.spec.protects_local_data()).and_then(|last| {
        Some(last).filter(|last| last.has_had_container()).or_else(|| last_container(store, service, slot))
    });
    let released = written.filter(|last| last.template != task.template);
    let previous = released.and_then(|last| previous_run(service, last));
    SlotData { storage, is_required, previous, ..SlotData::default() }
}

fn previous_run(service: &Service, last: &Task) -> Option<Box<PreviousRun>> {
    let mounts = &service.template_of(last.template)?.container.mounts;
    let mounts: Vec<Mount> = mounts.iter().filter(|mount| mount.holds_data()).cloned().collect();
    let has_data = !mounts.is_empty() || !last.storage().volumes.is_empty();
    has_data.then(|| Box::new(PreviousRun { image: last.observed.image.to_string(), mounts }))
}
