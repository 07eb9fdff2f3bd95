//! Checks a change of a node against freezes and the replicas that it would displace.

use model::{
    command::Command,
    message,
    node::{Availability, Node, NodeSpec, NodeState},
    request::{ApiError, ErrorCode, NodeChange},
    validate::Problem,
};
use store::Store;

use crate::{
    api::items::keeps_labels_of_templates,
    effects::{
        Effects,
        proposals::{Purpose, Subject},
    },
    pki::Pki,
    raft::Raft,
    volumes::failovers::is_not_taking_over,
};

fn changed_spec(node: &Node, change: &NodeChange) -> NodeSpec {
    let mut spec = node.spec.clone();
    if let Some(availability) = change.availability {
        // Nobody was promised room by a drain that was forced, or that of a node that was down.
        let is_checked = spec.availability != Availability::Drain && node.state == NodeState::Ready;
        spec.drains_if_room =
            availability == Availability::Drain && change.if_room && (is_checked || spec.drains_if_room);
        spec.availability = availability;
    }
    spec.class = change.class.unwrap_or(spec.class);
    for key in &change.remove_labels {
        spec.labels.remove(key);
    }
    spec.labels.extend(change.set_labels.iter().cloned());
    spec.resources.extend(change.resources.clone());
    spec.resources.retain(|_, count| *count > 0);
    spec
}

pub(super) fn update_node(
    raft: &Raft,
    effects: &Effects,
    pki: &Pki,
    reference: &str,
    change: &NodeChange,
) -> Result<Command, ApiError> {
    let store = raft.store();
    let node = store.resolve_node(reference)?;
    let spec = changed_spec(node, change);
    if !change.resources.is_empty() {
        let problems = model::validate::validate_node_spec(&spec);
        if !problems.is_empty() {
            return Err(problems.into());
        }
    }
    let drains = spec.availability == Availability::Drain && node.spec.availability != Availability::Drain;
    if drains && change.despite_freeze.is_none() {
        raft.not_frozen(std::iter::once(node.id), "--despite-freeze REASON drains it all the same")?;
    }
    if change.despite_freeze.is_none()
        && let Some(why) = control::disturbed(&raft.present(), node, &spec)
    {
        let hint = format!("{why}; --despite-freeze REASON changes it all the same");
        raft.not_frozen(std::iter::once(node.id), &format!("The change is refused: {hint}"))?;
    }
    let relabels = spec.labels != node.spec.labels && spec.availability != Availability::Drain;
    if spec.availability == Availability::Pause && node.spec.availability == Availability::Active {
        is_not_taking_over(store, node)?;
    }
    if (drains || relabels) && change.if_room {
        is_not_taking_over(store, node)?;
        has_room_elsewhere(store, effects, node, &spec)?;
    }
    if change.if_room && (spec.labels != node.spec.labels || spec.class != node.spec.class) {
        let changed = Node { spec: spec.clone(), ..node.clone() };
        if relabels {
            keeps_labels_of_templates(raft, pki, node, &changed)?;
        }
        brings_none_together(store, &changed)?;
    }
    Ok(Command::UpdateNode { id: node.id, expected: Some(node.generation), spec })
}

/// # Errors
/// Only their constraints kept two services from one volume or port, and this node meets both.
fn brings_none_together(store: &Store, changed: &Node) -> Result<(), ApiError> {
    let mut problems = control::writers_meeting_on(store, changed);
    problems.extend(control::ports_meeting_on(store, changed));
    if problems.is_empty() {
        return Ok(());
    }
    let message = message!(NodeChangeJoinsServices { node: changed.facts.hostname });
    Err(ApiError { problems, ..ApiError::new(ErrorCode::Conflict, message) })
}

/// # Errors
/// Some replicas of the node would have no other place; each with what is missing.
fn has_room_elsewhere(
    store: &Store,
    effects: &Effects,
    node: &Node,
    spec: &NodeSpec,
) -> Result<(), ApiError> {
    // Of two drains at once each would count on the other's node.
    let is_of_node = |purpose: &Purpose| matches!(purpose, Purpose::Declare { subjects, .. } if matches!(subjects[..], [Subject::Node(_)]));
    if effects.proposals().any(is_of_node) && store.tasks_on_node(node.id).next().is_some() {
        let message = message!(NodeChangeInProgress);
        return Err(ApiError::new(ErrorCode::Unavailable, message));
    }
    let stuck = control::stuck(store, node.id, spec);
    if stuck.is_empty() {
        return Ok(());
    }
    let replicas = if stuck.len() == 1 { "1 replica has" } else { &format!("{} replicas have", stuck.len()) };
    let (refused, force) = match spec.availability {
        Availability::Drain => ("is not drained", "--force stops what cannot move, until there is room"),
        Availability::Active | Availability::Pause => {
            ("keeps its labels", "orchctl node update --force changes them all the same")
        }
    };
    let message = message!(NoRoomElsewhere { node: node.facts.hostname, refused, replicas, force });
    let problem = |stuck: control::Stuck| Problem { path: stuck.replica, message: stuck.why };
    let problems = stuck.into_iter().map(problem).collect();
    Err(ApiError { problems, ..ApiError::new(ErrorCode::Conflict, message) })
}
