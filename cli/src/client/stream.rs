//! Answers that go on: events that resume by themselves, logs that end, programs that are talked to.

#![expect(clippy::result_large_err, reason = "a stream is opened once")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, LocalBoxStream},
};
use model::{
    cluster::backup::BackupView,
    event::{Event, Revision},
    exec::Frame,
    id::RequestId,
    node::session::LogFrame,
    request::{ExecPlace, LogSource, Reply, Request, Response},
};
use proto::{
    codec::Message as _,
    v1::{
        CallReply, CallRequest, ExecPiece, ExecReply, LogsReply, control_client::ControlClient, exec_piece,
        exec_reply, logs_reply::Item,
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use super::{
    Attempt, Attempts, Client, FIRST_PAUSE, LONGEST_PAUSE, read_reply, read_status, silent, unexpected,
};
use crate::exit::Failure;

/// While a watch finds no manager: longer than for a call, because a person or a change is waiting on it.
const WATCH_PATIENCE: Duration = Duration::from_secs(60);
/// What one attempt counts of it at most.
const LONGEST_ROUND: Duration = Duration::from_secs(10);

/// Frames for a program that wait for the network.
const READ_AHEAD: usize = 4;

/// What a watch delivers.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// The next events, in order, without a gap; none at the beginning of a stream.
    Events(Vec<Event>),
    /// There is a gap before this revision: read the state again.
    Resync(Revision),
    /// Everything that was asked for has been told.
    End,
}

/// Events after a revision, over as many connections as it takes.
pub struct WatchStream<'a>(LocalBoxStream<'a, Result<WatchItem, Failure>>);

impl<'a> WatchStream<'a> {
    pub(super) fn new(
        client: &'a Client,
        after: Option<Revision>,
        until: Option<u64>,
        stack: Option<String>,
    ) -> Self {
        let watch = Watch { client, after, until, stack, open: None };
        Self(stream::unfold(watch, async |mut watch| Some((watch.next().await, watch))).boxed_local())
    }

    /// The next item. Cancelling it loses nothing, not even a connection that is being made.
    ///
    /// # Errors
    /// The refusal, or that no manager could be reached for a minute.
    pub async fn next(&mut self) -> Result<WatchItem, Failure> {
        self.0.next().await.unwrap_or(Ok(WatchItem::End))
    }
}

struct Watch<'a> {
    client: &'a Client,
    after: Option<Revision>,
    until: Option<u64>,
    stack: Option<String>,
    open: Option<Streaming<CallReply>>,
}

impl Watch<'_> {
    async fn next(&mut self) -> Result<WatchItem, Failure> {
        let mut attempts = Attempts::new(&self.client.context, self.client.managers.len(), Duration::ZERO);
        let (mut pause, mut waited) = (FIRST_PAUSE, Duration::ZERO);
        loop {
            let began = Instant::now();
            if self.open.is_none() {
                self.open = self.connect(&mut attempts).await?;
            }
            if let Some(stream) = &mut self.open {
                match stream.message().await {
                    Ok(Some(reply)) => match read_reply(reply) {
                        Attempt::Answered(reply) => {
                            if let Some(item) = self.take(reply.response, reply.index) {
                                return Ok(item);
                            }
                            continue;
                        }
                        Attempt::Refused(error) => return Err(error.into()),
                        Attempt::Busy(error) => attempts.busy(error),
                        Attempt::Failed(status) => attempts.failed(self.client.address().into(), &status)?,
                    },
                    Ok(None) => {}
                    Err(status) => self.broken(status, &mut attempts)?,
                }
                self.open = None;
            }
            self.client.rotate();
            attempts.warn_if_long();
            if waited >= WATCH_PATIENCE {
                attempts.round()?;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
            // Hours without an event, or in which the caller did not ask, are no search for a
            // manager.
            waited += began.elapsed().min(LONGEST_ROUND);
        }
    }

    async fn connect(&self, attempts: &mut Attempts) -> Result<Option<Streaming<CallReply>>, Failure> {
        let request =
            Request::Watch { after: self.after, until: self.until, stack: self.stack.clone() }.to_bytes();
        let envelope = self.client.envelope(request, RequestId(0), Duration::ZERO);
        let mut stub = self.client.stub(self.client.current());
        let opened =
            tokio::time::timeout(attempts.opening_limit(), stub.watch(self.client.signed(envelope))).await;
        match opened.unwrap_or_else(|_| Err(silent())) {
            Ok(stream) => Ok(Some(stream.into_inner())),
            Err(status) => self.broken(status, attempts).map(|()| None),
        }
    }

    fn take(&mut self, response: Response, index: u64) -> Option<WatchItem> {
        match response {
            Response::Events(events) => {
                if let Some(last) = events.last() {
                    self.after = Some(last.revision);
                } else if self.after.is_none() {
                    self.after = Some(Revision { index, ordinal: u32::MAX });
                }
                Some(WatchItem::Events(events))
            }
            Response::Resync { at } => {
                self.after = Some(at);
                Some(WatchItem::Resync(at))
            }
            Response::EventsEnd => Some(WatchItem::End),
            _ => None,
        }
    }

    fn broken(&self, status: tonic::Status, attempts: &mut Attempts) -> Result<(), Failure> {
        match read_status(status) {
            Attempt::Failed(status) => attempts.failed(self.client.address().into(), &status),
            Attempt::Busy(error) | Attempt::Refused(error) => Err(error.into()),
            Attempt::Answered(_) => Ok(()),
        }
    }
}

/// Why an open stream ended: what the manager said, or the likely causes of an error of HTTP/2.
fn why_broken(status: &tonic::Status) -> String {
    // Some errors of HTTP/2 arrive as text alone.
    if std::error::Error::source(status).is_none() && !status.message().starts_with("h2 protocol error") {
        return status.message().to_owned();
    }
    "the manager stopped, the network failed, or orchctl was suspended (Ctrl-Z) for more than 10 s".to_owned()
}

/// What a log stream delivers.
#[derive(Debug, Clone, PartialEq)]
pub struct LogItem {
    /// The source's place in the plan.
    pub source: usize,
    /// Its next frame.
    pub frame: LogFrame,
}

/// Logs of the sources of one plan.
pub struct LogStream {
    /// Where they come from.
    pub plan: Vec<LogSource>,
    stream: Streaming<LogsReply>,
}

impl LogStream {
    /// Whether it has sources, and none of them can be read now.
    pub fn is_all_missing(&self) -> bool {
        !self.plan.is_empty() && self.plan.iter().all(|source| source.missing.is_some())
    }

    /// The next frame; `None` at the end.
    ///
    /// # Errors
    /// The connection broke, in words.
    pub async fn next(&mut self) -> Result<Option<LogItem>, String> {
        loop {
            let reply = self.stream.message().await.map_err(|status| why_broken(&status))?;
            match reply.map(|reply| reply.item) {
                None => return Ok(None),
                Some(Some(Item::Piece(piece))) => {
                    let frame = LogFrame::from_bytes(&piece.frame).map_err(|error| error.to_string())?;
                    return Ok(Some(LogItem { source: piece.source as usize, frame }));
                }
                Some(Some(Item::Plan(_)) | None) => {}
            }
        }
    }
}

/// A program that runs in a task.
pub struct ExecStream {
    /// Where.
    pub place: ExecPlace,
    /// What it reads.
    pub input: ExecInput,
    /// What it writes, and how it ends.
    pub output: ExecOutput,
}

/// The way to a program. It ends when this is dropped.
pub struct ExecInput(mpsc::Sender<ExecPiece>);

impl ExecInput {
    /// Sends a frame when there is room. What a program that has ended does not get is lost.
    pub async fn send(&self, frame: Frame) {
        let _ = self.0.send(ExecPiece { item: Some(exec_piece::Item::Frame(frame.to_bytes())) }).await;
    }
}

/// The way from a program.
pub struct ExecOutput(Streaming<ExecReply>);

impl ExecOutput {
    /// The next frame.
    ///
    /// # Errors
    /// The connection broke, in words.
    pub async fn next(&mut self) -> Result<Frame, String> {
        let reply = self.0.message().await.map_err(|status| why_broken(&status))?;
        match reply.and_then(|reply| reply.item) {
            Some(exec_reply::Item::Frame(frame)) => {
                Frame::from_bytes(&frame).map_err(|error| error.to_string())
            }
            _ => Err("the manager ended it".to_owned()),
        }
    }
}

/// Has one manager run a program.
pub(super) async fn open_exec(
    mut stub: ControlClient<Channel>,
    envelope: tonic::Request<CallRequest>,
) -> Result<ExecStream, Attempt> {
    let (sender, pieces) = mpsc::channel(READ_AHEAD);
    let (metadata, extensions, call) = envelope.into_parts();
    let first = ExecPiece { item: Some(exec_piece::Item::Call(call)) };
    let _ = sender.send(first).await;
    let asked = tonic::Request::from_parts(metadata, extensions, ReceiverStream::new(pieces));
    let mut stream = stub.exec(asked).await.map_err(read_status)?.into_inner();
    let first = stream.message().await.map_err(read_status)?;
    let Some(exec_reply::Item::Place(reply)) = first.and_then(|reply| reply.item) else {
        return Err(Attempt::Failed(tonic::Status::unavailable("the manager closed the stream")));
    };
    match read_reply(reply) {
        Attempt::Answered(reply) => match reply.response {
            Response::Exec(place) => {
                let input = ExecInput(sender);
                // It begins now, and not before: an attempt whose answer is lost runs nothing.
                input.send(Frame::Ready).await;
                Ok(ExecStream { place: *place, input, output: ExecOutput(stream) })
            }
            _ => Err(Attempt::Answered(reply)),
        },
        other => Err(other),
    }
}

/// What comes of a backup.
pub enum BackupItem {
    /// The next bytes of the file.
    Part(Bytes),
    /// That was all, and this is in it.
    End(Box<BackupView>),
}

/// A backup as the leader makes it.
pub struct BackupStream(Streaming<CallReply>);

impl BackupStream {
    /// The next part.
    ///
    /// # Errors
    /// It broke off: what came so far is worth nothing.
    pub async fn next(&mut self) -> Result<BackupItem, Failure> {
        let broken = |why: &str| Failure::error(format!("the backup broke off, ask again: {why}"));
        let reply = self.0.message().await.map_err(|status| broken(&why_broken(&status)))?;
        match reply.map(read_reply) {
            Some(Attempt::Answered(reply)) => match reply.response {
                Response::Backup(part) => Ok(BackupItem::Part(part)),
                Response::BackupEnd(view) => Ok(BackupItem::End(view)),
                _ => Err(unexpected()),
            },
            Some(Attempt::Refused(error) | Attempt::Busy(error)) => Err(error.into()),
            Some(Attempt::Failed(status)) => Err(broken(status.message())),
            None => Err(broken("the manager closed the stream")),
        }
    }
}

/// Has one manager make a backup. Its first part is empty: it says that it is being made.
pub(super) async fn open_backup(
    mut stub: ControlClient<Channel>,
    envelope: tonic::Request<CallRequest>,
) -> Result<BackupStream, Attempt> {
    let mut stream = stub.watch(envelope).await.map_err(read_status)?.into_inner();
    let first = stream.message().await.map_err(read_status)?;
    let closed = || Attempt::Failed(tonic::Status::unavailable("the manager closed the stream"));
    match read_reply(first.ok_or_else(closed)?) {
        Attempt::Answered(Reply { response: Response::Backup(_), .. }) => Ok(BackupStream(stream)),
        other => Err(other),
    }
}

/// Opens the streams on one manager.
pub(super) async fn open_logs(
    mut stub: ControlClient<Channel>,
    envelope: tonic::Request<CallRequest>,
) -> Result<LogStream, Attempt> {
    let mut stream = stub.logs(envelope).await.map_err(read_status)?.into_inner();
    let first = stream.message().await.map_err(read_status)?;
    let plan = match first.and_then(|reply| reply.item) {
        Some(Item::Plan(reply)) => read_reply(reply),
        _ => return Err(Attempt::Failed(tonic::Status::unavailable("the manager closed the stream"))),
    };
    match plan {
        Attempt::Answered(reply) => match reply.response {
            Response::LogPlan(plan) => Ok(LogStream { plan, stream }),
            _ => Err(Attempt::Answered(reply)),
        },
        other => Err(other),
    }
}
