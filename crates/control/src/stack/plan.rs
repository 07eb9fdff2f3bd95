//! Compares a revision with the live state.

use std::sync::Arc;

use model::{
    legacy::STACK_LABELS,
    request::{Difference, DifferenceKind},
    service::{
        Mode, Service, ServiceSpec,
        cron::{Cron, CronSpec},
        item::ItemKind,
        job::JobState,
    },
    stack::{Cause, Deployment, Revision, StackObjectKind, StackService, is_of},
};
use store::Store;

use super::live;

/// How the versions of secrets and configs in a revision relate to the mounted ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// No value goes back to an older one.
    Forward,
    /// Configs go back. Secrets do not, since a value may have been replaced because it leaked.
    Back,
    /// Both go back.
    BackWithSecrets,
}

impl Direction {
    pub(super) fn of(deployment: &Deployment) -> Self {
        match deployment.progress.is_returning {
            true => Self::Back,
            false => Self::of_revision(&deployment.revision),
        }
    }

    fn of_revision(revision: &Revision) -> Self {
        match revision.cause {
            Cause::Rollback { with_secrets: true, .. } => Self::BackWithSecrets,
            Cause::Rollback { with_secrets: false, .. } => Self::Back,
            _ => Self::Forward,
        }
    }
}

/// What a deployment of this revision would change, and what it would prune.
pub fn plan(store: &Store, revision: &Revision) -> Vec<Difference> {
    let (stack, direction) = (&revision.stack, Direction::of_revision(revision));
    let services = revision.services.iter().filter_map(|wanted| {
        let live = live::service(store, stack, &wanted.spec.name);
        let spec = desired(store, &wanted.spec, live.map(|it| &*it.spec), direction);
        let kind = change(store, live, (&spec, wanted), direction)?;
        Some(Difference {
            specs: live
                .map(|live| (Arc::new(comparable(&live.spec)), Arc::new(complete(store, &spec, live)))),
            is_tag_moved: live
                .is_some_and(|live| has_other_contents(live, wanted) || is_forced(live, &spec, direction)),
            has_failed: live.is_some_and(has_failed),
            ..Difference::new(StackObjectKind::Service.named(&spec.name), kind)
        })
    });
    let crons = revision.crons.iter().filter_map(|wanted| {
        let live = live_cron(store, stack, &wanted.name);
        let spec = changed_cron(store, wanted, live, direction)?;
        let kind = if live.is_some() { DifferenceKind::Update } else { DifferenceKind::Create };
        let before = live
            .map(|it| Arc::new(CronSpec { job: Arc::new(comparable(&it.spec.job)), ..(*it.spec).clone() }));
        Some(Difference {
            crons: Some((before, Arc::new(spec))),
            ..Difference::new(StackObjectKind::Cron.named(&wanted.name), kind)
        })
    });
    let surplus = live::objects(store, stack).into_iter().filter(|object| !revision.declares(object));
    services
        .chain(crons)
        .chain(surplus.map(|object| Difference::new(object, DifferenceKind::Surplus)))
        .collect()
}

/// What somebody has changed or removed since a revision was deployed. Restarts, new values of secrets and
/// configs, suspended crons, and replica counts that the Compose files do not name are no drift.
pub fn drift(store: &Store, revision: &Revision) -> Vec<Difference> {
    let stack = &revision.stack;
    let services = revision.services.iter().filter(|it| it.spec.job.is_none()).filter_map(|wanted| {
        let object = StackObjectKind::Service.named(&wanted.spec.name);
        let Some(live) = live::service(store, stack, &wanted.spec.name) else {
            return Some(Difference::new(object, DifferenceKind::Create));
        };
        let mut spec = desired(store, &wanted.spec, Some(&live.spec), Direction::Forward);
        spec.template.force = live.spec.template.force;
        spec.template.container.keep_signed_image(&live.spec.template.container);
        if !wanted.is_counted {
            keep_count(&mut spec, live);
        }
        let specs = (Arc::new(comparable(&live.spec)), Arc::new(complete(store, &spec, live)));
        (specs.0 != specs.1)
            .then(|| Difference { specs: Some(specs), ..Difference::new(object, DifferenceKind::Update) })
    });
    let crons = revision.crons.iter().filter_map(|wanted| {
        let live = live_cron(store, stack, &wanted.name);
        let wanted = CronSpec { suspended: live.is_some_and(|it| it.spec.suspended), ..(**wanted).clone() };
        let spec = changed_cron(store, &wanted, live, Direction::Forward)?;
        let kind = if live.is_some() { DifferenceKind::Update } else { DifferenceKind::Create };
        let crons = Some((live.map(|it| it.spec.clone()), Arc::new(spec)));
        Some(Difference { crons, ..Difference::new(StackObjectKind::Cron.named(&wanted.name), kind) })
    });
    services.chain(crons).collect()
}

/// A spec of a revision with the versions of secrets and configs that it gets now.
pub(super) fn desired(
    store: &Store,
    wanted: &ServiceSpec,
    live: Option<&ServiceSpec>,
    direction: Direction,
) -> ServiceSpec {
    let mut spec = comparable(wanted);
    for (kind, mount) in spec.template.container.files_mut() {
        let goes_back = match direction {
            Direction::Forward => false,
            Direction::Back => kind == ItemKind::Config,
            Direction::BackWithSecrets => true,
        };
        if !goes_back {
            let mounted = live.and_then(|live| live.template.container.mounts_item(kind, &mount.name).max());
            let newest = || store.item(kind, &mount.name).map(|item| item.newest().number);
            mount.version = mount.version.max(mounted.or_else(newest));
        }
    }
    spec
}

/// What has to happen to a service for it to have `spec`; `None`: nothing.
pub(super) fn change(
    store: &Store,
    live: Option<&Service>,
    (spec, wanted): (&ServiceSpec, &StackService),
    direction: Direction,
) -> Option<DifferenceKind> {
    let Some(live) = live else { return Some(DifferenceKind::Create) };
    let (present, spec) = (comparable(&live.spec), complete(store, spec, live));
    match (&live.job, &spec.job) {
        (None, None) => {
            let mut spec = spec;
            if direction != Direction::Forward {
                // A restart since then is nothing to undo.
                spec.template.force = present.template.force;
            }
            (spec != present || has_other_contents(live, wanted)).then_some(DifferenceKind::Update)
        }
        (Some(_), Some(_)) => {
            // No rollback undoes what a job has done.
            let stays =
                direction != Direction::Forward && store.tasks_of_service(live.id).any(|task| task.has_run());
            (has_failed(live) || !(stays || is_same_job(&present, &spec))).then_some(DifferenceKind::Replace)
        }
        _ => Some(DifferenceKind::Replace),
    }
}

pub(super) fn has_failed(service: &Service) -> bool {
    service.job.as_ref().is_some_and(|job| job.state == JobState::Failed)
}

/// Whether a service runs other contents under the same name of an image.
pub(super) fn has_other_contents(live: &Service, wanted: &StackService) -> bool {
    let pins = live.pins.get(&live.template).zip(wanted.pin.as_ref());
    live.spec.template.container.image == wanted.spec.template.container.image
        && pins.is_some_and(|(now, then)| now != then)
}

/// A deployment raises `force` only for a tag that has moved.
fn is_forced(live: &Service, spec: &ServiceSpec, direction: Direction) -> bool {
    direction == Direction::Forward && live.spec.template.force != spec.template.force
}

/// A change of when a job may start, or start again, is no reason to repeat it. Nor is a new password.
pub(super) fn is_same_job(live: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let [live, wanted] = [live, wanted].map(|spec| {
        let mut spec = comparable(spec);
        spec.job.iter_mut().for_each(|job| job.on_lost = Default::default());
        spec.external_volumes.clear();
        spec.template.restart = Default::default();
        spec.template.container.mounts.iter_mut().for_each(|mount| mount.shared = false);
        spec.template.container.secrets.iter_mut().for_each(|mount| mount.version = None);
        spec
    });
    live == wanted
}

pub(super) fn keep_count(spec: &mut ServiceSpec, live: &Service) {
    if matches!((spec.mode, live.spec.mode), (Mode::Replicated(_), Mode::Replicated(_)))
        && spec.job.is_none()
        && live.job.is_none()
    {
        spec.mode = live.spec.mode;
    }
}

pub(super) fn live_cron<'s>(store: &'s Store, stack: &str, name: &str) -> Option<&'s Cron> {
    store.cron_by_name(name).filter(|cron| is_of(stack, &cron.spec.job.labels))
}

/// The spec that a cron is to get; `None`: it has that spec.
pub(super) fn changed_cron(
    store: &Store,
    wanted: &CronSpec,
    live: Option<&Cron>,
    direction: Direction,
) -> Option<CronSpec> {
    let present = live.map(|cron| &*cron.spec);
    let job = desired(store, &wanted.job, present.map(|it| &*it.job), direction);
    // Whoever suspended it had a reason.
    let suspended = wanted.suspended || present.is_some_and(|it| it.suspended);
    let spec = CronSpec { job: Arc::new(job), suspended, ..wanted.clone() };
    let is_same = present.is_some_and(|present| {
        let job = Arc::new(in_default_network(store, &spec.job, &present.job));
        CronSpec { job, ..spec.clone() }
            == CronSpec { job: Arc::new(comparable(&present.job)), ..present.clone() }
    });
    (!is_same).then_some(spec)
}

/// A spec without the labels in which earlier releases recorded deployments.
pub(super) fn comparable(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.labels.retain(|key, _| !key.starts_with(STACK_LABELS));
    spec
}

/// A spec as the managers would store it in place of that of `live`.
fn complete(store: &Store, spec: &ServiceSpec, live: &Service) -> ServiceSpec {
    in_default_network(store, spec, &live.spec)
}

pub(super) fn in_default_network(store: &Store, spec: &ServiceSpec, old: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if let Some(network) = store.default_network(&spec, Some(old)) {
        spec.template.container.networks = vec![network.spec.name.clone()];
    }
    spec
}
