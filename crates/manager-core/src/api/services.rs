//! Checks a service's declaration against the other services and the changes on their way.

use std::sync::Arc;

use model::{
    command::Command,
    message,
    request::{ApiError, ErrorCode},
    service::{
        Mode, Rollout, Service, ServiceSpec, UpdateOrder,
        container::{Mount, MountSource},
    },
    status::Message,
    validate::Problem,
};
use store::Store;

use crate::{
    effects::{Effects, proposals::Purpose},
    raft::Raft,
};

/// Letters of an id that `docker service ls` shows.
const SHOWN_ID: usize = 12;

/// # Errors
/// A volume keeps its name and gets other options. Engines that have it would keep the former ones.
pub(super) fn keeps_options(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), ApiError> {
    // For other drivers the name may be what finds the data.
    fn local_name(mount: &Mount) -> Option<&String> {
        match &mount.source {
            MountSource::Volume(name) => Some(name),
            MountSource::Remote { name, driver, .. } if driver == "local" => Some(name),
            _ => None,
        }
    }
    let before = &old.template.container.mounts;
    for (position, mount) in new.template.container.mounts.iter().enumerate() {
        let Some(name) = local_name(mount) else { continue };
        if before.iter().any(|it| local_name(it) == Some(name))
            && before.iter().all(|it| it.source != mount.source)
        {
            let advice = if matches!(mount.source, MountSource::Volume(_)) {
                "write them again (driver_opts, volume-opt): without them another name is an empty volume"
                    .to_owned()
            } else {
                format!("give it another name, such as {name}-2: its files stay where they lie")
            };
            let message = message!(VolumeOptionsChanged { name, advice });
            let path = format!("template.container.mounts[{position}].source");
            return Err(vec![Problem { path, message }].into());
        }
    }
    Ok(())
}

pub(crate) fn scale(store: &Store, scales: &[(String, u32)]) -> Result<Command, ApiError> {
    let mut problems = Vec::new();
    let mut resolved = Vec::new();
    for (name, count) in scales {
        let service = store.resolve_service(name)?;
        let mut wrong = |message: Message| problems.push(Problem { path: name.clone(), message });
        if service.spec.mode == Mode::Global {
            wrong(message!(NotScalable));
        }
        let may_return = service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
        let mut specs = service.previous.iter().filter(|_| may_return).chain([&service.spec]);
        if *count > 1 && specs.any(|spec| spec.failover.is_some()) {
            wrong(message!(FailoverNeedsOneReplica));
        }
        let scaled = ServiceSpec { mode: Mode::Replicated(*count), ..(*service.spec).clone() };
        for problem in control::two_writers(store, Some(service), None, &scaled) {
            wrong(problem.message);
        }
        if resolved.iter().any(|(id, _)| *id == service.id) {
            wrong(message!(NamedTwice));
        }
        resolved.push((service.id, *count));
    }
    if problems.is_empty() { Ok(Command::ScaleServices(resolved)) } else { Err(problems.into()) }
}

/// # Errors
/// Whoever writes this name may mean another service: by its id, as long as Docker shows it, or
/// one of its tasks.
pub(super) fn is_no_id(store: &Store, name: &str) -> Result<(), ApiError> {
    let is_id = name.len() >= SHOWN_ID;
    let by_id = store.resolve_service(name).ok().filter(|other| is_id && other.spec.name != name);
    let task = store.resolve_task(name).ok().filter(|_| is_id || name.contains('.'));
    let (what, other) = match (by_id, task.and_then(|task| store.service(task.service))) {
        (Some(other), _) => ("the id", other),
        (None, Some(other)) => ("a task", other),
        (None, None) => return Ok(()),
    };
    let message = message!(NameIsId { what, service: other.spec.name });
    Err(vec![Problem { path: "name".into(), message }].into())
}

/// # Errors
/// A port would be a container's on some nodes and another service's on all, or is kept for a
/// way back.
pub(super) fn host_ports_are_free(
    raft: &Raft,
    old: Option<&Service>,
    new: &ServiceSpec,
) -> Result<(), ApiError> {
    let problems = control::host_port_clashes(&raft.present(), old, new);
    if !problems.is_empty() {
        return Err(problems.into());
    }
    let kept = control::port_of_way_back(raft.store(), old, new);
    kept.map_or(Ok(()), |why| Err(ApiError::new(ErrorCode::Conflict, why)))
}

/// # Errors
/// Two containers would write to one volume at once, and the declaration does not say that they may.
pub(super) fn has_one_writer(
    store: &Store,
    effects: &Effects,
    old: Option<&Service>,
    cron: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), ApiError> {
    let problems = control::two_writers(store, old, cron, new);
    if !problems.is_empty() {
        return Err(problems.into());
    }
    has_no_writer_coming(effects, new)
}

/// What is on its way into the log is not among the services yet.
pub(super) fn has_no_writer_coming(effects: &Effects, new: &ServiceSpec) -> Result<(), ApiError> {
    let mounts = &new.template.container.mounts;
    for volume in mounts.iter().filter_map(Mount::exclusive_volume) {
        let writes = |purpose: &Purpose| matches!(purpose, Purpose::Declare { volumes, .. } if volumes.iter().any(|other| other == volume));
        if effects.proposals().any(writes) {
            let message = message!(VolumeBeingClaimed { volume });
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
    }
    Ok(())
}

/// # Errors
/// The service would wait for itself, or for a lease that its own predecessor holds.
pub(super) fn check_startable(store: &Store, spec: &ServiceSpec) -> Result<(), ApiError> {
    if let Some(way) = control::needs_in_a_circle(store, spec) {
        let message = message!(DependencyCycle { name: spec.name, cycle: way.join(", ") });
        return Err(ApiError::new(ErrorCode::Invalid, message));
    }
    if spec.update.order == UpdateOrder::StartFirst && spec.template.container.lease.is_some() {
        let message = message!(StartFirstWithLease);
        return Err(ApiError::new(ErrorCode::Invalid, message));
    }
    Ok(())
}

/// A declaration that names no network is in the default one of its labels.
pub(super) fn in_a_network(
    store: &Store,
    spec: Arc<ServiceSpec>,
    old: Option<&ServiceSpec>,
) -> Arc<ServiceSpec> {
    let Some(network) = store.default_network(&spec, old) else { return spec };
    let mut spec = (*spec).clone();
    spec.template.container.networks = vec![network.spec.name.clone()];
    Arc::new(spec)
}
