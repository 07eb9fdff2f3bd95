//! The engine of the cluster on this machine: Docker's, or a preview where there is none. It is only looked for, started
//! and cleaned up here; everything else is the agent's.

use std::{collections::HashMap, ffi::OsStr, io::ErrorKind, os::unix::net::UnixStream, time::Duration};

use bollard::{
    Docker,
    query_parameters::{
        ListContainersOptionsBuilder, ListVolumesOptionsBuilder, RemoveContainerOptionsBuilder,
        RemoveVolumeOptionsBuilder,
    },
};
use tokio::time::{Instant, sleep};

use super::{home::Home, up::program};
use crate::{exit::Failure, output};

/// Every container and volume of a cluster carries this label with the cluster's id.
const LABEL: &str = "orch.cluster";
/// Where Docker listens unless it is told otherwise.
const USUAL: &str = "unix:///var/run/docker.sock";
/// The program that is the preview engine.
const PREVIEW: &str = "mimic";
/// The preview engine answers within milliseconds.
const START: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The engine of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Engine {
    /// `unix:///path` or `http://host:port`.
    address: String,
    /// It is a process of this cluster's own, which runs nothing but our test server.
    pub is_preview: bool,
}

/// What was removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Containers.
    pub containers: usize,
    /// Volumes.
    pub volumes: usize,
}

impl Engine {
    /// The engine of the cluster in this directory; for one that is still to be made Docker's, where the user's environment says.
    pub fn of(home: &Home) -> Self {
        if home.engine_dir().exists() {
            let address = format!("unix://{}", home.dir().join("docker.sock").display());
            return Self { address, is_preview: true };
        }
        let host = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
        let host = host.unwrap_or_else(|| USUAL.to_owned());
        // Docker's name for plain HTTP.
        let address = host.strip_prefix("tcp://").map_or(host.clone(), |rest| format!("http://{rest}"));
        Self { address, is_preview: false }
    }

    /// The engine to make a cluster with, or to go on with. Where no Docker Engine answers, a new
    /// cluster gets a preview, which is not started yet; `preview`: also where one does.
    ///
    /// # Errors
    /// None answers; says what is missing and how to get it. Or another command is at work.
    pub async fn choose(home: &Home, preview: bool) -> Result<Self, Failure> {
        let (engine, is_new) = (Self::of(home), home.cluster().is_none());
        if !engine.is_preview {
            if preview && !is_new {
                let dir = home.dir().display();
                return Err(Failure::error(format!(
                    "the cluster in {dir} has a Docker Engine: orchctl dev down first"
                )));
            }
            if !preview {
                let Err(error) = engine.connect().await else { return Ok(engine) };
                let missing = engine.missing(&error);
                if !is_new || program(PREVIEW).is_err() {
                    return Err(Failure::error(missing));
                }
                output::note(missing);
            }
            program(PREVIEW)?;
            home.make()?;
            // The directory would make a preview of a cluster that another command is making.
            let _turn = home.take()?;
            let dir = home.engine_dir();
            std::fs::create_dir_all(&dir).map_err(|error| Failure::file("create", &dir, &error))?;
        }
        output::note(
            "this is a PREVIEW: its engine runs only orch/mimic images, as plain processes of yours",
        );
        Ok(Self::of(home))
    }

    /// Starts a preview engine that does not run; Docker's is not ours to start.
    ///
    /// # Errors
    /// It does not answer; the end of its log is in the message.
    pub async fn start(self, home: &Home) -> Result<Self, Failure> {
        if !self.is_preview {
            return Ok(self);
        }
        let daemon = home.engine();
        if daemon.pid().is_none() {
            let (socket, dir) = (self.address.trim_start_matches("unix://"), home.engine_dir());
            let words = ["engine", "--socket", socket, "--dir"].map(OsStr::new);
            daemon.start(&program(PREVIEW)?, &[&words[..], &[dir.as_os_str()]].concat())?;
        }
        let end = Instant::now() + START;
        while self.connect().await.is_err() {
            if daemon.pid().is_none() || Instant::now() > end {
                return Err(daemon.failure("does not answer"));
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(self)
    }

    /// What the agent's configuration has to say; nothing for an engine in the usual place.
    pub fn configuration(&self) -> String {
        let engine = format!("engine = {}\n", toml::Value::from(self.address.as_str()));
        match self.is_preview {
            // Its containers have other addresses of this machine, and with the same ports.
            true => engine + "listen_address = \"127.0.0.1\"\n",
            false if self.address == USUAL => String::new(),
            false => engine,
        }
    }

    async fn connect(&self) -> Result<Docker, bollard::errors::Error> {
        Docker::connect_with_host(&self.address)?.negotiate_version().await
    }

    /// One sentence about an engine that does not answer, by the cause.
    fn missing(&self, error: &bollard::errors::Error) -> String {
        let address = &self.address;
        let refusal = address.strip_prefix("unix://").and_then(|path| UnixStream::connect(path).err());
        match refusal.map(|refusal| refusal.kind()) {
            Some(ErrorKind::PermissionDenied) => format!(
                "you may not use the Docker Engine at {address}: sudo usermod -aG docker $USER, then log in anew"
            ),
            Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused) => format!(
                "no Docker Engine runs at {address}: sudo apt-get install docker.io, or sudo systemctl start docker"
            ),
            _ => format!("the Docker Engine at {address} does not answer: {error}"),
        }
    }

    /// Removes the containers and volumes of one cluster.
    ///
    /// # Errors
    /// The engine cannot be reached or refuses; what was removed until then is removed.
    pub async fn clean(&self, cluster: &str) -> Result<Removed, Failure> {
        let failed = |error: bollard::errors::Error| {
            Failure::error(format!("the containers of the cluster could not be removed: {error}"))
        };
        let docker = self.connect().await.map_err(failed)?;
        let filters = HashMap::from([("label".to_owned(), vec![format!("{LABEL}={cluster}")])]);
        let mut removed = Removed::default();
        let all = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        for container in docker.list_containers(Some(all)).await.map_err(failed)? {
            let Some(id) = container.id else { continue };
            let force = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
            docker.remove_container(&id, Some(force)).await.map_err(failed)?;
            removed.containers += 1;
        }
        let volumes = ListVolumesOptionsBuilder::default().filters(&filters).build();
        for volume in docker.list_volumes(Some(volumes)).await.map_err(failed)?.volumes.unwrap_or_default() {
            let force = RemoveVolumeOptionsBuilder::default().force(true).build();
            docker.remove_volume(&volume.name, Some(force)).await.map_err(failed)?;
            removed.volumes += 1;
        }
        Ok(removed)
    }
}
