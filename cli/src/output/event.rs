//! Events as lines.

use model::{
    event::{Event, EventKind},
    id::NodeId,
    printable::on_one_line,
    service::{RolloutState, Slot, item::ItemKind, task::Health},
};

use super::{age, table::Table};

/// One event in one line: revision, time, what, and the message.
pub fn line(event: &Event) -> String {
    let mut text =
        format!("{:<10} {} {}", event.revision.to_string(), age::date(event.at), what(&event.kind));
    if !event.message.is_empty() {
        text.push_str(": ");
        text.push_str(&on_one_line(event.message.as_str()));
    }
    text
}

/// One event as a row of a list. `node` says a node's name.
pub fn row(event: &Event, node: impl Fn(NodeId) -> String) -> Table {
    let none = String::new;
    let (kind, name, service, on, state) = match &event.kind {
        EventKind::Service { name, change, .. } => {
            ("service", name.clone(), name.clone(), none(), change.to_string())
        }
        EventKind::Rollout { name, state, .. } => {
            ("rollout", name.clone(), name.clone(), none(), rollout(*state).into())
        }
        EventKind::Task { name, slot, node: on, state, .. } => (
            "task",
            task_name(name, *slot),
            name.clone(),
            on.map(node).unwrap_or_default(),
            state.to_string(),
        ),
        EventKind::Node { name, state, .. } => {
            ("node", name.clone(), none(), name.clone(), state.to_string())
        }
        EventKind::Member { name, change, .. } => {
            ("manager", name.clone(), none(), none(), change.to_string())
        }
        EventKind::Network { name, change, .. } => {
            ("network", name.clone(), none(), none(), change.to_string())
        }
        EventKind::Stack { name, state, .. } => ("stack", name.clone(), none(), none(), state.to_string()),
        EventKind::Token { id, change } => ("token", id.to_string(), none(), none(), change.to_string()),
        EventKind::Item { kind: ItemKind::Secret, name, change } => {
            ("secret", name.clone(), none(), none(), change.to_string())
        }
        EventKind::Item { kind: ItemKind::Config, name, change } => {
            ("config", name.clone(), none(), none(), change.to_string())
        }
    };
    let mut table = Table::new(["REVISION", "TIME", "KIND", "NAME", "SERVICE", "NODE", "STATE", "MESSAGE"]);
    let (revision, time) = (event.revision.to_string(), age::date(event.at));
    table.row([revision, time, kind.into(), name, service, on, state, event.message.to_string()]);
    table
}

/// What happened to what.
pub fn what(kind: &EventKind) -> String {
    match kind {
        EventKind::Service { name, change, .. } => format!("service {name} {change}"),
        EventKind::Rollout { name, state, .. } => format!("service {name} rollout {}", rollout(*state)),
        EventKind::Task { id, name, slot, state, health, .. } => {
            format!("task {} ({id}) {state}{}", task_name(name, *slot), health_note(*health))
        }
        EventKind::Node { name, change, state, .. } => {
            format!("node {name} {change}, {state}")
        }
        EventKind::Member { id, name, change } => format!("manager {name} ({id}) {change}"),
        EventKind::Network { name, change, .. } => format!("network {name} {change}"),
        EventKind::Stack { name, revision, state } => format!("stack {name} revision {revision} {state}"),
        EventKind::Token { id, change } => format!("token {id} {change}"),
        EventKind::Item { kind, name, change } => format!("{kind} {name} {change}"),
    }
}

/// `ispyb.3`
pub fn task_name(service: &str, slot: Slot) -> String {
    format!("{service}.{slot}")
}

/// A rollout's state in a word or two.
pub fn rollout(state: RolloutState) -> &'static str {
    match state {
        RolloutState::Updating => "updating",
        RolloutState::Paused => "paused",
        RolloutState::RollingBack => "rolling back",
        RolloutState::Done => "done",
        RolloutState::RolledBack => "rolled back",
        RolloutState::AwaitingPromotion => "awaiting promotion",
    }
}

/// The health check's word, where there is a check.
pub fn health_note(health: Health) -> &'static str {
    match health {
        Health::None => "",
        Health::Starting => ", starting",
        Health::Healthy => ", healthy",
        Health::Unhealthy => ", unhealthy",
        Health::Unready => ", not ready",
    }
}
