//! Which copies of a named volume hold current data, and the commands that record their loss or
//! confirm a fresh start. The leader evaluates these rules and the log carries the results, so that
//! entries of earlier releases apply unchanged.

use std::collections::BTreeSet;

use model::{
    cluster::UNKNOWN_HOME,
    command::Command,
    id::NodeId,
    service::{Mode, Service, ServiceSpec, Slot, task::Task},
    volume::{VolumeSpec, copy::CopyState},
};

use crate::{Store, objects::Rules};

fn keeps_data_in(spec: &ServiceSpec, volume: &str) -> bool {
    spec.template.container.volumes().any(|name| name == volume)
}

impl Store {
    /// The recorded states of a volume's copies, also those of removed nodes.
    pub fn copy_states(&self, volume: &str) -> impl Iterator<Item = (NodeId, CopyState)> + use<'_> {
        let copies = self.cluster().and_then(|cluster| cluster.volume_copies.get(volume));
        copies.into_iter().flatten().map(|(node, state)| (*node, *state))
    }

    /// The recorded state of one node's copy.
    pub fn copy_state(&self, volume: &str, node: NodeId) -> Option<CopyState> {
        self.cluster()?.volume_copies.get(volume)?.get(&node).copied()
    }

    /// The existing nodes on which a fresh start of a volume is confirmed.
    pub fn confirmed_nodes(&self, volume: &str) -> impl Iterator<Item = NodeId> + use<'_> {
        let confirmed = self.copy_states(volume).filter(|(_, state)| *state == CopyState::Confirmed);
        confirmed.map(|(node, _)| node).filter(|node| self.node(*node).is_some())
    }

    /// The nodes that report a volume of this name.
    pub fn nodes_with_volume(&self, volume: &str) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(move |node| node.facts.volumes.contains(volume)).map(|node| node.id)
    }

    /// Whether a node's copy may hold data that a service needs. A copy is old only beside a declared
    /// home, or beside the single copy that all present writers use: the tasks of a removed service,
    /// or of one with a copy on each node, do not tell of every copy that it has written.
    pub fn is_current_copy(&self, volume: &str, node: NodeId) -> bool {
        let Some(spec) = self.data_volume(volume) else { return false };
        let users = || self.services_with(volume).filter(|it| keeps_data_in(&it.spec, volume));
        if users().any(|service| service.spec.mode == Mode::Global) {
            return true;
        }
        if let Some(home) = self.declared_home(volume) {
            return home == node;
        }
        let writers = || users().filter(|it| it.spec.template.container.writes_volume(volume));
        let has_one_copy = |it: &Service| !it.removing && it.spec.template.placement.max_per_node != 1;
        if writers().next().is_none() || !writers().all(has_one_copy) {
            return true;
        }
        let written = self.last_written_on(volume);
        let may_write = |(service, task): (&Service, &Task)| {
            task.may_have_container() && service.spec.template.container.writes_volume(volume)
        };
        match written.is_empty() {
            _ if self.users_on(volume, node).any(may_write) => true,
            true => spec.written_on.is_none_or(|newest| newest == node),
            false => written.contains(&node),
        }
    }

    /// Whether removing a node's copy leaves only older ones, which a new service would take.
    pub fn leaves_older_copy(&self, volume: &str, node: NodeId) -> bool {
        let Some(spec) = self.data_volume(volume).filter(|_| !self.has_home(volume)) else { return false };
        let mut written = self.last_written_on(volume);
        if written.is_empty() {
            written.extend(spec.written_on);
        }
        written == BTreeSet::from([node]) && self.nodes_with_volume(volume).any(|other| other != node)
    }

    /// The commands that record which copies are lost when a node is removed.
    pub fn losses_of_node_removal(&self, node: NodeId) -> Vec<Command> {
        let Some((cluster, known)) = self.cluster().zip(self.node(node)) else { return Vec::new() };
        let tasks = self.tasks_on_node(node);
        let templates = tasks.filter_map(|task| self.service(task.service)?.template_of(task.template));
        let mut volumes: BTreeSet<&str> = templates.flat_map(|it| it.container.volumes()).collect();
        volumes.extend(known.facts.volumes.iter().map(String::as_str));
        let recorded = cluster.volume_copies.iter().filter(|(_, copies)| copies.contains_key(&node));
        volumes.extend(recorded.map(|(volume, _)| volume.as_str()));
        let note = |volume: &str| {
            let before = self.copy_state(volume, node);
            let state = match before {
                Some(CopyState::Abandoned) => before,
                _ => self.is_missed_without(volume, node).then_some(CopyState::Lost),
            };
            (state != before).then(|| Command::NoteCopy { volume: volume.to_owned(), node, state })
        };
        volumes.into_iter().filter_map(note).collect()
    }

    /// The commands that record the losses of which only a service's tasks or a home still tell,
    /// because the node was removed under an earlier release. Both go with the service.
    pub fn losses_of_service_removal(&self, service: &Service) -> Vec<Command> {
        let volumes = service.spec.template.container.volumes().filter(|_| service.spec.mode != Mode::Global);
        let notes = volumes.flat_map(|volume| {
            let nodes = match self.declared_home(volume) {
                Some(home) => BTreeSet::from([home]),
                None => self.last_written_on(volume),
            };
            let is_unrecorded = move |node: &NodeId| {
                (*node != UNKNOWN_HOME && self.node(*node).is_none())
                    && self.copy_state(volume, *node).is_none()
            };
            let state = Some(CopyState::Lost);
            let note = move |node| Command::NoteCopy { volume: volume.to_owned(), node, state };
            nodes.into_iter().filter(is_unrecorded).map(note)
        });
        notes.collect()
    }

    /// The command for `orchctl volume set-home`.
    pub fn confirmation(&self, volume: &str, node: NodeId) -> Command {
        let is_home = self.needs_one_home(volume, node);
        let lost = self.copy_states(volume).filter(|(_, state)| *state == CopyState::Lost);
        let lost: BTreeSet<NodeId> = lost.map(|(node, _)| node).collect();
        let written = self.last_written_on(volume);
        let awaited = &lost | &written;
        let is_awaited = |other: &NodeId| self.copy_state(volume, *other) != Some(CopyState::Abandoned);
        let removed: Vec<NodeId> =
            awaited.into_iter().filter(|other| self.node(*other).is_none()).filter(is_awaited).collect();
        let is_global = self.services_with(volume).any(|service| service.spec.mode == Mode::Global);
        let abandoned = match removed.is_empty() {
            _ if is_home || lost.contains(&node) => Vec::new(),
            // The replica of a lost copy is to start on this node in place of its own.
            true if !is_global && !written.contains(&node) => Vec::from_iter(lost),
            _ => removed,
        };
        Command::ConfirmVolume { volume: volume.to_owned(), node, is_home, abandoned }
    }

    /// Whether a confirmation makes a node the volume's home. A home would stop the other replicas
    /// of a service that has a copy on each node, including a service that is yet to be declared.
    fn needs_one_home(&self, volume: &str, node: NodeId) -> bool {
        if self.has_home(volume) {
            return true;
        }
        let services = self.services_with(volume).filter(|it| !it.removing).map(|it| &*it.spec);
        let crons = self.crons().map(|cron| &*cron.spec.job);
        let users: Vec<_> = services.chain(crons).filter(|spec| keeps_data_in(spec, volume)).collect();
        if users.is_empty() {
            return self.nodes_with_volume(volume).next().is_some();
        }
        let is_spread = self.last_written_on(volume).len() > 1;
        let is_fresh = self.copy_state(volume, node).is_some()
            || self.nodes_with_volume(volume).all(|other| other != node);
        let has_copy_per_node = |spec: &&ServiceSpec| match (spec.mode, spec.template.placement.max_per_node)
        {
            _ if spec.job.is_some() || !spec.template.container.writes_volume(volume) => false,
            (Mode::Global | Mode::Replicated(1), _) => false,
            (Mode::Replicated(0), 1) => is_spread,
            (Mode::Replicated(_), 1) => true,
            (Mode::Replicated(_), _) => is_spread && is_fresh,
        };
        users.iter().any(|spec| spec.mode != Mode::Global) && !users.iter().any(has_copy_per_node)
    }

    /// Whether a volume lacks current data once a node is removed. A global service's other copies
    /// are complete without this one.
    fn is_missed_without(&self, volume: &str, node: NodeId) -> bool {
        let Some(spec) = self.data_volume(volume) else { return false };
        if let Some(home) = self.declared_home(volume) {
            return home == node;
        }
        let has_copy = self.copy_state(volume, node) == Some(CopyState::Lost)
            || self.nodes_with_volume(volume).any(|other| other == node);
        let wrote = |(service, task): (&Service, &Task)| {
            matches!(task.slot, Slot::Replica(_)) && service.spec.template.container.writes_volume(volume)
        };
        let is_recorded = spec.written_on == Some(node) || spec.slots.iter().any(|(_, own)| *own == node);
        let is_last = has_copy && self.nodes_with_volume(volume).all(|other| other == node);
        is_last
            || ((is_recorded || self.users_on(volume, node).any(wrote)) && self.is_current_copy(volume, node))
    }

    fn declared_home(&self, volume: &str) -> Option<NodeId> {
        self.cluster()?.settings.volume_homes.get(volume).copied()
    }

    /// A volume that a service has declared, and that is not mounted only as a cache.
    fn data_volume(&self, volume: &str) -> Option<&VolumeSpec> {
        let users = || self.services_with(volume).filter(|it| it.spec.template.container.has_volume(volume));
        let is_cache = users().next().is_some() && !users().any(|it| keeps_data_in(&it.spec, volume));
        VolumeSpec::named(volume, self).map(|known| &known.spec).filter(|_| !is_cache)
    }

    /// The tasks on a node whose services keep data in a volume.
    fn users_on(&self, volume: &str, node: NodeId) -> impl Iterator<Item = (&Service, &Task)> {
        let tasks = self.tasks_on_node(node).filter_map(|task| Some((self.service(task.service)?, task)));
        tasks.filter(move |(service, _)| keeps_data_in(&service.spec, volume))
    }
}
