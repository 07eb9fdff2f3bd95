//! From the picture of a task to the next call: level-triggered, so that it does not matter how the picture came about.
//!
//! Intuition: look at what is doubted; then, for a wanted task, make the present attempt's container exist and run; for
//! any other, make everything stop and go. One step at a time; the answer changes the picture, and the next step follows.
//!
//! Rule: what may have a container is looked at before anything is made. This prevents the double that every
//! orchestrator has shipped once: a create whose answer was lost, followed by another create.

use std::time::Duration;

use model::{
    id::ClusterId,
    node::session::Assignment,
    service::{
        container::{ContainerSpec, MountSource},
        task::Health,
        template::TaskFacts,
    },
    time::Instant,
};

use planted::Bug;

use crate::{
    container::{Container, Phase, PostStart},
    engine::{
        AttemptId, ContainerRequest, EngineCall,
        labels::{Labels, container_name},
    },
    prepare::Image,
    pulls::Given,
    task::{Call, Task},
    traffic::Traffic,
};

/// Stop tries that may fail before the container is removed by force.
pub(crate) const STOP_TRIES: u32 = 3;

/// What does not answer gets no more than this between the stop signal and the kill.
const HUNG_GRACE: Duration = Duration::from_secs(10);

/// From one remedy to the next: what it is for may not be over yet.
const REMEDY_PAUSE: Duration = Duration::from_secs(5);

/// Between two looks at a container that its engine does not check.
const LOOK_AGAIN: Duration = Duration::from_secs(30);

/// What the task needs next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing until something changes.
    Idle,
    /// Nothing before this time.
    Wait(Instant),
    /// This call.
    Do(Call),
    /// A leaving task has nothing left here.
    Forget,
}

/// The next step of a task whose engine has listed its containers and whose gate is open.
pub(crate) fn next_step(task: &Task, now: Instant) -> Step {
    if task.op.is_some() {
        return Step::Idle;
    }
    if let Some(call) = doubt(task) {
        return paused(task, call, now);
    }
    if task.is_wanted() { run(task, now) } else { wind_down(task, now) }
}

fn doubt(task: &Task) -> Option<Call> {
    if task.prepare.name_doubted && task.assignment.is_some() && !planted::is(Bug::CreateNotLookedFor) {
        return Some(Call::LookByName);
    }
    let doubted = task.containers.iter().find(|(_, container)| container.doubted);
    doubted.map(|(id, _)| Call::Look { container: id.clone() })
}

fn run(task: &Task, now: Instant) -> Step {
    let stray = task.containers.iter().find(|(_, c)| c.attempt != task.attempt && c.phase == Phase::Running);
    if let Some((id, container)) = stray {
        return paused(task, stop(id, container), now);
    }
    if let Some(id) = may_come_back(task) {
        return paused(task, Call::Remove { container: id.clone() }, now);
    }
    match task.current() {
        Some((id, container)) if container.phase == Phase::Running => {
            if task.lease_stops_at().is_some_and(|at| at <= now) {
                return paused(task, stop(id, container), now);
            }
            // Its probes may fail because it reads a dump, of which a restart would leave a part.
            if container.readers > 0 {
                return tidy(task, now);
            }
            if container.post_start == PostStart::Pending {
                return paused(task, Call::PostStart { container: id.clone() }, now);
            }
            if is_unexplained(container) {
                return Step::Do(Call::Examine { container: id.clone() });
            }
            if container.fitness().0 == Health::Unhealthy && task.restarts_unfit() {
                let ask = task.diagnosis().is_some() && !container.diagnosed;
                let call = if ask {
                    Call::Diagnose { container: id.clone() }
                } else {
                    stop_with_hooks(task, id, container)
                };
                paused(task, call, now)
            } else {
                let step = switch(task, id, container, now).or_else(|| remedy(task, id, container, now));
                let step = step.unwrap_or_else(|| tidy(task, now));
                // No event tells when an engine can run its check again, and that fails.
                match (step, (container.health == Health::Unready).then(|| container.seen + LOOK_AGAIN)) {
                    (Step::Idle | Step::Wait(_), Some(at)) if at <= now => {
                        paused(task, Call::Look { container: id.clone() }, now)
                    }
                    (Step::Idle, Some(at)) => Step::Wait(at),
                    (Step::Wait(until), Some(at)) => Step::Wait(at.min(until)),
                    (step, _) => step,
                }
            }
        }
        // One that stood by and ended has no use any more; the managers stop it when they hear of that.
        Some((_, Container { phase: Phase::Created, .. })) | None if task.stands_by() => Step::Idle,
        Some((id, container)) if container.phase == Phase::Created && may_be_incomplete(task, container) => {
            paused(task, Call::Remove { container: id.clone() }, now)
        }
        Some((id, container)) if container.phase == Phase::Created => {
            due(task, Call::Start { container: id.clone() }, now)
        }
        // Its end made the next attempt the present one, or the task was final; there is nothing in between.
        Some(_) => Step::Idle,
        None => due(task, make(task), now),
    }
}

/// Further networks and the link to the Docker API are added after the engine has made a container;
/// before, the file systems of its volumes are looked at and its files get their owners. Without
/// these steps it would start all the same, and pass for well.
fn may_be_incomplete(task: &Task, container: &Container) -> bool {
    let takes_steps = |spec: &ContainerSpec| {
        (spec.networks.len() > 1 || spec.mounts.iter().any(|mount| mount.source == MountSource::DockerApi))
            || (spec.volume_names().next().is_some() || spec.files().next().is_some())
    };
    !container.is_complete && task.spec().is_some_and(takes_steps)
}

/// A writer of a volume that somebody else has stopped. That may be `docker restart`, which starts
/// it again beside the next attempt; unless it is gone by then.
pub(crate) fn may_come_back(task: &Task) -> Option<&String> {
    let is_writer = task.spec()?.has_exclusive_volume() || task.has_anonymous_volumes();
    let waits = task.current().is_none_or(|(_, container)| container.phase == Phase::Created);
    let was_stopped = |c: &Container| c.phase == Phase::Ended && c.signalled.is_some() && !c.unfit;
    let found = task.containers.iter().find(|(_, c)| was_stopped(c) && c.stop_failures < STOP_TRIES);
    found.filter(|_| is_writer && waits).map(|(id, _)| id)
}

/// Whether its log may say why it does not answer, and nobody has looked. A failed health check was looked at with its output.
fn is_unexplained(container: &Container) -> bool {
    let silent = matches!(container.fitness().0, Health::Unhealthy | Health::Unready);
    silent && !container.examined && container.health != Health::Unhealthy
}

/// What a container is told when it begins to stand by, or is taken back.
fn switch(task: &Task, id: &str, container: &Container, now: Instant) -> Option<Step> {
    let to_standby = task.stands_by();
    task.on_switch(to_standby).filter(|_| container.told_standby != Some(to_standby))?;
    Some(paused(task, Call::Switch { container: id.to_owned(), to_standby }, now))
}

/// What is done for a container that is not ready or has lost its connections, again and again until that ends.
fn remedy(task: &Task, id: &str, container: &Container, now: Instant) -> Option<Step> {
    task.remedy()
        .filter(|_| container.fitness().0 == Health::Unready || task.observed.has_lost_connections())?;
    Some(match container.remedied.map(|at| at + REMEDY_PAUSE).filter(|at| *at > now) {
        Some(at) => Step::Wait(at),
        None => Step::Do(Call::Remedy { container: id.to_owned() }),
    })
}

fn make(task: &Task) -> Call {
    let pull = task.assignment.as_ref().is_some_and(|a| task.prepare.needs_pull(a));
    if pull { Call::Pull } else { Call::Create }
}

/// An attempt's call, once its time has come; until then there is time to tidy up.
fn due(task: &Task, call: Call, now: Instant) -> Step {
    match task.retry_at {
        Some(at) if at > now => match tidy(task, now) {
            Step::Idle => Step::Wait(at),
            Step::Wait(other) => Step::Wait(at.min(other)),
            step => step,
        },
        _ => Step::Do(call),
    }
}

fn wind_down(task: &Task, now: Instant) -> Step {
    if let Some((id, container)) = task.containers.iter().find(|(_, c)| c.phase == Phase::Running) {
        let ask = task.is_diagnosed_at_stop(id) && !container.diagnosed;
        let call =
            if ask { Call::Diagnose { container: id.clone() } } else { stop_with_hooks(task, id, container) };
        return paused(task, call, now);
    }
    match tidy(task, now) {
        Step::Idle if task.leaving && task.containers.is_empty() => Step::Forget,
        step => step,
    }
}

/// Removes containers that are of no more use. The newest ended one of a task that the managers still want is kept: its
/// logs say why it ended.
fn tidy(task: &Task, now: Instant) -> Step {
    let is_live = |c: &Container| task.is_wanted() && c.attempt == task.attempt;
    let useless = || task.containers.iter().filter(|(_, c)| c.phase != Phase::Running && !is_live(c));
    let ended = useless().filter(|(_, c)| c.phase == Phase::Ended);
    let kept = ended.max_by_key(|(_, c)| c.attempt).filter(|_| task.is_kept()).map(|(id, _)| id);
    // The engine holds the removal of one that is read, and the next start would wait behind that.
    let removable = useless().filter(|(id, c)| Some(*id) != kept && c.readers == 0);
    match removable.min_by_key(|(_, c)| c.remove_at) {
        Some((_, c)) if task.is_wanted() && c.remove_at > now => Step::Wait(c.remove_at),
        Some((id, _)) => paused(task, Call::Remove { container: id.clone() }, now),
        None => Step::Idle,
    }
}

/// A container without a lease must end at once, so its hooks are left out.
fn stop_with_hooks(task: &Task, id: &str, container: &Container) -> Call {
    let has_hooks = task.spec().is_some_and(|spec| !spec.pre_stop.is_empty());
    if has_hooks && !container.pre_stopped && !(task.leaving && task.lease().is_some()) {
        Call::PreStop { container: id.to_owned() }
    } else {
        stop(id, container)
    }
}

fn stop(id: &str, container: &Container) -> Call {
    if container.stop_failures >= STOP_TRIES {
        Call::Remove { container: id.to_owned() }
    } else {
        Call::Stop { container: id.to_owned() }
    }
}

fn paused(task: &Task, call: Call, now: Instant) -> Step {
    match task.pause_until {
        Some(until) if until > now => Step::Wait(until),
        _ => Step::Do(call),
    }
}

/// The call in the engine's terms.
pub(crate) fn engine_call(
    task: &Task,
    call: &Call,
    cluster: ClusterId,
    traffic: &Traffic,
    given: Given,
) -> EngineCall {
    let assignment = || task.assignment.as_ref().expect("only an assigned task makes containers");
    match call {
        Call::Pull => {
            let image = Image::of(assignment()).pullable();
            let image = image.expect("a pull is only decided on when it is possible").into_owned();
            EngineCall::Pull { image, login: given.login, from: given.from }
        }
        Call::Create => EngineCall::Create(Box::new(request(task, cluster, traffic))),
        Call::Start { container } => EngineCall::Start { container: container.clone() },
        Call::Stop { container } => {
            EngineCall::Stop { container: container.clone(), grace: grace(task, container) }
        }
        Call::Remove { container } => {
            let known = task.containers.get(container);
            let keep = known.filter(|c| c.phase != Phase::Created).map(|c| attempt(task, c.attempt));
            // The engine may still carry out a start that an earlier agent has asked for.
            let may_start =
                |c: &Container| task.is_wanted() && keep.is_none() && c.stop_failures < STOP_TRIES;
            let (force, volumes) = (!known.is_some_and(may_start), task.disposable_volumes(container));
            EngineCall::Remove { container: container.clone(), force, keep, volumes }
        }
        Call::Diagnose { container } => EngineCall::Diagnose {
            container: container.clone(),
            diagnosis: task.diagnosis().expect("a diagnosis is only decided on when one is declared").clone(),
            attempt: attempt(task, task.attempt),
            runs_on: false,
        },
        Call::Remedy { container } => EngineCall::Diagnose {
            container: container.clone(),
            diagnosis: task.remedy().expect("a remedy is only decided on when one is declared").clone(),
            attempt: attempt(task, task.attempt),
            runs_on: false,
        },
        Call::Switch { container, to_standby } => EngineCall::Diagnose {
            container: container.clone(),
            diagnosis: task.on_switch(*to_standby).expect("it is only told what is declared").clone(),
            attempt: attempt(task, task.attempt),
            runs_on: true,
        },
        Call::PostStart { container } | Call::PreStop { container } => {
            let spec = &assignment().container;
            let (hooks, within) = match call {
                Call::PostStart { .. } => (spec.post_start.clone(), spec.probes.start_deadline()),
                _ => (spec.pre_stop.clone(), spec.stop_grace()),
            };
            EngineCall::RunHooks {
                container: container.clone(),
                hooks,
                within,
                attempt: attempt(task, task.attempt),
            }
        }
        Call::Look { container } | Call::Examine { container } => {
            EngineCall::Inspect { container: container.clone() }
        }
        Call::LookByName => EngineCall::Inspect { container: container_name(assignment(), task.attempt) },
    }
}

fn attempt(task: &Task, number: u32) -> AttemptId {
    AttemptId { task: task.id, number }
}

/// What hangs has nothing to tidy up, unless it keeps data.
fn grace(task: &Task, container: &str) -> Option<Duration> {
    let (spec, container) = (task.spec()?, task.containers.get(container)?);
    let has_data = spec.writes_data() || task.has_anonymous_volumes();
    let hangs = task.is_wanted() && container.fitness().0 == Health::Unhealthy && !has_data;
    Some(if hangs { spec.stop_grace().min(HUNG_GRACE) } else { spec.stop_grace() })
}

fn request(task: &Task, cluster: ClusterId, traffic: &Traffic) -> ContainerRequest {
    let assignment = task.assignment.as_ref().expect("only an assigned task makes containers");
    debug_assert!(assignment.desired.has_container(), "only a wanted task makes containers");
    let spec = &assignment.container;
    let Assignment { service_name: service, slot, node_name, node, .. } = assignment;
    let facts = TaskFacts { service, slot: *slot, task: task.id, node_name, node: *node };
    let fill = |text: &String| facts.fill(text);
    let is_named = assignment.is_replica && !spec.security.network_host;
    let generated = || is_named.then(|| facts.generated_hostname(assignment.data.overlaps));
    ContainerRequest {
        name: container_name(assignment, task.attempt),
        image: task.prepare.image(assignment),
        hostname: spec.hostname.as_ref().map(fill).or_else(generated),
        env: spec.env.iter().map(|(key, value)| (key.clone(), fill(value))).collect(),
        labels: Labels::of(cluster, assignment, task.attempt).render(assignment),
        files: spec.has_files().then_some(task.id),
        devices: assignment.devices.clone(),
        networks: spec.networks.iter().filter_map(|name| traffic.network(name)).cloned().collect(),
        data: task.slot_data(assignment),
        required_volumes: task.required_volumes().map(str::to_owned).collect(),
        spec: spec.clone(),
    }
}
