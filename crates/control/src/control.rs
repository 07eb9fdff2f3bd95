//! The control loop's memory between two decisions: what changed, what waits, what falls due.
//!
//! Level-triggered: [`Control::mark`] only notes keys; [`Control::decide`] reads the store as it is. Everything here can be
//! dropped and found again by [`Control::mark_all`], which reaches the same decisions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use model::{
    cluster::ObjectKind,
    id::{CronId, NodeId, ServiceId, TaskId, TokenId},
    service::{Mode, Service, Slot, task::Task},
    time::ClusterTime,
};
use store::{Change, Store};

use crate::{
    claims,
    fetches::Fetches,
    home,
    jobs::cron,
    lease, order,
    pass::{Key, Pass, Soft, Taken},
    plan::{IdSource, Plan},
    reconcile,
    reconcile::reap,
    reports::{FirstReports, NODES_CONNECT, READY_NODES_REPORT},
    scheduler::{
        Batch, Want,
        bits::Bits,
        nodes::Nodes,
        view::{built, follow},
    },
    standby,
};

/// The control loop of a leader.
pub struct Control {
    nodes: Nodes,
    soft: Soft,
    /// Look at everything once, and build the view of the nodes anew.
    all: bool,
    changed_nodes: BTreeSet<NodeId>,
    changed_tasks: BTreeSet<TaskId>,
    /// Tasks that the last plan creates, in its order, where it decided nothing else for their
    /// slots. The first change of one is its creation, which leaves nothing to look at.
    expected: VecDeque<Taken>,
    /// Services to look at, each with the replica to begin with.
    services: BTreeMap<ServiceId, u32>,
    slots: BTreeSet<(ServiceId, Slot)>,
    tokens: BTreeSet<TokenId>,
    crons: BTreeSet<CronId>,
    /// The cluster's own record changed.
    cluster: bool,
    room: Room,
    fetches: Fetches,
    began: ClusterTime,
    after_outage: bool,
    /// `None`: no node is waited for any more.
    first_reports: Option<FirstReports>,
}

impl Default for Control {
    fn default() -> Self {
        Self::new()
    }
}

impl Control {
    /// A control loop that has seen nothing: its first decision looks at everything.
    pub fn new() -> Self {
        Self {
            nodes: Nodes::default(),
            soft: Soft::default(),
            all: true,
            changed_nodes: BTreeSet::new(),
            changed_tasks: BTreeSet::new(),
            expected: VecDeque::new(),
            services: BTreeMap::new(),
            slots: BTreeSet::new(),
            tokens: BTreeSet::new(),
            crons: BTreeSet::new(),
            cluster: false,
            room: Room::default(),
            fetches: Fetches::default(),
            began: ClusterTime::default(),
            after_outage: false,
            first_reports: None,
        }
    }

    /// The same, for somebody who carries out what [`fetches`](Self::fetches) wants.
    pub fn with_fetches() -> Self {
        Self { fetches: Fetches::carried_out(), ..Self::new() }
    }

    /// The same, for a leader that began then: its clock may have leapt before, and no lease has
    /// ended by that. It has [`heard`](Self::heard) no node yet. `last_entry`: the time of the
    /// newest entry before it.
    pub fn began(self, began: ClusterTime, last_entry: ClusterTime) -> Self {
        let after_outage = began.since(last_entry) > NODES_CONNECT;
        Self { began, after_outage, first_reports: Some(FirstReports::default()), ..self }
    }

    /// The state has all that a node has told this leader. Returns whether something waited.
    pub fn heard(&mut self, node: NodeId) -> bool {
        let first = self.first_reports.as_mut();
        first.is_some_and(|first| first.heard.insert(node) && !first.waiting.is_empty())
    }

    /// Whether a container of a service with a lease may still run.
    pub fn may_hold_lease(&self, store: &Store, service: &Service, now: ClusterTime) -> bool {
        let held = |task: &Task| {
            lease::held(store, service, &service.spec.template, (task.slot, None), (self.began, now))
        };
        store.tasks_of_service(service.id).find_map(held).is_some()
    }

    /// Images that rollouts wait for. What becomes of one is noted here, with [`mark`](Self::mark) for its service.
    pub fn fetches(&mut self) -> &mut Fetches {
        &mut self.fetches
    }

    /// The nodes whose tasks may take the place of others, some of them more than once: tasks that
    /// stand by, and replicas among which a scale-down is about to choose.
    pub fn nodes_relied_on(&self, store: &Store) -> Vec<NodeId> {
        let changed = self.services.keys().filter_map(|id| store.service(*id));
        let shrinking = changed.filter(|service| reconcile::replicated::has_surplus(store, service));
        let replicas = shrinking.flat_map(|service| store.replicas_of_service(service.id));
        self.soft.standby.values().copied().chain(replicas.filter_map(|task| task.node)).collect()
    }

    /// Says which of [these](Self::nodes_relied_on) are not heard now.
    pub fn set_silent(&mut self, nodes: BTreeSet<NodeId>) {
        self.soft.silent = nodes;
    }

    /// Notes one change of the store. Cheap; to be called for every change of every entry applied.
    pub fn mark(&mut self, change: &Change) {
        match change {
            Change::Service(id) => {
                self.services.insert(*id, 0);
            }
            Change::Task(id) => match self.expected.front().filter(|taken| taken.task == *id) {
                Some(taken) => {
                    self.look_beside(taken.created_on);
                    self.expected.pop_front();
                    self.room.taken = true;
                }
                None => drop(self.changed_tasks.insert(*id)),
            },
            Change::TaskGone { id, service, slot, .. } => {
                self.changed_tasks.insert(*id);
                self.slots.insert((*service, *slot));
            }
            Change::Node(id) => {
                self.changed_nodes.insert(*id);
            }
            Change::Token(id) => {
                self.tokens.insert(*id);
            }
            Change::Cron(id) => {
                self.crons.insert(*id);
            }
            Change::Cluster
            | Change::Object(ObjectKind::Freeze | ObjectKind::Policy | ObjectKind::Volume, _) => {
                self.cluster = true
            }
            // Each decision compares the managers' version anyway.
            Change::Member(_) | Change::Stack(_) | Change::Network(_) | Change::Object(..) => {}
        }
    }

    /// Forgets everything: the next decision looks at all of the store. For a new leader, and after a lost batch.
    pub fn mark_all(&mut self) {
        let Self { fetches, began, after_outage, first_reports, .. } = std::mem::take(self);
        *self = Self { fetches, began, after_outage, first_reports, ..Self::new() };
    }

    /// The next batch of decisions.
    ///
    /// To be called only when every entry of the previous plan has been applied or is known to be lost (then
    /// [`mark_all`](Self::mark_all) first). `now` is the stamp that the batch will carry at the earliest. Returns at most
    /// [`MAX_DECISIONS`](crate::MAX_DECISIONS); what is left stays noted, so call again after the batch was applied.
    pub fn decide(&mut self, store: &Store, now: ClusterTime, ids: &mut dyn IdSource) -> Plan {
        // The last entry may be from within a freeze whose end this pass is for.
        let store = &store.seen_at(now);
        if self.all || self.nodes.is_sparse() || self.nodes.managers_version != store.managers_version() {
            self.rebuild(store);
        }
        self.settle(store);
        self.take_changes(store);
        self.take_timers(now);
        // What was refused for a place that is not kept any more may fit now.
        let kept = claims::kept(store);
        self.room.nodes_differ |= self.soft.kept.iter().any(|place| !kept.contains(place));
        self.soft.kept = kept;
        let waiting = self.first_reports.as_mut().map(|first| std::mem::take(&mut first.waiting));
        waiting.into_iter().flatten().for_each(|key| self.note(key));
        self.first_reports.take_if(|_| now >= self.began + READY_NODES_REPORT);
        self.look_at_dependents(store);
        let mut pass = Pass {
            store,
            now,
            began: self.began,
            canaries: Default::default(),
            awaits_needed: Default::default(),
            missing_needs: Default::default(),
            stuck: Default::default(),
            longest_ready: Default::default(),
            down_servers: Default::default(),
            claims: None,
            holds_claims: false,
            after_moves: Default::default(),
            room_ahead: Default::default(),
            asked_standby: BTreeSet::new(),
            in_the_way: Default::default(),
            ending_standby: Default::default(),
            after_outage: self.after_outage,
            first_reports: self.first_reports.as_mut(),
            ids,
            nodes: &mut self.nodes,
            soft: &mut self.soft,
            fetches: &mut self.fetches,
            reason_bytes: 0,
            batch: Batch::default(),
            decisions: Vec::new(),
            acted: Default::default(),
            wait_for_budget: BTreeSet::new(),
            advanced: BTreeSet::new(),
            placed_with_volumes: BTreeSet::new(),
            placed_with_directories: BTreeSet::new(),
        };
        while let Some(id) = self.tokens.pop_first() {
            reap::token(&mut pass, id);
            if pass.is_full() {
                break;
            }
        }
        while !pass.is_full()
            && let Some(id) = self.crons.pop_first()
        {
            cron::look(&mut pass, id);
        }
        let room = std::mem::take(&mut self.room);
        room.retry(&mut pass, &mut self.slots);
        look(&mut pass, &mut self.services, &mut self.slots);
        claims::keep(&mut pass, None);
        standby::end_those_in_the_way(&mut pass);
        let (decisions, acted) = (pass.decisions, pass.acted);
        let Soft { tentative, moving, .. } = &mut self.soft;
        let is_alone =
            |key| matches!(key, Key::Slot(id, slot) if acted[&(id, slot)] == 1 && !moving.contains(&id));
        self.expected
            .extend(tentative.extract_if(.., |taken| taken.created_on.is_some() && is_alone(taken.key)));
        let wake_at = self.soft.timers.first().map(|(at, _)| *at);
        Plan { decisions, wake_at }
    }

    /// Compares the view of the nodes that was kept by changes with one built anew: `None` when they agree. For the
    /// simulator and for tests, between a batch's application and the next decision. Linear in tasks and nodes.
    pub fn check(&mut self, store: &Store) -> Option<String> {
        if self.all {
            return None;
        }
        self.settle(store);
        self.take_changes(store);
        self.nodes.difference(&built(store))
    }

    fn rebuild(&mut self, store: &Store) {
        self.all = false;
        self.nodes = built(store);
        let stand_by = store.tasks().filter(|task| task.stands_by());
        let standby = stand_by.filter_map(|task| Some(((task.service, task.slot), task.node?))).collect();
        self.soft = Soft { standby, silent: std::mem::take(&mut self.soft.silent), ..Soft::default() };
        self.changed_nodes.clear();
        self.changed_tasks.clear();
        self.expected.clear();
        self.slots.clear();
        self.room = Room::default();
        self.services = store.services().map(|service| (service.id, 0)).collect();
        self.tokens = store.tokens().map(|token| token.id).collect();
        self.crons = store.crons().map(|cron| cron.id).collect();
    }

    /// Gives back what the last plan took and the state machine refused.
    fn settle(&mut self, store: &Store) {
        let unseen = std::mem::take(&mut self.expected);
        for taken in std::mem::take(&mut self.soft.tentative).into_iter().chain(unseen) {
            self.room.taken = true;
            let kept = store.task(taken.task);
            if let Some(number) = follow(&mut self.nodes, store, taken.task, kept) {
                self.room.freed.insert(number);
            }
            // An accepted decision is noted as a change of the task; a refused one must be made anew.
            if kept.is_none_or(|task| task.node.is_none()) {
                self.note(taken.key);
            }
        }
    }

    fn take_changes(&mut self, store: &Store) {
        if std::mem::take(&mut self.cluster) {
            // Freezes hold rollouts, volumes may be at home elsewhere or restored, and an external
            // address may be back.
            let may_wait = |service: &Service| {
                !service.spec.needs.is_empty() || service.job.as_ref().is_some_and(|job| !job.is_over())
            };
            let concerned = |service: &&Service| {
                let moves = service.is_rolling() || self.soft.moving.contains(&service.id);
                let waits_for_volume = self.soft.waiting_for_home.contains(&service.id);
                moves || waits_for_volume || home::is_declared(store, service) || may_wait(service)
            };
            self.services.extend(store.services().filter(concerned).map(|service| (service.id, 0)));
            // A policy may allow fewer connections.
            let has_some = |id: ServiceId| store.service(id).is_some_and(|it| it.spec.connections > 0);
            self.slots.extend(self.soft.standby.keys().copied().filter(|(id, _)| has_some(*id)));
        }
        self.look_at_port_holders(store);
        let mut new: Vec<NodeId> = Vec::new();
        for id in std::mem::take(&mut self.changed_nodes) {
            match store.node(id) {
                Some(_) if self.nodes.number(id).is_none() => new.push(id),
                _ => self.node_changed(store, id),
            }
        }
        new.sort_by_key(|id| store.node(*id).map(|node| (node.joined, *id)));
        new.into_iter().for_each(|id| self.node_changed(store, id));
        for id in std::mem::take(&mut self.changed_tasks) {
            let task = store.task(id);
            self.look_beside(task.and_then(|task| task.node));
            if let Some(number) = follow(&mut self.nodes, store, id, task) {
                self.room.freed.insert(number);
            }
            let Some(task) = task else { continue };
            self.slots.insert((task.service, task.slot));
            // What waits for room may have that of a task that stands by.
            if let Some(node) = task.node.filter(|_| task.stands_by()) {
                self.soft.standby.insert((task.service, task.slot), node);
                self.nodes.number(node).into_iter().for_each(|number| self.room.freed.insert(number));
            }
        }
    }

    /// What becomes of a service concerns those that need it, and those that wait for a volume.
    fn look_at_dependents(&mut self, store: &Store) {
        if !self.soft.waiting_for_home.is_empty() {
            // One that is gone may have had some.
            let has_volumes = |id: &ServiceId| {
                self.soft.waiting_for_home.contains(id)
                    || store.service(*id).is_none_or(|it| !it.spec.template.container.mounts.is_empty())
            };
            if self.services.keys().chain(self.slots.iter().map(|(service, _)| service)).any(has_volumes) {
                let waiting = std::mem::take(&mut self.soft.waiting_for_home);
                for id in waiting {
                    self.services.entry(id).or_default();
                }
            }
        }
        let mut changed = self.services.keys().chain(self.slots.iter().map(|(service, _)| service));
        if !self.soft.kept_for_users.is_empty()
            && changed.any(|id| store.service(*id).is_none_or(|it| it.removing))
        {
            for id in std::mem::take(&mut self.soft.kept_for_users) {
                self.services.entry(id).or_default();
            }
        }

        if self.soft.needed.is_empty() {
            return;
        }
        // The release of a database waits for the migration of a service that needs it.
        let hooks = self.slots.iter().filter(|(_, slot)| *slot == Slot::HOOK).map(|(id, _)| id);
        let changed = hooks.chain(self.services.keys()).filter_map(|id| store.service(*id));
        let needed = changed.flat_map(|service| order::needed(store, service)).filter(|it| it.is_rolling());
        for id in needed.map(|needed| needed.id).collect::<Vec<_>>() {
            self.services.entry(id).or_default();
        }
        let looked_at = self.services.keys().chain(self.slots.iter().map(|(service, _)| service));
        let names = looked_at.filter_map(|id| Some(&store.service(*id)?.spec.name));
        let dependents = names.filter_map(|name| self.soft.needed.get(name)).flatten();
        let mut dependents: Vec<_> = dependents.map(|id| (*id, 0)).collect();
        // The name of one that is gone is not known any more. Who still needs it says so again.
        if self.services.keys().any(|id| store.service(*id).is_none()) {
            let gone = self.soft.needed.extract_if(.., |name, _| store.service_by_name(name).is_none());
            dependents.extend(gone.flat_map(|(_, ids)| ids).map(|id| (id, 0)));
        }
        self.services.extend(dependents);
    }

    /// What stands by with a port of its node may have lost the number to a service that changed.
    fn look_at_port_holders(&mut self, store: &Store) {
        let publishes = |id: &ServiceId| store.service(*id).is_some_and(|it| !it.spec.ports.is_empty());
        if self.soft.standby.is_empty() || !self.services.keys().any(publishes) {
            return;
        }
        let had_ports = |service: &Service| service.containers().any(|it| !it.ports.is_empty());
        let holders = self.soft.standby.keys().filter(|(id, _)| store.service(*id).is_some_and(had_ports));
        self.slots.extend(holders.copied());
    }

    /// What stands by on a task's node may have lost its room to it.
    fn look_beside(&mut self, node: Option<NodeId>) {
        let there = self.soft.standby.iter().filter(|(_, on)| Some(**on) == node);
        self.slots.extend(there.map(|(slot, _)| *slot));
    }

    fn node_changed(&mut self, store: &Store, id: NodeId) {
        match store.node(id) {
            None => self.nodes.remove(id),
            Some(node) if self.nodes.upsert(node) => {}
            Some(_) => return,
        }
        // Whether a release passes over a slot depends on what other nodes could take.
        if !std::mem::replace(&mut self.room.nodes_differ, true) {
            self.services.extend(self.soft.moving.iter().map(|service| (*service, 0)));
        }
        self.slots.extend(store.tasks_on_node(id).map(|task| (task.service, task.slot)));
        self.slots.extend(self.soft.global.iter().map(|service| (*service, Slot::Node(id))));
    }

    fn take_timers(&mut self, now: ClusterTime) {
        while let Some((at, key)) = self.soft.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.soft.timers.remove(&(at, key));
            self.soft.timer_of.remove(&key);
            self.note(key);
        }
    }

    fn note(&mut self, key: Key) {
        match key {
            Key::Service(id) => {
                self.services.insert(id, 0);
            }
            Key::Slot(service, slot) => {
                self.slots.insert((service, slot));
            }
            Key::Token(id) => {
                self.tokens.insert(id);
            }
            Key::Cron(id) => {
                self.crons.insert(id);
            }
        }
    }
}

/// The services of which something is noted, and ahead of them the slots in which a release has
/// freed room, in the order in which they get room that is short: services before jobs, so that an
/// update does not lose its device to a queue; then the slots of the release that has last freed
/// room; then services with a rollout; then the oldest.
/// A global one comes first, since its task can go nowhere else, unless that waits already: it
/// would take what an update has freed for its own successor.
///
/// A slot's turn is not that of its whole service, or the order would depend on slots that are
/// not noted because they can do nothing. The jobs that are `behind` claims always have a turn.
fn in_turn(
    store: &Store,
    services: &BTreeMap<ServiceId, u32>,
    slots: &BTreeSet<(ServiceId, Slot)>,
    (behind, silent): (&[ServiceId], &BTreeSet<NodeId>),
) -> Vec<(ServiceId, Option<Slot>)> {
    let next = |(id, _): &&(ServiceId, Slot)| {
        slots.range((ServiceId(id.0.checked_add(1)?), Slot::Replica(0))..).next()
    };
    let of_slots = std::iter::successors(slots.first(), next).map(|(id, _)| id);
    let made_room = |service: &Service| {
        let (id, has_made) = (service.id, |task: &&Task| reconcile::has_made_room(store, service, task));
        let noted = slots.range((id, Slot::Replica(0))..).take_while(|(of, _)| *of == id);
        let mut noted = noted.flat_map(|(_, slot)| store.tasks_of_slot(id, *slot)).filter(has_made);
        service.rollout.as_ref()?;
        (service.is_rolling() || services.get(&id) == Some(&0) || noted.next().is_some()).then_some(())?;
        let made: Vec<&Task> = store.replicas_of_service(id).filter(has_made).collect();
        let last = made.iter().map(|task| task.since).max()?;
        // Which slots stay after a scale-down is written down first.
        reconcile::replicated::choose(store, service, silent).is_none().then_some(())?;
        Some(made.into_iter().map(move |task| (Some(last), Some(task.slot))).collect::<Vec<_>>())
    };
    let mut turns = Vec::new();
    for id in services.keys().chain(of_slots.filter(|id| !services.contains_key(id))).chain(behind) {
        let service = store.service(*id);
        let waits = || store.pending_tasks().any(|task| task.service == *id);
        let kind = service.map(|it| (it.job.is_some(), it.spec.mode != Mode::Global || waits()));
        let age = service.map(|it| (!it.is_rolling(), it.created));
        let ahead = service.and_then(made_room).into_iter().flatten();
        turns.extend(ahead.chain([(None, None)]).map(|(last, slot)| (kind, Reverse(last), age, *id, slot)));
    }
    turns.sort_unstable();
    turns.dedup();
    turns.into_iter().map(|(.., id, slot)| (id, slot)).collect()
}

/// Looks at what was noted, service by service, until the plan is full.
fn look(
    pass: &mut Pass<'_>,
    services: &mut BTreeMap<ServiceId, u32>,
    slots: &mut BTreeSet<(ServiceId, Slot)>,
) {
    let behind: Vec<ServiceId> = pass.soft.behind.keys().copied().collect();
    for (id, ahead) in in_turn(pass.store, services, slots, (&behind, &pass.soft.silent)) {
        if pass.is_full() {
            return;
        }
        claims::keep(pass, Some(id));
        if let Some(slot) = ahead {
            if reconcile::slot(pass, id, slot) {
                services.insert(id, 0);
            }
            continue;
        }
        let first = |slots: &BTreeSet<(ServiceId, Slot)>| {
            slots.range((id, Slot::Replica(0))..).next().filter(|(of, _)| *of == id).map(|(_, slot)| *slot)
        };
        if claims::have_changed(pass, id) {
            services.insert(id, 0);
        }
        let mut resume = services.remove(&id);
        while resume != Some(0)
            && !pass.is_full()
            && let Some(slot) = first(slots)
        {
            if pass.soft.moving.contains(&id) || reconcile::slot(pass, id, slot) {
                resume = Some(0);
            }
            slots.remove(&(id, slot));
        }
        // All of the service is looked at, these slots included.
        while resume == Some(0)
            && let Some(slot) = first(slots)
        {
            slots.remove(&(id, slot));
        }
        if let Some(resume) = resume
            && let Some(rest) = reconcile::service(pass, id, resume)
        {
            services.insert(id, rest);
        }
    }
}

/// What may have helped, or changed the refusals of, the slots that wait for a node.
#[derive(Default)]
struct Room {
    /// Nodes where a task made room.
    freed: Bits,
    /// A node changed in a way that placement looks at.
    nodes_differ: bool,
    /// Some task took a place.
    taken: bool,
}

impl Room {
    /// Notes the waiting slots that must be looked at again. Few of them are looked at whenever anything changed, which
    /// keeps their reasons exact; many only when a node changed or room was made on a node that could take them.
    fn retry(self, pass: &mut Pass<'_>, slots: &mut BTreeSet<(ServiceId, Slot)>) {
        let any = self.nodes_differ || self.taken || !self.freed.is_empty();
        if !any || (self.taken && !self.nodes_differ && self.freed.is_empty() && pass.many_wait()) {
            return;
        }
        let all = self.nodes_differ || !pass.many_wait();
        let waiting: Vec<(ServiceId, Slot)> =
            pass.soft.waiting.iter().flat_map(|(id, slots)| slots.iter().map(|slot| (*id, *slot))).collect();
        let mut last: Option<(ServiceId, bool)> = None;
        for (id, slot) in waiting {
            let helped = match (all, last, slot) {
                (true, _, _) => true,
                (_, Some((service, helped)), Slot::Replica(_)) if service == id => helped,
                _ => self.helps(pass, id, slot),
            };
            last = Some((id, helped));
            if helped {
                slots.insert((id, slot));
            }
        }
    }

    fn helps(&self, pass: &mut Pass<'_>, id: ServiceId, slot: Slot) -> bool {
        let Some(service) = pass.store.service(id) else { return false };
        let only = match slot {
            Slot::Node(node) => Some(node),
            Slot::Replica(_) => None,
        };
        let hook = slot == Slot::HOOK;
        // A paused release leaves slots to an earlier one.
        let is_used =
            |version: &&_| **version == service.template || pass.store.template_uses(id, **version) > 0;
        let versions: Vec<_> = service.templates.keys().filter(is_used).copied().collect();
        versions.into_iter().any(|version| {
            pass.batch.concerns(pass.nodes, Want { service, version, only, avoid: &[], hook }, &self.freed)
        })
    }
}

/// A manager runs on a thread of its own, and takes this along.
const _: () = {
    const fn can_move<T: Send>() {}
    can_move::<Control>();
};
