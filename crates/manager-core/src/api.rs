//! Clients' requests: checks them, turns changes into commands, and answers reads and watches. This
//! is the top layer, and may call all other parts.

use model::time::Instant;

use crate::{
    agents::Agents, audit::Audit, auth::Auth, backup::Backups, effects::Effects, held::OpenStreams,
    images::Images, members::Members, pki::Pki, query::Queries, raft::Raft, routing::Routing,
    volumes::Volumes, watch::Watchers,
};

#[derive(Default)]
pub(crate) struct Api {
    pub(crate) queries: Queries,
    pub(crate) watchers: Watchers,
    pub(crate) held: OpenStreams,
    pub(crate) backups: Backups,
}

/// The parts that a request may need.
pub(crate) struct Parts<'a> {
    pub(crate) raft: &'a mut Raft,
    pub(crate) effects: &'a mut Effects,
    pub(crate) audit: &'a mut Audit,
    pub(crate) pki: &'a mut Pki,
    pub(crate) members: &'a mut Members,
    pub(crate) auth: &'a mut Auth,
    pub(crate) agents: &'a mut Agents,
    pub(crate) images: &'a mut Images,
    pub(crate) routing: &'a Routing,
    pub(crate) volumes: &'a mut Volumes,
}

impl Api {
    /// Has the rights of open streams checked again.
    pub(crate) fn on_identities_changed(&mut self) {
        self.held.identities_changed();
    }

    /// Whether this manager writes backups by a schedule.
    pub(crate) fn has_backup_schedule(&self) -> bool {
        self.backups.is_scheduled
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.held.next_deadline().into_iter().chain(self.watchers.due).min()
    }
}
