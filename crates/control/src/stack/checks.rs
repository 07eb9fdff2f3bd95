//! What is refused or warned of in a revision as a whole, because no single step shows it.

use std::collections::BTreeSet;

use model::{
    message,
    registry::ImageName,
    request::{ApiError, ErrorCode},
    service::{
        Mode, Service, ServiceSpec,
        container::{ContainerSpec, Mount, MountSource},
        cron::cron_of_run,
    },
    stack::{Deployment, Revision, StackObject, StackObjectKind, StackSpec, is_of},
    status::Message,
    validate::lint_service,
    volume::copy::confirm_command,
};
use store::Store;

use super::{live, plan::live_cron, revise::Facts, steps::runs_ahead_of_freeze};

/// Checks a deployment before its first step. `external`: the volumes that have to exist.
///
/// # Errors
/// It names what does not exist, would start a service without its data, or would migrate during a freeze.
pub fn check(store: &Store, deployment: &Deployment, external: &BTreeSet<String>) -> Result<(), ApiError> {
    let (revision, progress) = (&*deployment.revision, &deployment.progress);
    let mut found: BTreeSet<Message> =
        missing(store, revision).chain(missing_volumes(store, revision, external)).collect();
    for wanted in &revision.networks {
        if store.network_by_name(&wanted.name).is_some_and(|live| live.spec.internal != wanted.internal) {
            found.insert(message!(NetworkStaysInternal { network: wanted.name, internal: wanted.internal }));
        }
    }
    for spec in revision.services.iter().map(|it| &it.spec).filter(|spec| spec.job.is_none()) {
        let live = live::service(store, &revision.stack, &spec.name).filter(|live| live.job.is_none());
        if live.is_some_and(|live| (live.spec.mode == Mode::Global) != (spec.mode == Mode::Global)) {
            found.insert(
                message!(StepRefused { object: StackObjectKind::Service.named(&spec.name) })
                    .because(message!(ServiceModeChanged)),
            );
        }
    }
    for old in dropped(store, revision).filter(|old| old.job.is_none()) {
        let (name, data) = (&old.spec.name, data_of(store, old));
        let prune = progress.remove_last.contains(&StackObjectKind::Service.named(name));
        let pairs = created(store, revision).flat_map(|new| data.iter().map(move |mount| (new, mount)));
        found.extend(
            pairs.filter_map(|(new, mount)| left_behind(store, revision, (&old.spec, mount), new, prune)),
        );
        let anonymous = data
            .iter()
            .find(|mount| mount.source == MountSource::Anonymous && progress.remove_first.contains(name));
        found.extend(
            anonymous.map(|mount| message!(AnonymousVolumeInTheWay { service: name, target: mount.target })),
        );
    }
    if !found.is_empty() {
        return Err(ApiError::new(ErrorCode::Invalid, Message::join(found)));
    }
    let runs = |name: &&String| progress.steps.get(*name).is_some_and(|step| step.is_pending);
    let mut jobs =
        revision.services.iter().filter(|it| it.spec.job.is_some()).map(|it| &it.spec.name).filter(runs);
    let frozen = jobs.find_map(|job| runs_ahead_of_freeze(store, deployment, job));
    frozen.map_or(Ok(()), |why| Err(ApiError::new(ErrorCode::Frozen, why)))
}

/// The external networks, secrets and configs that do not exist.
fn missing(store: &Store, revision: &Revision) -> impl Iterator<Item = Message> {
    revision.specs().map(|spec| &spec.template.container).flat_map(move |container| {
        let is_own = move |name: &String| revision.networks.iter().any(|network| network.name == *name);
        let networks = container
            .networks
            .iter()
            .filter(move |name| !is_own(name) && store.network_by_name(name).is_none());
        let networks = networks.map(|name| {
            message!(ExternalMissing {
                kind: "network",
                name,
                command: format!("orchctl network create {name}")
            })
        });
        let items = container.files().filter(move |(kind, mount)| store.item(*kind, &mount.name).is_none());
        networks.chain(items.map(|(kind, mount)| {
            message!(ExternalMissing {
                kind,
                name: mount.name,
                command: format!("orchctl {kind} create {} FILE", mount.name)
            })
        }))
    })
}

/// An engine would create an empty volume for a mistyped name. For a volume that the stack mounts already, the
/// managers hold its tasks back.
fn missing_volumes(
    store: &Store,
    revision: &Revision,
    external: &BTreeSet<String>,
) -> impl Iterator<Item = Message> {
    let is_missing = move |volume: &&String| {
        let mounts = |spec: &ServiceSpec| spec.template.container.has_volume(volume);
        let mut live = live::services(store, &revision.stack)
            .map(|it| &*it.spec)
            .chain(live::crons(store, &revision.stack).map(|it| &*it.spec.job));
        revision.specs().any(mounts) && !live.any(mounts) && !is_usable(store, volume)
    };
    external
        .iter()
        .filter(is_missing)
        .map(|volume| message!(ExternalVolumeNotFound { volume, command: confirm_command(volume, "NODE") }))
}

/// Whether a node has this volume, or somebody has confirmed a fresh start.
fn is_usable(store: &Store, volume: &str) -> bool {
    store.nodes().any(|node| node.facts.volumes.contains(volume))
        || store.confirmed_nodes(volume).next().is_some()
}

/// The services that the revision does not declare any more.
fn dropped<'s>(store: &'s Store, revision: &Revision) -> impl Iterator<Item = &'s Service> {
    live::services(store, &revision.stack)
        .filter(|live| !revision.declares(&StackObjectKind::Service.named(&live.spec.name)))
}

fn created<'r>(store: &Store, revision: &'r Revision) -> impl Iterator<Item = &'r ServiceSpec> {
    let specs = revision.services.iter().map(|service| &*service.spec);
    specs.filter(|spec| spec.job.is_none() && live::service(store, &revision.stack, &spec.name).is_none())
}

/// The mounts in which a service has written data, its image's volumes included.
fn data_of(store: &Store, service: &Service) -> Vec<Mount> {
    let Some(last) =
        store.tasks_of_service(service.id).filter(|task| task.has_run()).max_by_key(|task| task.created)
    else {
        return Vec::new();
    };
    let (container, is_protected) = (&service.spec.template.container, service.spec.protects_local_data());
    let is_data = |mount: &&Mount| match mount.source {
        MountSource::Volume(_) => !mount.read_only && !mount.cache,
        _ if mount.is_remote_share() => is_protected && !mount.read_only && !mount.shared,
        _ => is_protected && mount.writable_path().is_some(),
    };
    let anonymous = last.storage().volumes_of(container).filter(|_| is_protected).map(|(target, _)| {
        let (source, target) = (MountSource::Anonymous, target.clone());
        Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        }
    });
    container.mounts.iter().filter(is_data).cloned().chain(anonymous).collect()
}

/// Why `new` must not be created, if it looks like `old` under another name and lacks the data of `mount`.
fn left_behind(
    store: &Store,
    revision: &Revision,
    (old, mount): (&ServiceSpec, &Mount),
    new: &ServiceSpec,
    prune: bool,
) -> Option<Message> {
    let (container, former, target) = (&new.template.container, &old.name, &mount.target);
    let successor = container.mount_at(target);
    let is_same = is_same_program(&old.template.container, container);
    let is_renamed = match successor {
        Some(successor) => !successor.cache && (prune || is_same),
        // One image often serves several roles, of which only some mount the data.
        None => is_same && old.template.container.mount_at(target).is_none(),
    };
    if !is_renamed {
        return None;
    }
    let mut mounts = revision.services.iter().flat_map(|it| &it.spec.template.container.mounts);
    let is_kept = mounts.any(|other| other.source == mount.source);
    let has_it = container.mounts.iter().any(|own| own.source == mount.source && !own.read_only)
        || mount.writable_path().is_some_and(|path| container.uses_directory(path));
    let (data, advice) = match &mount.source {
        MountSource::Anonymous => ("an anonymous volume".to_owned(), format!("keep the name {former}")),
        // The step of a second writer of a named volume is refused.
        MountSource::Bind(_) | MountSource::Remote { .. } if has_it && !prune => {
            return Some(message!(DirectoryHasTwoWriters { former, service: new.name, target }));
        }
        _ if has_it || is_kept => return None,
        MountSource::Volume(volume) | MountSource::Remote { name: volume, .. } => {
            (format!("volume {volume}"), format!("mount a volume with `name: {volume}`"))
        }
        MountSource::Bind(path) => (format!("directory {path}"), format!("mount {path}")),
        MountSource::Tmpfs(_) | MountSource::DockerApi => return None,
    };
    let is_confirmed =
        successor.and_then(Mount::exclusive_volume).is_some_and(|volume| is_usable(store, volume));
    (!is_confirmed).then(|| message!(DataLeftBehind { service: new.name, former, data, target, advice }))
}

fn is_same_program(one: &ContainerSpec, other: &ContainerSpec) -> bool {
    let [one, other] = [one, other].map(|it| ImageName::parse(&it.image).map(|name| name.repository()));
    one.is_some() && one == other
}

/// What the author of a deployment of Compose files should know.
pub fn warnings(store: &Store, deployment: &Deployment, files: &StackSpec, facts: &Facts) -> Vec<Message> {
    let (revision, stack) = (&*deployment.revision, &deployment.revision.stack);
    let mut notes = Vec::new();
    for service in &revision.services {
        let (spec, live) = (&service.spec, live::service(store, stack, &service.spec.name));
        let image = &spec.template.container;
        if !image.has_image(&service.file_image) {
            notes.push(message!(DeployedImageKept {
                service: spec.name,
                image: image.image,
                file_image: service.file_image
            }));
        }
        let known = live.map(|live| lint_service(&live.spec)).unwrap_or_default();
        let advice = lint_service(spec).into_iter().filter(|advice| !known.contains(advice));
        notes.extend(advice.map(|advice| {
            message!(SpecAdvice { object: StackObjectKind::Service.named(&spec.name), advice })
        }));
        notes.extend(live.and_then(|live| live.spreads_paused_image(spec)).map(|advice| {
            message!(SpecAdvice { object: StackObjectKind::Service.named(&spec.name), advice })
        }));
        // A new service may be any of the dropped ones under another name.
        let former = live.into_iter().chain(dropped(store, revision).filter(|_| live.is_none()));
        notes.extend(former.flat_map(|old| replaced_mounts(&old.spec, spec, live.is_none())));
    }
    for cron in &revision.crons {
        let live = live_cron(store, stack, &cron.name);
        notes.extend(
            live.filter(|live| live.spec.suspended && !cron.suspended)
                .map(|_| message!(CronStaysSuspended { cron: cron.name })),
        );
        let known = live.map(|live| lint_service(&live.spec.job)).unwrap_or_default();
        let advice = lint_service(&cron.job).into_iter().filter(|advice| !known.contains(advice));
        notes.extend(
            advice.map(|advice| {
                message!(SpecAdvice { object: StackObjectKind::Cron.named(&cron.name), advice })
            }),
        );
    }
    notes.extend(late_labels(store, revision));
    let spared = files
        .spared
        .iter()
        .filter(|it| it.kind == StackObjectKind::Service)
        .filter_map(|it| live::service(store, stack, &it.name));
    let specs = revision.services.iter().map(|it| &*it.spec).chain(spared.map(|it| &*it.spec));
    notes.extend(specs.filter(|spec| spec.job.is_none()).flat_map(|spec| older_values(store, spec, facts)));
    notes.extend(of_removals(store, deployment));
    notes
}

/// A warning for each volume or directory with data whose place another one takes.
fn replaced_mounts(old: &ServiceSpec, new: &ServiceSpec, is_created: bool) -> Vec<Message> {
    let after = &new.template.container.mounts;
    let warning = |mount: &Mount| {
        let successor = &after
            .iter()
            .find(|it| it.target == mount.target)
            .filter(|_| after.iter().all(|it| it.source != mount.source))?
            .source;
        let (old, advice) = match &mount.source {
            MountSource::Volume(name) => (
                format!("volume {name}"),
                format!(". To keep using it, give the volume `name: {name}` in the files"),
            ),
            MountSource::Bind(path) => (format!("directory {path}"), String::new()),
            _ => return None,
        };
        let successor = match (successor, &mount.source) {
            (MountSource::Volume(name), _) => format!("volume {name}"),
            (MountSource::Bind(path), MountSource::Volume(_)) => format!("directory {path}"),
            // A service that exists keeps its named volume.
            (MountSource::Anonymous, MountSource::Volume(_)) if is_created => {
                "an anonymous volume".to_owned()
            }
            _ => return None,
        };
        Some(message!(MountReplaced { service: new.name, target: mount.target, new: successor, old, advice }))
    };
    old.template
        .container
        .mounts
        .iter()
        .filter(|mount| !mount.cache && !mount.read_only)
        .filter_map(warning)
        .collect()
}

/// Labels that all services have, such as a version, may change every day, and get no warning.
fn late_labels(store: &Store, revision: &Revision) -> impl Iterator<Item = Message> {
    revision.networks.iter().flat_map(move |wanted| {
        let live =
            store.network_by_name(&wanted.name).filter(|live| is_of(&revision.stack, &live.spec.labels));
        let is_late = move |(key, value): &(&String, &String)| {
            live.is_some_and(|live| live.spec.labels.get(*key) != Some(value))
                && revision.specs().any(|spec| spec.labels.get(*key) != Some(value))
        };
        let late = wanted.labels.iter().filter(is_late);
        late.map(|(key, value)| {
            message!(NetworkKeepsLabels { network: wanted.name, label: format!("{key}={value}") })
        })
    })
}

/// A warning for each older value that a service keeps: its profile is not selected, or it was rolled back to an
/// older version of an external config.
fn older_values(store: &Store, spec: &ServiceSpec, facts: &Facts) -> impl Iterator<Item = Message> {
    spec.template.container.files().filter_map(move |(kind, mount)| {
        let (version, newest) = (mount.version?, store.item(kind, &mount.name)?.newest().number);
        let is_same =
            facts.values.get(&(kind, mount.name.clone())).is_some_and(|same| same.contains(&version));
        (version != newest && !is_same).then(|| {
            message!(OlderVersionKept { service: spec.name, kind, name: mount.name, version, newest })
        })
    })
}

/// Warnings about surplus objects that stay, and about what needs those that go.
fn of_removals(store: &Store, deployment: &Deployment) -> Vec<Message> {
    let (revision, removed) = (&*deployment.revision, &deployment.progress.remove_last);
    let surplus = live::objects(store, &revision.stack)
        .into_iter()
        .filter(|it| !revision.declares(it) && !removed.contains(it));
    let mut notes: Vec<Message> = surplus.map(|object| message!(NotDeclared { object })).collect();
    if removed.is_empty() {
        return notes;
    }
    let services = store
        .services()
        .filter(|it| live::is_declared(it) && it.job.is_none() && revision.service(&it.spec.name).is_none());
    let services = services.map(|it| (StackObjectKind::Service.named(&it.spec.name), &it.spec));
    let crons = store.crons().filter(|cron| revision.crons.iter().all(|it| it.name != cron.spec.name));
    let others = services.chain(crons.map(|it| (StackObjectKind::Cron.named(&it.spec.name), &it.spec.job)));
    let is_removed = |name: &&String| removed.contains(&StackObjectKind::Service.named(*name));
    for (object, spec) in others.filter(|(object, _): &(StackObject, _)| !removed.contains(object)) {
        notes.extend(
            spec.needs
                .iter()
                .filter(is_removed)
                .map(|service| message!(DependencyPruned { object, service })),
        );
    }
    let runs = live::labelled(store, &revision.stack)
        .filter(|it| it.job.as_ref().is_some_and(|job| job.cron.is_some() && !job.is_over()));
    let orphans =
        runs.filter(|run| removed.contains(&StackObjectKind::Cron.named(cron_of_run(&run.spec.name))));
    notes.extend(orphans.map(|run| message!(RunOutlivesCron { job: run.spec.name })));
    notes
}
