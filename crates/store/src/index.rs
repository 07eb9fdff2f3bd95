//! What is derived from the tables for speed: kept at every change, rebuilt after a load, compared by
//! [`Store::check`](crate::Store::check). An index holds keys only; the tables hold the truth.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet};
use model::{
    id::{NodeId, ServiceId, TaskId},
    node::Node,
    service::{Service, Slot, TaskTemplate, TemplateVersion, task::Task},
};

/// What the tasks of one node hold there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Thousandths of a core reserved. Wide enough never to overflow: what was added must come off again exactly.
    cpu_millis: u128,
    /// Bytes reserved.
    memory: u128,
}

impl Usage {
    /// Thousandths of a core and bytes reserved.
    pub fn reserved(&self) -> (u64, u64) {
        let narrow = |sum: u128| u64::try_from(sum).unwrap_or(u64::MAX);
        (narrow(self.cpu_millis), narrow(self.memory))
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn hold(&mut self, template: &TaskTemplate) {
        let resources = &template.container.resources;
        self.cpu_millis += u128::from(resources.cpu_reserve_millis);
        self.memory += u128::from(resources.memory_reserve);
    }

    fn release(&mut self, template: &TaskTemplate) {
        let resources = &template.container.resources;
        self.cpu_millis = self.cpu_millis.saturating_sub(resources.cpu_reserve_millis.into());
        self.memory = self.memory.saturating_sub(resources.memory_reserve.into());
    }
}

/// All derived tables.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Index {
    pub service_names: OrdMap<String, ServiceId>,
    /// The named volumes that services declare now.
    pub volumes: OrdSet<(String, ServiceId)>,
    pub node_names: OrdSet<(String, NodeId)>,
    /// The /24 that nodes have.
    pub node_numbers: OrdSet<u8>,
    pub slots: OrdSet<(ServiceId, Slot, TaskId)>,
    pub on_node: OrdSet<(NodeId, TaskId)>,
    /// Without a node and not ended.
    pub pending: OrdSet<TaskId>,
    /// Those that run, are wanted and are not ready.
    pub unready: OrdSet<(ServiceId, TaskId)>,
    /// How many tasks carry each template.
    pub template_uses: OrdMap<(ServiceId, TemplateVersion), u32>,
    pub usage: OrdMap<NodeId, Arc<Usage>>,
}

impl Index {
    /// Follows a service's change.
    pub fn service(&mut self, old: Option<&Service>, new: Option<&Service>) {
        if !old.zip(new).is_some_and(|(old, new)| Arc::ptr_eq(&old.spec, &new.spec)) {
            old.into_iter().flat_map(volume_keys).for_each(|key| drop(self.volumes.remove(&key)));
            self.volumes.extend(new.into_iter().flat_map(volume_keys));
        }
        if old.map(|service| &service.spec.name) == new.map(|service| &service.spec.name) {
            return;
        }
        if let Some(old) = old {
            self.service_names.remove(&old.spec.name);
        }
        if let Some(new) = new {
            self.service_names.insert(new.spec.name.clone(), new.id);
        }
    }

    /// Follows a node's change.
    pub fn node(&mut self, old: Option<&Node>, new: Option<&Node>) {
        let number = |node: Option<&Node>| node.map(|node| node.number).filter(|number| *number != 0);
        if number(old) != number(new) {
            number(old).and_then(|number| self.node_numbers.remove(&number));
            number(new).and_then(|number| self.node_numbers.insert(number));
        }
        if old.map(|node| &node.facts.hostname) == new.map(|node| &node.facts.hostname) {
            return;
        }
        if let Some(old) = old {
            self.node_names.remove(&(old.facts.hostname.clone(), old.id));
        }
        if let Some(new) = new {
            self.node_names.insert((new.facts.hostname.clone(), new.id));
        }
    }

    /// The tables of many tasks at once, each with its template: in order, so that neighbours share their way down the trees,
    /// and counted before anything is inserted.
    pub fn of_tasks<'a>(tasks: impl Iterator<Item = (&'a Task, Option<&'a TaskTemplate>)>) -> Self {
        let (mut slots, mut on_node, mut pending) = (Vec::new(), Vec::new(), Vec::new());
        let mut unready = OrdSet::new();
        let mut uses: BTreeMap<_, u32> = BTreeMap::new();
        let mut usage: BTreeMap<NodeId, Usage> = BTreeMap::new();
        for (task, template) in tasks {
            slots.push((task.service, task.slot, task.id));
            on_node.extend(task.node.map(|node| (node, task.id)));
            pending.extend(is_pending(task).then_some(task.id));
            unready.extend(unready_key(task));
            *uses.entry((task.service, task.template)).or_default() += 1;
            if let (Some(node), Some(template)) = (holding(task), template) {
                usage.entry(node).or_default().hold(template);
            }
        }
        slots.sort_unstable();
        on_node.sort_unstable();
        usage.retain(|_, usage| !usage.is_empty());
        Self {
            slots: slots.into_iter().collect(),
            on_node: on_node.into_iter().collect(),
            pending: pending.into_iter().collect(),
            unready,
            template_uses: uses.into_iter().collect(),
            usage: usage.into_iter().map(|(node, usage)| (node, Arc::new(usage))).collect(),
            ..Self::default()
        }
    }

    /// Follows a task's change. `template` is the one that the task carries: it never changes while the task lives.
    pub fn task(&mut self, old: Option<&Task>, new: Option<&Task>, template: Option<&TaskTemplate>) {
        if let (None, Some(task)) = (old, new) {
            self.slots.insert((task.service, task.slot, task.id));
            let key = (task.service, task.template);
            let uses = self.template_uses.get(&key).copied().unwrap_or(0);
            self.template_uses.insert(key, uses + 1);
        }
        if let (Some(task), None) = (old, new) {
            self.slots.remove(&(task.service, task.slot, task.id));
            let key = (task.service, task.template);
            match self.template_uses.get(&key).copied() {
                Some(uses) if uses > 1 => self.template_uses.insert(key, uses - 1),
                _ => self.template_uses.remove(&key),
            };
        }
        follow(&mut self.on_node, old, new, |task| task.node.map(|node| (node, task.id)));
        follow(&mut self.pending, old, new, |task| is_pending(task).then_some(task.id));
        follow(&mut self.unready, old, new, unready_key);
        self.task_usage(old, new, template);
    }

    fn task_usage(&mut self, old: Option<&Task>, new: Option<&Task>, template: Option<&TaskTemplate>) {
        let (before, after) = (old.and_then(holding), new.and_then(holding));
        let Some(template) = template.filter(|_| before != after) else { return };
        if let Some(node) = before
            && let Some(usage) = self.usage.get_mut(&node)
        {
            let usage = Arc::make_mut(usage);
            usage.release(template);
            if usage.is_empty() {
                self.usage.remove(&node);
            }
        }
        if let Some(node) = after {
            let mut usage = self.usage.get(&node).map_or_else(Usage::default, |usage| (**usage).clone());
            usage.hold(template);
            if !usage.is_empty() {
                self.usage.insert(node, Arc::new(usage));
            }
        }
    }
}

/// Keeps a set of the keys of those tasks that have one.
fn follow<K: Ord + Clone>(
    set: &mut OrdSet<K>,
    old: Option<&Task>,
    new: Option<&Task>,
    key: fn(&Task) -> Option<K>,
) {
    let (before, after) = (old.and_then(key), new.and_then(key));
    if before != after {
        before.and_then(|key| set.remove(&key));
        after.and_then(|key| set.insert(key));
    }
}

fn volume_keys(service: &Service) -> impl Iterator<Item = (String, ServiceId)> {
    service.spec.template.container.volume_names().map(|name| (name.to_owned(), service.id))
}

fn unready_key(task: &Task) -> Option<(ServiceId, TaskId)> {
    task.is_unready().then_some((task.service, task.id))
}

/// The node on which the task holds what it reserves.
fn holding(task: &Task) -> Option<NodeId> {
    task.node.filter(|_| task.may_have_container())
}

/// Without a node, and waiting for one.
fn is_pending(task: &Task) -> bool {
    task.node.is_none() && !task.observed.state.is_terminal()
}
