//! Connects the log follower to the response of an HTTP request. The clients of the HTTP and Docker
//! APIs do not ask again, so the manager waits out elections for them.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use log_follow::{Events, Follower, Host, Logs, Opened, Output, Problem, Subject};
use model::{
    event::Revision,
    id::{NodeId, ServiceId, TaskId},
    node::{NodeState, session::LogOptions},
    request::{ApiError, ErrorCode, LogSource, Reply, Request, Response, ServiceView},
    service::job::JobStatus,
};
use tokio::sync::{mpsc, watch};

use super::Caller;

/// Between two looks whether a job is over, and two attempts to watch events.
const PAUSE: Duration = Duration::from_secs(1);

/// An item of a followed log.
pub struct Entry {
    pub source: LogSource,
    pub node: Option<NodeId>,
    pub content: Content,
}

pub enum Content {
    Data {
        stderr: bool,
        bytes: Bytes,
    },
    /// `is_loss`: lines are missing for good, and not only late.
    Warning {
        text: String,
        is_loss: bool,
    },
}

/// A service as it was before its logs were first requested.
pub struct Start {
    view: ServiceView,
    index: u64,
}

impl Start {
    /// # Errors
    /// The cluster's refusal.
    pub async fn read(caller: &Caller, service: String) -> Result<Self, ApiError> {
        let Reply { response, index, .. } = caller.see(Request::GetService(service), true).await?;
        Ok(Self { view: response.try_into()?, index })
    }

    /// The lines of `first`, which was requested with `options`, and of all later tasks. They end when
    /// the service is removed or the job is over, or with an error if the caller may not go on.
    pub fn follow(
        self,
        caller: Caller,
        options: LogOptions,
        first: Logs,
    ) -> BoxStream<'static, Result<Entry, ApiError>> {
        let Self { view, index } = self;
        let (service, is_job) = (view.service.id, view.service.job.is_some());
        let (entries, mut unread) = mpsc::unbounded_channel();
        let (count_read, read) = watch::channel(0);
        let nodes = view.tasks.iter().filter_map(|task| Some((task.id, task.node?))).collect();
        let errors = entries.clone();
        let host = Manager { caller: caller.clone(), service, nodes, entries, emitted: 0, read };
        let subject = Subject { service, slot: None, with_ended: true };
        let mut follower = Follower::new(host, subject, options, Some(first));
        let following = async move {
            let ended = tokio::select! {
                removed = follower.follow(events(caller.clone(), index)) => removed,
                view = job_end(&caller, service), if is_job => follower.finish(&view).await,
            };
            if let Err(error) = ended {
                let _ = errors.send(Err(error));
            }
        };
        let entries = stream::poll_fn(move |context| unread.poll_recv(context));
        let entries = entries.inspect(move |_| count_read.send_modify(|count| *count += 1));
        stream::select(entries, following.into_stream().filter_map(|()| std::future::ready(None))).boxed()
    }
}

/// Whether asking again will not help, or would take more of the calls that the caller may have open.
fn is_final(error: &ApiError) -> bool {
    matches!(error.code, ErrorCode::Denied | ErrorCode::Unauthenticated | ErrorCode::Exhausted)
}

/// Events after an index, over any number of leaders.
fn events(caller: Caller, index: u64) -> impl Stream<Item = Result<Events, ApiError>> + Send {
    let start = (caller, Revision { index, ordinal: u32::MAX }, stream::empty().boxed());
    stream::unfold(start, |(caller, mut after, mut answers)| async move {
        let events = loop {
            match answers.next().await {
                Some(Ok(Reply { response: Response::Events(events), .. })) => {
                    after = events.last().map_or(after, |last| last.revision);
                    break Ok(Events::Next(events));
                }
                Some(Ok(Reply { response: Response::Resync { at }, .. })) => {
                    after = at;
                    break Ok(Events::Gap);
                }
                Some(Ok(_)) => {}
                Some(Err(error)) if is_final(&error) => break Err(error),
                Some(Err(_)) => tokio::time::sleep(PAUSE).await,
                None => {
                    answers = match caller.events(Some(after), None).await {
                        Ok(answers) => answers.boxed(),
                        Err(error) => stream::iter([Err(error)]).boxed(),
                    };
                }
            }
        };
        Some((events, (caller, after, answers)))
    })
}

async fn view(caller: &Caller, service: ServiceId) -> Result<ServiceView, ApiError> {
    caller.look(Request::GetService(service.to_string())).await?.try_into()
}

/// Resolves when a job is over.
async fn job_end(caller: &Caller, service: ServiceId) -> ServiceView {
    loop {
        match view(caller, service).await {
            Ok(view) if view.service.job.as_ref().is_some_and(JobStatus::is_over) => return view,
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

struct Manager {
    caller: Caller,
    service: ServiceId,
    nodes: BTreeMap<TaskId, NodeId>,
    /// Unbounded, but no frame is read while the client has not taken all that was emitted.
    entries: mpsc::UnboundedSender<Result<Entry, ApiError>>,
    emitted: u64,
    read: watch::Receiver<u64>,
}

impl Host for Manager {
    type Error = ApiError;

    async fn open(&mut self, task: TaskId, options: LogOptions) -> Result<Opened, ApiError> {
        if let Ok(view) = view(&self.caller, self.service).await {
            self.nodes.extend(view.tasks.iter().filter_map(|task| Some((task.id, task.node?))));
            // Workstations are off for nights, and each request for logs goes to the leader.
            let mut down = view.nodes.iter().filter(|node| node.state == NodeState::Down);
            if view.tasks.iter().any(|it| it.id == task)
                && down.any(|it| self.nodes.get(&task) == Some(&it.id))
            {
                return Ok(Opened::Later);
            }
        }
        match self.caller.logs(task.to_string(), options).await {
            Ok((sources, frames)) => Ok(Opened::Logs(Logs { sources, frames: frames.boxed() })),
            Err(error) if error.code == ErrorCode::NotFound => Ok(Opened::Gone),
            Err(error) if is_final(&error) => Err(error),
            Err(_) => Ok(Opened::Later),
        }
    }

    async fn view(&self, service: ServiceId) -> Result<Option<ServiceView>, ApiError> {
        loop {
            match view(&self.caller, service).await {
                Err(error) if error.code == ErrorCode::NotFound => return Ok(None),
                Err(error) if !is_final(&error) => tokio::time::sleep(PAUSE).await,
                view => return view.map(Some),
            }
        }
    }

    fn ready(&self) -> impl Future<Output = ()> {
        let (mut read, emitted) = (self.read.clone(), self.emitted);
        async move { _ = read.wait_for(|read| *read >= emitted).await }
    }

    fn emit(&mut self, output: Output<'_>) {
        let (source, content) = match output {
            Output::Data { source, stderr, bytes } if !bytes.is_empty() => {
                (source, Content::Data { stderr, bytes: Bytes::copy_from_slice(bytes) })
            }
            Output::Warning(warning) => {
                let is_loss = !matches!(warning.problem, Problem::Interrupted(_));
                (warning.source, Content::Warning { text: warning.to_string(), is_loss })
            }
            Output::Data { .. } | Output::Sources(_) | Output::EndOfLine(_) => return,
        };
        let node = self.nodes.get(&source.task).copied();
        self.emitted += 1;
        let _ = self.entries.send(Ok(Entry { source: source.clone(), node, content }));
    }
}
