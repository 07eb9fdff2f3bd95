//! Services, and addresses outside the cluster, that a service needs: its tasks start when they are there, and what came up without them is given a new start soon after
//! they are back.

use std::collections::BTreeSet;

use model::{
    message,
    service::{
        Service, ServiceSpec,
        job::JobState,
        task::{Task, TaskState},
    },
    status::Message,
    time::ClusterTime,
    traffic::external::address_of,
};
use store::Store;

use crate::{
    failover,
    reconcile::slot::{is_between_runs, is_healthy, is_on_lost_node},
    volumes::loads,
};

/// What of it is not there, in words; `None` when a task may start.
pub fn missing(store: &Store, service: &Service) -> Option<Message> {
    service.spec.needs.iter().find_map(|name| {
        if let Some(address) = address_of(name) {
            return match store.external(address) {
                None => Some(message!(AddressUnchecked { address })),
                Some(known) if !known.problem.is_empty() => {
                    Some(message!(AddressUnreachable { address, detail: known.problem }))
                }
                Some(_) => None,
            };
        }
        let why = match store.service_by_name(name) {
            None => message!(DependencyMissing { name }),
            Some(needed) if needed.job.as_ref().is_some_and(|job| job.state == JobState::Failed) => {
                // Replicas of this release go on running all the same, so lost ones are replaced.
                let has_run = |task: &Task| store.is_current(task) && !task.observed.container.is_empty();
                if service.job.is_none() && store.replicas_of_service(service.id).any(has_run) {
                    return None;
                }
                message!(DependencyJobFailed { name })
            }
            Some(needed) if needed.job.is_some() && since(store, needed, healthy_since).is_none() => {
                message!(DependencyJobIncomplete { name })
            }
            Some(needed) if needed.job.is_none() && working(store, needed).next().is_none() => {
                message!(DependencyUnhealthy { name })
            }
            Some(needed) if failover::is_filling(store, needed) => message!(DependencyReadsBackup { name }),
            Some(needed) if loads::by_needed(store, service, needed).is_some() => {
                message!(DependencyRestoring { name })
            }
            Some(_) => return None,
        };
        Some(why)
    })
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

/// Since when a service does its work: some replica is healthy or has completed a run, or the job
/// has completed.
fn since(store: &Store, needed: &Service, of: impl Fn(&Task) -> ClusterTime) -> Option<ClusterTime> {
    if let Some(job) = &needed.job {
        return job.ended.filter(|_| job.state == JobState::Complete);
    }
    let tasks = working(store, needed);
    // A new run of repeated work is no return after an outage.
    tasks.map(|task| if task.is_repeated(needed) { task.created } else { of(task) }).min()
}

/// The replicas that are healthy or have completed a run.
fn working<'s>(store: &'s Store, needed: &'s Service) -> impl Iterator<Item = &'s Task> {
    store.replicas_of_service(needed.id).filter(move |task| {
        let is_done = || task.observed.state == TaskState::Completed && store.is_current(task);
        let rests = || is_between_runs(needed, task) && !is_on_lost_node(store, task);
        (task.is_active() && (is_healthy(store, task) || rests())) || is_done()
    })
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
