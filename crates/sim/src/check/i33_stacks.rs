//! I33: whoever dies, a deployment ends as its revision or as the state before it, or is paused with a reason. No
//! service runs ahead of its migration, and none is rolled back past one unasked.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    service::{Service, job::JobState, release::Release},
    stack::{Cause, Deployment, DeploymentState, Stack, is_of},
};
use store::Store;

use crate::{
    stacks::{MIGRATION, STACK, WEB, version_of},
    world::World,
};

/// The version of each service that is no job.
type Versions = BTreeMap<String, Option<String>>;

/// The stack as it was when no deployment was active, with the number of its newest revision then. `None` if
/// anything but deployments of files has changed it since.
pub(super) type Rest = Option<(u64, Versions)>;

impl World {
    pub(crate) fn check_stacks(&mut self, before: &Store, store: &Store) {
        let Some(stack) = store.stack(STACK) else { return self.checks.stack = None };
        let newest = stack.newest();
        let (state, number) = (newest.progress.state, newest.revision.number);
        self.checks
            .stack
            .take_if(|(since, _)| !only_files_since(stack, *since) || has_other_release(before, store));
        let rest = self.checks.stack.as_ref().map(|(_, versions)| versions);
        let is_news = before.stack(STACK).is_none_or(|old| old.newest().progress != newest.progress);
        let wrong = match state {
            _ if runs_ahead(before, store, newest) => {
                Some(format!("{WEB} has its new release before its migration is complete"))
            }
            _ if returns_past_migration(before, store, newest) => {
                Some(format!("{WEB} has rolled back past its migration by itself"))
            }
            _ if !is_news => None,
            DeploymentState::Succeeded if !matches!(newest.revision.cause, Cause::Image { .. }) => {
                unlike_revision(store, newest)
            }
            DeploymentState::RolledBack => rest.and_then(|rest| unlike_rest(store, newest, rest)),
            DeploymentState::Paused | DeploymentState::Failed | DeploymentState::Superseded => {
                newest.progress.message.is_empty().then(|| "there is no reason".to_owned())
            }
            _ => None,
        };
        if let Some(wrong) = wrong {
            return self.violate(
                "I33",
                format!("revision {number} is {state}, and {wrong}"),
                vec![STACK.to_owned()],
            );
        }
        match state {
            _ if !is_news => {}
            DeploymentState::Succeeded => self.checks.count("deployments succeeded"),
            DeploymentState::RolledBack if rest.is_some() => {
                self.checks.count("rollbacks of stacks compared")
            }
            DeploymentState::Paused => self.checks.count("deployments paused"),
            _ => {}
        }
        if !state.is_active() {
            let is_quiet = services(store).all(|service| !service.is_rolling());
            self.checks.stack = is_quiet.then(|| (number, versions(store)));
        }
    }
}

/// The deployment that has neither ended nor paused.
pub(super) fn unfinished(store: &Store) -> Option<(String, Vec<String>)> {
    let Deployment { revision, progress, .. } = store.stack(STACK)?.newest();
    let what =
        format!("revision {} of the stack is {}: {:?}", revision.number, progress.state, progress.message);
    progress.state.is_progressing().then(|| (what, vec![STACK.to_owned()]))
}

/// Whether a service waits for a failed job or a broken service that a deployment has left. One that a
/// rollback has restored must run.
pub(super) fn lacks_dependency(store: &Store, service: &Service) -> bool {
    let is_lacking = |name: &String| {
        store.service_by_name(name).is_none_or(|needed| match &needed.job {
            Some(job) => job.state == JobState::Failed,
            None => !store
                .replicas_of_service(needed.id)
                .any(|task| task.is_active() && task.observed.is_healthy()),
        })
    };
    let is_excused = |stack: &Stack| match &stack.newest().progress {
        progress if progress.state == DeploymentState::RolledBack => {
            !progress.steps.contains_key(&service.spec.name)
        }
        progress => progress.state != DeploymentState::Succeeded,
    };
    store.stack_of(service).is_some_and(is_excused) && service.spec.needs.iter().any(is_lacking)
}

fn services(store: &Store) -> impl Iterator<Item = &Service> {
    store.services().filter(|it| is_of(STACK, &it.spec.labels) && !it.removing && it.job.is_none())
}

fn versions(store: &Store) -> Versions {
    services(store).map(|it| (it.spec.name.clone(), version_of(&it.spec).cloned())).collect()
}

/// Whether all deployments after a revision are of files, and each but the newest was superseded on its way.
fn only_files_since(stack: &Stack, since: u64) -> bool {
    let newest = stack.newest().revision.number;
    newest >= since
        && (since + 1..=newest).all(|number| {
            stack.deployment(number).is_some_and(|Deployment { revision, progress, .. }| {
                let was_cut_short = progress.state == DeploymentState::Superseded && !progress.is_finishing;
                revision.cause == Cause::Files && (number == newest || was_cut_short)
            })
        })
}

/// Whether somebody has just given a service a release beside the deployments.
fn has_other_release(before: &Store, store: &Store) -> bool {
    services(store).any(|service| {
        let known = before.service(service.id).map(|old| old.template);
        let mut new = service.releases.iter().filter(|release| Some(release.number) > known);
        new.any(|release| release.deployment.is_none() && release.returns_to.is_none())
    })
}

/// The migration of a deployment's revision, if it is complete.
fn completed_migration<'s>(store: &'s Store, deployment: &Deployment) -> Option<&'s Service> {
    let wanted = &deployment.revision.service(MIGRATION)?.spec;
    let job = store.service_by_name(MIGRATION).filter(|job| version_of(&job.spec) == version_of(wanted))?;
    job.job.as_ref().is_some_and(|job| job.state == JobState::Complete).then_some(job)
}

fn runs_ahead(before: &Store, store: &Store, deployment: &Deployment) -> bool {
    let Some(web) = store.service_by_name(WEB) else { return false };
    let is_updated = before.service(web.id).is_some_and(|old| old.template < web.template);
    let release = web.release(web.template).filter(|it| it.deployment == Some(deployment.revision.number));
    (is_updated
        && release.is_some()
        && deployment.revision.cause == Cause::Files
        && !deployment.progress.is_returning)
        && completed_migration(store, deployment).is_none()
}

fn returns_past_migration(before: &Store, store: &Store, deployment: &Deployment) -> bool {
    let Some((old, web)) = before.service_by_name(WEB).zip(store.service_by_name(WEB)) else { return false };
    let is_automatic =
        |it: &&Arc<Release>| it.number > old.template && it.returns_to.is_some() && it.deployment.is_none();
    let left = old.release(old.template).filter(|it| it.deployment == Some(deployment.revision.number));
    let follows = left
        .zip(completed_migration(store, deployment))
        .is_some_and(|(release, job)| (deployment.progress.started..=release.at).contains(&job.created));
    follows
        && deployment.revision.cause == Cause::Files
        && web.release(web.template).filter(is_automatic).is_some()
}

fn unlike_revision(store: &Store, deployment: &Deployment) -> Option<String> {
    let live = versions(store);
    let wanted = deployment.revision.services.iter().map(|it| &it.spec).filter(|spec| spec.job.is_none());
    if let Some(spec) =
        wanted.into_iter().find(|spec| live.get(&spec.name) != Some(&version_of(spec).cloned()))
    {
        return Some(format!(
            "{} has version {:?} for {:?}",
            spec.name,
            live.get(&spec.name),
            version_of(spec)
        ));
    }
    let is_migrated =
        deployment.revision.cause != Cause::Files || completed_migration(store, deployment).is_some();
    (!is_migrated).then(|| "its migration is not complete".to_owned())
}

fn unlike_rest(store: &Store, deployment: &Deployment, rest: &Versions) -> Option<String> {
    let live = versions(store);
    if live != *rest {
        return Some(format!("its services are {live:?} for {rest:?}"));
    }
    // A rollback runs the previous job again if the deployment has removed it.
    let has_migrated = !deployment.progress.steps.contains_key(MIGRATION)
        && completed_migration(store, deployment)
            .is_some_and(|job| job.created >= deployment.progress.started);
    let changes_web = rest
        .get(WEB)
        .zip(deployment.revision.service(WEB))
        .is_some_and(|(old, new)| old.as_ref() != version_of(&new.spec));
    (has_migrated && changes_web)
        .then(|| format!("the previous release of {WEB} runs on the migrated database"))
}
