//! How sentences name nodes, slots, counts and causes.

use model::{
    id::NodeId,
    node::Node,
    service::Slot,
    task::{Task, TaskState},
};
use store::Store;

/// A node's name; its id when it is gone, or when a newer node has that name.
pub(crate) fn node_name(store: &Store, id: NodeId) -> String {
    let is_meant = |node: &&Node| store.node_by_name(&node.facts.hostname).is_some_and(|it| it.id == id);
    store.node(id).filter(is_meant).map_or_else(|| id.to_string(), |node| node.facts.hostname.clone())
}

/// A slot as people know it: its number, or its node's name.
pub(crate) fn slot_name(store: &Store, slot: Slot) -> String {
    match slot {
        Slot::Replica(_) => slot.to_string(),
        Slot::Node(id) => node_name(store, id),
    }
}

pub(crate) fn times(count: u32) -> String {
    match count {
        1 => "once".into(),
        2 => "twice".into(),
        more => format!("{more} times"),
    }
}

/// Why a task is in its state, to be put after the state; empty when nobody knows.
pub fn with_cause(task: &Task) -> String {
    let exit = task.observed.exit.as_ref();
    let cause = match (&task.pending, task.observed.message.as_str(), exit) {
        (Some(pending), "", _) => pending.message.clone(),
        (None, "", Some(exit)) if task.observed.state != TaskState::Running => {
            format!("exit code {}{}", exit.code, if exit.oom { ", out of memory" } else { "" })
        }
        (_, message, _) => message.to_owned(),
    };
    if cause.is_empty() { cause } else { format!(": {cause}") }
}
