//! Whose engine it is: others than Docker's speak its API too, and differ where it matters.

use std::time::Duration;

use bollard::models::{SystemInfo, SystemVersion};

use super::Engine;

/// An engine that lives says in milliseconds what it is.
const PATIENCE: Duration = Duration::from_secs(3);

impl Engine {
    /// Whether the engine can be used by an agent. One that does not answer may be fine.
    ///
    /// # Errors
    /// It cannot; in words.
    pub async fn supported(&self) -> Result<(), String> {
        let asking = async {
            let client = self.renegotiate().await?;
            tokio::try_join!(client.version(), client.info())
        };
        match tokio::time::timeout(PATIENCE, asking).await {
            Ok(Ok((version, info))) => judge(&version).and_then(|()| judge_network(&info)),
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

/// Podman neither pulls as Docker does nor knows its own networks again: a node with it would be
/// ready, and run nothing.
pub(super) fn judge(version: &SystemVersion) -> Result<(), String> {
    let mut components = version.components.iter().flatten();
    match components.find(|component| component.name.to_lowercase().contains("podman")) {
        Some(podman) => Err(format!(
            "the engine is Podman {}, which is not supported: install Docker Engine 20.10 or newer, or name its socket as `engine` in agent.toml",
            podman.version
        )),
        None => Ok(()),
    }
}

/// These engines run containers in a network that the node cannot reach. Replicas would be healthy,
/// and their ports dead.
pub(super) fn judge_network(info: &SystemInfo) -> Result<(), String> {
    let is_rootless = info.security_options.iter().flatten().any(|option| option == "name=rootless");
    let is_desktop = info.operating_system.as_deref().is_some_and(|name| name.starts_with("Docker Desktop"));
    let product = match (is_rootless, is_desktop) {
        (true, _) => "rootless Docker",
        (_, true) => "Docker Desktop",
        _ => return Ok(()),
    };
    Err(format!(
        "the engine is {product}, whose containers this machine cannot reach: use a Docker Engine that runs as \
         root on this machine, and name its socket as `engine` in agent.toml"
    ))
}

#[cfg(test)]
mod tests {
    use bollard::models::SystemVersionComponents;

    use super::*;

    #[test]
    fn engines_whose_containers_are_out_of_reach_are_refused() {
        let info = |system: &str, option: &str| SystemInfo {
            operating_system: Some(system.to_owned()),
            security_options: Some(vec![option.to_owned()]),
            ..SystemInfo::default()
        };
        assert_eq!(judge_network(&info("Debian GNU/Linux 13", "name=userns")), Ok(()));
        assert!(judge_network(&info("Debian GNU/Linux 13", "name=rootless")).is_err());
        assert!(judge_network(&info("Docker Desktop", "name=cgroupns")).is_err());
    }

    #[test]
    fn podman_is_refused_by_its_name_and_docker_is_not() {
        let version = |name: &str| SystemVersion {
            components: Some(vec![SystemVersionComponents {
                name: name.to_owned(),
                version: "5.4.2".to_owned(),
                details: None,
            }]),
            ..SystemVersion::default()
        };
        assert_eq!(judge(&version("Engine")), Ok(()));
        assert_eq!(judge(&SystemVersion::default()), Ok(()));
        let refusal = judge(&version("Podman Engine")).unwrap_err();
        assert!(refusal.contains("Podman 5.4.2") && refusal.contains("Docker Engine"), "{refusal}");
    }
}
