//! What every node is told about reaching services: each service's route is derived once when something about it changed, and
//! every node that may reach it is sent the difference.
//!
//! All of it is the leader's own memory. A node that reaches another leader is given the whole table again; in between its mesh
//! serves the last one.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use control::routes;
use model::{
    cluster::{ObjectKind, sealed::Clear},
    id::{NetworkId, NodeId, ServiceId},
    node::{
        Node, NodeState,
        session::{Fence, ManagerMessage, RouteChange},
    },
    service::task::Task,
    traffic::{
        acme::Challenge,
        route::{Endpoint, NetworkRoute, PeerRoute, PortTls, RouteVersion, ServiceRoute},
    },
};
use store::{Change, Store};

use crate::{
    Action,
    agents::{Agents, batches},
    effects::Effects,
    pki::Pki,
    raft::Raft,
    routing::Routing,
};

/// What a service's route takes at most beside its endpoints and ports, encoded, with its names.
const ROUTE: usize = 256;
/// What an endpoint takes at most, with two networks and without its host name.
const ENDPOINT: usize = 128;
/// What an alias takes at most, without its text.
const ALIAS: usize = 24;
/// What a published port takes at most, what HTTP adds without its texts, and an allowed network.
const PORT: usize = 64;
const HTTP: usize = 256;
const ALLOWED: usize = 24;

/// Ingress nodes that a node which can be dialled is told of although nothing of theirs is wanted yet: connections in advance,
/// and few enough that a large cluster is no full mesh.
const MAX_STANDBY: usize = 32;

/// Removed nodes that all are told of. A certificate lives for days; so many nodes are not removed in that time.
const MAX_REMOVED: usize = 1_000;

/// A leader's routes.
#[derive(Default)]
pub(crate) struct Routes {
    services: BTreeMap<ServiceId, Arc<ServiceRoute>>,
    /// Services whose route may have changed.
    dirty: BTreeSet<ServiceId>,
    /// Nodes whose own view may have changed: their networks, or whether they are ingress nodes.
    nodes: BTreeSet<NodeId>,
    /// Where each node is dialled, as it was last told; a change concerns all.
    meshes: BTreeMap<NodeId, Arc<PeerRoute>>,
    /// Ingress nodes that are ready and can be dialled; a change concerns all.
    ingress: BTreeSet<NodeId>,
    /// Nodes that were removed lately; a change concerns all.
    removed: Vec<NodeId>,
    /// What sticky cookies are made with; empty until all nodes know what it is for.
    cookies: Clear,
    /// What nodes answer to authorities that issue certificates.
    challenges: Vec<Challenge>,
    /// Everything has been derived once.
    begun: bool,
}

/// What one node was sent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sent {
    node: NodeId,
    term: u64,
    session: u64,
    sequence: u64,
    services: BTreeMap<ServiceId, Arc<ServiceRoute>>,
    /// How many endpoints of these services each node has; no entry for none.
    endpoints: BTreeMap<NodeId, u32>,
    peers: Vec<Arc<PeerRoute>>,
    networks: Vec<NetworkRoute>,
    ingress: bool,
    outbound: bool,
    removed: Vec<NodeId>,
    cookies: Clear,
    challenges: Vec<Challenge>,
    /// The newest version that its mesh goes by.
    pub(super) routed: Option<RouteVersion>,
}

impl Sent {
    pub(crate) fn new(node: NodeId, fence: Fence) -> Self {
        Self { node, term: fence.term, session: fence.session, ..Self::default() }
    }

    /// Its mesh does not go by the newest table yet.
    pub(crate) fn is_behind(&self) -> bool {
        self.sequence > self.routed.map_or(0, |version| version.sequence)
    }

    /// Notes a service's new route, or that it has none; returns whether the peers may differ by that.
    fn set_route(&mut self, id: ServiceId, route: Option<&Arc<ServiceRoute>>) -> bool {
        let was_empty = self.services.is_empty();
        let known = match route {
            Some(route) => self.services.insert(id, Arc::clone(route)),
            None => self.services.remove(&id),
        };
        let (old, new) = (known.as_deref(), route.map(Arc::as_ref));
        let mut may_differ = was_empty != self.services.is_empty();
        for node in only_in(new, old) {
            let count = self.endpoints.entry(node).or_default();
            *count += 1;
            may_differ |= *count == 1;
        }
        for node in only_in(old, new) {
            let Entry::Occupied(mut count) = self.endpoints.entry(node) else { continue };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
                may_differ = true;
            }
        }
        may_differ
    }
}

impl Routes {
    /// A task is new or has changed.
    pub(super) fn note_task(&mut self, task: &Task, store: &Store) {
        self.dirty.insert(task.service);
        let template = store.service(task.service).and_then(|of| of.template_of(task.template));
        if template.is_none_or(|template| !template.container.networks.is_empty()) {
            self.nodes.extend(task.node);
        }
    }

    /// Any other change.
    pub(crate) fn note(&mut self, change: &Change, store: &Store) {
        match change {
            Change::TaskGone { service, node, .. } => {
                self.dirty.insert(*service);
                self.nodes.extend(*node);
            }
            Change::Service(id) => {
                self.dirty.insert(*id);
            }
            Change::Node(id) => {
                self.nodes.insert(*id);
                self.dirty.extend(store.tasks_on_node(*id).map(|task| task.service));
            }
            Change::Network(id) => {
                let services = store.network(*id).into_iter().flat_map(|network| network.addresses.keys());
                self.dirty.extend(services);
            }
            // Perhaps a certificate of a published port.
            Change::Object(ObjectKind::Item(_), _) => {
                let secured = store
                    .services()
                    .filter(|service| service.spec.ports.iter().any(|port| port.tls().is_some()));
                self.dirty.extend(secured.map(|service| service.id));
            }
            // Perhaps the end of a failover, until which they are out of rotation.
            Change::Cluster | Change::Object(ObjectKind::Volume, _) => {
                self.dirty.extend(store.services().filter(|it| it.spec.failover.is_some()).map(|it| it.id));
            }
            Change::Task(_)
            | Change::Member(_)
            | Change::Token(_)
            | Change::Stack(_)
            | Change::Cron(_)
            | Change::Object(..) => {}
        }
    }

    /// From now on the nodes that clients reach answer these and no others.
    pub(super) fn challenge(&mut self, challenges: Vec<Challenge>, store: &Store) {
        if self.challenges != challenges {
            self.challenges = challenges;
            self.nodes.extend(store.nodes().filter(|node| routes::is_ingress(node)).map(|node| node.id));
        }
    }

    /// A node is to be told everything.
    pub(super) fn greet(&mut self, node: NodeId) {
        self.nodes.insert(node);
    }

    /// Derives anew what may have changed; which services, and whether all have to hear of a node.
    fn refresh(&mut self, store: &Store) -> (BTreeSet<ServiceId>, bool) {
        let begins = !std::mem::replace(&mut self.begun, true);
        let went = self.nodes.iter().any(|id| store.node(*id).is_none());
        if begins || went {
            self.removed = store.removed_nodes().take(MAX_REMOVED).collect();
            self.removed.reverse();
        }
        if begins {
            self.dirty.extend(store.services().map(|service| service.id));
            self.nodes.extend(store.nodes().map(|node| node.id));
        }
        let mut changed = BTreeSet::new();
        for id in std::mem::take(&mut self.dirty) {
            let route = store.service(id).and_then(|service| routes::service_route(store, service));
            if self.services.get(&id).map(|old| &**old) == route.as_ref() {
                continue;
            }
            changed.insert(id);
            match route {
                Some(route) => self.services.insert(id, Arc::new(route)),
                None => self.services.remove(&id),
            };
        }
        let mut moved = false;
        for id in &self.nodes {
            let is_ingress = store.node(*id).is_some_and(|node| {
                node.state == NodeState::Ready && routes::dialled(node).is_some() && routes::is_ingress(node)
            });
            moved |= if is_ingress { self.ingress.insert(*id) } else { self.ingress.remove(id) };
            let peer = routes::peer(store, *id);
            if self.meshes.get(id).map(|old| &**old) != peer.as_ref() {
                moved = true;
                match peer {
                    Some(peer) => self.meshes.insert(*id, Arc::new(peer)),
                    None => self.meshes.remove(id),
                };
            }
        }
        // Nodes are told of each other only for the sake of some route.
        (changed, went || (moved && !self.services.is_empty()))
    }
}

impl Routing {
    /// Sends every node what is new for it.
    pub(crate) fn dispatch_routes(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, agents: &Agents) {
        let store = raft.store();
        let cookies = self.secret_of_cookies(store, pki, agents);
        let Some(lead) = &mut self.lead else { return };
        let routes = &mut lead.routes;
        let is_baked = cookies.map(|cookies| routes.cookies = cookies).is_some();
        let (changed, moved) = routes.refresh(store);
        let nodes = std::mem::take(&mut routes.nodes);
        if changed.is_empty() && nodes.is_empty() {
            return;
        }
        let limit = raft.config().knobs.assignment_part;
        let mut messages = Vec::new();

        let is_for_all = !changed.is_empty() || moved || is_baked;
        let mut connections: Vec<u64> = match is_for_all {
            true => lead.sent.keys().copied().collect(),
            false => nodes.iter().filter_map(|node| agents.connection_of(Some(*node))).collect(),
        };
        connections.sort_unstable();
        for connection in &connections {
            let Some(sent) = lead.sent.get_mut(connection) else { continue };
            let Some(node) = store.node(sent.node) else {
                continue;
            };
            let own = nodes.contains(&sent.node);
            if let Some(change) = routes.change_for(store, node, sent, &changed, own, moved) {
                messages.extend(split(change, limit).map(|part| (*connection, part)));
            }
        }
        for (connection, part) in messages {
            effects.act(Action::SendAgent { connection, message: ManagerMessage::Routes(Box::new(part)) });
        }
    }

    /// What sticky cookies are to be made with from now on, if that is news. It comes to all nodes at once, as soon as those that answer
    /// clients are connected: a client whose cookie some nodes do not understand would change its replica again and again.
    fn secret_of_cookies(&self, store: &Store, pki: &Pki, agents: &Agents) -> Option<Clear> {
        let lead = self.lead.as_ref().filter(|lead| lead.routes.cookies.is_empty())?;
        if lead.routes.nodes.is_empty() {
            // Nobody came since it was last looked.
            return None;
        }
        let is_connected = |node: &Node| agents.connection_of(Some(node.id)).is_some();
        // Known ones first: a missing server is found without a look at all workstations.
        let known = lead.routes.ingress.iter().filter_map(|id| store.node(*id));
        let nodes = known.chain(store.nodes());
        if !nodes.filter(|node| node.state == NodeState::Ready && routes::is_ingress(node)).all(is_connected)
        {
            return None;
        }
        Some(seal::derived(pki.authority_key(store).ok()?.reveal(), "orch sticky cookies"))
    }

    /// A node's mesh goes by a table from now on.
    pub(crate) fn on_routed(&mut self, connection: u64, version: RouteVersion) {
        if let Some(sent) = self.lead.as_mut().and_then(|lead| lead.sent.get_mut(&connection))
            && (version.term, version.session) == (sent.term, sent.session)
        {
            sent.routed = sent.routed.max(Some(version));
        }
    }

    /// Nodes that are connected and whose mesh does not go by their newest table yet, by name.
    pub(super) fn routers_behind(&self, store: &Store) -> Vec<String> {
        self.behind(store).map(|node| node.facts.hostname.clone()).collect()
    }

    /// Whether any of them is one of these.
    pub(super) fn are_behind(&self, store: &Store, of: impl Fn(&Node) -> bool) -> bool {
        self.behind(store).any(of)
    }

    fn behind<'s>(&'s self, store: &'s Store) -> impl Iterator<Item = &'s Node> {
        let behind = self.lead.iter().flat_map(|lead| lead.sent.values()).filter(|sent| sent.is_behind());
        behind.filter_map(|sent| store.node(sent.node))
    }
}

impl Routes {
    /// What is new for one node since it was last told; `None` when nothing is.
    fn change_for(
        &self,
        store: &Store,
        node: &Node,
        sent: &mut Sent,
        changed: &BTreeSet<ServiceId>,
        own: bool,
        moved: bool,
    ) -> Option<RouteChange> {
        let first = sent.sequence == 0;
        let (ingress, networks) = if first || own {
            (routes::is_ingress(node), routes::networks_on(store, node))
        } else {
            (sent.ingress, sent.networks.clone())
        };

        let outbound = routes::dialled(node).is_none();
        let sight = (ingress, outbound, &networks) != (sent.ingress, sent.outbound, &sent.networks);
        let mut upsert = Vec::new();
        let mut remove = Vec::new();
        let mut peers_may_differ = first || moved || own;
        let mut consider = |id: ServiceId| {
            let route = self.services.get(&id).filter(|route| is_seen(route, node.id, ingress, &networks));
            let known = sent.services.get(&id);
            match route {
                Some(route) if known.is_none_or(|known| !Arc::ptr_eq(known, route)) => {
                    peers_may_differ |= sent.set_route(id, Some(route));
                    upsert.push(if store.has_outdated_agent(node) {
                        route.for_outdated_agent()
                    } else {
                        (**route).clone()
                    });
                }
                None if known.is_some() => {
                    peers_may_differ |= sent.set_route(id, None);
                    remove.push(id);
                }
                _ => {}
            }
        };
        if first || sight {
            self.services.keys().copied().for_each(&mut consider);
        }
        changed.iter().copied().for_each(&mut consider);
        let mut new_peers = false;
        if peers_may_differ {
            let peers = self.peers_of(node, sent);
            new_peers = peers != sent.peers;
            sent.peers = peers;
        }
        let struck = self.removed != sent.removed;
        let baked = self.cookies != sent.cookies;
        let challenged = ingress && self.challenges != sent.challenges;
        if !first
            && !sight
            && !new_peers
            && !struck
            && !baked
            && !challenged
            && upsert.is_empty()
            && remove.is_empty()
        {
            return None;
        }
        sent.sequence += 1;
        let change = RouteChange {
            version: RouteVersion { term: sent.term, session: sent.session, sequence: sent.sequence },
            whole: first,
            ingress,
            outbound,
            upsert,
            remove,
            peers: (first || new_peers).then(|| sent.peers.iter().map(|peer| (**peer).clone()).collect()),
            networks: (first || sight).then(|| networks.clone()),
            removed: (first || struck).then(|| self.removed.clone()),
            cookies: baked.then(|| self.cookies.clone()),
            challenges: challenged.then(|| self.challenges.clone()),
            more: false,
        };
        (sent.ingress, sent.outbound, sent.networks) = (ingress, outbound, networks);
        sent.removed.clone_from(&self.removed);
        sent.cookies.clone_from(&self.cookies);
        if challenged {
            sent.challenges.clone_from(&self.challenges);
        }
        Some(change)
    }

    /// The nodes that this one sends traffic to. One that cannot be dialled has to dial those that send to it: the ingress nodes
    /// and the nodes that share a network with it.
    fn peers_of(&self, node: &Node, sent: &Sent) -> Vec<Arc<PeerRoute>> {
        let mut ids: BTreeSet<NodeId> = sent.endpoints.keys().copied().collect();
        if !sent.services.is_empty() {
            let most = if routes::dialled(node).is_none() { usize::MAX } else { MAX_STANDBY };
            ids.extend(self.ingress.iter().take(most));
        }
        ids.remove(&node.id);
        ids.into_iter().filter_map(|id| self.meshes.get(&id).cloned()).collect()
    }
}

/// The node of each replica in `one` that is not in `other`. Replicas are sorted by task.
fn only_in(one: Option<&ServiceRoute>, other: Option<&ServiceRoute>) -> impl Iterator<Item = NodeId> {
    let has = |all: &[Endpoint], endpoint: &Endpoint| {
        let found = all.binary_search_by_key(&endpoint.task, |it| it.task);
        found.is_ok_and(|index| all[index].node == endpoint.node)
    };
    let is_in_both = move |endpoint: &Endpoint| {
        other.is_some_and(|other| has(&other.endpoints, endpoint) || has(&other.unready, endpoint))
    };
    one.into_iter().flat_map(ServiceRoute::replicas).filter(move |it| !is_in_both(it)).map(|it| it.node)
}

/// Whether a node may reach a service: by a port that it answers on, from a task in the same network, or because it runs it.
fn is_seen(route: &ServiceRoute, node: NodeId, ingress: bool, networks: &[NetworkRoute]) -> bool {
    let shares = |network: NetworkId| networks.iter().any(|own| own.network == network);
    (ingress && !route.ports.is_empty())
        || route.endpoints.iter().any(|endpoint| endpoint.node == node)
        || route.addresses.iter().any(|address| shares(address.network))
        || route.aliases.iter().any(|(network, _)| shares(*network))
}

/// Splits a change into parts of at most `limit` bytes each; all that is no service goes with the last one.
fn split(change: RouteChange, limit: usize) -> impl Iterator<Item = RouteChange> {
    let RouteChange {
        version,
        whole,
        ingress,
        outbound,
        upsert,
        remove,
        mut peers,
        mut networks,
        mut removed,
        mut cookies,
        mut challenges,
        more: _,
    } = change;
    let mut groups = batches::groups(upsert, limit, size);
    if groups.is_empty() {
        groups.push(Vec::new());
    }
    let last = groups.len() - 1;
    let mut remove = Some(remove);
    groups.into_iter().enumerate().map(move |(index, upsert)| RouteChange {
        version,
        whole,
        ingress,
        outbound,
        upsert,
        remove: remove.take().unwrap_or_default(),
        peers: peers.take_if(|_| index == last),
        networks: networks.take_if(|_| index == last),
        removed: removed.take_if(|_| index == last),
        cookies: cookies.take_if(|_| index == last),
        challenges: challenges.take_if(|_| index == last),
        more: index < last,
    })
}

fn size(route: &ServiceRoute) -> usize {
    let texts = route.ports.iter().filter_map(|port| port.http.as_ref()).map(|http| {
        let tls = http.tls.as_ref().map_or(0, PortTls::bytes);
        let headers = http.response_headers.iter().flat_map(|(name, value)| [name, value]);
        HTTP + http.hosts.iter().chain(headers).map(|text| text.len() + 3).sum::<usize>()
            + http.path.len()
            + tls
    });
    let endpoints: usize = route
        .replicas()
        .map(|it| {
            ENDPOINT + it.host_names().map(|name| name.len() + 16).sum::<usize>() + it.targets.len() * 3
        })
        .sum();
    let ports: usize = route.ports.iter().map(|port| PORT + port.allow.len() * ALLOWED).sum();
    let page = route.maintenance.as_ref().map_or(0, String::len);
    let names = route.stack.len() + route.aliases.iter().map(|(_, alias)| ALIAS + alias.len()).sum::<usize>();
    let absent: usize = route.absent_hosts.iter().map(|name| name.len() + 3).sum();
    ROUTE + names + absent + endpoints + ports + page + texts.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use model::id::TaskId;

    use super::*;

    /// Gives a service these endpoints, as task and node, or no route; checks the counts, and
    /// returns whether the peers would be listed anew.
    fn set(sent: &mut Sent, service: u64, endpoints: Option<Vec<(u64, u64)>>) -> bool {
        let endpoint = |(task, node): (u64, u64)| Endpoint {
            is_unheard: false,
            attempt: 1,
            listening: None,
            task: TaskId(task),
            node: NodeId(node),
            addresses: Vec::new(),
            targets: Vec::new(),
            hostname: String::new(),
            ..Endpoint::default()
        };
        let route = endpoints.map(|all| ServiceRoute {
            service: ServiceId(service),
            name: String::new(),
            addresses: Vec::new(),
            ports: Vec::new(),
            endpoints: all.into_iter().map(endpoint).collect(),
            ..ServiceRoute::default()
        });
        let may_differ = sent.set_route(ServiceId(service), route.map(Arc::new).as_ref());
        let mut counted = BTreeMap::new();
        for endpoint in sent.services.values().flat_map(|route| &route.endpoints) {
            *counted.entry(endpoint.node).or_insert(0_u32) += 1;
        }
        assert_eq!(sent.endpoints, counted);
        may_differ
    }

    #[test]
    fn peers_are_listed_anew_only_for_a_first_or_last_route_or_endpoint_of_a_node() {
        let sent = &mut Sent::default();
        assert!(set(sent, 1, Some(vec![])), "the first route brings the ingress nodes");
        assert!(set(sent, 1, Some(vec![(1, 8), (2, 7), (3, 7)])), "nodes 7 and 8 come");
        assert!(!set(sent, 2, Some(vec![(4, 8)])), "another service on a known node");
        assert!(!set(sent, 1, Some(vec![(3, 7)])), "each node keeps an endpoint");
        assert!(!set(sent, 1, Some(vec![(5, 7)])), "a replica is replaced on its node");
        assert!(set(sent, 2, None), "node 8 goes");
        assert!(set(sent, 1, Some(vec![])), "node 7 goes");
        assert!(set(sent, 1, None), "the last route takes the ingress nodes along");
    }
}
