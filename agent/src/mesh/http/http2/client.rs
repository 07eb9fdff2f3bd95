//! Clients that speak HTTP/2: each of their requests is a connection of HTTP/1.1 with one request
//! on it.
//!
//! Whoever waits for the answer drives the other side. Only a body that does not come with its head
//! takes a task, since the library does not look at it while the client reads nothing.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode,
    header::{CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, TE},
};
use http_body_util::BodyExt;
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use mesh::http1::{
    Reading,
    body::{self, Form},
    response, space,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::text::{self, Text};
use crate::mesh::http::{
    MAX_HEAD,
    client::{ClientStream, LINGER, LINGER_IN_UPLOAD},
    engine,
    pump::ANSWER_IDLE,
    state::{Arrival, HEAD, IDLE},
};

/// Requests at a time on one connection.
const MAX_STREAMS: u32 = 200;
/// Bytes of a request's body on their way before the replica has taken them.
const STREAM_WINDOW: u32 = 256 << 10;
/// Those of all requests of a client, who can make us hold so much: about as much as with answers
/// that it does not read. The library closes a connection with more than one short frame unread for
/// each 512 bytes of this (`tests/upstream/h2-closes-on-small-unread-frames.sh`), so it is enough
/// for a stream's window full of gRPC's shortest messages, which have 5 bytes.
const CONNECTION_WINDOW: u32 = 128 * STREAM_WINDOW;
/// A client that answers no ping is gone.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Of an answer, until the client takes it.
const MOST_WRITTEN: usize = 64 * 1024;

/// A client's connection.
struct Connection {
    arrival: Arrival,
    /// Requests so far.
    requests: AtomicU64,
    /// Those that are being answered.
    open: TaskTracker,
    /// Told when its port has changed so that only a new connection can be served.
    outdated: Notify,
}

/// A request, as if it came over a connection of its own.
struct Stream {
    request: Text,
    written: Written,
}

/// What was written to a [`Stream`] and is not on its way to the client yet.
#[derive(Debug, Clone, Default)]
struct Written(Arc<Mutex<Buffer>>);

#[derive(Debug, Default)]
struct Buffer {
    bytes: Vec<u8>,
    /// Nothing more is written.
    is_closed: bool,
    /// The reader while there is nothing, the writer while there is too much.
    waiting: Option<Waker>,
}

/// An answer's body.
struct Answer {
    /// What writes the rest, if there is any; it ends with the client's interest.
    _serving: Option<AbortOnDropHandle<()>>,
    written: Written,
    /// What came with the head.
    data: Vec<u8>,
    rest: body::Body,
    has_trailers: bool,
    is_grpc: bool,
}

/// Serves a connection.
pub async fn serve(arrival: Arrival, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let client = Arc::new(Connection {
        arrival,
        requests: AtomicU64::new(0),
        open: TaskTracker::new(),
        outdated: Notify::new(),
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        // A client may take back all that it has just asked. The library would close its connection
        // when more than 20 requests are cancelled before we have seen them.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(u32::try_from(MAX_HEAD).expect("64 KiB"))
        .keep_alive_interval(PING_INTERVAL)
        // A ping waits behind all that a slow client has yet to read.
        .keep_alive_timeout(ANSWER_IDLE);
    let service = service_fn(|request| answer(client.clone(), request));
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(io), service));
    tokio::select! {
        _ended = connection.as_mut() => return,
        () = client.arrival.proxy.retiring.cancelled() => {}
        () = client.outdated.notified() => {}
        () = client.unused_for(IDLE) => {}
    }
    connection.as_mut().graceful_shutdown();
    // The library would wait for ever for a client that never begins, or never reads the rest.
    tokio::select! {
        _ended = connection => {}
        () = client.unused_for(ANSWER_IDLE) => {}
    }
}

impl Connection {
    /// Waits until no request was being answered for so long; for [`HEAD`] if there never was one.
    /// In steps, so that a request sets no timer.
    async fn unused_for(&self, limit: Duration) {
        let mut unused = Duration::ZERO;
        while unused < limit {
            let before = self.open.is_empty().then(|| self.requests.load(Ordering::Relaxed));
            sleep(HEAD).await;
            match self.requests.load(Ordering::Relaxed) {
                0 => return,
                now if Some(now) == before => unused += HEAD,
                _ => unused = Duration::ZERO,
            }
        }
    }
}

/// Has a request answered, until the answer begins. An error is what its stream is reset with.
async fn answer(client: Arc<Connection>, request: Request<Incoming>) -> Result<Response<Answer>, h2::Error> {
    let to_head = request.method() == Method::HEAD;
    let written = Written::default();
    let stream = Stream { request: as_text(request), written: written.clone() };
    client.requests.fetch_add(1, Ordering::Relaxed);
    if engine::routes(&client.arrival.proxy.table.load(), &client.arrival).is_err() {
        client.outdated.notify_one();
    }
    let is_refused = Arc::new(AtomicBool::new(false));
    let told = is_refused.clone();
    let mut serving = Box::pin(async move {
        let _open = client.open.token();
        drop(engine::serve(&client.arrival, stream, Some(&*told)).await);
    });
    let mut is_over = false;
    let (response, mut rest) = std::future::poll_fn(|cx| {
        is_over = is_over || serving.as_mut().poll(cx).is_ready();
        match begin(&mut written.lock().bytes, to_head) {
            Ok(None) if !is_over => Poll::Pending,
            begun => {
                Poll::Ready(begun.and_then(|begun| begun.ok_or(io::ErrorKind::ConnectionAborted.into())))
            }
        }
    })
    .await
    .map_err(|_| h2::Reason::INTERNAL_ERROR)?;
    // A client of gRPC may then call again by itself, which is not safe after UNAVAILABLE.
    if is_refused.load(Ordering::Relaxed) {
        return Err(h2::Reason::REFUSED_STREAM.into());
    }
    // An answer without a body is to be one from the beginning: gRPC demands that of its refusals.
    let (mut data, is_grpc) = (Vec::new(), text::is_grpc(response.headers()));
    rest.take(&std::mem::take(&mut written.lock().bytes), &mut data)
        .map_err(|_| h2::Reason::INTERNAL_ERROR)?;
    let _serving = (!is_over).then(|| AbortOnDropHandle::new(tokio::spawn(serving)));
    Ok(response.map(|()| Answer { _serving, written, data, rest, has_trailers: true, is_grpc }))
}

fn as_text(request: Request<Incoming>) -> Text {
    let (mut head, body) = request.into_parts();
    if let Some(host) = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        head.headers.insert(HOST, host);
    }
    head.headers.remove(EXPECT);
    // Browsers send each cookie by itself: they are one field, not many (RFC 9113, 8.2.3).
    let cookies: Vec<_> = head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(all) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
        && !cookies.is_empty()
    {
        head.headers.insert(COOKIE, all);
    }
    head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    head.headers.insert(TE, HeaderValue::from_static("trailers"));
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    let is_chunked = !head.headers.contains_key(CONTENT_LENGTH) && !body.is_end_stream();
    Text::new(format!("{} {target} HTTP/1.1", head.method), &head.headers, body, is_chunked)
}

/// Takes an answer's head from what was written, once all of it is there.
fn begin(written: &mut Vec<u8>, to_head: bool) -> io::Result<Option<(Response<()>, body::Body)>> {
    let mut space = space();
    let read = match response::Response::read(written, &mut space, to_head) {
        Reading::Whole(read) => read,
        Reading::Partial => return Ok(None),
        Reading::Malformed(_) | Reading::TooLarge => return Err(io::ErrorKind::InvalidData.into()),
    };
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(read.status).map_err(io::Error::other)?;
    *response.headers_mut() = text::headers(read.passed());
    let (rest, head) = (body::Body::new(read.framing, Form::Plain), read.head);
    written.drain(..head);
    Ok(Some((response, rest)))
}

impl Written {
    /// A panic elsewhere cannot leave it half-changed.
    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes all that is there; nothing at the end.
    fn poll_take(&self, cx: &Context<'_>) -> Poll<Vec<u8>> {
        let mut buffer = self.lock();
        if buffer.bytes.is_empty() && !buffer.is_closed {
            buffer.waiting = Some(cx.waker().clone());
            return Poll::Pending;
        }
        buffer.wake();
        Poll::Ready(std::mem::take(&mut buffer.bytes))
    }
}

impl Buffer {
    fn wake(&mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut written = self.written.lock();
        written.is_closed = true;
        written.wake();
        // The library resets a stream whose request is dropped unread, and curl then drops the
        // answer too, such as a 413.
        if let Some(mut rest) = self.request.take_rest() {
            let read = async move { while let Ok(Some(Ok(_))) = timeout(LINGER, rest.frame()).await {} };
            tokio::spawn(timeout(LINGER_IN_UPLOAD, read));
        }
    }
}

impl ClientStream for Stream {
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        match self.request.poll_read(cx, buf) {
            // The client is there for as long as this is: the library drops it with the request.
            Poll::Ready(Ok(())) if buf.filled().len() == before => Poll::Pending,
            other => other,
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let mut written = self.written.lock();
        if written.bytes.len() >= MOST_WRITTEN {
            written.waiting = Some(cx.waker().clone());
            return Poll::Pending;
        }
        written.bytes.extend_from_slice(buf);
        written.wake();
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        loop {
            if !this.data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.data).into()))));
            }
            if this.rest.is_over() {
                let trailers = text::headers(this.rest.trailers());
                let is_last = std::mem::take(&mut this.has_trailers) && !trailers.is_empty();
                return Poll::Ready(is_last.then(|| Ok(Frame::trailers(trailers))));
            }
            let written = ready!(this.written.poll_take(cx));
            if written.is_empty() {
                // A reset is INTERNAL to gRPC, after which its clients do not call again.
                let end = std::mem::take(&mut this.is_grpc).then(|| Frame::trailers(unavailable()));
                return Poll::Ready(Some(end.ok_or(io::ErrorKind::UnexpectedEof.into())));
            }
            this.rest.take(&written, &mut this.data).map_err(|_| io::ErrorKind::InvalidData)?;
        }
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.rest.is_over() && (!self.has_trailers || self.rest.trailers().is_empty())
    }
}

/// The end of a call of gRPC whose answer broke off.
fn unavailable() -> HeaderMap {
    text::headers([("grpc-status", &b"14"[..]), ("grpc-message", b"the replica's answer broke off")])
}
