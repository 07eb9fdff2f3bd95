//! The agents' sessions: which nodes are connected and alive, what they report, and what they are
//! told to run.

pub(crate) mod batches;
mod checkpoint;
pub(crate) mod clock_skew;
pub(crate) mod dispatch;
pub(crate) mod files;
mod leases;
mod liveness;
mod reports;
mod restore_credentials;
mod restore_differences;
pub(crate) mod restore_guard;
mod restore_homes;
mod session;
pub(crate) mod volume_copies;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use control::Liveness;
use model::{
    cluster::ObjectKind,
    id::{NodeId, ServiceId},
    service::TemplateVersion,
    time::Instant,
};
use store::{Change, Store};

use crate::{
    agents::{
        dispatch::{Dirty, Shared},
        leases::Leases,
        restore_guard::RestoreGuard,
        session::Sessions,
    },
    effects::Effects,
    pki::Pki,
    raft::Raft,
};

#[derive(Default)]
pub(crate) struct Agents {
    sessions: Sessions,
    leases: Leases,
    lead: Option<Lead>,
}

/// State that only a leader has.
struct Lead {
    liveness: Liveness,
    dirty: Dirty,
    /// Containers of templates, shared by all assignments that carry them.
    containers: BTreeMap<(ServiceId, TemplateVersion), Shared>,
    /// Counts the sessions of this term; part of every fence.
    session: u64,
    /// Nodes whose silence is being recorded.
    downing: BTreeSet<NodeId>,
    restore: RestoreGuard,
    /// A node has connected that has had no session since a restore or recovery.
    is_recovered: bool,
    /// Volumes that a client has asked to remove. Their absence is no loss.
    requested_removals: BTreeSet<String>,
}

impl Agents {
    pub(crate) fn begin_lead(&mut self, raft: &Raft) {
        let mut liveness = Liveness::new_leader(raft.store(), raft.now().mono);
        if !raft.has_heard_peers() {
            liveness.forgive(ONLY_MANAGER_GRACE);
        }
        self.lead = Some(Lead {
            liveness,
            dirty: Dirty::default(),
            containers: BTreeMap::new(),
            session: 0,
            downing: BTreeSet::new(),
            restore: RestoreGuard::default(),
            is_recovered: false,
            requested_removals: BTreeSet::new(),
        });
    }

    pub(crate) fn note_change(&mut self, store: &Store, change: &Change) {
        let Some(lead) = &mut self.lead else { return };
        match change {
            Change::Task(id) => lead.dirty.mark_task(*id, store.task(*id).and_then(|task| task.node)),
            Change::TaskGone { id, node, .. } => lead.dirty.mark_task(*id, *node),
            Change::Node(id) => {
                lead.dirty.mark_node(*id);
                if store.node(*id).is_none() {
                    lead.restore.issuer.invalidate();
                }
            }
            Change::Service(id) => {
                lead.dirty.mark_service(*id, store);
                let service = store.service(*id);
                lead.containers.retain(|(of, template), _| {
                    of != id || service.is_some_and(|service| service.template_of(*template).is_some())
                });
            }
            Change::Object(ObjectKind::Volume | ObjectKind::Item(_), _) => {}
            Change::Cluster | Change::Object(..) => lead.restore.issuer.invalidate(),
            _ => {}
        }
    }

    /// Has the assignments of a service sent again if they differ.
    pub(crate) fn mark_service(&mut self, store: &Store, service: ServiceId) {
        if let Some(lead) = &mut self.lead {
            lead.dirty.mark_service(service, store);
        }
    }

    /// Has the managers' addresses sent to all agents.
    pub(crate) fn on_managers_changed(&mut self) {
        self.sessions.managers_changed = true;
    }

    pub(crate) fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.sessions.next_deadline()
    }

    pub(crate) fn leader_deadline(&self) -> Option<Instant> {
        self.lead.as_ref()?.liveness.next_deadline()
    }

    pub(crate) fn end_lead(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        self.lead = None;
        self.end_sessions(raft, effects, pki);
        self.leases = Leases::default();
    }
}

/// What nodes get besides to find a manager that starts alone, as after a restore: they go on
/// dialling those that are gone, and wait 2 s for each of up to four.
const ONLY_MANAGER_GRACE: Duration = Duration::from_secs(8);
