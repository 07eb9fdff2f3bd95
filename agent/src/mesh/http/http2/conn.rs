//! One HTTP/2 connection to a replica, which many requests share: gRPC, and whatever else speaks it
//! without TLS (h2c).
//!
//! It is driven by a task of its own, since no single request could. A connection lives until its
//! replica leaves or closes it; more are made when one has as many requests as its replica takes
//! at a time.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt,
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, Connection, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use mesh::balance::Failure;
use model::id::TaskId;

use super::replica::Upload;
use crate::mesh::{
    dial::{Backend, ConnGuard, Transport},
    http::MAX_HEAD,
    proxy::ProxyState,
};

/// Requests at a time on one connection, unless its replica allows fewer.
const MOST_REQUESTS: usize = 100;
/// Idle connections to one port of a replica; more are made and not kept.
const MOST_KEPT: usize = 8;
/// Bytes of an answer on their way before the client has taken them.
const STREAM_WINDOW: u32 = 256 << 10;
/// Those of all answers on a connection. There is room for each request, with as much again for
/// window updates that are not sent yet: clients that stop reading must not hold up the others.
const CONNECTION_WINDOW: u32 = 2 * MOST_REQUESTS as u32 * STREAM_WINDOW;

/// What a connection's task drives.
type Driven = Mutex<Connection<TokioIo<Transport>, Upload, TokioExecutor>>;

/// A use of a connection: by the pool, or by a request.
#[derive(Clone)]
pub struct Http2Conn {
    sender: SendRequest<Upload>,
    /// Only this knows the replica's settings, and its task is not woken when they come.
    driven: Weak<Driven>,
    /// What the connection rests on.
    pub(super) guard: Arc<ConnGuard>,
    /// Counts the uses, and says whether the replica has refused a request here.
    users: Arc<AtomicBool>,
}

/// Connections that take requests.
#[derive(Debug, Default)]
pub struct Http2Conns(Mutex<BTreeMap<(TaskId, u16), Vec<Http2Conn>>>);

impl fmt::Debug for Http2Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Http2Conn").field("users", &Arc::strong_count(&self.users)).finish_non_exhaustive()
    }
}

impl Http2Conn {
    /// Speaks HTTP/2 over a connection, in a task that is waited for at the end of the process.
    ///
    /// # Errors
    /// It broke.
    pub async fn new(proxy: &ProxyState, backend: Backend) -> Result<Self, Failure> {
        let Backend { transport, guard } = backend;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(u32::try_from(MAX_HEAD).expect("64 KiB"));
        let shaken = builder.handshake(TokioIo::new(transport)).await;
        let (sender, connection) = shaken.map_err(|_| Failure::Unreachable)?;
        let guard = Arc::new(guard);
        let held = guard.clone();
        let connection = Arc::new(Mutex::new(connection));
        let driven = Arc::downgrade(&connection);
        proxy.connections.spawn(async move {
            // What goes wrong shows on the requests.
            drop(poll_fn(move |cx| Pin::new(&mut *lock(&connection)).poll(cx)).await);
            drop(held);
        });
        Ok(Self { sender, driven, guard, users: Arc::default() })
    }

    /// Sends a request; ready when its answer begins. Dropping that takes the request back.
    ///
    /// # Errors
    /// The connection or this request broke first; [`io::ErrorKind::NotConnected`] when nothing of
    /// it was sent, or the replica says that it has not begun with it (RFC 9113, 8.7).
    pub fn ask(
        &mut self,
        request: Request<Upload>,
    ) -> impl Future<Output = io::Result<Response<Incoming>>> + Send + use<> {
        let answered = self.sender.try_send_request(request);
        // Weak: this is no further use.
        let users = Arc::downgrade(&self.users);
        async move {
            answered.await.map_err(|mut error| {
                let is_unsent = error.take_message().is_some();
                let error = error.into_error();
                if !is_unsent && !is_refusal(&error) {
                    return io::Error::other(error);
                }
                if let Some(has_refused) = users.upgrade() {
                    has_refused.store(true, Ordering::Relaxed);
                }
                io::ErrorKind::NotConnected.into()
            })
        }
    }

    /// Whether it takes no request any more.
    pub fn is_over(&self) -> bool {
        self.sender.is_closed() || self.guard.is_retired() || self.users.load(Ordering::Relaxed)
    }

    /// Whether one more request would be sent at once. Beyond the replica's limit it would wait for
    /// the end of another client's, which may be an endless stream. The pool is one of the users.
    fn has_room(&self) -> bool {
        let allowed = self.driven.upgrade().map_or(0, |driven| lock(&driven).current_max_send_streams());
        Arc::strong_count(&self.users) <= allowed.min(MOST_REQUESTS)
    }
}

/// A panic elsewhere cannot leave it half-changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The library gives a `GOAWAY` only to the requests beyond the last one that it names.
fn is_refusal(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.filter(|cause| cause.is_remote()).is_some_and(|cause| {
        let reason = if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
        cause.reason() == Some(reason)
    })
}

impl Http2Conns {
    /// A connection that has room for a request.
    pub fn take(&self, task: TaskId, port: u16) -> Option<Http2Conn> {
        let mut conns = lock(&self.0);
        let known = conns.get_mut(&(task, port))?;
        known.retain(|conn| !conn.is_over());
        known.iter().find(|conn| conn.has_room()).cloned()
    }

    /// Keeps a connection for others, unless its task is on its way out; asked under the lock, as
    /// for those of one request each.
    pub fn put(&self, proxy: &ProxyState, task: TaskId, port: u16, conn: &Http2Conn) {
        let mut conns = lock(&self.0);
        if !proxy.welcomes(task) {
            return;
        }
        let known = conns.entry((task, port)).or_default();
        if known.len() < MOST_KEPT {
            known.push(conn.clone());
        }
    }

    /// Forgets connections to other tasks than these: each ends with its last request.
    pub fn keep(&self, is_kept: impl Fn(&TaskId) -> bool) {
        lock(&self.0).retain(|(task, _), _| is_kept(task));
    }

    /// Forgets those that have ended.
    pub fn sweep(&self) {
        lock(&self.0).retain(|_, known| {
            known.retain(|conn| !conn.is_over());
            !known.is_empty()
        });
    }
}
