//! Asks agents for logs and statistics, and tells the client which streams to expect.

use std::{cmp::Reverse, collections::BTreeMap};

use model::{
    access::identity::Identity,
    command::Rejection,
    id::{NodeId, TaskId},
    message,
    node::session::{LogOptions, ManagerMessage},
    request::{ApiError, ErrorCode, LogSource, Response},
    service::task::Task,
};
use store::Store;

use crate::{
    Action,
    access::{Person, roles},
    agents::Agents,
    api::log_search::plan_search,
    effects::Effects,
    lookup::not_found,
    raft::Raft,
};

/// Log streams of one request: more cannot be read, and each is a stream of its own.
pub(super) const MAX_LOG_STREAMS: usize = 256;

/// Opens a stream at each agent concerned and says which.
pub(super) fn plan_logs(
    raft: &Raft,
    effects: &mut Effects,
    agents: &Agents,
    identity: &Identity,
    of: &str,
    options: &LogOptions,
) -> Result<Response, ApiError> {
    let store = raft.store();
    if let Some(search) = &options.search {
        return plan_search(raft, effects, agents, identity, of, search, options);
    }
    let tasks = tasks_with_logs(store, of)?;
    if tasks.len() > MAX_LOG_STREAMS {
        let message = message!(TooManyTasksForLogs { of, tasks: tasks.len(), max: MAX_LOG_STREAMS });
        return Err(ApiError::new(ErrorCode::Exhausted, message));
    }
    agents.have_reconnected(raft, tasks.iter().filter_map(|task| task.node))?;
    let mut sources = Vec::new();
    if options.replaced {
        let once = LogOptions { follow: false, ..options.clone() };
        let replaced =
            replaced_tasks(store, agents, identity, of)?.into_iter().take(MAX_LOG_STREAMS - tasks.len());
        sources.extend(replaced.map(|task| log_source(store, effects, agents, &task, &once)));
    }
    sources.extend(tasks.into_iter().map(|task| log_source(store, effects, agents, &task, options)));
    Ok(Response::LogPlan(sources))
}

/// The replaced tasks of a service whose lines `identity` can read now, the newest first.
fn replaced_tasks(
    store: &Store,
    agents: &Agents,
    identity: &Identity,
    of: &str,
) -> Result<Vec<Task>, ApiError> {
    let Ok(service) = store.resolve_service(of) else { return Ok(Vec::new()) };
    let person = Person { store, identity, roles: &roles(store, identity)? };
    let is_readable = |task: &&Task| {
        let node = task.node.and_then(|node| store.node(node));
        agents.connection_of(task.node).is_some()
            && node.is_some_and(|node| node.facts.engine_ok && person.searches(service, node))
    };
    let replaced = |task: &&Task| !task.desired.has_container() && task.observed.attempt > 0;
    let tasks = store.tasks_of_service(service.id).filter(replaced).filter(is_readable);
    let mut tasks: Vec<Task> = tasks.cloned().collect();
    tasks.sort_by_key(|task| Reverse(task.since));
    Ok(tasks)
}

/// Opens a stream at each agent concerned, which tells what its tasks use.
pub(super) fn plan_stats(
    raft: &Raft,
    effects: &mut Effects,
    agents: &Agents,
    of: Option<&str>,
    follow: bool,
) -> Result<Response, ApiError> {
    let store = raft.store();
    let tasks = match of {
        Some(of) => tasks_with_logs(store, of)?,
        None => store.tasks().filter(|task| task.desired.has_container()).cloned().collect(),
    };
    let mut by_node: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
    for task in tasks {
        by_node.entry(task.node.unwrap_or_default()).or_default().push(task.id);
    }
    // Some have no node yet, and ended jobs outlast theirs.
    by_node.retain(|node, _| store.node(*node).is_some());
    if by_node.len() > MAX_LOG_STREAMS {
        let message = message!(TooManyNodesForStats { nodes: by_node.len(), max: MAX_LOG_STREAMS });
        return Err(ApiError::new(ErrorCode::Exhausted, message));
    }
    agents.have_reconnected(raft, by_node.keys().copied())?;
    let sources = by_node
        .into_iter()
        .map(|(node, tasks)| stats_source(store, effects, agents, node, tasks, follow))
        .collect();
    Ok(Response::LogPlan(sources))
}

fn stats_source(
    store: &Store,
    effects: &mut Effects,
    agents: &Agents,
    node: NodeId,
    tasks: Vec<TaskId>,
    follow: bool,
) -> LogSource {
    let name = store.node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default();
    let task = tasks.first().copied().unwrap_or_default();
    let (stream, missing) = match agents.connection_of(Some(node)) {
        Some(connection) => {
            let stream = effects.next_id();
            let message = ManagerMessage::OpenStats { stream, tasks, follow };
            effects.act(Action::SendAgent { connection, message });
            (Some(stream), None)
        }
        None => (None, Some(format!("node \"{name}\" is not connected"))),
    };
    LogSource { stream, task, label: name.clone(), node: name, missing }
}

/// Of a service the tasks that have a container; of a task itself.
fn tasks_with_logs(store: &Store, of: &str) -> Result<Vec<Task>, ApiError> {
    match store.resolve_service(of) {
        Ok(service) => {
            let tasks = store.tasks_of_service(service.id);
            let shown = tasks.filter(|task| task.node.is_some() && task.desired.has_container());
            Ok(shown.cloned().collect())
        }
        Err(Rejection::Missing { .. }) => match store.resolve_task(of) {
            Ok(task) => Ok(vec![task.clone()]),
            Err(Rejection::Missing { .. }) => Err(not_found("service or task", of)),
            Err(other) => Err(other.into()),
        },
        Err(other) => Err(other.into()),
    }
}

fn log_source(
    store: &Store,
    effects: &mut Effects,
    agents: &Agents,
    task: &Task,
    options: &LogOptions,
) -> LogSource {
    let service = store.service(task.service).map(|service| service.spec.name.clone());
    let node = task.node.and_then(|node| store.node(node)).map(|node| node.facts.hostname.clone());
    let connection = agents.connection_of(task.node);
    let stream = connection.map(|connection| {
        let stream = effects.next_id();
        let message = ManagerMessage::OpenLogs { stream, task: task.id, options: options.clone() };
        effects.act(Action::SendAgent { connection, message });
        stream
    });
    let missing = stream.is_none().then(|| match &node {
        Some(name) => format!("node \"{name}\" is not connected"),
        None if task.node.is_some() => "its node was removed".to_owned(),
        None => "the task has no node yet".to_owned(),
    });
    LogSource {
        stream,
        task: task.id,
        label: format!("{}.{}", service.unwrap_or_default(), task.slot),
        node: node.or_else(|| task.node.map(|id| id.to_string())).unwrap_or_default(),
        missing,
    }
}
