//! Which [repository passwords](model::volume::repository) a node gets.
//!
//! A backup gets the volume's own password only. Listing and restoring also read the root, where
//! snapshots of 0.3 lie. Only the admin's password opens the root at first, so the first node that has
//! listed snapshots with it adds the nodes' key; from then on the admin's password stays on the managers.

use model::{
    access::identity::Identity,
    cluster::sealed::Clear,
    command::Command,
    exec::{Exec, Work},
    id::{NodeId, TaskId},
    message,
    request::{ApiError, ErrorCode, ExecEnd, ExecPlace},
    service::item::ItemKind,
    volume::{DataOrder, DataTask, DataWork, repository::RootSecret},
};
use store::Store;

use crate::{
    agents::Agents,
    effects::{Effects, execs::Opening, proposals::Purpose},
    lookup::not_found,
    pki::Pki,
    raft::Raft,
    volumes::backups::attend,
};

/// What [`DataTask::AddKey`] runs under. No volume has this name, so it interrupts no other work.
const ROOT: &str = "root repository";

/// [`DataOrder::repository`] and [`DataOrder::target`] for a task on a node.
///
/// # Errors
/// No repository is declared, its secret cannot be read, or the node's agent is too old to read it.
pub(super) fn repositories(
    raft: &Raft,
    pki: &Pki,
    volume: &str,
    task: &DataTask,
    node: NodeId,
) -> Result<(Clear, Clear), ApiError> {
    let store = raft.store();
    let secret = repository_secret(raft, pki)?;
    let root = parse(&secret)?;
    // An agent of 0.3 knows no other repository, and must keep backing up.
    let is_outdated = store.node(node).is_some_and(|node| store.has_outdated_agent(node));
    // It would take the last snapshot from before the upgrade for the newest one.
    let lacks_volume = store.node(node).is_some_and(|node| !node.facts.volumes.contains(volume));
    let is_behind = || store.nodes().any(|node| !store.has_outdated_agent(node));
    let reads = matches!(task, DataTask::List | DataTask::Restore { .. });
    if reads && is_outdated && lacks_volume && is_behind() {
        let message = message!(AgentCannotReadSnapshots { node: store.node_name(node), volume });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let repository = match task {
        DataTask::Backup if !is_outdated => root.without_key(),
        _ if has_nodes_key(store, &root) => root.for_nodes(),
        _ => secret.clone(),
    };
    Ok((repository, root.of_volume(volume)))
}

/// Has the nodes' key added after a successful listing, and records when that is done.
pub(super) fn follow_repository_key(
    raft: &Raft,
    effects: &mut Effects,
    pki: &Pki,
    agents: &Agents,
    end: &ExecEnd,
) {
    let adds_key = end.verb == DataTask::AddKey.verb();
    let lister = end.node.filter(|_| end.done && end.verb == DataTask::List.verb());
    if (!adds_key && lister.is_none()) || !raft.all_report_own_version() {
        return;
    }
    let Ok(secret) = repository_secret(raft, pki) else { return };
    let Some(root) = RootSecret::new(&secret).filter(|root| !has_nodes_key(raft.store(), root)) else {
        return;
    };
    match lister {
        Some(node) => add_nodes_key(raft, effects, agents, node, secret.clone(), root.for_nodes()),
        None if end.done => {
            effects.propose_own(Command::NoteRepositoryKey(root.fingerprint()), Purpose::Nobody);
        }
        None => effects.warn(format!("the nodes' key was not added to the repository: {}", end.outcome)),
    }
}

fn add_nodes_key(
    raft: &Raft,
    effects: &mut Effects,
    agents: &Agents,
    on: NodeId,
    repository: Clear,
    target: Clear,
) {
    let store = raft.store();
    if store.node(on).is_none_or(|node| store.has_outdated_agent(node)) {
        return;
    }
    let order = Some(DataOrder { repository, target, ..DataOrder::default() });
    let work = DataWork { task: DataTask::AddKey, order, ..DataWork::default() };
    let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
    let (task, label, node) = (TaskId::default(), ROOT.to_owned(), store.node_name(on));
    let place = ExecPlace { stream: 0, task, label, on, node, chosen: false };
    let opening = Opening { identity: Identity::Manager(raft.config().member), exec, place };
    // If the node has just disconnected, the next listing tries again.
    let _ = attend(raft, effects, agents, ROOT, vec![opening], false);
}

fn has_nodes_key(store: &Store, root: &RootSecret<'_>) -> bool {
    let keyed = store.cluster().map_or("", |cluster| &cluster.keyed_repository);
    !keyed.is_empty() && keyed == root.fingerprint()
}

fn repository_secret(raft: &Raft, pki: &Pki) -> Result<Clear, ApiError> {
    let name = raft.store().cluster().map_or("", |cluster| &cluster.settings.volume_repository);
    if name.is_empty() {
        let message = message!(NoRepository);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let secret = raft.store().item(ItemKind::Secret, name).ok_or_else(|| not_found("secret", name))?;
    let value = pki.unseal(raft, secret, secret.newest().number);
    value.map_err(|error| {
        ApiError::new(ErrorCode::Conflict, message!(RepositorySecretUnusable { name, error }))
    })
}

fn parse(secret: &Clear) -> Result<RootSecret<'_>, ApiError> {
    let message = message!(RepositorySecretNotText);
    RootSecret::new(secret).ok_or_else(|| ApiError::new(ErrorCode::Conflict, message))
}
