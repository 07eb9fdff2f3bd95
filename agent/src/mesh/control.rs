//! The conversation with the agent: one at a time, the newest.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use mesh::{
    Table,
    control::{AgentFrame, MeshConfig, MeshFrame},
    table::Seal,
};
use model::{
    id::{ServiceId, TaskId},
    message,
    status::Message,
};
use rustix::fs::Mode;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    addresses::Redirected, cookies::Cookies, dns::Names, http::HttpState, peers::Listener, ports::Ports,
    proxy::ProxyState, storage::Storage,
};
use crate::{directory::ignore_missing, frame};

/// Between two looks whether a socket's file is still there.
const LOOK: Duration = Duration::from_secs(1);
/// Then the connections to a task end that is unready without managers: longer than an election,
/// and than most requests.
const UNREADY_GRACE: Duration = Duration::from_secs(3);
/// Answers that an agent has not read yet. One that reads nothing is waited for no further than this.
const ANSWERS: usize = 256;

/// What a configuration changes.
#[derive(Debug)]
pub struct ConfigApplier {
    /// What all connections share.
    pub proxy: Arc<ProxyState>,
    /// What those that speak HTTP share.
    pub http: Arc<HttpState>,
    /// The published ports.
    pub ports: Ports,
    /// Where other nodes dial this one.
    pub listener: Mutex<Listener>,
    /// Names in this node's networks.
    pub names: Names,
    /// Connections to services' own addresses.
    pub redirected: Mutex<Redirected>,
    /// The file.
    pub storage: Storage,
    /// The [`bundle`](model::cluster::Authority::bundle) of the cluster's authority.
    pub authority: Mutex<String>,
    /// What clients' cookies say.
    pub cookies: Mutex<Cookies>,
    /// What in the configuration contradicts itself.
    pub contradictions: Mutex<Vec<String>>,
    /// What cannot be done at the moment.
    pub problems: watch::Sender<Vec<Message>>,
    /// For the greeting: [`Settings::fingerprint`](super::Settings::fingerprint).
    pub fingerprint: String,
}

impl ConfigApplier {
    /// Serves a configuration from now on.
    pub fn apply(&self, config: &MeshConfig) {
        self.adopt(config);
        self.reconcile();
    }

    /// Routes by a configuration, and hears nobody yet who was not heard.
    pub fn adopt(&self, config: &MeshConfig) {
        let mut cookies = self.cookies.lock().unwrap_or_else(PoisonError::into_inner);
        cookies.follow(&config.table.cookies, Instant::now());
        let present = |service: ServiceId, task: TaskId| cookies.present(service, task);
        let former = cookies.former();
        let former = former.as_ref().map(|former| former as Seal<'_>);
        let (table, contradictions) = Table::compile_after(config, &present, former);
        *self.contradictions.lock().unwrap_or_else(PoisonError::into_inner) = contradictions;
        let locals: BTreeSet<TaskId> = config.locals.iter().map(|local| local.task).collect();
        let endpoints = table.endpoints.clone();
        let known = self.proxy.table.load_full();
        for task in table.unready_http.difference(&known.unready_http).copied() {
            let proxy = self.proxy.clone();
            tokio::spawn(async move {
                tokio::time::sleep(UNREADY_GRACE).await;
                if proxy.table.load().unready_http.contains(&task) {
                    proxy.gates.end_all(task);
                }
            });
        }
        self.proxy.exchange(table, &locals);
        self.http.pools.retain(&endpoints);
    }

    /// Opens a local task for nobody any more, at once. What is returned is ready when nothing of
    /// its traffic is under way, here and in earlier processes.
    pub fn drain(&self, task: TaskId) -> impl Future<Output = ()> + use<> {
        let (over, proxy) = (self.proxy.gates.drain(task), self.proxy.clone());
        self.http.pools.forget(task);
        async move { drop(tokio::join!(over, proxy.predecessor.drained(task))) }
    }

    /// Ends what is still open to a task, here and in earlier processes, unless it is wanted again.
    pub async fn cut(&self, task: TaskId) {
        self.proxy.gates.cut(task);
        self.proxy.predecessor.cut(task).await;
    }

    /// Hears other nodes where the table says.
    ///
    /// # Errors
    /// The address cannot be had.
    pub fn hear_nodes(&self) -> Result<(), String> {
        let wanted = self.proxy.table.load().listen.clone();
        self.listener().reconcile(&self.proxy, wanted.as_deref())
    }

    /// Hears other nodes no more.
    pub fn hear_no_nodes(&self) {
        self.listener().close();
    }

    /// Makes listeners match the table, and notes what cannot be done; repeated, because a port may become free.
    pub fn reconcile(&self) {
        // An agent may still send a configuration while this process ends.
        if self.proxy.retiring.is_cancelled() {
            return;
        }
        // Its failure was logged when it was new.
        drop(self.storage.flush());
        let table = self.proxy.table.load();
        let mut others = self.contradictions.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // First, since the resolver may have to leave port 53.
        others.extend(self.names.reconcile(&table));
        let mut problems = self.http.certificates.reconcile(&table, &self.authority());
        problems.extend(self.ports.reconcile(&table));
        others.extend(self.hear_nodes().err());
        others.extend(self.proxy.peers.problem(&table));

        others.extend(self.redirected().reconcile(&self.proxy, &table).err());
        problems.extend(others.iter().map(|detail| message!(ProxyProblem { detail })));
        // Or its end has begun meanwhile, on another thread.
        if self.proxy.retiring.is_cancelled() {
            return self.close();
        }
        self.problems.send_if_modified(|known| {
            for problem in problems.iter().filter(|problem| !known.contains(problem)) {
                tracing::warn!(%problem, "not served");
            }
            let changed = *known != problems;
            *known = problems;
            changed
        });
    }

    /// Accepts nothing any more.
    pub fn close(&self) {
        self.ports.close();
        self.listener().close();
        self.names.close();
        self.redirected().close();
    }

    fn authority(&self) -> String {
        self.authority.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn redirected(&self) -> MutexGuard<'_, Redirected> {
        self.redirected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listener(&self) -> MutexGuard<'_, Listener> {
        self.listener.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A socket in the process's directory, by which agents and later processes find it.
pub struct ControlSocket {
    path: PathBuf,
    socket: UnixListener,
}

impl ControlSocket {
    /// Opens it, for its owner only. Nobody finds it before it is [published](Self::publish).
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn bind(path: PathBuf) -> Result<Self> {
        let socket = bind(&path).with_context(|| format!("{}", path.display()))?;
        Ok(Self { path, socket })
    }

    /// Puts it in the place of that of another process.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn publish(&self) -> Result<()> {
        std::fs::rename(unpublished(&self.path), &self.path)
            .with_context(|| format!("{}", self.path.display()))
    }

    /// The next connection. If the file is removed meanwhile it is made again: else the next agent
    /// would start a second process, and this one would keep the ports, with old routes.
    pub async fn accept(&mut self) -> UnixStream {
        loop {
            match timeout(LOOK, self.socket.accept()).await {
                Ok(Ok((stream, _))) => return stream,
                // Out of descriptors, accepting again at once would only burn a core.
                Ok(Err(_)) => tokio::time::sleep(LOOK).await,
                Err(_elapsed) => {}
            }
            if matches!(self.path.try_exists(), Ok(false))
                && let Ok(socket) = bind(&self.path)
                && self.publish().is_ok()
            {
                tracing::warn!(path = %self.path.display(), "this socket was removed, and is made again");
                self.socket = socket;
            }
        }
    }
}

/// No longer than its final name: the path of a socket has 107 bytes at most.
fn unpublished(path: &Path) -> PathBuf {
    path.with_file_name("next").with_extension(path.extension().unwrap_or_default())
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    let fresh = unpublished(path);
    ignore_missing(std::fs::remove_file(&fresh))?;
    // Bound under another name, so that nobody finds it before it is closed to others.
    let listener = UnixListener::bind(&fresh)?;
    rustix::fs::chmod(&fresh, Mode::RUSR | Mode::WUSR)?;
    Ok(listener)
}

/// Accepts agents for as long as it is polled, and talks with the last one until `handed_over`.
pub async fn serve(applier: Arc<ConfigApplier>, mut listener: ControlSocket, handed_over: CancellationToken) {
    let mut current = CancellationToken::new();
    loop {
        let stream = listener.accept().await;
        current.cancel();
        current = handed_over.child_token();
        let (applier, replaced) = (applier.clone(), current.clone());
        tokio::spawn(async move {
            match replaced.run_until_cancelled(converse(applier, stream)).await {
                Some(Err(error)) => {
                    tracing::info!(error = %format!("{error:#}"), "the agent's connection ended");
                }
                Some(Ok(())) => tracing::info!("the agent went away; its last configuration stays"),
                None => tracing::info!("another agent connected, or another process serves it"),
            }
        });
    }
}

async fn converse(applier: Arc<ConfigApplier>, stream: UnixStream) -> Result<()> {
    let (mut reader, mut writer) = stream.into_split();
    let (answers, mut queue) = mpsc::channel::<MeshFrame>(ANSWERS);
    let mut problems = applier.problems.subscribe();
    let writing = async {
        // The greeting goes first.
        while let Some(frame) = queue.recv().await {
            frame::write(&mut writer, &frame).await?;
            if matches!(frame, MeshFrame::Hello { .. }) {
                break;
            }
        }
        if !problems.borrow_and_update().is_empty() {
            problems.mark_changed();
        }
        loop {
            let frame = tokio::select! {
                frame = queue.recv() => match frame {
                    Some(frame) => frame,
                    None => return Ok(()),
                },
                changed = problems.changed() => match changed {
                    Ok(()) => MeshFrame::Problems(problems.borrow_and_update().clone()),
                    Err(_) => return Ok(()),
                },
            };
            frame::write(&mut writer, &frame).await?;
        }
    };
    let reading = async {
        while let Some(frame) = frame::read(&mut reader).await? {
            handle(&applier, frame, &answers).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        ended = reading => ended,
        ended = writing => ended,
    }
}

async fn handle(
    applier: &Arc<ConfigApplier>,
    frame: AgentFrame,
    answers: &mpsc::Sender<MeshFrame>,
) -> Result<()> {
    let answer = match frame {
        AgentFrame::Hello { version, node } => {
            if node != applier.proxy.node {
                bail!("it is the agent of node {node}, this is the mesh of {}", applier.proxy.node);
            }
            tracing::info!(version, "an agent connected");
            MeshFrame::Hello {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                pid: std::process::id(),
                fingerprint: applier.fingerprint.clone(),
            }
        }
        AgentFrame::Configure { number, config } => {
            applier.apply(&config);
            if let Err(error) = applier.storage.save(&config) {
                tracing::error!(error = %format!("{error:#}"), "the configuration is not kept: a crash would lose it");
                // It would not learn of a node that was removed.
                applier.proxy.predecessor.dismiss();
            }
            applier.proxy.predecessor.saved();
            let problems = applier.problems.borrow().iter().map(Message::to_string).collect();
            MeshFrame::Applied { number, version: config.table.version, problems }
        }
        AgentFrame::Drain { task, cut_after } => {
            let (drained, answers) = (applier.drain(task), answers.clone());
            if let Some(after) = cut_after {
                let own = applier.clone();
                applier.proxy.gates.start_timer(task, async move {
                    tokio::time::sleep(after).await;
                    own.cut(task).await;
                });
            }
            tokio::spawn(async move {
                drained.await;
                // An agent that went away asks again when it is back.
                drop(answers.send(MeshFrame::Drained { task }).await);
            });
            return Ok(());
        }
        AgentFrame::Stats => MeshFrame::Stats(applier.proxy.balancer().stats(applier.proxy.clock.now())),
        AgentFrame::Disconnected => MeshFrame::Disconnected(super::reconnects::judge(&applier.proxy)),
        AgentFrame::Counts => {
            let balancer = applier.proxy.balancer();
            let (tasks, services) = (balancer.stats(applier.proxy.clock.now()), balancer.of_services());
            MeshFrame::Counts { tasks, services }
        }
    };
    answers.send(answer).await.context("the agent's connection ended")
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        os::{fd::OwnedFd, unix::net},
        pin::pin,
    };

    use super::*;

    #[tokio::test]
    async fn a_socket_that_cannot_accept_does_not_spin() {
        // It is always ready, and does not listen.
        let (broken, _) = net::UnixStream::pair().unwrap();
        broken.set_nonblocking(true).unwrap();
        let socket = UnixListener::from_std(net::UnixListener::from(OwnedFd::from(broken))).unwrap();
        let mut control = ControlSocket { path: "/".into(), socket };
        let (mut accepting, mut polls) = (pin!(control.accept()), 0);
        let counted = poll_fn(|context| {
            polls += 1;
            accepting.as_mut().poll(context)
        });
        timeout(LOOK / 10, counted).await.unwrap_err();
        assert!(polls < 10, "{polls} polls");
    }
}
