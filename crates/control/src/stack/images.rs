//! Records an image that was deployed to one service as a revision, so that the next deployment of the Compose
//! files does not take the service back to the files' image.

use std::sync::Arc;

use model::{
    service::{RolloutState, Service},
    stack::{Cause, Deployment, DeploymentState, Progress, Revision, Stack, StackObjectKind, StackService},
    time::ClusterTime,
};
use store::Store;

use super::live;

/// Whether a service has got another image since the current revision, other than by a deployment of its stack.
pub(super) fn has_deployed_image(stack: &Stack, live: &Service) -> bool {
    let (name, current) = (&live.spec.name, stack.current());
    let Some(declared) = current.revision.service(name).filter(|_| live.job.is_none()) else { return false };
    let (present, before) = (&live.spec.template.container, &declared.spec.template.container);
    let pins = live.pins.get(&live.template).zip(current.pin(name));
    let differs = !present.has_image(&before.image) || pins.is_some_and(|(now, then)| now != then);
    let is_pending = stack.newest().progress.steps.get(name).is_some_and(|step| step.is_pending);
    // A rollback from the files' own image is drift, which the next deployment undoes.
    let is_of_files =
        before.has_image(&declared.file_image) && !matches!(current.revision.cause, Cause::Image { .. });
    let counts = match live.rollout.as_ref().map(|rollout| rollout.state) {
        Some(RolloutState::RollingBack | RolloutState::RolledBack) => !is_of_files,
        Some(RolloutState::Paused) | None => false,
        Some(RolloutState::Updating | RolloutState::AwaitingPromotion | RolloutState::Done) => true,
    };
    differs && counts && !is_pending && live.release(live.template).is_some_and(|it| it.deployment.is_none())
}

/// The revision for the first image that has been rolled out to a service of a stack without an active deployment.
pub fn record_images(store: &Store, stack: &Stack, now: ClusterTime) -> Option<Deployment> {
    let (newest, current) = (stack.newest(), stack.current());
    let mut services =
        current.revision.services.iter().filter_map(|it| live::service(store, &stack.name, &it.spec.name));
    let live = services.find(|live| live.is_rolled_out() && has_deployed_image(stack, live))?;
    let service = |declared: &StackService| {
        let mut service = StackService { pin: current.pin(&declared.spec.name).cloned(), ..declared.clone() };
        if declared.spec.name == live.spec.name {
            let (template, present) = (&mut Arc::make_mut(&mut service.spec).template, &live.spec.template);
            template.container.image.clone_from(&present.container.image);
            template.container.signatures.clone_from(&present.container.signatures);
            template.force = present.force;
            service.pin = live.pins.get(&live.template).cloned();
        }
        service
    };
    let revision = Revision {
        number: newest.revision.number + 1,
        by: live.release(live.template)?.by.clone()?,
        at: now,
        cause: Cause::Image { service: live.spec.name.clone() },
        changes: [StackObjectKind::Service.named(&live.spec.name)].into(),
        services: current.revision.services.iter().map(service).collect(),
        ..(*current.revision).clone()
    };
    let from = Some(current.revision.number);
    let progress = match newest.progress.state {
        // One image does not repair the rest.
        DeploymentState::Failed => {
            Progress { is_returning: false, notes: Vec::new(), ..newest.progress.clone() }
        }
        _ => Progress { state: DeploymentState::Succeeded, is_good: true, ..Progress::default() },
    };
    let progress = Progress { from, started: now, ended: Some(now), ..progress };
    Some(Deployment { revision: Arc::new(revision), base: None, progress })
}
