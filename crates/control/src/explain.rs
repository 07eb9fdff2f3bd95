//! Why something is as it is, in sentences: for `orchctl why`, `orchctl status`, and every refusal.
//!
//! Everything is read from the store, so that any manager explains alike, and what is said is what was decided.

use std::{cell::OnceCell, collections::BTreeSet, time::Duration};

use model::{
    alert::Delivery,
    deployer::DeployToken,
    external::address_of,
    id::NodeId,
    job::JobStatus,
    node::{Availability, HIDDEN_CONTAINERS, MAX_VOLUMES, Node, NodeClass, NodeState},
    request::Waiting,
    service::{Mode, Promotion, RolloutState, Service, Slot},
    task::{DOES_NOT_END, DesiredState, HOOK_FAILED, Health, PULLING, Task, TaskState},
    time::ClusterTime,
    version::is_unsupported,
    volume::Volume,
};
use store::Store;

use crate::{
    certificates, counted, enforce,
    explain_jobs::{cron, job_summary, waiting_cron},
    explain_restarts::{ends_often, failed_successor, failing_since, last_end},
    explain_traffic::{traffic, unfit_certificates, without_ingress},
    failover, home, lease, loads, local_data, needs, order,
    reconcile::{
        global, job,
        slot::{SlotTasks, is_healthy, is_on_lost_node, node_of},
    },
    room::{Stuck, StuckByNode, stuck_on_all},
    scheduler::view::without_standby,
    slots, sole_writer,
    update::{hook, message_parts},
    upgrade, volume_backup,
    words::{node_name, slot_name, times, with_cause},
};

/// Beyond so many lines a service has one for its replicas; the others are counted in one line.
const MAX_WAITING: usize = 100;
/// Lines at most. Alerts take what has no line for well.
const MAX_SUBJECTS: usize = 2_000;
/// A token that lives less long was made for one occasion, and is meant to end.
const STANDING_TOKEN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Sentences about a service, job, cron, task or node, the most telling first; empty when nothing of that name exists.
pub fn explain(store: &Store, reference: &str) -> Vec<String> {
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
    let why = format!(
        "{} nodes have this name, and commands take their ids instead: {}. Give one another hostname in its agent.toml, or \
         forget one that is gone: orchctl node rm ID",
        nodes.len(),
        ids.join(", ")
    );
    Some(Waiting::new(format!("node {name}"), why, newest))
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
    list.extend(store.deliveries().iter().filter_map(undelivered));
    list.extend(store.deploy_tokens().iter().filter_map(|token| ends_soon(token, store.time())));
    let volumes = || store.cluster().into_iter().flat_map(|cluster| &**cluster.volumes);
    list.extend(volumes().filter_map(|volume| volume_backup::late(store, volume)));
    list.extend(volumes().filter_map(|volume| volume_backup::lost(store, volume)));
    list.extend(volumes().filter_map(|volume| failover::happened(store, volume)));
    let (all, mut kept, mut subjects) = (list.len(), 0, BTreeSet::new());
    let mut hides_subjects = false;
    list.retain(|waiting| {
        let subject = waiting.what.split(" slot ").next().unwrap_or_default();
        let is_first = subjects.insert(subject.to_owned());
        let stays = kept < if is_first { MAX_SUBJECTS } else { MAX_WAITING };
        hides_subjects |= is_first && !stays;
        kept += usize::from(stays);
        stays
    });
    let more = all - list.len();
    if more > 0 {
        let what = format!("{more} {}", if hides_subjects { "more" } else { "more replicas" });
        list.push(Waiting::new(what, "see `orchctl ps`".into(), store.time()));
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
    let ends = match token.expires > now {
        true => format!("it ends within {} h", token.expires.since(now).as_secs().div_ceil(3600)),
        false => "it has ended".to_owned(),
    };
    let name = &token.spec.name;
    let why = format!("{ends}: give its pipeline a new one, then: orchctl deploy-token rm {name}");
    Some(Waiting::new(format!("deploy-token {name}"), why, since))
}

/// An alert that nobody hears.
fn undelivered(delivery: &Delivery) -> Option<Waiting> {
    let Delivery { alert, problem, since, .. } = delivery;
    let why = format!("cannot be delivered: {problem}; try it: orchctl alert test {alert}");
    (!problem.is_empty()).then(|| Waiting::new(format!("alert {alert}"), why, *since))
}

fn waiting_service(store: &Store, service: &Service) -> Vec<Waiting> {
    let name = &service.spec.name;
    let kind = if service.job.is_some() { "job" } else { "service" };
    let mut list = Vec::new();
    if service.removing {
        let tasks =
            store.tasks_of_service(service.id).filter(|task| !task.observed.state.is_terminal()).count();
        let writer =
            store.tasks_of_service(service.id).find_map(|it| sole_writer::delays_removal(store, service, it));
        let cause = writer.unwrap_or_else(|| format!("{tasks} tasks have not ended yet"));
        let why = format!("{}: {cause}", Waiting::IS_REMOVED);
        list.push(Waiting::new(format!("{kind} {name}"), why, service.updated));
        return list;
    }
    if let Some(rollout) = &service.rollout
        && let Some(why) = rollout_sentence(store, service)
    {
        list.push(Waiting::new(format!("{}{name}", Waiting::ROLLOUT_OF), why, rollout.since));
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
        Some(Waiting::new(format!("{kind} {name} slot {}", slot_name(store, task.slot)), why, since))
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
        (failing > 0).then(|| format!("{failing} fail constraint {constraint}"))
    });
    let mut fails: Vec<String> = fails.collect();
    let closed = store.nodes().filter(|node| service.spec.template.placement.admits(node)).count();
    if closed > 0 && !fails.is_empty() {
        fails.push(format!("{closed} down, paused or drained"));
    }
    let why = match fails.is_empty() {
        true => format!("none of {nodes} nodes takes tasks"),
        false => format!("none of {nodes} nodes fits: {}", fails.join(", ")),
    };
    // Alerts tell one outage from the next by this.
    let since =
        store.tasks_of_service(service.id).map(|task| task.since).fold(service.updated, ClusterTime::max);
    let kind = if service.job.is_some() { "job" } else { "service" };
    Some(Waiting::new(format!("{kind} {}", service.spec.name), why, since))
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
fn follows_later(store: &Store, service: &Service) -> impl Iterator<Item = String> {
    let off: Vec<&str> = switched_off(store, service).map(|node| &*node.facts.hostname).collect();
    let off = (!off.is_empty()).then(|| format!("workstations that are off: {}", off.join(", ")));
    let frozen = frozen_behind(store, service).filter(|_| service.is_rolled_out());
    let is_behind = |task: &&Task| service.is_rolled_out() && task.is_active() && !store.is_current(task);
    let behind = || store.replicas_of_service(service.id).filter(is_behind);
    let needed = behind().next().and_then(|_| needs::missing(store, service));
    let behind = behind().filter_map(|task| node_of(store, task));
    let paused = behind.filter(|node| node.spec.availability == Availability::Pause);
    let paused: BTreeSet<_> =
        paused.map(|node| format!("node {}, which is paused", node.facts.hostname)).collect();
    let upgrade = service.is_rolled_out().then(|| awaited_upgrade(store, service)).flatten();
    let awaited = frozen.into_iter().chain(paused).chain(upgrade).chain(needed);
    off.into_iter().chain(awaited.map(|what| format!("the last release waits for {what}")))
}

fn waiting_node(store: &Store, node: &Node, stuck: &OnceCell<StuckByNode>) -> Option<Waiting> {
    let what = format!("node {}", node.facts.hostname);
    let problems = node.facts.own_problems();
    let why = match (node.state, node.spec.availability) {
        (NodeState::Down, _) if is_unsupported(&node.facts.agent) => format!(
            "down: its agent has version {}, which the managers refuse; upgrade it: orchctl upgrade",
            node.facts.agent
        ),
        (NodeState::Down, _) => match node.facts.full_disk() {
            // An agent that cannot store ends.
            Some(full) => format!("down: {}; it last said that {full}", node.message),
            None => format!("down: {}", node.message),
        },
        (NodeState::Joining, _) => "joined, but its agent has not connected yet".into(),
        // Other problems follow from this one.
        (NodeState::Ready, _) if !node.facts.engine_ok => {
            let hidden = node.facts.problems.iter().find(|problem| problem.starts_with(HIDDEN_CONTAINERS));
            hidden.map_or("its container engine does not answer", |problem| problem).into()
        }
        (NodeState::Ready, Availability::Drain) if problems.is_empty() => drain_sentence(store, node, stuck)?,
        (NodeState::Ready, _) if !problems.is_empty() => problems.join("; "),
        (NodeState::Ready, _) if node.facts.volumes.len() >= MAX_VOLUMES * 9 / 10 => format!(
            "it has {} named volumes or more; of over {MAX_VOLUMES} any may be missed, and its service start elsewhere \
             on an empty one: remove some (orchctl volume ls)",
            MAX_VOLUMES * 9 / 10
        ),
        (NodeState::Ready, _) => return None,
    };
    let unfit_since = node.unfit_since.filter(|_| node.state == NodeState::Ready);
    Some(Waiting::new(what, why, unfit_since.map_or(node.since, |since| since.max(node.since))))
}

fn drain_sentence(store: &Store, node: &Node, stuck: &OnceCell<StuckByNode>) -> Option<String> {
    let left = store.tasks_on_node(node.id).filter(|task| !task.observed.state.is_terminal()).count();
    let sentence = (left > 0).then(|| format!("is being drained: {left} tasks are still on it"))?;
    let find = || stuck_on_all(store, without_standby(store), &[], store.time());
    let all = node.spec.drains_if_room.then(|| stuck.get_or_init(find));
    Some(match all.and_then(|all| all.get(&node.id)?.first()) {
        Some(Stuck { replica, why, .. }) => {
            let name = &node.facts.hostname;
            format!(
                "{sentence}; {replica} has no other place ({why}); orchctl node drain --force {name} stops it"
            )
        }
        None => sentence + &failed_successor(store, node).unwrap_or_default(),
    })
}

/// Why an active task is not (or may not stay) where it should be, or which hook has failed in a task.
fn task_waits(store: &Store, service: &Service, task: &Task) -> Option<String> {
    // The application's timers then run twice, or not at all, and no probe tells.
    let failed_hook = || task.observed.message.contains(HOOK_FAILED).then(|| with_cause(task));
    if !task.is_active() {
        return failed_hook().filter(|_| task.stands_by()).map(|cause| format!("stands by{cause}"));
    }
    let template = service.template_of(task.template);
    let home = || {
        let home = home::of(store, service, template?, task.slot);
        let waits = home.waits_since(store)?;
        let then = failover::waits(store, service).or_else(|| match &home {
            home::Home::At { node, volume } => home::joined_again(store, service, *node, volume),
            _ => None,
        });
        Some(waits + &then.map_or_else(String::new, |then| format!("; {then}")))
    };
    if let Some(pending) = &task.pending {
        let taken = template.and_then(|template| counted::taken(store, template, pending));
        let more = taken.map_or_else(String::new, |taken| format!("; {taken}"));
        let waits = leased(store, service, task).or_else(|| home::how_to_give_up(store, service, task.slot));
        return waits.or_else(home).or_else(|| Some(pending.message.clone() + &more));
    }
    if is_on_lost_node(store, task) {
        // People switch workstations off.
        let is_off = node_of(store, task).is_some_and(|node| node.spec.class == NodeClass::Workstation);
        if is_off && service.spec.mode == Mode::Global && service.job.is_none() {
            return None;
        }
        let node = node_of(store, task).map_or_else(
            || "a removed node".into(),
            |node| {
                let down = store.time().since(node.since).as_secs();
                format!("node {}, down {down} s", node.facts.hostname)
            },
        );
        let mut others = store.tasks_of_slot(service.id, task.slot).filter(|other| other.id != task.id);
        let successor = others.find(|other| other.is_active()).and_then(|other| other.node);
        let given_up = service.job.as_ref().and_then(|_| job::given_up_at(store, task, store.time()));
        return Some(match service.spec.mode {
            _ if task.slot == Slot::HOOK => {
                format!("is on {node}; nobody knows how far it came, so it does not begin elsewhere")
            }
            Mode::Global => format!("waits for {node}"),
            Mode::Replicated(_) if let Some(at) = given_up => {
                format!("is on {node}; it is given up in {} s", at.since(store.time()).as_secs())
            }
            Mode::Replicated(_) if let Some(next) = successor => {
                format!("is on {node}; its replacement starts on node {}", node_name(store, next))
            }
            Mode::Replicated(_) => home()
                .or_else(|| {
                    let times = (ClusterTime(0), store.time());
                    sole_writer::held(store, service, task.slot, times).map(|held| held.why)
                })
                .or_else(|| leased(store, service, task))
                .or_else(|| {
                    Some(format!(
                        "is on {node}; its replacement waits for {}",
                        needs::missing(store, service)?
                    ))
                })
                .unwrap_or_else(|| format!("waits for {node}; no other node fits")),
        });
    }
    if let Some(node) = node_of(store, task).filter(|node| !node.facts.engine_ok) {
        let name = &node.facts.hostname;
        return Some(format!("is in an unknown state: the container engine of node {name} does not answer"));
    }
    let needed =
        || needs::missing(store, service).map_or_else(String::new, |why| format!("; it needs {why}"));
    match (task.observed.state, task.observed.health) {
        (TaskState::Assigned | TaskState::Preparing | TaskState::Starting, _)
            if !matches!(&*task.observed.message, "" | PULLING) =>
        {
            Some(format!("has not started yet{}", with_cause(task)))
        }
        (TaskState::CrashLoop, _) => Some(format!("ends again and again{}{}", with_cause(task), needed())),
        (TaskState::Running, Health::Unhealthy) => Some(format!("is unhealthy{}", with_cause(task))),
        (TaskState::Running, Health::Unready) => {
            Some(format!("is not ready{}{}", with_cause(task), needed()))
        }
        (TaskState::Running, Health::Starting) if !task.observed.message.is_empty() => {
            Some(format!("has not started yet{}", with_cause(task)))
        }
        (TaskState::Running, _) if failover::is_filling(store, service) => {
            Some("reads its backup, and gets no requests until then".into())
        }
        _ if let Some(fault) = slots::fault_beside_old(store, service, task) => {
            Some(format!("was given up, and runs beside the replica before it: {fault}"))
        }
        _ => enforce::must_leave(store, service, task)
            .map(|why| match node_of(store, task).filter(|node| node.spec.drains_if_room) {
                Some(node) => format!(
                    "{why}; waits for its turn to move, or for room: orchctl why {}",
                    node.facts.hostname
                ),
                None => format!("{why}; waits for its turn to move"),
            })
            .or_else(|| Some(format!("runs{}", failed_hook()?))),
    }
}

/// Why a replica does not serve although nothing is waited for: it was given up, or, while no other
/// one `serves`, it is between two crashes or before its first good health check.
fn fails(store: &Store, service: &Service, task: &Task, serves: bool) -> Option<String> {
    if service.job.is_some() || task.slot == Slot::HOOK || is_on_lost_node(store, task) {
        return None;
    }
    if task.observed.state == TaskState::Failed {
        return is_given_up(store, service, task)
            .then(|| format!("{}{}", Waiting::GIVEN_UP, with_cause(task)));
    }
    let has_ended = task.observed.restarts > 0 || task.observed.state == TaskState::Restarting;
    let cause = last_end(task).map_or_else(|| with_cause(task), |end| format!(": {end}"));
    match (task.observed.state, task.observed.health) {
        _ if serves || !task.is_active() => None,
        _ if has_ended => Some(format!("is being restarted{cause}")),
        (TaskState::Running, Health::Starting) => {
            Some("has not started yet: its health check has not passed".into())
        }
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
fn leased(store: &Store, service: &Service, task: &Task) -> Option<String> {
    let times = (ClusterTime(0), store.time());
    lease::held(store, service, &service.spec.template, (task.slot, None), times).map(|held| held.why)
}

fn explain_service(store: &Store, service: &Service) -> Vec<String> {
    let mut lines = vec![summary(store, service)];
    lines.extend(rollout_sentence(store, service).map(|why| format!("rollout: {why}")));
    lines.extend(
        home::stopped_for_move(store, service)
            .map(|volume| format!("it is stopped until volume {volume} has moved")),
    );
    lines.extend(loads::by(store, service).map(|(volume, _)| {
        format!("it reads a dump into volume {volume}: its probes stop no replica, and releases wait")
    }));
    lines.extend(needs_what_is_gone(store, service));
    lines.extend(home::reads_apart(store, service));
    lines.extend(local_data::describe(store, service));
    lines.extend(misplaced(store, service));
    lines.extend(standby(store, service));
    lines.extend(follows_later(store, service));
    lines.extend(
        waiting_service(store, service).into_iter().filter(|w| !w.what.starts_with(Waiting::ROLLOUT_OF)).map(
            |waiting| {
                let age = store.time().since(waiting.since).as_secs();
                format!("{}: {} (for {age} s)", waiting.what, waiting.why)
            },
        ),
    );
    lines.extend(restarted(store, service));
    lines.extend(lost_data(store, service));
    lines.extend(traffic(store, service));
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
        let age = if minutes > 1 { format!(", {minutes} min ago") } else { String::new() };
        lines.push(format!("last end{age}: slot {slot} {}{}", last.observed.state, with_cause(last)));
    }
    lines
}

/// The services that one needs and that do not exist, unless replicas that wait say so themselves.
fn needs_what_is_gone(store: &Store, service: &Service) -> Vec<String> {
    if store.replicas_of_service(service.id).any(|task| task.pending.is_some()) {
        return Vec::new();
    }
    let is_gone = |name: &&String| address_of(name).is_none() && store.service_by_name(name).is_none();
    let line = |name| format!("it needs service {name}, which does not exist: no new replica can start");
    service.spec.needs.iter().filter(is_gone).map(line).collect()
}

/// The replicas that stay with their volumes on a node that the constraints exclude.
fn misplaced(store: &Store, service: &Service) -> Vec<String> {
    let line = |task: &Task| {
        let node = node_of(store, task).filter(|_| task.is_active() && home::keeps(service, task))?;
        let broken = enforce::constraints(store, service, task)?.find(|it| !it.admits(node))?;
        Some(format!(
            "slot {} stays with its volume on node {}, which no longer meets {broken}: no successor could start",
            slot_name(store, task.slot),
            node.facts.hostname
        ))
    };
    store.replicas_of_service(service.id).filter_map(line).collect()
}

/// Data that a lost node took with it.
fn lost_data(store: &Store, service: &Service) -> Vec<String> {
    let volumes = store.cluster().into_iter().flat_map(|cluster| &**cluster.volumes);
    let own =
        |volume: &&Volume| service.spec.template.container.volumes().any(|name| name == volume.spec.name);
    let told =
        |volume| failover::happened(store, volume).into_iter().chain(volume_backup::lost(store, volume));
    let lost = volumes.filter(own).flat_map(told);
    lost.map(|Waiting { what, why, .. }| format!("{what}: {why}")).collect()
}

/// Replicas that run again, or are about to: why their containers ended before.
fn restarted(store: &Store, service: &Service) -> Vec<String> {
    let line = |task: &Task| {
        let slot = slot_name(store, task.slot);
        match task.observed.state {
            TaskState::Restarting => {
                Some(format!("slot {slot}: its container has ended{}", with_cause(task)))
            }
            TaskState::Preparing | TaskState::Starting | TaskState::Running if task.observed.restarts > 0 => {
                let times = times(task.observed.restarts);
                Some(format!(
                    "slot {slot}: its container was restarted {times}; last end: {}",
                    last_end(task)?
                ))
            }
            _ => None,
        }
    };
    store.replicas_of_service(service.id).filter(|task| task.is_active()).filter_map(line).collect()
}

/// What a rollback would find.
fn standby(store: &Store, service: &Service) -> Option<String> {
    let tasks = store.replicas_of_service(service.id).filter(|task| task.stands_by()).count();
    let rollout =
        service.rollout.as_ref().filter(|rollout| tasks > 0 && rollout.state != RolloutState::RollingBack)?;
    let left = (rollout.since + service.spec.update.standby_time()).since(store.time()).as_secs();
    let until = if rollout.state.is_under_way() { String::new() } else { format!(" for {left} s more") };
    let active = store.replicas_of_service(service.id).filter(|task| task.is_active()).count();
    let whose = if tasks < active { " for these" } else { "" };
    Some(format!(
        "rollback: {tasks} replicas of the release before stand by{until}; `orchctl service rollback` takes no start{whose}"
    ))
}

fn summary(store: &Store, service: &Service) -> String {
    if let Some(job) = job_summary(store, service) {
        return job;
    }
    let tasks = || store.replicas_of_service(service.id).filter(|task| task.is_active());
    let is_known = |task: &&Task| node_of(store, task).is_some_and(Node::has_current_reports);
    let healthy = tasks().filter(is_known).filter(|task| is_healthy(store, task)).count();
    let wanted = match service.spec.mode {
        Mode::Replicated(replicas) => format!("{replicas} replicas"),
        Mode::Global => "one task on every node that its constraints admit".to_owned(),
    };
    format!(
        "service {}: wants {wanted}; {} placed or waiting, {healthy} healthy",
        service.spec.name,
        tasks().count()
    )
}

fn rollout_sentence(store: &Store, service: &Service) -> Option<String> {
    let rollout = service.rollout.as_ref()?;
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let behind = behind.count();
    if let Some(needed) = order::awaited(store, service) {
        let name = &needed.spec.name;
        return Some(format!(
            "begins when service {name}, which it needs, has its new release: orchctl why {name}"
        ));
    }
    match rollout.state {
        RolloutState::Updating if rollout.hook.is_some() => {
            let tasks = store.tasks_of_slot(service.id, Slot::HOOK);
            let task = tasks.filter(|task| task.template == rollout.target).max_by_key(|task| task.created);
            let state = task.map_or_else(
                || match frozen_behind(store, service)
                    .or_else(|| frozen_sentence(store, hook::node(store, service)?))
                    .or_else(|| upgrade::awaited_by_hook(store, service).map(outdated_node))
                    .or_else(|| {
                        Some(format!("the restore of volume {}", loads::replaced_under(store, service)?))
                    }) {
                    Some(why) => format!("waits for {why}"),
                    None if store.tasks_of_slot(service.id, Slot::HOOK).any(Task::is_active) => {
                        "waits for the migration of an earlier release, which `orchctl deploy abort` stops"
                            .to_owned()
                    }
                    None => "has not begun".to_owned(),
                },
                |task| format!("is {}{}", task.observed.state, with_cause(task)),
            );
            Some(format!(
                "its pre-deploy hook {state}; {behind} tasks follow on template {} when it succeeds",
                rollout.target.0
            ))
        }
        RolloutState::Updating => {
            let now = holds_rollout(store, service);
            Some(format!("moving to template {}: {behind} tasks to go{now}", rollout.target.0))
        }
        RolloutState::RollingBack => {
            let now = holds_rollout(store, service);
            let why = match message_parts(rollout).0 {
                "" => String::new(),
                why => format!(", because {why}"),
            };
            Some(format!("returning{why}: {behind} tasks to go{now}"))
        }
        RolloutState::Paused => Some(format!(
            "paused: {}; {behind} tasks keep the older template; resume, update or roll back to go on",
            rollout.message
        )),
        RolloutState::AwaitingPromotion => {
            let soak = rollout.holding().filter(|policy| policy.promotion == Promotion::Automatic);
            let has_it = |task: &Task| task.is_active() && store.is_current(task);
            let canaries = match store.replicas_of_service(service.id).any(has_it) {
                true => "its canaries are good",
                false => "its canaries were good, and none runs now",
            };
            Some(match soak {
                Some(policy) => {
                    let left = (rollout.since + policy.soak).since(store.time()).as_secs();
                    format!("{canaries}: {behind} tasks follow in {left} s if they stay so")
                }
                None => format!("{canaries}: {behind} tasks wait for `orchctl deploy promote`"),
            })
        }
        RolloutState::Done | RolloutState::RolledBack => {
            let fetches = message_parts(rollout).1.filter(|_| behind > 0)?;
            Some(format!(
                "{behind} tasks keep the older template until their node has the image: it {fetches}"
            ))
        }
    }
}

/// What the next step of a rollout waits for.
fn holds_rollout(store: &Store, service: &Service) -> String {
    if let Some(fetches) = service.rollout.as_ref().and_then(|rollout| message_parts(rollout).1) {
        return format!("; before it stops a replica it {fetches}");
    }
    if let Some((volume, _)) = loads::awaited(store, service) {
        return format!("; waits for the restore of volume {volume}");
    }
    if let Some((other, _)) = hook::migrating(store, service, store.time())
        && store.replicas_of_service(service.id).any(|task| task.is_active() && !store.is_current(task))
    {
        return format!("; waits for the migration of service {}", other.spec.name);
    }
    let next = service.rollout.as_ref().map_or(store.time(), |rollout| rollout.next_batch_at);
    if next > store.time() {
        let wait = next.since(store.time()).as_secs();
        return format!("; pauses {wait} s before the next batch");
    }
    if let Some(why) = frozen_behind(store, service) {
        return format!("; waits for {why}");
    }
    if let Some(needed) = needs::missing(store, service) {
        return format!("; waits for {needed}");
    }
    let is_stuck = |task: &&Task| {
        task.observed.state == TaskState::Stopping && task.observed.message.starts_with(DOES_NOT_END)
    };
    if let Some(task) =
        store.tasks_of_service(service.id).filter(is_stuck).find(|task| !is_on_lost_node(store, task))
    {
        return format!("; waits for slot {} to stop{}", slot_name(store, task.slot), with_cause(task));
    }
    let mut stopping =
        service.slots().filter_map(|it| SlotTasks::read(store, service.id, Slot::Replica(it)).stopping);
    if let Some(node) = stopping.find_map(|task| node_of(store, task).filter(|node| !node.facts.engine_ok)) {
        let name = &node.facts.hostname;
        return format!("; waits for a replica to stop on node {name}, whose engine does not answer");
    }
    if let Some(node) = hook::lingering(store, service).and_then(|task| task.node) {
        return format!("; waits for an earlier pre-deploy hook to stop on node {}", node_name(store, node));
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
            let upgrade = awaited_upgrade(store, service).map(|what| format!("; waits for {what}"));
            upgrade.or_else(|| held_by_pause(store, service)).unwrap_or_default()
        },
        |task| {
            let slot = slot_name(store, task.slot);
            format!(
                "; waits for slot {slot} to be healthy: it is {}{}",
                task.observed.state,
                with_cause(task)
            )
        },
    )
}

/// The upgrade of an agent that a replica of an earlier release waits for.
fn awaited_upgrade(store: &Store, service: &Service) -> Option<String> {
    let is_behind = |task: &&Task| task.is_active() && !store.is_current(task);
    let mut behind = store.replicas_of_service(service.id).filter(is_behind).peekable();
    behind.peek().filter(|_| store.nodes().any(|node| store.has_outdated_agent(node)))?;
    behind.find_map(|task| upgrade::awaited_node(store, service, task.slot)).map(outdated_node)
}

fn outdated_node(node: &Node) -> String {
    format!("node {}, whose agent is outdated: `orchctl upgrade`", node.facts.hostname)
}

/// The paused node that has all replicas which are still to be replaced, or the first of several.
fn held_by_pause(store: &Store, service: &Service) -> Option<String> {
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let paused = |task| node_of(store, task).filter(|node| node.spec.availability == Availability::Pause);
    let host = &behind.map(paused).collect::<Option<Vec<_>>>()?.first()?.facts.hostname;
    Some(format!("; node {host} is paused and takes no successor: `orchctl node activate {host}`"))
}

/// The freeze that keeps a replica from the newest release.
pub fn frozen_behind(store: &Store, service: &Service) -> Option<String> {
    frozen_sentence(store, order::frozen_node(store, service)?)
}

/// Whose freeze a node is in, and for how long; `None` when it is in none.
pub fn frozen_sentence(store: &Store, node: NodeId) -> Option<String> {
    Some(format!("node {}, which is {}", node_name(store, node), frozen(store, node)?))
}

fn frozen(store: &Store, node: NodeId) -> Option<String> {
    let (freeze, until) = store.freeze_of(node, store.time())?;
    let minutes = until.since(store.time()).as_secs().div_ceil(60);
    let span = match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes} min"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    };
    let reason = &freeze.spec.reason;
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    Some(format!("frozen for {span} by \"{}\"{why}", freeze.spec.name))
}

fn explain_task(store: &Store, task: &Task) -> Vec<String> {
    let name = store.service(task.service).map_or_else(|| task.service.to_string(), |s| s.spec.name.clone());
    let place = task.node.map_or_else(|| "no node".into(), |node| node_name(store, node));
    let age = store.time().since(task.since).as_secs();
    let mut lines = vec![format!(
        "task {} is slot {} of {name} on {place}: {} for {age} s{}",
        task.id,
        slot_name(store, task.slot),
        task.observed.state,
        with_cause(task)
    )];
    if let Some(service) = store.service(task.service) {
        lines.extend(task_waits(store, service, task));
    }
    if let Some(pending) = &task.pending {
        lines.extend(
            pending
                .filters
                .iter()
                .map(|count| format!("{} of {} nodes {}", count.nodes, pending.nodes, count.filter)),
        );
    }
    if task.stands_by() {
        lines.push("it stands by for a rollback, and no client reaches it".into());
    }
    if task.desired == DesiredState::Stopped && !task.observed.state.is_terminal() {
        lines.push("it is to stop; its node has not confirmed that yet".into());
    }
    if task.observed.restarts > 0 {
        let last = last_end(task).map(|end| format!("; last end: {end}")).unwrap_or_default();
        lines.push(format!("its container was restarted {}{last}", times(task.observed.restarts)));
    }
    lines
}

fn explain_node(store: &Store, node: &Node) -> Vec<String> {
    let age = store.time().since(node.since).as_secs();
    let (cpu, memory) = store.reserved_on(node.id);
    let availability = match node.spec.availability {
        Availability::Active if store.has_outdated_agent(node) => {
            "is outdated: keeps its tasks, takes no new one until its agent is upgraded (orchctl upgrade)"
        }
        Availability::Active if node.state == NodeState::Down => "takes tasks when it is back",
        Availability::Active => "takes tasks",
        Availability::Pause => "is paused: keeps its tasks, takes no new one",
        Availability::Drain => "is drained: takes no task",
    };
    let state = match node.state {
        NodeState::Joining => "has joined but never connected",
        NodeState::Ready => "is ready",
        NodeState::Down => "is down",
    };
    let mut lines = vec![format!("node {} {state} for {age} s and {availability}", node.facts.hostname)];
    lines.extend(waiting_node(store, node, &OnceCell::new()).map(|waiting| waiting.why));
    lines.extend(frozen(store, node.id).map(|words| format!("it is {words}")));
    lines.push(format!(
        "reserved: {cpu} of {} thousandths of a core, {memory} of {} bytes",
        node.facts.cpu_millis, node.facts.memory
    ));
    lines
}
