//! `orch-manager run`: opens the log, starts the core's thread and the sockets, and ends cleanly.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use manager_core::{Config, Entropy, Manager};
use model::{
    id::{ClusterId, MemberId},
    message,
    request::{ApiError, ErrorCode},
};
use proto::v1::{agents_server::AgentsServer, control_server::ControlServer, peers_server::PeersServer};
use rpc::{
    local::LocalIncoming,
    tls::{CertReloader, ClientTls, Connections, Incoming, ServerTls, with_port},
};
use seal::Keyring;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;
use tower::util::MapRequestLayer;

use crate::{
    alerts,
    backup::{schedule, schedule::Schedule},
    cmd::{replace, unlock},
    config::{FileConfig, listen_for},
    core_loop::{CoreLoop, Cutter, Ended, Parts},
    dir::{DataDir, Identity, Seed},
    docker, entropy,
    grpc::{
        Context, MAX_CALL, agents::Agents, control::Control, forward::Forwarder, peers::Peers as PeersApi,
    },
    inputs::{Class, Input, Inputs},
    peers::Peers,
    rejections,
    rejections::Rejections,
    renewal::Renewal,
    router, server,
    shared::{MAX_MESSAGE, Shared, now},
    storage,
    storage::{Storage, Written},
    streams::{Execs, LogStreams, Streams},
};

/// A removed identity's connections are cut after so long: the answer to its own `leave` has to arrive. Whatever it asks
/// from the removal on is refused anyway.
const GRACE: Duration = Duration::from_millis(500);
/// After an upgrade the program of before can take over again for so long: more than `orchctl upgrade` waits for a manager.
const WAY_BACK: Duration = Duration::from_secs(120);
/// How often it is looked whether all managers are upgraded.
const LOOK: Duration = Duration::from_secs(10);
/// After the note of the peers could not be written; the next change may be months away.
const WRITE_AGAIN: Duration = Duration::from_secs(60);
/// Open calls get so long to end at a shutdown.
const DRAIN: Duration = Duration::from_secs(2);

/// Runs until a signal or until the core must not go on.
pub async fn run(root: &Path) -> Result<()> {
    let dir = DataDir::new(root);
    let file = FileConfig::read(&dir)?;
    telemetry::init(&log_config(&file))?;
    telemetry::abort_on_panic();
    telemetry::outlive_hangups().context("SIGHUP")?;
    let mut identity = match replace::finish(&dir)? {
        Some(identity) => identity,
        None => dir.identity()?,
    };
    let address = file.address.as_deref().map_or_else(|| identity.address.clone(), with_port);
    let listen = file.listen.as_deref().map_or_else(|| listen_for(&address), with_port);

    // The log first: it is locked, so that a second start on the same directory ends here and disturbs nothing.
    let origin = Instant::now();
    let opened = match storage::open(&dir.raft(), false, 0) {
        Err(damage) if !storage::is_lost(&damage) => return Err(damage),
        opened => opened,
    };
    let (key_file, keyring) = unlock::wait(&dir).await?;
    tracing::debug!(opened_with = key_file.words(), "the keyring is open");
    let key = key_file.identity(&dir, &keyring)?;
    let (wal, recovered) = match opened {
        Ok(opened) => opened,
        Err(damage) => {
            identity = replace::replace(&dir, &identity, (&address, &key), damage).await?;
            storage::open(&dir.raft(), false, 0)?
        }
    };
    let pems = dir.pems(&key)?;
    let listener = TcpListener::bind(&listen).await.with_context(|| format!("cannot listen on {listen}"))?;
    let metrics = match &file.metrics {
        Some(address) => {
            let bound = TcpListener::bind(address).await;
            Some(bound.with_context(|| format!("metrics: cannot listen on {address}"))?)
        }
        None => None,
    };
    let credentials = CertReloader::new(pems.credentials()?);
    let server_tls = ServerTls::new(&pems.authority, credentials.clone())?;
    let client_tls = ClientTls::mutual(&pems.authority, credentials.clone())?;
    let mut incoming = Incoming::new(listener, server_tls.clone());
    let in_handshake = incoming.refused();
    let (rejected, inside) = rejections::channel();
    let (ended_execs, execs_to_note) = mpsc::channel(rejections::UNWRITTEN);

    let config = Config { keyring, ..core_config(&identity, &file, &address)? };
    let manager = Manager::new(config, recovered, now(origin))
        .map_err(|error| anyhow!("the log in {} cannot be used: {error}", dir.raft().display()))?;
    let (inputs, queues) = Inputs::new();
    let own = inputs.of(Class::Raft).clone();
    let reports = own.clone();
    let storage = Storage::start(wal, move |written: Written| {
        let _ = reports.blocking_send(Input::Written(written));
    })?;
    let peers = Peers::new(client_tls.clone(), own.clone(), tokio::runtime::Handle::current());
    let execs = Execs { streams: Streams::default(), ended: ended_execs };
    let key_file = Arc::new(key_file);
    let snapshots = tokio::spawn(crate::backup::local::run(dir.clone(), key_file.clone(), own.clone()));
    let parts = Parts {
        manager,
        storage,
        peers,
        inputs: (inputs.clone(), queues),
        cut: cutter(incoming.connections()),
        sockets: tokio::runtime::Handle::current(),
        key_file,
        execs: execs.clone(),
        origin,
    };
    let (core_loop, shared) = CoreLoop::new(parts);
    let ended = spawn_core(core_loop)?;
    let connections = incoming.connections();
    let stop = CancellationToken::new();
    let logs = LogStreams::default();
    let mut context = Context::new(inputs, shared.clone(), logs, incoming.backoff(), rejected, execs);
    context.open_overview = file.open_overview;
    let local = serve_local(&dir, context.clone(), (identity.member, client_tls.clone()), stop.clone());
    let backups = file.backup.clone().map(|schedule| (identity.cluster, schedule));
    let server =
        serve(context, (identity.member, client_tls.clone()), incoming, (metrics, backups), stop.clone());
    let server = tokio::spawn(server);
    let memory = tokio::spawn(remember_peers(dir.clone(), shared.clone(), WRITE_AGAIN));
    let way_back = tokio::spawn(close_way_back(dir.clone(), own.clone()));
    let (member, core) = (identity.member, own.clone());
    let rejections = Rejections {
        in_handshake,
        inside,
        tls: client_tls.clone(),
        ended: execs_to_note,
        address: address.clone(),
        shared: shared.clone(),
    };
    let rejections = tokio::spawn(rejections.record());
    let renewal = Renewal {
        dir: dir.clone(),
        pems,
        tls: client_tls,
        server: server_tls,
        connections,
        credentials,
        address: address.clone(),
        aliases: file.aliases.clone(),
        member,
        core,
        shared,
    };
    let renewal = tokio::spawn(renewal.keep_fresh());

    if https::has_proxy() {
        tracing::info!("other servers are asked through ORCH_HTTPS_PROXY, unless NO_PROXY names them");
    }
    tracing::info!(member = %identity.member, cluster = %identity.cluster, %listen, %address, "ready");
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    let ended = wait(ended, own).await?;
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
    renewal.abort();
    rejections.abort();
    memory.abort();
    way_back.abort();
    snapshots.abort();
    stop.cancel();
    let server = async { tokio::join!(server, local) };
    if tokio::time::timeout(DRAIN, server).await.is_err() {
        tracing::debug!("calls were still open at the end");
    }
    match ended {
        Ended::Stopped => {
            tracing::info!("stopped");
            Ok(())
        }
        Ended::Retired(detail) => {
            Err(ApiError::new(ErrorCode::Denied, message!(ManagerRetired { detail })).into())
        }
        Ended::Halted(reason) => bail!("stopped, because going on could damage the cluster: {reason}"),
    }
}

fn log_config(file: &FileConfig) -> telemetry::LogConfig {
    let format = if file.log_json { telemetry::LogFormat::Json } else { telemetry::LogFormat::Auto };
    telemetry::LogConfig { level: file.log.clone().unwrap_or_else(|| "info".to_owned()), format }
}

fn core_config(identity: &Identity, file: &FileConfig, address: &str) -> Result<Config> {
    Ok(Config {
        member: identity.member,
        cluster: identity.cluster,
        name: identity.name.clone(),
        address: address.to_owned(),
        version: crate::VERSION.to_owned(),
        rng_seed: entropy::number()?,
        seeds: identity.seeds.iter().map(|s| (s.member, s.address.clone())).collect(),
        bootstrap: None,
        keyring: Keyring::default(),
        entropy: Entropy(entropy::bytes()?),
        knobs: file.knobs(),
    })
}

fn cutter(connections: Connections) -> Cutter {
    let runtime = tokio::runtime::Handle::current();
    Box::new(move |revoked| {
        let (connections, revoked) = (connections.clone(), revoked.to_vec());
        runtime.spawn(async move {
            tokio::time::sleep(GRACE).await;
            let cut = connections.disconnect(|peer| revoked.contains(&peer.identity()));
            if cut > 0 {
                tracing::info!(cut, "cut connections of identities that were removed");
            }
        });
    })
}

/// Runs the loop on a thread of its own; the receiver hears how it ended.
fn spawn_core(core_loop: CoreLoop) -> Result<tokio::sync::oneshot::Receiver<Ended>> {
    let (tell, ended) = tokio::sync::oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    std::thread::Builder::new()
        .name("core".into())
        .spawn(move || {
            let _ = tell.send(runtime.block_on(core_loop.run()));
        })
        .context("cannot start the core's thread")?;
    Ok(ended)
}

async fn serve(
    context: Context,
    (member, tls): (MemberId, ClientTls),
    incoming: Incoming,
    (metrics, backups): (Option<TcpListener>, Option<(ClusterId, Schedule)>),
    stop: CancellationToken,
) {
    let control = Arc::new(Control { context: context.clone(), member, forwarder: Forwarder::new(tls) });
    let docker = docker::router(control.clone()).layer(MapRequestLayer::new(router::read_to_end));
    let agents = Agents { context: context.clone(), docker };
    let peers = PeersApi { context, member };
    macro_rules! bounded {
        ($server:expr, $largest:expr) => {
            $server.max_decoding_message_size($largest).max_encoding_message_size(MAX_MESSAGE)
        };
    }
    if let Some(listener) = metrics {
        let scraped = router::serve_metrics(listener, control.clone(), stop.clone());
        tokio::spawn(async move {
            if let Err(error) = scraped.await {
                tracing::error!(%error, "metrics are not answered any more");
            }
        });
    }
    let telling = AbortOnDropHandle::new(tokio::spawn(alerts::run(control.clone())));
    let backing_up = backups.map(|(cluster, schedule)| {
        AbortOnDropHandle::new(tokio::spawn(schedule::run(control.clone(), cluster, schedule)))
    });
    let grpc = Routes::new(bounded!(ControlServer::from_arc(control.clone()), MAX_CALL))
        .add_service(bounded!(AgentsServer::new(agents), MAX_MESSAGE))
        .add_service(bounded!(PeersServer::new(peers), MAX_MESSAGE));
    server::serve(incoming, router::beside(grpc, control), true, stop).await;
    drop((telling, backing_up));
}

/// Serves root on this machine. A manager that cannot do so says it and goes on: everybody else reaches it.
fn serve_local(
    dir: &DataDir,
    context: Context,
    (member, tls): (MemberId, ClientTls),
    stop: CancellationToken,
) -> tokio::task::JoinHandle<()> {
    let path = dir.socket();
    let incoming = LocalIncoming::bind(&path);
    tokio::spawn(async move {
        let control = Arc::new(Control { context, member, forwarder: Forwarder::new(tls) });
        let grpc = ControlServer::from_arc(control.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let routes = router::beside(Routes::new(grpc), control);
        match incoming {
            Ok(incoming) => server::serve(incoming, routes, false, stop).await,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "no local socket: root here has no way in without a certificate");
            }
        }
    })
}

/// Waits for the core's end; a signal asks it to stop.
async fn wait(
    mut ended: tokio::sync::oneshot::Receiver<Ended>,
    inputs: mpsc::Sender<Input>,
) -> Result<Ended> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let panicked = || anyhow!("the core's thread ended without a word");
    tokio::select! {
        result = &mut ended => return result.map_err(|_| panicked()),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("stopping; a second signal ends at once");
    let _ = inputs.send(Input::Stop).await;
    tokio::select! {
        result = ended => result.map_err(|_| panicked()),
        _ = terminate.recv() => Ok(Ended::Stopped),
        _ = interrupt.recv() => Ok(Ended::Stopped),
    }
}

/// Keeps a note of where the other managers are: without its log, a manager has nobody else to ask.
async fn remember_peers(dir: DataDir, mut shared: Shared, again: Duration) {
    let mut written = None;
    loop {
        let addresses = shared.standing.borrow_and_update().addresses.clone();
        if !addresses.is_empty() && written.as_ref() != Some(&addresses) {
            let peers = addresses.iter().map(|(id, address)| Seed { member: *id, address: address.clone() });
            let (dir, peers) = (dir.clone(), peers.collect());
            match tokio::task::spawn_blocking(move || dir.write_peers(peers)).await {
                Ok(Ok(())) => written = Some(addresses),
                Ok(Err(error)) => tracing::warn!(error = format!("{error:#}"), "the peers are not noted"),
                Err(_) => return,
            }
        }
        if matches!(tokio::time::timeout(again, shared.standing.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

/// Once all managers have this version for a while, their log may hold what an earlier one cannot read, or would lose without a word.
async fn close_way_back(dir: DataDir, core: mpsc::Sender<Input>) {
    let mut since = None;
    while dir.has_way_back().unwrap_or(false) {
        tokio::time::sleep(LOOK).await;
        let (answer, answered) = oneshot::channel();
        if core.send(Input::RunsOneVersion { answer }).await.is_err() {
            return;
        }
        if !answered.await.unwrap_or(false) {
            since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed() >= WAY_BACK {
            match dir.close_way_back() {
                Ok(()) => tracing::info!(
                    "all managers are upgraded: programs of earlier releases are refused here from now on"
                ),
                Err(error) => {
                    since = None;
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "programs of earlier releases could still start here"
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use manager_core::Recovered;
    use tokio::sync::watch;
    use wal::{FileDisk, Options, Wal};

    use super::*;
    use crate::shared::Standing;

    #[test]
    fn peers_that_could_not_be_noted_are_noted_without_another_change() {
        let temporary = tempfile::tempdir().expect("a directory");
        let root = temporary.path().join("missing");
        let addresses = [(MemberId(2), "m2:7420".to_owned())].into();
        let (_core, standing) = watch::channel(Standing { addresses, ..Standing::default() });
        let shared = Shared { standing, revoked: Arc::default(), authority: watch::channel(None).1 };
        let pause = Duration::from_millis(5);
        let noted = async {
            tokio::fs::create_dir(&root).await.expect("made");
            while !root.join("peers.toml").exists() {
                tokio::time::sleep(pause).await;
            }
        };
        // With one thread for files, the first write has failed before the directory is made.
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            tokio::select! {
                biased;
                () = remember_peers(DataDir::new(&root), shared, pause) => panic!("it ended"),
                in_time = tokio::time::timeout(Duration::from_secs(30), noted) => in_time.expect("noted"),
            }
        });
    }

    #[tokio::test]
    async fn the_core_ends_while_the_log_waits_for_room_in_its_queue() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = DataDir::new(temporary.path());
        let (key_file, _) = unlock::wait(&dir).await.expect("a new keyring");
        let disk = Arc::new(FileDisk::open(dir.raft()).expect("a directory"));
        let options = Options { segment_bytes: 32 << 10, reserve_bytes: 0, ..Options::new(1) };
        let (wal, _) = Wal::open(disk, options).expect("a new log");
        let identity = Identity::new(ClusterId(1), MemberId(1), "m1", "m1:7420", Vec::new());
        let config = core_config(&identity, &FileConfig::default(), &identity.address).expect("entropy");
        let (origin, sockets) = (Instant::now(), tokio::runtime::Handle::current());
        let (inputs, queues) = Inputs::new();
        let own = inputs.of(Class::Raft).clone();
        let peers = Peers::new(ClientTls::pinned([0; 32]).expect("settings"), own.clone(), sockets.clone());
        while own.try_send(Input::Stop).is_ok() {}
        let report = move |written: Written| drop(own.blocking_send(Input::Written(written)));
        let storage = Storage::start(wal, report).expect("a thread");
        storage.try_disk();
        let (core_loop, _) = CoreLoop::new(Parts {
            manager: Manager::new(config, Recovered::default(), now(origin)).expect("a core"),
            storage,
            peers,
            inputs: (inputs, queues),
            cut: cutter(Connections::default()),
            sockets,
            key_file: Arc::new(key_file),
            execs: Execs { streams: Streams::default(), ended: mpsc::channel(1).0 },
            origin,
        });

        let (tell, ended) = oneshot::channel();
        std::thread::spawn(move || {
            drop(core_loop);
            let _ = tell.send(());
        });

        tokio::time::timeout(Duration::from_secs(30), ended).await.expect("it ends").expect("no panic");
    }
}
