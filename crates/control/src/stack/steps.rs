//! Takes the steps of a deployment whose dependencies are ready.
//!
//! Steps have no fixed order beyond `depends_on`. One that is refused, such as for a quota or a volume that another
//! service still has, is tried again after the others.

use std::sync::Arc;

use model::{
    cluster::Object,
    command::StepNote,
    message,
    request::{ApiError, DifferenceKind, ErrorCode, Request},
    service::{Mode, Service, ServiceSpec, TemplateVersion, job::JobState, task::Task},
    stack::{Applied, Deployment, StackObject, StackObjectKind, StackService},
    status::Message,
    time::ClusterTime,
    traffic::route::IngressPort,
};
use planted::Bug;
use store::Store;

use super::{
    live,
    plan::{Direction, change, changed_cron, desired, has_other_contents, keep_count, live_cron},
    verdict::has_returned,
};
use crate::reconcile::slot::{fits_nowhere, has_engine, is_healthy, is_on_lost_node};

/// Checks the steps of a deployment, and applies them to a copy of the state.
pub trait Executor {
    /// The state after the steps so far.
    fn store(&self) -> &Store;

    /// Takes a step. `is_rollback`: the managers take it by themselves, so no role or policy is asked.
    ///
    /// # Errors
    /// The request would be refused to the revision's author.
    fn submit(&mut self, request: Request, note: StepNote, is_rollback: bool) -> Result<(), ApiError>;

    /// Whether one log entry holds no more steps.
    fn is_full(&self) -> bool;

    /// Continues as if all steps so far had ended well.
    fn assume_settled(&mut self);
}

/// A step that was refused.
#[derive(Debug)]
pub struct Refused {
    /// What the step is about.
    pub object: StackObject,
    /// Why.
    pub error: ApiError,
}

/// What became of one round over the pending steps.
#[derive(Default)]
pub(super) struct Round {
    pub(super) has_moved: bool,
    /// What the first step waits for that only needs time.
    pub(super) waits: Option<Message>,
    /// The first step that was refused.
    pub(super) refused: Option<Refused>,
}

pub(super) struct Steps<'a, E> {
    pub(super) executor: &'a mut E,
    pub(super) deployment: &'a mut Deployment,
    pub(super) now: ClusterTime,
    /// No step waits for a container or a freeze.
    pub(super) is_rehearsal: bool,
}

impl<E: Executor> Steps<'_, E> {
    /// Tries each pending step once.
    pub(super) fn round(&mut self) -> Round {
        let (mut round, target) = (Round::default(), self.deployment.target().clone());
        for name in self.deployment.progress.remove_first.clone() {
            let store = self.executor.store().clone();
            let Some(live) = live::service(&store, &target.stack, &name).filter(|live| {
                live.created <= self.deployment.progress.started || self.deployment.progress.is_returning
            }) else {
                continue;
            };
            match self.running_migration(&store, live) {
                Some(waits) => round.waits = round.waits.or(Some(waits)),
                None => round.note(&name, self.remove(live)),
            }
        }
        for wanted in &target.services {
            let name = &wanted.spec.name;
            if !self.is_pending(name)
                || wanted.spec.needs.iter().any(|other| self.is_pending(other))
                || self.executor.is_full()
            {
                continue;
            }
            let store = self.executor.store().clone();
            match self.waits(&store, wanted) {
                Some(waits) => round.waits = round.waits.or(Some(waits)),
                None => round.note(name, self.step(&store, wanted)),
            }
        }
        round
    }

    /// Gives the crons their specs.
    pub(super) fn set_crons(&mut self) -> Result<(), Refused> {
        let (target, direction) = (self.deployment.target().clone(), Direction::of(self.deployment));
        for wanted in &target.crons {
            let (store, object) = (self.executor.store(), StackObjectKind::Cron.named(&wanted.name));
            let live = live_cron(store, &target.stack, &wanted.name);
            if live.is_none() && store.cron_by_name(&wanted.name).is_some() {
                let error = ApiError::new(
                    ErrorCode::Invalid,
                    message!(NameOfOtherStack { kind: "cron", name: wanted.name }),
                );
                return Err(Refused { object, error });
            }
            if let Some(spec) = changed_cron(store, wanted, live, direction) {
                let set = self.submit(Request::put(Object::Cron(Arc::new(spec))), StepNote::default());
                set.map_err(|error| Refused { object, error })?;
                self.deployment.progress.crons.insert(wanted.name.clone());
            }
        }
        Ok(())
    }

    pub(super) fn submit(&mut self, request: Request, note: StepNote) -> Result<(), ApiError> {
        self.executor.submit(request, note, self.deployment.progress.is_returning)
    }

    fn is_pending(&self, name: &str) -> bool {
        self.deployment.progress.steps.get(name).is_some_and(|step| step.is_pending)
    }

    /// What a step waits for; `None`: it is due.
    fn waits(&self, store: &Store, wanted: &StackService) -> Option<Message> {
        let (spec, progress, stack) =
            (&wanted.spec, &self.deployment.progress, &self.deployment.revision.stack);
        let waits_for = |service: &Service| {
            message!(DeploymentWaits { object: format!("service {}", service.spec.name) })
        };
        let live = live::service(store, stack, &spec.name);
        if live.is_none() {
            // Its predecessor may still write to the same directory.
            let names = progress.remove_first.iter().chain([&spec.name]);
            let leaving = names
                .filter_map(|name| store.service_by_name(name))
                .find(|it| it.removing || (it.spec.name != spec.name && it.created <= progress.started));
            if let Some(leaving) = leaving {
                return Some(waits_for(leaving));
            }
        }
        if self.is_rehearsal || progress.is_returning {
            return None;
        }
        // The tasks of a new service wait for their dependencies by themselves.
        let needed = spec
            .needs
            .iter()
            .filter(|_| live.is_some() || spec.job.is_some())
            .filter_map(|name| live::service(store, stack, name));
        for needed in needed {
            let has_arrived = |task: &Task| {
                task.is_active() && store.is_current(task) && (is_healthy(store, task) || fits_nowhere(task))
            };
            let applied = progress.steps.get(&needed.spec.name).and_then(|step| step.applied.as_ref());
            let is_due = match (&needed.job, &needed.rollout) {
                // A deployment that pauses for this failure continues only with the other services.
                _ if applied.is_some_and(|applied| has_returned(needed, applied)) => false,
                (Some(job), _) => {
                    job.state == JobState::Complete || live.is_none() || planted::is(Bug::StackSkipsMigration)
                }
                (None, Some(rollout)) if rollout.state.is_open() => {
                    spec.job.is_none() && store.replicas_of_service(needed.id).any(has_arrived)
                }
                (None, _) => true,
            };
            if !is_due {
                return Some(waits_for(needed));
            }
        }
        spec.job.as_ref().and_then(|_| self.job_waits(store, spec, live))
    }

    /// A migration is not stopped midway, and does not run days before the service that needs it.
    fn job_waits(&self, store: &Store, spec: &ServiceSpec, live: Option<&Service>) -> Option<Message> {
        let target = self.deployment.target();
        // A job that the revision lacks may be the same one under its former name.
        let dropped =
            live::services(store, &target.stack).filter(|it| target.service(&it.spec.name).is_none());
        let is_awaited = target.specs().any(|other| other.needs.contains(&spec.name));
        let running = live
            .into_iter()
            .chain(dropped.filter(|_| is_awaited))
            .find_map(|job| self.running_migration(store, job));
        // The successor of a replica that is stopping would have to wait for the whole job.
        let stops = |task: &Task| {
            !task.desired.has_container()
                && task.may_have_container()
                && has_engine(store, task)
                && !is_on_lost_node(store, task)
        };
        let mut dependents = live::services(store, &target.stack)
            .filter(|it| live.is_some() && it.spec.needs.contains(&spec.name));
        let stopping = dependents.find(|it| it.is_rolling() && store.tasks_of_service(it.id).any(stops));
        running
            .or_else(|| {
                Some(message!(DeploymentWaits { object: format!("service {}", stopping?.spec.name) }))
            })
            .or_else(|| runs_ahead_of_freeze(store, self.deployment, &spec.name))
    }

    /// The reason to wait, if this is a job that has begun and that a service or cron waits for.
    pub(super) fn running_migration(&self, store: &Store, job: &Service) -> Option<Message> {
        let (name, stack) = (&job.spec.name, &self.deployment.revision.stack);
        // Also between two tries, and between the end of its last task and the end of the job.
        let is_begun = |task: &Task| task.has_run() || (task.is_active() && task.node.is_some());
        let has_begun = !self.is_rehearsal
            && job.job.as_ref().is_some_and(|job| !job.is_over())
            && store.tasks_of_service(job.id).any(is_begun);
        let is_awaited = || {
            let live = live::services(store, stack)
                .map(|it| &*it.spec)
                .chain(live::crons(store, stack).map(|it| &*it.spec.job));
            let earlier =
                store.stack(stack).into_iter().flat_map(|stack| stack.revisions()).flat_map(|it| it.specs());
            live.chain(earlier).chain(self.deployment.revision.specs()).any(|spec| spec.needs.contains(name))
        };
        (has_begun && is_awaited()).then(|| message!(JobStillRuns { name }))
    }

    fn step(&mut self, store: &Store, wanted: &StackService) -> Result<(), ApiError> {
        let (name, direction) = (&wanted.spec.name, Direction::of(self.deployment));
        let live = live::service(store, &self.deployment.revision.stack, name);
        let spec = spec_for(store, self.deployment, wanted, live);
        let pin = wanted
            .pin
            .clone()
            .filter(|_| spec.template.container.image == wanted.spec.template.container.image);
        let note = StepNote { pin, ..StepNote::default() };
        match (change(store, live, (&spec, wanted), direction), live) {
            (None, _) => {}
            (Some(DifferenceKind::Update), Some(live)) => {
                self.free_ports(&spec)?;
                self.update(live, spec, wanted, note)?;
            }
            (Some(_), Some(live)) => return self.remove(live),
            (Some(_), None) => {
                self.free_ports(&spec)?;
                self.submit(Request::CreateService(Arc::new(spec)), note)?;
                self.note_applied(name, None);
            }
        }
        self.deployment.progress.steps.entry(name.clone()).or_default().is_pending = false;
        Ok(())
    }

    fn update(
        &mut self,
        live: &Service,
        mut spec: ServiceSpec,
        wanted: &StackService,
        mut note: StepNote,
    ) -> Result<(), ApiError> {
        if Direction::of(self.deployment) == Direction::Forward {
            note.follows_migration = follows_migration(self.executor.store(), self.deployment, &spec);
        } else {
            let present = &live.spec.template;
            let is_same = spec.template.container == present.container
                && (&spec.template.placement, &spec.template.restart)
                    == (&present.placement, &present.restart);
            if is_same && (spec.template.force == present.force || !has_other_contents(live, wanted)) {
                spec.template.force = present.force.wrapping_add(u64::from(has_other_contents(live, wanted)));
            }
            (note.is_rollback, note.returns_to) = (true, same_release(live, wanted));
        }
        self.redeclare(live, spec, note)
    }

    fn redeclare(&mut self, live: &Service, spec: ServiceSpec, note: StepNote) -> Result<(), ApiError> {
        let expected = self.executor.store().service(live.id).map_or(live.generation, |it| it.generation);
        self.submit(
            Request::UpdateService {
                service: live.id.to_string(),
                expected,
                spec: Arc::new(spec),
                keeps_image: false,
            },
            note,
        )?;
        self.note_applied(&live.spec.name, Some(live));
        Ok(())
    }

    /// Takes the published ports of a spec from services of the stack whose pending step gives them up, so that
    /// two services can exchange ports.
    fn free_ports(&mut self, spec: &ServiceSpec) -> Result<(), ApiError> {
        let (store, target) = (self.executor.store().clone(), self.deployment.target().clone());
        let is_taken = |held: &IngressPort| spec.ports.iter().any(|port| port.clashes(held));
        for other in target
            .services
            .iter()
            .filter(|it| it.spec.name != spec.name && !it.spec.ports.iter().any(is_taken))
        {
            let live = live::service(&store, &target.stack, &other.spec.name);
            if let Some(live) =
                live.filter(|it| self.is_pending(&it.spec.name) && it.spec.ports.iter().any(is_taken))
            {
                let mut freed = (*live.spec).clone();
                freed.ports.retain(|port| !is_taken(port));
                self.redeclare(live, freed, StepNote::default())?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, live: &Service) -> Result<(), ApiError> {
        self.submit(Request::RemoveService(live.id.to_string()), StepNote::default())?;
        let applied = Applied {
            id: live.id,
            release: live.template,
            is_release: false,
            is_removal: true,
            was_down: false,
        };
        let progress = &mut self.deployment.progress;
        progress.steps.entry(live.spec.name.clone()).or_default().applied = Some(applied);
        progress.stepped = self.now;
        Ok(())
    }

    /// Records that a service was created or updated. `before`: the service until then.
    fn note_applied(&mut self, name: &str, before: Option<&Service>) {
        let store = self.executor.store();
        let Some(live) = store.service_by_name(name) else { return };
        let step = self.deployment.progress.steps.entry(name.to_owned()).or_default();
        let earlier = step.applied.as_ref().filter(|it| it.id == live.id);
        let is_down = |it: &Service| {
            it.spec.mode != Mode::Replicated(0)
                && !store.replicas_of_service(it.id).any(|task| task.is_active() && is_healthy(store, task))
        };
        step.applied = Some(Applied {
            id: live.id,
            release: live.template,
            is_release: before.is_none_or(|it| it.template != live.template)
                || earlier.is_some_and(|it| it.is_release),
            is_removal: false,
            was_down: earlier.map_or_else(|| before.is_some_and(is_down), |it| it.was_down),
        });
        self.deployment.progress.stepped = self.now;
    }
}

impl Round {
    fn note(&mut self, service: &str, outcome: Result<(), ApiError>) {
        match outcome {
            Ok(()) => self.has_moved = true,
            Err(error) => {
                self.refused.get_or_insert_with(|| Refused {
                    object: StackObjectKind::Service.named(service),
                    error,
                });
            }
        }
    }
}

/// The spec that a service gets in its step, with what somebody has changed since the deployment began.
pub(super) fn spec_for(
    store: &Store,
    deployment: &Deployment,
    wanted: &StackService,
    live: Option<&Service>,
) -> ServiceSpec {
    let mut spec = desired(store, &wanted.spec, live.map(|it| &*it.spec), Direction::of(deployment));
    let (Some(live), progress) = (live, &deployment.progress) else { return spec };
    let sent = deployment.revision.service(&spec.name).filter(|_| progress.is_returning).map(|it| &it.spec);
    if progress.steps.get(&spec.name).is_some_and(|step| step.keeps_count)
        || sent.is_some_and(|sent| sent.mode != live.spec.mode)
    {
        keep_count(&mut spec, live);
    }
    // An image that was deployed meanwhile, such as despite a freeze, is newer than the revision's.
    let mut since = live.releases.iter().filter(|release| release.at > progress.started);
    let (before, present) =
        (deployment.base.as_ref().and_then(|it| it.service(&spec.name)), &live.spec.template.container);
    if !progress.is_returning
        && before.is_some_and(|it| it.spec.template.container.image != present.image)
        && since.any(|it| {
            it.deployment.is_none()
                && it.returns_to.is_none()
                && it.spec.template.container.image == present.image
        })
    {
        spec.template.container.image.clone_from(&present.image);
        spec.template.container.signatures.clone_from(&present.signatures);
    }
    if let Some(sent) = sent {
        let by_hand = live
            .spec
            .labels
            .iter()
            .filter(|(key, _)| !sent.labels.contains_key(*key) && !wanted.spec.labels.contains_key(*key));
        spec.labels.extend(by_hand.map(|(key, value)| (key.clone(), value.clone())));
    }
    spec
}

/// The newest kept release with the contents of a revision's service.
fn same_release(live: &Service, wanted: &StackService) -> Option<TemplateVersion> {
    let releases =
        live.releases.iter().rev().filter(|it| it.spec.template == wanted.spec.template && !it.unprepared);
    releases
        .map(|it| it.number)
        .find(|number| wanted.pin.is_none() || live.pins.get(number) == wanted.pin.as_ref())
}

/// Whether a deployment has completed a job that this service waits for.
pub(super) fn follows_migration(store: &Store, deployment: &Deployment, spec: &ServiceSpec) -> bool {
    let applied = spec.needs.iter().filter_map(|name| deployment.progress.steps.get(name)?.applied.as_ref());
    let mut jobs = applied.filter(|it| !it.is_removal).filter_map(|it| store.service(it.id)?.job.as_ref());
    jobs.any(|job| job.state == JobState::Complete)
}

/// Why a job must not run now: a service that needs it would follow only after a freeze.
pub(super) fn runs_ahead_of_freeze(store: &Store, deployment: &Deployment, job: &str) -> Option<Message> {
    let target = deployment.target();
    let is_frozen = |task: &Task| {
        task.is_active() && task.node.is_some_and(|node| store.freeze_of(node, store.time()).is_some())
    };
    let is_held = |wanted: &&StackService| {
        let live = live::service(store, &target.stack, &wanted.spec.name).filter(|live| live.job.is_none());
        live.is_some_and(|live| {
            let is_pending =
                deployment.progress.steps.get(&wanted.spec.name).is_some_and(|step| step.is_pending);
            is_pending
                && live.spec.template != wanted.spec.template
                && store.tasks_of_service(live.id).any(is_frozen)
        })
    };
    let held =
        target.services.iter().filter(|it| it.spec.needs.iter().any(|name| name == job)).find(is_held)?;
    Some(message!(JobAheadOfFreeze { job, service: held.spec.name }))
}
