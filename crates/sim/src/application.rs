//! An application whose services share volumes: what operators do with it, and the files that it
//! writes.
//!
//! `app` writes to two volumes of its own and to a queue. `viewer` reads one of them, `worker` shares
//! the queue and has a volume of its own, and the job `export` reads from both. They are declared
//! in any order, and come and go. In half of the worlds volumes are moved and nodes drained too.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use model::{
    node::Availability,
    request::{NodeChange, Request},
    service::{
        FailureAction, Mode, RestartPolicy, ServiceSpec, UpdateOrder,
        container::{ContainerSpec, Mount, MountSource},
        hook::Hook,
        job::JobPolicy,
        task::Task,
    },
};
use store::Store;

use crate::{
    engine::app::Behaviour,
    rng::SimRng,
    world::{Event, World},
};

/// How a service mounts a volume.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Write,
    Share,
    Read,
}

/// Each with its most replicas and its volumes.
type Declared = (&'static str, u64, &'static [(&'static str, Access)]);

const APP: &str = "app";
const JOB: &str = "export";
const SERVICES: [Declared; 4] = [
    (APP, 1, &[("uploads", Access::Write), ("index", Access::Write), ("queue", Access::Share)]),
    ("viewer", 3, &[("uploads", Access::Read)]),
    ("worker", 1, &[("results", Access::Write), ("queue", Access::Share)]),
    (JOB, 1, &[("index", Access::Read), ("results", Access::Read)]),
];
pub(crate) const VOLUMES: [&str; 4] = ["uploads", "index", "queue", "results"];

/// The choices of one world.
pub(crate) struct Application {
    rng: SimRng,
    nodes: Vec<String>,
    /// Operators move volumes and drain nodes.
    pub(crate) relocates: bool,
    /// Files so far.
    files: u32,
    /// The other nodes that had a volume when it was first written to. A reader that began on one of
    /// those stays there, and `orchctl why` says so.
    early: BTreeMap<&'static str, Vec<usize>>,
}

impl Application {
    pub(crate) fn new(seed: u64, nodes: Vec<String>) -> Self {
        let mut rng = SimRng::new(seed, "application");
        Self { relocates: rng.permille(500), rng, nodes, files: 0, early: BTreeMap::new() }
    }

    /// What an operator does next.
    pub(crate) fn step(&mut self, store: &Store) -> Request {
        let mut declared = *self.rng.pick(&SERVICES).expect("not empty");
        // Two others, with nothing that ties them, would make their volumes on two nodes.
        let is_tied = store.service_by_name(APP).is_some() || store.services().next().is_none();
        let is_made = store
            .nodes()
            .any(|node| node.facts.volumes.contains("index") && node.facts.volumes.contains("queue"));
        if !is_tied && !is_made {
            declared = SERVICES[0];
        }
        let (name, most) = (declared.0.to_owned(), declared.1);
        let Some(service) = store.service_by_name(&name) else {
            return Request::CreateService(Arc::new(self.service(declared)));
        };
        let node = self.rng.pick(&self.nodes).cloned().expect("not empty");
        match self.rng.range(0, if self.relocates { 39 } else { 29 }) {
            0..10 if name == JOB => Request::RemoveService(name),
            0 if is_made => Request::RemoveService(name),
            1..6 => Request::ScaleServices(vec![(name, self.rng.range(0, most) as u32)]),
            6..10 => {
                let mut spec = ServiceSpec { mode: service.spec.mode, ..self.service(declared) };
                spec.template.container.image = format!("app:v{}", self.rng.range(1, 4));
                Request::UpdateService {
                    service: name,
                    expected: service.generation,
                    spec: Arc::new(spec),
                    keeps_image: false,
                }
            }
            10 => Request::TransferLeader { to: None },
            30..32 => {
                // A service with several volumes has to be stopped for a move.
                Request::ScaleServices(vec![(APP.into(), 0), ("worker".into(), 0)])
            }
            32..38 => {
                let volume = (*self.rng.pick(&VOLUMES).expect("not empty")).to_owned();
                Request::MoveVolume { volume, to: Some(node), replace: self.rng.permille(800) }
            }
            38.. => {
                let availability =
                    if self.rng.permille(300) { Availability::Drain } else { Availability::Active };
                let change = NodeChange { availability: Some(availability), ..NodeChange::default() };
                Request::UpdateNode { node, change }
            }
            _ => Request::Explain(name),
        }
    }

    fn service(&mut self, (name, most, volumes): Declared) -> ServiceSpec {
        let rng = &mut self.rng;
        let mount = |(volume, access): &(&str, Access)| Mount {
            source: MountSource::Volume((*volume).into()),
            target: format!("/{volume}"),
            read_only: *access == Access::Read,
            cache: false,
            shared: *access == Access::Share,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let mut mounts: Vec<Mount> = volumes.iter().map(mount).collect();
        mounts.rotate_left(rng.below(volumes.len()));
        let mode = Mode::Replicated(rng.range(1, most) as u32);
        let mut spec = ServiceSpec { name: name.into(), mode, ..ServiceSpec::default() };
        let mut short = || Behaviour::Job.command(rng.range(200, 3_000));
        let command = if name == JOB { short() } else { Behaviour::Serve.command(0) };
        let migration =
            Hook { command: short(), timeout: Duration::from_secs(8), retries: 1, migration: false };
        let stop_grace = Some(rng.span(600, 2_000));
        spec.template.container =
            ContainerSpec { image: "app:v1".into(), command, mounts, stop_grace, ..ContainerSpec::default() };
        if name == JOB {
            spec.job = Some(JobPolicy { deadline: Duration::from_secs(30), ..JobPolicy::default() });
            spec.template.restart = RestartPolicy::retries(1);
        }
        spec.template.restart.max_delay = Duration::from_secs(4);
        spec.update.pre_deploy = (name == APP && rng.permille(300)).then_some(migration);
        spec.update.order =
            if most > 1 && rng.permille(500) { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
        spec.update.progress_deadline = rng.span(8_000, 15_000);
        spec.update.failure_action = FailureAction::Continue;
        spec
    }
}

impl World {
    /// Each container looks at its volumes, and adds a file to those that it may write to.
    pub(crate) fn write_files(&mut self) {
        let Some(application) = &mut self.application else { return };
        application.files += 1;
        let (file, pause) = (application.files, application.rng.millis(50, 400));
        self.queue.after(pause, Event::WriteRows);
        for volume in VOLUMES {
            (0..self.nodes.len()).for_each(|node| self.use_volume(volume, node, file));
        }
    }

    fn use_volume(&mut self, volume: &'static str, node: usize, file: u32) {
        let users = || self.nodes[node].engine.users(volume);
        let writes = users().any(|container| container.spec.writes_volume(volume));
        // A reader that was given up with its node runs on until the node is back.
        let is_wanted =
            |task| self.checks.frontier().and_then(|store| store.task(task)).is_some_and(Task::is_active);
        let reads = users().filter_map(|container| container.labels).any(|labels| is_wanted(labels.task));
        let Some(application) = &mut self.application else { return };
        let early = application.early.get(volume);
        if writes && early.is_none() {
            let has_it =
                |other: &usize| *other != node && self.nodes[*other].engine.volumes.contains_key(volume);
            application.early.insert(volume, (0..self.nodes.len()).filter(has_it).collect());
        } else if writes || reads && !early.is_some_and(|nodes| nodes.contains(&node)) {
            self.check_rows(volume, node, "is mounted");
        }
        if writes {
            self.nodes[node].engine.volume(volume).get_or_insert_default().rows.insert(file);
            self.acknowledge(volume, node, file);
        }
    }
}
