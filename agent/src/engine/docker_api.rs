//! A container's socket of the managers' Docker API: its directory as a mount, and a link to it where the service wants it.
//! Where no link can be written, the socket itself is mounted.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    time::Duration,
};

use agent_core::engine::{
    ContainerRequest, EngineError, EngineErrorKind,
    labels::{Labels, SERVICE_NAME},
};
use bollard::{models::Mount as DockerMount, query_parameters::ListContainersOptionsBuilder};
use bytes::Bytes;
use model::service::container::{ContainerSpec, Mount, MountSource};

use super::{
    Engine,
    calls::held_for,
    create,
    error::{Doing, sorted},
};
use crate::{
    docker_api::{Asker, SOCKET},
    ours::Ours,
};

/// Where containers have the directory that links lead to.
const DIRECTORY: &str = "/run/orch-docker";
/// After an engine did not answer.
const ASK_AGAIN: Duration = Duration::from_secs(1);

impl Engine {
    /// Opens the socket that a container is to have, and mounts its directory.
    pub(super) fn docker_api(
        &self,
        request: &ContainerRequest,
        container: &str,
    ) -> Result<Vec<DockerMount>, EngineError> {
        let mounts: Vec<&Mount> = wanted(&request.spec).collect();
        if mounts.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |message| EngineError { kind: EngineErrorKind::Other, message };
        let labels = |key: &str| request.labels.get(key).map(String::as_str);
        let offered = match (&self.0.docker_api, asker(labels)) {
            (Some(api), Some(asker)) if self.0.holds.is_some() => api.offer(container, asker),
            _ => Err("the engine is not on this machine".to_owned()),
        };
        let directory = offered
            .map_err(|why| failed(format!("there is no socket of the managers' Docker API here: {why}")))?;
        let mount_for = |mount: &'_ Mount| match Path::new(&mount.target).parent() {
            _ if request.spec.takes_link(&mount.target) => (directory.clone(), DIRECTORY.to_owned()),
            Some(parent) if ContainerSpec::is_socket_directory(&mount.target) => {
                (directory.clone(), parent.display().to_string())
            }
            _ => (directory.join(SOCKET), mount.target.clone()),
        };
        let mounts: BTreeSet<_> = mounts.into_iter().map(mount_for).collect();
        Ok(mounts.into_iter().map(|(source, target)| create::file(&source, target)).collect())
    }

    /// Makes the links of a container that does not run yet.
    pub(super) async fn link_docker_api(&self, id: &str, spec: &ContainerSpec) -> Result<(), EngineError> {
        let targets: Vec<&str> = wanted(spec).map(|mount| mount.target.as_str()).collect();
        let targets: Vec<&str> = targets.into_iter().filter(|target| spec.takes_link(target)).collect();
        if targets.is_empty() {
            return Ok(());
        }
        let other = |message| EngineError { kind: EngineErrorKind::Other, message };
        let archive = links(&targets).map_err(|error| other(error.to_string()))?;
        let pieces = futures_util::stream::iter([Ok(Bytes::from(archive))]);
        self.write_archive(id, "/", pieces).await.map_err(other)
    }

    /// Gives running containers that mount the socket itself the one that this agent has opened. Theirs ended with the previous agent.
    pub async fn remount_docker_api(&self, ours: Ours, sockets: &Path) {
        let (Some(holds), Ok(client)) = (&self.0.holds, self.client().await) else { return };
        let options = ListContainersOptionsBuilder::new().filters(&ours.filters()).build();
        for summary in client.list_containers(Some(options)).await.unwrap_or_default() {
            let mounts = summary.mounts.into_iter().flatten().filter_map(|it| it.source.zip(it.destination));
            for (source, target) in mounts.filter(|(source, _)| {
                Path::new(source).starts_with(sockets) && Path::new(source).ends_with(SOCKET)
            }) {
                let container = summary.id.as_deref().unwrap_or_default();
                let state = client.inspect_container(container, None).await.ok().and_then(|it| it.state);
                let Some(pid) = state.and_then(|state| u32::try_from(state.pid?).ok()).filter(|pid| *pid > 0)
                else {
                    continue;
                };
                let holds = holds.clone();
                let remount =
                    tokio::task::spawn_blocking(move || holds.remount(source.as_ref(), pid, target.as_ref()));
                if let Ok(Err(error)) = remount.await {
                    tracing::error!(container, %error, "the container has lost its socket of the Docker API; restart it");
                }
            }
        }
    }

    /// Ends what a container had.
    pub(super) fn withdraw_docker_api(&self, container: &str) {
        if let Some(api) = &self.0.docker_api {
            api.withdraw(container);
        }
    }

    /// All containers that carry our labels, as those who may ask the managers, once the engine
    /// answers.
    pub async fn askers(self, ours: Ours) -> BTreeMap<String, Asker> {
        loop {
            match self.list_askers(ours).await {
                Ok(known) => return known,
                Err(_) => tokio::time::sleep(ASK_AGAIN).await,
            }
        }
    }

    async fn list_askers(&self, ours: Ours) -> Result<BTreeMap<String, Asker>, EngineError> {
        let using = |error| sorted(Doing::Use, &error);
        let client = self.client().await.map_err(using)?;
        let options = ListContainersOptionsBuilder::new().all(true).filters(&ours.filters()).build();
        let listed = client.list_containers(Some(options)).await.map_err(using)?;
        let known = listed.into_iter().filter_map(|summary| {
            let labels = summary.labels?;
            let of = |key: &str| labels.get(key).map(String::as_str);
            Some((held_for(Labels::parse(of)), asker(of)?))
        });
        Ok(known.collect())
    }
}

fn wanted(spec: &ContainerSpec) -> impl Iterator<Item = &Mount> {
    spec.mounts.iter().filter(|mount| mount.source == MountSource::DockerApi)
}

fn asker<'a>(labels: impl Fn(&str) -> Option<&'a str>) -> Option<Asker> {
    let service = labels(SERVICE_NAME)?.to_owned();
    Some(Asker { task: Labels::parse(labels)?.task, service })
}

/// An archive with links to the socket.
fn links(targets: &[&str]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for target in targets {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        archive.append_link(
            &mut header,
            target.trim_start_matches('/'),
            Path::new(DIRECTORY).join(SOCKET),
        )?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_core::engine::EngineCall;
    use model::id::NodeId;
    use rpc::tls::ClientTls;
    use serde_json::json;

    use super::*;
    use crate::{
        docker_api::DockerApi,
        engine::{
            mounts::hold::Holds,
            testing::{give_up_during, scripted},
        },
        files::Files,
    };

    #[tokio::test]
    async fn a_container_that_is_refused_leaves_no_socket() {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = Files::new(Some(memory.path()), NodeId(7));
        let api = DockerApi::new(files.clone(), ClientTls::pinned([0; 32]).unwrap(), Arc::default());
        let mut engine = scripted(|call| match call.contains("/volumes/") {
            true => (400, json!({ "message": "volume data is broken" })),
            false => (200, json!({})),
        });
        let inner = Arc::get_mut(&mut engine.0).unwrap();
        inner.docker_api = Some(api.clone());
        inner.holds = Some(Holds::new(files.clone(), Path::new("/nowhere")));
        let id = "0000000000001";
        let labels = json!({
            "orch.cluster": id, "orch.node": id, "orch.service": id, "orch.task": id,
            "orch.attempt": "1", "orch.template": "1", SERVICE_NAME: "web",
        });
        let mount = |source, target: &str| Mount {
            source,
            target: target.into(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let socket = mount(MountSource::DockerApi, "/var/run/docker.sock");
        let volume = mount(MountSource::Volume("data".into()), "/data");
        for (mounts, why) in
            [(vec![socket.clone(), volume], "volume data"), (vec![socket], "site.example/card")]
        {
            let mut spec = ContainerSpec { mounts, ..ContainerSpec::default() };
            spec.security.network_host = true;
            let request = ContainerRequest {
                name: "web".into(),
                image: "web:1".into(),
                hostname: None,
                env: BTreeMap::new(),
                labels: serde_json::from_value(labels.clone()).unwrap(),
                files: None,
                data: Default::default(),
                devices: vec!["site.example/card=0".into()],
                networks: Vec::new(),
                required_volumes: Vec::new(),
                spec: Arc::new(spec),
            };
            let refusal = engine.call(EngineCall::Create(Box::new(request))).await.unwrap_err();
            assert!(refusal.message.contains(why), "{refusal:?}");
            assert!(!api.has_any() && !files.docker().unwrap().exists(), "{why}");
        }
    }

    #[tokio::test]
    async fn a_removal_that_the_engine_finishes_too_late_leaves_no_socket() {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = Files::new(Some(memory.path()), NodeId(7));
        let api = DockerApi::new(files, ClientTls::pinned([0; 32]).unwrap(), Arc::default());
        let id = "0000000000001";
        let labels = json!({
            "orch.cluster": id, "orch.node": id, "orch.service": id, "orch.task": id,
            "orch.attempt": "1", "orch.template": "1", SERVICE_NAME: "web",
        });
        let of = |key: &str| labels.get(key).and_then(serde_json::Value::as_str);
        api.offer(&held_for(Labels::parse(of)), asker(of).unwrap()).unwrap();
        let found = json!({ "Id": "web", "State": { "Status": "created" }, "Config": { "Labels": labels } });
        let remove = async |mut engine: Engine| {
            Arc::get_mut(&mut engine.0).unwrap().docker_api = Some(api.clone());
            engine
                .call(EngineCall::Remove {
                    container: "web".into(),
                    keep: None,
                    force: true,
                    volumes: agent_core::engine::DiscardVolumes::All,
                })
                .await
        };

        give_up_during("DELETE", move |_| (200, found.clone()), remove).await;

        let withdrawn = async {
            while api.has_any() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), withdrawn).await.expect("its socket is withdrawn");
    }
}
