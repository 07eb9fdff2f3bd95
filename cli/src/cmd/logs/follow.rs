//! `logs --follow`: a service's logs over all the tasks that it ever gets.
//!
//! A stream covers the tasks that there were when it was opened. Events tell which tasks run later; each gets a stream
//! of its own. One that broke is opened again behind the last frame that came.

use std::{
    collections::BTreeMap,
    future::Future,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use model::{
    event::{EventKind, ObjectChange, Revision},
    id::{ServiceId, TaskId},
    node::session::{LogFrame, LogOptions},
    request::{ErrorCode, LogSource, Request, ServiceView},
    service::{
        Slot,
        task::{DesiredState, Task, TaskState},
    },
};
use tokio::time::MissedTickBehavior;

use super::{Kept, Printer, Style};
use crate::{
    client::{Client, LogItem, LogStream, WatchItem},
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait,
};

/// Between two attempts to reach a source that broke; its node may be away for hours.
const RETRY: Duration = Duration::from_secs(2);

/// How long the next of the last lines of a container that has ended may take. A stream that is
/// reopened at a cursor stays silent while a busy node reads a long log up to there.
const LAST_LINES: Duration = Duration::from_secs(60);

/// One stream's next frame, and the stream.
type Next = BoxFuture<'static, (LogStream, Result<Option<LogItem>, String>)>;

/// Whose logs are followed.
#[derive(Clone, Copy)]
pub struct Subject {
    service: ServiceId,
    /// Only this replica, whichever tasks it gets.
    slot: Option<Slot>,
    /// Events after this index may tell of tasks that the first plan does not have.
    index: u64,
    /// Tasks that end are looked at as well: one that ends at once may never be told to run.
    ended: bool,
    /// It is a job, or a part of one, whose logs end with it.
    is_job: bool,
}

impl Subject {
    fn has(&self, service: ServiceId, slot: Slot) -> bool {
        service == self.service && self.slot.is_none_or(|only| only == slot)
    }
}

/// Finds out whose logs are meant, `SERVICE` or `SERVICE.SLOT`; to be asked before they are opened,
/// so that no task is missed in between. `None`: a task by its id, whose logs end with its
/// container.
///
/// # Errors
/// Those of the call.
pub async fn subject(client: &Client, of: &str) -> Result<Option<Subject>, Failure> {
    let replica = of.rmatch_indices('.').map(|(at, _)| (&of[..at], Some(&of[at + 1..])));
    for (service, slot) in [(of, None)].into_iter().chain(replica) {
        let (view, index) = match wait::view(client, service.to_owned()).await {
            // A deploy token is refused every other name, whether there is such a service or not.
            Err(failure) if matches!(failure.api, Some(ErrorCode::NotFound | ErrorCode::Denied)) => continue,
            other => other?,
        };
        let is_job = view.service.job.is_some();
        let subject = |slot| Subject { service: view.service.id, slot, index, ended: is_job, is_job };
        match slot.map(|name| slot_named(&view, name)) {
            Some(None) => {}
            slot => return Ok(Some(subject(slot.flatten()))),
        }
    }
    Ok(None)
}

/// A replica by its number, or that of a global service by its node's name.
fn slot_named(view: &ServiceView, name: &str) -> Option<Slot> {
    let of_node = || view.nodes.iter().find(|node| node.name == name).map(|node| Slot::Node(node.id));
    name.parse().ok().map(Slot::Replica).or_else(of_node)
}

/// Follows until the service is removed, or the job is over.
///
/// # Errors
/// The watch was refused, no manager can be reached, or the job is over and nothing of it was read.
pub async fn follow(
    client: &Client,
    subject: Subject,
    options: LogOptions,
    stream: Option<LogStream>,
    printer: Printer,
) -> Result<Code, Failure> {
    client.wait_longer();
    let mut follower = Follower::new(client, options, printer);
    stream.into_iter().for_each(|stream| follower.take_first(stream));
    let mut silent = Progress::new(true);
    tokio::select! {
        removed = follower.follow(subject) => removed?,
        // A job that is gone is told by its event.
        Ok(mut view) = wait::job(client, subject.service, subject.index, false, &mut silent), if subject.is_job => {
            view.tasks.retain(|task| subject.has(task.service, task.slot));
            follower.finish(&view).await?;
            let is_unread = |reading: &Reading| reading.is_broken && !reading.has_lines;
            if !follower.tasks.is_empty() && follower.tasks.values().all(is_unread) {
                return Err(Failure::error("none of the logs can be read now"));
            }
        }
    }
    Ok(Code::DONE)
}

/// Keeps the last lines of every task of a service that starts after an index of the log, for as long as it is polled: a task
/// that a failed rollout stopped has no container any more, and its lines are gone with it.
pub async fn keep(client: &Client, service: ServiceId, index: u64, kept: Kept) {
    let subject = Subject { service, slot: None, index, ended: true, is_job: false };
    let options = LogOptions { follow: true, timestamps: true, ..LogOptions::default() };
    // Lines are a help, not the matter: without them the deployment is followed all the same.
    let _ = follow(client, subject, options, None, Printer::keeping(kept)).await;
    std::future::pending::<()>().await;
}

/// Prints what the tasks of a job write until it has come to its end, and then what is left of it. `done` resolves at the end.
/// Returns the job, and whether all of its lines have come.
///
/// # Errors
/// Those of `done`, and of following.
pub async fn until(
    client: &Client,
    service: ServiceId,
    index: u64,
    style: Style,
    done: impl Future<Output = Result<ServiceView, Failure>>,
) -> Result<(ServiceView, bool), Failure> {
    client.wait_longer();
    let subject = Subject { service, slot: None, index, ended: true, is_job: false };
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let mut follower = Follower::new(client, options, Printer::new(style));
    let mut done = std::pin::pin!(done);
    let view = tokio::select! {
        view = &mut done => view?,
        removed = follower.follow(subject) => {
            removed?;
            done.await?
        }
    };
    follower.finish(&view).await?;
    let mut ran = view.tasks.iter().filter(|task| !task.observed.container.is_empty());
    let is_cut = ran.any(|task| follower.tasks.get(&task.id).is_some_and(Reading::lacks_lines));
    Ok((view, !is_cut))
}

/// How far a task's logs have come.
#[derive(Default)]
struct Reading {
    is_open: bool,
    /// Its last stream did not end by itself, or could not be opened.
    is_broken: bool,
    /// Why its streams have ended since its last line, and whether the user was told.
    problem: Option<(String, bool)>,
    /// The task was told not to run since its stream was opened.
    has_stopped: bool,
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

    /// Notes why a stream ended, and whether to tell it: once, and of a task without lines only
    /// when it lasts, since a new task has no container for a moment.
    fn is_news(&mut self, why: &str) -> bool {
        let known = self.problem.take();
        let was_told = known.as_ref().is_some_and(|(known, was_told)| known == why && *was_told);
        let is_worth_it = self.has_lines || known.is_some();
        self.problem = Some((why.to_owned(), is_worth_it));
        is_worth_it && !was_told
    }
}

struct Follower<'a> {
    client: &'a Client,
    options: LogOptions,
    printer: Printer,
    streams: FuturesUnordered<Next>,
    tasks: BTreeMap<TaskId, Reading>,
}

impl<'a> Follower<'a> {
    fn new(client: &'a Client, options: LogOptions, printer: Printer) -> Self {
        Self { client, options, printer, streams: FuturesUnordered::new(), tasks: BTreeMap::new() }
    }

    fn tasks_that(&self, fits: impl Fn(&Reading) -> bool) -> Vec<TaskId> {
        self.tasks.iter().filter(|(_, reading)| fits(reading)).map(|(task, _)| *task).collect()
    }

    fn has_due(&self) -> bool {
        self.tasks.values().any(Reading::is_due)
    }

    async fn reopen_due(&mut self) -> Result<(), Failure> {
        for task in self.tasks_that(Reading::is_due) {
            self.reopen(task).await?;
        }
        Ok(())
    }

    /// Prints until the service is removed.
    async fn follow(&mut self, subject: Subject) -> Result<(), Failure> {
        let mut watch = self.client.watch(Some(Revision { index: subject.index, ordinal: u32::MAX }));
        let mut retry = tokio::time::interval(RETRY);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some((stream, item)) = self.streams.next() => self.frame(stream, item),
                item = watch.next() => {
                    let WatchItem::Events(events) = item? else { continue };
                    for event in events {
                        match event.kind {
                            EventKind::Service { id, change: ObjectChange::Removed, .. } if id == subject.service => {
                                // A slow reader is behind.
                                self.drain().await;
                                self.warn_of_missing(|reading| reading.is_open);
                                return Ok(());
                            }
                            EventKind::Task { id, service, slot, state, .. } if subject.has(service, slot) => {
                                self.changed(id, state, subject.ended).await?;
                            }
                            _ => {}
                        }
                    }
                }
                _ = retry.tick() => self.reopen_due().await?,
            }
        }
    }

    /// Opens the logs of a task that has something to say in its new state. `ended`: see
    /// [`Subject`].
    async fn changed(&mut self, task: TaskId, state: TaskState, ended: bool) -> Result<(), Failure> {
        use TaskState::{Completed, CrashLoop, Failed, Restarting, Running};
        let speaks =
            state == Running || (ended && matches!(state, Restarting | CrashLoop | Failed | Completed));
        match self.tasks.get_mut(&task) {
            // A reader that is behind still has the stream of the container before.
            Some(reading) if reading.is_open => {
                reading.is_outdated |= speaks && reading.has_stopped;
                reading.has_stopped |= state != Running;
                Ok(())
            }
            _ if speaks => self.reopen(task).await,
            _ => Ok(()),
        }
    }

    /// What the tasks of a job that is over have still to say; a node that is away is not waited for.
    async fn finish(&mut self, view: &ServiceView) -> Result<(), Failure> {
        let ran = |task: &&Task| task.observed.attempt > 0 && task.desired == DesiredState::Running;
        for task in view.tasks.iter().filter(ran) {
            // The events of its last attempt may not have come yet.
            let is_new = !self.tasks.contains_key(&task.id);
            self.tasks.entry(task.id).or_default().is_outdated |= is_new || task.observed.attempt > 1;
        }
        self.drain().await;
        while self.has_due() {
            self.reopen_due().await?;
            if !self.drain().await {
                break;
            }
        }
        self.warn_of_missing(Reading::lacks_lines);
        Ok(())
    }

    fn warn_of_missing(&mut self, lacks_lines: impl Fn(&Reading) -> bool) {
        for task in self.tasks_that(lacks_lines) {
            self.printer.end(task);
            output::warn(format!("the last lines of task {task} may be missing: orchctl logs {task}"));
        }
    }

    /// Prints until no stream is open, or all are silent. Whether a line came.
    async fn drain(&mut self) -> bool {
        let mut has_lines = false;
        while self.tasks.values().any(|reading| reading.is_open)
            && let Ok(Some((stream, item))) = tokio::time::timeout(LAST_LINES, self.streams.next()).await
        {
            has_lines |= matches!(item, Ok(Some(LogItem { frame: LogFrame::Data { .. }, .. })));
            self.frame(stream, item);
        }
        has_lines
    }

    /// Takes the stream that was opened with the user's `--tail` and `--since`.
    fn take_first(&mut self, stream: LogStream) {
        let back = self.options.tail.map(|_| Duration::ZERO).or(self.options.since);
        let since = back.and_then(|back| Instant::now().checked_sub(back));
        self.tasks
            .extend(stream.plan.iter().map(|source| (source.task, Reading { since, ..Reading::default() })));
        self.take(stream);
    }

    fn take(&mut self, stream: LogStream) {
        for source in &stream.plan {
            let reading = self.tasks.entry(source.task).or_default();
            (reading.has_stopped, reading.is_outdated) = (false, false);
            (reading.is_open, reading.is_broken) = (source.missing.is_none(), source.missing.is_some());
        }
        self.printer.add(&stream.plan);
        self.push(stream);
    }

    fn push(&mut self, mut stream: LogStream) {
        self.streams.push(Box::pin(async move {
            let item = stream.next().await;
            (stream, item)
        }));
    }

    fn frame(&mut self, mut stream: LogStream, item: Result<Option<LogItem>, String>) {
        let Ok(Some(LogItem { source, frame })) = item else {
            for source in stream.plan.iter().filter(|source| source.missing.is_none()) {
                self.end(source, true);
            }
            return;
        };
        if let Some(of) = stream.plan.get_mut(source) {
            let reading = self.tasks.entry(of.task).or_default();
            match frame {
                LogFrame::Data { stderr, bytes, cursor } => {
                    (reading.cursor, reading.has_lines, reading.problem) = (cursor, true, None);
                    self.printer.data(of, stderr, &bytes);
                }
                LogFrame::Gap => {
                    self.printer.end(of.task);
                    self.warn_of_gap(of, "its node has dropped old lines");
                }
                LogFrame::End(why) => {
                    // Nobody has asked for lines that are only kept in case of a failure.
                    let is_told = |why: &&String| reading.is_news(why) && !self.printer.is_keeping();
                    if let Some(why) = why.as_ref().filter(is_told) {
                        let LogSource { label, node, .. } = &*of;
                        output::warn(format!(
                            "logs of {label} on {node} are interrupted, trying again: {why}"
                        ));
                    }
                    self.end(of, why.is_some());
                    // The task may get another stream while this one goes on for the others.
                    of.missing = Some(why.unwrap_or_default());
                }
                LogFrame::Found { .. } | LogFrame::Reached(_) => {}
            }
        }
        self.push(stream);
    }

    fn end(&mut self, of: &LogSource, is_broken: bool) {
        let reading = self.tasks.entry(of.task).or_default();
        (reading.is_open, reading.is_broken) = (false, is_broken);
        if reading.has_lines {
            reading.since = Some(Instant::now());
        }
        // Behind a cursor even a line that was begun goes on.
        if !is_broken {
            self.printer.end(of.task);
        }
    }

    fn warn_of_gap(&self, of: &LogSource, why: &str) {
        if !self.printer.is_keeping() {
            output::warn(format!("lines of {} may be missing here: {why}", of.label));
        }
    }

    /// Opens a task's logs from where they ended, or from the beginning for a new one.
    async fn reopen(&mut self, task: TaskId) -> Result<(), Failure> {
        let reading = self.tasks.get(&task);
        let since = reading.and_then(|reading| reading.since).map(|since| since.elapsed());
        let after = Some(reading.and_then(|reading| reading.cursor.clone()).unwrap_or_default());
        let options = LogOptions { tail: None, since, after, ..self.options.clone() };
        match self.client.logs(Request::Logs { of: task.to_string(), options }).await {
            Ok(stream) => self.take(stream),
            // It was forgotten meanwhile: there is nothing to follow.
            Err(failure) if failure.api == Some(ErrorCode::NotFound) => {
                self.printer.end(task);
                if self.tasks.remove(&task).is_some_and(|reading| reading.is_broken)
                    && !self.printer.is_keeping()
                {
                    output::warn(format!("the last lines of task {task} may be missing: it is gone"));
                }
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}
