//! Services whose node is lost with their data go on with a backup elsewhere, as they declare it.
//! That is a [move](crate::volumes::moves) of the volume whose first copy is the backup: each step is
//! in the log, and until the last one the old node has the data, should it come back.
//!
//! A dump is read by the service itself: it runs on the other node by then, and gets no requests
//! until all of the dump is there.
//!
//! A primary goes on with the volume of its secondary, on that one's node. So the two services keep
//! their roles, names, ports and backups. The secondary then begins elsewhere with an empty volume,
//! as it does when its own node is lost.

use std::{collections::BTreeMap, time::Duration};

use control::{NODES_CONNECT, failover, failover::Lost};
use model::{
    access::identity::Identity,
    exec::{Exec, Program, Work},
    id::{NodeId, ServiceId},
    message,
    node::{Node, NodeState},
    request::{ApiError, ErrorCode, ExecPlace},
    service::{FailoverTo, Service},
    time::Instant,
    volume::{MoveStep, Snapshot, VolumeFailover, VolumeMove},
};
use store::Store;

use crate::{
    effects::{Effects, execs::Opening},
    raft::Raft,
    scheduler::Scheduler,
    volumes::{Volumes, moves::moves_under_way},
};

/// A node that could not take a volume over is asked again after a pause, which doubles from the
/// first to the last.
const AGAIN: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// The pause for that of a secondary: there is no other one, and its hook costs little.
const SECONDARY_AGAIN: Duration = Duration::from_secs(60);
/// A hook that has not ended by then has failed.
const HOOK_WITHIN: Duration = Duration::from_secs(600);

/// What a leader knows of failovers.
#[derive(Default)]
pub(crate) struct Failovers {
    /// Some service waits for one.
    pub(super) any: bool,
    /// Nodes that could not take a volume over in this outage: until when they are left alone, and
    /// for how long that is.
    failed: BTreeMap<(String, NodeId), (Instant, Duration)>,
}

impl Failovers {
    /// Whether one of this volume has failed in this outage.
    pub(super) fn has_failed(&self, volume: &str) -> bool {
        self.failed.keys().any(|(name, _)| name == volume)
    }
}

impl Volumes {
    /// Begins the next failover that is due.
    pub(super) fn begin_failover(&mut self, raft: &Raft, effects: &mut Effects, scheduler: &Scheduler) {
        let store = raft.store();
        let (now, time) = (raft.now().mono, raft.cluster_time());
        let lost = failover::lost(store);
        let Some(lead) = &mut self.lead else { return };
        let failovers = &mut lead.volume_moves.failovers;
        failovers.any = !lost.is_empty();
        // A node that is down in the state may have been back for long, while nobody led.
        if now < raft.lead_began() + NODES_CONNECT {
            return;
        }
        let is_moving = |name: &str| failover::moving(store, name).is_some_and(VolumeMove::is_under_way);
        // Between two tries its service may have no task that tells of the loss.
        let is_lost = |name: &str| {
            let is_back =
                |last: &VolumeMove| store.node(last.from).is_some_and(|it| it.state == NodeState::Ready);
            let has_failed =
                |last: &VolumeMove| last.failover.is_some() && !last.problem.is_empty() && !is_back(last);
            lost.iter().any(|it| it.volume == name) || failover::moving(store, name).is_some_and(has_failed)
        };
        failovers.failed.retain(|(name, _), _| is_moving(name) || is_lost(name));
        let failed = failovers.failed.clone();
        let is_due = |lost: &Lost| {
            lost.due <= time && store.volume(&lost.volume).is_some() && !is_moving(&lost.volume)
        };
        let successor = |lost: Lost| {
            let without = |until: Instant| {
                let tried =
                    failed.iter().filter(|((volume, _), pause)| *volume == lost.volume && pause.0 > until);
                let tried: Vec<NodeId> = tried.map(|((_, node), _)| *node).collect();
                failover::successor(store, &lost, &tried).ok()
            };
            // Every node is tried before one is again. Where none fits, `orchctl why` says so.
            let to = without(Instant::default()).or_else(|| without(now))?;
            Some((first_step(raft, scheduler, &lost, to)?, lost.volume))
        };
        let next = lost.into_iter().filter(is_due).find_map(successor);
        let Some((moving, volume)) = next else { return };
        let names = [moving.from, moving.to].map(|node| store.node_name(node));
        if !moving.is_in_place() {
            effects.warn(format!("node {} takes volume {volume} over from node {}", names[1], names[0]));
        }
        self.note_move(raft, effects, volume, moving);
    }

    /// Another node is tried before this one is again.
    pub(super) fn failover_failed(&mut self, raft: &Raft, volume: &str, moving: &VolumeMove) {
        let is_only_one = moving.secondary().is_some() || moving.is_in_place();
        let Some(lead) = &mut self.lead else { return };
        let (failed, key) = (&mut lead.volume_moves.failovers.failed, (volume.to_owned(), moving.to));
        let pause = failed.get(&key).map_or(AGAIN.0, |(_, last)| (*last * 2).min(AGAIN.1));
        let pause = if is_only_one { SECONDARY_AGAIN } else { pause };
        failed.insert(key, (raft.now().mono + pause, pause));
    }
}

/// How a failover begins; `None`: not yet.
fn first_step(raft: &Raft, scheduler: &Scheduler, lost: &Lost, to: NodeId) -> Option<VolumeMove> {
    let (step, services, secondary) = match lost.to {
        FailoverTo::Backup | FailoverTo::AnyBackup => (MoveStep::Choose, Vec::new(), None),
        FailoverTo::Primary => (MoveStep::Clear, Vec::new(), None),
        FailoverTo::Secondary => {
            let service = raft.store().service(lost.service)?;
            // A primary that is only cut off from the managers still writes, and its secondary
            // has to get that.
            if scheduler.may_hold_lease_of(raft, service) {
                return None;
            }
            let volume = failover::peer(raft.store(), service).ok()?.volume;
            (MoveStep::Promote, vec![(service.id, 1)], Some(volume.to_owned()))
        }
    };
    let failover = Some(VolumeFailover { service: lost.service, lost: lost.since, backup: None, secondary });
    // What was there is kept beside it.
    Some(VolumeMove {
        from: lost.node,
        to,
        replace: true,
        step,
        services,
        problem: String::new(),
        last_try: String::new(),
        failover,
    })
}

/// The hook of the secondary that takes over.
///
/// # Errors
/// It does not run there any more; in words.
pub(super) fn promotion_exec(raft: &Raft, moving: &VolumeMove) -> Result<Opening, String> {
    let store = raft.store();
    let primary = moving.failover.as_ref().and_then(|failover| store.service(failover.service));
    let peer = failover::peer(store, primary.ok_or("its service is gone")?).map_err(|why| why.to_string())?;
    let is_it = peer.node == moving.to && moving.secondary() == Some(peer.volume);
    let declared = peer.service.spec.failover.as_ref().filter(|_| is_it);
    let hook = &declared.ok_or("its secondary was changed meanwhile")?.hook;
    let work =
        Work::Run(Program { command: ["sh", "-c", hook].map(str::to_owned).into(), ..Program::default() });
    let (label, node) = (peer.volume.to_owned(), store.node_name(peer.node));
    Ok(Opening {
        identity: Identity::Manager(raft.config().member),
        exec: Box::new(Exec { work, limit: Some(HOOK_WITHIN), despite_freeze: None }),
        place: ExecPlace { stream: 0, task: peer.task.id, label, on: peer.node, node, chosen: false },
    })
}

/// # Errors
/// A secondary was stopped on this node, and its primary can start nowhere else. Neither has a
/// replica meanwhile that a pause would keep, or a drain would count. Clients ask again.
pub(crate) fn is_not_taking_over(store: &Store, node: &Node) -> Result<(), ApiError> {
    let found = moves_under_way(store).into_iter().find(|(_, it)| it.is_committed() && it.to == node.id);
    let Some((volume, _)) = found.filter(|_| node.state == NodeState::Ready) else { return Ok(()) };
    let host = &node.facts.hostname;
    let message = message!(NodeTakingOver { node: host, volume });
    Err(ApiError::new(ErrorCode::Unavailable, message))
}

/// A service that the failover to a secondary starts again at its end, and the volume.
pub(super) fn stopped_for_failover(store: &Store, id: ServiceId) -> Option<(&Service, &str)> {
    let stops = |moving: &VolumeMove| {
        (moving.is_under_way() && moving.secondary().is_some())
            && moving.services.iter().any(|(stopped, _)| *stopped == id)
    };
    let mut volumes = store.cluster()?.volumes.iter();
    let volume = volumes.find(|volume| volume.spec.moving.as_deref().is_some_and(stops))?;
    Some((store.service(id)?, volume.spec.name.as_str()))
}

/// Chooses among the backups that the other node sees.
///
/// # Errors
/// None of them will do; in words.
pub(super) fn choose_backup(
    store: &Store,
    volume: &str,
    moving: &mut VolumeMove,
    all: &[Snapshot],
) -> Result<(), String> {
    let (from, begun) = (moving.from, moving.failover.as_mut().ok_or("it is no failover")?);
    let declared = store.service(begun.service).and_then(|service| service.spec.failover.as_ref());
    let declared = declared.ok_or("its service does not declare a failover any more")?;
    let known = store.volume(volume).ok_or("the volume is not known any more")?;
    // Replicas that are gone may have had copies of their own. A home may have got its data
    // from any of them, unless it is one only because its node was removed.
    let is_own = |copy| copy == from && (!store.has_home(volume) || store.node(from).is_none());
    let own: Vec<Snapshot> = all.iter().filter(|it| it.copy.is_none_or(is_own)).cloned().collect();
    let used = failover::backup(known, declared.to, &own).map_err(|why| why.to_string())?;
    // One of the time before there were copies may be far older than the data that is lost.
    let mut since = all.iter().skip_while(|it| it.id != used.snapshot);
    if since.next().is_some_and(|it| it.copy.is_none()) && since.any(|it| it.copy.is_some() && !it.foreign) {
        return Err(format!(
            "the newest backups of volume {volume} are of copies of former replicas; restore one by its id: \
                 orchctl volume snapshots {volume}"
        ));
    }
    begun.backup = Some(used);
    Ok(())
}
