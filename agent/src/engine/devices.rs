//! Devices that the managers chose for a container, in the engine's terms.

use agent_core::engine::{EngineError, EngineErrorKind};
use bollard::{
    Docker,
    models::{ContainerCreateBody, DeviceMapping, DeviceRequest, HostConfig, Mount, MountType},
};

use super::{
    Engine,
    error::{Doing, sorted},
};
use crate::host::cdi::{DeviceNode, Needs, Place};

/// Engines of every age know these by a driver of their own, which comes with the tool that writes their specification.
const NVIDIA: &str = "nvidia.com/gpu=";

impl Engine {
    /// Hands them over. An engine that follows CDI specifications is given the names; another one is told what they come to.
    ///
    /// # Errors
    /// One of them is gone, or takes an engine that runs the programs of its specification.
    pub(super) async fn hand_over(
        &self,
        client: &Docker,
        devices: &[String],
        body: &mut ContainerCreateBody,
    ) -> Result<(), EngineError> {
        if devices.is_empty() {
            return Ok(());
        }
        let info = client.info().await.map_err(|error| sorted(Doing::Create, &error))?;
        let follows_cdi = info.cdi_spec_dirs.is_some_and(|directories| !directories.is_empty());
        let host = body.host_config.get_or_insert_default();
        if follows_cdi {
            host.device_requests = Some(vec![asked("cdi", devices.to_vec(), None)]);
            return Ok(());
        }
        let (known, names) = (self.0.devices.clone(), devices.to_vec());
        let look = tokio::task::spawn_blocking(move || known.needs(&names));
        let needs = look.await.unwrap_or_else(|error| Err(error.to_string())).map_err(invalid)?;
        if !needs.has_hooks() {
            put(needs, body);
            return Ok(());
        }
        let numbers: Option<Vec<String>> =
            devices.iter().map(|device| device.strip_prefix(NVIDIA).map(str::to_owned)).collect();
        let numbers = numbers.ok_or_else(|| {
            let version = info.server_version.unwrap_or_default();
            invalid(format!(
                "device {} needs an engine that follows CDI specifications: Docker 25 or later with \"features\": {{\"cdi\": true}} \
                 in its daemon.json; this one has version {version}",
                devices.join(", ")
            ))
        })?;
        host.device_requests = Some(vec![asked("nvidia", numbers, Some(vec![vec!["gpu".to_owned()]]))]);
        // NVIDIA's hook grants access behind systemd's back, and `systemctl daemon-reload` revokes it
        // unless the engine knows the nodes too. Those for graphics are not part of this request.
        let nodes = needs.device_nodes.into_iter().filter(|node| node.path.starts_with("/dev/nvidia"));
        host.devices.get_or_insert_default().extend(nodes.map(mapping));
        Ok(())
    }
}

fn invalid(message: String) -> EngineError {
    EngineError { kind: EngineErrorKind::DeviceUnavailable, message }
}

fn asked(driver: &str, ids: Vec<String>, capabilities: Option<Vec<Vec<String>>>) -> DeviceRequest {
    DeviceRequest {
        driver: Some(driver.to_owned()),
        device_ids: Some(ids),
        capabilities,
        ..Default::default()
    }
}

/// A variable of the specification goes before one of the same name, as engines have it.
fn put(needs: Needs, body: &mut ContainerCreateBody) {
    let Needs { env, device_nodes, mounts, additional_gids, .. } = needs;
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let own = body.env.get_or_insert_default();
    own.retain(|variable| !env.iter().any(|other| name(other) == name(variable)));
    own.extend(env);
    let host: &mut HostConfig = body.host_config.get_or_insert_default();
    host.devices.get_or_insert_default().extend(device_nodes.into_iter().map(mapping));
    host.mounts.get_or_insert_default().extend(mounts.into_iter().map(mount));
    host.group_add.get_or_insert_default().extend(additional_gids.iter().map(u32::to_string));
}

fn mapping(node: DeviceNode) -> DeviceMapping {
    let DeviceNode { path, host_path, permissions } = node;
    let or = |text: String, other: &str| if text.is_empty() { other.to_owned() } else { text };
    DeviceMapping {
        path_on_host: Some(or(host_path, &path)),
        path_in_container: Some(path),
        cgroup_permissions: Some(or(permissions, "rwm")),
    }
}

fn mount(place: Place) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        read_only: Some(place.options.iter().any(|option| option == "ro")),
        source: Some(place.host_path),
        target: Some(place.container_path),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
    };

    use super::*;
    use crate::{engine::Parts, host::cdi::Devices};

    const GPUS: &str = "kind: nvidia.com/gpu
containerEdits:
  deviceNodes: [{ path: /dev/nvidiactl }]
  hooks: [{ hookName: createContainer, path: /usr/bin/nvidia-cdi-hook }]
devices:
  - { name: a, containerEdits: { deviceNodes: [{ path: /dev/nvidia0 }, { path: /dev/dri/card1 }] } }
  - { name: b, containerEdits: { deviceNodes: [{ path: /dev/nvidia1 }] } }
";

    #[tokio::test]
    async fn engine_without_cdi_gets_the_device_nodes_beside_the_nvidia_request() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").unwrap();
        });
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("nvidia.yaml"), GPUS).unwrap();
        let devices = Devices::new(&[directory.path().to_owned()]);
        let engine = Engine::of_node(&address, Parts { devices, ..Parts::default() });
        let client = Docker::connect_with_http(&address, 60, bollard::API_DEFAULT_VERSION).unwrap();

        let mut body = ContainerCreateBody::default();
        engine.hand_over(&client, &["nvidia.com/gpu=a".into()], &mut body).await.unwrap();
        let host = body.host_config.unwrap();
        assert_eq!(host.device_requests.unwrap()[0].driver.as_deref(), Some("nvidia"));
        let nodes = host.devices.unwrap_or_default().into_iter().filter_map(|node| node.path_in_container);
        assert_eq!(nodes.collect::<Vec<_>>(), ["/dev/nvidiactl", "/dev/nvidia0"]);
    }
}
