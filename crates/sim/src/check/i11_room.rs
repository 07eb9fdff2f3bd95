//! I11: a replica that a release has stopped gets a place for its successor, where that asks for
//! the same and nothing has happened to its node. In calm worlds.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::{NodeId, ServiceId},
    node::{Availability, NodeSpec},
    service::{
        Slot, TaskTemplate, TemplateVersion,
        task::{DesiredState, Task},
    },
};
use store::Store;

use crate::world::World;

/// For so long a successor may wait for room after the old container has gone.
const WAITS: Duration = Duration::from_secs(3);

/// Slots whose healthy replica was stopped for a release: for which, and its node as it was then.
pub(crate) type Emptied = BTreeMap<(ServiceId, Slot), (TemplateVersion, NodeId, NodeSpec)>;

impl World {
    pub(crate) fn check_room(&mut self, before: &Store, store: &Store) {
        if self.knobs.is_rough() {
            return;
        }
        for task in store.tasks().filter(|task| task.desired == DesiredState::Stopped) {
            let old = before.task(task.id).filter(|old| old.is_active() && old.observed.is_healthy());
            let emptied = old.and_then(|old| emptied_for_release(before, old));
            self.checks.emptied.extend(emptied.map(|emptied| ((task.service, task.slot), emptied)));
        }
        let is_placed = |task: &Task| task.is_active() && task.node.is_some();
        let has_waited = |task: &Task| before.task(task.id).is_some_and(|old| old.pending.is_some());
        self.checks.emptied.retain(|(service, slot), (target, node, spec)| {
            // As many replicas run as before where one of its own that had no room takes the place.
            let succeeds =
                |task: &Task| task.node == Some(*node) && task.template == *target && has_waited(task);
            store.service(*service).is_some_and(|service| service.template == *target)
                && store.node(*node).is_some_and(|node| node.spec == *spec)
                && !store.tasks_of_slot(*service, *slot).any(is_placed)
                && !store.tasks_of_service(*service).any(succeeds)
        });
        let stranded = self.checks.emptied.keys().find_map(|(service, slot)| {
            let tasks = || store.tasks_of_slot(*service, *slot);
            let since = tasks().map(|task| task.since).max()?;
            let is_refused = |task: &&Task| task.pending.as_ref().is_some_and(|why| !why.filters.is_empty());
            let task = tasks().filter(|task| task.is_active()).find(is_refused)?;
            (!tasks().any(Task::may_have_container) && store.time() > since + WAITS).then_some(task)
        });
        if let Some(task) = stranded {
            let what = format!(
                "a release has stopped a replica, and task {} has no place: {:?}",
                task.id, task.pending
            );
            self.violate("I11", what, vec![task.id.to_string(), "node n".to_owned()]);
        }
    }
}

fn emptied_for_release(store: &Store, old: &Task) -> Option<(TemplateVersion, NodeId, NodeSpec)> {
    let (service, node) = (store.service(old.service)?, store.node(old.node?)?);
    let demands = |template: &TaskTemplate| {
        let container = &template.container;
        (
            template.placement.clone(),
            container.resources.cpu_reserve_millis,
            container.ports.clone(),
            container.counted.clone(),
        )
    };
    let is_wanted = matches!(old.slot, Slot::Replica(number) if service.rank(number).is_some());
    let may_stay =
        node.spec.availability != Availability::Drain && service.spec.template.placement.admits(node);
    let is_same = demands(service.template_of(old.template)?) == demands(&service.spec.template);
    (is_wanted && may_stay && is_same && !store.is_current(old) && !service.removing)
        .then(|| (service.template, node.id, node.spec.clone()))
}
