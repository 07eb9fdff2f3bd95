//! Services, and addresses outside the cluster, that a service needs: its tasks start when they are there, and what came up without them is given a new start soon after
//! they are back.

use std::collections::BTreeSet;

use model::{
    external::address_of,
    job::JobState,
    service::{RolloutState, Service, ServiceSpec},
    task::{Task, TaskState},
    time::ClusterTime,
};
use store::Store;

use crate::{reconcile::slot::is_healthy, stack};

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
        let is_frozen = |task: &Task| {
            !needed.overrides_freezes()
                && task.node.is_some_and(|node| store.freeze_of(node, store.time()).is_some())
        };
        let is_open = needed.rollout.as_ref().is_some_and(|rollout| rollout.state.is_open());
        // Canaries that were good may have lost their node.
        let is_watched =
            needed.rollout.as_ref().is_some_and(|it| it.state == RolloutState::AwaitingPromotion);
        let is_due = || {
            stack::are_released_together(service, needed)
                || (rollout.hook.is_some() && needed.is_rolling() && !replicas().any(is_frozen))
        };
        let has_arrived = || replicas().any(|task| store.is_current(task) && is_healthy(store, task));
        stack::follows_back(service, needed) || (is_open && !is_watched && is_due() && !has_arrived())
    };
    let needed = service.spec.needs.iter().filter_map(|name| store.service_by_name(name)).find(is_awaited)?;
    let is_step = |task: &Task| {
        (task.template == rollout.target && task.node.is_some())
            && (task.is_active() || task.created >= rollout.begun())
    };
    (!store.tasks_of_service(service.id).any(is_step)).then_some(needed)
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
