//! Finds the node that has a volume's data, from the replicated state alone.

use std::collections::BTreeSet;

use model::{
    id::NodeId,
    message,
    request::ApiError,
    service::{
        Service,
        task::{DesiredState, Task, TaskState},
    },
    volume::{VolumeMove, VolumeSpec},
};
use store::Store;

use crate::lookup::{conflict, not_found};

pub(crate) fn writes(service: &Service, volume: &str) -> bool {
    service.spec.template.container.writes_volume(volume)
}

/// The name of a service whose replicas write to a copy each.
pub(crate) fn with_copy_each<'s>(store: &'s Store, volume: &str) -> Option<&'s str> {
    writers_of(store, volume).find(|it| it.spec.has_a_node_each()).map(|it| &*it.spec.name)
}

/// The services that write to a volume, without jobs.
pub(crate) fn writers_of<'s>(store: &'s Store, volume: &str) -> impl Iterator<Item = &'s Service> {
    store.services_with(volume).filter(move |it| it.job.is_none() && writes(it, volume))
}

/// Replicas that run with a volume.
pub(crate) fn users_of<'s>(store: &'s Store, volume: &str) -> impl Iterator<Item = (&'s Service, &'s Task)> {
    let runs =
        |task: &&Task| task.observed.state == TaskState::Running && task.desired == DesiredState::Running;
    let all = store.services().flat_map(move |service| {
        store.tasks_of_service(service.id).filter(runs).map(move |task| (service, task))
    });
    all.filter(move |(service, task)| {
        let template = service.template_of(task.template);
        template.is_some_and(|template| template.container.volumes().any(|name| name == volume))
    })
}

/// The nodes that may have a volume's data: its declared home, else the nodes on which it is used,
/// else those that have it.
pub(crate) fn nodes_with_data(store: &Store, volume: &str) -> BTreeSet<NodeId> {
    let home = store.cluster().and_then(|cluster| cluster.settings.volume_homes.get(volume));
    // A removal records no home where a reader runs on another node.
    let home = home.copied().or_else(|| {
        let written = store.last_written_on(volume);
        written.first().copied().filter(|_| written.iter().all(|node| store.node(*node).is_none()))
    });
    let used: BTreeSet<NodeId> = users_of(store, volume).filter_map(|(_, task)| task.node).collect();
    let has = store.nodes().filter(|node| node.facts.volumes.contains(volume));
    let has: BTreeSet<NodeId> = has.map(|node| node.id).collect();
    match home {
        Some(home) => BTreeSet::from([home]),
        // A reader may have a copy of its own that nobody ever wrote to.
        None if !users_of(store, volume).any(|(service, _)| writes(service, volume)) => &has | &used,
        None => used,
    }
}

/// The only node that has a volume's data.
pub(crate) fn home_of(store: &Store, volume: &str) -> Result<NodeId, ApiError> {
    let nodes = nodes_with_data(store, volume);
    if nodes.len() <= 1 {
        return nodes.first().copied().ok_or_else(|| not_found("volume", volume));
    }
    let names: Vec<String> = nodes.into_iter().map(|node| store.node_name(node)).collect();
    let names = names.join(" and ");
    // A home would stop all of their replicas but one.
    let advice = match with_copy_each(store, volume) {
        Some(service) => format!(
            "each replica of service {service} has its own, which cannot be moved or backed up by a \
                             schedule; for other work name one with --node"
        ),
        None => {
            format!("name the one that is meant, or make it the home: orchctl volume set-home {volume} NODE")
        }
    };
    Err(conflict(message!(VolumeAmbiguous { names, volume, advice })))
}

/// A volume whose home a node is and may stay, once all managers can read notes about it.
pub(crate) fn kept_on<'s>(store: &'s Store, node: NodeId, volume: &str) -> Option<&'s VolumeSpec> {
    let spec = &store.volume(volume)?.spec;
    // A move may fail, and then the node that it is from stays the home.
    let replaces =
        |moving: &VolumeMove| moving.is_under_way() && (moving.failover.is_some() || moving.from != node);
    let is_replaced = spec.outdated || spec.moving.as_deref().is_some_and(replaces);
    let is_home = home_of(store, volume).is_ok_and(|home| home == node);
    (is_home && !is_replaced).then_some(spec)
}
