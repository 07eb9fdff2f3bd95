//! The node's part in traffic: the newest table of routes, the addresses of its own containers, and the wait for what is under way
//! before a container is stopped.
//!
//! The mesh is a process of its own. It is given a whole configuration whenever something in it changed; it answers when it goes by
//! it, and the managers are told. Without a mesh nothing waits for it.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use mesh::{
    control::{LocalTask, MeshConfig},
    names::DNS_PORT,
};
use model::{
    cluster::sealed::Clear,
    id::{NodeId, ServiceId, TaskId},
    node::session::{AgentMessage, Assignment, RouteChange, Seen},
    service::{
        autoscale::LoadSample,
        container::ContainerSpec,
        task::{DesiredState, Health},
    },
    stack::NAMESPACE,
    time::Instant,
    traffic::{
        ServiceCounts,
        acme::Challenge,
        route::{
            IngressPort, NetworkAddress, NetworkRoute, PeerRoute, RouteTable, RouteVersion, ServiceRoute,
        },
    },
};

use mesh::control::Disconnected;
use model::{message, status::Message};
use planted::Bug;

use crate::{
    action::Action,
    agent::Agent,
    container::{Container, Phase},
    event::Part,
    task::{Call, Task},
};

/// More services than this in one table are not taken: it would be larger than the mesh takes.
const MAX_SERVICES: usize = 100_000;

/// Problems told, and bytes of one: they are part of the node's record.
const MAX_PROBLEMS: usize = 8;
const MAX_PROBLEM: usize = 240;

/// How far the wait before a stop has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Drain {
    /// It takes traffic.
    #[default]
    NotBegun,
    /// The mesh was asked; at this time the stop goes on all the same.
    Until(Instant),
    /// Nothing is under way.
    Done,
}

/// What is known of routes, and what the mesh was last given.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    version: RouteVersion,
    ingress: bool,
    outbound: bool,
    services: BTreeMap<ServiceId, ServiceRoute>,
    peers: Vec<PeerRoute>,
    networks: Vec<NetworkRoute>,
    removed: Vec<NodeId>,
    cookies: Clear,
    challenges: Vec<Challenge>,
    /// The secrets with the certificates of the ports that this node answers on, each in its newest version.
    pub(crate) certificates: BTreeMap<String, u64>,
    /// Parts of a change whose last one has not come.
    parts: Vec<RouteChange>,
    /// In this session a whole table has come: the next ones may be differences.
    in_session: bool,
    given: Option<MeshConfig>,
    /// What the mesh knew of this node's containers when the agent began. It holds until the engine
    /// has listed them, or they would lose their clients and names meanwhile.
    pub(crate) before: Option<MeshConfig>,
    /// From then on that holds only for containers of which the list tells nothing.
    pub(crate) is_listed: bool,
    /// Other nodes get images from this one, which the mesh process hands on.
    gives_images: bool,
    /// The mesh process listens to us.
    up: bool,
    changed: bool,
    /// Where this node's mesh listens for others; fixed by the configuration.
    listen: Option<String>,
    problems: BTreeMap<Part, Vec<Message>>,
    /// Containers that have not replaced their broken connections.
    disconnected: Vec<Disconnected>,
    /// See [`MeshConfig::frees_dns_port`].
    frees_dns_port: bool,
}

impl Traffic {
    pub(crate) fn new(mut before: Option<MeshConfig>, listen: Option<String>) -> Self {
        let table = before.as_mut().map(|it| std::mem::take(&mut it.table)).unwrap_or_default();
        Self {
            frees_dns_port: before.as_ref().is_some_and(|it| it.frees_dns_port),
            before,
            version: table.version,
            ingress: table.ingress,
            outbound: table.outbound,
            services: table.services.into_iter().map(|route| (route.service, route)).collect(),
            peers: table.peers,
            networks: table.networks,
            removed: table.removed,
            cookies: table.cookies,
            challenges: table.challenges,
            changed: true,
            listen,
            ..Self::default()
        }
    }

    /// What the node cannot do at the moment, for its facts.
    pub(crate) fn problems(&self) -> Vec<Message> {
        self.problems.values().flatten().take(MAX_PROBLEMS).cloned().collect()
    }

    /// The secrets with the certificates of the ports that this node answers on, each in its newest version.
    fn presented(&self) -> BTreeMap<String, u64> {
        let routes = self.services.values().filter(|_| self.ingress);
        let of_port = |port: &IngressPort| {
            let tls = port.tls()?;
            Some((tls.secret()?.to_owned(), tls.version))
        };
        routes.flat_map(|route| &route.ports).filter_map(of_port).collect()
    }

    /// The report that a container has not replaced its broken connections.
    pub(crate) fn lost_connections(&self, task: TaskId, attempt: u32) -> Option<Message> {
        let found = self.disconnected.iter().find(|it| (it.task, it.attempt) == (task, attempt))?;
        Some(message!(ConnectionsLost { service: found.service }))
    }

    /// Whether the managers have said in this session what is served.
    pub(crate) fn is_told(&self) -> bool {
        self.in_session
    }

    /// Other nodes will want an image from here.
    pub(crate) fn give_images(&mut self) {
        self.changed |= !std::mem::replace(&mut self.gives_images, true);
    }

    /// What the mesh reads from files has changed.
    pub(crate) fn mesh_looks_again(&mut self) {
        (self.given, self.changed) = (None, true);
    }

    /// A network by its name, if a task of this node may be in it.
    pub(crate) fn network(&self, name: &str) -> Option<&NetworkRoute> {
        self.networks.iter().find(|network| network.name == name)
    }

    fn apply(&mut self, change: RouteChange) -> bool {
        if !change.whole && !self.in_session {
            return false;
        }
        if self.parts.first().is_some_and(|first| first.version != change.version) {
            self.parts.clear();
        }
        let more = change.more;
        let services: usize = self.parts.iter().map(|part| part.upsert.len()).sum();
        if services + change.upsert.len() > MAX_SERVICES {
            self.parts.clear();
            return false;
        }
        self.parts.push(change);
        if more {
            return false;
        }
        for part in std::mem::take(&mut self.parts) {
            if part.whole && !std::mem::replace(&mut self.in_session, true) {
                self.services.clear();
            }
            for id in part.remove {
                self.services.remove(&id);
            }
            for route in part.upsert {
                let is_less = self.services.get(&route.service).is_some_and(|known| {
                    planted::is(Bug::StaleRoutes) && route.endpoints.len() < known.endpoints.len()
                });
                if !is_less {
                    self.services.insert(route.service, route);
                }
            }
            self.peers = part.peers.unwrap_or_else(|| std::mem::take(&mut self.peers));
            self.networks = part.networks.unwrap_or_else(|| std::mem::take(&mut self.networks));
            self.removed = part.removed.unwrap_or_else(|| std::mem::take(&mut self.removed));
            self.cookies = part.cookies.unwrap_or_else(|| std::mem::take(&mut self.cookies));
            self.challenges = part.challenges.unwrap_or_else(|| std::mem::take(&mut self.challenges));
            (self.version, self.ingress, self.outbound) = (part.version, part.ingress, part.outbound);
        }
        self.certificates = self.presented();
        self.changed = true;
        true
    }

    fn table(&self) -> RouteTable {
        let mut services: Vec<ServiceRoute> = self.services.values().cloned().collect();
        if !self.in_session {
            // Without a manager, nobody would say that further ports have been opened.
            services.iter_mut().flat_map(|route| &mut route.endpoints).for_each(|it| it.listening = None);
        }
        RouteTable {
            version: self.version,
            ingress: self.ingress,
            outbound: self.outbound,
            services,
            peers: self.peers.clone(),
            networks: self.networks.clone(),
            removed: self.removed.clone(),
            cookies: self.cookies.clone(),
            challenges: self.challenges.clone(),
        }
    }

    /// The session ended: the next one begins with a whole table.
    pub(crate) fn close(&mut self) {
        self.in_session = false;
        self.parts.clear();
        self.changed = true;
    }
}

impl Agent {
    pub(crate) fn route(&mut self, change: RouteChange) {
        if self.traffic.apply(change) {
            // Who waited for a network's addresses has them now.
            self.dirty.extend(self.tasks.keys().copied());
        }
    }

    pub(crate) fn mesh_up(&mut self) {
        self.traffic.up = true;
        self.note_problems(Part::Mesh, Vec::new());
        self.traffic.given = None;
        self.traffic.changed = true;
    }

    pub(crate) fn note_problems(&mut self, of: Part, problems: Vec<Message>) {
        let shortened = problems.into_iter().map(|problem| problem.clipped(MAX_PROBLEM));
        self.traffic.problems.insert(of, shortened.collect());
        self.refresh_facts();
    }

    /// Without a mesh there is nothing to wait for: its connections ended with it.
    pub(crate) fn mesh_down(&mut self, reason: &str) {
        self.note_problems(Part::Mesh, vec![message!(ProxyEnded { detail: reason })]);
        self.traffic.up = false;
        let draining = self.tasks.iter_mut().filter(|(_, task)| matches!(task.drain, Drain::Until(_)));
        for (id, task) in draining {
            task.drain = Drain::Done;
            self.dirty.insert(*id);
        }
    }

    pub(crate) fn mesh_applied(&mut self, version: RouteVersion) {
        // A table of another session is none that this manager counts.
        if version == self.traffic.version && self.traffic.in_session {
            self.tell(AgentMessage::Routed(version));
        }
    }

    pub(crate) fn mesh_saw(&mut self, seen: Vec<Seen>) {
        if self.session.open().is_some() {
            self.tell(AgentMessage::Seen(seen));
        }
    }

    pub(crate) fn load_measured(&mut self, samples: Vec<LoadSample>) {
        if self.session.open().is_some() {
            self.tell(AgentMessage::Load(samples));
        }
    }

    pub(crate) fn mesh_disconnected(&mut self, found: Vec<Disconnected>) {
        self.dirty.extend(found.iter().chain(&self.traffic.disconnected).map(|it| it.task));
        self.traffic.disconnected = found;
    }

    /// What nobody hears is not told later: curves have a gap there.
    pub(crate) fn mesh_counted(&mut self, span: Duration, services: Vec<ServiceCounts>) {
        if self.session.open().is_some() {
            self.tell(AgentMessage::Counted { span, services });
        }
    }

    pub(crate) fn mesh_drained(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id).filter(|task| matches!(task.drain, Drain::Until(_))) {
            task.drain = Drain::Done;
            self.dirty.insert(id);
        }
    }

    /// Whether a task may be stopped now; else when to look again.
    pub(crate) fn drained(&mut self, id: TaskId, now: Instant) -> Result<(), Instant> {
        let Some(task) = self.tasks.get_mut(&id) else { return Ok(()) };
        let Some(limit) = task.spec().map(model::service::container::ContainerSpec::drain) else {
            return Ok(());
        };
        match task.drain {
            _ if !self.traffic.up || limit.is_zero() => Ok(()),
            Drain::Done => Ok(()),
            Drain::Until(at) if at <= now => Ok(()),
            Drain::Until(at) => Err(at),
            Drain::NotBegun => {
                task.drain = Drain::Until(now + limit);
                self.actions.push_back(Action::DrainTask { task: id, cut_after: None });
                Err(now + limit)
            }
        }
    }

    /// Closes a task that stands by to its clients: its container does not end, so that what is still open after its time is cut.
    pub(crate) fn close_standby(&mut self, id: TaskId, now: Instant) {
        let Some(task) = self.tasks.get_mut(&id).filter(|task| task.drain == Drain::NotBegun) else { return };
        let assignment = task.assignment.as_ref().filter(|_| task.stands_by() && self.traffic.up);
        if let Some(limit) = assignment.map(|assignment| assignment.container.drain()) {
            task.drain = Drain::Until(now + limit);
            self.actions.push_back(Action::DrainTask { task: id, cut_after: Some(limit) });
        }
    }

    /// Gives the mesh what changed, once per input.
    pub(crate) fn configure_mesh(&mut self) {
        if let Some(before) = self.traffic.before.as_mut().filter(|_| self.traffic.is_listed) {
            before.locals.retain(|local| self.tasks.get(&local.task).is_some_and(Task::has_unseen));
            before.members.retain(|own| before.locals.iter().any(|local| own.contains(&local.address)));
            let is_member = |own: &Ipv4Addr| before.members.iter().any(|member| member.contains(own));
            before.resolvers.retain(|(own, _)| is_member(own));
            before.stacks.retain(|(own, _)| is_member(own));
        }
        let mut members = self.members();
        let mut resolvers = self.by_address(|spec| Some(&spec.runtime.dns).filter(|own| !own.is_empty()));
        let mut stacks = self.by_address(|spec| spec.labels.get(NAMESPACE));
        if let Some(before) = &self.traffic.before {
            members.extend_from_slice(&before.members);
            resolvers.extend_from_slice(&before.resolvers);
            stacks.extend_from_slice(&before.stacks);
        }
        let locals = self.locals();
        let leaving = self.leaving(&locals);
        if !self.traffic.frees_dns_port && self.needs_dns_port() {
            (self.traffic.frees_dns_port, self.traffic.changed) = (true, true);
        }
        let traffic = &mut self.traffic;
        if !traffic.changed
            && traffic.given.as_ref().is_some_and(|given| {
                (&given.locals, &given.leaving, &given.members) == (&locals, &leaving, &members)
                    && (&given.resolvers, &given.stacks) == (&resolvers, &stacks)
            })
        {
            return;
        }
        let idle = traffic.services.is_empty() && traffic.networks.is_empty() && !traffic.gives_images;
        if idle && traffic.given.is_none() && !traffic.up {
            return;
        }
        let config = MeshConfig {
            table: traffic.table(),
            locals,
            // A workstation opens its port only as one of a site, whose other nodes get images there.
            listen: traffic.listen.clone().filter(|_| !traffic.outbound || traffic.gives_images),
            members,
            resolvers,
            stacks,
            leaving,
            frees_dns_port: traffic.frees_dns_port,
        };
        traffic.changed = false;
        if traffic.given.as_ref() != Some(&config) {
            traffic.given = Some(config.clone());
            self.actions.push_back(Action::Mesh(Box::new(config)));
        }
    }

    /// Whether a service may listen on this node's port 53.
    fn needs_dns_port(&self) -> bool {
        let traffic = &self.traffic;
        let routes = traffic.services.values().filter(|_| traffic.ingress && traffic.changed);
        let on_host = |spec: &ContainerSpec| {
            spec.security.network_host || spec.ports.iter().any(|port| port.published == DNS_PORT)
        };
        routes.flat_map(|route| &route.ports).any(|port| port.published == DNS_PORT)
            || self.tasks.values().filter_map(Task::spec).any(on_host)
    }

    /// The running containers in networks whose tasks are not among the `locals`.
    fn leaving(&self, locals: &[LocalTask]) -> Vec<LocalTask> {
        let is_leaving = |task: &&Task| {
            task.spec().is_some_and(|spec| !spec.networks.is_empty())
                && locals.binary_search_by_key(&task.id, |it| it.task).is_err()
        };
        self.tasks.values().filter(is_leaving).filter_map(|task| local(task, |_| true)).collect()
    }

    /// The addresses of running containers, each with what `of` finds in its declaration.
    fn by_address<T: Clone>(&self, of: fn(&ContainerSpec) -> Option<&T>) -> Vec<(Ipv4Addr, T)> {
        let with_own = self.tasks.values().filter_map(|task| Some((task, of(task.spec()?)?)));
        let addresses = with_own.flat_map(|(task, value)| {
            let containers = task.containers.values().filter(|container| container.phase == Phase::Running);
            let own = containers.flat_map(|container| container.addresses.iter().map(|(_, own)| *own));
            own.map(move |own| (own, value.clone()))
        });
        addresses.collect()
    }

    /// The addresses of each running container.
    fn members(&self) -> Vec<Vec<Ipv4Addr>> {
        let containers = self.tasks.values().flat_map(|task| task.containers.values());
        let running = containers.filter(|container| container.phase == Phase::Running);
        let addresses = running.map(|container| container.addresses.iter().map(|(_, own)| *own).collect());
        addresses.filter(|own: &Vec<_>| !own.is_empty()).collect()
    }

    /// This node's tasks that nobody wants stopped and whose containers run, each with the address at which this host reaches it. One that is to
    /// stop is none of them, whatever the mesh knows of its drain: a mesh process that began anew knows nothing of it.
    fn locals(&self) -> Vec<LocalTask> {
        let stays = |(_, task): &(&TaskId, &Task)| {
            let runs = |assignment: &Assignment| assignment.desired == DesiredState::Running;
            // What is stopped though it is wanted is unfit, and has no clients; or its lease ends.
            let loses_lease = task.lease().is_some() && matches!(task.op, Some((_, Call::Stop { .. })));
            !task.leaving && !loses_lease && task.assignment.as_ref().is_none_or(runs)
        };
        let reached = |(id, task): (&TaskId, &Task)| {
            let mut before = self.traffic.before.iter().flat_map(|before| &before.locals);
            if let Some(local) = before.find(|local| local.task == *id) {
                return Some(local.clone());
            }
            local(task, |container| {
                !self.traffic.in_session
                    && !task.awaits_probes()
                    && !matches!(container.fitness().0, Health::None | Health::Healthy)
            })
        };
        self.tasks.iter().filter(stays).filter_map(reached).collect()
    }
}

/// A task as the proxy reaches it, if its container runs.
fn local(task: &Task, is_unready: impl Fn(&Container) -> bool) -> Option<LocalTask> {
    let (_, container) = task.current().filter(|(_, container)| container.phase == Phase::Running)?;
    let (address, unready) = (container.addresses.first()?.1, is_unready(container));
    Some(LocalTask { task: task.id, service: task.service, address, unready, attempt: container.attempt })
}

/// The addresses of a container in its service's networks.
pub(crate) fn addresses(
    container: &Container,
    assignment: &Assignment,
    traffic: &Traffic,
) -> Vec<NetworkAddress> {
    let names = &assignment.container.networks;
    let known = names.iter().filter_map(|name| traffic.network(name));
    let address_in = |network: &NetworkRoute| {
        let inside = |(_, address): &&(String, Ipv4Addr)| network.is_local(*address);
        let found = container.addresses.iter().find(inside)?;
        Some(NetworkAddress { network: network.network, address: found.1 })
    };
    known.filter_map(address_in).collect()
}
