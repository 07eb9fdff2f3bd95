//! Images before stops: in calm worlds a rollout stops no healthy replica on a node that has not
//! fetched the new image, whether that ever comes or not.

use model::{
    node::{Availability, NodeState},
    service::{
        ImagePin, Service, Slot, UpdateOrder,
        task::{DesiredState, Task},
    },
};
use store::Store;

use super::i11_floor::fits_anywhere;
use crate::{knobs::FaultProfile, world::World};

impl World {
    /// Tasks that the managers want stopped now.
    pub(crate) fn check_fetched(&mut self, before: &Store, store: &Store) {
        if self.knobs.profile != FaultProfile::Calm {
            return;
        }
        for task in store.tasks().filter(|task| task.desired == DesiredState::Stopped) {
            let Some(old) = before.task(task.id).filter(|old| old.is_active() && old.observed.is_healthy())
            else {
                continue;
            };
            let (Some(was), Some(service)) = (before.service(task.service), store.service(task.service))
            else {
                continue;
            };
            if !is_by_rollout(was, service, old)
                || !stays_there(before, store, task)
                || !fits_anywhere(service)
            {
                continue;
            }
            self.checks.count("stops after fetches");
            if !self.has_image(service, task) {
                let what = format!("task {} is stopped before its node has the new image", task.id);
                return self.violate("fetch", what, vec![task.id.to_string()]);
            }
        }
    }

    fn has_image(&self, service: &Service, task: &Task) -> bool {
        let Some(host) = self.nodes.iter().find(|host| Some(host.node) == task.node) else { return true };
        let tag = &service.spec.template.container.image;
        let pin = match service.pins.get(&service.template) {
            Some(ImagePin::Digest(pin) | ImagePin::LocalId(pin)) => Some(pin),
            None => None,
        };
        pin.into_iter().chain([tag]).any(|image| host.engine.known_image(image))
    }
}

/// The same stop-first rollout as before, and a replica that has another image.
fn is_by_rollout(before: &Service, now: &Service, task: &Task) -> bool {
    let (Some(was), Some(rollout)) = (&before.rollout, &now.rollout) else { return false };
    let same = (was.target, was.begun(), was.state) == (rollout.target, rollout.begun(), rollout.state);
    let image = |service: &Service, template| {
        service.template_of(template).map(|template| template.container.image.clone())
    };
    let wanted = matches!(task.slot, Slot::Replica(number) if now.rank(number).is_some());
    same && wanted
        && !now.removing
        && rollout.state.is_under_way()
        && now.spec == before.spec
        && now.spec.update.order == UpdateOrder::StopFirst
        && image(now, task.template) != image(now, rollout.target)
}

/// Its node keeps it, and no other task of its slot is there.
fn stays_there(before: &Store, store: &Store, task: &Task) -> bool {
    let fit = |store: &Store| {
        let node = task.node.and_then(|node| store.node(node));
        node.is_some_and(|node| {
            node.state == NodeState::Ready
                && node.facts.engine_ok
                && node.spec.availability == Availability::Active
        })
    };
    let alone = |store: &Store| {
        store.tasks_of_slot(task.service, task.slot).filter(|other| other.is_active()).count() <= 1
    };
    fit(before) && fit(store) && alone(before)
}
