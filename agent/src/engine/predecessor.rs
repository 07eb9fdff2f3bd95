//! Containers that ran a service on this machine before this node did: those of a Docker Swarm, of
//! Docker Compose, or of the node that the machine was before. A replica must not write to a volume
//! beside one of them.

use std::collections::{BTreeSet, HashMap};

use agent_core::engine::{
    ContainerRequest, EngineError, EngineErrorKind,
    labels::{CLUSTER, NODE, SERVICE_NAME},
};
use bollard::{
    models::{ContainerSummary, ContainerSummaryStateEnum, RestartPolicyNameEnum},
    query_parameters::{InspectContainerOptions, ListContainersOptionsBuilder, ListNetworksOptionsBuilder},
};
use model::service::container::Mount;

use super::{
    Engine,
    error::{Doing, sorted},
};
use crate::ours::Ours;

const SWARM_SERVICE: &str = "com.docker.swarm.service.name";
const COMPOSE_SERVICE: &str = "com.docker.compose.service";
/// `True` for the containers of `docker compose run`, which is how people dump a database.
const COMPOSE_ONE_OFF: &str = "com.docker.compose.oneoff";

/// Who made a container.
#[derive(Debug, PartialEq, Eq)]
enum Predecessor<'l> {
    Swarm,
    Compose,
    /// The node with this id.
    Node(&'l str),
}

/// Who made a container with these labels, if it is one of `service` and not of `node`.
fn predecessor<'l>(
    labels: &'l HashMap<String, String>,
    service: &str,
    node: &str,
) -> Option<Predecessor<'l>> {
    let label = |name| labels.get(name).map(String::as_str);
    if let Some(other) = label(NODE) {
        return (other != node && label(SERVICE_NAME) == Some(service)).then_some(Predecessor::Node(other));
    }
    if label(SWARM_SERVICE) == Some(service) {
        return Some(Predecessor::Swarm);
    }
    // The stack need not have the project's name.
    let stack = service.strip_suffix(label(COMPOSE_SERVICE)?)?;
    let is_same = stack.is_empty() || stack.ends_with('_');
    // An image that Compose has built names its service too, whoever runs it.
    (is_same && label(COMPOSE_ONE_OFF) == Some("False")).then_some(Predecessor::Compose)
}

impl Engine {
    /// Looks whether a predecessor still has one of the volumes that a container is to write to:
    /// `docker stack rm` returns long before a database has stopped. Other containers with the
    /// volume, such as those that back it up, hold nobody up.
    ///
    /// # Errors
    /// One has, or the engine cannot be asked.
    pub(super) async fn has_no_predecessor(&self, request: &ContainerRequest) -> Result<(), EngineError> {
        let (Some(service), Some(node)) = (request.labels.get(SERVICE_NAME), request.labels.get(NODE)) else {
            return Ok(());
        };
        for volume in request.spec.mounts.iter().filter_map(Mount::exclusive_volume) {
            for container in self.all_with("volume", volume).await? {
                let Some(who) = container.labels.as_ref().and_then(|all| predecessor(all, service, node))
                else {
                    continue;
                };
                let name = container.names.iter().flatten().next_back().map_or("", |name| &name[1..]);
                let why = match (who, is_up(&container)) {
                    (Predecessor::Swarm, true) => format!("with which Docker Swarm still runs {service}"),
                    (Predecessor::Node(other), true) => {
                        format!("with which node {other} has left {service} running here: docker stop {name}")
                    }
                    (Predecessor::Compose, true) => {
                        format!(
                            "with which Docker Compose still runs {name}: docker compose down, without -v"
                        )
                    }
                    (Predecessor::Compose, false) if self.starts_with_engine(name).await => format!(
                        "with which Docker Compose's {name} would start again at the next boot: docker compose \
                         down, without -v"
                    ),
                    (_, false) => continue,
                };
                let message = format!("waits for volume {volume}, {why}");
                return Err(EngineError { kind: EngineErrorKind::InUse, message });
            }
        }
        Ok(())
    }

    /// The ids of the other nodes of a cluster that have containers or networks on this engine.
    ///
    /// # Errors
    /// The engine cannot be asked.
    pub async fn other_nodes(&self, ours: Ours) -> Result<BTreeSet<String>, EngineError> {
        let (failed, label) = (|error| sorted(Doing::Use, &error), format!("{CLUSTER}={}", ours.cluster));
        let containers = self.all_with("label", &label).await?.into_iter().map(|container| container.labels);
        let options =
            ListNetworksOptionsBuilder::new().filters(&HashMap::from([("label", vec![&label])])).build();
        let networks =
            self.client().await.map_err(failed)?.list_networks(Some(options)).await.map_err(failed)?;
        let labels = containers.chain(networks.into_iter().map(|network| network.labels));
        let nodes = labels.filter_map(|labels| labels?.remove(NODE));
        Ok(nodes.filter(|node| *node != ours.node.to_string()).collect())
    }

    /// The containers that pass one of the engine's filters, running or not.
    async fn all_with(&self, filter: &str, value: &str) -> Result<Vec<ContainerSummary>, EngineError> {
        let failed = |error| sorted(Doing::Use, &error);
        let filters = HashMap::from([(filter, vec![value])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        self.client().await.map_err(failed)?.list_containers(Some(options)).await.map_err(failed)
    }

    /// `restart: always` also holds for a container that somebody has stopped.
    async fn starts_with_engine(&self, container: &str) -> bool {
        let Ok(client) = self.client().await else { return false };
        let found = client.inspect_container(container, None::<InspectContainerOptions>).await.ok();
        found.and_then(|found| found.host_config?.restart_policy?.name) == Some(RestartPolicyNameEnum::ALWAYS)
    }
}

fn is_up(container: &ContainerSummary) -> bool {
    use ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING};
    matches!(container.state, Some(RUNNING | PAUSED | RESTARTING))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_service_under_somebody_else_is_a_predecessor() {
        let check = |labels: &[(&str, &str)], expected| {
            let labels = labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
            assert_eq!(predecessor(&labels, "shop_db", "n1"), expected, "{labels:?}");
        };
        check(&[], None);
        check(&[(SWARM_SERVICE, "shop_db")], Some(Predecessor::Swarm));
        check(&[(SWARM_SERVICE, "shop_backup")], None);
        check(&[(COMPOSE_SERVICE, "db"), (COMPOSE_ONE_OFF, "False")], Some(Predecessor::Compose));
        check(&[(COMPOSE_SERVICE, "db"), (COMPOSE_ONE_OFF, "True")], None);
        check(&[(COMPOSE_SERVICE, "b"), (COMPOSE_ONE_OFF, "False")], None);
        check(&[(COMPOSE_SERVICE, "db")], None);
        check(&[(NODE, "n0"), (SERVICE_NAME, "shop_db")], Some(Predecessor::Node("n0")));
        check(&[(NODE, "n0"), (SERVICE_NAME, "shop_backup")], None);
        check(&[(NODE, "n1"), (SERVICE_NAME, "shop_db")], None);
    }
}
