//! From dirty tasks to calls, writes and reports. The only place that hands calls to the engine.

use std::time::Duration;

use model::{
    id::{ClusterId, NodeId, TaskId},
    printable::on_one_line,
    service::{
        Slot,
        container::{ContainerSpec, Mount, MountSource},
        task::TaskState,
    },
    time::Instant,
    volume::copy::missing_message,
};

use model::{
    message,
    status::{Message, ReasonCode},
};
use planted::Bug;

use crate::{
    action::Action,
    agent::{Agent, Owner},
    container::Phase,
    engine::{EngineCall, EngineError, EngineErrorKind, OpOutcome, answer},
    pulls::{Given, PullDecision},
    reconcile,
    reconcile::Step,
    state::stored::StoreWrite,
    task::{Call, Task},
};

/// Characters kept of what the engine says.
const MAX_MESSAGE: usize = 500;
/// A create or start that takes longer hangs, as on a share that is away, and makes way for others.
const HOLDS_START: Duration = Duration::from_secs(30);
/// Between two looks at a device or volume that another container still has.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// How long the removal of a container waits at most for other containers' starts.
const REMOVAL_WAIT: Duration = Duration::from_secs(5);

/// The reasons for which a task has waited before its turn to start.
const WAITS: [ReasonCode; 7] = [
    ReasonCode::WaitsForAddresses,
    ReasonCode::WaitsForResource,
    ReasonCode::WaitsForPull,
    ReasonCode::WaitsForFiles,
    ReasonCode::FilesRefused,
    ReasonCode::WaitsForManagers,
    ReasonCode::WaitsForOwnLease,
];

impl Agent {
    /// Looks at every task that something happened to, and at those whose turn it has become by it.
    pub(crate) fn evaluate_all(&mut self, now: Instant) {
        loop {
            while let Some(task) = self.dirty.pop_first() {
                self.evaluate(task, now);
            }
            let granted = if self.engine.is_ready() {
                self.warmups
                    .grant_each_service()
                    .or_else(|| self.starts.grant())
                    .or_else(|| self.pulls.grant_each_service())
            } else {
                None
            };
            match granted {
                Some(task) => drop(self.dirty.insert(task)),
                None if self.starts.is_busy() || self.deferred_removals.is_empty() => break,
                None => self.dirty.append(&mut self.deferred_removals),
            }
        }
        for id in self.warmups.waiting() {
            if let Some(task) = self.tasks.get_mut(&id).filter(|task| task.observed.message.is_empty()) {
                task.observed.message = message!(WaitsForStartupSlot);
                self.reports.note(id, &task.observed, now);
            }
        }
    }

    fn evaluate(&mut self, id: TaskId, now: Instant) {
        if self.fetches.contains_key(&id) {
            return self.step_fetch(id, now);
        }
        let Some(task) = self.tasks.get_mut(&id) else {
            self.release(id);
            return;
        };
        let free = self.engine.is_ready() && self.pending.is_durable(task.gate);
        self.close_standby(id, now);
        if self.engine.is_ready() {
            self.scan_data(id, now);
        }
        if free {
            self.probe(id, now);
            self.list_ports(id, now);
        }
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if free {
            let starting = task.starting.clone();
            task.settle(&self.traffic, now);
            task.refuse_unsigned();
            if task.starting != starting && !task.leaving {
                // Neither probes nor reports wait for this write.
                self.pending.records.insert(id);
            }
        }
        if !task.leaving && task.unsaved {
            task.unsaved = false;
            self.pending.records.insert(id);
            task.gate = self.pending.gate(id);
        }
        if task.is_known() {
            self.reports.note(id, &task.observed, now);
        }
        if task.is_over() {
            self.wipe_files(id);
        }
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if free && self.pending.is_durable(task.gate) {
            self.step(id, now);
        } else if task.op.is_none() {
            match task.warms_up_until(now) {
                Some(_) => self.starts.release(id),
                None => self.release(id),
            }
        }
    }

    fn step(&mut self, id: TaskId, now: Instant) {
        self.cancel_useless(id);
        let Some(task) = self.tasks.get(&id) else { return };
        let step = match (reconcile::next_step(task, now), self.hold_until) {
            (Step::Do(Call::Pull | Call::Create | Call::Start { .. }), Some(until))
                if task.resumed && now < until =>
            {
                Step::Wait(until)
            }
            (Step::Do(Call::Create), _) if planted::is(Bug::StartNeedsManager) && !self.is_in_session() => {
                Step::Wait(now + LOOK_AGAIN)
            }
            (step, _) => step,
        };
        let warms_up = task.warms_up_until(now);
        if let Some(at) = task.lease_stops_at().filter(|at| *at > now && task.is_wanted()) {
            self.timers.insert((at, id));
        }
        if task.op.is_none() {
            if step != Step::Do(Call::Pull) {
                self.pulls.release(id);
                self.end_pull(id);
            }
            if !matches!(step, Step::Do(Call::Create | Call::Start { .. })) {
                self.starts.release(id);
                match warms_up {
                    Some(until) => drop(self.timers.insert((until, id))),
                    None => self.warmups.release(id),
                }
            }
        } else if task.called + HOLDS_START <= now {
            self.starts.release(id);
        }
        match step {
            Step::Idle => {}
            Step::Wait(at) => {
                self.timers.insert((at, id));
            }
            Step::Do(call) => {
                if let Err(at) = self.must_wait(id, &call, now) {
                    // An earlier look asks again. With a timer for each look, every event would
                    // begin another chain of them.
                    let is_first = |at: &Instant| self.timers.range(..(*at, id)).all(|(_, task)| *task != id);
                    let at = at.filter(is_first);
                    self.timers.extend(at.map(|at| (at, id)));
                } else if !self.may(id, &call) {
                    // The reason why the last try failed says more.
                    let is_held_up = call == Call::Pull && self.pulls.is_full();
                    if let Some(task) =
                        self.tasks.get_mut(&id).filter(|it| is_held_up && it.observed.message.is_empty())
                    {
                        answer::waits_for_pull(task, message!(NodePullsOthers));
                        self.note_wait(id, now);
                    }
                } else if self.has_leave(id, &call, now) {
                    self.call(id, call, now);
                }
            }
            Step::Forget => {
                self.tasks.remove(&id);
                self.reports.forget(id);
                self.wipe_files(id);
            }
        }
    }

    /// A container that is no longer wanted stops when nothing of its traffic is under way; one is made when the addresses of its
    /// networks are known. Until when to wait; `None` within: until something changes.
    fn must_wait(&mut self, id: TaskId, call: &Call, now: Instant) -> Result<(), Option<Instant>> {
        let Some(task) = self.tasks.get_mut(&id) else { return Ok(()) };
        match call {
            Call::Stop { .. } | Call::PreStop { .. } | Call::Diagnose { .. } if !task.is_wanted() => {
                self.drained(id, now).map_err(Some)
            }
            // The engine does little at once: removals would slow the starts of the same rollout.
            Call::Remove { .. } if task.is_over() && self.starts.is_busy() => {
                let latest = *task.removal_due.get_or_insert(now + REMOVAL_WAIT);
                if now >= latest {
                    return Ok(());
                }
                self.deferred_removals.insert(id);
                Err(Some(latest))
            }
            Call::Start { .. } => {
                self.has_lease(id, now)?;
                self.is_free(id, now)?;
                self.files_ready(id, now).inspect_err(|_| self.note_wait(id, now))
            }
            Call::Create => {
                let mut names = task.spec().into_iter().flat_map(|spec| &spec.networks);
                let Some(name) = names.find(|name| self.traffic.network(name).is_none()) else {
                    self.is_not_replaced(id, now)?;
                    self.has_required_volumes(id, now)?;
                    return self.files_ready(id, now).inspect_err(|_| self.note_wait(id, now));
                };
                task.observed.message = message!(WaitsForAddresses { network: name });
                self.starts.release(id);
                Err(None)
            }
            _ => Ok(()),
        }
    }

    /// After a restore the managers may want a writer again that was replaced since the backup. It
    /// would go on with an old copy, or with the files of a newer release, so a person decides.
    /// A hook may have run, and newer ones after it.
    fn is_not_replaced(&mut self, id: TaskId, now: Instant) -> Result<(), Option<Instant>> {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.observed.container.is_empty()) else {
            return Ok(());
        };
        let Some(wanted) = task.assignment.as_ref().filter(|wanted| wanted.is_restored) else {
            return Ok(());
        };
        if wanted.slot == Slot::HOOK {
            task.reject(message!(MayHaveRunBeforeRestore));
            self.starts.release(id);
            self.note_wait(id, now);
            return Err(None);
        }
        let Some(volume) = wanted.container.mounts.iter().find_map(Mount::exclusive_volume) else {
            return Ok(());
        };
        task.observed.message = message!(ReplacedBeforeRestore { volume, service: wanted.service_name });
        // In the backup it runs, and what is only assigned is not reported.
        (task.observed.state, task.observed.attempt) = (TaskState::Preparing, task.attempt);
        self.starts.release(id);
        self.note_wait(id, now);
        Err(None)
    }

    /// The engine would create an empty volume in place of one that is gone. The task is rejected,
    /// and the managers hold its successor back. Without managers it waits for the volume's return.
    fn has_required_volumes(&mut self, id: TaskId, now: Instant) -> Result<(), Option<Instant>> {
        let Some(task) = self.tasks.get_mut(&id) else { return Ok(()) };
        let Some(name) = task.required_volumes().find(|name| self.facts.lacks_volume(name)) else {
            return Ok(());
        };
        let message = missing_message(name);
        self.starts.release(id);
        if self.session.open().is_none() {
            task.observed.message = message;
            return Err(Some(now + LOOK_AGAIN));
        }
        // Managers ignore a report of an older attempt, and a restarted agent has reported none yet.
        task.observed.attempt = task.attempt;
        task.reject(message);
        self.dirty.insert(id);
        Err(None)
    }

    /// Managers give devices and volumes away again when a node stays away. What ran there meanwhile
    /// may still be on its way out.
    fn is_free(&mut self, id: TaskId, now: Instant) -> Result<(), Option<Instant>> {
        let Some(what) = self.tasks.get(&id).and_then(|own| self.still_taken(id, own)) else { return Ok(()) };
        if let Some(task) = self.tasks.get_mut(&id) {
            task.observed.message = message!(WaitsForResource { resource: what });
            // The managers stop the replica once the hook's container exists.
            if task.is_exclusive_hook()
                && let Some((container, _)) = task.current()
            {
                task.observed.container = container.clone();
            }
        }
        self.starts.release(id);
        self.note_wait(id, now);
        Err(Some(now + LOOK_AGAIN))
    }

    /// What a task needs for itself alone and another one has, in words.
    fn still_taken(&self, id: TaskId, own: &Task) -> Option<&'static str> {
        fn volumes(spec: &ContainerSpec) -> impl Iterator<Item = &str> {
            spec.mounts.iter().filter_map(Mount::exclusive_volume)
        }
        let runs = |task: &Task| {
            let starts = matches!(task.op, Some((_, Call::Start { .. })));
            starts
                || task
                    .containers
                    .values()
                    .any(|container| container.phase == Phase::Running || container.doubted)
        };
        let mut others = self.tasks.iter().filter(|(other, task)| **other != id && runs(task));
        if others.clone().any(|(_, other)| own.takes_turns_with(other)) {
            return Some("the data");
        }
        let own = own.assignment.as_ref().filter(|_| !planted::is(Bug::DeviceTakenTwice))?;
        if own.devices.is_empty() && volumes(&own.container).next().is_none() {
            return None;
        }
        others.find_map(|(_, task)| match &task.assignment {
            // Nobody knows what a container has whose assignment was lost with the ledger.
            None if own.devices.is_empty() => Some("a volume"),
            None => Some("a device"),
            Some(its) if its.devices.iter().any(|device| own.devices.contains(device)) => Some("a device"),
            // What was declared before volumes had one writer goes on side by side.
            Some(_) if task.is_wanted() => None,
            Some(its) => {
                let is_own = |name| volumes(&own.container).any(|other| other == name);
                volumes(&its.container).any(is_own).then_some("a volume")
            }
        })
    }

    pub(crate) fn note_wait(&mut self, id: TaskId, now: Instant) {
        if let Some(task) = self.tasks.get(&id) {
            self.reports.note(id, &task.observed, now);
        }
    }

    /// Starts and pulls wait for their turn; everything else is done at once.
    fn may(&mut self, id: TaskId, call: &Call) -> bool {
        if matches!(call, Call::Start { .. })
            && let Some(task) = self.tasks.get_mut(&id).filter(|task| task.starts_slowly())
        {
            self.warmups.request(id, task.service, task.is_failing());
            if !self.warmups.holds(id) {
                // It has its lease, its volumes and its files by now.
                if WAITS.into_iter().any(|reason| task.observed.message.is(reason)) {
                    task.observed.message = Message::NONE;
                }
                self.starts.release(id);
                return false;
            }
        }
        let queue = match call {
            Call::Pull => &mut self.pulls,
            Call::Create | Call::Start { .. } => &mut self.starts,
            Call::Stop { .. }
            | Call::Remove { .. }
            | Call::Look { .. }
            | Call::LookByName
            | Call::Diagnose { .. }
            | Call::Remedy { .. }
            | Call::Switch { .. }
            | Call::PostStart { .. }
            | Call::PreStop { .. }
            | Call::Examine { .. } => return true,
        };
        let Some(task) = self.tasks.get(&id) else { return false };
        queue.request(id, task.service, task.is_failing());
        queue.holds(id)
    }

    /// A pull is asked for first.
    fn has_leave(&mut self, id: TaskId, call: &Call, now: Instant) -> bool {
        if *call != Call::Pull {
            return true;
        }
        let Some(task) = self.tasks.get(&id) else { return false };
        let EngineCall::Pull { image, .. } =
            reconcile::engine_call(task, call, self.cluster, &self.traffic, Given::default())
        else {
            return true;
        };
        match self.may_pull(id, &image, now) {
            PullDecision::Begin => true,
            PullDecision::Wait(until, queued) => {
                self.timers.insert((until, id));
                if let Some(task) = self.tasks.get_mut(&id).filter(|_| queued) {
                    answer::waits_for_pull(task, message!(OtherNodesPull));
                    self.reports.note(id, &task.observed, now);
                }
                false
            }
        }
    }

    fn call(&mut self, id: TaskId, call: Call, now: Instant) {
        let (begun, given) = self.begin_pull(id);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        answer::begun(task, &call, now);
        if call == Call::Pull {
            task.prepare.begun = begun;
        }
        // An agent that follows before the answer must not take it for one that was ready.
        if let Call::Start { container } = &call
            && task.spec().is_some_and(|spec| !spec.probes.is_empty() || !spec.post_start.is_empty())
        {
            task.starting.clone_from(container);
            self.pending.records.insert(id);
        }
        if let Call::Stop { container } | Call::PreStop { container } = &call
            && task.minds_stops()
        {
            task.stopping.clone_from(container);
            self.pending.records.insert(id);
        }
        let engine_call = reconcile::engine_call(task, &call, self.cluster, &self.traffic, given);
        self.next_op += 1;
        if self.starts.holds(id) {
            self.timers.insert((now + HOLDS_START, id));
        }
        (task.op, task.called) = (Some((self.next_op, call)), now);
        task.settle(&self.traffic, now);
        if !task.leaving {
            self.reports.note(id, &task.observed, now);
        }
        self.ops.insert(self.next_op, Owner::Task(id));
        if task.lease().is_some() && matches!(engine_call, EngineCall::Start { .. }) {
            self.tell_watchdog();
        }
        self.actions.push_back(Action::Engine { op: self.next_op, call: engine_call });
    }

    /// A task that is no longer wanted waits neither for its image nor for a remedy, and for a
    /// diagnosis only where one is asked for at a stop.
    fn cancel_useless(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.is_wanted()) else { return };
        if matches!(&task.op, Some((_, Call::Diagnose { container })) if task.is_diagnosed_at_stop(container))
        {
            return;
        }
        if let Some((
            op,
            Call::Pull
            | Call::Diagnose { .. }
            | Call::Remedy { .. }
            | Call::Switch { .. }
            | Call::PostStart { .. },
        )) = task.op
        {
            task.op = None;
            self.ops.remove(&op);
            self.actions.push_back(Action::CancelEngine { op });
        }
    }

    fn release(&mut self, id: TaskId) {
        self.starts.release(id);
        self.warmups.release(id);
        self.pulls.release(id);
        self.end_pull(id);
    }

    /// The engine answered a call.
    pub(crate) fn engine_done(&mut self, op: u64, outcome: Result<OpOutcome, EngineError>, now: Instant) {
        self.note_answer(op, &outcome, now);
        let outcome = outcome.map_err(bounded);
        match self.ops.remove(&op) {
            Some(Owner::Task(id)) => {
                let Some(task) = self.tasks.get_mut(&id) else { return };
                let Some((_, call)) = task.op.take_if(|(own, _)| *own == op) else { return };
                // An engine that is away has not looked for them.
                let was_refused =
                    outcome.as_ref().is_err_and(|error| error.kind != EngineErrorKind::Unavailable);
                if was_refused && matches!(call, Call::Create | Call::Start { .. }) {
                    self.files.doubt(id);
                }
                let outcome = only_ours(outcome, self.cluster, self.node);
                let volumes = task.spec().filter(|_| outcome.is_ok() && call == Call::Create).map(volumes);
                let alone = self.session.open().is_none();
                answer::answered(task, call, outcome, alone, &mut Self::context(&mut self.rng, now));
                self.dirty.insert(id);
                if volumes.is_some_and(|names| self.engine.has_volumes(names)) {
                    self.refresh_facts();
                }
            }
            Some(Owner::Fetch(name)) => self.fetch_answered(name, outcome, now),
            Some(Owner::ResolveImage { connection, image }) => {
                self.image_resolved(connection, image, outcome)
            }
            // An answer after a cancellation.
            Some(Owner::Ping) | None => {}
        }
    }

    fn note_answer(&mut self, op: u64, outcome: &Result<OpOutcome, EngineError>, now: Instant) {
        let news = match outcome.as_ref().map_err(|error| error.kind) {
            // One container may be locked, or one registry slow: pings tell of the engine.
            Err(EngineErrorKind::Timeout) if !matches!(self.ops.get(&op), Some(Owner::Ping)) => false,
            Err(EngineErrorKind::Unavailable | EngineErrorKind::Timeout) => self.engine.silent(),
            Ok(_) | Err(_) => self.engine.heard(now),
        };
        if news {
            self.refresh_facts();
        }
    }

    /// Asks a silent engine whether it lives.
    pub(crate) fn ping(&mut self, now: Instant) {
        if self.engine.ping_at().is_some_and(|at| at <= now) {
            if !planted::is(Bug::PingStaysDue) {
                self.engine.pinged(now);
            }
            let waits = self.ops.values().any(|owner| matches!(owner, Owner::Ping));
            if !waits {
                self.next_op += 1;
                self.ops.insert(self.next_op, Owner::Ping);
                self.actions.push_back(Action::Engine { op: self.next_op, call: EngineCall::Ping });
            }
        }
    }

    /// Issues what was collected as one write.
    pub(crate) fn store(&mut self, now: Instant) {
        if self.pending.is_empty() {
            return;
        }
        let tasks = &self.tasks;
        let record = |id: TaskId| Some((id, tasks.get(&id).filter(|task| !task.leaving)?.record(now)));
        let write = StoreWrite {
            fence: std::mem::take(&mut self.pending.fence)
                .then(|| self.assignments.fence())
                .flatten()
                .filter(|_| !planted::is(Bug::FenceNotStored)),
            checkpoint: std::mem::take(&mut self.pending.checkpoint),
            managers: std::mem::take(&mut self.pending.managers).then(|| self.session.managers().to_vec()),
            assignments: std::mem::take(&mut self.pending.assignments).into_values().collect(),
            removed: std::mem::take(&mut self.pending.removed).into_iter().collect(),
            records: std::mem::take(&mut self.pending.records).into_iter().filter_map(record).collect(),
        };
        let sequence = self.pending.issue();
        self.actions.push_back(Action::Store { sequence, write: Box::new(write) });
    }
}

/// What the engine says goes into reports and records: a sentence, not a page, and nothing that a terminal obeys. It quotes images.
fn bounded(mut error: EngineError) -> EngineError {
    error.message = on_one_line(&error.message);
    if let Some((end, _)) = error.message.char_indices().nth(MAX_MESSAGE) {
        error.message.truncate(end);
        error.message.push('…');
    }
    error
}

/// A container that carries other labels than ours is somebody else's, whatever its name.
fn only_ours(
    outcome: Result<OpOutcome, EngineError>,
    cluster: ClusterId,
    node: NodeId,
) -> Result<OpOutcome, EngineError> {
    match outcome {
        Ok(OpOutcome::Container(view)) if (view.labels.cluster, view.labels.node) != (cluster, node) => {
            let message = format!("the name is taken by container {}, which is not this node's", view.id);
            Err(EngineError { kind: EngineErrorKind::Conflict, message })
        }
        other => other,
    }
}

/// The named volumes that a container's engine has made for it, if it had none.
fn volumes(spec: &ContainerSpec) -> Vec<String> {
    let name = |mount: &Mount| match &mount.source {
        MountSource::Volume(name) => Some(name.clone()),
        MountSource::Bind(_)
        | MountSource::Anonymous
        | MountSource::Remote { .. }
        | MountSource::Tmpfs(_)
        | MountSource::DockerApi => None,
    };
    spec.mounts.iter().filter_map(name).collect()
}
