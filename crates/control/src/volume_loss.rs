//! Holds a task back while it would start with an empty or older volume in place of a lost one.
//!
//! The leader records lost copies in the state ([`CopyState`]). A task that needs one stays pending,
//! with the confirming command as its reason. For a loss that the managers have not heard of yet,
//! the assignment lists the [volumes that the node must not create](required_volumes).

use model::{
    id::NodeId,
    message,
    service::{FailoverTo, Service, Slot, TaskTemplate, task::Task},
    status::Message,
    volume::{
        VolumeSpec,
        copy::{CopyState, confirm_command},
    },
};
use planted::Bug;
use store::Store;

use crate::{
    failover,
    home::{self, Home},
    words::node_name,
};

/// Why a slot's next task must wait for a volume, with the next steps; `None`: it may be placed.
pub(crate) fn waits(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    (slot, home): (Slot, &Home),
) -> Option<Message> {
    let target = match (home, slot) {
        // These wait already, and their home says why.
        (Home::Unclear { .. } | Home::Apart { .. }, _) => return None,
        (Home::At { node, .. }, _) => Some(store.node(*node)?.id),
        (Home::Pinned(pin), _) => Some(store.node(pin.node)?.id),
        (Home::Open { .. }, Slot::Node(node)) => Some(node),
        (Home::Open { .. }, Slot::Replica(_)) => None,
    };
    template.container.volumes().find_map(|volume| {
        let loss = loss(store, service, slot, volume, target)?;
        Some(explain(store, service, volume, loss, target))
    })
}

/// The volumes of a task that its node's engine must not create.
pub fn required_volumes(store: &Store, task: &Task) -> Vec<String> {
    let Some((service, node)) = store.service(task.service).zip(task.node.and_then(|id| store.node(id)))
    else {
        return Vec::new();
    };
    let is_required = |volume: &&str| {
        node.facts.volumes.contains(*volume)
            || ((store.copy_state(volume, node.id) == Some(CopyState::Lost)
                || service.spec.external_volumes.contains(*volume))
                && loss(store, service, task.slot, volume, Some(node.id)).is_some())
    };
    let volumes = service.template_of(task.template).into_iter().flat_map(|it| it.container.volumes());
    volumes.filter(is_required).map(str::to_owned).collect()
}

/// Whether the replica whose copy was on a node may start elsewhere without it.
pub(crate) fn is_abandoned(store: &Store, template: &TaskTemplate, node: NodeId) -> bool {
    template.container.volumes().any(|volume| store.copy_state(volume, node) == Some(CopyState::Abandoned))
}

/// What a task waits for.
#[derive(Clone, Copy)]
enum Loss {
    /// The copy of this node, which may have been removed.
    Copy(NodeId),
    /// The volume had data, and no node has it.
    Everywhere,
    /// The volume is external, and the task's node does not have it.
    External,
}

/// `target`: the node on which the task would start; `None`: any.
fn loss(store: &Store, service: &Service, slot: Slot, volume: &str, target: Option<NodeId>) -> Option<Loss> {
    // By its declaration a secondary copies its primary, and is not ready before it has all data.
    let is_secondary = service.spec.failover.as_ref().is_some_and(|it| it.to == FailoverTo::Primary);
    if is_secondary || failover::is_filling(store, service) || planted::is(Bug::LostVolumeIgnored) {
        return None;
    }
    match target.and_then(|node| Some((node, store.copy_state(volume, node)?))) {
        Some((node, CopyState::Lost)) => return Some(Loss::Copy(node)),
        Some((_, CopyState::Confirmed)) => return None,
        Some((_, CopyState::Abandoned)) | None => {}
    }
    let lacks_it = |node| store.node(node).is_some_and(|node| node.facts.lacks_volume(volume));
    // The hook of a global service runs on any node, whose agent then checks the volume.
    if service.spec.external_volumes.contains(volume) && target.map_or(slot != Slot::HOOK, lacks_it) {
        return Some(Loss::External);
    }
    let spec = &store.volume(volume)?.spec;
    if store.copy_states(volume).next().is_none() {
        return is_gone(store, service, slot, spec).then_some(Loss::Everywhere);
    }
    // Other nodes' copies mean nothing to a global service, or beside a declared home.
    if matches!(slot, Slot::Node(_)) || (target.is_some() && store.has_home(volume)) {
        return None;
    }
    let (lost, _) = store.copy_states(volume).find(|(_, state)| *state == CopyState::Lost)?;
    let is_own = target.is_some_and(|node| has_own_copy(store, service, slot, spec, node));
    (!is_own).then_some(Loss::Copy(lost))
}

/// Whether no node has a volume that had data, although no copy is recorded as lost: an earlier
/// release noted the loss, or a primary's volume was removed on request and its secondary's was not.
fn is_gone(store: &Store, service: &Service, slot: Slot, volume: &VolumeSpec) -> bool {
    let is_beside_secondary = || {
        secondary_volume(store, service).is_some()
            && (volume.removed.is_some() || home::has_data(store, service, slot))
    };
    (volume.lost > volume.removed || is_beside_secondary())
        && store
            .nodes()
            .all(|node| node.facts.lists_all_volumes() && !node.facts.volumes.contains(&volume.name))
}

/// Whether a node has a copy that is in use for its own sake, and not a leftover older than the lost one.
fn has_own_copy(store: &Store, service: &Service, slot: Slot, volume: &VolumeSpec, node: NodeId) -> bool {
    let ran_there = |task: &Task| task.node == Some(node) && !task.observed.container.is_empty();
    store.node(node).is_some_and(|node| !node.facts.lacks_volume(&volume.name))
        && (store.tasks_of_slot(service.id, slot).any(ran_there)
            || volume.written_on == Some(node)
            || volume.slots.iter().any(|(_, own)| *own == node)
            || store.last_written_on(&volume.name).contains(&node))
}

/// The volume of a primary's secondary, if a node has it. The secondary need not be declared yet.
fn secondary_volume<'s>(store: &'s Store, service: &Service) -> Option<&'s str> {
    let peer = &service.spec.failover.as_ref().filter(|it| it.to == FailoverTo::Secondary)?.peer;
    let owned = store.cluster()?.volumes.iter().map(|it| &it.spec).filter(|spec| spec.service == *peer);
    owned.map(|spec| spec.name.as_str()).find(|name| store.nodes_with_volume(name).next().is_some())
}

fn explain(store: &Store, service: &Service, volume: &str, loss: Loss, target: Option<NodeId>) -> Message {
    let has_volume = |node: NodeId| store.nodes_with_volume(volume).any(|other| other == node);
    let (mut message, lost_on) = match (loss, target) {
        (Loss::Everywhere, _) => (message!(VolumeGone { volume }), None),
        (Loss::External, Some(node)) => {
            (message!(ExternalVolumeMissing { volume, node: node_name(store, node) }), None)
        }
        (Loss::External, None) => (message!(ExternalVolumeNowhere { volume }), None),
        (Loss::Copy(node), _) if store.node(node).is_none() => {
            (message!(VolumeNodeRemoved { volume, node }), None)
        }
        (Loss::Copy(node), _) if has_volume(node) => {
            (message!(VolumeRecreated { volume, node: node_name(store, node) }), Some(node))
        }
        (Loss::Copy(node), _) => {
            (message!(VolumeMissing { volume, node: node_name(store, node) }), Some(node))
        }
    };
    let place = target.or(lost_on);
    let node = place.map_or_else(|| "NODE".to_owned(), |node| node_name(store, node));
    if let Some(secondary) = secondary_volume(store, service) {
        let how = lost_on.map(|_| message!(StopAgentToFailOver { node }));
        message = message.and(message!(SecondaryHasVolume { secondary }).because(how));
    }
    // A dump is restored after the fresh start, by the replica.
    let spec = store.volume(volume).map(|known| &known.spec);
    if spec.is_some_and(|spec| spec.backed_up.is_some() && spec.hook_flag().is_empty()) {
        message = message.and(message!(RestoreBackup { volume, node }));
    }
    let start =
        if place.is_some_and(has_volume) { message!(CopyOnNode { node }) } else { message!(EmptyVolume) };
    message.and(message!(ConfirmStart { start, command: confirm_command(volume, &node), volume, node }))
}
