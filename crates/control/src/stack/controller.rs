//! Moves the cursor of a deployment: takes steps, rolls back after a failure, and prunes after success.

use std::{collections::BTreeMap, time::Duration};

use model::{
    cluster::ObjectKind,
    command::StepNote,
    message,
    request::{ApiError, ErrorCode, Request},
    service::{RolloutState, Service, cron::cron_of_run},
    stack::{Applied, Cause, Deployment, DeploymentState, Failure, StackObject, StackObjectKind, Step},
    status::Message,
    time::ClusterTime,
};
use planted::Bug;
use store::Store;

use super::{
    live,
    plan::{Direction, change},
    steps::{Executor, Refused, Round, Steps, follows_migration, spec_for},
    verdict::{Verdict, has_returned, is_changed_by_hand, judge},
};
use crate::{reconcile::slot::is_healthy, volumes::loads::migration_ends_by};

/// When a step is tried again that waits for another change, or for the end of a freeze.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The warnings that a deployment stores.
const MAX_NOTES: usize = 200;
/// The bytes of a stored reason, which may quote a container.
const MAX_MESSAGE: usize = 2_048;

/// Checks all steps of a deployment in advance, as if each ended well.
///
/// # Errors
/// The first step for which no order of the others makes room.
pub fn rehearse(executor: &mut impl Executor, deployment: &Deployment) -> Result<(), Refused> {
    let (now, deployment) = (deployment.progress.started, &mut deployment.clone());
    let mut steps = Steps { executor, deployment, now, is_rehearsal: true };
    let mut is_settled = false;
    loop {
        let round = steps.round();
        if is_settled && !round.has_moved {
            round.refused.map_or(Ok(()), Err)?;
            break;
        }
        steps.executor.assume_settled();
        is_settled = true;
    }
    let pending = steps
        .deployment
        .progress
        .steps
        .iter()
        .filter(|(_, step)| step.is_pending)
        .map(|(name, _)| name.as_str());
    if let [first, ..] = &pending.collect::<Vec<_>>()[..] {
        let error =
            ApiError::new(ErrorCode::Invalid, message!(DependencyCycle { name: first, cycle: first }));
        return Err(Refused { object: StackObjectKind::Service.named(*first), error });
    }
    steps.set_crons()?;
    for object in steps.deployment.progress.remove_last.clone() {
        match steps.submit(removal(&object), StepNote::default()) {
            Err(error) if error.code == ErrorCode::Denied => return Err(Refused { object, error }),
            _ => {}
        }
    }
    Ok(())
}

/// Takes all steps of an active deployment that are due, and updates its cursor. Returns when to call again if
/// nothing changes.
pub fn advance(
    executor: &mut impl Executor,
    deployment: &mut Deployment,
    now: ClusterTime,
) -> Option<ClusterTime> {
    let mut controller =
        Controller { steps: Steps { executor, deployment, now, is_rehearsal: false }, wake_at: None };
    if !controller.steps.deployment.progress.is_finishing {
        controller.deploy();
    }
    if controller.steps.deployment.progress.is_finishing {
        controller.finish();
    }
    controller.wake_at
}

struct Controller<'a, E> {
    steps: Steps<'a, E>,
    wake_at: Option<ClusterTime>,
}

/// The first verdict of each kind among the services.
#[derive(Default)]
struct Standing {
    working: Option<Message>,
    blocked: Option<Message>,
    paused: Option<Message>,
    failed: Option<Failure>,
    broken: Option<Failure>,
    changed_by_hand: Option<Message>,
}

/// Why a failed deployment does not roll back now.
enum Obstacle {
    /// Half a migration leaves a database that no release fits.
    MigrationRuns(Message),
    /// A rollback could do more harm than the failure, so a person decides.
    Held(Message),
}

impl<E: Executor> Controller<'_, E> {
    fn deploy(&mut self) {
        let mut refusal = None;
        loop {
            let standing = self.judge();
            let mut held = None;
            if let Some(failure) = standing.failed.clone().or(refusal.take()) {
                let deployment = &*self.steps.deployment;
                if deployment.base.is_none() || deployment.progress.is_returning {
                    return self.fail(failure);
                }
                match self.obstacle() {
                    None => {
                        self.turn_back(failure);
                        continue;
                    }
                    Some(Obstacle::MigrationRuns(why)) => {
                        return self.set(DeploymentState::Running, failure.message.and(why));
                    }
                    Some(Obstacle::Held(why)) => held = Some(failure.message.and(why)),
                }
            }
            let Round { has_moved, waits, refused } = self.steps.round();
            // A first deployment has nothing to keep the crons in step with.
            if self.steps.deployment.progress.from.is_none() {
                drop(self.steps.set_crons());
            }
            if self.steps.executor.is_full() {
                return self.wait(Message::NONE, Some(self.steps.now));
            }
            if has_moved {
                continue;
            }
            if let Some(why) = held.or(standing.paused.clone()) {
                return self.set(DeploymentState::Paused, why);
            }
            // A blocked service would wait for ever for a dependency that is broken or gone.
            let is_lost = standing.broken.is_some() || standing.changed_by_hand.is_some();
            if standing.blocked.is_some() && standing.working.is_none() && is_lost {
                return self.conclude(standing);
            }
            let is_waiting = waits.is_some() || standing.working.is_some() || standing.blocked.is_some();
            match refused {
                Some(Refused { object, error }) if is_waiting || error.code == ErrorCode::Unavailable => {
                    return self.wait(
                        message!(DeploymentWaits { object }).because(error.message),
                        Some(self.steps.now + RETRY_AFTER),
                    );
                }
                Some(Refused { object, error }) => {
                    let message = message!(StepRefused { object }).because(error.message);
                    refusal = Some(Failure { service: object.name, message });
                }
                None if is_waiting => {
                    let retry = waits.is_some().then(|| self.steps.now + RETRY_AFTER);
                    return self.wait(waits.or(standing.working).or(standing.blocked).into(), retry);
                }
                None => return self.conclude(standing),
            }
        }
    }

    fn judge(&mut self) -> Standing {
        let (store, deployment) = (self.steps.executor.store(), &*self.steps.deployment);
        let (mut standing, progress) = (Standing::default(), &deployment.progress);
        for wanted in &deployment.target().services {
            let (service, step) = (wanted.spec.name.clone(), progress.steps.get(&wanted.spec.name));
            // A rollback waits only for what it restores.
            if step.map_or(progress.is_returning, |step| step.is_pending) {
                continue;
            }
            match judge(store, deployment, wanted, self.steps.now) {
                Verdict::Ready => {}
                Verdict::Working(at) => {
                    self.wake_at = self.wake_at.into_iter().chain(at).min();
                    standing.working.get_or_insert_with(|| {
                        let tasks = store
                            .service_by_name(&service)
                            .into_iter()
                            .flat_map(|it| store.tasks_of_service(it.id));
                        let pending =
                            tasks.filter(|task| task.is_active()).find_map(|task| task.pending.as_ref());
                        message!(DeploymentWaits { object: StackObjectKind::Service.named(service) })
                            .because(pending.map(|it| &it.message))
                    });
                }
                Verdict::Blocked => {
                    _ = standing.blocked.get_or_insert(message!(DeploymentWaits {
                        object: StackObjectKind::Service.named(service)
                    }))
                }
                Verdict::Paused(why) => _ = standing.paused.get_or_insert(why),
                Verdict::Failed(_) if planted::is(Bug::StackFailureIgnored) => {}
                Verdict::Failed(message) => _ = standing.failed.get_or_insert(Failure { service, message }),
                Verdict::Broken(message) => _ = standing.broken.get_or_insert(Failure { service, message }),
                Verdict::ChangedByHand => {
                    _ = standing.changed_by_hand.get_or_insert(message!(ChangedByHand { service }))
                }
            }
        }
        standing
    }

    /// The services that still have what this deployment gave them.
    fn changed<'s>(&'s self, store: &'s Store) -> impl Iterator<Item = (&'s Service, &'s Applied)> {
        let applied = self.steps.deployment.progress.steps.values().filter_map(|step| step.applied.as_ref());
        let services = applied
            .filter_map(|applied| Some((store.service(applied.id).filter(|it| !it.removing)?, applied)));
        services.filter(|(live, applied)| {
            applied.is_release && !has_returned(live, applied) && !is_changed_by_hand(live, applied)
        })
    }

    fn obstacle(&mut self) -> Option<Obstacle> {
        let (store, now) = (&self.steps.executor.store().clone(), self.steps.now);
        let hook = self.changed(store).find_map(|(live, _)| {
            Some((live.spec.name.clone(), migration_ends_by(store, live).filter(|end| *end > now)?))
        });
        if let Some((service, end)) = hook {
            self.wake_at = self.wake_at.into_iter().chain([end]).min();
            return Some(Obstacle::MigrationRuns(message!(DeploymentWaits {
                object: format!("the migration of service {service}")
            })));
        }
        if let Some(why) = self.changed(store).find_map(|(live, _)| self.steps.running_migration(store, live))
        {
            return Some(Obstacle::MigrationRuns(why));
        }
        let (deployment, stack) = (&*self.steps.deployment, &self.steps.deployment.revision.stack);
        // Also a release that a superseded deployment has made before the migration.
        let is_changed =
            |step: &Step| step.is_pending || step.applied.as_ref().is_some_and(|it| it.is_release);
        let specs = deployment.revision.services.iter().map(|it| &*it.spec);
        let mut changed = specs.filter(|spec| {
            spec.job.is_none() && deployment.progress.steps.get(&spec.name).is_some_and(is_changed)
        });
        if let Some(spec) = changed.find(|spec| {
            spec.update.failure_action.pauses_after_migration() && follows_migration(store, deployment, spec)
        }) {
            return Some(Obstacle::Held(message!(StackHeldByMigration { service: spec.name, stack })));
        }
        let held =
            self.changed(store).filter(|(live, _)| live.rollout.is_some()).find_map(|(live, applied)| {
                let service = &live.spec.name;
                let serves = || {
                    store
                        .replicas_of_service(live.id)
                        .any(|task| task.is_active() && store.is_current(task) && is_healthy(store, task))
                };
                if live.is_held_by_migration() {
                    Some(message!(StackHeldByMigration { service, stack }))
                } else if live.stays_with_data(store.tasks_of_service(live.id)) {
                    Some(message!(StackHeldByData { service, stack }))
                } else if let Some(rollout) =
                    live.rollout.as_ref().filter(|it| it.state == RolloutState::Paused)
                {
                    Some(
                        message!(ServicePaused { service })
                            .because(&rollout.message)
                            .and(message!(StackPauseAdvice { service, stack })),
                    )
                } else {
                    (applied.was_down && serves()).then(|| message!(StackHeldByOutage { service, stack }))
                }
            });
        held.map(Obstacle::Held)
    }

    /// Replaces the steps by those that lead to the base. What somebody has changed since stays.
    fn turn_back(&mut self, failure: Failure) {
        let (store, deployment) = (self.steps.executor.store(), &mut *self.steps.deployment);
        let taken = std::mem::take(&mut deployment.progress.steps);
        deployment.progress.is_returning = true;
        deployment.progress.failure =
            Some(Failure { message: failure.message.clipped(MAX_MESSAGE), ..failure });
        deployment.progress.stepped = self.steps.now;
        deployment.progress.remove_last.clear();
        deployment.progress.remove_first.clear();
        let (base, mut steps) = (deployment.target().clone(), BTreeMap::new());
        for (name, Step { applied, keeps_count, .. }) in taken {
            let Some(applied) = applied else { continue };
            let live = live::service(store, &base.stack, &name);
            let is_taken = store.service_by_name(&name).is_some_and(|other| other.id != applied.id);
            if is_taken || live.map_or(!applied.is_removal, |live| is_changed_by_hand(live, &applied)) {
                add_note(&mut deployment.progress.notes, message!(ChangedByHand { service: name }));
                continue;
            }
            // A job that has ended stays with its logs, and its predecessor does not run on what it has left.
            if live.is_some_and(|live| live.job.as_ref().is_some_and(|job| job.is_over()))
                && base.service(&name).is_none_or(|it| it.spec.job.is_some())
            {
                continue;
            }
            let Some(wanted) = base.service(&name) else {
                if !planted::is(Bug::StackKeepsNewServices) {
                    deployment.progress.remove_first.insert(name);
                }
                continue;
            };
            deployment.progress.steps.insert(name.clone(), Step { keeps_count, ..Step::default() });
            let spec = spec_for(store, deployment, wanted, live);
            let is_pending = change(store, live, (&spec, wanted), Direction::Back).is_some();
            let applied = live.map(|live| Applied { release: live.template, is_release: false, ..applied });
            if is_pending || live.is_some_and(|live| live.job.is_none()) {
                steps.insert(name, Step { is_pending, keeps_count, applied });
            }
        }
        deployment.progress.steps = steps;
    }

    /// Nothing is on its way any more.
    fn conclude(&mut self, standing: Standing) {
        let store = self.steps.executor.store().clone();
        let deployment = &mut *self.steps.deployment;
        let stack = deployment.revision.stack.clone();
        if let Some((name, _)) = deployment.progress.steps.iter().find(|(_, step)| step.is_pending) {
            let waits = message!(DeploymentWaits { object: StackObjectKind::Service.named(name) });
            return self.set(DeploymentState::Paused, waits.because(standing.broken.map(|it| it.message)));
        }
        if deployment.progress.is_returning {
            let leaving =
                deployment.progress.remove_first.iter().filter_map(|name| store.service_by_name(name));
            let leaving = leaving
                .filter(|it| it.removing)
                .map(|it| StackObjectKind::Service.named(&it.spec.name))
                .next();
            return match leaving {
                Some(object) => self.wait(message!(DeploymentWaits { object }), None),
                None => self.set(DeploymentState::RolledBack, Message::NONE),
            };
        }
        if let Err(Refused { object, error }) = self.steps.set_crons() {
            let why = message!(StepRefused { object }).because(error.message);
            return match error.code {
                ErrorCode::Unavailable => self.wait(why, Some(self.steps.now + RETRY_AFTER)),
                _ => self.set(DeploymentState::Paused, why),
            };
        }
        if let Some(failure) = standing.broken {
            return self.fail(failure);
        }
        if let Some(why) = standing.changed_by_hand {
            return self.set(DeploymentState::Superseded, why);
        }
        let deployment = &mut *self.steps.deployment;
        for service in deployment.revision.services.iter().filter(|service| service.pin.is_none()) {
            let live = live::service(&store, &stack, &service.spec.name);
            let pin = live
                .filter(|it| it.spec.template.container.image == service.spec.template.container.image)
                .and_then(|live| live.pins.get(&live.template));
            deployment.progress.pins.extend(pin.map(|pin| (service.spec.name.clone(), pin.clone())));
        }
        deployment.progress.is_finishing = true;
        deployment.progress.is_good = deployment.revision.cause != Cause::Removal;
    }

    /// Removes crons, then services, and when those are gone what they held.
    fn finish(&mut self) {
        let revision = self.steps.deployment.revision.clone();
        let is_removal = revision.cause == Cause::Removal;
        let store = self.steps.executor.store().clone();
        // A migration needs its database until its end.
        let mut jobs = live::services(&store, &revision.stack).filter(|_| is_removal);
        if let Some(why) = jobs.find_map(|job| self.steps.running_migration(&store, job)) {
            return self.wait(why, None);
        }
        let is_stored =
            store.stack(&revision.stack).is_some_and(|it| it.newest().revision.number == revision.number);
        for object in self.steps.deployment.progress.remove_last.clone() {
            let store = self.steps.executor.store().clone();
            let is_workload = matches!(object.kind, StackObjectKind::Cron | StackObjectKind::Service);
            if !is_workload && self.waits_for_removals() {
                return;
            }
            if object.kind.item().is_some() && !is_removal && !is_stored {
                // The earlier revisions, which may need it, are known when this one is stored.
                return self.wait(Message::NONE, Some(self.steps.now));
            }
            let job = store.service_by_name(&object.name).filter(|_| object.kind == StackObjectKind::Service);
            if let Some(why) = job.and_then(|job| self.steps.running_migration(&store, job)) {
                return self.wait(why, None);
            }
            let is_old =
                created(&store, &object).is_some_and(|at| at <= self.steps.deployment.progress.started);
            let step = self
                .steps
                .deployment
                .progress
                .steps
                .get(&object.name)
                .filter(|_| object.kind == StackObjectKind::Service);
            let went_first =
                step.and_then(|step| step.applied.as_ref()).is_some_and(|applied| applied.is_removal);
            let note = match needed_by(&store, &revision.stack, &object).filter(|_| !is_removal) {
                _ if !is_old && went_first => message!(Pruned { object }),
                _ if !is_old => Message::NONE,
                Some(revision) => {
                    message!(NotPruned { object }).because(message!(UsedByRevision { revision }))
                }
                None => match self.steps.submit(removal(&object), StepNote::default()) {
                    Ok(()) if is_removal => Message::NONE,
                    Ok(()) => message!(Pruned { object }),
                    Err(error) if error.code == ErrorCode::Unavailable => {
                        return self.wait(error.message, Some(self.steps.now + RETRY_AFTER));
                    }
                    Err(error) => message!(NotPruned { object }).because(error.message),
                },
            };
            let progress = &mut self.steps.deployment.progress;
            progress.remove_last.remove(&object);
            add_note(&mut progress.notes, note);
        }
        if self.waits_for_removals() {
            return;
        }
        let progress = &self.steps.deployment.progress;
        match is_removal && !live::is_empty(self.steps.executor.store(), &revision.stack) {
            true => self.set(
                DeploymentState::Failed,
                Message::join(progress.notes.iter())
                    .and(message!(StackRemovedInPart { stack: revision.stack })),
            ),
            false => self.set(DeploymentState::Succeeded, Message::NONE),
        }
    }

    /// Waits until the removed services are gone. The removal of a stack ends the runs of its crons too.
    fn waits_for_removals(&mut self) -> bool {
        let (store, revision) = (self.steps.executor.store().clone(), self.steps.deployment.revision.clone());
        let runs =
            live::labelled(&store, &revision.stack).filter(|it| !it.removing && !live::is_declared(it));
        for run in runs.filter(|run| {
            revision.cause == Cause::Removal && store.cron_by_name(cron_of_run(&run.spec.name)).is_none()
        }) {
            drop(self.steps.submit(Request::RemoveService(run.id.to_string()), StepNote::default()));
        }
        let leaving =
            live::labelled(self.steps.executor.store(), &revision.stack).find(|service| service.removing);
        let Some(object) = leaving.map(|it| StackObjectKind::Service.named(&it.spec.name)) else {
            return false;
        };
        self.wait(message!(DeploymentWaits { object }), None);
        true
    }

    fn fail(&mut self, failure: Failure) {
        let message = failure.message.clipped(MAX_MESSAGE);
        match &mut self.steps.deployment.progress.failure {
            Some(_) => self.set(DeploymentState::Failed, message),
            first => {
                *first = Some(Failure { message, ..failure });
                self.set(DeploymentState::Failed, Message::NONE);
            }
        }
    }

    fn wait(&mut self, why: Message, until: Option<ClusterTime>) {
        self.wake_at = self.wake_at.into_iter().chain(until).min();
        let is_returning = self.steps.deployment.progress.is_returning;
        self.set(if is_returning { DeploymentState::RollingBack } else { DeploymentState::Running }, why);
    }

    /// The message begins with the first failure, if there was one.
    fn set(&mut self, state: DeploymentState, why: Message) {
        let progress = &mut self.steps.deployment.progress;
        let failure = progress.failure.as_ref().map(|failure| failure.message.clone());
        (progress.state, progress.message) =
            (state, Message::join([failure, Some(why.clipped(MAX_MESSAGE))]));
        progress.ended = (!state.is_active()).then_some(self.steps.now);
    }
}

fn add_note(notes: &mut Vec<Message>, note: Message) {
    if !note.is_empty() && notes.len() < MAX_NOTES {
        notes.push(note);
    }
}

fn removal(StackObject { kind, name }: &StackObject) -> Request {
    match (kind, kind.item()) {
        (_, Some(kind)) => Request::delete(ObjectKind::Item(kind), name),
        (StackObjectKind::Cron, _) => Request::delete(ObjectKind::Cron, name),
        (StackObjectKind::Network, _) => Request::delete(ObjectKind::Network, name),
        _ => Request::RemoveService(name.clone()),
    }
}

/// When the object of this name was created; `None`: there is none.
fn created(store: &Store, StackObject { kind, name }: &StackObject) -> Option<ClusterTime> {
    match (kind, kind.item()) {
        (_, Some(kind)) => store.item(kind, name).map(|item| item.created),
        (StackObjectKind::Cron, _) => store.cron_by_name(name).map(|cron| cron.created),
        (StackObjectKind::Network, _) => store.network_by_name(name).map(|network| network.created),
        _ => store.service_by_name(name).map(|service| service.created),
    }
}

/// The newest good revision that mounts this secret or config. A rollback could not recreate its value. Secrets are
/// kept only for the previous good revision, so that the next deployment prunes them.
fn needed_by(store: &Store, stack: &str, object: &StackObject) -> Option<u64> {
    let (kind, (_, earlier)) = (object.kind.item()?, store.stack(stack)?.deployments.split_last()?);
    let good = earlier.iter().rev().filter(|it| it.progress.is_good);
    let mut kept = good.take(if object.kind == StackObjectKind::Secret { 1 } else { usize::MAX });
    kept.find(|it| it.revision.uses_item(kind, &object.name)).map(|it| it.revision.number)
}
