//! Who may pull: a bounded number of nodes at once from each registry, each with the login for the
//! image of a task that it has, and for no other (invariant I20).
//!
//! Of the nodes of one site (those with the same value of the label [`SITE`]) one downloads an
//! image, and the others wait and get it from those that have it. Only images with a digest:
//! whoever they come from, they are what was declared.
//!
//! What is granted is the leader's own memory. A new leader begins with nothing: for a while more may pull than should.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use model::{
    id::{NodeId, TaskId},
    node::session::{ImageSource, ManagerMessage},
    registry::{ImageName, Login, full_name},
    service::{ImagePin, Service, TemplateVersion},
    time::Instant,
};
use seal::SealError;
use store::Store;

use super::logins::own_login;
use crate::{Action, agents::Agents, effects::Effects, images::Images, pki::Pki, raft::Raft};

/// After so long a pull counts no more, whatever became of it: an engine's own limit.
const LONGEST: Duration = Duration::from_secs(3_600);
/// Pulls that one node may wish for at once: as many as an agent begins, which is three, and one each
/// for two more services.
const MAX_PER_NODE: usize = 5;

/// Nodes with this label, set by an admin, and the same value of it get images from each other.
const SITE: &str = "image-site";
/// So long the nodes of a site wait for a pull of one of them, enough for 1 GB at 10 Mbit/s; then
/// they do without it.
const DOWNLOAD: Duration = Duration::from_secs(900);
/// Nodes that get an image from the same one at a time. Each that has it gives it to others, so it
/// spreads fast all the same.
const MAX_TAKERS: usize = 2;
/// Images of which is remembered who has them. What is forgotten costs one more download.
const MAX_IMAGES: usize = 256;

type Pull = (NodeId, TaskId);

/// What is granted, and who waits, with the image wished for.
#[derive(Default)]
pub(crate) struct Pulls {
    granted: BTreeMap<Pull, Grant>,
    waiting: VecDeque<(Pull, String)>,
    /// Nodes of sites that have pulled an image.
    holders: BTreeMap<String, BTreeSet<NodeId>>,
}

/// A pull that may go on.
struct Grant {
    image: String,
    /// The node that gives the image; `None`: its registry.
    from: Option<NodeId>,
    /// Then it counts no more.
    until: Instant,
    /// So long the other nodes of its site wait for it.
    awaited: Option<Instant>,
}

/// Where a node is to get an image from.
enum Origin {
    Registry,
    /// Itself, if it is to get it from the registry for the others too.
    Node(ImageSource),
    /// From a node of its site that is getting it, or is busy giving it to others.
    Later,
}

impl Pulls {
    /// A node's session ended: it asks again in the next one, for what it still wants.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        self.granted.retain(|(of, _), _| *of != node);
        self.waiting.retain(|((of, _), _)| *of != node);
        // It may have been started anew, and give images no more.
        self.holders.values_mut().for_each(|holders| holders.retain(|holder| *holder != node));
    }

    fn of_node(&self, node: NodeId) -> usize {
        let granted = self.granted.range((node, TaskId(0))..=(node, TaskId(u64::MAX))).count();
        granted + self.waiting.iter().filter(|((of, _), _)| *of == node).count()
    }

    /// Pulls that are granted, by registry: one that is slow must not hold up the others.
    fn by_registry(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        self.granted
            .values()
            .for_each(|grant| *counts.entry(registry(&grant.image).to_owned()).or_default() += 1);
        counts
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let ends = self.granted.values().flat_map(|grant| grant.awaited.into_iter().chain([grant.until]));
        ends.min().filter(|_| !self.waiting.is_empty())
    }

    fn expire(&mut self, now: Instant) {
        self.granted.retain(|_, grant| grant.until > now);
        for grant in self.granted.values_mut() {
            grant.awaited = grant.awaited.filter(|until| *until > now);
        }
    }

    fn has_image(&mut self, node: NodeId, image: String) {
        if self.holders.len() >= MAX_IMAGES && !self.holders.contains_key(&image) {
            self.holders.pop_first();
        }
        self.holders.entry(image).or_default().insert(node);
    }
}

fn registry(image: &str) -> &str {
    ImageName::parse(image).map_or("", |name| name.host)
}

impl Images {
    pub(crate) fn on_pull_wish(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        (node, pull): Pull,
        image: &str,
    ) {
        // No answer: the agent pulls with what it has, and what comes of that is no verdict on an image.
        if !self.is_for(raft.store(), node, pull) {
            return;
        }
        let bound = pull_bound(raft.store());
        let Some(lead) = &mut self.lead else { return };
        let (key, image) = ((node, pull), full_name(image));
        if lead.pulls.waiting.iter().any(|(waiting, _)| *waiting == key) {
            return;
        }
        // It would not ask if it had it.
        if let Some(holders) = lead.pulls.holders.get_mut(&image) {
            holders.remove(&node);
        }
        let granted = lead.pulls.granted.contains_key(&key);
        if !granted && lead.pulls.of_node(node) >= MAX_PER_NODE {
            return;
        }
        let is_free = lead.pulls.by_registry().get(registry(&image)).is_none_or(|count| *count < bound);
        if (granted || is_free) && self.grant_pull(raft, effects, pki, agents, key, &image) {
            return;
        }
        let Some(lead) = &mut self.lead else { return };
        lead.pulls.waiting.push_back((key, image));
        if let Some(connection) = agents.connection_of(Some(node)) {
            effects.act(Action::SendAgent { connection, message: ManagerMessage::PullQueued { pull } });
        }
    }

    /// `came`: the node has the image now.
    pub(crate) fn on_pull_ended(&mut self, store: &Store, node: NodeId, pull: TaskId, came: bool) {
        let is_of_site = site_of(store, node).is_some();
        let Some(lead) = &mut self.lead else { return };
        let grant = lead.pulls.granted.remove(&(node, pull));
        if let Some(grant) = grant.filter(|_| came && is_of_site) {
            lead.pulls.has_image(node, grant.image);
        }
        lead.pulls.waiting.retain(|(waiting, _)| *waiting != (node, pull));
    }

    /// Gives free turns to those that wait, in order.
    pub(crate) fn grant_pulls(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, agents: &Agents) {
        let (now, bound) = (raft.now().mono, pull_bound(raft.store()));
        let Some(lead) = &mut self.lead else { return };
        if lead.pulls.waiting.is_empty() {
            return;
        }
        lead.pulls.expire(now);
        let mut counts = lead.pulls.by_registry();
        for (key, image) in std::mem::take(&mut lead.pulls.waiting) {
            let is_free = counts.get(registry(&image)).is_none_or(|count| *count < bound);
            if is_free && self.grant_pull(raft, effects, pki, agents, key, &image) {
                *counts.entry(registry(&image).to_owned()).or_default() += 1;
            } else if let Some(lead) = &mut self.lead {
                lead.pulls.waiting.push_back((key, image));
            }
        }
    }

    /// Whether a pull need not wait: for a node of its site that has the image soon, or for a login
    /// that cannot be opened here yet, without which the node would be refused.
    fn grant_pull(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        (node, pull): Pull,
        image: &str,
    ) -> bool {
        let from = match self.origin_for(raft, agents, (node, pull), image) {
            Origin::Later => return false,
            Origin::Registry => None,
            Origin::Node(source) => Some(source),
        };
        let login = match self.login_for(raft, pki, node, pull, image) {
            Ok(login) => login,
            Err(SealError::NoKey(_)) => return false,
            Err(error) => {
                effects.notice(format!(
                    "the login for {image} cannot be used: {error}; declare the registry again"
                ));
                None
            }
        };
        let Some(connection) = agents.latest_connection(node) else { return true };
        let Some(lead) = &mut self.lead else { return true };
        // Who asks again holds up nobody for longer.
        let (until, awaited) = match lead.pulls.granted.get(&(node, pull)) {
            Some(former) => (former.until, former.awaited),
            None => (raft.now().mono + LONGEST, Some(raft.now().mono + DOWNLOAD)),
        };
        let grant =
            Grant { image: image.to_owned(), from: from.as_ref().map(|source| source.node), until, awaited };
        lead.pulls.granted.insert((node, pull), grant);
        effects.act(Action::SendAgent {
            connection,
            message: ManagerMessage::PullGranted { pull, login, from },
        });
        true
    }

    /// The least busy node of the site that has an image. Nothing is asked of one that is frozen.
    fn origin_for(&self, raft: &Raft, agents: &Agents, (node, pull): Pull, image: &str) -> Origin {
        let store = raft.store();
        let (Some(lead), Some(site)) = (&self.lead, site_of(store, node)) else { return Origin::Registry };
        if !image.contains("@sha256:") {
            return Origin::Registry;
        }
        // Two of the same node as well: the second one finds what the first one fetched.
        let under_way: Vec<&Grant> = lead
            .pulls
            .granted
            .iter()
            .filter(|(key, grant)| **key != (node, pull) && grant.image == image && grant.awaited.is_some())
            .filter(|((other, _), _)| site_of(store, *other) == Some(site))
            .map(|(_, grant)| grant)
            .collect();
        let takers = |of: NodeId| under_way.iter().filter(|grant| grant.from == Some(of)).count();
        let holders = lead.pulls.holders.get(image).into_iter().flatten().copied();
        let able = holders.filter(|other| {
            *other != node
                && site_of(store, *other) == Some(site)
                && agents.connection_of(Some(*other)).is_some()
                && !raft.is_frozen(*other)
        });
        let least_busy = able
            .filter_map(|other| Some((takers(other), image_source(store, other)?)))
            .min_by_key(|(takers, source)| (*takers, source.node));
        match least_busy {
            Some((takers, source)) if takers < MAX_TAKERS => Origin::Node(source),
            _ if !under_way.is_empty() => Origin::Later,
            _ => image_source(store, node).map_or(Origin::Registry, Origin::Node),
        }
    }

    /// Whether a pull is for a task of this node, or for a release on its way there.
    fn is_for(&self, store: &Store, node: NodeId, pull: TaskId) -> bool {
        store.task(pull).is_some_and(|task| task.node == Some(node))
            || self.open_fetch(store, node, pull).is_some()
    }

    /// The login for an image that a task of this node is made from, or that it was told to fetch.
    fn login_for(
        &self,
        raft: &Raft,
        pki: &Pki,
        node: NodeId,
        pull: TaskId,
        image: &str,
    ) -> Result<Option<Login>, SealError> {
        let store = raft.store();
        // Nodes pull by the name as it stands: one that tells no registry is Docker Hub's.
        let Some(wished) = ImageName::parse(image) else { return Ok(None) };
        let is_of_it = |image: &str| ImageName::parse(image).is_some_and(|name| name.host == wished.host);
        let is_allowed = self.release_of(store, node, pull).is_some_and(|(service, template)| {
            let declared = service.template_of(template).map(|it| &it.container.image);
            // A digest stays with the registry that was the default one when it was recorded.
            matches!(service.pins.get(&template), Some(ImagePin::Digest(pinned)) if is_of_it(pinned))
                || declared
                    .and_then(|it| store.default_registry().complete(it))
                    .is_some_and(|it| is_of_it(&it))
        });
        let service = self.release_of(store, node, pull).filter(|_| is_allowed);
        if let Some(login) =
            service.and_then(|(service, _)| own_login(raft, pki, &service.spec, &wished.in_full()))
        {
            return Ok(Some(login));
        }
        let registry = store.registry_of(&wished.in_full()).filter(|_| is_allowed);
        registry.map_or(Ok(None), |registry| pki.registry_login(raft, &registry.spec))
    }

    /// The release whose image a node may pull under this name.
    fn release_of<'s>(
        &'s self,
        store: &'s Store,
        node: NodeId,
        pull: TaskId,
    ) -> Option<(&'s Service, TemplateVersion)> {
        let (service, template) = match store.task(pull).filter(|task| task.node == Some(node)) {
            Some(task) => task.may_have_container().then_some((task.service, task.template))?,
            None => self.open_fetch(store, node, pull).map(|fetch| (fetch.service, fetch.template))?,
        };
        Some((store.service(service)?, template))
    }
}

/// Where others get images from a node, if they can dial it.
fn image_source(store: &Store, node: NodeId) -> Option<ImageSource> {
    let address = store.node(node)?.facts.mesh.clone()?;
    Some(ImageSource { node, address })
}

/// The site that an admin put a node into, and for which machines its images are.
fn site_of(store: &Store, node: NodeId) -> Option<(&str, &str)> {
    let node = store.node(node)?;
    Some((node.spec.labels.get(SITE)?, &node.facts.arch))
}

fn pull_bound(store: &Store) -> usize {
    store.cluster().map_or(1, |cluster| cluster.settings.pulls.0 as usize)
}
