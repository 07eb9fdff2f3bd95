//! I29: no container starts with an empty named volume in place of one that had data, unless an
//! operator has confirmed that since the data was lost.

use std::collections::BTreeMap;

use model::{id::ServiceId, service::Slot, volume::copy::CopyState};
use store::Store;

use crate::{
    engine::Happening,
    prunes::{GLOBAL, PRUNED, SINGLE},
    world::World,
};

/// The copies that have had data which nobody gave up, by volume and node, with the slot that wrote it.
pub(super) type Written = BTreeMap<(&'static str, usize), (ServiceId, Slot)>;

impl World {
    /// Each container that the managers have heard of writes. Of an earlier write no record may
    /// survive, if the node loses its ledger together with the volume.
    pub(crate) fn write_to_pruned_volumes(&mut self) {
        for (node, volume) in (0..self.nodes.len()).flat_map(|node| PRUNED.map(|volume| (node, volume))) {
            let Some(store) = self.checks.frontier().filter(|_| !self.was_removed(node)) else { continue };
            let mut tasks =
                self.nodes[node].engine.users(volume).filter_map(|it| store.task(it.labels?.task));
            let writer = tasks.find(|task| task.is_active() && !task.observed.container.is_empty());
            drop(tasks);
            if let Some(slot) = writer.map(|task| (task.service, task.slot)) {
                self.nodes[node].engine.volume(volume).get_or_insert_default();
                self.checks.written.insert((volume, node), slot);
            }
        }
    }

    /// A confirmation gives up the data that is gone by then; of a global service only that of its node.
    pub(super) fn follow_confirmations(&mut self, before: &Store, store: &Store) {
        for volume in PRUNED {
            // To confirm a node once more only abandons the copies that were lost since.
            let abandons = store.copy_states(volume).any(|(node, state)| {
                state == CopyState::Abandoned && before.copy_state(volume, node) != Some(state)
            });
            let is_new =
                |node: &_| abandons || before.copy_state(volume, *node) != Some(CopyState::Confirmed);
            for confirmed in store.confirmed_nodes(volume).filter(is_new) {
                self.checks.count("fresh starts confirmed");
                let nodes = &self.nodes;
                self.checks.written.retain(|(name, node), _| {
                    let host = &nodes[*node];
                    let is_gone = store.node(host.node).is_none() || host.engine.files(name).is_none();
                    *name != volume
                        || match volume {
                            SINGLE => false,
                            GLOBAL => host.node != confirmed,
                            _ => !is_gone,
                        }
                });
            }
        }
    }

    pub(super) fn check_empty_volumes(&mut self, node: usize, happening: &Happening) {
        let engine = &self.nodes[node].engine;
        let Some((container, labels)) = engine.containers.get(&happening.container).zip(happening.labels)
        else {
            return;
        };
        let slot = self.checks.slots.get(&labels.task);
        let replaced = self.checks.written.iter().find(|((volume, on), writer)| {
            (container.spec.has_volume(volume) && engine.files(volume).is_none())
                && (*on == node || *volume == SINGLE || Some(*writer) == slot)
        });
        if let Some((&(volume, on), _)) = replaced.filter(|_| !self.was_removed(node)) {
            let task = labels.task;
            let what = format!(
                "task {task} started on n{node} with an empty volume {volume}, which had data on n{on}"
            );
            self.violate("I29", what, vec![task.to_string(), volume.into(), format!("n{on} is pruned")]);
        }
    }
}
