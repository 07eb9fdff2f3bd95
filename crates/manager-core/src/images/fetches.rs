//! Tells nodes which images rollouts and moves of volumes want there, and takes what became of it to the control loop.
//!
//! A node gets its whole list whenever that changes. The name of a fetch follows from what it is, so that a new leader's wish is
//! the old one's, and a pull under way goes on.

use std::collections::{BTreeMap, BTreeSet};

use control::Fetch;
use model::{
    hash::Fnv,
    id::{NodeId, TaskId},
    node::session::{FetchWish, ManagerMessage},
    registry::names_contents,
    service::container::ContainerSpec,
};
use store::Store;

use crate::{
    Action,
    agents::{Agents, dispatch::PinState},
    effects::Effects,
    images::Images,
    pki::Pki,
    raft::Raft,
};

/// What nodes were told.
#[derive(Default)]
pub(crate) struct Told {
    /// By node: on which connection, and the fetches.
    nodes: BTreeMap<NodeId, (u64, BTreeMap<TaskId, Fetch>)>,
}

impl Images {
    /// Sends every node that is to fetch something else than it was told its list.
    pub(crate) fn dispatch_fetches(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        open: Vec<Fetch>,
    ) {
        let Some(lead) = &self.lead else { return };
        if open.is_empty() && lead.fetches.nodes.is_empty() {
            return;
        }
        let mut wanted: BTreeMap<NodeId, BTreeMap<TaskId, Fetch>> = BTreeMap::new();
        for fetch in open {
            wanted.entry(fetch.node).or_default().insert(name(&fetch), fetch);
        }
        let told: Vec<NodeId> = lead.fetches.nodes.keys().copied().collect();
        for node in wanted.keys().copied().chain(told).collect::<BTreeSet<_>>() {
            self.tell_fetches(raft, effects, pki, agents, node, wanted.remove(&node).unwrap_or_default());
        }
    }

    fn tell_fetches(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        node: NodeId,
        mut wanted: BTreeMap<TaskId, Fetch>,
    ) {
        let Some(connection) = agents.latest_connection(node) else {
            // It is told in its next session, if the rollout still waits for it.
            self.lead.iter_mut().for_each(|lead| drop(lead.fetches.nodes.remove(&node)));
            return;
        };
        if agents.connection_of(Some(node)).is_none()
            || self.has_list(raft.store(), node, connection, &wanted)
        {
            return;
        }
        let mut wishes = Vec::new();
        for (name, fetch) in wanted.clone() {
            match self.fetch_wish(raft, effects, pki, name, &fetch, connection) {
                Some(wish) => wishes.push(wish),
                None => drop(wanted.remove(&name)),
            }
        }
        let Some(lead) = &mut self.lead else { return };
        if lead.fetches.nodes.get(&node).is_some_and(|told| *told == (connection, wanted.clone())) {
            return;
        }
        let knew = lead.fetches.nodes.remove(&node).is_some_and(|(on, _)| on == connection);
        if !wanted.is_empty() {
            lead.fetches.nodes.insert(node, (connection, wanted));
        } else if !knew {
            return;
        }
        effects.act(Action::SendAgent { connection, message: ManagerMessage::Fetch(wishes) });
    }

    /// Whether a node was told just these, and none has a tag that may have to be asked for again.
    fn has_list(
        &self,
        store: &Store,
        node: NodeId,
        connection: u64,
        wanted: &BTreeMap<TaskId, Fetch>,
    ) -> bool {
        let is_pinned = |fetch: &Fetch| {
            let service = store.service(fetch.service);
            let has_pin = service.is_some_and(|service| service.pins.contains_key(&fetch.template));
            container(store, fetch).is_some_and(|spec| has_pin || names_contents(&spec.image))
        };
        let told = self.lead.as_ref().and_then(|lead| lead.fetches.nodes.get(&node));
        told.is_some_and(|(on, told)| *on == connection && told == wanted) && wanted.values().all(is_pinned)
    }

    /// `None` while it is not known what its tag means.
    fn fetch_wish(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        name: TaskId,
        fetch: &Fetch,
        connection: u64,
    ) -> Option<FetchWish> {
        let store = raft.store();
        let PinState::Known(pin) =
            self.pin_of(raft, effects, pki, (fetch.service, fetch.template), connection, false)
        else {
            return None;
        };
        let container = container(store, fetch)?;
        let (image, pull) = (container.image.clone(), container.pull);
        let registry = store.default_registry_for(&image);
        let ids = self.ids_of_pin(store, (fetch.service, fetch.template), fetch.node);
        let binds = fetch.binds(store).into_iter().map(str::to_owned).collect();
        Some(FetchWish { fetch: name, service: fetch.service, image, pull, pin, ids, registry, binds })
    }

    /// The fetch that a node was told under this name.
    pub(crate) fn told_fetch(&self, node: NodeId, name: TaskId) -> Option<Fetch> {
        self.lead.as_ref()?.fetches.nodes.get(&node)?.1.get(&name).copied()
    }

    /// What a node was told to fetch under this name, while its template is kept.
    pub(super) fn open_fetch<'s>(
        &'s self,
        store: &'s Store,
        node: NodeId,
        fetch: TaskId,
    ) -> Option<&'s Fetch> {
        let (_, fetches) = self.lead.as_ref()?.fetches.nodes.get(&node)?;
        fetches.get(&fetch).filter(|fetch| container(store, fetch).is_some())
    }
}

fn container<'a>(store: &'a Store, fetch: &Fetch) -> Option<&'a ContainerSpec> {
    Some(&store.service(fetch.service)?.template_of(fetch.template)?.container)
}

fn name(fetch: &Fetch) -> TaskId {
    let mut hash = Fnv::new();
    [fetch.service.0, fetch.template.0, fetch.begun.0, fetch.node.0]
        .into_iter()
        .for_each(|n| hash.write_u64(n));
    TaskId(hash.finish_mixed())
}
