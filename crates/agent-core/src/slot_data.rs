//! What a replica's containers take over from each other: anonymous volumes and the host name.
//!
//! The engine makes an anonymous volume for the first container. The task records its name, every
//! later container mounts it by that name, and the managers pass the record to the slot's next task.

use std::cmp::Reverse;

use model::{
    node::session::Assignment,
    service::{
        container::ContainerSpec,
        storage::{SlotData, Storage},
    },
};

use crate::{
    container::{Container, Phase},
    engine::DiscardVolumes,
    task::Task,
};

impl Task {
    /// Updates the record of the task's storage from its assignment and its containers.
    pub(crate) fn record_storage(&mut self) {
        let Some(assignment) = self.assignment.as_ref().filter(|it| it.is_replica && !self.leaving) else {
            return;
        };
        let spec = &assignment.container;
        let mut ran: Vec<&Container> = self.containers.values().filter(|it| it.storage.is_some()).collect();
        ran.sort_by_key(|container| Reverse(container.attempt));
        let mut storage = self.observed.storage.as_deref().unwrap_or(&assignment.data.storage).clone();
        for (target, name) in ran.iter().flat_map(|it| &it.storage).flat_map(|it| &it.volumes) {
            if !is_cache(spec, target) && !storage.volumes.contains_key(target) {
                storage.volumes.insert(target.clone(), name.clone());
            }
        }
        // Only a running container shows which file systems it has.
        if let Some(running) =
            ran.iter().find(|it| it.phase == Phase::Running).and_then(|it| it.storage.as_ref())
        {
            storage.network.clone_from(&running.network);
        }
        // An empty record still says that a container has written to its directories.
        let has_written = !ran.is_empty() && spec.local_directories(&storage).next().is_some();
        if (has_written || !storage.is_empty()) && self.observed.storage.as_deref() != Some(&storage) {
            self.observed.storage = Some(Box::new(storage));
            self.unsaved = true;
        }
    }

    /// The data that the task's next container must find.
    pub(crate) fn slot_data(&self, assignment: &Assignment) -> SlotData {
        let known = self.observed.storage.as_deref().unwrap_or(&assignment.data.storage);
        let volumes =
            known.volumes_of(&assignment.container).map(|(path, name)| (path.clone(), name.clone()));
        let storage = Storage { volumes: volumes.collect(), network: known.network.clone() };
        SlotData { storage, ..assignment.data.clone() }
    }

    /// Whether the task is a hook that takes turns with the replicas of its service.
    pub(crate) fn is_exclusive_hook(&self) -> bool {
        self.assignment.as_ref().is_some_and(|assignment| assignment.data.is_exclusive)
    }

    /// Whether the task's container must not start while `other` has a running one: one of them is
    /// an exclusive hook, or `other` is a predecessor with the same data that is still stopping.
    pub(crate) fn takes_turns_with(&self, other: &Self) -> bool {
        let Some(own) = &self.assignment else { return false };
        let is_predecessor = || {
            // A service that was removed and created again has the same directories.
            let is_same_slot =
                |its: &Assignment| (&its.service_name, its.slot) == (&own.service_name, own.slot);
            !other.is_wanted() && other.assignment.as_ref().is_none_or(is_same_slot)
        };
        let has_data = own.is_replica && (own.container.writes_data() || self.has_anonymous_volumes());
        let has_hook = self.is_exclusive_hook() || other.is_exclusive_hook();
        (has_hook && other.service == self.service) || (has_data && !own.data.overlaps && is_predecessor())
    }

    /// Whether the task has anonymous volumes.
    pub(crate) fn has_anonymous_volumes(&self) -> bool {
        self.observed.storage.as_ref().is_some_and(|storage| !storage.volumes.is_empty())
    }

    /// The anonymous volumes that are removed together with a container. Without an assignment
    /// nothing says that they are disposable.
    pub(crate) fn disposable_volumes(&self, container: &str) -> DiscardVolumes {
        let (Some(assignment), Some(container)) = (&self.assignment, self.containers.get(container)) else {
            return DiscardVolumes::Only(Vec::new());
        };
        if !assignment.is_replica || container.phase == Phase::Created {
            return DiscardVolumes::All;
        }
        let volumes = container.storage.iter().flat_map(|storage| &storage.volumes);
        let caches = volumes.filter(|(target, _)| is_cache(&assignment.container, target));
        DiscardVolumes::Only(caches.map(|(_, name)| name.clone()).collect())
    }
}

fn is_cache(spec: &ContainerSpec, target: &str) -> bool {
    spec.mount_at(target).is_some_and(|mount| mount.cache)
}
