//! A configuration in the shape in which it is asked: by port, by host and path, by address, by name.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use model::{
    hash::Fnv,
    id::{NetworkId, NodeId, ServiceId, TaskId},
    service::container::Protocol,
    traffic::route::{
        Endpoint, HttpPort, IngressPort, NetworkAddress, NetworkRoute, PeerRoute, PortTls, RouteVersion,
        ServiceRoute,
    },
};

use crate::{
    access::AccessRules,
    control::{LocalTask, MeshConfig},
    http,
};

/// Where authorities look for who has a host (RFC 8555, section 8.3).
const CHALLENGED: u16 = 80;

/// Makes what a client's cookie says of a replica, out of the service's and the task's ids: it must reveal neither, and be the
/// same on every node of the cluster.
pub type Seal<'a> = &'a dyn Fn(ServiceId, TaskId) -> String;

/// What cookies say now, and what those said that still count.
#[derive(Clone, Copy)]
struct Seals<'a> {
    present: Seal<'a>,
    former: Option<Seal<'a>>,
}

/// What a mesh serves.
#[derive(Debug, Default)]
pub struct Table {
    /// Its place in the order of the managers' tables.
    pub version: RouteVersion,
    /// Published ports, of an ingress node.
    pub ports: BTreeMap<u16, Port>,
    /// Its published UDP ports.
    pub udp_ports: BTreeMap<u16, PortRoute>,
    /// See [`MeshConfig::frees_dns_port`].
    pub frees_dns_port: bool,
    /// Networks of this node's containers, with the names that are asked there.
    pub networks: Vec<Network>,
    /// Other nodes.
    pub peers: BTreeMap<NodeId, PeerRoute>,
    /// Nodes that were removed: nothing is had to do with them, whatever certificate they show.
    pub removed: BTreeSet<NodeId>,
    /// Where this node's mesh is dialled, `address:port`.
    pub listen: Option<String>,
    /// No node dials this one for traffic, so it dials those that may have some for it.
    pub outbound: bool,
    /// Every task that takes new connections and requests.
    pub endpoints: BTreeSet<TaskId>,
    /// How long a replica's share of requests grows once it takes them, of services with an HTTP port.
    pub slow_starts: BTreeMap<TaskId, Duration>,
    /// This node's [`unready`](LocalTask::unready) tasks of such services. Other nodes do not know
    /// of it, and send requests over the connections that they keep.
    pub unready_http: BTreeSet<TaskId>,
    /// Nodes that are down, whose replicas are tried because no others take traffic.
    pub unheard: BTreeSet<NodeId>,
    /// What authorities that issue certificates look for, by token.
    challenges: BTreeMap<String, String>,
    by_id: BTreeMap<ServiceId, Arc<Service>>,
    /// The attempts of those endpoints that have been restarted.
    attempts: BTreeMap<TaskId, u32>,
    /// The open ports of the services that do not listen on all.
    open_ports: BTreeMap<ServiceId, BTreeSet<u16>>,
    /// This node's tasks, by the first address of their containers.
    by_address: BTreeMap<Ipv4Addr, TaskId>,
    locals: BTreeMap<TaskId, LocalTask>,
    /// See [`MeshConfig::leaving`].
    leaving: BTreeMap<TaskId, LocalTask>,
    /// Those of them that the managers' table has in rotation, and that are
    /// [`unready`](LocalTask::unready).
    withdrawn: BTreeSet<TaskId>,
    /// All addresses of a running container, by each of them.
    members: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>,
    /// Who is asked for names outside the cluster, by the address of a container that has its own.
    resolvers: BTreeMap<Ipv4Addr, Vec<IpAddr>>,
    /// The stack of a container that has one, by each of its addresses.
    stacks: BTreeMap<Ipv4Addr, String>,
    virtuals: BTreeMap<Ipv4Addr, (NetworkId, Arc<Service>)>,
    containers: BTreeMap<Ipv4Addr, (NetworkId, Arc<Service>)>,
}

/// One service, as traffic sees it.
#[derive(Debug)]
pub struct Service {
    /// Which.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// The name of its clients' cookie.
    pub cookie: String,
    /// Who takes new connections and requests.
    pub endpoints: Vec<Replica>,
    /// See [`ServiceRoute::maintenance`].
    pub maintenance: Option<Arc<str>>,
}

/// A task of a service that takes traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// Which.
    pub task: TaskId,
    /// Of which service.
    pub service: ServiceId,
    /// Where it runs.
    pub node: NodeId,
    /// What a client's cookie says of it.
    pub opaque: String,
    /// What cookies said of it that still count; a client that comes with one is given another.
    pub former: Option<String>,
    /// The client has named its container's address, so readiness does not matter.
    pub is_direct: bool,
}

/// A published port.
#[derive(Debug)]
pub enum Port {
    /// Connection by connection.
    Tcp(PortRoute),
    /// Request by request.
    Http(HttpRoutes),
}

/// A port of a service's containers.
#[derive(Debug, Clone)]
pub struct Target {
    /// As the newest release has it.
    pub declared: u16,
    /// Replicas of a release that listens elsewhere, sorted.
    former: Vec<(TaskId, u16)>,
}

/// Where a published port's connections or datagrams go.
#[derive(Debug)]
pub struct PortRoute {
    /// To which service.
    pub service: Arc<Service>,
    /// To which port of the container.
    pub target: Target,
    /// Whether a connection begins with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The clients that may connect; empty: all.
    pub allow: Vec<IpNet>,
}

/// Where a published port's requests go.
#[derive(Debug, Default)]
pub struct HttpRoutes {
    /// Each with what it answers to, the more particular first.
    pub routes: Vec<HttpRoute>,
    /// Certificates with the host names that they are for; none: plain HTTP.
    pub certificates: Vec<(Vec<String>, PortTls)>,
}

/// One service on a published port.
#[derive(Debug)]
pub struct HttpRoute {
    /// Which.
    pub service: Arc<Service>,
    /// To which port of the container.
    pub target: Target,
    /// How.
    pub settings: HttpPort,
    /// What of its requests the access log says; `None`: nothing.
    pub log: Option<Arc<AccessRules>>,
    /// The clients that may send requests; empty: all.
    pub allow: Vec<IpNet>,
    /// Tells it from other routes, in all tables.
    pub key: u64,
}

/// A network with its names.
#[derive(Debug)]
pub struct Network {
    /// Which, and this node's part of it.
    pub route: NetworkRoute,
    /// The names of all its services.
    pub names: Names,
    /// Those of each stack's services alone: two stacks in one network may both have a `db`.
    pub by_stack: BTreeMap<String, Names>,
}

/// The names of some services in one network.
#[derive(Debug, Default)]
pub struct Names {
    /// What each name or alias means.
    pub services: BTreeMap<String, Name>,
    /// The addresses of the replicas with each host name, all of the same service.
    pub hosts: BTreeMap<String, (ServiceId, Vec<Ipv4Addr>)>,
    /// The stack of each host name without addresses. Only its services may stand in.
    pub absent: BTreeMap<String, String>,
    /// The aliases of a stack's services that have left the network.
    pub left: BTreeSet<String>,
}

/// What a service's name means in a network.
#[derive(Debug, Default, PartialEq, Eq, Clone)]
pub struct Name {
    /// The service's own address.
    pub address: Option<Ipv4Addr>,
    /// Its endpoints' addresses.
    pub tasks: Vec<Ipv4Addr>,
    /// The addresses of its replicas, ready or not, that are not leaving.
    pub peers: Vec<Ipv4Addr>,
}

/// How a task is reached from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Its container runs here.
    Local(Ipv4Addr),
    /// Through another node's mesh.
    Remote(NodeId),
}

impl Table {
    /// Compiles a configuration; what of it contradicts itself is left out and said in words.
    pub fn compile(config: &MeshConfig, seal: Seal<'_>) -> (Self, Vec<String>) {
        Self::compile_after(config, seal, None)
    }

    /// The same, where clients may still have cookies that another seal has made.
    pub fn compile_after(
        config: &MeshConfig,
        present: Seal<'_>,
        former: Option<Seal<'_>>,
    ) -> (Self, Vec<String>) {
        let seals = Seals { present, former };
        let mut table = Self {
            version: config.table.version,
            peers: config.table.peers.iter().map(|peer| (peer.node, peer.clone())).collect(),
            removed: config.table.removed.iter().copied().collect(),
            listen: config.listen.clone(),
            outbound: config.table.outbound || config.listen.is_none(),
            locals: config.locals.iter().map(|local| (local.task, local.clone())).collect(),
            networks: config.table.networks.iter().map(Network::new).collect(),
            leaving: config.leaving.iter().map(|local| (local.task, local.clone())).collect(),
            frees_dns_port: config.frees_dns_port,
            by_address: config.locals.iter().map(|local| (local.address, local.task)).collect(),
            members: config
                .members
                .iter()
                .flat_map(|all| all.iter().map(|one| (*one, all.clone())))
                .collect(),
            resolvers: config.resolvers.iter().cloned().collect(),
            stacks: config.stacks.iter().cloned().collect(),
            challenges: config
                .table
                .challenges
                .iter()
                .map(|one| (one.token.clone(), one.answer.clone()))
                .collect(),
            ..Self::default()
        };
        let mut problems = Vec::new();
        // A new service takes no alias or host name from one that runs.
        let mut routes = Vec::from_iter(&config.table.services);
        routes.sort_by_key(|route| route.created);
        for route in routes {
            let tasks = route.endpoints.iter().map(|endpoint| endpoint.task);
            for task in tasks.filter(|task| table.locals.get(task).is_some_and(|local| local.unready)) {
                table.withdrawn.insert(task);
                table.unready_http.extend(route.ports.iter().any(|port| port.http.is_some()).then_some(task));
            }
            table.add(&table.corrected(route), config.table.ingress, seals, &mut problems);
        }
        if config.table.ingress && !table.challenges.is_empty() {
            // Where nobody publishes it, it is open for as long as an authority looks.
            table.ports.entry(CHALLENGED).or_insert_with(|| Port::Http(HttpRoutes::default()));
        }
        table.ports.values_mut().for_each(Port::sort);
        (table, problems)
    }

    /// What an authority that issues certificates is to find at a path, whichever service has it otherwise.
    pub fn challenge(&self, path: &str) -> Option<&str> {
        if self.challenges.is_empty() {
            return None;
        }
        self.challenges.get(path.strip_prefix("/.well-known/acme-challenge/")?).map(String::as_str)
    }

    /// How a replica is reached; `None` when its container should run here and does not.
    pub fn reach(&self, replica: &Replica, own: NodeId) -> Option<Reach> {
        let local = if replica.is_direct { self.container(replica.task) } else { self.local(replica.task) };
        match local {
            Some(local) => Some(Reach::Local(local.address)),
            None => (replica.node != own).then_some(Reach::Remote(replica.node)),
        }
    }

    /// The name servers that a container brings along, for names outside the cluster.
    pub fn resolvers_of(&self, container: Ipv4Addr) -> Option<&[IpAddr]> {
        self.resolvers.get(&container).map(Vec::as_slice)
    }

    /// The stack of this node's container with that address.
    pub fn stack_of(&self, container: Ipv4Addr) -> Option<&str> {
        self.stacks.get(&container).map(String::as_str)
    }

    /// The container of one of this node's tasks, if it takes traffic.
    pub fn local(&self, task: TaskId) -> Option<&LocalTask> {
        self.locals.get(&task).filter(|local| !local.unready)
    }

    /// The running container of one of this node's tasks, ready or not.
    pub fn container(&self, task: TaskId) -> Option<&LocalTask> {
        self.locals.get(&task).or_else(|| self.leaving.get(&task))
    }

    /// This node's task whose container has that address.
    pub fn task_at(&self, address: Ipv4Addr) -> Option<&LocalTask> {
        let mut all = self.members.get(&address).into_iter().flatten().chain([&address]);
        self.locals.get(all.find_map(|own| self.by_address.get(own))?)
    }

    /// The number of the container of one of this node's tasks, ready or not.
    pub fn local_attempt(&self, task: TaskId) -> Option<u32> {
        self.locals.get(&task).map(|local| local.attempt)
    }

    /// The number of the container of a task that takes traffic.
    pub fn attempt_of(&self, task: TaskId) -> Option<u32> {
        self.endpoints.contains(&task).then(|| self.attempts.get(&task).copied().unwrap_or(1))
    }

    /// A service that has a route.
    pub fn service(&self, id: ServiceId) -> Option<&Service> {
        self.by_id.get(&id).map(Arc::as_ref)
    }

    /// Whether a replica of the service is known to take traffic, and may listen on the port.
    pub fn accepts(&self, service: &Service, port: u16) -> bool {
        service.endpoints.iter().any(|replica| !self.unheard.contains(&replica.node))
            && self.open_ports.get(&service.id).is_none_or(|open| open.contains(&port))
    }

    /// Whether a service exists, and no replica of it takes traffic on another node than this.
    pub fn is_only_on(&self, service: ServiceId, node: NodeId) -> bool {
        self.by_id.get(&service).is_some_and(|service| service.endpoints.iter().all(|one| one.node == node))
    }

    /// Whether a container of one of this node's tasks runs with this address.
    pub fn has_container(&self, address: Ipv4Addr) -> bool {
        self.members.contains_key(&address)
    }

    /// Whether the container with this address is in a network, by this or another address of it.
    pub fn is_member(&self, address: Ipv4Addr, network: &NetworkRoute) -> bool {
        let others = self.members.get(&address).into_iter().flatten();
        network.contains(address) || others.into_iter().any(|other| network.contains(*other))
    }

    /// The address that a container of this node has in the network of `other`.
    pub fn address_beside(&self, container: Ipv4Addr, other: IpAddr) -> Option<Ipv4Addr> {
        let IpAddr::V4(other) = other else { return None };
        let network = self.networks.iter().find(|network| network.route.contains(other))?;
        self.members.get(&container)?.iter().copied().find(|own| network.route.contains(*own))
    }

    /// Who answers at an address when somebody at `source` asks: the service of a virtual address, or the one replica of a
    /// container's address. Nobody for a source outside the network.
    pub fn at_address(&self, address: Ipv4Addr, source: Ipv4Addr) -> Option<Arc<Service>> {
        let (network, service) =
            self.virtuals.get(&address).or_else(|| self.containers.get(&address)).cloned()?;
        let network = self.networks.iter().find(|known| known.route.network == network)?;
        self.is_member(source, &network.route).then_some(service)
    }

    /// The task at `source`, if it calls its own service while no replica of that takes traffic, or
    /// while only this node knows that it has left the rotation, as the others may have too. It
    /// reaches itself then: a health check such as `pg_isready -h db` could never succeed
    /// otherwise.
    pub fn calls_itself(&self, address: Ipv4Addr, source: Ipv4Addr) -> Option<&LocalTask> {
        let (_, service) = self
            .virtuals
            .get(&address)
            .filter(|(_, service)| service.endpoints.is_empty() || !self.withdrawn.is_empty())?;
        let is_source =
            |own: Ipv4Addr| own == source || self.members.get(&source).is_some_and(|all| all.contains(&own));
        let local =
            self.locals.values().find(|local| local.service == service.id && is_source(local.address));
        local.filter(|local| service.endpoints.is_empty() || self.withdrawn.contains(&local.task))
    }

    /// The same as a service of that one replica.
    pub fn itself(&self, address: Ipv4Addr, source: Ipv4Addr) -> Option<Arc<Service>> {
        let LocalTask { task, service, .. } = *self.calls_itself(address, source)?;
        let replica = Replica {
            task,
            service,
            node: NodeId::default(),
            opaque: String::new(),
            former: None,
            is_direct: true,
        };
        Some(Arc::new(Service {
            endpoints: vec![replica],
            ..self.service(service)?.clone_without_endpoints()
        }))
    }

    /// Nodes to which traffic of this one may go.
    pub fn destinations(&self) -> BTreeSet<NodeId> {
        let services = self.virtuals.values().chain(self.containers.values()).map(|(_, service)| service);
        let published = self.published();
        services.chain(published).flat_map(|service| service.endpoints.iter().map(|r| r.node)).collect()
    }

    /// Every service that something leads to.
    pub fn services(&self) -> BTreeSet<ServiceId> {
        let named = self.virtuals.values().chain(self.containers.values()).map(|(_, service)| service.id);
        let published = self.published().map(|service| service.id);
        named.chain(published).collect()
    }

    fn published(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.ports
            .values()
            .flat_map(Port::services)
            .chain(self.udp_ports.values().map(|route| &route.service))
    }

    /// A route with this node's containers as they are now. The managers' table may be old: after a
    /// restart a container has another address, and another container may have its former one.
    fn corrected<'r>(&self, route: &'r ServiceRoute) -> Cow<'r, ServiceRoute> {
        let present = |task: TaskId, told: &NetworkAddress| {
            let mut networks = self.networks.iter().map(|network| &network.route);
            let Some(here) = networks.find(|network| network.is_local(told.address)) else {
                return Some(*told);
            };
            let first = &self.container(task)?.address;
            let mut all = self.members.get(first).into_iter().flatten().chain([first]);
            Some(NetworkAddress { address: *all.find(|own| here.is_local(**own))?, ..*told })
        };
        let is_unready = |task: TaskId| self.withdrawn.contains(&task);
        let is_true = |it: &Endpoint| {
            !is_unready(it.task) && it.addresses.iter().all(|told| present(it.task, told) == Some(*told))
        };
        if route.replicas().all(is_true) {
            return Cow::Borrowed(route);
        }
        let mut route = route.clone();
        route.unready.extend(route.endpoints.extract_if(.., |endpoint| is_unready(endpoint.task)));
        for Endpoint { task, addresses, .. } in route.endpoints.iter_mut().chain(&mut route.unready) {
            *addresses = addresses.iter().filter_map(|told| present(*task, told)).collect();
        }
        Cow::Owned(route)
    }

    fn add(&mut self, route: &ServiceRoute, ingress: bool, seals: Seals<'_>, problems: &mut Vec<String>) {
        let service = Arc::new(Service::new(route, seals));
        self.by_id.insert(service.id, service.clone());
        self.open_ports.extend(route.open_ports().map(|ports| (service.id, ports)));
        self.attempts
            .extend(route.endpoints.iter().filter(|it| it.attempt > 1).map(|it| (it.task, it.attempt)));
        self.endpoints.extend(route.endpoints.iter().map(|endpoint| endpoint.task));
        self.unheard.extend(route.endpoints.iter().filter(|it| it.is_unheard).map(|endpoint| endpoint.node));
        if let Some(ramp) = route.ports.iter().filter_map(|port| Some(port.http.as_ref()?.slow_start)).max() {
            self.slow_starts.extend(route.endpoints.iter().map(|endpoint| (endpoint.task, ramp)));
        }
        for own in &route.addresses {
            self.virtuals.insert(own.address, (own.network, service.clone()));
        }
        route.replicas().for_each(|endpoint| self.add_container(endpoint, &service));
        for network in &mut self.networks {
            network.add(route);
        }
        for (index, port) in route.ports.iter().enumerate().filter(|_| ingress) {
            let own = |endpoint: &Endpoint| Some((endpoint.task, *endpoint.targets.get(index)?));
            let former = route.endpoints.iter().filter_map(own).collect();
            self.publish(port, Target { declared: port.target, former }, &service, problems);
        }
    }

    fn add_container(&mut self, endpoint: &Endpoint, service: &Service) {
        for own in &endpoint.addresses {
            let (task, node) = (endpoint.task, endpoint.node);
            let replica = Replica {
                task,
                service: service.id,
                node,
                opaque: String::new(),
                former: None,
                is_direct: true,
            };
            let alone = || {
                (
                    own.network,
                    Arc::new(Service { endpoints: vec![replica], ..service.clone_without_endpoints() }),
                )
            };
            // The report of a replica that has ended may still name an address that another one has now.
            if !endpoint.is_leaving {
                self.containers.insert(own.address, alone());
            } else {
                self.containers.entry(own.address).or_insert_with(alone);
            }
        }
    }

    /// Of two services that claim the same, the first has it: which of them that is does not change with their tasks.
    fn publish(
        &mut self,
        port: &IngressPort,
        target: Target,
        service: &Arc<Service>,
        problems: &mut Vec<String>,
    ) {
        let plain = || PortRoute {
            service: service.clone(),
            target: target.clone(),
            proxy_protocol: port.proxy_protocol,
            allow: port.allow.clone(),
        };
        if port.protocol == Protocol::Udp {
            let holder = &self.udp_ports.entry(port.published).or_insert_with(plain).service;
            if holder.id != service.id {
                problems.push(format!(
                    "port {}/udp of {}: taken by {}",
                    port.published, service.name, holder.name
                ));
            }
            return;
        }
        let fresh = |settings: &Option<HttpPort>| match settings {
            Some(_) => Port::Http(HttpRoutes::default()),
            None => Port::Tcp(plain()),
        };
        let is_new = !self.ports.contains_key(&port.published);
        let held = self.ports.entry(port.published).or_insert_with(|| fresh(&port.http));
        let name = &service.name;
        match (held, &port.http) {
            (Port::Tcp(_), None) if is_new => {}
            (Port::Http(routes), Some(settings)) => {
                let mut key = Fnv::new();
                key.write(
                    format!("{} {} {:?}{}", service.id, port.published, settings.hosts, settings.path)
                        .as_bytes(),
                );
                let route = HttpRoute {
                    allow: port.allow.clone(),
                    key: key.finish(),
                    service: service.clone(),
                    target,
                    settings: settings.clone(),
                    log: AccessRules::new(settings).map(Arc::new),
                };
                if let Err(problem) = routes.add(route) {
                    problems.push(format!("port {} of {name}: {problem}", port.published));
                }
            }
            (Port::Tcp(other), _) => {
                let other = &other.service.name;
                problems.push(format!("port {} of {name}: taken by {other}", port.published));
            }
            (Port::Http(_), None) => {
                problems.push(format!("port {} of {name}: another service has HTTP there", port.published));
            }
        }
    }
}

impl Target {
    /// The same port in all containers.
    pub fn fixed(port: u16) -> Self {
        Self { declared: port, former: Vec::new() }
    }

    /// The port in the container of a task.
    pub fn of(&self, task: TaskId) -> u16 {
        if self.former.is_empty() {
            return self.declared;
        }
        let found = self.former.binary_search_by_key(&task, |(task, _)| *task);
        found.map_or(self.declared, |place| self.former[place].1)
    }
}

impl Service {
    fn new(route: &ServiceRoute, seals: Seals<'_>) -> Self {
        let replica = |endpoint: &Endpoint| Replica {
            task: endpoint.task,
            service: route.service,
            node: endpoint.node,
            opaque: (seals.present)(route.service, endpoint.task),
            former: seals.former.map(|former| former(route.service, endpoint.task)),
            is_direct: false,
        };
        // No task has the id 0: what is sealed here is the service alone.
        let tag: String = (seals.present)(route.service, TaskId(0)).chars().take(8).collect();
        Self {
            id: route.service,
            name: route.name.clone(),
            cookie: format!("orch_{tag}"),
            endpoints: route.endpoints.iter().map(replica).collect(),
            maintenance: route.maintenance.as_deref().map(Arc::from),
        }
    }

    fn clone_without_endpoints(&self) -> Self {
        Self {
            id: self.id,
            name: self.name.clone(),
            cookie: self.cookie.clone(),
            endpoints: Vec::new(),
            maintenance: None,
        }
    }

    /// The replica that a cookie names, if it still takes requests.
    pub fn named(&self, opaque: &str) -> Option<&Replica> {
        let is = |replica: &&Replica| replica.opaque == opaque || replica.former.as_deref() == Some(opaque);
        self.endpoints.iter().find(is)
    }

    /// The replica of a task.
    pub fn replica(&self, task: TaskId) -> Option<&Replica> {
        self.endpoints.iter().find(|replica| replica.task == task)
    }
}

impl Port {
    fn sort(&mut self) {
        if let Self::Http(routes) = self {
            routes.routes.sort_by_key(|route| std::cmp::Reverse(route.settings.path.len()));
        }
    }

    fn services(&self) -> Vec<&Arc<Service>> {
        match self {
            Self::Tcp(route) => vec![&route.service],
            Self::Http(routes) => routes.routes.iter().map(|route| &route.service).collect(),
        }
    }
}

impl HttpRoutes {
    /// Who answers a request: the most particular host first, of those the longest path.
    ///
    /// Nobody, when servers may read the path in different ways and not all of them lead to the same service: a request for a
    /// path that is published must not become one for another path at the replica. So a path is passed on as it came.
    pub fn find(&self, host: &str, path: &str) -> Option<&HttpRoute> {
        let found = self.best(host, |route| http::path_lies_under(path, &route.settings.path));
        if http::is_plain_path(path) || !self.tells_paths(host) {
            return found;
        }
        let read = http::lenient_path(path)?;
        let otherwise = self.best(host, |route| {
            http::lenient_path(&route.settings.path)
                .is_some_and(|parent| http::path_lies_under(&read, &parent))
        });
        found.filter(|route| otherwise.is_some_and(|other| std::ptr::eq(*route, other)))
    }

    /// Whether a host's requests are told apart by their path.
    fn tells_paths(&self, host: &str) -> bool {
        let ranked = self.routes.iter().filter_map(|route| {
            Some((http::host_match(host, &route.settings.hosts)?, route.settings.path != "/"))
        });
        // Whoever has all paths of the most particular host has all its requests.
        ranked.max().is_some_and(|(_, tells)| tells)
    }

    fn best(&self, host: &str, fits: impl Fn(&HttpRoute) -> bool) -> Option<&HttpRoute> {
        let mut best: Option<(http::HostMatch, &HttpRoute)> = None;
        for route in self.routes.iter().filter(|route| fits(route)) {
            let Some(rank) = http::host_match(host, &route.settings.hosts) else { continue };
            // The longer path came first: only a more particular host displaces it.
            if best.is_none_or(|(held, _)| rank > held) {
                best = Some((rank, route));
            }
        }
        best.map(|(_, route)| route)
    }

    fn add(&mut self, route: HttpRoute) -> Result<(), String> {
        let settings = &route.settings;
        let same = |other: &&HttpRoute| {
            let theirs = &other.settings;
            theirs.path == settings.path
                && (theirs.hosts == settings.hosts
                    || theirs.hosts.iter().any(|host| settings.hosts.contains(host)))
        };
        if let Some(other) = self.routes.iter().find(same) {
            return Err(format!("{} has the same host and path", other.service.name));
        }
        if let Some(first) = self.routes.first()
            && first.settings.tls.is_some() != settings.tls.is_some()
        {
            return Err(format!("{} differs in the use of TLS", first.service.name));
        }
        if let Some(files) = &settings.tls {
            // A new version of a secret takes the old one's place in the same file.
            let files = PortTls { version: 0, ..files.clone() };
            self.certificates.push((settings.hosts.clone(), files));
        }
        self.routes.push(route);
        Ok(())
    }
}

impl Network {
    fn new(route: &NetworkRoute) -> Self {
        Self { route: route.clone(), names: Names::default(), by_stack: BTreeMap::new() }
    }

    fn add(&mut self, route: &ServiceRoute) {
        let network = self.route.network;
        let is_in = self.names.add(network, route);
        if route.stack.is_empty() {
            return;
        }
        if is_in {
            self.by_stack.entry(route.stack.clone()).or_default().add(network, route);
        }
        for (_, alias) in route.aliases.iter().filter(|(own, _)| !is_in && *own == network) {
            self.by_stack.entry(route.stack.clone()).or_default().left.insert(alias.to_ascii_lowercase());
        }
    }
}

impl Names {
    /// Adds what a service is called in a network; whether it is in it.
    fn add(&mut self, network: NetworkId, route: &ServiceRoute) -> bool {
        let here = |addresses: &[NetworkAddress]| {
            addresses.iter().find(|own| own.network == network).map(|own| own.address)
        };
        let name = Name {
            address: here(&route.addresses),
            tasks: route.endpoints.iter().filter_map(|endpoint| here(&endpoint.addresses)).collect(),
            peers: route
                .replicas()
                .filter(|it| !it.is_leaving)
                .filter_map(|it| here(&it.addresses))
                .collect(),
        };
        if name == Name::default() {
            return false;
        }
        // Of replicas with one name, the ready ones have it, else the starting ones, else those that leave.
        let unready =
            |is_leaving| route.unready.iter().filter(move |it| it.is_leaving == is_leaving).collect();
        let ranks: [Vec<&Endpoint>; 3] = [route.endpoints.iter().collect(), unready(false), unready(true)];
        let mut named = BTreeMap::new();
        for (rank, endpoint) in
            ranks.iter().enumerate().flat_map(|(rank, all)| all.iter().map(move |it| (rank, it)))
        {
            let Some(address) = here(&endpoint.addresses) else { continue };
            for host in endpoint.host_names().filter(|host| *named.entry(*host).or_insert(rank) == rank) {
                if self.absent.get(host) == Some(&route.stack) {
                    self.absent.remove(host);
                    self.hosts.remove(host);
                }
                let (first, addresses) =
                    self.hosts.entry(host.clone()).or_insert((route.service, Vec::new()));
                addresses.extend((*first == route.service).then_some(address));
            }
        }
        for host in &route.absent_hosts {
            self.hosts.entry(host.clone()).or_insert_with(|| {
                self.absent.insert(host.clone(), route.stack.clone());
                (route.service, Vec::new())
            });
        }
        // A service's own name goes before what others call themselves.
        for (_, alias) in route.aliases.iter().filter(|(own, _)| *own == network) {
            self.services.entry(alias.to_ascii_lowercase()).or_insert_with(|| name.clone());
        }
        self.services.insert(route.name.to_ascii_lowercase(), name);
        true
    }
}

#[cfg(test)]
mod tests;
