//! Reasons about jobs and crons.

#[rustfmt::skip]
macro_rules! jobs { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    CompletedElsewhere => "its slot has completed elsewhere";
    CronAlreadyDecided { name: String, due: String, last: String } =>
        "cron \"{name}\": {due} was decided before, as {last} was";
    CronFinished => "due no more";
    CronIdTaken { id: String } => "cron id {id} is taken; ask again";
    CronJobHangs { job: String } =>
        "job {job} does not end, and the times after it are left out: orchctl why {job}";
    CronJobPending { cause: Message } => "it has no node yet: {cause}";
    CronJobRunning { jobs: String, overlap: Message } => "job {jobs} goes on; {overlap}";
    CronNextRun { time: String, seconds: String } => "next at {time}, in {seconds} s";
    CronRunActive { name: String, job: String } => "an earlier run of cron \"{name}\" goes on: job \"{job}\"";
    CronRunLate { seconds: String } => "no manager decided in time: it is {seconds} s late";
    CronRunResult { due: String, job: String, state: String } =>
        "the run of {due}{}: {state}",
        when(job, format_args!(" as job {job}"));
    CronRunsMissedOnce { seconds: String } =>
        "what comes while no manager can decide is made up for once, if at most {seconds} s late";
    CronScheduleInvalid { path: String, detail: String } => "{path}: {detail}; declare it anew";
    CronSkipsMissed => "what comes while no manager can decide is left out";
    CronSummary { name: String, schedule: String, zone: String, next: Message } =>
        "cron {name}: \"{schedule}\" in {zone}, {next}";
    CronSuspended => "suspended, so that nothing is due";
    EarlierRunsMissed => "the times before it were missed";
    Failed => "failed";
    JobComplete { name: String, seconds: String, duration: String } =>
        "job {name}: complete for {seconds} s, after {duration}";
    JobConcurrencyReached { active: String, name: String } =>
        "{active} slots of job \"{name}\" run, which is all that may";
    JobDeadlineExceeded { deadline: String, done: String, slots: String } =>
        "its deadline of {deadline} passed: {done} of {slots} slots had completed";
    JobEnded { state: String } => "job {state}";
    JobFailed { name: String, seconds: String, why: Message, progress: Message } =>
        "job {name}: failed {seconds} s ago, because {why}; {progress}";
    JobIncomplete { name: String } => "job \"{name}\" has not completed";
    JobIsOver { name: String, state: String } => "job \"{name}\" is over: {state}";
    JobNodeClosed => "its node takes no task, and is left out";
    JobNodeDown => "its node is down, and is left out";
    JobNodeLost { node: String } => "was on node {node}, which is lost";
    JobNodeNotWanted => "its node takes no task of this job any more";
    JobNotOver { name: String } => "\"{name}\" is no job that is over";
    JobOfRemovedCron { job: String } => "job {job} of a removed cron of this name goes on";
    JobOver { state: String } => "the job is {state}";
    JobRunning { name: String, progress: Message, concurrency: u64, seconds: String } =>
        "job {name}: {progress}{}; it fails in {seconds} s if it is not complete by then",
        when(concurrency, format_args!(", at most {concurrency} at a time"));
    JobSlotActive { name: String } => "a slot of job \"{name}\" runs once at a time";
    JobSlotComplete { slot: String, name: String } => "slot {slot} of job \"{name}\" has completed";
    JobSlotFailed { slot: String, why: Message } => "slot {slot} {why}";
    JobTaskRejected { times: String } => "was refused {times} in a row";
    JobTaskStopped { why: Message } => "was stopped: {why}";
    NodesCompleted { done: String } => "{done} nodes have completed";
    NodesLeftOut { nodes: String, more: u64 } =>
        "left out, as down, paused, drained or outdated: {nodes}{}",
        when(more, format_args!(" and {more} more"));
    NotAJob { name: String } => "service \"{name}\" is no job";
    OverlapAllowed => "what is due runs beside it";
    OverlapForbidden => "while it does, what is due is left out";
    OverlapReplaces => "what is due replaces it";
    PreviousRunActive => "the run before it still goes on";
    PreviousRunsActive { count: String } => "{count} runs before it still go on";
    RunRemoved => "removed while it ran";
    RunReplaced { job: String } => "replaced by {job}";
    RunRequested => "asked for";
    RunsShareVolume { volume: String } =>
        "two runs would write to volume {volume} at once; write forbid, or add \"shared\" to the --mount \
         if the program can do that";
    ScheduleNeverDue { schedule: String } => "\"{schedule}\" never comes";
    SlotsCompleted { done: String, completions: String } => "{done} of {completions} slots have completed";
    TooManyCrons { max: String } => "there are {max} crons, the most there may be; remove some";
}}}
pub(super) use jobs;
