//! Services with data: what operators do with them, and the rows that their clients write.
//!
//! Each service has one volume of its own name. One waits for its node, one fails over to a backup,
//! and two are a primary and its secondary as deploy/databases has them: a row is acknowledged when
//! both have it, and the secondary is healthy once it has caught up.

use std::{sync::Arc, time::Duration};

use model::{
    cluster::{ClusterSettings, Object, sealed::Clear},
    request::Request,
    service::{
        Failover, FailoverTo, FailureAction, Mode, ServiceSpec, UpdateOrder,
        container::{ContainerSpec, Mount, MountSource},
        item::{ItemKind, ItemSpec},
        task::Health,
    },
    volume::{BackupPlan, VolumeSpec},
};
use store::Store;

use crate::{
    engine::{
        Files, Plan, Power,
        app::{Act, Behaviour},
    },
    rng::SimRng,
    secrets::CANARY,
    workload::healthcheck,
    world::{Event, World},
};

pub(crate) const PINNED: &str = "pinned";
pub(crate) const BACKED_UP: &str = "backed-up";
pub(crate) const PRIMARY: &str = "primary";
pub(crate) const SECONDARY: &str = "secondary";
/// All four.
pub(crate) const DATABASES: [&str; 4] = [PINNED, BACKED_UP, PRIMARY, SECONDARY];
/// The secret with the repository of backups.
const REPOSITORY: &str = "snapshots";

/// The choices of one world.
pub(crate) struct Databases {
    rng: SimRng,
    nodes: Vec<String>,
    /// The greater, the more steps of operators only read.
    idleness: u64,
    /// Rows so far, acknowledged or not.
    rows: u32,
}

impl Databases {
    pub(crate) fn new(seed: u64, nodes: Vec<String>) -> Self {
        let mut rng = SimRng::new(seed, "databases");
        Self { idleness: *rng.pick(&[60, 600]).expect("not empty"), rng, nodes, rows: 0 }
    }

    /// What an operator does next. Nobody asks for no replicas: at the end all four have to run.
    pub(crate) fn step(&mut self, store: &Store) -> Request {
        if let Some(request) = self.set_up(store) {
            return request;
        }
        let name = (*self.rng.pick(&DATABASES).expect("not empty")).to_owned();
        let service = store.service_by_name(&name).expect("it is set up");
        let moving = control::failover::moving(store, &name).is_some_and(|moving| moving.is_under_way());
        // Interference is rare unless it is aimed.
        match self.rng.range(0, if moving { 29 } else { self.idleness }) {
            0 => Request::ScaleServices(vec![(name, 1)]),
            1 => {
                // As a stack that is deployed once more.
                let mut spec = ServiceSpec { mode: Mode::Replicated(1), ..(*service.spec).clone() };
                spec.template.force += self.rng.range(0, 1);
                Request::UpdateService {
                    service: name,
                    expected: service.generation,
                    spec: Arc::new(spec),
                    keeps_image: false,
                }
            }
            2 => Request::MoveVolume { volume: name, to: None, replace: false },
            3 => Request::TransferLeader { to: None },
            4..12 => {
                let to = self.rng.pick(&self.nodes).cloned();
                Request::MoveVolume { volume: name, to, replace: self.rng.permille(800) }
            }
            _ => Request::Explain(name),
        }
    }

    /// The first thing that the state lacks.
    fn set_up(&mut self, store: &Store) -> Option<Request> {
        let cluster = store.cluster()?;
        if store.item(ItemKind::Secret, REPOSITORY).is_none() {
            let (kind, name) = (ItemKind::Secret, REPOSITORY.into());
            let spec = ItemSpec { kind, name, labels: [].into(), template: false };
            return Some(Request::put(Object::Item {
                spec,
                value: Clear::new(format!("{CANARY} repository")),
            }));
        }
        if cluster.settings.volume_repository.is_empty() {
            let (volume_repository, volume_homes) = (REPOSITORY.into(), [].into());
            let settings = ClusterSettings { volume_repository, volume_homes, ..cluster.settings.clone() };
            return Some(Request::SetSettings(settings));
        }
        if let Some(name) = DATABASES.into_iter().find(|name| store.service_by_name(name).is_none()) {
            return Some(Request::CreateService(Arc::new(self.service(name))));
        }
        let volume = &cluster.volumes.iter().find(|volume| volume.spec.name == BACKED_UP)?.spec;
        volume.backup.is_none().then(|| {
            let (hook, verify) = (self.rng.permille(500).then(|| "dump".into()), Some("verify".into()));
            let plan = BackupPlan { schedule: "* * * * *".into(), hook, verify, ..BackupPlan::default() };
            Request::put(Object::Volume(VolumeSpec { backup: Some(plan), ..volume.clone() }.into()))
        })
    }

    fn service(&mut self, name: &str) -> ServiceSpec {
        let (to, peer, hook) = match name {
            PRIMARY => (FailoverTo::Secondary, SECONDARY, ""),
            SECONDARY => (FailoverTo::Primary, PRIMARY, "complete"),
            _ => (FailoverTo::Backup, "", ""),
        };
        let failover = Failover { to, after: self.rng.span(0, 20_000), peer: peer.into(), hook: hook.into() };
        let failover = (name != PINNED).then_some(failover);
        let (source, target) = (MountSource::Volume(name.into()), "/data".into());
        let mut spec = ServiceSpec { name: name.into(), mode: Mode::Replicated(1), ..ServiceSpec::default() };
        spec.template.container = ContainerSpec {
            image: "app:v1".into(),
            command: if name == SECONDARY { Behaviour::Secondary } else { Behaviour::Serve }.command(0),
            mounts: vec![Mount {
                source,
                target,
                read_only: false,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            }],
            healthcheck: Some(healthcheck()),
            stop_grace: Some(self.rng.span(600, 2_000)),
            lease: failover.is_some().then(|| self.rng.span(10_000, 12_000)),
            ..ContainerSpec::default()
        };
        spec.template.restart.max_delay = Duration::from_secs(4);
        spec.update.order = UpdateOrder::StopFirst;
        spec.update.progress_deadline = self.rng.span(8_000, 15_000);
        spec.update.failure_action = FailureAction::Continue;
        ServiceSpec { failover, ..spec }
    }
}

impl World {
    /// Each database that runs writes a row.
    pub(crate) fn write_rows(&mut self) {
        let Some(databases) = &mut self.databases else { return };
        databases.rows += 1;
        let (row, pause) = (databases.rows, databases.rng.millis(50, 400));
        self.queue.after(pause, Event::WriteRows);
        for name in [PINNED, BACKED_UP, PRIMARY] {
            let Some(node) = self.writer_of(name) else { continue };
            self.nodes[node].engine.volume(name).get_or_insert_default().rows.insert(row);
            if name != PRIMARY || self.replicate(node) {
                self.acknowledge(name, node, row);
            }
        }
    }

    /// The secondary gets what the primary on this node has; says whether it did.
    fn replicate(&mut self, primary: usize) -> bool {
        let reaches = |node: &usize| {
            let (here, there) = (self.node_host(primary), self.node_host(*node));
            self.nodes[*node].engine.power != Power::Hung
                && !self.network.is_cut(here, there)
                && !self.network.is_cut(there, here)
        };
        let follower = (0..self.nodes.len()).filter(reaches).find_map(|node| {
            let container = self.nodes[node].engine.users(SECONDARY).next()?;
            Some((node, container.id.clone(), container.runs, container.is_healthy()))
        });
        let Some((node, container, run, has_caught_up)) = follower else { return false };
        let files = self.nodes[primary].engine.files(PRIMARY).cloned().unwrap_or_default();
        let (now, engine) = (self.now(), &mut self.nodes[node].engine);
        let follows = |own: &Files| own.timeline == files.timeline && own.rows.is_subset(&files.rows);
        if !engine.files(SECONDARY).is_none_or(follows) || !has_caught_up && engine.rng.permille(700) {
            return false;
        }
        *engine.volume(SECONDARY) = Some(files);
        if !has_caught_up {
            engine.act(&Plan { container, run, act: Act::Health(Health::Healthy) }, now);
            self.after_engine(node);
        }
        self.note_newest(SECONDARY, node);
        true
    }
}
