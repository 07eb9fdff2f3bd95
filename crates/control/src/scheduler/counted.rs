//! Who has the devices and counted resources that a task waits for, in words.

use model::{
    message,
    node::{
        Availability, Node, NodeState,
        counted::{GPU, is_device, is_one_of},
    },
    service::{
        TaskTemplate,
        task::{PendingReason, Task},
    },
    status::{Message, Reason},
};
use store::Store;

/// Nodes, and tasks of each, that are named; of more it is said that there are more.
const MAX_NAMED: usize = 4;

/// Of more waiting tasks nobody reads so much, and each takes a look at the nodes.
const MAX_WAITING: usize = 256;

/// What is missing of the first name that a template asks for and no node had enough of; `None`: it waits for something else.
pub(crate) fn taken(store: &Store, template: &TaskTemplate, reason: &PendingReason) -> Option<Message> {
    let short = |name: &&String| {
        let mut filters = reason.filters.iter().filter_map(|count| count.filter.reason());
        filters.any(|filter| matches!(filter, Reason::InsufficientResource { resource } if resource == *name))
    };
    let name = template.container.counted.keys().find(short)?;
    if store.pending_tasks().nth(MAX_WAITING).is_some() {
        return None;
    }
    let admits = |node: &&Node| {
        let constraints = &template.placement.constraints;
        node.state == NodeState::Ready
            && node.spec.availability == Availability::Active
            && constraints.iter().all(|constraint| constraint.admits(node))
    };
    let called = if name == GPU { "GPUs" } else { name };
    let having = store.nodes().filter(admits).filter(|node| all_of(node, name) > 0);
    let nodes: Vec<Message> =
        having.take(MAX_NAMED + 1).map(|node| on_node(store, node, name, called)).collect();
    match nodes.len() {
        0 => Some(message!(NoNodeHasResource { resource: called })),
        1..=MAX_NAMED => Some(Message::join(nodes)),
        _ => Some(Message::join(&nodes[..MAX_NAMED]).and(message!(AndSoOn))),
    }
}

fn on_node(store: &Store, node: &Node, name: &str, called: &str) -> Message {
    let all = all_of(node, name);
    let host = &node.facts.hostname;
    let holders = store.tasks_on_node(node.id).filter(|task| task.may_have_container());
    let holders = holders.map(|task| (held_by(store, task, name), task)).filter(|(held, _)| *held > 0);
    let holders: Vec<_> = holders.collect();
    let taken: u64 = holders.iter().map(|(held, _)| *held).sum();
    if taken == 0 {
        return message!(NodeHasResource { node: host, all, resource: called });
    }
    let slot = |task: &Task| {
        let service = store.service(task.service).map_or("?", |service| &service.spec.name);
        format!("{service}.{}", task.slot)
    };
    let unlisted = holders.iter().find_map(|(_, task)| {
        let is_it = |device: &&String| is_one_of(device, name) && !node.facts.devices.contains(*device);
        Some((slot(task), task.devices.iter().find(is_it)?))
    });
    if let Some((holder, device)) = unlisted {
        return message!(DeviceUnlisted { node: host, holder, device });
    }
    let mut names: Vec<String> = holders.iter().map(|(_, task)| slot(task)).collect();
    // The same tasks are told in the same words.
    names.sort_unstable();
    names.truncate(MAX_NAMED);
    if holders.len() > MAX_NAMED {
        names.push("others".to_owned());
    }
    message!(ResourceTaken { taken, all, resource: called, node: host, holders: names.join(", ") })
}

fn all_of(node: &Node, name: &str) -> u64 {
    match is_device(name) {
        true => node.facts.devices.iter().filter(|device| is_one_of(device, name)).count() as u64,
        false => node.spec.resources.get(name).copied().unwrap_or_default().into(),
    }
}

fn held_by(store: &Store, task: &Task, name: &str) -> u64 {
    if is_device(name) {
        return task.devices.iter().filter(|device| is_one_of(device, name)).count() as u64;
    }
    let template = store.service(task.service).and_then(|service| service.template_of(task.template));
    let asked = template.and_then(|template| template.container.counted.get(name));
    asked.copied().unwrap_or_default().into()
}
