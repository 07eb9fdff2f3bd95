//! I4: per slot at most one task is desired running, two while a start-first update replaces one by the other.

use std::collections::BTreeSet;

use model::{
    id::{ServiceId, TaskId},
    service::{UpdateOrder, task::Task},
};
use store::Store;

use crate::world::World;

/// Tasks of one slot that were made to live side by side for a while.
#[derive(Debug, Default)]
pub(crate) struct Pairs(BTreeSet<(TaskId, TaskId)>);

impl Pairs {
    pub(crate) fn insert(&mut self, one: TaskId, other: TaskId) {
        self.0.insert((one.min(other), one.max(other)));
    }

    pub(crate) fn contains(&self, one: TaskId, other: TaskId) -> bool {
        self.0.contains(&(one.min(other), one.max(other)))
    }
}

impl World {
    /// Every task that is new stands alone in its slot, or beside one that it replaces start-first.
    pub(crate) fn check_slots(&mut self, before: &Store, store: &Store) {
        let stood_by = |task: &&Task| before.task(task.id).is_some_and(Task::stands_by);
        for _ in store.tasks().filter(|task| task.stands_by() && !stood_by(task)) {
            self.checks.count("replicas kept for a rollback");
        }
        for task in store.tasks().filter(|task| task.is_active()).filter(stood_by) {
            self.checks.count("replicas recalled for a rollback");
            self.checks.rotation.recalled.insert(task.id);
            let others = store.tasks_of_slot(task.service, task.slot).filter(|other| other.id != task.id);
            others.for_each(|other| self.checks.pairs.insert(task.id, other.id));
        }
        // One that is stopped as a standby lives a moment longer, beside a start that is under way.
        for task in store.tasks().filter(|task| !task.is_active() && !task.stands_by()).filter(stood_by) {
            let placed = before.tasks_of_slot(task.service, task.slot).filter(|other| other.node.is_some());
            placed.for_each(|other| self.checks.pairs.insert(task.id, other.id));
        }
        for task in store.tasks().filter(|task| task.is_active() && before.task(task.id).is_none()) {
            let others = store.tasks_of_slot(task.service, task.slot);
            let others: Vec<_> = others
                .filter(|other| other.is_active() && other.id != task.id)
                .map(|other| other.id)
                .collect();
            let [other] = others[..] else {
                if others.is_empty() {
                    continue;
                }
                let what =
                    format!("slot {} of service {} has three tasks desired running", task.slot, task.service);
                return self.violate("I4", what, vec![task.id.to_string()]);
            };
            if !is_start_first(before, task.service) && !is_start_first(store, task.service) {
                let what = format!(
                    "slot {} of service {} was filled by task {} beside task {other}",
                    task.slot, task.service, task.id
                );
                return self.violate("I4", what, vec![task.id.to_string(), other.to_string()]);
            }
            self.checks.pairs.insert(task.id, other);
            // What stands by stays through a release that skips an unfinished one: the way back
            // still leads to it.
            let rollout = store.service(task.service).and_then(|service| service.rollout.as_ref());
            if rollout.is_some_and(|it| it.from.is_some_and(|from| from.0 + 1 < it.target.0)) {
                let kept = store.tasks_of_slot(task.service, task.slot).filter(|other| other.stands_by());
                kept.for_each(|kept| self.checks.pairs.insert(task.id, kept.id));
            }
        }
    }
}

fn is_start_first(store: &Store, service: ServiceId) -> bool {
    store.service(service).is_some_and(|service| service.spec.update.order != UpdateOrder::StopFirst)
}
