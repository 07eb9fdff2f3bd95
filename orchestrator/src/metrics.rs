//! `/metrics`, in the format of Prometheus: what the cluster wants and has, release by release and node by node, and how this manager is.
//!
//! What comes from the state is written anew for each scrape; only what happens is counted meanwhile ([`crate::grpc::metrics`]). A value that is 0 is
//! there, so that a rule can tell it from a cluster that does not answer.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use model::{
    cluster::ObjectKind,
    node::{Availability, NodeClass, NodeState},
    request::{
        ApiError, ClusterStatus, NodeView, Request as Question, Response as Answer, ServiceRow, TaskFilter,
        TaskRow,
    },
    service::{
        RolloutState,
        cron::{Cron, RunState},
        task::TaskState,
    },
    volume::Volume,
};
use pki::CaCertificate;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::{Registry, Unit},
};
use telemetry::metrics::{self, gauge, number, single};

use crate::{docker::Refusal, http::Caller};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfService {
    service: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfCondition {
    service: String,
    condition: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfRelease {
    service: String,
    state: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfTask {
    service: String,
    slot: String,
    node: String,
    /// During a release a slot has two.
    task: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfNode {
    node: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfVolume {
    volume: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfCron {
    cron: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfManager {
    manager: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Version {
    version: &'static str,
}

/// Answers a scrape.
pub async fn scrape(caller: Caller) -> Response {
    match text(&caller).await {
        Ok(text) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(error) => Refusal::from(error).into_response(),
    }
}

async fn text(caller: &Caller) -> Result<String, ApiError> {
    let mut registry = Registry::with_prefix("orch");
    let context = &caller.control().context;
    let status: ClusterStatus = caller.ask_stale(Question::GetStatus).await?.response.try_into()?;
    cluster(&mut registry, &status);
    // The others do not hear from each other.
    if context.shared.standing.borrow().is_leader {
        managers(&mut registry, &status);
    }
    // What a manager knew when it was cut off would hide what the others say.
    if status.leader.is_some() {
        state(&mut registry, caller).await?;
    }
    context.metrics.register(&mut registry);
    let hangs = context.shared.standing.borrow().disk_hangs;
    single(&mut registry, "disk_hangs", "1 while this manager's disk does not answer", hangs.into());
    let full = context.shared.standing.borrow().disk_is_full;
    single(&mut registry, "disk_full", "1 while this manager's disk is nearly full", full.into());
    single(
        &mut registry,
        "backup_timestamp_seconds",
        "When this manager last wrote a backup by itself, or found one; 0: never",
        number(context.newest_backup.load(Ordering::Relaxed)),
    );
    let is_scheduled = context.has_backups.load(Ordering::Relaxed);
    single(
        &mut registry,
        "backup_scheduled",
        "Whether this manager writes backups when it leads",
        is_scheduled.into(),
    );
    let news = context.shared.authority.borrow().clone();
    let ends = news.and_then(|news| {
        let all = CaCertificate::all_from_pem(&news.bundle).ok()?;
        Some(all.first()?.validity().not_after.0 / 1_000_000)
    });
    let ends = ends.and_then(|ends| i64::try_from(ends).ok()).unwrap_or_default();
    single(&mut registry, "authority_expiry_timestamp_seconds", "When the cluster's authority ends", ends);
    metrics::text(&registry).map_err(|error| ApiError::internal(error.to_string()))
}

async fn state(registry: &mut Registry, caller: &Caller) -> Result<(), ApiError> {
    let mut rows: Vec<ServiceRow> = caller.look(Question::ListServices).await?.try_into()?;
    // Nobody misses a job's replica while its image is pulled, and each run of a cron has a new
    // name.
    rows.retain(|row| row.service.job.is_none());
    services(registry, &rows);
    if let Answer::Tasks(mut all) = caller.look(Question::ListTasks(TaskFilter::default())).await? {
        let services: BTreeSet<_> = rows.iter().map(|row| row.service.id).collect();
        all.retain(|row| services.contains(&row.task.service));
        tasks(registry, &all);
    }
    if let Answer::Nodes(mut views) = caller.look(Question::ListNodes).await? {
        // Of a host that was set up anew, the node that joined last counts.
        views.sort_by_key(|view| view.node.joined);
        nodes(registry, &views);
    }
    if let Answer::Volumes(volumes) = caller.look(Question::List(ObjectKind::Volume)).await? {
        backups(registry, &volumes);
    }
    if let Answer::Crons(all) = caller.look(Question::List(ObjectKind::Cron)).await? {
        crons(registry, &all);
    }
    Ok(())
}

fn cluster(registry: &mut Registry, status: &ClusterStatus) {
    let build = gauge(registry, "build_info", "The version of this manager", None);
    build.get_or_create(&Version { version: crate::VERSION }).set(1);
    single(registry, "raft_term", "Raises with each election", number(status.term));
    single(
        registry,
        "raft_applied_index",
        "Entries of the log that this manager has applied",
        number(status.applied),
    );
    single(
        registry,
        "has_leader",
        "Whether this manager knows who leads; without a leader nothing can be changed",
        status.leader.is_some().into(),
    );
    single(
        registry,
        "waiting",
        "Things that wait, as orchctl status lists them",
        number(status.waiting.len() as u64),
    );
}

fn managers(registry: &mut Registry, status: &ClusterStatus) {
    let up = gauge(registry, "manager_up", "Whether the leader hears from a manager", None);
    let leads = gauge(registry, "manager_leads", "Whether a manager leads", None);
    let behind =
        gauge(registry, "manager_behind_entries", "Entries of the log that a manager is known to lack", None);
    let last = status.members.iter().map(|row| row.matched).max().unwrap_or_default();
    for row in &status.members {
        // A dead manager votes until it is removed, also when its replacement has the same name.
        let all = || status.members.iter().filter(|other| other.member.name == row.member.name);
        let manager = OfManager { manager: row.member.name.clone() };
        up.get_or_create(&manager).set(all().all(|it| it.reachable).into());
        leads.get_or_create(&manager).set(all().any(|it| it.leader).into());
        let least = all().map(|it| it.matched).fold(last, u64::min);
        behind.get_or_create(&manager).set(number(last - least));
    }
}

/// As labels say them.
const RELEASES: [(RolloutState, &str); 6] = [
    (RolloutState::Updating, "updating"),
    (RolloutState::Paused, "paused"),
    (RolloutState::RollingBack, "rolling-back"),
    (RolloutState::Done, "done"),
    (RolloutState::RolledBack, "rolled-back"),
    (RolloutState::AwaitingPromotion, "awaiting-promotion"),
];

fn services(registry: &mut Registry, rows: &[ServiceRow]) {
    let wanted = gauge(registry, "service_replicas_wanted", "Replicas that a service is to have", None);
    let running = gauge(registry, "service_replicas_running", "Replicas that run", None);
    let ready = gauge(registry, "service_replicas_ready", "Replicas that are healthy and take traffic", None);
    let number_of = gauge(registry, "service_release", "The number of a service's newest release", None);
    let state = gauge(
        registry,
        "service_release_state",
        "1 for the state that a service's newest release is in",
        None,
    );
    let conditions = gauge(registry, "service_condition", "1 while a condition of a service is true", None);
    for row in rows {
        let service = row.service.spec.name.clone();
        for condition in &row.conditions.0 {
            let labels = OfCondition { service: service.clone(), condition: condition.kind.to_string() };
            conditions.get_or_create(&labels).set(row.conditions.holds(condition.kind).into());
        }
        let labels = OfService { service: service.clone() };
        wanted.get_or_create(&labels).set(row.wanted.into());
        running.get_or_create(&labels).set(row.running.into());
        ready.get_or_create(&labels).set(row.healthy.into());
        number_of.get_or_create(&labels).set(number(row.service.template.0));
        let present = row.service.rollout.as_ref().map_or(RolloutState::Done, |rollout| rollout.state);
        for (of, word) in RELEASES {
            let labels = OfRelease { service: service.clone(), state: word };
            state.get_or_create(&labels).set((of == present).into());
        }
    }
}

fn tasks(registry: &mut Registry, rows: &[TaskRow]) {
    let restarts = Family::<OfTask, Counter>::default();
    let looping = gauge(registry, "task_crash_loop", "1 while a replica ends again and again", None);
    let memory = gauge(
        registry,
        "task_out_of_memory",
        "1 when a replica's last container was killed for memory",
        None,
    );
    for row in rows.iter().filter(|row| row.task.is_active()) {
        let labels = OfTask {
            service: row.service.clone(),
            slot: row.task.slot.to_string(),
            node: row.node.clone(),
            task: row.task.id.to_string(),
        };
        let observed = &row.task.observed;
        restarts.get_or_create(&labels).inc_by(observed.restarts.into());
        looping.get_or_create(&labels).set((observed.state == TaskState::CrashLoop).into());
        memory.get_or_create(&labels).set(observed.exit.as_ref().is_some_and(|exit| exit.oom).into());
    }
    registry.register("task_restarts", "How often a replica was started anew where it is", restarts);
}

fn crons(registry: &mut Registry, crons: &[Cron]) {
    let help = "When the last complete run of a cron ended; 0: none is on record";
    let ended = gauge(registry, "cron_complete_timestamp_seconds", help, None);
    let help = "1 when a cron's last run has failed, was missed or does not end";
    let failed = gauge(registry, "cron_failed", help, None);
    for cron in crons {
        let of = OfCron { cron: cron.spec.name.clone() };
        let complete = cron.runs.iter().filter(|run| run.state == RunState::Complete);
        let at = complete.filter_map(|run| run.ended).max().unwrap_or_default();
        ended.get_or_create(&of).set(number(at.0 / 1_000_000));
        failed.get_or_create(&of).set(manager_core::waiting_cron(cron).is_some().into());
    }
}

fn backups(registry: &mut Registry, volumes: &[Volume]) {
    let help = "When the last good backup of a volume ended, of those with a schedule; 0: there was none";
    let ended = gauge(registry, "volume_backup_timestamp_seconds", help, None);
    let help = "1 when the last scheduled backup of a volume failed, or its schedule is suspended";
    let failed = gauge(registry, "volume_backup_failed", help, None);
    for volume in volumes.iter().filter(|volume| volume.spec.scheduled().is_some()) {
        let of = OfVolume { volume: volume.spec.name.clone() };
        let at = volume.spec.backed_up.unwrap_or_default().0 / 1_000_000;
        ended.get_or_create(&of).set(number(at));
        let is_suspended = volume.spec.backup_suspended && volume.spec.removed.is_none();
        failed.get_or_create(&of).set((!volume.spec.backup_problem.is_empty() || is_suspended).into());
    }
}

fn nodes(registry: &mut Registry, views: &[NodeView]) {
    let up = gauge(registry, "node_up", "Whether a node answers", None);
    let active = gauge(registry, "node_takes_tasks", "Whether a node is neither paused nor drained", None);
    let engine = gauge(registry, "node_engine_up", "Whether a node's container engine answers", None);
    let problems = gauge(registry, "node_problems", "What a node's agent cannot do at the moment", None);
    let workstation = gauge(registry, "node_is_workstation", "Whether being off is normal for a node", None);
    let tasks = gauge(registry, "node_tasks", "Tasks that a node has", None);
    let memory = gauge(registry, "node_memory", "Memory of a node", Some(Unit::Bytes));
    let reserved =
        gauge(registry, "node_memory_reserved", "Memory that tasks have reserved", Some(Unit::Bytes));
    for NodeView { node, tasks: own, reserved: (_, kept), .. } in views {
        let labels = OfNode { node: node.facts.hostname.clone() };
        up.get_or_create(&labels).set((node.state == NodeState::Ready).into());
        active.get_or_create(&labels).set((node.spec.availability == Availability::Active).into());
        workstation.get_or_create(&labels).set((node.spec.class == NodeClass::Workstation).into());
        engine.get_or_create(&labels).set(node.facts.engine_ok.into());
        problems.get_or_create(&labels).set(number(node.facts.problems.len() as u64));
        tasks
            .get_or_create(&labels)
            .set(number(own.iter().filter(|task| task.may_have_container()).count() as u64));
        memory.get_or_create(&labels).set(number(node.facts.memory));
        reserved.get_or_create(&labels).set(number(*kept));
    }
}
