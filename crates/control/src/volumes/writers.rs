//! Two containers that write to one volume at once damage most kinds of data: it has to be asked for.
//!
//! A volume is its node's, so replicas on different nodes have one each. What matters is whether two writers can meet on a node: two
//! replicas of one service, two services, or the old and the new replica of a start-first update. Asked when something is declared,
//! and only of what is new in it: what an earlier version accepted goes on, gets new images and is scaled down.
//!
//! A way back and a release that waits combine an earlier template with today's count, which nobody
//! has declared: see [`two_writers_on_return`], [`lacks_limit`] and [`must_end_first`].

use std::collections::BTreeMap;

use model::{
    message,
    node::Node,
    service::{
        Mode, Rollout, Service, ServiceSpec, Slot, TaskTemplate, TemplateVersion, UpdateOrder,
        container::{Mount, MountSource},
        task::Task,
    },
    stack::NAMESPACE,
    status::Message,
    validate::Problem,
};
use store::Store;

/// What in a declaration brings a second writer to a volume. `old`: the service that it changes; what one of its releases did goes on, so
/// that a service that was scaled to nothing comes back whole. `cron`: what a cron ran before.
pub fn two_writers(
    store: &Store,
    old: Option<&Service>,
    cron: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let earlier: Vec<&ServiceSpec> = old.into_iter().flat_map(declared).chain(cron).collect();
    for (position, mount) in new.template.container.mounts.iter().enumerate() {
        let Some(volume) = mount.exclusive_volume() else { continue };
        let before = |did: fn(&ServiceSpec) -> bool| {
            earlier.iter().any(|spec| has_alone(&spec.template, volume) && did(spec))
        };
        let path = format!("template.container.mounts[{position}].shared");
        let is_release = |old: &&Service| old.spec.template != new.template;
        let waits = old.filter(is_release).is_some_and(|old| has_replica_without_limit(store, old));
        if meets_itself(new) && (waits || !before(meets_itself)) {
            let message = message!(ReplicasShareVolume { volume });
            problems.push(Problem { path: path.clone(), message });
        }
        if let Some((kind, name)) = other_writer(store, old, cron, new, volume, false) {
            let message = message!(VolumeHasWriter { kind, name, volume });
            problems.push(Problem { path, message });
        }
        let start_first = |spec: &ServiceSpec| spec.update.order == UpdateOrder::StartFirst;
        if start_first(new) && !before(start_first) {
            let message = message!(StartFirstSharesVolume { volume });
            problems.push(Problem { path: "update.order".to_owned(), message });
        }
    }
    problems.extend(old.and_then(|old| beyond_way_back(old, new)));
    problems
}

/// The service or cron that writes to a volume on a node where this declaration would, and where
/// what it replaces could not meet that one. `is_return`: what others are leaving does not count,
/// since the services of a stack go back together.
fn other_writer<'s>(
    store: &'s Store,
    old: Option<&Service>,
    cron: Option<&ServiceSpec>,
    new: &ServiceSpec,
    volume: &str,
    is_return: bool,
) -> Option<(&'static str, &'s str)> {
    let releases = old.into_iter().flat_map(|old| declared(old).chain(in_use(old)));
    // A release of long ago gives no right to a volume that another service has taken since.
    let has_it = old.is_none_or(|old| may_write(store, old, volume))
        && releases.chain(cron).any(|spec| has_alone(&spec.template, volume));
    let is_new = |other: &ServiceSpec| {
        let mut had = old.into_iter().flat_map(in_use).chain(cron);
        share_a_node(store, other, new) && !(has_it && had.any(|own| share_a_node(store, other, own)))
    };
    // Jobs take turns; see `sole_writer`.
    let takes_turns = |other: &Service| new.job.is_some() && other.job.is_some();
    let is_other =
        |other: &&Service| old.is_none_or(|old| old.id != other.id) && !is_over(other) && !takes_turns(other);
    let writes_there = |spec: &ServiceSpec| writes(&spec.template, volume) && is_new(spec);
    let meets = |other: &&Service| match is_return {
        true => writes_there(&other.spec),
        false => {
            in_use(other).any(writes_there) || (still_writes(store, other, volume) && is_new(&other.spec))
        }
    };
    let service = store.services().filter(is_other).find(meets).map(|other| ("service", &*other.spec.name));
    let crons = store.crons().filter(|_| new.job.is_none()).map(|cron| &cron.spec);
    // A stack changes its crons last, and its file was judged as a whole.
    let stack = new.labels.get(NAMESPACE);
    let mut crons = crons.filter(|cron| stack.is_none() || cron.job.labels.get(NAMESPACE) != stack);
    service.or_else(|| Some(("cron", &*crons.find(|cron| writes_there(&cron.job))?.name)))
}

/// The writers of one volume that could meet on a changed node, and on none as they are now.
pub fn writers_meeting_on(store: &Store, changed: &Node) -> Vec<Problem> {
    let services = store.services().filter(|service| !is_over(service));
    let services = services.flat_map(in_use).map(|spec| ("service", &spec.name, spec));
    let crons = store.crons().map(|cron| ("cron", &cron.spec.name, &*cron.spec.job));
    let mut there: Vec<_> = services.chain(crons).collect();
    there.retain(|(.., spec)| {
        spec.template.container.volumes().next().is_some() && spec.template.placement.admits(changed)
    });
    let mut problems = BTreeMap::new();
    for (kind, name, spec) in &there {
        for volume in spec.template.container.mounts.iter().filter_map(Mount::exclusive_volume) {
            let meets = |other: &ServiceSpec| {
                // Jobs take turns.
                (spec.job.is_none() || other.job.is_none())
                    && writes(&other.template, volume)
                    && !share_a_node(store, spec, other)
            };
            if let Some((its_kind, other, _)) = there.iter().find(|it| it.1 != *name && meets(it.2)) {
                let message = message!(WritersMeet { kind, name, other_kind: its_kind, other });
                problems.entry(format!("volume {volume}")).or_insert(message);
            }
        }
    }
    problems.into_iter().map(|(path, message)| Problem { path, message }).collect()
}

/// Its own declaration and those of the releases that are kept.
fn declared(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    service.releases.iter().map(|release| &*release.spec).chain([&*service.spec])
}

/// The declarations that its replicas may have: its own, and the one before while a release is
/// open.
fn in_use(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let is_open = service.rollout.as_ref().is_some_and(|rollout| rollout.state.is_open());
    service.previous.iter().filter(move |_| is_open).chain([&service.spec]).map(|spec| &**spec)
}

/// A way back keeps a count that was changed during its release, and cannot be refused then.
fn beyond_way_back(old: &Service, new: &ServiceSpec) -> Option<Problem> {
    let rollout =
        old.rollout.as_ref().filter(|it| it.is_unfinished() && new.template == old.spec.template)?;
    let is_more =
        matches!((old.spec.mode, new.mode), (Mode::Replicated(old), Mode::Replicated(new)) if new > old);
    let previous = old.previous.as_ref().filter(|previous| is_more && !meets_itself(previous))?;
    let message = message!(RollbackWouldShareVolume {
        release: rollout.target.0,
        volume: newly_shared(old, previous, new.mode)?
    });
    Some(Problem { path: "mode".to_owned(), message })
}

/// Why a service cannot go back to its previous declaration, or to a release. An unfinished release
/// was never scaled beyond its way back: see [`two_writers`].
pub fn two_writers_on_return(
    store: &Store,
    service: &Service,
    to: Option<TemplateVersion>,
) -> Option<Message> {
    let (earlier, mode) = match to {
        Some(to) => (&service.release(to)?.spec, service.spec.mode),
        None => service.previous.as_ref().map(|previous| (previous, previous.mode))?,
    };
    let is_undone = to.is_none() && service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
    // So many ran side by side before, as 0.2 allowed.
    let is_as_left = to.is_none() && service.release(service.template).is_some_and(|it| it.spec.mode == mode);
    let shared = newly_shared(service, earlier, mode)
        .filter(|_| !is_undone && !is_as_left)
        .map(|volume| message!(ReleaseSharesVolume { volume }));
    let mut volumes = earlier.template.container.mounts.iter().filter_map(Mount::exclusive_volume);
    let taken = |volume| {
        let (kind, name) = other_writer(store, Some(service), None, earlier, volume, true)?;
        Some(message!(ReleaseVolumeTaken { volume, kind, name }))
    };
    shared.or_else(|| volumes.find_map(taken))
}

/// The volume on which so many replicas of an earlier declaration could meet, as none did before.
fn newly_shared<'a>(service: &Service, earlier: &'a ServiceSpec, mode: Mode) -> Option<&'a str> {
    let could_meet = meets_itself(&ServiceSpec { mode, ..earlier.clone() });
    let mut volumes = earlier.template.container.mounts.iter().filter_map(Mount::exclusive_volume);
    volumes.find(|volume| {
        could_meet && !declared(service).any(|spec| meets_itself(spec) && has_alone(&spec.template, volume))
    })
}

/// Whether it mounts a volume as its only writer.
fn has_alone(template: &TaskTemplate, volume: &str) -> bool {
    template.container.mounts.iter().any(|mount| mount.exclusive_volume() == Some(volume))
}

/// Whether a replica must be gone before one of another template starts, although that allows two.
pub(crate) fn must_end_first(old: &TaskTemplate, new: &TaskTemplate) -> bool {
    let mut volumes = old.container.mounts.iter().filter_map(Mount::exclusive_volume);
    old.container.lease.is_some() || volumes.any(|volume| writes(new, volume))
}

/// Why a further replica cannot begin with a template: its service may have been scaled up only
/// because a later one has one replica on each node, or no such volume.
pub(crate) fn lacks_limit(
    store: &Store,
    service: &Service,
    template: &TaskTemplate,
    slot: Slot,
) -> Option<Message> {
    let volume = template.container.mounts.iter().find_map(Mount::exclusive_volume)?;
    let has_it = |it: &TaskTemplate| has_alone(it, volume);
    let may_meet = |it: &TaskTemplate| has_it(it) && it.placement.max_per_node != 1;
    let is_further =
        matches!(slot, Slot::Replica(number) if service.rank(number).is_some_and(|rank| rank > 0));
    let had_it =
        |task: &Task| task.node.is_some() && service.template_of(task.template).is_some_and(|it| has_it(it));
    let mut since =
        service.releases.iter().map(|release| &release.spec.template).skip_while(|it| !may_meet(it));
    // As 0.2 allowed it. Releases after a way back only inherit what that has brought.
    let first = service.releases.iter().find(|it| has_it(&it.spec.template) && meets_itself(&it.spec));
    let was_declared = first.is_some_and(|it| it.returns_to.is_none());
    let is_allowed_later = !may_meet(&service.spec.template) || since.any(|it| !may_meet(it));
    let waits = (is_further && !was_declared && may_meet(template) && is_allowed_later)
        && !store.tasks_of_slot(service.id, slot).any(had_it);
    waits.then(|| message!(WaitsForReplicaLimit { volume }))
}

/// Whether a replica of its present declaration waits because of [`lacks_limit`].
fn has_replica_without_limit(store: &Store, service: &Service) -> bool {
    let mut waiting = store.replicas_of_service(service.id).filter(|it| it.is_active() && it.node.is_none());
    waiting.any(|task| lacks_limit(store, service, &service.spec.template, task.slot).is_some())
}

/// Whether a service writes to a volume, or has not finished the release that gives it up.
fn may_write(store: &Store, service: &Service, volume: &str) -> bool {
    in_use(service).any(|spec| writes(&spec.template, volume)) || still_writes(store, service, volume)
}

/// Whether a task that is wanted writes to a volume, of whatever release.
fn still_writes(store: &Store, service: &Service, volume: &str) -> bool {
    // Asked of all services, few of which have ever had the volume.
    if !service.templates.values().any(|template| writes(template, volume)) {
        return false;
    }
    let active = store.tasks_of_service(service.id).filter(|task| task.is_active());
    active.filter_map(|task| service.template_of(task.template)).any(|template| writes(template, volume))
}

/// Whether it writes to a volume of this name that holds data, by request beside others or not.
fn writes(template: &TaskTemplate, volume: &str) -> bool {
    let mounts = &template.container.mounts;
    let is_it = |mount: &Mount| matches!(&mount.source, MountSource::Volume(name) if name == volume);
    mounts.iter().any(|mount| is_it(mount) && !mount.read_only && !mount.cache)
}

/// Whether two of its replicas may run on one node.
fn meets_itself(spec: &ServiceSpec) -> bool {
    let several = matches!(spec.mode, Mode::Replicated(replicas) if replicas > 1);
    let one_at_a_time = spec.job.as_ref().is_some_and(|job| job.concurrency == 1);
    several && !one_at_a_time && spec.template.placement.max_per_node != 1
}

pub(crate) fn is_over(service: &Service) -> bool {
    service.removing || service.job.as_ref().is_some_and(|job| job.is_over())
}

/// Whether a node could run both.
pub(crate) fn share_a_node(store: &Store, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let constraints = [one, other].map(|spec| &spec.template.placement.constraints);
    store.nodes().any(|node| constraints.into_iter().flatten().all(|constraint| constraint.admits(node)))
}
