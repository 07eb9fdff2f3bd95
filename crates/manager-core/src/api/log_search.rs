//! Which nodes are asked for what they keep of a service's logs: all, since any may have had one of its replicas.

use model::{
    access::identity::Identity,
    command::Rejection,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::session::{LogOptions, LogSearch, ManagerMessage},
    request::{ApiError, ErrorCode, LogSource, Response},
    service::{Slot, probe::pattern},
};
use store::Store;

use crate::{
    Action,
    access::{Person, roles},
    agents::Agents,
    api::log_plans::MAX_LOG_STREAMS,
    effects::Effects,
    lookup::not_found,
    raft::Raft,
};

/// Has the agents search and says which of them cannot.
pub(super) fn plan_search(
    raft: &Raft,
    effects: &mut Effects,
    agents: &Agents,
    identity: &Identity,
    of: &str,
    search: &LogSearch,
    options: &LogOptions,
) -> Result<Response, ApiError> {
    if let Some(Err(why)) = search.grep.as_deref().map(pattern) {
        return Err(ApiError::new(ErrorCode::Invalid, message!(PatternInvalid { detail: why })));
    }
    let (service, mut search) = search_target(raft.store(), of, search)?;
    if let Some(slot) = &mut search.slot {
        *slot = slot_text(raft.store(), slot)?;
    }
    let only = search.node.take().map(|node| Ok(raft.store().resolve_node(&node)?.id));
    let only: Option<NodeId> = only.transpose().map_err(|error: Rejection| ApiError::from(error))?;
    let person = Person { store: raft.store(), identity, roles: &roles(raft.store(), identity)? };
    let asked = |node: &&model::node::Node| {
        only.is_none_or(|only| node.id == only)
            && raft.store().service(service).is_some_and(|service| person.searches(service, node))
    };
    let nodes: Vec<(NodeId, String)> =
        raft.store().nodes().filter(asked).map(|node| (node.id, node.facts.hostname.clone())).collect();
    if nodes.len() > MAX_LOG_STREAMS {
        let message = message!(TooManyNodesToSearch { nodes: nodes.len(), max: MAX_LOG_STREAMS });
        return Err(ApiError::new(ErrorCode::Exhausted, message));
    }
    agents.have_reconnected(raft, nodes.iter().map(|(node, _)| *node))?;
    let options = LogOptions { search: Some(search), ..options.clone() };
    let sources =
        nodes.into_iter().map(|(node, name)| search_source(effects, agents, service, node, name, &options));
    Ok(Response::LogPlan(sources.collect()))
}

/// Whose logs are meant: a service's, or those of one replica or task of it.
fn search_target(store: &Store, of: &str, search: &LogSearch) -> Result<(ServiceId, LogSearch), ApiError> {
    match store.resolve_service(of) {
        Ok(service) => return Ok((service.id, search.clone())),
        Err(Rejection::Missing { .. }) => {}
        Err(other) => return Err(other.into()),
    }
    let task = match store.resolve_task(of) {
        Ok(task) => task,
        Err(Rejection::Missing { .. }) => return Err(not_found("service or task", of)),
        Err(other) => return Err(other.into()),
    };
    // `web.3` means the replica with all the tasks that it had.
    let (slot, id) =
        if of.contains('.') { (Some(task.slot.to_string()), None) } else { (None, Some(task.id)) };
    let slot = slot.or_else(|| search.slot.clone());
    Ok((task.service, LogSearch { slot, task: id.or(search.task), ..search.clone() }))
}

/// A slot as nodes know it: a number, or the id of the node that people may call by its name.
fn slot_text(store: &Store, slot: &str) -> Result<String, ApiError> {
    if slot == Slot::HOOK_NAME || slot.parse::<u32>().is_ok() {
        return Ok(slot.to_owned());
    }
    Ok(store.resolve_node(slot)?.id.to_string())
}

fn search_source(
    effects: &mut Effects,
    agents: &Agents,
    service: ServiceId,
    node: NodeId,
    name: String,
    options: &LogOptions,
) -> LogSource {
    let (stream, missing) = match agents.connection_of(Some(node)) {
        Some(connection) => {
            let stream = effects.next_id();
            let message = ManagerMessage::SearchLogs { stream, service, options: options.clone() };
            effects.act(Action::SendAgent { connection, message });
            (Some(stream), None)
        }
        None => (None, Some("the node is not connected".to_owned())),
    };
    LogSource { stream, task: TaskId::default(), label: name.clone(), node: name, missing }
}
