//! Why something is as it is, in sentences: for `orchctl why`, `orchctl status`, and every refusal.
//!
//! Everything is read from the store, so that any manager explains alike, and what is said is what was decided.

use std::{cell::OnceCell, collections::BTreeSet, time::Duration};

use model::{
    access::deployer::DeployToken,
    cluster::alert::Delivery,
    id::NodeId,
    message,
    node::{Availability, MAX_VOLUMES, Node, NodeClass, NodeState},
    request::{Aspect, Waiting},
    service::{
        Mode, Promotion, RolloutState, Service, Slot,
        job::JobStatus,
        task::{DesiredState, Health, Task, TaskState},
    },
    status::{Message, ReasonCode, SubjectKind, optional},
    time::ClusterTime,
    traffic::external::address_of,
    version::is_unsupported,
    volume::Volume,
};
use store::Store;

use crate::{
    certificates, enforce, failover, home, lease, needs, order,
    reconcile::{
        global, job, lost,
        slot::{SlotTasks, is_healthy, is_on_lost_node, node_of},
    },
    rollout::{hook, message_parts},
    room::{Stuck, StuckByNode, stuck_on_all},
    scheduler::{counted, view::without_standby},
    slots, sole_writer,
    status::{
        explain_jobs::{cron, job_summary, waiting_cron},
        explain_restarts::{ends_often, failed_successor, failing_since, last_end},
        explain_traffic::{traffic, unfit_certificates, without_ingress},
    },
    upgrade,
    volumes::{backup, loads, local_data},
    words::{cause, node_name, slot_name, subject, times},
};

/// Beyond so many lines a service has one for its replicas; the others are counted in one line.
const MAX_WAITING: usize = 100;
/// Lines at most. Alerts take what has no line for well.
const MAX_SUBJECTS: usize = 2_000;
/// A token that lives less long was made for one occasion, and is meant to end.
const STANDING_TOKEN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Sentences about a service, job, cron, task or node, the most telling first; empty when nothing of that name exists.
pub fn explain(store: &Store, reference: &str) -> Vec<Message> {
    let known = store.cron_by_name(reference).map(|known| cron(store, known)).unwrap_or_default();
    if let Ok(service) = store.resolve_service(reference) {
        return [explain_service(store, service), known].concat();
    }
    if !known.is_empty() {
        return known;
    }
    if let Ok(task) = store.resolve_task(reference) {
        return explain_task(store, task);
    }
    let mut named = store.nodes_by_name(reference).peekable();
    if named.peek().is_some() {
        let shared = namesakes(store, reference).map(|waiting| waiting.why);
        return shared.into_iter().chain(named.flat_map(|node| explain_node(store, node))).collect();
    }
    store.resolve_node(reference).map(|node| explain_node(store, node)).unwrap_or_default()
}

/// Nodes that share a name, which then means none of them.
fn namesakes(store: &Store, name: &str) -> Option<Waiting> {
    let nodes: Vec<&Node> = store.nodes_by_name(name).collect();
    let newest = nodes.iter().map(|node| node.since).max().filter(|_| nodes.len() > 1)?;
    let ids: Vec<String> = nodes
        .iter()
        .map(|node| format!("{}{}", node.id, if node.state == NodeState::Down { " (down)" } else { "" }))
        .collect();
    let why = message!(NodeNameAmbiguous { count: nodes.len(), ids: ids.join(", ") });
    Some(Waiting::new(SubjectKind::Node.named(name), why, newest))
}

/// Everything that waits, and why. Linear in the number of tasks that are wanted or on their way out.
pub fn waiting(store: &Store) -> Vec<Waiting> {
    let mut list: Vec<Waiting> =
        store.services().flat_map(|service| waiting_service(store, service)).collect();
    let stuck = OnceCell::new();
    list.extend(store.nodes().filter_map(|node| waiting_node(store, node, &stuck)));
    let names: BTreeSet<&str> = store.nodes().map(|node| &*node.facts.hostname).collect();
    list.extend(names.into_iter().filter_map(|name| namesakes(store, name)));
    list.extend(store.crons().filter_map(waiting_cron));
    list.extend(super::stacks::waiting(store));
    list.extend(store.deliveries().iter().filter_map(undelivered));
    list.extend(store.deploy_tokens().iter().filter_map(|token| ends_soon(token, store.time())));
    let volumes = || store.cluster().into_iter().flat_map(|cluster| &*cluster.volumes);
    list.extend(volumes().filter_map(|volume| backup::late(store, volume)));
    list.extend(volumes().filter_map(|volume| backup::lost(store, volume)));
    list.extend(volumes().filter_map(|volume| failover::happened(store, volume)));
    let (all, mut kept, mut subjects) = (list.len(), 0, BTreeSet::new());
    let mut hides_subjects = false;
    list.retain(|waiting| {
        let is_first = subjects.insert((waiting.object.clone(), waiting.aspect == Aspect::Rollout));
        let stays = kept < if is_first { MAX_SUBJECTS } else { MAX_WAITING };
        hides_subjects |= is_first && !stays;
        kept += usize::from(stays);
        stays
    });
    let more = all - list.len();
    if more > 0 {
        let aspect = if hides_subjects { Aspect::More(more) } else { Aspect::MoreReplicas(more) };
        let why = message!(ListTruncated);
        list.push(Waiting::of(SubjectKind::Cluster.named("others"), aspect, why, store.time()));
    }
    list
}

/// A deploy token that a pipeline has used and that is in the last tenth of its life, or beyond.
fn ends_soon(token: &DeployToken, now: ClusterTime) -> Option<Waiting> {
    let life = token.expires.since(token.created);
    let since = token.created + life * 9 / 10;
    let is_relied_on = token.used.is_some() && token.job.is_none() && life >= STANDING_TOKEN;
    if !is_relied_on || now < since {
        return None;
    }
    let name = &token.spec.name;
    let why = match token.expires > now {
        true => {
            message!(DeployTokenExpiring { hours: token.expires.since(now).as_secs().div_ceil(3600), name })
        }
        false => message!(DeployTokenExpired { name }),
    };
    Some(Waiting::new(SubjectKind::Cluster.named(format!("deploy-token {name}")), why, since))
}

/// An alert that nobody hears.
fn undelivered(delivery: &Delivery) -> Option<Waiting> {
    let Delivery { alert, problem, since, .. } = delivery;
    let why = message!(AlertUndelivered { problem, alert });
    (!problem.is_empty()).then(|| Waiting::new(SubjectKind::Alert.named(alert), why, *since))
}

fn waiting_service(store: &Store, service: &Service) -> Vec<Waiting> {
    let mut list = Vec::new();
    if service.removing {
        let tasks =
            store.tasks_of_service(service.id).filter(|task| !task.observed.state.is_terminal()).count();
        let writer =
            store.tasks_of_service(service.id).find_map(|it| sole_writer::delays_removal(store, service, it));
        let cause = writer.unwrap_or_else(|| message!(TasksNotEnded { tasks }));
        let why = message!(Removing).because(cause);
        list.push(Waiting::new(subject(service), why, service.updated));
        return list;
    }
    if let Some(rollout) = &service.rollout
        && let Some(why) = rollout_sentence(store, service)
    {
        list.push(Waiting::of(subject(service), Aspect::Rollout, why, rollout.since));
    }
    let serves =
        store.replicas_of_service(service.id).any(|task| task.is_active() && is_healthy(store, task));
    let stuck = store.tasks_of_service(service.id).filter_map(|task| {
        let since = || match node_of(store, task) {
            Some(node) if node.state == NodeState::Down => node.since,
            node => {
                let hung = node.filter(|node| !node.facts.engine_ok).and_then(|node| node.unfit_since);
                failing_since(task, store.time()).or(hung).unwrap_or(task.since)
            }
        };
        let why = task_waits(store, service, task).or_else(|| fails(store, service, task, serves));
        let (why, since) = why.map(|why| (why, since())).or_else(|| ends_often(store, task))?;
        Some(Waiting::of(subject(service), Aspect::Slot(slot_name(store, task.slot)), why, since))
    });
    list.extend(stuck);
    list.extend(global_without_nodes(store, service));
    list.extend(without_ingress(store, service).filter(|_| serves));
    list.extend(certificates::waiting(store, service));
    list.extend(unfit_certificates(store, service));
    list.extend(failover::unprotected(store, service));
    list
}

/// Why a global service runs nowhere: no task waits for a node, because there is one for each node
/// only.
fn global_without_nodes(store: &Store, service: &Service) -> Option<Waiting> {
    let nodes = store.node_count();
    let wanted = |node| global::is_open(store, service, node);
    let runs = || store.tasks_of_service(service.id).any(Task::is_active) || store.nodes().any(wanted);
    if service.spec.mode != Mode::Global
        || service.job.as_ref().is_some_and(JobStatus::is_over)
        || nodes == 0
        || runs()
    {
        return None;
    }
    if switched_off(store, service).next().is_some() {
        return None;
    }
    let constraints = &service.spec.template.placement.constraints;
    let fails = constraints.iter().filter_map(|constraint| {
        let failing = store.nodes().filter(|node| !constraint.admits(node)).count();
        (failing > 0).then(|| {
            message!(NodesFiltered { nodes: failing, filter: message!(ConstraintNotMet { constraint }) })
        })
    });
    let mut fails: Vec<Message> = fails.collect();
    let closed = store.nodes().filter(|node| service.spec.template.placement.admits(node)).count();
    if closed > 0 && !fails.is_empty() {
        fails.push(message!(NodesFiltered { nodes: closed, filter: message!(NodeUnavailable) }));
    }
    let why = match fails.is_empty() {
        true => message!(NoNodeTakesTasks { nodes }),
        false => message!(NoNodeFits { nodes, filters: fails }),
    };
    // Alerts tell one outage from the next by this.
    let since =
        store.tasks_of_service(service.id).map(|task| task.since).fold(service.updated, ClusterTime::max);
    Some(Waiting::new(subject(service), why, since))
}

/// The workstations that a global service is for and that are off, which is nobody's problem.
fn switched_off<'a>(store: &'a Store, service: &'a Service) -> impl Iterator<Item = &'a Node> {
    let is_global = service.spec.mode == Mode::Global && service.job.is_none();
    store.nodes().filter(move |node| {
        is_global
            && (node.spec.class, node.state) == (NodeClass::Workstation, NodeState::Down)
            && global::wants(&service.spec.template, node, true)
    })
}

/// What follows later without anything being wrong.
fn follows_later(store: &Store, service: &Service) -> impl Iterator<Item = Message> {
    let off: Vec<&str> = switched_off(store, service).map(|node| &*node.facts.hostname).collect();
    let off = (!off.is_empty()).then(|| message!(WorkstationsOff { nodes: off.join(", ") }));
    let frozen = frozen_behind(store, service).filter(|_| service.is_rolled_out());
    let is_behind = |task: &&Task| service.is_rolled_out() && task.is_active() && !store.is_current(task);
    let behind = || store.replicas_of_service(service.id).filter(is_behind);
    let needed = behind().next().and_then(|_| needs::missing(store, service));
    let behind = behind().filter_map(|task| node_of(store, task));
    let paused = behind.filter(|node| node.spec.availability == Availability::Pause);
    let paused: BTreeSet<_> = paused.map(|node| message!(PausedNode { node: node.facts.hostname })).collect();
    let upgrade = service.is_rolled_out().then(|| awaited_upgrade(store, service)).flatten();
    let awaited = frozen.into_iter().chain(paused).chain(upgrade).chain(needed);
    off.into_iter().chain(awaited.map(|what| message!(LastReleaseWaits { awaited: what })))
}

fn waiting_node(store: &Store, node: &Node, stuck: &OnceCell<StuckByNode>) -> Option<Waiting> {
    let what = SubjectKind::Node.named(&node.facts.hostname);
    let problems = node.facts.own_problems();
    let why = match (node.state, node.spec.availability) {
        (NodeState::Down, _) if is_unsupported(&node.facts.agent) => {
            message!(AgentVersionRefused { version: node.facts.agent })
        }
        (NodeState::Down, _) => {
            // An agent that cannot store ends.
            let full = node.facts.full_disk().map(|cause| message!(NodeLastReported { cause }));
            message!(NodeDown).because(&node.message).and(full)
        }
        (NodeState::Joining, _) => message!(NodeNeverConnected),
        // Other problems follow from this one.
        (NodeState::Ready, _) if !node.facts.engine_ok => {
            let hidden = node.facts.problems.iter().find(|problem| problem.is(ReasonCode::HiddenContainers));
            hidden.cloned().unwrap_or_else(|| message!(EngineDown))
        }
        (NodeState::Ready, Availability::Drain) if problems.is_empty() => drain_sentence(store, node, stuck)?,
        (NodeState::Ready, _) if !problems.is_empty() => Message::join(problems),
        (NodeState::Ready, _) if node.facts.volumes.len() >= MAX_VOLUMES * 9 / 10 => {
            message!(TooManyVolumes { count: MAX_VOLUMES * 9 / 10, max_volumes: MAX_VOLUMES })
        }
        (NodeState::Ready, _) => return None,
    };
    let unfit_since = node.unfit_since.filter(|_| node.state == NodeState::Ready);
    Some(Waiting::new(what, why, unfit_since.map_or(node.since, |since| since.max(node.since))))
}

fn drain_sentence(store: &Store, node: &Node, stuck: &OnceCell<StuckByNode>) -> Option<Message> {
    let left = store.tasks_on_node(node.id).filter(|task| !task.observed.state.is_terminal()).count();
    let sentence = (left > 0).then(|| message!(NodeDraining { tasks: left }))?;
    let find = || stuck_on_all(store, without_standby(store), &[], store.time());
    let all = node.spec.drains_if_room.then(|| stuck.get_or_init(find));
    Some(match all.and_then(|all| all.get(&node.id)?.first()) {
        Some(Stuck { replica, why, .. }) => {
            let name = &node.facts.hostname;
            sentence.and(message!(DrainBlocked { replica, why, node: name }))
        }
        None => sentence.and(failed_successor(store, node)),
    })
}

/// Why an active task is not (or may not stay) where it should be, or which hook has failed in a task.
fn task_waits(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    // The application's timers then run twice, or not at all, and no probe tells.
    let failed_hook = || task.observed.message.has(ReasonCode::HookFailed).then(|| cause(task));
    if !task.is_active() {
        return failed_hook()
            .filter(|_| task.stands_by())
            .map(|cause| message!(StandbyHookFailed).because(cause));
    }
    let template = service.template_of(task.template);
    let home = || {
        let home = home::of(store, service, template?, task.slot);
        let waits = home.waits_since(store)?;
        let then = failover::waits(store, service).or_else(|| match &home {
            home::Home::At { node, volume } => home::joined_again(store, service, *node, volume),
            _ => None,
        });
        Some(waits.and(then))
    };
    if let Some(pending) = &task.pending {
        let taken = template.and_then(|template| counted::taken(store, template, pending));

        let waits = leased(store, service, task).or_else(|| home::how_to_give_up(store, service, task.slot));
        return waits.or_else(home).or_else(|| Some(pending.message.clone().and(taken)));
    }
    if is_on_lost_node(store, task) {
        // People switch workstations off.
        let is_off = node_of(store, task).is_some_and(|node| node.spec.class == NodeClass::Workstation);
        if is_off && service.spec.mode == Mode::Global && service.job.is_none() {
            return None;
        }
        let node = node_of(store, task).map_or_else(
            || message!(RemovedNode),
            |node| {
                let down = store.time().since(node.since).as_secs();
                message!(DownNode { node: node.facts.hostname, seconds: down })
            },
        );
        let mut others = store.tasks_of_slot(service.id, task.slot).filter(|other| other.id != task.id);
        let successor = others.find(|other| other.is_active()).and_then(|other| other.node);
        let given_up = service.job.as_ref().and_then(|_| job::given_up_at(store, task, store.time()));
        return Some(match service.spec.mode {
            _ if task.slot == Slot::HOOK => {
                message!(HookOnLostNode { node })
            }
            Mode::Global => message!(WaitsForLostNode { node }),
            Mode::Replicated(_) if let Some(at) = given_up => {
                message!(JobOnLostNode { node, seconds: at.since(store.time()).as_secs() })
            }
            Mode::Replicated(_) if let Some(next) = successor => {
                message!(ReplacementStarting { node, successor_node: node_name(store, next) })
            }
            Mode::Replicated(_) => home()
                .or_else(|| {
                    let times = (ClusterTime(0), store.time());
                    sole_writer::held(store, service, task.slot, times).map(|held| held.why)
                })
                .or_else(|| leased(store, service, task))
                .or_else(|| {
                    Some(message!(ReplacementWaits { node, awaited: needs::missing(store, service)? }))
                })
                .unwrap_or_else(|| match lost::replace_at(store, service, task, &OnceCell::new()) {
                    Some(at) if at > store.time() => {
                        message!(ReplacementDelayed { node, seconds: at.since(store.time()).as_secs() + 1 })
                    }
                    _ => message!(NoReplacementFits { node }),
                }),
        });
    }
    if let Some(node) = node_of(store, task).filter(|node| !node.facts.engine_ok) {
        let name = &node.facts.hostname;
        return Some(message!(EngineUnreachable { node: name }));
    }
    let needed = || needs::missing(store, service).map(|awaited| message!(NeedsDependency { awaited }));
    match (task.observed.state, task.observed.health) {
        (TaskState::Assigned | TaskState::Preparing | TaskState::Starting, _)
            if task.observed.message.some().is_some_and(|message| !message.is(ReasonCode::PullingImage)) =>
        {
            Some(message!(NotStarted).because(cause(task)))
        }
        (TaskState::CrashLoop, _) => Some(message!(CrashLooping).because(cause(task)).and(needed())),
        (TaskState::Running, Health::Unhealthy) => Some(message!(Unhealthy).because(cause(task))),
        (TaskState::Running, Health::Unready) => Some(message!(NotReady).because(cause(task)).and(needed())),
        (TaskState::Running, Health::Starting) if !task.observed.message.is_empty() => {
            Some(message!(NotStarted).because(cause(task)))
        }
        (TaskState::Running, _) if failover::is_filling(store, service) => Some(message!(ReadingBackup)),
        _ if task.observed.has_lost_connections() => Some(cause(task)),
        _ if let Some(fault) = slots::fault_beside_old(store, service, task) => {
            Some(message!(GivenUpBesidePrevious).because(fault))
        }
        _ => enforce::must_leave(store, service, task)
            .map(|why| match node_of(store, task).filter(|node| node.spec.drains_if_room) {
                Some(node) => why.and(message!(WaitsForTurnOrRoom { node: node.facts.hostname })),
                None => why.and(message!(WaitsForTurn)),
            })
            .or_else(|| Some(message!(ResumeHookFailed).because(failed_hook()?))),
    }
}

/// Why a replica does not serve although nothing is waited for: it was given up, or, while no other
/// one `serves`, it is between two crashes or before its first good health check.
fn fails(store: &Store, service: &Service, task: &Task, serves: bool) -> Option<Message> {
    if service.job.is_some() || task.slot == Slot::HOOK || is_on_lost_node(store, task) {
        return None;
    }
    if task.observed.state == TaskState::Failed {
        return is_given_up(store, service, task).then(|| message!(GivenUp).because(cause(task)));
    }
    let has_ended = task.observed.restarts > 0 || task.observed.state == TaskState::Restarting;
    let cause = last_end(task).map_or_else(|| cause(task), Message::clone);
    match (task.observed.state, task.observed.health) {
        _ if serves || !task.is_active() => None,
        _ if has_ended => Some(message!(Restarting).because(cause)),
        (TaskState::Running, Health::Starting) => Some(message!(FirstHealthCheckPending)),
        _ => None,
    }
}

/// Whether a replica has failed for good and keeps a slot that its service still wants.
pub fn is_given_up(store: &Store, service: &Service, task: &Task) -> bool {
    task.observed.state == TaskState::Failed && keeps_slot(store, service, task)
}

/// Whether a replica has completed or failed for good, and none is to come in its place. Not of jobs.
pub fn keeps_slot(store: &Store, service: &Service, task: &Task) -> bool {
    let is_wanted = || match task.slot {
        Slot::Node(id) => {
            store.node(id).is_some_and(|node| global::wants(&service.spec.template, node, true))
        }
        Slot::Replica(_) => true,
    };
    let keeps =
        || SlotTasks::read(store, service.id, task.slot).occupant().is_some_and(|kept| kept.id == task.id);
    service.job.is_none() && is_wanted() && keeps()
}

/// Why a replica on a lost node is not replaced yet.
fn leased(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    let times = (ClusterTime(0), store.time());
    lease::held(store, service, &service.spec.template, (task.slot, None), times).map(|held| held.why)
}

fn explain_service(store: &Store, service: &Service) -> Vec<Message> {
    let mut lines = vec![summary(store, service)];
    lines.extend(rollout_sentence(store, service).map(|why| message!(RolloutStatus).because(why)));
    lines.extend(
        home::stopped_for_move(store, service).map(|volume| message!(StoppedForVolumeMove { volume })),
    );
    lines.extend(loads::by(store, service).map(|(volume, _)| message!(LoadingDump { volume })));
    lines.extend(needs_what_is_gone(store, service));
    lines.extend(home::reads_apart(store, service));
    lines.extend(local_data::describe(store, service));
    lines.extend(misplaced(store, service));
    lines.extend(standby(store, service));
    lines.extend(follows_later(store, service));
    lines.extend(
        waiting_service(store, service).into_iter().filter(|waiting| waiting.aspect != Aspect::Rollout).map(
            |waiting| {
                let age = store.time().since(waiting.since).as_secs();
                message!(WaitingFor {
                    subject: waiting.aspect.describe(&waiting.object),
                    why: waiting.why,
                    seconds: age
                })
            },
        ),
    );
    lines.extend(restarted(store, service));
    lines.extend(lost_data(store, service));
    lines.extend(traffic(store, service));
    lines.extend(crate::autoscale::explain(store, service));
    let newest = store.tasks_of_service(service.id).filter(|task| {
        // It would be read as the end of the newest release's migration.
        let is_earlier_hook = task.slot == Slot::HOOK
            && task.template != service.template
            && task.observed.state == TaskState::Completed;
        task.observed.state.is_terminal() && task.observed.state != TaskState::Stopped && !is_earlier_hook
    });
    if let Some(last) = newest.max_by_key(|task| (task.since, task.id)) {
        let slot = slot_name(store, last.slot);
        let minutes = store.time().since(last.since).as_secs() / 60;
        let (minutes, state) = (if minutes > 1 { minutes } else { 0 }, last.observed.state);
        lines.push(message!(LastExit { minutes, slot, state }).because(cause(last)));
    }
    lines
}

/// The services that one needs and that do not exist, unless replicas that wait say so themselves.
fn needs_what_is_gone(store: &Store, service: &Service) -> Vec<Message> {
    if store.replicas_of_service(service.id).any(|task| task.pending.is_some()) {
        return Vec::new();
    }
    let is_gone = |name: &&String| address_of(name).is_none() && store.service_by_name(name).is_none();
    let line = |name| message!(DependencyGone { service: name });
    service.spec.needs.iter().filter(is_gone).map(line).collect()
}

/// The replicas that stay with their volumes on a node that the constraints exclude.
fn misplaced(store: &Store, service: &Service) -> Vec<Message> {
    let line = |task: &Task| {
        let node = node_of(store, task).filter(|_| task.is_active() && home::keeps(service, task))?;
        let broken = enforce::constraints(store, service, task)?.find(|it| !it.admits(node))?;
        Some(message!(ReplicaMisplaced {
            slot: slot_name(store, task.slot),
            node: node.facts.hostname,
            constraint: broken
        }))
    };
    store.replicas_of_service(service.id).filter_map(line).collect()
}

/// Data that a lost node took with it.
fn lost_data(store: &Store, service: &Service) -> Vec<Message> {
    let volumes = store.cluster().into_iter().flat_map(|cluster| &*cluster.volumes);
    let own =
        |volume: &&Volume| service.spec.template.container.volumes().any(|name| name == volume.spec.name);
    let told = |volume| failover::happened(store, volume).into_iter().chain(backup::lost(store, volume));
    let lost = volumes.filter(own).flat_map(told);
    lost.map(|Waiting { object, why, .. }| message!(VolumeStatus { volume: object.name }).because(why))
        .collect()
}

/// Replicas that run again, or are about to: why their containers ended before.
fn restarted(store: &Store, service: &Service) -> Vec<Message> {
    let line = |task: &Task| {
        let slot = slot_name(store, task.slot);
        match task.observed.state {
            TaskState::Restarting => Some(message!(ContainerEnded { slot }).because(cause(task))),
            TaskState::Preparing | TaskState::Starting | TaskState::Running if task.observed.restarts > 0 => {
                let times = times(task.observed.restarts);
                Some(message!(ReplicaRestarted { slot, times, cause: last_end(task)? }))
            }
            _ => None,
        }
    };
    store.replicas_of_service(service.id).filter(|task| task.is_active()).filter_map(line).collect()
}

/// What a rollback would find.
fn standby(store: &Store, service: &Service) -> Option<Message> {
    let tasks = store.replicas_of_service(service.id).filter(|task| task.stands_by()).count();
    let rollout =
        service.rollout.as_ref().filter(|rollout| tasks > 0 && rollout.state != RolloutState::RollingBack)?;
    let left = (rollout.since + service.spec.update.standby_time()).since(store.time()).as_secs();
    let seconds = optional((!rollout.state.is_under_way()).then_some(left));
    let active = store.replicas_of_service(service.id).filter(|task| task.is_active()).count();
    Some(match tasks < active {
        true => message!(StandbyPartial { tasks, seconds }),
        false => message!(StandbyComplete { tasks, seconds }),
    })
}

fn summary(store: &Store, service: &Service) -> Message {
    if let Some(job) = job_summary(store, service) {
        return job;
    }
    let tasks = || store.replicas_of_service(service.id).filter(|task| task.is_active());
    let is_known = |task: &&Task| node_of(store, task).is_some_and(Node::has_current_reports);
    let healthy = tasks().filter(is_known).filter(|task| is_healthy(store, task)).count();
    let (name, placed) = (&service.spec.name, tasks().count());
    match service.spec.mode {
        Mode::Replicated(replicas) => message!(ServiceSummary { name, replicas, placed, healthy }),
        Mode::Global => message!(GlobalServiceSummary { name, placed, healthy }),
    }
}

fn rollout_sentence(store: &Store, service: &Service) -> Option<Message> {
    let rollout = service.rollout.as_ref()?;
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let behind = behind.count();
    if let Some(needed) = order::awaited(store, service) {
        let name = &needed.spec.name;
        return Some(message!(RolloutWaitsForDependency { service: name }));
    }
    match rollout.state {
        RolloutState::Updating if rollout.hook.is_some() => {
            let tasks = store.tasks_of_slot(service.id, Slot::HOOK);
            let task = tasks.filter(|task| task.template == rollout.target).max_by_key(|task| task.created);
            let state = match task {
                Some(task) => message!(HookState { state: task.observed.state }).because(cause(task)),
                None => hook_waits(store, service),
            };
            Some(message!(RolloutAtHook { state, behind, release: rollout.target.0 }))
        }
        RolloutState::Updating => {
            let moving = message!(RolloutUpdating { release: rollout.target.0, behind });
            Some(moving.and(holds_rollout(store, service)))
        }
        RolloutState::RollingBack => {
            let returning = message!(RolloutRollingBack { cause: message_parts(rollout).0, behind });
            Some(returning.and(holds_rollout(store, service)))
        }
        RolloutState::Paused => Some(message!(RolloutPaused { cause: rollout.message, behind })),
        RolloutState::AwaitingPromotion => {
            let soak = rollout.holding().filter(|policy| policy.promotion == Promotion::Automatic);
            let has_it = |task: &Task| task.is_active() && store.is_current(task);
            let canaries = match store.replicas_of_service(service.id).any(has_it) {
                true => message!(CanariesGood),
                false => message!(CanariesGone),
            };
            Some(match soak {
                Some(policy) => {
                    let left = (rollout.since + policy.soak).since(store.time()).as_secs();
                    message!(CanariesSoaking { canaries, behind, seconds: left })
                }
                None => message!(AwaitingPromotion { canaries, behind }),
            })
        }
        RolloutState::Done | RolloutState::RolledBack => {
            let fetches = message_parts(rollout).1.filter(|_| behind > 0)?;
            Some(message!(ReplicasAwaitImage { behind, fetches }))
        }
    }
}

/// Why the pre-deploy hook of a rollout has no task yet.
fn hook_waits(store: &Store, service: &Service) -> Message {
    let awaited = frozen_behind(store, service)
        .or_else(|| frozen_sentence(store, hook::node(store, service)?))
        .or_else(|| upgrade::awaited_by_hook(store, service).map(outdated_node))
        .or_else(|| Some(message!(VolumeRestore { volume: loads::replaced_under(store, service)? })));
    match awaited {
        Some(awaited) => message!(WaitsFor { awaited }),
        None if store.tasks_of_slot(service.id, Slot::HOOK).any(Task::is_active) => {
            message!(WaitsForEarlierMigration)
        }
        None => message!(HookNotBegun),
    }
}

/// What the next step of a rollout waits for.
fn holds_rollout(store: &Store, service: &Service) -> Message {
    if let Some(fetches) = service.rollout.as_ref().and_then(|rollout| message_parts(rollout).1) {
        return message!(FetchesBeforeStop { fetches });
    }
    if let Some((volume, _)) = loads::awaited(store, service) {
        return message!(WaitsFor { awaited: message!(VolumeRestore { volume }) });
    }
    if let Some((other, _)) = hook::migrating(store, service, store.time())
        && store.replicas_of_service(service.id).any(|task| task.is_active() && !store.is_current(task))
    {
        return message!(WaitsForMigration { service: other.spec.name });
    }
    let next = service.rollout.as_ref().map_or(store.time(), |rollout| rollout.next_batch_at);
    if next > store.time() {
        let wait = next.since(store.time()).as_secs();
        return message!(BatchDelay { seconds: wait });
    }
    if let Some(awaited) = frozen_behind(store, service).or_else(|| needs::missing(store, service)) {
        return message!(WaitsFor { awaited });
    }
    let is_stuck = |task: &&Task| {
        task.observed.state == TaskState::Stopping
            && task.observed.message.is(ReasonCode::ContainerDoesNotStop)
    };
    if let Some(task) =
        store.tasks_of_service(service.id).filter(is_stuck).find(|task| !is_on_lost_node(store, task))
    {
        return message!(WaitsForStop { slot: slot_name(store, task.slot) }).because(cause(task));
    }
    let mut stopping =
        service.slots().filter_map(|it| SlotTasks::read(store, service.id, Slot::Replica(it)).stopping);
    if let Some(node) = stopping.find_map(|task| node_of(store, task).filter(|node| !node.facts.engine_ok)) {
        let name = &node.facts.hostname;
        return message!(WaitsForStopOnEngine { node: name });
    }
    if let Some(node) = hook::lingering(store, service).and_then(|task| task.node) {
        return message!(WaitsForEarlierHook { node: node_name(store, node) });
    }
    let is_passed_over = |task: &Task| {
        let node = if let Slot::Node(id) = task.slot { store.node(id) } else { None };
        is_on_lost_node(store, task)
            || node.is_some_and(|node| task.node.is_none() && store.has_outdated_agent(node))
    };
    let unfit = store
        .tasks_of_service(service.id)
        .find(|task| task.is_active() && !is_healthy(store, task) && !is_passed_over(task));
    unfit.map_or_else(
        || {
            let upgrade = awaited_upgrade(store, service).map(|awaited| message!(WaitsFor { awaited }));
            upgrade.or_else(|| held_by_pause(store, service)).unwrap_or_default()
        },
        |task| {
            let slot = slot_name(store, task.slot);
            message!(WaitsForHealthy { slot, state: task.observed.state }).because(cause(task))
        },
    )
}

/// The upgrade of an agent that a replica of an earlier release waits for.
fn awaited_upgrade(store: &Store, service: &Service) -> Option<Message> {
    let is_behind = |task: &&Task| task.is_active() && !store.is_current(task);
    let mut behind = store.replicas_of_service(service.id).filter(is_behind).peekable();
    behind.peek().filter(|_| store.nodes().any(|node| store.has_outdated_agent(node)))?;
    behind.find_map(|task| upgrade::awaited_node(store, service, task.slot)).map(outdated_node)
}

fn outdated_node(node: &Node) -> Message {
    message!(OutdatedNode { node: node.facts.hostname })
}

/// The paused node that has all replicas which are still to be replaced, or the first of several.
fn held_by_pause(store: &Store, service: &Service) -> Option<Message> {
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let paused = |task| node_of(store, task).filter(|node| node.spec.availability == Availability::Pause);
    let host = &behind.map(paused).collect::<Option<Vec<_>>>()?.first()?.facts.hostname;
    Some(message!(NodePausedNoSuccessor { node: host }))
}

/// The freeze that keeps a replica from the newest release.
pub fn frozen_behind(store: &Store, service: &Service) -> Option<Message> {
    frozen_sentence(store, order::frozen_node(store, service)?)
}

/// Whose freeze a node is in, and for how long; `None` when it is in none.
pub fn frozen_sentence(store: &Store, node: NodeId) -> Option<Message> {
    Some(message!(FrozenNode { node: node_name(store, node), cause: frozen(store, node)? }))
}

fn frozen(store: &Store, node: NodeId) -> Option<Message> {
    let (freeze, until) = store.freeze_of(node, store.time())?;
    let minutes = until.since(store.time()).as_secs().div_ceil(60);
    let span = match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes} min"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    };
    Some(message!(Frozen { span, freeze: freeze.spec.name, comment: freeze.spec.reason }))
}

fn explain_task(store: &Store, task: &Task) -> Vec<Message> {
    let service =
        store.service(task.service).map_or_else(|| task.service.to_string(), |s| s.spec.name.clone());
    let node = task.node.map_or_else(|| "no node".into(), |node| node_name(store, node));
    let (slot, seconds) = (slot_name(store, task.slot), store.time().since(task.since).as_secs());
    let summary =
        message!(TaskSummary { task: task.id, slot, service, node, state: task.observed.state, seconds });
    let mut lines = vec![summary.because(cause(task))];
    if let Some(service) = store.service(task.service) {
        lines.extend(task_waits(store, service, task));
    }
    if let Some(pending) = &task.pending {
        lines.extend(pending.filters.iter().map(|count| {
            message!(NodesFilteredOfAll { nodes: count.nodes, all: pending.nodes, filter: count.filter })
        }));
    }
    if task.stands_by() {
        lines.push(message!(StandingBy));
    }
    if task.desired == DesiredState::Stopped && !task.observed.state.is_terminal() {
        lines.push(message!(StopUnconfirmed));
    }
    if task.observed.restarts > 0 {
        lines.push(message!(TaskRestarted { times: times(task.observed.restarts), cause: last_end(task) }));
    }
    lines
}

fn explain_node(store: &Store, node: &Node) -> Vec<Message> {
    let age = store.time().since(node.since).as_secs();
    let (cpu, memory) = store.reserved_on(node.id);
    let availability = match node.spec.availability {
        Availability::Active if store.has_outdated_agent(node) => message!(NodeIsOutdated),
        Availability::Active if node.state == NodeState::Down => message!(NodeActiveWhenBack),
        Availability::Active => message!(NodeIsActive),
        Availability::Pause => message!(NodeIsPaused),
        Availability::Drain => message!(NodeIsDrained),
    };
    let state = match node.state {
        NodeState::Joining => message!(NodeIsJoining),
        NodeState::Ready => message!(NodeIsReady),
        NodeState::Down => message!(NodeIsDown),
    };
    let mut lines =
        vec![message!(NodeSummary { node: node.facts.hostname, state, seconds: age, availability })];
    lines.extend(waiting_node(store, node, &OnceCell::new()).map(|waiting| waiting.why));
    lines.extend(frozen(store, node.id).map(|cause| message!(NodeIsFrozen { cause })));
    lines.push(message!(NodeReservations {
        cpu,
        cpu_millis: node.facts.cpu_millis,
        memory,
        memory_bytes: node.facts.memory
    }));
    lines
}
