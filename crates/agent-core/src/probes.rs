//! The probes of a running container: when each is due, and what their answers and the engine's health check say together.
//!
//! Intuition: each probe counts successes and failures in a row, and its verdict changes only at the declared thresholds. Start-up
//! gates the others, and so does the warm-up. Only start-up and liveness end an attempt, by the same way as an unhealthy check; readiness is only told.
//!
//! Failure it prevents: an agent that begins anew knows no verdicts. It says nothing of a container that it found running until
//! the probes have one, so that a restart of the agent takes nothing out of rotation.

use std::{net::Ipv4Addr, time::Duration};

use model::{
    id::TaskId,
    message,
    service::{
        probe::{Check, Probe, Probes},
        task::Health,
    },
    status::Message,
    time::Instant,
};
use planted::Bug;

use crate::{
    action::Action,
    agent::Agent,
    container::{Container, Phase, PostStart},
    engine::{CheckResult, MAX_CHECK_OUTPUT, exit::seconds},
    task::Task,
};

/// A container that never answered well is asked so often, or as often as is declared.
const STARTING_INTERVAL: Duration = Duration::from_millis(500);

/// Times by which the deadline of a start grows at most.
const MOST_EXTENSIONS: u32 = 4;

/// An answer that came so much later than twice its time is no answer.
const STANDSTILL: Duration = Duration::from_secs(1);

/// A question that is so much overdue was due while the machine slept.
const ASLEEP: Duration = Duration::from_secs(30);

/// One question to a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeRequest {
    /// The engine's id of the container.
    pub container: String,
    /// Where this host reaches it; `None`: nowhere.
    pub address: Option<Ipv4Addr>,
    /// The question.
    pub check: Check,
    /// How long the answer may take.
    pub timeout: Duration,
    /// How often it is asked at once; every answer has to be well.
    pub parallel: u32,
}

/// Which probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Startup,
    WarmUp,
    Readiness,
    Liveness,
}

/// Whose answer it will be.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    task: TaskId,
    container: String,
    kind: Kind,
}

/// One probe's past.
#[derive(Debug)]
struct Track {
    kind: Kind,
    /// When to ask next; of a question that is under way: when it was asked.
    at: Instant,
    under_way: bool,
    right: u32,
    wrong: u32,
    verdict: Option<bool>,
    /// It succeeded at some time.
    succeeded: bool,
    /// It still failed when the time for a start was over.
    overdue: bool,
    /// What it said when it failed as often as it may.
    because: String,
    /// The time within which a start-up probe has not succeeded.
    missed: Option<Duration>,
}

/// The probes of one container.
#[derive(Debug)]
pub(crate) struct Probing {
    tracks: Vec<Track>,
    /// A start-up probe that is asked from here on and fails has failed for good. Counted from the first question, not from the
    /// start: an agent that was away does not know whether the container had started before.
    deadline: Instant,
    /// The time until then.
    limit: Duration,
}

impl Probing {
    /// `missed`: attempts before it that failed in a row. Each gives this one more time: containers that start together miss their
    /// deadline together, and would do so for ever.
    /// `past`: the probes that it has behind it, as one that was found running.
    fn new(probes: &Probes, missed: u32, past: [Option<Kind>; 2], now: Instant) -> Self {
        let limit = probes.start_deadline() * (1 + missed.min(MOST_EXTENSIONS));
        let kinds = [Kind::Startup, Kind::WarmUp, Kind::Readiness, Kind::Liveness];
        let kinds = kinds.into_iter().filter(|kind| !past.contains(&Some(*kind)));
        let declared = kinds.filter_map(|kind| {
            let probe = of_kind(probes, kind)?;
            // A process that has just started is seldom past all use.
            let at = if kind == Kind::Liveness { now + probe.interval() } else { now };
            Some(Track {
                kind,
                at,
                under_way: false,
                right: 0,
                wrong: 0,
                verdict: None,
                succeeded: false,
                overdue: false,
                because: String::new(),
                missed: None,
            })
        });
        Self { tracks: declared.collect(), deadline: now + limit, limit }
    }

    fn track(&self, kind: Kind) -> Option<&Track> {
        self.tracks.iter().find(|track| track.kind == kind)
    }

    /// Whether a probe waits for an earlier one.
    fn is_gated(&self, kind: Kind) -> bool {
        let has_started = self.track(Kind::Startup).is_none_or(|track| track.verdict == Some(true));
        let is_warm = self.track(Kind::WarmUp).is_none_or(|track| track.verdict.is_some());
        match kind {
            Kind::Startup => false,
            Kind::WarmUp => !has_started,
            Kind::Readiness | Kind::Liveness => !has_started || !is_warm,
        }
    }
}

impl Track {
    fn succeeded(&mut self, probe: &Probe) {
        (self.right, self.wrong) = (self.right.saturating_add(1), 0);
        if self.right >= probe.successes() {
            (self.verdict, self.succeeded) = (Some(true), true);
            self.because.clear();
        }
    }

    fn failed(&mut self, probe: &Probe, said: String) {
        // A warm-up that began anew after each slow answer might never end.
        let right = if self.kind == Kind::WarmUp { self.right } else { 0 };
        (self.right, self.wrong) = (right, self.wrong.saturating_add(1));
        // Every change of the reason costs a commit, so it is renewed ever less often: the first
        // is often just that nothing listens yet. The one for which a container is stopped stays.
        let is_final = self.verdict == Some(false) && self.kind != Kind::Readiness;
        let is_due = self.wrong / 2 > probe.failures() && self.wrong.is_power_of_two();
        if self.wrong == probe.failures() || (is_due && !is_final) {
            self.because = bounded(said);
            // Start-up has a deadline, no count.
            if self.kind != Kind::Startup {
                self.verdict = Some(false);
            }
        }
    }

    /// Start-up is given up: it was asked when it had to have started, and had not.
    fn gave_up(&mut self, limit: Duration, last: &str) {
        self.verdict = Some(false);
        (self.missed, self.because) = (Some(limit), bounded(last.to_owned()));
    }

    /// When to ask again what was asked at `self.at`.
    fn schedule(&mut self, probe: &Probe, now: Instant) {
        if self.kind == Kind::WarmUp {
            self.at = now;
            return;
        }
        let hurried = !self.succeeded && self.kind != Kind::Liveness;
        let interval = if hurried { probe.interval().min(STARTING_INTERVAL) } else { probe.interval() };
        self.at = now.max(self.at + interval);
    }
}

impl Container {
    /// What the engine's check and the probes say together, and why: what its log names as the cause comes first.
    pub(crate) fn fitness(&self) -> (Health, Message) {
        let (health, why) = match (self.judged(), self.listening.as_ref().and_then(|it| it.waits())) {
            ((Health::None | Health::Healthy, _), Some(waits)) => (Health::Starting, waits),
            (judged, _) => judged,
        };
        // A signal is no cause here: it is the one by which what is unhealthy is stopped.
        match self.cause.as_ref().and_then(|cause| cause.error.as_ref()) {
            Some(detail) if matches!(health, Health::Unhealthy | Health::Unready) => {
                (health, message!(LoggedError { detail }).and(why))
            }
            // The container runs on without that process, and nothing else would tell.
            _ if self.out_of_memory.is_some() => (health, why.and(message!(ChildOutOfMemory))),
            _ => (health, why),
        }
    }

    fn judged(&self) -> (Health, Message) {
        match &self.post_start {
            PostStart::Done => {}
            PostStart::Pending => return (Health::Starting, message!(RunsPostStart)),
            PostStart::Failed(why) => return (Health::Unhealthy, why.clone()),
        }
        // Until then the deadline of its start counts, not the few failures that the engine allows.
        if self.health == Health::Unhealthy && self.has_started() {
            return (Health::Unhealthy, unfit_because(&self.check));
        }
        let why = match &self.check {
            CheckResult::Output(detail) if self.health == Health::Unready => {
                message!(HealthCheckOutput { detail })
            }
            _ => Message::NONE,
        };
        let Some(probing) = &self.probing else { return (self.health, why) };
        if let Some(startup) = probing.track(Kind::Startup) {
            match startup.verdict {
                Some(true) => {}
                Some(false) => {
                    let missed = startup
                        .missed
                        .map(|limit| message!(StartupDeadlineExceeded { limit: seconds(limit) }));
                    return (
                        Health::Unhealthy,
                        Message::from(missed).and(said("start-up", &startup.because)),
                    );
                }
                None => return (Health::Starting, said("start-up", &startup.because)),
            }
        }
        if probing.track(Kind::WarmUp).is_some_and(|track| track.verdict.is_none()) {
            return (Health::Starting, message!(WarmingUp));
        }
        if let Some(liveness) = probing.track(Kind::Liveness).filter(|track| track.verdict == Some(false)) {
            return (Health::Unhealthy, said("liveness", &liveness.because));
        }
        match probing.track(Kind::Readiness).map(|track| (track, track.verdict)) {
            None | Some((_, Some(true))) => {}
            Some((track, Some(false))) if planted::is(Bug::UnreadyRestarted) => {
                return (Health::Unhealthy, said("readiness", &track.because));
            }
            Some((track, Some(false))) if track.succeeded || track.overdue || self.was_ready => {
                return (Health::Unready, said("readiness", &track.because));
            }
            Some((track, _)) => return (Health::Starting, said("readiness", &track.because)),
        }
        match self.health {
            Health::Starting | Health::Unready => (self.health, why),
            _ => (Health::Healthy, Message::NONE),
        }
    }
}

impl Container {
    /// Whether its start-up probe has succeeded, as far as anybody knows: one that an agent found running may have begun long ago.
    pub(crate) fn has_started(&self) -> bool {
        let startup = self.probing.as_ref().and_then(|probing| probing.track(Kind::Startup));
        self.post_start == PostStart::Done
            && (self.was_ready || startup.is_none_or(|track| track.verdict == Some(true)))
    }
}

/// Why a container counts as unhealthy by the engine's check.
fn unfit_because(check: &CheckResult) -> Message {
    match check {
        CheckResult::Output(output) if output.is_empty() => message!(HealthCheckFailing),
        CheckResult::Output(output) => message!(HealthCheckFailed { output }),
        CheckResult::Disconnected(network) => message!(NetworkDisconnected { network }),
    }
}

fn said(probe: &str, output: &str) -> Message {
    if output.is_empty() { Message::NONE } else { message!(ProbeFailed { probe, output }) }
}

fn bounded(mut said: String) -> String {
    said.truncate(said.floor_char_boundary(MAX_CHECK_OUTPUT));
    said
}

fn of_kind(probes: &Probes, kind: Kind) -> Option<&Probe> {
    match kind {
        Kind::Startup => probes.startup.as_ref(),
        Kind::WarmUp => probes.warm_up.as_ref(),
        Kind::Readiness => probes.readiness.as_ref(),
        Kind::Liveness => probes.liveness.as_ref(),
    }
}

impl Task {
    fn probes(&self) -> Option<&Probes> {
        self.spec().map(|spec| &spec.probes).filter(|probes| !probes.is_empty())
    }

    /// It was found running, and its probes have no verdict yet: nothing is known that could be told.
    pub(crate) fn awaits_probes(&self) -> bool {
        let Some((_, container)) = self.current().filter(|(_, c)| c.adopted && c.phase == Phase::Running)
        else {
            return false;
        };
        if planted::is(Bug::ProbesForgotten) || !self.is_wanted() {
            return false;
        }
        if container.listening.as_ref().is_some_and(|listening| listening.lacks_answer()) {
            return true;
        }
        let Some(probes) = self.probes() else { return false };
        let Some(probing) = &container.probing else { return true };
        match (probing.track(Kind::Startup), probing.track(Kind::Readiness)) {
            (Some(startup), _) if startup.verdict.is_none() => {
                probes.startup.as_ref().is_some_and(|probe| startup.wrong < probe.failures())
            }
            (Some(startup), _) if startup.verdict == Some(false) => false,
            (_, Some(readiness)) => readiness.verdict.is_none(),
            _ => false,
        }
    }
}

impl Agent {
    /// Asks what is due of a task's running container.
    pub(crate) fn probe(&mut self, id: TaskId, now: Instant) {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.is_wanted()) else { return };
        let Some(spec) = task.assignment.as_ref().map(|assignment| assignment.container.clone()) else {
            return;
        };
        if spec.probes.is_empty() {
            return;
        }
        let (attempt, missed) = (task.attempt, task.history.failures);
        let current = task.containers.iter_mut().find(|(_, container)| container.attempt == attempt);
        let Some((name, container)) = current.filter(|(_, c)| c.phase == Phase::Running && !c.doubted) else {
            return;
        };
        let address = container.addresses.first().map(|(_, address)| *address);
        let past =
            [(task.started == *name).then_some(Kind::Startup), container.was_ready.then_some(Kind::WarmUp)];
        let probing = container.probing.get_or_insert_with(|| Probing::new(&spec.probes, missed, past, now));
        let mut wake = Vec::new();
        let gated: Vec<bool> = probing.tracks.iter().map(|track| probing.is_gated(track.kind)).collect();
        for (track, gated) in probing.tracks.iter_mut().zip(gated) {
            let ends = matches!(track.kind, Kind::Startup | Kind::WarmUp);
            if track.under_way || gated || (ends && track.verdict.is_some()) {
                continue;
            }
            if track.at > now {
                wake.push(track.at);
                continue;
            }
            let probe = of_kind(&spec.probes, track.kind);
            let Some(probe) = probe else { continue };
            // A machine that has slept has not spent that time on the start.
            if track.kind == Kind::Startup && now.since(track.at) > ASLEEP {
                probing.deadline = probing.deadline + now.since(track.at);
            }
            (track.under_way, track.at) = (true, now);
            self.next_probe += 1;
            let asked = Asked { task: id, container: name.clone(), kind: track.kind };
            self.probes.insert(self.next_probe, asked);
            let request = ProbeRequest {
                container: name.clone(),
                address,
                check: probe.check.clone(),
                timeout: probe.timeout(),
                parallel: probe.parallel.max(1),
            };
            self.actions.push_back(Action::Probe { probe: self.next_probe, request: Box::new(request) });
        }
        self.timers.extend(wake.into_iter().map(|at| (at, id)));
    }

    /// A container answered, or did not; `None`: it could not be asked.
    pub(crate) fn probed(&mut self, probe: u64, answer: Option<Result<(), String>>, now: Instant) {
        let Some(Asked { task: id, container: name, kind }) = self.probes.remove(&probe) else { return };
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(spec) = task.assignment.as_ref().map(|assignment| assignment.container.clone()) else {
            return;
        };
        let Some(container) = task.containers.get_mut(&name) else { return };
        // The engine's verdict is from the time of the start, and changes only with its next check.
        let is_early = kind == Kind::Startup && container.health == Health::Unhealthy;
        let with_check =
            |()| if is_early { Err(unfit_because(&container.check).to_string()) } else { Ok(()) };
        let answer = answer.map(|answer| answer.and_then(with_check));
        let (Some(probing), Some(probe)) = (&mut container.probing, of_kind(&spec.probes, kind)) else {
            return;
        };
        let (deadline, limit) = (probing.deadline, probing.limit);
        let Some(track) = probing.tracks.iter_mut().find(|track| track.kind == kind) else { return };
        track.under_way = false;
        let (asked, waited) = (track.at, now.since(track.at));
        match answer {
            None => {}
            Some(Ok(())) => track.succeeded(probe),
            // The agent itself stood still: it was not the container that did not answer.
            Some(Err(_)) if waited > probe.timeout() * 2 + STANDSTILL => {}
            Some(Err(last)) if kind == Kind::Startup && asked >= deadline => track.gave_up(limit, &last),
            Some(Err(said)) => {
                // A database may be recovering, for hours; only a start-up probe could tell.
                track.overdue = asked >= deadline && (spec.probes.startup.is_some() || !spec.writes_data());
                track.failed(probe, said);
            }
        }
        track.schedule(probe, now);
        if kind == Kind::Startup && track.verdict == Some(true) && !task.leaving {
            // Nothing waits for this write: if it is lost, the next agent asks once more.
            task.started = name;
            self.pending.records.insert(id);
        }
        self.dirty.insert(id);
    }
}
