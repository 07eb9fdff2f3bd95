//! Replaces healthy replicas whose connections to another service are broken.
//!
//! Many connection pools never notice that their database was restarted, and a health check on the front page
//! does not either. The replica's node reports that
//! ([`has_lost_connections`](model::service::task::Observed::has_lost_connections)). The report may be wrong,
//! since the application may simply not have needed the other service. So the replica is replaced only where that
//! costs nothing: start-first, and once. A service that declares `restart_with` is replaced in any order.
//!
//! The replacements are carried out like those of a drain, within the budget of [`rollout`](crate::rollout).

use std::time::Duration;

use model::service::job::JobState;
use model::status::Reason;
use model::{
    message,
    service::{
        Service,
        task::{Task, TaskState},
    },
    status::Message,
};
use store::Store;

use crate::{needs, reconcile::slot::has_ended_for_good};

/// Time for one slow start, and for the other service's replicas to be found disconnected.
const ECHO_WITHIN: Duration = Duration::from_secs(600);

/// Why a running replica is to be replaced because of another service.
pub(crate) fn reason(store: &Store, service: &Service, task: &Task) -> Option<Message> {
    if is_broken(store, service, task) {
        return Some(task.observed.message.clone());
    }
    let restarted = service.spec.restart_with.iter().find(|name| has_restarted(store, name, task))?;
    let may_replace = task.observed.state == TaskState::Running
        && needs::missing(store, service).is_none()
        && !has_failed_successor(store, task);
    may_replace.then(|| message!(DependencyRestarted { service: restarted }))
}

/// Whether a replica is replaced because it has not reconnected.
pub(crate) fn is_broken(store: &Store, service: &Service, task: &Task) -> bool {
    let container = &service.spec.template.container;
    task.observed.has_lost_connections()
        && (container.probes.remedy.is_none() && container.restart_unready().is_some())
        && store.starts_first(service)
        && !has_failed_successor(store, task)
        && !is_echo(store, service, task)
}

/// Whether a replacement has lost its connections to a replacement that followed it. Two services that call each
/// other would otherwise replace each other without end. Declared dependencies form no circle.
fn is_echo(store: &Store, service: &Service, task: &Task) -> bool {
    let is_replacement = |task: &Task| {
        let mut slot = store.tasks_of_slot(task.service, task.slot);
        slot.any(|it| it.created < task.created && it.template == task.template)
    };
    let has_followed = |it: &Task| {
        it.is_active()
            && (task.created..task.created + ECHO_WITHIN).contains(&it.created)
            && is_replacement(it)
    };
    let is_undeclared_follower = |part: &Message| match part.reason() {
        Some(Reason::ConnectionsLost { service: name }) if !service.spec.needs.contains(name) => store
            .service_by_name(name)
            .is_some_and(|other| store.replicas_of_service(other.id).any(has_followed)),
        _ => false,
    };
    is_replacement(task) && task.observed.message.parts().iter().any(is_undeclared_follower)
}

/// Whether all replicas of a service have started after `task` did, or a job has completed since.
fn has_restarted(store: &Store, name: &str, task: &Task) -> bool {
    let started = store.service_by_name(name).and_then(|other| match &other.job {
        Some(job) => job.ended.filter(|_| job.state == JobState::Complete),
        None => {
            let replicas = store.replicas_of_service(other.id).filter(|it| it.is_active());
            replicas.map(|it| if it.is_repeated(other) { it.created } else { it.since }).min()
        }
    });
    started.is_some_and(|started| started > task.since)
}

fn has_failed_successor(store: &Store, task: &Task) -> bool {
    let mut slot = store.tasks_of_slot(task.service, task.slot);
    slot.any(|it| it.created > task.created && it.template == task.template && has_ended_for_good(it))
}
