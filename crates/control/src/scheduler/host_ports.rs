//! A port of a node that a container has there (`mode=host`) is not open for a service that is published on all nodes under the same
//! number: whichever comes second would count as healthy and never be reached. Asked when something is declared, and only of what is
//! new in it.

use model::{
    message,
    node::Node,
    service::{Rollout, Service, ServiceSpec, container::PortSpec},
    stack::NAMESPACE,
    status::Message,
    traffic::route::changed_target,
    validate::Problem,
};
use store::Store;

use crate::{
    routes::is_ingress,
    volumes::writers::{is_over, share_a_node},
};

/// What in a declaration is published on a port that has another meaning on some node. `old`: the service that it changes.
pub fn host_port_clashes(store: &Store, old: Option<&Service>, new: &ServiceSpec) -> Vec<Problem> {
    let mut problems = clashes(store, old, new, |_| true);
    problems.extend(old.and_then(|old| changes_mode_while_held(store, old, new)));
    problems
}

/// The ports with `mode=host` that a changed node would be the first to answer on for another
/// service.
pub fn ports_meeting_on(store: &Store, changed: &Node) -> Vec<Problem> {
    let services = || store.services().filter(|service| !is_over(service));
    let all = || services().map(|service| &*service.spec).chain(services().filter_map(way_back));
    let comes = |spec: &ServiceSpec| {
        (is_ingress(changed) && !spec.template.container.ports.is_empty())
            && spec.template.placement.admits(changed)
            && !runs_where_ports_answer(store, spec)
    };
    let clash = |(kind, name, spec): Declared<'_>, port: &PortSpec| {
        // A service has its own ports or those of its way back, never both.
        let mut others = all().filter(|other| kind == "cron" || other.name != name || *other == spec);
        let other = others.find(|other| other.ports.iter().any(|it| port.binding() == it.binding()))?;
        let message = message!(HostPortMeetsIngress { kind, name, service: other.name });
        Some(Problem { path: format!("port {}", port.published), message })
    };
    let coming = with_crons(store, all()).filter(|(.., spec)| comes(spec));
    let ports = coming.flat_map(|it| it.2.template.container.ports.iter().map(move |port| (it, port)));
    let mut problems: Vec<Problem> = ports.filter_map(|(it, port)| clash(it, port)).collect();
    problems.sort_by(|one, other| one.path.cmp(&other.path));
    problems.dedup();
    problems
}

/// The same of a way back, with those of the other services that `counts`.
pub fn clashes(
    store: &Store,
    old: Option<&Service>,
    new: &ServiceSpec,
    counts: impl Fn(&Service) -> bool,
) -> Vec<Problem> {
    let others = || {
        let is_other =
            |other: &&Service| old.is_none_or(|old| old.id != other.id) && !is_over(other) && counts(other);
        store.services().filter(is_other).map(|other| &*other.spec)
    };
    let (had, had_on_nodes) =
        old.map_or((&[][..], &[][..]), |old| (&old.spec.ports[..], &old.spec.template.container.ports[..]));
    let mut problems = Vec::new();
    for (position, port) in new.template.container.ports.iter().enumerate() {
        let answers = |spec: &&ServiceSpec| spec.ports.iter().any(|other| port.binding() == other.binding());
        if !had_on_nodes.contains(port)
            && runs_where_ports_answer(store, new)
            && let Some(other) = others().chain([new]).find(answers)
        {
            let message = message!(PortUsedByIngress { port: port.published, service: other.name });
            problems
                .push(Problem { path: format!("template.container.ports[{position}].published"), message });
        }
    }
    for (position, port) in new.ports.iter().enumerate() {
        let has_it = |spec: &ServiceSpec| {
            let mut ports = spec.template.container.ports.iter();
            ports.any(|other| other.binding() == port.binding()) && runs_where_ports_answer(store, spec)
        };
        if !had.iter().any(|had| had.binding() == port.binding())
            && let Some((kind, name, _)) = with_crons(store, others()).find(|(.., spec)| has_it(spec))
        {
            let message = message!(PortUsedOnHost { port: port.published, kind, name });
            problems.push(Problem { path: format!("ports[{position}].published"), message });
        }
    }
    problems
}

/// Why a declaration cannot have a number that another service gives up in an unfinished release:
/// the way back cannot be refused, and would not serve without it. Not within a stack, whose
/// services go back together.
pub fn port_of_way_back(store: &Store, old: Option<&Service>, new: &ServiceSpec) -> Option<Message> {
    let stack = new.labels.get(NAMESPACE);
    let is_other = |other: &&Service| {
        (old.is_none_or(|old| old.id != other.id) && !other.removing)
            && (stack.is_none() || other.spec.labels.get(NAMESPACE) != stack)
    };
    store.services().filter(is_other).find_map(|other| {
        let previous = way_back(other)?;
        // A way back keeps the present ports if one of its own is taken, and those may do.
        let needs_own = changed_target(&previous.ports, &other.spec.ports).is_some();
        let meet = |one, other| conflicts(store, one, other, needs_own);
        let is_new = |port: &u16| {
            !meet(new, &other.spec).contains(port)
                && old.is_none_or(|old| !meet(&old.spec, previous).contains(port))
        };
        let port = meet(new, previous).into_iter().find(is_new)?;
        Some(message!(PortKeptForRollback { port, release: other.template.0, service: other.spec.name }))
    })
}

/// A declaration, after its kind and its name.
type Declared<'a> = (&'static str, &'a str, &'a ServiceSpec);

/// All crons and these services: a cron has its ports between its runs too.
fn with_crons<'a>(
    store: &'a Store,
    services: impl Iterator<Item = &'a ServiceSpec>,
) -> impl Iterator<Item = Declared<'a>> {
    let crons = store.crons().map(|cron| ("cron", cron.spec.name.as_str(), &*cron.spec.job));
    crons.chain(services.map(|spec| ("service", spec.name.as_str(), spec)))
}

/// What the managers may still take a service back to.
fn way_back(service: &Service) -> Option<&ServiceSpec> {
    service.previous.as_deref().filter(|_| service.rollout.as_ref().is_some_and(Rollout::is_unfinished))
}

/// The numbers that two declarations may want on one node. `of_all_nodes`: also those that neither
/// has with `mode=host`.
fn conflicts(store: &Store, one: &ServiceSpec, other: &ServiceSpec, of_all_nodes: bool) -> Vec<u16> {
    let mut numbers = Vec::new();
    for (one, other) in [(one, other), (other, one)] {
        for port in &one.template.container.ports {
            let is_it = |it: &PortSpec| it.binding() == port.binding();
            let is_answered = other.ports.iter().any(|it| port.binding() == it.binding());
            if (is_answered && runs_where_ports_answer(store, one))
                || (other.template.container.ports.iter().any(is_it) && share_a_node(store, one, other))
            {
                numbers.push(port.published);
            }
        }
    }
    let clashing =
        one.ports.iter().filter(|port| of_all_nodes && other.ports.iter().any(|it| it.clashes(port)));
    numbers.extend(clashing.map(|port| port.published));
    numbers
}

/// Why a way back to `earlier` would close a port until a freeze ends. It waits for nothing else.
pub fn port_closed_by_return(store: &Store, service: &Service, earlier: &ServiceSpec) -> Option<Message> {
    let mut earlier = earlier.clone();
    (earlier.update.pre_deploy, earlier.update.canary) = (None, None);
    changes_mode_while_held(store, service, &earlier).map(|problem| problem.message)
}

/// A port of all nodes opens and closes at once, and one with `mode=host` with the replicas. While
/// their release waits the number would be closed, or taken twice.
fn changes_mode_while_held(store: &Store, old: &Service, new: &ServiceSpec) -> Option<Problem> {
    let moved = |(from, to): (&ServiceSpec, &ServiceSpec)| {
        let is_taken = |binding| to.template.container.ports.iter().any(|other| other.binding() == binding);
        let is_kept = |binding| to.ports.iter().any(|other| other.binding() == binding);
        from.ports
            .iter()
            .find(|port| is_taken(port.binding()) && !is_kept(port.binding()))
            .map(|port| port.published)
    };
    let port = [(&*old.spec, new), (new, &*old.spec)].into_iter().find_map(moved)?;
    let mut nodes = store
        .replicas_of_service(old.id)
        .filter(|task| task.is_active())
        .filter_map(|task| task.node)
        .peekable();
    nodes.peek()?;
    let waits_for = match (&new.update.pre_deploy, &new.update.canary) {
        (Some(_), _) => "its pre-deploy hook",
        (None, Some(_)) => "its canaries",
        (None, None) => {
            nodes.find_map(|node| store.freeze_of(node, store.time())).map(|_| "the end of a freeze")?
        }
    };
    let message = message!(PortModeChangeHeld { port, waits_for });
    Some(Problem { path: "ports".to_owned(), message })
}

/// Whether one of the nodes that answer on published ports could run it.
fn runs_where_ports_answer(store: &Store, spec: &ServiceSpec) -> bool {
    let constraints = &spec.template.placement.constraints;
    store.nodes().filter(|node| is_ingress(node)).any(|node| constraints.iter().all(|one| one.admits(node)))
}
