//! What operators do: they create, read, update, scale, roll back and remove services, and drain and activate nodes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use model::{
    id::{Generation, MemberId},
    node::Availability,
    request::{NodeChange, Request},
    service::{
        CanaryPolicy, FailureAction, Mode, Promotion, RestartCondition, RestartPolicy, RolloutStep,
        ServiceSpec, Share, TaskTemplate, UpdateOrder, UpdatePolicy,
        container::{ContainerSpec, Healthcheck, PortSpec, Resources},
        placement::Placement,
    },
    traffic::route::{HttpPort, IngressPort},
};
use store::Store;

use crate::{
    deployers::{Deployers, Step},
    engine::{app::Behaviour, probe},
    exchanges::Exchanges,
    history::{Ask, Value},
    jobs::Jobs,
    knobs::Knobs,
    logins::Logins,
    pipelines::Pipelines,
    policies::Policies,
    rng::SimRng,
    secrets::Secrets,
    stacks::Stacks,
    storage::StorageWorkload,
};

/// What some services need outside the cluster.
const EXTERNAL: &str = "tcp:db.site.example:3306";
/// Names that services have; few, so that operators get in each other's way.
pub(crate) const SERVICES: [&str; 5] = ["web", "api", "queue", "cache", "batch"];
/// How names of images begin that every node has, and no registry.
pub(crate) const OWN: &str = "own:";
/// What each node has of devices.
pub(crate) const DEVICES: [&str; 2] = ["sim.org/gpu=0", "sim.org/gpu=1"];
/// What the label `zone` of a node says, once it has one.
const ZONES: [&str; 2] = ["a", "b"];
/// The one global service's name.
pub(crate) const GLOBAL: &str = "probe";

/// What an operator remembers of a service that it has read.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) generation: Generation,
    pub(crate) value: Value,
    pub(crate) spec: Arc<ServiceSpec>,
}

/// What an operator decided to do.
#[derive(Debug, Clone)]
pub(crate) struct Wish {
    pub(crate) request: Request,
    /// Which service, and what of it; `None` for what the linearizability check does not look at.
    pub(crate) on: Option<(String, Ask)>,
}

/// The workload's own state.
pub(crate) struct Workload {
    rng: SimRng,
    tags: u64,
    nodes: Vec<String>,
    /// The most replicas asked for.
    replicas: u32,
    /// Where services have probes: which.
    probes: Option<SimRng>,
    /// Where replicas stand by: for how long.
    standby: Option<SimRng>,
    /// Where services have devices: how many.
    devices: Option<SimRng>,
    /// Where services have leases: which.
    leases: Option<SimRng>,
    /// Where operators ask for balance: when.
    balance: Option<SimRng>,
    /// Where the global service gets releases: which.
    global_releases: Option<SimRng>,
    /// Where room is short and nodes have zones: who needs what.
    zones: Option<SimRng>,
    /// Some images are of no registry.
    own_images: bool,
    /// Where services have published ports: how long they drain.
    traffic: Option<SimRng>,
    /// Of a thousand steps so many are for nodes only.
    drains: u32,
    /// Where two services are deployed: how.
    pub(crate) deployers: Option<Deployers>,
    /// Where there are deploy tokens: who has them.
    pub(crate) pipelines: Option<Pipelines>,
    /// Where there are ID tokens: who has them.
    pub(crate) exchanges: Option<Exchanges>,
    /// Where people log in: who.
    pub(crate) logins: Option<Logins>,
    /// Where there are jobs and crons: which.
    jobs: Option<Jobs>,
    /// Where policies come and go: which.
    policies: Option<Policies>,
    /// Where there are secrets: which.
    secrets: Option<Secrets>,
    /// Where a single replica keeps data outside named volumes: what is done to its service.
    pub(crate) storage: Option<StorageWorkload>,
    /// Where there is a stack: what is done to it.
    pub(crate) stacks: Option<Stacks>,
    /// Steps so far.
    pub(crate) steps: u32,
}

impl Workload {
    /// With the choices of one world; those of probes are apart.
    pub(crate) fn new(seed: u64, nodes: Vec<String>, knobs: &Knobs) -> Self {
        Self {
            rng: SimRng::new(seed, "workload"),
            tags: 0,
            nodes,
            replicas: knobs.replicas,
            probes: knobs.probes.then(|| SimRng::new(seed, "probes")),
            standby: knobs.standby.then(|| SimRng::new(seed, "standby")),
            devices: knobs.devices.then(|| SimRng::new(seed, "devices")),
            leases: knobs.leases.then(|| SimRng::new(seed, "leases")),
            balance: knobs.balance.then(|| SimRng::new(seed, "balance")),
            global_releases: knobs.global_releases.then(|| SimRng::new(seed, "global releases")),
            zones: knobs.zones.then(|| SimRng::new(seed, "zones")),
            own_images: knobs.own_images,
            traffic: knobs.traffic_ms.map(|_| SimRng::new(seed, "drains")),
            drains: knobs.drains,
            deployers: knobs.releases.then(|| Deployers::new(seed, knobs.errors)),
            pipelines: knobs.tokens.then(|| Pipelines::new(seed)),
            exchanges: knobs.exchanges.then(|| Exchanges::new(seed)),
            logins: knobs.logins.then(|| Logins::new(seed)),
            jobs: knobs.jobs.then(|| Jobs::new(seed)),
            policies: knobs.policies.then(|| Policies::new(seed)),
            secrets: knobs.secrets.then(|| Secrets::new(seed)),
            storage: knobs.storage.then(|| StorageWorkload::new(seed)),
            stacks: knobs.stacks.then(|| Stacks::new(seed)),
            steps: 0,
        }
    }

    /// What an operator does next.
    pub(crate) fn wish(
        &mut self,
        known: &BTreeMap<String, Known>,
        members: &[MemberId],
        store: Option<&Store>,
    ) -> Wish {
        self.steps += 1;
        let name = (*self.rng.pick(&SERVICES).expect("not empty")).to_owned();
        if self.drains > 0 && self.rng.permille(self.drains) {
            return self.node_change();
        }
        if let Some(wish) = store.and_then(|store| self.way_back(store)) {
            return wish;
        }
        if let Some(request) = self.zone_change() {
            return Wish { request, on: None };
        }
        if self.balance.as_mut().is_some_and(|rng| rng.permille(80)) {
            return Wish { request: Request::Rebalance, on: None };
        }
        if let Some(deployers) = &mut self.deployers
            && let Some(step) = deployers.step()
        {
            return match step {
                Step::Ask(request) => Wish { request: *request, on: None },
                Step::Create(name) => {
                    let spec = self.spec(name, None);
                    let spec = self.deployers.as_mut().expect("it has just answered").released(spec);
                    Wish { request: Request::CreateService(Arc::new(spec)), on: None }
                }
            };
        }
        if let Some(mut jobs) = self.jobs.take() {
            let step = jobs.step(|name| self.spec(name, None));
            self.jobs = Some(jobs);
            if let Some(request) = step {
                return Wish { request, on: None };
            }
        }
        if let Some(mut policies) = self.policies.take() {
            let step = policies.step(store, |name| self.spec(name, None));
            self.policies = Some(policies);
            if let Some(request) = step {
                return Wish { request, on: None };
            }
        }
        if let Some(mut secrets) = self.secrets.take() {
            let step = secrets.step(|name| self.spec(name, None));
            self.secrets = Some(secrets);
            if let Some(request) = step {
                return Wish { request, on: None };
            }
        }
        // Mostly an operator has looked just before; else nearly all that it asks would be refused.
        let looked = store.filter(|_| self.rng.permille(700)).map(|store| store.service_by_name(&name));
        let fresh = looked.flatten().filter(|service| !service.removing).and_then(|service| {
            let (generation, spec) = (service.generation, service.spec.clone());
            Some(Known { generation, value: value_of(&spec)?, spec })
        });
        let choice = self.rng.range(0, 99);
        if let (0..20 | 40..60, Some(fresh)) = (choice, &fresh) {
            return self.update(name, fresh);
        }
        match choice {
            0..20 => self.create(name),
            40..87 if matches!(looked, Some(None)) => self.create(name),
            20..40 => Wish { request: Request::GetService(name.clone()), on: Some((name, Ask::Read)) },
            40..60 => match known.get(&name) {
                Some(known) => self.update(name, known),
                None => Wish { request: Request::GetService(name.clone()), on: Some((name, Ask::Read)) },
            },
            60..78 => {
                let replicas = self.rng.range(0, u64::from(self.replicas)) as u32;
                Wish {
                    request: Request::ScaleServices(vec![(name.clone(), replicas)]),
                    on: Some((name, Ask::Scale(replicas))),
                }
            }
            78..82 => {
                Wish { request: Request::RollbackService(name.clone()), on: Some((name, Ask::Rollback)) }
            }
            82..87 => Wish { request: Request::RemoveService(name.clone()), on: Some((name, Ask::Remove)) },
            87..96 => self.node_change(),
            96 if self.rng.permille(300) => self.removal(members),
            96 => Wish { request: Request::GetStatus, on: None },
            97 => self.global(),
            98 => Wish { request: Request::Explain(name), on: None },
            _ => Wish { request: Request::TransferLeader { to: self.rng.pick(members).copied() }, on: None },
        }
    }

    /// What somebody else asks at the same moment.
    pub(crate) fn beside(&mut self) -> Option<Wish> {
        let request = self.policies.as_mut()?.beside()?;
        Some(Wish { request, on: None })
    }

    /// A rollback while a replica stands by for it; chance alone hardly ever hits that time.
    fn way_back(&mut self, store: &Store) -> Option<Wish> {
        let rng = self.standby.as_mut()?;
        let service = store.service(store.tasks().find(|task| task.stands_by())?.service)?;
        let name = service.spec.name.clone();
        let on = SERVICES.contains(&name.as_str()).then(|| (name.clone(), Ask::Rollback));
        rng.permille(150).then_some(Wish { request: Request::RollbackService(name), on })
    }

    fn node_change(&mut self) -> Wish {
        let node = self.rng.pick(&self.nodes).cloned().unwrap_or_default();
        let availability = match self.rng.range(0, 9) {
            0..3 => Availability::Drain,
            3 => Availability::Pause,
            _ => Availability::Active,
        };
        let change = NodeChange { availability: Some(availability), ..NodeChange::default() };
        Wish { request: Request::UpdateNode { node, change }, on: None }
    }

    /// A node gets another zone, or is paused.
    fn zone_change(&mut self) -> Option<Request> {
        let rng = self.zones.as_mut()?;
        let change = match rng.range(0, 99) {
            0..10 => {
                let set_labels = vec![("zone".to_owned(), (*rng.pick(&ZONES)?).to_owned())];
                NodeChange { set_labels, if_room: rng.permille(500), ..NodeChange::default() }
            }
            10..13 => NodeChange { availability: Some(Availability::Pause), ..NodeChange::default() },
            _ => return None,
        };
        Some(Request::UpdateNode { node: rng.pick(&self.nodes)?.clone(), change })
    }

    /// A node is forgotten although it is up, or a manager leaves.
    fn removal(&mut self, members: &[MemberId]) -> Wish {
        let node = self.rng.pick(&self.nodes).cloned().unwrap_or_default();
        let request = match self.rng.pick(members).copied().filter(|_| self.rng.permille(600)) {
            Some(member) => Request::RemoveMember(member),
            None => Request::RemoveNode { node, force: true },
        };
        Wish { request, on: None }
    }

    fn create(&mut self, name: String) -> Wish {
        let spec = self.spec(&name, None);
        let value = value_of(&spec).expect("made with a tag");
        Wish { request: Request::CreateService(Arc::new(spec)), on: Some((name, Ask::Create(value))) }
    }

    fn global(&mut self) -> Wish {
        let mut spec = self.spec(GLOBAL, None);
        spec.mode = Mode::Global;
        spec.template.container.ports.clear();
        Wish { request: Request::CreateService(Arc::new(spec)), on: None }
    }

    /// Where the global service gets releases, every third step is about it.
    pub(crate) fn global_release(&mut self, store: &Store) -> Option<Request> {
        let choice = self.global_releases.as_mut()?.range(0, 29);
        let steer = |step| Request::SteerRollout { service: GLOBAL.into(), release: None, step };
        let (known, step) = (store.service_by_name(GLOBAL), choice.checked_sub(20)?);
        let mut spec = match (known, step) {
            (Some(_), 0) => return Some(Request::RollbackService(GLOBAL.into())),
            (Some(_), 1) => return Some(steer(RolloutStep::Abort)),
            (Some(_), 2) => return Some(steer(RolloutStep::Promote)),
            (Some(_), 3) => return Some(steer(RolloutStep::Resume)),
            // Most releases get some time.
            (Some(known), 4..9) if known.is_rolling() => return Some(Request::Explain(GLOBAL.into())),
            _ => ServiceSpec { mode: Mode::Global, ..self.spec(GLOBAL, None) },
        };
        if let Some(deployers) = &mut self.deployers {
            spec = ServiceSpec { mode: Mode::Global, ..deployers.released(spec) };
        }
        let rng = self.global_releases.as_mut()?;
        let Some(known) = known else { return Some(Request::CreateService(Arc::new(spec))) };
        if rng.permille(400) {
            spec.template = known.spec.template.clone();
            spec.update.order = known.spec.update.order;
        }
        let constraint = format!("node.hostname{}n{}", rng.pick(&["==", "!=", "!="])?, rng.range(0, 3));
        spec.template.placement.constraints =
            constraint.parse().into_iter().filter(|_| rng.permille(800)).collect();
        if rng.permille(300) {
            let (replicas, promotion) = (Share::Count(1), Promotion::Manual);
            spec.update.canary = Some(CanaryPolicy { replicas, promotion, ..CanaryPolicy::default() });
        }
        Some(Request::UpdateService {
            service: GLOBAL.into(),
            expected: known.generation,
            spec: Arc::new(spec),
            keeps_image: false,
        })
    }

    fn update(&mut self, name: String, known: &Known) -> Wish {
        let spec = self.spec(&name, Some(&known.spec));
        let value = value_of(&spec).expect("made with a tag");
        let request = Request::UpdateService {
            service: name.clone(),
            expected: known.generation,
            spec: Arc::new(spec),
            keeps_image: false,
        };
        Wish { request, on: Some((name, Ask::Update { saw: known.value, value })) }
    }

    fn spec(&mut self, name: &str, before: Option<&ServiceSpec>) -> ServiceSpec {
        self.tags += 1;
        let mut update = self.update_policy();
        let tag = 2 * self.tags + u64::from(update.failure_action == FailureAction::Rollback);
        let mode = match before {
            Some(before) => before.mode,
            None => Mode::Replicated(self.rng.range(1, u64::from(self.replicas) - 1) as u32),
        };
        let mut template = self.template(tag);
        if let Some(rng) = &mut self.standby {
            template.container.resources.memory_limit = 64 << 20;
            update.standby = Some(rng.span(2_000, 60_000));
            // Only these keep the replicas that they replace.
            if rng.permille(600) {
                update.order = UpdateOrder::StartFirst;
            }
        }
        if let Some(rng) = &mut self.devices
            && rng.permille(400)
        {
            let name = if rng.permille(500) { model::node::counted::GPU } else { "sim.org/gpu" };
            template.container.counted = [(name.to_owned(), rng.range(1, 2) as u32)].into();
        }
        if let Some(rng) = &mut self.leases
            && rng.permille(600)
        {
            template.container.lease = Some(rng.span(10_000, 12_000));
            update.order = UpdateOrder::StopFirst;
        }
        if let Some(rng) = &mut self.zones {
            in_zones(rng, (&mut template, &mut update), before);
        }
        if let Some(rng) = &mut self.traffic {
            template.container.drain =
                Some(if rng.permille(100) { Duration::ZERO } else { rng.span(200, 3_000) });
        }
        ServiceSpec {
            job: None,
            connections: 0,
            aliases: Default::default(),
            failover: None,
            movable: false,
            lost_after: None,
            restart_with: Vec::new(),
            external_volumes: Default::default(),
            needs: if self.tags.is_multiple_of(7) { vec![EXTERNAL.to_owned()] } else { Vec::new() },
            name: name.to_owned(),
            labels: [("tag".to_owned(), tag.to_string())].into(),
            mode,
            template,
            update,
            ports: self.traffic.is_some().then(|| published(name)).into_iter().collect(),
            ..ServiceSpec::default()
        }
    }

    fn template(&mut self, tag: u64) -> TaskTemplate {
        let rng = &mut self.rng;
        let behaviour = match rng.range(0, 99) {
            0..66 => Behaviour::Serve,
            66..74 => Behaviour::Stubborn,
            74..83 => Behaviour::Crash,
            83..87 => Behaviour::Job,
            87..91 => Behaviour::Leak,
            91..95 => Behaviour::Sick,
            _ => Behaviour::Broken,
        };
        let image = match rng.permille(30) {
            true => "app:missing".to_owned(),
            false => match rng.range(1, 6) {
                version @ 5.. if self.own_images => format!("{OWN}v{version}"),
                version => format!("app:v{version}"),
            },
        };
        let probes = self.probes.as_mut().map(probe::declared).unwrap_or_default();
        let container = ContainerSpec {
            image,
            command: behaviour.command(rng.range(50, 3_000)),
            env: [("TAG".to_owned(), tag.to_string())].into(),
            healthcheck: (behaviour == Behaviour::Sick && probes.is_empty() || rng.permille(300))
                .then(healthcheck),
            probes,
            stop_grace: Some(rng.span(600, 2_000)),
            ports: if rng.permille(80) { vec![port(8_000 + rng.range(0, 2) as u16)] } else { Vec::new() },
            resources: Resources {
                cpu_reserve_millis: if rng.permille(150) { rng.range(100, 1_500) } else { 0 },
                ..Resources::default()
            },
            ..ContainerSpec::default()
        };
        let restart = RestartPolicy {
            condition: match rng.range(0, 9) {
                0 => RestartCondition::OnFailure,
                1 if container.probes.liveness.is_none() => RestartCondition::None,
                _ => RestartCondition::Any,
            },
            delay: rng.span(100, 800),
            max_delay: rng.span(1_000, 4_000),
            stable_after: rng.span(2_000, 6_000),
            max_attempts: rng.permille(50).then_some(3),
            window: Duration::ZERO,
        };
        let placement = Placement {
            constraints: if rng.permille(100) {
                vec!["node.hostname!=n0".parse().expect("a constraint")]
            } else {
                Vec::new()
            },
            spread: Vec::new(),
            max_per_node: if rng.permille(80) { 1 } else { 0 },
        };
        TaskTemplate { container, placement, restart, force: 0 }
    }

    fn update_policy(&mut self) -> UpdatePolicy {
        let rng = &mut self.rng;
        UpdatePolicy {
            parallelism: rng.range(1, 2) as u32,
            order: if rng.permille(400) { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst },
            delay: if rng.permille(200) { rng.span(100, 1_000) } else { Duration::ZERO },
            monitor: if rng.permille(300) { rng.span(200, 2_000) } else { Duration::ZERO },
            progress_deadline: rng.span(8_000, 15_000),
            failure_action: *rng
                .pick(&[FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback])
                .expect("not empty"),
            ..UpdatePolicy::default()
        }
    }
}

/// Makes a release one that needs much of a node and perhaps a zone. Most ask for what the one
/// before did, and some change their placement only.
fn in_zones(
    rng: &mut SimRng,
    (template, update): (&mut TaskTemplate, &mut UpdatePolicy),
    before: Option<&ServiceSpec>,
) {
    let constraint = format!("node.labels.zone!={}", rng.pick(&ZONES).expect("not empty"));
    template.placement.constraints = constraint.parse().into_iter().filter(|_| rng.permille(500)).collect();
    template.container.resources.cpu_reserve_millis = rng.range(1, 5) * 500;
    match (before.map(|before| &before.template), rng.range(0, 9)) {
        (Some(before), 0..2) => {
            *template = TaskTemplate { placement: template.placement.clone(), ..before.clone() }
        }
        (Some(before), 2..8) => {
            template.placement = before.placement.clone();
            template.container.resources.cpu_reserve_millis = before.container.resources.cpu_reserve_millis;
        }
        _ => {}
    }
    if template.container.lease.is_some() {
        update.order = UpdateOrder::StopFirst;
    } else if rng.permille(500) {
        update.order = UpdateOrder::Auto;
    }
}

/// One that the engine runs.
pub(crate) fn healthcheck() -> Healthcheck {
    Healthcheck { test: vec!["CMD".into(), "true".into()], ..Healthcheck::default() }
}

/// Each service has a port of its own.
fn published(name: &str) -> IngressPort {
    let by_letters = || name.bytes().map(usize::from).sum();
    let number = SERVICES.iter().position(|known| *known == name).unwrap_or_else(by_letters);
    let http = number.is_multiple_of(2).then(HttpPort::default);
    IngressPort {
        published: 9_000 + number as u16,
        target: 80,
        http,
        proxy_protocol: false,
        ..IngressPort::default()
    }
}

fn port(published: u16) -> PortSpec {
    PortSpec { target: 80, published, protocol: model::service::container::Protocol::Tcp, address: None }
}

/// What the linearizability check looks at of a declaration.
pub(crate) fn value_of(spec: &ServiceSpec) -> Option<Value> {
    let tag = spec.labels.get("tag")?.parse().ok()?;
    let Mode::Replicated(replicas) = spec.mode else { return None };
    Some(Value { tag, replicas })
}
