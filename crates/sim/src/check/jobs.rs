//! Jobs and crons: each slot completes once, no more run at a time than may, every job ends within its bound and stays ended; each time of
//! a cron is decided on once, makes at most one job, and makes one when its policy says so.

use std::{collections::BTreeMap, time::Duration};

use model::{
    id::{CronId, ServiceId, TaskId},
    service::{
        Mode, Service, Slot,
        cron::{Cron, CronRun, Overlap, RunState},
        job::{JobState, JobStatus, OnLost},
        task::TaskState,
    },
    status::ReasonCode,
    time::ClusterTime,
};
use store::Store;

use crate::{
    engine::Happening,
    knobs::FaultProfile,
    queue::{SEC, Time},
    world::{Phase, World},
};

/// From a deadline, or the time of a cron, to its decision: an election and a slow disk, while nothing else is disturbed.
const SLACK: Time = 10 * SEC;
/// A job whose node fell silent around its deadline is waited for so long.
const SILENCE: Duration = Duration::from_secs(30);
const MINUTE: u64 = 60_000_000;
/// A time of a cron waits so long for the run before, if its deadline is that near.
const MAKES_WAY: Duration = Duration::from_secs(30);

/// What is remembered of what may be forgotten.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// The job of each time of each cron.
    made: BTreeMap<(CronId, ClusterTime), ServiceId>,
    /// The task that has begun each slot of jobs that must not run twice.
    begun: BTreeMap<(ServiceId, Slot), TaskId>,
}

impl World {
    /// A container was started: of a job with `--on-lost fail`, only one task of a slot has any.
    pub(super) fn check_once(&mut self, happening: &Happening) {
        let Some((labels, store)) = happening.labels.zip(self.checks.frontier.as_ref()) else { return };
        let runs_once =
            |service: &&Service| service.spec.job.as_ref().is_some_and(|job| job.on_lost == OnLost::Fail);
        let Some(service) = store.service(labels.service).filter(runs_once) else { return };
        let Some(slot) = self.checks.slots.get(&labels.task) else { return };
        let first = *self.checks.jobs.begun.entry(*slot).or_insert(labels.task);
        if first != labels.task {
            let name = service.spec.name.clone();
            let what = format!("job {name} must not run twice, and {} began after {first}", labels.task);
            self.violate("J1", what, vec![name]);
        }
    }

    /// The state has changed.
    pub(crate) fn check_jobs(&mut self, before: &Store, store: &Store) {
        let jobs = store.services().filter(|service| service.job.is_some());
        let mut wrong = jobs.filter_map(|service| {
            let what = limits(before, store, service).or_else(|| course(before, store, service))?;
            Some((format!("job {}: {what}", service.spec.name), service.spec.name.clone()))
        });
        let wrong = wrong.next();
        if let Some((what, name)) = wrong {
            return self.violate("J1", what, vec![name]);
        }
        let wrong = store.crons().find_map(|cron| {
            let what = runs(cron).or_else(|| overlap(store, cron)).or_else(|| decided(before, cron))?;
            Some((format!("cron {}: {what}", cron.spec.name), cron.spec.name.clone()))
        });
        if let Some((what, name)) = wrong.or_else(|| self.made_twice(store)) {
            return self.violate("J2", what, vec![name]);
        }
        let ended = |service: &&Service| service.job.as_ref().is_some_and(JobStatus::is_over);
        let running = |service: &&Service| {
            before.service(service.id).and_then(|old| old.job.as_ref()).is_some_and(|old| !old.is_over())
        };
        for service in store.services().filter(ended).filter(running) {
            let complete = service.job.as_ref().is_some_and(|job| job.state == JobState::Complete);
            self.checks.count(if complete { "jobs completed" } else { "jobs failed" });
        }
    }

    fn made_twice(&mut self, store: &Store) -> Option<(String, String)> {
        let of_cron = store.services().filter_map(|service| Some((service, service.job.as_ref()?.cron?)));
        for (service, run) in of_cron {
            let made = &mut self.checks.jobs.made;
            let before = made.len();
            let first = *made.entry((run.cron, run.due)).or_insert(service.id);
            if made.len() > before {
                self.checks.count("jobs of crons");
            }
            if first != service.id {
                let name = &service.spec.name;
                return Some((
                    format!("jobs {first} and {} ({name}) are of one time", service.id),
                    name.clone(),
                ));
            }
        }
        None
    }

    /// Twice a second: is anything late although nothing is disturbed?
    pub(crate) fn check_jobs_end(&mut self) {
        let now = self.now();
        let quiet = match (self.knobs.profile, self.phase) {
            (_, Phase::Calm(since)) => since,
            (FaultProfile::Calm, Phase::Storm) => self.checks.began(),
            _ => return,
        };
        if now < quiet + SLACK {
            return;
        }
        let Some(store) = self.checks.frontier() else { return };
        // Judged by the cluster's own time as well: it may be behind, where nothing is committed.
        let slack = Duration::from_nanos(SLACK);
        let late = store.services().find_map(|service| {
            let status = service.job.as_ref().filter(|status| !status.is_over() && !service.removing)?;
            let mut nodes = store.tasks_of_service(service.id).filter_map(|task| store.node(task.node?));
            let was_silent =
                nodes.any(|node| node.since > status.begun && status.deadline < node.since + SILENCE);
            let waits = if was_silent { SILENCE } else { Duration::ZERO };
            (status.deadline + waits + slack < store.time()).then(|| service.spec.name.clone())
        });
        let asleep = store.crons().find_map(|cron| {
            let due = cron.next?;
            let mut jobs =
                cron.runs.iter().filter_map(|run| store.service(run.job.as_ref()?.0)?.job.as_ref());
            let ends = jobs.any(|job| job.deadline < due + MAKES_WAY && due < job.deadline + MAKES_WAY);
            // One that is not kept is gone a moment before the cron looks again.
            let ends = ends
                || cron
                    .runs
                    .iter()
                    .any(|run| run.ended.is_some_and(|end| store.time() < end + slack && due < end));
            let waits = if ends && cron.spec.overlap == Overlap::Forbid { MAKES_WAY } else { Duration::ZERO };
            (due + waits + slack < store.time()).then(|| cron.spec.name.clone())
        });
        if let Some(name) = late {
            self.violate("J1", format!("job {name} goes on beyond its deadline"), vec![name]);
        } else if let Some(name) = asleep {
            self.violate("J2", format!("a time of cron {name} has come, and nobody decides"), vec![name]);
        }
    }
}

/// Slots that run, and slots that have completed.
fn limits(before: &Store, store: &Store, service: &Service) -> Option<String> {
    let policy = service.spec.job.as_ref()?;
    let active = store.tasks_of_service(service.id).filter(|task| task.is_active()).count();
    if policy.concurrency > 0 && active > policy.concurrency as usize {
        return Some(format!("{active} run at a time, {} may", policy.concurrency));
    }
    let new = store.tasks_of_service(service.id).filter(|task| before.task(task.id).is_none());
    new.into_iter().find_map(|task| {
        let done = |slot| {
            before.tasks_of_slot(service.id, slot).any(|task| task.observed.state == TaskState::Completed)
        };
        if done(task.slot) {
            return Some(format!("slot {} runs again, which had completed", task.slot));
        }
        let over = before.service(service.id)?.job.as_ref()?.is_over();
        over.then(|| format!("task {} was made after its end", task.id))
    })
}

/// A job ends once, and complete only when it is.
fn course(before: &Store, store: &Store, service: &Service) -> Option<String> {
    let status = service.job.as_ref()?;
    let was = before.service(service.id)?.job.as_ref()?;
    if was.is_over() && was != status {
        return Some(format!("was {} and is {}", was.state, status.state));
    }
    if was.is_over() || status.state != JobState::Complete {
        return None;
    }
    let Mode::Replicated(completions) = service.spec.mode else { return None };
    let done = |slot| {
        let mut tasks = store.tasks_of_slot(service.id, Slot::Replica(slot));
        tasks.any(|task| task.observed.state == TaskState::Completed)
    };
    let missing = (1..=completions).find(|slot| !done(*slot))?;
    Some(format!("is complete without slot {missing}"))
}

/// Every time once, in order; those that people asked for have no time of their own.
fn runs(cron: &Cron) -> Option<String> {
    let due: Vec<ClusterTime> = scheduled(cron).map(|run| run.due).collect();
    if let Some(pair) = due.windows(2).find(|pair| pair[0] >= pair[1]) {
        return Some(format!("{} was decided after {}", pair[1], pair[0]));
    }
    scheduled(cron).find_map(|run| {
        let late = run.decided.since(run.due);
        let patience = cron.spec.missed.patience();
        let skipped = run.state == RunState::Skipped && run.message.is(ReasonCode::CronRunLate);
        if cron.updated > run.decided {
            // Of an older declaration.
            return None;
        }
        match run.job {
            Some(_) if late > patience + Duration::from_nanos(SLACK) => {
                Some(format!("{} ran {late:?} late", run.due))
            }
            None if skipped && late < patience => Some(format!("{} was left out, {late:?} late", run.due)),
            _ => None,
        }
    })
}

fn scheduled(cron: &Cron) -> impl Iterator<Item = &CronRun> {
    cron.runs.iter().filter(|run| run.due.0.is_multiple_of(MINUTE))
}

fn overlap(store: &Store, cron: &Cron) -> Option<String> {
    let most = match cron.spec.overlap {
        Overlap::Forbid | Overlap::Replace => 1,
        Overlap::Allow => return None,
    };
    // Those of an older declaration may go on together.
    let ours = store.running_jobs(cron).filter(|job| job.created > cron.updated).count();
    (ours > most).then(|| format!("{ours} runs go on at a time"))
}

/// What lies between two decisions is one minute, or there is a word about it.
fn decided(before: &Store, cron: &Cron) -> Option<String> {
    let old =
        before.cron(cron.id).filter(|old| old.updated == cron.updated && old.decided != cron.decided)?;
    if cron.decided < old.decided {
        return Some(format!("{} was decided after {}", cron.decided, old.decided));
    }
    let last = scheduled(cron).last()?;
    let passed = cron.decided.0 / MINUTE - old.decided.0 / MINUTE;
    let told = last.message.has(ReasonCode::EarlierRunsMissed) || last.message.has(ReasonCode::CronRunLate);
    let steps = scheduled(cron).filter(|run| run.due > old.decided).count() as u64;
    let overlaps = [
        ReasonCode::PreviousRunActive,
        ReasonCode::PreviousRunsActive,
        ReasonCode::JobOfRemovedCron,
        ReasonCode::CronRunActive,
    ];
    (passed > steps && !told && !overlaps.into_iter().any(|code| last.message.has(code)))
        .then(|| format!("{passed} minutes passed to {}, and {steps} were decided", cron.decided))
}
