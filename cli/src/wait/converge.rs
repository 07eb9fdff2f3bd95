//! Whether a change of a service has arrived. The managers say whether the service is ready, and why
//! not; this module only decides which of their reasons the command has to wait for.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use model::{
    id::{NodeId, TaskId},
    node::NodeState,
    registry::{ImageName, tells_registry},
    request::{ServiceView, SlotPhase, SlotStatus},
    service::{
        ImagePin, Mode, ReleaseResult, Rollout, RolloutState, Service, ServiceSpec, Slot, TemplateVersion,
        container::{ContainerSpec, PullPolicy},
        job::JobState,
        task::{Task, TaskState},
    },
    status::{ConditionType, Reason, ReasonCode},
};

use crate::output::{event, progress::Line, rows};

/// Failed tasks that are named: a few are enough to see the cause.
const FAILURES_TOLD: usize = 3;

/// Names of nodes, and whether each is away: down, or without its engine for good.
pub type Nodes = BTreeMap<NodeId, (String, bool)>;

/// What is waited for.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    /// The rollout before the change: its end says nothing about the change.
    pub before: Option<Rollout>,
    /// The change asks for the previous template: its return is a success.
    pub rollback: bool,

    /// A line tells how far the release has come.
    pub release: bool,
    /// The release that the change made or repeats, where a later one must not pass for it.
    pub made: Option<TemplateVersion>,
    /// The count that the change asked for, where another one must not pass for it.
    pub replicas: Option<u32>,
    /// The change has made the service, so no rollout watches its replicas.
    pub first: bool,
}

impl Expected {
    /// The release that a declaration makes of a service, if it makes one.
    pub fn release_of(old: &Service, spec: &ServiceSpec) -> Option<TemplateVersion> {
        (old.spec.template != spec.template).then_some(TemplateVersion(old.template.0 + 1))
    }

    /// Of a declaration that has made this release, or none.
    pub fn declared(before: Option<Rollout>, made: Option<TemplateVersion>) -> Self {
        if made.is_none() { Self::again(before) } else { Self { before, made, ..Self::default() } }
    }

    /// Of a template that a service has already. A rollout of it that is paused, or has left
    /// old replicas behind its failures, has still not arrived.
    pub fn again(before: Option<Rollout>) -> Self {
        // What is declared during a way back is where that leads.
        let rollback = before.as_ref().is_some_and(|rollout| rollout.state == RolloutState::RollingBack);
        let made = before.as_ref().filter(|it| it.state.is_under_way()).map(|rollout| rollout.target);
        let before = before.filter(|it| it.state != RolloutState::Paused && !it.has_gone_past_failures());
        Self { before, rollback, made, ..Self::default() }
    }
}

/// Where it stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// On the way.
    Working,
    /// As declared.
    Converged,
    /// The rollout failed and the previous template is back.
    RolledBack(String),
    /// The rollout failed and waits for a person.
    Paused(String),
    /// A replica waits for a person since the managers were restored.
    Held(String),
    /// Another release took its place before it was done.
    Superseded,
    /// Every slot has ended for good, and some failed.
    Failed(String),
}

/// A judgement, with a line per slot.
#[derive(Debug, Clone)]
pub struct Judgement {
    /// Where it stands.
    pub verdict: Verdict,
    /// The slots and whatever else is still there.
    pub lines: Vec<Line>,
}

/// Replicas of a new service, and those that have ended since their service was changed: each with
/// its attempt, and until when that has to run. One that only crashes is running most of the time.
#[derive(Debug, Default)]
pub struct Watched(BTreeMap<(TaskId, u32), Instant>);

impl Watched {
    /// When the last of them will have run for long enough, if that is after `now`.
    pub fn until(&mut self, view: &ServiceView, expected: &Expected, now: Instant) -> Option<Instant> {
        let Service { updated, spec, job, .. } = &view.service;
        let time = |task: &Task| {
            if task.is_repeated(&view.service) {
                return None;
            }
            if task.created >= *updated && task.observed.restarts > 0 {
                return Some(spec.update.monitor);
            }

            let is_ready = job.is_none() && task.observed.is_healthy();
            (expected.first && is_ready).then_some(spec.update.monitor)
        };
        let running =
            view.tasks.iter().filter(|task| task.is_active() && task.observed.state == TaskState::Running);
        let ends = running.filter_map(|task| {
            let end = now + time(task)?;
            Some(*self.0.entry((task.id, task.observed.attempt)).or_insert(end))
        });
        ends.max().filter(|end| now < *end)
    }
}

/// Judges a view, and describes each of its slots.
pub fn judge(view: &ServiceView, expected: &Expected, nodes: &Nodes) -> Judgement {
    let service = &view.service;
    let ours = service.rollout.as_ref().filter(|rollout| expected.before.as_ref() != Some(*rollout));
    let tasks: BTreeMap<TaskId, &Task> = view.tasks.iter().map(|task| (task.id, task)).collect();
    let mut lines: Vec<Line> =
        ours.filter(|_| expected.release).map(|rollout| release_line(service, rollout)).into_iter().collect();
    let is_unreachable = awaits_nodes(view, ours) && view.conditions.have(ReasonCode::ReplicasUnreachable);
    for SlotStatus { slot, task, phase } in &view.slots {
        let task = task.and_then(|id| tasks.get(&id).copied());
        let done = match phase {
            SlotPhase::Ready => !is_unreachable,
            SlotPhase::Unplaceable => expected.release,
            SlotPhase::Outdated => {
                expected.replicas.is_some() && view.conditions.have(ReasonCode::RolloutOnHold)
            }
            _ => false,
        };
        let mut line = slot_line(service, *slot, task, done, nodes);
        if task.is_some_and(|task| is_unheard(view, task) && !(task.is_active() && is_away(task, nodes))) {
            line.text.push_str("; the engine of its node does not answer");
        }
        let behind = task.filter(|task| !service.is_current(task.template) && !service.overrides_freezes());
        if behind.is_some_and(|task| view.nodes.iter().any(|node| node.frozen && task.node == Some(node.id)))
        {
            line.text.push_str("; it follows when the freeze of its node ends (orchctl freeze ls)");
        }
        lines.push(line);
    }
    let standby = view.tasks.iter().filter(|task| task.stands_by() && expected.release);
    for task in view.surplus.iter().filter_map(|id| tasks.get(id).copied()).chain(standby) {
        let label = format!("{} ({})", event::task_name(&service.spec.name, task.slot), task.id);
        lines.push(Line { label, text: task_text(task, nodes), done: task.stands_by() });
    }
    Judgement { verdict: verdict(view, expected, ours, nodes), lines }
}

/// Whether a reason for which the service is not ready keeps the command waiting. `awaits_nodes`: nodes that
/// cannot be reached are waited for.
fn is_awaited(reason: &Reason, expected: &Expected, awaits_nodes: bool) -> bool {
    match reason {
        // The change was of the count alone.
        Reason::RolloutOnHold { .. } => expected.replicas.is_none(),
        // A replica without a place holds no release up, and so no pipeline that has brought it.
        Reason::ReplicasUnplaceable { .. } => !expected.release,
        Reason::ReplicasUnreachable => awaits_nodes,
        // Waiting changes nothing about these.
        Reason::ReleasePaused { .. }
        | Reason::PromotionAwaited { .. }
        | Reason::ReplicasHaveFailed { .. }
        | Reason::ReplicasLeftBehind { .. }
        | Reason::JobHasFailed
        | Reason::JobIsRunning => false,
        _ => true,
    }
}

/// For a release, the managers decide what it means that they cannot reach the nodes. A global service
/// runs wherever a node is up.
fn awaits_nodes(view: &ServiceView, ours: Option<&Rollout>) -> bool {
    ours.is_none() && view.service.spec.mode != Mode::Global
}

/// How far a job has come: a line for each of its slots that has begun, and one for all.
pub fn job(view: &ServiceView, nodes: &Nodes) -> Vec<Line> {
    let service = &view.service;
    let slots: BTreeSet<Slot> = view.tasks.iter().map(|task| task.slot).collect();
    let mains: Vec<(Slot, &Task)> =
        slots.into_iter().filter_map(|slot| Some((slot, job_task(view, slot)?))).collect();
    let done = mains.iter().filter(|(_, task)| task.observed.state == TaskState::Completed).count();
    let of = match service.spec.mode {
        Mode::Replicated(completions) => format!("{done} of {completions} completed"),
        Mode::Global => format!("{done} nodes completed"),
    };
    let mut lines = vec![Line { label: service.spec.name.clone(), text: of, done: false }];
    lines.extend(mains.into_iter().map(|(slot, task)| {
        slot_line(service, Some(slot), Some(task), task.observed.state == TaskState::Completed, nodes)
    }));
    lines
}

/// The task of a slot that completed, or the newest one.
fn job_task(view: &ServiceView, slot: Slot) -> Option<&Task> {
    let tasks = view.tasks.iter().filter(|task| task.slot == slot);
    tasks.max_by_key(|task| (task.observed.state == TaskState::Completed, task.is_active(), task.created))
}

/// Ends what is said of a release that is paused.
pub fn how_to_end_pause(service: &str) -> String {
    format!("\nmend it and: orchctl deploy resume {service}; or: orchctl service rollback {service}")
}

fn verdict(view: &ServiceView, expected: &Expected, ours: Option<&Rollout>, nodes: &Nodes) -> Verdict {
    // Its tasks do not show it where its deadline or a drain has ended them.
    if let Some(job) = view.service.job.as_ref().filter(|job| job.state == JobState::Failed)
        && !view.conditions.have(ReasonCode::ReplicasHaveFailed)
    {
        return Verdict::Failed(format!("job {} has failed: {}", view.service.spec.name, job.message));
    }
    let made = expected.made.and_then(|number| view.service.release(number));
    let is_rescaled =
        expected.replicas.is_some_and(|count| view.service.spec.mode != Mode::Replicated(count));
    if is_rescaled || made.is_some_and(|release| release.result == ReleaseResult::Superseded) {
        return Verdict::Superseded;
    }
    let was_taken_back =
        made.is_some_and(|it| matches!(it.result, ReleaseResult::RolledBack | ReleaseResult::Aborted));
    // A short history has dropped it when the next one came.
    let oldest = view.service.releases.first().map(|release| release.number);
    let is_forgotten = expected.made.zip(oldest).is_some_and(|(made, oldest)| made < oldest);
    match ours.map(|rollout| (rollout.state, rollout)) {
        // This is no way back, so it is somebody's later release, whose success is not this one's.
        Some((RolloutState::Updating | RolloutState::AwaitingPromotion | RolloutState::Done, _))
            if was_taken_back || is_forgotten =>
        {
            return Verdict::Superseded;
        }
        Some((RolloutState::Paused, rollout)) => {
            let (name, why) = (&view.service.spec.name, failure(view, rollout, nodes));
            let to = if rollout.is_paused_rollback() { " --to NUMBER" } else { "" };
            return Verdict::Paused(why + &how_to_end_pause(name) + to);
        }
        Some((RolloutState::RolledBack, rollout)) if !expected.rollback => {
            return Verdict::RolledBack(failure(view, rollout, nodes));
        }
        // A person decides: there is nothing to wait for until then.
        Some((RolloutState::AwaitingPromotion, rollout)) if rollout.needs_promotion() => {
            return Verdict::Converged;
        }
        _ => {}
    }
    // Only a person ends these waits.
    let held = view.slots.iter().find(|slot| slot.phase == SlotPhase::Held).and_then(|slot| slot.task);
    if let Some(held) = view.tasks.iter().find(|task| Some(task.id) == held) {
        let name = event::task_name(&view.service.spec.name, held.slot);
        return Verdict::Held(format!("{name}: {}", task_text(held, nodes)));
    }
    let Some(ready) = view.conditions.get(ConditionType::Ready) else { return Verdict::Working };
    if ready
        .message
        .reasons()
        .into_iter()
        .any(|reason| is_awaited(reason, expected, awaits_nodes(view, ours)))
    {
        return Verdict::Working;
    }
    // An earlier rollout has given up on these replicas, but they are still restarted.
    let may_recover = |slot: &SlotStatus| {
        matches!(slot.phase, SlotPhase::LeftBehind | SlotPhase::Failed)
            && view.tasks.iter().any(|task| {
                Some(task.id) == slot.task
                    && task.is_active()
                    && !task.observed.state.is_terminal()
                    && !task.observed.is_healthy()
            })
    };
    if ours.is_none() && view.slots.iter().any(may_recover) {
        return Verdict::Working;
    }
    if ready.message.has(ReasonCode::ReplicasHaveFailed)
        || (ours.is_some() && ready.message.has(ReasonCode::ReplicasLeftBehind))
    {
        let told = ours
            .filter(|rollout| rollout.has_gone_past_failures())
            .map(|rollout| rollout.message.to_string());
        return Verdict::Failed(
            told.into_iter().chain(failures(view, None, nodes)).collect::<Vec<_>>().join("\n"),
        );
    }
    Verdict::Converged
}

/// A warning if a replica of the newest release may run another image than is meant: it has begun
/// before anybody could say what its tag means, or its node went by the tag for want of the id. A
/// digest that is recorded later replaces no replica.
pub fn unpinned(view: &ServiceView) -> Option<String> {
    let service = &view.service;
    let (name, ContainerSpec { image, pull, .. }) = (&service.spec.name, &service.spec.template.container);
    if let Some(ImagePin::LocalId(id)) = service.pins.get(&service.template) {
        let differs = |task: &&Task| {
            let runs = &*task.observed.image;
            task.template == service.template && task.is_active() && !runs.is_empty() && runs != id
        };
        let task = view.tasks.iter().find(differs)?;
        let node = &view.nodes.iter().find(|node| Some(node.id) == task.node)?.name;
        return Some(format!(
            "{name}: release {} is of image {id}, and node {node} runs {} as {image}. Unless its engine only has \
             another image store, give it the right image (orchctl image push), then: orchctl service update \
             --force {name}",
            service.template.0, task.observed.image
        ));
    }
    let is_tag = tells_registry(image) && ImageName::parse(image).is_some_and(|name| !name.is_digest());
    let is_open = is_tag && *pull != PullPolicy::Never && !service.pins.contains_key(&service.template);
    let has_begun = |task: &Task| task.template == service.template && !task.observed.image.is_empty();
    (is_open && view.tasks.iter().any(has_begun)).then(|| {
        format!(
            "{name}: its registry did not say what {image} means, so a node may run an older image that it has \
             under this tag. When the registry is back: orchctl service update --force {name}"
        )
    })
}

/// What a person is told then.
pub fn how_to_promote(service: &Service) -> String {
    let (name, number) = (&service.spec.name, service.template.0);
    let canaries = match service.spec.mode {
        Mode::Replicated(0) => format!("it has no replicas, so no canary of release {number} has run"),
        _ => format!("the canaries of release {number} are good"),
    };
    format!("{name}: {canaries}; the others follow on: orchctl deploy promote {name}")
}

fn release_line(service: &Service, rollout: &Rollout) -> Line {
    let label = format!("{} release {}", service.spec.name, rollout.target.0);
    let mut text = match rollout.holding() {
        Some(canary) if rollout.state == RolloutState::AwaitingPromotion && !rollout.needs_promotion() => {
            format!("watching its canaries for {}", crate::value::duration_text(canary.soak))
        }
        _ => event::rollout(rollout.state).to_owned(),
    };
    if let Some(canary) = rollout.holding().filter(|_| rollout.state.is_under_way()) {
        text.push_str(&format!(", {} first", canary.replicas));
    }
    if !rollout.message.is_empty() {
        text.push_str(&format!(": {}", rollout.message));
    }
    let done = matches!(rollout.state, RolloutState::Done | RolloutState::RolledBack);
    Line { label, text, done }
}

/// Whether what a task has reported last says nothing: its node is down, or without its engine.
pub fn is_unheard(view: &ServiceView, task: &Task) -> bool {
    let node = view.nodes.iter().find(|node| Some(node.id) == task.node);
    node.is_some_and(|node| node.state == NodeState::Down || node.engine_down)
}

/// How many replicas run what is declared now, and how many of them are healthy.
pub fn moved(view: &ServiceView) -> (usize, usize) {
    let replicas = view.tasks.iter().filter(|task| task.slot != Slot::HOOK && task.is_active());
    let moved = replicas.filter(|task| task.node.is_some() && view.service.is_current(task.template));
    let is_good = |task: &Task| task.observed.is_healthy() && !is_unheard(view, task);
    moved.fold((0, 0), |(there, good), task| (there + 1, good + usize::from(is_good(task))))
}

fn slot_line(service: &Service, slot: Option<Slot>, task: Option<&Task>, done: bool, nodes: &Nodes) -> Line {
    let name = &service.spec.name;
    let label = match slot {
        Some(Slot::Replica(_)) | None => {
            slot.map_or(format!("{name}.?"), |slot| event::task_name(name, slot))
        }
        Some(Slot::Node(node)) => format!("{name}@{}", node_name(node, nodes)),
    };
    let mut text = task.map_or("waiting for a task".into(), |task| task_text(task, nodes));
    if task.is_some_and(|task| !service.is_current(task.template)) {
        text.push_str(" (old)");
    }
    Line { label, text, done }
}

fn task_text(task: &Task, nodes: &Nodes) -> String {
    let mut text = rows::state(&task.observed, task.desired);
    if let Some(node) = task.node {
        text.push_str(&format!(" on {}", node_name(node, nodes)));
        if task.may_have_container() && is_away(task, nodes) {
            text.push_str(", which does not answer");
        }
    }
    let why = rows::why(&task.observed, task.pending.as_deref().filter(|_| task.node.is_none()));
    if !why.is_empty() {
        text.push_str(&format!(": {why}"));
    }
    text
}

/// A node's name, its id where it is not known.
pub fn node_name(node: NodeId, nodes: &Nodes) -> String {
    let Some((name, is_away)) = nodes.get(&node) else { return node.to_string() };
    // A machine that has joined anew is two nodes of one name.
    let is_former = *is_away && nodes.iter().any(|(id, (other, _))| *id != node && other == name);
    if is_former { node.to_string() } else { name.clone() }
}

fn is_away(task: &Task, nodes: &Nodes) -> bool {
    task.node.and_then(|node| nodes.get(&node)).is_some_and(|(_, is_away)| *is_away)
}

/// The rollout's message and what its failed tasks said.
fn failure(view: &ServiceView, rollout: &Rollout, nodes: &Nodes) -> String {
    let mut lines = vec![if rollout.message.is_empty() {
        format!("rollout {}", event::rollout(rollout.state))
    } else {
        format!("rollout {}: {}", event::rollout(rollout.state), rollout.message)
    }];
    // After a way back the tasks to blame are those of the release that was left. That is not
    // `from` where its hook has failed.
    let blamed = match rollout.state {
        RolloutState::RolledBack => rollout.target.0.checked_sub(1).map(TemplateVersion),
        _ => Some(rollout.target),
    };
    lines.extend(failures(view, blamed, nodes));
    lines.join("\n  ")
}

/// The newest failed tasks of the service, or of one release.
fn failures(view: &ServiceView, release: Option<TemplateVersion>, nodes: &Nodes) -> Vec<String> {
    let failed = |task: &&Task| {
        let exit = task.observed.exit.as_ref().is_some_and(|exit| exit.code != 0 || exit.oom);
        exit || matches!(task.observed.state, TaskState::Failed | TaskState::Rejected | TaskState::CrashLoop)
    };
    let ours = |task: &&Task| release.is_none_or(|release| task.template == release);
    let mut tasks: Vec<&Task> = view.tasks.iter().filter(failed).filter(ours).collect();
    tasks.sort_by_key(|task| std::cmp::Reverse((task.template, task.since)));
    let newest = tasks.first().map(|task| task.template);
    let mut told: Vec<String> = Vec::new();
    for task in tasks.iter().filter(|task| Some(task.template) == newest) {
        let name = event::task_name(&view.service.spec.name, task.slot);
        let mut text = format!("{name}: {}", task_text(task, nodes));
        let has_code = [
            ReasonCode::Exited,
            ReasonCode::EndedBySignal,
            ReasonCode::CommandNotFound,
            ReasonCode::CommandNotExecutable,
        ]
        .into_iter()
        .any(|code| task.observed.message.has(code));
        if let Some(exit) =
            task.observed.exit.as_ref().filter(|_| !has_code && !task.observed.message.is_empty())
        {
            text.push_str(&format!(" (exit code {})", exit.code));
        }
        // A slot that was tried again and again fails for the same reason each time.
        if told.len() < FAILURES_TOLD && !told.contains(&text) {
            told.push(text);
        }
    }
    told
}
