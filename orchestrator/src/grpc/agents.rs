//! The agents' sessions and the log streams that they push.

use std::{
    pin::Pin,
    time::{Duration, Instant},
};

use ::http::{HeaderValue, header::CONNECTION};
use axum::{Extension, Router, middleware::map_response};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use manager_core::Event;
use model::{
    access::identity::Identity,
    id::TaskId,
    node::session::{AgentMessage, LogFrame},
};
use proto::{
    codec::Message as _,
    v1::{DockerPull, DockerPush, ExecPull, ExecPush, LogPush, LogsTaken, SessionFrame, agents_server},
};
use rpc::identity::Peer;
use tokio::{
    io::{AsyncWriteExt as _, duplex, split},
    sync::mpsc,
};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tokio_util::io::ReaderStream;
use tonic::{Request, Response, Status, Streaming};

use super::Context;
use crate::{
    inputs::{Class, Input},
    streams::ExecSide,
};

/// Messages that wait for a slow agent; an agent behind by more is cut and comes back afresh. A set of the largest
/// declarations, a thousand tasks of it, still fits.
const OUTBOX: usize = 1_024;
/// An agent's log stream may arrive before the client's side of it is ready.
const STREAM_PATIENCE: Duration = Duration::from_secs(5);

/// Bytes of a container's connection that wait on either side.
const BUFFER: usize = 64 << 10;
/// Pieces of an answer that wait for the agent.
const PIECES: usize = 4;
/// For how long a container's connection is kept for further requests.
const KEPT: Duration = Duration::from_secs(60);

/// The service.
pub struct Agents {
    /// What every service needs.
    pub context: Context,
    /// What containers reach of this manager.
    pub docker: Router,
}

#[tonic::async_trait]
impl agents_server::Agents for Agents {
    type CarryDockerStream = Pin<Box<dyn Stream<Item = Result<DockerPull, Status>> + Send>>;
    type CarryExecStream = Pin<Box<dyn Stream<Item = Result<ExecPull, Status>> + Send>>;
    type SessionStream = Pin<Box<dyn Stream<Item = Result<SessionFrame, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<SessionFrame>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let identity = self.context.identity(&request)?;
        if !matches!(identity, Identity::Node(_)) {
            let refused = "only nodes' agents of this cluster may open a session";
            return Err(self.context.turn_away_from(&request, Status::permission_denied(refused)));
        }
        let connection = self.context.number();
        let (sink, outbox) = mpsc::channel(OUTBOX);
        let opened = Input::AgentOpened { connection, identity, sink };
        let ending = |_| Status::unavailable("this manager is shutting down");
        let inputs = self.context.inputs.of(Class::Nodes).clone();
        inputs.send(opened).await.map_err(ending)?;
        let frames = request.into_inner();
        tokio::spawn(async move {
            if let Err(reason) = receive(connection, frames, &inputs).await {
                tracing::debug!(connection, reason, "an agent's session ended");
            }
            let _ = inputs.send(Input::Core(Event::AgentClosed { connection })).await;
        });
        let answers =
            ReceiverStream::new(outbox).map(|message| Ok(SessionFrame { message: message.to_bytes() }));
        Ok(Response::new(Box::pin(answers)))
    }

    async fn push_logs(&self, request: Request<Streaming<LogPush>>) -> Result<Response<LogsTaken>, Status> {
        let Identity::Node(_) = self.context.identity(&request)? else {
            let refused = "only nodes' agents of this cluster may push logs";
            return Err(self.context.turn_away_from(&request, Status::permission_denied(refused)));
        };
        let mut pieces = request.into_inner();
        let Some(first) = pieces.message().await? else { return Ok(Response::new(LogsTaken {})) };
        let sink = self.context.streams.take(first.stream, STREAM_PATIENCE).await;
        let sink = sink.ok_or_else(|| Status::not_found("nobody waits for this log stream"))?;
        let mut next = Some(first);
        while let Some(piece) = next {
            match LogFrame::from_bytes(&piece.frame).map_err(|e| Status::invalid_argument(e.to_string()))? {
                // It only opens the stream.
                LogFrame::Data { bytes, .. } if bytes.is_empty() => {}
                frame => drop(sink.send(frame).await),
            }
            next = tokio::select! {
                biased;
                // The reader went away: ending the call tells the agent to stop.
                () = sink.closed() => None,
                piece = pieces.message() => piece?,
            };
        }
        Ok(Response::new(LogsTaken {}))
    }

    async fn carry_exec(
        &self,
        request: Request<Streaming<ExecPush>>,
    ) -> Result<Response<Self::CarryExecStream>, Status> {
        let Identity::Node(node) = self.context.identity(&request)? else {
            let refused = "only nodes' agents of this cluster may run commands";
            return Err(self.context.turn_away_from(&request, Status::permission_denied(refused)));
        };
        let mut pieces = request.into_inner();
        let Some(first) = pieces.message().await? else {
            return Ok(Response::new(Box::pin(tokio_stream::empty())));
        };
        let side = self.context.execs.streams.take((node, first.stream), STREAM_PATIENCE).await;
        let side = side.ok_or_else(|| Status::not_found("nobody waits for this command"))?;
        let ExecSide { to_client, from_client } = side;
        tokio::spawn(async move {
            let mut next = Some(first);
            while let Some(piece) = next {
                if to_client.send(piece.frame).await.is_err() {
                    return;
                }
                next = tokio::select! {
                    piece = pieces.message() => piece.ok().flatten(),
                    () = to_client.closed() => None,
                };
            }
        });
        let frames = ReceiverStream::new(from_client).map(|frame| Ok(ExecPull { frame }));
        Ok(Response::new(Box::pin(frames)))
    }

    async fn carry_docker(
        &self,
        request: Request<Streaming<DockerPush>>,
    ) -> Result<Response<Self::CarryDockerStream>, Status> {
        let Identity::Node(node) = self.context.identity(&request)? else {
            let refused = "only nodes' agents of this cluster carry connections of containers";
            return Err(self.context.turn_away_from(&request, Status::permission_denied(refused)));
        };
        let peer = Peer::of(&request)?.clone();
        let mut pieces = request.into_inner();
        let Some(DockerPush { task, service: name, data }) = pieces.message().await? else {
            return Ok(Response::new(Box::pin(tokio_stream::empty())));
        };
        // Whether that node runs it, and what it may ask, is decided for each of its requests.
        let peer = peer.speaking_for(Identity::Service { name, task: TaskId(task), node });
        let place = self.context.bounds.enter(&peer.identity(), peer.address().ip());
        let place = place.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        let (served, carried) = duplex(BUFFER);
        let (from_api, mut to_api) = split(carried);
        let (answers, frames) = mpsc::channel(PIECES);
        let docker = kept_until(self.docker.clone().layer(Extension(peer)), Instant::now() + KEPT);
        let docker = TowerToHyperService::new(docker);
        tokio::spawn(async move {
            let _held = place;
            let serving = async {
                let mut server = http1::Builder::new();
                server.timer(TokioTimer::new());
                // What goes wrong on the connection its client knows best.
                let _ = server.serve_connection(TokioIo::new(served), docker).await;
            };
            let receiving = async {
                let mut next = Some(data);
                while let Some(data) = next {
                    if to_api.write_all(&data).await.is_err() {
                        break;
                    }
                    next = pieces.message().await.ok().flatten().map(|piece| piece.data);
                }
                let _ = to_api.shutdown().await;
            };
            let answering = async {
                let mut pieces = ReaderStream::new(from_api);
                while let Some(Ok(data)) = pieces.next().await {
                    if answers.send(Ok(DockerPull { data })).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                // All was answered, or nobody hears it.
                () = answering => {}
                _ = async { tokio::join!(serving, receiving, std::future::pending::<()>()) } => {}
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(frames))))
    }
}

async fn receive(
    connection: u64,
    mut frames: Streaming<SessionFrame>,
    inputs: &mpsc::Sender<Input>,
) -> Result<(), String> {
    while let Some(frame) = frames.message().await.map_err(|status| status.message().to_owned())? {
        let message = AgentMessage::from_bytes(&frame.message).map_err(|error| error.to_string())?;
        let event = Event::AgentMessage { connection, message };
        inputs.send(Input::Core(event)).await.map_err(|_| "the manager is shutting down".to_owned())?;
    }
    Ok(())
}

/// From then on an answer is the last one of its connection. The leader is shown the node's
/// certificate of the handshake, and refuses one that has ended: a program that asks every few
/// seconds would never come to the renewed one.
fn kept_until(docker: Router, end: Instant) -> Router {
    docker.layer(map_response(move |mut answer: axum::response::Response| {
        if Instant::now() >= end {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(answer)
    }))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn a_container_is_told_to_connect_again_once_its_connection_is_old() {
        for (left, closes) in [(KEPT * 60, false), (Duration::ZERO, true)] {
            let docker = Router::new().fallback(async || "OK");
            let request = ::http::Request::new(Body::empty());
            let answer = kept_until(docker, Instant::now() + left).oneshot(request).await.unwrap();
            assert_eq!(answer.headers().get(CONNECTION).is_some_and(|value| value == "close"), closes);
        }
    }
}
