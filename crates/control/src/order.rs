//! The order of releases: a release or a job waits for the release of a service that it needs,
//! until a replica of that is healthy. It waits before its first step only.
//!
//! Otherwise the replica that is about to be replaced would do: a migration would begin in the
//! second in which its database is stopped, or run against the old one.

use std::collections::BTreeMap;

use model::{
    id::NodeId,
    service::{RolloutState, Service, task::Task},
    time::ClusterTime,
};
use store::Store;

use crate::{
    needs,
    reconcile::slot::{fits_nowhere, is_healthy},
};

/// The service for whose release this one waits.
pub(crate) fn awaited<'s>(store: &'s Store, service: &Service) -> Option<&'s Service> {
    let begun = begun(service).filter(|_| !service.spec.needs.is_empty())?;
    // A way back can close a circle, in which each would wait for the next.
    if needs::circle(store, &service.spec).is_some() {
        return None;
    }
    let found = needed(store, service).find(|needed| comes_first(store, service, needed))?;
    let is_step = |task: &Task| {
        (task.template == service.template && task.node.is_some())
            && (task.is_active() || task.created >= begun)
    };
    (!store.tasks_of_service(service.id).any(is_step)).then_some(found)
}

/// The services that one needs, itself or through jobs.
pub(crate) fn needed<'s>(store: &'s Store, service: &Service) -> impl Iterator<Item = &'s Service> + use<'s> {
    let (mut found, mut names) = (BTreeMap::new(), Vec::from_iter(&service.spec.needs));
    while let Some(name) = names.pop() {
        let Some(needed) = store.service_by_name(name) else { continue };
        if found.insert(needed.id, needed).is_none() && needed.job.is_some() {
            names.extend(&needed.spec.needs);
        }
    }
    found.into_values()
}

/// Since when a job or a rollout could take its first step; `None`: it takes none now.
fn begun(service: &Service) -> Option<ClusterTime> {
    match (&service.job, &service.rollout) {
        (Some(job), _) => (!job.is_over()).then_some(job.begun),
        (None, Some(it)) => {
            matches!(it.state, RolloutState::Updating | RolloutState::RollingBack).then(|| it.begun())
        }
        (None, None) => None,
    }
}

fn comes_first(store: &Store, service: &Service, needed: &Service) -> bool {
    let Some(other) = &needed.rollout else { return false };
    let own = service.rollout.as_ref();
    let goes_back = own.is_some_and(|own| own.state == RolloutState::RollingBack);

    // Canaries that were good may have lost their node.
    if !other.state.is_open() || other.state == RolloutState::AwaitingPromotion {
        return false;
    }
    let may_migrate = service.job.is_some() || own.is_some_and(|own| own.hook.is_some());
    let is_frozen = || frozen_node(store, needed).is_some();
    let is_due = if goes_back {
        other.state == RolloutState::RollingBack && !store.starts_first(needed) && !is_frozen()
    } else {
        // As for a new value of a secret that both mount.
        let is_one_change = own.is_some_and(|own| own.started == other.started);
        (may_migrate || is_one_change) && needed.is_rolling() && !is_frozen()
    };
    // The room that it lacks may be what this release frees.
    let has_arrived = |task: &Task| {
        (task.is_active() && store.is_current(task))
            && (is_healthy(store, task) || (!may_migrate && fits_nowhere(task)))
    };
    is_due && !store.replicas_of_service(needed.id).any(has_arrived)
}

/// A frozen node that keeps a service from its newest release: it has a replica that is behind, or
/// one of a service whose release comes first.
pub(crate) fn frozen_node(store: &Store, service: &Service) -> Option<NodeId> {
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let own = behind.filter_map(|task| task.node).find(|node| store.freeze_of(*node, store.time()).is_some());
    own.filter(|_| !service.overrides_freezes()).or_else(|| frozen_node(store, awaited(store, service)?))
}

/// When the last of the jobs that a service needs has ended.
pub(crate) fn jobs_ended(store: &Store, service: &Service) -> Option<ClusterTime> {
    let needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name));
    needed.filter_map(|needed| needed.job.as_ref()?.ended).max()
}
