//! Jobs: what may run, and how they end.
//!
//! A job that is over takes no task any more, and no slot of it that completed ever does. Both are compared here, so that a leader with
//! an older look cannot run anything again; so is the number of slots that run at once.

use model::{
    id::{Generation, ServiceId, TaskId},
    message,
    service::{
        Mode, Service, Slot,
        job::{JobState, JobStatus},
        task::TaskState,
    },
    status::Message,
};
use planted::Bug;

use super::{
    decide::{Decided, conflict},
    expect_generation,
};
use crate::{resolve::missing, write::Writer};

impl Writer<'_> {
    /// Whether a job may have a task in a slot.
    pub(super) fn job_takes(&self, service: &Service, slot: Slot, alongside: Option<TaskId>) -> Decided {
        let (Some(policy), Some(status)) = (&service.spec.job, &service.job) else { return Ok(()) };
        let name = &service.spec.name;
        if status.is_over() {
            return conflict(message!(JobIsOver { name, state: status.state }));
        }
        if alongside.is_some() {
            return conflict(message!(JobSlotActive { name }));
        }
        let mut tasks = self.store.tasks_of_slot(service.id, slot);
        let done = tasks.any(|task| task.observed.state == TaskState::Completed);
        if done && !planted::is(Bug::CompletedRunsAgain) {
            return conflict(message!(JobSlotComplete { slot, name }));
        }
        let active = self.store.tasks_of_service(service.id).filter(|task| task.is_active()).count();
        if !policy.has_room(active) && !planted::is(Bug::ConcurrencyIgnored) {
            return conflict(message!(JobConcurrencyReached { active, name }));
        }
        Ok(())
    }

    pub(super) fn end_job(
        &mut self,
        id: ServiceId,
        expected: Generation,
        state: JobState,
        message: &Message,
    ) -> Decided {
        let old = self.service_at(id, expected)?;
        self.finish_job(&old, state, message)
    }

    /// The end of a job, in its own record and in that of its cron.
    pub(super) fn finish_job(&mut self, old: &Service, state: JobState, message: &Message) -> Decided {
        let name = &old.spec.name;
        let Some(status) = &old.job else { return conflict(message!(NotAJob { name })) };
        if status.is_over() || state == JobState::Running {
            return conflict(message!(JobIsOver { name, state: status.state }));
        }
        if state == JobState::Complete && !self.has_completed(old) {
            return conflict(message!(JobIncomplete { name }));
        }
        let status = JobStatus { state, ended: Some(self.at), message: message.clone(), ..status.clone() };
        let cron = status.cron;
        self.finish(
            Service { job: Some(status), ..old.clone() },
            message!(JobEnded { state }).because(message),
        );
        if let Some(run) = cron {
            self.note_end(run, old.id, state, message);
        }
        Ok(())
    }

    /// Whether what has slots by number has completed them all. Which nodes a global job is about is for whoever decides.
    fn has_completed(&self, service: &Service) -> bool {
        let Mode::Replicated(completions) = service.spec.mode else { return true };
        (1..=completions).all(|number| {
            let mut tasks = self.store.tasks_of_slot(service.id, Slot::Replica(number));
            tasks.any(|task| task.observed.state == TaskState::Completed)
        })
    }

    pub(super) fn remove_job(&mut self, id: ServiceId, expected: Generation) -> Decided {
        let old = self.store.services.get(&id).cloned().ok_or_else(|| missing("service", id))?;
        expect_generation("service", &old.spec.name, expected, old.generation)?;
        if !old.job.as_ref().is_some_and(JobStatus::is_over) {
            return conflict(message!(JobNotOver { name: old.spec.name }));
        }
        self.remove_service_of(id).map(|_| ())
    }

    /// A person who removes a job that runs has ended it.
    pub(super) fn note_removal(&mut self, service: &Service) {
        let running = service.job.as_ref().filter(|status| !status.is_over() && !service.removing);
        let Some(status) = running else { return };
        if let Some(run) = status.cron {
            self.note_end(run, service.id, JobState::Failed, &message!(RunRemoved));
        }
    }
}
