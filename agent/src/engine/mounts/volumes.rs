//! Named volumes as directories of this machine.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::engine::{
    ContainerRequest, EngineCall, EngineError, EngineErrorKind,
    labels::{CLUSTER, NODE},
};
use bollard::{
    models::{ContainerSummary, Volume, VolumeCreateRequest},
    query_parameters::{ListContainersOptionsBuilder, ListVolumesOptions, RemoveVolumeOptions},
};
use model::{
    access::hidden::concealed_option,
    node::MAX_VOLUMES_WITH_OPTIONS,
    service::container::MountSource,
    volume::{VolumeFacts, VolumeOptions, copy::missing_message, set_aside_of, unfinished_of},
};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    hold::ForBackup,
    places::{PATIENCE, within},
};
use crate::{
    engine::{
        Engine,
        error::{Doing, sorted},
        watch::named,
    },
    ours::Ours,
};

/// The label of a volume with the directory that has to be mounted for it.
const MOUNTED: &str = "orch.mounted";
/// A file system that lives answers in milliseconds.
const LOOKS_WITHIN: Duration = Duration::from_secs(5);

/// Whether a mount has a volume's name, and other options. Only the engine's own driver tells them
/// as they were given.
fn is_another(volume: &Volume, source: &MountSource) -> bool {
    let MountSource::Remote { name, driver, options } = source else { return false };
    let has = |(key, value)| volume.options.get::<String>(key) == Some(value);
    let is_same =
        volume.driver == *driver && volume.options.len() == options.len() && options.iter().all(has);
    *name == volume.name && driver == "local" && !is_same
}

impl Engine {
    /// Where a volume's files lie; `None`: there is no such volume.
    ///
    /// # Errors
    /// The engine cannot be asked, or the files are not on this machine's own disk; in words.
    pub async fn volume_directory(&self, name: &str) -> Result<Option<PathBuf>, String> {
        let client = self.client().await.map_err(|error| sorted(Doing::Use, &error).message)?;
        match client.inspect_volume(name).await {
            Ok(volume) => directory(volume).map(Some),
            Err(error) => match sorted(Doing::Use, &error) {
                error if error.kind == EngineErrorKind::NotFound => Ok(None),
                error => Err(error.message),
            },
        }
    }

    /// The same of a volume that is made if there is none.
    ///
    /// # Errors
    /// As above.
    pub async fn make_volume(&self, name: &str) -> Result<PathBuf, String> {
        self.forget_filling(name).await?;
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let wanted = VolumeCreateRequest { name: Some(name.to_owned()), ..VolumeCreateRequest::default() };
        directory(client.create_volume(wanted).await.map_err(failed)?)
    }

    /// A volume's directory for a program that goes by paths while a container changes them.
    ///
    /// # Errors
    /// It cannot be mounted; in words.
    pub async fn hold_for_backup(&self, name: &str, directory: &Path) -> Result<ForBackup, String> {
        let Some(holds) = self.0.holds.clone() else { return Ok(ForBackup::unheld(directory)) };
        let (volume, directory) = (name.to_owned(), directory.to_owned());
        within(format!("volume {name}"), PATIENCE, move || holds.hold_for_backup(&volume, &directory)).await?
    }

    /// Removes a volume with all that is in it, if it is there.
    ///
    /// # Errors
    /// A container has it, or the engine cannot be asked; in words.
    pub async fn remove_volume(&self, name: &str) -> Result<(), String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let removed = client.remove_volume(name, None::<RemoveVolumeOptions>).await;
        match removed.map_err(|error| sorted(Doing::Use, &error)) {
            Err(error) if error.kind != EngineErrorKind::NotFound => Err(error.message),
            _ => Ok(()),
        }
    }

    /// What the engine knows of a volume; `None`: there is no such volume.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn volume_facts(&self, name: &str) -> Result<Option<VolumeFacts>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let volume = match client.inspect_volume(name).await.map_err(|error| sorted(Doing::Use, &error)) {
            Ok(volume) => volume,
            Err(error) if error.kind == EngineErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.message),
        };
        let filters = HashMap::from([("volume", vec![name])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let containers = client.list_containers(Some(options)).await.map_err(failed)?;
        let name_of = |container: ContainerSummary| container.names?.pop();
        let containers = containers.into_iter().filter_map(name_of);
        let made = VolumeOptions {
            driver: volume.driver.clone(),
            options: volume
                .options
                .iter()
                .map(|(name, value)| (name.clone(), concealed_option(name, value)))
                .collect(),
            mounted: volume.labels.get(MOUNTED).cloned().unwrap_or_default(),
        };
        Ok(Some(VolumeFacts {
            made,
            directory: volume.mountpoint.clone(),
            has_files: directory(volume).ok().and_then(|at| Some(at.read_dir().ok()?.next().is_some())),
            containers: containers.map(|name| name.trim_start_matches('/').to_owned()).collect(),
        }))
    }

    /// Makes a volume with options. One that is there already is not changed by the engine.
    ///
    /// # Errors
    /// The engine refuses it; in words.
    pub async fn make_volume_with(&self, ours: Ours, name: &str, made: &VolumeOptions) -> Result<(), String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let ours = [(CLUSTER, ours.cluster.to_string()), (NODE, ours.node.to_string())];
        let mounted = (!made.mounted.is_empty()).then(|| (MOUNTED, made.mounted.clone()));
        let labels = ours.into_iter().chain(mounted).map(|(key, value)| (key.to_owned(), value));
        let wanted = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some(made.driver.clone()).filter(|driver| !driver.is_empty()),
            driver_opts: Some(made.options.clone().into_iter().collect()),
            labels: Some(labels.collect()),
            ..VolumeCreateRequest::default()
        };
        client.create_volume(wanted).await.map(drop).map_err(failed)
    }

    /// The names of all volumes that somebody named.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn volume_names(&self) -> Result<BTreeSet<String>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        Ok(named(client.list_volumes(None::<ListVolumesOptions>).await.map_err(failed)?.volumes))
    }

    /// The directories of all volumes.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn volume_mountpoints(&self) -> Result<Vec<PathBuf>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let volumes = client.list_volumes(None::<ListVolumesOptions>).await.map_err(failed)?.volumes;
        let local = volumes.into_iter().flatten().filter(|volume| volume.driver == "local");
        Ok(local.map(|volume| volume.mountpoint.into()).collect())
    }

    /// The names of the volumes that have a directory, options or a driver.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub(in crate::engine) async fn volumes_with_options(&self) -> Result<BTreeSet<String>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let all = client.list_volumes(None::<ListVolumesOptions>).await.map_err(failed)?.volumes;
        let names = named(all.map(|all| all.into_iter().filter(has_options).collect()));
        Ok(names.into_iter().take(MAX_VOLUMES_WITH_OPTIONS).collect())
    }

    /// Looks whether the file systems are mounted that volumes lie on: else their containers would
    /// write below, on the node's own disk.
    ///
    /// # Errors
    /// One of them is not, a volume of that name lies elsewhere than a mount says, or a required
    /// volume is missing.
    pub(in crate::engine) async fn are_mounted(&self, request: &ContainerRequest) -> Result<(), EngineError> {
        let spec = &request.spec;
        let missing = |message| EngineError { kind: EngineErrorKind::MountMissing, message };
        for name in spec.volume_names() {
            let client = self.client().await.map_err(|error| sorted(Doing::Create, &error))?;
            let volume = match client.inspect_volume(name).await {
                Ok(volume) => volume,
                Err(error) if sorted(Doing::Use, &error).kind == EngineErrorKind::NotFound => {
                    if request.required_volumes.iter().any(|required| required == name) {
                        return Err(missing(missing_message(name).to_string()));
                    }
                    continue;
                }
                Err(error) => return Err(sorted(Doing::Use, &error)),
            };
            if spec.mounts.iter().any(|mount| is_another(&volume, &mount.source)) {
                return Err(missing(format!(
                    "this node has a volume {name} with other options, which the engine would keep: give the mount \
                     another source, or orchctl volume rm {name} --node NODE"
                )));
            }
            if let Some(place) = volume.labels.get(MOUNTED) {
                is_mounted(place).await.map_err(|why| missing(format!("volume {name}: {why}")))?;
            }
        }
        Ok(())
    }

    /// The containers that run with a volume.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn users_of_volume(&self, name: &str) -> Result<Vec<String>, String> {
        Ok(self.running_with(name).await?.into_iter().filter_map(|container| container.id).collect())
    }

    /// The names of those of them that no agent has made.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn foreign_users_of_volume(&self, name: &str) -> Result<Vec<String>, String> {
        let is_foreign = |it: &ContainerSummary| it.labels.as_ref().is_none_or(|all| !all.contains_key(NODE));
        let names =
            self.running_with(name).await?.into_iter().filter(is_foreign).filter_map(|it| it.names?.pop());
        Ok(names.map(|name| name.trim_start_matches('/').to_owned()).collect())
    }

    pub(in crate::engine) async fn running_with(&self, name: &str) -> Result<Vec<ContainerSummary>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        let filters = HashMap::from([("volume", vec![name])]);
        let options = ListContainersOptionsBuilder::new().filters(&filters).build();
        client.list_containers(Some(options)).await.map_err(failed)
    }

    /// Restarts the containers that run with a volume, also those that are just starting. Returns
    /// how many they are.
    ///
    /// # Errors
    /// One of them may still run; in words.
    pub async fn restart_users(&self, name: &str) -> Result<usize, String> {
        // One that starts has its mounts before it is listed as running; the engine answers about
        // it when the start is over.
        let all = self.volume_facts(name).await?.unwrap_or_default().containers;
        for container in all {
            let _ = self.answers_about(&container).await;
        }
        let users = self.users_of_volume(name).await?;
        let count = users.len();
        self.restart(users).await.map(|()| count)
    }

    /// Stops containers as a planned stop does; their restart policies start them again.
    ///
    /// # Errors
    /// One of them may still run; in words.
    pub async fn restart(&self, containers: Vec<String>) -> Result<(), String> {
        let stop = |container| self.call(EngineCall::Stop { container, grace: None });
        let stopped = futures_util::future::join_all(containers.into_iter().map(stop)).await;
        let mut errors = stopped.into_iter().filter_map(Result::err);
        errors
            .find(|error| error.kind != EngineErrorKind::NotFound)
            .map_or(Ok(()), |error| Err(error.message))
    }

    /// Restarts the containers that still have a volume's files of before a restore, since the
    /// agent or the engine ended in its last step. What they write would be in no backup, and be
    /// removed with the volume that is set aside.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn finish_restores(&self) -> Result<(), String> {
        for former in self.volume_names().await? {
            let Some(volume) = set_aside_of(&former) else { continue };
            // Somebody may mount both, to copy files back.
            let (mut behind, on_purpose) = (Vec::new(), self.users_of_volume(&former).await?);
            let users = self.users_of_volume(volume).await?;
            for container in users.into_iter().filter(|user| !on_purpose.contains(user)) {
                let Some(process) = self.process_of(&container).await else { continue };
                // A mount follows its directory to another name.
                let mounts = tokio::fs::read_to_string(format!("/proc/{process}/mountinfo")).await;
                if mounts.is_ok_and(|mounts| mounts.contains(&format!("/{former}/_data"))) {
                    behind.push(container);
                }
            }
            if !behind.is_empty() {
                tracing::warn!(
                    volume,
                    former,
                    "containers still have the files of before a restore, and are restarted"
                );
                self.restart(behind).await?;
                self.remove_volume(&unfinished_of(&former)).await?;
            }
        }
        Ok(())
    }
}

/// Looks whether a directory is the beginning of another file system than the one around it.
///
/// # Errors
/// It is not, or does not answer; in words.
pub async fn is_mounted(place: &str) -> Result<(), String> {
    let path = PathBuf::from(place);
    let look = super::places::within(place.to_owned(), LOOKS_WITHIN, move || {
        let device = |path: &Path| std::fs::metadata(path).map(|found| found.dev());
        Ok::<_, io::Error>(device(&path)? != device(path.parent().unwrap_or(&path))?)
    });
    match look.await? {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!("nothing is mounted on {place}")),
        Err(error) => Err(format!("{place}: {error}")),
    }
}

fn has_options(volume: &Volume) -> bool {
    volume.driver != "local" || !volume.options.is_empty()
}

/// Volumes with options are mounted from elsewhere, and only while a container runs with them.
fn directory(volume: Volume) -> Result<PathBuf, String> {
    let name = &volume.name;
    if has_options(&volume) {
        return Err(format!(
            "volume {name} was made with a directory, options or a driver: Orch neither backs up nor moves its files"
        ));
    }
    let directory = PathBuf::from(&volume.mountpoint);
    if directory.is_dir() {
        return Ok(directory);
    }
    Err(format!(
        "the agent does not see the files of volume {name}, {}: it has to run as root",
        volume.mountpoint
    ))
}

/// Puts each of two directories in the place of the other, at once: nobody ever sees half of it.
///
/// # Errors
/// They are on different file systems, or on one that cannot do it.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        atomic::{AtomicBool, Ordering},
        mpsc,
    };

    use serde_json::json;

    use crate::engine::testing::{scripted, volume};

    #[tokio::test]
    async fn a_container_that_is_just_starting_with_a_volume_is_restarted_too() {
        let (runs, (stop, stops)) = (AtomicBool::new(false), mpsc::channel());
        let engine = scripted(move |call| match call.split('?').next().unwrap_or_default() {
            "GET /volumes/data" => (200, volume("data", "/nowhere")),
            "GET /containers/json" if call.contains("all=true") || runs.load(Ordering::SeqCst) => {
                (200, json!([{ "Id": "db", "Names": ["/db"] }]))
            }
            "GET /containers/json" => (200, json!([])),
            "GET /containers/db/json" => {
                runs.store(true, Ordering::SeqCst);
                (200, json!({}))
            }
            other => {
                stop.send(other.to_owned()).unwrap();
                (404, json!({ "message": "No such container: db" }))
            }
        });
        assert_eq!(engine.restart_users("data").await, Ok(1));
        assert_eq!(stops.try_recv().unwrap(), "POST /containers/db/stop");
    }
}
