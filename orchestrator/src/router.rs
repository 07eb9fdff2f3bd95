//! Which handler gets what reaches the managers' port, or the local socket, and is no gRPC.

use std::sync::Arc;

use ::http::{
    Method,
    header::{CONTENT_TYPE, HOST, ORIGIN},
};
use axum::{
    Router,
    body::{Body, HttpBody as _},
    extract::Request,
    response::IntoResponse as _,
    routing::get,
};
use model::request::{ApiError, ErrorCode};
use rpc::identity::Peer;
use tokio_util::sync::CancellationToken;
use tonic::{Status, service::Routes};
use tower::ServiceExt as _;

use crate::{
    api::control::Control,
    docker,
    http::{Caller, Refusal},
    metrics, rest, ui,
};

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
            if is_of_another_site(&request) {
                let message = "a page of another site asks in your name";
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
