//! How a service is reached, and what stands in the way, in sentences.

use std::{cmp::min_by_key, collections::BTreeMap};

use model::{
    node::{FULL_DISK, Node, NodeState, unfit_certificate},
    request::Waiting,
    route::{IngressPort, PortTls},
    service::{Service, ServiceSpec},
    stack::NAMESPACE,
};
use store::Store;

use crate::{routes, words::slot_name};

/// How a service is reached, and what stands in the way.
pub(crate) fn traffic(store: &Store, service: &Service) -> Vec<String> {
    let Some(route) = routes::service_route(store, service) else { return Vec::new() };
    let mut lines = Vec::new();
    let tasks = || store.replicas_of_service(service.id).filter(|task| task.is_active());
    let ports: Vec<String> = route.ports.iter().map(|port| port.published.to_string()).collect();
    let names: Vec<&str> =
        routes::networks_of(store, service).map(|network| network.spec.name.as_str()).collect();
    let places = match (ports.is_empty(), names.is_empty()) {
        (false, true) => format!("port {}", ports.join(", ")),
        (true, true) => "its name in a network that it is leaving".to_owned(),
        (true, false) => format!("its name in network {}", names.join(", ")),
        (false, false) => format!("port {} and its name in network {}", ports.join(", "), names.join(", ")),
    };
    lines.push(format!(
        "traffic: {} of {} tasks take it, by {places}",
        route.endpoints.len(),
        tasks().count()
    ));
    let nodes = tasks().filter_map(|task| store.node(task.node?));
    let mut workstations = nodes.filter(|node| node.spec.class == model::node::NodeClass::Workstation);
    if let Some(node) = workstations.next().filter(|_| !ports.is_empty()) {
        lines.push(format!(
            "traffic: ports are open on server nodes, not on workstation {}; one with mode=host is open where its \
             replica runs",
            node.facts.hostname
        ));
    }
    if route.endpoints.is_empty() {
        lines.push("traffic: nobody takes it, so that HTTP ports answer 503 and others close at once".into());
    }
    for task in tasks() {
        if let Some(why) = routes::out_of_rotation(store, task) {
            lines.push(format!("traffic: slot {} takes none: {why}", slot_name(store, task.slot)));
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
                let who = match other.labels.get(NAMESPACE) == stack {
                    true => "it means",
                    false => "a stack finds its own by it, and all others",
                };
                let other = &other.name;
                format!(
                    "traffic: service {other} is called \"{name}\" in network {network} too; {who} {found}"
                )
            }));
        }
    }
    let is_inside = !names.is_empty() && routes::networks_of(store, service).all(|it| it.spec.internal);
    if is_inside && !service.spec.template.container.ports.is_empty() {
        lines.push("traffic: its networks are internal, so that its own node opens no port for it".into());
    }
    let ready = |node: &&Node| node.state == NodeState::Ready;
    for node in store.nodes().filter(ready) {
        let problems = node.facts.problems.iter().map(String::as_str);
        let problems = problems.filter(|problem| !problem.starts_with(FULL_DISK));
        let own: Vec<&str> = problems.filter(|problem| !is_of_others(problem, &route.ports)).collect();
        if !own.is_empty() {
            lines.push(format!("traffic: on node {}: {}", node.facts.hostname, own.join("; ")));
        }
    }
    lines
}

/// Whether a node's problem is that of another port, or of a certificate that none presents.
fn is_of_others(problem: &str, ports: &[IngressPort]) -> bool {
    let closed = problem.strip_prefix("port ").and_then(|rest| rest.split_once(Waiting::IS_CLOSED));
    if let Some((number, _)) = closed {
        return ports.iter().all(|port| port.published.to_string() != number);
    }
    let named = problem.strip_prefix("the certificate ").and_then(|rest| rest.split(' ').next());
    // Certificates that are files of the nodes are not always named.
    let may_be = |tls: &PortTls| tls.secret().is_none_or(|secret| Some(secret) == named);
    named.is_some() && !ports.iter().filter_map(IngressPort::tls).any(may_be)
}

/// What nodes say of the certificates that a service presents, each thing once.
pub(crate) fn unfit_certificates(store: &Store, service: &Service) -> Vec<Waiting> {
    let ports = || service.spec.ports.iter().filter_map(|port| port.tls().zip(port.http.as_ref()));
    let is_its = |problem: &&String| {
        let host = problem.split_once(" is not for ").and_then(|(_, rest)| Some(rest.split_once(';')?.0));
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
    let waiting = |(problem, node): (&String, &Node)| {
        // A file may be another one on each node.
        let is_file = unfit_certificate(problem).is_some_and(|name| name.starts_with('/'));
        let place = if is_file { format!(" (on node {})", node.facts.hostname) } else { String::new() };
        let since = node.unfit_since.unwrap_or(node.since);
        Waiting::new(format!("service {}", service.spec.name), format!("{problem}{place}"), since)
    };
    all.into_iter().map(waiting).collect()
}

/// That nobody answers on a service's published ports.
pub(crate) fn without_ingress(store: &Store, service: &Service) -> Option<Waiting> {
    let servers = || store.nodes().filter(|node| routes::is_ingress(node));
    if service.spec.ports.is_empty() || servers().any(|node| node.state == NodeState::Ready) {
        return None;
    }
    let why = "no node of class server is up, so that nobody answers on its published ports".to_owned();
    let since = servers().map(|node| node.since).max().unwrap_or(service.updated);
    Some(Waiting::new(format!("service {}", service.spec.name), why, since))
}
