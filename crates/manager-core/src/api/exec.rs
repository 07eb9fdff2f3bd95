//! Commands that people run in tasks, and what else they do there. Here is decided whether one may be run and where; it begins when that
//! is on record.
//!
//! Its input and output never pass the core: the agent opens a stream to this manager's shell, and the client has one too. The
//! handle of the request stays open as long as both, so that the right to it is asked for again and again (see `held`).

use std::cmp::Reverse;

use model::{
    access::identity::Identity,
    audit::{About, MAX_TEXT, Note, Verdict, cut, holder},
    command::{Command, Rejection},
    exec::{Exec, Program, Work},
    id::TaskId,
    message,
    node::session::ManagerMessage,
    request::{ApiError, ErrorCode, ExecEnd, ExecPlace, Request, Response},
    service::{
        ServiceSpec,
        task::{Task, TaskState},
    },
    volume::DataTask,
};
use store::Store;

use crate::{
    Action,
    agents::Agents,
    api::{Api, Parts, watch::send_stream},
    auth::authorize::authorize,
    effects::{
        Effects,
        ask::Asked,
        execs::{Opening, Running},
        proposals::Purpose,
    },
    lookup::not_found,
    raft::Raft,
    volumes::{
        backups::{lacks_note_of_dump, note_restore},
        data::with_order,
    },
};

/// Commands of one person at a time: some terminals, and a script that asks all replicas of a service.
const MAX_OF_ONE: usize = 32;

impl Api {
    /// The lead ended, and the next leader does not know what people do with volumes here: it would
    /// let a backup, a restore or a move begin beside that. A backup and a restore of files leave
    /// nothing half done. A dump is read on, since a part of it would stay.
    pub(crate) fn end_data_work(&mut self, effects: &mut Effects) {
        let ends = |it: &Running| it.backs_up.is_some() || (it.restores.is_some() && !it.has_hook);
        for handle in effects.execs().handles(ends) {
            let message = message!(ExecLeaderChanged);
            self.end_stream(effects, handle, ApiError::new(ErrorCode::Unavailable, message));
        }
    }

    /// It is on record: the agent is told.
    pub(crate) fn begin_exec(&mut self, parts: &mut Parts<'_>, handle: u64, opening: Opening) {
        if !parts.effects.is_open(handle) {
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
        let agent = parts.agents.connection_of(Some(place.on));
        let connection = authorize(parts.raft, &identity, &request).and_then(|()| {
            data.iter().try_for_each(|task| {
                parts.volumes.has_volume_to_itself(
                    parts.raft.store(),
                    parts.effects,
                    &place.label,
                    task,
                    place.on,
                )
            })?;
            let message = message!(NodeJustDisconnected { node: place.node });
            agent.ok_or_else(|| ApiError::new(ErrorCode::Conflict, message))
        });
        let connection = match connection {
            Ok(connection) => connection,
            Err(error) => return parts.effects.reply(handle, Err(error)),
        };
        self.hold(parts.raft, handle, &identity, &request);
        let Request::Exec { exec, .. } = request else { return };
        let exec = match with_order(parts.raft, parts.pki, &place, exec) {
            Ok(exec) => exec,
            Err(error) => return parts.effects.reply(handle, Err(error)),
        };
        let (stream, task): (u64, TaskId) = (parts.effects.next_id(), place.task);
        let restores = matches!(data, Some(DataTask::Restore { .. })).then(|| place.label.clone());
        let is_confirmed = matches!(data, Some(DataTask::Restore { replace: true, .. }));
        let has_hook = exec.work.reads_dump();
        // A dump is read on when the lead is lost, so the next leader has to know of it before.
        // All of the above is checked again then.
        if is_confirmed && has_hook && lacks_note_of_dump(parts.raft.store(), place.on, &place.label) {
            let purpose = Purpose::Exec { handle, opening: Box::new(opening) };
            return note_restore(
                parts.raft.store(),
                parts.effects,
                place.on,
                &place.label,
                has_hook,
                purpose,
            );
        }
        if is_confirmed || (restores.is_some() && !has_hook) {
            note_restore(
                parts.raft.store(),
                parts.effects,
                place.on,
                &place.label,
                has_hook,
                Purpose::Nobody,
            );
        }
        if matches!(data, Some(DataTask::Remove { .. })) {
            parts.agents.expect_volume_removal(place.label.clone());
        }
        let backs_up = (data == Some(DataTask::Backup)).then(|| place.label.clone());
        parts
            .effects
            .act(Action::SendAgent { connection, message: ManagerMessage::OpenExec { stream, task, exec } });
        parts.effects.lift_deadline(handle);
        parts.effects.begin_running(
            handle,
            Running { whose: holder(&identity), on: place.on, restores, has_hook, backs_up },
        );
        send_stream(
            parts.raft,
            parts.effects,
            handle,
            Response::Exec(Box::new(ExecPlace { stream, ..place })),
            false,
        );
    }
}

/// Chooses where a command runs.
///
/// # Errors
/// It may not be run, or there is no task that could.
pub(super) fn place_exec(
    parts: &Parts<'_>,
    identity: &Identity,
    of: &str,
    exec: Box<Exec>,
) -> Result<Opening, ApiError> {
    let own = holder(identity);
    if parts.effects.execs().count_of(&own) >= MAX_OF_ONE {
        let message = message!(TooManyCommands { own, max: MAX_OF_ONE });
        return Err(ApiError::new(ErrorCode::Exhausted, message));
    }
    if parts.raft.store().audit_ends().is_none() {
        let message = message!(ExecNeedsAudit);
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    if matches!(exec.work, Work::Data(_)) {
        return parts.volumes.place_data(parts.raft, parts.effects, parts.agents, identity, of, exec);
    }
    if matches!(exec.work, Work::Load(_)) {
        return place_load(parts.raft, parts.agents, identity, of, exec);
    }
    let (task, chosen) = task_for(parts.raft, parts.agents, of, &exec.work)?;
    let service = parts.raft.store().service(task.service);
    let (Some(node), Some(service)) = (task.node, service) else {
        return Err(not_found("service or task", of));
    };
    policies_allow(parts.raft.store(), identity, task, &exec.work)?;
    if exec.despite_freeze.is_none() {
        let hint = "Whoever operates the cluster may say --despite-freeze REASON";
        parts.raft.not_frozen([node].into_iter(), hint)?;
    }
    let hostname = parts.raft.store().node(node).map(|node| node.facts.hostname.clone()).unwrap_or_default();
    let label = format!("{}.{}", service.spec.name, task.slot);
    let place = ExecPlace { stream: 0, task: task.id, label, on: node, node: hostname, chosen };
    Ok(Opening { identity: identity.clone(), exec, place })
}

/// # Errors
/// A policy forbids this work in this task.
pub(super) fn policies_allow(
    store: &Store,
    identity: &Identity,
    task: &Task,
    work: &Work,
) -> Result<(), ApiError> {
    let Some(service) = store.service(task.service) else { return Ok(()) };
    let name = store.declared_name(service).to_owned();
    let spec = ServiceSpec { name, ..ServiceSpec::clone(&service.spec_with(task.template)) };
    Ok(store.admits_exec(identity, &spec, work.user())?)
}

/// The node that images are to be loaded on.
///
/// # Errors
/// It cannot take them now.
fn place_load(
    raft: &Raft,
    agents: &Agents,
    identity: &Identity,
    node: &str,
    exec: Box<Exec>,
) -> Result<Opening, ApiError> {
    let node = raft.store().resolve_node(node)?;
    let (on, label) = (node.id, node.facts.hostname.clone());
    if agents.connection_of(Some(on)).is_none() {
        return Err(agents.not_connected(raft, Some(on), message!(NodeNotConnected { node: label })));
    }
    if exec.despite_freeze.is_none() {
        let hint = "Whoever operates the cluster may say --despite-freeze REASON";
        raft.not_frozen(std::iter::once(on), hint)?;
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
fn task_for<'s>(
    raft: &'s Raft,
    agents: &Agents,
    of: &str,
    work: &Work,
) -> Result<(&'s Task, bool), ApiError> {
    let store = raft.store();
    let service = match store.resolve_service(of) {
        Ok(service) => service,
        Err(Rejection::Missing { .. }) => {
            let task = match store.resolve_task(of) {
                Err(Rejection::Missing { .. }) => return Err(not_found("service or task", of)),
                found => found?,
            };
            return can_run_in(raft, agents, task, work).map(|()| (task, false));
        }
        Err(other) => return Err(other.into()),
    };
    // What is copied there, or typed, would reach somebody else.
    if let Some(task) = store.resolve_task(of).ok().filter(|_| of.contains('.')) {
        let message = message!(ServiceOrTaskAmbiguous { of, service: service.id, task: task.id });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    // One that stands by is of the release before: only its id means it.
    let is_meant = |task: &&Task| task.node.is_some() && (work.is_in_previous() || !task.stands_by());
    let wanted = store.replicas_of_service(service.id).filter(is_meant);
    // One that may be asked, that is well or was restarted last, and of those the first.
    let unfit = |task: &&Task| {
        let frozen = task.node.is_some_and(|node| raft.is_frozen(node));
        let changed = work.is_in_previous().then_some(task.since);
        (
            can_run_in(raft, agents, task, work).is_err(),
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
    can_run_in(raft, agents, task, work).map(|()| (task, true))
}

/// # Errors
/// Why this work cannot be done in a task, and since when.
fn can_run_in(raft: &Raft, agents: &Agents, task: &Task, work: &Work) -> Result<(), ApiError> {
    let store = raft.store();
    let conflict = |message| Err(ApiError::new(ErrorCode::Conflict, message));
    let service = store.service(task.service).map_or("", |service| &service.spec.name);
    let label = format!("{service}.{}", task.slot);
    let since = raft.cluster_time().since(task.since).as_secs();
    let node = task.node.and_then(|node| store.node(node)).map_or("", |node| &node.facts.hostname);
    let has_previous = task.desired.has_container() && !task.observed.attempts.is_empty();
    if work.is_in_previous() {
        if !has_previous {
            return conflict(message!(NoEndedContainer { label, service }));
        }
        let template = store.service(task.service).and_then(|it| it.template_of(task.template));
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
    if agents.connection_of(task.node).is_none() {
        let message = message!(TaskUnreachable { label, node });
        return Err(agents.not_connected(raft, task.node, message));
    }
    Ok(())
}

/// Puts a command on record; it begins afterwards.
///
/// # Errors
/// Too much waits to be written.
pub(super) fn note_exec(effects: &mut Effects, asked: &Asked, opening: Opening) -> Result<(), ApiError> {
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
    effects.propose_for(&asked, Command::Audit(note.into_iter().collect()), purpose)
}

/// What is recorded of a command's end, by the word of the manager that carried it.
pub(super) fn end_of(end: ExecEnd, asked: &Asked) -> Command {
    Command::Audit(vec![Note {
        who: holder(&end.who),
        origin: asked.origin.clone(),
        request: end.request,
        about: end.about(),
        verdict: Verdict::Accepted,
        reason: cut(&end.outcome, MAX_TEXT),
    }])
}
