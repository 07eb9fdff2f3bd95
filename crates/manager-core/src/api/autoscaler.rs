//! The autoscaler's rounds: the leader asks the nodes for the load of autoscaled services, and proposes what
//! [`control::autoscale`] advises. Its steps pass the same checks as `orchctl scale`.
//!
//! Measurements stay in the leader's memory. A cluster without autoscaled services measures nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use control::{
    autoscale::{Advice, Load, LoadHistory, ready_replicas},
    routes,
};
use model::{
    access::identity::Identity,
    command::Command,
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{Node, NodeState, session::ManagerMessage},
    request::{ApiError, ErrorCode},
    service::{Mode, Service, autoscale::LoadSample},
    status::{Message, Reason, ReasonCode},
    time::Instant,
};
use store::Store;

use super::{Parts, changes::admit_own, services::scale};
use crate::{Action, effects::proposals::Purpose};

/// From one round of measurements to the next.
const ROUND: Duration = Duration::from_secs(5);
/// How often the services are searched for autoscaled ones while there is none.
const SEARCH: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    /// When the present round began.
    began: Instant,
    services: BTreeMap<ServiceId, Tracked>,
    /// The replicas that were ready when the round began.
    replicas: BTreeMap<TaskId, Measured>,
    /// The nodes that have not answered in this round.
    asked: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Tracked {
    history: LoadHistory,
    /// The nodes that are asked about the service in this round.
    nodes: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Measured {
    /// The last reading of its CPU time; see [`LoadSample::cpu`].
    reading: Option<(u64, u64)>,
    /// Thousandths of a core between two readings, if there was a reading in this round.
    cpu_millis: Option<u64>,
    in_flight: u64,
}

impl Autoscaler {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (!self.services.is_empty()).then_some(self.began + ROUND)
    }

    /// Ends a round that is due, and begins the next.
    pub(super) fn run(&mut self, parts: &mut Parts<'_>) {
        let now = parts.raft.now().mono;
        if now < self.next_deadline().unwrap_or(self.began + SEARCH) {
            return;
        }
        self.began = now;
        let steps: Vec<(ServiceId, Advice)> = self.advise(parts).collect();
        for (id, advice) in steps {
            if let Some((command, purpose)) =
                parts.raft.store().service(id).and_then(|service| step(parts, service, advice))
            {
                parts.effects.propose_own(command, purpose);
            }
        }
        self.ask(parts);
    }

    pub(super) fn on_load(&mut self, store: &Store, node: NodeId, samples: &[LoadSample]) {
        if !self.asked.remove(&node) {
            return;
        }
        for sample in samples {
            let Some(measured) = self.replicas.get_mut(&sample.task) else { continue };
            measured.in_flight += u64::from(sample.in_flight);
            if let Some((used, at)) =
                sample.cpu.filter(|_| store.task(sample.task).is_some_and(|task| task.node == Some(node)))
            {
                // A counter that has gone back belongs to a new container.
                measured.cpu_millis =
                    measured.reading.replace((used, at)).and_then(|(used_before, before)| {
                        used.checked_sub(used_before)?
                            .saturating_mul(1_000)
                            .checked_div(at.checked_sub(before)?)
                    });
            }
        }
    }

    fn advise(&mut self, parts: &Parts<'_>) -> impl Iterator<Item = (ServiceId, Advice)> {
        let (store, now) = (parts.raft.store(), parts.raft.cluster_time());
        let (replicas, silent) = (&self.replicas, &self.asked);
        self.services.iter_mut().filter_map(move |(id, tracked)| {
            let service = store.service(*id)?;
            let needs_cpu = service.spec.autoscale?.cpu_percent > 0;
            let mut load = Load::default();
            let measured = ready_replicas(store, service).filter_map(|task| replicas.get(&task.id));
            for measured in measured.filter(|it| it.cpu_millis.is_some() || !needs_cpu) {
                load.ready += 1;
                load.cpu_millis = load.cpu_millis.saturating_add(measured.cpu_millis.unwrap_or_default());
                load.in_flight += measured.in_flight;
            }
            load.is_complete =
                service.spec.mode == Mode::Replicated(load.ready) && tracked.nodes.is_disjoint(silent);
            Some((*id, tracked.history.advise(store, service, load, now)?))
        })
    }

    fn ask(&mut self, parts: &mut Parts<'_>) {
        let store = parts.raft.store();
        let (mut known, mut before) =
            (std::mem::take(&mut self.services), std::mem::take(&mut self.replicas));
        let mut questions: BTreeMap<NodeId, (Vec<TaskId>, Vec<TaskId>)> = BTreeMap::new();
        for service in store.services().filter(|service| !service.removing) {
            let Some(policy) = service.spec.autoscale else { continue };
            let proxies = if policy.requests > 0 { proxies_of(store, service) } else { BTreeSet::new() };
            let mut tracked =
                Tracked { nodes: proxies.clone(), ..known.remove(&service.id).unwrap_or_default() };
            for task in ready_replicas(store, service) {
                let reading = before.remove(&task.id).and_then(|measured| measured.reading);
                self.replicas.insert(task.id, Measured { reading, ..Measured::default() });
                proxies.iter().for_each(|node| questions.entry(*node).or_default().1.push(task.id));
                if let Some(node) = task.node.filter(|_| policy.cpu_percent > 0) {
                    questions.entry(node).or_default().0.push(task.id);
                    tracked.nodes.insert(node);
                }
            }
            self.services.insert(service.id, tracked);
        }
        self.asked = questions.keys().copied().collect();
        for (node, (cpu, requests)) in questions {
            let understands = store.node(node).is_some_and(|node| !store.has_outdated_agent(node));
            if let Some(connection) = parts.agents.connection_of(Some(node)).filter(|_| understands) {
                parts.effects.act(Action::SendAgent {
                    connection,
                    message: ManagerMessage::MeasureLoad { cpu, requests },
                });
            }
        }
    }
}

/// The nodes whose proxies may send requests to a service.
fn proxies_of(store: &Store, service: &Service) -> BTreeSet<NodeId> {
    let is_ready = |node: &&Node| node.state == NodeState::Ready;
    let ingress = store.nodes().filter(|node| !service.spec.ports.is_empty() && routes::is_ingress(node));
    let neighbours = routes::networks_of(store, service).flat_map(|network| network.addresses.keys());
    let tasks = neighbours.flat_map(|id| store.tasks_of_service(*id)).filter(|task| task.is_active());
    ingress
        .chain(tasks.filter_map(|task| store.node(task.node?)))
        .filter(is_ready)
        .map(|node| node.id)
        .collect()
}

/// The largest part of the advised step that the policies admit, or the note of what prevents it.
fn step(parts: &Parts<'_>, service: &Service, advice: Advice) -> Option<(Command, Purpose)> {
    let Mode::Replicated(present) = service.spec.mode else { return None };
    let Advice { wanted, replicas, cause, mut obstacle } = advice;
    let command =
        |replicas, why| Command::Autoscale { id: service.id, expected: service.generation, replicas, why };
    let identity = Identity::Manager(parts.raft.config().member);
    let counts = (present + 1..=replicas).rev().chain((replicas < present).then_some(replicas));
    for count in counts {
        let admitted = scale(parts.raft.store(), &[(service.id.to_string(), count)])
            .and_then(|scale| admit_own(parts, &identity, &scale));
        match admitted {
            Ok(purpose) => {
                return Some((
                    command(count, message!(Autoscaled { from: present, to: count, cause })),
                    purpose,
                ));
            }
            // Another change is on its way into the log.
            Err(ApiError { code: ErrorCode::Unavailable, .. }) => return None,
            Err(error) => obstacle = Some(error.message),
        }
    }
    let obstacle = obstacle?;
    let last = service.scaling_steps.last().filter(|step| step.at >= service.updated);
    let is_known =
        last.and_then(|step| obstacle_of(&step.message)) == Some(obstacle.reason().map(Reason::code));
    (!is_known).then(|| {
        (command(present, message!(AutoscaleHeld { replicas: present, wanted, obstacle })), Purpose::Nobody)
    })
}

fn obstacle_of(step: &Message) -> Option<Option<ReasonCode>> {
    match step.reason()? {
        Reason::AutoscaleHeld { obstacle, .. } => Some(obstacle.reason().map(Reason::code)),
        _ => None,
    }
}
