//! `/tasks`
//!
//! A task of Swarm is one container; one of ours may have had several, since agents start them again. Those that ended are shown as tasks
//! of their own, so that `docker service ps` tells of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use axum::{Json, extract::Path};
use model::{
    cluster::ObjectKind,
    hash::Fnv,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::NodeState,
    request::{ErrorCode, NodeView, Request, ServiceRow, TaskFilter, TaskRow},
    service::{
        Mode, Service, ServiceSpec, Slot,
        container::Protocol,
        task::{Attempt, DesiredState, Exit, Health, Observed, Task, TaskState},
    },
    time::ClusterTime,
    volume::{MoveStep, Volume},
};
use serde_json::{Value, json};

use super::{
    Answered, Refusal, networks, nodes,
    query::{Filters, Params},
    services,
    spec::{self, Known},
    time,
};
use crate::http::Caller;

const FILTERS: [&str; 8] =
    ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

/// `GET /tasks`
pub async fn list(caller: Caller, params: Params) -> Answered {
    let mut filters = params.filters(&FILTERS)?;
    if !filters.of("node").is_empty() {
        let all: Vec<NodeView> = match caller.look(Request::ListNodes).await {
            // Who may not see nodes can still ask by id.
            Err(error) if error.code == ErrorCode::Denied => Vec::new(),
            answer => answer?.try_into()?,
        };
        for NodeView { node, .. } in all {
            filters.replace("node", &node.facts.hostname, &node.id.to_string());
        }
    }
    let mut shown = Vec::new();
    let scene = Scene::of(&caller, filters.of("service")).await?;
    for (service, tasks) in scene.services.values() {
        if !filters.admits("service", |value| is_of(service, value))
            || !filters.labels("label", &service.spec.labels)
        {
            continue;
        }
        let mut asked: Vec<&Task> =
            tasks.iter().filter(|task| is_asked_for(task, service, &filters, &scene)).collect();
        // Airflow and JupyterHub take the first one for the state of their service: that is
        // the last try, and not the next one while it waits for a node.
        asked.sort_by_key(|task| (task.node.is_none(), std::cmp::Reverse(task.created)));
        for task in asked {
            let is_named = |row: &Value| filters.begins("name", &name_of(&service.spec.name, row));
            shown.extend(rows(service, task, &scene).into_iter().filter(is_named));
        }
        if filters.of("_up-to-date") == ["true"] {
            shown.extend(to_come(service, tasks, &scene));
        }
    }
    shown.retain(|task| {
        let text = |name: &str| task[name].as_str().unwrap_or_default();
        filters.begins("id", text("ID")) && filters.is_word("desired-state", text("DesiredState"))
    });
    Ok(Json(Value::Array(shown)))
}

/// `GET /tasks/{id}`
pub async fn inspect(caller: Caller, Path(id): Path<String>) -> Answered {
    Ok(Json(find(&caller, &id).await?.0))
}

/// A task as it is shown, and the ids of its service and of the task of ours whose container it is.
pub async fn find(caller: &Caller, reference: &str) -> Result<(Value, ServiceId, TaskId), Refusal> {
    let scene = Scene::of(caller, &[]).await?;
    let mut found = Vec::new();
    for (service, tasks) in scene.services.values() {
        for task in tasks.iter().filter(|task| has_id(task.id, &task.observed.attempts, reference)) {
            let is_meant = |row: &Value| row["ID"].as_str().is_some_and(|id| id.starts_with(reference));
            let meant = rows(service, task, &scene).into_iter().filter(is_meant);
            found.extend(meant.map(|row| (row, service.id, task.id)));
        }
    }
    match found.len() {
        1 => Ok(found.remove(0)),
        _ => Err(Refusal::missing("task", reference)),
    }
}

/// Whether the id of a task, or of one of its containers that ended, begins so.
fn has_id(task: TaskId, attempts: &[Attempt], beginning: &str) -> bool {
    let ended = attempts.iter().map(|attempt| id_of(task, attempt.number));
    ended.chain([task]).any(|id| id.to_string().starts_with(beginning))
}

/// The name of a task that is `shown`, as `docker service ps --no-trunc` prints it.
fn name_of(service: &str, shown: &Value) -> String {
    let text = |name: &str| shown[name].as_str().unwrap_or_default();
    match shown["Slot"].as_u64() {
        Some(slot @ 1..) => format!("{service}.{slot}.{}", text("ID")),
        _ => format!("{service}.{}.{}", text("NodeID"), text("ID")),
    }
}

fn is_of(service: &Service, reference: &str) -> bool {
    service.spec.name == reference || service.id.to_string().starts_with(reference)
}

fn is_asked_for(task: &Task, service: &Service, filters: &Filters, scene: &Scene) -> bool {
    let node = task.node.map(|node| node.to_string()).unwrap_or_default();
    // The pre-deploy hook is no replica.
    task.slot != Slot::HOOK
        && filters.begins("node", &node)
        && filters.is("runtime", "container")
        && filters.admits("_up-to-date", |wanted| (wanted == "true") == is_up_to_date(service, task, scene))
}

/// The docker CLI waits for a global service on every node that has such a task, so also on one
/// that the service has left, or that is down.
fn is_up_to_date(service: &Service, task: &Task, scene: &Scene) -> bool {
    let is_awaited = task.desired == DesiredState::Running && !scene.is_down(task);
    service.is_current(task.template) && (service.spec.mode != Mode::Global || is_awaited)
}

/// A pending task for each node that the release of a global service has yet to reach. The docker
/// CLI would take the release for done after the first one.
fn to_come(service: &Service, tasks: &[Task], scene: &Scene) -> Vec<Value> {
    if service.spec.mode != Mode::Global || !service.is_rolling() {
        return Vec::new();
    }
    let reached: BTreeSet<Slot> =
        tasks.iter().filter(|task| is_up_to_date(service, task, scene)).map(|task| task.slot).collect();
    let is_behind =
        |task: &&Task| task.slot != Slot::HOOK && task.may_have_container() && !reached.contains(&task.slot);
    let successor = |old: &Task| {
        let (id, template, desired) = (id_of(old.id, u32::MAX), service.template, DesiredState::Running);
        row(
            service,
            &Task { id, template, desired, observed: Default::default(), ..old.clone() },
            &scene.known,
            service.updated,
        )
    };
    tasks.iter().filter(is_behind).filter(|task| !scene.is_down(task)).map(successor).collect()
}

/// Services with their tasks.
struct Scene {
    services: BTreeMap<ServiceId, (Service, Vec<Task>)>,
    known: Known,
    /// The tasks' nodes that are down.
    down: BTreeSet<NodeId>,
}

impl Scene {
    fn is_down(&self, task: &Task) -> bool {
        task.node.is_some_and(|node| self.down.contains(&node))
    }

    /// Of one service, if that is all that is asked for, as those do who wait for it; else of all.
    async fn of(caller: &Caller, wanted: &[String]) -> Result<Self, Refusal> {
        let mut scene = Self::as_reported(caller, wanted).await?;
        if scene.services.values().all(|(service, _)| service.spec.failover.is_none()) {
            return Ok(scene);
        }
        let volumes: Vec<Volume> = match caller.look(Request::List(ObjectKind::Volume)).await {
            Err(error) if error.code == ErrorCode::Denied => Vec::new(),
            answer => answer?.try_into()?,
        };
        let is_filling =
            |volume: &&Volume| volume.spec.moving.as_ref().is_some_and(|it| it.step == MoveStep::Fill);
        let filling: Vec<&str> = volumes.iter().filter(is_filling).map(|it| it.spec.name.as_str()).collect();
        for (service, tasks) in scene.services.values_mut() {
            for task in tasks {
                hold_back(&mut task.observed, &service.spec, &filling);
            }
        }
        Ok(scene)
    }

    async fn as_reported(caller: &Caller, wanted: &[String]) -> Result<Self, Refusal> {
        let known = Known { networks: networks::all(caller).await?, ..Known::default() };
        let mut services = BTreeMap::new();
        if let [only] = wanted {
            let view = match services::view(caller, only).await {
                Err(refusal) if refusal.status.is_server_error() => return Err(refusal),
                view => view,
            };
            if let Ok(view) = view {
                let down = view.nodes.iter().filter(|node| node.state == NodeState::Down);
                let down = down.map(|node| node.id).collect();
                services.insert(view.service.id, (view.service, view.tasks));
                return Ok(Self { services, known, down });
            }
            return Ok(Self { services, known, down: BTreeSet::new() });
        }
        // Also those that are being removed: `docker stack rm` waits for the end of their tasks.
        let all: Vec<ServiceRow> = caller.look(Request::ListServices).await?.try_into()?;
        for ServiceRow { mut service, .. } in all {
            // Lists bring the present declaration alone.
            service.templates.insert(service.template, Arc::new(service.spec.template.clone()));
            services.insert(service.id, (service, Vec::new()));
        }
        let filter = TaskFilter { all: true, ..TaskFilter::default() };
        let rows: Vec<TaskRow> = caller.look(Request::ListTasks(filter)).await?.try_into()?;
        let down = rows.iter().filter(|row| row.node_down).filter_map(|row| row.task.node).collect();
        for row in rows {
            if let Some((_, tasks)) = services.get_mut(&row.task.service) {
                tasks.push(row.task);
            }
        }
        for (service, tasks) in services.values_mut() {
            if tasks.iter().any(|task| service.template_of(task.template).is_none())
                && let Ok(view) = services::view(caller, &service.id.to_string()).await
            {
                *service = view.service;
            }
        }
        Ok(Self { services, known, down })
    }
}

/// A replica that reads its backup into one of the volumes `filling` passes its checks, but must
/// get no requests.
fn hold_back(observed: &mut Observed, spec: &ServiceSpec, filling: &[&str]) {
    let is_filling = spec.template.container.volumes().any(|name| filling.contains(&name));
    if is_filling && spec.failover.is_some() && observed.is_healthy() {
        observed.health = Health::Unready;
        observed.message = message!(EndpointRestoring);
    }
}

/// A task, and before it its containers that ended.
fn rows(service: &Service, task: &Task, scene: &Scene) -> Vec<Value> {
    let (observed, known) = (&task.observed, &scene.known);
    let is_present = |attempt: &&Attempt| attempt.number == observed.attempt && observed.state.is_terminal();
    let ended: Vec<&Attempt> = observed.attempts.iter().filter(|attempt| !is_present(attempt)).collect();
    let mut shown = Vec::with_capacity(ended.len() + 1);
    // Only how long they ran is known: each ended before the next one began.
    let mut began = if ended.is_empty() { task.created } else { task.since };
    let mut present = row(service, task, known, began);
    if !observed.state.is_terminal() && scene.is_down(task) {
        // Swarm leaves the state as it was reported, too. Traefik routes to all that is to run.
        present["DesiredState"] = json!("shutdown");
        present["Status"]["Err"] = json!("its node is down");
    }
    if service.removing {
        present["DesiredState"] = json!("remove");
        // The docker CLI adds up the ended tasks of all its looks, and would stop waiting too soon.
        return Vec::from_iter((!observed.state.is_terminal()).then_some(present));
    }
    shown.push(present);
    for attempt in ended.into_iter().rev() {
        let at = ClusterTime(began.0.saturating_sub(1));
        began = ClusterTime(at.0.saturating_sub(micros(attempt.ran)).max(task.created.0));
        let mut past = row(service, task, known, began);
        past["ID"] = json!(id_of(task.id, attempt.number));
        past["DesiredState"] = json!("shutdown");
        past["NetworksAttachments"] = json!([]);
        past["Status"] = json!({
            "Timestamp": time(at),
            "State": if attempt.exit.code == 0 && !attempt.exit.oom { "complete" } else { "failed" },
            "Message": "finished",
            // One that was stopped for its health may end with 0.
            "Err": if attempt.exit.code == 0 { attempt.exit.message.to_string() } else { reason(&attempt.exit) },
            "ContainerStatus": { "ContainerID": attempt.container, "PID": 0, "ExitCode": attempt.exit.code },
            "PortStatus": {},
        });
        shown.push(past);
    }
    shown
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX).max(1)
}

/// Of a container that ended; as ids of ours are written.
fn id_of(task: TaskId, attempt: u32) -> TaskId {
    let mut hash = Fnv::new();
    hash.write_u64(task.0);
    hash.write_u64(attempt.into());
    TaskId(hash.finish_mixed())
}

fn reason(exit: &Exit) -> String {
    match exit {
        Exit { oom: true, .. } => "task: out of memory".into(),
        Exit { code: 0, .. } => String::new(),
        Exit { code, .. } => format!("task: non-zero exit ({code})"),
    }
}

fn row(service: &Service, task: &Task, known: &Known, created: ClusterTime) -> Value {
    let observed = &task.observed;
    let empty = Arc::default();
    let template = service.template_of(task.template).unwrap_or(&empty);
    let port = |port: &model::service::task::BoundPort| {
        let protocol = if port.protocol == Protocol::Udp { "udp" } else { "tcp" };
        json!({ "Protocol": protocol, "TargetPort": port.target, "PublishedPort": port.published, "PublishMode": "host" })
    };
    let attached = |at: &model::traffic::route::NetworkAddress| {
        let network = known.networks.iter().find(|network| network.id == at.network)?;
        Some(json!({ "Network": networks::attached(network), "Addresses": [format!("{}/16", at.address)] }))
    };
    let mut shown = json!({
        "ID": task.id,
        "Version": { "Index": task.generation.0 },
        "CreatedAt": time(created),
        "UpdatedAt": time(task.since),
        "Labels": {},
        "Spec": spec::template(&service.spec, template, known),
        "ServiceID": service.id,
        "NodeID": task.node.map(|node| node.to_string()).unwrap_or_default(),
        "GenericResources": task.devices.iter().filter_map(|device| nodes::named(device)).collect::<Vec<_>>(),
        "DesiredState": desired(task.desired, observed.state),
        "Status": {
            "Timestamp": time(task.since),
            "State": state(observed),
            "Message": observed.state.to_string(),
            "Err": error(task),
            // Also before there is one: Ansible's modules look into it.
            "ContainerStatus": {
                "ContainerID": observed.container,
                "PID": 0,
                "ExitCode": observed.exit.as_ref().map_or(0, |exit| exit.code),
            },
            "PortStatus": { "Ports": observed.ports.iter().map(port).collect::<Vec<_>>() },
        },
        "NetworksAttachments": observed.addresses.iter().filter_map(attached).collect::<Vec<_>>(),
    });
    // Another task may have them by now, and Prometheus would take it for this one. Without its
    // service it would be a target without a name.
    if observed.state.is_terminal() || service.removing {
        (shown["NetworksAttachments"], shown["Status"]["PortStatus"]) = (json!([]), json!({}));
    }
    if service.job.is_some() {
        shown["JobIteration"] = json!({ "Index": 0 });
        if task.desired == DesiredState::Running {
            shown["DesiredState"] = json!("complete");
        }
    }
    if let Slot::Replica(number) = task.slot {
        // Those of a job are counted from 0 there.
        shown["Slot"] = json!(number.saturating_sub(u32::from(service.job.is_some())));
    }
    shown
}

fn desired(desired: DesiredState, state: TaskState) -> &'static str {
    match desired {
        // Swarm gives up a task that has ended, and clients count the others as the replicas.
        DesiredState::Running if state.is_terminal() => "shutdown",
        DesiredState::Running => "running",
        // One that stands by for a rollback takes no requests.
        DesiredState::Standby | DesiredState::Stopped => "shutdown",
    }
}

fn state(observed: &Observed) -> &'static str {
    match observed.state {
        TaskState::Pending => "pending",
        TaskState::Assigned => "assigned",
        TaskState::Preparing => "preparing",
        TaskState::Starting => "starting",
        // Swarm has no word for one that is not ready, and routers send requests to what runs.
        TaskState::Running if !observed.is_healthy() => "starting",
        TaskState::Running | TaskState::Stopping => "running",
        TaskState::Restarting | TaskState::CrashLoop => "ready",
        TaskState::Completed => "complete",
        TaskState::Failed => "failed",
        TaskState::Rejected => "rejected",
        TaskState::Stopped => "shutdown",
        TaskState::Lost => "orphaned",
    }
}

/// Why it is not as it should be.
fn error(task: &Task) -> String {
    let observed = &task.observed;
    match (&task.pending, observed.state) {
        (Some(pending), TaskState::Pending) => format!("no suitable node ({})", pending.message),
        (_, TaskState::Failed) => {
            observed.exit.as_ref().map_or_else(|| observed.message.to_string(), |exit| reason(exit))
        }
        (_, TaskState::Running) if task.desired == DesiredState::Standby => "stands by for a rollback".into(),
        (_, TaskState::Running) if matches!(observed.health, Health::Unready | Health::Unhealthy) => {
            observed.message.to_string()
        }
        (_, TaskState::Completed | TaskState::Stopped | TaskState::Stopping | TaskState::Running) => {
            String::new()
        }
        _ => observed.message.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use model::service::container::{Mount, MountSource};

    use super::*;

    #[test]
    fn a_task_is_known_by_the_ids_that_are_shown_of_it_and_no_others() {
        let (task, attempts) = (TaskId(7), [Attempt { number: 2, ..Attempt::default() }]);
        let has = |id: TaskId| has_id(task, &attempts, json!(id).as_str().unwrap());
        assert!(has(task) && has(id_of(task, 2)));
        assert!(!has(TaskId(8)) && !has(id_of(task, 1)));
    }

    #[test]
    fn a_task_that_has_ended_is_not_to_run() {
        for state in [TaskState::Rejected, TaskState::Failed, TaskState::Completed] {
            assert_eq!(desired(DesiredState::Running, state), "shutdown", "{state}");
        }
        assert_eq!(desired(DesiredState::Running, TaskState::CrashLoop), "running");
    }

    #[test]
    fn a_replica_that_reads_its_backup_is_still_starting() {
        let mut spec = ServiceSpec { failover: Some(Default::default()), ..ServiceSpec::default() };
        let (source, target) = (MountSource::Volume("data".into()), "/data".to_owned());
        spec.template.container.mounts = vec![Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        }];
        for (filling, shown) in [("data", "starting"), ("other", "running")] {
            let mut observed = Observed { state: TaskState::Running, ..Observed::default() };
            hold_back(&mut observed, &spec, &[filling]);
            assert_eq!(state(&observed), shown);
        }
    }

    #[test]
    fn the_name_of_a_task_ends_with_its_id() {
        assert_eq!(name_of("web", &json!({ "ID": "t", "NodeID": "n", "Slot": 2 })), "web.2.t");
        assert_eq!(name_of("web", &json!({ "ID": "t", "NodeID": "n" })), "web.n.t");
    }
}
