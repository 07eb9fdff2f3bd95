//! The named volumes of a simulated engine, and what a database keeps in one.

use std::collections::BTreeSet;

use agent_core::engine::Change;

use super::{Container, Engine};

/// The contents of a volume that is not empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Files {
    /// The numbers of its rows.
    pub(crate) rows: BTreeSet<u32>,
    /// Grows when a secondary's files become a primary's. As with MariaDB and PostgreSQL, a
    /// secondary cannot follow a primary of a later one.
    pub(crate) timeline: u32,
}

impl Engine {
    /// What a volume has; `None`: it is empty, or not there.
    pub(crate) fn files(&self, volume: &str) -> Option<&Files> {
        self.volumes.get(volume)?.as_ref()
    }

    /// The same to write to; makes the volume, as an engine does.
    pub(crate) fn volume(&mut self, volume: &str) -> &mut Option<Files> {
        self.volumes.entry(volume.to_owned()).or_default()
    }

    /// The containers that run with a volume.
    pub(crate) fn users<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Container> {
        self.live().filter(move |container| container.spec.volumes().any(|name| name == volume))
    }

    /// Removes the containers that do not run, and then the volumes that no container has.
    pub(crate) fn prune(&mut self) {
        let is_stopped = |container: &&Container| !container.is_live() && container.labels.is_some();
        let stopped: Vec<String> =
            self.containers.values().filter(is_stopped).map(|it| it.id.clone()).collect();
        for id in stopped {
            self.tell(&id, Change::Destroyed, "pruned");
            self.containers.remove(&id);
        }
        let containers = &self.containers;
        self.volumes.retain(|name, _| containers.values().any(|container| container.spec.has_volume(name)));
    }

    /// # Errors
    /// A container runs with the volume.
    pub(crate) fn is_unused(&self, volume: &str) -> Result<(), String> {
        self.users(volume).next().map_or(Ok(()), |_| Err(format!("volume {volume} is in use")))
    }
}
