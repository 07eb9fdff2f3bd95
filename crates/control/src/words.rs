//! How sentences name nodes, slots, counts and causes.

use model::{
    id::NodeId,
    message,
    node::Node,
    service::{
        Service, Slot,
        task::{Task, TaskState},
    },
    status::{Message, ObjectRef, SubjectKind},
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

/// Why a task is in its state; empty when nobody knows.
pub fn cause(task: &Task) -> Message {
    match (task.observed.message.some(), &task.pending, &task.observed.exit) {
        (Some(message), ..) => message.clone(),
        (None, Some(pending), _) => pending.message.clone(),
        (None, None, Some(exit)) if task.observed.state != TaskState::Running => match exit.oom {
            true => message!(ExitCodeOutOfMemory { code: exit.code }),
            false => message!(ExitCode { code: exit.code }),
        },
        (None, None, _) => Message::NONE,
    }
}

/// A service or job as the subject of a status.
pub fn subject(service: &Service) -> ObjectRef {
    let kind = if service.job.is_some() { SubjectKind::Job } else { SubjectKind::Service };
    kind.named(&service.spec.name)
}
