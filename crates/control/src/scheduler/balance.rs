//! Which replicas would be better off on other nodes: looked at when somebody asks for balance, and only then.
//!
//! A move is worth it when the replicas of its service are spread more evenly afterwards, or as evenly and the nodes are.
//! Left alone is what cannot move without a gap or a reason: what stops before its successor starts, keeps data on its
//! node, is spread by a preference of its own, is being released, or is on a node that is frozen.

use std::{cmp::Reverse, collections::BTreeMap};

use model::{
    id::{NodeId, ServiceId, TaskId},
    service::{Mode, Service, task::Task},
};
use store::Store;

use crate::{
    home,
    reconcile::slot::is_healthy,
    scheduler::{Batch, Want, nodes::Nodes, view::built},
    slots,
};

/// So many are moved at once; the next call finds the others.
const MOST: usize = 1_000;

/// Whose tasks stand by on a node, by its number in the scheduler's view.
type Standby = BTreeMap<u32, Vec<ServiceId>>;

/// A replica that another node suits better.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// Which.
    pub task: TaskId,
    /// Its service and slot, such as `ispyb.2`.
    pub replica: String,
    /// Where it is.
    pub from: NodeId,
    /// Where the scheduler would put it now.
    pub to: NodeId,
}

/// The replicas to move for an even load; empty when no move improves it.
pub fn moves(store: &Store) -> Vec<Move> {
    let mut nodes = built(store);
    let mut standby = Standby::new();
    for task in store.tasks().filter(|task| task.stands_by()) {
        if let Some(number) = nodes.holder(task.id) {
            standby.entry(number).or_default().push(task.service);
        }
    }
    let mut batch = Batch::default();
    let mut moves: Vec<Move> = Vec::new();
    let is_frozen = |node| store.freeze_of(node, store.time()).is_some();
    for service in store.services().filter(|service| may_move(store, service)) {
        let is_whole = |task: &&Task| task.is_active() && store.is_current(task) && is_healthy(store, task);
        let mut tasks: Vec<&Task> = store.replicas_of_service(service.id).filter(is_whole).collect();
        tasks.sort_by_key(|task| (Reverse(load(&nodes, &standby, service, task.id)), task.slot));
        for task in tasks {
            let Some(from) = task.node.filter(|node| !is_frozen(*node) && !home::keeps(service, task)) else {
                continue;
            };
            if moves.len() == MOST {
                return moves;
            }
            // It holds the new place for as long as this is worked out.
            let successor = TaskId(u64::MAX - moves.len() as u64);
            let want = Want { service, version: service.template, only: None, avoid: &[], hook: false };
            let Ok((_, to)) = batch.place(&mut nodes, want, || successor) else { break };
            if to == from
                || is_frozen(to)
                || load(&nodes, &standby, service, successor) >= load(&nodes, &standby, service, task.id)
            {
                nodes.release(successor);
                continue;
            }
            nodes.release(task.id);
            let replica = format!("{}.{}", service.spec.name, task.slot);
            moves.push(Move { task: task.id, replica, from, to });
        }
    }
    moves
}

fn may_move(store: &Store, service: &Service) -> bool {
    matches!(service.spec.mode, Mode::Replicated(_))
        && !service.removing
        && service.job.is_none()
        && store.starts_first(service)
        && service.spec.template.placement.spread.is_empty()
        && !slots::is_under_way(service)
}

/// Replicas of the service on a task's node, then all tasks there. What stands by serves nobody
/// and ends by itself, so it is no reason to move.
fn load(nodes: &Nodes, standby: &Standby, service: &Service, task: TaskId) -> (u32, u32) {
    let Some(number) = nodes.holder(task) else { return (0, 0) };
    let of_service = nodes.service(service.id).map_or(0, |load| load.on(number));
    let idle = standby.get(&number).map(Vec::as_slice).unwrap_or_default();
    let own = idle.iter().filter(|id| **id == service.id).count();
    (of_service.saturating_sub(own as u32), nodes.usage(number).tasks().saturating_sub(idle.len() as u32))
}
