//! `docker service logs --follow`: a service's logs over all the containers that it ever gets.
//!
//! A stream of logs covers the containers that there were when it was opened. Docker's client never
//! asks again, so the manager opens one for each later container, and again where one broke.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use futures_util::{
    Stream, StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use model::{
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{
        NodeState,
        session::{LogFrame, LogOptions},
    },
    request::{ApiError, ErrorCode, LogSource, Request, Response, ServiceView},
    service::{
        job::JobStatus,
        task::{Task, TaskState},
    },
};
use tokio::time::Interval;

use crate::http::Caller;

/// Between two looks at the service's tasks, in this manager's own state.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// So many times a task that has ended is asked for lines that did not come.
const LAST_TRIES: u32 = 30;
/// After so many the client is told that a task's logs cannot be read for now.
const SILENT_FAILURES: u32 = 5;

/// A frame with its task and that one's node.
type Line = (TaskId, Option<NodeId>, LogFrame);

/// How far a task's logs have come.
#[derive(Default)]
struct Reading {
    node: Option<NodeId>,
    /// The task's [`last_run`] when it was last asked for lines.
    asked: u32,
    is_open: bool,
    /// Why its last stream did not end by itself, or could not be opened.
    problem: Option<String>,
    /// How often it was asked since it has ended.
    tries: u32,
    /// Streams in a row that have brought a problem and no line.
    failures: u32,
    /// That of the last frame.
    cursor: Option<String>,
    /// Where there is no cursor, lines are wanted from then on; `None`: all.
    since: Option<Instant>,
}

impl Reading {
    /// Whether the task may have lines that no stream brings.
    fn is_due(&self, task: &Task) -> bool {
        let runs = task.is_active() && task.observed.state == TaskState::Running;
        let has_more = runs || self.problem.is_some() || self.asked < last_run(task);
        !self.is_open && last_run(task) > 0 && has_more
    }
}

/// The last attempt that is known to have had a process; 0: none has.
fn last_run(task: &Task) -> u32 {
    match task.observed.state {
        TaskState::Running | TaskState::Stopping => task.observed.attempt,
        // The end of one that was stopped may not be on record.
        TaskState::Stopped if !task.observed.container.is_empty() => task.observed.attempt,
        _ => task.observed.attempts.last().map_or(0, |attempt| attempt.number),
    }
}

struct Follower {
    caller: Caller,
    service: ServiceId,
    options: LogOptions,
    tasks: BTreeMap<TaskId, Reading>,
    streams: SelectAll<BoxStream<'static, (TaskId, LogFrame)>>,
    looks: Interval,
    /// What is to be said of lines that are missing.
    warnings: VecDeque<Line>,
    /// Why the last of those are.
    gap: Option<String>,
}

/// The frames of `first`, which was opened with `options` after `view` was read, and of all that
/// follows. They end when the service is removed or the job is over; with an error if lines are
/// missing, or the caller may not go on.
pub fn follow<S: Stream<Item = (usize, LogFrame)> + Send + 'static>(
    caller: Caller,
    view: &ServiceView,
    options: LogOptions,
    first: (&[LogSource], S),
) -> impl Stream<Item = Result<Line, ApiError>> + Send + use<S> {
    let back = options.tail.map(|_| Duration::ZERO).or(options.since);
    let since = back.and_then(|back| Instant::now().checked_sub(back));
    let reading = |task: &Task| {
        (task.id, Reading { node: task.node, asked: last_run(task), since, ..Reading::default() })
    };
    let looks = tokio::time::interval(LOOK_EVERY);
    let (service, tasks) = (view.service.id, view.tasks.iter().map(reading).collect());
    let (streams, warnings, gap) = Default::default();
    let mut follower = Follower { caller, service, options, tasks, streams, looks, warnings, gap };
    follower.take(first);
    stream::unfold(Some(follower), |follower| async {
        let mut follower = follower?;
        let next = follower.next().await.transpose()?;
        let follower = next.is_ok().then_some(follower);
        Some((next, follower))
    })
}

impl Follower {
    async fn next(&mut self) -> Result<Option<Line>, ApiError> {
        while self.warnings.is_empty() {
            tokio::select! {
                Some((task, frame)) = self.streams.next() => {
                    let reading = self.tasks.entry(task).or_default();
                    match frame {
                        LogFrame::Data { ref bytes, ref cursor, .. } if !bytes.is_empty() => {
                            reading.cursor.clone_from(cursor);
                            (reading.since, reading.failures) = (Some(Instant::now()), 0);
                            return Ok(Some((task, reading.node, frame)));
                        }
                        LogFrame::End(why) => (reading.is_open, reading.problem) = (false, why),
                        LogFrame::Gap => self.warn(task, "its node has dropped old lines"),
                        LogFrame::Data { .. } | LogFrame::Found { .. } | LogFrame::Reached(_) => {}
                    }
                }
                _ = self.looks.tick() => {
                    let goes_on = self.look().await?;
                    // However long that took, lines get their turn.
                    self.looks.reset();
                    if !goes_on && self.warnings.is_empty() {
                        let incomplete = |detail: String| Err(ApiError::new(ErrorCode::Unavailable, message!(LogsIncomplete { detail })));
                        return self.gap.take().map_or(Ok(None), incomplete);
                    }
                }
            }
        }
        Ok(self.warnings.pop_front())
    }

    /// Opens what is due; returns whether more lines may come.
    async fn look(&mut self) -> Result<bool, ApiError> {
        let view = match self.caller.look(Request::GetService(self.service.to_string())).await {
            Ok(Response::Service(view)) => Some(view),
            Err(error) if error.code == ErrorCode::NotFound => None,
            Err(error) if is_final(&error) => return Err(error),
            _ => return Ok(true),
        };
        let tasks: BTreeMap<TaskId, &Task> =
            view.iter().flat_map(|view| &view.tasks).map(|it| (it.id, it)).collect();
        self.give_up(&tasks);
        let mut goes_on =
            view.as_ref().is_some_and(|it| !it.service.job.as_ref().is_some_and(JobStatus::is_over));
        for task in tasks.values() {
            let reading = self.tasks.entry(task.id).or_default();
            reading.node = task.node;
            if !reading.is_due(task) {
                continue;
            }
            reading.failures += u32::from(reading.problem.is_some());
            if let Some(why) = reading.problem.as_ref().filter(|_| reading.failures == SILENT_FAILURES) {
                let text = format!("logs of task {} are interrupted, trying again: {why}", task.id);
                self.warnings.push_back((task.id, task.node, warning(&text)));
            }
            (reading.asked, goes_on) = (last_run(task), true);
            reading.tries += u32::from(!task.is_active());
            // Workstations are off for nights, and each question is one to the leader.
            let mut nodes = view.iter().flat_map(|view| &view.nodes);
            if let Some(node) = nodes.find(|it| Some(it.id) == task.node && it.state == NodeState::Down) {
                reading.problem = Some(format!("node {} is down", node.name));
                continue;
            }
            self.reopen(task.id).await?;
        }
        Ok(goes_on || self.tasks.values().any(|reading| reading.is_open))
    }

    /// Forgets tasks that are not among the `present` ones, and says what will not come any more.
    fn give_up(&mut self, present: &BTreeMap<TaskId, &Task>) {
        let is_gone = |id: &TaskId, reading: &Reading| !reading.is_open && !present.contains_key(id);
        let have_run = self.tasks.iter_mut().filter(|(_, reading)| reading.asked > 0);
        let over = have_run.filter(|(id, reading)| is_gone(id, reading) || reading.tries >= LAST_TRIES);
        let missing: Vec<_> = over.filter_map(|(id, reading)| Some((*id, reading.problem.take()?))).collect();
        missing.into_iter().for_each(|(task, why)| self.warn(task, &why));
        self.tasks.retain(|id, reading| !is_gone(id, reading));
    }

    /// Opens a task's logs from where they ended, or from the beginning for a new one.
    async fn reopen(&mut self, task: TaskId) -> Result<(), ApiError> {
        let reading = self.tasks.entry(task).or_default();
        let since = reading.since.map(|since| since.elapsed());
        let after = Some(reading.cursor.clone().unwrap_or_default());
        let options = LogOptions { tail: None, since, after, ..self.options.clone() };
        match self.caller.logs(task.to_string(), options).await {
            Ok((sources, frames)) => self.take((&sources, frames)),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => self.tasks.entry(task).or_default().problem = Some(error.to_string()),
        }
        Ok(())
    }

    /// Says that lines of a task are missing: now, and again at the end.
    fn warn(&mut self, task: TaskId, why: &str) {
        let gap = format!("lines of task {task} may be missing: {why}");
        self.warnings.push_back((task, self.tasks.get(&task).and_then(|it| it.node), warning(&gap)));
        self.gap = Some(gap);
    }

    fn take(
        &mut self,
        (sources, frames): (&[LogSource], impl Stream<Item = (usize, LogFrame)> + Send + 'static),
    ) {
        for source in sources {
            let reading = self.tasks.entry(source.task).or_default();
            (reading.is_open, reading.problem) = (source.missing.is_none(), source.missing.clone());
        }
        let tasks: Vec<TaskId> = sources.iter().map(|source| source.task).collect();
        let of_task = move |(place, frame): (usize, LogFrame)| {
            std::future::ready(tasks.get(place).map(|task| (*task, frame)))
        };
        self.streams.push(frames.filter_map(of_task).boxed());
    }
}

/// A line among those of a task: Docker's own way to warn ends the stream.
fn warning(text: &str) -> LogFrame {
    LogFrame::Data { stderr: true, bytes: format!("warning: {text}\n").into(), cursor: None }
}

/// Whether asking again will not help, or would take more of the calls that the caller may have
/// open.
fn is_final(error: &ApiError) -> bool {
    matches!(error.code, ErrorCode::Denied | ErrorCode::Unauthenticated | ErrorCode::Exhausted)
}
