//! Services, and addresses outside the cluster, that a service needs: its tasks start when they are there, and what came up without them is given a new start soon after
//! they are back.

use std::collections::BTreeSet;

use model::{
    external::address_of,
    id::NodeId,
    job::JobState,
    service::{RolloutState, Service, ServiceSpec},
    task::{Task, TaskState},
    time::ClusterTime,
};
use store::Store;

use crate::{
    reconcile::slot::{fits_nowhere, is_healthy},
    stack,
};

/// What of it is not there, in words; `None` when a task may start.
pub fn missing(store: &Store, service: &Service) -> Option<String> {
    service.spec.needs.iter().find_map(|name| {
        if let Some(address) = address_of(name) {
            return match store.external(address) {
                None => Some(format!("{address}, to which no manager has connected yet")),
                Some(known) if !known.problem.is_empty() => {
                    Some(format!("{address}, which managers cannot reach: {}", known.problem))
                }
                Some(_) => None,
            };
        }
        let why = match store.service_by_name(name) {
            None => "which does not exist",
            Some(needed) if needed.job.is_some() && since(store, needed, healthy_since).is_none() => {
                "a job that is not complete"
            }
            Some(needed) if since(store, needed, healthy_since).is_none() => "of which no replica is healthy",
            Some(_) => return None,
        };
        Some(format!("service {name}, {why}"))
    })
}

/// The needed service for whose release that of this one waits before its first step, until a
/// replica of the other release is healthy: it came with the same deployment, or is about to stop
/// what this one's pre-deploy hook would use.
pub(crate) fn awaited_release<'s>(store: &'s Store, service: &Service) -> Option<&'s Service> {
    let rollout = service.rollout.as_ref().filter(|rollout| rollout.state == RolloutState::Updating)?;
    let is_awaited = |needed: &&Service| {
        let replicas = || store.replicas_of_service(needed.id).filter(|task| task.is_active());
        let state = needed.rollout.as_ref().map(|rollout| rollout.state);
        // Canaries that were good may have lost their node.
        let is_open = state.is_some_and(|state| state.is_open() && state != RolloutState::AwaitingPromotion);
        let has_hook = rollout.hook.is_some();
        let is_due = || match stack::are_released_together(service, needed) {
            true => !service.overrides_freezes() || frozen_node(store, needed).is_none(),
            false => has_hook && needed.is_rolling() && frozen_node(store, needed).is_none(),
        };
        // The room that it lacks may be what this release frees.
        let has_arrived = |task: &Task| {
            store.is_current(task) && (is_healthy(store, task) || (!has_hook && fits_nowhere(task)))
        };
        // A way back can close a circle, in which each would wait for the next.
        stack::follows_back(service, needed)
            || (is_open && circle(store, &service.spec).is_none() && is_due() && !replicas().any(has_arrived))
    };
    let needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name)).find(is_awaited)?;
    let is_step = |task: &Task| {
        (task.template == rollout.target && task.node.is_some())
            && (task.is_active() || task.created >= rollout.begun())
    };
    (!store.tasks_of_service(service.id).any(is_step)).then_some(needed)
}

/// A frozen node that keeps a service from its newest release: it has a replica that is behind, or
/// one of a service whose release comes first.
pub(crate) fn frozen_node(store: &Store, service: &Service) -> Option<NodeId> {
    let behind =
        store.replicas_of_service(service.id).filter(|task| task.is_active() && !store.is_current(task));
    let own = behind.filter_map(|task| task.node).find(|node| store.freeze_of(*node, store.time()).is_some());
    own.filter(|_| !service.overrides_freezes())
        .or_else(|| frozen_node(store, awaited_release(store, service)?))
}

/// Since when everything is there; `None` when something is not, or nothing is needed.
pub(crate) fn complete_since(store: &Store, service: &Service) -> Option<ClusterTime> {
    all_since(store, service, healthy_since)
}

/// As [`complete_since`], but a replica counts from the return of its node: it may have been
/// healthy all along where nobody reached it.
pub(crate) fn reachable_since(store: &Store, service: &Service) -> Option<ClusterTime> {
    let node_since = |task: &Task| Some(store.node(task.node?)?.since);
    all_since(store, service, |task| healthy_since(task).max(node_since(task).unwrap_or_default()))
}

fn healthy_since(task: &Task) -> ClusterTime {
    task.healthy_since.unwrap_or(task.since)
}

fn all_since(store: &Store, service: &Service, of: impl Fn(&Task) -> ClusterTime) -> Option<ClusterTime> {
    let there = |name: &String| match address_of(name) {
        Some(address) => Some(store.external(address).filter(|known| known.problem.is_empty())?.since),
        None => since(store, store.service_by_name(name)?, &of),
    };
    service.spec.needs.iter().map(there).collect::<Option<Vec<_>>>()?.into_iter().max()
}

/// Since when a service does its work: some replica is healthy or has completed, or the job has.
fn since(store: &Store, needed: &Service, of: impl Fn(&Task) -> ClusterTime) -> Option<ClusterTime> {
    if let Some(job) = &needed.job {
        return job.ended.filter(|_| job.state == JobState::Complete);
    }
    let is_done = |task: &Task| task.observed.state == TaskState::Completed && store.is_current(task);
    let healthy = |task: &&Task| (task.is_active() && is_healthy(store, task)) || is_done(task);
    let tasks = store.replicas_of_service(needed.id).filter(healthy);
    tasks.map(of).min()
}

/// Services that would wait for each other for ever if this declaration came, in their order.
pub fn circle(store: &Store, spec: &ServiceSpec) -> Option<Vec<String>> {
    let mut seen = BTreeSet::new();
    let mut ways: Vec<Vec<String>> = spec.needs.iter().map(|name| vec![name.clone()]).collect();
    while let Some(way) = ways.pop() {
        let last = way.last().expect("a way has a first step");
        if *last == spec.name {
            return Some(way);
        }
        if seen.insert(last.clone())
            && let Some(service) = store.service_by_name(last)
        {
            ways.extend(
                service.spec.needs.iter().map(|next| [&way[..], std::slice::from_ref(next)].concat()),
            );
        }
    }
    None
}
