//! I27: a database has one writer at a time, and that one has every row that was acknowledged;
//! after a failover to a backup, every row of the backup that the state names. No move leaves a
//! service stopped. Services that share a volume have the copy with every acknowledged file.

use std::collections::{BTreeMap, BTreeSet};

use control::failover::moving;
use model::{
    id::TaskId,
    node::{Availability, Node},
    service::Mode,
    volume::MoveStep,
};
use store::Store;

use crate::{
    application::VOLUMES,
    databases::{BACKED_UP, DATABASES},
    engine::Power,
    world::World,
};

/// What clients were told.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    acknowledged: BTreeMap<&'static str, BTreeSet<u32>>,
    /// Tasks whose data is not the volume's: those that a failover to a backup has left behind, and
    /// those of one that came to nothing. What they write is announced as lost.
    given_up: BTreeSet<TaskId>,
}

impl World {
    /// The state has changed: a failover to a backup announces what is lost.
    pub(crate) fn follow_moves(&mut self, before: &Store, store: &Store) {
        for name in DATABASES.into_iter().chain(VOLUMES) {
            let (old, new) = (moving(before, name), moving(store, name));
            let Some(new) = new.filter(|new| old != Some(new)) else { continue };
            let now = self.now();
            self.trace.line(now, || format!("@{} volume {name}: {new:?}", store.applied()));
            if new.is_under_way() {
                continue;
            }
            let has_arrived = new.problem.is_empty();
            let backup = new.failover.as_ref().and_then(|failover| failover.backup.as_ref());
            self.checks.count(match (has_arrived, &new.failover) {
                (false, _) => "moves and failovers that came to nothing",
                (true, None) => "volumes moved",
                (true, _) if backup.is_some() => "failovers to a backup",
                (true, _) if new.secondary().is_some() => "failovers to a secondary",
                (true, _) => "secondaries begun anew",
            });
            let (Some(backup), Some(service)) = (backup, store.service_by_name(name)) else { continue };
            let (rows, left) = (&mut self.checks.rows, if has_arrived { new.from } else { new.to });
            let containers = self.nodes.iter().flat_map(|host| host.engine.containers.values());
            let known = containers.filter_map(|container| container.labels);
            let known = known.filter(|labels| (labels.service, labels.node) == (service.id, left));
            let tasks = store.tasks_of_service(service.id).filter(|task| task.node == Some(left));
            rows.given_up.extend(known.map(|labels| labels.task).chain(tasks.map(|task| task.id)));
            let used = self.data.snapshots.iter().find(|(_, snapshot, _)| snapshot.id == backup.snapshot);
            if let Some((.., files)) = used.filter(|_| has_arrived) {
                rows.acknowledged.entry(name).or_default().retain(|row| files.rows.contains(row));
            }
        }
    }

    /// A replica that reads a backup when the managers are lost never takes a request.
    pub(super) fn give_up_fills(&mut self) {
        let Some(store) = &self.checks.frontier else { return };
        let Some(fill) = moving(store, BACKED_UP).filter(|moving| moving.step == MoveStep::Fill) else {
            return;
        };
        let own = store.service_by_name(BACKED_UP).into_iter().flat_map(|it| store.tasks_of_service(it.id));
        self.checks.rows.given_up.extend(own.filter(|task| task.node == Some(fill.to)).map(|task| task.id));
    }

    /// The node on which a database takes requests now.
    pub(crate) fn writer_of(&mut self, name: &'static str) -> Option<usize> {
        let users = self.nodes.iter().enumerate().flat_map(|(node, host)| {
            host.engine.users(name).filter_map(move |container| Some((node, container.labels?.task)))
        });
        let users: Vec<(usize, TaskId)> = users.collect();
        let [(node, task)] = users[..] else {
            if !users.is_empty() {
                self.violate("I27", format!("volume {name} has two writers: {users:?}"), vec![name.into()]);
            }
            return None;
        };
        let filled = moving(self.checks.frontier()?, name).filter(|moving| moving.step == MoveStep::Fill);
        let is_filled = name == BACKED_UP && filled.is_some_and(|moving| moving.to == self.nodes[node].node);
        let stands_still = self.nodes[node].engine.power == Power::Hung;
        if is_filled || stands_still || self.checks.rows.given_up.contains(&task) {
            return None;
        }
        self.check_rows(name, node, "runs");
        Some(node)
    }

    /// A node's volume is taken for the database's data.
    pub(crate) fn check_rows(&mut self, name: &str, node: usize, what: &str) {
        let (files, acknowledged) =
            (self.nodes[node].engine.files(name), self.checks.rows.acknowledged.get(name));
        let is_missing = |row: &&u32| files.is_none_or(|files| !files.rows.contains(row));
        let missing = acknowledged.into_iter().flatten().filter(is_missing).count();
        if missing > 0 {
            let what = format!("{name} {what} on n{node} without {missing} rows that were acknowledged");
            self.violate("I27", what, vec![name.into()]);
        }
    }

    /// Whether the application's tasks may wait for what an operator did: a node is drained, or a
    /// move may have taken a volume away from the others.
    pub(crate) fn waits_for_an_operator(&self, store: &Store) -> bool {
        let relocates = self.application.as_ref().is_some_and(|application| application.relocates);
        let is_drained = |node: &Node| node.spec.availability != Availability::Active;
        relocates
            && (store.nodes().any(is_drained) || VOLUMES.iter().any(|name| moving(store, name).is_some()))
    }

    /// A client is told that its row is written.
    pub(crate) fn acknowledge(&mut self, name: &'static str, node: usize, row: u32) {
        self.trace.mark(self.now(), 70, node as u64);
        self.checks.count("rows acknowledged");
        self.note_newest(name, node);
        self.checks.rows.acknowledged.entry(name).or_default().insert(row);
    }
}

/// A move that has not ended, or a database that one has left without a replica.
pub(super) fn unfinished(store: &Store) -> Option<(String, Vec<String>)> {
    DATABASES.into_iter().find_map(|name| {
        let (mode, moving) = (store.service_by_name(name)?.spec.mode, moving(store, name));
        let is_left = mode != Mode::Replicated(1) || moving.is_some_and(|moving| moving.is_under_way());
        is_left.then(|| (format!("{name} is {mode:?}, and its volume {moving:?}"), vec![name.into()]))
    })
}
