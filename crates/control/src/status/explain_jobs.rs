//! Why a job or a cron is as it is, in sentences.

use jiff::{Timestamp, tz::TimeZoneDatabase};
use model::{
    message,
    request::Waiting,
    service::{
        Mode, Service,
        cron::{Cron, CronRun, Missed, Overlap, RunState},
        job::{JobState, JobStatus},
        task::TaskState,
    },
    status::{Message, ReasonCode, SubjectKind, optional},
    time::ClusterTime,
};
use store::Store;

/// How a job stands; `None` when the service is none.
pub(crate) fn job_summary(store: &Store, service: &Service) -> Option<Message> {
    let (policy, status) = (service.spec.job.as_ref()?, service.job.as_ref()?);
    let name = &service.spec.name;
    let done = completed(store, service);
    let of = match service.spec.mode {
        Mode::Replicated(completions) => message!(SlotsCompleted { done, completions }),
        Mode::Global => message!(NodesCompleted { done }),
    };
    Some(match (status.state, status.ended) {
        (JobState::Running, _) | (_, None) => {
            let left = status.deadline.since(store.time()).as_secs();
            message!(JobRunning { name, progress: of, concurrency: policy.concurrency, seconds: left })
        }
        (JobState::Complete, Some(ended)) => {
            message!(JobComplete { name, seconds: ago(store, ended), duration: took(status, ended) })
                .and(&status.message)
        }
        (JobState::Failed, Some(ended)) => {
            let why = &status.message;
            message!(JobFailed { name, seconds: ago(store, ended), why, progress: of })
        }
    })
}

fn completed(store: &Store, service: &Service) -> usize {
    let mut slots: Vec<_> = store
        .tasks_of_service(service.id)
        .filter(|task| task.observed.state == TaskState::Completed)
        .map(|task| task.slot)
        .collect();
    slots.dedup();
    slots.len()
}

fn took(status: &JobStatus, ended: ClusterTime) -> String {
    format!("{} s", ended.since(status.begun).as_secs())
}

fn ago(store: &Store, at: ClusterTime) -> u64 {
    store.time().since(at).as_secs()
}

/// A cron: when it is due, what became of its last runs.
pub(crate) fn cron(store: &Store, cron: &Cron) -> Vec<Message> {
    let spec = &cron.spec;
    let when = match cron.next {
        Some(next) => {
            let wait = next.since(store.time()).as_secs();
            message!(CronNextRun { time: local(next, &spec.zone), seconds: wait })
        }
        None if spec.suspended => message!(CronSuspended),
        None => message!(CronFinished),
    };
    let mut lines =
        vec![message!(CronSummary { name: spec.name, schedule: spec.schedule, zone: spec.zone, next: when })];
    let running: Vec<&str> = store.running_jobs(cron).map(|service| service.spec.name.as_str()).collect();
    if !running.is_empty() {
        let meanwhile = match spec.overlap {
            Overlap::Forbid => message!(OverlapForbidden),
            Overlap::Allow => message!(OverlapAllowed),
            Overlap::Replace => message!(OverlapReplaces),
        };
        lines.push(message!(CronJobRunning { jobs: running.join(", "), overlap: meanwhile }));
        let mut tasks = store.running_jobs(cron).flat_map(|job| store.tasks_of_service(job.id));
        let pending = tasks.find_map(|task| task.pending.as_ref().filter(|_| task.is_active()));
        lines.extend(pending.map(|pending| message!(CronJobPending { cause: pending.message })));
    }
    lines.push(match spec.missed {
        Missed::Skip => message!(CronSkipsMissed),
        Missed::RunOnce(late) => message!(CronRunsMissedOnce { seconds: late.as_secs() }),
    });
    lines.extend(cron.runs.iter().rev().take(3).map(|run| run_sentence(cron, run)));
    lines
}

fn run_sentence(cron: &Cron, run: &CronRun) -> Message {
    let (due, job) = (local(run.due, &cron.spec.zone), optional(run.job.as_ref().map(|(_, name)| name)));
    message!(CronRunResult { due, job, state: run.state }).because(&run.message)
}

/// A cron with a run that has failed, or whose time passed without one, until a later one
/// completes; or with a run that hangs.
pub fn waiting_cron(cron: &Cron) -> Option<Waiting> {
    let is_bad = |run: &&CronRun| match run.state {
        RunState::Failed => true,
        // What is left out for an overlap was declared so.
        RunState::Skipped => run.decided.since(run.due) > cron.spec.missed.patience(),
        RunState::Complete | RunState::Running => false,
    };
    let end = |run: &CronRun| run.ended.unwrap_or(run.decided);
    // Where runs overlap, an older one may complete after a newer one has failed.
    let is_mended = |bad: &CronRun| {
        let mut complete = cron.runs.iter().filter(|run| run.state == RunState::Complete);
        complete.any(|run| run.due >= bad.due && end(run) >= end(bad))
    };
    // Whoever has suspended it knows, and no later run would come.
    let is_known = |run: &CronRun| cron.spec.suspended && end(run) <= cron.updated;
    let bad = cron.runs.iter().filter(is_bad).filter(|run| !is_mended(run) && !is_known(run));
    let last = bad.max_by_key(|run| end(run));
    // As with a run of its own that hangs, from the second time on.
    let held = cron
        .runs
        .iter()
        .rev()
        .take_while(|run| run.message.is(ReasonCode::JobOfRemovedCron) && !is_known(run));
    let last = last.or_else(|| Vec::from_iter(held).into_iter().nth_back(1));
    let (why, since) = last.map(|run| (run_sentence(cron, run), end(run))).or_else(|| hangs(cron))?;
    Some(Waiting::new(SubjectKind::Cron.named(&cron.spec.name), why, since))
}

/// That a run has cost two times and more, and takes twice as long as any complete one on record;
/// and since when. Its deadline may be a day away.
fn hangs(cron: &Cron) -> Option<(Message, ClusterTime)> {
    let running = cron.runs.iter().rposition(|run| run.state == RunState::Running)?;
    let (run, later) = (&cron.runs[running], &cron.runs[running + 1..]);
    let complete = cron.runs.iter().filter(|run| run.state == RunState::Complete);
    let usual = complete.filter_map(|run| Some(run.ended?.since(run.decided))).max().unwrap_or_default();
    let skipped = later.iter().filter(|later| later.state == RunState::Skipped);
    let since = skipped.skip(1).map(|later| later.decided).find(|at| at.since(run.decided) > 2 * usual)?;
    let job = &run.job.as_ref()?.1;
    Some((message!(CronJobHangs { job }), since))
}

/// A time as the clocks of a place show it.
fn local(at: ClusterTime, zone: &str) -> String {
    let stamp = i64::try_from(at.0).ok().and_then(|micros| Timestamp::from_microsecond(micros).ok());
    let zone = TimeZoneDatabase::bundled().get(zone);
    match (stamp, zone) {
        (Some(stamp), Ok(zone)) => stamp.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M %Z").to_string(),
        _ => at.to_string(),
    }
}
