//! The agent's end of its mesh process: started when there is something to serve, found again by a later agent, started anew
//! when it is gone.
//!
//! The mesh is no part of the agent's life: it goes on when the agent ends, however that happens, and the next agent talks to it
//! over the socket in the directory. Only `orch-agent leave` ends it.

use std::{
    array,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    thread::JoinHandle,
    time::Duration,
};

use agent_core::event::{Event, Part};
use anyhow::{Context, Result, bail};
use mesh::control::Disconnected;
use mesh::control::{AgentFrame, MeshConfig, MeshFrame, ServiceStats, TaskStats};
use model::{
    id::{NodeId, TaskId},
    message,
    node::session::Seen,
    traffic::{ServiceCounts, route::ServiceRoute},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;
use tokio::{
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::network::refusals;
use crate::{
    frame,
    host::program,
    mesh::{Settings, current},
    metrics::Counts,
    network::Networks,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A process that was started listens within this; a machine under load needs seconds.
const START: Duration = Duration::from_secs(20);
/// Between two looks for its socket.
const LOOK: Duration = Duration::from_millis(10);
/// Before a mesh that ended, or did not start, is started again; doubles up to the cap.
const AGAIN: Duration = Duration::from_millis(50);
const AGAIN_MOST: Duration = Duration::from_secs(5);
/// A mesh that listens answers the greeting within this.
const GREETING: Duration = Duration::from_secs(5);
/// Between two looks at what it saw of replicas.
const SEE: Duration = Duration::from_secs(2);
/// Between two looks at how many requests services got.
const COUNT: Duration = Duration::from_secs(10);
/// Services that are told of at once, far below the limit of a message.
const MAX_COUNTED: usize = 4_096;
/// A replica counts as new for so long: releases are hardly watched for longer.
const NEW: Duration = Duration::from_secs(3600);
/// A mesh that is asked to end lets connections finish for a minute at most.
const END: Duration = Duration::from_secs(70);

/// What the core wants of the mesh.
#[derive(Debug)]
pub enum TrafficRequest {
    /// Serve this.
    Configure(Box<MeshConfig>),
    /// Take nothing new for a task, and say when nothing is under way.
    Drain(TaskId, Option<Duration>),
    /// Say what was seen of all traffic.
    Count(oneshot::Sender<Counts>),
}

/// Keeps a mesh process for as long as the agent lives; requests come in, events go out.
pub async fn keep(
    directory: PathBuf,
    node: NodeId,
    settings: Settings,
    networks: Networks,
    mut requests: mpsc::UnboundedReceiver<TrafficRequest>,
    events: mpsc::Sender<Event>,
) {
    let (refusals, wanted) = watch::channel(None);
    let _loader = AbortOnDropHandle::new(tokio::spawn(refusals::keep(node, wanted)));
    let mut keeper = Keeper {
        directory,
        refusals,
        node,
        settings,
        config: None,
        number: 0,
        seen: Vec::new(),
        disconnected: Vec::new(),
        known: BTreeMap::new(),
        counting: Vec::new(),
        counted: None,
        outdated: false,
    };
    let mut pause = AGAIN;
    loop {
        let stream = match keeper.meet(&mut requests).await {
            Ok(Some(stream)) => stream,
            // The agent ends.
            Ok(None) => return,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(error, "the mesh does not start; no traffic is balanced here");
                let problems = vec![message!(ProxyDoesNotStart { detail: error })];
                drop(events.send(Event::Problems { of: Part::Mesh, problems }).await);
                sleep(pause).await;
                pause = (pause * 2).min(AGAIN_MOST);
                continue;
            }
        };
        if !keeper.outdated {
            networks.routing().proxy_started();
        }
        let since = Instant::now();
        if events.send(Event::MeshUp).await.is_err() {
            return;
        }
        let reason = match keeper.converse(stream, &mut requests, &events).await {
            Ok(()) => return,
            Err(error) => format!("{error:#}"),
        };
        tracing::warn!(reason, "the mesh is gone");
        if events.send(Event::MeshDown { reason }).await.is_err() {
            return;
        }
        pause = if since.elapsed() > AGAIN_MOST { AGAIN } else { (pause * 2).min(AGAIN_MOST) };
        sleep(pause).await;
    }
}

struct Keeper {
    directory: PathBuf,
    /// The packet rules that follow from the configuration; `None` before the first one.
    refusals: watch::Sender<Option<String>>,
    node: NodeId,
    settings: Settings,
    /// What it is to serve, as last wished.
    config: Option<Box<MeshConfig>>,
    number: u64,
    /// What was last told of replicas.
    seen: Vec<Seen>,
    /// What was last told of containers with broken connections.
    disconnected: Vec<Disconnected>,
    /// Since when each replica is known here.
    known: BTreeMap<TaskId, Instant>,
    /// Who waits for what was seen of all traffic.
    counting: Vec<oneshot::Sender<Counts>>,
    /// When the managers were last told of requests, and what the mesh had counted by then.
    counted: Option<(Instant, Vec<ServiceStats>)>,
    /// The mesh that serves is not the wanted one, which did not start.
    outdated: bool,
}

impl Keeper {
    /// A mesh of our version that has greeted: one that is there, or a new one once something is to
    /// be served or one of another build or with other settings is there to hand over. `None`: the
    /// agent ends.
    async fn meet(
        &mut self,
        requests: &mut mpsc::UnboundedReceiver<TrafficRequest>,
    ) -> Result<Option<UnixStream>> {
        let wanted = self.settings.fingerprint();
        self.outdated = false;
        match self.greet().await {
            Ok((stream, hello)) if hello.is(&wanted) => return Ok(Some(stream)),
            Ok((_, Greeting { version, .. })) => {
                tracing::info!(
                    version,
                    "a new mesh takes over from one of another build or with other settings"
                );
            }
            Err(_) => {
                while self.config.is_none() {
                    match requests.recv().await {
                        Some(request) => self.remember(request),
                        None => return Ok(None),
                    }
                }
            }
        }
        let newcomer = self.start()?;
        let deadline = Instant::now() + START;
        loop {
            let is_over = newcomer.is_finished() || Instant::now() >= deadline;
            match self.greet().await {
                Ok((stream, hello)) if hello.is(&wanted) => return Ok(Some(stream)),
                // A mistake in the settings must not leave the one that serves without new routes.
                Ok((stream, hello)) if is_over && hello.version == VERSION => {
                    tracing::error!("{}", message!(ProxyOutdated));
                    self.outdated = true;
                    return Ok(Some(stream));
                }
                Ok((_, hello)) if is_over => bail!("version {} does not hand over", hello.version),
                Err(error) if is_over => return Err(error),
                Ok(_) | Err(_) => sleep(LOOK).await,
            }
        }
    }

    fn remember(&mut self, request: TrafficRequest) {
        if let TrafficRequest::Configure(config) = request {
            self.set_config(config);
        }
    }

    fn set_config(&mut self, config: Box<MeshConfig>) {
        let rules = Some(refusals::rules(&config));
        if *self.refusals.borrow() != rules {
            self.refusals.send_replace(rules);
        }
        self.config = Some(config);
    }

    async fn greet(&self) -> Result<(UnixStream, Greeting)> {
        let mut stream = UnixStream::connect(socket(&self.directory)).await.context("its socket")?;
        let hello = greeting(&mut stream, self.node).await?;
        Ok((stream, hello))
    }

    /// Starts a mesh; the thread ends with it.
    fn start(&self) -> Result<JoinHandle<()>> {
        let mut command = program::command("mesh");
        command.arg("--dir").arg(&self.directory);
        let Settings { log, listen_address, user } = &self.settings;
        command.arg(format!("--access-log-size={}", log.size));
        command.arg(format!("--access-log-files={}", log.files));
        command.args(listen_address.map(|address| format!("--listen-address={address}")));
        command.args(user.as_ref().map(|user| format!("--user={user}")));
        let (pid, reaper) = program::spawn(&mut command).context("orch-agent mesh")?;
        tracing::info!(pid, "started the mesh");
        Ok(reaper)
    }

    async fn converse(
        &mut self,
        stream: UnixStream,
        requests: &mut mpsc::UnboundedReceiver<TrafficRequest>,
        events: &mpsc::Sender<Event>,
    ) -> Result<()> {
        let (mut reader, mut writer) = stream.into_split();
        let (answers, mut heard) = mpsc::channel(64);
        let reading = tokio::spawn(async move { listen(&mut reader, &answers).await });
        let mut looks = interval(SEE);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counts = interval(COUNT);
        counts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.counted = None;
        // The mesh tells of problems only if it has some of its own.
        self.hear(MeshFrame::Problems(Vec::new()), events).await?;
        loop {
            tokio::select! {
                frame = heard.recv() => match frame {
                    Some(frame) => self.hear(frame, events).await?,
                    None => match reading.await {
                        Ok(Err(error)) => return Err(error),
                        _ => bail!("it closed the connection"),
                    },
                },
                _ = looks.tick() => {
                    frame::write(&mut writer, &AgentFrame::Stats).await?;
                    // A proxy of another build may not know the question.
                    if !self.outdated {
                        frame::write(&mut writer, &AgentFrame::Disconnected).await?;
                    }
                }
                _ = counts.tick() => frame::write(&mut writer, &AgentFrame::Counts).await?,
                request = requests.recv() => match request {
                    Some(request) => self.say(request, requests, &mut writer).await?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Says what is wished; of several configurations that wait only the newest.
    async fn say(
        &mut self,
        request: TrafficRequest,
        requests: &mut mpsc::UnboundedReceiver<TrafficRequest>,
        writer: &mut OwnedWriteHalf,
    ) -> Result<()> {
        let mut drains = Vec::new();
        let mut newest = None;
        let mut next = Some(request);
        while let Some(request) = next {
            match request {
                TrafficRequest::Configure(config) => newest = Some(config),
                TrafficRequest::Drain(task, cut_after) => drains.push((task, cut_after)),
                TrafficRequest::Count(asker) => {
                    self.counting.push(asker);
                    frame::write(writer, &AgentFrame::Counts).await?;
                }
            }
            next = requests.try_recv().ok();
        }
        if let Some(config) = newest {
            // Closed and wanted again meanwhile.
            drains.retain(|(task, _)| !config.locals.iter().any(|local| local.task == *task));
            self.number += 1;
            self.set_config(config.clone());
            frame::write(writer, &AgentFrame::Configure { number: self.number, config }).await?;
        }
        for (task, cut_after) in drains {
            frame::write(writer, &AgentFrame::Drain { task, cut_after }).await?;
        }
        Ok(())
    }

    fn seen_now(&mut self, stats: &[TaskStats]) -> Vec<Seen> {
        let now = Instant::now();
        let since = |task| (task, self.known.get(&task).copied().unwrap_or(now));
        self.known = stats.iter().map(|stats| since(stats.task)).collect();
        let routes = self.config.as_ref().map(|config| &config.table.services[..]).unwrap_or_default();
        worth_telling(stats, routes, |task| now.duration_since(self.known[&task]) < NEW)
    }

    fn with_names(&self, tasks: Vec<TaskStats>, services: Vec<ServiceStats>) -> Counts {
        let routes = self.config.as_ref().map(|config| &config.table.services[..]).unwrap_or_default();
        let names: BTreeMap<_, _> = routes.iter().map(|route| (route.service, &route.name)).collect();
        let of_task: BTreeMap<_, _> = routes
            .iter()
            .flat_map(|route| route.endpoints.iter().map(|endpoint| (endpoint.task, &route.name)))
            .collect();
        // What left the table a moment ago has no name any more.
        let named = |stats: TaskStats| Some((of_task.get(&stats.task)?.to_string(), stats));
        let tasks = tasks.into_iter().filter_map(named).collect();
        let named = |stats: ServiceStats| Some((names.get(&stats.service)?.to_string(), stats));
        Counts { tasks, services: services.into_iter().filter_map(named).collect() }
    }

    /// Requests since the managers were last told, if that is long enough ago: others ask for the counts too.
    fn requests(&mut self, services: &[ServiceStats]) -> Option<Event> {
        let now = Instant::now();
        let span = self.counted.as_ref().map_or(COUNT, |(at, _)| now.duration_since(*at));
        if span < COUNT / 2 {
            return None;
        }
        // What was before this conversation they know, or will not learn.
        let (_, before) = self.counted.replace((now, services.to_vec()))?;
        let place = |now: &ServiceStats| before.binary_search_by_key(&now.service, |stats| stats.service);
        let known = |now| before.get(place(now).ok()?);
        let news = services.iter().map(|now| since(known(now), now));
        let news: Vec<_> = news.filter(|news| news.counts.requests() > 0).take(MAX_COUNTED).collect();
        (!news.is_empty()).then_some(Event::MeshCounted { span, services: news })
    }

    async fn hear(&mut self, frame: MeshFrame, events: &mpsc::Sender<Event>) -> Result<()> {
        let event = match frame {
            MeshFrame::Problems(mut problems) => {
                problems.extend(self.outdated.then(|| message!(ProxyOutdated)));
                Event::Problems { of: Part::Mesh, problems }
            }
            MeshFrame::Applied { number, version, .. } => {
                if number != self.number {
                    return Ok(());
                }
                Event::MeshApplied { version }
            }
            MeshFrame::Drained { task } => Event::MeshDrained { task },
            MeshFrame::Disconnected(found) if found == self.disconnected => return Ok(()),
            MeshFrame::Disconnected(found) => {
                self.disconnected.clone_from(&found);
                Event::MeshDisconnected(found)
            }
            MeshFrame::Stats(stats) => {
                let seen = self.seen_now(&stats);
                if seen == self.seen {
                    return Ok(());
                }
                self.seen.clone_from(&seen);
                Event::MeshSaw(seen)
            }
            MeshFrame::Counts { tasks, services } => {
                let news = self.requests(&services);
                if let Some(asker) = self.counting.pop() {
                    drop(asker.send(self.with_names(tasks, services)));
                }
                match news {
                    Some(news) => news,
                    None => return Ok(()),
                }
            }
            MeshFrame::Hello { .. } => return Ok(()),
        };
        events.send(event).await.context("the agent ends")
    }
}

/// What was counted between two looks.
fn since(before: Option<&ServiceStats>, now: &ServiceStats) -> ServiceCounts {
    let grown = |before: Option<u64>, now: u64| {
        u32::try_from(now.saturating_sub(before.unwrap_or_default())).unwrap_or(u32::MAX)
    };
    let refused = |stats: &ServiceStats| stats.refused.values().sum();
    let counts = model::traffic::Counts {
        waits: array::from_fn(|at| grown(before.map(|stats| stats.waits[at]), now.waits[at])),
        refused: grown(before.map(refused), refused(now)),
        errors: grown(before.map(|stats| stats.errors), now.errors),
    };
    ServiceCounts { service: now.service, counts }
}

async fn listen(reader: &mut OwnedReadHalf, answers: &mpsc::Sender<MeshFrame>) -> Result<()> {
    while let Some(frame) = frame::read(reader).await? {
        if answers.send(frame).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// What [`MeshFrame::Hello`] says.
struct Greeting {
    version: String,
    pid: u32,
    fingerprint: String,
}

impl Greeting {
    fn is(&self, fingerprint: &str) -> bool {
        self.version == VERSION && self.fingerprint == fingerprint
    }
}

async fn greeting(stream: &mut UnixStream, node: NodeId) -> Result<Greeting> {
    let hello = AgentFrame::Hello { version: VERSION.to_owned(), node };
    let answer = async {
        frame::write(stream, &hello).await?;
        frame::read::<MeshFrame>(stream).await
    };
    match timeout(GREETING, answer).await.context("it does not answer")?? {
        Some(MeshFrame::Hello { version, pid, fingerprint }) => Ok(Greeting { version, pid, fingerprint }),
        _ => bail!("it does not greet"),
    }
}

fn socket(directory: &Path) -> PathBuf {
    current(directory).join("mesh.sock")
}

/// What the mesh of a directory last went by; `None` when that is not known. Of a process that has
/// ended only the routes count: the machine may have started anew.
pub fn last_config(directory: &Path) -> Option<MeshConfig> {
    let config = crate::mesh::last_config(directory)?;
    let runs = std::os::unix::net::UnixStream::connect(socket(directory)).is_ok();
    Some(if runs { config } else { MeshConfig { table: config.table, ..MeshConfig::default() } })
}

/// Ends the mesh of a directory, if there is one, and waits until it has ended.
///
/// # Errors
/// It does not end in time.
pub async fn end(directory: &Path, node: NodeId) -> Result<()> {
    let Ok(mut stream) = UnixStream::connect(socket(directory)).await else { return Ok(()) };
    let pid = greeting(&mut stream, node).await?.pid;
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).context("its process")?;
    kill_process(pid, Signal::TERM).context("ending the mesh")?;
    let ended =
        async { while frame::read::<MeshFrame>(&mut stream).await.is_ok_and(|frame| frame.is_some()) {} };
    timeout(END, ended).await.context("the mesh does not end")
}

/// The replicas that are new or have failed. Where one is both, also the others of its service: a
/// release is compared with all of them, not only with those that fail too.
fn worth_telling(stats: &[TaskStats], routes: &[ServiceRoute], is_new: impl Fn(TaskId) -> bool) -> Vec<Seen> {
    let all = stats.iter().map(|stats| Seen {
        task: stats.task,
        requests: stats.total,
        failures: stats.failed.saturating_add(stats.errors()),
        late: stats.late,
    });
    let suspects: BTreeSet<TaskId> =
        all.clone().filter(|seen| seen.failures > 0 && is_new(seen.task)).map(|seen| seen.task).collect();
    let compared: BTreeSet<TaskId> = routes
        .iter()
        .map(|route| route.endpoints.iter().map(|endpoint| endpoint.task))
        .filter(|tasks| tasks.clone().any(|task| suspects.contains(&task)))
        .flatten()
        .collect();
    all.filter(|seen| seen.failures > 0 || is_new(seen.task) || compared.contains(&seen.task)).collect()
}

#[cfg(test)]
mod tests {
    use model::{id::ServiceId, traffic::route::Endpoint};

    use super::*;

    #[test]
    fn a_new_replica_that_fails_is_told_with_all_of_its_service() {
        let route = |service, tasks: &[u64]| {
            let endpoint = |task: &u64| Endpoint {
                is_unheard: false,
                attempt: 1,
                listening: None,
                task: TaskId(*task),
                node: NodeId(1),
                addresses: Vec::new(),
                targets: Vec::new(),
                hostname: String::new(),
                ..Endpoint::default()
            };
            ServiceRoute {
                service: ServiceId(service),
                name: String::new(),
                addresses: Vec::new(),
                ports: Vec::new(),
                endpoints: tasks.iter().map(endpoint).collect(),
                ..ServiceRoute::default()
            }
        };
        let routes = [route(1, &[1, 2, 3]), route(2, &[4])];
        let told = |failing: &[u64]| {
            let stats = [1, 2, 3, 4].map(|task| TaskStats {
                task: TaskId(task),
                in_flight: 0,
                total: 100,
                failed: u64::from(failing.contains(&task)),
                answers: [0; 5],
                late: 0,
                ejected: false,
            });
            let seen = worth_telling(&stats, &routes, |task| task == TaskId(3));
            seen.iter().map(|seen| seen.task.0).collect::<Vec<_>>()
        };
        assert_eq!(told(&[1]), [1, 3]);
        assert_eq!(told(&[1, 3]), [1, 2, 3]);
    }
}
