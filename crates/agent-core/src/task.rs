//! One task on this node: what is wanted, what is observed, and what every answer of the engine changes about it.
//!
//! Nothing here calls the engine. Answers and events change the picture; [`crate::reconcile`] looks at the picture and
//! names the next call. At most one call per task is under way, so a picture never has two authors.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::{ServiceId, TaskId},
    message,
    node::session::Assignment,
    service::{
        RestartCondition,
        container::ContainerSpec,
        probe::Diagnosis,
        task::{Attempt, DesiredState, Exit, Health, MAX_ATTEMPTS_KEPT, Observed, TaskState},
    },
    status::Message,
    time::Instant,
};
use rand_chacha::ChaCha8Rng;

use crate::data_changes::Scans;
use crate::{
    container::{Container, Phase, PostStart},
    engine::{Cause, ContainerStatus, ContainerView, UnseenStop, exit},
    prepare::Prepare,
    restart,
    restart::{End, History, Verdict},
    state::stored::TaskRecord,
    traffic::{Drain, Traffic, addresses},
};

/// After this time the next slow starter begins beside one that has still not started: it may never do so.
const WARMUP_TURN: Duration = Duration::from_secs(120);

/// For so long after the kernel has killed a process for memory, that explains its container's end.
/// A busy engine takes seconds to tell of an end.
const MEMORY_EXPLAINS: Duration = Duration::from_secs(20);

/// For so long beyond its grace, a signal from the engine explains a container's end.
const SIGNAL_EXPLAINS: Duration = Duration::from_secs(10);

fn has_just_lacked_memory(container: &Container, now: Instant) -> bool {
    container.out_of_memory.is_some_and(|at| now.since(at) <= MEMORY_EXPLAINS)
}

/// What every change of the picture may use.
pub(crate) struct Context<'a> {
    pub now: Instant,
    pub rng: &'a mut ChaCha8Rng,
}

/// The call under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Call {
    Pull,
    Create,
    Start {
        container: String,
    },
    Stop {
        container: String,
    },
    Remove {
        container: String,
    },
    Look {
        container: String,
    },
    LookByName,
    Diagnose {
        container: String,
    },
    Remedy {
        container: String,
    },
    /// Says that it stands by, or takes requests again.
    Switch {
        container: String,
        to_standby: bool,
    },
    PostStart {
        container: String,
    },
    PreStop {
        container: String,
    },
    /// A look for the cause only: its probes go on.
    Examine {
        container: String,
    },
}

/// One task.
#[derive(Debug)]
pub(crate) struct Task {
    pub id: TaskId,
    pub service: ServiceId,
    /// `None` for containers of a task that this agent was never told of, or has forgotten.
    pub assignment: Option<Assignment>,
    /// No longer in the desired set: its containers go, then it is forgotten.
    pub leaving: bool,
    /// Nothing is done before this write is durable.
    pub gate: u64,
    /// The engine has listed its containers since the agent began: what is observed is true, not only remembered.
    pub verified: bool,
    /// The attempt that exists, or the next one to be made.
    pub attempt: u32,
    pub containers: BTreeMap<String, Container>,
    pub observed: Observed,
    pub history: History,
    pub prepare: Prepare,
    pub op: Option<(u64, Call)>,
    /// When that was asked of the engine.
    pub called: Instant,
    /// No attempt before this time.
    pub retry_at: Option<Instant>,
    /// No look, stop or removal before this time: the last one failed.
    pub pause_until: Option<Instant>,
    /// Its containers are removed at this time at the latest, although others start.
    pub removal_due: Option<Instant>,
    /// The record changed and is to be stored.
    pub unsaved: bool,
    /// The agent took it up again after a restart: the present attempt may have been begun, and told, before.
    pub resumed: bool,
    /// See [`TaskRecord::starting`].
    pub starting: String,
    /// See [`TaskRecord::started`].
    pub started: String,
    /// See [`TaskRecord::stopping`].
    pub stopping: String,
    /// The wait before its container is stopped.
    pub drain: Drain,
    /// The end of its lease, as far as this life of the agent knows; see [`crate::lease`].
    pub leased_until: Option<Instant>,
    /// See [`crate::data_changes`].
    pub scans: Scans,
}

impl Task {
    /// A task as assigned, with what was stored of it.
    pub(crate) fn new(assignment: Assignment, record: Option<TaskRecord>, gate: u64, now: Instant) -> Self {
        let record = record.unwrap_or_else(|| TaskRecord {
            observed: Observed { state: TaskState::Assigned, ..Default::default() },
            ..Default::default()
        });
        let mut task = Self::blank(assignment.task, assignment.service, gate);
        let used = match record.observed.state {
            TaskState::Restarting | TaskState::CrashLoop => record.observed.attempt,
            state if state.is_terminal() => record.observed.attempt,
            _ => record.observed.attempt.saturating_sub(1),
        };
        task.attempt = used.saturating_add(1);
        task.history = History {
            failures: record.failures,
            restarts: record.restarts.iter().map(|age| Instant(now.0.saturating_sub(nanos(*age)))).collect(),
        };
        if matches!(record.observed.state, TaskState::Restarting | TaskState::CrashLoop) {
            task.retry_at = Some(now + restart::pause_again(&assignment.restart, &task.history));
        }
        task.assignment = Some(assignment);
        task.prepare = Prepare::again(&record.observed.image);
        (task.observed, task.starting, task.started) = (record.observed, record.starting, record.started);
        task.stopping = record.stopping;
        // Whether it still runs only the engine can tell.
        if task.observed.state == TaskState::Running {
            (task.observed.state, task.observed.health) = (TaskState::Assigned, Health::None);
        }
        task
    }

    /// A task that is only known by a container's labels.
    pub(crate) fn unknown(id: TaskId, service: ServiceId, gate: u64) -> Self {
        Self { leaving: true, verified: true, ..Self::blank(id, service, gate) }
    }

    fn blank(id: TaskId, service: ServiceId, gate: u64) -> Self {
        Self {
            id,
            service,
            assignment: None,
            leaving: false,
            gate,
            verified: false,
            attempt: 1,
            containers: BTreeMap::new(),
            observed: Observed::default(),
            history: History::default(),
            prepare: Prepare::default(),
            op: None,
            called: Instant::default(),
            retry_at: None,
            pause_until: None,
            removal_due: None,
            unsaved: false,
            resumed: false,
            starting: String::new(),
            started: String::new(),
            stopping: String::new(),
            drain: Drain::NotBegun,
            leased_until: None,
            scans: Scans::default(),
        }
    }

    /// What to remember of it.
    pub(crate) fn record(&self, now: Instant) -> TaskRecord {
        TaskRecord {
            observed: self.observed.clone(),
            failures: self.history.failures,
            restarts: self.history.restarts.iter().map(|at| now.since(*at)).collect(),
            starting: self.starting.clone(),
            started: self.started.clone(),
            stopping: self.stopping.clone(),
        }
    }

    /// Its container is to run.
    pub(crate) fn is_wanted(&self) -> bool {
        let wanted = |a: &Assignment| a.desired.has_container();
        !self.leaving && self.assignment.as_ref().is_some_and(wanted) && !self.observed.state.is_terminal()
    }

    /// Kept for a rollback, while its container runs.
    pub(crate) fn stands_by(&self) -> bool {
        self.assignment.as_ref().is_some_and(|a| a.desired == DesiredState::Standby)
    }

    /// Nothing of it runs, and nothing will again.
    pub(crate) fn is_over(&self) -> bool {
        let runs = self.containers.values().any(|container| container.phase == Phase::Running);
        self.observed.state.is_terminal() && self.verified && !runs
    }

    /// The managers still want it running; it may have ended for good all the same.
    pub(crate) fn is_kept(&self) -> bool {
        !self.leaving && self.assignment.as_ref().is_some_and(|a| a.desired.has_container())
    }

    /// What is observed of it is true, not only remembered: it can be told.
    pub(crate) fn is_known(&self) -> bool {
        let is_seen = self.verified && !self.has_unseen();
        !self.leaving
            && !self.awaits_scan()
            && (is_seen && !self.awaits_probes() || self.observed.state.is_terminal())
    }

    /// The engine lists a container of it, and has not answered about that so far.
    pub(crate) fn has_unseen(&self) -> bool {
        self.containers.values().any(|container| container.is_unseen)
    }

    /// The container of the present attempt.
    pub(crate) fn current(&self) -> Option<(&String, &Container)> {
        self.containers.iter().find(|(_, c)| c.attempt == self.attempt)
    }

    /// Whether its attempts end one after the other.
    pub(crate) fn is_failing(&self) -> bool {
        self.history.failures > 1
    }

    /// An unhealthy container is replaced only where an ended one would be.
    pub(crate) fn restarts_unfit(&self) -> bool {
        self.assignment.as_ref().is_some_and(|a| a.restart.condition != RestartCondition::None)
    }

    /// Whether it matters to what follows that a container which ends with 0 was told to.
    pub(crate) fn minds_stops(&self) -> bool {
        let may_complete = |own: &Assignment| own.restart.condition != RestartCondition::Any;
        self.is_wanted() && (self.assignment.as_ref().is_some_and(may_complete) || self.lease().is_some())
    }

    /// Whether no container follows the present one.
    fn is_made_once(&self) -> bool {
        !self.restarts_unfit() || self.stands_by()
    }

    /// What a container is asked before it is stopped as unhealthy.
    pub(crate) fn diagnosis(&self) -> Option<&Diagnosis> {
        self.spec()?.probes.diagnosis.as_ref()
    }

    /// Whether a container that the managers stop is asked too. Readiness often fails before
    /// liveness, and what hangs would be replaced without a trace.
    pub(crate) fn is_diagnosed_at_stop(&self, container: &str) -> bool {
        let is_sick = |it: &Container| matches!(it.fitness().0, Health::Unready | Health::Unhealthy);
        self.containers.get(container).is_some_and(is_sick)
            && !self.leaving
            && self.diagnosis().is_some()
            && self.lease().is_none()
    }

    /// Its start is a time of its own: somebody declared a probe for its end.
    pub(crate) fn starts_slowly(&self) -> bool {
        self.spec().is_some_and(|spec| spec.probes.startup.is_some())
    }

    /// Until when its start keeps others waiting; `None`: it does not.
    pub(crate) fn warms_up_until(&self, now: Instant) -> Option<Instant> {
        let (_, container) = self.current().filter(|(_, container)| container.phase == Phase::Running)?;
        let until = container.started? + WARMUP_TURN;
        let starts = self.is_wanted() && self.starts_slowly() && !container.has_started();
        Some(until).filter(|until| starts && *until > now)
    }

    /// What is run when it begins to stand by, or to take requests again.
    pub(crate) fn on_switch(&self, to_standby: bool) -> Option<&Diagnosis> {
        let spec = self.spec()?;
        if to_standby { spec.on_standby.as_ref() } else { spec.on_resume.as_ref() }
    }

    /// What may help a container that is not ready.
    pub(crate) fn remedy(&self) -> Option<&Diagnosis> {
        self.spec()?.probes.remedy.as_ref()
    }

    pub(crate) fn spec(&self) -> Option<&ContainerSpec> {
        self.assignment.as_ref().map(|a| &*a.container)
    }

    /// The volumes that the engine must not create for the next container. After a restart of the
    /// agent that is all of them: a container may have run whose record was never written.
    pub(crate) fn required_volumes(&self) -> impl Iterator<Item = &str> {
        let may_have_run = self.resumed || !self.observed.container.is_empty();
        self.assignment.iter().flat_map(move |assignment| {
            let is_listed = |name: &str| assignment.required_volumes.iter().any(|listed| listed == name);
            assignment.container.volumes().filter(move |name| may_have_run || is_listed(name))
        })
    }

    /// The engine's whole list of this task's containers. What is not on it is doubted, not forgotten: a call may have
    /// made it after the list was taken.
    pub(crate) fn listed(&mut self, views: &[ContainerView], context: &mut Context<'_>) {
        for (id, container) in &mut self.containers {
            if !views.iter().any(|view| view.id == *id) {
                (container.doubted, container.overtaken) = (true, true);
            }
        }
        // The newest attempt first: what ended before it has been dealt with.
        let mut newest_first: Vec<_> = views.iter().collect();
        newest_first.sort_by_key(|view| std::cmp::Reverse(view.labels.attempt));
        for view in newest_first {
            let revived = self.containers.get(&view.id).is_some_and(|c| c.phase == Phase::Ended)
                && matches!(view.status, ContainerStatus::Running { .. });
            if revived {
                self.doubt(&view.id);
            } else {
                self.seen(view, true, context);
            }
        }
        // What must not be made again may have been removed while no agent watched.
        let has_run = self.observed.state == TaskState::Assigned && !self.observed.container.is_empty();
        if has_run && !self.verified && self.current().is_none() && self.is_made_once() {
            let lost = Container { phase: Phase::Running, doubted: true, ..Container::new(self.attempt) };
            self.containers.insert(self.observed.container.clone(), lost);
        }
        self.verified = true;
        self.pause_until = None;
    }

    /// A container as an answer or a list shows it. `away`: an end happened while nobody watched.
    pub(crate) fn seen(&mut self, view: &ContainerView, away: bool, context: &mut Context<'_>) {
        let attempt = view.labels.attempt;
        if attempt > self.attempt {
            self.attempt = attempt;
            self.prepare = Prepare::default();
            self.retry_at = None;
        }
        if attempt == self.attempt
            && let ContainerStatus::Running { running_for: ran, .. } | ContainerStatus::Ended { ran, .. } =
                &view.status
        {
            // A record has their ages as of its writing, which may be months ago.
            let start = Instant(context.now.0.saturating_sub(nanos(*ran)));
            self.history.restarts.iter_mut().for_each(|at| *at = start.min(*at));
        }
        let is_new = !self.containers.contains_key(&view.id);
        let container = self.containers.entry(view.id.clone()).or_insert_with(|| Container::new(attempt));
        if view.status == ContainerStatus::Unknown {
            (container.doubted, container.is_unseen) = (true, container.is_unseen || is_new);
            return;
        }
        let is_new = is_new || std::mem::take(&mut container.is_unseen);
        if is_new && matches!(view.status, ContainerStatus::Running { .. }) {
            (container.adopted, container.told_standby) = (true, None);
            container.was_ready = self.starting != view.id;
            // The previous agent may not have finished them.
            if !container.was_ready
                && self.assignment.as_ref().is_some_and(|it| !it.container.post_start.is_empty())
            {
                container.post_start = PostStart::Pending;
            }
            if self.stopping == view.id {
                container.signalled = Some(context.now);
            }
        }
        (container.doubted, container.seen) = (false, context.now);
        container.image.clone_from(&view.image);
        if let Some(cause) = &view.cause {
            container.cause = Some((**cause).clone());
        }
        if view.status != ContainerStatus::Created {
            container.storage = Some((*view.storage).clone());
        }
        match &view.status {
            ContainerStatus::Unknown | ContainerStatus::Created => {}
            ContainerStatus::Running { health, check, running_for } => {
                if container.phase != Phase::Ended {
                    container.phase = Phase::Running;
                    container.started = Some(Instant(context.now.0.saturating_sub(nanos(*running_for))));
                    container.health = *health;
                    container.check.clone_from(check);
                    container.ports.clone_from(&view.ports);
                    container.addresses.clone_from(&view.addresses);
                }
            }
            ContainerStatus::Ended { exit, ran } => {
                let (exit, ran) = (exit.clone(), *ran);
                if let Some(UnseenStop::AfterSignal(after)) = view.unseen_stop {
                    let end = container.ended_at(ran, away, context.now);
                    container.signalled = Some(Instant(end.0.saturating_sub(u64::from(after) * 1_000_000)));
                }
                container.ended_with_engine = view.unseen_stop == Some(UnseenStop::WithEngine);
                self.ended(&view.id.clone(), exit, ran, away, context);
            }
        }
    }

    /// A look shows that an ended container runs again: somebody else started it.
    pub(crate) fn looked(&mut self, view: &ContainerView, context: &mut Context<'_>) {
        if matches!(view.status, ContainerStatus::Running { .. })
            && let Some(container) = self.containers.get_mut(&view.id)
            && container.phase == Phase::Ended
        {
            container.phase = Phase::Created;
            (container.probing, container.listening, container.is_ending) = (None, None, false);
        }
        self.seen(view, true, context);
    }

    /// It was made, as the event stream says. One that nobody here waits for was asked for by a former life of this agent, of an
    /// engine that hung meanwhile: it is looked at, and then used or removed like any other.
    pub(crate) fn event_created(&mut self, id: &str, attempt: u32) {
        let ours = matches!(self.op, Some((_, Call::Create))) && attempt == self.attempt;
        let new = || Container { doubted: !ours, ..Container::new(attempt) };
        self.containers.entry(id.to_owned()).or_insert_with(new);
    }

    /// The process started, as the event stream says. It may say so late: of a container that is
    /// known to run that is no news, and a look for it could find the end before the stream tells
    /// of that, and take it for one that nobody watched.
    pub(crate) fn event_started(&mut self, id: &str, attempt: u32) {
        let ours = matches!(&self.op, Some((_, Call::Start { container })) if container == id);
        let known = self.containers.get(id).is_some_and(|container| container.phase == Phase::Running);
        if !ours && !known {
            self.containers.entry(id.to_owned()).or_insert_with(|| Container::new(attempt)).doubted = true;
        }
    }

    /// The process ended, as the event stream says.
    pub(crate) fn event_died(&mut self, id: &str, code: i64, context: &mut Context<'_>) {
        let Some(container) = self.containers.get(id) else { return };
        let ran = container.started.map_or(Duration::ZERO, |started| context.now.since(started));
        let killed = code == 137 || container.cause.as_ref().is_some_and(|cause| cause.signal.is_some());
        let lacked_memory = has_just_lacked_memory(container, context.now);
        let mut exit = Exit { code, oom: lacked_memory && killed, message: Message::NONE };
        // A start script ends with a code of its own when its JVM was killed.
        if lacked_memory && !killed {
            let child = exit::words(&Exit { oom: true, ..exit.clone() }, self.spec());
            exit.message = message!(ChildKilled { cause: child }).and(exit::words(&exit, self.spec()));
        }
        self.ended(id, exit, ran, false, context);
    }

    /// The kernel killed a process of it for memory, as the event stream says. A busy engine says
    /// so after the end: then what was remembered of that gets its cause.
    pub(crate) fn event_out_of_memory(&mut self, id: &str, now: Instant) {
        if let Some(container) = self.containers.get_mut(id) {
            container.out_of_memory = Some(now);
        }
        let unexplained =
            |attempt: &Attempt| attempt.container == id && attempt.exit.code == 137 && !attempt.exit.oom;
        let Some(index) = self.observed.attempts.iter().position(unexplained) else { return };
        let exit = Exit { code: 137, oom: true, message: Message::NONE };
        self.amend(index, Exit { message: exit::words(&exit, self.spec()), ..exit });
    }

    /// Its log names a cause. An engine that takes long to clear up, as after a heap dump, shows
    /// the log only after the end was acted upon.
    pub(crate) fn event_cause(&mut self, id: &str, cause: Cause) {
        let Some(container) = self.containers.get_mut(id) else { return };
        let message = cause.message();
        container.is_ending = true;
        let is_news = container.cause.replace(cause).is_none() && !container.unfit;
        let unexplained = |attempt: &Attempt| attempt.container == id && !attempt.exit.oom;
        let index = self.observed.attempts.iter().position(unexplained);
        if let Some((index, cause)) = index.zip(message).filter(|_| is_news) {
            let exit = self.observed.attempts[index].exit.clone();
            self.amend(index, Exit { message: cause.and(&exit.message), ..exit });
        }
    }

    /// Gives an attempt that is remembered another end.
    fn amend(&mut self, index: usize, exit: Exit) {
        let observed = &mut self.observed;
        let before = std::mem::replace(&mut observed.attempts[index].exit, exit.clone());
        if index + 1 == observed.attempts.len() {
            if let Some(notes) = observed.message.parts().strip_prefix(&before.message.parts()[..]) {
                observed.message = exit.message.clone().and(Message::join(notes));
            }
            observed.exit = Some(Box::new(exit));
        }
        self.unsaved = true;
    }

    /// It is not there any more; if it ran, that ended it.
    pub(crate) fn gone(&mut self, id: &str, context: &mut Context<'_>) {
        let Some(container) = self.containers.get(id) else { return };
        if container.phase == Phase::Running {
            let ran = container.started.map_or(Duration::ZERO, |started| context.now.since(started));
            let message = message!(ContainerRemoved);
            self.ended(id, Exit { code: 137, oom: false, message }, ran, false, context);
        }
        self.containers.remove(id);
    }

    pub(crate) fn doubt(&mut self, id: &str) {
        if let Some(container) = self.containers.get_mut(id) {
            container.doubted = true;
        }
    }

    fn ended(&mut self, id: &str, exit: Exit, ran: Duration, away: bool, context: &mut Context<'_>) {
        let grace = self.spec().map(ContainerSpec::stop_grace).unwrap_or_default();
        let is_wanted = self.is_wanted();
        let Some(container) = self.containers.get_mut(id).filter(|c| c.phase != Phase::Ended) else { return };
        // Nothing has told it to end.
        let is_asked = matches!(self.op, Some((_, Call::Diagnose { .. })));
        let has_completed = is_asked && exit.code == 0 && container.signalled.is_none();
        let (attempt, unfit) = (container.attempt, container.unfit && !has_completed);
        let stable = if container.has_started() { ran } else { Duration::ZERO };
        // It may have recovered while it was stopped.
        let why = Some(container.fitness().1).filter(|why| !why.is_empty());
        let unhealthy = unfit
            .then(|| message!(StoppedAsUnhealthy).because(why.as_ref().unwrap_or(&container.stopped_for)));
        let was_well = unfit && container.fitness().0 != Health::Unhealthy;
        let named = container.cause.clone();

        let startup = container.startup.unwrap_or(if self.observed.health == Health::Starting {
            ran
        } else {
            Duration::ZERO
        });
        // An agent that has begun anew knows no lease yet, and stops nothing for want of one.
        let may_be_asked = !away && (self.leased_until.is_some() || container.signalled.is_some());
        // A database ends with 0 when its machine is shut down, and has not completed anything.
        let is_unfinished =
            |own: &Assignment| own.is_replica && own.restart.condition == RestartCondition::OnFailure;
        let may_be_stopped = away || container.signalled.is_some();
        // Nor has a start script whose program was killed for memory.
        let lacked_memory = has_just_lacked_memory(container, context.now);
        let interrupted =
            (may_be_stopped || lacked_memory) && self.assignment.as_ref().is_some_and(is_unfinished);
        // A signal of long ago has only made it read its configuration anew, say.
        let end = container.ended_at(ran, away, context.now);
        let is_just_signalled = container.signalled.is_some_and(|at| end <= at + grace + SIGNAL_EXPLAINS);
        let is_unexplained =
            is_wanted && !exit.oom && !lacked_memory && named.as_ref().is_none_or(|it| it.error.is_none());
        let was_stopped = is_just_signalled && is_unexplained;
        // What runs once may not have done its work if it ends with 0 when it is told to stop, or
        // is found ended after a reboot.
        let runs_once = |own: &Assignment| !own.is_replica || own.restart.condition == RestartCondition::None;
        let was_cut = (was_stopped || (container.ended_with_engine && is_unexplained))
            && self.assignment.as_ref().is_some_and(runs_once);
        container.phase = Phase::Ended;
        container.ports.clear();
        if attempt != self.attempt || self.leaving || self.observed.state.is_terminal() {
            return;
        }
        let killed = named.as_ref().is_some_and(|cause| cause.signal.is_some());
        let is_replica = self.assignment.as_ref().is_some_and(|own| own.is_replica);
        let failed = unfit || exit.oom || exit.code != 0 || killed || interrupted || was_cut;
        // The next lease may have come while it was being stopped for want of one.
        let unleased = (exit.code == 137 || may_be_asked) && self.lacks_lease(context.now)
            || was_well && self.lease().is_some();
        let with_origin = |cause: Message| match exit.code {
            _ if was_stopped => cause.and(message!(StoppedFromOutside)),
            // An engine that starts stops what it finds running, and gives 255 to what it finds
            // dead.
            0 | 137 | 143 | 255 if away && is_unexplained && (failed || is_replica) => {
                message!(FoundEnded { cause })
            }
            _ => cause,
        };
        let message = match unleased {
            true => message!(LeaseExpired),
            false => unhealthy.unwrap_or_else(|| with_origin(self.cause(&exit, named, may_be_stopped))),
        };
        let exit = Exit { message, ..exit };
        self.remember(Attempt { number: attempt, container: id.to_owned(), ran, startup, exit });
        if self.is_wanted() {
            let (blameless, stopped) = (away || unleased, was_stopped && !unfit);
            let end = End { failed: failed || unleased, ran: stable, blameless, stopped };
            self.follow(end, context);
        }
        self.unsaved = true;
    }

    /// Why a container ended. What the kernel killed for memory has no better cause.
    fn cause(&self, exit: &Exit, named: Option<Cause>, may_be_stopped: bool) -> Message {
        if !exit.message.is_empty() {
            return exit.message.clone();
        }
        let runs_for_ever = |assignment: &Assignment| {
            assignment.restart.condition == RestartCondition::Any && self.is_wanted()
        };
        let unasked = exit.code == 0 && !exit.oom && self.assignment.as_ref().is_some_and(runs_for_ever);
        let mut end = exit::words(exit, self.spec());
        if unasked && !may_be_stopped {
            end = message!(ExitedUnasked { cause: end });
        }
        if let Some(spec) = self.spec().filter(|_| exit.code == 137 && !exit.oom && !self.is_wanted()) {
            end = end.and(message!(StopGraceExceeded { seconds: spec.stop_grace().as_secs() }));
        }
        Message::from(named.filter(|_| !exit.oom).and_then(|cause| cause.message())).and(end)
    }

    fn remember(&mut self, attempt: Attempt) {
        let observed = &mut self.observed;
        observed.attempt = attempt.number;
        observed.container.clone_from(&attempt.container);
        observed.exit = Some(Box::new(attempt.exit.clone()));
        observed.attempts.push(attempt);
        let surplus = observed.attempts.len().saturating_sub(MAX_ATTEMPTS_KEPT);
        observed.attempts.drain(..surplus);
        observed.health = Health::None;
        observed.ports.clear();
        observed.listening = None;
    }

    /// What follows from the end of a wanted container.
    fn follow(&mut self, end: End, context: &mut Context<'_>) {
        let policy = &self.assignment.as_ref().expect("a wanted task has an assignment").restart;
        let verdict = restart::judge(policy, &mut self.history, end, context.now, context.rng);
        let cause = self.observed.exit.as_ref().map(|exit| exit.message.clone()).unwrap_or_default();
        let observed = &mut self.observed;
        match verdict {
            Verdict::Restart { after, crash_loop } => {
                observed.state = if crash_loop { TaskState::CrashLoop } else { TaskState::Restarting };
                observed.restarts = observed.restarts.saturating_add(1);
                observed.message = match after {
                    Duration::ZERO => cause,
                    after => cause.and(message!(NextAttempt { delay: exit::seconds(after) })),
                };
                self.attempt = self.attempt.saturating_add(1);
                self.prepare = Prepare::again(&observed.image);
                self.retry_at = Some(context.now + after);
            }
            Verdict::Completed => {
                observed.state = TaskState::Completed;
                observed.message = Message::NONE;
            }
            Verdict::Failed { reason } => {
                observed.state = TaskState::Failed;
                observed.message = cause.and(reason);
            }
        }
    }

    /// The node cannot run it: the managers choose another place.
    pub(crate) fn reject(&mut self, message: Message) {
        self.observed.state = TaskState::Rejected;
        self.observed.message = message;
        self.unsaved = true;
    }

    /// No container is made, and nothing pulled, of an image whose signatures do not hold.
    pub(crate) fn refuse_unsigned(&mut self) {
        let waits = self.verified && self.is_wanted() && self.current().is_none();
        if !waits || self.leaving || self.observed.state.is_terminal() {
            return;
        }
        let flaw = self.spec().and_then(|spec| {
            let flaw = spec.signatures.iter().find_map(|signature| signature.verify(&spec.image).err())?;
            Some((spec.image.clone(), flaw))
        });
        if let Some((image, flaw)) = flaw {
            self.reject(message!(SignatureInvalid { image, detail: flaw }));
        }
    }

    /// Brings the observed state in line with the containers.
    pub(crate) fn settle(&mut self, traffic: &Traffic, now: Instant) {
        self.record_storage();
        if self.leaving || !self.verified || self.observed.state.is_terminal() {
            return;
        }
        if !self.is_wanted() {
            self.settle_stopping();
        } else if !self.awaits_probes() {
            self.settle_running(traffic, now);
        }
    }

    fn settle_running(&mut self, traffic: &Traffic, now: Instant) {
        let Some((id, container)) = self.current() else { return };
        if container.phase != Phase::Running || container.doubted {
            return;
        }
        let (id, (health, why), image) = (id.clone(), container.fitness(), container.image.clone());
        let ports = container.ports.clone();
        let listening = container.listening.as_ref().and_then(|listening| listening.reported());
        let is_well = matches!(health, Health::None | Health::Healthy);
        let lost = traffic.lost_connections(self.id, self.attempt).filter(|_| is_well);
        let (why, hook_failure) = (why.and(lost.clone()), container.hook_failure.clone());
        let addresses = self
            .assignment
            .as_ref()
            .map(|assignment| addresses(container, assignment, traffic))
            .unwrap_or_default();
        let observed = &mut self.observed;
        if observed.state != TaskState::Running || observed.container != id {
            observed.state = TaskState::Running;
            observed.message = Message::NONE;
            self.prepare = Prepare::default();
        }
        if health == Health::Healthy {
            self.is_well();
        }
        self.note_start(&id, health);
        if let Some(container) = self.containers.get_mut(&id).filter(|it| is_well && it.startup.is_none()) {
            let started = container.started.filter(|_| self.observed.health == Health::Starting);
            container.startup = Some(started.map_or(Duration::ZERO, |at| now.since(at)));
        }
        // The next agent has to know it also if the engine does not list it.
        let matters = || self.spec().is_some_and(|spec| spec.lease.is_some() || spec.writes_data());
        self.unsaved |= self.observed.container != id && (matters() || self.is_made_once());
        let observed = &mut self.observed;
        if !why.is_empty() || !observed.is_healthy() || observed.has_lost_connections() {
            observed.message.clone_from(&why);
        }
        if !hook_failure.is_empty() && is_well {
            observed.message = hook_failure.and(lost);
        }
        observed.attempt = self.attempt;
        observed.container = id;
        observed.health = health;
        if *observed.image != image {
            observed.image = image.into();
        }
        (observed.ports, observed.addresses, observed.listening) = (ports, addresses, listening);
    }

    /// Notes when a container that this agent checks begins to start, and when that is over.
    fn note_start(&mut self, container: &str, health: Health) {
        let known = self.containers.get(container);
        let is_checked = || {
            self.spec().is_some_and(|spec| !spec.probes.is_empty() || !spec.post_start.is_empty())
                || known.is_some_and(|it| it.listening.is_some())
        };
        let is_first = known.is_some_and(|container| !container.was_ready);
        let starting = if health == Health::Starting && is_first && is_checked() { container } else { "" };
        starting.clone_into(&mut self.starting);
    }

    /// What its log named before, and what it was to be stopped for, has been survived.
    fn is_well(&mut self) {
        let (attempt, is_left_alone) = (self.attempt, self.op.is_none());
        let goes_on = |container: &&mut Container| container.attempt == attempt && !container.is_ending;
        for container in self.containers.values_mut().filter(goes_on) {
            (container.cause, container.examined) = (None, false);
            if is_left_alone {
                (container.unfit, container.diagnosed, container.pre_stopped) = (false, false, false);
            }
        }
    }

    fn settle_stopping(&mut self) {
        let uncertain = self.prepare.name_doubted
            || matches!(self.op, Some((_, Call::Create | Call::Start { .. } | Call::LookByName)))
            || self.containers.values().any(|c| c.doubted);
        if self.containers.values().any(|c| c.phase == Phase::Running) {
            self.observed.state = TaskState::Stopping;
        } else if !uncertain {
            self.observed.state = TaskState::Stopped;
            // A report on an older attempt than the managers have heard of would be passed over.
            if self.resumed {
                self.observed.attempt = self.observed.attempt.max(self.attempt);
            }
            self.observed.message = Message::NONE;
            self.observed.health = Health::None;
            self.unsaved = true;
        }
    }
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
