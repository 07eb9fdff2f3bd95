//! Crons: what happens when a time has come, and which ended jobs are kept.
//!
//! The state says which time is next; it has come when the cluster's time has. One decision names that time, what happens, and the next
//! one. Of times that came while nobody decided only the last can still run, and only if it is not too late: however long the managers
//! were away, one cron makes one job when they are back.

use std::time::Duration;

use model::{
    command::Decision,
    id::{CronId, ServiceId},
    message,
    service::{
        Service,
        cron::{Cron, CronStep, MAX_BESIDE, Overlap, RunState},
        job::{JobState, JobStatus},
        task::Task,
    },
    status::Message,
    time::ClusterTime,
};
use planted::Bug;

use crate::{
    jobs::schedule::Schedule,
    pass::{Key, Pass},
    reconcile::job::{STAYS, is_ending},
    reports,
};

/// For how long a run waits for the one before to be stopped; well within the minute that it may be
/// late.
const MAKES_WAY: Duration = Duration::from_secs(30);

/// Looks at a cron.
pub(crate) fn look(pass: &mut Pass<'_>, id: CronId) {
    let store = pass.store;
    let Some(cron) = store.cron(id) else { return };
    forget_jobs(pass, cron);
    let Some(mut due) = cron.next.filter(|_| !cron.spec.suspended) else { return };
    if let [only] = &cron.runs[..]
        && planted::is(Bug::CronRunsTwice)
    {
        due = only.due;
    }
    if due > pass.now {
        return pass.wake(due, Key::Cron(id));
    }
    if store.running_jobs(cron).any(|job| reports::are_awaited(pass, job, Key::Cron(id))) {
        return;
    }
    if is_making_way(pass, cron, due) || store.running_jobs(cron).any(|job| is_ending(pass, job)) {
        return pass.wake(pass.now + Duration::from_secs(1), Key::Cron(id));
    }
    let (due, next, step) = decide(pass, cron, due);
    let expected = cron.generation;
    pass.decisions.push(Decision::RunCron { cron: id, expected, due, next, step });
}

/// Whether the run before is being ended by its deadline just now. With the default, a nightly run
/// that hangs has it moments after the next one is due, and must not cost that night too.
fn is_making_way(pass: &Pass<'_>, cron: &Cron, due: ClusterTime) -> bool {
    let ends = |job: &&Service| {
        let is_near = |job: &JobStatus| job.deadline < due + MAKES_WAY && due < job.deadline + MAKES_WAY;
        job.job.as_ref().is_some_and(is_near)
    };
    let runs = |job: &Service| pass.store.tasks_of_service(job.id).any(Task::may_have_container);
    let jobs = cron.runs.iter().filter_map(|run| pass.store.service(run.job.as_ref()?.0));
    cron.spec.overlap == Overlap::Forbid && pass.now < due + MAKES_WAY && jobs.filter(ends).any(runs)
}

fn decide(
    pass: &mut Pass<'_>,
    cron: &Cron,
    due: ClusterTime,
) -> (ClusterTime, Option<ClusterTime>, CronStep) {
    let skip = |message: Message| CronStep::Skip { message };
    let schedule = match Schedule::parse(&cron.spec.schedule, &cron.spec.zone) {
        Ok(schedule) => schedule,
        Err((path, wrong)) => {
            return (due, None, skip(message!(CronScheduleInvalid { path, detail: wrong })));
        }
    };
    let next = schedule.next(pass.now);
    let Some(last) = newest(pass, cron, &schedule, due) else {
        let late = pass.now.since(due).as_secs();
        return (due, next, skip(message!(CronRunLate { seconds: late })));
    };
    let missed = (last != due).then(|| message!(EarlierRunsMissed));
    let skip = |why: Message| skip(why.and(missed.clone()));
    if cron.spec.overlap == Overlap::Forbid
        && let Some(run) = pass.store.run_of_former_cron(cron)
    {
        return (last, next, skip(message!(JobOfRemovedCron { job: run.spec.name })));
    }
    let running: Vec<ServiceId> = pass.store.running_jobs(cron).map(|service| service.id).collect();
    let beside = match cron.spec.overlap {
        Overlap::Forbid => 1,
        Overlap::Allow => MAX_BESIDE,
        Overlap::Replace => usize::MAX,
    };
    if running.len() >= beside && !planted::is(Bug::CronOverlaps) {
        let message = match running.len() {
            1 => message!(PreviousRunActive),
            many => message!(PreviousRunsActive { count: many }),
        };
        return (last, next, skip(message));
    }
    let replaces = if cron.spec.overlap == Overlap::Replace { running } else { Vec::new() };
    let message = missed.unwrap_or_default();
    (last, next, CronStep::Start { job: ServiceId(pass.ids.next()), replaces, message, refusal: None })
}

/// The newest time that has come and is not too late.
fn newest(pass: &Pass<'_>, cron: &Cron, schedule: &Schedule, due: ClusterTime) -> Option<ClusterTime> {
    let patience = cron.spec.missed.patience();
    let earliest =
        ClusterTime(pass.now.0.saturating_sub(u64::try_from(patience.as_micros()).unwrap_or(u64::MAX)));
    let later = schedule.last(due.max(ClusterTime(earliest.0.saturating_sub(1))), pass.now);
    later.or_else(|| Some(due).filter(|due| *due >= earliest))
}

/// Ended jobs beyond those that are kept, oldest first.
fn forget_jobs(pass: &mut Pass<'_>, cron: &Cron) {
    for (state, kept) in
        [(JobState::Complete, cron.spec.keep_complete), (JobState::Failed, cron.spec.keep_failed)]
    {
        let ended = cron.runs.iter().filter(|run| run.state == RunState::from(state));
        let ended = ended.filter_map(|run| pass.store.service(run.job.as_ref()?.0));
        let ended =
            ended.filter(|service| !service.removing && service.job.as_ref().is_some_and(JobStatus::is_over));
        let ended: Vec<_> = ended.collect();
        let excess = ended.len().saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX));
        for service in ended.into_iter().take(excess) {
            let goes = service.job.as_ref().and_then(|job| job.ended).map(|ended| ended + STAYS);
            if let Some(at) = goes.filter(|at| *at > pass.now) {
                pass.wake(at, Key::Cron(cron.id));
                continue;
            }
            let (service, expected) = (service.id, service.generation);
            pass.decisions.push(Decision::RemoveJob { service, expected });
        }
    }
}
