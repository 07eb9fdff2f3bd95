//! Deployments: the managers make the new declaration, of the stored one and a new image (invariant I21), and say who is in the
//! way. What is decided here on the state as it is applied is compared again when the entry is: the generation says whether
//! anything came in between, the release number whether it was another release.

use std::sync::Arc;

use model::{
    command::Command,
    message,
    request::{ApiError, ErrorCode},
    service::{
        Mode, ReleaseNote, Rollout, RolloutState, RolloutStep, Service, ServiceSpec, TemplateVersion,
        item::ItemKind,
    },
    stack::{Deployment, NAMESPACE, Stack},
    status::Message,
    traffic::route::{IngressPort, changed_target},
};
use store::Store;

use crate::{images::Images, raft::Raft};

/// The first few secrets and configs of which `next` has other versions, such as
/// `config app 2 -> 3`.
fn new_values(old: &ServiceSpec, next: &ServiceSpec) -> String {
    let changed = next.template.container.files().filter_map(|(kind, mount)| {
        let before = old.template.container.mounts_item(kind, &mount.name).next()?;
        let version = mount.version.filter(|version| *version != before)?;
        Some(format!("{kind} {} {before} -> {version}", mount.name))
    });
    changed.take(3).collect::<Vec<_>>().join(", ")
}

pub(crate) fn deploy(
    raft: &Raft,
    images: &Images,
    reference: &str,
    image: String,
    mut note: ReleaseNote,
) -> Result<Command, ApiError> {
    let store = raft.store();
    let service = store.resolve_service(reference)?;
    let (id, expected) = (service.id, service.generation);
    let again = service.spec.template.container.has_image(&image);
    let overtakes = note.despite_freeze.is_some() && waits_for_freeze(raft, service);
    if again && !images.is_moved(raft, service, &image)? {
        // Applied, it makes no release, and a retry is answered alike.
        let despite_freeze = note.despite_freeze.filter(|_| overtakes);
        let (spec, note) = (service.spec.clone(), ReleaseNote { despite_freeze, ..ReleaseNote::default() });
        return Ok(Command::UpdateService { id, expected, spec, note });
    }
    if service.is_rolling() && !overtakes {
        return Err(ApiError::new(ErrorCode::Conflict, busy(&raft.present(), service)));
    }
    if let Some(Deployment { revision, progress, .. }) = store.stack_of(service).map(Stack::newest)
        && (progress.state.is_progressing() && !progress.is_finishing && note.despite_freeze.is_none())
    {
        let message = message!(DeploymentRuns { stack: revision.stack, revision: revision.number });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }

    if !note.at_next_window && note.despite_freeze.is_none() {
        let tasks = store.tasks_of_service(id).filter(|task| task.is_active());
        let nodes = tasks.filter_map(|task| task.node);
        let hint =
            "--at-next-window brings it then; whoever operates the cluster may say --despite-freeze REASON";
        raft.not_frozen(nodes, hint)?;
    }
    let mut spec = (*service.spec).clone();
    spec.template.container.image = image;
    spec.template.force = spec.template.force.wrapping_add(u64::from(again));
    let problems = model::validate::validate_service(&spec);
    if !problems.is_empty() {
        return Err(problems.into());
    }
    let mut spec = images.with_signatures(raft, Arc::new(spec), &service.spec.name, Some(service));
    if again && spec.template.container.image != service.spec.template.container.image {
        // It is named by another digest, which is change enough.
        Arc::make_mut(&mut spec).template.force = service.spec.template.force;
    }
    note.after = note.after.or(Some(service.template));
    // Its failure must not undo more than images: a pipeline may change nothing else.
    let beyond = store.beyond_image_of_return(service, None);
    note.skips_unfinished =
        may_skip(service) && (overtakes || beyond.is_some_and(|(differs, _)| differs.is_empty()));
    Ok(Command::UpdateService { id, expected, spec, note })
}

/// Whether a freeze keeps a replica from the rollout that is under way.
fn waits_for_freeze(raft: &Raft, service: &Service) -> bool {
    service.is_rolling() && control::frozen_behind(&raft.present(), service).is_some()
}

/// What comes with a declaration. If it has an image that is on trial, the trial goes on: the
/// canaries stay, or a change of any setting would bring the image to all replicas, and the way
/// back leads to the image before.
pub(super) fn note_of_update(old: &Service, next: &ServiceSpec) -> ReleaseNote {
    let has_image = |spec: &ServiceSpec| spec.template.container.image == old.spec.template.container.image;
    let rollout = old.rollout.as_ref().filter(|_| has_image(next) && !old.is_rolled_out());
    let holding = rollout.and_then(Rollout::holding);
    let is_on_trial = holding.is_some() && old.previous.as_deref().is_some_and(|before| !has_image(before));
    let has_ports = old.previous.iter().chain([&old.spec]).any(|spec| !spec.ports.is_empty());
    ReleaseNote {
        job: new_values(&old.spec, next),
        // Those that the service declares are as it declares them next.
        canary: holding.filter(|policy| old.spec.update.canary.as_ref() != Some(policy)).cloned(),
        skips_unfinished: may_skip(old) || is_on_trial,
        keeps_targets: has_ports,
        ..ReleaseNote::default()
    }
}

pub(super) fn return_to(
    store: &Store,
    reference: &str,
    to: Option<TemplateVersion>,
    note: ReleaseNote,
) -> Result<Command, ApiError> {
    let service = store.resolve_service(reference)?;
    let id = service.id;
    let is_paused = service.rollout.as_ref().is_some_and(Rollout::is_paused_rollback);
    if to.is_none() && service.previous.is_some() && is_paused {
        // It would lead to the release that is being left.
        let name = &service.spec.name;
        let message = message!(RollbackPaused { name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let earlier = || service.previous.is_none().then(|| Some(service.earlier()?.number))?;
    let to = to.or_else(earlier);
    // That only lets the way back go on which has begun.
    let goes_on = (to.is_none() && note.despite_freeze.is_some())
        && service.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::RollingBack);
    let two_writers = control::two_writers_on_return(store, service, to);
    let closed = || {
        let waits = note.despite_freeze.is_none() && service.is_rolled_out();
        let earlier = store.way_back(id, to).filter(|_| waits)?;
        Some(control::port_closed_by_return(store, service, &earlier)?.and(message!(OrDespiteFreeze)))
    };
    let why = two_writers.or_else(|| outdated_since(store, service, to)).or_else(closed);
    let why = why.or_else(|| without_node(store, service, to)).or_else(|| undoes_nothing(store, service, to));
    if let Some(why) = why.filter(|_| !goes_on) {
        return Err(ApiError::new(ErrorCode::Conflict, why));
    }
    let paused = service.rollout.as_ref().filter(|it| it.state == RolloutState::Paused);
    let paused_for = paused.map(|rollout| rollout.message.to_string()).unwrap_or_default();
    Ok(Command::RollbackService {
        id,
        to,
        note: ReleaseNote { skips_unfinished: false, keeps_secrets: true, paused_for, ..note },
    })
}

/// Why a rollback is refused whose target differs only in replaced values of secrets.
fn undoes_nothing(store: &Store, service: &Service, to: Option<TemplateVersion>) -> Option<Message> {
    let target = store.way_back(service.id, to)?;
    let pin = to.or_else(|| service.previous_template()).and_then(|number| service.pins.get(&number));
    let has_other_image = pin.zip(service.pins.get(&service.template)).is_some_and(|(old, new)| old != new);
    let is_same = *target != *service.spec && store.with_newest_secrets(&target) == *service.spec;
    (is_same && !has_other_image).then(|| message!(RollbackOnlySecret { service: service.spec.name }))
}

/// That a way back would stop replicas and have no node for its own, as after a label was
/// renamed.
fn without_node(store: &Store, service: &Service, to: Option<TemplateVersion>) -> Option<Message> {
    let back = store.way_back(service.id, to)?;
    let has_node = |spec: &ServiceSpec| store.nodes().any(|node| spec.template.placement.admits(node));
    let runs = || store.replicas_of_service(service.id).any(|task| task.is_active() && task.node.is_some());
    (!has_node(&back) && has_node(&service.spec) && runs()).then(|| {
        let all = Vec::from_iter(back.template.placement.constraints.iter().map(ToString::to_string));
        message!(RollbackNoNode { constraints: all.join(", ") })
    })
}

/// Why an earlier declaration would be refused as an update, by what has changed around it. The
/// way back from an unfinished release stays open: the managers would take it too.
fn outdated_since(store: &Store, service: &Service, to: Option<TemplateVersion>) -> Option<Message> {
    let is_unfinished = service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
    let spec = match to {
        Some(to) => service.spec_back_to(to)?,
        None => ServiceSpec::clone(service.previous.as_ref().filter(|_| !is_unfinished)?),
    };
    let stack = spec.labels.get(NAMESPACE);
    // The services of a stack go back one after another.
    let stays = |other: &Service| stack.is_none() || other.spec.labels.get(NAMESPACE) != stack;
    let mut certificates = spec.ports.iter().filter_map(IngressPort::certificate);
    let removed = certificates.find(|name| store.item(ItemKind::Secret, name).is_none());
    let circle = control::needs_in_a_circle(store, &spec)
        .filter(|way| way.iter().filter_map(|name| store.service_by_name(name)).any(stays));
    let why = (removed.map(|name| message!(CertificateRemoved { name })))
        .or_else(|| Some(control::host_port_clashes_with(store, Some(service), &spec, stays).pop()?.message))
        .or_else(|| control::port_of_way_back(store, Some(service), &spec))
        .or_else(|| {
            let (kept, _) = changed_target(&spec.ports, &service.spec.ports)?;
            let others = || store.services().filter(|other| other.id != service.id && stays(other));
            let has = |other: &Service, port| other.spec.ports.iter().any(|own| own.clashes(port));
            let (port, other) =
                spec.ports.iter().find_map(|port| Some((port, others().find(|other| has(other, port))?)))?;
            Some(message!(PortTakenSince {
                port: port.published,
                service: other.spec.name,
                kept: kept.published,
                target: kept.target
            }))
        })
        .or_else(|| {
            let has_several = matches!(service.spec.mode, Mode::Replicated(2..));
            (has_several && spec.failover.is_some()).then(|| message!(FailoverNeedsOneReplica))
        })
        .or_else(|| control::excludes_home(store, service, &spec))
        .or_else(|| Some(message!(WouldWaitForItself { cycle: circle?.join(", ") })))?;
    Some(message!(ReleaseCannotReturn { why }))
}

pub(crate) fn steer(
    store: &Store,
    reference: &str,
    release: Option<TemplateVersion>,
    step: RolloutStep,
) -> Result<Command, ApiError> {
    let service = store.resolve_service(reference)?;
    let release = release.unwrap_or(service.template);
    let is_abort = step == RolloutStep::Abort;
    let rolls_back = is_abort && service.rollout.as_ref().is_some_and(Rollout::is_unfinished);
    if let Some(why) = undoes_nothing(store, service, None).filter(|_| rolls_back) {
        return Err(ApiError::new(ErrorCode::Conflict, why));
    }
    Ok(Command::SteerRollout { id: service.id, release, step, keeps_secrets: is_abort })
}

/// Whether the way back from the next release may lead past the newest one, if that is not
/// done. Not to a release with other secrets, which may have been taken away on purpose.
pub(super) fn may_skip(service: &Service) -> bool {
    let container = &service.spec.template.container;
    let is_same = |previous: &Arc<ServiceSpec>| previous.template.container.mounts_same_secrets(container);
    service.previous.as_ref().is_some_and(is_same)
}

/// Who, what and since when.
fn busy(store: &Store, service: &Service) -> Message {
    let name = &service.spec.name;
    let number = service.template;
    let Some(release) = service.release(number) else {
        return message!(ServiceBusyUpdating { name, release: number.0 });
    };
    let by = release.by.as_ref().map_or_else(String::new, |by| format!(" by {by}"));
    let job = if release.job.is_empty() { String::new() } else { format!(" ({})", release.job) };
    let state =
        control::frozen_behind(store, service).map_or("is under way".into(), |it| format!("waits for {it}"));
    message!(ServiceBusy {
        name,
        release: number.0,
        image: release.spec.template.container.image,
        by,
        job,
        seconds: store.time().since(release.at).as_secs(),
        state
    })
}
