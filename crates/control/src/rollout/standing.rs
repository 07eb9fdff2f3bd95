//! One slot, judged: who stays, who goes, is it fit for work, has it failed.

use std::time::Duration;

use model::{
    node::{Availability, Node, NodeClass, NodeState},
    service::{
        FailureAction, Mode, ReleaseResult, Rollout, RolloutState, Service, Slot, UpdateOrder,
        task::{Attempt, DesiredState, Health, Task, TaskState},
    },
    time::ClusterTime,
};

use model::{
    message,
    status::{Message, ReasonCode},
};
use planted::Bug;
use store::Store;

use super::{
    is_same,
    state::{Activity, Blocker, Observations, Participation, SlotState},
    takes_new,
};
use crate::reconcile::lost;
use crate::reconnect;
use crate::{
    enforce, order,
    pass::Pass,
    reconcile::{
        restart,
        slot::{SlotTasks, fits_nowhere, is_between_runs, is_healthy, is_on_lost_node, node_of},
        unready::has_proved_itself,
    },
    room, slots,
    slots::{frozen, is_outdated, is_under_way, keeps_its_own, wants_to_move},
    words,
};

/// Restarts that are stumbles, each with a time of its own to become healthy; beyond it the time counts from the start,
/// or a template that runs for a while and ends, over and over, would hold a rollout for ever.
const MAX_STUMBLES: u32 = 3;
/// So many rejections in a row mean that the template, not a node, is at fault.
const MAX_REJECTIONS: u32 = 3;

/// A server that is down for less has most likely lost its link for a moment, and one that is back
/// for less may not have found out yet what became of its replicas.
const SHORT_OUTAGE: Duration = Duration::from_secs(30);

/// Until when a replica that was to be watched for `time` from `since` is watched once more, if its
/// node or engine has been down meanwhile: what that said before may not be true any more.
pub(super) fn watched_again(
    store: &Store,
    task: &Task,
    since: ClusterTime,
    time: Duration,
) -> Option<ClusterTime> {
    let node = node_of(store, task)?;
    let back = node.since.max(node.engine_back.unwrap_or_default());
    (back > since).then(|| back + time.min(SHORT_OUTAGE))
}

/// Whether the engine of a replica has not answered since before `end`, so that nobody knows what
/// became of it.
pub(super) fn is_unwatched(store: &Store, task: &Task, end: ClusterTime) -> bool {
    node_of(store, task)
        .is_some_and(|node| !node.facts.engine_ok && node.unfit_since.is_some_and(|since| since < end))
}

/// Until when a release waits for a node that has gone down with one of its replicas.
fn awaited_until(pass: &Pass<'_>, service: &Service, node: &Node) -> Option<ClusterTime> {
    let rollout = service.rollout.as_ref()?;
    let is_updating = rollout.state == RolloutState::Updating && !slots::awaits_decision(rollout);
    let is_down = (node.spec.class, node.state) == (NodeClass::Server, NodeState::Down);
    Some(node.since + SHORT_OUTAGE).filter(|until| is_updating && is_down && *until > pass.now)
}

/// The task of a global service that was told to stop during its release and has no successor yet.
fn stopped_for_release<'a>(store: &'a Store, service: &Service, slot: Slot) -> Option<&'a Task> {
    let rollout = service.rollout.as_ref().filter(|_| service.spec.mode == Mode::Global)?;
    let newest = store.tasks_of_slot(service.id, slot).max_by_key(|task| (task.created, task.id))?;
    let is_recent = !newest.observed.state.is_terminal() || newest.since >= rollout.started;
    (newest.desired == DesiredState::Stopped && newest.template != rollout.target && is_recent)
        .then_some(newest)
}

/// The slots to judge, in order: the wanted ones, and those of a global service whose node went
/// down between the stop of the old task and the start of the new one, while it is waited for.
pub(super) fn slots(pass: &Pass<'_>, service: &Service) -> Vec<Slot> {
    let mut slots = slots::wanted(pass, service, 0);
    if service.spec.mode == Mode::Global {
        let is_awaited = |node: &&Node| {
            (awaited_until(pass, service, node).is_some() && service.spec.template.placement.admits(node))
                && node.spec.availability == Availability::Active
                && stopped_for_release(pass.store, service, Slot::Node(node.id)).is_some()
        };
        slots.extend(pass.store.nodes().filter(is_awaited).map(|node| Slot::Node(node.id)));
        slots.sort_unstable();
        slots.dedup();
    }
    slots
}

/// The active task of a slot that stays, the one that goes, and those that lost against them.
fn sort_out<'a>(
    pass: &Pass<'_>,
    service: &Service,
    tasks: &SlotTasks<'a>,
) -> (Option<&'a Task>, Option<&'a Task>, Vec<&'a Task>) {
    let (goes, stays): (Vec<&Task>, Vec<&Task>) =
        tasks.active.iter().copied().partition(|task| wants_to_move(pass, service, task));
    let (mut stays, mut surplus) = best(pass, stays);
    let (goes, more) = best(pass, goes);
    surplus.extend(more);
    surplus.extend(stays.take_if(|new| goes.is_some_and(|old| is_of_paused(pass, service, (old, new)))));
    (stays, goes, surplus)
}

/// Whether a task is not older than the rollout, and is not known to be healthy.
fn is_untried(store: &Store, service: &Service, task: &Task) -> bool {
    (!task.observed.is_healthy() || is_on_lost_node(store, task))
        && service.rollout.as_ref().is_some_and(|it| task.created >= it.started)
}

/// What became of the wanted template in a slot.
struct Arrival<'a> {
    /// The task that stays, or has ended on that template; none that is tried again.
    task: Option<&'a Task>,
    state: SlotState,
    /// A task of the wanted template failed and is not restarted, alone or beside the old replica.
    failed_for_good: bool,
}

impl<'a> Arrival<'a> {
    fn of(
        pass: &Pass<'_>,
        service: &Service,
        tasks: &SlotTasks<'a>,
        stays: Option<&'a Task>,
        goes: Option<&Task>,
    ) -> Self {
        let occupant = tasks.occupant();
        let current = |task: &&Task| !is_outdated(pass, service, task);
        let arrived = stays.or_else(|| {
            let done = tasks.newest.filter(|task| task.desired == DesiredState::Running);
            done.filter(|task| task.observed.state.is_terminal()).filter(current)
        });
        let has_old = goes.is_some_and(|old| !current(&old));
        let quit =
            arrived.is_some_and(|task| has_quit(service, task, has_old) && !runs_to_its_end(service, tasks));
        let has_failed = |task: &Task| task.observed.state == TaskState::Failed || quit;
        let is_retried =
            arrived.is_some_and(|task| has_failed(task) && is_resumed_since(pass, service, task));
        let arrived = arrived.filter(|_| !is_retried);
        let is_beside_old =
            |task: &Task| has_old && service.rollout.as_ref().is_some_and(|it| task.created >= it.started);
        let state = if !quit && arrived.is_some_and(|task| task.observed.state == TaskState::Completed) {
            SlotState::Completed
        } else if occupant.is_some_and(|task| !current(&task) || is_retried) {
            SlotState::EndedOutdated
        } else {
            SlotState::Pending
        };
        Self {
            task: arrived,
            state,
            failed_for_good: arrived
                .is_some_and(|task| has_failed(task) && (occupant.is_some() || is_beside_old(task))),
        }
    }
}

/// What a slot looks like to the updater.
pub(super) struct Standing<'a> {
    pub(super) slot: Slot,
    pub(super) state: SlotState,
    pub(super) activity: Activity,
    pub(super) participation: Participation,
    pub(super) blocker: Blocker,
    pub(super) seen: Observations,
    /// The task that is where and what it should be.
    pub(super) stays: Option<&'a Task>,
    /// The task to be replaced.
    pub(super) goes: Option<&'a Task>,
    /// Tasks that lost against a better one of their slot.
    pub(super) surplus: Vec<&'a Task>,
    pub(super) newest: Option<&'a Task>,
    /// The rollout waits for the end of a freeze here.
    pub(super) frozen: Option<ClusterTime>,
    /// The successors that have ended for good in its move, during the pause after the last one.
    pub(super) tries: usize,
    /// Why the new template failed here.
    pub(super) failure: Option<Message>,

    /// When to look again.
    pub(super) next_look: Option<ClusterTime>,
}

impl<'a> Standing<'a> {
    /// `may_skip`: see [`may_skip_unplaced`]; `waited`: [`waited_until`].
    pub(super) fn judge(
        pass: &Pass<'a>,
        service: &Service,
        slot: Slot,
        may_skip: bool,
        waited: Option<ClusterTime>,
    ) -> Self {
        let acted = pass.has_acted(service.id, slot);
        let tasks = slots::read(pass, service, slot);
        let (stays, goes, surplus) = sort_out(pass, service, &tasks);
        let arrival = Arrival::of(pass, service, &tasks, stays, goes);
        let leaving = surplus.iter().any(|task| task.node.is_some());
        let untried = stays.filter(|task| is_untried(pass.store, service, task));
        let was_interrupted = |task: &Task| {
            let since = task.healthy_since.unwrap_or(task.since);
            task.observed.is_healthy() && watched_again(pass.store, task, since, Duration::ZERO).is_some()
        };
        let for_room = goes.and(stays).and_then(|new| room_awaited_until(pass, service, new));
        let mut standing = Self {
            slot,
            state: arrival.state,
            activity: if acted { Activity::Decided } else { Activity::Idle },
            participation: Participation::Counted,
            blocker: Blocker::None,
            seen: Observations {
                healthy: !acted && tasks.active.iter().any(|task| is_healthy(pass.store, task)),
                leaves: goes.is_some_and(|task| enforce::must_leave(pass.store, service, task).is_some()),
                is_lost: !acted && goes.or(stays).is_some_and(|task| is_on_lost_node(pass.store, task)),
                stopping: tasks.stopping.is_some() || leaving,
                held: is_under_way(service) && keeps_its_own(pass, service, slot),
                is_untried_on_server: goes
                    .or(untried)
                    .and_then(|task| node_of(pass.store, task))
                    .is_some_and(|node| node.spec.class == NodeClass::Server),
                was_interrupted: goes.is_none() && stays.is_some_and(was_interrupted),
                needs_its_room: for_room.is_none()
                    && goes.zip(stays).is_some_and(|pair| needs_its_room(pass, service, pair)),
                old_failure: false,
            },
            stays,
            goes,
            surplus: if acted { Vec::new() } else { surplus },
            newest: tasks.newest,
            frozen: frozen(pass, service, slot),
            tries: 0,
            failure: None,
            next_look: None,
        };
        standing.watch(pass, service, &tasks, arrival.task, waited);
        let may_lack_room = standing.may_lack_room(pass.store, service, &tasks, may_skip);
        // Passed over at once, a replica on trial would let the release go on to the next ones.
        let on_trial = untried.or_else(|| stopped_for_release(pass.store, service, slot));
        let awaited = on_trial.and_then(|task| awaited_until(pass, service, node_of(pass.store, task)?));
        // A replica that waits for its node counts as unavailable, and no release replaces it meanwhile.
        let delayed = goes.xor(stays).and_then(|task| lost::waits_until(pass, service, task));
        if delayed.is_some() {
            standing.block(Blocker::Node);
        }
        // A long wait holds up the release no longer than any other outage.
        let counted = delayed.and(goes.xor(stays)).and_then(|task| node_of(pass.store, task));
        let counted = counted.map(|node| node.since + SHORT_OUTAGE).filter(|until| *until > pass.now);
        let awaited = awaited.into_iter().chain(counted).min();
        standing.next_look =
            standing.next_look.into_iter().chain(awaited).chain(delayed).chain(for_room).min();
        standing.classify(pass, service, may_lack_room, awaited.is_some(), arrival.failed_for_good);
        standing
    }

    /// Whether it says nothing against the release if the slot has no room.
    fn may_lack_room(&self, store: &Store, service: &Service, tasks: &SlotTasks<'_>, may_skip: bool) -> bool {
        // Canaries by number cannot be done without.
        let is_canary = matches!(self.slot, Slot::Replica(_))
            && !self.seen.held
            && service.rollout.as_ref().is_some_and(|it| it.holding().is_some());
        let never_had_room = may_skip && !is_canary && self.never_had_room(store, service, tasks);
        // That a good canary has lost its place says nothing of its release.
        let is_displaced = service.rollout.as_ref().is_some_and(slots::awaits_decision)
            && self.is_refused()
            && self.stays.is_some_and(|task| restart::failures(task) == 0);
        never_had_room || is_displaced
    }

    /// Judges the task that is to stay: good, failed, or still being watched until when.
    fn watch(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        tasks: &SlotTasks<'_>,
        arrived: Option<&Task>,
        waited: Option<ClusterTime>,
    ) {
        let Some(task) = arrived else {
            let stuck = tasks.stopping.filter(|task| task.observed.state == TaskState::Stopping);
            if let Some(task) = stuck.filter(|_| tasks.active.is_empty()) {
                // The way back from a release that failed for it waits anew.
                let rollout = service.rollout.as_ref().filter(|_| is_under_way(service));
                let since = task.since.max(rollout.map(Rollout::begun).unwrap_or_default());
                let allowed =
                    service.template_of(task.template).map(|template| slots::stops_within(template));
                self.expect_by(
                    pass,
                    since + service.spec.update.progress_deadline.max(allowed.unwrap_or_default()),
                );
                let slot = words::slot_name(pass.store, self.slot);
                self.failure =
                    (self.state == SlotState::Overdue).then(|| message!(OldContainerDoesNotStop { slot }));
                self.seen.old_failure = self.seen.held;
            }
            return;
        };
        if self.state == SlotState::Completed {
            return;
        }
        if is_same(self.stays, task) && is_between_runs(service, task) {
            self.state = SlotState::Ready;
            return;
        }
        if is_healthy(pass.store, task) && is_same(self.stays, task) {
            // One that was there before is none that the rollout has brought.
            let brought = service.rollout.as_ref().filter(|rollout| is_brought(pass.store, rollout, task));
            // One that follows late has no way back but the old replica beside it.
            let is_late = !self.seen.leaves && self.goes.is_some_and(|old| !pass.store.is_current(old));
            let monitored = match brought.filter(|_| is_under_way(service) || is_late) {
                Some(rollout) => {
                    let (since, watched) =
                        (task.healthy_since.unwrap_or(task.since), service.rollout_spec().watched());
                    // When its release is resumed, routers get the time to see whether it is
                    // mended.
                    let since = task.faulted.as_ref().map_or(since, |_| since.max(rollout.begun()));
                    let again =
                        watched_again(pass.store, task, since, watched).filter(|_| !is_proven(rollout, task));
                    (since + watched).max(again.unwrap_or_default())
                }
                None => ClusterTime(0),
            };
            self.failure = self.early_end(pass, service, task);
            let given_up = slots::fault_beside_old(pass.store, service, task).filter(|_| is_late);
            // It has had its time, and holds up no other slot.
            if given_up.is_some() {
                self.state = SlotState::Overdue;
            }
            if let Some(fault) = self.fault(service, task).or(given_up) {
                self.failure =
                    Some(message!(ReplicaFaulted { replica: self.place(pass, task) }).because(fault));
            }
            if self.failure.is_some() {
                return;
            }
            let is_on_trial = |it: &Rollout| !is_proven(it, task) && it.state != RolloutState::RollingBack;
            if service.rollout.as_ref().is_some_and(is_on_trial) && is_unwatched(pass.store, task, monitored)
            {
                (self.state, self.seen.was_interrupted) = (SlotState::Unobserved, true);
            } else if monitored <= pass.now {
                self.state = SlotState::Ready;
            }
            self.next_look = (monitored > pass.now).then_some(monitored);
            return;
        }
        let rollout = service.rollout.as_ref().filter(|_| is_under_way(service));
        // What was paused has its whole time again when it goes on.
        let began = rollout.map(|rollout| rollout.resumed.unwrap_or(rollout.started)).unwrap_or_default();
        let begun = self.begun(service, tasks, task).max(began).max(room_since(pass, service, tasks, task));
        let back =
            node_of(pass.store, task).filter(|_| !is_on_lost_node(pass.store, task)).map(|node| node.since);
        // Without managers it may not have got its image, or its secrets.
        let led = (pass.after_outage && rollout.is_some()).then_some(pass.began);
        let job_ended = order::jobs_ended(pass.store, service);
        let waited = waited.filter(|_| rollout.is_some_and(|it| is_brought(pass.store, it, task)));
        let begun = begun.max(back.max(led).max(job_ended).max(waited).unwrap_or_default());
        self.expect_by(pass, begun + service.spec.healthy_within());
        // The time of one that waits for the old replica's room has not begun, and this very plan
        // may have given a node to one that waited.
        let waits = self.seen.needs_its_room || (self.is_decided() && task.node.is_none());
        self.failure = self.failure_of(pass, service, task).filter(|_| !waits);
        self.seen.old_failure =
            self.seen.held || rollout.is_some_and(|rollout| !is_brought(pass.store, rollout, task));
    }

    /// A container that ended by itself before it was ready, or while its replica was watched. The next one
    /// would be no better, and its restart delay may be long.
    fn early_end(&self, pass: &Pass<'_>, service: &Service, task: &Task) -> Option<Message> {
        let rollout = service.rollout.as_ref().filter(|_| is_under_way(service) && !self.seen.held)?;
        let brought = task.template == rollout.target && task.created >= rollout.begun();
        // A rollback has nowhere to go, so a replica with a check gets further attempts.
        let is_checked = service.template_of(task.template)?.container.is_checked()
            || task.observed.health != Health::None
            || task.observed.attempts.iter().any(|attempt| !attempt.startup.is_zero());
        if !brought || (is_checked && rollout.state == RolloutState::RollingBack) {
            return None;
        }
        // A time that is raised while a person decides does not make early what ended long ago.
        let released = service.release(rollout.target).filter(|_| slots::awaits_decision(rollout));
        let monitor = service.rollout_policy().monitor;
        let monitor = released.map_or(monitor, |it| monitor.min(it.spec.update.monitor));
        let early = |attempt: &&Attempt| attempt.ended_within(monitor) && !attempt.exit.is_from_outside();
        let Attempt { ran, exit, .. } = task.observed.attempts.iter().find(early)?;
        let cause = if exit.message.is_empty() {
            message!(ExitCode { code: exit.code })
        } else {
            exit.message.clone()
        };
        Some(message!(ReplicaEndedEarly {
            replica: self.place(pass, task),
            milliseconds: ran.as_millis(),
            cause
        }))
    }

    /// What routers saw of a replica that this rollout brought.
    fn fault<'t>(&self, service: &Service, task: &'t Task) -> Option<&'t Message> {
        let seen = is_under_way(service) && !self.seen.held && !planted::is(Bug::FaultIgnored);
        let rollout = service.rollout.as_ref().filter(|_| seen)?;
        let brought = task.template == rollout.target && rollout.state != RolloutState::RollingBack;
        Some(&task.fault_since(rollout.begun()).filter(|_| brought)?.message)
    }

    fn place(&self, pass: &Pass<'_>, task: &Task) -> String {
        let slot = words::slot_name(pass.store, self.slot);
        match node_of(pass.store, task) {
            Some(node) => format!("slot {slot} on {}", node.facts.hostname),
            None => format!("slot {slot}"),
        }
    }

    fn expect_by(&mut self, pass: &Pass<'_>, deadline: ClusterTime) {
        self.next_look = (deadline > pass.now).then_some(deadline);
        if self.next_look.is_none() {
            self.state = SlotState::Overdue;
        }
    }

    /// Since when the slot tries to become healthy on its template.
    fn begun(&self, service: &Service, tasks: &SlotTasks<'_>, task: &Task) -> ClusterTime {
        if task.observed.state == TaskState::CrashLoop {
            return task.created;
        }
        if let Some(since) = task.unfit_since {
            return since;
        }
        // A canary that waits for weeks sees many reboots.
        let has_run = task.observed.attempts.iter().any(|it| it.ran > service.spec.healthy_within());
        // Its wait for room was not held against it.
        let has_waited =
            task.observed.restarts == 0 && task.since > task.created + service.spec.healthy_within();
        if has_run || has_waited || (1..=MAX_STUMBLES).contains(&task.observed.restarts) {
            return task.since;
        }
        let rejected = tasks
            .ended
            .iter()
            .filter(|ended| ended.template == task.template && ended.observed.state == TaskState::Rejected);
        let mut earlier: Vec<ClusterTime> = rejected.map(|ended| ended.created).collect();
        earlier.sort_unstable();
        // Only the row that has led to this task: the slot may have run for months after others.
        let row = usize::try_from(task.inherited.failures).unwrap_or(usize::MAX);
        earlier.into_iter().rev().take(row).fold(task.created, ClusterTime::min)
    }

    fn failure_of(&self, pass: &Pass<'_>, service: &Service, task: &Task) -> Option<Message> {
        let place = || self.place(pass, task);
        let cause = words::cause(task);
        let rejections = restart::failures(task);
        // Whoever resumes a rollout has mended what they were about.
        let is_anew = service.rollout.as_ref().is_none_or(|rollout| rollout.resumed <= Some(task.created));
        if rejections >= MAX_REJECTIONS && is_anew {
            let had_spare = service.rollout_policy().order == UpdateOrder::Auto && !task.devices.is_empty();
            let hint = (had_spare && cause.has(ReasonCode::DeviceUnavailable))
                .then(|| message!(StopFirstFreesDevice));
            let rejected = message!(ReplicaRejected { replica: place(), times: words::times(rejections) });
            return Some(rejected.because(cause).and(hint));
        }
        if let Some(early) = self.early_end(pass, service, task) {
            return Some(early);
        }
        match (task.observed.state, task.observed.health) {
            (TaskState::CrashLoop, _) => {
                Some(message!(ReplicaCrashLooping { replica: place() }).because(cause))
            }
            (TaskState::Failed, _) => Some(message!(ReplicaFailed { replica: place() }).because(cause)),
            (TaskState::Completed, _) => Some(message!(ReplicaQuit { replica: place() }).because(cause)),
            (TaskState::Running, Health::Unhealthy) => {
                Some(message!(ReplicaUnhealthy { replica: place() }).because(cause))
            }
            (TaskState::Running, Health::Unready)
                if self.state == SlotState::Overdue || !has_proved_itself(service, task) =>
            {
                Some(message!(ReplicaNotReady { replica: place() }).because(cause))
            }
            // It may have been healthy for days; that its node is down says nothing of its release.
            _ if self.state == SlotState::Overdue && !is_on_lost_node(pass.store, task) => {
                let limit = service.spec.healthy_within().as_secs();
                let why = match (task.observed.state, task.observed.health) {
                    (TaskState::Running, Health::Starting) if cause.is_empty() => {
                        message!(HealthCheckNotPassing)
                    }
                    (state, _) => message!(InState { state }).because(cause),
                };
                Some(message!(ProgressDeadlineExceeded { replica: place(), seconds: limit, why }))
            }
            _ => None,
        }
    }

    /// `is_awaited`: it counts although its node is down.
    fn classify(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        may_lack_room: bool,
        is_awaited: bool,
        failed_for_good: bool,
    ) {
        let active = self.goes.or(self.stays);

        // Without its engine a global service's task could not be stopped. The others go first, and
        // when the engine stays away it is passed over.
        let old = self
            .goes
            .filter(|_| self.stays.is_none() && service.spec.mode == Mode::Global && !self.seen.leaves);
        let engine = old.and_then(|old| node_of(pass.store, old)).map(|node| &node.facts);
        if engine.is_some_and(|it| !it.engine_ok) {
            self.block(Blocker::Node);
        }
        // No other node gets a canary in place of one that a person is to judge.
        let is_judged =
            service.rollout.as_ref().is_some_and(slots::waits_for_a_person) && is_under_way(service);
        let is_canary = is_judged && !self.seen.held && self.goes.is_none() && self.seen.healthy;
        let own = self
            .stays
            .filter(|_| self.state == SlotState::Unobserved)
            .and_then(|task| node_of(pass.store, task));
        let has_lost_engine = own.is_some_and(|node| node.facts.engine_lost);
        self.seen.is_untried_on_server |= has_lost_engine;
        let rollout = service.rollout.as_ref().filter(|_| is_under_way(service) && !self.seen.held);
        let is_on_trial = self.stays.zip(rollout).is_some_and(|(task, rollout)| {
            task.node.is_some() && !is_on_lost_node(pass.store, task) && is_brought(pass.store, rollout, task)
        });
        let waits_for_engine = self.is_refused()
            && matches!(self.slot, Slot::Node(id) if pass.store.node(id).is_some_and(|it| it.facts.engine_lost));
        let unreachable = match service.spec.mode {
            _ if is_awaited || is_canary => false,
            _ if has_lost_engine || waits_for_engine => true,
            // That its node takes no further task says nothing of the one that is there.
            Mode::Global if is_on_trial => false,
            Mode::Global => !takes_new(pass, service, self) || engine.is_some_and(|it| it.engine_lost),
            Mode::Replicated(_) => self.seen.is_lost && (self.goes.is_none() || self.stays.is_none()),
        };
        let given_up = match is_under_way(service) {
            true => {
                self.failure.is_some()
                    && (continues(service) || self.seen.old_failure && self.state == SlotState::Overdue)
            }
            false => self.state == SlotState::Overdue || failed_for_good,
        };
        self.failure.take_if(|_| may_lack_room);
        let homeless = self.is_homeless(service) || may_lack_room;
        if unreachable || homeless {
            self.participation = Participation::Skipped;
        } else if given_up {
            self.participation = Participation::GivenUp;
        }
        let empty =
            active.is_none() && self.state != SlotState::EndedOutdated && self.state != SlotState::Completed;
        let arriving = self.stays.is_some() && !self.state.is_good() && !self.seen.old_failure && !homeless;
        let paired = self.stays.is_some() && self.goes.is_some();
        // The end of a standby says nothing of the canary beside it, whose soak would begin anew.
        let soaks = self.state.is_good()
            && service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::AwaitingPromotion);
        if self.activity == Activity::Idle && (empty || arriving || paired || (self.seen.stopping && !soaks))
        {
            self.activity = Activity::InFlight;
        }
    }

    /// Whether the slot does not count towards the rollout's limits and its end.
    pub(super) fn is_excluded(&self) -> bool {
        self.participation != Participation::Counted
    }

    /// Passes the slot over, unless it was given up.
    pub(super) fn skip(&mut self) {
        if !self.is_excluded() {
            self.participation = Participation::Skipped;
        }
    }

    /// Keeps the successor from being started.
    pub(super) fn block(&mut self, blocker: Blocker) {
        self.blocker = self.blocker.max(blocker);
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocker != Blocker::None
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.activity != Activity::Idle
    }

    /// Whether the present plan has decided something in the slot.
    pub(super) fn is_decided(&self) -> bool {
        self.activity == Activity::Decided
    }

    /// Whether the rollout's template failed here, and the slot was not given up.
    pub(super) fn fails_rollout(&self) -> bool {
        self.failure.is_some() && !self.is_excluded() && !self.seen.old_failure
    }

    /// Leaves a slot out in which the rollout's template failed.
    pub(super) fn give_up(&mut self) {
        if self.fails_rollout() {
            self.participation = Participation::GivenUp;
        }
    }

    /// Whether its task left a node and no other can take it: to wait for it would keep a drained node full for ever.
    fn is_homeless(&self, service: &Service) -> bool {
        self.goes.is_none() && self.has_no_room(service)
    }

    /// Whether it had no room before the release either, or was added and has never had any.
    fn never_had_room(&self, store: &Store, service: &Service, tasks: &SlotTasks<'_>) -> bool {
        let started = service.rollout.as_ref().map(|rollout| rollout.started);
        // A successor that was given up beside a replica says nothing of that one's room.
        let was_outlived = |task: &&&Task| {
            Some(task.since) < started
                && tasks.ended.iter().any(|it| it.node.is_some() && it.since > task.since)
        };
        let unplaced = || tasks.ended.iter().rev().take_while(|task| task.node.is_none());
        let waited = || unplaced().filter(|task| !was_outlived(task));
        // Not for a release before that has failed: each new try would empty another node.
        let is_done =
            |task: &&Task| service.release(task.template).is_some_and(|it| it.result == ReleaseResult::Done);
        let was_never_placed = waited().count() == tasks.ended.len();
        let has_no_container =
            tasks.stopping.is_none() && tasks.standby.is_empty() && tasks.replaced.is_none();
        let waited_before = waited().any(|task| Some(task.created) < started);
        let is_scaled_away =
            |task: &&Task| task.desired == DesiredState::Stopped && Some(task.since) < started;
        let was_empty =
            !waited_before && tasks.ended.iter().filter(|task| task.node.is_some()).all(is_scaled_away);
        // A scale-up beyond the room waits, during a release as at any other time.
        let is_added = was_empty
            && match self.slot {
                Slot::Replica(_) => true,
                Slot::Node(id) => store.node(id).is_some_and(|node| Some(node.joined) > started),
            };
        (self.goes.is_none() && has_no_container && self.is_refused())
            && (is_added || (waited_before && (was_never_placed || waited().any(is_done))))
    }

    /// Outside of rollouts: whether the task that is to stay has no node, because none can take it.
    pub(super) fn has_no_room(&self, service: &Service) -> bool {
        !is_under_way(service) && self.is_refused()
    }

    /// Why a replica that a rebalance was to move is better off where it is. Its successor would
    /// wait for ever, and hold up the drains and releases of its service.
    pub(super) fn useless_move(&self) -> Option<Message> {
        let old = self.goes.filter(|old| old.moves)?;
        let Some(new) = self.stays else { return self.failure.clone().filter(|_| self.tries > 0) };
        if self.is_refused() || (new.node.is_some() && new.node == old.node) {
            return Some(message!(MoveUseless));
        }
        self.failure.clone()
    }

    pub(super) fn is_refused(&self) -> bool {
        !self.is_decided() && self.stays.is_some_and(fits_nowhere)
    }

    /// Whether its replacement may begin. Where an update was given up the old task goes on, but not on a node that it must
    /// leave: a drain ends.
    pub(super) fn is_candidate(&self, pass: &Pass<'_>, service: &Service) -> bool {
        if self.is_excluded() && !(self.participation == Participation::GivenUp && self.seen.leaves) {
            return false;
        }
        let outdated = self.goes.is_some() || self.state == SlotState::EndedOutdated;
        outdated
            && self.stays.is_none()
            && !self.is_blocked()
            && !self.seen.stopping
            && self.state != SlotState::Completed
            && !self.is_decided()
            && takes_new(pass, service, self)
    }

    /// Whether a replica that may stay on its node needs a successor that is yet to be made.
    pub(super) fn lacks_successor(&self, service: &Service) -> bool {
        (self.goes.is_some() && self.stays.is_none() && !self.seen.leaves && !self.is_decided())
            && service.spec.mode != Mode::Global
    }

    /// Leaves a replica running whose successor its node cannot run; a release that is due here
    /// fails.
    pub(super) fn hold_back(&mut self, service: &Service, why: Message) {
        self.block(Blocker::Node);
        if is_under_way(service) && !self.is_excluded() && self.frozen.is_none() {
            self.fail_ahead(service, why);
        }
    }

    /// Fails the slot before its replica is stopped; under `continue` it is given up.
    pub(super) fn fail_ahead(&mut self, service: &Service, why: Message) {
        self.failure = Some(why);
        if continues(service) {
            self.give_up();
        }
    }
}

/// Whether a rollout may go on without the slots that have no room: others have some, and of a
/// replicated service more than it stops at a time. A way back goes on with any.
pub(super) fn may_skip_unplaced(pass: &Pass<'_>, service: &Service) -> bool {
    let Some(rollout) = &service.rollout else { return false };
    let is_placed = |task: &&Task| {
        (task.node.is_some() && !is_on_lost_node(pass.store, task) && slots::wants(pass, service, task.slot))
            && (task.since >= rollout.started || !task.observed.state.is_terminal())
    };
    let mut last = None;
    let placed = pass.store.replicas_of_service(service.id).filter(is_placed);
    let mut slots = placed.filter(|task| last.replace(task.slot) != Some(task.slot));
    let is_any_enough = service.spec.mode == Mode::Global || rollout.state == RolloutState::RollingBack;
    let stopped = if is_any_enough { 0 } else { service.rollout_policy().parallelism.max(1) as usize };
    slots.nth(stopped).is_some()
}

/// The end of a rollout's wait, as for a dump: its replicas have their whole time from then. Not of
/// a freeze that still holds a slot, since the others are judged meanwhile.
pub(super) fn waited_until(pass: &Pass<'_>, service: &Service, slots: &[Slot]) -> Option<ClusterTime> {
    let until = service.rollout.as_ref().filter(|_| is_under_way(service))?.counts_from?;
    (until <= pass.now || slots.iter().all(|slot| frozen(pass, service, *slot).is_none())).then_some(until)
}

/// When a replica that was stopped to make room for this one was gone, or will be at the latest.
fn room_since(pass: &Pass<'_>, service: &Service, tasks: &SlotTasks<'_>, task: &Task) -> ClusterTime {
    let is_before = |old: &&Task| old.created < task.created && old.template != task.template;
    let gone = |old: &Task| match service.template_of(old.template).filter(|_| old.may_have_container()) {
        Some(template) if old.observed.state == TaskState::Stopping => {
            old.since + slots::stops_within(template)
        }
        // Its node has not said yet that the stop has begun.
        Some(_) => pass.now,
        None => old.since,
    };
    let old = tasks.stopping.iter().chain(&tasks.ended).copied().filter(is_before);
    old.filter(|_| task.healthy_since.is_none() && task.observed.restarts == 0)
        .map(gone)
        .max()
        .unwrap_or_default()
}

/// Whether a healthy replica that leaves its node has a successor that is not well, of a
/// release that was paused since. It gets one of its own release instead.
fn is_of_paused(pass: &Pass<'_>, service: &Service, (old, new): (&Task, &Task)) -> bool {
    let is_well = is_healthy(pass.store, new) && new.faulted.is_none() && new.observed.restarts == 0;
    slots::is_paused(service)
        && (is_healthy(pass.store, old) && !is_well)
        && (pass.store.is_current(new) && !pass.store.is_current(old))
        && new.template != slots::version_for(pass, service, old.slot, Some(old))
}

/// Whether a rollout judges a task: it has made it, or has taken it over from a release that it
/// superseded with the same contents.
fn is_brought(store: &Store, rollout: &Rollout, task: &Task) -> bool {
    let is_forward = matches!(rollout.state, RolloutState::Updating | RolloutState::AwaitingPromotion);
    task.created >= rollout.started
        || (is_forward && rollout.from.is_some_and(|from| task.template > from) && store.is_current(task))
}

/// Whether the rollout that brought a task was resumed after its end. Whoever resumes has mended
/// the cause, so the slot gets another try.
fn is_resumed_since(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    let rollout = service.rollout.as_ref().filter(|_| is_under_way(service));
    rollout.is_some_and(|it| it.resumed > Some(task.since) && is_brought(pass.store, it, task))
        && !keeps_its_own(pass, service, task.slot)
}

/// Whether a release has brought a server that ended with code 0 and is not restarted. Unlike a
/// program that runs once, it has not done its work by that. `has_old`: it would take the place of
/// an outdated replica, so it does not matter which release has brought it.
fn has_quit(service: &Service, task: &Task, has_old: bool) -> bool {
    let spec = &service.spec;
    let serves = !spec.ports.is_empty() || spec.template.container.ports.iter().any(|it| it.published > 0);
    let brought = |it: &Rollout| {
        (it.is_unfinished() || it.has_gone_past_failures()) && it.from.is_some() && task.created >= it.started
    };
    task.observed.state == TaskState::Completed
        && serves
        && (has_old || service.rollout.as_ref().is_some_and(brought))
}

/// Whether the slot had completed in the release before too: its port is that of a program that
/// runs once, as for its metrics, and no server is lost.
fn runs_to_its_end(service: &Service, tasks: &SlotTasks<'_>) -> bool {
    let before = service.rollout.as_ref().and_then(|rollout| service.release(rollout.from?));
    let before = before.filter(|it| it.result == ReleaseResult::Done).map(|it| it.number);
    let completed = |old: &&Task| Some(old.template) == before && old.observed.state == TaskState::Completed;
    tasks.active.is_empty() && tasks.ended.iter().any(completed)
}

/// Until when `auto` waits for the room of another service's replica. That may take an hour to
/// stop, and the successor needs the rest of its time to become healthy.
fn room_awaited_until(pass: &Pass<'_>, service: &Service, new: &Task) -> Option<ClusterTime> {
    let until = new.created + service.spec.healthy_within() / 2;
    let may_wait =
        service.rollout_policy().order == UpdateOrder::Auto && fits_nowhere(new) && until > pass.now;
    (may_wait && room::is_being_made(pass, service)).then_some(until)
}

fn needs_its_room(pass: &Pass<'_>, service: &Service, (old, new): (&Task, &Task)) -> bool {
    // What is only better off elsewhere stays until it is there.
    service.rollout_policy().order == UpdateOrder::Auto
        && !old.moves
        && (new.template != old.template || !reconnect::is_broken(pass.store, service, old))
        && match fits_nowhere(new) {
            true => {
                node_of(pass.store, old).is_some_and(|node| room::fits_in_their_place(pass, service, node))
            }
            false => new.node.is_none() && room::is_in_the_way(pass.store, service, old),
        }
}

/// Canaries that were good stay so: their soak judges them.
fn is_proven(rollout: &Rollout, task: &Task) -> bool {
    rollout.state == RolloutState::AwaitingPromotion
        || rollout.canary.as_ref().is_some_and(|it| it.promoted && task.created < rollout.since)
}

fn continues(service: &Service) -> bool {
    service.rollout_policy().failure_action == FailureAction::Continue
}

/// The healthiest of several, the oldest of equals, and the others.
fn best<'a>(pass: &Pass<'_>, mut tasks: Vec<&'a Task>) -> (Option<&'a Task>, Vec<&'a Task>) {
    let first = tasks.iter().position(|task| is_healthy(pass.store, task)).unwrap_or(0);
    if tasks.is_empty() {
        return (None, tasks);
    }
    (Some(tasks.remove(first)), tasks)
}
