//! The engine's side of the cluster's networks: one bridge network each, with our labels.

use std::{
    collections::{BTreeMap, HashMap},
    net::Ipv4Addr,
    time::Duration,
};

use agent_core::{
    engine::labels::{CLUSTER, NODE, SERVICE_NAME},
    event::{Event, Part},
};
use bollard::{
    Docker,
    errors::Error as DockerError,
    models::{EndpointSettings, Ipam, IpamConfig, Network, NetworkConnectRequest, NetworkCreateRequest},
    query_parameters::{ListContainersOptionsBuilder, ListNetworksOptionsBuilder},
};
use model::{message, traffic::route::NetworkRoute};
use tokio::sync::mpsc;

use super::{Engine, error::chain, view::NETWORKS};
use crate::{
    network::{
        NetworkError,
        plan::{self, bridge_name, engine_name},
        ports, routing,
    },
    ours::Ours,
};

/// Where containers are that are in none of the cluster's networks: they reach the world, and not each other. On the engine's default
/// bridge whoever runs beside them reaches all their ports.
pub const ISOLATED: &str = "orch-isolated";
/// Held while that one is looked for and made: Docker 20.10 makes two of one name when it is asked twice at once, and then no container can
/// use either.
static ISOLATING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
/// The option that keeps containers of a bridge apart.
const TALK: &str = "com.docker.network.bridge.enable_icc";
/// The option of a network that says how large its packets may be, in bytes.
const MTU: &str = "com.docker.network.driver.mtu";
/// The option that names a bridge.
const BRIDGE: &str = "com.docker.network.bridge.name";
/// Between two looks for containers on the default bridge. The engine is asked, since they outlive
/// the agent that has put them there.
const LOOK_EVERY: Duration = Duration::from_secs(30);

impl Engine {
    /// Makes the engine's network of this name, unless it is there as it should be.
    ///
    /// # Errors
    /// It is there and somebody else's or a former one, or the engine refuses; in words.
    pub async fn make_network(&self, network: &NetworkRoute, ours: Ours) -> Result<(), NetworkError> {
        let client = self.client().await.map_err(|error| chain(&error))?;
        let name = engine_name(network);
        let mut same = named(&client, &name).await.map_err(|error| chain(&error))?;
        if same.is_empty() {
            match create(&client, request(&name, network, ours)).await {
                Ok(()) | Err(DockerError::DockerResponseServerError { status_code: 409, .. }) => {}
                Err(error) => return Err(super::error::with_remedy(chain(&error)).into()),
            }
            // Two at once: newer engines refuse the second, Docker 20.10 makes it, and then no
            // container can use either.
            same = named(&client, &name).await.map_err(|error| chain(&error))?;
        }
        // One that was removed and declared again while this node was away. It goes by itself.
        if same.iter().any(|found| is_ours(found, ours) && !is_right(found, network, ours)) {
            return Err(NetworkError::StillTaken);
        }
        if same.is_empty() || !same.iter().all(|found| is_right(found, network, ours)) {
            return Err(format!(
                "the engine has another network of the name {name}; remove it with `docker network rm {name}`"
            )
            .into());
        }
        for surplus in same.into_iter().skip(1).filter_map(|network| network.id) {
            client.remove_network(&surplus).await.map_err(|error| chain(&error))?;
        }
        Ok(())
    }

    /// The name of the network for a container that is in none of the cluster's. `None`: this engine makes none, and takes its default.
    ///
    /// # Errors
    /// The engine does not say which it has.
    pub(super) async fn isolated(
        &self,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<String>, DockerError> {
        let client = self.client().await?;
        let _one_at_a_time = ISOLATING.lock().await;
        let mut same = named(&client, ISOLATED).await?;
        if same.is_empty() {
            let ours = labels.iter().filter(|(key, _)| [CLUSTER, NODE].contains(&key.as_str()));
            let request = NetworkCreateRequest {
                name: ISOLATED.to_owned(),
                driver: Some("bridge".to_owned()),
                options: Some(HashMap::from([(TALK.to_owned(), "false".to_owned())])),
                labels: Some(ours.map(|(key, value)| (key.clone(), value.clone())).collect()),
                ..NetworkCreateRequest::default()
            };
            if let Err(error) = create(&client, request).await {
                tracing::warn!(error = chain(&error), "network {ISOLATED} cannot be made");
            }
            same = named(&client, ISOLATED).await?;
        }
        if same.is_empty() {
            tracing::warn!(
                "containers without a network are on the engine's default bridge, where they reach each other"
            );
            return Ok(None);
        }
        Ok(Some(ISOLATED.to_owned()))
    }

    /// Reports as a problem of the node that containers have got the default bridge in place of
    /// [`ISOLATED`], or are cut off in it, for as long as one of them runs. Returns when the agent
    /// is gone.
    pub async fn notice_default_bridge(self, ours: Ours, events: mpsc::Sender<Event>) {
        let problem = |service: String| message!(OnDefaultBridge { service, network: ISOLATED });
        loop {
            if let Ok(service) = self.first_on_default_bridge(ours).await {
                let unrouted = routing::unrouted_links().await;
                let cut_off = self.cut_off_in_isolated(ports::detached, |link| unrouted.contains(link)).await;
                let problems = service
                    .map(problem)
                    .into_iter()
                    .chain(cut_off.into_iter().map(|detail| message!(NetworkProblem { detail })))
                    .collect();
                if events.send(Event::Problems { of: Part::Isolation, problems }).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// It is only told: the bridge is the engine's, and may have been set down for a VPN that has
    /// its addresses.
    async fn cut_off_in_isolated(
        &self,
        detached: impl Fn() -> BTreeMap<String, u32>,
        is_unrouted: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let found = self.client().await.ok()?.inspect_network(ISOLATED, None).await.ok()?;
        // Not before: the port of a container that is just starting is on no bridge yet.
        let detached = detached();
        let is_broken = is_unrouted(&format!("br-{}", found.id?.get(..12)?));
        let named = found.containers?.into_values().filter_map(|it| it.mac_address.zip(it.name));
        let cut_off = named.filter(|(address, _)| is_broken || detached.contains_key(address));
        let name = cut_off.map(|(_, name)| name).min()?;
        Some(format!(
            "the bridge of {ISOLATED} was changed or deleted, and containers such as {name} are cut off: \
             restart the engine"
        ))
    }

    /// The first service on the default bridge, by name.
    async fn first_on_default_bridge(&self, ours: Ours) -> Result<Option<String>, DockerError> {
        let mut filters = ours.filters();
        filters.insert("network".to_owned(), vec!["bridge".to_owned()]);
        let options = ListContainersOptionsBuilder::new().filters(&filters).build();
        let running = self.client().await?.list_containers(Some(options)).await?;
        let services = running.into_iter().filter_map(|container| {
            // The preview engine has no networks, and takes no notice of the filter.
            let is_there = container.network_settings?.networks?.contains_key("bridge");
            let mut labels = container.labels?;
            // Those of 0.2 lack the label: they were never meant to be elsewhere.
            let got_none = labels.get(NETWORKS)?.is_empty();
            labels.remove(SERVICE_NAME).filter(|_| is_there && got_none)
        });
        Ok(services.min())
    }

    /// The addresses of all networks of the engine, whoever made them, with their names.
    ///
    /// # Errors
    /// The engine does not answer; in words.
    pub async fn subnets(&self) -> Result<Vec<(String, Ipv4Addr, u8)>, String> {
        let client = self.client().await.map_err(|error| chain(&error))?;
        let found = client.list_networks(None).await.map_err(|error| chain(&error))?;
        let subnets = found.into_iter().flat_map(|network| {
            let name = network.name.unwrap_or_default();
            let all = network.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
            all.into_iter().filter_map(move |config| {
                let subnet = config.subnet?;
                let (base, length) = subnet.split_once('/')?;
                Some((name.clone(), base.parse().ok()?, length.parse().ok()?))
            })
        });
        Ok(subnets.collect())
    }

    /// Our networks by the engine's name, each with its bridge.
    ///
    /// # Errors
    /// The engine does not answer; in words.
    pub async fn networks(&self, ours: Ours) -> Result<Vec<(String, String)>, String> {
        let client = self.client().await.map_err(|error| chain(&error))?;
        let options = ListNetworksOptionsBuilder::new().filters(&ours.filters()).build();
        let found = client.list_networks(Some(options)).await.map_err(|error| chain(&error))?;
        let named = found.into_iter().filter_map(|network| {
            let bridge = network.options?.get(BRIDGE)?.clone();
            Some((network.name?, bridge))
        });
        Ok(named.collect())
    }

    /// The names of the containers that run in a network, by their MAC addresses there. `None`: the
    /// engine does not say.
    pub async fn endpoints(&self, network: &str) -> Option<BTreeMap<String, String>> {
        let found = match self.client().await.ok()?.inspect_network(network, None).await {
            Ok(found) => found.containers.unwrap_or_default(),
            Err(DockerError::DockerResponseServerError { status_code: 404, .. }) => HashMap::new(),
            Err(_) => return None,
        };
        Some(found.into_values().filter_map(|endpoint| endpoint.mac_address.zip(endpoint.name)).collect())
    }

    /// Removes a network; false when containers still use it.
    pub async fn remove_network(&self, name: &str) -> bool {
        let Ok(client) = self.client().await else { return false };
        match client.remove_network(name).await {
            Ok(()) | Err(DockerError::DockerResponseServerError { status_code: 404, .. }) => true,
            Err(error) => {
                tracing::debug!(name, error = %chain(&error), "a network is still in use");
                false
            }
        }
    }

    /// Puts a container that was just made into further networks: older engines take only one at the creation.
    pub(super) async fn connect(
        &self,
        container: &str,
        networks: &[NetworkRoute],
    ) -> Result<(), DockerError> {
        let client = self.client().await?;
        for network in networks {
            let request = NetworkConnectRequest {
                container: container.to_owned(),
                endpoint_config: Some(EndpointSettings::default()),
            };
            client.connect_network(&engine_name(network), request).await?;
        }
        Ok(())
    }
}

/// Gives the network the MTU of the engine's configuration, which the engine applies to its default bridge alone, or else
/// that of the node's link. Larger packets to other machines would be lost. The usual 1500 is not passed on: it would
/// override `default-network-opts`.
async fn create(client: &Docker, mut request: NetworkCreateRequest) -> Result<(), DockerError> {
    let default = named(client, "bridge").await.unwrap_or_default().pop();
    let is_unusual = |mtu: &String| mtu != "1500";
    let mtu = match default.and_then(|default| default.options?.remove(MTU)).filter(is_unusual) {
        None => crate::network::link_mtu().await.map(|mtu| mtu.to_string()).filter(is_unusual),
        configured => configured,
    };
    if let Some(mtu) = mtu {
        request.options.get_or_insert_default().insert(MTU.to_owned(), mtu);
    }
    client.create_network(request).await.map(drop)
}

/// The networks of exactly this name, always in the same order.
async fn named(client: &Docker, name: &str) -> Result<Vec<Network>, DockerError> {
    let filters = HashMap::from([("name".to_owned(), vec![name.to_owned()])]);
    let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
    let mut found = client.list_networks(Some(options)).await?;
    found.retain(|network| network.name.as_deref() == Some(name));
    found.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(found)
}

fn request(name: &str, network: &NetworkRoute, ours: Ours) -> NetworkCreateRequest {
    NetworkCreateRequest {
        name: name.to_owned(),
        internal: Some(network.internal),
        driver: Some("bridge".to_owned()),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig {
                subnet: Some(plan::whole(network)),
                ip_range: Some(plan::own(network)),
                gateway: Some(network.gateway().to_string()),
                // Legal in a /16, but people and programs stumble over it.
                auxiliary_addresses: Some(HashMap::from([(
                    "net".to_owned(),
                    plan::first(network).to_string(),
                )])),
            }]),
            ..Ipam::default()
        }),
        options: Some(HashMap::from([(BRIDGE.to_owned(), bridge_name(network))])),
        labels: Some(labels(ours)),
        ..NetworkCreateRequest::default()
    }
}

fn labels(ours: Ours) -> HashMap<String, String> {
    HashMap::from([(CLUSTER.to_owned(), ours.cluster.to_string()), (NODE.to_owned(), ours.node.to_string())])
}

fn is_ours(found: &Network, ours: Ours) -> bool {
    found
        .labels
        .as_ref()
        .is_some_and(|own| labels(ours).iter().all(|(key, value)| own.get(key) == Some(value)))
}

fn is_right(found: &Network, network: &NetworkRoute, ours: Ours) -> bool {
    let bridge = found.options.as_ref().and_then(|options| options.get(BRIDGE));
    is_ours(found, ours) && bridge == Some(&bridge_name(network))
}

#[cfg(test)]
mod tests {
    use model::id::{ClusterId, NetworkId, NodeId};
    use serde_json::json;

    use super::*;
    use crate::engine::testing::scripted;

    #[tokio::test]
    async fn a_former_network_of_the_same_name_is_waited_for_and_that_of_others_is_not() {
        let ours = Ours { cluster: ClusterId(1), node: NodeId(2) };
        let (network, name, base) = (NetworkId(1), "shop".into(), [10, 128, 0, 0].into());
        let wanted = NetworkRoute { network, name, base, number: 1, internal: false };
        for (labels, waits) in [(labels(ours), true), (HashMap::new(), false)] {
            let options = json!({ BRIDGE: "or1aaaaaaaaa" });
            let found = json!([{ "Name": "orch-shop.1", "Labels": labels, "Options": options }]);
            let engine = scripted(move |_| (200, found.clone()));
            let refusal = engine.make_network(&wanted, ours).await.unwrap_err();
            assert_eq!(refusal == NetworkError::StillTaken, waits, "{refusal}");
        }
    }

    #[tokio::test]
    async fn an_isolated_container_is_cut_off_without_its_port_or_a_route_to_its_bridge() {
        let web = json!({ "Name": "web", "MacAddress": "02:42:ac:12:00:02" });
        let found = json!({ "Id": "0123456789abcdef", "Containers": { "c1": web } });
        let engine = scripted(move |_| (200, found.clone()));
        let port = |address: &'static str| move || BTreeMap::from([(address.to_owned(), 5)]);
        let (own, other) = (port("02:42:ac:12:00:02"), port("02:42:ac:13:00:02"));
        assert_eq!(engine.cut_off_in_isolated(other, |_| false).await, None);
        let detached = engine.cut_off_in_isolated(own, |_| false).await;
        assert!(detached.as_ref().is_some_and(|it| it.contains("such as web are cut off")), "{detached:?}");
        assert_eq!(engine.cut_off_in_isolated(other, |link| link == "br-0123456789ab").await, detached);
    }

    #[tokio::test]
    async fn a_container_on_the_default_bridge_is_a_problem_for_as_long_as_it_runs() {
        let on_bridge = json!({ "Networks": { "bridge": {} } });
        let web = json!({ "Labels": { SERVICE_NAME: "web", NETWORKS: "" }, "NetworkSettings": on_bridge });
        let old = json!({ "Labels": { SERVICE_NAME: "old" }, "NetworkSettings": on_bridge });
        let preview = json!({ "Labels": { SERVICE_NAME: "preview", NETWORKS: "" } });
        for (running, count) in [(json!([old, preview, web]), 1), (json!([old, preview]), 0)] {
            let engine = scripted(move |_| (200, running.clone()));
            let (sender, mut events) = mpsc::channel(1);
            let ours = Ours { cluster: ClusterId(1), node: NodeId(2) };
            tokio::spawn(engine.notice_default_bridge(ours, sender));
            let told = tokio::time::timeout(Duration::from_secs(60), events.recv()).await;
            let Ok(Some(Event::Problems { of: Part::Isolation, problems })) = told else { panic!("no news") };
            assert_eq!(problems.len(), count, "{problems:?}");
            assert!(problems.iter().all(|problem| problem.as_str().contains("service web ")), "{problems:?}");
        }
    }
}
