//! One decision pass: what it reads, what it has decided so far, and the soft state that it keeps up to date.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    command::Decision,
    id::{CronId, NodeId, ServiceId, TaskId, TokenId},
    message,
    node::{Availability, NodeClass, NodeState},
    service::{
        Service, Slot, TaskTemplate, TemplateVersion,
        task::{Inheritance, PendingReason, Task},
    },
    status::{Message, ReasonCode},
    time::ClusterTime,
};
use rustc_hash::FxHashMap;
use store::Store;

use crate::{
    claims,
    claims::Claims,
    enforce, failover,
    fetches::Fetches,
    home,
    home::Home,
    lease, needs, order,
    plan::{IdSource, MAX_DECISIONS},
    reconcile::{pacing::DownServers, restart, restart::was_rejected_for},
    reports::FirstReports,
    room::StuckByNode,
    scheduler::{Batch, Want, nodes::Nodes, place_restart},
    slots::SLACK,
    sole_writer, standby, upgrade, volume_loss,
    volumes::{loads, local_data, local_data::Pin, writers},
    words,
};

/// Decisions that one slot may need at once; a pass stops before its plan could overflow.
const MAX_PER_SLOT: usize = 16;
/// A plan is one entry, and the log takes none over 8 MiB. Reasons quote constraints, so thousands of
/// tasks that wait could make it that long.
const MAX_REASON_BYTES: usize = 2 << 20;
/// Up to so many waiting tasks have the exact counts of their refusal stored; of more, only a change in which filters
/// refuse is stored, or every node event would rewrite thousands of tasks.
const MAX_EXACT_REASONS: usize = 64;

/// The rejections that say that a node lacks something which another node may have.
const LACKS_IMAGE_OR_PATH: [ReasonCode; 4] = [
    ReasonCode::ImageUnavailable,
    ReasonCode::ImageNotOnNode,
    ReasonCode::ImageGoneAfterPull,
    ReasonCode::BindSourceMissing,
];

/// What is looked at again when its time comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Service(ServiceId),
    Slot(ServiceId, Slot),
    Token(TokenId),
    Cron(CronId),
}

/// What is remembered between passes; all of it is found again by looking at everything once.
#[derive(Default)]
pub(crate) struct Soft {
    /// Slots that want a node and found none.
    pub(crate) waiting: BTreeMap<ServiceId, BTreeSet<Slot>>,
    /// Services with a rollout, a drain or another replacement under way: any change of a slot concerns all of it.
    pub(crate) moving: BTreeSet<ServiceId>,
    /// Global services: a node's change concerns each of them.
    pub(crate) global: BTreeSet<ServiceId>,
    /// Services by the names of those that they need: what becomes of these concerns them.
    pub(crate) needed: BTreeMap<String, BTreeSet<ServiceId>>,
    /// Services with a slot that waits for the home of its volumes, which their other users decide too.
    pub(crate) waiting_for_home: BTreeSet<ServiceId>,
    /// Removed services that run on until other removed ones have stopped.
    pub(crate) kept_for_users: BTreeSet<ServiceId>,
    /// Jobs that would fit but for claims of replicas, with the claims that they have met.
    pub(crate) behind: BTreeMap<ServiceId, Arc<Claims>>,
    /// The places that are kept for primaries, as the last pass found them.
    pub(crate) kept: Vec<claims::Kept>,
    /// Where tasks stand by, as they were last seen.
    pub(crate) standby: BTreeMap<(ServiceId, Slot), NodeId>,
    /// Those of their nodes that are not heard now, though they are not down yet; and those of a
    /// service that is scaled down.
    pub(crate) silent: BTreeSet<NodeId>,
    pub(crate) timers: BTreeSet<(ClusterTime, Key)>,
    /// The same by key: each has one timer at most.
    pub(crate) timer_of: BTreeMap<Key, ClusterTime>,
    /// Tasks that the last plan gave a node; the state machine may have refused them.
    pub(crate) tentative: Vec<Taken>,
}

/// A place that a plan took for a task.
pub(crate) struct Taken {
    pub(crate) task: TaskId,
    pub(crate) key: Key,
    /// The plan creates the task, on this node.
    pub(crate) created_on: Option<NodeId>,
}

impl Soft {
    pub(crate) fn forget_service(&mut self, id: ServiceId) {
        self.waiting.remove(&id);
        self.moving.remove(&id);
        self.global.remove(&id);
        self.standby.retain(|(service, _), _| *service != id);
    }
}

/// The pass.
pub(crate) struct Pass<'a> {
    pub(crate) store: &'a Store,
    pub(crate) now: ClusterTime,
    /// When this leader began.
    pub(crate) began: ClusterTime,
    /// Nothing was committed for a while before that: there may have been no leader.
    pub(crate) after_outage: bool,
    /// `None`: no node is waited for.
    pub(crate) first_reports: Option<&'a mut FirstReports>,
    pub(crate) ids: &'a mut dyn IdSource,
    pub(crate) nodes: &'a mut Nodes,
    pub(crate) soft: &'a mut Soft,
    pub(crate) fetches: &'a mut Fetches,
    pub(crate) batch: Batch,
    pub(crate) decisions: Vec<Decision>,
    /// Of the texts in them that say why tasks wait.
    pub(crate) reason_bytes: usize,
    /// Slots that this plan has decided something for, and how often: nothing more is decided for them on the same observation.
    pub(crate) acted: FxHashMap<(ServiceId, Slot), u32>,
    /// Services with a slot that waits for the budget. A second look at that slot does not say so.
    pub(crate) wait_for_budget: BTreeSet<ServiceId>,
    /// Services whose replacements this plan has moved forward.
    pub(crate) advanced: BTreeSet<ServiceId>,
    /// Services of which this plan has placed a task with a volume.
    pub(crate) placed_with_volumes: BTreeSet<ServiceId>,
    /// Jobs and single replicas of stacks that this plan has placed with a directory of their node.
    pub(crate) placed_with_directories: BTreeSet<ServiceId>,
    /// The slots of each service's canaries: each slot asks several times.
    pub(crate) canaries: RefCell<FxHashMap<ServiceId, BTreeSet<Slot>>>,
    /// Whether a service's release waits for that of another one: each slot asks as well.
    pub(crate) awaits_needed: RefCell<FxHashMap<ServiceId, bool>>,
    /// What each service needs and is not there: each of its slots that is placed asks.
    pub(crate) missing_needs: FxHashMap<ServiceId, Option<Message>>,
    /// The replicas of each drained node for which no room is left when all others have moved.
    pub(crate) stuck: Option<StuckByNode>,
    /// Of the nodes that take a service, since when the first is ready and when it joined: each
    /// lost replica asks. `None` also when that is so long ago that no other node is waited for.
    pub(crate) longest_ready: FxHashMap<ServiceId, Option<(ClusterTime, ClusterTime)>>,
    /// Found when the first lost replica asks.
    pub(crate) down_servers: OnceCell<DownServers>,
    /// The room that jobs leave to replicas, once a job has asked.
    pub(crate) claims: Option<Arc<Claims>>,
    /// That room counts as taken in `nodes`, for the job that is being looked at.
    pub(crate) holds_claims: bool,
    /// A copy of `nodes` in which the replicas that leave have their new places, once a release on
    /// a paused node has asked, until the next task is placed. By whether its replica is sick.
    pub(crate) after_moves: BTreeMap<bool, Nodes>,
    /// Who has asked what stands by for room, and on which node alone: each slot that waits asks.
    pub(crate) asked_standby: BTreeSet<(ServiceId, TemplateVersion, bool, Option<NodeId>)>,
    /// Whether what stands by will make room for a release of a service, maybe on one node alone.
    pub(crate) room_ahead: BTreeMap<(ServiceId, TemplateVersion, Option<NodeId>), bool>,
    /// What stands by in the way of a task, and that task's service.
    pub(crate) in_the_way: BTreeMap<TaskId, ServiceId>,
    /// Where a service's replicas are being stopped that may have stood by.
    pub(crate) ending_standby: OnceCell<BTreeSet<(ServiceId, NodeId)>>,
}

/// A place that was taken for a task, or why there is none.
type Place = Result<(TaskId, NodeId), PendingReason>;

/// A new task for a slot.
pub(crate) struct Fill<'a> {
    pub(crate) service: &'a Service,
    pub(crate) slot: Slot,
    pub(crate) version: TemplateVersion,
    /// The slot's newest task, of whatever template.
    pub(crate) previous: Option<&'a Task>,
    /// Start-first: the task that stays until this one is good.
    pub(crate) alongside: Option<TaskId>,
}

impl Pass<'_> {
    /// No room for what another slot may need.
    pub(crate) fn is_full(&self) -> bool {
        self.decisions.len() + MAX_PER_SLOT > MAX_DECISIONS || self.reason_bytes > MAX_REASON_BYTES
    }

    fn count(&mut self, reason: &PendingReason) {
        self.reason_bytes +=
            reason.message.size() + reason.filters.iter().map(|count| count.filter.size()).sum::<usize>();
    }

    /// Notes that something was, or remains to be, decided for a slot.
    pub(crate) fn act(&mut self, service: ServiceId, slot: Slot) {
        *self.acted.entry((service, slot)).or_default() += 1;
    }

    pub(crate) fn has_acted(&self, service: ServiceId, slot: Slot) -> bool {
        self.acted.contains_key(&(service, slot))
    }

    /// Has `key` looked at by `at`. Only its earliest time is kept, so each look must ask for all
    /// that it still waits for, as the first one of a new leader must. If all were kept, each look
    /// that asks for a second from now would begin another chain of looks that renews itself.
    pub(crate) fn wake(&mut self, at: ClusterTime, key: Key) {
        let Soft { timers, timer_of, .. } = &mut *self.soft;
        let earliest = timer_of.entry(key).or_insert(at);
        timers.remove(&(*earliest, key));
        *earliest = at.min(*earliest);
        timers.insert((*earliest, key));
    }

    pub(crate) fn wait(&mut self, service: ServiceId, slot: Slot) {
        self.soft.waiting.entry(service).or_default().insert(slot);
    }

    pub(crate) fn stop(&mut self, task: &Task, reason: Message) {
        self.stop_beside(task, None, reason);
    }

    /// Stops one of two in a slot, since the other is kept. While this decision is on its way, another one may have stopped that.
    pub(crate) fn stop_beside(&mut self, task: &Task, kept: Option<&Task>, reason: Message) {
        self.act(task.service, task.slot);
        let (id, expected) = (task.id, task.generation);
        let service = self.store.service(task.service);
        let leaves = service.is_some_and(|service| enforce::must_leave(self.store, service, task).is_some());
        // Back again, it may have its lease again.
        let is_leased = service.is_some_and(|service| lease::has_one(service, task));
        let node = task.node.filter(|_| leaves || is_leased).and_then(|node| self.store.node(node));
        self.decisions.push(Decision::StopTask {
            id,
            expected,
            service: service.map(|service| service.generation),
            keeps: kept.map(|kept| kept.id),
            node: node.map(|node| node.generation),
            reason,
        });
    }

    pub(crate) fn cancel_move(&mut self, task: &Task, reason: Message) {
        self.act(task.service, task.slot);
        let (id, expected) = (task.id, task.generation);
        self.decisions.push(Decision::CancelMove { id, expected, reason });
    }

    pub(crate) fn lose(&mut self, task: &Task, reason: Message) {
        self.act(task.service, task.slot);
        let (id, expected) = (task.id, task.generation);
        self.decisions.push(Decision::LoseTask { id, expected, reason });
    }

    pub(crate) fn reap(&mut self, task: &Task) {
        self.act(task.service, task.slot);
        self.decisions.push(Decision::ReapTask { id: task.id, expected: task.generation });
    }

    /// Creates a task, with a node if one fits now, and waiting otherwise.
    pub(crate) fn create(&mut self, fill: Fill<'_>) {
        let inherited = self.inherited(&fill);
        let place = if inherited.not_before > self.now {
            self.wake(inherited.not_before, Key::Slot(fill.service.id, fill.slot));
            Err(self.backoff_reason(&inherited, fill.previous))
        } else {
            let place = self.place(None, &fill, &inherited.avoid);
            if let Err(reason) = &place {
                if !reason.filters.is_empty()
                    && self.restart_last(fill.service, fill.slot, fill.version, None)
                {
                    return;
                }
                self.wait(fill.service.id, fill.slot);
            }
            place
        };
        self.push_create(fill, inherited, place);
    }

    /// Replaces a task on a lost node, if another node takes it; otherwise everything stays as it is, so that the task
    /// simply goes on when its node returns.
    pub(crate) fn replace_if_possible(&mut self, lost: &Task, fill: Fill<'_>, reason: Message) {
        let inherited = self.inherited(&fill);
        let place = self.place(None, &fill, &inherited.avoid);
        if place.is_ok() {
            if fill.alongside.is_none() {
                self.stop(lost, reason);
            }
            self.push_create(fill, inherited, place);
        } else {
            self.wait(fill.service.id, fill.slot);
        }
    }

    /// Gives a waiting task its node, or says why it has none.
    pub(crate) fn assign(&mut self, service: &Service, task: &Task) {
        let key = Key::Slot(service.id, task.slot);
        if task.inherited.not_before > self.now {
            self.wake(task.inherited.not_before, key);
            return;
        }
        let fill = Fill { service, slot: task.slot, version: task.template, previous: None, alongside: None };
        match self.place(Some(task.id), &fill, &task.inherited.avoid) {
            Ok((_, node)) => {
                self.soft.tentative.push(Taken { task: task.id, key, created_on: None });
                self.act(service.id, task.slot);
                let (id, expected) = (task.id, task.generation);
                let devices = self.devices(id, &task.inherited);
                self.decisions.push(Decision::AssignTask { id, expected, node, devices });
            }
            Err(reason) => {
                if !reason.filters.is_empty()
                    && self.restart_last(service, task.slot, task.template, Some(task))
                {
                    return;
                }
                self.wait(service.id, task.slot);
                if self.says_more(task.pending.as_deref(), &reason) {
                    self.act(service.id, task.slot);
                    let (id, expected) = (task.id, task.generation);
                    self.count(&reason);
                    self.decisions.push(Decision::ExplainPending { id, expected, reason });
                }
            }
        }
    }

    /// Restarts a slot's last spec on its outdated node, after no node was found for `refused`.
    /// `pending`: the task that the restart replaces. Returns whether a task was created.
    fn restart_last(
        &mut self,
        service: &Service,
        slot: Slot,
        refused: TemplateVersion,
        pending: Option<&Task>,
    ) -> bool {
        let differs = |last: &&Task| {
            service.template_of(last.template).is_some_and(|own| Some(own) != service.template_of(refused))
                && !upgrade::is_superseded(service, last)
        };
        let Some(last) = upgrade::restartable(self.store, service, slot).filter(differs) else {
            return false;
        };
        let fill = Fill { service, slot, version: last.template, previous: Some(last), alongside: None };
        let inherited = self.inherited(&fill);
        if inherited.not_before > self.now {
            self.wake(inherited.not_before, Key::Slot(service.id, slot));
            return false;
        }
        let Ok(place) = self.place(None, &fill, &inherited.avoid) else { return false };
        if let Some(pending) = pending {
            self.stop(pending, message!(RestartedOnOutdatedNode));
        }
        self.push_create(fill, inherited, Ok(place));
        true
    }

    /// Whether more tasks wait than can have their reasons kept exact.
    pub(crate) fn many_wait(&self) -> bool {
        self.store.pending_tasks().nth(MAX_EXACT_REASONS).is_some()
    }

    fn says_more(&self, old: Option<&PendingReason>, new: &PendingReason) -> bool {
        let Some(old) = old else { return true };
        let names = |reason: &PendingReason| -> Vec<Message> {
            reason.filters.iter().map(|count| count.filter.clone()).collect()
        };
        old != new && (names(old) != names(new) || !self.many_wait())
    }

    fn inherited(&self, fill: &Fill<'_>) -> Inheritance {
        let same =
            |task: &&Task| fill.service.template_of(task.template) == fill.service.template_of(fill.version);
        // What was refused before somebody began this release is none of its business, contents or not.
        let rollout = fill.service.rollout.as_ref().filter(|_| fill.service.is_rolling());
        let rollout = rollout.filter(|rollout| rollout.target == fill.version);
        let before = |task: &&Task| rollout.is_some_and(|rollout| task.created < rollout.begun());
        // A successor is replaced at once, unless its move was given up. Then this is another one.
        let is_given_up =
            |task: &&Task| fill.alongside.is_some() && !task.is_active() && task.since + SLACK < self.now;
        let previous = fill.previous.filter(same).filter(|task| !before(task) && !is_given_up(task));
        // Also through another release: that may be rolled back before it had a container.
        let unconfirmed = fill.previous.and_then(|task| task.inherited.unconfirmed);
        Inheritance { unconfirmed, ..previous.map(restart::inherit).unwrap_or_default() }
    }

    fn backoff_reason(&self, inherited: &Inheritance, previous: Option<&Task>) -> PendingReason {
        let node = restart::last_rejected_by(inherited).map(|id| words::node_name(self.store, id));
        let rejected = message!(RejectedInARow {
            times: words::times(inherited.failures),
            node: node.unwrap_or_default()
        });
        let message = rejected.because(previous.map(|task| &task.observed.message)).and(message!(BackingOff));
        PendingReason { message, ..PendingReason::default() }
    }

    /// The frozen nodes: a task goes there only if no other node can take it. A replica that is restarted
    /// in place may stay on its own.
    fn frozen_for(&self, fill: &Fill<'_>) -> Vec<NodeId> {
        if self.store.freezes().is_empty() {
            return Vec::new();
        }
        let own = fill.previous.filter(|task| !task.moves).and_then(|task| task.node);
        let nodes = self.store.nodes().map(|node| node.id);
        let mut frozen: Vec<NodeId> =
            nodes.filter(|node| self.store.freeze_of(*node, self.now).is_some()).collect();
        if frozen.len() == self.store.node_count() {
            return Vec::new();
        }
        frozen.retain(|node| Some(*node) != own);
        frozen
    }

    /// Whether a replica is as well spread on the node of its predecessor as anywhere.
    fn may_stay(&self, fill: &Fill<'_>, node: NodeId) -> bool {
        let service = fill.service;
        let is_beside =
            |task: &Task| task.service == service.id && task.slot != fill.slot && task.is_active();
        let has_preference =
            service.slots().nth(1).is_some() && !service.spec.template.placement.spread.is_empty();
        !has_preference && !self.store.tasks_on_node(node).any(is_beside)
    }

    /// A node that has run the image, once two others lacked it or a path: the registry may have
    /// deleted it, few nodes may have the path, and the next rejection fails the release.
    fn node_that_ran(&self, fill: &Fill<'_>, avoid: &[NodeId]) -> Option<NodeId> {
        if avoid.is_empty() {
            return None;
        }
        let service = fill.service;
        let image =
            |version| Some((&service.template_of(version)?.container.image, service.pins.get(&version)));
        let is_same = |task: &&Task| image(task.template) == image(fill.version);
        let lacked =
            |task: &&Task| LACKS_IMAGE_OR_PATH.into_iter().any(|reason| was_rejected_for(task, reason));
        self.store.tasks_of_slot(service.id, fill.slot).filter(is_same).filter(lacked).nth(1)?;
        let ran = self.store.tasks_of_service(service.id).filter(is_same);
        let nodes = ran.filter(|task| !task.observed.image.is_empty()).filter_map(|task| task.node);
        nodes.filter_map(|node| self.store.node(node)).find_map(|node| {
            (node.state == NodeState::Ready
                && node.spec.availability == Availability::Active
                && !avoid.contains(&node.id))
            .then_some(node.id)
        })
    }

    /// Takes a place for a task that exists, or for one that gets its id with the place.
    fn place(&mut self, known: Option<TaskId>, fill: &Fill<'_>, avoid: &[NodeId]) -> Place {
        let template = fill.service.template_of(fill.version).expect("a wanted template is kept");
        let store = self.store;
        let missing = self.missing_needs.entry(fill.service.id);
        if let Some(needed) = missing.or_insert_with(|| needs::missing(store, fill.service)) {
            let message = message!(WaitsFor { awaited: &*needed });
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        let second_writer = || writers::lacks_limit(self.store, fill.service, template, fill.slot);
        if let Some(message) = job_waits(self.store, fill.service, template).or_else(second_writer) {
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        if let Some(volume) = home::changing(self.store, template) {
            let message = message!(WaitsForVolumeMove { volume });
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        if failover::is_outdated(self.store, fill.service) {
            let message = message!(WaitsForEmptyVolume);
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        let times = (self.began, self.now);
        if let Some(held) = lease::held(self.store, fill.service, template, (fill.slot, known), times) {
            if let Some(until) = held.until {
                self.wake(until, Key::Slot(fill.service.id, fill.slot));
            }
            return Err(PendingReason { message: held.why, ..PendingReason::default() });
        }
        if let Some(message) = self.other_writer(fill, template) {
            self.soft.waiting_for_home.insert(fill.service.id);
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        let home = home::of(self.store, fill.service, template, fill.slot);
        if let Some(message) = volume_loss::waits(self.store, fill.service, template, (fill.slot, &home)) {
            self.soft.waiting_for_home.insert(fill.service.id);
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        let has_volumes =
            template.container.volumes().next().is_some() && matches!(fill.slot, Slot::Replica(_));
        // The state does not show yet where this plan has put the others.
        let has_directory = local_data::stack_with_directory(fill.service, template).is_some()
            && (fill.service.job.is_some() || fill.service.spec.is_pinned_by_data());
        if matches!(home, Home::Open { .. })
            && ((has_volumes && self.has_placed_beside(fill.service, template))
                || (has_directory && self.has_placed_its_directory(fill.service, template)))
        {
            self.wake(self.now, Key::Slot(fill.service.id, fill.slot));
            let message = message!(WaitsForVolumeUsers);
            return Err(PendingReason { message, ..PendingReason::default() });
        }
        let place = self.place_at(known, fill, template, &home, avoid);
        if place.is_err() && !matches!(home, Home::Open { .. }) {
            self.soft.waiting_for_home.insert(fill.service.id);
        }
        let place = place?;
        self.after_moves.clear();
        let is_job_with_volume =
            fill.service.job.is_some() && template.container.volume_names().next().is_some();
        self.placed_with_volumes.extend((has_volumes || is_job_with_volume).then_some(fill.service.id));
        self.placed_with_directories.extend(has_directory.then_some(fill.service.id));
        standby::count_again(self, fill.service);
        Ok(place)
    }

    /// Why a task has to wait for another container that may write to its data.
    fn other_writer(&mut self, fill: &Fill<'_>, template: &TaskTemplate) -> Option<Message> {
        let service = fill.service;
        // The state does not show yet where this plan has put the hook, or the replica.
        let is_partner = |taken: &Taken| matches!(taken.key, Key::Slot(id, slot) if id == service.id && (slot == Slot::HOOK) != (fill.slot == Slot::HOOK));
        if (service.rollout.as_ref().is_some_and(|it| it.hook.is_some()) && service.spec.is_single_replica())
            && self.soft.tentative.iter().any(is_partner)
            && template.container.volumes().next().is_none()
            && sole_writer::hook_runs_alone(self.store, service, template)
        {
            self.wake(self.now, Key::Service(service.id));
            return Some(message!(WaitsForOtherWriter));
        }
        let is_placed = |other: &Service| self.placed_with_volumes.contains(&other.id);
        if let Some(why) = sole_writer::other_job(self.store, fill.service, is_placed) {
            return Some(why);
        }
        let held = sole_writer::held(self.store, fill.service, fill.slot, (self.began, self.now))?;
        held.until.into_iter().for_each(|until| self.wake(until, Key::Slot(fill.service.id, fill.slot)));
        Some(held.why)
    }

    /// Whether this plan has placed a task with which a replica of this template has to be.
    fn has_placed_beside(&self, service: &Service, template: &TaskTemplate) -> bool {
        let (store, placed) = (self.store, &self.placed_with_volumes);
        let is_common = |volume| home::is_common(store, service, template, volume);
        (placed.contains(&service.id) && template.container.volumes().any(is_common))
            || home::group(store, service)[1..].iter().any(|other| placed.contains(&other.id))
    }

    /// Whether this plan has placed a service of the stack that writes to a directory of this template.
    fn has_placed_its_directory(&self, service: &Service, template: &TaskTemplate) -> bool {
        let placed = self.placed_with_directories.iter().filter_map(|id| self.store.service(*id));
        let followed = placed.filter(|other| local_data::follows(service, other));
        let mounts = followed.flat_map(|other| &other.spec.template.container.mounts);
        mounts.filter_map(|mount| mount.writable_path()).any(|path| template.container.uses_directory(path))
    }

    /// As [`place`](Self::place), where nothing is waited for but a node.
    fn place_at(
        &mut self,
        known: Option<TaskId>,
        fill: &Fill<'_>,
        template: &TaskTemplate,
        home: &Home,
        avoid: &[NodeId],
    ) -> Place {
        let only = match (home, fill.slot) {
            (Home::At { node, .. } | Home::Pinned(Pin { node, .. }), _) => Some(*node),
            (_, Slot::Node(node)) => Some(node),
            (Home::Open { .. }, Slot::HOOK) => sole_writer::hook_node(self.store, fill.service, template),
            (Home::Open { .. }, Slot::Replica(_)) => None,
            (Home::Unclear { .. } | Home::Apart { .. }, _) => {
                let message = home.waits(self.store).unwrap_or_default();
                return Err(PendingReason { message, ..PendingReason::default() });
            }
        };
        let avoid = match home {
            Home::Open { avoid: others } if !others.is_empty() => &[avoid, others].concat(),
            _ => avoid,
        };
        let hook = fill.slot == Slot::HOOK;
        let mut unfit = Vec::new();
        if hook {
            // It is not started again when its node is switched off.
            let workstations = self.store.nodes().filter(|node| node.spec.class == NodeClass::Workstation);
            unfit.extend(workstations.map(|node| node.id));
        }
        unfit.extend(self.frozen_for(fill));
        unfit.extend(&self.soft.silent);
        let avoid = if unfit.is_empty() { avoid } else { &[avoid, &unfit].concat() };
        let want = Want { service: fill.service, version: fill.version, only, avoid, hook };
        // Where the replica before was stopped for this one, its image was fetched.
        let before = fill.previous.and_then(|task| task.node).filter(|node| !avoid.contains(node));
        let near = before
            .filter(|node| !hook && self.fetches.has(fill.service, *node) && self.may_stay(fill, *node));
        let with_volumes = local_data::preferred_node(self.store, fill.service, fill.slot);
        let near = with_volumes.filter(|node| !avoid.contains(node)).or(near);
        let near = near.or_else(|| self.node_that_ran(fill, avoid));
        claims::hold(self, want, template);
        let ids = &mut self.ids;
        if let (Some(_), None) = (near, only) {
            let near = Want { only: near, ..want };
            if let Ok(place) =
                self.batch.place(self.nodes, near, || known.unwrap_or_else(|| TaskId(ids.next())))
            {
                return Ok(place);
            }
        }
        let barred = match only {
            Some(_) => Vec::new(),
            None => home::of_others(self.store, fill.service, template, fill.slot),
        };
        let id = || known.unwrap_or_else(|| TaskId(ids.next()));
        let mut place = self.batch.place_but_on(self.nodes, want, &barred, id);
        if place.is_err()
            && let Some(last) = upgrade::restartable(self.store, fill.service, fill.slot)
            && fill.service.template_of(last.template) == fill.service.template_of(fill.version)
            && let Some(node) =
                last.node.filter(|node| only.is_none_or(|only| only == *node) && !barred.contains(node))
        {
            let id = || known.unwrap_or_else(|| TaskId(ids.next()));
            place = place_restart(self.nodes, want, node, id).map_or(place, Ok);
        }
        if let Err(reason) = &mut place {
            if !barred.is_empty() {
                self.soft.waiting_for_home.insert(fill.service.id);
            }
            standby::make_room(self, want, template, reason);
            claims::refused(self, want, template, reason);
        }
        let waits = || match home::removed(self.store, fill.service, fill.slot) {
            Some(why) => Some(why.and(message!(SeeWhy { name: fill.service.spec.name }))),
            None => home.waits(self.store),
        };
        place.map_err(|reason| match waits() {
            Some(waits) => {
                let is_ready = only
                    .and_then(|node| self.store.node(node))
                    .is_some_and(|node| node.state == NodeState::Ready);
                PendingReason { message: waits.because(is_ready.then_some(&reason.message)), ..reason }
            }
            None => reason,
        })
    }

    /// The devices of a task that was just placed.
    fn devices(&mut self, task: TaskId, inherited: &Inheritance) -> Vec<String> {
        if inherited.failures > 0 {
            self.nodes.choose_anew(task, inherited.failures);
        }
        self.nodes.devices(task).to_vec()
    }

    fn push_create(&mut self, fill: Fill<'_>, inherited: Inheritance, place: Place) {
        let (id, node, pending) = match place {
            Ok((id, node)) => (id, Some(node), None),
            Err(reason) => (TaskId(self.ids.next()), None, Some(reason)),
        };
        let (service, slot) = (fill.service.id, fill.slot);
        self.soft.tentative.push(Taken { task: id, key: Key::Slot(service, slot), created_on: node });
        self.act(service, slot);
        let (template, alongside, devices) = (fill.version, fill.alongside, self.devices(id, &inherited));
        pending.iter().for_each(|reason| self.count(reason));
        self.decisions.push(Decision::CreateTask {
            id,
            service,
            slot,
            template,
            node,
            devices,
            pending,
            inherited,
            alongside,
        });
    }
}

/// Why a job's task has to wait where a replica would not.
fn job_waits(store: &Store, service: &Service, template: &TaskTemplate) -> Option<Message> {
    service.job.as_ref()?;
    if let Some(needed) = order::awaited(store, service) {
        return Some(message!(WaitsForRelease { service: needed.spec.name }));
    }
    let volume = loads::under(store, &template.container)?;
    Some(message!(WaitsForRestore { volume }))
}
