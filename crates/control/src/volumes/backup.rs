//! When a volume's data is to be backed up, and when nobody should rely any more on what there is.

use std::time::Duration;

use model::{
    id::NodeId,
    message,
    node::{Node, NodeClass, NodeState, freeze::Window},
    request::Waiting,
    service::{FailoverTo, Service, task::TaskState},
    status::SubjectKind,
    time::ClusterTime,
    volume::{Volume, copy_of},
};
use store::Store;

use crate::jobs::schedule::Schedule;

/// For how long the loss of a volume is told. It may have been meant.
const LOSS_IS_TOLD: Duration = Duration::from_secs(24 * 3600);
/// After a freeze, the backups that it has put off run one after the other.
const CATCHES_UP: Duration = Duration::from_secs(3600);

/// The first two times at which a volume should be backed up, after its last good backup or its declaration.
fn times(volume: &Volume) -> Option<(ClusterTime, ClusterTime)> {
    let plan = volume.spec.scheduled()?;
    let schedule = Schedule::parse(&plan.schedule, &plan.zone).ok()?;
    let first = schedule.next(since(volume))?;
    Some((first, schedule.next(first)?))
}

fn since(volume: &Volume) -> ClusterTime {
    volume.spec.backed_up.unwrap_or(volume.set)
}

/// Whether a volume should have been backed up by now. Times that nobody could use, because its node was away, are made up for once.
pub fn backup_is_due(volume: &Volume, now: ClusterTime) -> bool {
    times(volume).is_some_and(|(first, _)| first <= now)
}

fn has_missed_two(volume: &Volume, now: ClusterTime) -> bool {
    times(volume).is_some_and(|(_, second)| second <= now)
}

/// Whether it has missed two of its times in a row, and not only for a freeze that is open or has
/// just ended.
pub fn backup_is_late(store: &Store, volume: &Volume, now: ClusterTime) -> bool {
    let is_recent = |window: &Window| window.from <= now && now < window.until + CATCHES_UP;
    let is_put_off = || {
        let home = home(store, volume).and_then(|home| store.node(home));
        let mut freezes =
            store.freezes().iter().filter(|freeze| home.is_some_and(|home| freeze.covers(home)));
        volume.spec.backup_problem.is_empty()
            && freezes.any(|freeze| freeze.spec.windows.iter().any(is_recent))
    };
    has_missed_two(volume, now) && !is_put_off()
}

/// Whether its home is frozen, so that its backups are made up for afterwards.
pub fn backup_waits_for_freeze(store: &Store, volume: &Volume, now: ClusterTime) -> bool {
    home(store, volume).is_some_and(|home| store.freeze_of(home, now).is_some())
}

/// Whether its home is a workstation that is off, so that its backup is made when that is on again.
/// Not once it is [late](backup_is_late): then the attempt is to fail, and say why.
pub fn backup_waits_for_workstation(store: &Store, volume: &Volume, now: ClusterTime) -> bool {
    let is_off = |node: &Node| node.spec.class == NodeClass::Workstation && node.state != NodeState::Ready;
    home(store, volume).and_then(|home| store.node(home)).is_some_and(is_off) && !has_missed_two(volume, now)
}

fn home(store: &Store, volume: &Volume) -> Option<NodeId> {
    let name = &volume.spec.name;
    let declared = store.cluster()?.settings.volume_homes.get(name).copied();
    let has_data = |service: &&Service| service.spec.template.container.volumes().any(|own| own == name);
    let tasks = store.services_with(name).filter(has_data).flat_map(|it| store.replicas_of_service(it.id));
    // A backup is made where replicas run with it, whatever waits or has a cache of that name.
    let placed = tasks.filter(|task| task.is_active() && task.node.is_some());
    let holder = || Some(store.nodes().find(|node| node.facts.volumes.contains(name))?.id);
    declared
        .or_else(|| placed.min_by_key(|task| task.observed.state != TaskState::Running)?.node)
        .or_else(holder)
}

/// A volume whose schedule is suspended, or that missed two backups in a row.
pub(crate) fn late(store: &Store, volume: &Volume) -> Option<Waiting> {
    if store.is_rehearsal() {
        return None;
    }
    let name = &volume.spec.name;
    if let Some(why) = volume.spec.why_suspended() {
        return Some(Waiting::new(SubjectKind::Volume.named(name), why, since(volume)));
    }
    if !backup_is_late(store, volume, store.time()) {
        return None;
    }
    let last = if volume.spec.backed_up.is_some() { message!(BackupTooOld) } else { message!(NeverBackedUp) };
    let why = match &*volume.spec.backup_problem {
        "" => last.and(message!(SeeBackup { volume: name })),
        problem => last.and(message!(BackupLastTry { detail: problem })),
    };
    Some(Waiting::new(SubjectKind::Volume.named(name), why, since(volume)))
}

/// A volume that was restored in part, or that its home has lost within the last day while a
/// service mounts it.
pub(crate) fn lost(store: &Store, volume: &Volume) -> Option<Waiting> {
    let name = &volume.spec.name;
    if let Some((why, load)) = volume.spec.why_partial().zip(volume.spec.load) {
        return Some(Waiting::new(SubjectKind::Volume.named(name), why, load.since));
    }
    let since = volume.spec.lost.filter(|since| store.time() < *since + LOSS_IS_TOLD)?;
    let mounts = |service: &&Service| service.spec.template.container.volumes().any(|own| own == name);
    let service = store.services_with(name).filter(mounts).find(|service| service.created < since);
    let mut crons = store.crons().filter(|cron| cron.created < since);
    let cron = crons.find(|cron| cron.spec.job.template.container.has_volume(name));
    let user = match service {
        Some(service) => format!("service {}", service.spec.name),
        None => format!("cron {}", cron?.spec.name),
    };
    let restore = volume
        .spec
        .backed_up
        .map(|_| message!(RestoreIfUnintended { volume: name, flags: volume.spec.hook_flag() }));
    let mut why = message!(DataRemoved { user }).and(restore);
    // It cannot follow an empty primary, and the cure for that would remove the only whole copy.
    let failover = service.and_then(|service| service.spec.failover.as_ref());
    if let Some(peer) = failover.filter(|it| it.to == FailoverTo::Secondary).map(|it| &it.peer) {
        why = why.and(message!(SecondaryMayHaveData { peer }));
    }
    let copy = copy_of(name);
    if let Some(node) = store.nodes().find(|node| node.facts.volumes.contains(&copy)) {
        why = why.and(message!(PartialCopyExists { node: node.facts.hostname, copy }));
    }

    Some(Waiting::new(SubjectKind::Volume.named(name), why, since))
}

#[cfg(test)]
mod tests {
    use model::{
        access::identity::Identity,
        id::Generation,
        volume::{BackupPlan, VolumeSpec},
    };

    use super::*;

    const HOUR: u64 = 3_600_000_000;

    #[test]
    fn volume_is_due_at_its_time_once_and_again_after_its_next_one() {
        let volume = |backed_up: Option<u64>| Volume {
            spec: VolumeSpec {
                name: "db".into(),
                backup: Some(BackupPlan { schedule: "0 2 * * *".into(), ..BackupPlan::default() }),
                backed_up: backed_up.map(|hours| ClusterTime(hours * HOUR)),
                ..VolumeSpec::default()
            },
            generation: Generation(0),
            by: Identity::Anonymous,
            set: ClusterTime(0),
        };
        let due = |backed_up, now| backup_is_due(&volume(backed_up), ClusterTime(now * HOUR));
        assert_eq!(
            [due(None, 1), due(None, 2), due(Some(2), 3), due(Some(2), 26)],
            [false, true, false, true]
        );
        assert!(due(Some(2), 26 + 72), "what was missed is made up for");
    }
}
