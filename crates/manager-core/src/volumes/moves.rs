//! Volumes on their way to another node. The manager that leads takes one step after the other, and
//! each is in the log before the next one begins: whoever leads next goes on there, and no service
//! stays stopped because somebody's `orchctl` has gone.
//!
//! The data goes from node to node through the leader. It is copied twice while the services run,
//! so that they are away only while the last changes are copied. The node that has the data keeps
//! it: whatever fails, they start there again. Moves of different volumes go on side by side.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use control::{Fetch, failover};
use model::{
    cluster::UNKNOWN_HOME,
    command::Command,
    id::NodeId,
    message,
    request::{ApiError, ExecEnd},
    service::{Mode, Service, task::Task},
    status::Message,
    time::{ClusterTime, Instant},
    volume::{DataTask, DataWork, MoveStep, UsedBackup, VolumeMove},
};
use store::Store;

use crate::{
    Action,
    agents::Agents,
    effects::{Effects, execs::Opening, proposals::Purpose},
    lookup::conflict,
    pki::Pki,
    raft::Raft,
    scheduler::Scheduler,
    volumes::{
        Volumes,
        backups::attend,
        data::backup_plan,
        failovers::{Failovers, choose_backup, promotion_exec},
        move_checks::{
            cannot_start, has_a_place, hinders, is_in_doubt, migration_of, runs_once, users_of_move,
        },
    },
};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same while services are stopped for a move.
const LOOK_OFTEN: Duration = Duration::from_millis(25);
/// A step that has no way back is tried again after so long.
const AGAIN: Duration = Duration::from_secs(5);
/// How long a node may not be ready for a step: agents come back after a change of leaders.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long the other node may take for the services' images; what a release has unless declared.
const FETCHES_WITHIN: Duration = Duration::from_secs(600);
/// How long services may take to stop; longer than any grace that makes sense.
const STOPS_WITHIN: Duration = Duration::from_secs(1_800);

/// What a leader knows of the moves that are under way.
#[derive(Default)]
pub(crate) struct VolumeMoves {
    look_at: Instant,
    /// By the names of their volumes.
    steps: BTreeMap<String, Step>,
    /// Volumes that this leader has emptied for a dump. Others may have a part of it, or all.
    emptied: BTreeSet<String>,
    /// What became of failovers, and of services that wait for one.
    pub(super) failovers: Failovers,
}

/// The present step of a move.
struct Step {
    which: MoveStep,
    /// When it began, or may begin again.
    since: Instant,
    /// The [stream](ExecEnd::stream) of what nodes are doing for it.
    begun: Option<u64>,
    /// The images that the other node is to have before services stop, and what it said of each.
    images: BTreeMap<Fetch, Image>,
}

/// What a node said of an image.
enum Image {
    /// With why its last try failed, if one has.
    Awaited(String),
    There,
    Refused(String),
}

impl Step {
    fn new(which: MoveStep, since: Instant) -> Self {
        Self { which, since, begun: None, images: BTreeMap::new() }
    }
}

impl VolumeMoves {
    /// The images that moves wait for.
    pub(crate) fn fetches(&self) -> impl Iterator<Item = Fetch> {
        let images = self.steps.values().flat_map(|step| &step.images);
        images.filter(|(_, image)| matches!(image, Image::Awaited(_))).map(|(fetch, _)| *fetch)
    }

    /// A node has an image, or will not get it.
    pub(super) fn fetched(&mut self, fetch: &Fetch, outcome: &Result<(), Message>, now: Instant) {
        // The step's own patience begins now.
        for step in self.steps.values_mut().filter(|step| step.images.contains_key(fetch)) {
            step.since = now;
        }
        self.note(fetch, || {
            outcome.as_ref().map_or_else(|why| Image::Refused(why.to_string()), |()| Image::There)
        });
    }

    /// A node's try for an image has failed, and another one follows.
    pub(super) fn fetch_delayed(&mut self, fetch: &Fetch, why: &str) {
        self.note(fetch, || Image::Awaited(why.to_owned()));
    }

    fn note(&mut self, fetch: &Fetch, said: impl Fn() -> Image) {
        for image in self.steps.values_mut().filter_map(|step| step.images.get_mut(fetch)) {
            (*image, self.look_at) = (said(), Instant::default());
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (!self.steps.is_empty() || self.failovers.any).then_some(self.look_at)
    }
}

fn used(moving: &VolumeMove) -> Option<&UsedBackup> {
    moving.failover.as_ref()?.backup.as_ref()
}

/// The step after the present one.
fn next(moving: &VolumeMove) -> MoveStep {
    let (promotes, reads_dump) =
        (moving.secondary().is_some(), used(moving).is_some_and(|backup| backup.dump));
    match moving.step {
        MoveStep::Copy => MoveStep::CatchUp,
        MoveStep::CatchUp | MoveStep::Promote => MoveStep::Stop,
        MoveStep::Stop if promotes => MoveStep::Clear,
        MoveStep::Stop => MoveStep::CopyRest,
        // A database that reads a dump begins empty, whatever was there.
        MoveStep::Choose if reads_dump => MoveStep::Clear,
        MoveStep::Choose => MoveStep::Restore,
        MoveStep::Clear if reads_dump => MoveStep::Fill,
        MoveStep::Clear if promotes => MoveStep::Adopt,
        _ => MoveStep::Done,
    }
}

impl Volumes {
    /// Whether a volume is on its way: no backup begins then, so that its services wait for none.
    /// Not one whose step fails again and again, which may take days.
    pub(super) fn moves_volume(&self, store: &Store) -> bool {
        let goes_on = |volume: &String| {
            let moving = store.volume(volume).and_then(|it| it.spec.moving.as_deref());
            moving.is_none_or(|moving| moving.last_try.is_empty())
        };
        self.lead.as_ref().is_some_and(|lead| lead.volume_moves.steps.keys().any(goes_on))
    }

    /// Takes the next step of each move, if it is time for it.
    pub(crate) fn move_volumes(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        scheduler: &Scheduler,
    ) {
        let now = raft.now().mono;
        if self.lead.as_ref().is_none_or(|lead| lead.volume_moves.look_at > now) {
            return;
        }
        let under_way = moves_under_way(raft.store());
        // Before what was noted last is applied, a step would be taken twice.
        let is_noting = effects.proposals().any(|purpose| matches!(purpose, Purpose::VolumeMove));
        let Some(moves) = self.lead.as_mut().map(|lead| &mut lead.volume_moves) else { return };
        let is_urgent = is_noting || under_way.values().any(|moving| moving.step == MoveStep::Stop);
        moves.look_at = now + if is_urgent { LOOK_OFTEN } else { LOOK_EVERY };
        if is_noting {
            return;
        }
        let is_over = |volume: &String, step: &mut Step| {
            under_way.get(volume).is_none_or(|moving| moving.step != step.which)
        };
        let over: Vec<_> = moves.steps.extract_if(.., is_over).collect();
        for (volume, _) in over.into_iter().filter(|(_, step)| step.begun.is_some()) {
            effects.act(Action::EndData { volume });
        }
        self.begin_failover(raft, effects, scheduler);
        under_way
            .into_iter()
            .for_each(|(volume, moving)| self.take_step(raft, effects, pki, agents, &volume, moving));
    }

    /// At once: the next move of the volume would take this one's step for its own.
    pub(crate) fn on_move_ended(&mut self, effects: &mut Effects, volume: &str) {
        let Some(moves) = self.lead.as_mut().map(|lead| &mut lead.volume_moves) else { return };
        moves.emptied.remove(volume);
        let step = moves.steps.remove(volume);
        if step.is_some_and(|step| step.begun.is_some()) {
            effects.act(Action::EndData { volume: volume.to_owned() });
        }
    }

    fn take_step(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        volume: &str,
        moving: VolumeMove,
    ) {
        let store = raft.store();
        let Some(lead) = &mut self.lead else { return };
        let new = Step::new(moving.step, raft.now().mono);
        let step = lead.volume_moves.steps.entry(volume.to_owned()).or_insert(new);
        let (since, is_begun) = (step.since, step.begun.is_some());
        if since > raft.now().mono {
            return;
        }
        // A backup that forgets old snapshots has the repository to itself, and may take hours. It
        // stays due.
        // One that finds no snapshot again and again must not end each backup of others.
        let chooses = moving.step == MoveStep::Choose && !lead.volume_moves.failovers.has_failed(volume);
        let reads_backups = chooses || used(&moving).is_some();
        if lead.volume_plans.ended(volume) {
            effects.act(Action::EndData { volume: volume.to_owned() });
        } else if reads_backups && let Some(other) = lead.volume_plans.end_any() {
            // Time for its program to give the repository back.
            step.since = raft.now().mono + AGAIN;
            return effects.act(Action::EndData { volume: other });
        }
        if let Some(why) = self.ends_early(store, volume, &moving) {
            return self.step_is_over(raft, effects, volume, moving, Some(why));
        }
        if !is_begun && let Some((why, is_final)) = self.lacks_image(store, volume, &moving) {
            if is_final || since + FETCHES_WITHIN <= raft.now().mono {
                self.step_is_over(raft, effects, volume, moving, Some(why));
            }
            return;
        }
        // No task is placed from here on, but one that was may not have made its container yet.
        if moving.step == MoveStep::CopyRest
            && !is_begun
            && let Some(why) = runs_once(store, volume, moving.from)
        {
            return self.step_is_over(
                raft,
                effects,
                volume,
                moving,
                Some(format!("{why}: move it when that has ended")),
            );
        }
        let waits = match moving.step {
            _ if is_begun => None,
            MoveStep::Stop => {
                match (
                    started_user(store, volume).filter(|_| !moving.is_committed()),
                    running_user(store, &moving),
                ) {
                    (None, Some(why)) => Some(why),
                    (problem, _) => return self.step_is_over(raft, effects, volume, moving, problem),
                }
            }
            _ => self
                .begin_step(raft, effects, pki, agents, volume, &moving)
                .err()
                .map(|error| error.to_string()),
        };
        // Before a dump is read its service has to start, when the lease of the lost node has ended.
        let is_slow = matches!(moving.step, MoveStep::Stop | MoveStep::Fill);
        if waits.is_some() && since + if is_slow { STOPS_WITHIN } else { PATIENCE } <= raft.now().mono {
            self.step_is_over(raft, effects, volume, moving, waits);
        }
    }

    /// Has the other node fetch what the services need, while they still run. Returns why it lacks
    /// an image, and whether that will not change. It is asked before both copies: one can take hours.
    fn lacks_image(&mut self, store: &Store, volume: &str, moving: &VolumeMove) -> Option<(String, bool)> {
        if !matches!(moving.step, MoveStep::Copy | MoveStep::CatchUp) {
            return None;
        }
        let (users, node) = (users_of_move(store, volume, None).ok()?, store.node_name(moving.to));
        let services = users.iter().filter_map(|(id, _)| store.service(*id));
        // Without a place it does not run here either.
        let services: Vec<&Service> = services.filter(|service| has_a_place(store, service)).collect();
        // A node answers a wish of the same name from memory.
        let begun = ClusterTime(u64::from(moving.step == MoveStep::CatchUp));
        let fetch = |service: &Service| Fetch {
            service: service.id,
            template: service.template,
            begun,
            node: moving.to,
        };
        let images = &mut self.lead.as_mut()?.volume_moves.steps.get_mut(volume)?.images;
        images.retain(|known, _| services.iter().any(|service| fetch(service) == *known));
        let lacks = services.iter().filter_map(|service| {
            let (why, is_final) = match images
                .entry(fetch(service))
                .or_insert(Image::Awaited("it has not come in time".into()))
            {
                Image::There => return None,
                Image::Awaited(why) => (why, false),
                Image::Refused(why) => (why, true),
            };
            let (name, image) = (&service.spec.name, &service.spec.template.container.image);
            Some((format!("service {name} could not start on node {node} with {image}: {why}"), is_final))
        });
        lacks.max_by_key(|(_, is_final)| *is_final)
    }

    /// Why a move ends before its time: one of its nodes is lost, or the lost node of a failover is
    /// back with all of the data, or the managers know of it from a backup only.
    fn ends_early(&self, store: &Store, volume: &str, moving: &VolumeMove) -> Option<String> {
        // A node may say only after the move has begun that it holds the writer back.
        if store.cluster()?.settings.volume_homes.get(volume) == Some(&UNKNOWN_HOME)
            || (moving.failover.is_none() && is_in_doubt(store, volume))
            || is_overtaken(store, volume, moving)
        {
            return Some("the managers were restored or recovered".into());
        }
        if let Some(failover) =
            moving.failover.as_ref().filter(|it| it.secondary.is_none() && !moving.is_in_place())
        {
            let service = store.service(failover.service);
            let Some(service) = service.filter(|it| !it.removing && it.spec.failover.is_some()) else {
                return Some("its service declares no failover any more".into());
            };
            // None begins without a replica either: the lost node may be back before one is wanted.
            if service.spec.mode == Mode::Replicated(0) {
                return Some("its service was scaled to 0".into());
            }
        }
        // Its command is made for an empty database: read again, rows may be there twice.
        if self.has_inherited_dump(volume, moving) {
            return Some("another manager leads since the dump was begun".into());
        }
        let (node, what) = match (store.is_node_ready(moving.from), &moving.failover) {
            // What a secondary's hook has done may be for good.
            (true, Some(_)) if moving.secondary().is_none() && !moving.is_in_place() => {
                (moving.from, "is back")
            }
            (false, None) if store.node(moving.from).is_none() => {
                return Some("its node was removed".into());
            }
            (false, None) => (moving.from, "was lost"),
            _ if store.node(moving.to).is_none() => return Some("the other node was removed".into()),
            _ if !store.is_node_ready(moving.to) => (moving.to, "was lost"),
            _ => return None,
        };
        Some(format!("node {} {what}", store.node_name(node)))
    }

    fn has_inherited_dump(&self, volume: &str, moving: &VolumeMove) -> bool {
        let is_own = self.lead.as_ref().is_none_or(|lead| lead.volume_moves.emptied.contains(volume));
        moving.step == MoveStep::Fill && !is_own
    }

    fn begin_step(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        volume: &str,
        moving: &VolumeMove,
    ) -> Result<(), ApiError> {
        // A restore and the move may have been admitted before either was in the log.
        effects.execs().not_restoring(volume)?;
        let work = self.work_of(raft, effects, pki, agents, volume, moving)?;
        let stream = attend(raft, effects, agents, volume, work, false)?;
        if let Some(step) = self.lead.as_mut().and_then(|lead| lead.volume_moves.steps.get_mut(volume)) {
            step.begun = Some(stream);
        }
        Ok(())
    }

    /// Which node does what in the present step.
    fn work_of(
        &self,
        raft: &Raft,
        effects: &Effects,
        pki: &Pki,
        agents: &Agents,
        volume: &str,
        moving: &VolumeMove,
    ) -> Result<Vec<Opening>, ApiError> {
        let &VolumeMove { from, to, replace, step, .. } = moving;
        // A dump is read as it was when it was verified.
        let hook = backup_plan(raft.store(), volume)
            .filter(|_| step == MoveStep::Fill)
            .and_then(|plan| plan.verify.clone());
        let on = |node: NodeId, task| {
            let (node, hook) = (Some(node.to_string()), hook.clone());
            self.open_data(raft, effects, pki, agents, volume, DataWork { task, node, hook, order: None })
        };
        let task = match (step, used(moving)) {
            (MoveStep::Copy | MoveStep::CatchUp | MoveStep::CopyRest, _) => {
                let last = step == MoveStep::CopyRest;
                return Ok(vec![
                    on(from, DataTask::Send { last })?,
                    on(to, DataTask::Receive { replace, last })?,
                ]);
            }
            (MoveStep::Choose, _) => DataTask::List,
            (MoveStep::Promote, _) => {
                return Ok(vec![
                    promotion_exec(raft, moving)
                        .map_err(|detail| conflict(message!(PromotionRefused { detail })))?,
                ]);
            }
            (MoveStep::Clear, _) => DataTask::SetAside,
            (MoveStep::Adopt, _) => {
                DataTask::Adopt { from: moving.secondary().unwrap_or_default().to_owned() }
            }
            (MoveStep::Restore | MoveStep::Fill, Some(UsedBackup { snapshot, .. })) => {
                DataTask::Restore { snapshot: snapshot.clone(), replace }
            }
            _ => return Err(conflict(message!(MoveOfOtherVersion))),
        };
        Ok(vec![on(to, task)?])
    }

    /// Work on a volume that this manager asked for has ended.
    pub(super) fn move_went_on(&mut self, raft: &Raft, effects: &mut Effects, end: &ExecEnd) {
        let store = raft.store();
        let volume = &end.task;
        let Some(mut moving) = moves_under_way(store).remove(volume) else { return };
        let step = self.lead.as_mut().and_then(|lead| lead.volume_moves.steps.get_mut(volume));
        let step = step.filter(|step| step.which == moving.step);
        let is_it = |stream: &mut u64| *stream == end.stream || planted::is(planted::Bug::AnyEndCounts);
        if step.and_then(|step| step.begun.take_if(is_it)).is_none() {
            return;
        }
        let problem = match moving.step {
            MoveStep::Promote if !end.done => Some(format!("the secondary's hook failed: {}", end.outcome)),
            _ if !end.done => Some(end.outcome.clone()),
            MoveStep::CopyRest => started_user(store, volume)
                .or_else(|| Some(hinders(store, &moving.services, moving.from, moving.to)?.to_string())),
            MoveStep::Restore | MoveStep::Clear if used(&moving).is_some() => moving
                .failover
                .as_ref()
                .and_then(|it| Some(cannot_start(store, &[(it.service, 1)], moving.to)?.to_string())),
            MoveStep::Choose => choose_backup(store, volume, &mut moving, &end.snapshots).err(),
            MoveStep::CatchUp => {
                let users = users_of_move(store, volume, None).unwrap_or_default();
                let why = runs_once(store, volume, moving.from)
                    .or_else(|| migration_of(store, volume))
                    .or_else(|| hinders(store, &users, moving.from, moving.to));
                let thawed = raft.not_frozen([moving.from, moving.to].into_iter(), "Move it afterwards");
                why.or(thawed.err().map(|frozen| frozen.message))
                    .map(|why| why.to_string())
                    .or_else(|| add_users(store, volume, &mut moving).err())
            }
            // The hook may have taken minutes, and after this step there is no way back.
            MoveStep::Promote => {
                let primary = moving.failover.as_ref().and_then(|it| store.service(it.service));
                let why = primary.and_then(|it| failover::cannot_replace(store, it));
                why.map(|why| why.to_string()).or_else(|| add_users(store, volume, &mut moving).err())
            }
            _ => None,
        };
        self.step_is_over(raft, effects, volume, moving, problem);
    }

    fn step_is_over(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        volume: &str,
        mut moving: VolumeMove,
        problem: Option<String>,
    ) {
        let store = raft.store();
        // A node that was removed never comes back, and nobody could end the tries.
        let may_succeed = store.node(moving.to).is_some() && !is_overtaken(store, volume, &moving);
        // Once the other node is named as the home, giving up would start it there on an old copy.
        let home = store.cluster().and_then(|it| it.settings.volume_homes.get(volume));
        let has_no_way_back =
            moving.is_committed() && (!store.is_node_ready(moving.from) || home == Some(&moving.to));
        if let Some(why) = problem.as_ref().filter(|_| has_no_way_back && may_succeed) {
            effects.warn(format!("the failover of volume {volume} is tried again: {why}"));
            let again = Step::new(moving.step, raft.now().mono + AGAIN);
            if let Some(lead) = &mut self.lead {
                lead.volume_moves.steps.insert(volume.to_owned(), again);
            }
            if moving.last_try != *why {
                self.note_move(
                    raft,
                    effects,
                    volume.to_owned(),
                    VolumeMove { last_try: why.clone(), ..moving },
                );
            }
            return effects.act(Action::EndData { volume: volume.to_owned() });
        }
        moving.last_try.clear();
        // A change of leader says nothing against the node, which is tried first again.
        let is_inherited = self.has_inherited_dump(volume, &moving);
        moving.step = if problem.is_some() { MoveStep::Done } else { next(&moving) };
        if let Some(lead) = self.lead.as_mut().filter(|_| moving.step == MoveStep::Fill) {
            lead.volume_moves.emptied.insert(volume.to_owned());
        }
        let is_back = store.is_node_ready(moving.from) && !moving.is_in_place();
        if moving.failover.is_some() && problem.is_some() && !is_back && !is_inherited {
            self.failover_failed(raft, volume, &moving);
        }
        moving.problem = problem.unwrap_or_default();
        self.note_move(raft, effects, volume.to_owned(), moving);
    }

    /// Proposes the next step of a move, and takes it soon.
    pub(super) fn note_move(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        volume: String,
        moving: VolumeMove,
    ) {
        effects.propose_own(Command::MoveVolume { volume, moving: Box::new(moving) }, Purpose::VolumeMove);
        if let Some(lead) = &mut self.lead {
            lead.volume_moves.look_at = raft.now().mono + LOOK_OFTEN;
        }
    }
}

pub(super) fn moves_under_way(store: &Store) -> BTreeMap<String, VolumeMove> {
    let volumes = store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
    let moves = volumes.filter_map(|volume| Some((&volume.spec.name, volume.spec.moving.as_deref()?)));
    let moves = moves.filter(|(_, moving)| moving.is_under_way());
    moves.map(|(volume, moving)| (volume.clone(), moving.clone())).collect()
}

/// Whether a third node was named as the home after a restore: the end of a failover from
/// before that would go back to an older copy.
fn is_overtaken(store: &Store, volume: &str, moving: &VolumeMove) -> bool {
    let Some(cluster) = store.cluster() else { return false };
    let is_third = |home: &NodeId| ![moving.from, moving.to, UNKNOWN_HOME].contains(home);
    moving.is_committed()
        && moving.failover.as_ref().is_some_and(|it| cluster.restored >= Some(it.lost))
        && cluster.settings.volume_homes.get(volume).is_some_and(is_third)
}

/// That somebody has started a service which uses a volume.
fn started_user(store: &Store, volume: &str) -> Option<String> {
    let service = match users_of_move(store, volume, None) {
        Ok(users) => store.service(users.first()?.0)?,
        Err(why) => return Some(why.to_string()),
    };
    Some(format!("service {} was started meanwhile", service.spec.name))
}

/// That a service still has containers.
fn running_user(store: &Store, moving: &VolumeMove) -> Option<String> {
    let mut tasks = moving.services.iter().flat_map(|(id, _)| store.tasks_of_service(*id));
    // A lost node never says so; its lease had ended before a failover began.
    let is_lost = |task: &Task| moving.failover.is_some() && task.node == Some(moving.from);
    let service = store.service(tasks.find(|task| task.may_have_container() && !is_lost(task))?.service)?;
    Some(format!("service {} does not stop", service.spec.name))
}

/// Notes the services that the next step stops.
fn add_users(store: &Store, volume: &str, moving: &mut VolumeMove) -> Result<(), String> {
    let users = users_of_move(store, volume, moving.secondary()).map_err(|why| why.to_string())?;
    moving.services.retain(|(stopped, _)| users.iter().all(|(user, _)| user != stopped));
    moving.services.extend(users);
    Ok(())
}
