//! What policy routing needs to know of the engine.

use bollard::{
    errors::Error as DockerError,
    models::{ContainerSummary, PortSummaryTypeEnum},
    query_parameters::ListContainersOptions,
};
use model::service::container::Protocol;

use super::{Engine, networks::ISOLATED};
use crate::network::routing::{EngineState, HostPort};

impl Engine {
    /// `None` if the engine does not answer.
    pub async fn routing_state(&self) -> Option<EngineState> {
        let client = self.client().await.ok()?;
        let isolated_bridge = match client.inspect_network(ISOLATED, None).await {
            Ok(network) => network.id.and_then(|id| Some(format!("br-{}", id.get(..12)?))),
            Err(DockerError::DockerResponseServerError { .. }) => None,
            Err(_) => return None,
        };
        // Also those that are not ours: their ports have clients at the site too.
        let running = client.list_containers(None::<ListContainersOptions>).await.ok()?;
        Some(EngineState { isolated_bridge, host_ports: running.into_iter().flat_map(host_ports).collect() })
    }
}

/// For each address of the container, since the engine does not say which one it publishes.
fn host_ports(container: ContainerSummary) -> Vec<HostPort> {
    let networks = container.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    let ports = container.ports.unwrap_or_default();
    let addresses = networks.into_values().filter_map(|network| network.ip_address?.parse().ok());
    let at = |container| {
        ports.iter().filter_map(move |port| {
            let protocol = match port.typ? {
                PortSummaryTypeEnum::TCP => Protocol::Tcp,
                PortSummaryTypeEnum::UDP => Protocol::Udp,
                _ => return None,
            };
            Some(HostPort { protocol, published: port.public_port?, container, target: port.private_port })
        })
    };
    addresses.flat_map(at).collect()
}
