//! Volumes as such: what the engine knows of them, their beginning and their end.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use model::volume::{DataTask, VolumeFacts, former_of};
use rustix::fs::syncfs;

use crate::{
    engine::{Engine, exchange, is_mounted},
    ours::Ours,
};

/// So often, and at this pace, a removal looks whether stopped containers are gone.
const LOOKS: usize = 25;
const LOOK: Duration = Duration::from_millis(200);

/// The volume that gets what has been in another one until now.
pub fn aside(volume: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    former_of(volume, now)
}

/// Does what needs no repository. Returns what the volume is, or was.
///
/// # Errors
/// Why it was not done; nothing was changed then.
pub async fn manage(engine: &Engine, ours: Ours, name: &str, task: &DataTask) -> Result<VolumeFacts, String> {
    let known = engine.volume_facts(name).await?;
    let missing = || format!("this node has no volume {name}");
    match task {
        DataTask::Create(made) => {
            if known.is_some() {
                return Err(format!("this node has a volume {name} already: orchctl volume inspect {name}"));
            }
            if !made.mounted.is_empty() {
                is_mounted(&made.mounted).await?;
            }
            let is_bind = made.options.get("o").is_some_and(|how| how.split(',').any(|word| word == "bind"));
            if let Some(directory) = made.options.get("device").filter(|_| is_bind) {
                // The engine would find out when a container starts.
                let found = tokio::fs::metadata(directory).await;
                if !directory.starts_with('/') || !found.is_ok_and(|found| found.is_dir()) {
                    return Err(format!("{directory} is not the whole path of a directory of this node"));
                }
            }
            engine.make_volume_with(ours, name, made).await?;
            engine.volume_facts(name).await?.ok_or_else(missing)
        }
        DataTask::Remove { with_data } => {
            let mut known = known.ok_or_else(missing)?;
            // A service is gone when its containers have stopped, and they are removed after that.
            for _ in 0..LOOKS {
                let are_ours = known.containers.iter().all(|container| container.starts_with("orch-"));
                if known.containers.is_empty() || !are_ours || is_unused(engine, name).await.is_err() {
                    break;
                }
                tokio::time::sleep(LOOK).await;
                known = engine.volume_facts(name).await?.ok_or_else(missing)?;
            }
            if !known.containers.is_empty() {
                let containers = known.containers.join(", ");
                return Err(format!(
                    "volume {name} is used by {containers}: remove the service first, or, where there is none, the container"
                ));
            }
            // What the node's own driver mounts from elsewhere stays there.
            let is_elsewhere = known.made.driver == "local" && !known.made.options.is_empty();
            if known.has_files != Some(false) && !is_elsewhere && !with_data {
                return Err(format!("the data of volume {name} would be gone with it: --confirm {name}"));
            }
            engine.remove_volume(name).await?;
            Ok(known)
        }
        DataTask::SetAside => set_aside(engine, name).await.map(|()| known.unwrap_or_default()),
        DataTask::Adopt { from } => {
            is_unused(engine, from).await?;
            match (with_files(engine, from).await?, with_files(engine, name).await?) {
                (Some(files), None) => put_in_place(engine, &files, name).await?,
                // Done for an earlier leader, which has not heard of it.
                (None, Some(_)) => {}
                (None, None) => return Err(format!("volume {from} is empty")),
                (Some(_), Some(_)) => return Err(format!("volumes {from} and {name} both have data")),
            }
            Ok(known.unwrap_or_default())
        }
        _ => known.ok_or_else(missing),
    }
}

/// Keeps a volume's data under another name, if it has any.
pub async fn set_aside(engine: &Engine, name: &str) -> Result<(), String> {
    is_unused(engine, name).await?;
    match with_files(engine, name).await? {
        Some(files) => put_in_place(engine, &files, &aside(name)).await,
        None => Ok(()),
    }
}

/// Makes a directory the contents of a volume that has none; the directory is left empty.
pub async fn put_in_place(engine: &Engine, files: &Path, name: &str) -> Result<(), String> {
    is_free(engine, name).await?;
    let place = engine.make_volume(name).await?;
    let refused = |error| {
        crate::exec::stream::with_unit_hint(format!("volume {name} does not take the files: {error}"))
    };
    exchange(files, &place).map_err(refused)?;
    sync(&place).await
}

/// Returns when all that was done on a directory's file system survives a power cut.
pub async fn sync(directory: &Path) -> Result<(), String> {
    let path = directory.to_owned();
    let synced = tokio::task::spawn_blocking(move || io::Result::Ok(syncfs(File::open(path)?)?)).await;
    synced.map_err(io::Error::from).flatten().map_err(|error| format!("{}: {error}", directory.display()))
}

/// Fails while containers run with a volume.
pub async fn is_unused(engine: &Engine, name: &str) -> Result<(), String> {
    match engine.users_of_volume(name).await?.len() {
        0 => Ok(()),
        users => Err(format!("volume {name} is in use on this node by {users} running containers")),
    }
}

/// Fails unless nothing is lost when something else takes a volume's place.
pub async fn is_free(engine: &Engine, name: &str) -> Result<(), String> {
    let why = match (with_files(engine, name).await?, engine.users_of_volume(name).await?.len()) {
        (None, 0) => return Ok(()),
        (_, 0) => "has data".to_owned(),
        (_, users) => format!("is in use by {users} running containers"),
    };
    Err(format!("volume {name} {why} on this node, and nothing was changed; --confirm {name} replaces it"))
}

/// The directory of a volume that is there and not empty.
async fn with_files(engine: &Engine, name: &str) -> Result<Option<PathBuf>, String> {
    let Some(directory) = engine.volume_directory(name).await? else { return Ok(None) };
    let mut files = directory.read_dir().map_err(|error| format!("volume {name}: {error}"))?;
    Ok(files.next().map(|_| directory))
}
