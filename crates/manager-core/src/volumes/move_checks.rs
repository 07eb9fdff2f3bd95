//! Whether a volume can be moved, and which changes have to wait for a move.

use control::failover;
use model::{
    cluster::UNKNOWN_HOME,
    command::Command,
    id::{NodeId, ServiceId},
    message,
    node::{Availability, NodeState},
    request::{ApiError, ErrorCode},
    service::{Mode, Service, ServiceSpec, Slot, TaskTemplate, task::Task},
    status::{Message, ReasonCode},
    volume::{MoveStep, VolumeMove, copy_of},
};
use store::Store;

use crate::{
    effects::Effects,
    lookup::{conflict, not_found, volumes::home_of},
    raft::Raft,
    volumes::failovers::stopped_for_failover,
};

/// Begins a move, or gives up the one that is under way.
///
/// # Errors
/// The volume cannot go there, or is on its way already; or it is not.
pub(crate) fn move_volume(
    raft: &Raft,
    effects: &Effects,
    volume: String,
    to: Option<&str>,
    replace: bool,
) -> Result<Command, ApiError> {
    let store = raft.store();
    let known = store.volume(&volume).ok_or_else(|| not_found("volume", &volume))?;
    let under_way = known.spec.moving.as_deref().filter(|moving| moving.is_under_way());
    let owner = store.service_by_name(&known.spec.service);
    let moving = match (to, under_way) {
        (None, None) => return Err(conflict(message!(NoMove { volume }))),
        (None, Some(moving)) if moving.failover.is_some() => {
            return Err(conflict(message!(FailoverNotCancellable { volume })));
        }
        (None, Some(moving)) => {
            VolumeMove { step: MoveStep::Done, problem: "it was given up".into(), ..moving.clone() }
        }
        (Some(_), Some(moving)) => {
            let node = store.node_name(moving.to);
            return Err(conflict(message!(MoveInProgress { volume, node })));
        }
        (Some(_), None) if owner.is_some_and(|owner| failover::is_outdated(store, owner)) => {
            return Err(conflict(message!(VolumeWithoutData { volume })));
        }
        (Some(_), None) if is_in_doubt(store, &volume) => {
            return Err(conflict(message!(MoveHomeUnknown { volume })));
        }
        (Some(to), None) => {
            effects.execs().not_restoring(&volume)?;
            let to = store.resolve_node(to)?.id;

            let from = home_of(store, &volume)?;
            if from == to {
                return Err(conflict(message!(VolumeAlreadyThere { volume, node: store.node_name(to) })));
            }
            if store.node(from).is_none_or(|node| node.state == NodeState::Down) {
                let why = match store.node(from).map(|node| &node.facts.hostname) {
                    Some(from) => format!("node {from}, which has volume {volume}, is down"),
                    None => format!("the node that had volume {volume} was removed"),
                };
                let to = store.node_name(to);
                // A dump is read by a replica, which has to run there first.
                let way = match known.spec.hook_flag() {
                    "" => format!("restore {volume} --to {to}"),
                    hook => format!(
                        "set-home {volume} {to} --confirm {volume}, then volume restore {volume} --confirm {volume}{hook}"
                    ),
                };
                return Err(conflict(message!(MoveSourceGone { detail: why, way })));
            }
            let copy = copy_of(&volume);
            if let Some(taken) = store.volume(&copy).map(|taken| &taken.spec) {
                let (name, service) = (&taken.name, &taken.service);
                return Err(conflict(message!(CopyNameTaken { name, service })));
            }
            if known.spec.lost.is_some() && store.node(to).is_some_and(|it| it.facts.volumes.contains(&copy))
            {
                let [from, to] = [from, to].map(|node| store.node_name(node));
                return Err(conflict(message!(MoveWouldOverwrite { from, volume, copy, to })));
            }
            raft.not_frozen([from, to].into_iter(), "Move it afterwards")?;
            let users = users_of_move(store, &volume, None).map_err(conflict)?;
            let why = hinders(store, &users, from, to).or_else(|| cron_stays(store, &volume, from, to));
            why.map_or(Ok(()), |why| Err(conflict(why)))?;
            let (step, (services, problem, last_try)) = (MoveStep::Copy, Default::default());
            VolumeMove { from, to, replace, step, services, problem, last_try, failover: None }
        }
    };
    Ok(Command::MoveVolume { volume, moving: Box::new(moving) })
}

/// Why services cannot be stopped on one node, and started on the other or there again.
pub(super) fn hinders(
    store: &Store,
    users: &[(ServiceId, u32)],
    from: NodeId,
    to: NodeId,
) -> Option<Message> {
    let services = users.iter().filter_map(|(id, _)| store.service(*id));
    let mut placed = services.filter(|service| has_a_place(store, service));
    cannot_start(store, users, to).or_else(|| placed.find_map(|service| must_run_on(store, service, from)))
}

/// That a cron which mounts a volume could not follow it.
fn cron_stays(store: &Store, volume: &str, from: NodeId, to: NodeId) -> Option<Message> {
    let (from, to) = (store.node(from)?, store.node(to)?);
    let mut crons = store.crons().filter(|cron| cron.spec.job.mode != Mode::Global);
    let cron = crons.find(|cron| {
        let TaskTemplate { container, placement, .. } = &cron.spec.job.template;
        container.has_volume(volume) && placement.admits(from) && !placement.admits(to)
    })?;
    let (name, node) = (&cron.spec.name, &to.facts.hostname);
    Some(message!(CronCannotFollow { name, node }))
}

/// Why a service that runs on a node is not stopped now.
fn must_run_on(store: &Store, service: &Service, node: NodeId) -> Option<Message> {
    let name = &service.spec.name;
    // Without replicas its release would be done, whatever it is worth.
    if service.is_rolling() {
        return Some(message!(MoveDuringRelease { name }));
    }
    // What starts again is the release before, of which the other node was asked nothing.
    let is_behind = |task: &Task| task.is_active() && !store.is_current(task);
    if !service.is_rolled_out() && store.replicas_of_service(service.id).any(is_behind) {
        return Some(message!(MoveDuringPausedRelease { name }));
    }
    if let Some(needed) = control::missing_need(store, service) {
        return Some(message!(MoveLacksDependency { name, awaited: needed }));
    }
    let host = store.node_name(node);
    (store.node(node)?.spec.availability == Availability::Pause)
        .then(|| message!(MoveFromPausedNode { node: host, name }))
}

/// What a node lacks for so many replicas of these services.
pub(super) fn cannot_start(store: &Store, users: &[(ServiceId, u32)], to: NodeId) -> Option<Message> {
    let (service, lack) = control::lacks(store, users, to)?;
    let (name, node) = (&service.spec.name, store.node_name(to));
    let advice = lack.has(ReasonCode::NodeFailsConstraint).then(|| message!(RemoveConstraintFirst { name }));
    Some(message!(MoveTargetUnfit { name, node, cause: lack }).and(advice))
}

pub(super) fn has_a_place(store: &Store, service: &Service) -> bool {
    store.tasks_of_service(service.id).any(|task| task.is_active() && task.node.is_some())
}

/// # Errors
/// A move has stopped a service that the command changes: its end would undo a count of 0, and a
/// release without replicas is done at once, and goes back to none. Clients ask again.
pub(crate) fn awaits_no_move(store: &Store, command: &Command) -> Result<(), ApiError> {
    let stopped = |id: &ServiceId| {
        let service = store.service(*id)?;
        Some((service, control::stopped_for_move(store, service)?))
    };
    let found = match command {
        Command::ScaleServices(scales) => {
            let mut to_zero = scales.iter().filter(|(_, count)| *count == 0);
            to_zero.find_map(|(id, _)| stopped(id).or_else(|| stopped_for_failover(store, *id)))
        }
        Command::UpdateService { id, spec, .. } => {
            // With another change the 0 may be the move's own, which the client has read.
            let only_stops =
                |old: &Service| **spec == ServiceSpec { mode: Mode::Replicated(0), ..(*old.spec).clone() };
            match store.service(*id).is_some_and(only_stops) {
                true => stopped(id).or_else(|| stopped_for_failover(store, *id)),
                false => stopped(id).filter(|(old, _)| old.spec.template != spec.template),
            }
        }
        Command::RollbackService { id, .. } => stopped(id),
        // A new value is a release of each service that mounts it.
        Command::UpdateItem { kind, name, version, except, .. }
            if store.item(*kind, name).is_some_and(|it| it.newest().number != version.number) =>
        {
            let follows = |service: &&Service| {
                let mut mounts = service.spec.template.container.mounts_item(*kind, name);
                mounts.next().is_some() && !except.contains(&service.spec.name)
            };
            store.services().filter(follows).find_map(|service| stopped(&service.id))
        }
        _ => None,
    };
    let Some((service, volume)) = found else { return Ok(()) };
    let message = message!(StoppedUntilMoved { service: service.spec.name, volume });
    Err(ApiError::new(ErrorCode::Unavailable, message))
}

/// # Errors
/// A move or failover is under way, whose end would undo this home and what was written there.
pub(crate) fn keeps_home_while_moved(store: &Store, volume: &str, home: NodeId) -> Result<(), ApiError> {
    let present = store.cluster().and_then(|cluster| cluster.settings.volume_homes.get(volume));
    let is_news = present.is_none_or(|present| ![home, UNKNOWN_HOME].contains(present));
    let moving = store.volume(volume).and_then(|known| known.spec.moving.as_deref());
    // One to a secondary cannot be given up, and an admin may have to step in.
    let moving = moving.filter(|moving| moving.is_under_way() && moving.secondary().is_none());
    let Some(moving) = moving.filter(|_| is_news) else { return Ok(()) };
    let node = store.node_name(moving.to);
    let end = match moving.failover {
        Some(_) => "take the failover from its service".to_owned(),
        None => format!("orchctl volume move {volume} --cancel"),
    };
    Err(conflict(message!(MoveBlocks { volume, node, end })))
}

/// Whether a volume's home is unknown, or its node holds back a writer from before a restore,
/// which it has found replaced.
pub(super) fn is_in_doubt(store: &Store, volume: &str) -> bool {
    let Some(cluster) = store.cluster() else { return false };
    let owner = store.volume(volume).and_then(|known| store.service_by_name(&known.spec.service));
    let mut tasks = owner.into_iter().flat_map(|owner| store.tasks_of_service(owner.id));
    cluster.settings.volume_homes.get(volume) == Some(&UNKNOWN_HOME) || tasks.any(Task::is_held_since_restore)
}

/// The services that mount a volume, or that of its secondary, and have replicas.
pub(super) fn users_of_move(
    store: &Store,
    volume: &str,
    secondary: Option<&str>,
) -> Result<Vec<(ServiceId, u32)>, Message> {
    let mounts = |service: &&Service| {
        let mut volumes = service.spec.template.container.volumes();
        service.job.is_none() && volumes.any(|name| name == volume || Some(name) == secondary)
    };
    let replicas = |service: &Service| match service.spec.mode {
        Mode::Replicated(1..)
            if secondary.is_none()
                && has_a_place(store, service)
                && service.spec.template.container.volumes().any(|name| name != volume) =>
        {
            Err(message!(MoveLeavesVolumes {
                service: service.spec.name,
                volumes: service.spec.template.container.volumes().collect::<Vec<_>>().join(", ")
            }))
        }
        Mode::Replicated(1)
            if secondary.is_none()
                && let Some(why) = control::prevents_move(store, service) =>
        {
            Err(why)
        }
        Mode::Replicated(count) => Ok((service.id, count)),
        Mode::Global => Err(message!(MoveOfGlobalService { service: service.spec.name, volume })),
    };
    let all: Result<Vec<_>, _> = store.services().filter(mounts).map(replicas).collect();
    Ok(all?.into_iter().filter(|(_, count)| *count > 0).collect())
}

/// That a job or a hook, which no move stops, mounts a volume on a node.
pub(crate) fn runs_once(store: &Store, volume: &str, node: NodeId) -> Option<Message> {
    store.tasks_on_node(node).filter(|task| task.may_have_container()).find_map(|task| {
        let service = store.service(task.service)?;
        let what = match task.slot {
            Slot::HOOK => "the pre-deploy hook of service",
            _ => service.job.as_ref().map(|_| "job")?,
        };
        let mounts = service.template_of(task.template)?.container.has_volume(volume);
        mounts.then(|| message!(VolumeUsedByTask { what, service: service.spec.name }))
    })
}

/// That a migration may be changing a volume, also through a database that it needs.
pub(super) fn migration_of(store: &Store, volume: &str) -> Option<Message> {
    let name = &control::migrates(store, volume)?.spec.name;
    Some(message!(VolumeUsedByMigration { name }))
}
