//! How a service is reached, and what stands in the way, in sentences.

use std::{cell::OnceCell, cmp::min_by_key, collections::BTreeMap};

use model::{
    message,
    node::{Node, NodeState, problem_certificate, unfit_certificate},
    request::Waiting,
    service::{Service, ServiceSpec},
    stack::NAMESPACE,
    status::{Message, Reason, ReasonCode},
    traffic::route::{IngressPort, PortTls},
};
use store::Store;

use crate::{
    routes,
    words::{slot_name, subject},
};

fn continues(port: &IngressPort, next: &IngressPort) -> bool {
    port.protocol == next.protocol && port.published.checked_add(1) == Some(next.published)
}

/// `80`, `514/udp` or `5000-5099`.
fn numbers(range: &[IngressPort]) -> String {
    let (first, last) = (&range[0], &range[range.len() - 1]);
    let end = if range.len() > 1 { format!("-{}", last.published) } else { String::new() };
    format!("{}{end}{}", first.published, if first.protocol.is_tcp() { "" } else { "/udp" })
}

/// How a service is reached, and what stands in the way.
pub(crate) fn traffic(store: &Store, service: &Service) -> Vec<Message> {
    let Some(route) = routes::service_route(store, service) else { return Vec::new() };
    let mut lines = Vec::new();
    let tasks = || store.replicas_of_service(service.id).filter(|task| task.is_active());
    let ports: Vec<String> = route.ports.chunk_by(continues).map(numbers).collect();
    let names: Vec<&str> =
        routes::networks_of(store, service).map(|network| network.spec.name.as_str()).collect();
    let places = match (ports.is_empty(), names.is_empty()) {
        (false, true) => message!(ReachedByPort { ports: ports.join(", ") }),
        (true, true) => message!(ReachedInFormerNetwork),
        (true, false) => message!(ReachedByName { networks: names.join(", ") }),
        (false, false) => {
            message!(ReachedByPortAndName { ports: ports.join(", "), networks: names.join(", ") })
        }
    };
    let ready = route.endpoints.iter().filter(|endpoint| !endpoint.is_unheard).count();
    lines.push(message!(TrafficSummary { ready, tasks: tasks().count(), places }));
    lines.extend(service.maintenance.then(|| message!(InMaintenance { service: service.spec.name })));
    let nodes = tasks().filter_map(|task| store.node(task.node?));
    let mut workstations = nodes.filter(|node| node.spec.class == model::node::NodeClass::Workstation);
    if let Some(node) = workstations.next().filter(|_| !ports.is_empty()) {
        lines.push(message!(PortsNotOnWorkstation { node: node.facts.hostname }));
    }
    if ready == 0 {
        lines.push(message!(NoEndpoints));
    }
    for task in tasks() {
        if let Some(why) = routes::out_of_rotation(store, task) {
            lines.push(message!(OutOfRotation { slot: slot_name(store, task.slot), why }));
        }
    }
    for &network in &names {
        for name in service.spec.names_in(network) {
            let others = store.found_as(network, name).filter(|other| {
                other.name != service.spec.name
                    && other.template.container.networks.iter().any(|own| own == network)
            });
            let stack = service.spec.labels.get(NAMESPACE);
            lines.extend(others.map(|other| {
                // As the nodes choose: a service's own name, else the older one's alias.
                let rank = |spec: &ServiceSpec| {
                    let known = store.service_by_name(&spec.name).map(|it| (it.created, it.id));
                    (!spec.name.eq_ignore_ascii_case(name), known)
                };
                let found = &min_by_key(&*service.spec, other, |spec| rank(spec)).name;
                let is_of_stack = other.labels.get(NAMESPACE) == stack;
                let other = &other.name;
                match is_of_stack {
                    true => message!(NameShared { other, name, network, found }),
                    false => message!(NameSharedAcrossStacks { other, name, network, found }),
                }
            }));
        }
    }
    let is_inside = !names.is_empty() && routes::networks_of(store, service).all(|it| it.spec.internal);
    if is_inside && !service.spec.template.container.ports.is_empty() {
        lines.push(message!(NetworksInternal));
    }
    lines.extend(
        problems_on_nodes(store, service).into_iter().map(|problem| message!(Traffic).because(problem)),
    );
    lines
}

/// The problems of nodes that concern a service's traffic, one message for each node.
pub fn problems_on_nodes(store: &Store, service: &Service) -> Vec<Message> {
    let ports = OnceCell::new();
    let ports = || {
        ports.get_or_init(|| {
            routes::service_route(store, service).map(|route| route.ports).unwrap_or_default()
        })
    };
    let of_node = |node: &Node| {
        let problems = node.facts.problems.iter().filter(|problem| !problem.is(ReasonCode::DiskFull));
        let own = Message::join(problems.filter(|problem| !is_of_others(problem, ports())));
        own.some().map(|own| message!(ProblemOnNode { node: node.facts.hostname }).because(own))
    };
    store.nodes().filter(|node| node.state == NodeState::Ready).filter_map(of_node).collect()
}

/// Whether a node's problem is that of another port, or of a certificate that none presents.
fn is_of_others(problem: &Message, ports: &[IngressPort]) -> bool {
    if let Some(Reason::PortNotOpened { port: closed, .. }) = problem.reason() {
        return ports.iter().all(|port| u64::from(port.published) != *closed);
    }
    let named = problem_certificate(problem);
    // Certificates that are files of the nodes are not always named.
    let may_be = |tls: &PortTls| tls.secret().is_none_or(|secret| Some(secret) == named);
    named.is_some() && !ports.iter().filter_map(IngressPort::tls).any(may_be)
}

/// What nodes say of the certificates that a service presents, each thing once.
pub(crate) fn unfit_certificates(store: &Store, service: &Service) -> Vec<Waiting> {
    let ports = || service.spec.ports.iter().filter_map(|port| port.tls().zip(port.http.as_ref()));
    let is_its = |problem: &&Message| {
        let host = match problem.reason() {
            Some(Reason::CertificateWrongHost { host, .. }) => Some(host),
            _ => None,
        };
        ports().any(|(tls, http)| {
            unfit_certificate(problem) == Some(tls.secret().unwrap_or(&tls.certificate))
                && host.is_none_or(|host| http.hosts.iter().any(|own| own == host))
        })
    };
    let mut all = BTreeMap::new();
    for node in
        ports().next().into_iter().flat_map(|_| store.nodes()).filter(|node| node.state == NodeState::Ready)
    {
        for problem in node.facts.problems.iter().filter(is_its) {
            all.entry(problem).or_insert(node);
        }
    }
    let waiting = |(problem, node): (&Message, &Node)| {
        // A file may be another one on each node.
        let is_file = unfit_certificate(problem).is_some_and(|name| name.starts_with('/'));
        let why = match is_file {
            true => message!(OnNode { cause: problem, node: node.facts.hostname }),
            false => problem.clone(),
        };
        let since = node.unfit_since.unwrap_or(node.since);
        Waiting::new(subject(service), why, since)
    };
    all.into_iter().map(waiting).collect()
}

/// That nobody answers on a service's published ports.
pub(crate) fn without_ingress(store: &Store, service: &Service) -> Option<Waiting> {
    let servers = || store.nodes().filter(|node| routes::is_ingress(node));
    if service.spec.ports.is_empty() || servers().any(|node| node.state == NodeState::Ready) {
        return None;
    }
    let why = message!(NoIngressNode);
    let since = servers().map(|node| node.since).max().unwrap_or(service.updated);
    Some(Waiting::new(subject(service), why, since))
}
