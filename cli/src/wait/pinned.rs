//! Tells the user when a deployment has pinned a replica to its node.

use model::{request::ServiceView, service::task::Task};

/// The notice about a replica that its data pins, if no earlier replica of the service was pinned.
pub fn notice(view: &ServiceView) -> Option<String> {
    let service = &view.service;
    let replica = view.tasks.iter().find(|task| task.is_active() && task.pinned_by(service).is_some())?;
    let is_earlier =
        |task: &Task| task.id != replica.id && task.slot == replica.slot && task.pinned_by(service).is_some();
    // A named volume keeps the replica on its node anyway.
    if view.tasks.iter().any(is_earlier) || service.spec.template.container.volumes().next().is_some() {
        return None;
    }
    let node = view.nodes.iter().find(|node| Some(node.id) == replica.node)?;
    Some(format!(
        "service {} stays on node {}, which has {}; --movable (in a Compose file: x-orch.movable) lets the \
         replica fail over without this data",
        service.spec.name,
        node.name,
        replica.pinned_by(service)?
    ))
}
