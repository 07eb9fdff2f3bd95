//! The daemon: waits, feeds the core, carries out what it wants. No decision is made here.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_core::{
    agent::{Agent, Config as CoreConfig, ENGINE_PATIENCE},
    event::Event,
    state::stored::Stored,
};
use anyhow::{Context, Result, anyhow, bail};
use model::node::Facts;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    task::JoinSet,
};

use crate::{
    act::{Executor, Local, Traffic},
    args::Run,
    attempts::Attempts,
    config::{Config, MESH_PORT},
    directory::Directory,
    docker_api::DockerApi,
    engine,
    engine::{Engine, Images, Logins, Parts},
    exec,
    exec::Execs,
    files::Files,
    host::{cdi::Devices, clock::Clock, entropy, facts, facts::MeshAddress},
    identity::Identity,
    kept,
    kept::keeper::Keeper,
    logs::Logs,
    memory,
    memory::Memory,
    mesh, metrics,
    metrics::{Probes, Sources},
    network::Networks,
    ours::Ours,
    renew,
    renew::News,
    sharing, traffic,
};

/// Events that may wait for the core; producers wait when it is full.
const QUEUE: usize = 1_024;
/// Events taken in before the actions that follow are carried out.
const BATCH: usize = 64;
/// For so long the managers hold the node's tasks during a planned restart of the agent.
const HOLD: Duration = Duration::from_secs(30);
/// The same where nobody says whether it is the agent that ends or the machine.
const HOLD_UNSURE: Duration = Duration::from_secs(3);
/// What is under way gets so long to end with the process.
const GRACE: Duration = Duration::from_secs(2);

/// Runs until a signal asks it to end.
///
/// # Errors
/// The node has not joined, its engine is not supported, or the disk fails.
pub async fn run(args: Run) -> Result<()> {
    let default = args.dir.join("agent.toml");
    let config = Config::read(args.config.as_deref(), &default)?;
    config.check().map_err(|error| error.context("the configuration is not valid"))?;
    start_log(&config)?;
    for problem in config.warnings() {
        tracing::warn!(problem, "the configuration has a mistake; the agent goes on");
    }
    let directory = Arc::new(Directory::take(&args.dir)?);
    let Some(identity) = Identity::load(&directory)? else {
        bail!(
            "this machine is no node yet; first: orch-agent join --dir {} --manager … --token-file …",
            args.dir.display()
        );
    };
    // A node that greets the managers is ready for tasks.
    if let Err(refusal) = Engine::new(config.engine()).supported().await {
        bail!(refusal);
    }
    tracing::info!(node = %identity.node, cluster = %identity.cluster, version = env!("CARGO_PKG_VERSION"), "the agent starts");
    let daemon = Daemon::start(identity, &config, directory)?;
    daemon.serve().await
}

fn start_log(config: &Config) -> Result<()> {
    let format = if config.log_json { telemetry::LogFormat::Json } else { telemetry::LogFormat::Auto };
    let level = config.log.clone().unwrap_or_else(|| telemetry::LogConfig::default().level);
    telemetry::init(&telemetry::LogConfig { level, format })?;
    telemetry::abort_on_panic();
    telemetry::outlive_hangups().context("SIGHUP")?;
    Ok(())
}

struct Daemon {
    agent: Agent,
    clock: Clock,
    events: mpsc::Receiver<Event>,
    executor: Executor,
    disk_failed: tokio::sync::oneshot::Receiver<ledger::LedgerError>,
    /// Work that lasts as long as the daemon.
    keepers: JoinSet<()>,
}

impl Daemon {
    fn start(identity: Identity, config: &Config, directory: Arc<Directory>) -> Result<Self> {
        let clock = Clock::start();
        let (sender, events) = mpsc::channel(QUEUE);
        let ledger_path: PathBuf = directory.join("ledger");
        // Before the ledger, which needs room.
        exec::tidy_uploads(directory.path());
        let (ledger, stored) = memory::open(&ledger_path)?;
        let mut configured: Vec<_> =
            config.managers.iter().map(|manager| rpc::tls::with_port(manager)).collect();
        configured.extend(identity.managers.iter().cloned());
        let mut known = configured.clone();
        known.extend(stored.managers.iter().map(|manager| manager.address.clone()));
        let addresses = Arc::new(Mutex::new(known.clone()));
        let mut labels: BTreeMap<_, _> = identity.labels.clone();
        labels.extend(config.labels.clone());
        let hostname = config.hostname.as_deref().or(identity.hostname.as_deref());
        let (mesh_address, advertised) = MeshAddress::new(config, addresses.clone());
        // A user that does not exist is told by the mesh process, which does not start then.
        let mesh_user = mesh::user_of(config.traffic_user.as_deref()).ok().flatten().map(|(user, _)| user);
        let files = Files::new(config.memory_dir.as_deref(), identity.node).with_mesh_user(mesh_user);
        let devices = Devices::new(&config.cdi_dirs);
        // Those of an engine elsewhere are not this machine's.
        let own_devices = config.engine().starts_with("unix://").then(|| devices.clone());
        let facts = Facts {
            mesh: advertised,
            files: files.is_usable(),
            devices: own_devices.as_ref().map(|devices| devices.list().0).unwrap_or_default(),
            ..facts::read(hostname, labels)
        };
        let core = CoreConfig {
            cluster: identity.cluster,
            node: identity.node,
            managers: configured,
            facts: facts.clone(),
            mesh: mesh_address.listen(),
            seed: entropy::number()?,
            engine_patience: ENGINE_PATIENCE,
        };
        let mesh = traffic::last_config(directory.path());
        let frees_dns_port = mesh.as_ref().is_some_and(|last| last.frees_dns_port);
        let last_networks = mesh.as_ref().map(|last| last.table.networks.clone());
        let certificates = files.kept_certificates();
        let stored = Stored { mesh, files: files.kept(), certificates, ..stored };
        let containers = stored.records.iter().map(|(_, record)| record.observed.container.clone());
        let containers = containers.filter(|id| !id.is_empty()).collect();
        let agent = Agent::new(core, stored, clock.now());
        let variable =
            |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let logins = Logins::new(config.docker_config.as_deref(), variable);
        let address = config.engine();
        let ours = Ours { cluster: identity.cluster, node: identity.node };
        let networks = Networks::new(
            ours,
            directory.path(),
            last_networks.is_some(),
            config.mesh_port.unwrap_or(MESH_PORT),
        );
        let attempts = Attempts::new(directory.path());
        let own = [directory.path(), Path::new(address.strip_prefix("unix://").unwrap_or_default())];
        let (tls, reloader) = identity.tls()?;
        known.iter().for_each(|address| tls.learn(address));
        let docker_api = DockerApi::new(files.clone(), tls.clone(), addresses.clone());
        let max_used = config.images_max_disk_percent.unwrap_or(engine::MAX_USED);
        let parts = Parts {
            logins,
            networks: Some(networks.clone()),
            attempts: Some(attempts.clone()),
            files: Some(files.clone()),
            docker_api: Some(docker_api.clone()),
            own: own.map(Path::to_owned).into(),
            devices,
            images: Some(Images::new(directory.path(), max_used)),
        };
        let engine = Engine::of_node(address, parts);
        let (resumed, of_sockets) = (docker_api.clone().resume(engine.clone().askers(ours)), engine.clone());
        tokio::spawn(async move {
            if let Some(sockets) = resumed.await {
                of_sockets.remount_docker_api(ours, &sockets).await;
            }
        });
        let (memory, disk_failed) = Memory::start(ledger, sender.clone())?;
        let mut keepers = JoinSet::new();
        let (requests, heard) = mpsc::unbounded_channel();
        let traffic = traffic::keep(
            directory.path().to_owned(),
            identity.node,
            config.mesh(),
            networks.clone(),
            heard,
            sender.clone(),
        );
        keepers.spawn(traffic);
        networks.free_dns_port(frees_dns_port);
        let is_heir = last_networks.is_some();
        let (wanted, wanted_networks) = watch::channel(last_networks.unwrap_or_default());
        keepers.spawn(networks.clone().keep_routing(engine.clone()));
        keepers.spawn(networks.clone().keep(engine.clone(), wanted_networks, is_heir, sender.clone()));
        let store = kept::store(directory.path(), config.logs_mib);
        let (kept, wishes) = Keeper::new();
        keepers.spawn(kept::keep(engine.clone(), store.clone(), wishes));
        if let Some(collector) = &config.logs_to {
            let store = store.clone().context("logs_to needs kept logs: logs_mib is 0")?;
            keepers.spawn(collector.shipper(store, directory.path(), &facts.hostname, sender.clone())?.run());
        }
        keepers.spawn(engine::watch(engine.clone(), ours, containers, kept.clone(), sender.clone()));
        keepers.spawn(engine.clone().notice_default_bridge(ours, sender.clone()));
        let disks = (directory.path().to_owned(), engine.clone());
        keepers.spawn(facts::watch(facts, own_devices, mesh_address, disks, sender.clone()));
        keepers.spawn(sharing::serve(engine.clone(), directory.path().to_owned()));
        tokio::spawn(exec::clean_up_backups(engine.clone()));
        keepers.spawn(exec::keep_uploads_tidy(directory.path().to_owned()));
        let probes = Probes::default();
        if let Some(address) = config.metrics {
            let engine = (engine.clone(), ours);
            let (traffic, directory) = (requests.clone(), directory.clone());
            let sources = Sources { engine, traffic, probes: probes.clone(), directory };
            keepers.spawn(metrics::serve(address, sources));
        }
        let news = News::none();
        let keeper = renew::Keeper {
            identity,
            directory,
            managers: addresses.clone(),
            tls: tls.clone(),
            reloader,
            news: news.clone(),
        };
        keepers.spawn(keeper.keep_fresh());
        let logs = Logs::new((engine.clone(), ours), (attempts, store), tls.clone());
        let execs = Execs::new((engine.clone(), ours), tls.clone(), sender.clone());
        let executor = Executor::new(
            Local { engine, memory, logs, kept, execs, docker_api, files, probes, clock },
            Traffic { requests, networks: wanted, kept: networks },
            tls,
            sender,
            (addresses, news),
        );
        Ok(Self { agent, clock, events, executor, disk_failed, keepers })
    }

    async fn serve(mut self) -> Result<()> {
        let mut terminate = signal(SignalKind::terminate()).context("signals")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("signals")?;
        crate::host::notify::ready();
        self.agent.handle_timeout(self.clock.now());
        let mut outcome = Ok(());
        while outcome.is_ok() && self.act() {
            let wake = self.agent.poll_timeout().map(|at| self.clock.deadline(at));
            tokio::select! {
                Some(event) = self.events.recv() => self.take(event),
                () = sleep_until(wake) => self.agent.handle_timeout(self.clock.now()),
                _ = terminate.recv() => self.shut_down(),
                _ = interrupt.recv() => self.shut_down(),
                Ok(error) = &mut self.disk_failed => outcome = Err(error).context("stopping: nothing can be stored"),
                Some(ended) = self.keepers.join_next() => outcome = Err(anyhow!("a part of the agent ended: {ended:?}")),
                Some(ended) = self.executor.ended() => outcome = ended.context("a call of the agent panicked"),
            }
        }
        // Also after a failure: a hook that is not ended takes the end of its input for that of a dump.
        self.executor.finish(GRACE).await;
        outcome
    }

    fn take(&mut self, event: Event) {
        self.agent.handle_event(event, self.clock.now());
        for _ in 1..BATCH {
            let Ok(event) = self.events.try_recv() else { return };
            self.agent.handle_event(event, self.clock.now());
        }
    }

    fn shut_down(&mut self) {
        tracing::info!("the agent ends; containers go on");
        crate::host::notify::stopping();
        self.agent.handle_event(Event::ShutdownRequested { hold: hold() }, self.clock.now());
    }

    /// Carries out everything the core wants; false when it wants to end.
    fn act(&mut self) -> bool {
        while let Some(action) = self.agent.poll_action() {
            if !self.executor.act(action) {
                return false;
            }
        }
        true
    }
}

/// How long containers may be expected to go on without this agent: not at all on a machine that is shut down, where the engine stops
/// them next.
fn hold() -> Duration {
    if !Path::new("/run/systemd/system").is_dir() {
        return HOLD_UNSURE;
    }
    let state = std::process::Command::new("systemctl").arg("is-system-running").output();
    match state {
        Ok(state) if state.stdout.starts_with(b"stopping") => Duration::ZERO,
        _ => HOLD,
    }
}

async fn sleep_until(wake: Option<tokio::time::Instant>) {
    match wake {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
