//! What the leader knows of the images that nodes fetch ahead of a rollout; see `update/fetch.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    id::{NodeId, ServiceId},
    message,
    service::{Service, TaskTemplate, TemplateVersion, task::Task},
    status::Message,
    time::ClusterTime,
};
use store::Store;

use crate::slots::is_under_way;

/// For how long an image is taken to be where it was. No container uses it yet, so any
/// `docker image prune --all` removes it, and a canary can wait for days.
const TRUSTED_FOR: Duration = Duration::from_secs(10);

/// One image on one node, for one start of one rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fetch {
    /// Whose image.
    pub service: ServiceId,
    /// Which.
    pub template: TemplateVersion,
    /// When the rollout began or was last resumed: what was refused before is tried again.
    pub begun: ClusterTime,
    /// Where.
    pub node: NodeId,
}

impl Fetch {
    /// The paths that its node must have before a replica is stopped; one that a replica mounts may
    /// hang by now. None where the successor goes elsewhere, or a pre-deploy hook may still create
    /// them.
    pub fn binds<'a>(&self, store: &'a Store) -> BTreeSet<&'a str> {
        let (Some(service), Some(node)) = (store.service(self.service), store.node(self.node)) else {
            return BTreeSet::new();
        };
        let stays = |template: &TaskTemplate| template.placement.admits(node);
        let template =
            service.template_of(self.template).filter(|_| service.spec.update.pre_deploy.is_none());
        let paths = template.filter(|new| stays(new)).into_iter().flat_map(|new| new.container.node_paths());
        paths.filter(|path| !service.spec.new_directories.contains(*path)).collect()
    }
}

/// What is wanted and what is known of it.
#[derive(Debug, Default)]
pub struct Fetches {
    /// Somebody carries fetches out; otherwise nothing waits for them.
    pub(crate) on: bool,
    /// Each with when it was first wanted.
    pub(crate) wanted: BTreeMap<Fetch, ClusterTime>,
    /// Why the last try failed, of those that are tried again.
    pub(crate) delayed: BTreeMap<Fetch, Message>,
    /// When it was there, or why it never will be.
    pub(crate) known: BTreeMap<Fetch, Result<ClusterTime, Message>>,
}

impl Fetches {
    /// Fetches that are carried out.
    pub fn carried_out() -> Self {
        Self { on: true, ..Self::default() }
    }

    /// What is wanted and not settled, of rollouts that are under way or left a replica behind.
    pub fn open(&mut self, store: &Store) -> Vec<Fetch> {
        let is_needed = |fetch: &Fetch| {
            let is_behind =
                |task: &Task| task.service == fetch.service && task.is_active() && !store.is_current(task);
            let needs_it = |service: &&Service| match service.is_rolled_out() {
                true => store.tasks_on_node(fetch.node).any(is_behind),
                false => is_under_way(service),
            };
            let rollout = store.service(fetch.service).filter(needs_it);
            let rollout = rollout.and_then(|service| service.rollout.as_ref());
            rollout.is_some_and(|rollout| (rollout.target, rollout.begun()) == (fetch.template, fetch.begun))
        };
        self.wanted.retain(|fetch, _| is_needed(fetch));
        // Once the replica is stopped nothing is wanted there, and its successor has no node yet.
        self.known
            .retain(|fetch, came| self.wanted.contains_key(fetch) || (came.is_ok() && is_needed(fetch)));
        self.delayed.retain(|fetch, _| self.wanted.contains_key(fetch));
        self.wanted.keys().filter(|fetch| !self.known.contains_key(fetch)).copied().collect()
    }

    /// Notes what became of one; to be followed by a look at its service.
    pub fn settled(&mut self, fetch: Fetch, outcome: Result<ClusterTime, Message>) {
        if self.wanted.contains_key(&fetch) {
            self.delayed.remove(&fetch);
            self.known.insert(fetch, outcome);
        }
    }

    /// Notes why one takes longer; to be followed by a look at its service.
    pub fn delayed(&mut self, fetch: Fetch, why: Message) {
        if self.wanted.contains_key(&fetch) {
            self.delayed.insert(fetch, why);
        }
    }

    /// Whether a node has fetched the image of a rollout's target.
    pub(crate) fn has(&self, service: &Service, node: NodeId) -> bool {
        let Some(rollout) = &service.rollout else { return false };
        let fetch = Fetch { service: service.id, template: rollout.target, begun: rollout.begun(), node };
        self.known.get(&fetch).is_some_and(Result::is_ok)
    }

    /// Asks a node again whose word that it has a rollout's image is old, and returns whether it does.
    pub(crate) fn verify(&mut self, service: &Service, node: NodeId, now: ClusterTime) -> bool {
        let Some(rollout) = &service.rollout else { return false };
        let fetch = Fetch { service: service.id, template: rollout.target, begun: rollout.begun(), node };
        let is_old = matches!(self.known.get(&fetch), Some(Ok(at)) if *at + TRUSTED_FOR < now);
        let Some(since) = self.wanted.get_mut(&fetch).filter(|_| is_old) else { return false };
        *since = now;
        self.known.remove(&fetch);
        true
    }

    /// Why an image did not come to a node; `None`: it has, or may still.
    pub(crate) fn refusal(&self, fetch: &Fetch, patience: Duration, now: ClusterTime) -> Option<Message> {
        if let Some(outcome) = self.known.get(fetch) {
            return outcome.as_ref().err().cloned();
        }
        let since = self.wanted.get(fetch).filter(|since| **since + patience <= now);
        let why = || self.delayed.get(fetch).cloned().unwrap_or_else(|| message!(NoCauseReported));
        since.map(|_| message!(FetchTimeout { seconds: patience.as_secs() }).because(why()))
    }

    /// The nodes whose last try for a service's image has failed, and why.
    pub(crate) fn failing(&self, service: ServiceId) -> impl Iterator<Item = (NodeId, &Message)> {
        self.wanted.keys().filter(move |fetch| fetch.service == service).filter_map(|fetch| {
            let why = self.known.get(fetch).map_or(self.delayed.get(fetch), |known| known.as_ref().err())?;
            Some((fetch.node, why))
        })
    }

    /// Opens what was refused to a service again, `pause` after the refusal. Returns when the next
    /// one is due.
    pub(crate) fn ask_again(
        &mut self,
        service: ServiceId,
        pause: Duration,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let mut due = Vec::new();
        for (fetch, since) in self.wanted.iter_mut().filter(|(fetch, _)| fetch.service == service) {
            let Some(Err(why)) = self.known.get(fetch) else { continue };
            // Opened at once it would stay on the node's list, and the node would not try again.
            if self.delayed.insert(*fetch, why.clone()).is_none() {
                *since = now;
            }
            if *since + pause > now {
                due.push(*since + pause);
                continue;
            }
            self.known.remove(fetch);
        }
        due.into_iter().min()
    }

    pub(crate) fn want(&mut self, service: ServiceId, fetches: &BTreeSet<Fetch>, now: ClusterTime) {
        self.wanted.retain(|fetch, _| fetch.service != service || fetches.contains(fetch));
        for fetch in fetches {
            self.wanted.entry(*fetch).or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_that_came_late_has_its_whole_pause() {
        let (service, pause, start) = (ServiceId(1), Duration::from_secs(60), ClusterTime(0));
        let fetch = Fetch { service, template: TemplateVersion(2), begun: start, node: NodeId(3) };
        let mut fetches = Fetches::carried_out();
        fetches.want(service, &[fetch].into(), start);
        fetches.delayed(fetch, message!(LoggedError { detail: "no route to host" }));
        fetches.settled(fetch, Err(message!(LoggedError { detail: "manifest unknown" })));
        assert_eq!(fetches.ask_again(service, pause, start + 5 * pause), Some(start + 6 * pause));
        assert_eq!(fetches.ask_again(service, pause, start + 6 * pause), None);
        assert!(fetches.known.is_empty());
        assert_eq!(
            fetches.failing(service).collect::<Vec<_>>(),
            [(fetch.node, &message!(LoggedError { detail: "manifest unknown" }))]
        );
    }
}
