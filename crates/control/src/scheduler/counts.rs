//! What tasks have of the devices and counted resources of their nodes. Only tasks that asked for some are here, so that the others cost
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    id::TaskId,
    node::{
        Node,
        counted::{Counts, choose, is_device, is_one_of},
    },
};
use planted::Bug;

/// What one task has.
#[derive(Debug, Clone, PartialEq)]
struct Held {
    resources: Counts,
    devices: Vec<String>,
}

/// Who has what, by the nodes' numbers.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Holders {
    nodes: BTreeMap<u32, BTreeMap<TaskId, Held>>,
}

impl Holders {
    /// The devices that one more task would get on a node; `None`: something that it asks for is short there.
    /// So many free ones as `skip` says come last.
    pub(crate) fn choose(&self, number: u32, node: &Node, asked: &Counts, skip: u32) -> Option<Vec<String>> {
        let held = || self.nodes.get(&number).into_iter().flat_map(BTreeMap::values);
        let has = |(name, count): (&String, &u32)| {
            let taken = held().filter_map(|held| held.resources.get(name)).map(|taken| u64::from(*taken));
            let all = node.spec.resources.get(name).copied().unwrap_or_default();
            taken.sum::<u64>() + u64::from(*count) <= u64::from(all)
        };
        if !asked.iter().filter(|(name, _)| !is_device(name)).all(has) {
            return None;
        }
        let taken: BTreeSet<&String> = match planted::is(Bug::DeviceTakenTwice) {
            true => BTreeSet::new(),
            false => held().flat_map(|held| &held.devices).collect(),
        };
        // One that is held and no longer listed may be any of its kind under a new name.
        let unlisted = taken.iter().filter(|device| !node.facts.devices.contains(**device));
        let doubted: Vec<&str> = unlisted.filter_map(|device| Some(device.split_once('=')?.0)).collect();
        let is_doubted = |device: &str| doubted.iter().any(|kind| is_one_of(device, kind));
        let free = node.facts.devices.iter().filter(|device| !taken.contains(device) && !is_doubted(device));
        let is_asked = |device: &&str| asked.keys().any(|name| is_one_of(device, name));
        let mut free: Vec<&str> = free.map(String::as_str).filter(is_asked).collect();
        let skip = skip as usize % free.len().max(1);
        free.rotate_left(skip);
        choose(asked, free)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn hold(&mut self, number: u32, task: TaskId, asked: &Counts, devices: Vec<String>) {
        let resources = asked.iter().filter(|(name, _)| !is_device(name));
        let resources = resources.map(|(name, count)| (name.clone(), *count)).collect();
        self.nodes.entry(number).or_default().insert(task, Held { resources, devices });
    }

    pub(crate) fn release(&mut self, number: u32, task: TaskId) {
        if let Some(tasks) = self.nodes.get_mut(&number) {
            tasks.remove(&task);
            if tasks.is_empty() {
                self.nodes.remove(&number);
            }
        }
    }

    /// The devices that a task has.
    pub(crate) fn devices(&self, number: u32, task: TaskId) -> &[String] {
        let held = self.nodes.get(&number).and_then(|tasks| tasks.get(&task));
        held.map_or(&[], |held| &held.devices)
    }
}
