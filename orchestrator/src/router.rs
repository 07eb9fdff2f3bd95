//! Which handler gets what reaches the managers' port, or the local socket, and is no gRPC.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use ::http::{
    Method,
    header::{CONTENT_TYPE, HOST, ORIGIN},
};
use axum::{
    Router,
    body::{Body, Bytes, HttpBody},
    extract::Request,
    response::IntoResponse as _,
    routing::get,
};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, SizeHint};
use model::{
    message,
    request::{ApiError, ErrorCode},
};
use rpc::identity::Peer;
use tokio_util::sync::CancellationToken;
use tonic::{Status, service::Routes};
use tower::ServiceExt as _;

use crate::{
    docker,
    grpc::control::Control,
    http::{Caller, Refusal},
    metrics, rest, ui,
};

/// For the rest of a body that nobody wants; as long as nginx's `lingering_time`.
const REST_OF_A_BODY: Duration = Duration::from_secs(30);

/// Serves everything else beside the gRPC services.
pub fn beside(grpc: Routes, control: Arc<Control>) -> Routes {
    let context = control.context.clone();
    let own = Router::new().route("/metrics", get(metrics::scrape)).with_state(control.clone());
    let others = own
        .merge(ui::router())
        .merge(rest::router(control.clone()))
        .fallback_service(docker::router(control));
    let fallback = move |request: Request| {
        let (others, context): (Router, _) = (others.clone(), context.clone());
        async move {
            if is_grpc(&request) {
                // A service of a later release: its clients understand this answer.
                return Status::unimplemented("").into_http::<Body>();
            }
            let request = read_to_end(request);
            if is_of_another_site(&request) {
                let message = message!(CrossSiteRequest);
                return Refusal::from(ApiError::new(ErrorCode::Denied, message)).into_response();
            }
            let peer = request.extensions().get::<Peer>().cloned();
            let answer = others.oneshot(request).await.into_response();
            // What has no size yet is a stream, which comes as things happen.
            if let (Some(peer), Some(bytes)) = (peer, answer.body().size_hint().exact()) {
                context.answered(peer.address().ip(), usize::try_from(bytes).unwrap_or(usize::MAX));
            }
            answer
        }
    };
    grpc.into_axum_router().fallback(fallback).into()
}

/// The request with a body that is read to its end even if the request is refused before.
///
/// Otherwise HTTP/2 resets the stream behind the answer, and curl 7.88 tells of that instead of the
/// refusal. HTTP/1.1 closes the connection without saying so, and the client fails to send the body
/// or its next request.
pub fn read_to_end(request: Request) -> Request {
    request.map(|body| Body::new(ReadToEnd(body)))
}

struct ReadToEnd(Body);

impl HttpBody for ReadToEnd {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for ReadToEnd {
    fn drop(&mut self) {
        if !self.0.is_end_stream()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let mut rest = std::mem::take(&mut self.0);
            let read = async move { while let Some(Ok(_)) = rest.frame().await {} };
            runtime.spawn(async { tokio::time::timeout(REST_OF_A_BODY, read).await });
        }
    }
}

fn is_grpc(request: &Request) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Browsers show a user's certificate to whichever page asks, and say which one that is. A login of
/// a browser needs no such guard: it counts only with a header that pages of other sites cannot
/// send, see [`session`](crate::http::session).
fn is_of_another_site(request: &Request) -> bool {
    let changes = !matches!(*request.method(), Method::GET | Method::HEAD);
    let from = request.headers().get("sec-fetch-site").map(|from| from.as_bytes());
    if changes && from.is_some_and(|from| !matches!(from, b"same-origin" | b"none")) {
        return true;
    }
    // The browser knows better than `Host`, which a reverse proxy may have changed.
    if from == Some(b"same-origin") {
        return false;
    }
    let Some(origin) = request.headers().get(ORIGIN) else { return false };
    let named = request.uri().authority().map(ToString::to_string);
    let host = named.or_else(|| Some(request.headers().get(HOST)?.to_str().ok()?.to_owned()));
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    host.is_none() || host.as_deref() != origin.map(|(_, authority)| authority)
}

/// `/metrics` and nothing else, in clear and to whoever asks: for a Prometheus that reads this machine's address.
///
/// # Errors
/// The listener broke.
pub async fn serve_metrics(
    listener: tokio::net::TcpListener,
    control: Arc<Control>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let caller = Caller::manager(control);
    let scrape = move || metrics::scrape(caller.clone());
    let router = Router::new().route("/metrics", get(scrape));
    axum::serve(listener, router).with_graceful_shutdown(stop.cancelled_owned()).await
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test]
    async fn a_body_that_nobody_wants_is_read_all_the_same() {
        let (client, pieces) = tokio::sync::mpsc::channel::<std::io::Result<Bytes>>(1);
        drop(ReadToEnd(Body::from_stream(ReceiverStream::new(pieces))));
        for _ in 0..3 {
            client.send(Ok(Bytes::from_static(b"{}"))).await.expect("somebody reads");
        }
    }
}
