//! Throw-away containers in which backups are verified: like one of a service, but with empty
//! volumes of their own, and reached by nobody.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use agent_core::engine::labels::{CLUSTER, Labels, NODE};
use bollard::{
    Docker,
    models::{
        ContainerCreateBody, ContainerInspectResponse, HealthConfig, HostConfig, Mount, MountType,
        MountVolumeOptions,
    },
    query_parameters::{CreateContainerOptions, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder},
};
use tokio::sync::oneshot;

use crate::{
    engine::{
        Engine,
        error::{Doing, sorted},
    },
    ours::Ours,
};

/// The label of such a container, with its [`VerifierId`].
const VERIFIER: &str = "orch.verifier";
/// Bytes of memory where the service has no limit: enough for a database that serves nobody.
const MEMORY: i64 = 1 << 30;
/// Shares of the processor; a container has 1024 unless it says otherwise. The service itself runs
/// beside it.
const CPU_SHARES: i64 = 128;

/// Tells the containers of this agent's life from those that an earlier one has left.
static LIFE: LazyLock<String> = LazyLock::new(|| {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{}-{}", std::process::id(), since.as_nanos())
});
static NEXT: AtomicU64 = AtomicU64::new(0);

/// Names a verifier before it has a container.
#[derive(Debug)]
pub struct VerifierId(String);

/// A container that was made and not started.
#[derive(Debug)]
pub struct Verifier {
    /// The engine's id.
    pub container: String,
    /// Where the files of its volume lie.
    pub directory: PathBuf,
}

impl VerifierId {
    /// One that was never given out.
    pub fn new() -> Self {
        Self(format!("{}-{}", *LIFE, NEXT.fetch_add(1, Ordering::Relaxed)))
    }
}

impl Engine {
    /// Makes a container like another one, with an empty volume in place of `volume`. `empty`: it
    /// stays empty; otherwise it begins with what the image has there, as a new one does.
    ///
    /// # Errors
    /// The other one is gone or does not have the volume, or the engine does not make it; in words.
    pub async fn make_verifier(
        &self,
        id: &VerifierId,
        like: &str,
        volume: &str,
        empty: bool,
    ) -> Result<Verifier, String> {
        let failed = |error| sorted(Doing::Create, &error).message;
        let client = self.client().await.map_err(failed)?;
        let like = client.inspect_container(like, None).await.map_err(failed)?;
        let (body, target) = self.body_like(like, id, volume, empty)?;
        let ((answer, answered), own) = (oneshot::channel(), client.clone());
        // The engine finishes a create that is given up, and `end_verifier` may have looked by
        // then.
        tokio::spawn(async move {
            let created = own.create_container(None::<CreateContainerOptions>, body).await;
            if let Err(Ok(unwanted)) = answer.send(created) {
                remove(&own, &unwanted.id).await;
            }
        });
        let container = answered.await.map_err(|error| error.to_string())?.map_err(failed)?.id;
        let made = client.inspect_container(&container, None).await.map_err(failed)?;
        let mut mounts = made.mounts.into_iter().flatten();
        let own = mounts.find(|mount| mount.destination.as_ref() == Some(&target));
        let name = own.and_then(|mount| mount.name).ok_or("the engine made it without its volume")?;
        let directory = self.volume_directory(&name).await?.ok_or("its volume is gone")?;
        Ok(Verifier { container, directory })
    }

    /// Starts it.
    ///
    /// # Errors
    /// The engine does not; in words.
    pub async fn start_verifier(&self, verifier: &Verifier) -> Result<(), String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let client = self.client().await.map_err(failed)?;
        client.start_container(&verifier.container, None).await.map(drop).map_err(failed)
    }

    /// Removes a verifier with its volumes, if there is one.
    pub async fn end_verifier(&self, id: &VerifierId) {
        self.end_verifiers(vec![format!("{VERIFIER}={}", id.0)], |_| true).await;
    }

    /// Removes what an agent has left that ended in the middle of a verification.
    pub async fn end_former_verifiers(&self, ours: Ours) {
        let mut labels = ours.filters().remove("label").unwrap_or_default();
        labels.push(VERIFIER.to_owned());
        self.end_verifiers(labels, |id| !id.starts_with(&*LIFE)).await;
    }

    async fn end_verifiers(&self, labels: Vec<String>, is_meant: impl Fn(&str) -> bool) {
        let Ok(client) = self.client().await else { return };
        let filters = HashMap::from([("label".to_owned(), labels)]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let found = client.list_containers(Some(options)).await.unwrap_or_default();
        for container in found {
            let verifier = container.labels.as_ref().and_then(|labels| labels.get(VERIFIER));
            let Some(id) = container.id.filter(|_| verifier.is_some_and(|id| is_meant(id))) else { continue };
            remove(&client, &id).await;
        }
    }

    /// What it is made from, and where its volume is mounted.
    fn body_like(
        &self,
        like: ContainerInspectResponse,
        id: &VerifierId,
        volume: &str,
        empty: bool,
    ) -> Result<(ContainerCreateBody, String), String> {
        let (config, host) =
            like.config.zip(like.host_config).ok_or("the engine does not say what it runs")?;
        let labels = config.labels.unwrap_or_default();
        let task = Labels::parse(|key| labels.get(key).map(String::as_str)).map(|labels| labels.task);
        let files = task.and_then(|task| Some(self.0.files.as_ref()?.path(task, 0)?.parent()?.to_owned()));
        let (mut mounts, mut target) = (Vec::new(), None);
        for mount in host.mounts.into_iter().flatten() {
            match mount.typ {
                Some(MountType::VOLUME) => {
                    let is_it = mount.source.as_deref() == Some(volume);
                    if is_it {
                        target = target.or_else(|| mount.target.clone());
                    }
                    let no_copy = Some(is_it && empty);
                    let volume_options = Some(MountVolumeOptions { no_copy, ..Default::default() });
                    // Without a name it goes with the container.
                    mounts.push(Mount { source: None, volume_options, read_only: None, ..mount });
                }
                Some(MountType::TMPFS) => mounts.push(mount),
                // Its secrets and configs; nothing else of the machine.
                _ if files
                    .as_ref()
                    .zip(mount.source.as_ref())
                    .is_some_and(|(files, source)| std::path::Path::new(source).starts_with(files)) =>
                {
                    mounts.push(mount);
                }
                _ => {}
            }
        }
        let target = target.ok_or_else(|| format!("no container here runs with volume {volume}"))?;
        let memory = host.memory.filter(|memory| *memory > 0).unwrap_or(MEMORY);
        // Emptied, not left out: the engine would take those from the image, and with them it could
        // pass for a container of any task.
        let ours = labels.into_iter().filter(|(key, _)| key.starts_with("orch.")).map(|(key, value)| {
            let value = if [CLUSTER, NODE].contains(&key.as_str()) { value } else { String::new() };
            (key, value)
        });
        let body = ContainerCreateBody {
            image: like.image.or(config.image),
            env: config.env,
            entrypoint: config.entrypoint,
            cmd: config.cmd,
            user: config.user,
            working_dir: config.working_dir,
            labels: Some(ours.chain([(VERIFIER.to_owned(), id.0.clone())]).collect()),
            healthcheck: Some(HealthConfig { test: Some(vec!["NONE".into()]), ..Default::default() }),
            host_config: Some(HostConfig {
                network_mode: Some("none".into()),
                mounts: Some(mounts),
                tmpfs: host.tmpfs,
                memory: Some(memory),
                memory_swap: Some(memory),
                nano_cpus: host.nano_cpus,
                cpu_shares: Some(CPU_SHARES),
                pids_limit: host.pids_limit,
                ulimits: host.ulimits,
                init: host.init,
                readonly_rootfs: host.readonly_rootfs,
                shm_size: host.shm_size,
                group_add: host.group_add,
                cap_add: host.cap_add,
                cap_drop: host.cap_drop,
                security_opt: host.security_opt,
                log_config: host.log_config,
                ..Default::default()
            }),
            ..Default::default()
        };
        Ok((body, target))
    }
}

async fn remove(client: &Docker, container: &str) {
    let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
    if let Err(error) = client.remove_container(container, Some(options)).await {
        tracing::warn!(container, %error, "a container in which a backup was verified is left over");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::engine::testing::give_up_during;

    #[tokio::test]
    async fn labels_of_its_image_do_not_make_a_verifier_a_task() {
        let id = "0000000000001";
        let of_task = json!({
            "orch.cluster": id, "orch.node": id, "orch.service": id, "orch.task": id,
            "orch.attempt": "1", "orch.template": "1",
        });
        let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        let like = json!({ "Config": { "Labels": of_task }, "HostConfig": { "Mounts": mounts } });
        let (engine, like) = (Engine::new("unix:///nowhere"), serde_json::from_value(like).unwrap());
        let (body, _) = engine.body_like(like, &VerifierId::new(), "data", true).unwrap();
        // The engine begins with those of the image.
        let mut labels: HashMap<String, String> = serde_json::from_value(of_task).unwrap();
        labels.extend(body.labels.unwrap());
        assert_eq!(Labels::parse(|key| labels.get(key).map(String::as_str)), None);
        assert_eq!([labels[CLUSTER].as_str(), labels[NODE].as_str()], [id, id]);
    }

    #[tokio::test]
    async fn a_verifier_that_is_made_after_its_backup_was_given_up_is_removed() {
        let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        let like = json!({ "Config": {}, "HostConfig": { "Mounts": mounts } });
        let (removed, mut removals) = tokio::sync::mpsc::unbounded_channel();
        let script = move |call: &str| {
            if call.starts_with("DELETE") {
                removed.send(call.to_owned()).unwrap();
            }
            let is_create = call.starts_with("POST");
            (200, if is_create { json!({ "Id": "late", "Warnings": [] }) } else { like.clone() })
        };
        let id = VerifierId::new();
        let make = async |engine: Engine| engine.make_verifier(&id, "db", "data", true).await;

        give_up_during("POST", script, make).await;

        let removal = tokio::time::timeout(Duration::from_secs(30), removals.recv()).await;
        assert!(removal.expect("it is removed").unwrap().contains("/containers/late"));
    }
}
