//! Checks all of a request about a stack before anything changes. A dry run does the same, and tells what it found.

use std::sync::Arc;

use control::stack::{
    Executor as _, Facts, Refused, advance, check, live, of_files, of_removal, of_rollback, plan, rehearse,
    remove_surplus_first, rollback_target, start, warnings,
};
use model::{
    access::identity::Identity,
    cluster::Object,
    command::{Answer, Command, StackChange, StackStep, StepNote},
    id::Generation,
    message,
    request::{ApiError, Difference, DifferenceKind, ErrorCode, Reply, Request, Response, StackPlan},
    service::{Service, ServiceSpec, item::ItemKind, release::Release},
    stack::{
        Cause, Deployment, DeploymentState, Revision, Stack, StackAction, StackItem, StackObject,
        StackObjectKind, StackRequest, StackSpec, is_of,
    },
    status::ReasonCode,
    traffic::network::NetworkSpec,
};
use store::Store;

use super::{lookups::Lookups, rehearsal::Rehearsal};
use crate::{
    access::token_team,
    api::{Parts, changes::submit_with},
    auth::authorize::authorize,
    effects::ask::Ask,
    views::hidden::shown_to,
};

/// The warnings that are stored with a deployment.
const MAX_NOTES: usize = 100;

pub(super) fn carry_out(parts: &mut Parts<'_>, ask: Ask, lookups: &Lookups) {
    if let Request::Stack(request) = &ask.request
        && request.dry_run
    {
        let planned = authorize(parts.raft, &ask.identity, &ask.request)
            .and_then(|()| dry_run(parts, &ask.identity, request, lookups));
        let (store, index) = (parts.raft.store(), parts.raft.node().applied());
        let response =
            planned.map(|plan| shown_to(store, &ask.identity, Response::StackPlan(Box::new(plan))));
        return parts
            .effects
            .reply(ask.handle, response.map(|response| Reply { response, index, stale: false }));
    }
    submit_with(parts, ask, |parts, request, asked| match request {
        // The log has the answer to a request that is repeated.
        _ if asked.request_id.is_some_and(|id| parts.raft.store().remembers(id)) => {
            Err(ApiError::new(ErrorCode::Conflict, message!(OutcomeUnknown)))
        }
        Request::Stack(request) => {
            Ok(Command::Stack(Box::new(begin(parts, &asked.identity, &request, lookups)?)))
        }
        _ => Err(ApiError::internal("another request was taken for that of a stack")),
    });
}

/// The entry with the new revision and the first steps of its deployment.
fn begin(
    parts: &mut Parts<'_>,
    by: &Identity,
    request: &StackRequest,
    lookups: &Lookups,
) -> Result<StackChange, ApiError> {
    let (store, now, name) = (parts.raft.store().clone(), parts.raft.cluster_time(), &request.name);
    let stack = live::find(&store, name);
    let none = Stack { name: name.clone(), generation: Generation(0), deployments: Vec::new() };
    let mut change = StackChange::new(stack.as_deref().unwrap_or(&none), by, store.time());
    if let (StackAction::Rollback(options), Some(stack)) = (&request.action, &stack)
        && (options.once
            && (is_rollback(stack.newest()) || later_releases(&store, stack).any(undoes_own_release)))
    {
        return Ok(change);
    }
    let mut admission = Admission::new(parts, by, name, stack.as_deref());
    let mut deployment = admission.check(request, lookups, true)?;
    let Admission { mut rehearsal, plan, .. } = admission;
    if let Some(error) = plan.refusal {
        return Err(ApiError {
            message: error.message.and(message!(StackUnchanged { stack: name })),
            ..error
        });
    }
    deployment.progress.notes = plan.notes.into_iter().take(MAX_NOTES).collect();
    rehearsal.continue_as(&deployment.revision);
    advance(&mut rehearsal, &mut deployment, now);
    change.forgets = !deployment.progress.state.is_active() && live::is_empty(rehearsal.store(), name);
    change.steps = rehearsal.finish();
    let adopted =
        stack.iter().filter(|stack| stack.generation == Generation(0)).flat_map(|stack| &stack.deployments);
    change.added = adopted.cloned().chain([deployment]).collect();
    Ok(change)
}

fn dry_run(
    parts: &mut Parts<'_>,
    by: &Identity,
    request: &StackRequest,
    lookups: &Lookups,
) -> Result<StackPlan, ApiError> {
    let real = Request::Stack(Box::new(StackRequest { dry_run: false, ..request.clone() }));
    let may_deploy = authorize(parts.raft, by, &real).is_ok();
    let store = parts.raft.store().clone();
    let stack = live::find(&store, &request.name);
    let mut admission = Admission::new(parts, by, &request.name, stack.as_deref());
    let deployment = admission.check(request, lookups, may_deploy)?;
    let Admission { mut rehearsal, plan: mut found, .. } = admission;
    if let Some(error) = found.refusal.take_if(|error| error.code == ErrorCode::Unavailable) {
        return Err(error);
    }
    for difference in plan(rehearsal.store(), &deployment.revision) {
        let is_update =
            difference.object.kind == StackObjectKind::Service && difference.kind == DifferenceKind::Update;
        let effect = rehearsal.effects.remove(&difference.object.name).filter(|_| is_update);
        found.differences.push(Difference { effect, ..difference });
    }
    Ok(found)
}

/// The newest release of each service, if it came after the stack's newest revision, such as from a pipeline.
fn later_releases<'s>(store: &'s Store, stack: &Stack) -> impl Iterator<Item = (&'s Service, &'s Release)> {
    let newest = stack.newest();
    let releases =
        live::services(store, &stack.name).filter_map(|it| Some((it, &**it.release(it.template)?)));
    releases.filter(|(_, release)| {
        release.deployment.is_none()
            && !newest.progress.state.is_active()
            && Some(release.at) > newest.progress.ended
    })
}

/// Whether a release is the rollback of one that no deployment of the stack has made.
fn undoes_own_release((service, release): (&Service, &Release)) -> bool {
    let undone = service.releases.iter().rfind(|it| it.number < release.number);
    release.returns_to.is_some()
        && undone.is_some_and(|it| it.deployment.is_none() && it.returns_to.is_none())
}

/// Whether a deployment leads back to an earlier revision, or has led there.
fn is_rollback(Deployment { revision, progress, .. }: &Deployment) -> bool {
    (progress.is_returning || matches!(revision.cause, Cause::Rollback { .. }))
        && !matches!(progress.state, DeploymentState::Failed | DeploymentState::Superseded)
}

struct Admission<'a, 'p> {
    rehearsal: Rehearsal<'a, 'p>,
    stack: Option<&'a Stack>,
    /// The next revision, without objects.
    empty: Revision,
    /// The first refusal, the warnings, and the networks, secrets and configs that change.
    plan: StackPlan,
}

impl<'a, 'p> Admission<'a, 'p> {
    fn new(parts: &'a mut Parts<'p>, by: &Identity, name: &str, stack: Option<&'a Stack>) -> Self {
        let team = token_team(parts.raft.store(), by);
        let empty = Revision { team, ..of_removal(name, stack, by, parts.raft.cluster_time()) };
        Self { rehearsal: Rehearsal::new(parts, &empty), stack, empty, plan: StackPlan::default() }
    }

    /// The deployment that a request begins. The steps so far are those for its networks, secrets and configs.
    ///
    /// # Errors
    /// There is no revision to deploy. Any other refusal is in the plan.
    fn check(
        &mut self,
        request: &StackRequest,
        lookups: &Lookups,
        may_deploy: bool,
    ) -> Result<Deployment, ApiError> {
        let not_found =
            || ApiError::new(ErrorCode::NotFound, message!(StackNotFound { stack: request.name }));
        let (mut facts, no_files) = (Facts::default(), StackSpec::default());
        let (revision, files, prune) = match &request.action {
            StackAction::Deploy { spec, prune } => {
                facts = Facts {
                    hides_values: !may_deploy,
                    ..lookups.facts(self.rehearsal.parts(), &mut self.plan.notes)
                };
                self.add_networks(&spec.networks, may_deploy);
                self.rehearsal.later_crons = spec.crons.iter().map(|cron| cron.name.clone()).collect();
                spec.items.iter().for_each(|item| self.store_value(item, spec, &mut facts));
                (
                    of_files(self.rehearsal.store(), self.stack, self.empty.clone(), spec, &facts),
                    &**spec,
                    *prune,
                )
            }
            StackAction::Rollback(options) => {
                let stack = self.stack.ok_or_else(not_found)?;
                // An image whose rollout has not succeeded has no revision, so the current one is the last good one.
                let is_unfinished = later_releases(self.rehearsal.store(), stack)
                    .any(|(service, release)| release.returns_to.is_none() && !service.is_rolled_out());
                let current = Some(stack.current())
                    .filter(|it| is_unfinished && options.to.is_none() && it.progress.is_good);
                let target = current.map_or_else(|| rollback_target(stack, options), Ok)?;
                let newest = stack.newest();
                if options.to.is_none() && newest.progress.state == DeploymentState::RolledBack {
                    self.plan.notes.push(message!(RolledBackAlready { revision: newest.revision.number }));
                }
                self.add_networks(&target.revision.networks, may_deploy);
                (of_rollback(self.rehearsal.store(), self.empty.clone(), target, options)?, &no_files, false)
            }
            StackAction::Remove => {
                (self.stack.map(|_| self.empty.clone()).ok_or_else(not_found)?, &no_files, true)
            }
        };
        let store = self.rehearsal.store().clone();
        let mut deployment = start(&store, self.stack, revision.clone(), prune);
        if matches!(request.action, StackAction::Deploy { .. }) {
            self.plan.notes.extend(warnings(&store, &deployment, files, &facts));
        }
        if !may_deploy {
            self.plan.notes.push(message!(ValuesNotCompared));
            return Ok(deployment);
        }
        if let Err(error) =
            self.may_take_over(&deployment).and_then(|()| check(&store, &deployment, &files.external_volumes))
        {
            self.plan.refusal.get_or_insert(error);
        }
        match self.rehearse(&mut deployment) {
            Ok(steps) => {
                keep_signatures(Arc::make_mut(&mut deployment.revision), &steps);
                lookups.refusal().into_iter().for_each(|refused| self.refuse(refused));
            }
            Err(mut refused) => {
                let mut pruning = start(&store, self.stack, revision, true);
                let services =
                    pruning.progress.remove_last.iter().filter(|it| it.kind == StackObjectKind::Service);
                let services = Vec::from_iter(services.map(|it| it.name.clone())).join(", ");
                if !prune && !services.is_empty() && self.rehearse(&mut pruning).is_ok() {
                    refused.error.message = refused.error.message.and(message!(PruneMakesRoom { services }));
                }
                // An image that does not exist has no signature either.
                let missing = lookups.refusal().filter(|missing| missing.object == refused.object);
                self.refuse(missing.unwrap_or(refused));
            }
        }
        Ok(deployment)
    }

    /// A failure would also roll back what a superseded deployment has changed, and the managers then ask no role.
    fn may_take_over(&mut self, deployment: &Deployment) -> Result<(), ApiError> {
        let active =
            self.stack.map(|stack| &stack.newest().revision).filter(|it| it.by != deployment.revision.by);
        let (Some(active), Some(base)) = (active, &deployment.base) else { return Ok(()) };
        let store = self.rehearsal.store().clone();
        for (name, _) in deployment.progress.steps.iter().filter(|(_, step)| step.applied.is_some()) {
            let back = match (
                live::service(&store, &base.stack, name),
                base.service(name).map(|it| it.spec.clone()),
            ) {
                (Some(live), Some(spec)) if live.job.is_none() => Request::UpdateService {
                    service: live.id.to_string(),
                    expected: live.generation,
                    spec,
                    keeps_image: false,
                },
                (Some(live), _) => Request::RemoveService(live.id.to_string()),
                (None, Some(spec)) => Request::CreateService(spec),
                (None, None) => continue,
            };
            let (outcome, _) =
                self.rehearsal.trial(|rehearsal| rehearsal.take(back, StepNote::default(), false));
            if let Some(error) =
                outcome.err().filter(|it| it.code == ErrorCode::Denied && !it.has(ReasonCode::QuotaExceeded))
            {
                let message = message!(DeploymentOfOthers {
                    stack: base.stack,
                    revision: active.number,
                    by: active.by
                });
                return Err(ApiError::new(ErrorCode::Conflict, message.because(error.message)));
            }
        }
        Ok(())
    }

    /// Tries all steps, and returns them. Pruned services go first if the others need their quota.
    fn rehearse(&mut self, deployment: &mut Deployment) -> Result<Vec<StackStep>, Refused> {
        loop {
            match self.rehearsal.trial(|rehearsal| rehearse(rehearsal, deployment)) {
                (Err(refused), _)
                    if refused.error.has(ReasonCode::QuotaExceeded) && remove_surplus_first(deployment) => {}
                (outcome, steps) => return outcome.map(|()| steps),
            }
        }
    }

    fn refuse(&mut self, Refused { object, error }: Refused) {
        if self.plan.refusal.is_none() {
            self.plan.refusal =
                Some(ApiError { message: error.message.and(message!(StepRefused { object })), ..error });
            self.plan.refused = Some(object);
        }
    }

    /// Takes a step that creates or changes an object, and notes it in the plan.
    fn prepare(&mut self, difference: Difference, request: Request) {
        let object = difference.object.clone();
        match self.rehearsal.take(request, StepNote::default(), false) {
            Ok(Answer::Item { services, .. }) if !services.is_empty() => {
                let StackObject { kind, name } = object;
                self.plan.notes.push(message!(ValueReachesOthers {
                    kind,
                    name,
                    services: services.join(", ")
                }));
                return self.plan.differences.push(Difference { followers: services, ..difference });
            }
            Ok(_) => {}
            Err(error) => self.refuse(Refused { object, error }),
        }
        self.plan.differences.push(difference);
    }

    fn add_networks(&mut self, networks: &[NetworkSpec], may_deploy: bool) {
        for spec in networks {
            let difference =
                Difference::new(StackObjectKind::Network.named(&spec.name), DifferenceKind::Create);
            match self.rehearsal.store().network_by_name(&spec.name) {
                Some(_) => {}
                None if may_deploy => self.prepare(difference, Request::put(Object::Network(spec.clone()))),
                None => self.plan.differences.push(difference),
            }
        }
    }

    /// Stores the value of a secret or config. The stack's services do not follow by themselves: each gets all
    /// that is new for it in one release.
    fn store_value(&mut self, StackItem { spec, value }: &StackItem, files: &StackSpec, facts: &mut Facts) {
        let (kind, name, store) = (spec.kind, &spec.name, self.rehearsal.store().clone());
        let object = StackObjectKind::from(kind).named(name);
        let Some(live) = store.item(kind, name) else {
            let difference = Difference::new(object, DifferenceKind::Create);
            let item = Object::Item { spec: spec.clone(), value: value.clone() };
            return if facts.hides_values {
                self.plan.differences.push(difference)
            } else {
                self.prepare(difference, Request::put(item))
            };
        };
        if facts.hides_values {
            return;
        }
        let spared = files.spared.iter().filter(|it| it.kind == StackObjectKind::Service).map(|it| &it.name);
        let except = files.services.iter().map(|it| &it.name).chain(spared).cloned().collect();
        let update =
            Request::UpdateItem { kind, name: name.clone(), value: value.clone(), same: false, except };
        // Before the comparison, which would confirm a guess of the value.
        if let Err(error) = self.rehearsal.authorize(&update) {
            return self.refuse(Refused { object, error });
        }
        let Parts { raft, pki, .. } = self.rehearsal.parts();
        let numbers = live.versions.iter().map(|version| version.number);
        let same = facts.values.entry((kind, name.clone())).or_default();
        same.extend(
            numbers.filter(|number| pki.unseal(raft, live, *number).is_ok_and(|stored| stored == *value)),
        );
        if same.contains(&live.newest().number) {
            return;
        }
        let difference = Difference::new(object.clone(), DifferenceKind::Update);
        if !is_of(&self.empty.stack, &live.spec.labels) {
            let error = ApiError::new(ErrorCode::Invalid, message!(ValueOfOtherStack { kind, name }));
            self.plan.differences.push(difference);
            return self.refuse(Refused { object, error });
        }
        if kind == ItemKind::Secret && store.certified_by(name).next().is_some() {
            self.plan.notes.push(message!(CertificateChangedAtOnce { secret: name }));
        }
        self.prepare(difference, update);
    }
}

/// Copies the signatures that the registries have just sent into a revision, since a later step asks no registry.
fn keep_signatures(revision: &mut Revision, steps: &[StackStep]) {
    let copy = |signed: &ServiceSpec, spec: &mut Arc<ServiceSpec>| {
        let signed = &signed.template.container;
        if !signed.signatures.is_empty() {
            Arc::make_mut(spec).template.container.keep_signed_image(signed);
        }
    };
    for step in steps {
        match &step.command {
            Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => {
                let own = revision.services.iter_mut().filter(|it| it.spec.name == spec.name);
                own.for_each(|service| copy(spec, &mut service.spec));
            }
            Command::SetCron { spec, .. } => {
                let own = revision.crons.iter_mut().filter(|it| it.name == spec.name);
                own.for_each(|cron| copy(&spec.job, &mut Arc::make_mut(cron).job));
            }
            _ => {}
        }
    }
}
