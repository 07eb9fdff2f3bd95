//! I28: a node with an outdated agent gets no new work and loses none.
//!
//! A decision may rest on any recent state, so only what held in all of them is judged.

use model::{
    id::NodeId,
    node::{Availability, NodeState},
    service::{
        Slot,
        task::{DesiredState, Task},
    },
};
use store::Store;

use crate::world::World;

impl World {
    pub(crate) fn check_outdated(&mut self, before: &Store, store: &Store) {
        if !self.knobs.mixed {
            return;
        }
        for task in store.tasks() {
            let Some(node) = task.node else { continue };
            let old = before.task(task.id);
            let is_placed = old.is_none_or(|old| old.node.is_none());
            let is_stopped = old.is_some_and(Task::is_active) && task.desired == DesiredState::Stopped;
            let earlier = || self.checks.recent.iter().map(|(_, state)| state).chain([before]);
            let states = || earlier().chain([store]);
            if !(is_placed || is_stopped) || !states().all(|state| is_outdated(state, node)) {
                continue;
            }
            let problem = if is_placed {
                let is_new = !states().any(|state| has_predecessor(state, task));
                is_new.then_some("is new work for an outdated node")
            } else {
                let serves = earlier().all(|state| serves_alone(state, task));
                let is_lost = serves && states().all(|state| must_stay(state, task));
                is_lost.then_some("was stopped on an outdated node, and no other node can take its slot")
            };
            self.checks.count(if is_placed {
                "restarts on outdated nodes"
            } else {
                "stops on outdated nodes"
            });
            if let Some(problem) = problem {
                return self.violate("I28", format!("task {} {problem}", task.id), vec![task.id.to_string()]);
            }
        }
    }
}

fn is_outdated(store: &Store, node: NodeId) -> bool {
    store.node(node).is_some_and(|node| store.has_outdated_agent(node))
}

/// Whether the task's slot had another task with the same spec on the same node.
fn has_predecessor(store: &Store, task: &Task) -> bool {
    let Some(service) = store.service(task.service) else { return false };
    store.tasks_of_slot(task.service, task.slot).any(|other| {
        (other.id != task.id && other.node == task.node)
            && service.template_of(other.template) == service.template_of(task.template)
    })
}

/// Whether the task is healthy, and the only placed one that its slot wants.
fn serves_alone(store: &Store, task: &Task) -> bool {
    let slot = store.tasks_of_slot(task.service, task.slot);
    let mut placed = slot.filter(|it| it.node.is_some() && (it.is_active() || it.stands_by()));
    placed.next().is_some_and(|it| it.id == task.id && it.observed.is_healthy()) && placed.next().is_none()
}

/// Whether the task's slot is still wanted on its node, and no node could take a successor.
fn must_stay(store: &Store, task: &Task) -> bool {
    let Some((service, node)) = store.service(task.service).zip(task.node.and_then(|id| store.node(id)))
    else {
        return false;
    };
    let is_tied = match task.slot {
        Slot::Node(_) => true,
        Slot::Replica(number) => {
            service.rank(number).is_some() && store.nodes().all(|other| store.has_outdated_agent(other))
        }
    };
    (is_tied && !service.removing && service.job.is_none())
        && (node.state == NodeState::Ready && node.spec.availability != Availability::Drain)
        && service.templates.values().all(|template| template.placement.admits(node))
}
