//! Backups that volumes declare. The manager that leads begins them, one after the other, since whoever forgets old snapshots has the
//! repository to itself; its shell is the client that they take.
//!
//! What runs and what failed is soft: a new leader begins what is due, also what the old one had begun. That a backup was good
//! is in the log.

use std::{collections::BTreeMap, time::Duration};

use control::{
    NODES_CONNECT, backup_is_due, backup_is_late, backup_waits_for_freeze, backup_waits_for_workstation,
    jobs::schedule::Schedule,
};
use model::{
    access::identity::Identity,
    audit::{MAX_TEXT, cut},
    cluster::Object,
    command::Command,
    exec::{Exec, MAX_LIFE, Work},
    id::NodeId,
    message,
    node::{NodeState, session::ManagerMessage},
    request::{ApiError, ErrorCode, ExecEnd},
    time::{ClusterTime, Instant},
    validate::Problem,
    volume::{BackupPlan, DataNote, DataTask, DataWork, Volume},
};
use store::Store;

use crate::{
    Action,
    access::{Person, roles},
    agents::{
        Agents,
        volume_copies::{note_copy_provided, suspend_backups_on},
    },
    effects::{Effects, execs::Opening, proposals::Purpose},
    lookup::volumes::{home_of, kept_on, with_copy_each},
    pki::Pki,
    raft::Raft,
    volumes::{
        Volumes,
        data::{backup_plan, has_copy_per_node, how_to_end_backup, with_order},
        hooks::{has_its_teams, may_run_hook},
        moves::moves_under_way,
        repositories::follow_repository_key,
    },
};

/// Schedules have minutes.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// From the end of a backup to the next that is due: by then the log says that it was made.
const NEXT_AFTER: Duration = Duration::from_secs(1);
/// What failed is tried again after so long.
const AGAIN: Duration = Duration::from_secs(600);

/// What a leader knows of the backups that it began.
#[derive(Default)]
pub(crate) struct VolumePlans {
    look_at: Instant,
    /// Some volume has a plan: without one nobody is woken.
    any: bool,
    /// The volume that is being backed up, by which node, and until when at most.
    running: Option<(String, NodeId, Instant)>,
    /// Those that failed, and until when they are left alone.
    failed: BTreeMap<String, Instant>,
    /// When the last one of each scheduled volume began, whatever became of it.
    tried: BTreeMap<String, ClusterTime>,
}

impl VolumePlans {
    /// Forgets the backup that is being made; the name of its volume.
    pub(super) fn end_any(&mut self) -> Option<String> {
        self.running.take().map(|(name, ..)| name)
    }

    pub(crate) fn is_running(&self, volume: &str) -> bool {
        self.running.as_ref().is_some_and(|(name, ..)| name == volume)
    }

    /// Forgets the backup of a volume; whether one was being made.
    pub(crate) fn ended(&mut self, volume: &str) -> bool {
        self.running.take_if(|(name, ..)| name == volume).is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.any.then_some(self.look_at)
    }
}

impl Volumes {
    /// Whether a backup is being made whose schedule is gone or suspended.
    fn backup_is_called_off(&self, store: &Store) -> bool {
        let is_planned = |it: &Volume| it.spec.scheduled().is_some() && !it.spec.backup_suspended;
        let running = self.lead.as_ref().and_then(|lead| lead.volume_plans.running.as_ref());
        running.is_some_and(|(name, ..)| !store.volume(name).is_some_and(is_planned))
    }

    /// Begins the next backup that is due.
    pub(crate) fn back_up_volumes(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, agents: &Agents) {
        let store = raft.store();
        let (now, time, moves) = (raft.now().mono, raft.cluster_time(), self.moves_volume(store));
        // At once: the schedule may be declared again before the next look.
        let is_called_off = self.backup_is_called_off(store);
        let lead = self.lead.as_mut().filter(|lead| is_called_off || lead.volume_plans.look_at <= now);
        let Some(lead) = lead else { return };
        let plans = &mut lead.volume_plans;
        plans.look_at = now + LOOK_EVERY;
        plans.failed.retain(|_, until| *until > now);
        let Some(cluster) = store.cluster().filter(|_| !store.is_rehearsal()) else { return };
        let scheduled = || cluster.volumes.iter().filter(|volume| volume.spec.scheduled().is_some());
        plans.any = scheduled().next().is_some();
        plans.tried = scheduled().filter_map(|volume| plans.tried.remove_entry(&volume.spec.name)).collect();
        let planned = || scheduled().filter(|volume| !volume.spec.backup_suspended);
        // A node that has lost its power never says that its backup has ended.
        let is_ready = |node| store.node(node).is_some_and(|node| node.state == NodeState::Ready);
        let is_over = |(_, node, until): &mut (String, NodeId, Instant)| {
            is_called_off || *until <= now || !is_ready(*node)
        };
        if let Some((volume, ..)) = plans.running.take_if(is_over) {
            return effects.act(Action::EndData { volume });
        }
        if let Some((running, ..)) = &plans.running {
            let end = how_to_end_backup(running);
            let why = |name: &String| match name == running {
                true => format!("it has not ended yet; {end}"),
                false => format!("another backup has not ended yet, that of volume {running}; {end}"),
            };
            let waits = |volume: &&Volume| {
                volume.spec.backup_problem.is_empty() && backup_is_late(store, volume, time)
            };
            let names = planned().filter(waits).map(|volume| &volume.spec.name);
            let waiting: Vec<_> = names.map(|name| (name.clone(), why(name))).collect();
            return waiting.iter().for_each(|(name, why)| note_volume_backup(store, effects, name, why));
        }
        let (failed, under_way) = (plans.failed.clone(), moves_under_way(store));
        let is_moved =
            |name: &str| under_way.iter().any(|(own, it)| own == name || it.secondary() == Some(name));
        let is_free = |volume: &&Volume| {
            !moves && !failed.contains_key(&volume.spec.name) && !is_moved(&volume.spec.name)
        };
        let mut free: Vec<&Volume> = planned().filter(is_free).collect();
        // The one that has waited longest: one that is always due must not keep the others out,
        // nor two that fail so slowly that the pause of each ends while the other runs.
        let tried = |name: &str| self.lead.as_ref()?.volume_plans.tried.get(name).copied();
        free.sort_by_key(|volume| volume.spec.backed_up.max(tried(&volume.spec.name)));
        let may_begin = |volume: &&Volume| {
            (backup_is_due(volume, time) && effects.execs().not_restoring(&volume.spec.name).is_ok())
                && !backup_waits_for_freeze(store, volume, time)
                && !backup_waits_for_workstation(store, volume, time)
                // Half of a migration would count as the newest backup, and push a good one out.
                && control::migrates(store, &volume.spec.name).is_none()
        };
        // Only its nodes can tell whether a home has an old copy.
        let due = free.into_iter().find(may_begin).filter(|_| !agents.awaits_nodes_after_restore(raft));
        let Some(name) = due.map(|volume| volume.spec.name.clone()) else { return };
        let work = DataWork { task: DataTask::Backup, ..DataWork::default() };
        // One without a verification does not count if that is declared before it ends.
        let is_verified = backup_plan(store, &name).is_some_and(|plan| plan.verify.is_some());
        let begun = self.open_data(raft, effects, pki, agents, &name, work).and_then(|opening| {
            let node = opening.place.on;
            attend(raft, effects, agents, &name, vec![opening], is_verified).map(|_| node)
        });
        let Some(lead) = &mut self.lead else { return };
        match begun {
            Ok(node) => {
                lead.volume_plans.tried.insert(name.clone(), time);
                lead.volume_plans.running = Some((name, node, now + MAX_LIFE));
            }
            Err(_) if now < raft.lead_began() + NODES_CONNECT => {}
            Err(error) => {
                lead.volume_plans.failed.insert(name.clone(), now + AGAIN);
                effects.warn(format!("volume {name} cannot be backed up now: {}", error.message));
                note_volume_backup(store, effects, &name, error.message.as_str());
            }
        }
    }

    /// Work on a volume's data that this manager asks for, with all that its agent needs.
    ///
    /// # Errors
    /// It cannot begin now.
    pub(super) fn open_data(
        &self,
        raft: &Raft,
        effects: &Effects,
        pki: &Pki,
        agents: &Agents,
        volume: &str,
        work: DataWork,
    ) -> Result<Opening, ApiError> {
        let exec = Exec { work: Work::Data(Box::new(work)), ..Exec::default() };
        let opening = self.place_data(
            raft,
            effects,
            agents,
            &Identity::Manager(raft.config().member),
            volume,
            Box::new(exec),
        )?;
        let mut exec = with_order(raft, pki, &opening.place, opening.exec)?;
        if let Work::Data(work) = &mut exec.work
            && let (DataTask::Restore { .. }, Some(order)) = (&work.task, &mut work.order)
        {
            order.is_failover = true;
        }
        Ok(Opening { exec, ..opening })
    }

    /// What was done with a volume's data has ended, whoever asked for it.
    pub(crate) fn data_ended(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &mut Agents,
        end: &ExecEnd,
    ) {
        let store = raft.store();
        if !end.volume {
            return;
        }
        let now = raft.now().mono;
        let is_own = end.who == Identity::Manager(raft.config().member);
        follow_repository_key(raft, effects, pki, agents, end);
        follow_data(store, effects, end);
        note_copy_provided(raft, effects, end);
        if !end.done {
            agents.cancel_volume_removal(&end.task);
        }
        if end.verb != DataTask::Backup.verb() {
            if is_own {
                self.move_went_on(raft, effects, end);
            }
            return;
        }
        if let Some(plans) = self.lead.as_mut().map(|lead| &mut lead.volume_plans) {
            if is_own && plans.ended(&end.task) {
                plans.look_at = plans.look_at.min(now + NEXT_AFTER);
            }
            if end.done {
                // Whatever was wrong has been mended.
                plans.failed.remove(&end.task);
            } else if is_own {
                plans.failed.insert(end.task.clone(), now + AGAIN);
            }
        }
        let is_verified = backup_plan(store, &end.task).is_some_and(|plan| plan.verify.is_some());
        match &end.who {
            // One that was not verified does not count for one that was.
            _ if end.done && is_verified && !end.declared => {}
            _ if end.done => note_volume_backup(store, effects, &end.task, ""),
            Identity::Manager(_) => note_volume_backup(store, effects, &end.task, &end.outcome),
            // Whoever asked for it was told.
            _ => {}
        }
    }
}

/// # Errors
/// A volume's schedule means nothing, or whoever declares it may not run the hook.
pub(crate) fn may_plan(raft: &Raft, identity: &Identity, object: &Object) -> Result<(), ApiError> {
    let Object::Volume(spec) = object else { return Ok(()) };
    if let Some(BackupPlan { schedule, zone, hook, verify, .. }) = &spec.backup {
        let wrong = |(path, message): (&str, String)| {
            ApiError::from(vec![Problem::invalid(format!("backup.{path}"), message)])
        };
        if !schedule.is_empty() {
            let next = Schedule::parse(schedule, zone).map_err(wrong)?.next(raft.cluster_time());
            next.ok_or_else(|| wrong(("schedule", "its time never comes".into())))?;
            let name = &spec.name;
            let is_new = backup_plan(raft.store(), name).is_none_or(|plan| plan.schedule.is_empty());
            if let Some(service) =
                with_copy_each(raft.store(), name).filter(|_| is_new && has_copy_per_node(raft.store(), name))
            {
                let message = message!(ScheduleForCopies { service, name });
                return Err(vec![Problem { path: "backup.schedule".into(), message }].into());
            }
        }
        if hook.is_some() || verify.is_some() {
            let service = raft.store().resolve_service(&spec.service)?;
            may_run_hook(raft, identity, &service.spec)?;
            has_its_teams(raft.store(), spec, service)?;
            // In no team, its hook would run in whichever service has that name next.
            if matches!(identity, Identity::User { .. }) {
                let person = Person { store: raft.store(), identity, roles: &roles(raft.store(), identity)? };
                let owner = store::Owner { name: &spec.service, labels: &spec.labels };
                person.owns("leave a hook in a volume with these labels, for service", owner)?;
            }
        }
    }
    Ok(())
}

/// Has nodes begin their work for a volume, with this manager as the client. `declared`: see
/// [`ExecEnd::declared`]. Returns its [`ExecEnd::stream`].
///
/// # Errors
/// One of them is not connected; none has begun then.
pub(super) fn attend(
    raft: &Raft,
    effects: &mut Effects,
    agents: &Agents,
    volume: &str,
    work: Vec<Opening>,
    declared: bool,
) -> Result<u64, ApiError> {
    let (mut streams, mut messages, mut verb) = (Vec::new(), Vec::new(), "");
    for Opening { place, exec, .. } in work {
        let connection = agents.connection_of(Some(place.on)).ok_or_else(|| {
            ApiError::new(ErrorCode::Conflict, message!(NodeNotConnected { node: place.node }))
        })?;
        let stream = effects.next_id();
        verb = exec.work.verb();
        streams.push((place.on, stream));
        let message = ManagerMessage::OpenExec { stream, task: place.task, exec };
        messages.push(Action::SendAgent { connection, message });
    }
    let stream = streams.first().map_or(0, |(_, stream)| *stream);
    let end = ExecEnd::new(Identity::Manager(raft.config().member), verb, volume);
    let end = Box::new(ExecEnd { volume: true, declared, stream, ..end });
    effects.act(Action::AttendData { streams, end });
    messages.into_iter().for_each(|message| effects.act(message));
    Ok(stream)
}

/// Suspends the schedule of a volume that somebody has removed at its home, and lets it go on
/// when somebody has restored it there or backed it up.
fn follow_data(store: &Store, effects: &mut Effects, end: &ExecEnd) {
    let Some(node) = end.node.filter(|_| end.done) else { return };
    let Some(spec) = store.volume(&end.task).map(|volume| &volume.spec) else { return };
    let restore = DataTask::Restore { snapshot: String::new(), replace: false };
    let (suspended, note) = match &*end.verb {
        verb if verb == DataTask::Remove { with_data: true }.verb() => (true, DataNote::Removed),
        verb if verb == DataTask::Backup.verb() => (false, DataNote::Accepted),
        verb if verb == restore.verb() => (false, DataNote::Restored),
        _ => return,
    };
    let home = home_of(store, &end.task);
    // What a restore proposed when it began may not be applied yet.
    let may_differ = match spec.scheduled() {
        Some(_) => suspended != spec.backup_suspended || note == DataNote::Restored,
        None => spec.backup_suspended && !suspended,
    };
    // Where nobody knows its home, it had better rest.
    let (is_known, is_home) = (home.is_ok(), home.map_or(suspended, |home| home == node));
    let is_by_hand = is_home && !matches!(end.who, Identity::Manager(_));
    let is_back = is_by_hand && spec.lost.is_some() && !suspended;
    let is_news = match note {
        DataNote::Accepted => spec.load.is_some(),
        // Otherwise it may be one copy of several, or have stood in the way of a failover.
        DataNote::Removed => {
            let mut others = store.nodes().filter(|other| other.id != node);
            (is_known || !others.any(|other| other.facts.volumes.contains(&end.task)))
                && !store.services().any(|it| it.spec.template.container.has_volume(&end.task))
        }
        DataNote::Loading | DataNote::Restoring | DataNote::Cut | DataNote::Restored => true,
    };
    if is_by_hand && is_news {
        effects.propose_own(Command::NoteData { volume: end.task.clone(), note }, Purpose::Nobody);
    }
    if may_differ && is_home {
        let volume = end.task.clone();
        effects.propose_own(Command::SuspendBackups { volume, suspended }, Purpose::Nobody);
    }
    if is_back {
        effects.propose_own(Command::NoteLoss { volume: end.task.clone(), lost: false }, Purpose::Nobody);
    }
}

/// A restore begins on a node. Until a replica has read all of a dump, the volume has a part of
/// the data. `purpose`: who waits for the note, if one is made.
pub(crate) fn note_restore(
    store: &Store,
    effects: &mut Effects,
    node: NodeId,
    volume: &str,
    is_dump: bool,
    purpose: Purpose,
) {
    if is_dump {
        suspend_backups_on(store, effects, node, volume);
    }
    if kept_on(store, node, volume).is_some() {
        let note = if is_dump { DataNote::Loading } else { DataNote::Restoring };
        effects.propose_own(Command::NoteData { volume: volume.to_owned(), note }, purpose);
    }
}

/// Whether a dump that is read on a node would be noted, and the log has no such note yet.
pub(crate) fn lacks_note_of_dump(store: &Store, node: NodeId, volume: &str) -> bool {
    kept_on(store, node, volume).is_some_and(|spec| spec.load.is_none_or(|load| load.is_cut))
}

/// Notes a restore as cut off of which this leader knows no client. One that a former leader
/// still carries to its end takes that back.
pub(crate) fn follow_loads(store: &Store, effects: &mut Effects) {
    let mut volumes = store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
    let is_over = |volume: &&Volume| {
        volume.spec.is_being_restored() && effects.execs().not_restoring(&volume.spec.name).is_ok()
    };
    if let Some(volume) = volumes.find(is_over).map(|volume| volume.spec.name.clone())
        && !effects.proposals().any(|purpose| matches!(purpose, Purpose::VolumeMove))
    {
        effects.propose_own(Command::NoteData { volume, note: DataNote::Cut }, Purpose::VolumeMove);
    }
}

/// Keeps what became of a backup; empty: it is good.
fn note_volume_backup(store: &Store, effects: &mut Effects, name: &str, problem: &str) {
    let Some(volume) = store.volume(name) else { return };
    if problem.is_empty() || volume.spec.backup_problem != problem {
        let (volume, problem) = (name.to_owned(), cut(problem, MAX_TEXT));
        effects.propose_own(Command::NoteBackup { volume, problem }, Purpose::Nobody);
    }
}
