//! Streams that another node opens on a connection: each to one of this node's own tasks, or refused at once.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use mesh::{
    balance::Failure,
    peer_stream::{Answer, HEADER, Header, Kind},
};
use model::id::{NodeId, ServiceId, TaskId};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};
use tokio_rustls::TlsStream;
use yamux::Stream;

use super::{
    conn::PeerConn,
    outage::Watch,
    stream::{PeerStream, Purpose, answer},
};
use crate::mesh::{
    dial::{self, Backend},
    duplex,
    proxy::ProxyState,
    udp,
};

/// A header is sent with the stream's opening; whoever takes longer is broken.
const HEAD: Duration = Duration::from_secs(5);

/// Why a connection ends whose other node has fallen silent.
const SILENT: &str = "no answer";

/// Uses a connection after its handshake, until it ends.
pub async fn run(proxy: Arc<ProxyState>, stream: TlsStream<TcpStream>, node: NodeId, dialled: bool) {
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let (conn, queue) = PeerConn::new(node, dialled, certificate.map(|it| it.to_vec()).unwrap_or_default());
    proxy.peers.add(conn.clone());
    // Whichever comes first, the connection or the news, the other one sees it.
    if proxy.table.load().removed.contains(&node) {
        conn.cut();
    }
    tracing::info!(%node, dialled, "connected");
    let opened = |stream| drop(proxy.connections.spawn(serve(proxy.clone(), conn.clone(), stream)));
    let watched = Watch::new(stream.get_ref().0).map(|watch| watch.run(&proxy, &conn));
    let ended = tokio::select! {
        ended = conn.drive(stream, queue, opened) => ended,
        Some(()) = OptionFuture::from(watched) => Some(SILENT.to_owned()),
    };
    proxy.peers.remove(&conn);
    if ended.is_some() {
        proxy.reconnects.lock().outage(node, proxy.clock.now());
    }
    if ended.as_deref() == Some(SILENT) {
        proxy.peers.fell_silent(node);
    }
    tracing::info!(%node, reason = ended.unwrap_or_default(), "disconnected");
}

/// Serves a stream.
async fn serve(proxy: Arc<ProxyState>, conn: Arc<PeerConn>, stream: Stream) {
    let mut stream = PeerStream::new(stream, conn.clone(), None);
    let mut bytes = [0; HEADER];
    let Ok(Ok(_)) = timeout(HEAD, stream.read_exact(&mut bytes)).await else { return };
    match Header::decode(&bytes) {
        Some(Header::Open { task, port, client, kind }) if !conn.is_distrusted() => {
            tracing::trace!(%task, port, %client, node = %conn.node, "a stream");
            match kind {
                Kind::Datagrams => Box::pin(udp::serve_stream(&proxy, task, port, client.ip(), stream)).await,
                Kind::Service | Kind::Direct => {
                    carry(open(&proxy, task, port, client.ip(), kind).await, &mut stream).await
                }
            }
        }
        Some(Header::Retire) => {
            conn.set_retired();
            proxy.peers.look_again();
            drop(answer(&mut stream, Answer::Open).await);
        }
        Some(Header::Reset { stream: which }) => {
            conn.streams.reset(which);
            drop(answer(&mut stream, Answer::Open).await);
        }
        // Or of a newer mesh: it will try another way.
        Some(Header::Open { .. }) | None => drop(answer(&mut stream, Answer::Unreachable).await),
    }
}

async fn carry(opened: Result<(Backend, ServiceId), Answer>, stream: &mut PeerStream) {
    match opened {
        Ok((mut backend, service)) => {
            stream.set_purpose(Purpose::Inbound(service));
            if answer(stream, Answer::Open).await.is_ok() {
                tokio::select! {
                    ended = duplex::join(stream, &mut backend.transport, &backend.guard) => if ended.is_err() {
                        backend.transport.abort();
                    },
                    () = backend.guard.cut() => {}
                }
            }
        }
        Err(refusal) => drop(answer(stream, refusal).await),
    }
}

/// Opens this node's own tasks and nothing else.
async fn open(
    proxy: &ProxyState,
    task: TaskId,
    port: u16,
    client: IpAddr,
    kind: Kind,
) -> Result<(Backend, ServiceId), Answer> {
    let table = proxy.table.load_full();
    let local = if kind == Kind::Direct { table.container(task) } else { table.local(task) };
    let local = local.ok_or(Answer::NoSuchTask)?;
    let opened = dial::open_local(proxy, task, local.address, port, client, kind).await;
    opened.map(|backend| (backend, local.service)).map_err(|failure| match failure {
        Failure::Withdrawn => Answer::Draining,
        Failure::Unreachable | Failure::Broken | Failure::Malformed | Failure::Late | Failure::Hung => {
            Answer::Unreachable
        }
    })
}
