//! The scheduler's view of the nodes, from the store: built anew, or kept task by task.

use model::{
    id::TaskId,
    service::{Slot, task::Task},
};
use store::Store;

use super::{hook_template, nodes::Nodes, of_hook};

/// Brings what a task holds in line with the store; returns the node where that made room.
pub(crate) fn follow(nodes: &mut Nodes, store: &Store, id: TaskId, task: Option<&Task>) -> Option<u32> {
    let wanted = task.filter(|task| task.may_have_container()).and_then(|task| nodes.number(task.node?));
    let held = nodes.holder(id);
    if held == wanted {
        return None;
    }
    nodes.release(id);
    if let (Some(number), Some(task)) = (wanted, task)
        && let Some(service) = store.service(task.service)
        && let Some(template) = service.template_of(task.template)
    {
        let shape = match task.slot {
            Slot::HOOK => {
                let template = hook_template(service, task.template, template);
                nodes.shape_for(task.service, of_hook(task.template), &template)
            }
            _ => nodes.shape_for(task.service, task.template, template),
        };
        nodes.hold(id, number, shape, Some(&task.devices));
    }
    held
}

/// The view for asking whether something would have room: what stands by ends for it.
pub(crate) fn without_standby(store: &Store) -> Nodes {
    let mut nodes = built(store);
    for task in store.tasks().filter(|task| task.stands_by()) {
        nodes.release(task.id);
    }
    nodes
}

/// The view of the nodes as the store gives it.
pub(crate) fn built(store: &Store) -> Nodes {
    let mut nodes = Nodes::new(store);
    let mut order: Vec<_> = store.nodes().collect();
    order.sort_by_key(|node| (node.joined, node.id));
    order.into_iter().for_each(|node| {
        nodes.upsert(node);
    });
    for task in store.tasks() {
        follow(&mut nodes, store, task.id, Some(task));
    }
    nodes
}
