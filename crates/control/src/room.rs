//! What a change would mean for the replicas of a node: asked before it is drained or labelled, a
//! volume is moved, or a replica is stopped for its successor.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    command::Decision,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{Availability, Node, NodeSpec, NodeState},
    service::{
        Service, Slot, TaskTemplate, TemplateVersion,
        container::ContainerSpec,
        task::{DesiredState, Task},
    },
    status::{Message, ReasonCode},
    time::ClusterTime,
};
use store::Store;

use crate::{
    claims, enforce, home,
    home::Home,
    needs,
    pass::Pass,
    reconcile::{
        restart::{runs_once, was_rejected_for},
        slot::{fits_nowhere, node_of},
    },
    scheduler::{
        Batch, Want, fits, lack,
        nodes::Nodes,
        view::{follow, without_standby},
    },
    slots, standby,
    volumes::{local_data, local_data::Pin},
    words::{node_name, slot_name},
};

/// Of so many other nodes each is named with what it lacks; of more they are counted.
const NAMED_NODES: usize = 8;

/// A replica that no other node can take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stuck {
    /// Its task.
    pub task: TaskId,
    /// Its service and slot, such as `ispyb.2`.
    pub replica: String,
    /// What is missing, and where.
    pub why: Message,
}

/// The replicas that no other node can take, by the ready node that has them.
pub(crate) type StuckByNode = BTreeMap<NodeId, Vec<Stuck>>;

/// The replicas that have nowhere to go when a node gets this declaration now, which drains it or
/// takes labels away. Tasks of global services are none: they belong to their node. Empty for a
/// node that is down, where nothing is taken away. Linear in all tasks and nodes.
pub fn stuck(store: &Store, id: NodeId, spec: &NodeSpec) -> Vec<Stuck> {
    let Some(node) = store.node(id).filter(|node| node.state == NodeState::Ready) else { return Vec::new() };
    let mut nodes = without_standby(store);
    let changed = Node { spec: spec.clone(), ..node.clone() };
    nodes.upsert(&changed);
    let leaves = |task: &&Task| {
        spec.availability == Availability::Drain || broken(store, task, node, &changed).is_some()
    };
    let is_new = node.spec.availability != Availability::Drain;
    let own: Vec<&Task> =
        store.tasks_on_node(id).filter(|task| is_new && task.is_active()).filter(leaves).collect();
    stuck_on_all(store, nodes, &own, store.time()).remove(&id).unwrap_or_default()
}

/// The same of all drained nodes at once, and of the `new` tasks that would have to leave another
/// one. `nodes`: the view as the store gives it, without what stands by.
pub(crate) fn stuck_on_all<'s>(
    store: &'s Store,
    mut nodes: Nodes,
    new: &[&'s Task],
    now: ClusterTime,
) -> StuckByNode {
    let counts = |task: &&Task| match task.slot {
        Slot::HOOK => false,
        Slot::Replica(_) => true,
        Slot::Node(_) => store.service(task.service).is_some_and(runs_once),
    };
    // What is leaving other nodes takes its room first. Drains that are under way have one order
    // between them, or each would leave a place to the other.
    let is_new = |task: &Task| new.first().is_some_and(|first| first.node == task.node);
    let drained = store.nodes().filter(|other| other.spec.availability == Availability::Drain);
    // A release has stopped it, and its node takes no successor.
    let is_stopped = |task: &&Task| {
        let until = store.service(task.service).and_then(|service| claims::lasts_until(service, task));
        !store.tasks_of_slot(task.service, task.slot).any(Task::is_active)
            && until.is_none_or(|until| now < until)
    };
    let tasks_of = |node: &Node| store.tasks_on_node(node.id);
    let closed = claims::closed_nodes(store).flat_map(tasks_of).filter(is_stopped);
    let leaving = drained.flat_map(tasks_of).chain(closed).filter(|task| needs_room(store, task));
    let mut tasks: Vec<_> = leaving.chain(new.iter().copied()).filter(counts).collect();
    // A job leaves the room to a replica, which must not leave it to the job.
    let is_job = |task: &Task| store.service(task.service).is_some_and(|service| service.job.is_some());
    tasks.sort_unstable_by_key(|task| {
        (is_new(task), is_job(task), task.is_active(), task.service, task.slot, task.id)
    });
    let mut batch = Batch::default();
    let mut stuck = StuckByNode::new();
    for task in tasks {
        let Some(id) = task.node else { continue };
        let Some(service) = store.service(task.service).filter(|service| !service.removing) else { continue };
        let version = enforce::template(store, service, task);
        let Some(template) = service.template_of(version) else { continue };
        nodes.release(task.id);
        let home = home::of(store, service, template, task.slot);
        let only = home.node();
        let want = Want { service, version, only, avoid: &[], hook: false };
        let why = match home {
            _ if runs_once(service) => {
                message!(JobWouldFail)
            }
            Home::At { node, volume } if node == id => {
                message!(VolumeOnThisNode { volume })
            }
            Home::Pinned(pin) if pin.node == id => {
                let unpin = local_data::how_to_unpin(&service.spec.name);
                message!(LocalDataOnThisNode { data: pin.data, advice: unpin })
            }
            _ if let Some(needed) = needs::missing(store, service)
                .filter(|_| task.observed.is_healthy() || !task.may_have_container()) =>
            {
                message!(SuccessorWouldWait { awaited: needed })
            }
            _ => {
                // A drain that is under way waits for none of them: nothing would say that the path
                // is there by now.
                let barred = if is_new(task) { without_path(store, service, template) } else { Vec::new() };
                match batch.place_but_on(&mut nodes, want, &barred, || task.id) {
                    Ok(_) => continue,
                    Err(_) if !barred.is_empty() && fits(&mut nodes, want) => {
                        let names: Vec<_> = barred.iter().map(|id| node_name(store, *id)).collect();
                        message!(PathWasMissing { nodes: names.join(", ") })
                    }
                    Err(reason) => missing(store, &mut nodes, want, id).unwrap_or(reason.message),
                }
            }
        };
        if task.is_active() && store.node(id).is_some_and(|node| node.state == NodeState::Ready) {
            stuck.entry(id).or_default().push(Stuck {
                task: task.id,
                replica: format!("{}.{}", service.spec.name, slot_name(store, task.slot)),
                why,
            });
        }
    }
    stuck
}

/// The nodes whose newest task with these mounts was rejected for a missing path.
fn without_path(store: &Store, service: &Service, template: &TaskTemplate) -> Vec<NodeId> {
    let is_alike = |task: &&Task| {
        service.template_of(task.template).is_some_and(|it| it.container.mounts == template.container.mounts)
    };
    let mut tasks: Vec<&Task> = store.tasks_of_service(service.id).filter(is_alike).collect();
    tasks.sort_by_key(|task| task.since);
    let newest: BTreeMap<NodeId, &Task> = tasks.into_iter().filter_map(|it| Some((it.node?, it))).collect();
    newest
        .into_iter()
        .filter(|(_, task)| was_rejected_for(task, ReasonCode::BindSourceMissing))
        .map(|(node, _)| node)
        .collect()
}

/// Whether a node keeps its replicas but takes no successor of them.
pub(crate) fn takes_no_successor(store: &Store, node: &Node) -> bool {
    match node.spec.availability {
        Availability::Active => store.has_outdated_agent(node),
        Availability::Pause => true,
        Availability::Drain => false,
    }
}

/// Whether a task of a drained or paused node is still to get a successor on another one.
pub(crate) fn needs_room(store: &Store, task: &Task) -> bool {
    let is_wanted = |service: &Service| {
        matches!(task.slot, Slot::Replica(number) if service.rank(number).is_some())
            && service.job.as_ref().is_none_or(|job| !job.is_over())
    };
    let slot = || store.tasks_of_slot(task.service, task.slot).filter(|other| other.node.is_some());
    let is_successor = |other: &Task| other.is_active() && other.node != task.node;
    let is_past =
        |other: &Task| other.id == task.id || (other.created <= task.created && !other.may_have_container());
    // Its successor is placed in the pass that finds it ended, but maybe after others have asked.
    let was_last = task.desired == DesiredState::Stopped && slot().all(is_past);
    ((task.may_have_container() || was_last) && !task.stands_by())
        && store.service(task.service).is_some_and(is_wanted)
        && !slot().any(is_successor)
}

/// Whether a replica of the newest template would fit on a node if those were gone from it whose
/// successors wait for a node. Linear in the node's tasks and the plan.
pub(crate) fn fits_in_their_place(pass: &Pass<'_>, service: &Service, node: &Node) -> bool {
    let store = pass.store;
    let is_awaited = |task: &Task| {
        let mut slot = store.tasks_of_slot(task.service, task.slot);
        task.service == service.id && slot.any(|next| next.is_active() && next.node.is_none())
    };
    let mut then = view_without(store, node, is_awaited);
    for decision in &pass.decisions {
        if let Decision::CreateTask { id, service: other, template: version, node: on, .. } = decision
            && (*other != service.id && *on == Some(node.id))
            && let Some(template) = store.service(*other).and_then(|it| it.template_of(*version))
            && let Some(number) = then.number(node.id)
        {
            let shape = then.shape_for(*other, *version, template);
            then.hold(*id, number, shape, None);
        }
    }
    let mut now = then.clone();
    let is_stopping = |task: &&Task| task.desired == DesiredState::Stopped && task.may_have_container();
    for task in store.tasks_on_node(node.id).filter(|task| task.service != service.id).filter(is_stopping) {
        follow(&mut now, store, task.id, Some(task));
    }
    // Where the room of other services' stopping replicas is enough, and theirs is not, their end
    // would cost a replica and bring nothing.
    fit_into(now, &[service], node)
        || (fit_into(then, &[service], node) && !fit_without(store, &[service], node, |_| false))
}

/// Whether a replica of the newest template would fit on a node where one of another service is
/// being stopped that may have stood by.
pub(crate) fn is_being_made(pass: &Pass<'_>, service: &Service) -> bool {
    let others = ending_standby(pass).iter().filter(|(of, _)| *of != service.id);
    let mut nodes = others.filter_map(|(_, id)| pass.store.node(*id));
    nodes.any(|node| fit_without(pass.store, &[service], node, |_| false))
}

/// The nodes that would take a task once what stands by there, or may have, is gone.
pub(crate) fn after_standby(pass: &Pass<'_>, want: Want<'_>) -> BTreeSet<NodeId> {
    let store = pass.store;
    let ending = ending_standby(pass).iter().map(|(_, node)| *node);
    let mut nodes: BTreeSet<NodeId> = pass.soft.standby.values().copied().chain(ending).collect();
    let takes = |node: &Node| lack(&mut view_without(store, node, |_| false), want, node.id).is_none();
    nodes.retain(|id| want.only.is_none_or(|only| only == *id) && store.node(*id).is_some_and(takes));
    nodes
}

/// Where a service's replicas are being stopped that may have stood by. Linear in all tasks, once
/// in a pass.
fn ending_standby<'p>(pass: &'p Pass<'_>) -> &'p BTreeSet<(ServiceId, NodeId)> {
    let store = pass.store;
    let stood_by = |task: &Task| {
        let Some(other) = store.service(task.service) else { return false };
        other.template_of(task.template).is_some_and(|own| other.spec.keeps_standby_of(&own.container))
            && store.tasks_of_slot(task.service, task.slot).any(Task::is_active)
    };
    pass.ending_standby.get_or_init(|| {
        let is_ending = |task: &Task| task.desired == DesiredState::Stopped && task.may_have_container();
        let tasks = store.tasks().filter(|task| is_ending(task) && stood_by(task));
        tasks.filter_map(|task| Some((task.service, task.node?))).collect()
    })
}

/// Whether a service that this one needs has no replica, and its release lacks only the room of
/// `old`, whose successor would fit beside it. Each would wait for the other.
pub(crate) fn is_in_the_way(store: &Store, service: &Service, old: &Task) -> bool {
    let (Some(node), Some(was)) = (node_of(store, old), service.template_of(old.template)) else {
        return false;
    };
    // A successor that takes the same room frees none.
    let (was, new) = (&was.container, &service.spec.template.container);
    if (&was.resources, &was.counted, &was.ports) == (&new.resources, &new.counted, &new.ports) {
        return false;
    }
    let needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name));
    needed.filter(|needed| needed.is_rolling()).any(|needed| {
        let active = || store.replicas_of_service(needed.id).filter(|task| task.is_active());
        let Some(first) = active().next().filter(|_| active().all(fits_nowhere)) else { return false };
        let home = home::of(store, needed, &needed.spec.template, first.slot);
        home.node().is_none_or(|at| at == node.id)
            && !fit_without(store, &[needed], node, |_| false)
            && fit_without(store, &[needed, service], node, |task| task.id == old.id)
    })
}

/// Whether a node would take a task without what stands by there, is being stopped, or is of
/// another release of the same service. Linear in the node's tasks.
pub(crate) fn fits_beside_what_stays(store: &Store, want: Want<'_>, id: NodeId) -> bool {
    let Some(node) = store.node(id) else { return false };
    let goes = |task: &Task| task.service == want.service.id && task.template != want.version;
    lack(&mut view_without(store, node, goes), want, id).is_none()
}

/// The view of one node with its active tasks, but for some.
fn view_without(store: &Store, node: &Node, goes: impl Fn(&Task) -> bool) -> Nodes {
    let mut nodes = Nodes::new(store);
    nodes.upsert(node);
    for task in store.tasks_on_node(node.id).filter(|task| task.is_active() && !goes(task)) {
        follow(&mut nodes, store, task.id, Some(task));
    }
    nodes
}

/// Whether a node would have room for a new replica of each service without some of its tasks.
fn fit_without(store: &Store, services: &[&Service], node: &Node, goes: impl Fn(&Task) -> bool) -> bool {
    fit_into(view_without(store, node, goes), services, node)
}

fn fit_into(mut nodes: Nodes, services: &[&Service], node: &Node) -> bool {
    let mut batch = Batch::default();
    services.iter().zip(0..).all(|(service, number)| {
        let want = Want { service, version: service.template, only: Some(node.id), avoid: &[], hook: false };
        batch.place(&mut nodes, want, || TaskId(u64::MAX - number)).is_ok()
    })
}

/// Whether some node would take a replica of the newest template in this slot now.
pub(crate) fn has_place(store: &Store, nodes: &mut Nodes, service: &Service, slot: Slot) -> bool {
    has_place_for(store, nodes, service, (service.template, &service.spec.template), slot)
}

/// Whether a replica has to stay on a node whose drain was not forced: its successor, which is of
/// this version, could not start on another one. On a node that has lost a label it stays only
/// while a standby makes room.
pub(crate) fn stays_for_room(
    pass: &mut Pass<'_>,
    service: &Service,
    task: &Task,
    version: TemplateVersion,
) -> bool {
    let store = pass.store;
    let is_forced = |node: &Node| node.spec.availability == Availability::Drain && !node.spec.drains_if_room;
    let node = node_of(store, task).filter(|node| !is_forced(node));
    let Some((node, template)) = node.zip(service.template_of(version)) else { return false };
    if !matches!(task.slot, Slot::Replica(_)) || home::moved(store, service, task).is_some() {
        return false;
    }
    let insists = node.spec.drains_if_room;
    if insists && needs::missing(store, service).is_some() {
        return true;
    }
    if !has_place_for(store, pass.nodes, service, (version, template), task.slot) {
        return standby::make_room_ahead(pass, service, version, task.slot) || insists;
    }
    // A place is taken only when the old replica has stopped, so others may count on the same one.
    let ContainerSpec { resources, counted, ports, .. } = &template.container;
    let takes_room = resources.memory_reserve > 0
        || resources.cpu_reserve_millis > 0
        || template.placement.max_per_node > 0
        || !(counted.is_empty() && ports.is_empty());
    if !insists || !takes_room || version != enforce::template(store, service, task) {
        return false;
    }
    let all = || {
        // The kept view without what this plan has placed: building one would read every task.
        let mut nodes = pass.nodes.clone();
        for taken in &pass.soft.tentative {
            follow(&mut nodes, store, taken.task, store.task(taken.task));
        }
        stuck_on_all(store, nodes, &[], pass.now)
    };
    let here = pass.stuck.get_or_insert_with(all).get(&node.id);
    here.is_some_and(|here| here.iter().any(|stuck| stuck.task == task.id))
}

fn has_place_for(
    store: &Store,
    nodes: &mut Nodes,
    service: &Service,
    (version, template): (TemplateVersion, &TaskTemplate),
    slot: Slot,
) -> bool {
    let want = Want { service, version, only: None, avoid: &[], hook: false };
    match home::of(store, service, template, slot) {
        Home::At { node, .. } | Home::Pinned(Pin { node, .. }) => {
            store.node(node).is_some() && lack(nodes, want, node).is_none()
        }
        Home::Open { .. } => fits(nodes, want),
        Home::Unclear { .. } | Home::Apart { .. } => false,
    }
}

/// Whether a node has as much memory and CPU as a template reserves, whatever runs there. One
/// whose engine has not answered yet may have.
pub(crate) fn is_large_enough(node: &Node, template: &TaskTemplate) -> bool {
    let wanted = &template.container.resources;
    node.facts.memory == 0
        || (wanted.memory_reserve <= node.facts.memory && wanted.cpu_reserve_millis <= node.facts.cpu_millis)
}

/// Why a node's new class or labels would disturb what runs there or end its freeze; `None`: they
/// would not.
pub fn disturbed(store: &Store, node: &Node, spec: &NodeSpec) -> Option<Message> {
    if spec.class != node.spec.class {
        return Some(message!(ClassChange));
    }
    let changed = Node { spec: spec.clone(), ..node.clone() };
    if let Some((freeze, _)) = store.freeze_of(node.id, store.time()).filter(|(of, _)| !of.covers(&changed)) {
        return Some(message!(FreezeWouldEnd { freeze: freeze.spec.name }));
    }
    let mut tasks = store.tasks_on_node(node.id).filter(|task| task.is_active());
    tasks.find_map(|task| broken(store, task, node, &changed))
}

/// The constraint of a task that its node meets now and would not after a change.
fn broken(store: &Store, task: &Task, node: &Node, changed: &Node) -> Option<Message> {
    let service = store.service(task.service)?;
    let mut constraints = enforce::constraints(store, service, task)?;
    let broken = constraints.find(|constraint| constraint.admits(node) && !constraint.admits(changed))?;
    Some(message!(ServiceNeedsConstraint { service: service.spec.name, constraint: broken }))
}

/// The first of these services whose replicas, so many of each, would not all fit on a node, and
/// why. Linear in all tasks and nodes.
pub fn lacks<'s>(
    store: &'s Store,
    replicas: &[(ServiceId, u32)],
    node: NodeId,
) -> Option<(&'s Service, Message)> {
    let (mut nodes, mut batch, mut ids) = (without_standby(store), Batch::default(), (1..).map(TaskId));
    for (service, count) in replicas.iter().filter_map(|(id, count)| Some((store.service(*id)?, *count))) {
        let version = slots::next_version(store, service);
        let want = Want { service, version, only: Some(node), avoid: &[], hook: false };
        for _ in 0..count {
            let id = || ids.find(|id| store.task(*id).is_none()).unwrap_or_default();
            if let Err(reason) = batch.place(&mut nodes, want, id) {
                return Some((service, lack(&mut nodes, want, node).unwrap_or(reason.message)));
            }
        }
    }
    None
}

/// What each other node lacks; `None` when there are too many to name them.
fn missing(store: &Store, nodes: &mut Nodes, want: Want<'_>, drained: NodeId) -> Option<Message> {
    let others: Vec<NodeId> = store.nodes().map(|node| node.id).filter(|id| *id != drained).collect();
    if others.is_empty() {
        return Some(message!(NoOtherNode));
    }
    let lacks = |id: &NodeId| {
        Some(message!(NodeLacks { node: node_name(store, *id), cause: lack(nodes, want, *id)? }))
    };
    (others.len() <= NAMED_NODES)
        .then(|| message!(NodesLack { nodes: Vec::from_iter(others.iter().filter_map(lacks)) }))
}
