//! Makes the next revision of a stack: of Compose files, of an earlier revision, or of nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::service::Mode;
use model::stack::registry_auth_secret;
use model::{
    access::{Scope, identity::Identity},
    legacy::unnamed_volume,
    message,
    request::{ApiError, ErrorCode},
    service::{ImagePin, Service, ServiceSpec, container::MountSource, cron::CronSpec, item::ItemKind},
    stack::{
        Cause, Deployment, DeploymentState, Revision, Stack, StackObjectKind, StackRollback, StackService,
        StackSpec,
    },
    time::ClusterTime,
};
use store::Store;

use super::{
    images::has_deployed_image,
    live,
    plan::{has_failed, in_default_network, is_same_job, keep_count, live_cron},
};

/// What only the leader knows when it makes a revision.
#[derive(Default)]
pub struct Facts {
    /// The services whose tag means other contents by now.
    pub moved: BTreeSet<String>,
    /// The contents of images that a registry or node has just named, by service.
    pub pins: BTreeMap<String, ImagePin>,
    /// For each secret and config with a value in the files: the stored versions that have this value.
    pub values: BTreeMap<(ItemKind, String), BTreeSet<u64>>,
    /// The author may not read the values of variables, so a comparison must not reveal them.
    pub hides_values: bool,
}

/// The revision without objects.
pub fn of_removal(name: &str, stack: Option<&Stack>, by: &Identity, at: ClusterTime) -> Revision {
    Revision {
        stack: name.to_owned(),
        number: stack.map_or(1, |stack| stack.newest().revision.number + 1),
        by: by.clone(),
        team: None,
        at,
        cause: Cause::Removal,
        changes: BTreeSet::new(),
        services: Vec::new(),
        crons: Vec::new(),
        networks: Vec::new(),
        others: BTreeSet::new(),
    }
}

/// Fills an `empty` revision with what Compose files declare. The values of their secrets and configs are
/// stored already.
pub fn of_files(
    store: &Store,
    stack: Option<&Stack>,
    empty: Revision,
    files: &StackSpec,
    facts: &Facts,
) -> Revision {
    let reviser = Reviser { store, stack, name: &empty.stack, files, facts };
    let items = files.items.iter().map(|item| StackObjectKind::from(item.spec.kind).named(&item.spec.name));
    Revision {
        cause: Cause::Files,
        services: files.services.iter().map(|spec| reviser.service(spec)).collect(),
        crons: files.crons.iter().map(|spec| Arc::new(reviser.cron(spec))).collect(),
        networks: files.networks.clone(),
        others: items.chain(files.spared.iter().cloned()).collect(),
        ..empty.clone()
    }
}

struct Reviser<'a> {
    store: &'a Store,
    stack: Option<&'a Stack>,
    name: &'a str,
    files: &'a StackSpec,
    facts: &'a Facts,
}

impl Reviser<'_> {
    fn service(&self, declared: &ServiceSpec) -> StackService {
        let (name, mut spec) = (&declared.name, declared.clone());
        let (file_image, is_counted) = (
            declared.template.container.image.clone(),
            self.files.counted.contains(name)
                && (declared.autoscale.is_none() || declared.mode == Mode::Replicated(0)),
        );
        let live = live::service(self.store, self.name, name);
        let before = self.stack.and_then(|stack| stack.current().revision.service(name));
        self.share_with_spared(&mut spec);
        let mut pin = self.keep_deployed_image(&mut spec, live, &file_image);
        let Some(live) = live else {
            self.find_legacy_volumes(&mut spec);
            self.choose_versions(&mut spec, None);
            let pin = pin.or_else(|| self.facts.pins.get(name).cloned());
            return StackService { spec: Arc::new(spec), pin, file_image, is_counted };
        };
        // A count that the files named before, and nobody has changed, goes with its line.
        let had_line = before.is_some_and(|it| it.is_counted && it.spec.mode == live.spec.mode);
        if !is_counted && (!had_line || (spec.autoscale.is_some() && live.spec.mode != Mode::Replicated(0))) {
            keep_count(&mut spec, live);
        }
        self.take_over(&mut spec, &live.spec);
        if self.is_moved(declared) {
            let container = &mut spec.template.container;
            (container.image, container.signatures) = (file_image.clone(), Vec::new());
            spec.template.force = spec.template.force.wrapping_add(1);
        } else if spec.template.container.image == live.spec.template.container.image {
            pin = pin.or_else(|| live.pins.get(&live.template).cloned());
        }
        let is_kept =
            !has_failed(live) && is_same_job(&live.spec, &in_default_network(self.store, &spec, &live.spec));
        if (spec.job.is_some() || live.job.is_some()) && !is_kept {
            self.choose_versions(&mut spec, None);
        }
        let pin = pin.or_else(|| self.facts.pins.get(name).cloned());
        StackService { spec: Arc::new(spec), pin, file_image, is_counted }
    }

    fn cron(&self, declared: &CronSpec) -> CronSpec {
        let mut job = (*declared.job).clone();
        match live_cron(self.store, self.name, &declared.name) {
            Some(live) => {
                self.take_over(&mut job, &live.spec.job);
                let whole = Arc::new(in_default_network(self.store, &job, &live.spec.job));
                // A signed tag is resolved anew when anything else changes.
                if (CronSpec { job: whole, suspended: live.spec.suspended, ..declared.clone() }) != *live.spec
                {
                    let (container, own) = (&mut job.template.container, &declared.job.template.container);
                    (container.image, container.signatures) = (own.image.clone(), own.signatures.clone());
                }
            }
            None => self.choose_versions(&mut job, None),
        }
        CronSpec { job: Arc::new(job), ..declared.clone() }
    }

    /// Gives a spec the image that was deployed to its service, unless the files' own image has changed.
    /// Returns its contents, if they are known.
    fn keep_deployed_image(
        &self,
        spec: &mut ServiceSpec,
        live: Option<&Service>,
        file_image: &str,
    ) -> Option<ImagePin> {
        let stack = self.stack?;
        let before = stack.current().revision.service(&spec.name).filter(|it| it.file_image == file_image)?;
        let (kept, pin) = match live.filter(|live| has_deployed_image(stack, live)) {
            Some(live) => (&live.spec.template.container, live.pins.get(&live.template)),
            None => (&before.spec.template.container, stack.current().pin(&spec.name)),
        };
        if kept.has_image(file_image) {
            return None;
        }
        spec.template.container.image.clone_from(&kept.image);
        spec.template.container.signatures.clone_from(&kept.signatures);
        pin.cloned()
    }

    /// A migration runs again with the application whose image it has.
    fn is_moved(&self, spec: &ServiceSpec) -> bool {
        let has_its_image = |other: &ServiceSpec| {
            self.facts.moved.contains(&other.name)
                && other.template.container.image == spec.template.container.image
        };
        self.facts.moved.contains(&spec.name)
            || (spec.job.is_some() && self.files.services.iter().any(has_its_image))
    }

    /// Copies what the managers have added to the live spec, so that it does not count as a change.
    fn take_over(&self, spec: &mut ServiceSpec, live: &ServiceSpec) {
        let (container, before) = (&mut spec.template.container, &live.template.container);
        container.keep_named_volumes(before);
        container.keep_signed_image(before);
        if self.facts.hides_values {
            for (name, value) in &mut container.env {
                before.env.get(name).inspect(|present| value.clone_from(present));
            }
            for (mount, present) in container.mounts.iter_mut().zip(&before.mounts) {
                if mount.source.concealed() == present.source.concealed() {
                    mount.source = present.source.clone();
                }
            }
        }
        spec.template.force = live.template.force;
        // As in Swarm, a deployment without --with-registry-auth keeps the logins.
        if spec.pull_secret.is_none() && live.pull_secret == Some(registry_auth_secret(self.name)) {
            spec.pull_secret.clone_from(&live.pull_secret);
        }
        // Whether the client has such a directory by now is no change of the service.
        let is_mounted = |path: &&String| spec.template.container.binds().any(|own| own == *path);
        spec.new_directories.extend(Vec::from_iter(live.new_directories.iter().filter(is_mounted).cloned()));
        // Files without labels do not take a service from its team.
        for team in self.store.teams() {
            if let Scope::Label(label) = team
                && label.is_in(&live.labels)
            {
                spec.labels.entry(label.key.clone()).or_insert_with(|| label.value.clone());
            }
        }
        self.choose_versions(spec, Some(live));
    }

    /// A mount keeps its version if the object is external or the files have that value. Otherwise it gets the newest.
    fn choose_versions(&self, spec: &mut ServiceSpec, live: Option<&ServiceSpec>) {
        for (kind, mount) in spec.template.container.files_mut() {
            let same = self.facts.values.get(&(kind, mount.name.clone()));
            let mounted = live.and_then(|live| live.template.container.mounts_item(kind, &mount.name).max());
            let kept = mounted.filter(|number| same.is_none_or(|same| same.contains(number)));
            mount.version =
                kept.or_else(|| self.store.item(kind, &mount.name).map(|item| item.newest().number));
        }
    }

    /// A service of a profile that is not selected runs on, and so does the sharing of its volumes.
    fn share_with_spared(&self, spec: &mut ServiceSpec) {
        let others = self.files.spared.iter().filter_map(|object| match object.kind {
            StackObjectKind::Service => Some(&live::service(self.store, self.name, &object.name)?.spec),
            StackObjectKind::Cron => Some(&live_cron(self.store, self.name, &object.name)?.spec.job),
            _ => None,
        });
        let theirs = others.flat_map(|other| &other.template.container.mounts).filter(|mount| mount.shared);
        for mount in &mut spec.template.container.mounts {
            mount.shared |=
                mount.exclusive_volume().is_some() && theirs.clone().any(|it| it.source == mount.source);
        }
    }

    /// Release 0.3 kept the data of an unnamed volume in a named one, which may have outlived its service.
    fn find_legacy_volumes(&self, spec: &mut ServiceSpec) {
        let is_single = spec.is_single_replica();
        for mount in spec
            .template
            .container
            .mounts
            .iter_mut()
            .filter(|it| it.source == MountSource::Anonymous && !it.cache)
        {
            let name = unnamed_volume(&spec.name, &mount.target);
            if is_single && self.store.nodes().any(|node| node.facts.volumes.contains(&name)) {
                mount.source = MountSource::Volume(name);
            }
        }
    }
}

/// The deployment whose revision a rollback restores.
///
/// # Errors
/// That revision is not kept, or there is no earlier good one.
pub fn rollback_target<'s>(stack: &'s Stack, options: &StackRollback) -> Result<&'s Deployment, ApiError> {
    let name = &stack.name;
    if let Some(revision) = options.to {
        let kept = stack.deployment(revision).filter(|it| it.revision.cause != Cause::Removal);
        return kept.ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, message!(RevisionNotKept { stack: name, revision }))
        });
    }
    let mut current = stack.current();
    let mut before = current.revision.number;
    // A second rollback goes further back, and not to the revision that the first one left.
    while let (Cause::Rollback { to, .. }, true) = (&current.revision.cause, current.progress.is_good) {
        before = *to;
        let Some(restored) = stack.deployment(*to) else { break };
        current = restored;
    }
    let newest = &stack.newest().progress;
    // A rollback that has not restored the current revision is repeated.
    if newest.is_returning && newest.state != DeploymentState::RolledBack {
        before += 1;
    }
    let good = stack.deployments.iter().rfind(|it| it.progress.is_good && it.revision.number < before);
    good.ok_or_else(|| ApiError::new(ErrorCode::Conflict, message!(NoEarlierRevision { stack: name })))
}

/// Fills an `empty` revision with the contents of an earlier one.
///
/// # Errors
/// A migration has run since, and the options do not accept that.
pub fn of_rollback(
    store: &Store,
    empty: Revision,
    target: &Deployment,
    options: &StackRollback,
) -> Result<Revision, ApiError> {
    let old = &*target.revision;
    let mut services = Vec::new();
    for service in &old.services {
        let name = &service.spec.name;
        let mut service = StackService { pin: target.pin(name).cloned(), ..service.clone() };
        let live = live::service(store, &old.stack, name);
        if let Some(live) = live.filter(|_| !options.with_counts) {
            keep_count(Arc::make_mut(&mut service.spec), live);
        }
        let mut since = live
            .into_iter()
            .flat_map(|live| &live.releases)
            .filter(|it| it.at > old.at && it.deployment != Some(old.number));
        if let Some(release) =
            since.rfind(|release| release.has_migrated()).filter(|_| !options.keep_migration)
        {
            let message =
                message!(MigrationSince { service: name, release: release.number.0, revision: old.number });
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        services.push(service);
    }
    let cause = Cause::Rollback { to: old.number, with_secrets: options.with_secrets };
    Ok(Revision {
        number: empty.number,
        by: empty.by,
        team: empty.team,
        at: empty.at,
        cause,
        services,
        ..old.clone()
    })
}
