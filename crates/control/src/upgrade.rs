//! Nodes whose agent is [outdated](Store::has_outdated_agent): they get no new tasks, and keep those
//! that they have.
//!
//! Three rules follow from that:
//!
//! - The scheduler filters such a node out.
//! - A slot may still restart there. A task with the spec of the slot's last one, on the same node,
//!   asks nothing new of the agent. It is placed when no other node can take the slot, even if the
//!   service has a newer spec by then.
//! - A rollout stops no replica whose successor could only go to such a node. It waits for the
//!   upgrade as for the end of a freeze, and so does its pre-deploy hook.

use model::{
    node::{Availability, Node, NodeState},
    service::{
        Service, Slot,
        task::{DesiredState, Task},
    },
};
use store::Store;

use crate::{
    home,
    home::Home,
    reconcile::slot::{has_ended_for_good, node_of},
    slots,
    volumes::local_data::Pin,
};

/// The slot's last task, if that has stopped on an outdated node and may be restarted there.
pub(crate) fn restartable<'a>(store: &'a Store, service: &Service, slot: Slot) -> Option<&'a Task> {
    let tasks = store.tasks_of_slot(service.id, slot).filter(|task| task.node.is_some() && !task.stands_by());
    let last = tasks.max_by_key(|task| (task.is_active(), task.since, task.created))?;
    // A job retries a failed task; a service's restart policy has already given up on one.
    let is_final = service.job.is_none() && has_ended_for_good(last);
    let is_outdated = node_of(store, last).is_some_and(|node| store.has_outdated_agent(node));
    (is_outdated && !last.is_active() && !is_final && slot != Slot::HOOK).then_some(last)
}

/// Whether a stopped task was out of service before the newest release finished, as when its
/// service was scaled to zero. That release has replaced its spec, which must not come back.
pub(crate) fn is_superseded(service: &Service, task: &Task) -> bool {
    let finished = service.rollout.as_ref().filter(|_| service.is_rolled_out());
    let stopping = service.template_of(task.template).map(|template| slots::stops_within(template));
    task.desired == DesiredState::Stopped
        && finished.is_some_and(|rollout| task.since <= rollout.since + stopping.unwrap_or_default())
}

/// The first ready node that could take the slot's successor if its agent were upgraded.
pub(crate) fn awaited_node<'a>(store: &'a Store, service: &Service, slot: Slot) -> Option<&'a Node> {
    let template = &service.spec.template;
    let is_awaited = |node: &&Node| {
        store.has_outdated_agent(node) && node.state == NodeState::Ready && template.placement.admits(node)
    };
    match (slot, home::of(store, service, template, slot)) {
        (Slot::Node(node), _)
        | (Slot::Replica(_), Home::At { node, .. } | Home::Pinned(Pin { node, .. })) => {
            store.node(node).filter(is_awaited)
        }
        (Slot::Replica(_), Home::Open { .. }) => store.nodes().find(is_awaited),
        (Slot::Replica(_), Home::Unclear { .. } | Home::Apart { .. }) => None,
    }
}

/// The outdated node that a pre-deploy hook waits for, because the hook itself or the successor of
/// a replica has no other node. Otherwise the hook would time out, or old replicas would serve on a
/// migrated database until the upgrade.
pub(crate) fn awaited_by_hook<'a>(store: &'a Store, service: &Service) -> Option<&'a Node> {
    store.nodes().find(|node| store.has_outdated_agent(node))?;
    let template = &service.spec.template;
    let is_alternative = |node: &Node| {
        let is_open = node.state == NodeState::Ready && node.spec.availability == Availability::Active;
        is_open && !store.has_outdated_agent(node) && template.placement.admits(node)
    };
    let has_alternative = store.nodes().any(is_alternative);
    let can_move = |slot: Slot| {
        let is_free = || matches!(home::of(store, service, template, slot), Home::Open { .. });
        has_alternative && matches!(slot, Slot::Replica(_)) && is_free()
    };
    let replicas =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && task.node.is_some());
    let slots = replicas.map(|task| task.slot).chain([Slot::HOOK]);
    slots.filter(|slot| !can_move(*slot)).find_map(|slot| awaited_node(store, service, slot))
}
