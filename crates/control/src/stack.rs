//! A stack is deployed as one release: when the managers take one of its services back, those that the same deployment changed
//! follow. So a deployment ends as a whole, whatever becomes of the client that began it.
//! A service whose migration runs, and those that it needs, follow when that has ended.
//!
//! A stack is no object of the cluster. The labels of its services say what came together.

use std::cell::OnceCell;

use model::{
    access::identity::Identity,
    command::Decision,
    message,
    service::{
        RolloutState, Service, ServiceSpec,
        release::{Release, ReleaseResult},
    },
    stack::{Deployment, deployment},
    status::Message,
    time::ClusterTime,
};
use store::Store;

use crate::{
    order,
    pass::{Key, Pass},
    reports,
    volumes::loads,
};

/// A service that somebody else changes at the same moment is looked at again after so long.
const AGAIN: std::time::Duration = std::time::Duration::from_secs(1);
/// A deployment may still send declarations for so long after one of its services has gone back.
const STILL_SENT: std::time::Duration = std::time::Duration::from_secs(3_600);

/// Takes back what came with the release that the managers took from this service.
pub(crate) fn follow(pass: &mut Pass<'_>, failed: &Service) {
    let Some(failure) = Failure::of(pass.store, failed) else { return };
    let (store, now) = (pass.store, pass.now);
    // Half a migration is a database that no release fits: it and what it needs follow afterwards.
    let migrates = |it: &&Service| {
        if deployment(&it.spec) != Some(failure.deployment) {
            return false;
        }
        // One that has a node may have begun while no manager led.
        let is_placed = loads::migration_ends_by(store, it).is_some();
        loads::is_migrating(store, it, now)
            || (is_placed && reports::are_awaited(pass, it, Key::Service(failed.id)))
    };
    let held = store.services().filter(migrates).flat_map(|it| order::needed(store, it).chain([it]));
    let held: Vec<_> = held.map(|it| it.id).collect();
    for service in store.services().filter(|service| failure.takes_back(store, service)) {
        if pass.is_full() {
            break;
        }
        if !held.contains(&service.id) {
            roll_back(pass, service, failure_of(failed), failed);
        }
        pass.wake(pass.now + AGAIN, Key::Service(failed.id));
        // Its rollout asks for no timer meanwhile, and goes on if the failure ceases to count.
        pass.wake(pass.now + AGAIN, Key::Service(service.id));
    }
}

fn failure_of(failed: &Service) -> Message {
    message!(DeploymentFailed { service: failed.spec.name })
}

/// Takes a service back, after those of its deployment that have got one of its ports: otherwise it
/// would go back without that port, and nobody would have it in the end.
pub(crate) fn roll_back(pass: &mut Pass<'_>, service: &Service, reason: Message, failed: &Service) {
    let mut all = vec![service];
    let is_taker = |other: &Service, all: &[&Service]| {
        let mut ports = all.iter().flat_map(|it| &it.previous).flat_map(|previous| &previous.ports);
        all.iter().all(|it| it.id != other.id)
            && ports.any(|port| other.spec.ports.iter().any(|own| own.clashes(port)))
            && brought_by(service).is_some_and(|own| came_with(pass.store, other, own))
    };
    while let Some(taker) = pass.store.services().find(|other| is_taker(other, &all)) {
        all.push(taker);
    }
    // A second change of a service in one plan would be refused.
    let is_changed = |decision: &Decision| {
        matches!(decision, Decision::SetRollout { service: id, .. } | Decision::RollBack { service: id, .. }
            if all.iter().any(|it| it.id == *id))
    };
    if pass.decisions.iter().any(is_changed) {
        return pass.wake(pass.now + AGAIN, Key::Service(service.id));
    }
    // A manager of an earlier release would skip the field, and its state would diverge.
    let versions = || pass.store.members().filter(|it| !it.is_unheard()).map(|it| &it.version);
    let keeps_secrets = versions().min() == versions().max();
    for it in all.iter().rev() {
        let reason = if it.id == service.id { reason.clone() } else { failure_of(failed) };
        pass.decisions.push(Decision::RollBack {
            service: it.id,
            expected: it.generation,
            reason,
            keeps_secrets,
        });
    }
}

/// The deployment that has brought a service's newest release, or a job that is no cron's.
pub(crate) fn brought_by(service: &Service) -> Option<Deployment<'_>> {
    deployment(&service.spec).filter(|own| match &service.job {
        Some(job) => job.cron.is_none(),
        // A later update keeps the labels.
        None => service.previous.as_ref().is_some_and(|previous| deployment(previous) != Some(*own)),
    })
}

/// Whether `other` goes back from what was deployed with the newest of `one`, or before that.
pub(crate) fn has_left_deployment(one: &Service, other: &Service) -> bool {
    let state = other.rollout.as_ref().map(|rollout| rollout.state);
    let left = other.releases.iter().rfind(|release| release.number < other.template);
    let left =
        left.and_then(|left| deployment(&left.spec)).filter(|left| deployment(&other.spec) != Some(*left));
    // The job of an earlier deployment is made again on the way back. A release that a later one
    // has resumed keeps its label.
    let time = |text: &str| text.parse::<u64>().ok();
    let is_resumed = one.rollout.as_ref().is_some_and(|rollout| rollout.resumed.is_some());
    matches!(state, Some(RolloutState::RollingBack | RolloutState::RolledBack))
        && left
            .zip(brought_by(one))
            .is_some_and(|(left, own)| left.0 == own.0 && (is_resumed || time(left.1) <= time(own.1)))
}

/// Whether a service is about to follow another one of its deployment back.
pub(crate) fn follows_back(store: &Store, service: &Service, failed: &Service) -> bool {
    Failure::of(store, failed).is_some_and(|failure| failure.takes_back(store, service))
}

/// The services that the managers have taken back, found when they are first asked for.
#[derive(Default)]
pub(crate) struct Failed<'s>(OnceCell<Vec<&'s Service>>);

impl<'s> Failed<'s> {
    /// The one that a service with a rollout is to follow back.
    pub(crate) fn before(&self, store: &'s Store, service: &Service) -> Option<&'s Service> {
        brought_by(service).filter(|_| service.is_rolling())?;
        let all = self.0.get_or_init(|| {
            store.services().filter(|it| !it.removing && Failure::of(store, it).is_some()).collect()
        });
        all.iter().copied().find(|failed| follows_back(store, service, failed))
    }
}

/// A deployment that the managers have taken back in one of its services.
struct Failure<'s> {
    deployment: Deployment<'s>,
    /// When that service began to go back.
    at: ClusterTime,
}

impl<'s> Failure<'s> {
    /// The newest one of a service, for as long as others have to follow. A person who goes back
    /// means this service alone.
    fn of(store: &Store, service: &'s Service) -> Option<Self> {
        let (back, left) = service.releases.windows(2).rev().find_map(|pair| {
            let [failed, back] = pair else { return None };
            let left = deployment(&failed.spec).filter(|_| failed.result == ReleaseResult::RolledBack)?;
            // A release by hand keeps the labels of the last deployment, and so does its way back.
            // One from an old export has those of an even earlier deployment.
            let time = |it: Deployment<'_>| it.1.parse::<u64>().ok();
            let is_newer = deployment(&back.spec).and_then(time) < time(left);
            (is_by_managers(back) && is_newer).then_some((back, left))
        })?;
        let own = deployment(&service.spec);
        // A later release ends it, unless that was by hand and another service is at its hook.
        let mut since = service.releases.iter().filter(|release| release.number >= back.number);
        let is_by_hand = since.all(|release| deployment(&release.spec) == own);
        let waits = |other: &Service| {
            other.rollout.as_ref().is_some_and(|rollout| rollout.hook.is_some())
                && came_with(store, other, left)
        };
        let is_open = back.number == service.template || (is_by_hand && store.services().any(waits));
        (is_open && own != Some(left)).then_some(Self { deployment: left, at: back.at })
    }

    /// Whether a service has to follow. A release that comes much later is one by hand: it keeps
    /// the labels, and its way back leads past a release that is not done.
    fn takes_back(&self, store: &Store, service: &Service) -> bool {
        came_with(store, service, self.deployment)
            && service.release(service.template).is_none_or(|release| release.at <= self.at + STILL_SENT)
    }
}

/// Whether a service has its newest release from a deployment, and the managers may take that back.
fn came_with(store: &Store, service: &Service, wanted: Deployment<'_>) -> bool {
    let is_it = |spec: &ServiceSpec| deployment(spec) == Some(wanted);
    // One that only got other replicas or ports would return to the deployment before last. A
    // person who has returned to this one since means this service alone.
    let release = service.release(service.template);
    is_it(&service.spec)
        && service.previous.as_ref().is_some_and(|previous| !is_it(previous))
        && release.is_none_or(|it| is_it(&it.spec) && (it.returns_to.is_none() || is_by_managers(it)))
        && service.rollout.as_ref().is_none_or(|rollout| rollout.state != RolloutState::RollingBack)
        && !service.removing
        && !stays_with_migration(service, wanted)
        && !service.stays_with_data(store.tasks_of_service(service.id))
}

/// Whether only a person may take a service back past its migration. A policy that is changed after
/// the deployment does not take that back after all.
fn stays_with_migration(service: &Service, wanted: Deployment<'_>) -> bool {
    let mut own = service.releases.iter().filter(|it| deployment(&it.spec) == Some(wanted));
    let did_pause = own.any(|it| it.spec.update.failure_action.pauses_after_migration());
    service.is_held_by_migration() || (did_pause && !service.migrations_that_stay(None).is_empty())
}

fn is_by_managers(release: &Release) -> bool {
    matches!(release.by, Some(Identity::Manager(_)))
}
