//! Services whose data lies on a lost node and that declare a [failover](model::service::Failover):
//! which node takes over, when, and with which data. The managers carry it out step by step, as
//! the move of a volume.

use std::time::Duration;

use model::{
    cluster::UNKNOWN_HOME,
    id::{NodeId, ServiceId},
    message,
    node::{NodeClass, NodeState},
    request::Waiting,
    service::{Failover, FailoverTo, Mode, Service, ServiceSpec, Slot, job::JobStatus, task::Task},
    status::{Message, SubjectKind},
    time::ClusterTime,
    volume::{MoveStep, Snapshot, UsedBackup, Volume, VolumeMove, set_aside_of},
};
use store::Store;

use crate::{
    home::{self, Home},
    needs,
    routes::out_of_rotation,
    scheduler::{
        Batch, Want, lack,
        nodes::Nodes,
        view::{follow, without_standby},
    },
    slots,
    words::{node_name, subject},
};

/// How long after its loss the failover from a removed node is told of.
const TOLD_FOR: Duration = Duration::from_secs(24 * 3_600);

/// A service that declares a failover, while the node with its data is away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lost {
    /// Which.
    pub service: ServiceId,
    /// Its volume.
    pub volume: String,
    /// The node that has it.
    pub node: NodeId,
    /// Since when that is away.
    pub since: ClusterTime,
    /// When another one takes over.
    pub due: ClusterTime,
    /// With what.
    pub to: FailoverTo,
}

/// All of them. Linear in the tasks that wait, and in those on nodes that are down.
pub fn lost(store: &Store) -> Vec<Lost> {
    let down = store.nodes().filter(|node| node.state == NodeState::Down);
    let tasks = down.flat_map(|node| store.tasks_on_node(node.id)).chain(store.pending_tasks());
    let mut services: Vec<ServiceId> = tasks.map(|task| task.service).collect();
    services.sort_unstable();
    services.dedup();
    services.into_iter().filter_map(|id| of(store, store.service(id)?)).collect()
}

fn of(store: &Store, service: &Service) -> Option<Lost> {
    let failover = service.spec.failover.as_ref().filter(|_| !service.removing)?;
    let slot = Slot::Replica(service.slots().next()?);
    let Home::At { node, volume } = home::of(store, service, &service.spec.template, slot) else {
        return None;
    };
    let since = match store.node(node) {
        Some(known) if known.state == NodeState::Down => known.since,
        // The lost node is back before another one has taken over: it begins anew itself.
        Some(known) if is_outdated(store, service) => {
            let (service, since) = (service.id, known.since);
            return Some(Lost { service, volume, node, since, due: since, to: failover.to });
        }
        Some(_) => return None,
        None if node == UNKNOWN_HOME => return None,
        // It was removed, and its task was lost with that.
        None => store.tasks_of_slot(service.id, slot).map(|task| task.since).max()?,
    };
    Some(Lost { service: service.id, volume, node, since, due: since + failover.after, to: failover.to })
}

/// The node that takes over: that of its secondary, or one that has room for the service; none of
/// `tried`.
///
/// # Errors
/// There is none; in words.
pub fn successor(store: &Store, lost: &Lost, tried: &[NodeId]) -> Result<NodeId, Message> {
    let service = store.service(lost.service).ok_or_else(|| message!(FailoverServiceGone))?;
    let tried: Vec<NodeId> = match target(store, service, lost)? {
        Target::Only(node) if !tried.contains(&node) => return Ok(node),
        Target::Only(node) if node == lost.node => return Err(message!(OwnNodeTried)),
        Target::Only(_) => return Err(message!(SecondaryTried)),
        Target::AnyBut(peer) => tried.iter().copied().chain(peer).collect(),
    };
    let mut nodes = without_standby(store);
    // What it had on the lost node is not in its way.
    let own: Vec<_> = store.tasks_of_service(service.id).map(|task| task.id).collect();
    own.iter().for_each(|task| nodes.release(*task));
    let task = own.last().copied().unwrap_or_default();
    let with_workstations: Vec<NodeId> = workstations(store).chain(tried.clone()).collect();
    let version = slots::next_version(store, service);
    for avoid in [&with_workstations, &tried] {
        let want = Want { service, version, only: None, avoid, hook: false };
        let (_, node) = Batch::default().place(&mut nodes, want, || task).map_err(|reason| reason.message)?;
        if !avoid.contains(&node) {
            return Ok(node);
        }
        nodes.release(task);
    }
    Err(message!(AllNodesTried))
}

/// People switch them off: as for a first start, they come last.
pub(crate) fn workstations(store: &Store) -> impl Iterator<Item = NodeId> {
    store.nodes().filter(|node| node.spec.class == NodeClass::Workstation).map(|node| node.id)
}

/// The nodes that may take over.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    Only(NodeId),
    /// A secondary does not go to the node of its primary.
    AnyBut(Option<NodeId>),
}

fn target(store: &Store, service: &Service, lost: &Lost) -> Result<Target, Message> {
    if let Some(why) = obstacle(store, service, &lost.volume).or_else(|| newer_data(store, service, lost)) {
        return Err(why);
    }
    if lost.to.of_peer().is_none() {
        return Ok(Target::AnyBut(None));
    }
    let node = healthy_peer(store, service)?.node;
    if lost.to == FailoverTo::Secondary {
        return Ok(Target::Only(node));
    }
    // Only now, with a primary to copy, may what it has be set aside.
    let is_back = store.node(lost.node).is_some_and(|node| node.state != NodeState::Down);
    Ok(if is_back { Target::Only(lost.node) } else { Target::AnyBut(Some(node)) })
}

/// The services whose failover is due or under way, and where they need room. Not primaries: see
/// [`arriving`].
pub(crate) fn need_room(store: &Store, now: ClusterTime) -> impl Iterator<Item = (&Service, Target)> {
    lost(store).into_iter().filter(|it| it.to != FailoverTo::Secondary).filter_map(move |it| {
        let service = store.service(it.service)?;
        let nodes = match moving(store, &it.volume).filter(|moving| moving.is_under_way()) {
            Some(moving) => Target::Only(moving.to),
            None if it.due <= now => target(store, service, &it).ok()?,
            None => return None,
        };
        Some((service, nodes))
    })
}

/// The other service of a primary and its secondary, as it runs.
#[derive(Debug)]
pub struct Peer<'s> {
    /// Which.
    pub service: &'s Service,
    /// Its replica.
    pub task: &'s Task,
    /// Where that runs.
    pub node: NodeId,
    /// The volume with its data.
    pub volume: &'s str,
}

/// The peer of a service. The two have to name each other: nobody gets another's data by naming it.
///
/// # Errors
/// It has none that runs; in words.
pub fn peer<'s>(store: &'s Store, of: &Service) -> Result<Peer<'s>, Message> {
    let declared = of.spec.failover.as_ref().ok_or_else(|| message!(NoFailoverDeclared))?;
    let (own, name) = (&of.spec.name, &declared.peer);
    let service = store.service_by_name(name).ok_or_else(|| message!(NoSuchService { name }))?;
    let answers = |other: &Failover| other.peer == *own && Some(other.to) == declared.to.of_peer();
    if !service.spec.failover.as_ref().is_some_and(answers) {
        let to = if declared.to == FailoverTo::Secondary { "primary" } else { "secondary" };
        return Err(message!(PeerNotMutual { peer: name, to, service: own }));
    }
    let volume = service.spec.template.container.volumes().next().unwrap_or_default();
    // Its files are taken away, which reading them gives no right to.
    // Under a new name it is the volume's only writer, and the managers let no guest declare this.
    let is_its = |owner: &str| {
        let is_gone = store.service_by_name(owner).is_none_or(|it| it.removing);
        owner == name || (is_gone && service.spec.template.container.writes_volume(volume))
    };
    if !store.volume(volume).is_some_and(|volume| is_its(&volume.spec.service)) {
        return Err(message!(VolumeOfOtherService { volume, service: name }));
    }
    obstacle(store, service, volume)
        .map_or(Ok(()), |why| Err(message!(AboutService { name }).because(why)))?;
    let mut active = store.replicas_of_service(service.id).filter(|task| task.is_active());
    let found = active.find_map(|task| Some(Peer { service, task, node: task.node?, volume }));
    found.ok_or_else(|| message!(PeerNotRunning { peer: name }))
}

fn healthy_peer<'s>(store: &'s Store, of: &Service) -> Result<Peer<'s>, Message> {
    let peer = peer(store, of)?;
    let moves = moving(store, peer.volume).is_some_and(VolumeMove::is_under_way);
    let why = out_of_rotation(store, peer.task).or_else(|| moves.then(|| message!(VolumeMoving)));
    let why = why.map(|why| message!(AboutService { name: peer.service.spec.name }).because(why));
    why.or_else(|| cannot_replace(store, of)).map_or(Ok(peer), Err)
}

/// Why a primary could not start in the place of its secondary: both would be down then.
pub fn cannot_replace(store: &Store, service: &Service) -> Option<Message> {
    service.spec.failover.as_ref().filter(|failover| failover.to == FailoverTo::Secondary)?;
    let peer = peer(store, service).ok()?;
    // That node alone, since each status asks; and without the two, which stop first, and what
    // stands by, which ends for it.
    let mut nodes = Nodes::new(store);
    nodes.upsert(store.node(peer.node)?);
    let stays = |task: &&Task| !task.stands_by() && ![service.id, peer.service.id].contains(&task.service);
    for task in store.tasks_on_node(peer.node).filter(stays) {
        follow(&mut nodes, store, task.id, Some(task));
    }
    let version = slots::next_version(store, service);
    let want = Want { service, version, only: Some(peer.node), avoid: &[], hook: false };
    let (why, node) = (lack(&mut nodes, want, peer.node)?, node_name(store, peer.node));
    Some(message!(PrimaryCannotStart { service: service.spec.name, node, why }))
}

/// The primaries that have yet to start where their secondary was stopped for them, and may.
pub(crate) fn arriving(store: &Store) -> impl Iterator<Item = (&Service, NodeId)> {
    let volumes = store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
    volumes.filter_map(move |known| {
        let moving = known.spec.moving.as_deref()?;
        let secondary = moving.secondary()?;
        let service = store.service(moving.failover.as_ref()?.service).filter(|it| !it.removing)?;
        let home = store.cluster()?.settings.volume_homes.get(&known.spec.name);
        // The secondary begins anew only when its primary runs.
        let is_due = (home == Some(&moving.to) && service.spec.mode != Mode::Replicated(0))
            && store.volume(secondary).is_some_and(|it| it.spec.outdated);
        // What it needs may have to have that room first.
        let may_start = (moving.is_committed() || is_due) && needs::missing(store, service).is_none();
        // With other data it may run elsewhere, and no secondary may ever begin anew.
        let is_tied = service.spec.template.container.has_volume(&known.spec.name);
        (may_start && is_tied).then_some((service, moving.to))
    })
}

/// That a service runs whose failover would be refused, or a primary without a secondary that could
/// take over.
pub(crate) fn unprotected(store: &Store, service: &Service) -> Option<Waiting> {
    let to = service.spec.failover.as_ref().map(|it| it.to).filter(|to| *to != FailoverTo::Primary)?;
    let own = store.replicas_of_service(service.id).find(|task| out_of_rotation(store, task).is_none())?;
    let what = subject(service);
    let data = service.spec.template.container.volumes().next()?;
    if let Some(why) = unsupported_volume(store, &service.spec) {
        return Some(Waiting::new(what, why, service.updated));
    }
    // Jobs pass.
    if let Some(other) = other_writers(store, service, data).find(|other| other.job.is_none()) {
        let why = message!(FailoverOtherWriter { service: other.spec.name, volume: data });
        return Some(Waiting::new(what, why, other.updated));
    }
    if to != FailoverTo::Secondary {
        return None;
    }
    let why = match healthy_peer(store, service) {
        Ok(Peer { node, volume, .. }) if own.node == Some(node) => {
            message!(SecondaryOnSameNode { volume })
        }
        found => found.err()?,
    };
    let since = peer(store, service).map_or(service.updated, |peer| peer.task.since);
    let why = message!(SecondaryUnavailable { why });
    Some(Waiting::new(what, why, since))
}

/// Why a declaration's failover cannot work: a node has its volume with a directory, options or a
/// driver, and Orch does not replace the files of such a volume.
pub fn unsupported_volume(store: &Store, spec: &ServiceSpec) -> Option<Message> {
    spec.failover.as_ref()?;
    let volume = spec.template.container.volumes().next()?;
    let home = store.cluster()?.settings.volume_homes.get(volume);
    let mut nodes = store.nodes().filter(|node| home.is_none_or(|home| *home == node.id));
    let node = &nodes.find(|node| node.facts.volumes_with_options.contains(volume))?.facts.hostname;
    Some(message!(FailoverVolumeUnsupported { volume, node }))
}

fn other_writers<'s>(
    store: &'s Store,
    service: &'s Service,
    volume: &'s str,
) -> impl Iterator<Item = &'s Service> {
    let writes =
        move |other: &&Service| other.id != service.id && other.spec.template.container.writes_volume(volume);
    store.services_with(volume).filter(writes)
}

/// What other data cannot make up for.
fn obstacle(store: &Store, service: &Service, volume: &str) -> Option<Message> {
    if service.spec.mode != Mode::Replicated(1) {
        return Some(message!(FailoverNeedsOneReplica));
    }
    // A job that has ended, or waits for the lost node, writes nothing; but one that the service
    // needs would have to, before the data is there.
    let runs = |other: &&Service| {
        let is_awaited = |job: &JobStatus| !job.is_over() && service.spec.needs.contains(&other.spec.name);
        other.job.as_ref().is_none_or(is_awaited)
            || store.tasks_of_service(other.id).any(Task::may_have_container)
    };
    let other = other_writers(store, service, volume).find(runs)?;
    let name = &other.spec.name;
    Some(match other.job {
        Some(_) => {
            message!(JobStillWrites { job: name, volume })
        }
        None => message!(ServiceMayStillWrite { service: name, volume }),
    })
}

/// That the lost node's data seems to be back, which is newer than any backup.
fn newer_data(store: &Store, service: &Service, lost: &Lost) -> Option<Message> {
    let volume = lost.to.of_peer().is_none().then_some(&lost.volume)?;
    let found = home::joined_again(store, service, lost.node, volume)?;
    Some(found.and(message!(BackupAfterRemoval)))
}

/// The newest backup that a declaration calls good enough, of those that a node sees, oldest first.
///
/// # Errors
/// There is none; in words.
pub fn backup(volume: &Volume, to: FailoverTo, all: &[Snapshot]) -> Result<UsedBackup, Message> {
    let name = &volume.spec.name;
    let plan = volume.spec.backup.as_ref();
    let dump = plan.is_some_and(|plan| plan.hook.is_some());
    if dump && plan.is_none_or(|plan| plan.verify.is_none()) {
        return Err(message!(NoVerifyCommand { volume: name }));
    }
    let taken = |time: &str| {
        let at = time.parse::<jiff::Timestamp>().ok()?;
        u64::try_from(at.as_microsecond()).ok().map(ClusterTime)
    };
    // Snapshots go by the name, which a volume that somebody removed has had before.
    let is_own =
        |it: &Snapshot| !it.foreign && taken(&it.time).is_none_or(|at| Some(at) > volume.spec.removed);
    let good = |verified: Option<bool>| {
        let mut same = all.iter().rev().filter(|snapshot| snapshot.dump == dump && is_own(snapshot));
        same.find(|snapshot| snapshot.verified == verified && !snapshot.partial)
    };
    let found = good(Some(true)).or_else(|| good(None).filter(|_| to == FailoverTo::AnyBackup));
    let Some(Snapshot { id, time, verified, .. }) = found else {
        let kind = if to == FailoverTo::Backup { "verified backup" } else { "good backup" };
        return Err(message!(NoUsableBackup { kind, volume: name }));
    };
    let taken = taken(time).ok_or_else(|| message!(BackupTimeInvalid { id, time }))?;
    Ok(UsedBackup { snapshot: id.clone(), taken, dump, verified: verified.is_some() })
}

/// How a replica's volume gets to another node, or why it does not; `None`: it waits for its node.
pub(crate) fn waits(store: &Store, service: &Service) -> Option<Message> {
    let lost = of(store, service)?;
    let moving = moving(store, &lost.volume).filter(|moving| moving.from == lost.node);
    if let Some(moving) = moving.filter(|moving| moving.is_under_way()) {
        return Some(message!(TakingOver { node: node_name(store, moving.to) }).and(last_try(moving)));
    }
    if let Some(why) = newer_data(store, service, &lost) {
        return Some(why);
    }
    let left = lost.due.since(store.time());
    if !left.is_zero() {
        let with = match lost.to {
            FailoverTo::Backup | FailoverTo::AnyBackup => message!(FromBackup),
            FailoverTo::Secondary => message!(FromSecondary),
            FailoverTo::Primary => message!(FromPrimary),
        };
        return Some(message!(FailoverDue { seconds: left.as_secs(), source: with }));
    }
    if let Err(why) = successor(store, &lost, &[]) {
        // Its home is advised next to this.
        let is_emptied = lost.to == FailoverTo::Secondary && store.node(lost.node).is_none();
        let care = is_emptied.then(|| message!(SaveSecondaryFirst));
        return Some(message!(NoFailoverNode).because(why).and(care));
    }
    // Not that of an earlier outage.
    let is_down = store.node(lost.node).is_some_and(|node| node.state == NodeState::Down);
    let is_of_now =
        |it: &VolumeMove| it.failover.as_ref().is_some_and(|it| !is_down || it.lost >= lost.since);
    let VolumeMove { to, problem, .. } = moving.filter(|it| is_of_now(it) && !it.problem.is_empty())?;
    Some(message!(TakeoverFailed { node: node_name(store, *to), problem }))
}

fn last_try(moving: &VolumeMove) -> Option<Message> {
    (!moving.last_try.is_empty()).then(|| message!(MoveLastTry { detail: moving.last_try }))
}

/// Whether the service is a secondary that must not start with what its home has.
pub fn is_outdated(store: &Store, service: &Service) -> bool {
    let is_outdated = |name| store.volume(name).is_some_and(|volume| volume.spec.outdated);
    service.spec.failover.as_ref().is_some_and(|failover| failover.to == FailoverTo::Primary)
        && service.spec.template.container.volumes().any(is_outdated)
}

/// Whether the service has no data yet, since its backup is being read.
pub fn is_filling(store: &Store, service: &Service) -> bool {
    let is_filled = |volume: &str| moving(store, volume).is_some_and(|moving| moving.step == MoveStep::Fill);
    service.spec.failover.is_some() && service.spec.template.container.volumes().any(is_filled)
}

/// The move of a volume that is under way, or its last one.
pub fn moving<'s>(store: &'s Store, name: &str) -> Option<&'s VolumeMove> {
    store.volume(name)?.spec.moving.as_deref()
}

/// That a secondary is taking over, or a dump is being read; or that a service went on with other
/// data, for as long as the lost node has its own, or for a day if that node is removed.
pub(crate) fn happened(store: &Store, volume: &Volume) -> Option<Waiting> {
    let moved =
        volume.spec.moving.as_deref().filter(|moved| moved.problem.is_empty() && !moved.is_in_place())?;
    let (failover, name) = (moved.failover.as_ref()?, &volume.spec.name);
    // Somebody has gone back to the former data, which nobody must be advised to remove.
    let home = store.cluster()?.settings.volume_homes.get(name);
    if !moved.is_under_way() && home.is_some_and(|home| *home != moved.to) {
        return None;
    }
    let former = store.node(moved.from);
    let is_recent = store.time().since(failover.lost) < TOLD_FOR;
    if !moved.is_under_way() && !former.map_or(is_recent, |node| node.facts.volumes.contains(name)) {
        return None;
    }
    let (lost, to, data) = (node_name(store, moved.from), node_name(store, moved.to), failover.data());
    let left = if failover.backup.is_some() { "What was written later" } else { "The former data" };
    let is_replaced = volume.spec.lost.is_none()
        && store
            .node(moved.to)
            .is_some_and(|it| it.state == NodeState::Ready && it.facts.volumes.contains(name));
    let why = match (moved.is_under_way(), former) {
        // Its service is scaled to 0 meanwhile, so that no replica tells of it.
        (true, _) if moved.step != MoveStep::Fill => {
            moved.secondary().map(|_| message!(SecondaryTakingOver { to, lost }).and(last_try(moved)))?
        }
        (true, _) => message!(TakingOverFromBackup { to, lost, data }),
        (false, None) => message!(FailedOverFromRemoved { to, lost, data }),
        (false, Some(_)) if !is_replaced => message!(FailedOverAndLost { to, lost }),
        (false, Some(_)) => message!(FailedOver { to, lost, data, left, volume: name }),
    };
    // As when it takes over again from the node that took over from it.
    let own = store
        .node(moved.to)
        .filter(|_| !moved.is_under_way())
        .into_iter()
        .flat_map(|node| &node.facts.volumes);
    let is_aside = |own: &&str| set_aside_of(own) == Some(name);
    let aside = own.map(String::as_str).filter(is_aside).collect::<Vec<_>>().join(", ");
    let why =
        if aside.is_empty() { why } else { why.and(message!(VolumesSetAside { node: to, volumes: aside })) };
    Some(Waiting::new(SubjectKind::Volume.named(name), why, failover.lost))
}
