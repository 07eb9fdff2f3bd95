//! Traffic to services: the nodes' routing tables, what their proxies report, TLS certificates from
//! ACME authorities, and checks of addresses outside the cluster.

mod certificates;
mod counters;
mod endpoints;
mod externals;
mod outliers;
mod tables;

use std::collections::BTreeMap;

use model::{
    cluster::ObjectKind,
    id::NodeId,
    node::session::Fence,
    time::{ClusterTime, Instant},
};
use store::{Change, Store};

use crate::routing::{
    certificates::Certificates,
    counters::Counters,
    externals::Externals,
    outliers::OutlierStats,
    tables::{Routes, Sent},
};

#[derive(Default)]
pub(crate) struct Routing {
    lead: Option<Lead>,
}

/// State that only a leader has.
struct Lead {
    routes: Routes,
    /// The table that each open session was sent, by connection.
    sent: BTreeMap<u64, Sent>,
    outliers: OutlierStats,
    traffic: Counters,
    externals: Externals,
    certificates: Certificates,
}

impl Routing {
    pub(crate) fn begin_lead(&mut self, now: ClusterTime) {
        self.lead = Some(Lead {
            routes: Routes::default(),
            sent: BTreeMap::new(),
            outliers: OutlierStats::default(),
            traffic: Counters::new(now),
            externals: Externals::default(),
            certificates: Certificates::default(),
        });
    }

    pub(crate) fn end_lead(&mut self) {
        self.lead = None;
    }

    pub(crate) fn note_change(&mut self, store: &Store, change: &Change) {
        let Some(lead) = &mut self.lead else { return };
        lead.routes.note(change, store);
        lead.certificates.stale |= matches!(
            change,
            Change::Service(_) | Change::Cluster | Change::Object(ObjectKind::AcmeAuthority, _)
        );
        match change {
            Change::Task(id) if let Some(task) = store.task(*id) => lead.routes.note_task(task, store),
            Change::Node(id) if store.node(*id).is_none() => lead.outliers.forget_node(*id),
            _ => {}
        }
    }

    pub(crate) fn leader_deadline(&self, is_restore_pending: bool) -> Option<Instant> {
        let lead = self.lead.as_ref()?;
        let orders = lead.certificates.next_deadline().filter(|_| !is_restore_pending);
        orders.into_iter().chain(lead.externals.next_deadline()).min()
    }

    pub(crate) fn is_ordering_certificates(&self) -> bool {
        self.lead.as_ref().is_some_and(|lead| lead.certificates.is_ordering())
    }

    /// Has a node's whole table sent to its new session.
    pub(crate) fn on_session_opened(&mut self, connection: u64, node: NodeId, fence: Fence) {
        if let Some(lead) = &mut self.lead {
            lead.sent.insert(connection, Sent::new(node, fence));
            lead.routes.greet(node);
        }
    }

    pub(crate) fn on_session_closed(&mut self, connection: u64) {
        if let Some(lead) = &mut self.lead {
            lead.sent.remove(&connection);
        }
    }
}
