//! Follows the logs of a service over all the tasks that it ever gets, for `orchctl`, the HTTP API
//! and the Docker API.
//!
//! A request for logs covers the tasks that exist when it is made. Events tell which tasks run later,
//! and each of those gets a request of its own. A stream that broke is opened again at the cursor of
//! its last frame, so that no line is lost or repeated.

mod host;

use std::{
    collections::BTreeMap,
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use model::{
    event::{Event, EventKind, ObjectChange},
    id::{ServiceId, TaskId},
    node::session::{LogFrame, LogOptions},
    request::{LogSource, ServiceView},
    service::{
        Slot,
        task::{DesiredState, Health, Task, TaskState},
    },
};
use tokio::time::MissedTickBehavior;

pub use host::{Host, Logs, Opened, Output, Problem, Warning};

/// Between two attempts to reach a source that broke; its node may be away for hours.
const RETRY: Duration = Duration::from_secs(2);

/// How long the next of the last lines of a container that has ended may take. A stream that is
/// reopened at a cursor stays silent while a busy node reads a long log up to there.
const LAST_LINES: Duration = Duration::from_secs(60);

/// A request for logs, and its next frame.
type Next = (Logs, Option<(usize, LogFrame)>);

/// Whose logs are followed.
#[derive(Debug, Clone, Copy)]
pub struct Subject {
    /// The service.
    pub service: ServiceId,
    /// Only this replica, whichever tasks it gets.
    pub slot: Option<Slot>,
    /// Also open the logs of a task when it ends: one that ends at once may never be reported as running.
    pub with_ended: bool,
}

impl Subject {
    fn has(&self, service: ServiceId, slot: Slot) -> bool {
        service == self.service && self.slot.is_none_or(|only| only == slot)
    }
}

/// The next events of the cluster.
pub enum Events {
    /// These follow the previous ones without a gap.
    Next(Vec<Event>),
    /// Some events were missed.
    Gap,
}

/// How far a task's logs have come.
#[derive(Default)]
struct Reading {
    source: Option<LogSource>,
    is_open: bool,
    /// Its last stream did not end by itself, or could not be opened.
    is_broken: bool,
    /// Why its streams have ended since its last line, and whether the reader was told.
    problem: Option<(String, bool)>,
    /// The task was reported as not running since its stream was opened.
    has_stopped: bool,
    /// Its health, if its last event said that it runs.
    reported: Option<Health>,
    /// It may have a container that is newer than its stream.
    is_outdated: bool,
    has_lines: bool,
    /// That of the last frame.
    cursor: Option<String>,
    /// Where there is no cursor, lines are wanted from then on; `None`: all.
    since: Option<Instant>,
}

impl Reading {
    /// Whether it is to be opened again.
    fn is_due(&self) -> bool {
        !self.is_open && (self.is_broken || self.is_outdated)
    }

    /// Whether its stream has not come to its own end.
    fn lacks_lines(&self) -> bool {
        self.is_open || self.is_broken
    }

    /// Notes why a stream ended, and returns whether to tell the reader: once, and for a task without
    /// lines only when it lasts, since a new task has no container for a moment.
    fn is_news(&mut self, why: &str) -> bool {
        let known = self.problem.take();
        let was_told = known.as_ref().is_some_and(|(known, was_told)| known == why && *was_told);
        let is_worth_it = self.has_lines || known.is_some();
        self.problem = Some((why.to_owned(), is_worth_it));
        is_worth_it && !was_told
    }
}

/// Follows the logs of one subject.
pub struct Follower<H> {
    host: H,
    subject: Subject,
    options: LogOptions,
    streams: FuturesUnordered<BoxFuture<'static, Next>>,
    tasks: BTreeMap<TaskId, Reading>,
}

impl<H: Host> Follower<H> {
    /// `first`: the request that was made with `options`, if tasks exist already.
    pub fn new(host: H, subject: Subject, options: LogOptions, first: Option<Logs>) -> Self {
        let back = options.tail.map(|_| Duration::ZERO).or(options.since);
        let since = back.and_then(|back| Instant::now().checked_sub(back));
        let sources = first.iter().flat_map(|first| &first.sources);
        let tasks = sources.map(|source| (source.task, Reading { since, ..Reading::default() })).collect();
        let mut follower = Self { host, subject, options, streams: FuturesUnordered::new(), tasks };
        first.into_iter().for_each(|first| follower.take(first));
        follower
    }

    /// Emits lines until the service is removed. `events` must begin before the first request was made.
    ///
    /// # Errors
    /// Those of the host and of `events`.
    pub async fn follow(
        &mut self,
        events: impl Stream<Item = Result<Events, H::Error>>,
    ) -> Result<(), H::Error> {
        let mut events = pin!(events.fuse());
        let mut retry = tokio::time::interval(RETRY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (host, streams) = (&self.host, &mut self.streams);
            tokio::select! {
                            Some(next) = async { host.ready().await; streams.next().await } => self.frame(next),
                            Some(events) = events.next() => {
                                if self.is_removed_by(events?).await? {
                                    // A slow reader is behind.
                                    self.drain().await;
                                    // A task that was stopped before it had a container has an error, and no lines.
            self.warn_of_unfinished(|it| it.is_open || (it.is_broken && (it.has_lines || it.problem.is_none())));
                                    return Ok(());
                                }
                            }
                            _ = retry.tick() => self.reopen_due().await?,
                        }
        }
    }

    /// Emits the remaining lines of a job that is over. A node that is away is not waited for.
    ///
    /// # Errors
    /// Those of the host.
    pub async fn finish(&mut self, view: &ServiceView) -> Result<(), H::Error> {
        let subject = self.subject;
        let has_run = |task: &&Task| {
            subject.has(task.service, task.slot)
                && task.observed.attempt > 0
                && task.desired == DesiredState::Running
        };
        for task in view.tasks.iter().filter(has_run) {
            // The events of its last attempt may not have come yet.
            let is_new = !self.tasks.contains_key(&task.id);
            self.tasks.entry(task.id).or_default().is_outdated |= is_new || task.observed.attempt > 1;
        }
        self.drain().await;
        while self.tasks.values().any(Reading::is_due) {
            self.reopen_due().await?;
            if !self.drain().await {
                break;
            }
        }
        self.warn_of_unfinished(Reading::lacks_lines);
        Ok(())
    }

    /// Whether a task's last lines have not come.
    pub fn lacks_lines_of(&self, task: TaskId) -> bool {
        self.tasks.get(&task).is_some_and(Reading::lacks_lines)
    }

    /// Whether there are tasks, and the logs of none could be read.
    pub fn has_read_nothing(&self) -> bool {
        !self.tasks.is_empty() && self.tasks.values().all(|reading| reading.is_broken && !reading.has_lines)
    }

    /// Opens the logs that events call for, and returns whether the service was removed.
    async fn is_removed_by(&mut self, events: Events) -> Result<bool, H::Error> {
        let subject = self.subject;
        let Events::Next(events) = events else {
            let Some(view) = self.host.view(subject.service).await? else { return Ok(true) };
            for task in view.tasks {
                if subject.has(task.service, task.slot) && task.is_active() {
                    // It may have been restarted meanwhile.
                    self.tasks.entry(task.id).and_modify(|reading| reading.has_stopped = true);
                    self.changed(task.id, task.observed.state, task.observed.health).await?;
                }
            }
            return Ok(false);
        };
        for event in events {
            match event.kind {
                EventKind::Service { id, change: ObjectChange::Removed, .. } if id == subject.service => {
                    return Ok(true);
                }
                EventKind::Task { id, service, slot, state, health, .. } if subject.has(service, slot) => {
                    self.changed(id, state, health).await?;
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// Opens the logs of a task that may have output in its new state.
    async fn changed(&mut self, task: TaskId, state: TaskState, health: Health) -> Result<(), H::Error> {
        use TaskState::{Completed, CrashLoop, Failed, Restarting, Running};
        let has_ended = matches!(state, Restarting | CrashLoop | Failed | Completed);
        let has_output = state == Running || (self.subject.with_ended && has_ended);
        if has_output && !self.tasks.get(&task).is_some_and(|reading| reading.is_open) {
            self.reopen(task).await?;
        } else if let Some(reading) = self.tasks.get_mut(&task).filter(|reading| reading.is_open) {
            // A reader that is behind still has the stream of the container before. After a quick
            // restart the event differs from the last one in nothing, or in that its check begins again.
            let is_restart =
                reading.reported.is_some_and(|before| before == health || health == Health::Starting);
            reading.is_outdated |= has_output && (reading.has_stopped || is_restart);
            reading.has_stopped |= state != Running;
        }
        self.tasks.entry(task).and_modify(|reading| reading.reported = (state == Running).then_some(health));
        Ok(())
    }

    async fn reopen_due(&mut self) -> Result<(), H::Error> {
        let due: Vec<TaskId> =
            self.tasks.iter().filter(|(_, it)| it.is_due()).map(|(task, _)| *task).collect();
        for task in due {
            self.reopen(task).await?;
        }
        Ok(())
    }

    /// Opens a task's logs from where they ended, or from the beginning for a new task.
    async fn reopen(&mut self, task: TaskId) -> Result<(), H::Error> {
        let reading = self.tasks.get(&task);
        let since = reading.and_then(|reading| reading.since).map(|since| since.elapsed());
        let after = Some(reading.and_then(|reading| reading.cursor.clone()).unwrap_or_default());
        let options = LogOptions { tail: None, since, after, ..self.options.clone() };
        match self.host.open(task, options).await? {
            Opened::Logs(logs) => self.take(logs),
            Opened::Later => {
                let reading = self.tasks.entry(task).or_default();
                let (label, node) = (task.to_string(), String::new());
                reading.source.get_or_insert(LogSource { stream: None, task, label, node, missing: None });
                reading.is_broken = true;
            }
            Opened::Gone => {
                self.host.emit(Output::EndOfLine(task));
                if let Some(Reading { source: Some(source), is_broken: true, .. }) = &self.tasks.remove(&task)
                {
                    self.host.emit(Output::Warning(Warning { source, problem: Problem::TaskGone }));
                }
            }
        }
        Ok(())
    }

    fn warn_of_unfinished(&mut self, is_unfinished: fn(&Reading) -> bool) {
        for source in self.tasks.values().filter(|it| is_unfinished(it)).filter_map(|it| it.source.as_ref()) {
            self.host.emit(Output::EndOfLine(source.task));
            self.host.emit(Output::Warning(Warning { source, problem: Problem::Unfinished }));
        }
    }

    /// Emits until no stream is open, or all are silent. Returns whether a line came.
    async fn drain(&mut self) -> bool {
        let mut has_lines = false;
        while self.tasks.values().any(|reading| reading.is_open) {
            self.host.ready().await;
            let Ok(Some(next)) = tokio::time::timeout(LAST_LINES, self.streams.next()).await else { break };
            has_lines |= matches!(next.1, Some((_, LogFrame::Data { .. })));
            self.frame(next);
        }
        has_lines
    }

    fn take(&mut self, logs: Logs) {
        for source in &logs.sources {
            let reading = self.tasks.entry(source.task).or_default();
            reading.source = Some(source.clone());
            (reading.has_stopped, reading.is_outdated) = (false, false);
            (reading.is_open, reading.is_broken) = (source.missing.is_none(), source.missing.is_some());
        }
        self.host.emit(Output::Sources(&logs.sources));
        self.await_frame(logs);
    }

    fn await_frame(&mut self, mut logs: Logs) {
        self.streams.push(Box::pin(async move {
            let frame = logs.frames.next().await;
            (logs, frame)
        }));
    }

    fn frame(&mut self, (mut logs, frame): Next) {
        let Some((position, frame)) = frame else {
            for source in logs.sources.iter().filter(|source| source.missing.is_none()) {
                self.end(source.task, true);
            }
            return;
        };
        if let Some(source) = logs.sources.get_mut(position) {
            let reading = self.tasks.entry(source.task).or_default();
            match frame {
                LogFrame::Data { stderr, bytes, cursor } => {
                    (reading.cursor, reading.has_lines, reading.problem) = (cursor, true, None);
                    self.host.emit(Output::Data { source, stderr, bytes: &bytes });
                }
                LogFrame::Gap => {
                    self.host.emit(Output::EndOfLine(source.task));
                    self.host.emit(Output::Warning(Warning { source, problem: Problem::Dropped }));
                }
                LogFrame::End(why) => {
                    if let Some(why) = why.as_deref().filter(|why| reading.is_news(why)) {
                        self.host
                            .emit(Output::Warning(Warning { source, problem: Problem::Interrupted(why) }));
                    }
                    self.end(source.task, why.is_some());
                    // The task may get another stream while this one goes on for the others.
                    source.missing = Some(why.unwrap_or_default());
                }
                LogFrame::Found { .. } | LogFrame::Reached(_) => {}
            }
        }
        self.await_frame(logs);
    }

    fn end(&mut self, task: TaskId, is_broken: bool) {
        let reading = self.tasks.entry(task).or_default();
        (reading.is_open, reading.is_broken) = (false, is_broken);
        if reading.has_lines {
            reading.since = Some(Instant::now());
        }
        // After a cursor, even a line that was begun goes on.
        if !is_broken {
            self.host.emit(Output::EndOfLine(task));
        }
    }
}
