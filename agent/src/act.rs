//! The agent's executor: each action is carried out as it stands.

use std::{
    collections::BTreeMap,
    sync::PoisonError,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use agent_core::{action::Action, engine::EngineCall, event::Event};
use model::{node::session::AgentMessage, time::WallTime, traffic::route::NetworkRoute};
use rpc::tls::ClientTls;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{AbortHandle, JoinError, JoinSet},
    time::Instant,
};

use crate::network::Networks;
use crate::{
    connection::{Connection, ConnectionErrors},
    docker_api::DockerApi,
    engine::Engine,
    exec,
    exec::Execs,
    files::Files,
    host::{clock::Clock, notify},
    kept::keeper::Keeper,
    logs::{Logs, Wanted},
    memory::Memory,
    metrics::Probes,
    renew::{Addresses, News},
    traffic::TrafficRequest,
    watchdog::Watchdog,
};

/// Where what the core wants of traffic goes.
#[derive(Debug)]
pub struct Traffic {
    /// To the mesh's keeper.
    pub requests: mpsc::UnboundedSender<TrafficRequest>,
    /// To the networks' keeper: those to be kept whole.
    pub networks: watch::Sender<Vec<NetworkRoute>>,
    /// The networks themselves.
    pub kept: Networks,
}

/// What is on this machine.
#[derive(Debug)]
pub struct Local {
    /// The Docker Engine.
    pub engine: Engine,
    /// What the agent remembers.
    pub memory: Memory,
    /// Logs of containers.
    pub logs: Logs,
    /// Logs of containers that are gone.
    pub kept: Keeper,
    /// Commands in containers.
    pub execs: Execs,
    /// Containers' sockets of the managers.
    pub docker_api: DockerApi,
    /// Secrets and configs.
    pub files: Files,
    /// What probes take.
    pub probes: Probes,
    /// The core's clock.
    pub clock: Clock,
}

/// Everything that actions reach.
#[derive(Debug)]
pub struct Executor {
    engine: Engine,
    memory: Memory,
    logs: Logs,
    kept: Keeper,
    execs: Execs,
    docker_api: DockerApi,
    files: Files,
    probes: Probes,
    clock: Clock,
    watchdog: Watchdog,
    traffic: Traffic,
    tls: ClientTls,
    events: mpsc::Sender<Event>,
    addresses: Addresses,
    /// Those of the start, the configured ones among them: the cluster's own may not be reachable.
    first_addresses: Vec<String>,
    news: News,
    connection: Option<Connection>,
    errors: ConnectionErrors,
    calls: BTreeMap<u64, AbortHandle>,
    /// The last work on files: each waits for the one before, so that what was asked for last holds.
    last_files: Option<oneshot::Receiver<()>>,
    /// Every piece of work that actions began; joined by the loop.
    work: JoinSet<Option<u64>>,
}

impl Executor {
    /// One that has nothing to do yet.
    pub fn new(
        local: Local,
        traffic: Traffic,
        tls: ClientTls,
        events: mpsc::Sender<Event>,
        (addresses, news): (Addresses, News),
    ) -> Self {
        let Local { engine, memory, logs, kept, execs, docker_api, files, probes, clock } = local;
        let watchdog = Watchdog::new(files.clone());
        let first_addresses = addresses.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Self {
            engine,
            memory,
            logs,
            kept,
            execs,
            docker_api,
            files,
            probes,
            clock,
            watchdog,
            traffic,
            tls,
            events,
            addresses,
            first_addresses,
            news,
            connection: None,
            errors: ConnectionErrors::default(),
            calls: BTreeMap::new(),
            last_files: None,
            work: JoinSet::new(),
        }
    }

    /// Carries out an action; false when it is the last one.
    pub fn act(&mut self, action: Action) -> bool {
        match action {
            Action::Connect { connection, address } => self.connect(connection, address),
            Action::Disconnect { connection, reason } => self.disconnect(connection, &reason),
            Action::Send { connection, mut message } => {
                if let AgentMessage::Heartbeat { clock, .. } = &mut *message {
                    *clock = Some(self.beat(connection));
                }
                self.send(connection, &message);
            }
            Action::Engine { op, call } => {
                tracing::debug!(op, ?call, "asking the engine");
                let (engine, events, kept) = (self.engine.clone(), self.events.clone(), self.kept.clone());
                let call = self.work.spawn(async move {
                    if let EngineCall::Remove { container, .. } = &call {
                        kept.finish(container).await;
                    }
                    let outcome = engine.call(call).await;
                    // An agent that has ended needs no answer.
                    drop(events.send(Event::EngineDone { op, outcome }).await);
                    Some(op)
                });
                self.calls.insert(op, call);
            }
            Action::CancelEngine { op } => {
                if let Some(call) = self.calls.remove(&op) {
                    call.abort();
                }
            }
            Action::Leases(ends) => {
                let shared = ends.into_iter().map(|(container, end)| (container, self.clock.shared(end)));
                if let Err(error) = self.watchdog.tell(&shared.collect()) {
                    tracing::error!(error = %format!("{error:#}"), "only the agent itself ends containers whose lease ends");
                }
            }
            Action::Store { sequence, write } => {
                if let Some(managers) = &write.managers {
                    let mut known: Vec<_> = managers.iter().map(|manager| manager.address.clone()).collect();
                    known.iter().for_each(|address| self.tls.learn(address));
                    for address in &self.first_addresses {
                        if !known.contains(address) {
                            known.push(address.clone());
                        }
                    }
                    *self.addresses.lock().unwrap_or_else(PoisonError::into_inner) = known;
                }
                for (task, record) in &write.records {
                    let observed = &record.observed;
                    tracing::info!(%task, state = %observed.state, attempt = observed.attempt, cause = %observed.message, "a task changed");
                }
                self.memory.write(sequence, *write);
            }
            Action::OpenLogs { connection, stream, task, containers, options } => {
                if let Some(address) = self.current(connection).map(|current| current.address.clone()) {
                    let push = self.logs.clone().push(address, Wanted { stream, task, containers, options });
                    self.spawn(push);
                }
            }
            Action::SearchLogs { connection, stream, service, options } => {
                if let Some(address) = self.current(connection).map(|current| current.address.clone()) {
                    self.spawn(self.logs.clone().push_found(address, stream, service, options));
                }
            }
            Action::OpenStats { connection, stream, tasks, follow } => {
                if let Some(address) = self.current(connection).map(|current| current.address.clone()) {
                    self.spawn(self.logs.clone().push_usage(address, stream, tasks, follow));
                }
            }
            Action::MeasureLoad { cpu, requests } => {
                let measuring =
                    crate::load::measure(self.logs.engine(), self.traffic.requests.clone(), cpu, requests);
                let events = self.events.clone();
                self.spawn(async move {
                    if let Some(samples) = measuring.await {
                        drop(events.send(Event::LoadMeasured(samples)).await);
                    }
                });
            }
            Action::OpenExec { connection, stream, container, exec } => {
                let address = self.current(connection).map(|current| current.address.clone());
                self.spawn(self.execs.clone().run(address, exec::Wanted { stream, container, exec }));
            }
            Action::Mesh(mut config) => {
                self.files.locate_certificates(&mut config.table);
                self.traffic.networks.send_if_modified(|networks| {
                    let changed = self.traffic.kept.free_dns_port(config.frees_dns_port)
                        || *networks != config.table.networks;
                    networks.clone_from(&config.table.networks);
                    changed
                });
                self.request(TrafficRequest::Configure(config));
            }
            Action::Authority { bundle, renew } => self.news.authority(bundle, renew),
            Action::DrainTask { task, cut_after } => self.request(TrafficRequest::Drain(task, cut_after)),
            Action::Probe { probe, request } => {
                let (engine, events) = (self.engine.clone(), self.events.clone());
                let (probes, container) = (self.probes.clone(), request.container.clone());
                self.spawn(async move {
                    let began = Instant::now();
                    let answer = crate::probe::ask(engine, *request).await;
                    probes.took(container, began.elapsed());
                    let told = answer.map(|answer| Event::Probed { probe, answer });
                    drop(events.send(told.unwrap_or(Event::ProbeSkipped { probe })).await);
                });
            }
            Action::ScanData { task, container, paths } => {
                let (engine, events) = (self.engine.clone(), self.events.clone());
                self.spawn(async move {
                    let is_changed = engine.has_changed_data(&container, &paths).await;
                    drop(events.send(Event::DataScanned { task, container, is_changed }).await);
                });
            }
            Action::ListPorts { task, container } => {
                let (engine, events) = (self.engine.clone(), self.events.clone());
                self.spawn(async move {
                    let listeners = engine.listeners(&container).await;
                    drop(events.send(Event::PortsListed { task, container, listeners }).await);
                });
            }
            Action::KeepFiles { task, files } => {
                let (kept, events) = (self.files.clone(), self.events.clone());
                let (before, done) = self.files_turn();
                self.spawn(async move {
                    before.await;
                    let keep = tokio::task::spawn_blocking(move || kept.keep(task, &files)).await;
                    let outcome = keep.unwrap_or_else(|error| Err(error.to_string()));
                    drop(done);
                    drop(events.send(Event::FilesKept { task, outcome }).await);
                });
            }
            Action::KeepCertificate { secret, version, value } => {
                let (kept, events, name) = (self.files.clone(), self.events.clone(), secret.clone());
                let (before, done) = self.files_turn();
                self.spawn(async move {
                    before.await;
                    let keep = move || kept.keep_certificate(&name, &value);
                    let keep = tokio::task::spawn_blocking(keep).await;
                    let outcome = keep.unwrap_or_else(|error| Err(error.to_string()));
                    drop(done);
                    drop(events.send(Event::CertificateKept { secret, version, outcome }).await);
                });
            }
            Action::WipeCertificate { secret } => {
                let kept = self.files.clone();
                let (before, done) = self.files_turn();
                self.spawn(async move {
                    before.await;
                    let name = secret.clone();
                    match tokio::task::spawn_blocking(move || kept.wipe_certificate(&name)).await {
                        Ok(Ok(())) => {}
                        failed => {
                            tracing::error!(secret, ?failed, "a certificate could not be wiped from memory")
                        }
                    }
                    drop(done);
                });
            }
            Action::WipeFiles { task } => {
                let kept = self.files.clone();
                let (before, done) = self.files_turn();
                self.spawn(async move {
                    before.await;
                    match tokio::task::spawn_blocking(move || kept.wipe(task)).await {
                        Ok(Ok(())) => {}
                        failed => tracing::error!(%task, ?failed, "secrets of a task could not be wiped from memory"),
                    }
                    drop(done);
                });
            }
            Action::Status(status) => {
                tracing::info!(%status, "status");
                notify::status(&status);
            }
            Action::Exit => return false,
        }
        true
    }

    /// What the next work on files waits for, and what it drops at its end.
    fn files_turn(&mut self) -> (impl Future<Output = ()> + Send + 'static, oneshot::Sender<()>) {
        let (done, ended) = oneshot::channel();
        let before = self.last_files.replace(ended);
        let before = async move {
            if let Some(before) = before {
                // Its end drops the sender, whatever became of it.
                let _ = before.await;
            }
        };
        (before, done)
    }

    fn request(&self, request: TrafficRequest) {
        // Its keeper ends with the agent only.
        drop(self.traffic.requests.send(request));
    }

    /// The next piece of work that ended, if one did.
    pub async fn ended(&mut self) -> Option<Result<(), JoinError>> {
        let ended = self.work.join_next().await?;
        Some(match ended {
            Ok(op) => {
                op.and_then(|op| self.calls.remove(&op));
                Ok(())
            }
            Err(error) if error.is_cancelled() => Ok(()),
            Err(error) => Err(error),
        })
    }

    /// Ends: what was said leaves, what was asked of the engine is left to the engine.
    pub async fn finish(mut self, limit: Duration) {
        self.connection = None;
        self.execs.stop();
        for call in std::mem::take(&mut self.calls).into_values() {
            call.abort();
        }
        let rest = async { while self.work.join_next().await.is_some() {} };
        if tokio::time::timeout(limit, rest).await.is_err() {
            tracing::debug!("some streams did not end in time");
        }
    }

    fn connect(&mut self, number: u64, address: String) {
        tracing::debug!(%address, "dialling a manager");
        let about = (self.errors.clone(), self.news.clone());
        let (connection, work) =
            Connection::dial(number, address, self.tls.clone(), about, self.events.clone());
        self.connection = Some(connection);
        self.spawn(work);
    }

    fn disconnect(&mut self, number: u64, reason: &str) {
        if self.current(number).is_some() {
            let address = self.connection.take().map(|connection| connection.address).unwrap_or_default();
            tracing::info!(%address, reason, "left the manager");
        }
    }

    fn send(&mut self, number: u64, message: &AgentMessage) {
        if self.current(number).is_some_and(|connection| !connection.send(message)) {
            // Its work reports the end.
            self.connection = None;
        }
    }

    /// The time that a heartbeat tells. It goes only to a manager that has opened a session, and so
    /// leads: containers are to ask that one too.
    fn beat(&self, connection: u64) -> WallTime {
        if let Some(current) = self.current(connection) {
            self.docker_api.prefer(&current.address);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(now.as_micros()).unwrap_or(u64::MAX))
    }

    fn current(&self, number: u64) -> Option<&Connection> {
        self.connection.as_ref().filter(|connection| connection.number == number)
    }

    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.work.spawn(async move {
            work.await;
            None
        });
    }
}
