//! Room that jobs leave to replicas which are about to need it.
//!
//! Services are looked at before jobs, which is enough for a replica that can be placed at once.
//! One that pauses after a rejection, waits for a need or a failover, or is still leaving a drained
//! or paused node would lose its room to a queue, and stay down until a job ends. So it has a claim
//! to the place that it would get now, which counts as taken while a job is placed.
//!
//! Nothing is stored: claims follow from the state and from what the plan has decided for services.
//! They end by themselves, but that of a failover lasts for as long as it is tried. They hold no
//! job back that one of these replicas needs.
//!
//! A release on a paused node stops a replica before its successor has a place, so it too
//! [leaves room](has_free_place), though not to tasks that wait.
//!
//! A primary whose secondary was stopped for it can start on that node only, and has no task until
//! the files are its own. Its place is [kept](keep) from other replicas too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    command::Decision,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{Availability, Node, NodeState},
    service::{
        Service, Slot, TaskTemplate, TemplateVersion,
        task::{Inheritance, PendingReason, Task, TaskState},
    },
    time::ClusterTime,
};
use store::Store;

use crate::{
    failover,
    failover::Target,
    home,
    home::Home,
    needs,
    pass::{Key, Pass},
    room,
    scheduler::{Batch, Want, load::host_ports, nodes::Nodes},
    slots,
    volumes::local_data::Pin,
};

/// After so many rejections in a row, which take four minutes, a replica may never start.
const MAX_REJECTIONS: u32 = 10;
/// Each job that fits takes a look at all of them.
const MAX_CLAIMS: usize = 1_000;

/// The claims of one pass.
#[derive(Default, PartialEq)]
pub(crate) struct Claims {
    places: Vec<Claim>,
    /// The names of all that their replicas need, also through others.
    needed: BTreeSet<String>,
    /// When the first one ends by itself.
    until: Option<ClusterTime>,
}

impl Claims {
    fn hold(&self, nodes: &mut Nodes) {
        for (index, claim) in self.places.iter().enumerate() {
            if let Some(number) = nodes.number(claim.node) {
                nodes.hold(stand_in(index), number, claim.shape, None);
            }
        }
    }
}

#[derive(PartialEq)]
struct Claim {
    service: ServiceId,
    node: NodeId,
    shape: u32,
}

/// What a slot will ask for.
struct Due {
    version: TemplateVersion,
    avoid: Vec<NodeId>,
    until: Option<ClusterTime>,
    /// Where it goes instead of its home, which is lost.
    failover: Option<Target>,
    /// It has a task already, which has no node.
    waits: bool,
    /// Its replica has not been told to stop yet.
    runs: bool,
}

/// The place of a primary on the node of its stopped secondary.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kept {
    service: ServiceId,
    version: TemplateVersion,
    node: NodeId,
}

/// All of them. None is kept for a primary that would not fit anyway. Linear in the volumes.
pub(crate) fn kept(store: &Store) -> Vec<Kept> {
    let places = failover::arriving(store).filter_map(|(service, node)| {
        let version = slots::next_version(store, service);
        let template = service.template_of(version)?;
        let want = Want { service, version, only: Some(node), avoid: &[], hook: false };
        let is_kept = takes_room(template) && room::fits_beside_what_stays(store, want, node);
        is_kept.then_some(Kept { service: service.id, version, node })
    });
    places.collect()
}

/// Before the `turn` of a service: the places of the others count as taken. `None` gives all back.
pub(crate) fn keep(pass: &mut Pass<'_>, turn: Option<ServiceId>) {
    let store = pass.store;
    // Two primaries of which a node has room for one would leave it to each other for ever.
    let own = pass.soft.kept.iter().filter(|place| Some(place.service) == turn);
    let own: BTreeSet<NodeId> = own.map(|place| place.node).collect();
    for (index, place) in pass.soft.kept.iter().enumerate() {
        let task = stand_in(MAX_CLAIMS + index);
        pass.nodes.release(task);
        if turn.is_some()
            && !own.contains(&place.node)
            && let Some(number) = pass.nodes.number(place.node)
            && pass.nodes.service(place.service).is_none_or(|load| load.on(number) == 0)
            && let Some(template) = store.service(place.service).and_then(|it| it.template_of(place.version))
        {
            let shape = pass.nodes.shape_for(place.service, place.version, template);
            pass.nodes.hold(task, number, shape, None);
        }
    }
}

/// Before a task of a job is placed: the claims count as taken until [`release`]. Not for a job
/// that finds no room anyway, so that it need not be looked at again when they change.
pub(crate) fn hold(pass: &mut Pass<'_>, want: Want<'_>, template: &TaskTemplate) {
    if want.service.job.is_none() || pass.holds_claims {
        return;
    }
    let claims = all(pass);
    let is_free = claims.places.is_empty() || claims.needed.contains(&want.service.spec.name);
    if is_free || !reserves(template) || !pass.batch.fits(pass.nodes, want) {
        return;
    }
    claims.hold(pass.nodes);
    pass.holds_claims = true;
}

/// Whether a successor in this slot finds a place beside the replicas that are leaving their nodes
/// or failing over. That of a sick replica gives way only to those that are down already: the
/// others may be waiting for it. The first call of a pass copies the scheduler's view.
pub(crate) fn has_free_place(pass: &mut Pass<'_>, service: &Service, slot: Slot, is_sick: bool) -> bool {
    if !takes_room(&service.spec.template) {
        return true;
    }
    let mut nodes = pass.after_moves.remove(&is_sick).unwrap_or_else(|| {
        let mut all = due(pass);
        all.retain(|_, due| !(due.waits || (is_sick && due.runs)));
        let claims = find(pass, all);
        let mut nodes = pass.nodes.clone();
        claims.hold(&mut nodes);
        nodes
    });
    let has_place = room::has_place(pass.store, &mut nodes, service, slot);
    pass.after_moves.insert(is_sick, nodes);
    has_place
}

/// After the stop of a replica on a paused or outdated node, later releases leave room to its successor.
pub(crate) fn note_stop(pass: &mut Pass<'_>, service: &Service, old: &Task) {
    let node = old.node.and_then(|node| pass.store.node(node));
    if node.is_none_or(|node| !room::takes_no_successor(pass.store, node)) {
        // The view for healthy replicas has counted a drained one already; the other has not.
        pass.after_moves.remove(&true);
        return;
    }
    for nodes in pass.after_moves.values_mut() {
        let want = Want { service, version: service.template, only: None, avoid: &[], hook: false };
        nodes.release(old.id);
        // What fits nowhere takes no room.
        let _ = Batch::default().place(nodes, want, || old.id);
    }
}

/// After a look at a job.
pub(crate) fn release(pass: &mut Pass<'_>) {
    if std::mem::take(&mut pass.holds_claims) {
        for index in 0..all(pass).places.len() {
            pass.nodes.release(stand_in(index));
        }
    }
}

/// A task has found no room. If claims may be why, it says so and is looked at when they change.
pub(crate) fn refused(
    pass: &mut Pass<'_>,
    want: Want<'_>,
    template: &TaskTemplate,
    reason: &mut PendingReason,
) {
    if !pass.holds_claims {
        return;
    }
    let (store, claims) = (pass.store, all(pass));
    let is_in_the_way = |claim: &&Claim| {
        want.only.is_none_or(|only| only == claim.node)
            && store.node(claim.node).is_some_and(|node| template.placement.admits(node))
    };
    if let Some(first) = claims.places.iter().find(is_in_the_way).and_then(|it| store.service(it.service)) {
        reason.message = reason.message.clone().and(message!(RoomKept { service: first.spec.name }));
    }
    if let Some(until) = claims.until {
        pass.wake(until, Key::Service(want.service.id));
    }
    pass.soft.behind.insert(want.service.id, claims);
}

/// Whether a job waits behind other claims than there are now. To be asked in its turn.
pub(crate) fn have_changed(pass: &mut Pass<'_>, id: ServiceId) -> bool {
    let known = pass.soft.behind.get(&id).cloned();
    // The turn of one that is gone comes before that of the services.
    let is_job = |_: &Arc<Claims>| pass.store.service(id).is_some_and(|service| service.job.is_some());
    let Some(known) = known.filter(is_job) else { return false };
    known != all(pass)
}

/// Found once in a pass, after the services and before any job takes a place.
fn all(pass: &mut Pass<'_>) -> Arc<Claims> {
    if let Some(known) = &pass.claims {
        return known.clone();
    }
    let (store, mut all) = (pass.store, due(pass));
    all.retain(|(id, _), due| {
        store.service(*id).and_then(|it| it.template_of(due.version)).is_some_and(|it| reserves(it))
    });
    let found = Arc::new(find(pass, all));
    pass.claims = Some(found.clone());
    found
}

fn find(pass: &mut Pass<'_>, all: BTreeMap<(ServiceId, Slot), Due>) -> Claims {
    let store = pass.store;
    let (mut claims, mut batch) = (Claims::default(), Batch::default());
    let mut later = BTreeMap::<_, BTreeSet<NodeId>>::new();
    for ((id, slot), due) in all {
        let Some(service) = store.service(id) else { continue };
        let Some(template) = service.template_of(due.version) else { continue };
        let (only, barred) = match due.failover {
            Some(Target::Only(node)) => (Some(node), None),
            Some(Target::AnyBut(peer)) => (None, peer),
            None => match (home::of(store, service, template, slot), slot) {
                (Home::At { node, .. } | Home::Pinned(Pin { node, .. }), _) | (_, Slot::Node(node)) => {
                    (Some(node), None)
                }
                (Home::Open { .. }, _) => (None, None),
                (Home::Unclear { .. } | Home::Apart { .. }, _) => continue,
            },
        };
        let want = Want { service, version: due.version, only, avoid: &due.avoid, hook: false };
        let task = stand_in(claims.places.len());
        let node = match batch.place_but_on(pass.nodes, want, barred.as_slice(), || task) {
            Ok((_, node)) => Some(node),
            // A drain counts on the room of what stands by, together with what is free beside it.
            Err(_) => {
                let nodes = later.entry((id, due.version, only));
                nodes.or_insert_with(|| room::after_standby(pass, want)).pop_first()
            }
        };
        let Some(node) = node.filter(|node| Some(*node) != barred) else { continue };
        let shape = pass.nodes.shape_for(id, due.version, template);
        claims.places.push(Claim { service: id, node, shape });
        claims.until = claims.until.into_iter().chain(due.until).min();
        let mut names: Vec<&String> = service.spec.needs.iter().collect();
        while let Some(name) = names.pop() {
            if claims.needed.insert(name.clone())
                && let Some(needed) = store.service_by_name(name)
            {
                names.extend(&needed.spec.needs);
            }
        }
        if claims.places.len() == MAX_CLAIMS {
            break;
        }
    }
    for index in 0..claims.places.len() {
        pass.nodes.release(stand_in(index));
    }
    claims
}

/// The slots that will need a node, as they are after this plan. Linear in the nodes, the tasks
/// that wait, and the plan.
fn due(pass: &Pass<'_>) -> BTreeMap<(ServiceId, Slot), Due> {
    let store = pass.store;
    let mut all = stopped_on_closed_nodes(pass);
    for node in working_nodes(store, Availability::Drain) {
        // One that has ended gets its successor in this plan, maybe in a later turn.
        let is_due = |task: &&Task| task.may_have_container() || !pass.has_acted(task.service, task.slot);
        for task in store.tasks_on_node(node.id).filter(is_due) {
            all.extend(leaving(pass, node, task).map(|due| ((task.service, task.slot), due)));
        }
    }
    for task in store.pending_tasks() {
        let key = (task.service, task.slot);
        all.extend(waiting(pass, key, task.template, &task.inherited, task.created).map(|due| (key, due)));
    }
    for decision in &pass.decisions {
        match decision {
            Decision::CreateTask { service, slot, template, node, inherited, .. } => {
                let key = (*service, *slot);
                all.remove(&key);
                if node.is_none() {
                    all.extend(waiting(pass, key, *template, inherited, pass.now).map(|due| (key, due)));
                }
            }
            Decision::AssignTask { id, .. } | Decision::StopTask { id, .. } => {
                if let Some(task) = store.task(*id).filter(|task| task.node.is_none()) {
                    all.remove(&(task.service, task.slot));
                }
            }
            _ => {}
        }
    }
    let failovers = failover::need_room(store, pass.now);
    all.extend(failovers.filter_map(|(service, target)| failing_over(store, service, target)));
    all
}

/// A failover begins only where there is room, and needs it when the data is there.
fn failing_over(store: &Store, service: &Service, target: Target) -> Option<((ServiceId, Slot), Due)> {
    let (slot, version) = (Slot::Replica(service.slots().next()?), slots::next_version(store, service));
    let avoid = failover::workstations(store).collect();
    let due = Due { version, avoid, until: None, failover: Some(target), waits: false, runs: false };
    takes_room(service.template_of(version)?).then_some(((service.id, slot), due))
}

/// The nodes with this availability on which a replica that is told to stop does so.
fn working_nodes(store: &Store, availability: Availability) -> impl Iterator<Item = &Node> {
    let works = |node: &&Node| node.state == NodeState::Ready && node.facts.engine_ok;
    store.nodes().filter(move |node| node.spec.availability == availability).filter(works)
}

/// The working nodes that [take no successor](room::takes_no_successor) of their replicas.
pub(crate) fn closed_nodes(store: &Store) -> impl Iterator<Item = &Node> {
    let outdated = working_nodes(store, Availability::Active).filter(|node| store.has_outdated_agent(node));
    working_nodes(store, Availability::Pause).chain(outdated)
}

/// The slots whose only replica was told to stop on a node that takes no successor.
fn stopped_on_closed_nodes(pass: &Pass<'_>) -> BTreeMap<(ServiceId, Slot), Due> {
    let store = pass.store;
    let is_due = |task: &&Task| {
        let has_acted = pass.has_acted(task.service, task.slot);
        let stops_it = |it: &Decision| matches!(it, Decision::StopTask { id, .. } if *id == task.id);
        let is_stopped = match task.is_active() {
            true => has_acted && pass.decisions.iter().any(stops_it),
            // One that has ended gets its successor in this plan.
            false => task.may_have_container() || !has_acted,
        };
        let mut slot = store.tasks_of_slot(task.service, task.slot);
        is_stopped && slot.all(|other| other.id == task.id || !other.is_active())
    };
    let mut all = BTreeMap::new();
    for node in closed_nodes(store) {
        for task in store.tasks_on_node(node.id).filter(is_due) {
            all.extend(leaving(pass, node, task).map(|due| ((task.service, task.slot), due)));
        }
    }
    all
}

/// A task without a node has its claim for as long as a replica has to become healthy.
fn waiting(
    pass: &Pass<'_>,
    (id, slot): (ServiceId, Slot),
    version: TemplateVersion,
    inherited: &Inheritance,
    created: ClusterTime,
) -> Option<Due> {
    let service = pass.store.service(id).filter(|it| it.job.is_none() && !it.removing)?;
    let until = created + service.spec.healthy_within();
    let may_start = slot != Slot::HOOK && until > pass.now && inherited.failures < MAX_REJECTIONS;
    (may_start && reserves(service.template_of(version)?)).then(|| Due {
        version,
        avoid: inherited.avoid.clone(),
        until: Some(until),
        failover: None,
        waits: true,
        runs: false,
    })
}

/// A replica that leaves its node has one for its successor, unless it may stay there without end.
fn leaving(pass: &Pass<'_>, node: &Node, task: &Task) -> Option<Due> {
    let store = pass.store;
    let service = store.service(task.service).filter(|it| it.job.is_none() && !it.removing)?;
    if !room::needs_room(store, task) {
        return None;
    }
    let version = slots::version_for(pass, service, task.slot, Some(task));
    let until = lasts_until(service, task);
    let runs = task.is_active() && !pass.has_acted(task.service, task.slot);
    let stays = until.is_some_and(|until| until <= pass.now)
        || (task.is_active() && node.spec.drains_if_room && needs::missing(store, service).is_some());
    let due = Due { version, avoid: Vec::new(), until, failover: None, waits: false, runs };
    (!stays && takes_room(service.template_of(version)?)).then_some(due)
}

/// When the claim of a replica ends that has begun to stop: it may never be done.
pub(crate) fn lasts_until(service: &Service, task: &Task) -> Option<ClusterTime> {
    let time = slots::stops_within(service.template_of(task.template)?) + service.spec.healthy_within();
    let has_obeyed = task.observed.state == TaskState::Stopping || task.observed.state.is_terminal();
    has_obeyed.then_some(task.since + time)
}

/// Whether it takes what a job and a replica may both want. Jobs publish no ports.
pub(crate) fn reserves(template: &TaskTemplate) -> bool {
    let container = &template.container;
    (container.resources.memory_reserve > 0 || container.resources.cpu_reserve_millis > 0)
        || !container.counted.is_empty()
}

/// Whether it takes what two replicas may both want.
fn takes_room(template: &TaskTemplate) -> bool {
    reserves(template) || !host_ports(template).is_empty()
}

/// Who holds the place of a claim in the scheduler's view.
fn stand_in(index: usize) -> TaskId {
    TaskId(u64::MAX - index as u64)
}
