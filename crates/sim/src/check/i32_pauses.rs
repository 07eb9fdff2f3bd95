//! I32: a pause of a node is no loss. A replica that allows no second one is not replaced before its node has
//! been silent for 15 s, and a service's last healthy replicas stay in its route while their servers are down.
//! That such a replica does not go on beside its replacement is part of I5.

use std::time::Duration;

use control::routes;
use model::{
    node::{Availability, Node, NodeClass, NodeState},
    service::{Mode, Service, Slot, task::Task},
};
use store::Store;

use crate::world::World;

const SILENCE: Duration = Duration::from_secs(15);
/// A decision may have been made on a spec that was replaced this recently.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);

impl World {
    pub(crate) fn check_pauses(&mut self, before: &Store, store: &Store) {
        for node in before.nodes().filter(|node| node.state == NodeState::Down) {
            for old in before.tasks_on_node(node.id).filter(|task| task.is_active()) {
                let Some(service) = before.service(old.service) else { continue };
                if is_cut_off(before, service, old, node) {
                    let what =
                        format!("service {} has no route to its last replica {}", service.spec.name, old.id);
                    return self.violate("I32", what, vec![old.id.to_string()]);
                }
                let is_new = |task: &&Task| task.node.is_some() && before.task(task.id).is_none();
                let Some(new) = store.tasks_of_slot(old.service, old.slot).find(is_new) else { continue };
                if !has_to_wait(before, service, old, node) || new.created < service.updated + DECIDED_WITHIN
                {
                    continue;
                }
                self.checks.count("replicas replaced after a wait for their node");
                self.checks.exclusive.insert(old.id, new.id);
                let silence = new.created.since(node.since) + before.patience(node.spec.class);
                if silence < SILENCE {
                    let what = format!("task {} was replaced after a silence of {silence:?}", old.id);
                    return self.violate("I32", what, vec![old.id.to_string(), new.id.to_string()]);
                }
            }
        }
    }
}

fn is_cut_off(store: &Store, service: &Service, task: &Task, node: &Node) -> bool {
    (node.spec.class == NodeClass::Server && task.observed.is_healthy() && task.slot != Slot::HOOK)
        && !control::failover::is_filling(store, service)
        && routes::service_route(store, service).is_some_and(|route| route.endpoints.is_empty())
}

fn has_to_wait(store: &Store, service: &Service, task: &Task, node: &Node) -> bool {
    let spec = &service.spec;
    let may_stay = node.spec.availability != Availability::Drain && spec.template.placement.admits(node);
    (spec.job.is_none() && spec.mode != Mode::Global && spec.lost_after.is_none())
        && (spec.template.container.lease.is_none() && !spec.may_overlap_across_nodes())
        && (store.is_current(task) && task.slot != Slot::HOOK && may_stay)
}
