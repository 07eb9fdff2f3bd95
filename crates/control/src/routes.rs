//! Who takes traffic: what every node is told about reaching a service, derived from the state alone.
//!
//! A task takes new connections and requests while it is wanted, runs, is healthy, and its node is not known to be down.
//! If that leaves none, the replicas of servers that are down stay: only their agents may be silent. The
//! moment the managers decide to stop it, it is out of every table; its own agent lets what is under way end first.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    id::{NetworkId, NodeId, TaskId},
    message,
    node::{Node, NodeClass, NodeState},
    service::{
        Service, Slot,
        item::ItemKind,
        task::{DesiredState, Health, Task, TaskState},
        template::TaskFacts,
    },
    stack::NAMESPACE,
    status::Message,
    traffic::{
        network::{Network, base_of},
        route::{Endpoint, IngressPort, NetworkAddress, NetworkRoute, PeerRoute, ServiceRoute},
    },
};
use store::Store;

use crate::reconnect;
use crate::{certificates, failover, reconcile::slot::node_of};

/// Slots of a service whose host names are kept for them; each costs a look at all nodes.
const MAX_ABSENT_HOSTS: usize = 64;

/// How a service is reached; `None` when nothing but its own node reaches it. Linear in the number of its tasks.
pub fn service_route(store: &Store, service: &Service) -> Option<ServiceRoute> {
    let address_in = |network: &Network| {
        Some(NetworkAddress { network: network.id, address: network.address_of(service.id)? })
    };
    let mut addresses: Vec<NetworkAddress> = networks_of(store, service).filter_map(address_in).collect();
    let had_networks = || service.templates.values().any(|it| !it.container.networks.is_empty());
    if service.spec.ports.is_empty() && addresses.is_empty() && !had_networks() {
        return None;
    }
    let mut targets = BTreeMap::new();
    let replicas = || store.replicas_of_service(service.id);
    let mut tasks: Vec<&Task> = replicas().filter(|task| out_of_rotation(store, task).is_none()).collect();
    let is_unheard = tasks.is_empty();
    if is_unheard && !failover::is_filling(store, service) {
        tasks.extend(replicas().filter(|task| may_still_serve(store, task)));
    }
    let serving = |task: &Task| {
        Some(Endpoint {
            targets: match targets.entry(task.template).or_insert_with(|| former_targets(service, task)) {
                former if former.is_empty() || store.is_current(task) => Vec::new(),
                former => former.clone(),
            },
            is_unheard,
            // The container may have opened further ports since its node was last heard.
            listening: task.observed.listening.clone().filter(|_| !is_unheard),
            ..endpoint(store, service, task)?
        })
    };
    let mut endpoints: Vec<Endpoint> = tasks.into_iter().filter_map(serving).collect();
    endpoints.sort_by_key(|endpoint| endpoint.task);
    let is_unready = |task: &&Task| {
        is_addressable(store, task) && endpoints.binary_search_by_key(&task.id, |it| it.task).is_err()
    };
    let mut unready: Vec<Endpoint> =
        replicas().filter(is_unready).filter_map(|task| endpoint(store, service, task)).collect();
    unready.sort_by_key(|endpoint| endpoint.task);
    // It leaves a network with its last replica there, which a freeze may hold for days.
    for own in endpoints.iter().flat_map(|endpoint| &endpoint.addresses) {
        if addresses.iter().all(|known| known.network != own.network) {
            addresses.extend(store.network(own.network).and_then(address_in));
        }
    }
    if service.spec.ports.is_empty() && addresses.is_empty() {
        return None;
    }
    Some(ServiceRoute {
        service: service.id,
        name: service.spec.name.clone(),
        aliases: aliases_of(store, service),
        stack: service.spec.labels.get(NAMESPACE).cloned().unwrap_or_default(),
        created: service.created,
        absent_hosts: absent_hosts(store, service, &endpoints),
        addresses,
        ports: service.spec.ports.iter().map(|port| with_version(store, port)).collect(),
        endpoints,
        unready,
        maintenance: service.maintenance.then(|| service.spec.maintenance_page.clone()),
    })
}

/// Where a replica runs and what it is called.
fn endpoint(store: &Store, service: &Service, task: &Task) -> Option<Endpoint> {
    let node = node_of(store, task)?;
    let mut endpoint = Endpoint {
        task: task.id,
        node: node.id,
        addresses: own_addresses(store, task),
        attempt: task.observed.attempt,
        is_leaving: task.desired != DesiredState::Running,
        ..Endpoint::default()
    };
    let node_name = &node.facts.hostname;
    let facts =
        TaskFacts { service: &service.spec.name, slot: task.slot, task: task.id, node_name, node: node.id };
    match service.template_of(task.template).and_then(|template| template.container.hostname.as_ref()) {
        Some(declared) => {
            // A name with a dot, or the node's, belongs to a machine of the site, which containers must still find.
            let name = facts.fill(declared).to_ascii_lowercase();
            let is_own = declared.contains(".Task.Name") || !name.contains('.') && !is_called(node, &name);
            endpoint.hostname = if is_own { name } else { String::new() };
        }
        None if endpoint.addresses.is_empty() => {}
        // Which one the container has was decided when it was created.
        None => {
            endpoint.generated_names = [false, true].map(|overlaps| facts.generated_hostname(overlaps)).into()
        }
    }
    Some(endpoint)
}

/// Whether a replica's container runs with an address in a network, ready or not.
fn is_addressable(store: &Store, task: &Task) -> bool {
    !task.observed.addresses.is_empty()
        && matches!(task.observed.state, TaskState::Running | TaskState::Stopping)
        && node_of(store, task).is_some_and(|node| node.state != NodeState::Down)
}

/// Whether a task was healthy when its server went down. A workstation that is down is switched off.
fn may_still_serve(store: &Store, task: &Task) -> bool {
    let is_down = |node: &Node| (node.spec.class, node.state) == (NodeClass::Server, NodeState::Down);
    task.is_active() && task.observed.is_healthy() && node_of(store, task).is_some_and(is_down)
}

/// Those that a task's node has reported, as far as they are in its own part of their network:
/// with others it would get another task's connections.
fn own_addresses(store: &Store, task: &Task) -> Vec<NetworkAddress> {
    let number = task.node.and_then(|node| store.node(node)).map(|node| node.number);
    let is_own = |it: &&NetworkAddress| {
        store.network(it.network).is_some_and(|network| network.base == base_of(it.address))
            && Some(it.address.octets()[2]) == number
    };
    task.observed.addresses.iter().filter(is_own).copied().collect()
}

fn is_called(node: &Node, name: &str) -> bool {
    node.facts.hostname.split('.').next().is_some_and(|short| short.eq_ignore_ascii_case(name))
}

/// The host names that its slots have on whatever node, and no endpoint has.
fn absent_hosts(store: &Store, service: &Service, endpoints: &[Endpoint]) -> Vec<String> {
    // A job's slots end for good.
    let declared = service.spec.template.container.hostname.as_ref().filter(|_| service.job.is_none());
    let Some(declared) = declared else { return Vec::new() };
    let name = |number| {
        let [one, other] = [(1, "a"), (2, "b")].map(|(id, node_name)| {
            let (slot, task, node) = (Slot::Replica(number), TaskId(id), NodeId(id));
            TaskFacts { service: &service.spec.name, slot, task, node_name, node }.fill(declared)
        });
        // One that depends on its task or node is not known beforehand.
        (one == other && !one.contains('.')).then(|| one.to_ascii_lowercase())
    };
    let mut names: BTreeSet<String> = service.slots().take(MAX_ABSENT_HOSTS).filter_map(name).collect();
    for endpoint in endpoints {
        names.remove(&endpoint.hostname);
    }
    names.into_iter().filter(|name| !store.nodes().any(|node| is_called(node, name))).collect()
}

/// Where the published ports lead in a task; empty unless it is of a release that listens
/// elsewhere.
fn former_targets(service: &Service, task: &Task) -> Vec<u16> {
    match service.ports_of(task.template) {
        Cow::Owned(ports) if ports != service.spec.ports => ports.iter().map(|port| port.target).collect(),
        _ => Vec::new(),
    }
}

/// Also those in networks that it leaves: its stack must not find another's `db` there meanwhile.
fn aliases_of(store: &Store, service: &Service) -> Vec<(NetworkId, String)> {
    let in_network = |(name, aliases): (&String, &Vec<String>)| {
        let network = store.network_by_name(name)?.id;
        Some(aliases.iter().map(|alias| (network, alias.clone())).collect::<Vec<_>>())
    };
    // While it goes back the others of its stack may do so too.
    let runs = |template| {
        service.is_rolling()
            || store.tasks_of_service(service.id).any(|it| it.is_active() && it.template == template)
    };
    service.spec.aliases.iter().chain(service.former_aliases(runs)).filter_map(in_network).flatten().collect()
}

/// The port with the version of its certificate beside it, so that the nodes hear of a new one.
fn with_version(store: &Store, port: &IngressPort) -> IngressPort {
    let mut port = port.clone();
    let ordered = port.ordered().map(|own| certificates::meanwhile(store, &port, &own).unwrap_or(own));
    if let Some(tls) = port.http.as_mut().and_then(|http| http.tls.as_mut()) {
        tls.secret = ordered.unwrap_or_else(|| std::mem::take(&mut tls.secret));
        let item = tls.secret().and_then(|name| store.item(ItemKind::Secret, name));
        tls.version = item.map_or(0, |item| item.newest().number);
    }
    port
}

/// Why a task takes no new connections and requests, in words; `None` when it does.
pub fn out_of_rotation(store: &Store, task: &Task) -> Option<Message> {
    match task.desired {
        DesiredState::Running => {}
        DesiredState::Standby => return Some(message!(EndpointStandby)),
        DesiredState::Stopped => return Some(message!(EndpointStopping)),
    }
    let Some(node) = node_of(store, task) else {
        return Some(message!(EndpointUnplaced));
    };
    if node.state == NodeState::Down {
        return Some(message!(TaskNodeDown { node: node.facts.hostname }));
    }
    // After a reboot it is dead. But its engine may only hang, so it stays unless another serves.
    let serves = |other: &Task| {
        node_of(store, other).is_some_and(Node::has_current_reports)
            && out_of_rotation(store, other).is_none()
    };
    if !node.has_current_reports() && store.replicas_of_service(task.service).any(serves) {
        return Some(message!(EndpointWithoutEngine { node: node.facts.hostname }));
    }
    // One that stays needs its clients: only they make it reconnect.
    let is_broken = store.service(task.service).is_some_and(|it| reconnect::is_broken(store, it, task));
    let works = |other: &Task| !other.observed.has_lost_connections() && serves(other);
    if is_broken && store.replicas_of_service(task.service).any(works) {
        return Some(task.observed.message.clone());
    }
    if store.service(task.service).is_some_and(|service| failover::is_filling(store, service)) {
        return Some(message!(EndpointRestoring));
    }
    match (task.observed.state, task.observed.health) {
        (TaskState::Running, Health::None | Health::Healthy) => None,
        (TaskState::Running, Health::Starting) => Some(message!(EndpointStarting)),
        (TaskState::Running, Health::Unhealthy) => Some(message!(EndpointUnhealthy)),
        (TaskState::Running, Health::Unready) => Some(message!(EndpointUnready)),
        (state, _) => Some(message!(InState { state })),
    }
}

/// The networks that a service declares, in its order.
pub fn networks_of<'a>(store: &'a Store, service: &'a Service) -> impl Iterator<Item = &'a Network> {
    service.spec.template.container.networks.iter().filter_map(|name| store.network_by_name(name))
}

/// The networks in which a node has tasks, by id, as the node has them. A node without a number has none.
pub fn networks_on(store: &Store, node: &Node) -> Vec<NetworkRoute> {
    let mut networks: Vec<NetworkRoute> = store
        .tasks_on_node(node.id)
        .filter(|task| !task.observed.state.is_terminal())
        .filter_map(|task| store.service(task.service)?.template_of(task.template))
        .flat_map(|template| &template.container.networks)
        .filter_map(|name| store.network_by_name(name))
        .map(|network| NetworkRoute {
            network: network.id,
            name: network.spec.name.clone(),
            base: network.base,
            number: node.number,
            internal: network.spec.internal,
        })
        .filter(|network| network.number != 0)
        .collect();
    networks.sort_by_key(|network| network.network);
    networks.dedup_by_key(|network| network.network);
    networks
}

/// Whether a node answers on published ports: workstations do not, they come and go.
pub fn is_ingress(node: &Node) -> bool {
    node.spec.class == NodeClass::Server
}

/// Where other nodes dial a node's mesh. Not a workstation's: those are behind firewalls, and dial out themselves.
pub fn dialled(node: &Node) -> Option<&String> {
    node.facts.mesh.as_ref().filter(|_| node.spec.class == NodeClass::Server)
}

/// Another node as traffic sees it.
pub fn peer(store: &Store, id: NodeId) -> Option<PeerRoute> {
    let node = store.node(id)?;
    Some(PeerRoute { node: id, name: node.facts.hostname.clone(), mesh: dialled(node).cloned() })
}
