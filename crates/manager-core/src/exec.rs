//! Commands that people run in tasks, and what else they do there. Here is decided whether one may be run and where; it begins when that
//! is on record.
//!
//! Its input and output never pass the core: the agent opens a stream to this manager's shell, and the client has one too. The
//! handle of the request stays open as long as both, so that the right to it is asked for again and again (see `held`).

use std::{cmp::Reverse, time::Duration};

use control::NODES_CONNECT;
use model::{
    audit::{About, MAX_TEXT, Note, Verdict, cut, holder},
    command::{Command, Rejection},
    exec::{Exec, Program, Work},
    id::{NodeId, TaskId},
    identity::Identity,
    message,
    request::{ApiError, ErrorCode, ExecEnd, ExecPlace, Request, Response},
    service::{Mode, Service, ServiceSpec},
    session::ManagerMessage,
    status::Message,
    task::{Task, TaskState},
    volume::DataTask,
};
use store::Store;

use crate::{
    Action, Manager,
    admit::not_found,
    audit::Asked,
    lead::LAST_NODE_CONNECTS,
    manager::ByHandle,
    proposal::Purpose,
    session::{Open, State},
};

/// Commands of one person at a time: some terminals, and a script that asks all replicas of a service.
const MAX_OF_ONE: usize = 32;
/// For so long work waits for an agent that may be restarting. Less than clients ask again, so that
/// they hear a refusal if it stays away.
const AGENT_RETURNS: Duration = Duration::from_secs(10);

/// Commands that run.
#[derive(Default)]
pub(crate) struct Execs(ByHandle<Running>);

struct Running {
    whose: String,
    on: NodeId,
    /// The volume that it restores.
    restores: Option<String>,
    /// It does so in a replica, by a hook.
    has_hook: bool,
    /// The volume that it backs up.
    backs_up: Option<String>,
}

impl Execs {
    /// # Errors
    /// Somebody restores this volume.
    pub(crate) fn not_restoring(&self, volume: &str) -> Result<(), ApiError> {
        let restores = |running: &&Running| running.restores.as_deref() == Some(volume);
        let Some(Running { whose, .. }) = self.0.values().find(restores) else { return Ok(()) };
        Err(ApiError::new(ErrorCode::Conflict, message!(VolumeBeingRestored { volume, whose })))
    }

    /// # Errors
    /// Somebody restores this volume on another node than `home`.
    pub(crate) fn not_restoring_elsewhere(&self, volume: &str, home: NodeId) -> Result<(), ApiError> {
        let is_elsewhere = |it: &Running| it.restores.as_deref() == Some(volume) && it.on != home;
        if self.0.values().any(is_elsewhere) { self.not_restoring(volume) } else { Ok(()) }
    }

    /// # Errors
    /// The command would stop a replica that reads a dump, and leave a part of that in service.
    pub(crate) fn is_not_cut_by(&self, store: &Store, command: &Command) -> Result<(), ApiError> {
        let is_stopped = |service: &Service| match command {
            Command::ScaleServices(scales) => scales.contains(&(service.id, 0)),
            Command::UpdateService { id, spec, .. } => {
                *id == service.id
                    && (spec.template != service.spec.template || spec.mode == Mode::Replicated(0))
            }
            Command::RollbackService { id, .. } => *id == service.id,
            _ => false,
        };
        let mut volumes = self.0.values().filter(|it| it.has_hook).filter_map(|it| it.restores.as_deref());
        let is_cut = |volume: &&str| {
            store.services().any(|it| it.spec.template.container.writes_volume(volume) && is_stopped(it))
        };
        volumes.find(is_cut).map_or(Ok(()), |volume| self.not_restoring(volume))
    }

    /// Who backs this volume up by hand.
    pub(crate) fn backing_up(&self, volume: &str) -> Option<&str> {
        let found = self.0.values().find(|running| running.backs_up.as_deref() == Some(volume));
        found.map(|running| &*running.whose)
    }

    pub(crate) fn remove(&mut self, handle: u64) {
        self.0.remove(&handle);
    }
}

/// A command that waits until it is on record.
#[derive(Debug, Clone)]
pub(crate) struct Opening {
    pub(crate) identity: Identity,
    pub(crate) exec: Box<Exec>,
    /// Where its stream will come from; the number is chosen last.
    pub(crate) place: ExecPlace,
}

impl Manager {
    /// Chooses where a command runs.
    ///
    /// # Errors
    /// It may not be run, or there is no task that could.
    pub(crate) fn place_exec(
        &self,
        identity: &Identity,
        of: &str,
        exec: Box<Exec>,
    ) -> Result<Opening, ApiError> {
        let own = holder(identity);
        if self.execs.0.values().filter(|running| running.whose == own).count() >= MAX_OF_ONE {
            let message = message!(TooManyCommands { own, max: MAX_OF_ONE });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        if self.store.audit_ends().is_none() {
            let message = message!(ExecNeedsAudit);
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        if matches!(exec.work, Work::Data(_)) {
            return self.place_data(identity, of, exec);
        }
        if matches!(exec.work, Work::Load(_)) {
            return self.place_load(identity, of, exec);
        }
        let (task, chosen) = self.task_for(of, &exec.work)?;
        let service = self.store.service(task.service);
        let (Some(node), Some(service)) = (task.node, service) else {
            return Err(not_found("service or task", of));
        };
        self.policies_allow(identity, task, &exec.work)?;
        if exec.despite_freeze.is_none() {
            let hint = "Whoever operates the cluster may say --despite-freeze REASON";
            self.not_frozen([node].into_iter(), hint)?;
        }
        let hostname = self.store.node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default();
        let label = format!("{}.{}", service.spec.name, task.slot);
        let place = ExecPlace { stream: 0, task: task.id, label, on: node, node: hostname, chosen };
        Ok(Opening { identity: identity.clone(), exec, place })
    }

    /// # Errors
    /// A policy forbids this work in this task.
    pub(crate) fn policies_allow(
        &self,
        identity: &Identity,
        task: &Task,
        work: &Work,
    ) -> Result<(), ApiError> {
        let Some(service) = self.store.service(task.service) else { return Ok(()) };
        let name = self.store.declared_name(service).to_owned();
        let spec = ServiceSpec { name, ..ServiceSpec::clone(&service.spec_with(task.template)) };
        Ok(self.store.admits_exec(identity, &spec, work.user())?)
    }

    /// The node that images are to be loaded on.
    ///
    /// # Errors
    /// It cannot take them now.
    fn place_load(&self, identity: &Identity, node: &str, exec: Box<Exec>) -> Result<Opening, ApiError> {
        let node = self.store.resolve_node(node)?;
        let (on, label) = (node.id, node.facts.hostname.clone());
        if self.agent_of(Some(on)).is_none() {
            return Err(self.not_connected(Some(on), message!(NodeNotConnected { node: label })));
        }
        if exec.despite_freeze.is_none() {
            let hint = "Whoever operates the cluster may say --despite-freeze REASON";
            self.not_frozen(std::iter::once(on), hint)?;
        }
        let place = ExecPlace {
            stream: 0,
            task: TaskId::default(),
            label: label.clone(),
            on,
            node: label,
            chosen: false,
        };
        Ok(Opening { identity: identity.clone(), exec, place })
    }

    /// The task that is named, or of a service the fittest replica; and whether it was chosen.
    fn task_for(&self, of: &str, work: &Work) -> Result<(&Task, bool), ApiError> {
        let service = match self.store.resolve_service(of) {
            Ok(service) => service,
            Err(Rejection::Missing { .. }) => {
                let task = match self.store.resolve_task(of) {
                    Err(Rejection::Missing { .. }) => return Err(not_found("service or task", of)),
                    found => found?,
                };
                return self.can_run_in(task, work).map(|()| (task, false));
            }
            Err(other) => return Err(other.into()),
        };
        // What is copied there, or typed, would reach somebody else.
        if let Some(task) = self.store.resolve_task(of).ok().filter(|_| of.contains('.')) {
            let message = message!(ServiceOrTaskAmbiguous { of, service: service.id, task: task.id });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        // One that stands by is of the release before: only its id means it.
        let is_meant = |task: &&Task| task.node.is_some() && (work.is_in_previous() || !task.stands_by());
        let wanted = self.store.replicas_of_service(service.id).filter(is_meant);
        // One that may be asked, that is well or was restarted last, and of those the first.
        let unfit = |task: &&Task| {
            let frozen = task.node.is_some_and(|node| self.is_frozen(node));
            let changed = work.is_in_previous().then_some(task.since);
            (
                self.can_run_in(task, work).is_err(),
                Reverse(changed),
                frozen,
                !task.observed.is_healthy(),
                task.slot,
            )
        };
        let Some(task) = wanted.min_by_key(unfit) else {
            let message = message!(NoTaskOnNode { service: of });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        };
        self.can_run_in(task, work).map(|()| (task, true))
    }

    /// # Errors
    /// Why this work cannot be done in a task, and since when.
    fn can_run_in(&self, task: &Task, work: &Work) -> Result<(), ApiError> {
        let conflict = |message| Err(ApiError::new(ErrorCode::Conflict, message));
        let service = self.store.service(task.service).map_or("", |service| &service.spec.name);
        let label = format!("{service}.{}", task.slot);
        let since = self.cluster_time().since(task.since).as_secs();
        let node = task.node.and_then(|node| self.store.node(node)).map_or("", |node| &node.facts.hostname);
        let has_previous = task.desired.has_container() && !task.observed.attempts.is_empty();
        if work.is_in_previous() {
            if !has_previous {
                return conflict(message!(NoEndedContainer { label, service }));
            }
            let template = self.store.service(task.service).and_then(|it| it.template_of(task.template));
            // The engine reads no container that it cannot mount.
            if task.observed.state.is_terminal()
                && template.is_some_and(|it| it.container.files().next().is_some())
            {
                return conflict(message!(SecretsWiped { label }));
            }
        } else if task.observed.state != TaskState::Running || !task.desired.has_container() {
            let state = match task.observed.state {
                TaskState::Running => "being stopped".to_owned(),
                state => format!("{state} since {since} s"),
            };
            let cause = control::cause(task);
            let hint = match work {
                Work::Read { .. } if has_previous => "; --previous copies from its container that ended last",
                _ => "",
            };
            return conflict(message!(TaskNotRunning { label, state, cause, hint }));
        }
        if self.agent_of(task.node).is_none() {
            let message = message!(TaskUnreachable { label, node });
            return Err(self.not_connected(task.node, message));
        }
        Ok(())
    }

    /// Whether a node is ready, and may not have found this manager yet: its lead is new.
    fn is_reconnecting(&self, node: Option<NodeId>) -> bool {
        let is_ready = node.is_some_and(|node| self.is_ready(node));
        let is_new = self.lead.as_ref().is_some_and(|lead| self.now.mono < lead.began + NODES_CONNECT);
        is_ready && is_new && self.agent_of(node).is_none()
    }

    /// Whether a node that is not connected is likely to be in a moment: the lead is new, or it is
    /// ready and was heard lately, as when its agent restarts.
    pub(crate) fn is_coming(&self, node: NodeId) -> bool {
        let silence = self.lead.as_ref().and_then(|lead| lead.liveness.silence(node, self.now.mono));
        let is_restarting = self.is_ready(node) && silence.is_some_and(|silence| silence < AGENT_RETURNS);
        self.is_reconnecting(Some(node)) || (is_restarting && self.agent_of(Some(node)).is_none())
    }

    /// Whether a question to these nodes is better asked now than in a moment.
    ///
    /// # Errors
    /// Some have not found this leader yet; clients ask again.
    pub(crate) fn have_reconnected(
        &self,
        nodes: impl Iterator<Item = NodeId> + Clone,
    ) -> Result<(), ApiError> {
        let late = nodes.clone().filter(|node| self.is_reconnecting(Some(*node))).count();
        let is_early = self.lead.as_ref().is_some_and(|lead| self.now.mono < lead.began + LAST_NODE_CONNECTS);
        if late > 0 && (is_early || late == nodes.count()) {
            return Err(ApiError::new(ErrorCode::Unavailable, message!(NodesNotReconnected)));
        }
        Ok(())
    }

    /// The refusal of work on a node that is not connected. Clients ask again while it reconnects.
    pub(crate) fn not_connected(&self, node: Option<NodeId>, message: Message) -> ApiError {
        let is_coming = node.is_some_and(|node| self.is_coming(node));
        ApiError::new(if is_coming { ErrorCode::Unavailable } else { ErrorCode::Conflict }, message)
    }

    pub(crate) fn agent_of(&self, node: Option<NodeId>) -> Option<(u64, &Open)> {
        let connection = *self.sessions.by_node.get(&node?)?;
        match &self.sessions.by_connection.get(&connection)?.state {
            State::Open(open) => Some((connection, open)),
            _ => None,
        }
    }

    /// The lead ended, and the next leader does not know what people do with volumes here: it would
    /// let a backup, a restore or a move begin beside that. A backup and a restore of files leave
    /// nothing half done. A dump is read on, since a part of it would stay.
    pub(crate) fn end_data_work(&mut self) {
        let ends = |it: &Running| it.backs_up.is_some() || (it.restores.is_some() && !it.has_hook);
        let running = self.execs.0.iter().filter(|(_, running)| ends(running));
        for handle in running.map(|(handle, _)| *handle).collect::<Vec<_>>() {
            let message = message!(ExecLeaderChanged);
            self.end_stream(handle, ApiError::new(ErrorCode::Unavailable, message));
        }
    }

    /// Puts a command on record; it begins afterwards.
    ///
    /// # Errors
    /// Too much waits to be written.
    pub(crate) fn note_exec(&mut self, asked: &Asked, opening: Opening) -> Result<(), ApiError> {
        let ExecPlace { label, node, .. } = &opening.place;
        let despite = opening.exec.despite_freeze.as_ref();
        let despite = despite.map_or_else(String::new, |why| format!(", despite a freeze ({why})"));
        let user = match &opening.exec.work {
            Work::Run(Program { user: Some(user), .. }) => format!(" as {user}"),
            _ => String::new(),
        };
        let reason = format!("on {node}{user}{despite}: {}", opening.exec.work);
        let about = Some(About::new(opening.exec.work.verb(), opening.exec.work.object(), label));
        let asked = Asked { about, ..asked.clone() };
        let note = asked.note(Verdict::Accepted, cut(&reason, MAX_TEXT));
        let purpose = Purpose::Exec { handle: asked.handle, opening: Box::new(opening) };
        self.propose_for(&asked, Command::Audit(note.into_iter().collect()), purpose)
    }

    /// It is on record: the agent is told.
    pub(crate) fn begin_exec(&mut self, handle: u64, opening: Opening) {
        if !self.queries.is_open(handle) {
            return;
        }
        let Opening { identity, exec, place } = opening.clone();
        // What was right when it was asked may have changed since.
        let of = match exec.work {
            Work::Data(_) | Work::Load(_) => place.label.clone(),
            _ => place.task.to_string(),
        };
        let data = match &exec.work {
            Work::Data(work) => Some(work.task.clone()),
            _ => None,
        };
        let request = Request::Exec { of, exec };
        let agent = self.agent_of(Some(place.on)).map(|(connection, _)| connection);
        let connection = self.authorize(&identity, &request).and_then(|()| {
            data.iter().try_for_each(|task| self.has_volume_to_itself(&place.label, task, place.on))?;
            let message = message!(NodeJustDisconnected { node: place.node });
            agent.ok_or_else(|| ApiError::new(ErrorCode::Conflict, message))
        });
        let connection = match connection {
            Ok(connection) => connection,
            Err(error) => return self.reply(handle, Err(error)),
        };
        self.hold(handle, &identity, &request);
        let Request::Exec { exec, .. } = request else { return };
        let exec = match self.with_order(&place, exec) {
            Ok(exec) => exec,
            Err(error) => return self.reply(handle, Err(error)),
        };
        let (stream, task): (u64, TaskId) = (self.next_id(), place.task);
        let restores = matches!(data, Some(DataTask::Restore { .. })).then(|| place.label.clone());
        let is_confirmed = matches!(data, Some(DataTask::Restore { replace: true, .. }));
        let has_hook = exec.work.reads_dump();
        // A dump is read on when the lead is lost, so the next leader has to know of it before.
        // All of the above is checked again then.
        if is_confirmed && has_hook && self.lacks_note_of_dump(place.on, &place.label) {
            let purpose = Purpose::Exec { handle, opening: Box::new(opening) };
            return self.note_restore(place.on, &place.label, has_hook, purpose);
        }
        if is_confirmed || (restores.is_some() && !has_hook) {
            self.note_restore(place.on, &place.label, has_hook, Purpose::Nobody);
        }
        if let Some(lead) = self.lead.as_mut().filter(|_| matches!(data, Some(DataTask::Remove { .. }))) {
            lead.volume_plans.removed.insert(place.label.clone());
        }
        let backs_up = (data == Some(DataTask::Backup)).then(|| place.label.clone());
        self.act(Action::SendAgent { connection, message: ManagerMessage::OpenExec { stream, task, exec } });
        self.queries.lift_deadline(handle);
        self.execs
            .0
            .insert(handle, Running { whose: holder(&identity), on: place.on, restores, has_hook, backs_up });
        self.stream(handle, Response::Exec(Box::new(ExecPlace { stream, ..place })), false);
    }
}

/// What is recorded of a command's end, by the word of the manager that carried it.
pub(crate) fn end_of(end: ExecEnd, asked: &Asked) -> Command {
    Command::Audit(vec![Note {
        who: holder(&end.who),
        origin: asked.origin.clone(),
        request: end.request,
        about: end.about(),
        verdict: Verdict::Accepted,
        reason: cut(&end.outcome, MAX_TEXT),
    }])
}
