//! Services whose volumes disappear: nodes are pruned, one is removed, and an operator confirms each
//! fresh start with the command that `orchctl why` names.
//!
//! There is a single replica, a service with a copy for each replica, and a global service. Each
//! has one volume of its own name.

use std::{sync::Arc, time::Duration};

use model::{
    request::Request,
    service::{
        FailureAction, Mode, ServiceSpec, UpdateOrder,
        container::{ContainerSpec, Mount, MountSource},
    },
    status::{Message, Reason},
};
use store::Store;

use crate::{
    client::Purpose,
    engine::{Power, app::Behaviour},
    rng::SimRng,
    workload::Wish,
    world::{Event, Phase, World},
};

pub(crate) const SINGLE: &str = "single";
const COPIES: &str = "copies";
pub(crate) const GLOBAL: &str = "per-node";
pub(crate) const PRUNED: [&str; 3] = [SINGLE, COPIES, GLOBAL];

/// The choices of one world.
pub(crate) struct Prunes {
    rng: SimRng,
    has_removed_node: bool,
}

fn mode_of(name: &str) -> Mode {
    match name {
        SINGLE => Mode::Replicated(1),
        COPIES => Mode::Replicated(2),
        _ => Mode::Global,
    }
}

impl Prunes {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: SimRng::new(seed, "prunes"), has_removed_node: false }
    }

    /// What an operator does next.
    pub(crate) fn step(&mut self, store: &Store) -> Request {
        let name = (*self.rng.pick(&PRUNED).expect("not empty")).to_owned();
        let Some(service) = store.service_by_name(&name) else {
            return Request::CreateService(Arc::new(self.service(&name)));
        };
        match (self.rng.range(0, 39), mode_of(&name)) {
            (0..2, _) => Request::RemoveService(name),
            (2..5, Mode::Replicated(_)) => Request::ScaleServices(vec![(name, 0)]),
            (5..14, Mode::Replicated(replicas)) => Request::ScaleServices(vec![(name, replicas)]),
            (14..17, _) => {
                let mut spec = (*service.spec).clone();
                spec.template.force += 1;
                Request::UpdateService {
                    service: name,
                    expected: service.generation,
                    spec: Arc::new(spec),
                    keeps_image: false,
                }
            }
            (17, _) if !self.has_removed_node => {
                self.has_removed_node = true;
                Request::RemoveNode { node: self.any_node(store), force: true }
            }
            _ => Request::Explain(name),
        }
    }

    /// The confirmation that `orchctl why` names for one of the services, if it names any.
    fn confirmation(&mut self, store: &Store) -> Option<Request> {
        let volume = *self.rng.pick(&PRUNED).expect("not empty");
        let why = control::explain(store, volume);
        let named = why.iter().flat_map(Message::reasons).find_map(|reason| match reason {
            Reason::ConfirmStart { volume: own, node, .. }
            | Reason::ConfirmReplicaStart { volume: own, node, .. }
            | Reason::VolumesApart { other: own, here: node, .. }
            | Reason::MachineJoinedAgain { volume: own, id: node, .. }
            | Reason::ReadsOtherCopy { volume: own, there: node, .. } => {
                (own == volume).then_some(node.as_str())
            }
            Reason::HomeRemoved { volume: own, .. }
            | Reason::HomeUnknown { volume: own }
            | Reason::WaitsForEmptyHome { volume: own, .. }
            | Reason::HomeUnclear { volume: own, .. }
            | Reason::HomeUnclearForReplicas { volume: own, .. } => (own == volume).then_some("NODE"),
            _ => None,
        })?;
        let node = if named == "NODE" { self.any_node(store) } else { named.to_owned() };
        Some(Request::SetVolumeHome { volume: volume.to_owned(), node })
    }

    fn any_node(&mut self, store: &Store) -> String {
        let nodes: Vec<String> = store.nodes().map(|node| node.id.to_string()).collect();
        self.rng.pick(&nodes).cloned().unwrap_or_default()
    }

    fn service(&mut self, name: &str) -> ServiceSpec {
        let (source, target) = (MountSource::Volume(name.into()), "/data".into());
        let mut spec = ServiceSpec { name: name.into(), mode: mode_of(name), ..ServiceSpec::default() };
        spec.template.container = ContainerSpec {
            image: "app:v1".into(),
            command: Behaviour::Serve.command(0),
            mounts: vec![Mount {
                source,
                target,
                read_only: false,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            }],
            stop_grace: Some(self.rng.span(600, 2_000)),
            ..ContainerSpec::default()
        };
        spec.template.placement.max_per_node = u32::from(name == COPIES);
        spec.template.restart.max_delay = Duration::from_secs(4);
        spec.update.order = UpdateOrder::StopFirst;
        spec.update.progress_deadline = self.rng.span(8_000, 15_000);
        spec.update.failure_action = FailureAction::Continue;
        spec
    }
}

impl World {
    /// The containers write; during the storm a node may be pruned; the operator may confirm.
    pub(crate) fn prune_and_confirm(&mut self) {
        self.write_to_pruned_volumes();
        let Some(prunes) = &mut self.prunes else { return };
        self.queue.after(prunes.rng.millis(100, 900), Event::WriteRows);
        let (node, stops_first) = (prunes.rng.below(self.nodes.len()), prunes.rng.permille(600));
        let is_pruned = prunes.rng.permille(80) && self.phase == Phase::Storm;
        let store = self.checks.frontier().filter(|_| prunes.rng.permille(400));
        if let Some(request) = store.and_then(|store| prunes.confirmation(store)) {
            self.submit(Purpose::Beside, Self::operator(), Wish { request, on: None });
        }
        if is_pruned && self.nodes[node].engine.power == Power::Up {
            self.prune(node, stops_first);
        }
    }

    /// `stops_first`: the containers end before it, so that all volumes go, as with a new disk.
    fn prune(&mut self, node: usize, stops_first: bool) {
        let now = self.now();
        self.trace
            .fault(now, || format!("n{node} is pruned, its containers are stopped first: {stops_first}"));
        *self.faults.counts.entry("volumes pruned").or_default() += 1;
        self.nodes[node].disturbed = now;
        let engine = &mut self.nodes[node].engine;
        let own = engine.live().filter(|container| stops_first && container.labels.is_some());
        for id in own.map(|container| container.id.clone()).collect::<Vec<_>>() {
            engine.die(&id, 139, false, "killed by a fault", now);
        }
        engine.prune();
        self.after_engine(node);
        self.tell_of_volumes(node);
    }
}
