//! Slots of a global service: one for every node that its constraints admit.
//!
//! A node that cannot be heard keeps its task: nothing else could do that node's work. A paused node keeps its task and
//! gets no new one; a drained one loses it.

use model::{
    node::{Availability, Node, NodeState},
    service::{Service, TaskTemplate},
};
use store::Store;

/// Whether the node should have a task of the template; `has_task`: it has one now.
pub fn wants(template: &TaskTemplate, node: &Node, has_task: bool) -> bool {
    let admitted = template.placement.admits(node);
    let open = node.state == NodeState::Ready && node.spec.availability == Availability::Active;
    admitted && node.spec.availability != Availability::Drain && (open || has_task)
}

/// Whether the node should get a task of the service if it has none. A job leaves an outdated node
/// out, as it does a paused one, because the upgrade may come long after the job's deadline.
pub(crate) fn is_open(store: &Store, service: &Service, node: &Node) -> bool {
    wants(&service.spec.template, node, false) && !(service.job.is_some() && store.has_outdated_agent(node))
}
