//! Directories that a node creates for a service, and directories of volumes that are mounted alone (`subpath`).
//!
//! A directory is created only when the service first starts on the node. If it is missing later, its data is gone, and
//! the container must not start on an empty one. A marker file in the agent's directory tells the two cases apart.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind, labels::SERVICE};
use bollard::{Docker, models::VolumeCreateRequest};
use model::{
    hash::Fnv,
    service::container::{Mount, MountSource},
};

use super::{
    hold::Place,
    places::{self, invalid, other},
};
use crate::engine::{
    Engine, create,
    error::{Doing, sorted},
};

/// Below the agent's directory.
const MARKERS: &str = "directories";
/// The engine mounts a subpath itself from this minor version of its API on (Docker 26).
const SUBPATH_API: usize = 45;

/// The record that a service has had a directory on this node.
struct Marker(Option<PathBuf>);

impl Marker {
    /// Runs `make` unless the service has had the directory before.
    fn first_time(&self, make: impl FnOnce() -> Result<(), EngineError>) -> Result<(), EngineError> {
        let Some(marker) = self.0.as_ref().filter(|marker| !marker.exists()) else { return Ok(()) };
        make()?;
        let write = || -> io::Result<()> {
            let directory = marker.parent().unwrap_or(marker);
            fs::create_dir_all(directory)?;
            File::create(marker)?;
            File::open(directory)?.sync_all()
        };
        write().map_err(|error| other(format!("{}: {error}", marker.display())))
    }
}

impl Engine {
    /// Creates the missing [new directories](model::service::ServiceSpec::new_directories) of a service's first container here.
    pub(in crate::engine) async fn make_directories(
        &self,
        request: &ContainerRequest,
    ) -> Result<(), EngineError> {
        for path in request.spec.binds().filter(|path| request.data.new_directories.contains(*path)) {
            let (engine, marker, declared) = (self.clone(), self.marker(request, path), path.to_owned());
            let make = move || {
                let own: Vec<String> = engine.own_places().into_iter().chain(places::of_managers()).collect();
                marker.first_time(|| places::make(&declared, &own))
            };
            places::within(path.to_owned(), places::PATIENCE, make).await.map_err(other)??;
        }
        Ok(())
    }

    /// The request as the engine can carry it out. An engine without `subpath` gets the directory as a bind mount. It
    /// also gets the whole volume, at a masked path, so that it knows the volume to be in use.
    pub(in crate::engine) async fn with_subpaths(
        &self,
        client: &Docker,
        request: &ContainerRequest,
        container: &str,
    ) -> Result<Option<ContainerRequest>, EngineError> {
        if request.spec.mounts.iter().all(|mount| mount.subpath.is_empty()) {
            return Ok(None);
        }
        let is_native = client.client_version().minor_version >= SUBPATH_API;
        let mut spec = (*request.spec).clone();
        for (number, mount) in request.spec.mounts.iter().enumerate().filter(|(_, it)| !it.subpath.is_empty())
        {
            let MountSource::Volume(name) = &mount.source else {
                if is_native {
                    continue;
                }
                return Err(invalid(format!(
                    "the subpath mounted at {} needs Docker 26, because its volume has a driver",
                    mount.target
                )));
            };
            let place = self.open_subpath(client, request, name, &mount.subpath).await?;
            if is_native {
                continue;
            }
            let (holds, container) = (self.0.holds.clone(), container.to_owned());
            let hold = move || {
                holds.map_or_else(|| Ok(place.path.clone()), |holds| holds.hold(&container, number, &place))
            };
            let held = places::within(name.clone(), places::PATIENCE, hold).await.flatten().map_err(other)?;
            let whole = Mount {
                target: format!("{}/{number}", create::MASKED_VOLUMES),
                subpath: String::new(),
                ..mount.clone()
            };
            let source = MountSource::Bind(held.to_string_lossy().into_owned());
            spec.mounts[number] = Mount { read_only: mount.read_only, ..Mount::new(source, &mount.target) };
            spec.mounts.push(whole);
        }
        Ok(Some(ContainerRequest { spec: Arc::new(spec), ..request.clone() }))
    }

    async fn open_subpath(
        &self,
        client: &Docker,
        request: &ContainerRequest,
        name: &str,
        subpath: &str,
    ) -> Result<Place, EngineError> {
        let labels = create::made_by(&request.labels).labels;
        let volume = match client.inspect_volume(name).await {
            Err(_) => {
                client
                    .create_volume(VolumeCreateRequest {
                        name: Some(name.to_owned()),
                        labels,
                        ..Default::default()
                    })
                    .await
            }
            found => found,
        };
        let root = PathBuf::from(volume.map_err(|error| sorted(Doing::Create, &error))?.mountpoint);
        let described = format!("subpath {subpath} of volume {name}");
        let (marker, subpath) = (self.marker(request, &described), PathBuf::from(subpath));
        let open = move || {
            let failed = |error: io::Error| EngineError {
                kind: EngineErrorKind::MountMissing,
                message: format!("{described}: {error}"),
            };
            let root = Place::open(&root).map_err(failed)?;
            let path = root.path.join(&subpath);
            marker.first_time(|| {
                if path.exists() { Ok(()) } else { root.make_directory(&subpath).map_err(failed) }
            })?;
            let place = Place::open(&path).map_err(failed)?;
            place
                .path
                .starts_with(&root.path)
                .then_some(place)
                .ok_or_else(|| invalid(format!("{described} leads out of the volume")))
        };
        places::within(name.to_owned(), places::PATIENCE, open).await.map_err(other)?
    }

    fn marker(&self, request: &ContainerRequest, directory: &str) -> Marker {
        let mut hash = Fnv::new();
        hash.write(directory.as_bytes());
        let name = |service: &str| format!("{service}-{:016x}", hash.finish());
        let path = |(agent, service): (&Path, &String)| agent.join(MARKERS).join(name(service));
        Marker(self.agent_directory().zip(request.labels.get(SERVICE)).map(path))
    }
}
