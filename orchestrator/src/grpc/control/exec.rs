//! Commands in tasks: the client's stream and the agent's, put together on the leader. Any other manager hands the client's on, as it
//! does with every call.
//!
//! Each direction has a bounded queue, and whoever reads slowly slows down the other end: a gigabyte of output passes through some
//! megabytes. Whatever ends first ends everything: the command does not outlive its client, nor its right to run it.

use std::{fmt, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use model::{
    audit::{MAX_TEXT, cut},
    exec::{Frame, MAX_FRAME, Work},
    id::NodeId,
    message,
    request::{ApiError, Consistency, ExecEnd, Reply, Response as ApiResponse},
    status::Message,
    volume::{DataTask, Snapshot},
};
use proto::{
    codec::Message as _,
    v1::{CallRequest, ExecPiece, ExecReply, exec_piece::Item as Piece, exec_reply::Item as Answer},
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Answers, ApiRequest, Asker, Call, CancelOnDrop, Control, ending, error_of, of_reply, status_of, to_reply,
};
use crate::streams::{EXEC_FRAMES, ExecSide, Execs, OPENS_WITHIN};

/// A client says what it wants in the moment in which it opens its stream.
const CALL_WITHIN: Duration = Duration::from_secs(5);
/// The place, and the word that the command may not run any more.
const QUEUE: usize = 2;
/// Bytes for how long something took.
const ROOM: usize = 24;
/// A client that takes nothing any more is not waited for to hear why its command was ended.
const LAST_WORD: Duration = Duration::from_secs(2);

/// What goes on beside a command.
struct Held {
    /// Answers the place, and later that the right to it ended.
    answers: mpsc::Receiver<Result<Reply, ApiError>>,
    verb: &'static str,
    /// What is done is done to a volume.
    volume: bool,
    /// See [`ExecEnd::declared`].
    declared: bool,
    _end: CancelOnDrop,
}

/// What a client sends after its call.
trait Pieces: Stream<Item = Result<ExecPiece, Status>> + Send + Unpin + 'static {}

impl<S: Stream<Item = Result<ExecPiece, Status>> + Send + Unpin + 'static> Pieces for S {}

/// How work has ended.
enum End {
    Exited(i64),
    /// The agent has said why, and the client has heard it.
    Failed(String),
    /// The manager ends it, and has to tell the client.
    Interrupted(Message),
    ClientGone,
}

impl End {
    fn is_success(&self) -> bool {
        matches!(self, Self::Exited(0))
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exit code {code}"),
            Self::Failed(why) => f.write_str(why),
            Self::Interrupted(why) => write!(f, "{why}"),
            Self::ClientGone => f.write_str("ended: its client went away"),
        }
    }
}

impl Control {
    /// Runs a command in a task for as long as the client's stream is open.
    pub(super) async fn execute(
        &self,
        request: Request<Streaming<ExecPiece>>,
    ) -> Result<Answers<ExecReply>, Status> {
        let (peer, token) = self.caller(&request).await?;
        let mut pieces = request.into_inner();
        let first = timeout(CALL_WITHIN, pieces.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("a stream without a call"))??;
        let Some(Piece::Call(raw)) = first.and_then(|piece| piece.item) else {
            return Err(Status::invalid_argument("the first message is the call"));
        };
        let call = self.admit(peer, token, raw).await?;
        self.executing(call, pieces).await
    }

    /// As [`execute`](Self::execute), for a caller that speaks no gRPC. The work begins when `input`
    /// yields [`Frame::Ready`], and ends when `input` does.
    ///
    /// # Errors
    /// As for [`answer`](Self::answer).
    pub async fn exec_for(
        &self,
        who: &Asker,
        request: &ApiRequest,
        input: mpsc::Receiver<Frame>,
    ) -> Result<impl Stream<Item = Frame> + Send + use<>, ApiError> {
        let call = self.call_of(who, request, Consistency::Linearizable).await?;
        let piece = |frame: Frame| Ok(ExecPiece { item: Some(Piece::Frame(frame.to_bytes())) });
        let pieces = ReceiverStream::new(input).map(piece);
        let mut answers = self.executing(call, pieces).await.map_err(error_of)?;
        let first = answers.next().await.unwrap_or_else(|| Err(status_of(ending()))).map_err(error_of)?;
        let Some(Answer::Place(place)) = first.item else {
            return Err(ApiError::internal("a command without a place"));
        };
        of_reply(place)?;
        Ok(answers.map_while(|answer| match answer.ok()?.item? {
            Answer::Frame(frame) => Frame::from_bytes(&frame).ok(),
            Answer::Place(_) => None,
        }))
    }

    async fn executing(&self, call: Call, pieces: impl Pieces) -> Result<Answers<ExecReply>, Status> {
        let ApiRequest::Exec { exec, .. } = &call.request else {
            return Err(Status::invalid_argument("this method only runs commands in tasks"));
        };
        let (verb, volume) = (exec.work.verb(), matches!(exec.work, Work::Data(_)));
        let declared = matches!(&exec.work, Work::Data(work) if work.hook.is_none());
        loop {
            let (mut answers, handle) = self.ask(&call, QUEUE).await.map_err(status_of)?;
            let end = self.cancel_on_drop(&call, handle);
            let error = match answers.recv().await.unwrap_or_else(|| Err(ending())) {
                Ok(reply) => {
                    let held = Held { answers, verb, volume, declared, _end: end };
                    return Ok(self.carry(call, reply, held, pieces));
                }
                Err(error) => error,
            };
            let error = match self.leader(&error) {
                Some(leader) => {
                    let (sink, onward) = mpsc::channel(EXEC_FRAMES);
                    let address = leader.address.clone();
                    let asking = self.hand_on(&call, &address, &sink, onward);
                    match leader.answer(&call, asking).await {
                        Ok(answers) => {
                            tokio::spawn(pour(pieces, sink));
                            return Ok(call.holding(answers));
                        }
                        Err(error) => error,
                    }
                }
                None => error,
            };
            if !self.may_retry(&call, &error).await {
                return Ok(refusal(self.refusal(&call, error)));
            }
        }
    }

    /// Opens the same stream at the leader, on a connection of its own: one that is full holds nobody else up.
    async fn hand_on(
        &self,
        call: &Call,
        leader: &str,
        sink: &mpsc::Sender<ExecPiece>,
        pieces: mpsc::Receiver<ExecPiece>,
    ) -> Result<Response<Streaming<ExecReply>>, Status> {
        let (metadata, extensions, raw): (_, _, CallRequest) = self.onward(call).await?.into_parts();
        let first = ExecPiece { item: Some(Piece::Call(raw)) };
        sink.try_send(first).map_err(|_| Status::internal("a new queue is full"))?;
        let onward = Request::from_parts(metadata, extensions, ReceiverStream::new(pieces));
        self.forwarder.alone(leader).exec(onward).await
    }

    /// Puts the client's stream and the agent's together.
    fn carry(&self, call: Call, reply: Reply, held: Held, pieces: impl Pieces) -> Answers<ExecReply> {
        let ApiResponse::Exec(place) = &reply.response else {
            return refusal(ApiError::internal("a command without a place"));
        };
        let (to_client, from_agent) = mpsc::channel(EXEC_FRAMES);
        let (to_agent, from_client) = mpsc::channel(EXEC_FRAMES);
        let side = ExecSide { to_client, from_client };
        let expected = self.context.execs.streams.wait_for((place.on, place.stream), side);
        let (client, answers) = mpsc::channel(1);
        let (verb, volume, declared) = (held.verb.to_owned(), held.volume, held.declared);
        let (task, node, ended) = (place.label.clone(), Some(place.on), self.context.execs.ended.clone());
        let request = (call.raw.request_id != 0).then_some(model::id::RequestId(call.raw.request_id));
        let who = call.identity.clone();
        tokio::spawn(async move {
            let began = Instant::now();
            let outcome = tokio::select! {
                outcome = output(from_agent, &client) => outcome,
                () = input(pieces, to_agent) => End::ClientGone,
                // While the command does not take its input, only this tells.
                () = client.closed() => End::ClientGone,
                why = unwelcome(held) => End::Interrupted(why),
            };
            drop(expected);
            if let End::Interrupted(why) = &outcome {
                let last = answer(Frame::Interrupted(why.clone()).to_bytes());
                let _ = timeout(LAST_WORD, client.send(Ok(last))).await;
            }
            drop(client);
            let (done, outcome) = (outcome.is_success(), noted(&outcome.to_string(), began));
            let end = ExecEnd::new(who, &verb, &task);
            let end = ExecEnd { request, volume, node, done, declared, outcome, ..end };
            let _ = ended.send(ApiRequest::NoteExec(Box::new(end))).await;
        });
        let place = ExecReply { item: Some(Answer::Place(to_reply(Ok(reply)))) };
        call.holding(tokio_stream::once(Ok(place)).chain(ReceiverStream::new(answers)))
    }
}

/// Bytes of a list of snapshots, and how many of them managers choose from.
const MAX_LIST: usize = 8 << 20;
const MAX_SNAPSHOTS: usize = 1_000;

fn refusal(error: ApiError) -> Answers<ExecReply> {
    let place = ExecReply { item: Some(Answer::Place(to_reply(Err(error)))) };
    Box::pin(tokio_stream::once(Ok(place)))
}

fn answer(frame: Bytes) -> ExecReply {
    ExecReply { item: Some(Answer::Frame(frame)) }
}

/// Is the client of work that nobody waits for, until it ends. Ends it by being dropped.
pub async fn attend(execs: Execs, streams: Vec<(NodeId, u64)>, mut end: Box<ExecEnd>) {
    let (began, mut expected) = (Instant::now(), Vec::new());
    let open = |stream| {
        let (to_client, from_agent) = mpsc::channel(EXEC_FRAMES);
        let (to_agent, from_client) = mpsc::channel(EXEC_FRAMES);
        expected.push(execs.streams.wait_for(stream, ExecSide { to_client, from_client }));
        // The queue is new.
        let _ = to_agent.try_send(Frame::Ready.to_bytes());
        (from_agent, to_agent)
    };
    let (outputs, inputs): (Vec<_>, Vec<_>) = streams.into_iter().map(open).unzip();
    let listening = outputs.into_iter().enumerate().map(|(own, output)| listen(output, inputs.get(own ^ 1)));
    let snapshots = try_join_all(listening).await.and_then(|said| match &said[..] {
        [list] if end.verb == DataTask::List.verb() => newest(list),
        _ => Ok(Vec::new()),
    });
    end.outcome = noted(snapshots.as_ref().err().unwrap_or(&End::Exited(0).to_string()), began);
    (end.done, end.snapshots) = (snapshots.is_ok(), snapshots.unwrap_or_default());
    let _ = execs.ended.send(ApiRequest::NoteExec(end)).await;
}

/// Hands an agent's output on to its `peer`, or returns it without one.
///
/// # Errors
/// Its work did not end with exit code 0; in words.
async fn listen(
    frames: mpsc::Receiver<Bytes>,
    peer: Option<&mpsc::Sender<Bytes>>,
) -> Result<Vec<u8>, String> {
    let (client, mut unread) = mpsc::channel(EXEC_FRAMES);
    let reading = async {
        let (mut said, mut complaint) = (Vec::new(), Bytes::new());
        while let Some(Ok(ExecReply { item: Some(Answer::Frame(frame)) })) = unread.recv().await {
            if let Some(peer) = peer {
                // A peer that takes no more says why itself.
                let _ = peer.send(frame).await;
                continue;
            }
            match Frame::from_bytes(&frame) {
                Ok(Frame::Data { stderr: true, bytes }) => complaint = bytes,
                Ok(Frame::Data { bytes, .. }) if said.len() + bytes.len() <= MAX_LIST => said.extend(bytes),
                _ => {}
            }
        }
        (said, complaint)
    };
    let (outcome, (said, complaint)) = tokio::join!(async move { output(frames, &client).await }, reading);
    match String::from_utf8_lossy(&complaint).trim() {
        _ if outcome.is_success() => Ok(said),
        why if !why.is_empty() && matches!(outcome, End::Exited(_)) => Err(format!("{outcome}: {why}")),
        _ => Err(outcome.to_string()),
    }
}

fn newest(list: &[u8]) -> Result<Vec<Snapshot>, String> {
    let all = serde_json::from_slice::<Vec<Snapshot>>(list);
    let mut all = all.map_err(|error| format!("its list of snapshots is not understood: {error}"))?;
    Ok(all.split_off(all.len().saturating_sub(MAX_SNAPSHOTS)))
}

/// How something ended as managers note it, whatever a node says: one line of a bounded length.
fn noted(outcome: &str, began: Instant) -> String {
    format!("{}, after {} s", cut(outcome, MAX_TEXT - ROOM), began.elapsed().as_secs())
}

/// Sends what comes from the agent, to the last frame.
async fn output(mut frames: mpsc::Receiver<Bytes>, client: &mpsc::Sender<Result<ExecReply, Status>>) -> End {
    let Ok(mut next) = timeout(OPENS_WITHIN, frames.recv()).await else {
        return End::Interrupted(message!(ExecNodeSilent));
    };
    while let Some(frame) = next {
        let end = match Frame::from_bytes(&frame) {
            Ok(Frame::Exited(code)) => Some(End::Exited(code)),
            Ok(Frame::Failed(why)) => Some(End::Failed(why)),
            Ok(Frame::Interrupted(why)) => Some(End::Failed(why.to_string())),
            Ok(_) => None,
            Err(error) => return End::Interrupted(message!(ExecFrameUnreadable { error })),
        };
        if client.send(Ok(answer(frame))).await.is_err() {
            return End::ClientGone;
        }
        if let Some(end) = end {
            return end;
        }
        next = frames.recv().await;
    }
    End::Interrupted(message!(ExecNodeLost))
}

/// Sends what comes from the client; returns when it has gone.
async fn input(mut pieces: impl Pieces, agent: mpsc::Sender<Bytes>) {
    while let Some(Ok(piece)) = pieces.next().await {
        match piece.item {
            Some(Piece::Frame(frame)) if frame.len() <= MAX_FRAME => {
                if agent.send(frame).await.is_err() {
                    // What the command has still to say comes from the agent.
                    std::future::pending::<()>().await;
                }
            }
            _ => return,
        }
    }
}

/// Hands on what the client sends to another manager.
async fn pour(mut pieces: impl Pieces, onward: mpsc::Sender<ExecPiece>) {
    loop {
        let piece = tokio::select! {
            piece = pieces.next() => piece,
            () = onward.closed() => return,
        };
        let Some(Ok(piece)) = piece else { return };
        if onward.send(piece).await.is_err() {
            return;
        }
    }
}

/// Returns when whoever runs the command may not do so any more.
async fn unwelcome(mut held: Held) -> Message {
    match held.answers.recv().await {
        Some(Err(error)) => message!(ExecRevoked { cause: error.message }),
        // Nobody will take it away.
        _ => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use manager_core::Event;
    use model::{
        access::identity::Identity,
        id::{MemberId, TaskId},
        request::ExecPlace,
        validate::validate_request,
    };
    use proto::v1::{control_client::ControlClient, control_server::ControlServer};
    use rpc::{auth_backoff::AuthBackoff, local::LocalIncoming, tls::ClientTls};
    use tokio::sync::watch;

    use super::*;
    use crate::{
        grpc::{Context, bounds::Bounds, forward::Forwarder},
        inputs::{Input, Inputs},
        shared::{Shared, Standing},
        streams::Streams,
    };

    #[tokio::test]
    async fn a_running_command_counts_among_the_calls_of_its_caller() {
        let (inputs, mut queues) = Inputs::new();
        let (standing, authority) = (watch::channel(Standing::default()).1, watch::channel(None).1);
        let shared = Shared { standing, revoked: Arc::default(), authority };
        let execs = Execs { streams: Streams::default(), ended: mpsc::channel(1).0 };
        let (logs, rejected) = (Streams::default(), mpsc::channel(1).0);
        let context = Context::new(inputs, shared, logs, AuthBackoff::default(), rejected, execs);
        let bounds = context.bounds.clone();
        let forwarder = Forwarder::new(ClientTls::pinned([0; 32]).expect("settings"));
        let service = ControlServer::new(Control { context, member: MemberId(1), forwarder });
        let temporary = tempfile::tempdir().expect("a directory");
        let socket = temporary.path().join("socket");
        let incoming = LocalIncoming::bind(&socket).expect("a socket");
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        let core = async {
            let Some(Input::Request { event: Event::Request { identity, .. }, sink, .. }) =
                queues.next().await
            else {
                panic!("the call comes first");
            };
            let (label, node) = ("web.1".to_owned(), "n1".to_owned());
            let place = ExecPlace { stream: 1, task: TaskId(1), label, on: NodeId(1), node, chosen: false };
            let reply = Reply { response: ApiResponse::Exec(Box::new(place)), index: 1, stale: false };
            sink.try_send(Ok(reply)).expect("it waits");
            identity
        };
        let request = ApiRequest::Exec { of: "web".into(), exec: Box::default() }.to_bytes();
        let first = ExecPiece { item: Some(Piece::Call(CallRequest { request, ..CallRequest::default() })) };
        let pieces = tokio_stream::once(first).chain(tokio_stream::pending());
        let mut client = ControlClient::new(rpc::local::channel(&socket));

        let (caller, running) = tokio::join!(core, client.exec(pieces));

        let _running = running.expect("it runs");
        let free = |bounds: &Bounds| {
            let places = std::iter::from_fn(|| bounds.enter(&caller, Ipv4Addr::LOCALHOST.into()).ok());
            let held: Vec<_> = places.collect();
            held.len()
        };
        assert_eq!(free(&bounds), free(&Bounds::default()) - 1);
    }

    #[test]
    fn end_of_a_backup_is_noted_however_long_its_reason_is() {
        let outcome = noted(&"restic: \u{1b}[1mno space\n".repeat(99), Instant::now());
        let end = ExecEnd { outcome, ..ExecEnd::new(Identity::Anonymous, "back up", "db") };
        assert_eq!(validate_request(&ApiRequest::NoteExec(Box::new(end))), []);
    }
}
