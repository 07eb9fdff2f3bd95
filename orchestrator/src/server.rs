//! Accepts connections and serves HTTP/1.1 and HTTP/2 on them. tonic's own server cannot hand a
//! connection over to a WebSocket.

use std::{io, pin::pin};

use futures_util::{Stream, StreamExt as _};
use hyper::{Request, body::Incoming};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use rpc::{
    identity::Peer,
    tls::{PING_INTERVAL, PING_TIMEOUT},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{service::Routes, transport::server::Connected};
use tower::ServiceExt as _;

/// Serves until `stop`, and then until the open calls have ended. `pings`: close connections whose
/// client does not answer.
pub async fn serve<C>(
    incoming: impl Stream<Item = io::Result<C>>,
    routes: Routes,
    pings: bool,
    stop: CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Connected<ConnectInfo = Peer> + Unpin + Send + 'static,
{
    let router = routes.prepare().into_axum_router();
    let mut builder = Builder::new(TokioExecutor::new());
    // With a timer, hyper limits how long the head of a request may take.
    builder.http1().timer(TokioTimer::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(None)
        .max_local_error_reset_streams(None)
        .keep_alive_interval(pings.then_some(PING_INTERVAL))
        .keep_alive_timeout(PING_TIMEOUT);
    let connections = TaskTracker::new();
    let accept = |accepted: io::Result<C>| {
        let Ok(connection) =
            accepted.inspect_err(|error| tracing::debug!(%error, "a connection was not accepted"))
        else {
            return std::future::ready(());
        };
        let peer = connection.connect_info();
        let service = router.clone().map_request(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer.clone());
            request
        });
        let (builder, stop) = (builder.clone(), stop.clone());
        connections.spawn(async move {
            let (io, service) = (TokioIo::new(connection), TowerToHyperService::new(service));
            let mut serving = pin!(builder.serve_connection_with_upgrades(io, service));
            if stop.run_until_cancelled(serving.as_mut()).await.is_none() {
                serving.as_mut().graceful_shutdown();
                let _ = serving.await;
            }
        });
        std::future::ready(())
    };
    incoming.take_until(stop.cancelled()).for_each(accept).await;
    connections.close();
    connections.wait().await;
}
