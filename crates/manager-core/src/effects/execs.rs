//! The commands that clients run in containers or on volumes. Each ends with its request.

use model::{
    access::identity::Identity,
    command::Command,
    exec::Exec,
    id::NodeId,
    message,
    request::{ApiError, ErrorCode, ExecPlace},
    service::{Mode, Service},
};
use store::Store;

use crate::effects::requests::ByHandle;

/// Commands that run.
#[derive(Default)]
pub(crate) struct Execs(ByHandle<Running>);

pub(crate) struct Running {
    pub(crate) whose: String,
    pub(crate) on: NodeId,
    /// The volume that it restores.
    pub(crate) restores: Option<String>,
    /// It does so in a replica, by a hook.
    pub(crate) has_hook: bool,
    /// The volume that it backs up.
    pub(crate) backs_up: Option<String>,
}

impl Execs {
    /// # Errors
    /// Somebody restores this volume.
    pub(crate) fn not_restoring(&self, volume: &str) -> Result<(), ApiError> {
        let restores = |running: &&Running| running.restores.as_deref() == Some(volume);
        let Some(Running { whose, .. }) = self.0.values().find(restores) else { return Ok(()) };
        Err(ApiError::new(ErrorCode::Conflict, message!(VolumeBeingRestored { volume, whose })))
    }

    /// # Errors
    /// Somebody restores this volume on another node than `home`.
    pub(crate) fn not_restoring_elsewhere(&self, volume: &str, home: NodeId) -> Result<(), ApiError> {
        let is_elsewhere = |it: &Running| it.restores.as_deref() == Some(volume) && it.on != home;
        if self.0.values().any(is_elsewhere) { self.not_restoring(volume) } else { Ok(()) }
    }

    /// # Errors
    /// The command would stop a replica that reads a dump, and leave a part of that in service.
    pub(crate) fn is_not_cut_by(&self, store: &Store, command: &Command) -> Result<(), ApiError> {
        let is_stopped = |service: &Service| match command {
            Command::ScaleServices(scales) => scales.contains(&(service.id, 0)),
            Command::UpdateService { id, spec, .. } => {
                *id == service.id
                    && (spec.template != service.spec.template || spec.mode == Mode::Replicated(0))
            }
            Command::RollbackService { id, .. } => *id == service.id,
            _ => false,
        };
        let mut volumes = self.0.values().filter(|it| it.has_hook).filter_map(|it| it.restores.as_deref());
        let is_cut = |volume: &&str| {
            store.services().any(|it| it.spec.template.container.writes_volume(volume) && is_stopped(it))
        };
        volumes.find(is_cut).map_or(Ok(()), |volume| self.not_restoring(volume))
    }

    /// Who backs this volume up by hand.
    pub(crate) fn backing_up(&self, volume: &str) -> Option<&str> {
        let found = self.0.values().find(|running| running.backs_up.as_deref() == Some(volume));
        found.map(|running| &*running.whose)
    }

    /// How many commands a holder of credentials runs.
    pub(crate) fn count_of(&self, holder: &str) -> usize {
        self.0.values().filter(|running| running.whose == holder).count()
    }

    /// The handles of the commands that match.
    pub(crate) fn handles(&self, matches: impl Fn(&Running) -> bool) -> Vec<u64> {
        self.0.iter().filter(|(_, running)| matches(running)).map(|(handle, _)| *handle).collect()
    }

    pub(crate) fn insert(&mut self, handle: u64, running: Running) {
        self.0.insert(handle, running);
    }

    pub(crate) fn remove(&mut self, handle: u64) {
        self.0.remove(&handle);
    }
}

/// A command that waits until it is on record.
#[derive(Debug, Clone)]
pub(crate) struct Opening {
    pub(crate) identity: Identity,
    pub(crate) exec: Box<Exec>,
    /// Where its stream will come from; the number is chosen last.
    pub(crate) place: ExecPlace,
}
