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
    id::{NodeId, ServiceId},
    message,
    node::{Availability, NodeState},
    request::{ApiError, ErrorCode, ExecEnd},
    service::{Mode, Service, ServiceSpec, Slot, TaskTemplate},
    status::{Message, ReasonCode},
    task::Task,
    time::{ClusterTime, Instant},
    volume::{DataTask, DataWork, MoveStep, UsedBackup, VolumeMove, copy_of},
};

use crate::{
    Action, Manager, admit::not_found, exec::Opening, proposal::Purpose, volume_failovers::Failovers,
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
    pub(crate) failovers: Failovers,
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
    pub(crate) fn fetched(&mut self, fetch: &Fetch, outcome: &Result<(), Message>, now: Instant) {
        // The step's own patience begins now.
        for step in self.steps.values_mut().filter(|step| step.images.contains_key(fetch)) {
            step.since = now;
        }
        self.note(fetch, || {
            outcome.as_ref().map_or_else(|why| Image::Refused(why.to_string()), |()| Image::There)
        });
    }

    /// A node's try for an image has failed, and another one follows.
    pub(crate) fn fetch_delayed(&mut self, fetch: &Fetch, why: &str) {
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

fn conflict(message: Message) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}

impl Manager {
    /// Begins a move, or gives up the one that is under way.
    ///
    /// # Errors
    /// The volume cannot go there, or is on its way already; or it is not.
    pub(crate) fn move_volume(
        &self,
        volume: String,
        to: Option<&str>,
        replace: bool,
    ) -> Result<Command, ApiError> {
        let known = self.volume(&volume).ok_or_else(|| not_found("volume", &volume))?;
        let under_way = known.spec.moving.as_deref().filter(|moving| moving.is_under_way());
        let owner = self.store.service_by_name(&known.spec.service);
        let moving = match (to, under_way) {
            (None, None) => return Err(conflict(message!(NoMove { volume }))),
            (None, Some(moving)) if moving.failover.is_some() => {
                return Err(conflict(message!(FailoverNotCancellable { volume })));
            }
            (None, Some(moving)) => {
                VolumeMove { step: MoveStep::Done, problem: "it was given up".into(), ..moving.clone() }
            }
            (Some(_), Some(moving)) => {
                let node = self.node_name(moving.to);
                return Err(conflict(message!(MoveInProgress { volume, node })));
            }
            (Some(_), None) if owner.is_some_and(|owner| failover::is_outdated(&self.store, owner)) => {
                return Err(conflict(message!(VolumeWithoutData { volume })));
            }
            (Some(_), None) if self.is_in_doubt(&volume) => {
                return Err(conflict(message!(MoveHomeUnknown { volume })));
            }
            (Some(to), None) => {
                self.execs.not_restoring(&volume)?;
                let to = self.store.resolve_node(to)?.id;
                let work = DataWork { task: DataTask::Backup, ..DataWork::default() };
                let from = self.node_with(&volume, &work)?;
                if from == to {
                    return Err(conflict(message!(VolumeAlreadyThere { volume, node: self.node_name(to) })));
                }
                if self.store.node(from).is_none_or(|node| node.state == NodeState::Down) {
                    let why = match self.store.node(from).map(|node| &node.facts.hostname) {
                        Some(from) => format!("node {from}, which has volume {volume}, is down"),
                        None => format!("the node that had volume {volume} was removed"),
                    };
                    let to = self.node_name(to);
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
                if let Some(taken) = self.volume(&copy).map(|taken| &taken.spec) {
                    let (name, service) = (&taken.name, &taken.service);
                    return Err(conflict(message!(CopyNameTaken { name, service })));
                }
                if known.spec.lost.is_some()
                    && self.store.node(to).is_some_and(|it| it.facts.volumes.contains(&copy))
                {
                    let [from, to] = [from, to].map(|node| self.node_name(node));
                    return Err(conflict(message!(MoveWouldOverwrite { from, volume, copy, to })));
                }
                self.not_frozen([from, to].into_iter(), "Move it afterwards")?;
                let users = self.users_of_move(&volume, None).map_err(conflict)?;
                let why = self.hinders(&users, from, to).or_else(|| self.cron_stays(&volume, from, to));
                why.map_or(Ok(()), |why| Err(conflict(why)))?;
                let (step, (services, problem, last_try)) = (MoveStep::Copy, Default::default());
                VolumeMove { from, to, replace, step, services, problem, last_try, failover: None }
            }
        };
        Ok(Command::MoveVolume { volume, moving: Box::new(moving) })
    }

    /// Why services cannot be stopped on one node, and started on the other or there again.
    fn hinders(&self, users: &[(ServiceId, u32)], from: NodeId, to: NodeId) -> Option<Message> {
        let services = users.iter().filter_map(|(id, _)| self.store.service(*id));
        let mut placed = services.filter(|service| self.has_a_place(service));
        self.cannot_start(users, to).or_else(|| placed.find_map(|service| self.must_run_on(service, from)))
    }

    /// That a cron which mounts a volume could not follow it.
    fn cron_stays(&self, volume: &str, from: NodeId, to: NodeId) -> Option<Message> {
        let (from, to) = (self.store.node(from)?, self.store.node(to)?);
        let mut crons = self.store.crons().filter(|cron| cron.spec.job.mode != Mode::Global);
        let cron = crons.find(|cron| {
            let TaskTemplate { container, placement, .. } = &cron.spec.job.template;
            container.has_volume(volume) && placement.admits(from) && !placement.admits(to)
        })?;
        let (name, node) = (&cron.spec.name, &to.facts.hostname);
        Some(message!(CronCannotFollow { name, node }))
    }

    /// Why a service that runs on a node is not stopped now.
    fn must_run_on(&self, service: &Service, node: NodeId) -> Option<Message> {
        let name = &service.spec.name;
        // Without replicas its release would be done, whatever it is worth.
        if service.is_rolling() {
            return Some(message!(MoveDuringRelease { name }));
        }
        // What starts again is the release before, of which the other node was asked nothing.
        let is_behind = |task: &Task| task.is_active() && !self.store.is_current(task);
        if !service.is_rolled_out() && self.store.replicas_of_service(service.id).any(is_behind) {
            return Some(message!(MoveDuringPausedRelease { name }));
        }
        if let Some(needed) = control::missing_need(&self.store, service) {
            return Some(message!(MoveLacksDependency { name, awaited: needed }));
        }
        let host = self.node_name(node);
        (self.store.node(node)?.spec.availability == Availability::Pause)
            .then(|| message!(MoveFromPausedNode { node: host, name }))
    }

    /// What a node lacks for so many replicas of these services.
    fn cannot_start(&self, users: &[(ServiceId, u32)], to: NodeId) -> Option<Message> {
        let (service, lack) = control::lacks(&self.store, users, to)?;
        let (name, node) = (&service.spec.name, self.node_name(to));
        let advice =
            lack.has(ReasonCode::NodeFailsConstraint).then(|| message!(RemoveConstraintFirst { name }));
        Some(message!(MoveTargetUnfit { name, node, cause: lack }).and(advice))
    }

    fn has_a_place(&self, service: &Service) -> bool {
        self.store.tasks_of_service(service.id).any(|task| task.is_active() && task.node.is_some())
    }

    /// # Errors
    /// A move has stopped a service that the command changes: its end would undo a count of 0, and a
    /// release without replicas is done at once, and goes back to none. Clients ask again.
    pub(crate) fn awaits_no_move(&self, command: &Command) -> Result<(), ApiError> {
        let stopped = |id: &ServiceId| {
            let service = self.store.service(*id)?;
            Some((service, control::stopped_for_move(&self.store, service)?))
        };
        let found = match command {
            Command::ScaleServices(scales) => {
                let mut to_zero = scales.iter().filter(|(_, count)| *count == 0);
                to_zero.find_map(|(id, _)| stopped(id).or_else(|| self.stopped_for_failover(*id)))
            }
            Command::UpdateService { id, spec, .. } => {
                // With another change the 0 may be the move's own, which the client has read.
                let only_stops = |old: &Service| {
                    **spec == ServiceSpec { mode: Mode::Replicated(0), ..(*old.spec).clone() }
                };
                match self.store.service(*id).is_some_and(only_stops) {
                    true => stopped(id).or_else(|| self.stopped_for_failover(*id)),
                    false => stopped(id).filter(|(old, _)| old.spec.template != spec.template),
                }
            }
            Command::RollbackService { id, .. } => stopped(id),
            // A new value is a release of each service that mounts it.
            Command::UpdateItem { kind, name, version, except, .. }
                if self.store.item(*kind, name).is_some_and(|it| it.newest().number != version.number) =>
            {
                let follows = |service: &&Service| {
                    let mut mounts = service.spec.template.container.mounts_item(*kind, name);
                    mounts.next().is_some() && !except.contains(&service.spec.name)
                };
                self.store.services().filter(follows).find_map(|service| stopped(&service.id))
            }
            _ => None,
        };
        let Some((service, volume)) = found else { return Ok(()) };
        let message = message!(StoppedUntilMoved { service: service.spec.name, volume });
        Err(ApiError::new(ErrorCode::Unavailable, message))
    }

    /// # Errors
    /// A move or failover is under way, whose end would undo this home and what was written there.
    pub(crate) fn keeps_home_while_moved(&self, volume: &str, home: NodeId) -> Result<(), ApiError> {
        let present = self.store.cluster().and_then(|cluster| cluster.settings.volume_homes.get(volume));
        let is_news = present.is_none_or(|present| ![home, UNKNOWN_HOME].contains(present));
        let moving = self.volume(volume).and_then(|known| known.spec.moving.as_deref());
        // One to a secondary cannot be given up, and an admin may have to step in.
        let moving = moving.filter(|moving| moving.is_under_way() && moving.secondary().is_none());
        let Some(moving) = moving.filter(|_| is_news) else { return Ok(()) };
        let node = self.node_name(moving.to);
        let end = match moving.failover {
            Some(_) => "take the failover from its service".to_owned(),
            None => format!("orchctl volume move {volume} --cancel"),
        };
        Err(conflict(message!(MoveBlocks { volume, node, end })))
    }

    /// Whether a volume's home is unknown, or its node holds back a writer from before a restore,
    /// which it has found replaced.
    pub(crate) fn is_in_doubt(&self, volume: &str) -> bool {
        let Some(cluster) = self.store.cluster() else { return false };
        let owner = self.volume(volume).and_then(|known| self.store.service_by_name(&known.spec.service));
        let mut tasks = owner.into_iter().flat_map(|owner| self.store.tasks_of_service(owner.id));
        cluster.settings.volume_homes.get(volume) == Some(&UNKNOWN_HOME)
            || tasks.any(Task::is_held_since_restore)
    }

    /// The services that mount a volume, or that of its secondary, and have replicas.
    fn users_of_move(&self, volume: &str, secondary: Option<&str>) -> Result<Vec<(ServiceId, u32)>, Message> {
        let mounts = |service: &&Service| {
            let mut volumes = service.spec.template.container.volumes();
            service.job.is_none() && volumes.any(|name| name == volume || Some(name) == secondary)
        };
        let replicas = |service: &Service| match service.spec.mode {
            Mode::Replicated(1..)
                if secondary.is_none()
                    && self.has_a_place(service)
                    && service.spec.template.container.volumes().any(|name| name != volume) =>
            {
                Err(message!(MoveLeavesVolumes {
                    service: service.spec.name,
                    volumes: service.spec.template.container.volumes().collect::<Vec<_>>().join(", ")
                }))
            }
            Mode::Replicated(1)
                if secondary.is_none()
                    && let Some(why) = control::prevents_move(&self.store, service) =>
            {
                Err(why)
            }
            Mode::Replicated(count) => Ok((service.id, count)),
            Mode::Global => Err(message!(MoveOfGlobalService { service: service.spec.name, volume })),
        };
        let all: Result<Vec<_>, _> = self.store.services().filter(mounts).map(replicas).collect();
        Ok(all?.into_iter().filter(|(_, count)| *count > 0).collect())
    }

    pub(crate) fn under_way(&self) -> BTreeMap<String, VolumeMove> {
        let volumes = self.store.cluster().into_iter().flat_map(|cluster| cluster.volumes.iter());
        let moves = volumes.filter_map(|volume| Some((&volume.spec.name, volume.spec.moving.as_deref()?)));
        let moves = moves.filter(|(_, moving)| moving.is_under_way());
        moves.map(|(volume, moving)| (volume.clone(), moving.clone())).collect()
    }

    /// Whether a volume is on its way: no backup begins then, so that its services wait for none.
    /// Not one whose step fails again and again, which may take days.
    pub(crate) fn moves_volume(&self) -> bool {
        let goes_on = |volume: &String| {
            let moving = self.volume(volume).and_then(|it| it.spec.moving.as_deref());
            moving.is_none_or(|moving| moving.last_try.is_empty())
        };
        self.lead.as_ref().is_some_and(|lead| lead.volume_moves.steps.keys().any(goes_on))
    }

    /// Takes the next step of each move, if it is time for it.
    pub(crate) fn move_volumes(&mut self) {
        let now = self.now.mono;
        if self.lead.as_ref().is_none_or(|lead| lead.volume_moves.look_at > now) {
            return;
        }
        let under_way = self.under_way();
        // Before what was noted last is applied, a step would be taken twice.
        let is_noting = self.proposals.any(|purpose| matches!(purpose, Purpose::VolumeMove));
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
            self.act(Action::EndData { volume });
        }
        self.begin_failover();
        under_way.into_iter().for_each(|(volume, moving)| self.take_step(&volume, moving));
    }

    /// At once: the next move of the volume would take this one's step for its own.
    pub(crate) fn on_move_ended(&mut self, volume: &str) {
        let Some(moves) = self.lead.as_mut().map(|lead| &mut lead.volume_moves) else { return };
        moves.emptied.remove(volume);
        let step = moves.steps.remove(volume);
        if step.is_some_and(|step| step.begun.is_some()) {
            self.act(Action::EndData { volume: volume.to_owned() });
        }
    }

    fn take_step(&mut self, volume: &str, moving: VolumeMove) {
        let Some(lead) = &mut self.lead else { return };
        let new = Step::new(moving.step, self.now.mono);
        let step = lead.volume_moves.steps.entry(volume.to_owned()).or_insert(new);
        let (since, is_begun) = (step.since, step.begun.is_some());
        if since > self.now.mono {
            return;
        }
        // A backup that forgets old snapshots has the repository to itself, and may take hours. It
        // stays due.
        // One that finds no snapshot again and again must not end each backup of others.
        let chooses = moving.step == MoveStep::Choose && !lead.volume_moves.failovers.has_failed(volume);
        let reads_backups = chooses || used(&moving).is_some();
        if lead.volume_plans.ended(volume) {
            self.act(Action::EndData { volume: volume.to_owned() });
        } else if reads_backups && let Some(other) = lead.volume_plans.end_any() {
            // Time for its program to give the repository back.
            step.since = self.now.mono + AGAIN;
            return self.act(Action::EndData { volume: other });
        }
        if let Some(why) = self.ends_early(volume, &moving) {
            return self.step_is_over(volume, moving, Some(why));
        }
        if !is_begun && let Some((why, is_final)) = self.lacks_image(volume, &moving) {
            if is_final || since + FETCHES_WITHIN <= self.now.mono {
                self.step_is_over(volume, moving, Some(why));
            }
            return;
        }
        // No task is placed from here on, but one that was may not have made its container yet.
        if moving.step == MoveStep::CopyRest
            && !is_begun
            && let Some(why) = self.runs_once(volume, moving.from)
        {
            return self.step_is_over(volume, moving, Some(format!("{why}: move it when that has ended")));
        }
        let waits = match moving.step {
            _ if is_begun => None,
            MoveStep::Stop => {
                match (self.started(volume).filter(|_| !moving.is_committed()), self.stops(&moving)) {
                    (None, Some(why)) => Some(why),
                    (problem, _) => return self.step_is_over(volume, moving, problem),
                }
            }
            _ => self.begin_step(volume, &moving).err().map(|error| error.to_string()),
        };
        // Before a dump is read its service has to start, when the lease of the lost node has ended.
        let is_slow = matches!(moving.step, MoveStep::Stop | MoveStep::Fill);
        if waits.is_some() && since + if is_slow { STOPS_WITHIN } else { PATIENCE } <= self.now.mono {
            self.step_is_over(volume, moving, waits);
        }
    }

    /// Has the other node fetch what the services need, while they still run. Returns why it lacks
    /// an image, and whether that will not change. It is asked before both copies: one can take hours.
    fn lacks_image(&mut self, volume: &str, moving: &VolumeMove) -> Option<(String, bool)> {
        if !matches!(moving.step, MoveStep::Copy | MoveStep::CatchUp) {
            return None;
        }
        let (users, node) = (self.users_of_move(volume, None).ok()?, self.node_name(moving.to));
        let services = users.iter().filter_map(|(id, _)| self.store.service(*id));
        // Without a place it does not run here either.
        let services: Vec<&Service> = services.filter(|service| self.has_a_place(service)).collect();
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
    fn ends_early(&self, volume: &str, moving: &VolumeMove) -> Option<String> {
        // A node may say only after the move has begun that it holds the writer back.
        if self.store.cluster()?.settings.volume_homes.get(volume) == Some(&UNKNOWN_HOME)
            || (moving.failover.is_none() && self.is_in_doubt(volume))
            || self.is_overtaken(volume, moving)
        {
            return Some("the managers were restored or recovered".into());
        }
        if let Some(failover) =
            moving.failover.as_ref().filter(|it| it.secondary.is_none() && !moving.is_in_place())
        {
            let service = self.store.service(failover.service);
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
        let (node, what) = match (self.is_ready(moving.from), &moving.failover) {
            // What a secondary's hook has done may be for good.
            (true, Some(_)) if moving.secondary().is_none() && !moving.is_in_place() => {
                (moving.from, "is back")
            }
            (false, None) if self.store.node(moving.from).is_none() => {
                return Some("its node was removed".into());
            }
            (false, None) => (moving.from, "was lost"),
            _ if self.store.node(moving.to).is_none() => return Some("the other node was removed".into()),
            _ if !self.is_ready(moving.to) => (moving.to, "was lost"),
            _ => return None,
        };
        Some(format!("node {} {what}", self.node_name(node)))
    }

    /// Whether a third node was named as the home after a restore: the end of a failover from
    /// before that would go back to an older copy.
    fn is_overtaken(&self, volume: &str, moving: &VolumeMove) -> bool {
        let Some(cluster) = self.store.cluster() else { return false };
        let is_third = |home: &NodeId| ![moving.from, moving.to, UNKNOWN_HOME].contains(home);
        moving.is_committed()
            && moving.failover.as_ref().is_some_and(|it| cluster.restored >= Some(it.lost))
            && cluster.settings.volume_homes.get(volume).is_some_and(is_third)
    }

    fn has_inherited_dump(&self, volume: &str, moving: &VolumeMove) -> bool {
        let is_own = self.lead.as_ref().is_none_or(|lead| lead.volume_moves.emptied.contains(volume));
        moving.step == MoveStep::Fill && !is_own
    }

    pub(crate) fn is_ready(&self, node: NodeId) -> bool {
        self.store.node(node).is_some_and(|node| node.state == NodeState::Ready)
    }

    fn begin_step(&mut self, volume: &str, moving: &VolumeMove) -> Result<(), ApiError> {
        // A restore and the move may have been admitted before either was in the log.
        self.execs.not_restoring(volume)?;
        let work = self.work_of(volume, moving)?;
        let stream = self.attend(volume, work, false)?;
        if let Some(step) = self.lead.as_mut().and_then(|lead| lead.volume_moves.steps.get_mut(volume)) {
            step.begun = Some(stream);
        }
        Ok(())
    }

    /// Which node does what in the present step.
    fn work_of(&self, volume: &str, moving: &VolumeMove) -> Result<Vec<Opening>, ApiError> {
        let &VolumeMove { from, to, replace, step, .. } = moving;
        // A dump is read as it was when it was verified.
        let hook = self.plan(volume).filter(|_| step == MoveStep::Fill).and_then(|plan| plan.verify.clone());
        let on = |node: NodeId, task| {
            let (node, hook) = (Some(node.to_string()), hook.clone());
            self.open_data(volume, DataWork { task, node, hook, order: None })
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
                    self.promotion(moving)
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

    /// That somebody has started a service which uses a volume.
    fn started(&self, volume: &str) -> Option<String> {
        let service = match self.users_of_move(volume, None) {
            Ok(users) => self.store.service(users.first()?.0)?,
            Err(why) => return Some(why.to_string()),
        };
        Some(format!("service {} was started meanwhile", service.spec.name))
    }

    /// That a job or a hook, which no move stops, mounts a volume on a node.
    pub(crate) fn runs_once(&self, volume: &str, node: NodeId) -> Option<Message> {
        self.store.tasks_on_node(node).filter(|task| task.may_have_container()).find_map(|task| {
            let service = self.store.service(task.service)?;
            let what = match task.slot {
                Slot::HOOK => "the pre-deploy hook of service",
                _ => service.job.as_ref().map(|_| "job")?,
            };
            let mounts = service.template_of(task.template)?.container.has_volume(volume);
            mounts.then(|| message!(VolumeUsedByTask { what, service: service.spec.name }))
        })
    }

    /// That a migration may be changing a volume, also through a database that it needs.
    pub(crate) fn migration_of(&self, volume: &str) -> Option<Message> {
        let name = &control::migrates(&self.store, volume)?.spec.name;
        Some(message!(VolumeUsedByMigration { name }))
    }

    /// That a service still has containers.
    fn stops(&self, moving: &VolumeMove) -> Option<String> {
        let mut tasks = moving.services.iter().flat_map(|(id, _)| self.store.tasks_of_service(*id));
        // A lost node never says so; its lease had ended before a failover began.
        let is_lost = |task: &Task| moving.failover.is_some() && task.node == Some(moving.from);
        let service =
            self.store.service(tasks.find(|task| task.may_have_container() && !is_lost(task))?.service)?;
        Some(format!("service {} does not stop", service.spec.name))
    }

    /// Work on a volume that this manager asked for has ended.
    pub(crate) fn move_went_on(&mut self, end: &ExecEnd) {
        let volume = &end.task;
        let Some(mut moving) = self.under_way().remove(volume) else { return };
        let step = self.lead.as_mut().and_then(|lead| lead.volume_moves.steps.get_mut(volume));
        let step = step.filter(|step| step.which == moving.step);
        let is_it = |stream: &mut u64| *stream == end.stream || planted::is(planted::Bug::AnyEndCounts);
        if step.and_then(|step| step.begun.take_if(is_it)).is_none() {
            return;
        }
        let problem = match moving.step {
            MoveStep::Promote if !end.done => Some(format!("the secondary's hook failed: {}", end.outcome)),
            _ if !end.done => Some(end.outcome.clone()),
            MoveStep::CopyRest => self
                .started(volume)
                .or_else(|| Some(self.hinders(&moving.services, moving.from, moving.to)?.to_string())),
            MoveStep::Restore | MoveStep::Clear if used(&moving).is_some() => moving
                .failover
                .as_ref()
                .and_then(|it| Some(self.cannot_start(&[(it.service, 1)], moving.to)?.to_string())),
            MoveStep::Choose => self.choose_backup(volume, &mut moving, &end.snapshots).err(),
            MoveStep::CatchUp => {
                let users = self.users_of_move(volume, None).unwrap_or_default();
                let why = self
                    .runs_once(volume, moving.from)
                    .or_else(|| self.migration_of(volume))
                    .or_else(|| self.hinders(&users, moving.from, moving.to));
                let thawed = self.not_frozen([moving.from, moving.to].into_iter(), "Move it afterwards");
                why.or(thawed.err().map(|frozen| frozen.message))
                    .map(|why| why.to_string())
                    .or_else(|| self.add_users(volume, &mut moving).err())
            }
            // The hook may have taken minutes, and after this step there is no way back.
            MoveStep::Promote => {
                let primary = moving.failover.as_ref().and_then(|it| self.store.service(it.service));
                let why = primary.and_then(|it| failover::cannot_replace(&self.store, it));
                why.map(|why| why.to_string()).or_else(|| self.add_users(volume, &mut moving).err())
            }
            _ => None,
        };
        self.step_is_over(volume, moving, problem);
    }

    /// Notes the services that the next step stops.
    fn add_users(&self, volume: &str, moving: &mut VolumeMove) -> Result<(), String> {
        let users = self.users_of_move(volume, moving.secondary()).map_err(|why| why.to_string())?;
        moving.services.retain(|(stopped, _)| users.iter().all(|(user, _)| user != stopped));
        moving.services.extend(users);
        Ok(())
    }

    fn step_is_over(&mut self, volume: &str, mut moving: VolumeMove, problem: Option<String>) {
        // A node that was removed never comes back, and nobody could end the tries.
        let may_succeed = self.store.node(moving.to).is_some() && !self.is_overtaken(volume, &moving);
        // Once the other node is named as the home, giving up would start it there on an old copy.
        let home = self.store.cluster().and_then(|it| it.settings.volume_homes.get(volume));
        let has_no_way_back =
            moving.is_committed() && (!self.is_ready(moving.from) || home == Some(&moving.to));
        if let Some(why) = problem.as_ref().filter(|_| has_no_way_back && may_succeed) {
            self.warn(format!("the failover of volume {volume} is tried again: {why}"));
            let again = Step::new(moving.step, self.now.mono + AGAIN);
            if let Some(lead) = &mut self.lead {
                lead.volume_moves.steps.insert(volume.to_owned(), again);
            }
            if moving.last_try != *why {
                self.note_move(volume.to_owned(), VolumeMove { last_try: why.clone(), ..moving });
            }
            return self.act(Action::EndData { volume: volume.to_owned() });
        }
        moving.last_try.clear();
        // A change of leader says nothing against the node, which is tried first again.
        let is_inherited = self.has_inherited_dump(volume, &moving);
        moving.step = if problem.is_some() { MoveStep::Done } else { next(&moving) };
        if let Some(lead) = self.lead.as_mut().filter(|_| moving.step == MoveStep::Fill) {
            lead.volume_moves.emptied.insert(volume.to_owned());
        }
        let is_back = self.is_ready(moving.from) && !moving.is_in_place();
        if moving.failover.is_some() && problem.is_some() && !is_back && !is_inherited {
            self.failover_failed(volume, &moving);
        }
        moving.problem = problem.unwrap_or_default();
        self.note_move(volume.to_owned(), moving);
    }

    /// Proposes the next step of a move, and takes it soon.
    pub(crate) fn note_move(&mut self, volume: String, moving: VolumeMove) {
        self.propose_own(Command::MoveVolume { volume, moving: Box::new(moving) }, Purpose::VolumeMove);
        if let Some(lead) = &mut self.lead {
            lead.volume_moves.look_at = self.now.mono + LOOK_OFTEN;
        }
    }
}
