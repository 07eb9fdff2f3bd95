//! Images before stops: a rollout that stops a replica before its successor starts has the new image fetched first, so that the
//! pull is no downtime, and an image that cannot be had fails the release while everything still runs.
//!
//! What is wanted follows from the rollout and the tasks, level by level: the image on every node
//! whose running replica this rollout will stop. Who has it is the leader's own knowledge
//! (`fetches.rs`): a new leader asks again, and the nodes answer at once. A refusal that will not
//! change fails the release at once, anything else when a replica's whole time is over: no replica
//! is stopped for an image that may never come. The successor then starts on the node that fetched,
//! if there is room.
//!
//! With the image a node looks for the paths that the successor will mount, so that a mistyped one
//! fails the release in the same way.
//!
//! Not here: start-first, whose successors fetch while the old ones serve; replicas that do not
//! run, or leave their node: to wait would not help them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    id::NodeId,
    node::NodeState,
    service::{FailureAction, Rollout, Service, TemplateVersion},
    session::BIND_MISSING,
    task::{Task, TaskState},
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{cursor::Next, standing::Standing};
use crate::{
    fetches::Fetch,
    pass::{Key, Pass},
    slots::is_under_way,
    words,
};

/// Begins the message of a rollout that waits for nodes to fetch.
const FETCHES: &str = "fetches ";

/// How long a rollout waits for nodes to fetch. Who has a slow line raises that.
fn patience(service: &Service) -> Duration {
    service.spec.update.progress_deadline
}

/// What fetching may take of a rollout's time, beside its batches.
pub(super) fn time(pass: &Pass<'_>, service: &Service) -> Duration {
    let fetches = pass.fetches.on && !service.spec.order().start_first;
    if fetches && service.spec.update.deadline.is_none() { patience(service) } else { Duration::ZERO }
}

/// Notes what this rollout needs where, and fails the slots whose node was refused it.
pub(super) fn judge(pass: &mut Pass<'_>, service: &Service, standings: &mut [Standing<'_>]) {
    if !pass.fetches.on {
        return;
    }
    let wanted = |standing: &Standing<'_>| wanted(pass, service, standing);
    let fetches: BTreeSet<Fetch> = standings.iter().filter_map(wanted).collect();
    for standing in &mut *standings {
        let refused = wanted_refusal(pass, service, standing);
        if let Some((node, why)) = refused {
            let name = words::node_name(pass.store, node);
            let image = &service.spec.template.container.image;
            standing.failure = Some(match why.starts_with(BIND_MISSING) {
                true => {
                    format!("node {name}: {why}; create it, or constrain the service to nodes that have it")
                }
                false => format!("node {name} cannot fetch {image}: {why}"),
            });
            if service.spec.update.failure_action == FailureAction::Continue {
                standing.give_up();
            }
        }
    }
    let now = pass.now;
    pass.fetches.want(service.id, &fetches, now);
}

fn wanted_refusal(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> Option<(NodeId, String)> {
    let fetch = wanted(pass, service, standing)?;
    Some((fetch.node, pass.fetches.refusal(&fetch, patience(service), pass.now)?))
}

/// The image that has to be on the node of a slot's running replica before that is stopped.
fn wanted(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> Option<Fetch> {
    let rollout = service.rollout.as_ref().filter(|_| is_under_way(service))?;
    // Slots that wait for the hook or the canaries too: their turn comes, and what is refused there is known before.
    let left = standing.excluded || standing.leaves || standing.frozen.is_some();
    let runs = |task: &&Task| task.observed.state == TaskState::Running;
    let old = standing.goes.or(standing.stays).filter(runs).filter(|_| !left)?;
    let node = pass.store.node(old.node?).filter(|node| node.state == NodeState::Ready)?.id;
    let image = |template: TemplateVersion| {
        let name = service.template_of(template).map(|template| &template.container.image);
        (name, service.pins.get(&template))
    };
    let fetch = Fetch { service: service.id, template: rollout.target, begun: rollout.begun(), node };
    let is_new = || image(old.template) != image(rollout.target) || !fetch.binds(pass.store).is_empty();
    (!service.spec.order().start_first && is_new()).then_some(fetch)
}

/// Replacements may begin, but for what is being fetched.
pub(super) fn next(pass: &mut Pass<'_>, service: &Service) -> Next {
    let Some(rollout) = service.rollout.as_ref().filter(|_| is_under_way(service)) else { return Next::Go };
    let patience = patience(service);
    let own = |(fetch, since): (&Fetch, &ClusterTime)| {
        let open = fetch.service == service.id && !pass.fetches.known.contains_key(fetch);
        (open && *since + patience > pass.now).then_some((fetch.node, *since + patience))
    };
    let open: BTreeMap<NodeId, ClusterTime> = pass.fetches.wanted.iter().filter_map(own).collect();
    let delayed = pass
        .fetches
        .delayed
        .iter()
        .find(|(fetch, _)| fetch.service == service.id && open.contains_key(&fetch.node));
    let delayed = delayed.map_or(String::new(), |(_, why)| format!("; last try: {why}"));
    let until = open.values().min().copied().filter(|_| !planted::is(Bug::StopsBeforeFetch));
    // The message of a rollback says first why it goes back.
    let (reason, _) = parts(rollout);
    let fetches = until.map(|_| sentence(pass.store, service, open.keys()) + &delayed);
    let message = match fetches {
        Some(fetches) if reason.is_empty() => fetches,
        Some(fetches) => format!("{reason}; {fetches}"),
        None => reason.to_owned(),
    };
    if rollout.message != message {
        return Next::Change(Rollout { message, ..rollout.clone() });
    }
    let Some(until) = until else { return Next::Go };
    pass.wake(until, Key::Service(service.id));
    Next::Wait(Some(until))
}

/// A rollout's message without what it waits for, and that, if it is for nodes that fetch.
pub(crate) fn parts(rollout: &Rollout) -> (&str, Option<&str>) {
    let message = rollout.message.as_str();
    if message.starts_with(FETCHES) {
        return ("", Some(message));
    }
    match message.find(&format!("; {FETCHES}")) {
        Some(at) => (&message[..at], Some(&message[at + 2..])),
        None => (message, None),
    }
}

/// Which nodes are named; of more only the number is told.
const NAMED: usize = 5;

fn sentence<'a>(
    store: &Store,
    service: &Service,
    nodes: impl ExactSizeIterator<Item = &'a NodeId>,
) -> String {
    let more = nodes.len().saturating_sub(NAMED);
    let names: Vec<String> = nodes.take(NAMED).map(|node| words::node_name(store, *node)).collect();
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    format!("{FETCHES}{} on {}{more}", service.spec.template.container.image, names.join(", "))
}
