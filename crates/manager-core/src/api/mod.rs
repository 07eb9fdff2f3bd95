//! Clients' requests: checks them, turns changes into commands, and answers reads and watches. This
//! is the top layer, and may call all other parts.

mod autoscaler;
pub(crate) mod backup;
pub(crate) mod changes;
mod crons;
mod exec;
mod items;
mod log_plans;
mod log_search;
mod networks;
mod nodes;
mod preview;
mod reads;
mod releases;
pub(crate) mod requests;
mod services;
mod stacks;
mod streams;
mod teams;
mod watch;

use model::time::Instant;
use model::{id::NodeId, service::autoscale::LoadSample};
use store::Store;

use crate::{
    agents::Agents,
    api::{backup::Backups, requests::Queries, stacks::Stacks, streams::OpenStreams, watch::Watchers},
    audit::Audit,
    auth::Auth,
    effects::Effects,
    images::Images,
    members::Members,
    pki::Pki,
    raft::Raft,
    routing::Routing,
    volumes::Volumes,
};

#[derive(Default)]
pub(crate) struct Api {
    queries: Queries,
    watchers: Watchers,
    held: OpenStreams,
    backups: Backups,
    stacks: Stacks,
    autoscaler: autoscaler::Autoscaler,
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

    /// Scales the services whose load asks for it.
    pub(crate) fn autoscale(&mut self, parts: &mut Parts<'_>) {
        self.autoscaler.run(parts);
    }

    /// A node has measured the load of replicas.
    pub(crate) fn on_load(&mut self, store: &Store, node: NodeId, samples: &[LoadSample]) {
        self.autoscaler.on_load(store, node, samples);
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.held.next_deadline().into_iter().chain(self.watchers.due).min()
    }
}
