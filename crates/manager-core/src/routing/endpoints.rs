//! What clients are told about a service's endpoints and the requests that failed at them.

use std::collections::BTreeSet;

use control::routes;
use model::{
    id::TaskId,
    message,
    node::NodeState,
    request::{EndpointRow, EndpointsView, Waiting},
    service::{Service, task::Task},
    status::Message,
};
use store::Store;

use crate::{
    raft::Raft,
    routing::{Routing, outliers::FEW},
};

impl Routing {
    fn late(&self, task: TaskId) -> u64 {
        self.lead.as_ref().map_or(0, |lead| lead.outliers.late(task))
    }

    /// Of a service: what its clients were not given, because it took too long or nothing answers.
    pub(crate) fn failed_requests(&self, raft: &Raft, reference: &str) -> Vec<Message> {
        let Ok(service) = raft.store().resolve_service(reference) else { return Vec::new() };
        let late: u64 = raft.store().replicas_of_service(service.id).map(|task| self.late(task.id)).sum();
        let sentence = message!(RequestsTimedOut { late });
        (late > 0).then_some(sentence).into_iter().chain(self.never_answered(raft, service, 1)).collect()
    }

    /// That at least so many requests failed at replicas that have answered none well.
    fn never_answered(&self, raft: &Raft, service: &Service, at_least: u64) -> Option<Message> {
        let failed: u64 =
            raft.store().replicas_of_service(service.id).map(|task| self.all_failed(raft, task)).sum();
        let targets: BTreeSet<String> = service
            .spec
            .ports
            .iter()
            .filter(|port| port.protocol.is_tcp())
            .map(|port| port.target.to_string())
            .collect();
        let targets: Vec<String> = targets.into_iter().collect();
        (failed >= at_least && !targets.is_empty())
            .then(|| message!(NoRequestAnswered { failed, ports: targets.join(", ") }))
    }

    fn all_failed(&self, raft: &Raft, task: &Task) -> u64 {
        self.lead.as_ref().map_or(0, |lead| lead.outliers.all_failed(task.id, raft.cluster_time()))
    }

    /// Services with healthy replicas that answer no request, or most with an error.
    pub(crate) fn unanswered_waiting(&self, raft: &Raft) -> Vec<Waiting> {
        let store = raft.store();
        let failing = self.lead.iter().flat_map(|lead| lead.outliers.failing());
        let services: BTreeSet<_> = failing.filter_map(|task| Some(store.task(task)?.service)).collect();
        let waiting = |service: &Service| {
            let active = || store.replicas_of_service(service.id).filter(|task| task.is_active());
            let fails = |task: &Task| task.observed.is_healthy() && self.all_failed(raft, task) > 0;
            let is_useless = active().next().is_some() && active().all(fails);
            let why = self.never_answered(raft, service, FEW).filter(|_| is_useless)?;
            Some(Waiting::new(control::subject(service), why, service.updated))
        };
        let mut all: Vec<Waiting> =
            services.into_iter().filter_map(|id| waiting(store.service(id)?)).collect();
        let mut others = self.mostly_failing(raft);
        others.retain(|other| all.iter().all(|known| known.object != other.object));
        all.append(&mut others);
        all
    }

    pub(crate) fn endpoints(&self, store: &Store, service: &Service) -> EndpointsView {
        let hostname = |id| store.node(id).map(|node| node.facts.hostname.clone());
        let present = store.replicas_of_service(service.id).filter(|task| !task.observed.state.is_terminal());
        let rows = present.map(|task| {
            let why = routes::out_of_rotation(store, task);
            EndpointRow {
                task: task.id,
                slot: task.slot,
                node: task.node.and_then(hostname).unwrap_or_default(),
                ready: why.is_none(),
                why: why.unwrap_or_default(),
                addresses: task.observed.addresses.iter().map(|address| address.address).collect(),
                late: self.late(task.id),
            }
        });
        let up = store.nodes().filter(|node| node.state == NodeState::Ready && routes::is_ingress(node));
        let ingress = up.filter(|_| !service.spec.ports.is_empty());
        EndpointsView {
            service: service.spec.name.clone(),
            ports: service.spec.ports.clone(),
            addresses: routes::networks_of(store, service)
                .filter_map(|network| Some((network.spec.name.clone(), network.address_of(service.id)?)))
                .collect(),
            endpoints: rows.collect(),
            ingress: ingress.map(|node| (node.facts.hostname.clone(), node.facts.mesh.clone())).collect(),
            problems: control::problems_on_nodes(store, service),
            behind: self.routers_behind(store),
        }
    }
}
