//! Leaving: this node's containers are stopped and removed, then its identity and memory. Nothing else is touched.

use std::fs;

use agent_core::engine::{EngineCall, EngineErrorKind, labels};
use anyhow::{Context, Result, anyhow, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use telemetry::say;

use crate::{
    args::Leave,
    attempts,
    config::Config,
    directory::{Directory, ignore_missing},
    engine::Engine,
    exec,
    files::Files,
    identity::Identity,
    mesh,
    network::{Networks, resolver},
    ours::Ours,
    traffic,
};

/// Containers stopped at a time; most of a stop is waiting for the process.
const STOPS: usize = 8;

/// Leaves. Safe to repeat after a failure: the identity goes last.
///
/// # Errors
/// The agent still runs, the engine is not reachable, or a container does not go.
pub async fn leave(args: Leave) -> Result<()> {
    let config = Config::read(args.config.as_deref(), &args.dir.join("agent.toml"))?;
    let directory = Directory::take(&args.dir).context("stop the agent first")?;
    let Some(identity) = Identity::load(&directory)? else {
        bail!("this machine is no node: {} holds no identity", args.dir.display());
    };
    let engine = (!args.without_engine).then(|| Engine::new(config.engine()));
    let ours = Ours { cluster: identity.cluster, node: identity.node };
    let count = match &engine {
        Some(engine) => Some(remove_all(engine, ours).await?),
        None => None,
    };
    traffic::end(directory.path(), identity.node).await?;
    let networks = Networks::new(ours, directory.path(), false, 0);
    let removed = match &engine {
        Some(engine) => networks.remove_all(engine).await,
        None => networks.remove_without_engine().await,
    };
    removed.map_err(|error| anyhow!(error))?;
    let files = Files::new(config.memory_dir.as_deref(), ours.node);
    if let Some(socket) = config.engine().strip_prefix("unix://") {
        crate::engine::mounts::hold::Holds::new(files.clone(), socket.as_ref()).forget_all();
    }
    files.wipe_all().context("the secrets of containers")?;
    forget(&directory)?;
    say!("this machine is no longer node {} of cluster {}", ours.node, ours.cluster);
    match count {
        Some(count) => say!(
            "removed {count} containers; volumes stay, with their data, also for the services of another cluster"
        ),
        None => say!(
            "should its engine come back, see what it still has: docker ps --all --filter label={}={}",
            labels::NODE,
            ours.node
        ),
    }
    say!("unless this machine was a copy of that node, forget it: orchctl node rm --force {}", ours.node);
    Ok(())
}

/// Removes this node's containers; how many there were.
async fn remove_all(engine: &Engine, ours: Ours) -> Result<usize> {
    let containers =
        engine.containers(ours).await.map_err(|error| anyhow!("the engine: {}", error.message))?;
    let count = containers.len();
    let removals = containers.into_iter().map(|container| remove(engine, container.id));
    stream::iter(removals).buffer_unordered(STOPS).try_collect::<Vec<()>>().await?;
    Ok(count)
}

async fn remove(engine: &Engine, container: String) -> Result<()> {
    for call in [
        EngineCall::Stop { container: container.clone(), grace: None },
        EngineCall::Remove {
            container: container.clone(),
            keep: None,
            force: true,
            volumes: agent_core::engine::DiscardVolumes::Only(Vec::new()),
        },
    ] {
        match engine.call(call).await {
            Ok(_) => {}
            Err(error) if error.kind == EngineErrorKind::NotFound => {}
            Err(error) => bail!("container {container}: {}", error.message),
        }
    }
    Ok(())
}

fn forget(directory: &Directory) -> Result<()> {
    mesh::forget(directory.path()).context("the routes")?;
    ignore_missing(fs::remove_dir_all(directory.join(attempts::DIRECTORY)))
        .context("what was kept of attempts")?;
    ignore_missing(fs::remove_dir_all(directory.join(resolver::DIRECTORY)))
        .context("what containers asked for names")?;
    ignore_missing(fs::remove_dir_all(directory.join(crate::engine::FILLING)))
        .context("markers of volumes")?;
    ignore_missing(fs::remove_dir_all(directory.join(exec::UPLOADS))).context("images that somebody sent")?;
    ignore_missing(fs::remove_dir_all(directory.join("ledger"))).context("the ledger")?;
    ignore_missing(fs::remove_dir_all(directory.join("ledger.damaged"))).context("the damaged ledger")?;
    Identity::remove(directory).context("the identity")
}
