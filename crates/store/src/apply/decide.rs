//! The managers' own decisions. Each names what it was decided on, and is rejected when that has changed: two leaders, or
//! one with an old view, can never fill a slot twice (invariant I4).

use std::sync::Arc;

use model::{
    command::{Answer, Decision, Rejection},
    event::ObjectChange,
    id::{Generation, NodeId, ServiceId, TaskId, TokenId},
    node::{Availability, NodeState},
    service::{
        Mode, Rollout, Service, Slot, UpdateOrder,
        storage::{FormerHome, MAX_FORMER_HOMES},
        task::{DesiredState, Observed, PendingReason, Task, TaskState},
    },
};

use model::{message, status::Message};
use planted::Bug;

use super::expect_generation;
use crate::{requests::Outcome, resolve::missing, write::Writer};

/// Slots that an event names.
const MAX_TOLD: usize = 10;

pub(super) type Decided = Result<(), Rejection>;

impl Writer<'_> {
    pub(super) fn decide(&mut self, decision: &Decision) -> Decided {
        match decision {
            Decision::CreateTask {
                id,
                service,
                slot,
                template,
                node,
                devices,
                pending,
                inherited,
                alongside,
            } => {
                let before = (inherited.failures > 0).then(|| self.store.tasks_of_slot(*service, *slot));
                let before = before.and_then(|tasks| tasks.max_by_key(|task| task.created));
                // One that was lost may have run well for weeks.
                let before = before.filter(|task| task.observed.state != TaskState::Lost);
                let task = Task {
                    id: *id,
                    generation: self.generation,
                    service: *service,
                    slot: *slot,
                    template: *template,
                    node: *node,
                    devices: devices.clone(),
                    desired: DesiredState::Running,
                    observed: Observed { state: state_on(*node), ..Observed::default() },
                    created: self.at,
                    since: self.at,
                    healthy_since: None,
                    unfit_since: None,
                    failing_since: before.and_then(|task| task.failing_since),
                    pending: node.is_none().then(|| Box::new(pending.clone().unwrap_or_default())),
                    inherited: inherited.clone(),
                    moves: false,
                    faulted: None,
                };
                self.create_task(task, *alongside)
            }
            Decision::AssignTask { id, expected, node, devices } => {
                self.assign_task(*id, *expected, *node, devices)
            }
            Decision::ExplainPending { id, expected, reason } => self.explain_pending(*id, *expected, reason),
            Decision::StopTask { id, expected, service, keeps, node, reason } => {
                if let Some(kept) =
                    keeps.filter(|kept| !self.store.tasks.get(kept).is_some_and(|task| task.is_active()))
                {
                    return conflict(message!(KeptTaskGone { kept, id }));
                }
                self.stop_task(*id, *expected, (*service, *node), reason)
            }
            Decision::KeepSlots { service, expected, vacant } => self.keep_slots(*service, *expected, vacant),
            Decision::ParkTask { id, expected, service, successor } => {
                self.park_task(*id, (*expected, *service), *successor)
            }
            Decision::RecallTask { id, expected, service, alongside } => {
                self.recall_task(*id, (*expected, *service), *alongside)
            }
            Decision::CancelMove { id, expected, reason } => self.cancel_move(*id, *expected, reason),
            Decision::LoseTask { id, expected, reason } => self.lose_task(*id, *expected, reason),
            Decision::ReapTask { id, expected } => self.reap_task(*id, *expected),
            Decision::SetRollout { service, expected, rollout } => {
                self.set_rollout(*service, *expected, rollout)
            }
            Decision::RollBack { service, expected, reason, keeps_secrets } => {
                self.roll_back(*service, *expected, reason, *keeps_secrets)
            }
            Decision::SetFormerHome { service, home } => self.set_former_home(*service, home.as_ref()),
            Decision::DropService { service, expected } => self.drop_service(*service, *expected),
            Decision::EndJob { service, expected, state, message } => {
                self.end_job(*service, *expected, *state, message)
            }
            Decision::RemoveJob { service, expected } => self.remove_job(*service, *expected),
            Decision::RunCron { cron, expected, due, next, step } => {
                self.run_cron(*cron, *expected, (*due, *next), step)
            }
            Decision::DropToken { id } => self.drop_token(*id),
        }
    }
}

impl Writer<'_> {
    fn create_task(&mut self, task: Task, alongside: Option<TaskId>) -> Decided {
        if self.store.tasks.contains_key(&task.id) {
            return conflict(message!(TaskIdTaken { task: task.id }));
        }
        let service = self.changeable(task.service)?;
        if !service.templates.contains_key(&task.template) {
            return conflict(message!(TemplateUnknown {
                service: service.spec.name,
                release: task.template.0
            }));
        }
        self.slot_exists(&service, task.slot, task.node)?;
        self.job_takes(&service, task.slot, alongside)?;
        if let Some(node) = task.node {
            self.node_takes_tasks(node)?;
            self.devices_are_free(node, &task.devices)?;
        }
        if task.slot == Slot::HOOK && task.template != service.template {
            return conflict(message!(HookSuperseded { service: service.spec.name }));
        }
        self.slot_is_free(&service, task.slot, alongside)?;
        let message = task.pending.as_ref().map_or(Message::NONE, |pending| pending.message.clone());
        self.task_event(&task, message);
        self.put_task(task);
        Ok(())
    }

    /// `alongside` was decided on while the service was start-first; it may be stop-first again by now. What `auto` comes to
    /// is for whoever decided.
    fn slot_is_free(&self, service: &Service, slot: Slot, alongside: Option<TaskId>) -> Decided {
        let alongside = alongside.filter(|_| service.rollout_policy().order != UpdateOrder::StopFirst);
        let mut active = self.store.tasks_of_slot(service.id, slot).filter(|task| task.is_active());
        match active.find(|task| Some(task.id) != alongside) {
            None => Ok(()),
            Some(_) if planted::is(Bug::SlotFilledTwice) => Ok(()),
            Some(other) => {
                let name = &service.spec.name;
                conflict(message!(SlotFilled { slot, name, task: other.id }))
            }
        }
    }

    /// A slot is a place of its service now, and a global service's slot is filled on its own node only.
    fn slot_exists(&self, service: &Service, slot: Slot, node: Option<NodeId>) -> Decided {
        let name = &service.spec.name;
        match (service.spec.mode, slot) {
            (Mode::Replicated(_), Slot::Replica(number)) if service.rank(number).is_some() => Ok(()),
            (Mode::Global, Slot::Node(of)) if node.is_none_or(|node| node == of) => {
                self.known(of).map(|_| ())
            }
            (Mode::Global, Slot::Node(of)) => conflict(message!(SlotOfOtherNode { of, name })),
            (_, Slot::HOOK) if service.rollout.as_ref().and_then(Rollout::awaited_hook).is_some() => Ok(()),
            (Mode::Replicated(_) | Mode::Global, _) => conflict(message!(SlotUnknown { name, slot })),
        }
    }

    fn node_takes_tasks(&self, id: NodeId) -> Decided {
        let node = self.known(id)?;
        match (node.state, node.spec.availability) {
            (NodeState::Ready, Availability::Active) => Ok(()),
            (NodeState::Ready, _) if planted::is(Bug::AvailabilityIgnored) => Ok(()),
            (NodeState::Joining | NodeState::Down, _) => {
                conflict(message!(TargetNodeNotReady { node: node.facts.hostname }))
            }
            (NodeState::Ready, Availability::Pause | Availability::Drain) => {
                conflict(message!(TargetNodeClosed { node: node.facts.hostname }))
            }
        }
    }

    /// Two leaders may have chosen the same.
    fn devices_are_free(&self, node: NodeId, devices: &[String]) -> Decided {
        if devices.is_empty() || planted::is(Bug::DeviceTakenTwice) {
            return Ok(());
        }
        let mut others = self.store.tasks_on_node(node).filter(|task| task.may_have_container());
        match others.find_map(|task| Some((task, task.devices.iter().find(|own| devices.contains(own))?))) {
            None => Ok(()),
            Some((task, device)) => conflict(message!(DeviceTaken { task: task.id, device })),
        }
    }

    fn assign_task(&mut self, id: TaskId, expected: Generation, node: NodeId, devices: &[String]) -> Decided {
        let old = self.unplaced(id, expected)?;
        if matches!(old.slot, Slot::Node(of) if of != node) {
            return conflict(message!(TaskBoundToNode { id, node: old.slot }));
        }
        self.node_takes_tasks(node)?;
        self.devices_are_free(node, devices)?;
        let mut task = (*old).clone();
        task.node = Some(node);
        task.devices = devices.to_vec();
        task.pending = None;
        task.observed.state = TaskState::Assigned;
        task.since = self.at;
        self.change_task(task, Message::NONE);
        Ok(())
    }

    fn explain_pending(&mut self, id: TaskId, expected: Generation, reason: &PendingReason) -> Decided {
        let old = self.unplaced(id, expected)?;
        if old.pending.as_deref() != Some(reason) {
            let task = Task { pending: Some(Box::new(reason.clone())), ..(*old).clone() };
            self.change_task(task, &reason.message);
        }
        Ok(())
    }

    /// A service that was scaled to nothing and back at once wants the tasks whose stop was decided in between; so does one whose node
    /// was drained and activated at once.
    fn stop_task(
        &mut self,
        id: TaskId,
        expected: Generation,
        (service, node): (Option<Generation>, Option<Generation>),
        reason: &Message,
    ) -> Decided {
        let old = self.task_at(id, expected)?;
        if let (Some(expected), Some(service)) = (service, self.store.services.get(&old.service)) {
            expect_generation("service", &service.spec.name, expected, service.generation)?;
        }
        let on = old.node.and_then(|node| self.store.nodes.get(&node));
        if let (Some(expected), Some(node)) = (node, on) {
            expect_generation("node", &node.facts.hostname, expected, node.generation)?;
        }
        if old.desired == DesiredState::Stopped {
            return Ok(());
        }
        let task = Task { desired: DesiredState::Stopped, ..(*old).clone() };
        if task.node.is_none() && !task.observed.state.is_terminal() {
            self.end_task(&task, TaskState::Stopped, reason);
        } else {
            self.change_task(task, reason);
        }
        Ok(())
    }

    fn keep_slots(&mut self, id: ServiceId, expected: Generation, vacant: &[u32]) -> Decided {
        let old = self.service_at(id, expected)?;
        if !vacant.is_sorted_by(|one, next| one < next) || vacant.first() == Some(&0) {
            return conflict(message!(SlotsNotAscending { vacant: format!("{vacant:?}") }));
        }
        let service = Service { vacant: vacant.to_vec(), ..(*old).clone() };
        let kept: Vec<String> = service.slots().take(MAX_TOLD).map(|number| number.to_string()).collect();
        let more = if service.slots().nth(MAX_TOLD).is_some() { " and others" } else { "" };
        self.finish(service, message!(SlotsKept { slots: kept.join(", "), more }));
        Ok(())
    }

    fn park_task(&mut self, id: TaskId, expected: (Generation, Generation), successor: TaskId) -> Decided {
        let old = self.task_of(id, expected)?;
        let is_next =
            |task: &Arc<Task>| task.is_active() && (task.service, task.slot) == (old.service, old.slot);
        let has_next = successor != id && self.store.tasks.get(&successor).is_some_and(is_next);
        if !old.is_active() || old.node.is_none() || !has_next {
            return conflict(message!(SuccessorGone { id, successor }));
        }
        self.change_task(Task { desired: DesiredState::Standby, ..(*old).clone() }, message!(Parked));
        Ok(())
    }

    fn recall_task(
        &mut self,
        id: TaskId,
        expected: (Generation, Generation),
        alongside: Option<TaskId>,
    ) -> Decided {
        let old = self.task_of(id, expected)?;
        if !old.stands_by() {
            return conflict(message!(NotStandingBy { id }));
        }
        let service = self.changeable(old.service)?;
        self.slot_exists(&service, old.slot, old.node)?;
        self.slot_is_free(&service, old.slot, alongside)?;
        self.change_task(Task { desired: DesiredState::Running, ..(*old).clone() }, message!(Recalled));
        Ok(())
    }

    /// A task and its service, both as decided on.
    fn task_of(&self, id: TaskId, (task, service): (Generation, Generation)) -> Result<Arc<Task>, Rejection> {
        let found = self.task_at(id, task)?;
        self.service_at(found.service, service)?;
        Ok(found)
    }

    fn lose_task(&mut self, id: TaskId, expected: Generation, reason: &Message) -> Decided {
        let old = self.task_at(id, expected)?;
        if old.observed.state.is_terminal() {
            return conflict(message!(TaskEnded { id, state: old.observed.state }));
        }
        self.lose(id, reason);
        Ok(())
    }

    fn reap_task(&mut self, id: TaskId, expected: Generation) -> Decided {
        let old = self.task_at(id, expected)?;
        if !old.observed.state.is_terminal() {
            return conflict(message!(TaskNotEnded { id, state: old.observed.state }));
        }
        self.remove_task(id);
        if self.store.template_uses(old.service, old.template) == 0 {
            self.trim_templates(old.service);
        }
        Ok(())
    }

    fn set_rollout(&mut self, id: ServiceId, expected: Generation, rollout: &Rollout) -> Decided {
        let old = self.service_at(id, expected)?;
        if rollout.target != old.template {
            return conflict(message!(RolloutSuperseded {
                service: old.spec.name,
                release: old.template.0,
                target: rollout.target.0
            }));
        }
        if old.rollout.as_ref() == Some(rollout) {
            return Ok(());
        }
        self.move_rollout(&old, rollout.clone());
        Ok(())
    }

    fn roll_back(
        &mut self,
        id: ServiceId,
        expected: Generation,
        reason: &Message,
        keeps_secrets: bool,
    ) -> Decided {
        let old = self.service_at(id, expected)?;
        self.return_to_previous(&old, reason, keeps_secrets)
    }

    fn set_former_home(&mut self, id: ServiceId, home: Option<&FormerHome>) -> Result<(), Rejection> {
        let known = self.store.service(id).zip(self.store.cluster());
        let Some((service, cluster)) = known else { return Ok(()) };
        let mut cluster = cluster.clone();
        let homes = std::sync::Arc::make_mut(&mut cluster.former_homes);
        homes.retain(|former| former.service != service.spec.name);
        homes.extend(home.cloned());
        homes.drain(..homes.len().saturating_sub(MAX_FORMER_HOMES));
        self.put_cluster(cluster);
        Ok(())
    }

    fn drop_service(&mut self, id: ServiceId, expected: Generation) -> Decided {
        let old = self.store.services.get(&id).cloned().ok_or_else(|| missing("service", id))?;
        expect_generation("service", &old.spec.name, expected, old.generation)?;
        if !old.removing {
            return conflict(message!(NotRemoving { service: old.spec.name }));
        }
        if self.store.tasks_of_service(id).next().is_some() {
            return conflict(message!(ServiceHasTasks { service: old.spec.name }));
        }
        self.remove_service(id);
        self.service_event(&old, ObjectChange::Removed, message!(Removed));
        Ok(())
    }

    fn drop_token(&mut self, id: TokenId) -> Decided {
        let token = self.store.tokens.get(&id).cloned().ok_or_else(|| missing("token", id))?;
        let message = match (token.uses_left, token.expires <= self.at) {
            (0, _) => message!(JoinTokenUsedUp),
            (_, true) => message!(JoinTokenLapsed),
            (_, false) => return conflict(message!(JoinTokenStillValid { id })),
        };
        self.remove_token(id);
        self.token_event(id, ObjectChange::Removed, message);
        Ok(())
    }

    fn task_at(&self, id: TaskId, expected: Generation) -> Result<Arc<Task>, Rejection> {
        let task = self.store.tasks.get(&id).cloned().ok_or_else(|| missing("task", id))?;
        expect_generation("task", id, expected, task.generation)?;
        Ok(task)
    }

    /// A task that waits for a node.
    fn unplaced(&self, id: TaskId, expected: Generation) -> Result<Arc<Task>, Rejection> {
        let task = self.task_at(id, expected)?;
        if task.node.is_some() || !task.is_active() {
            let message = message!(TaskNotPending { id, state: task.observed.state });
            return Err(Rejection::Conflict(message));
        }
        Ok(task)
    }

    pub(super) fn service_at(&self, id: ServiceId, expected: Generation) -> Result<Arc<Service>, Rejection> {
        let service = self.changeable(id)?;
        expect_generation("service", &service.spec.name, expected, service.generation)?;
        Ok(service)
    }

    /// Each goes when a successor on another node is good.
    pub(super) fn move_tasks(&mut self, tasks: &[TaskId]) -> Outcome {
        for id in tasks {
            let Some(old) = self.store.tasks.get(id).cloned() else { continue };
            if old.is_active() && old.node.is_some() && !old.moves {
                self.change_task(Task { moves: true, ..(*old).clone() }, message!(MoveRequested));
            }
        }
        Ok(Answer::Done)
    }

    fn cancel_move(&mut self, id: TaskId, expected: Generation, reason: &Message) -> Decided {
        let old = self.task_at(id, expected)?;
        self.change_task(Task { moves: false, ..(*old).clone() }, message!(MoveCancelled).because(reason));
        Ok(())
    }

    pub(crate) fn change_task(&mut self, mut task: Task, message: impl Into<Message>) {
        task.generation = self.generation;
        self.task_event(&task, message);
        self.put_task(task);
    }
}

fn state_on(node: Option<NodeId>) -> TaskState {
    if node.is_some() { TaskState::Assigned } else { TaskState::Pending }
}

pub(super) fn conflict(message: Message) -> Decided {
    Err(Rejection::Conflict(message))
}
