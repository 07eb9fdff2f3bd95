//! Backups of volumes and the way back: which node does it, and what it needs for that. The stream between the client and
//! the agent is that of a command in a task (see `exec`), and so are its bounds and its records.

use model::{
    access::identity::Identity,
    command::Command,
    exec::{Exec, Work},
    id::{NodeId, TaskId},
    message,
    node::NodeClass,
    request::{ApiError, ExecPlace},
    service::{Mode, Service},
    volume::{BackupPlan, DataOrder, DataTask, DataWork, MoveStep},
};
use store::Store;

use crate::{
    agents::Agents,
    effects::{Effects, execs::Opening},
    lookup::{
        conflict,
        volumes::{home_of, nodes_with_data, writers_of, writes},
    },
    pki::Pki,
    raft::Raft,
    volumes::{
        Volumes,
        hooks::task_for_hook,
        move_checks::{is_in_doubt, keeps_home_while_moved, migration_of, runs_once},
        repositories::repositories,
    },
};

/// The only way, and what it costs.
pub(super) fn how_to_end_backup(volume: &str) -> String {
    format!(
        "to end it: orchctl volume set {volume} --no-backup, and then declare the schedule again, which that removes"
    )
}

impl Volumes {
    /// Chooses the node that works on a volume's data, and the container that its hook runs in.
    ///
    /// # Errors
    /// Nobody knows which node has the volume, it cannot be asked now, or the hook may not be run.
    pub(crate) fn place_data(
        &self,
        raft: &Raft,
        effects: &Effects,
        agents: &Agents,
        identity: &Identity,
        volume: &str,
        mut exec: Box<Exec>,
    ) -> Result<Opening, ApiError> {
        let store = raft.store();
        let Work::Data(work) = &mut exec.work else {
            return Err(ApiError::internal("a command in a task was taken for a backup"));
        };
        work.order = None;
        if work.task == DataTask::Backup && store.is_rehearsal() {
            return Err(conflict(message!(SnapshotOfRehearsal)));
        }
        if work.task == DataTask::Backup && work.node.is_none() && is_in_doubt(store, volume) {
            return Err(conflict(message!(BackupHomeUnknown { volume })));
        }
        if let Some(plan) =
            backup_plan(store, volume).filter(|_| work.task == DataTask::Backup && work.hook.is_none())
        {
            work.hook.clone_from(&plan.hook);
            let (keep, verify) = (plan.keep, plan.verify.clone());
            work.order = Some(DataOrder { keep, verify, ..DataOrder::default() });
        }
        // Whoever names an empty one wants the files.
        work.hook = work.hook.take().filter(|hook| !hook.is_empty());
        let (has_copies, is_restore) =
            (has_copy_per_node(store, volume), matches!(work.task, DataTask::Restore { .. }));
        let on = match &work.node {
            Some(node) => store.resolve_node(node)?.id,
            // The one whose replica runs is the least likely to be meant.
            None if has_copies && is_restore => {
                let message = message!(RestoreTargetAmbiguous { volume });
                return Err(conflict(message));
            }
            None => node_with(raft, agents, volume, work)?,
        };
        let is_of_home = work.task == DataTask::Backup && !has_copies;
        let home = if is_of_home { node_with(raft, agents, volume, work).ok() } else { None };
        let is_of_copy = if is_restore { !store.has_home(volume) } else { may_have_copies(store, volume) };
        work.order.get_or_insert_default().copy = is_of_copy.then_some(on);
        if store.node(home.unwrap_or(on)).is_none() {
            return Err(conflict(message!(BackupHomeRemoved { volume })));
        }
        let node = store.node_name(on);
        if let Some(home) = home.filter(|home| *home != on) {
            return Err(conflict(message!(BackupOfOtherCopy { volume, home: store.node_name(home), node })));
        }
        if agents.connection_of(Some(on)).is_none() {
            return Err(agents.not_connected(raft, Some(on), message!(NodeNotConnected { node })));
        }
        let moving = store.volume(volume).and_then(|volume| volume.spec.moving.as_deref());
        let moving = moving.filter(|moving| moving.is_under_way());
        let is_own = matches!(identity, Identity::Manager(_));
        if let Some(moving) = moving.filter(|_| !is_own && !work.task.is_read()) {
            let to = store.node_name(moving.to);
            return Err(conflict(message!(VolumeInTransit { volume, to })));
        }
        if !is_own {
            self.has_volume_to_itself(store, effects, volume, &work.task, on)?;
        }
        // What a lost node took with it is healed in beam time too, and services that a move has
        // stopped are not left waiting.
        let is_urgent =
            is_own && moving.is_some_and(|it| it.failover.is_some() || it.step == MoveStep::CopyRest);
        if exec.despite_freeze.is_none() && !work.task.is_read() && !is_urgent {
            let hint = match work.task {
                _ if is_own && moving.is_some() => "Move it afterwards",
                DataTask::Create(_) | DataTask::Remove { .. } => "Do it afterwards",
                _ => "Whoever operates the cluster may say --despite-freeze REASON",
            };
            raft.not_frozen(std::iter::once(on), hint)?;
        }
        let is_verified = work.order.as_ref().is_some_and(|order| order.verify.is_some());
        let task = match &work.hook {
            None if !is_verified => TaskId::default(),
            _ => task_for_hook(raft, identity, volume, on)?,
        };
        let place = ExecPlace { stream: 0, task, label: volume.to_owned(), on, node, chosen: false };
        Ok(Opening { identity: identity.clone(), exec, place })
    }

    /// # Errors
    /// A backup beside a restore or a removal `on` its node would be of half of each, count as the
    /// newest one and push a good one out.
    pub(crate) fn has_volume_to_itself(
        &self,
        store: &Store,
        effects: &Effects,
        volume: &str,
        task: &DataTask,
        on: NodeId,
    ) -> Result<(), ApiError> {
        let replaces = matches!(task, DataTask::Restore { .. } | DataTask::Remove { .. });

        let is_other_copy = || home_of(store, volume).is_ok_and(|home| home != on);
        if !replaces && *task != DataTask::Backup || is_other_copy() {
            return Ok(());
        }
        effects.execs().not_restoring(volume)?;
        // What runs once would be killed, or work on half of the data.
        if matches!(task, DataTask::Restore { .. })
            && let Some(user) = runs_once(store, volume, on).or_else(|| migration_of(store, volume))
        {
            return Err(conflict(message!(RestoreBlocked { volume, detail: user })));
        }
        let is_scheduled = self.lead.as_ref().is_some_and(|lead| lead.volume_plans.is_running(volume));
        let schedule = format!("its schedule; {}", how_to_end_backup(volume));
        match effects.execs().backing_up(volume).or(is_scheduled.then_some(&*schedule)).filter(|_| replaces) {
            Some(whom) => Err(conflict(message!(BackupInProgress { volume, whom }))),
            None => Ok(()),
        }
    }
}

/// # Errors
/// The node is not found, or a restore or move of the volume is under way.
pub(crate) fn set_volume_home(
    store: &Store,
    effects: &Effects,
    volume: &str,
    node: &str,
) -> Result<Command, ApiError> {
    let node = store.resolve_node(node)?.id;
    effects.execs().not_restoring_elsewhere(volume, node)?;
    keeps_home_while_moved(store, volume, node)?;
    Ok(store.confirmation(volume, node))
}

/// Whether a volume has no home, and is written to on several nodes by what runs once on each,
/// or was. Not one that a job has looked at on a second node.
fn may_have_copies(store: &Store, volume: &str) -> bool {
    let is_spread = |it: &Service| {
        writes(it, volume) && (it.spec.mode == Mode::Global || it.spec.template.placement.max_per_node == 1)
    };
    let was_spread = || {
        store.volume(volume).is_some_and(|known| known.spec.written_on.is_none())
            && store.nodes().filter(|node| node.facts.volumes.contains(volume)).count() > 1
    };
    !store.has_home(volume)
        && match store.last_written_on(volume).len() {
            0 => was_spread(),
            written => written > 1 && store.services_with(volume).any(is_spread),
        }
}

/// Whether it [may have copies](Self::may_have_copies), unless one of them is the one in use:
/// that of a service with a single replica.
pub(super) fn has_copy_per_node(store: &Store, volume: &str) -> bool {
    may_have_copies(store, volume) && writers_of(store, volume).all(|it| it.spec.mode != Mode::Replicated(1))
}

pub(super) fn backup_plan<'s>(store: &'s Store, volume: &str) -> Option<&'s BackupPlan> {
    store.volume(volume)?.spec.backup.as_ref()
}

/// The node on which work on a volume is done.
fn node_with(raft: &Raft, agents: &Agents, volume: &str, work: &DataWork) -> Result<NodeId, ApiError> {
    let store = raft.store();
    if matches!(work.task, DataTask::Create(_)) {
        let mut nodes = store.nodes().map(|node| node.id);
        return match (nodes.next(), nodes.next()) {
            (Some(only), None) => Ok(only),
            _ => Err(conflict(message!(NodeRequired))),
        };
    }
    let nodes = nodes_with_data(store, volume);
    let is_ready = |node: &NodeId| agents.connection_of(Some(*node)).is_some();
    // Every node reaches the repository.
    if work.task == DataTask::List && !nodes.iter().any(is_ready) {
        // It gets the repository's secret: a workstation only if no server can.
        let ready = store.nodes().filter(|node| is_ready(&node.id));
        let ready = ready
            .min_by_key(|node| (store.has_outdated_agent(node), node.spec.class == NodeClass::Workstation))
            .map(|node| node.id);
        let coming = store.nodes().map(|node| node.id).find(|node| agents.is_coming(raft, *node));
        let message = message!(NoNodeForRepository);
        return ready.ok_or_else(|| agents.not_connected(raft, coming, message));
    }
    match work.task {
        DataTask::Restore { .. } if nodes.is_empty() => {
            Err(conflict(message!(RestoreTargetRequired { volume })))
        }
        DataTask::List => Ok(nodes.into_iter().find(is_ready).unwrap_or_default()),
        _ => home_of(store, volume),
    }
}

/// The work with all that its agent needs.
///
/// # Errors
/// No repository is declared, or it cannot be opened.
pub(crate) fn with_order(
    raft: &Raft,
    pki: &Pki,
    place: &ExecPlace,
    mut exec: Box<Exec>,
) -> Result<Box<Exec>, ApiError> {
    let volume = place.label.as_str();
    let Work::Data(work) = &mut exec.work else { return Ok(exec) };
    if !work.task.needs_repository() {
        work.order = Some(DataOrder { volume: volume.to_owned(), ..DataOrder::default() });
        return Ok(exec);
    }
    let (repository, target) = repositories(raft, pki, volume, &work.task, place.on)?;
    // Copies that somebody asked for remove no others.
    let DataOrder { keep, verify, copy, .. } = work.order.take().unwrap_or_default();
    let (volume, at) = (volume.to_owned(), Some(raft.cluster_time()));
    work.order = Some(DataOrder { volume, repository, target, keep, verify, is_failover: false, at, copy });
    Ok(exec)
}
