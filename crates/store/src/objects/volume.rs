//! Owners of named volumes.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    access::{
        Scope,
        share::{Resource, ResourceKind},
    },
    cluster::{Cluster, ObjectKind, UNKNOWN_HOME, table::Table},
    command::{Answer, Rejection},
    event::ObjectChange,
    id::{NodeId, ServiceId},
    message,
    node::NodeState,
    request::Response,
    service::{
        Mode, Service, Slot,
        task::{DesiredState, Task},
    },
    volume::{DataNote, DumpLoad, MAX_VOLUMES, MoveStep, Volume, VolumeFailover, VolumeMove, VolumeSpec},
};

use super::{Access, Rules, share::end_share};
use crate::{Store, apply::retain_copies, requests::Outcome, resolve::missing, write::Writer};

/// A service without replicas.
const STOPPED: Mode = Mode::Replicated(0);

impl Rules for VolumeSpec {
    const MOST: usize = MAX_VOLUMES;
    type Kept = Volume;

    fn all(store: &Store) -> &[Volume] {
        store.cluster().map_or(&[], |cluster| &cluster.volumes)
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Volume> {
        &mut cluster.volumes
    }

    /// Whoever has it may give it away.
    fn access(old: Option<&Volume>, new: Option<&Self>) -> Access {
        let name = new.or(old.map(|old| &old.spec)).map(|spec| &spec.name);
        Access::Owner(name.map(|name| Resource::new(ResourceKind::Volume, name)))
    }

    /// Only its move knows how many replicas the services had that were stopped for it.
    fn settle(old: Option<&Volume>, new: Option<&Self>, cluster: &mut Cluster) -> Result<(), Rejection> {
        let Some(Volume { spec, .. }) = old.filter(|_| new.is_none()) else { return Ok(()) };
        if spec.moving.as_deref().is_some_and(VolumeMove::is_under_way) {
            return Err(Rejection::Conflict(message!(VolumeOnItsWay)));
        }
        end_share(cluster, &Resource::new(ResourceKind::Volume, &spec.name));
        cluster.settings.volume_homes.remove(&spec.name);
        retain_copies(cluster, &spec.name, |_, _| false);
        Ok(())
    }

    /// A backup may have ended since the declaration was written.
    fn with_known(&self, old: Option<&Volume>) -> Cow<'_, Self> {
        let known = old.map(|old| old.spec.clone()).unwrap_or_default();
        Cow::Owned(Self {
            backed_up: known.backed_up,
            backup_problem: self.scheduled().map(|_| known.backup_problem).unwrap_or_default(),
            backup_suspended: known.backup_suspended,
            lost: known.lost,
            removed: known.removed,
            load: known.load,
            restoring: known.restoring,
            moving: known.moving,
            outdated: known.outdated,
            slots: known.slots,
            written_on: known.written_on,
            ..self.clone()
        })
    }

    fn view(store: &Store) -> Response {
        Response::Volumes(Self::all(store).to_vec())
    }
}

impl Store {
    /// Whether the cluster may forget whose a volume is and when it is backed up. The leader asks.
    ///
    /// # Errors
    /// A service or cron mounts it, or a node has its data.
    pub fn may_forget_volume(&self, name: &str) -> Result<(), Rejection> {
        let services = self.services_with(name).map(|service| ("service", &service.spec.name, &service.spec));
        let crons = self.crons().map(|cron| ("cron", &cron.spec.name, &cron.spec.job));
        let mut users = services.chain(crons).filter(|(.., spec)| spec.template.container.has_volume(name));
        let why = match (users.next(), self.data_of_volume(name)) {
            (Some((kind, user, _)), _) => message!(VolumeMounted { kind, user }),
            (None, Some((node, there))) => {
                let node = &node.facts.hostname;
                message!(VolumeHasData { node, there })
            }
            (None, None) => return Ok(()),
        };
        Err(Rejection::Conflict(message!(VolumeInUse { name, why })))
    }

    /// The nodes on which each replica, job and cron that writes to a volume last had a container,
    /// removed ones too. What other nodes have of that name is older.
    pub fn last_written_on(&self, volume: &str) -> BTreeSet<NodeId> {
        let has_data = |it: &&Service| it.spec.template.container.volumes().any(|name| name == volume);
        let mut last: BTreeMap<_, &Task> = BTreeMap::new();
        for service in self.services_with(volume).filter(has_data) {
            let wrote = |task: &&Task| has_written(service, task, volume);
            // Each run of a cron is a service of its own.
            let writer = service.job.as_ref().and_then(|job| job.cron).map(|run| run.cron).ok_or(service.id);
            for task in self.replicas_of_service(service.id).filter(wrote) {
                let known = last.entry((writer, task.slot)).or_insert(task);
                if (known.created, known.id) < (task.created, task.id) {
                    *known = task;
                }
            }
        }
        last.into_values().filter_map(|task| task.node).collect()
    }
}

/// Whether a task has had a container that writes to a volume, or may have: its template is gone.
fn has_written(service: &Service, task: &Task, volume: &str) -> bool {
    !task.observed.container.is_empty()
        && service.template_of(task.template).is_none_or(|it| it.container.writes_volume(volume))
}

fn spec_of<'c>(cluster: &'c mut Cluster, volume: &str) -> Result<&'c mut VolumeSpec, Rejection> {
    let known = cluster.volumes.find_mut(|known| known.spec.name == volume);
    Ok(&mut known.ok_or_else(|| missing(&ObjectKind::Volume.to_string(), volume))?.spec)
}

impl Writer<'_> {
    /// Suspends the schedule of a volume that gets another home, and of those that its services
    /// take along, unless they run there: a snapshot of what is there would take the place of a
    /// good one.
    pub(crate) fn suspend_for_new_home(&self, cluster: &mut Cluster, volume: &str, home: NodeId) {
        let mounts =
            |service: &&Service| service.spec.template.container.volumes().any(|name| name == volume);
        let users = || self.store.services().filter(mounts);
        let mut tasks = users().flat_map(|service| self.store.tasks_of_service(service.id));
        if tasks.any(|task| task.is_active() && task.node == Some(home)) {
            return;
        }
        // A copy there makes up for a loss; not the empty one that a replica there has got.
        let has_it = self.store.node(home).is_some_and(|node| node.facts.volumes.contains(volume));
        if let Some(spec) = spec_of(cluster, volume).ok().filter(|_| has_it) {
            spec.lost = None;
        }
        let beside = users().flat_map(|service| service.spec.template.container.volumes());
        for name in beside.chain([volume]) {
            if let Some(spec) = spec_of(cluster, name).ok().filter(|spec| spec.scheduled().is_some()) {
                spec.backup_suspended = true;
            }
        }
    }

    /// The volumes of a service or cron follow it in the labels that teams are known by. Not those
    /// that another team's service of its name has left behind.
    pub(crate) fn hand_volumes_over(
        &mut self,
        name: &str,
        old: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
    ) {
        if old == new {
            return;
        }
        let key = |team: &Scope| if let Scope::Label(label) = team { Some(label.key.clone()) } else { None };
        let keys: Vec<String> = self.store.teams().filter_map(key).collect();
        let is_changed = |key: &&String| old.get(*key) != new.get(*key);
        let changed: Vec<&String> = keys.iter().filter(is_changed).collect();
        let is_its = |Volume { spec, .. }: &Volume| {
            spec.service == name && keys.iter().all(|key| spec.labels.get(key) == old.get(key))
        };
        let cluster = self.store.cluster().filter(|it| !changed.is_empty() && it.volumes.iter().any(is_its));
        let Some(mut cluster) = cluster.cloned() else { return };
        for volume in cluster.volumes.filter_mut(is_its) {
            volume.spec.labels.retain(|key, _| !changed.contains(&key));
            let given = new.iter().filter(|(key, _)| changed.contains(key));
            volume.spec.labels.extend(given.map(|(key, value)| (key.clone(), value.clone())));
            volume.generation = self.generation;
        }
        self.put_cluster(cluster);
    }

    pub(crate) fn suspend_backups(&mut self, volume: &str, suspended: bool) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        spec_of(&mut cluster, volume)?.backup_suspended = suspended;
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(crate) fn note_loss(&mut self, volume: &str, lost: bool) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        spec_of(&mut cluster, volume)?.lost = lost.then_some(self.at);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(crate) fn note_data(&mut self, volume: &str, note: DataNote) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        let (spec, since) = (spec_of(&mut cluster, volume)?, self.at);
        spec.load = match note {
            DataNote::Loading => Some(DumpLoad { since, is_cut: false }),
            DataNote::Restoring => spec.load,
            DataNote::Cut => {
                spec.load.map(|load| if load.is_cut { load } else { DumpLoad { since, is_cut: true } })
            }
            DataNote::Restored | DataNote::Accepted | DataNote::Removed => None,
        };
        spec.restoring = note == DataNote::Restoring;
        spec.removed.take_if(|_| note == DataNote::Restored);
        if note == DataNote::Removed {
            // Also a schedule that is declared later would push its snapshots out.
            spec.backup_suspended |= spec.backed_up.take().is_some();
            spec.moving.take_if(|moving| !moving.is_under_way());
            spec.removed = Some(since);
            spec.backup_problem.clear();
            // Its team stays, for the snapshots.
            end_share(&mut cluster, &Resource::new(ResourceKind::Volume, volume));
            // The next of this name may be made anywhere. An old copy must not be taken for it.
            let home = cluster.settings.volume_homes.get(volume).copied();
            if !self.store.nodes().any(|node| Some(node.id) != home && node.facts.volumes.contains(volume)) {
                cluster.settings.volume_homes.remove(volume);
            }
        }
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    /// What became of a volume's last backup.
    pub(crate) fn note_backup(&mut self, volume: &str, problem: &str) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        let spec = spec_of(&mut cluster, volume)?;
        if problem.is_empty() {
            spec.backed_up = Some(self.at);
        }
        problem.clone_into(&mut spec.backup_problem);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}

impl Writer<'_> {
    /// How far a volume has come on its way to another node. The services that use it stop and
    /// start with that, in one step.
    pub(crate) fn move_volume(&mut self, volume: &str, moving: &VolumeMove) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        let spec = spec_of(&mut cluster, volume)?;
        let before = spec.moving.as_deref().filter(|before| before.is_under_way());
        let begins = match moving.secondary() {
            Some(_) => moving.step == MoveStep::Promote,
            None => matches!(moving.step, MoveStep::Copy | MoveStep::Choose | MoveStep::Clear),
        };
        let is_told_again = |before: &VolumeMove| {
            let last_try = before.last_try.clone();
            last_try != moving.last_try && *before == VolumeMove { last_try, ..moving.clone() }
        };
        if before.is_some_and(is_told_again) {
            spec.moving = Some(Box::new(moving.clone()));
            self.put_cluster(cluster);
            return Ok(Answer::Done);
        }
        if before.map_or(!begins, |before| before.step >= moving.step) {
            let message = message!(MoveAdvanced { volume });
            return Err(Rejection::Conflict(message));
        }
        if moving.step == MoveStep::Promote {
            self.is_still_lost(volume, moving)?;
        }
        // Whoever gives it up may not have seen that services were stopped for it a moment ago.
        let stopped = before.filter(|_| moving.step == MoveStep::Done).map(|before| before.services.clone());
        let moving =
            &VolumeMove { services: stopped.unwrap_or_else(|| moving.services.clone()), ..moving.clone() };
        let before = before.map(|before| before.step);
        let has_arrived = moving.step == MoveStep::Done && moving.problem.is_empty();
        spec.moving = Some(Box::new(moving.clone()));
        spec.outdated &= !has_arrived;
        // A failover brings good data; but a secondary has copied a half-read dump as well.
        let is_partial = moving.secondary().is_some() && spec.load.is_some();
        if has_arrived && moving.failover.is_some() && !is_partial {
            (spec.backup_suspended, spec.load) = (false, None);
        }
        spec.lost.take_if(|_| has_arrived && moving.failover.is_some());
        // The data that arrives replaces every lost copy. A dump is read into an empty volume.
        let is_filled = |node| moving.step == MoveStep::Fill && node == moving.to;
        retain_copies(&mut cluster, volume, |node, _| !has_arrived && !is_filled(node));
        if let Some(failover) = moving.failover.as_ref().filter(|failover| failover.secondary.is_none()) {
            return self.fail_over(cluster, volume, (before, moving), failover);
        }
        if let Some(secondary) = moving.secondary().filter(|_| has_arrived) {
            let known = cluster.volumes.find_mut(|known| known.spec.name == secondary);
            known.into_iter().for_each(|it| it.spec.outdated = true);
        }
        let mode = |service: &ServiceId| self.store.services.get(service).map(|service| service.spec.mode);
        let is_started = |(service, _): &(ServiceId, u32)| mode(service).is_some_and(|mode| mode != STOPPED);
        if has_arrived && moving.failover.is_none() && moving.services.iter().any(is_started) {
            // It writes to the data where it was.
            let message = message!(VolumeUserStarted { volume });
            return Err(Rejection::Conflict(message));
        }
        // From these steps on both nodes may have the volume, and no task tells which is meant.
        if has_arrived || matches!(moving.step, MoveStep::CopyRest | MoveStep::Promote) {
            let (home, other) = if has_arrived { (moving.to, moving.from) } else { (moving.from, moving.to) };
            let homes = &mut cluster.settings.volume_homes;
            homes.insert(volume.to_owned(), home);
            // The two change places. From the lost node the secondary fails over in turn.
            homes.extend(moving.secondary().map(|secondary| (secondary.to_owned(), other)));
            // What its services mount besides stays: an old copy on the other node is not meant.
            let containers = || self.store.services().map(|service| &service.spec.template.container);
            let is_beside = |name: &str| containers().any(|it| it.has_volume(volume) && it.has_volume(name));
            self.declare_home(&mut cluster, moving.from, is_beside);
        }
        self.put_cluster(cluster);
        if has_arrived {
            self.move_unconfirmed(volume, moving.to);
        }
        for (service, replicas) in &moving.services {
            let mode = self.store.services.get(service).map(|service| service.spec.mode);
            match (moving.step, mode) {
                (MoveStep::Promote | MoveStep::Stop, _) => self.scale(*service, 0),
                // Somebody may have said meanwhile how many there are to be.
                (MoveStep::Done, Some(STOPPED)) => self.scale(*service, *replicas),
                _ => {}
            }
        }
        Ok(Answer::Done)
    }
}

impl Writer<'_> {
    /// A copy of a volume may have the files of a newer release as well: what is
    /// [unconfirmed](model::service::task::Unconfirmed) since a restore does not start at its new home
    /// either.
    fn move_unconfirmed(&mut self, volume: &str, home: NodeId) {
        let users = self.store.services().filter(|it| it.spec.template.container.has_volume(volume));
        let tasks = users.flat_map(|service| self.store.tasks_of_service(service.id));
        let marked: Vec<Task> = tasks.filter(|task| task.inherited.unconfirmed.is_some()).cloned().collect();
        for mut task in marked {
            task.inherited.unconfirmed.iter_mut().for_each(|mark| mark.node = home);
            task.generation = self.generation;
            self.put_task(task);
        }
    }

    /// Makes a node the home of those of its volumes that are `wanted` and have none. Not of those
    /// of which other nodes use their own.
    fn declare_home(&self, cluster: &mut Cluster, node: NodeId, wanted: impl Fn(&str) -> bool) {
        let store = &*self.store;
        let is_per_node = |name: &str| store.services().any(|it| self.uses_other_copy(it, name, node));
        let volumes = store.node(node).into_iter().flat_map(|node| &node.facts.volumes);
        for name in volumes.filter(|name| wanted(name) && !is_per_node(name)) {
            cluster.settings.volume_homes.entry(name.clone()).or_insert(node);
        }
    }

    /// Whether a service mounts a volume on other nodes than this one, or on each.
    fn uses_other_copy(&self, service: &Service, volume: &str, node: NodeId) -> bool {
        let is_elsewhere = |task: &Task| task.is_active() && task.node.is_some_and(|other| other != node);
        service.spec.template.container.has_volume(volume)
            && (service.spec.mode == Mode::Global
                || self.store.tasks_of_service(service.id).any(is_elsewhere))
    }

    /// Remembers what somebody misses of a node that is being removed, if no other has it or only
    /// an older copy: crons and new services would begin with an empty volume or with that copy,
    /// and its backups would replace the good ones.
    pub(crate) fn keep_homes_of(&mut self, node: NodeId) {
        let Some(old) = self.store.cluster() else { return };
        let is_alone =
            |name: &str| !self.store.nodes().any(|it| it.id != node && it.facts.volumes.contains(name));
        let is_newest = |name: &str| {
            let mut written = self.store.last_written_on(name);
            if written.is_empty() {
                written.extend(VolumeSpec::named(name, self.store).and_then(|it| it.spec.written_on));
            }
            !model::legacy::applies_as_0_2(self.store.members()) && written == BTreeSet::from([node])
        };
        let mut cluster = old.clone();
        self.declare_home(&mut cluster, node, |name| self.is_missed(name) && is_alone(name));
        // A home stops a replica that reads on another node, but no task of a global service.
        let is_per_node = |name: &str| {
            let counts = |it: &&Service| {
                it.spec.mode != Mode::Global || it.spec.template.container.writes_volume(name)
            };
            self.store.services().filter(counts).any(|it| self.uses_other_copy(it, name, node))
        };
        let volumes = self.store.node(node).into_iter().flat_map(|node| &node.facts.volumes);
        let matters = |name: &&String| self.is_missed(name) || !is_alone(name);
        for name in volumes.filter(matters).filter(|name| is_newest(name) && !is_per_node(name)) {
            cluster.settings.volume_homes.entry(name.clone()).or_insert(node);
        }
        if cluster.settings != old.settings {
            self.put_cluster(cluster);
        }
    }

    /// Remembers [which slot had which copy](VolumeSpec::slots) of the volumes of a service that is
    /// being removed, or [which is the newest](VolumeSpec::written_on): its tasks, which tell that,
    /// go with it.
    pub(crate) fn keep_slots_of(&mut self, service: &Service) {
        let (store, container) = (&*self.store, &service.spec.template.container);
        let mut changes = Vec::new();
        for name in container.volumes().filter(|name| service.job.is_none() && container.writes_volume(name))
        {
            let Some(Volume { spec: known, .. }) = VolumeSpec::named(name, store) else { continue };
            let wrote = |task: &&Task| has_written(service, task, name);
            let mut ran: Vec<_> = (store.replicas_of_service(service.id).filter(wrote))
                .filter_map(|task| match task.slot {
                    Slot::Replica(number) => Some((task.created, number, task.node?)),
                    Slot::Node(_) => None,
                })
                .collect();
            ran.sort_unstable();
            let mut slots = known.slots.to_vec();
            for (_, number, node) in &ran {
                slots.retain(|other| other.0 != *number && other.1 != *node);
                slots.push((*number, *node));
            }
            // The next service has no gaps in its slots, and would take a copy that was given up.
            slots.retain(|(number, _)| !service.vacant.contains(number));
            // A single copy is found anyway, and may be moved, which a restored state would not know.
            if slots.len() == 1 || (!ran.is_empty() && service.spec.template.placement.max_per_node != 1) {
                slots.clear();
            }
            slots.sort_unstable();
            let written_on = match Vec::from_iter(store.last_written_on(name))[..] {
                [] => known.written_on,
                [node] => Some(node),
                _ => None,
            };
            let is_new = *slots != *known.slots || written_on != known.written_on;
            changes.extend(is_new.then_some((name, slots, written_on)));
        }
        let cluster = store
            .cluster()
            .filter(|_| !changes.is_empty() && !model::legacy::applies_as_0_2(store.members()));
        let Some(mut cluster) = cluster.cloned() else { return };
        for (name, slots, written_on) in changes {
            if let Ok(spec) = spec_of(&mut cluster, name) {
                (spec.slots, spec.written_on) = (slots.into(), written_on);
            }
        }
        self.put_cluster(cluster);
    }

    /// Forgets that a removed node had volumes of a service that is gone, if nobody misses them and
    /// no old copy could be taken for them: the name may be used anew.
    pub(crate) fn forget_homes_of(&mut self, service: &Service) {
        let Some(old) = self.store.cluster() else { return };
        let is_lost = |name: &&str| {
            let home = old.settings.volume_homes.get(*name);
            home.is_some_and(|home| *home != UNKNOWN_HOME && self.store.node(*home).is_none())
                && !self.is_missed(name)
                && !self.store.nodes().any(|node| node.facts.volumes.contains(*name))
        };
        let lost: Vec<&str> = service.spec.template.container.volumes().filter(is_lost).collect();
        if !lost.is_empty() {
            let mut cluster = old.clone();
            cluster.settings.volume_homes.retain(|name, _| !lost.contains(&name.as_str()));
            // Only a move from that home would end it.
            let volumes = cluster.volumes.filter_mut(|it| lost.contains(&it.spec.name.as_str()));
            volumes.into_iter().for_each(|it| it.spec.outdated = false);
            self.put_cluster(cluster);
        }
    }

    /// Whether a service or cron mounts a volume, or its backups are declared.
    fn is_missed(&self, name: &str) -> bool {
        let store = &*self.store;
        let specs = store.services().map(|it| &it.spec).chain(store.crons().map(|it| &it.spec.job));
        VolumeSpec::named(name, store).is_some_and(|volume| volume.spec.backup.is_some())
            || specs.flat_map(|spec| spec.template.container.volumes()).any(|it| it == name)
    }

    fn is_still_lost(&self, volume: &str, moving: &VolumeMove) -> Result<(), Rejection> {
        if self.store.nodes.get(&moving.from).is_some_and(|node| node.state == NodeState::Ready) {
            return Err(Rejection::Conflict(message!(LostNodeBack { volume })));
        }
        Ok(())
    }

    /// A step of the way from a lost node. With its last one, or before the service reads a dump,
    /// the other node becomes the volume's home; whatever fails then makes it the lost one's again.
    fn fail_over(
        &mut self,
        mut cluster: Cluster,
        volume: &str,
        (before, moving): (Option<MoveStep>, &VolumeMove),
        failover: &VolumeFailover,
    ) -> Outcome {
        let takes_over = moving.problem.is_empty() && matches!(moving.step, MoveStep::Fill | MoveStep::Done);
        if takes_over && !moving.is_in_place() {
            self.is_still_lost(volume, moving)?;
        }
        let home = match (takes_over, before) {
            (true, _) => Some(moving.to),
            (false, Some(MoveStep::Fill)) => Some(moving.from),
            (false, _) => None,
        };
        if let Some(home) = home {
            cluster.settings.volume_homes.insert(volume.to_owned(), home);
        }
        self.put_cluster(cluster);
        let (Some(home), Some(service)) = (home, self.store.services.get(&failover.service).cloned()) else {
            return Ok(Answer::Done);
        };
        // A dump is read by the service itself, into an empty volume.
        if failover.backup.as_ref().is_some_and(|backup| !backup.dump) {
            self.move_unconfirmed(volume, home);
        }
        let name = self.store.nodes.get(&home).map(|node| node.facts.hostname.clone()).unwrap_or_default();
        let data = if takes_over {
            failover.data()
        } else {
            format!("the failover came to nothing: {}", moving.problem)
        };
        let message = message!(HomeChanged { volume, node: name, data });
        // A node that comes back a moment later must not go on with what is no longer the volume's.
        let elsewhere = |task: &&Task| task.is_active() && task.node.is_some_and(|node| node != home);
        let tasks: Vec<Task> = self.store.tasks_of_service(service.id).filter(elsewhere).cloned().collect();
        for task in tasks {
            self.change_task(Task { desired: DesiredState::Stopped, ..task }, &message);
        }
        // Its route changes with the step.
        self.put_service((*service).clone());
        if moving.step == MoveStep::Done {
            self.service_event(&service, ObjectChange::Updated, message);
        }
        Ok(Answer::Done)
    }
}

#[cfg(test)]
mod tests {
    use model::{
        cluster::{ClusterSettings, Object},
        command::Command,
        service::{
            ServiceSpec,
            container::{Mount, MountSource},
        },
        volume::BackupPlan,
    };

    use super::*;
    use crate::testing::World;

    #[test]
    fn what_nodes_make_of_a_volume_has_its_owner() {
        let mut world = World::new();
        let spec = VolumeSpec { name: "db".into(), service: "ispyb".into(), ..VolumeSpec::default() };
        world.done(Command::put(Object::Volume(spec.into())));
        let owner = |name| Some(world.store.owners(&Resource::new(ResourceKind::Volume, name)).first()?.name);
        assert_eq!(["db.moving", "db.before-1", "db.other"].map(owner), [Some("ispyb"), Some("ispyb"), None]);
    }

    #[test]
    fn other_volumes_are_not_copied_for_one_that_comes_or_goes() {
        let put = |name: &str| {
            let spec = VolumeSpec { name: name.into(), service: "db".into(), ..VolumeSpec::default() };
            Command::put(Object::Volume(spec.into()))
        };
        let place = |store: &Store| VolumeSpec::named("db", store).expect("declared").spec.name.as_ptr();
        let mut world = World::new();
        world.done(put("db"));
        let before = place(&world.store);
        for command in [put("cache"), Command::delete(ObjectKind::Volume, "cache")] {
            world.done(command);
            assert_eq!(place(&world.store), before);
        }
        let copy = world.store.clone();
        world.done(put("cache"));
        assert_eq!([&copy, &world.store].map(|store| VolumeSpec::all(store).len()), [1, 2]);
    }

    #[test]
    fn settings_that_name_no_home_of_a_volume_leave_the_one_that_it_got_meanwhile() {
        let mut world = World::new();
        let homes = |homes: &[(&str, u64)]| ClusterSettings {
            volume_homes: homes.iter().map(|(volume, node)| ((*volume).into(), NodeId(*node))).collect(),
            ..ClusterSettings::default()
        };
        for named in [&[("db", 1), ("wiki", 1)][..], &[("db", 2)], &[]] {
            world.done(Command::SetSettings(homes(named)));
        }
        assert_eq!(world.store.cluster().expect("founded").settings, homes(&[("db", 2), ("wiki", 1)]));
    }

    #[test]
    fn new_home_suspends_the_schedules_of_all_volumes_that_go_with_it() {
        let mut world = World::new();
        let mut service = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
        for name in ["rows", "files", "another"] {
            let backup = Some(BackupPlan { schedule: "0 2 * * *".into(), ..BackupPlan::default() });
            let spec =
                VolumeSpec { name: name.into(), service: "db".into(), backup, ..VolumeSpec::default() };
            world.done(Command::put(Object::Volume(spec.into())));
            let (source, target) = (MountSource::Volume(name.into()), format!("/{name}"));
            let mount = Mount {
                source,
                target,
                read_only: false,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            };
            service.template.container.mounts.extend((name != "another").then_some(mount));
        }
        world.done(Command::CreateService { id: ServiceId(9), spec: service.into() });
        let volume_homes = [("rows".into(), NodeId(2))].into();
        world.done(Command::SetSettings(ClusterSettings { volume_homes, ..ClusterSettings::default() }));
        let is_suspended =
            |name| VolumeSpec::named(name, &world.store).expect("declared").spec.backup_suspended;
        assert_eq!(["rows", "files", "another"].map(is_suspended), [true, true, false]);
    }

    #[test]
    fn backup_that_ends_and_a_declaration_written_before_keep_what_the_other_says() {
        let mut world = World::new();
        let note = |problem: &str| Command::NoteBackup { volume: "db".into(), problem: problem.into() };
        world.refused(note(""));
        let spec = VolumeSpec { name: "db".into(), service: "db".into(), ..VolumeSpec::default() };
        world.done(Command::put(Object::Volume(spec.clone().into())));
        world.done(note(""));
        world.done(note("no space"));
        let plan = BackupPlan { schedule: "0 2 * * *".into(), ..BackupPlan::default() };
        let planned = VolumeSpec { backup: Some(plan), ..spec.clone() };
        world.done(Command::put(Object::Volume(planned.clone().into())));
        let kept = || VolumeSpec::named("db", &world.store).expect("declared").spec.clone();
        assert!(kept().backed_up.is_some() && kept().backup == planned.backup);
        assert_eq!(kept().backup_problem, "no space");
        world.done(note(""));
        let kept = VolumeSpec::named("db", &world.store).expect("declared").spec.clone();
        assert_eq!((kept.backup, &*kept.backup_problem), (planned.backup, ""));
        world.done(note("no space"));
        world.done(Command::put(Object::Volume(spec.into())));
        let unscheduled = VolumeSpec::named("db", &world.store).expect("declared");
        assert_eq!(unscheduled.spec.backup_problem, "", "no backup would end it");
    }
}
