//! The conversation with the manager: greeting, desired sets, questions.

use model::{
    cluster::restore::{Checkpoint, RunningTask},
    id::TaskId,
    node::session::{AgentMessage, Assignment, AssignmentSet, Fence, ManagerMessage, PROTOCOL, TaskReport},
    service::{
        container::Mount,
        task::{DesiredState, Observed, TaskState},
    },
    status::Message,
    time::Instant,
};

use crate::{
    action::Action,
    agent::{Agent, Owner},
    container::{Container, Phase},
    engine::{EngineCall, EngineError, OpOutcome},
    pulls::Given,
    state::assignment::{Difference, Outcome},
    task::Task,
    traffic::Drain,
};

impl Agent {
    pub(crate) fn manager_connected(&mut self, connection: u64) {
        if !self.session.is_current(connection) {
            return;
        }
        let reports = self.known();
        self.reports.restart(&reports);
        self.told_facts = self.facts.clone();
        let fence = self.assignments.fence();
        let hello = AgentMessage::Hello {
            protocol: PROTOCOL,
            facts: self.facts.clone(),
            fence,
            hash: self.assignments.hash(),
            incarnation: fence.map(|fence| fence.incarnation),
            reports,
            run: self.run,
            writers: self.writers(),
            checkpoint: Box::new(self.checkpoint.clone()),
            running: self.running_tasks(),
        };
        self.actions.push_back(Action::Send { connection, message: Box::new(hello) });
    }

    fn running_tasks(&self) -> Vec<RunningTask> {
        let live = self.tasks.values().filter(|task| !task.leaving && !task.observed.state.is_terminal());
        let assigned =
            live.filter_map(|task| task.assignment.as_ref()).filter(|it| it.desired.has_container());
        let describe = |assignment: &Assignment| RunningTask {
            task: assignment.task,
            service: assignment.service_name.clone(),
            release: assignment.template,
            image: assignment.container.image.clone(),
        };
        assigned.map(describe).collect()
    }

    fn keep_checkpoint(&mut self, checkpoint: &Checkpoint) {
        if self.session.open().is_some() {
            self.checkpoint.merge(checkpoint);
            self.pending.checkpoint.merge(checkpoint);
        }
    }

    fn writers(&self) -> Vec<(TaskId, String)> {
        let replicas = self.tasks.values().filter_map(|task| task.assignment.as_ref());
        let replicas = replicas.filter(|wanted| wanted.is_replica);
        let volumes = replicas.flat_map(|wanted| {
            let own = wanted.container.mounts.iter().filter_map(Mount::exclusive_volume);
            own.map(|volume| (wanted.task, volume.to_owned()))
        });
        volumes.collect()
    }

    /// What is known to be true. What was only remembered from before a restart is left out until the engine has
    /// listed its containers: the managers' memory is at least as good.
    fn known(&self) -> Vec<TaskReport> {
        let known = |task: &&Task| task.is_known();
        let report = |task: &Task| TaskReport { task: task.id, observed: task.observed.clone() };
        self.tasks.values().filter(known).map(report).collect()
    }

    pub(crate) fn manager_closed(&mut self, connection: u64, now: Instant) {
        if self.session.is_current(connection) {
            self.session.closed(now);
            self.session_ended(now);
        }
    }

    pub(crate) fn session_ended(&mut self, now: Instant) {
        self.pull_permits.session_ended(now);
        self.dirty.extend(self.pull_permits.unasked());
        self.assignments.close();
        self.traffic.close();
        self.confirmed = false;
    }

    pub(crate) fn manager_message(&mut self, connection: u64, message: ManagerMessage, now: Instant) {
        if !self.session.is_current(connection) {
            return;
        }
        self.session.heard(now);
        match message {
            ManagerMessage::Welcome { protocol, .. } if protocol < PROTOCOL => {
                self.leave(
                    "the manager's version is not supported; upgrade the managers before the agents",
                    now,
                );
            }
            ManagerMessage::Welcome { fence, heartbeat, managers, .. } => {
                self.learn(managers);
                self.welcome(fence, heartbeat, now);
            }
            ManagerMessage::Redirect { leader, managers } => {
                // One that does not lead may have been off for long, and know none of today's.
                let known = self.session.managers();
                self.learn(
                    known.iter().chain(managers.iter().filter(|it| !known.contains(it))).cloned().collect(),
                );
                self.session.follow(leader.map(|leader| leader.address), now, &mut self.actions);
                self.session_ended(now);
            }
            ManagerMessage::Refused { message, again } => {
                self.session.refused(&message, again, now, &mut self.actions);
                self.session_ended(now);
                // Others have what it remembers of before its start.
                if let Some(until) = &mut self.hold_until {
                    *until = Instant(u64::MAX);
                }
            }
            ManagerMessage::Ping => self.tell(AgentMessage::Pong),
            ManagerMessage::HeartbeatAck { checkpoint, .. } => self.keep_checkpoint(&checkpoint),
            ManagerMessage::LeasesRenewed { number } => self.leases_renewed(number),
            ManagerMessage::Assign(set) => self.assign(set, now),
            ManagerMessage::Routes(change) => self.route(*change),
            ManagerMessage::Managers(managers) => self.learn(managers),
            ManagerMessage::ResolveImage { image, registry, current, login } => {
                let call = EngineCall::ResolveImage { image: image.clone(), registry, current, login };
                self.resolve_image(connection, image, call);
            }
            ManagerMessage::PullGranted { pull, login, from } => {
                self.pull_granted(pull, Given { login, from })
            }
            ManagerMessage::Fetch(wishes) => self.fetch(wishes),
            ManagerMessage::PullQueued { pull } => self.pull_queued(pull, now),
            ManagerMessage::Files { task, answer } => self.files_answered(task, answer, now),
            ManagerMessage::Certificate { secret, answer } => self.certificate_answered(secret, answer),
            ManagerMessage::Authority { bundle, renew } => {
                self.actions.push_back(Action::Authority { bundle, renew });
            }
            ManagerMessage::OpenLogs { stream, task, options } => {
                let containers = self.containers_of(task);
                self.actions.push_back(Action::OpenLogs { connection, stream, task, containers, options });
            }
            ManagerMessage::SearchLogs { stream, service, options } => {
                self.actions.push_back(Action::SearchLogs { connection, stream, service, options });
            }
            ManagerMessage::OpenStats { stream, tasks, follow } => {
                self.actions.push_back(Action::OpenStats { connection, stream, tasks, follow });
            }
            ManagerMessage::MeasureLoad { cpu, requests } => {
                self.actions.push_back(Action::MeasureLoad { cpu, requests })
            }
            ManagerMessage::OpenExec { stream, task, exec } => {
                let container = match exec.work.is_in_previous() {
                    true => self.begin_read(task),
                    false => self.containers_of(task).pop().map(|(_, container)| container),
                };
                if exec.work.reads_dump()
                    && let Some((task, id)) = self.tasks.get_mut(&task).zip(container.as_ref())
                    && let Some(container) = task.containers.get_mut(id)
                {
                    container.readers = container.readers.saturating_add(1);
                }
                self.actions.push_back(Action::OpenExec { connection, stream, container, exec });
            }
        }
    }

    /// A task's container that ended last; it stays until [`Self::read_ended`].
    fn begin_read(&mut self, task: model::id::TaskId) -> Option<String> {
        let containers = self.tasks.get_mut(&task)?.containers.iter_mut();
        let (id, container) =
            containers.filter(|(_, c)| c.phase == Phase::Ended).max_by_key(|(_, c)| c.attempt)?;
        container.readers = container.readers.saturating_add(1);
        Some(id.clone())
    }

    pub(crate) fn read_ended(&mut self, container: &str) {
        for (id, task) in &mut self.tasks {
            if let Some(container) = task.containers.get_mut(container) {
                container.readers = container.readers.saturating_sub(1);
                self.dirty.insert(*id);
            }
        }
    }

    fn welcome(&mut self, fence: Fence, heartbeat: std::time::Duration, now: Instant) {
        match self.assignments.open(fence) {
            Ok(()) => {
                self.pending.fence = true;
                self.session.welcome(heartbeat, now);
                self.dirty.extend(self.pull_permits.unasked());
                // Those that wait for files ask this manager.
                self.dirty.extend(self.tasks.keys().copied());
            }
            Err(reason) => self.leave(&reason, now),
        }
    }

    fn leave(&mut self, reason: &str, now: Instant) {
        self.session.leave(reason, now, &mut self.actions);
        self.session_ended(now);
    }

    fn learn(&mut self, managers: Vec<model::node::session::ManagerAddress>) {
        self.pending.managers |= self.session.learn(managers);
    }

    fn assign(&mut self, set: AssignmentSet, now: Instant) {
        self.keep_checkpoint(&set.checkpoint);
        match self.assignments.apply(set) {
            Outcome::Applied(difference) => self.take(difference, now),
            Outcome::NeedFullSet => self.tell(AgentMessage::NeedFullSet),
            Outcome::Ignored => {}
            Outcome::Refused(reason) => self.leave(&reason, now),
        }
    }

    fn take(&mut self, difference: Difference, now: Instant) {
        self.pending.fence = true;
        for assignment in difference.upserted {
            self.upsert(assignment, now);
        }
        for id in difference.removed {
            self.pending.removed.insert(id);
            self.pending.assignments.remove(&id);
            self.reports.forget(id);
            if let Some(task) = self.tasks.get_mut(&id) {
                task.leaving = true;
                task.gate = self.pending.gate(id);
                self.dirty.insert(id);
            }
        }
        self.confirmed = true;
        if self.hold_until.take().is_some() {
            self.dirty.extend(self.tasks.keys().copied());
        }
        self.expel_unknown();
        self.wipe_strange_files();
    }

    fn upsert(&mut self, assignment: Assignment, now: Instant) {
        let id = assignment.task;
        let gate = self.pending.gate(id);
        self.pending.removed.remove(&id);
        self.pending.assignments.insert(id, assignment.clone());
        self.dirty.insert(id);
        if let Some(task) = self.tasks.get_mut(&id) {
            if assignment.desired == DesiredState::Running {
                // It may have stood by.
                task.drain = Drain::NotBegun;
            }
            if task.assignment.as_ref().is_some_and(|old| old.pin != assignment.pin) {
                // It has other names now.
                task.prepare.candidate = 0;
            }
            // The next agent has to know its container, since none follows it.
            task.unsaved |= assignment.desired == DesiredState::Standby && !task.stands_by();
            // Its record was removed with its assignment.
            task.unsaved |= task.leaving && task.assignment.is_some();
            task.assignment = Some(assignment);
            // This direction has no hook; the other's is due again.
            let stands_by = task.stands_by();
            if task.on_switch(stands_by).is_none() {
                for container in task.containers.values_mut() {
                    let has_turned = container.told_standby.replace(stands_by) != Some(stands_by);
                    if has_turned && std::mem::take(&mut container.hook_failure) == task.observed.message {
                        task.observed.message = Message::NONE;
                    }
                }
            }
            // Nothing has followed from an end while it was leaving, and the removal may fail. It
            // begins anew, as one that was forgotten does.
            let has_ended = task.current().is_some_and(|(_, container)| container.phase == Phase::Ended);
            if task.leaving && has_ended && !task.observed.state.is_terminal() {
                let attempt = task.observed.attempt;
                task.observed = Observed { state: TaskState::Assigned, attempt, ..Observed::default() };
                task.attempt = task.attempt.saturating_add(1);
            }
            task.leaving = false;
            task.gate = gate;
            return;
        }
        let mut task = Task::new(assignment, None, gate, now);
        task.verified = self.engine.is_ready();
        for (container, labels) in self.unknown_containers.extract_if(.., |_, labels| labels.task == id) {
            adopt(&mut task, container, labels.attempt);
        }
        self.tasks.insert(id, task);
    }

    /// Containers that a confirmed set does not know: they are ours by their labels, and nobody wants them.
    pub(crate) fn expel_unknown(&mut self) {
        if !self.confirmed {
            return;
        }
        for (container, labels) in std::mem::take(&mut self.unknown_containers) {
            let gate = self.pending.gate(labels.task);
            let unknown = || Task::unknown(labels.task, labels.service, gate);
            adopt(self.tasks.entry(labels.task).or_insert_with(unknown), container, labels.attempt);
            self.dirty.insert(labels.task);
            // The gate must open: something has to be written.
            self.pending.fence = true;
        }
    }

    fn resolve_image(&mut self, connection: u64, image: String, call: EngineCall) {
        self.next_op += 1;
        self.ops.insert(self.next_op, Owner::ResolveImage { connection, image });
        self.actions.push_back(Action::Engine { op: self.next_op, call });
    }

    pub(crate) fn image_resolved(
        &mut self,
        connection: u64,
        image: String,
        outcome: Result<OpOutcome, EngineError>,
    ) {
        let outcome = match outcome {
            Ok(OpOutcome::Resolved(pin)) => Ok(pin),
            Ok(_) => Err("the engine gave another answer than asked for".to_owned()),
            Err(error) => Err(error.message),
        };
        if self.session.is_current(connection) {
            self.tell(AgentMessage::ImageResolved { image, outcome });
        }
    }

    /// A task's containers, oldest first.
    fn containers_of(&self, task: model::id::TaskId) -> Vec<(u32, String)> {
        let Some(task) = self.tasks.get(&task) else { return Vec::new() };
        let mut containers: Vec<_> = task.containers.iter().map(|(id, c)| (c.attempt, id.clone())).collect();
        containers.sort();
        containers
    }
}

/// The container is this task's; what it does shows a look.
fn adopt(task: &mut Task, container: String, attempt: u32) {
    task.attempt = task.attempt.max(attempt);
    task.containers.entry(container).or_insert_with(|| Container::new(attempt)).doubted = true;
}
