//! Makes the engine's first copy of an image's files into a volume all-or-nothing.
//!
//! The engine fills an empty volume while it creates a container, and never touches a volume that
//! has files. After a full disk or a crash, the next container would start with a part of them. So a
//! marker in the agent's directory is durable before the copy begins, and is removed once the copy
//! is. A volume with a marker is emptied before its next container, and the engine copies again.
//!
//! Not covered: volumes with options, whose files the agent does not see.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
    time::{SystemTime, UNIX_EPOCH},
};

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind};
use model::{service::container::MountSource, volume::former_of};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::engine::{CREATE_TIMEOUT, Engine, exchange};

/// The markers' directory, in the agent's.
pub const MARKERS: &str = "filling";

/// A lock for each volume that a container is being created with: a second container must not take
/// a copy in progress for one that was interrupted.
#[derive(Debug, Default)]
pub(in crate::engine) struct VolumeLocks(Mutex<BTreeMap<String, Weak<AsyncMutex<()>>>>);

impl VolumeLocks {
    fn of(&self, volume: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(volume.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// A volume that the engine may be filling.
struct Filling<'a> {
    volume: &'a str,
    marker: PathBuf,
    _lock: OwnedMutexGuard<()>,
}

impl Engine {
    /// Runs `create`, so that its container never has a partly filled volume.
    ///
    /// # Errors
    /// `create` failed, or a marker or a volume cannot be written.
    pub(in crate::engine) async fn with_complete_volumes<T>(
        &self,
        request: &ContainerRequest,
        create: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        let failed = |volume: &str, why: String| EngineError {
            kind: EngineErrorKind::Other,
            message: format!("volume {volume} cannot be filled from the image: {why}"),
        };
        let mut fillings = Vec::new();
        for volume in local_volumes(request) {
            fillings.extend(self.begin_filling(volume).await.map_err(|why| failed(volume, why))?);
        }
        let created = create.await;
        match &created {
            Ok(_) => {
                for filling in &fillings {
                    self.commit_filling(filling).await.map_err(|why| failed(filling.volume, why))?;
                }
            }
            // The engine may still be copying: the markers stay for the next try.
            Err(error) if fillings.is_empty() || self.may_be_made(&request.name, error.kind).await => {}
            Err(_) => {
                for filling in &fillings {
                    if let Err(why) = self.undo_filling(filling).await {
                        tracing::warn!(
                            volume = filling.volume,
                            why,
                            "a partial copy stays until the next try"
                        );
                    }
                }
            }
        }
        created
    }

    /// Forgets an interrupted copy, because a restore or a move gives the volume other files.
    ///
    /// # Errors
    /// The marker cannot be removed; in words.
    pub(in crate::engine) async fn forget_filling(&self, volume: &str) -> Result<(), String> {
        let Some(marker) = self.marker_of(volume) else { return Ok(()) };
        blocking(move || remove_marker(&marker)).await
    }

    /// `None`: the engine will not copy into the volume, or a container has it already.
    async fn begin_filling<'a>(&self, volume: &'a str) -> Result<Option<Filling<'a>>, String> {
        let Some(marker) = self.marker_of(volume) else { return Ok(None) };
        let lock = self.0.volume_locks.of(volume).lock_owned().await;
        let marked = marker.metadata().and_then(|it| it.modified()).ok();
        match self.volume_facts(volume).await? {
            None => {}
            Some(facts) if facts.has_files == Some(false) && facts.containers.is_empty() => {}
            Some(facts)
                if facts.has_files == Some(true)
                    && marked.is_some_and(|at| {
                        !has_changed_since(Path::new(&facts.directory), at + CREATE_TIMEOUT)
                    })
                    && self.users_of_volume(volume).await?.is_empty() =>
            {
                self.set_partial_copy_aside(volume, Path::new(&facts.directory)).await?;
            }
            Some(_) => return self.forget_filling(volume).await.map(|()| None),
        }
        let path = marker.clone();
        blocking(move || write_marker(&path)).await?;
        Ok(Some(Filling { volume, marker, _lock: lock }))
    }

    /// The files are kept, because a user may have added files since the interruption.
    async fn set_partial_copy_aside(&self, volume: &str, files: &Path) -> Result<(), String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let aside = former_of(volume, now.as_secs());
        if self.volume_directory(&aside).await?.is_some() {
            return Err(format!("volume {aside} exists already"));
        }
        tracing::warn!(volume, aside, "the first copy from the image was interrupted, and is repeated");
        exchange(files, &self.make_volume(&aside).await?).map_err(|error| error.to_string())
    }

    async fn commit_filling(&self, filling: &Filling<'_>) -> Result<(), String> {
        let (files, marker) = (self.copied_files(filling.volume).await?, filling.marker.clone());
        blocking(move || {
            if let Some((directory, _)) = files {
                rustix::fs::syncfs(File::open(directory)?)?;
            }
            remove_marker(&marker)
        })
        .await
    }

    /// The volume was empty and unused a moment ago, so its files are the image's. Removing them
    /// also frees a disk that they have filled.
    async fn undo_filling(&self, filling: &Filling<'_>) -> Result<(), String> {
        let (files, marker) = (self.copied_files(filling.volume).await?, filling.marker.clone());
        blocking(move || {
            if let Some((directory, false)) = files.filter(|_| marker.exists()) {
                for entry in fs::read_dir(directory)? {
                    let entry = entry?;
                    match entry.file_type()?.is_dir() {
                        true => fs::remove_dir_all(entry.path())?,
                        false => fs::remove_file(entry.path())?,
                    }
                }
            }
            remove_marker(&marker)
        })
        .await
    }

    /// The directory of a volume that has files, and whether a container has the volume.
    async fn copied_files(&self, volume: &str) -> Result<Option<(PathBuf, bool)>, String> {
        let facts = self.volume_facts(volume).await?.filter(|facts| facts.has_files == Some(true));
        Ok(facts.map(|facts| (facts.directory.into(), !facts.containers.is_empty())))
    }

    fn marker_of(&self, volume: &str) -> Option<PathBuf> {
        Some(self.agent_directory()?.join(MARKERS).join(volume))
    }
}

/// Sorted and without repetition, so that two containers take the locks in the same order.
fn local_volumes(request: &ContainerRequest) -> Vec<&str> {
    let names = request.spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume(name) => Some(name.as_str()),
        _ => None,
    });
    let mut names: Vec<&str> = names.collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Whether a directory changed after `time`, when the copy must have ended. It then holds user data.
fn has_changed_since(directory: &Path, time: SystemTime) -> bool {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.metadata());
    let mut all = entries.chain([directory.metadata()]).flatten();
    all.any(|it| it.modified().is_ok_and(|modified| modified > time))
}

fn write_marker(marker: &Path) -> io::Result<()> {
    let directory = marker.parent().unwrap_or(marker);
    fs::create_dir_all(directory)?;
    File::create(marker)?.sync_all()?;
    File::open(directory)?.sync_all()
}

/// A marker that came back after a power cut would have real data set aside, hence the sync.
fn remove_marker(marker: &Path) -> io::Result<()> {
    match fs::remove_file(marker) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(marker.parent().unwrap_or(marker))?.sync_all()),
    }
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::from)
        .flatten()
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use futures_util::future;
    use model::service::container::{ContainerSpec, Mount};
    use serde_json::json;
    use tempfile::TempDir;

    use super::*;
    use crate::engine::{
        Images, MAX_USED, Parts,
        testing::{scripted, volume},
    };

    #[tokio::test]
    async fn failed_copy_leaves_the_volume_empty() {
        let (engine, root) = node();
        let full = async { copy(&root, "half").and(failure(EngineErrorKind::Other)) };
        assert!(engine.with_complete_volumes(&request(), full).await.is_err());
        assert_eq!(files(&root, "data"), [""; 0]);
    }

    #[tokio::test]
    async fn interrupted_copy_is_set_aside_and_a_complete_one_stays() {
        let (engine, root) = node();
        let crash = async { copy(&root, "half").and(failure(EngineErrorKind::Unavailable)) };
        assert!(engine.with_complete_volumes(&request(), crash).await.is_err());
        engine.with_complete_volumes(&request(), async { copy(&root, "all") }).await.unwrap();
        engine.with_complete_volumes(&request(), future::ok(())).await.unwrap();
        assert_eq!([files(&root, "data"), files(&root, "aside")], [["all"], ["half"]]);
    }

    #[tokio::test]
    async fn data_survives_a_failed_create() {
        let (engine, root) = node();
        copy(&root, "rows").unwrap();
        let refused = future::ready(failure(EngineErrorKind::Invalid));
        assert!(engine.with_complete_volumes(&request(), refused).await.is_err());
        assert_eq!(files(&root, "data"), ["rows"]);
    }

    #[tokio::test]
    async fn required_volume_is_not_left_for_the_engine_to_create() {
        let engine = scripted(|_| (404, json!({ "message": "no such volume" })));
        engine.are_mounted(&request()).await.expect("its first use");
        let required = ContainerRequest { required_volumes: vec!["data".into()], ..request() };
        assert_eq!(engine.are_mounted(&required).await.unwrap_err().kind, EngineErrorKind::MountMissing);
    }

    /// An engine without containers, whose volume `data` is empty.
    fn node() -> (Engine, TempDir) {
        let root = tempfile::tempdir().unwrap();
        let [data, aside] = ["data", "aside"].map(|name| {
            fs::create_dir(root.path().join(name)).unwrap();
            volume(name, root.path().join(name).to_str().unwrap())
        });
        let engine = scripted(move |call| match call.split('?').next().unwrap_or_default() {
            "GET /volumes/data" => (200, data.clone()),
            "POST /volumes/create" => (201, aside.clone()),
            "GET /containers/json" => (200, json!([])),
            _ => (404, json!({ "message": "No such container: web" })),
        });
        let parts = Parts { images: Some(Images::new(root.path(), MAX_USED)), ..Parts::default() };
        (Engine::of_node(&engine.0.address, parts), root)
    }

    fn request() -> ContainerRequest {
        let (source, target) = (MountSource::Volume("data".into()), "/data".into());
        let mounts = vec![Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        }];
        ContainerRequest {
            data: Default::default(),
            name: "web".into(),
            image: "web:1".into(),
            hostname: None,
            env: BTreeMap::new(),
            labels: BTreeMap::new(),
            files: None,
            devices: Vec::new(),
            networks: Vec::new(),
            required_volumes: Vec::new(),
            spec: Arc::new(ContainerSpec { mounts, ..ContainerSpec::default() }),
        }
    }

    fn copy(root: &TempDir, file: &str) -> Result<(), EngineError> {
        fs::write(root.path().join("data").join(file), "")
            .map_err(|error| EngineError { kind: EngineErrorKind::Invalid, message: error.to_string() })
    }

    fn failure(kind: EngineErrorKind) -> Result<(), EngineError> {
        Err(EngineError { kind, message: "the copy ended early".into() })
    }

    fn files(root: &TempDir, volume: &str) -> Vec<String> {
        let entries = fs::read_dir(root.path().join(volume)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}
