//! What is left alone while a volume's data is changed as a whole: by a replica that reads a dump
//! (`volume restore --hook`, or a failover), or by a migration.

use model::{
    service::{
        RolloutState, Service, Slot,
        container::ContainerSpec,
        task::{Task, TaskState},
    },
    time::ClusterTime,
    volume::{MoveStep, VolumeMove, VolumeSpec},
};
use store::Store;

use crate::reconcile::slot::is_on_lost_node;

/// A volume among those that `is_meant` into which a dump is being read, and since when.
fn find(store: &Store, is_meant: impl Fn(&str) -> bool) -> Option<(&str, ClusterTime)> {
    store.cluster()?.volumes.iter().find_map(|volume| {
        let by_hand = volume.spec.load.filter(|load| !load.is_cut).map(|load| load.since);
        let since = by_hand.or_else(|| filled_since(store, &volume.spec))?;
        is_meant(&volume.spec.name).then_some((&*volume.spec.name, since))
    })
}

/// The failover of a volume, while that is to be filled from a dump.
fn filling(volume: &VolumeSpec) -> Option<&VolumeMove> {
    volume.moving.as_deref().filter(|moving| moving.step == MoveStep::Fill)
}

/// Since when the replica runs that reads the dump of a failover. One of a release that is still
/// judged does not count: it may never take the dump, and only the way back brings one that does.
fn filled_since(store: &Store, volume: &VolumeSpec) -> Option<ClusterTime> {
    let moving = filling(volume)?;
    let service = store.service(moving.failover.as_ref()?.service)?;
    let judged = service.rollout.as_ref().filter(|_| service.is_rolling());
    let unproven = judged.filter(|it| it.state != RolloutState::RollingBack).map(|it| it.target);
    let reads = |task: &&Task| {
        let runs = task.is_active() && task.observed.state == TaskState::Running;
        runs && task.node == Some(moving.to) && Some(task.template) != unproven
    };
    Some(store.replicas_of_service(service.id).find(reads)?.since)
}

/// The volume into which a replica of a service reads a dump, and since when.
pub(crate) fn by<'s>(store: &'s Store, service: &Service) -> Option<(&'s str, ClusterTime)> {
    find(store, |volume| service.spec.template.container.writes_volume(volume))
}

/// The same of a service that another one needs. A primary's secondary goes on: the commits of the
/// dump may wait for it.
pub(crate) fn by_needed<'s>(
    store: &'s Store,
    service: &Service,
    needed: &Service,
) -> Option<(&'s str, ClusterTime)> {
    let is_peer = service.spec.failover.as_ref().is_some_and(|failover| failover.peer == needed.spec.name);
    by(store, needed).filter(|_| needed.job.is_none() && !is_peer)
}

/// The same of a service or of one that it needs: its release waits for that.
pub(crate) fn awaited<'s>(store: &'s Store, service: &Service) -> Option<(&'s str, ClusterTime)> {
    let mut needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name));
    by(store, service).or_else(|| needed.find_map(|needed| by_needed(store, service, needed)))
}

/// A volume whose files are being restored or that a failover fills, and that a service or one
/// which it needs writes to.
pub(crate) fn replaced_under<'s>(store: &'s Store, service: &Service) -> Option<&'s str> {
    let needed = || service.spec.needs.iter().filter_map(|name| store.service_by_name(name));
    let is_written =
        |name| needed().chain([service]).any(|it| it.spec.template.container.writes_volume(name));
    let mut volumes = store.cluster()?.volumes.iter().map(|volume| &volume.spec);
    Some(&volumes.find(|it| (it.restoring || filling(it).is_some()) && is_written(&it.name))?.name)
}

/// A volume that a container would find half filled, or lose when its files are replaced.
pub(crate) fn under<'s>(store: &'s Store, container: &ContainerSpec) -> Option<&'s str> {
    let mut volumes = store.cluster()?.volumes.iter().map(|volume| &volume.spec);
    let is_partial = |it: &VolumeSpec| it.is_being_restored() || filling(it).is_some();
    Some(&volumes.find(|it| is_partial(it) && container.has_volume(&it.name))?.name)
}

/// The service whose migration may be changing a volume now: it mounts it, or needs a service that
/// writes to it. Linear in the services.
pub fn migrates<'s>(store: &'s Store, volume: &str) -> Option<&'s Service> {
    let writes = |service: &Service| service.spec.template.container.writes_volume(volume);
    store.services().find(|service| {
        let is_migration = |task: &Task| {
            (task.may_have_container() && !is_on_lost_node(store, task))
                && service.hook_of(task.template).is_some_and(|hook| hook.migration)
        };
        let mut needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name));
        store.tasks_of_slot(service.id, Slot::HOOK).any(is_migration)
            && (writes(service) || needed.any(writes))
    })
}

/// Until when a hook's task is left to finish: half a migration is a database that no release fits.
/// One that runs on through a pause has its whole time again.
pub(crate) fn migrates_until(service: &Service, task: &Task) -> Option<ClusterTime> {
    let hook = service.hook_of(task.template).filter(|hook| hook.migration)?;
    let own = service.rollout.as_ref().filter(|it| it.target == task.template && task.is_active());
    Some(task.created.max(own.and_then(|it| it.resumed).unwrap_or_default()) + hook.timeout)
}

/// When the time of a migration that has a node and has not ended is over.
pub(crate) fn migration_ends_by(store: &Store, service: &Service) -> Option<ClusterTime> {
    let runs = |task: &&Task| task.is_active() && task.node.is_some() && !is_on_lost_node(store, task);
    store
        .tasks_of_slot(service.id, Slot::HOOK)
        .filter(runs)
        .filter_map(|task| migrates_until(service, task))
        .max()
}
