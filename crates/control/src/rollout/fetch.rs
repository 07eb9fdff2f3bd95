//! Images before stops: a rollout that stops a replica before its successor starts has the new image fetched first, so that the
//! pull is no downtime, and an image that cannot be had fails the release while everything still runs.
//!
//! What is wanted follows from the rollout and the tasks, level by level: the image on every node
//! whose running replica this rollout will stop. Who has it is the leader's own knowledge
//! (`fetches.rs`): a new leader asks again, and the nodes answer at once. A refusal that will not
//! change fails the release at once, anything else when a replica's whole time is over: no replica
//! is stopped for an image that may never come. The successor then starts on the node that fetched,
//! if there is room and its service is no better spread elsewhere.
//!
//! With the image a node looks for the paths that the successor will mount and for its devices, so
//! that a mistyped one fails the release in the same way.
//!
//! A replica that a rollout has passed over, as on a workstation that was off, is held in the same
//! way. There is no release to fail any more, so it runs on and its node is asked again and again.
//!
//! Not here: start-first, whose successors fetch while the old ones serve, unless one needs the
//! room of the old one; replicas that neither run nor start, or leave their node: to wait would
//! not help them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    id::NodeId,
    message,
    node::NodeState,
    service::{
        Mode, Rollout, RolloutState, Service, TemplateVersion,
        task::{Task, TaskState},
    },
    status::{Message, Reason, ReasonCode},
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{
    cursor::{self, Next},
    standing::Standing,
    state::{Blocker, SlotState},
};
use crate::{
    fetches::Fetch,
    pass::{Key, Pass},
    reconcile::slot::is_healthy,
    slots::is_under_way,
    words,
};

/// How often a node is asked for an image that it was refused after its rollout had ended.
const AGAIN: Duration = Duration::from_secs(60);

/// How long a rollout waits for nodes to fetch. Who has a slow line raises that.
fn patience(service: &Service) -> Duration {
    service.spec.update.progress_deadline
}

/// What fetching may take of a rollout's time, beside its batches.
pub(super) fn time(pass: &Pass<'_>, service: &Service) -> Duration {
    let fetches = pass.fetches.on && !pass.store.starts_first(service);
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
        if (service.is_rolled_out() || standing.seen.needs_its_room)
            && wanted(standing).is_some_and(|fetch| !pass.fetches.has(service, fetch.node))
        {
            standing.block(Blocker::Node);
        }
        if !service.is_rolled_out()
            && let Some((node, why)) = wanted_refusal(pass, service, standing)
        {
            let name = words::node_name(pass.store, node);
            let image = &service.spec.template.container.image;
            let why = match why.reason() {
                Some(Reason::BindSourceMissing { path, .. }) if path.starts_with("/dev/") => {
                    message!(DeviceMissingOnNode { node: name, why })
                }
                Some(Reason::BindSourceMissing { .. }) => message!(PathMissingOnNode { node: name, why }),
                _ => message!(FetchFailed { node: name, image }).because(why),
            };
            standing.fail_ahead(service, why);
        }
    }
    let now = pass.now;
    pass.fetches.want(service.id, &fetches, now);
}

fn wanted_refusal(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> Option<(NodeId, Message)> {
    let fetch = wanted(pass, service, standing)?;
    Some((fetch.node, pass.fetches.refusal(&fetch, patience(service), pass.now)?))
}

/// The image that has to be on the node of a slot's running replica before that is stopped.
fn wanted(pass: &Pass<'_>, service: &Service, standing: &Standing<'_>) -> Option<Fetch> {
    let rollout = service.rollout.as_ref().filter(|rollout| rollout.state != RolloutState::Paused)?;
    // Slots that wait for the hook or the canaries too: their turn comes, and what is refused there is known before.
    let is_left_alone = standing.is_excluded() && !standing.seen.needs_its_room;
    let node = standing.goes.and_then(|old| pass.store.node(old.node?));
    // The other nodes of a global service do not wait for one that cannot fetch anything.
    let lacks_engine = service.spec.mode == Mode::Global && node.is_some_and(|it| !it.facts.engine_ok);
    let left = is_left_alone || lacks_engine || standing.seen.leaves || standing.frozen.is_some();
    // A workstation that has just come back is still starting its containers.
    let runs = |task: &&Task| match service.is_rolled_out() {
        true => !pass.store.is_current(task) && !task.moves,
        false => match task.observed.state {
            TaskState::Starting | TaskState::Restarting => !pass.store.is_current(task),
            state => state == TaskState::Running,
        },
    };
    let old = standing.goes.or(standing.stays).filter(runs).filter(|_| !left)?;
    let node = pass.store.node(old.node?).filter(|node| node.state == NodeState::Ready)?.id;
    let image = |template: TemplateVersion| {
        let name = service.template_of(template).map(|template| &template.container.image);
        (name, service.pins.get(&template))
    };
    let fetch = Fetch { service: service.id, template: rollout.target, begun: rollout.begun(), node };
    let is_mounted = |path: &str| {
        service
            .template_of(old.template)
            .is_some_and(|old| old.container.node_paths().any(|known| known == path))
    };
    let is_new = || {
        image(old.template) != image(rollout.target) || !fetch.binds(pass.store).into_iter().all(is_mounted)
    };
    ((!pass.store.starts_first(service) || standing.seen.needs_its_room) && is_new()).then_some(fetch)
}

/// Whether a slot's node is asked for the image once more before its replica is stopped.
pub(super) fn is_verified_first(pass: &mut Pass<'_>, service: &Service, standing: &Standing<'_>) -> bool {
    let node = standing.goes.and_then(|old| old.node).filter(|_| !standing.seen.leaves);
    let now = pass.now;
    let asks = node.is_some_and(|node| pass.fetches.verify(service, node, now));
    if asks {
        // The node may never answer.
        pass.wake(now + patience(service), Key::Service(service.id));
    }
    asks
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
    let delayed = delayed.map(|(_, why)| why);
    let until = open.values().min().copied().filter(|_| !planted::is(Bug::StopsBeforeFetch));
    // The message of a rollback says first why it goes back.
    let (reason, _) = parts(rollout);
    let message = reason.and(until.map(|_| sentence(pass.store, service, open.keys(), delayed)));
    if rollout.message != message {
        return Next::Change(Rollout { message, ..rollout.clone() });
    }
    let Some(until) = until else { return Next::Go };
    pass.wake(until, Key::Service(service.id));
    Next::Wait(Some(until))
}

/// After a rollout's end: asks nodes again that were refused its image. Returns the rollout with
/// another message if that no longer says which replicas are behind, and why.
pub(super) fn catch_up(
    pass: &mut Pass<'_>,
    service: &Service,
    standings: &[Standing<'_>],
) -> Option<Rollout> {
    let rollout = service.rollout.as_ref().filter(|_| service.is_rolled_out())?;
    if let Some(at) = pass.fetches.ask_again(service.id, AGAIN, pass.now) {
        pass.wake(at, Key::Service(service.id));
    }
    let failing: BTreeMap<NodeId, &Message> = pass.fetches.failing(service.id).collect();
    let last = |why: &&Message| sentence(pass.store, service, failing.keys(), Some(why));
    let is_behind = |standing: &Standing<'_>| {
        let is_old = standing.goes.is_some_and(|task| !pass.store.is_current(task));
        // With start-first, the first thing that is done in a slot leaves the old replica there.
        // No slot counts as healthy once the plan has anything for it, even a new reason to wait.
        let serves = standing.seen.healthy || standing.goes.is_some_and(|old| is_healthy(pass.store, old));
        let stays = pass.store.starts_first(service) && serves && !standing.state.is_good();
        let is_left = (is_old || standing.state == SlotState::EndedOutdated)
            && (stays || !pass.has_acted(service.id, standing.slot));
        is_left || standing.frozen.is_some()
    };
    let (reason, _) = parts(rollout);
    let reason = if standings.iter().any(is_behind) { reason } else { cursor::without_skipped(&reason) };
    let message = reason.and(failing.values().next().map(last));
    (rollout.message != message).then(|| Rollout { message, ..rollout.clone() })
}

/// A rollout's message without what it waits for, and that, if it is for nodes that fetch.
pub(crate) fn parts(rollout: &Rollout) -> (Message, Option<Message>) {
    let mut parts = rollout.message.parts();
    let fetches = parts.pop_if(|last| last.is(ReasonCode::FetchingImage));
    (Message::join(parts), fetches)
}

/// Which nodes are named; of more only the number is told.
const NAMED: usize = 5;

fn sentence<'a>(
    store: &Store,
    service: &Service,
    nodes: impl ExactSizeIterator<Item = &'a NodeId>,
    last_try: Option<&Message>,
) -> Message {
    let more = nodes.len().saturating_sub(NAMED);
    let names: Vec<String> = nodes.take(NAMED).map(|node| words::node_name(store, *node)).collect();
    let image = &service.spec.template.container.image;
    message!(FetchingImage { image, nodes: names.join(", "), more, cause: last_try })
}
