//! Where the data of a replica lies. A named volume belongs to the node whose engine made it: its replica runs there, or waits, and
//! never begins anew on an empty or an older copy.
//!
//! A home is stored only by an administrator, a move, a failover or the removal of a node. Otherwise
//! it is the node where the slot last had a container, or may have one; before its first one, where
//! that slot of a removed service had its copy, or the node that has a volume of that name, or is
//! about to make it for another service. So what ran before this rule stays where it is.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    cluster::UNKNOWN_HOME,
    id::NodeId,
    message,
    node::{Node, NodeClass, NodeState},
    service::{
        Mode, Service, ServiceSpec, Slot, TaskTemplate,
        item::{FileMount, ItemKind},
        job::JobStatus,
        task::{Task, TaskState},
    },
    status::Message,
    volume::{MoveStep, VolumeMove, copy::confirm_command},
};
use store::Store;

use crate::{
    failover,
    reconcile::slot::{is_on_lost_node, is_surplus},
    volume_loss,
    volumes::{local_data, local_data::Pin, writers::share_a_node},
    words::node_name,
};

/// Where a slot may have its next container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home {
    /// Anywhere: it keeps no data, or there is none yet. Better not on these nodes.
    Open { avoid: Vec<NodeId> },
    /// There.
    At { node: NodeId, volume: String },
    /// On the node that has the directories or anonymous volumes of a single replica.
    Pinned(Pin),
    /// Several nodes have a volume of that name, or another one than where it ran: nobody knows
    /// which is meant.
    Unclear { nodes: Vec<NodeId>, volume: String, replicas: Replicas },
    /// The home of `volume` is `node`, and the template's volume `other` is `elsewhere`.
    Apart { node: NodeId, volume: String, other: String, elsewhere: NodeId },
}

/// The replicas that wait for an [unclear](Home::Unclear) home, which decides the advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replicas {
    One,
    /// They may run on one node.
    Several,
    /// A home for all would leave all but one waiting.
    OnePerNode,
}

fn volumes(template: &TaskTemplate) -> impl Iterator<Item = &str> {
    template.container.volumes()
}

/// The home of a slot whose next container is made by this template.
pub(crate) fn of(store: &Store, service: &Service, template: &TaskTemplate, slot: Slot) -> Home {
    match of_volumes(store, service, template, slot) {
        open @ Home::Open { .. } => {
            local_data::pin(store, service, template, slot).map_or(open, Home::Pinned)
        }
        home => home,
    }
}

/// The same by the slot's named volumes alone.
fn of_volumes(store: &Store, service: &Service, template: &TaskTemplate, slot: Slot) -> Home {
    let open = Home::Open { avoid: Vec::new() };
    let (Slot::Replica(_), Some(volume)) = (slot, volumes(template).next()) else { return open };
    let first = match service.slots().next() {
        None if slot == Slot::HOOK && service.spec.mode != Mode::Global => next_slot(store, service),
        number => Slot::Replica(number.unwrap_or(1)),
    };
    // Elsewhere a hook would migrate an empty volume: of the two, the one that is placed first decides.
    let partner = match slot {
        Slot::HOOK if service.spec.mode == Mode::Global => return open,
        Slot::HOOK => Some(first),
        _ => (slot == first).then_some(Slot::HOOK),
    };
    let slot = if slot == Slot::HOOK { first } else { slot };
    let named = |volume: &str| volume.to_owned();
    let beside = || nodes_beside(store, service, template, slot);
    let at = |node: NodeId, volume: &str| {
        let mut others = volumes(template).filter(|other| *other != volume);
        match others.find_map(|other| Some((other, left_behind(store, service, other, node, beside)?))) {
            None => Home::At { node, volume: named(volume) },
            Some((other, UNKNOWN_HOME)) => Home::At { node: UNKNOWN_HOME, volume: named(other) },
            Some((other, elsewhere)) => {
                Home::Apart { node, volume: named(volume), other: named(other), elsewhere }
            }
        }
    };
    if let Some((volume, node)) = declared(store, template).next() {
        return at(node, volume);
    }
    let last = last_of(store, service, template, slot).and_then(|task| task.node);
    let last = last.filter(|node| !volume_loss::is_abandoned(store, template, *node));
    let is_removed = |node: NodeId| {
        let lacks = |node: &Node| node.state == NodeState::Ready && node.facts.lacks_volume(volume);
        store.node(node).is_some_and(lacks)
            && store.confirmed_nodes(volume).all(|confirmed| confirmed != node)
            && !store.tasks_of_slot(service.id, slot).any(Task::may_have_container)
    };
    if let Some(node) = last.filter(|node| !is_removed(*node)) {
        let is_there = |name: &&str| store.node(node).is_some_and(|node| node.facts.volumes.contains(*name));
        return at(node, volumes(template).find(is_there).unwrap_or(volume));
    }
    if let Some((_, node, volume)) = inherited(store, service, template).into_iter().find(|it| it.0 == slot) {
        return at(node, volume);
    }
    let beside = beside();
    // A new one may stand before the one that has data.
    let exists = |name: &&str| !holders(store, service, name).is_empty();
    let volume = volumes(template).filter(|_| last.is_none()).find(exists).unwrap_or(volume);
    let all = holders(store, service, volume);
    let mut nodes: Vec<NodeId> = all.difference(&beside).copied().collect();
    if nodes.is_empty() && last.is_none() {
        let mounts = |task: &Task| {
            service.template_of(task.template).is_some_and(|it| it.container.has_volume(volume))
        };
        let mut tasks = partner.into_iter().flat_map(|slot| store.tasks_of_slot(service.id, slot));
        nodes.extend(tasks.find_map(|task| task.node.filter(|_| task.is_active() && mounts(task))));
    }
    if nodes.is_empty() && last.is_none() && is_common(store, service, template, volume) {
        let makes_it = |task: &&Task| task.slot != slot && task.is_active() && !is_on_lost_node(store, task);
        let about_to = || store.replicas_of_service(service.id).filter(makes_it).find_map(|task| task.node);
        nodes.extend(all.first().copied().or_else(about_to));
    }
    if let Some(node) = last {
        // What another node has may have been restored there, or be of long ago.
        return match nodes.is_empty() {
            true => at(node, volume),
            false => Home::Unclear { nodes, volume: named(volume), replicas: Replicas::One },
        };
    }
    narrow(store, service, template, volume, &mut nodes);
    match nodes[..] {
        [] => of_new_volumes(store, service, template, beside),
        [node] => at(node, volume),
        _ => {
            let replicas = match (service.slots().nth(1), service.spec.template.placement.max_per_node) {
                (None, _) => Replicas::One,
                (Some(_), 1) => Replicas::OnePerNode,
                (Some(_), _) => Replicas::Several,
            };
            let may_take = replicas == Replicas::OnePerNode && users(store, service, volume).next().is_none();
            match may_take.then(|| one_of(store, service, template, slot, &nodes)).flatten() {
                Some(node) => at(node, volume),
                None => Home::Unclear { nodes, volume: named(volume), replicas },
            }
        }
    }
}

/// The slots that have never run and whose copy a removed service has left, each with its node and
/// the volume that tells.
fn inherited<'t>(
    store: &Store,
    service: &Service,
    template: &'t TaskTemplate,
) -> Vec<(Slot, NodeId, &'t str)> {
    let has_own = service.spec.template.placement.max_per_node == 1 && service.job.is_none();
    let mut own = volumes(template).filter(|volume| has_own && template.container.writes_volume(volume));
    let noted = own.find_map(|volume| {
        let slots = &store.volume(volume)?.spec.slots;
        (!slots.is_empty()).then_some((volume, slots))
    });
    let Some((volume, slots)) = noted else { return Vec::new() };
    // They may be those of a service on other nodes, which has a volume of the same name.
    let is_excluded = |(number, node): &(u32, NodeId)| {
        service.rank(*number).is_some()
            && store.node(*node).is_some_and(|node| !service.spec.template.placement.admits(node))
    };
    // With other numbers one copy would be left out, and a replica begin without one.
    let is_noted = |number: u32| slots.binary_search_by_key(&number, |(number, _)| *number).is_ok();
    let has_others = slots.iter().any(|(number, _)| service.rank(*number).is_none());
    if (has_others && !service.slots().all(is_noted)) || slots.iter().any(is_excluded) {
        return Vec::new();
    }
    let is_left = |(slot, node, _): &(Slot, NodeId, &str)| {
        let is_of_other =
            |task: &Task| task.service == service.id && ![*slot, Slot::HOOK].contains(&task.slot);
        store.node(*node).is_some_and(|node| !node.facts.lacks_volume(volume))
            && last_of(store, service, template, *slot).is_none()
            && !store.tasks_on_node(*node).any(is_of_other)
    };
    slots.iter().map(|(number, node)| (Slot::Replica(*number), *node, volume)).filter(is_left).collect()
}

/// The nodes of the copies that other slots than this one have [`inherited`].
fn inherited_beside(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    slot: Slot,
) -> impl Iterator<Item = NodeId> {
    let others = inherited(store, service, template).into_iter().filter(move |(other, ..)| *other != slot);
    others.map(|(_, node, _)| node)
}

/// Which of the copies on `nodes` a slot goes on with that has never run, where each replica has
/// its own. `None`: it matters which, since a copy would be left out or replicas know their slot.
fn one_of(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    slot: Slot,
    nodes: &[NodeId],
) -> Option<NodeId> {
    let container = &template.container;
    // The managers cannot see whether a config's template names the slot: its value is sealed.
    let is_template = |config: &FileMount| {
        store.item(ItemKind::Config, &config.name).is_some_and(|item| item.spec.template)
    };
    let knows_slot =
        container.env.values().chain(&container.hostname).any(|text| text.contains(".Task.Slot"))
            || container.configs.iter().any(is_template);
    let left: BTreeSet<Slot> =
        inherited(store, service, template).into_iter().map(|(slot, ..)| slot).collect();
    let is_new = |other: &Slot| {
        !left.contains(other) && store.tasks_of_slot(service.id, *other).all(|task| task.node.is_none())
    };
    let new: Vec<Slot> = service.slots().map(Slot::Replica).filter(is_new).collect();
    // One each, so that a node that is away keeps only one of them waiting.
    let rank = new.iter().position(|other| *other == slot).unwrap_or_default();
    nodes.get(rank).or(nodes.last()).copied().filter(|_| !knows_slot && nodes.len() <= new.len())
}

/// The nodes of a service's other slots. They have volumes of the same name, which are theirs.
fn nodes_beside(store: &Store, service: &Service, template: &TaskTemplate, slot: Slot) -> BTreeSet<NodeId> {
    let others = store.replicas_of_service(service.id).filter(|task| task.slot != slot);
    let may_have_one = |task: &&Task| !is_surplus(service, task.slot) || shares(service, template, task);
    let ran = others.filter(may_have_one).filter_map(|task| task.node);
    ran.chain(inherited_beside(store, service, template, slot)).collect()
}

/// The home of a slot whose volumes no node has yet. `beside`: the nodes of the other slots.
fn of_new_volumes(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    beside: BTreeSet<NodeId>,
) -> Home {
    let group = group(store, service);
    // A primary and its secondary are never together.
    let tied = group.iter().filter(|_| beside.is_empty() && service.spec.failover.is_none());
    let others = tied.flat_map(|member| volumes(&member.spec.template));
    for other in others.filter(|other| volumes(template).all(|own| own != *other)) {
        let all = holders(store, service, other);
        let only = all.first().filter(|_| all.len() == 1).and_then(|id| store.node(*id));
        if let Some(node) = only.filter(|node| service.spec.template.placement.admits(node)) {
            return Home::At { node: node.id, volume: other.to_owned() };
        }
    }
    let peer = service.spec.failover.as_ref().and_then(|failover| store.service_by_name(&failover.peer));
    let of_peer =
        peer.into_iter().flat_map(|peer| store.tasks_of_service(peer.id)).filter_map(|task| task.node);
    let workstations = store.nodes().filter(|node| node.spec.class == NodeClass::Workstation);
    let excluded = store
        .nodes()
        .filter(|node| group[1..].iter().any(|other| !other.spec.template.placement.admits(node)));
    let unsuited = workstations.chain(excluded).map(|node| node.id);
    Home::Open { avoid: beside.into_iter().chain(of_peer).chain(unsuited).collect() }
}

/// The homes of a service's other replicas, where each has a node and a volume to itself. A new one
/// must not go there while one of them has no container: it would take that one's data.
pub(crate) fn of_others(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    slot: Slot,
) -> Vec<NodeId> {
    if template.placement.max_per_node != 1 || slot == Slot::HOOK || service.job.is_some() {
        return Vec::new();
    }
    let mut nodes: Vec<NodeId> = inherited_beside(store, service, template, slot).collect();
    if template.container.has_exclusive_volume() {
        let others = service.slots().map(Slot::Replica).filter(|other| *other != slot);
        nodes.extend(others.filter_map(|other| last_of(store, service, template, other)?.node));
    }
    nodes
}

/// A volume of the template whose home is about to change: what a new container wrote would be lost.
pub(crate) fn changing<'t>(store: &Store, template: &'t TaskTemplate) -> Option<&'t str> {
    volumes(template).find(|name| {
        let mut all = store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
        all.any(|volume| match volume.spec.moving.as_deref().filter(|moving| moving.is_under_way()) {
            Some(moving) if volume.spec.name == *name => {
                moving.step == MoveStep::CopyRest || moving.secondary().is_some()
            }
            Some(moving) => moving.is_committed() && moving.secondary() == Some(name),
            None => false,
        })
    })
}

/// What an administrator said of the template's volumes.
fn declared<'t>(store: &Store, template: &'t TaskTemplate) -> impl Iterator<Item = (&'t str, NodeId)> {
    volumes(template)
        .filter_map(|volume| Some((volume, *store.cluster()?.settings.volume_homes.get(volume)?)))
}

/// The other services that mount a volume and can be on one node with this one.
fn users<'s>(store: &'s Store, service: &'s Service, volume: &'s str) -> impl Iterator<Item = &'s Service> {
    let meets =
        move |other: &&Service| other.id != service.id && share_a_node(store, &service.spec, &other.spec);
    all_users(store, volume).filter(meets)
}

/// The services that keep data in a volume on one node.
fn all_users<'s>(store: &'s Store, volume: &'s str) -> impl Iterator<Item = &'s Service> {
    store.services_with(volume).filter(move |service| {
        let is_over = service.removing || service.job.as_ref().is_some_and(JobStatus::is_over);
        service.spec.mode != Mode::Global
            && !is_over
            && volumes(&service.spec.template).any(|it| it == volume)
    })
}

/// Of several nodes with a volume, keeps those that can be meant for a slot that has never run.
fn narrow(store: &Store, service: &Service, template: &TaskTemplate, volume: &str, nodes: &mut Vec<NodeId>) {
    let mut prefer = |is_meant: &dyn Fn(NodeId) -> bool| {
        if nodes.len() > 1 && nodes.iter().any(|node| is_meant(*node)) {
            nodes.retain(|node| is_meant(*node));
        }
    };
    let admits = |id| store.node(id).is_some_and(|node| template.placement.admits(node));
    let is_written = |node| {
        store.tasks_on_node(node).filter(|task| task.is_active()).any(|task| {
            let has_a_home = |it: &&Service| it.job.is_none() && it.spec.mode != Mode::Global;
            let other = store.service(task.service).filter(|it| it.id != service.id).filter(has_a_home);
            other
                .and_then(|it| it.template_of(task.template))
                .is_some_and(|it| it.container.writes_volume(volume))
        })
    };
    prefer(&|node| store.confirmed_nodes(volume).any(|confirmed| confirmed == node));
    prefer(&|node| !is_of_others(store, service, volume, node));
    prefer(&|node| admits(node) && is_written(node));
    let Some(job) = &service.job else { return };
    // Each run of a cron is a new service. Those of 0.2 went wherever their constraints let them.
    prefer(&admits);
    let cron = job.cron.as_ref().and_then(|run| store.cron(run.cron));
    if let Some(cron) = cron.filter(|_| users(store, service, volume).all(|other| other.job.is_some())) {
        let runs = cron.runs.iter().filter_map(|run| store.service(run.job.as_ref()?.0));
        let runs = runs.filter(|run| run.spec.template.container.has_volume(volume));
        let tasks = runs.flat_map(|run| store.tasks_of_service(run.id));
        let last = tasks.filter(|task| !task.observed.container.is_empty()).max_by_key(|task| task.created);
        prefer(&|node| last.is_some_and(|task| task.node == Some(node)));
    }
}

/// Whether a node's copy of a volume is another service's, which constraints keep away from this one.
fn is_of_others(store: &Store, service: &Service, volume: &str, node: NodeId) -> bool {
    let uses = |other: &Service| {
        let TaskTemplate { container, placement, .. } = &other.spec.template;
        (other.spec.mode != Mode::Global && container.writes_volume(volume))
            && store.node(node).is_some_and(|node| placement.admits(node))
            && !share_a_node(store, &service.spec, &other.spec)
    };
    store.services_with(volume).any(uses)
}

/// A service and those that have to be on its node: they share a volume with it, or with
/// each other.
pub(crate) fn group<'s>(store: &'s Store, service: &'s Service) -> Vec<&'s Service> {
    let (mut group, mut next) = (vec![service], 0);
    // Each volume's users that are not in it yet: hundreds may share one.
    let (mut known, mut left) = (BTreeSet::from([service.id]), BTreeMap::<&str, Vec<&Service>>::new());
    while let Some(member) = group.get(next).copied() {
        for volume in volumes(&member.spec.template) {
            left.entry(volume).or_insert_with(|| all_users(store, volume).collect()).retain(|other| {
                if !known.contains(&other.id) && share_a_node(store, &member.spec, &other.spec) {
                    known.insert(other.id);
                    group.push(other);
                }
                !known.contains(&other.id)
            });
        }
        next += 1;
    }
    group
}

/// The nodes that have a volume, or are about to make it for another service. For a reader only
/// those of its writers, if any runs: other copies are old, or were made by a reader on every node.
fn holders(store: &Store, service: &Service, volume: &str) -> BTreeSet<NodeId> {
    let written = written_on(store, service, volume);
    if !written.is_empty() {
        return written;
    }
    let makes = |other: &Service, task: &Task| {
        let Some(template) = other.template_of(task.template) else { return false };
        let is_lost =
            is_on_lost_node(store, task) && task.node.is_some_and(|node| store.node(node).is_some());
        // Only a writer waits for a node on which it may have begun, lost or told to stop it.
        let may_make = match template.container.has_exclusive_volume() {
            true => task.is_active() || task.may_have_container(),
            false => task.is_active() && !is_on_lost_node(store, task),
        };
        // A node may be lost before it has told of its new volumes.
        let has_made = is_lost && !task.observed.container.is_empty();
        (may_make || has_made) && volumes(template).any(|it| it == volume)
    };
    let tasks = users(store, service, volume)
        .flat_map(|other| store.tasks_of_service(other.id).filter(move |task| makes(other, task)));
    let has = store.nodes().filter(|node| node.facts.volumes.contains(volume));
    has.map(|node| node.id)
        .chain(store.confirmed_nodes(volume))
        .chain(tasks.filter_map(|task| task.node))
        .collect()
}

/// The nodes on which other services write to a volume that this one only reads.
fn written_on(store: &Store, service: &Service, volume: &str) -> BTreeSet<NodeId> {
    let writes = |other: &Service, task: &Task| {
        task.is_active()
            && other.template_of(task.template).is_some_and(|it| it.container.writes_volume(volume))
    };
    if service.spec.template.container.writes_volume(volume) {
        return BTreeSet::new();
    }
    let tasks = users(store, service, volume)
        .flat_map(|other| store.tasks_of_service(other.id).filter(move |task| writes(other, task)));
    tasks.filter_map(|task| task.node).collect()
}

/// That a replica reads another copy of a volume than the one that is written to. It stays where it
/// ran: 0.2 placed it so, both copies were made at once, or they are one remote directory.
pub(crate) fn reads_apart(store: &Store, service: &Service) -> Option<Message> {
    volumes(&service.spec.template).filter(|_| service.spec.mode != Mode::Global).find_map(|volume| {
        let written = written_on(store, service, volume);
        let there = *written.first().filter(|_| written.len() == 1)?;
        let current =
            store.replicas_of_service(service.id).filter(|task| task.is_active() && store.is_current(task));
        let here = current.filter_map(|task| task.node).find(|node| *node != there)?;
        let [here, there] = [here, there].map(|node| node_name(store, node));
        Some(message!(ReadsOtherCopy { volume, here, there }))
    })
}

/// Whether the replicas of a template have one copy of a volume, and not one each: they only read
/// it, share it with another service, or it is external.
pub(crate) fn is_common(store: &Store, service: &Service, template: &TaskTemplate, volume: &str) -> bool {
    let (container, may_meet) = (&template.container, template.placement.max_per_node == 0);
    let mut others = users(store, service, volume);
    if !container.writes_volume(volume) {
        return may_meet || others.any(|other| other.spec.template.container.writes_volume(volume));
    }
    let is_exclusive = container.mounts.iter().any(|mount| mount.exclusive_volume() == Some(volume));
    !is_exclusive && may_meet && (service.spec.external_volumes.contains(volume) || others.next().is_some())
}

/// The node that has a volume which a container on `home` would not find. A lost node counts too:
/// it may be back in a second.
fn left_behind(
    store: &Store,
    service: &Service,
    volume: &str,
    home: NodeId,
    beside: impl Fn() -> BTreeSet<NodeId>,
) -> Option<NodeId> {
    let there = store.node(home)?;
    if let Some(declared) = store.cluster()?.settings.volume_homes.get(volume) {
        return Some(*declared).filter(|declared| *declared != home);
    }
    let all = there.facts.lacks_volume(volume).then(|| holders(store, service, volume))?;
    let is_ready = |node: &NodeId| store.node(*node).is_some_and(|node| node.state == NodeState::Ready);
    all.difference(&beside()).copied().min_by_key(|node| !is_ready(node)).filter(|_| !all.contains(&home))
}

/// Why a declaration cannot take the place of a service's: its constraints exclude the node
/// that has a replica's data, or it mounts a volume of another node.
pub fn excluded(store: &Store, service: &Service, new: &ServiceSpec) -> Option<Message> {
    let volume_node = |slot| of_volumes(store, service, &new.template, slot).node();
    if let Some(why) = local_data::abandoned_by(store, service, new, volume_node) {
        return Some(why);
    }
    let tasks = store.replicas_of_service(service.id).filter(|task| task.is_active());
    tasks.into_iter().find_map(|task| {
        let (node, volume) = match of(store, service, &new.template, task.slot) {
            Home::At { node, volume } => (node, volume),
            apart @ Home::Apart { .. } if task.node.is_some() => return apart.waits(store),
            _ => return None,
        };
        if let Some(why) =
            used_elsewhere(store, service, new, (node, &volume)).filter(|_| task.node == Some(node))
        {
            return Some(why);
        }
        let place = store.node(node)?;
        let broken =
            new.template.placement.constraints.iter().find(|constraint| !constraint.admits(place))?;
        let name = node_name(store, node);
        Some(message!(ConstraintExcludesVolume { node: name, volume, constraint: broken }))
    })
}

/// That a declaration adds a volume which another service has, or is about to have, on another node
/// than the one that a replica is tied to by a volume that it has already.
fn used_elsewhere(
    store: &Store,
    service: &Service,
    new: &ServiceSpec,
    (node, tie): (NodeId, &str),
) -> Option<Message> {
    let had = |volume: &str| service.spec.template.container.has_volume(volume);
    let is_declared = |volume: &str| declared(store, &new.template).any(|(name, _)| name == volume);
    let mut added = volumes(&new.template).filter(|volume| had(tie) && !had(volume) && !is_declared(volume));
    let elsewhere = |other: &Service| {
        let active = store.replicas_of_service(other.id).filter(|task| task.is_active());
        let nodes: Vec<NodeId> = active.filter_map(|task| task.node).collect();
        nodes.first().copied().filter(|_| !nodes.contains(&node))
    };
    let (volume, other, there) = added.find_map(|volume| {
        let writes = |spec: &ServiceSpec| spec.template.container.writes_volume(volume);
        let mut others = users(store, service, volume).filter(|other| writes(new) || writes(&other.spec));
        others.find_map(|other| Some((volume, &other.spec.name, elsewhere(other)?)))
    })?;
    let [here, there] = [node, there].map(|node| node_name(store, node));
    Some(message!(VolumeUsedElsewhere { other, volume, there, tie, here }))
}

/// The volume for whose move a service has no replicas until the move ends.
pub fn stopped_for_move<'s>(store: &'s Store, service: &'s Service) -> Option<&'s str> {
    let stops = |moving: &VolumeMove| {
        moving.is_under_way()
            && moving.failover.is_none()
            && moving.services.iter().any(|(id, _)| *id == service.id)
    };
    let mut all = store.cluster().filter(|_| service.spec.mode == Mode::Replicated(0))?.volumes.iter();
    all.find(|volume| volume.spec.moving.as_deref().is_some_and(stops)).map(|volume| &*volume.spec.name)
}

/// Whether an administrator said where a volume of this service is, also one that only replicas of
/// an earlier release have.
pub(crate) fn is_declared(store: &Store, service: &Service) -> bool {
    service.templates.values().any(|template| declared(store, template).next().is_some())
}

/// Whether this task tells where its slot's data is. Without it an older copy or a backup could
/// pass for the newest data, also if its node is removed only later.
pub(crate) fn is_known_by(store: &Store, task: &Task) -> bool {
    if store.service(task.service).is_some_and(|service| local_data::is_record(store, service, task)) {
        return true;
    }
    let has_data = |service: &&Service| task.slot != Slot::HOOK && keeps(service, task);
    let Some(service) = store.service(task.service).filter(has_data) else { return false };
    last_of(store, service, &service.spec.template, task.slot).is_some_and(|last| last.id == task.id)
}

/// Whether a slot has had a container with one of its service's volumes, as far as its tasks tell.
pub(crate) fn has_data(store: &Store, service: &Service, slot: Slot) -> bool {
    last_of(store, service, &service.spec.template, slot).is_some()
}

/// Whether a slot has no replica, and the next one would begin with empty volumes, or with a copy
/// that is no slot's although a surplus one with data was in use later.
pub(crate) fn is_unused(store: &Store, service: &Service, slot: Slot) -> bool {
    let tasks = || store.tasks_of_slot(service.id, slot);
    let has_no_volume = volumes(&service.spec.template).next().is_none();
    if has_no_volume || tasks().any(Task::is_active) || has_data(store, service, slot) {
        return false;
    }
    let ended = tasks().map(|task| task.since).max();
    let is_later = |task: &Task| {
        (ended.is_some_and(|ended| ended < task.since) && is_surplus(service, task.slot))
            && has_data(store, service, task.slot)
    };
    store.replicas_of_service(service.id).any(is_later)
        || matches!(of(store, service, &service.spec.template, slot), Home::Open { .. })
}

/// The slot that a service without replicas would fill first.
fn next_slot(store: &Store, service: &Service) -> Slot {
    let first = Slot::Replica(1);
    let slots = store.replicas_of_service(service.id).map(|task| task.slot);
    let with_data = slots.filter(|slot| has_data(store, service, *slot)).min();
    with_data.filter(|_| is_unused(store, service, first)).unwrap_or(first)
}

/// The removed node that had a replica's volumes.
fn removed_home(store: &Store, service: &Service, slot: Slot) -> Option<NodeId> {
    let template = &service.spec.template;
    let is_replica = matches!(slot, Slot::Replica(_)) && slot != Slot::HOOK && service.job.is_none();
    if !is_replica || declared(store, template).next().is_some() {
        return None;
    }
    let node = last_of(store, service, template, slot)?.node?;
    (store.node(node).is_none() && !volume_loss::is_abandoned(store, template, node)).then_some(node)
}

/// Whether a replica waits for its data, which was on a removed node. It is the first to be scaled
/// away.
pub(crate) fn waits_for_removed(store: &Store, service: &Service, slot: Slot) -> bool {
    store.tasks_of_slot(service.id, slot).any(|task| task.is_active() && task.node.is_none())
        && removed_home(store, service, slot).is_some()
}

/// That one of several replicas had its own copy on a removed node.
pub(crate) fn removed(store: &Store, service: &Service, slot: Slot) -> Option<Message> {
    let template = &service.spec.template;
    let has_own = template.container.has_exclusive_volume() || template.placement.max_per_node == 1;
    service.slots().nth(1).filter(|_| has_own)?;
    let (node, volume) = (removed_home(store, service, slot)?, volumes(template).next()?);
    Some(message!(VolumeNodeRemoved { volume, node }))
}

/// The same, and how the service gets a replica in its place.
pub(crate) fn how_to_give_up(store: &Store, service: &Service, slot: Slot) -> Option<Message> {
    let removed = removed(store, service, slot)?;
    let template = &service.spec.template;
    let volume = volumes(template).next()?;
    let beside = nodes_beside(store, service, template, slot);
    let (start, node) = match store.nodes_with_volume(volume).find(|node| !beside.contains(node)) {
        Some(node) => (message!(CopyOnNode { node: node_name(store, node) }), node_name(store, node)),
        None => (message!(EmptyVolume), "NODE".to_owned()),
    };
    Some(removed.and(message!(ConfirmReplicaStart {
        start,
        command: confirm_command(volume, &node),
        volume,
        node
    })))
}

/// The task of the slot's newest container that had one of the template's volumes.
fn last_of<'s>(store: &'s Store, service: &Service, template: &TaskTemplate, slot: Slot) -> Option<&'s Task> {
    // A node that fell silent may have started it since its last report, or may not have told of it
    // again since it registered anew. Readers and those who share a volume need not wait for it.
    let is_writer = template.container.has_exclusive_volume();
    let may_run = |task: &Task| {
        let is_silent = is_on_lost_node(store, task) || !task.is_active();
        is_writer && is_silent && (task.may_have_container() || task.observed.state == TaskState::Lost)
    };
    let tasks = store.tasks_of_slot(service.id, slot);
    let ran = tasks
        .filter(|task| task.node.is_some())
        .filter(|task| !task.observed.container.is_empty() || may_run(task))
        .filter(|task| shares(service, template, task));
    ran.max_by_key(|task| (task.created, task.id))
}

/// Whether a task mounts one of the template's volumes.
fn shares(service: &Service, template: &TaskTemplate, task: &Task) -> bool {
    let own = service.template_of(task.template);
    own.is_none_or(|own| volumes(own).any(|volume| volumes(template).any(|other| other == volume)))
}

/// Why a task is not where its volume is; `None`: it is, or has none.
pub(crate) fn moved(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    // A global service has a volume on each node, and its task would be made there again.
    if service.spec.mode == Mode::Global {
        return None;
    }
    let (volume, home) =
        declared(store, service.template_of(task.template)?).find(|(_, home)| task.node != Some(*home))?;
    if home == UNKNOWN_HOME {
        return Some(unknown(volume));
    }
    Some(message!(HomeMoved { volume, node: node_name(store, home) }))
}

/// Whether a volume has a declared home, and was removed there and everywhere else or never made.
fn is_nowhere(store: &Store, volume: &str) -> bool {
    store.has_home(volume) && store.nodes().all(|node| node.facts.lacks_volume(volume))
}

fn unknown(volume: &str) -> Message {
    message!(HomeUnknown { volume })
}

/// That the machine of a lost or removed node has joined again, as another node, and still has a
/// volume of the service. Nothing proves that it is the same machine, so an administrator decides.
pub(crate) fn joined_again(
    store: &Store,
    service: &Service,
    former: NodeId,
    volume: &str,
) -> Option<Message> {
    let is_same_machine = |node: &Node| match store.node(former) {
        Some(known) => node.facts.hostname == known.facts.hostname && node.joined > known.joined,
        // Its name went with it. A node that is younger than its last task has no old copy.
        None => {
            let there = store.tasks_of_service(service.id).filter(|task| task.node == Some(former));
            there.map(|task| task.created).max().is_some_and(|last| node.joined > last)
        }
    };
    // A failover that has failed may have made the volume there.
    let tried = failover::moving(store, volume).filter(|moving| moving.from == former);
    let mut nodes = store.nodes().filter(|node| node.facts.volumes.contains(volume));
    let may_be_tried = |node: &Node, tried: &VolumeMove| {
        tried.to == node.id || tried.failover.as_ref().is_some_and(|failover| node.joined < failover.lost)
    };
    let node = nodes.find(|node| is_same_machine(node) && !tried.is_some_and(|it| may_be_tried(node, it)))?;
    let (name, id) = (&node.facts.hostname, node.id);
    Some(message!(MachineJoinedAgain { node: name, volume, id }))
}

/// Whether a task has data on its node, so that no constraint takes it away from there.
pub(crate) fn keeps(service: &Service, task: &Task) -> bool {
    let template = service.template_of(task.template);
    matches!(task.slot, Slot::Replica(_))
        && (template.is_some_and(|template| volumes(template).next().is_some())
            || task.pinned_by(service).is_some())
}

impl Home {
    /// The node, if there is exactly one.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            Home::At { node, .. } | Home::Pinned(Pin { node, .. }) => Some(*node),
            Home::Open { .. } | Home::Unclear { .. } | Home::Apart { .. } => None,
        }
    }

    /// What a replica waits for that cannot run at home; `None`: it has none.
    pub(crate) fn waits(&self, store: &Store) -> Option<Message> {
        match self {
            Home::Open { .. } => None,
            Home::Pinned(pin) => Some(pin.waits(store)),
            Home::At { node: UNKNOWN_HOME, volume } => Some(unknown(volume)),
            Home::At { node, volume } if store.node(*node).is_none() => {
                Some(message!(HomeRemoved { volume, node }))
            }
            Home::At { node, volume } if is_nowhere(store, volume) => {
                Some(message!(WaitsForEmptyHome { node: node_name(store, *node), volume }))
            }
            Home::At { node, volume } => {
                Some(message!(WaitsForHome { node: node_name(store, *node), volume }))
            }
            Home::Apart { node, volume, other, elsewhere } => {
                let [here, there] = [node, elsewhere].map(|node| node_name(store, *node));
                let mend = match store.node(*elsewhere).is_some_and(|node| node.state == NodeState::Ready) {
                    true => message!(MoveVolumeTogether { other, here }),
                    false => message!(MoveVolumeLater { there }),
                };
                Some(message!(VolumesApart { volume, here, other, there, advice: mend }))
            }
            Home::Unclear { nodes, volume, replicas } => {
                let names: Vec<String> = nodes.iter().map(|node| node_name(store, *node)).collect();
                let who = match &names[..] {
                    [name] => {
                        message!(VolumeOnOtherNode { node: name, volume })
                    }
                    _ => message!(VolumeOnSeveralNodes { nodes: names.join(" and "), volume }),
                };
                Some(match replicas {
                    Replicas::One => message!(HomeUnclear { holders: who, volume }),
                    Replicas::Several => message!(HomeUnclearForReplicas { holders: who, volume }),
                    Replicas::OnePerNode => message!(CopiesUnassigned { holders: who, volume }),
                })
            }
        }
    }

    /// The same, with how long its node has been away; `None` also when that is there, and lacks
    /// something.
    pub(crate) fn waits_since(&self, store: &Store) -> Option<Message> {
        if self.node().and_then(|node| store.node(node)).is_some_and(|node| node.state == NodeState::Ready) {
            return None;
        }
        let Home::At { node, .. } = self else { return self.waits(store) };
        let away = store.node(*node).filter(|node| node.state == NodeState::Down);
        let waits = self.waits(store)?;
        Some(match away {
            Some(node) => {
                message!(HomeAway { why: waits, seconds: store.time().since(node.since).as_secs() })
            }
            None => waits,
        })
    }
}
