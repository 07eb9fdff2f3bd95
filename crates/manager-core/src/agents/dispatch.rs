//! Who is told what to run: for each task that may have changed, the difference to what its node
//! was sent.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::hash::Fnv;
use model::status::ReasonCode;
use model::{
    id::{NodeId, ServiceId, TaskId},
    node::session::{Assignment, AssignmentSet, ManagerMessage, set_hash},
    service::{
        ImagePin, Rollout, RolloutState, Service, Slot, TemplateVersion,
        container::{ContainerSpec, Healthcheck},
        hook::Hook,
        task::Task,
    },
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use crate::{
    Action,
    agents::{Agents, batches, session::State},
    effects::Effects,
    pki::Pki,
    raft::Raft,
};

/// What may have changed since nodes were told last.
#[derive(Default)]
pub(crate) struct Dirty {
    /// Nodes of which any task may have changed.
    nodes: BTreeSet<NodeId>,
    tasks: BTreeMap<NodeId, BTreeSet<TaskId>>,
}

impl Dirty {
    pub(super) fn mark_node(&mut self, node: NodeId) {
        self.nodes.insert(node);
        self.tasks.entry(node).or_default();
    }

    pub(super) fn mark_task(&mut self, task: TaskId, node: Option<NodeId>) {
        if let Some(node) = node {
            self.tasks.entry(node).or_default().insert(task);
        }
    }

    pub(crate) fn mark_service(&mut self, service: ServiceId, store: &Store) {
        store.tasks_of_service(service).for_each(|task| self.mark_task(task.id, task.node));
    }
}

/// What one node was sent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sent {
    /// The [`set_hash`] of each assignment alone. With the other fields it covers all that can change
    /// of one: a template's contents never do.
    hashes: BTreeMap<TaskId, u64>,
    /// The [`settings_hash`] of each assignment that has one.
    settings: BTreeMap<TaskId, u64>,
    node_name: String,
}

/// A hash of the fields that can change while the task stays the same; `None` if none of them is set.
fn settings_hash(assignment: &Assignment) -> Option<u64> {
    let Assignment { data, target_ports, .. } = assignment;
    (data.is_required || !data.watched.is_empty() || !target_ports.is_empty()).then(|| {
        let mut hash = Fnv::new();
        hash.write(&[data.is_required.into(), data.watched.is_empty().into()]);
        target_ports.iter().for_each(|port| hash.write(&port.to_be_bytes()));
        hash.finish_mixed()
    })
}

/// What a node is to be told of a task.
enum Told {
    Assignment(Box<Assignment>),
    /// It is not, or no longer, in the node's set.
    Nothing,
    /// It will be when it is known what its image's tag means.
    Later,
}

/// A template's container, shared by all assignments that carry it.
pub(crate) struct Shared {
    spec: Arc<ContainerSpec>,
    /// Encoded, in bytes.
    size: usize,
    /// See [`Assignment::previous_image`].
    previous_image: Option<String>,
}

impl Shared {
    fn new(store: &Store, service: &Service, mut spec: ContainerSpec) -> Self {
        if service.job.is_some() {
            // The image's check asks a server: a long migration with that image would be stopped.
            spec.healthcheck.get_or_insert_with(Healthcheck::off);
        }
        let previous = service.previous.as_ref().map(|spec| (service.previous_template(), spec));
        let previous = previous.or_else(|| service.earlier().map(|it| (Some(it.number), &it.spec)));
        let previous_image = previous.and_then(|(number, spec)| match service.pins.get(&number?) {
            Some(ImagePin::Digest(image)) => Some(image.clone()),
            // Nodes remove only what they have pulled.
            Some(ImagePin::LocalId(_)) => None,
            None => store.default_registry().complete(&spec.template.container.image).map(Cow::into_owned),
        });
        Self { size: proto::codec::encode(&spec).len(), spec: Arc::new(spec), previous_image }
    }
}

/// Says which image a task runs. The images part implements it.
pub(crate) trait ImagePins {
    /// The pin of a task's template. If it is unknown, the node at `connection` may be asked.
    fn pin_for(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        task: &Task,
        connection: u64,
        fresh: bool,
    ) -> PinState;

    /// Other ids under which engines know the pinned image.
    fn other_ids(&mut self, store: &Store, key: (ServiceId, TemplateVersion), node: NodeId) -> Vec<String>;
}

impl Agents {
    pub(crate) fn dispatch_dirty(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        pins: &mut impl ImagePins,
    ) {
        let Some(lead) = &mut self.lead else { return };
        let Dirty { nodes, tasks } = std::mem::take(&mut lead.dirty);
        if tasks.is_empty() {
            return;
        }
        for (node, tasks) in tasks {
            self.dispatch(raft, effects, pki, pins, (node, tasks), nodes.contains(&node));
        }
    }

    /// Tells a node what is new of these tasks, or of `all` that it has or is to have.
    fn dispatch(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        pins: &mut impl ImagePins,
        (node, mut tasks): (NodeId, BTreeSet<TaskId>),
        all: bool,
    ) {
        let store = raft.store();
        let Some((connection, session)) = self.sessions.of_node(node) else { return };
        let State::Open(open) = &session.state else { return };
        let whole = open.whole;
        if all || whole {
            tasks.extend(
                store.tasks_on_node(node).map(|task| task.id).chain(open.sent.hashes.keys().copied()),
            );
        }
        if planted::is(Bug::NeighboursTasks) {
            tasks.extend(store.tasks().find(|task| task.node != Some(node)).map(|task| task.id));
        }
        let (mut upsert, mut remove, mut complete) = (Vec::new(), Vec::new(), true);
        for id in tasks {
            match store
                .task(id)
                .map_or(Told::Nothing, |task| self.told_of(raft, effects, pki, pins, task, node))
            {
                Told::Assignment(assignment) => upsert.push(*assignment),
                Told::Nothing => remove.push(id),
                Told::Later => complete = false,
            }
        }
        // What a whole set leaves out reads as not wanted: the agent would stop a container that it
        // has forgotten, and that only waits for its image's meaning here.
        if whole && !complete {
            return;
        }
        let Some((_, session)) = self.sessions.of_node(node) else { return };
        let State::Open(open) = &mut session.state else { return };
        let Sent { hashes, settings, node_name } = &mut open.sent;
        let renamed = upsert.first().filter(|first| first.node_name != *node_name);
        let is_renamed = renamed.map(|first| node_name.clone_from(&first.node_name)).is_some();
        remove.retain(|id| {
            settings.remove(id);
            hashes.remove(id).is_some() && !whole
        });
        upsert.retain(|assignment| {
            let hash = set_hash([assignment]);
            let has_other_settings = match settings_hash(assignment) {
                Some(own) => settings.insert(assignment.task, own) != Some(own),
                None => settings.remove(&assignment.task).is_some(),
            };
            hashes.insert(assignment.task, hash) != Some(hash) || has_other_settings || whole || is_renamed
        });
        if !whole && upsert.is_empty() && remove.is_empty() {
            return;
        }
        let hash = hashes.values().copied().fold(0, u64::wrapping_add);
        // Sequence 0 of a session is what the agent came with: if that is the whole set, the
        // difference is empty.
        let has_it = whole && open.offered == Some(hash);
        if has_it {
            // The hash does not tell whether a slot's data is still required, or which ports are awaited.
            let awaits_ports =
                |id| store.task(id).is_some_and(|it| it.observed.message.has(ReasonCode::PortsNotListening));
            upsert.retain(|assignment| !assignment.data.storage.is_empty() || awaits_ports(assignment.task));
        }
        let base = (has_it || !whole).then_some(open.fence.sequence);
        (open.whole, open.offered) = (false, None);
        open.fence.sequence += 1;
        let fence = open.fence;
        let checkpoint = self.next_checkpoint(raft.store(), pki, connection);
        let set = AssignmentSet { fence, base, upsert, remove, hash, part: 0, more: false, checkpoint };
        self.send_set(raft, effects, connection, set);
    }

    fn send_set(&self, raft: &Raft, effects: &mut Effects, connection: u64, set: AssignmentSet) {
        let Some(lead) = &self.lead else { return };
        let size = |assignment: &Assignment| {
            let shared = lead.containers.get(&(assignment.service, assignment.template));
            shared.map_or(0, |shared| shared.size) + batches::size_beside_container(assignment)
        };
        for part in batches::split(set, raft.config().knobs.assignment_part, size) {
            effects.act(Action::SendAgent { connection, message: ManagerMessage::Assign(part) });
        }
    }

    /// A task that ended stays only while the agent itself knows how: told to one that does not, it
    /// would run again.
    fn told_of(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        pins: &mut impl ImagePins,
        task: &Task,
        node: NodeId,
    ) -> Told {
        let Some((connection, session)) = self.sessions.of_node(node) else { return Told::Nothing };
        let known = session.known.contains(&task.id);
        let sent = matches!(&session.state, State::Open(open) if open.sent.hashes.contains_key(&task.id));
        let kept = !task.observed.state.is_terminal() || (known && task.desired.has_container());
        let fresh = !known && !sent && task.desired.has_container();
        if !kept {
            return Told::Nothing;
        }
        let PinState::Known(pin) = pins.pin_for(raft, effects, pki, task, connection, fresh) else {
            return Told::Later;
        };
        let Some(mut assignment) = self.assignment_of(raft.store(), task, node, pin) else {
            return Told::Nothing;
        };
        if fresh {
            assignment.ids = pins.other_ids(raft.store(), (task.service, task.template), node);
        }
        Told::Assignment(Box::new(assignment))
    }

    fn assignment_of(
        &mut self,
        store: &Store,
        task: &Task,
        node: NodeId,
        pin: Option<ImagePin>,
    ) -> Option<Assignment> {
        let service = store.service(task.service)?;
        let template = service.template_of(task.template)?;
        let containers = &mut self.lead.as_mut()?.containers;
        let shared = containers.entry((task.service, task.template));
        let shared = shared.or_insert_with(|| Shared::new(store, service, template.container.clone()));
        let previous_image = shared.previous_image.clone();
        let hook = service.hook_of(task.template).filter(|_| task.slot == Slot::HOOK);
        let (container, restart) = match hook {
            Some(hook) => (Arc::new(hook.container(&template.container)), hook.restart()),
            // Its release is forgotten: it must not become a replica on its way out.
            None if task.slot == Slot::HOOK => {
                let hook = Hook::default();
                (Arc::new(hook.container(&template.container)), hook.restart())
            }
            None => (shared.spec.clone(), template.restart.clone()),
        };
        let is_replica = service.job.is_none() && task.slot != Slot::HOOK;
        // A release that the restore has paused fills an empty slot from the release before.
        let is_restored = |restored: ClusterTime| {
            let is_paused =
                |rollout: &Rollout| (rollout.state, rollout.since) == (RolloutState::Paused, restored);
            // Only a new task ends the hold: agents are not told of a change of this alone.
            task.created < restored
                || task.is_unconfirmed(service)
                || service.rollout.as_ref().is_some_and(is_paused)
        };
        let restored = store.cluster().and_then(|cluster| cluster.restored);
        let registry = if pin.is_some() {
            store.default_registry()
        } else {
            store.default_registry_for(&container.image)
        };
        Some(Assignment {
            task: task.id,
            service: service.id,
            service_name: service.spec.name.clone(),
            slot: task.slot,
            template: task.template,
            desired: task.desired,
            container,
            restart,
            is_replica,
            is_restored: restored.is_some_and(|at| match task.slot {
                Slot::HOOK => task.created < at,
                _ => is_replica && is_restored(at),
            }),
            required_volumes: control::required_volumes(store, task),
            target_ports: if is_replica { service.target_ports(task.template) } else { Vec::new() },
            pin,
            previous_image,
            ids: Vec::new(),
            registry,
            devices: task.devices.clone(),
            data: control::slot_data(store, service, task),
            node,
            node_name: store.node(node)?.facts.hostname.clone(),
        })
    }
}

/// What an assignment can say of its image.
pub(crate) enum PinState {
    /// This.
    Known(Option<ImagePin>),
    /// Wait for the answer.
    Asked,
}
