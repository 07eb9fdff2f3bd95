//! The process from its start to its end.

use std::{
    net::IpAddr,
    os::unix::net::UnixStream as StdStream,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    net::UnixStream,
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    access::AccessLog,
    control::{self, ConfigApplier, ControlSocket},
    cookies::Cookies,
    dns::Names,
    handover::{self, Succession},
    http::HttpState,
    identity::Paper,
    peers,
    ports::Ports,
    proxy::ProxyState,
    storage::Storage,
    successor,
    user::{Home, IMAGES_SOCKET},
    workers::Workers,
};
use crate::host::entropy;

/// What could not be done (a port was taken) is tried again so often.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// Serves until SIGTERM, or until another process takes over, and then finishes what is under way.
/// `address`: where published ports are opened; `None`: on all.
///
/// Connections are cut `grace` after SIGTERM. After a handover they last for as long as the
/// newcomer keeps this process's configuration up to date, and `grace` longer.
///
/// # Errors
/// The directory or the identity cannot be used.
pub async fn serve(
    home: Home,
    resolv_conf: &Path,
    access: AccessLog,
    address: Option<IpAddr>,
    grace: Duration,
    fingerprint: String,
) -> Result<()> {
    raise_descriptors();
    let Home { directory, former } = home;
    let directory = &*directory;
    let mut paper = Paper::read(directory)?;
    let node = paper.node();
    let workers = Workers::start().context("threads")?;
    let mut proxy = ProxyState::new(node, paper.tls(), entropy::number()?, workers);
    proxy.agent_images = directory.join(IMAGES_SOCKET);
    let proxy = Arc::new(proxy);
    let http = Arc::new(HttpState::new(access));
    let applier = Arc::new(ConfigApplier {
        ports: Ports::new(proxy.clone(), http.clone(), address, directory),
        listener: Mutex::default(),
        names: Names::new(proxy.clone(), resolv_conf),
        redirected: Mutex::default(),
        cookies: Mutex::new(Cookies::new(paper.cluster())),
        storage: Storage::new(directory),
        authority: Mutex::new(paper.authority().to_owned()),
        contradictions: Mutex::default(),
        problems: watch::Sender::default(),
        proxy: proxy.clone(),
        http,
        fingerprint,
    });
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let is_current = watch::Sender::new(false);
    let serving = async {
        let succession = take_over(&applier, former).await?;
        let agents = ControlSocket::bind(directory.join("mesh.sock"))?;
        let newcomers = ControlSocket::bind(directory.join(handover::SOCKET))?;
        let old = spawn_blocking(|| succession.map(Succession::ready).transpose()).await?;
        // Not before: one that has given this process up goes on, and has to be found.
        let old = old.context("the mesh that served before")?;
        agents.publish()?;
        newcomers.publish()?;
        if let Some(old) = old {
            proxy.predecessor.follow(old)?;
            proxy.predecessor.saved();
        }
        tracing::info!(%node, "the mesh serves");
        let handed_over = CancellationToken::new();
        tokio::select! {
            () = control::serve(applier.clone(), agents, handed_over.clone()) => {}
            newcomer = hand_over(&applier, newcomers) => {
                // An agent that stayed would configure a process that has no ports.
                handed_over.cancel();
                tokio::spawn(successor::obey(newcomer, applier.clone(), is_current.clone()));
            }
            () = try_again(&applier) => {}
            () = follow_identity(&applier, &mut paper) => {}
        }
        anyhow::Ok(())
    };
    tokio::select! {
        served = serving => served?,
        () = peers::keep_links(&proxy) => {}
        _ = terminate.recv() => proxy.predecessor.dismiss(),
    }
    let limit = async {
        tokio::select! {
            () = outdated_for(grace, is_current.subscribe()) => {}
            () = left(&applier.storage) => {}
            () = follow_identity(&applier, &mut paper) => {}
            () = async {
                terminate.recv().await;
                proxy.predecessor.dismiss();
                sleep(grace).await;
            } => {}
        }
    };
    finish(&applier, limit).await;
    Ok(())
}

/// Out of memory, the kernel ends whoever has most of it. The agent is spared and hands that down; what talks to the world is not to be.
pub fn be_first_to_go() {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "0") {
        tracing::debug!(%error, "the kernel spares this process when it is out of memory");
    }
}

/// Serves the last configuration, with the sockets of the process that served before, if there is one.
async fn take_over(applier: &ConfigApplier, former: Option<StdStream>) -> Result<Option<Succession>> {
    let given = match former {
        Some(former) => spawn_blocking(move || handover::ask(former)).await??,
        None => None,
    };
    let succession = given.map(|(succession, sockets)| {
        tracing::info!(sockets = sockets.len(), "taken over");
        applier.proxy.sockets.inherit(sockets);
        succession
    });
    match applier.storage.load() {
        Ok(Some(config)) => {
            applier.adopt(&config);
            if succession.is_some() {
                // What stands in the way is noted with everything else below.
                drop(applier.hear_nodes());
                meet_nodes(applier).await;
            }
            applier.reconcile();
        }
        Ok(None) => {}
        // The agent brings a fresh one.
        Err(error) => tracing::warn!(error = %format!("{error:#}"), "the last configuration is lost"),
    }
    applier.proxy.sockets.drop_unused();
    Ok(succession)
}

/// Waits for connections with the nodes that traffic goes to, but not for ever: some node may be down.
async fn meet_nodes(applier: &ConfigApplier) {
    let proxy = &applier.proxy;
    let nodes = peers::expected(proxy);
    let met = async {
        for node in nodes {
            proxy.peers.met(node).await;
        }
    };
    if timeout(handover::LINKS, met).await.is_err() {
        tracing::warn!("not all nodes are connected yet");
    }
}

/// Serves until a newcomer has taken over.
async fn hand_over(applier: &ConfigApplier, mut newcomers: ControlSocket) -> UnixStream {
    loop {
        match give(applier, newcomers.accept().await).await {
            Ok(newcomer) => {
                tracing::info!("another process has taken over");
                return newcomer;
            }
            Err(error) => {
                tracing::warn!(error = %format!("{error:#}"), "the newcomer did not take over");
                applier.reconcile();
            }
        }
    }
}

async fn give(applier: &ConfigApplier, newcomer: UnixStream) -> Result<UnixStream> {
    let newcomer = newcomer.into_std()?;
    newcomer.set_nonblocking(false)?;
    let sockets = applier.proxy.sockets.copies()?;
    let newcomer = spawn_blocking(move || handover::give(&newcomer, &sockets).map(|()| newcomer)).await??;
    applier.hear_no_nodes();
    applier.proxy.peers.retire().await;
    let newcomer = spawn_blocking(move || handover::wait_ready(newcomer)).await??;
    newcomer.set_nonblocking(true)?;
    Ok(UnixStream::from_std(newcomer)?)
}

/// What is done again and again: listeners that could not be opened, idle connections.
async fn try_again(applier: &ConfigApplier) {
    loop {
        sleep(TRY_AGAIN).await;
        applier.reconcile();
        applier.http.pools.sweep();
        applier.http.rate_limiter().sweep(applier.proxy.clock.now());
    }
}

/// Takes up certificates and authorities that the agent writes, also after a handover.
async fn follow_identity(applier: &ConfigApplier, paper: &mut Paper) {
    loop {
        sleep(TRY_AGAIN).await;
        if paper.refresh() {
            if let Ok(authorities) = pki::CaCertificate::all_from_pem(paper.authority()) {
                applier.proxy.peers.trust_only(authorities);
            }
            let mut authority = applier.authority.lock().unwrap_or_else(PoisonError::into_inner);
            paper.authority().clone_into(&mut authority);
        }
    }
}

/// Returns once the configuration has not been up to date for so long.
async fn outdated_for(grace: Duration, mut is_current: watch::Receiver<bool>) {
    while matches!(timeout(grace, is_current.wait_for(|is| *is)).await, Ok(Ok(_))) {
        drop(is_current.wait_for(|is| !*is).await);
    }
}

/// Returns once `orch-agent leave` has removed the configuration. It knows only the newest process.
async fn left(storage: &Storage) {
    loop {
        sleep(TRY_AGAIN).await;
        if storage.is_gone() {
            return;
        }
    }
}

/// Accepts nothing any more, and waits for what is under way until `limit` is ready.
async fn finish(applier: &ConfigApplier, limit: impl Future<Output = ()>) {
    let proxy = &applier.proxy;
    proxy.retiring.cancel();
    applier.close();
    applier.http.pools.clear();
    proxy.connections.close();
    proxy.peers.retire().await;
    tracing::info!(connections = proxy.connections.len(), "the mesh ends when they have");
    let finished = async {
        // An earlier process hears of the newest one only through this one.
        proxy.predecessor.ended().await;
        proxy.connections.wait().await;
        // What they wrote last may still be on its way: the other nodes answer this after it.
        proxy.peers.retire().await;
    };
    tokio::select! {
        () = finished => {}
        () = limit => tracing::warn!(connections = proxy.connections.len(), "connections are cut"),
    }
    applier.http.access.close();
}

/// Thousands of connections need more descriptors than the usual 1,024.
fn raise_descriptors() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the limit of open files stays");
    }
}
