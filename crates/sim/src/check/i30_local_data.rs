//! I30: once the managers have heard of a single replica's directory or anonymous volume, every
//! later container of its service starts on that data.

use model::{
    id::{NodeId, ServiceId},
    service::Slot,
    time::ClusterTime,
};
use store::Store;

use crate::{
    engine::Happening,
    storage::{Place, SERVICE, TARGET},
    world::World,
};

/// Where the data is, as first reported.
#[derive(Debug, Clone)]
pub(crate) struct Data {
    service: ServiceId,
    node: NodeId,
    volume: Option<String>,
    /// Tasks that were created before may know nothing of the data.
    since: ClusterTime,
}

impl World {
    /// Notes the first report of the service's data.
    pub(crate) fn follow_local_data(&mut self, store: &Store) {
        let Some(service) = store.service_by_name(SERVICE) else { return };
        let place = Place::of(&service.spec.template.container);
        // A directory outlives its service; an anonymous volume belongs to one service.
        self.checks
            .local_data
            .take_if(|data| data.service != service.id && place == Some(Place::ImageVolume));
        for task in
            store.tasks_of_service(service.id).filter(|task| task.is_active() && task.slot != Slot::HOOK)
        {
            let is_first = self.checks.local_data.as_ref().is_none_or(|data| task.created < data.since);
            if let Some((node, storage)) = task.node.zip(task.observed.storage.as_ref())
                && is_first
                && place != Some(Place::Network)
            {
                let since = self.checks.local_data.as_ref().map_or(store.time(), |data| data.since);
                let volume = storage.volumes.get(TARGET).cloned();
                self.checks.local_data = Some(Data { service: service.id, node, volume, since });
            }
        }
    }

    /// A container was started.
    pub(crate) fn check_local_data(&mut self, node: usize, happening: &Happening) {
        let host = &self.nodes[node];
        let Some((data, container)) =
            self.checks.local_data.as_ref().zip(host.engine.containers.get(&happening.container))
        else {
            return;
        };
        let task = container.labels.and_then(|labels| self.checks.frontier()?.task(labels.task));
        let Some(task) =
            task.filter(|task| task.created > data.since && Place::of(&container.spec).is_some())
        else {
            return;
        };
        let volume = container.storage.volumes.get(TARGET);
        if (host.node, volume) != (data.node, data.volume.as_ref()) {
            let what =
                format!("{} was started on n{node} with {volume:?}; the data is {data:?}", container.id);
            return self.violate("I30", what, vec![task.id.to_string(), SERVICE.to_owned()]);
        }
        self.checks.count("starts on local data");
    }
}
