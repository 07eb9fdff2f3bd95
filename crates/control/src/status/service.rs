//! What the conditions of a service are judged by, besides its tasks.

use model::{
    node::Node,
    request::TaskNode,
    service::{Mode, Service, task::Task},
};
use store::Store;

use super::explain::is_given_up;
use crate::reconcile::global;

/// What matters of a node for the tasks on it.
pub fn task_node(store: &Store, node: &Node) -> TaskNode {
    TaskNode {
        id: node.id,
        name: node.facts.hostname.clone(),
        state: node.state,
        engine_lost: node.facts.engine_lost,
        engine_down: !node.facts.engine_ok,
        class: node.spec.class,
        frozen: store.freeze_of(node.id, store.time()).is_some(),
    }
}

/// How many tasks a service should have.
pub fn wanted_tasks(store: &Store, service: &Service) -> u32 {
    let counts = |task: &&Task| task.is_active() || is_given_up(store, service, task);
    wanted_beside(store, service, count(store.replicas_of_service(service.id).filter(counts)))
}

/// The same, if `active` tasks count as its own.
pub fn wanted_beside(store: &Store, service: &Service, active: u32) -> u32 {
    match service.spec.mode {
        _ if service.job.is_some() => active,
        _ if service.removing => 0,
        Mode::Replicated(count) => count,
        // Until its first tasks are made, none of none would count as all.
        Mode::Global if store.tasks_of_service(service.id).next().is_none() => {
            count(store.nodes().filter(|node| global::wants(&service.spec.template, node, false)))
        }
        Mode::Global => active,
    }
}

fn count<T>(all: impl Iterator<Item = T>) -> u32 {
    u32::try_from(all.count()).unwrap_or(u32::MAX)
}
