//! After a restore, doubts the homes of volumes that may have moved since the backup.

use std::{collections::BTreeMap, time::Duration};

use model::{
    cluster::{ClusterSettings, UNKNOWN_HOME},
    command::Command,
    id::NodeId,
    node::{Node, session::Fence},
    service::{Mode, Service, container::Mount, task::Task},
};
use store::Store;

use crate::{
    agents::{Agents, session::Hello},
    effects::{Effects, proposals::Purpose},
    raft::Raft,
    recover::TERM_GAP,
};

/// Nodes find a restored manager within this time; docs/cluster.md names it.
const ALL_CONNECT: Duration = Duration::from_secs(12);

/// Whether a service has one replica at most, and so its volumes one home.
fn is_single(service: &Service) -> bool {
    matches!(service.spec.mode, Mode::Replicated(0 | 1)) && service.job.is_none()
}

impl Agents {
    /// A node has a volume whose one writer the state knows elsewhere, and it did not have it at
    /// the backup, or got a replica for it since: it was moved, or has failed over. Its old home
    /// must not be believed.
    pub(super) fn doubt_homes(&mut self, store: &Store, effects: &mut Effects, node: NodeId, hello: &Hello) {
        if !hello.is_from_before {
            return;
        }
        self.lead.iter_mut().for_each(|lead| lead.is_recovered = true);
        // The fence is only the node's word.
        let cluster = store.cluster().filter(|cluster| cluster.restored.is_some());
        let Some((cluster, known)) = cluster.zip(store.node(node)) else { return };
        let is_elsewhere = |service: &&Service| {
            is_single(service)
                && !store.tasks_of_service(service.id).any(|task| task.is_active() && task.node == Some(node))
        };
        let is_new = |name: &str| hello.facts.volumes.contains(name) && !known.facts.volumes.contains(name);
        let is_written = |name: &str| {
            let mut later =
                hello.writers.iter().filter(|(task, _)| store.task(*task).is_none_or(|it| it.node.is_none()));
            later.any(|(_, volume)| volume == name)
        };
        // A node that was lost before a failover, and comes back late, must not stop what runs.
        let is_decided = |service: &Service| {
            let mut later =
                store.tasks_of_service(service.id).filter(|task| Some(task.created) > cluster.restored);
            later.any(|task| !task.observed.container.is_empty())
        };
        let moved = store.services().filter(is_elsewhere).flat_map(|service| {
            let volumes = service.spec.template.container.mounts.iter().filter_map(Mount::exclusive_volume);
            volumes.filter(|name| is_new(name) || (is_written(name) && !is_decided(service)))
        });
        // Between its runs nothing else knows where a cron's volume is.
        let jobs = store.crons().map(|cron| &cron.spec.job).filter(|job| job.mode != Mode::Global);
        let of_crons =
            jobs.flat_map(|job| &job.template.container.mounts).filter_map(Mount::exclusive_volume);
        let is_known = |name: &str| store.nodes().any(|other| other.facts.volumes.contains(name));
        let has_service = |name: &str| store.services_with(name).any(|it| it.job.is_none());
        let moved = moved.chain(of_crons.filter(|name| is_new(name) && is_known(name) && !has_service(name)));
        let moved = moved.filter(|name| cluster.settings.volume_homes.get(*name) != Some(&node));
        let moved = moved.chain(may_have_left(store, node, hello));
        let volume_homes: BTreeMap<_, _> = moved.map(|name| (name.to_owned(), UNKNOWN_HOME)).collect();
        if !volume_homes.is_empty() {
            let settings = ClusterSettings { volume_homes, ..cluster.settings.clone() };
            effects.propose_own(Command::SetSettings(settings), Purpose::Nobody);
        }
    }

    /// Whether leases and backups wait until all nodes had time to connect. A node that was lost
    /// before a failover still has its replica, and would start it on the old copy.
    pub(crate) fn awaits_nodes_after_restore(&self, raft: &Raft) -> bool {
        self.lead.as_ref().is_some_and(|lead| lead.is_recovered && raft.has_led_for_less_than(ALL_CONNECT))
    }
}

/// Whether an agent with this fence has had no session since a recovery.
pub(super) fn is_from_before(raft: &Raft, fence: Option<Fence>) -> bool {
    fence.is_some_and(|fence| fence.term.saturating_add(TERM_GAP / 2) < raft.node().term())
}

/// Whether the state has a task begun that the node has forgotten since. It counts attempts
/// from the start, and its reports would be taken for old ones.
pub(super) fn has_forgotten_tasks(store: &Store, node: &Node, hello: &Hello) -> bool {
    let is_begun = |task: &&Task| task.observed.attempt > 0 && !task.observed.state.is_terminal();
    let mut begun = store.tasks_on_node(node.id).filter(is_begun);
    hello.is_from_before && begun.any(|task| hello.reports.iter().all(|report| report.task != task.id))
}

/// The volumes whose one writer a node has forgotten, unless it has a later one and no other
/// node had a copy. Nothing else shows a move to a node that has no replica for it, or that has
/// not come yet, and the next release would start here.
fn may_have_left<'s>(store: &'s Store, node: NodeId, hello: &Hello) -> Vec<&'s str> {
    let restored = store.cluster().and_then(|it| it.restored);
    let is_forgotten = |task: &&Task| {
        restored.is_some_and(|at| task.created < at)
            && !task.observed.state.is_terminal()
            && hello.reports.iter().all(|report| report.task != task.id)
            && hello.writers.iter().all(|(writer, _)| *writer != task.id)
    };
    let tasks = store.tasks_on_node(node).filter(is_forgotten);
    let services = tasks.filter_map(|task| store.service(task.service)).filter(|it| is_single(it));
    let mounts = services.flat_map(|service| &service.spec.template.container.mounts);
    let may_be_elsewhere = |name: &&str| {
        let is_written = hello.writers.iter().any(|(_, volume)| volume == name);
        store.nodes().any(|it| it.id != node && (!is_written || it.facts.volumes.contains(*name)))
    };
    let is_named_elsewhere = |name: &str| {
        let home = store.cluster().and_then(|cluster| cluster.settings.volume_homes.get(name));
        home.is_some_and(|home| *home != node)
    };
    mounts
        .filter_map(Mount::exclusive_volume)
        .filter(may_be_elsewhere)
        .filter(|it| !is_named_elsewhere(it))
        .collect()
}
