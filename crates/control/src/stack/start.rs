//! Begins the deployment of a revision.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use model::{
    request::{Difference, DifferenceKind},
    service::{
        Mode, Service, ServiceSpec, TaskTemplate,
        container::{ContainerSpec, Mount, MountSource},
    },
    stack::{Applied, Cause, Deployment, Progress, Revision, Stack, StackObjectKind, StackService, Step},
};
use store::Store;

use super::{
    live,
    plan::plan,
    verdict::{has_returned, is_changed_by_hand},
};

/// The deployment of a revision, before its first step. It takes over from an active deployment: what that has
/// changed is watched, and is rolled back with this one.
pub fn start(store: &Store, stack: Option<&Stack>, mut revision: Revision, prune: bool) -> Deployment {
    let (name, differences) = (revision.stack.clone(), plan(store, &revision));
    let newest = stack.map(Stack::newest);
    let active = newest.filter(|it| it.progress.state.is_active());
    let current = stack.map(Stack::current);
    let mut progress = Progress {
        from: active.map_or(current.map(|it| it.revision.number), |it| it.progress.from),
        started: revision.at,
        stepped: revision.at,
        ..Progress::default()
    };
    let mut base = live::snapshot(store, &name, current.map(|it| &*it.revision));
    if let Some(active) = active.filter(|it| !it.progress.is_finishing) {
        take_over(store, active, &mut progress, &mut base);
    }
    for difference in differences
        .iter()
        .filter(|it| it.object.kind == StackObjectKind::Service && it.kind != DifferenceKind::Surplus)
    {
        let step = progress.steps.entry(difference.object.name.clone()).or_default();
        step.is_pending = true;
        step.keeps_count = difference.specs.as_ref().is_some_and(|(live, wanted)| live.mode == wanted.mode);
    }
    let surplus =
        differences.iter().filter(|it| it.kind == DifferenceKind::Surplus).map(|it| it.object.clone());
    progress.remove_last = match revision.cause {
        Cause::Files if !prune => BTreeSet::new(),
        // It removes what has come since, and not what the files of that time had left unpruned.
        Cause::Rollback { .. } => surplus
            .filter(|object| matches!(object.kind, StackObjectKind::Service | StackObjectKind::Cron))
            .filter(|object| newest.into_iter().chain(current).any(|it| it.revision.declares(object)))
            .collect(),
        _ => surplus.collect(),
    };
    progress.remove_first = surplus_services(&progress)
        .filter(|old| {
            live::service(store, &name, old)
                .is_some_and(|old| is_in_the_way(&old.spec, &revision, &differences))
        })
        .collect();
    let changes = differences
        .iter()
        .map(|it| &it.object)
        .filter(|it| matches!(it.kind, StackObjectKind::Service | StackObjectKind::Cron));
    revision.changes =
        changes.filter(|it| revision.declares(it) || progress.remove_last.contains(it)).cloned().collect();
    if base.services.is_empty() {
        let specs: Vec<Arc<ServiceSpec>> = revision.services.iter().map(|it| it.spec.clone()).collect();
        revision.services.sort_by_cached_key(|service| turn_for_volumes(&service.spec, &specs));
    }
    let has_base = revision.cause == Cause::Files && !base.services.is_empty();
    let repeated = newest.filter(|it| !it.progress.is_returning && is_repeated(&it.revision, &revision));
    let is_unchanged = differences.iter().all(|it| it.kind == DifferenceKind::Surplus);
    // The same files again are the same revision, unless a service has to be changed back to it.
    if let Some(repeated) = repeated.filter(|it| it.progress.state.is_active() || is_unchanged) {
        (progress.from, progress.is_good) = (repeated.progress.from, repeated.progress.is_good);
        progress.pins.clone_from(&repeated.progress.pins);
        let author =
            if is_unchanged && progress.remove_last.is_empty() { &*repeated.revision } else { &revision };
        revision =
            Revision { by: author.by.clone(), team: author.team.clone(), ..(*repeated.revision).clone() };
    }
    Deployment { revision: Arc::new(revision), base: has_base.then(|| Arc::new(base)), progress }
}

/// Counts what an `active` deployment has changed as changed by the one that supersedes it.
fn take_over(store: &Store, active: &Deployment, progress: &mut Progress, base: &mut Revision) {
    for (name, step) in &active.progress.steps {
        let Some(applied) = &step.applied else { continue };
        // Its own rollback may have led to the release of a deployment that was superseded too.
        let before = active.base.as_ref().and_then(|base| base.service(name));
        let is_astray = |live: &&Service| {
            has_returned(live, applied) && before.is_some_and(|it| it.spec.template != live.spec.template)
        };
        let astray = live::service(store, &base.stack, name).filter(is_astray);
        let applied = &astray
            .map_or_else(|| applied.clone(), |live| Applied { release: live.template, ..applied.clone() });
        let is_ours = |live: &Service| {
            live.id == applied.id && !has_returned(live, applied) && !is_changed_by_hand(live, applied)
        };
        if live::service(store, &base.stack, name).map_or(applied.is_removal, is_ours) {
            progress.steps.insert(name.clone(), Step { applied: Some(applied.clone()), ..Step::default() });
            // A rollback has no base, and what it has restored stays.
            if active.revision.cause == Cause::Files {
                base.services.retain(|service| service.spec.name != *name);
                base.services.extend(before.cloned());
            }
        }
    }
}

/// Has all services that a deployment prunes removed before its first step, which frees their quota. Returns
/// whether that changes anything.
pub fn remove_surplus_first(deployment: &mut Deployment) -> bool {
    let all: BTreeSet<String> = surplus_services(&deployment.progress).collect();
    std::mem::replace(&mut deployment.progress.remove_first, all) != deployment.progress.remove_first
}

fn surplus_services(progress: &Progress) -> impl Iterator<Item = String> {
    progress
        .remove_last
        .iter()
        .filter(|object| object.kind == StackObjectKind::Service)
        .map(|object| object.name.clone())
}

/// Whether two revisions have the same contents.
fn is_repeated(old: &Revision, new: &Revision) -> bool {
    let has = |service: &StackService| {
        old.service(&service.spec.name).is_some_and(|it| {
            (&it.spec, &it.file_image, it.is_counted)
                == (&service.spec, &service.file_image, service.is_counted)
        })
    };
    (old.cause != Cause::Adopted && new.cause == Cause::Files)
        && (old.services.len() == new.services.len() && new.services.iter().all(has))
        && (&old.crons, &old.networks, &old.others) == (&new.crons, &new.networks, &new.others)
}

/// Whether a service that is pruned has to leave its data, ports or reservations first, as when it is renamed.
fn is_in_the_way(old: &ServiceSpec, revision: &Revision, differences: &[Difference]) -> bool {
    let ContainerSpec { resources, counted, .. } = &old.template.container;
    let reserves = resources.cpu_reserve_millis > 0 || resources.memory_reserve > 0 || !counted.is_empty();
    let is_created = |name: &str| {
        differences
            .iter()
            .any(|it| it.kind == DifferenceKind::Create && it.object == StackObjectKind::Service.named(name))
    };
    let mut wanted = revision.services.iter().map(|service| &*service.spec);
    wanted.any(|new| competes(old, new) || (is_created(&new.name) && (reserves || shares_data(old, new))))
}

/// Whether two services cannot exist at once, because of a volume with one writer or a published port.
fn competes(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [own, others] = [one, other].map(|spec| &spec.template.container);
    let excludes = |one: &ContainerSpec, other: &ContainerSpec| {
        one.mounts.iter().filter_map(Mount::exclusive_volume).any(|volume| other.writes_volume(volume))
    };
    excludes(own, others)
        || excludes(others, own)
        || one.ports.iter().any(|port| other.ports.iter().any(|other| port.clashes(other)))
        || own.ports.iter().any(|port| {
            port.published != 0 && others.ports.iter().any(|other| other.binding() == port.binding())
        })
}

/// Whether both write to one volume or directory, which the managers allow.
fn shares_data(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [own, others] = [one, other].map(|spec| &spec.template.container.mounts);
    let writes = |mount: &&Mount| {
        !mount.read_only
            && !matches!(
                mount.source,
                MountSource::Anonymous | MountSource::Tmpfs(_) | MountSource::DockerApi
            )
    };
    own.iter().filter(writes).any(|own| {
        own.writable_path().is_some_and(|path| other.template.container.uses_directory(path))
            || others.iter().filter(writes).any(|other| other.source == own.source)
    })
}

/// The first user of a new volume decides its node. That is best one with constraints, then one that fails over,
/// which has to own the volume; none with several writers, which would spread, and one that ties most volumes
/// together.
fn turn_for_volumes(spec: &ServiceSpec, all: &[Arc<ServiceSpec>]) -> impl Ord + use<> {
    let TaskTemplate { container, placement, .. } = &spec.template;
    let others = || all.iter().filter(|other| other.name != spec.name);
    let is_common = |volume: &&str| others().any(|other| other.template.container.has_volume(volume));
    let common: Vec<&str> = container.volumes().filter(is_common).collect();
    let spreads =
        spec.mode != Mode::Replicated(1) && common.iter().any(|volume| container.writes_volume(volume));
    let turn = (!common.is_empty()).then_some((
        placement.constraints.is_empty(),
        spec.failover.is_none(),
        spreads,
        Reverse(common.len()),
    ));
    (turn.is_none(), turn)
}
