//! A step of a stack: its cursor and its objects change in one entry, or none of them does.

use std::sync::Arc;

use model::{
    command::{Answer, Command, Entry, Rejection, StackChange, StackStep, StepNote},
    event::EventKind,
    message,
    stack::{Deployment, DeploymentState, KEPT_REVISIONS, Stack},
    status::Message,
    time::ClusterTime,
};
use planted::Bug;

use super::expect_generation;
use crate::{Store, requests::Outcome, write::Writer};

impl Store {
    /// Applies the command of an entry as a step of a deployment. Only for a copy of the state, on which the
    /// later steps are checked.
    ///
    /// # Errors
    /// The step would be rejected.
    pub fn rehearse_step(&mut self, entry: &Entry, note: &StepNote, revision: u64) -> Outcome {
        (self.applied, self.time) = (self.applied + 1, self.time.max(entry.at));
        let step = StackStep { command: entry.command.clone(), note: note.clone() };
        Writer::new(self, entry).take_step(&step, entry.at, revision, &Message::NONE)
    }
}

impl<'a> Writer<'a> {
    pub(super) fn change_stack(&mut self, entry: &Entry, change: &'a StackChange) -> Outcome {
        let (before, actor) = (self.store.clone(), std::mem::replace(&mut self.actor, &change.by));
        let outcome = self.write_stack(entry, change);
        self.actor = actor;
        if outcome.is_err() {
            *self.store = before;
            self.changes.clear();
        }
        outcome
    }

    fn write_stack(&mut self, entry: &Entry, change: &StackChange) -> Outcome {
        let (name, old) = (&change.name, self.store.stack(&change.name));
        expect_generation("stack", name, change.expected, old.map(|it| it.generation).unwrap_or_default())?;
        let told = |it: &Deployment| (it.revision.number, it.progress.state, it.progress.message.clone());
        let known: Vec<_> = old.iter().flat_map(|stack| &stack.deployments).map(told).collect();
        let mut deployments = old.map(|stack| stack.deployments.clone()).unwrap_or_default();
        for added in &change.added {
            deployments.pop_if(|last| last.revision.number == added.revision.number);
            if let Some(last) = deployments.last_mut().filter(|last| last.progress.state.is_active()) {
                last.progress.state = DeploymentState::Superseded;
                last.progress.message = message!(LaterDeployment { revision: added.revision.number });
                last.progress.ended = Some(self.at);
            }
            deployments.push(added.clone());
        }
        let newest = deployments
            .last_mut()
            .ok_or_else(|| Rejection::Conflict(message!(StackNotFound { stack: name })))?;
        if let Some(progress) = &change.progress {
            newest.progress = progress.clone();
        }
        let (revision, failure) = (newest.revision.number, newest.progress.failure.clone());
        let why = match failure {
            Some(failure) => message!(DeploymentFailed { service: failure.service }),
            None => message!(RollbackRequested),
        };
        deployments.iter_mut().filter(|it| !it.progress.state.is_active()).for_each(|it| it.base = None);
        let news: Vec<_> = deployments.iter().map(told).filter(|it| !known.contains(it)).collect();
        let stack = trimmed(Stack { name: name.clone(), generation: self.generation, deployments });
        // Before the steps, because the revisions hold versions of configs that the steps would drop.
        self.put_stack(name, (!change.forgets).then_some(stack));
        let entry = Entry {
            actor: change.by.clone(),
            command: Command::Decide(Vec::new()),
            origin: entry.origin.clone(),
            request: None,
            ..*entry
        };
        for step in &change.steps {
            let look = self.store.look_at(&step.command);
            let answer = self.take_step(step, change.seen, revision, &why)?;
            self.store.record(&entry, look, &Ok(answer));
        }
        for (revision, state, message) in news {
            self.event(EventKind::Stack { name: name.clone(), revision, state }, message);
        }
        Ok(Answer::Stack { revision })
    }

    /// `why`: the reason for a rollback.
    fn take_step(
        &mut self,
        StackStep { command, note }: &StackStep,
        seen: ClusterTime,
        revision: u64,
        why: &Message,
    ) -> Outcome {
        let (answer, before) = match command {
            Command::UpdateService { id, spec, expected, note: release_note } => {
                let old = self.changeable(*id)?;
                // A rollout raises the generation at each of its steps, so only a newer spec counts here.
                if old.updated >= seen && old.generation != self.generation {
                    expect_generation("service", &spec.name, *expected, old.generation)?;
                }
                let answer = match note.is_rollback && spec.template != old.spec.template {
                    true => self.restore_spec(&old, spec, note.returns_to, why)?,
                    false => self.update_service(*id, old.generation, spec, release_note)?,
                };
                (answer, Some(old.template))
            }
            Command::CreateService { .. } => (self.command(command, &mut Vec::new())?, None),
            _ => return self.command(command, &mut Vec::new()),
        };
        let Answer::Service { id, .. } = answer else { return Ok(answer) };
        let Some(mut service) = self.store.service(id).filter(|it| Some(it.template) != before).cloned()
        else {
            return Ok(answer);
        };
        if let Some(release) = service.releases.last_mut().map(Arc::make_mut) {
            release.deployment = Some(revision);
            release.follows_migration = note.follows_migration && !planted::is(Bug::StackIgnoresMigration);
        }
        service.pins.extend(note.pin.clone().map(|pin| (service.template, pin)));
        self.put_service(service);
        Ok(answer)
    }
}

/// Drops the oldest revisions, but none that a rollback leads to by default.
fn trimmed(mut stack: Stack) -> Stack {
    let good = stack.last_good().map(|it| it.revision.number);
    let needed = [Some(stack.current().revision.number), stack.newest().progress.from, good];
    let mut surplus = stack.deployments.len().saturating_sub(KEPT_REVISIONS);
    stack.deployments.retain(|deployment| {
        let is_dropped = surplus > 0 && !needed.contains(&Some(deployment.revision.number));
        surplus -= usize::from(is_dropped);
        !is_dropped
    });
    stack
}
