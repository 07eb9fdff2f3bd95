//! Releases: what begins one, what becomes of it, and the way back.
//!
//! Every change of a template makes a release under the template's number. A way back is a release too, with the older
//! contents under a new number; the one that it leaves is marked. A result follows the cursor of the rollout, in the same
//! entry: a history that says "done" cannot run ahead of the tasks, nor lag behind them.

use std::sync::Arc;

use model::{
    command::{Answer, Rejection},
    id::{ServiceId, TaskId},
    message,
    service::{
        Canary, ImagePin, MAX_HISTORY, Release, ReleaseNote, ReleaseResult, Rollout, RolloutState,
        RolloutStep, Service, ServiceSpec, TemplateVersion,
        task::{Fault, Task},
    },
    status::Message,
};

use super::service::{fill_vacant, note_former_ports, with_ports};
use crate::{requests::Outcome, resolve::missing, write::Writer};

/// Bytes kept of what routers saw.
const MAX_FAULT: usize = 512;

/// A way back.
struct Return {
    /// The declaration to return to.
    spec: Arc<ServiceSpec>,
    /// The release that it is of, where that is known.
    of: Option<TemplateVersion>,
    /// What its image meant.
    pin: Option<ImagePin>,
    /// What a further rollback would return to.
    previous: Option<Arc<ServiceSpec>>,
    /// What becomes of the release that is left.
    left: ReleaseResult,
}

impl Writer<'_> {
    pub(super) fn rollback_service(
        &mut self,
        id: ServiceId,
        to: Option<TemplateVersion>,
        note: &ReleaseNote,
    ) -> Outcome {
        let old = self.changeable(id)?;
        expect_newest(&old, note)?;
        if old.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::RollingBack) {
            if to.is_none() && self.override_freezes(&old, note) {
                return Ok(self.answer(id));
            }
            let name = &old.spec.name;
            let message = message!(AlreadyRollingBack { name });
            return Err(Rejection::Conflict(message));
        }
        let mut way = match to {
            Some(release) => self.way_to(&old, release)?,
            None => way_to_previous(&old)?,
        };
        // After a rollback on request the declaration that was left can be returned to.
        way.previous = (!is_unprepared(&old)).then(|| old.spec.clone());
        let networks = self.attached(id, &way.spec)?;
        self.attach_all(networks);
        self.return_to(&old, way, note, &message!(RollbackRequested));
        Ok(self.answer(id))
    }

    /// Lets the rollout that is under way go on despite freezes, if the note says why; whether it
    /// does.
    pub(super) fn override_freezes(&mut self, old: &Service, note: &ReleaseNote) -> bool {
        let rollout = old.rollout.as_ref().filter(|_| old.is_rolling() && note.despite_freeze.is_some());
        let Some(rollout) = rollout else { return false };
        // Its deadline lay behind the freeze.
        let (despite_freeze, deadline) = (note.despite_freeze.clone(), None);
        self.move_rollout(old, Rollout { despite_freeze, deadline, ..rollout.clone() });
        true
    }

    /// An automatic rollback: the declaration that failed cannot be returned to by a hasty `rollback`; by its number it can.
    pub(super) fn return_to_previous(
        &mut self,
        old: &Service,
        message: &Message,
        keeps_secrets: bool,
    ) -> Result<(), Rejection> {
        let way = way_to_previous(old)?;
        self.return_to(old, way, &ReleaseNote { keeps_secrets, ..ReleaseNote::default() }, message);
        Ok(())
    }

    /// Restores a spec of a stack's earlier revision. `of`: the kept release with the same contents.
    pub(super) fn restore_spec(
        &mut self,
        old: &Service,
        spec: &Arc<ServiceSpec>,
        of: Option<TemplateVersion>,
        message: &Message,
    ) -> Outcome {
        self.unclaimed_ports(old.id, spec)?;
        self.files_are_there(spec, Some(old))?;
        let networks = self.attached(old.id, spec)?;
        self.attach_all(networks);
        let pin = of.and_then(|number| old.pins.get(&number).cloned());
        let way = Return { spec: spec.clone(), of, pin, previous: None, left: ReleaseResult::RolledBack };
        self.return_to(old, way, &ReleaseNote::default(), message);
        Ok(self.answer(old.id))
    }

    fn way_to(&self, old: &Service, number: TemplateVersion) -> Result<Return, Rejection> {
        let name = &old.spec.name;
        let Some((release, spec)) = old.release(number).zip(old.spec_back_to(number)) else {
            let kept: Vec<String> = old.releases.iter().map(|release| release.number.0.to_string()).collect();
            return Err(Rejection::Conflict(message!(ReleaseNotKept {
                name,
                release: number.0,
                kept: if kept.is_empty() { "none".to_owned() } else { kept.join(", ") }
            })));
        };
        let (pin, present) = (old.pins.get(&number), old.pins.get(&old.template));
        if release.spec.template == old.spec.template && pin == present {
            return Err(Rejection::Conflict(message!(ReleaseIsCurrent { name, release: number.0 })));
        }
        if release.unprepared {
            return Err(Rejection::Conflict(message!(ReleaseHookNeverSucceeded { release: number.0, name })));
        }
        let left = ReleaseResult::RolledBack;
        Ok(Return { spec: Arc::new(spec), of: Some(number), pin: pin.cloned(), previous: None, left })
    }

    fn return_to(&mut self, old: &Service, mut way: Return, note: &ReleaseNote, message: &Message) {
        if self.unclaimed_ports(old.id, &way.spec).is_err() {
            // Another service has them by now, and a rollback must not fail for that.
            way.spec = with_ports(&way.spec, &old.spec.ports);
        }
        if note.keeps_secrets {
            way.spec = Arc::new(self.store.with_newest_secrets(&way.spec));
        }
        let stays = migrations_that_stay(old, &way);
        let message = &message.clone().and(stays);
        let mut service = old.clone();
        service.spec = way.spec;
        service.previous = way.previous;
        if service.spec.mode != old.spec.mode {
            fill_vacant(&mut service, old.spec.mode);
        }
        service.updated = self.at;
        let left = match &*note.paused_for {
            "" => message,
            detail => &message.clone().and(message!(WasPaused { detail })),
        };
        self.settle(&mut service, old.template, way.left, left);
        self.begin_rollout(&mut service, RolloutState::RollingBack, note, way.of, message);
        // Only managers that know former ports have noted any.
        if old.releases.iter().any(|release| !release.former_ports.is_empty()) {
            note_former_ports(&mut service, old);
        }
        if let Some(pin) = way.pin {
            service.pins.insert(service.template, pin);
        }
        self.rollout_event(&service, message);
        self.finish(service, message.clone());
    }

    /// A person's word on a rollout. What is so already is done.
    pub(super) fn steer_rollout(
        &mut self,
        id: ServiceId,
        release: TemplateVersion,
        step: RolloutStep,
        keeps_secrets: bool,
    ) -> Outcome {
        let old = self.changeable(id)?;
        expect_newest(&old, &ReleaseNote { after: Some(release), ..ReleaseNote::default() })?;
        let name = &old.spec.name;
        let Some(rollout) = &old.rollout else {
            return Err(Rejection::Conflict(message!(NoRollout { name })));
        };
        let by = self.actor.to_string();
        let mut next = Rollout { since: self.at, ..rollout.clone() };
        match (step, rollout.state) {
            (RolloutStep::Pause, RolloutState::Paused) => return Ok(self.answer(id)),
            (RolloutStep::Pause, state) if state.is_under_way() => {
                next.state = RolloutState::Paused;
                next.paused_from = Some(state);
                next.message = message!(PausedByUser { by });
            }
            (RolloutStep::Resume, RolloutState::Paused) => {
                // Canaries that waited are judged anew, which costs nothing while they are good.
                let before = rollout.paused_from.filter(|state| *state == RolloutState::RollingBack);
                next.state = before.unwrap_or(RolloutState::Updating);
                next.paused_from = None;
                next.resumed = Some(self.at);
                next.deadline = None;
                next.message = Message::NONE;
            }
            (RolloutStep::Resume, state) if state.is_under_way() => return Ok(self.answer(id)),
            (RolloutStep::Promote, RolloutState::AwaitingPromotion) => {
                next.state = RolloutState::Updating;
                next.deadline = None;
                next.canary.iter_mut().for_each(|canary| canary.promoted = true);
                next.message = Message::NONE;
            }
            (RolloutStep::Promote, RolloutState::Updating) if rollout.holding().is_none() => {
                return Ok(self.answer(id));
            }
            (RolloutStep::Abort, RolloutState::Updating | RolloutState::AwaitingPromotion) => {
                return self.abort(&old, &by, keeps_secrets);
            }
            (RolloutStep::Abort, RolloutState::Paused) if rollout.is_unfinished() => {
                return self.abort(&old, &by, keeps_secrets);
            }
            (RolloutStep::Abort, RolloutState::RollingBack) => return Ok(self.answer(id)),
            (RolloutStep::Settle, RolloutState::Done | RolloutState::RolledBack) => {
                self.forget_ways_back(&old);
                return Ok(self.answer(id));
            }
            (step, state) => {
                let why = match (step, state) {
                    (RolloutStep::Promote, RolloutState::Updating) => message!(CanariesNotGood),
                    (RolloutStep::Settle, _) => message!(RolloutNotOver),
                    (_, RolloutState::Paused) => message!(RolloutIsPaused),
                    (_, RolloutState::RollingBack) => message!(RolloutIsRollingBack),
                    _ => message!(RolloutIsOver),
                };
                return Err(Rejection::Conflict(message!(RolloutStepRefused {
                    step,
                    release: rollout.target.0,
                    name,
                    why
                })));
            }
        }
        self.move_rollout(&old, next);
        Ok(self.answer(id))
    }

    fn abort(&mut self, old: &Service, by: &str, keeps_secrets: bool) -> Outcome {
        let way = Return { left: ReleaseResult::Aborted, ..way_to_previous(old)? };
        self.return_to(
            old,
            way,
            &ReleaseNote { keeps_secrets, ..ReleaseNote::default() },
            &message!(AbortedByUser { by }),
        );
        Ok(self.answer(old.id))
    }

    /// With the tasks of earlier releases that ended, which are kept to be looked at.
    fn forget_ways_back(&mut self, old: &Service) {
        let mut service = old.clone();
        service.previous = None;
        service.releases.retain(|release| release.number == old.template);
        let is_past = |task: &&Task| task.template != old.template && task.observed.state.is_terminal();
        let past: Vec<TaskId> =
            self.store.tasks_of_service(old.id).filter(is_past).map(|task| task.id).collect();
        past.into_iter().for_each(|id| self.remove_task(id));
        self.finish(service, message!(Settled));
        self.trim_items_of(old);
    }

    /// What routers saw of a replica that a rollout brought.
    pub(super) fn note_fault(&mut self, id: TaskId, release: TemplateVersion, message: &Message) -> Outcome {
        let old = self.store.tasks.get(&id).cloned().ok_or_else(|| missing("task", id))?;
        let service = self.changeable(old.service)?;
        let rollout = service.rollout.as_ref().filter(|rollout| rollout.state.is_under_way());
        let Some(rollout) = rollout.filter(|rollout| rollout.target == release && old.template == release)
        else {
            let message = message!(ReleaseNotUnderWay { release: release.0, service: service.spec.name });
            return Err(Rejection::Conflict(message));
        };
        if old.fault_since(rollout.begun()).is_some() {
            return Ok(Answer::Done);
        }
        let mut task = (*old).clone();
        task.generation = self.generation;
        let message = message.clipped(MAX_FAULT);
        task.faulted = Some(Box::new(Fault { at: self.at, message: message.clone() }));
        self.task_event(&task, message);
        self.put_task(task);
        Ok(Answer::Done)
    }

    /// Moves the cursor, and the result of its release with it.
    pub(super) fn move_rollout(&mut self, old: &Service, rollout: Rollout) {
        let mut service = old.clone();
        service.generation = self.generation;
        let result = match rollout.state {
            RolloutState::Updating | RolloutState::RollingBack | RolloutState::AwaitingPromotion => {
                ReleaseResult::Running
            }
            RolloutState::Paused => ReleaseResult::Paused,
            RolloutState::Done | RolloutState::RolledBack => ReleaseResult::Done,
        };
        let told = |rollout: &Rollout| (rollout.state, rollout.message.clone());
        let is_news = old.rollout.as_ref().map(told) != Some(told(&rollout));
        let (target, message) = (rollout.target, rollout.message.clone());
        service.rollout = Some(rollout);
        self.settle(&mut service, target, result, &message);
        if is_news {
            self.rollout_event(&service, message);
        }
        self.put_service(service);
    }

    /// Gives the service's template the next number, makes it the target, and writes the release down.
    pub(super) fn begin_rollout(
        &self,
        service: &mut Service,
        state: RolloutState,
        note: &ReleaseNote,
        returns_to: Option<TemplateVersion>,
        message: &Message,
    ) {
        let skipped =
            service.rollout.as_ref().filter(|_| is_skipped(service, note)).and_then(|rollout| rollout.from);
        let from = service.template;
        service.template = TemplateVersion(from.0.saturating_add(1));
        service.templates.insert(service.template, Arc::new(service.spec.template.clone()));
        let canary = note.canary.as_ref().or(service.spec.update.canary.as_ref());
        let canary = canary.filter(|_| state == RolloutState::Updating);
        service.rollout = Some(Rollout {
            target: service.template,
            from: Some(skipped.unwrap_or(from)),
            state,
            started: self.at,
            since: self.at,
            next_batch_at: self.at,
            message: message.clone(),
            deadline: None,
            counts_from: None,
            canary: canary.map(|policy| Canary { policy: policy.clone(), promoted: false }),
            resumed: None,
            paused_from: None,
            despite_freeze: note.despite_freeze.clone(),
            hook: service.spec.update.pre_deploy.clone().filter(|_| state == RolloutState::Updating),
            hook_waits: false,
        });
        self.record(service, note, returns_to, message);
    }

    /// The first declaration is no rollout: whether its tasks came up is another question.
    pub(super) fn record_first(&self, service: &mut Service) {
        self.record(service, &ReleaseNote::default(), None, &message!(Created));
        self.settle(service, service.template, ReleaseResult::Done, &message!(Created));
    }

    fn record(
        &self,
        service: &mut Service,
        note: &ReleaseNote,
        returns_to: Option<TemplateVersion>,
        message: &Message,
    ) {
        service.releases.push(Arc::new(Release {
            number: service.template,
            spec: service.spec.clone(),
            returns_to,
            by: Some(self.actor.clone()),
            job: note.job.clone(),
            at: self.at,
            ended: None,
            result: ReleaseResult::Running,
            message: message.clone(),
            unprepared: service.rollout.as_ref().is_some_and(|rollout| rollout.hook.is_some()),
            hook_waits: false,
            former_ports: Vec::new(),
            keeps_image: note.keeps_image,
            deployment: None,
            follows_migration: false,
        }));
        let most = service.spec.update.history.clamp(1, MAX_HISTORY) as usize;
        let surplus = service.releases.len().saturating_sub(most);
        service.releases.drain(..surplus);
    }

    /// Another release comes while this one may not be done.
    pub(super) fn supersede(&self, service: &mut Service) {
        let number = service.template;
        let open = service
            .release(number)
            .is_some_and(|release| matches!(release.result, ReleaseResult::Running | ReleaseResult::Paused));
        if open {
            self.settle(service, number, ReleaseResult::Superseded, &Message::NONE);
        }
    }

    /// Writes down what became of a release, if it is kept.
    fn settle(
        &self,
        service: &mut Service,
        number: TemplateVersion,
        result: ReleaseResult,
        message: &Message,
    ) {
        let awaits = |rollout: &Rollout| rollout.target == number && rollout.hook.is_some();
        let awaited = service.rollout.as_ref().filter(|rollout| awaits(rollout));
        let (awaits_hook, hook_waits) =
            (awaited.is_some(), awaited.is_some_and(|rollout| rollout.hook_waits));
        let Some(kept) = service.releases.iter_mut().find(|release| release.number == number) else { return };
        let mut release = (**kept).clone();
        let ended = (result != ReleaseResult::Running).then_some(self.at);
        // A release that was done long ago and is left now took no longer for that.
        release.ended = if release.result == ReleaseResult::Done { release.ended.or(ended) } else { ended };
        release.result = result;
        release.unprepared &= awaits_hook;
        release.hook_waits = hook_waits;
        release.message = message.clone();
        *kept = Arc::new(release);
    }
}

/// Compare-and-set on the release number: whoever saw an older one is told who came in between.
pub(super) fn expect_newest(service: &Service, note: &ReleaseNote) -> Result<(), Rejection> {
    let newest = service.template;
    if note.after.is_none_or(|after| after == newest) || planted::is(planted::Bug::ReleaseNotCompared) {
        return Ok(());
    }
    let by = service.release(newest).and_then(|release| release.by.as_ref());
    let by = by.map_or_else(String::new, |by| format!(" by {by}"));
    Err(Rejection::Conflict(message!(ReleaseChanged { service: service.spec.name, release: newest.0, by })))
}

/// What a way back does not undo.
fn migrations_that_stay(old: &Service, way: &Return) -> Message {
    let numbers: Vec<String> =
        old.migrations_that_stay(way.of).iter().map(|number| number.0.to_string()).collect();
    if numbers.is_empty() {
        return Message::NONE;
    }
    message!(MigrationNotUndone { releases: numbers.join(", ") })
}

/// Whether the newest release is one that no replica may run.
fn is_unprepared(service: &Service) -> bool {
    service.release(service.template).is_some_and(|release| release.unprepared)
}

/// Whether the newest release is none to return to: no replica may run it, or it was never done.
fn is_skipped(service: &Service, note: &ReleaseNote) -> bool {
    is_unprepared(service)
        || (note.skips_unfinished && service.rollout.as_ref().is_some_and(Rollout::is_unfinished))
}

/// What a release that comes next could return to.
pub(super) fn left_behind(old: &Service, note: &ReleaseNote) -> Option<Arc<ServiceSpec>> {
    if is_skipped(old, note) { old.previous.clone() } else { Some(old.spec.clone()) }
}

fn way_to_previous(old: &Service) -> Result<Return, Rejection> {
    let is_final = planted::is(planted::Bug::DoneIsFinal)
        && old.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Done);
    let Some(spec) = old.previous.clone().filter(|_| !is_final) else {
        let name = &old.spec.name;
        let message = message!(NoPreviousRelease { name });
        return Err(Rejection::Conflict(message));
    };
    let template = old.previous_template();
    let pin = template.and_then(|version| old.pins.get(&version).cloned());
    Ok(Return { spec, of: template, pin, previous: None, left: ReleaseResult::RolledBack })
}
