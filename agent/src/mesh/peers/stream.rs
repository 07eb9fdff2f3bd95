//! A stream between two nodes, at either of its ends.
//!
//! Who writes to a TCP connection that the other end has closed gets an error. yamux sends no reset
//! for a stream that is dropped after the end of its own half, and ignores what still comes: the
//! writer would wait for ever. So that case is told by a [`Header::Reset`].

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures_util::task::AtomicWaker;
use mesh::peer_stream::Answer;
use mesh::peer_stream::Header;
use model::id::ServiceId;
use tokio::io::AsyncWriteExt;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};
use yamux::Stream;

use super::conn::PeerConn;

/// Tells the other node whether its stream is open.
pub async fn answer(stream: &mut PeerStream, answer: Answer) -> io::Result<()> {
    stream.write_u8(answer.encode()).await?;
    stream.flush().await
}

/// A stream of a connection.
#[derive(Debug)]
pub struct PeerStream {
    stream: Compat<Stream>,
    conn: Arc<PeerConn>,
    shared: Arc<Shared>,
    sent_end: bool,
    read_end: bool,
    reports_resets: bool,
    _counted: Option<Counted>,
}

/// All streams of a connection, by their ids.
#[derive(Debug, Default)]
pub struct Streams(Mutex<BTreeMap<u32, Arc<Shared>>>);

/// What a stream carries.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    /// A client of this node, to a replica of this service on the other.
    Outbound(ServiceId),
    /// A client of the other node, to a replica of this service here.
    Inbound(ServiceId),
}

/// What the connection knows of a stream.
#[derive(Debug, Default)]
struct Shared {
    purpose: OnceLock<Purpose>,
    is_reset: AtomicBool,
    is_aborted: AtomicBool,
    /// One task reads and writes a stream.
    task: AtomicWaker,
}

impl Streams {
    /// The other end reads this stream no more.
    pub fn reset(&self, stream: u32) {
        if let Some(shared) = self.lock().get(&stream) {
            shared.is_reset.store(true, Ordering::Release);
            shared.task.wake();
        }
    }

    /// Makes reads and writes fail on all streams but those that `is_kept`.
    pub fn retain(&self, is_kept: impl Fn(Purpose) -> bool) {
        self.lock().retain(|_, shared| {
            let is_kept = shared.purpose.get().copied().is_some_and(&is_kept);
            if !is_kept {
                shared.is_aborted.store(true, Ordering::Release);
                shared.task.wake();
            }
            is_kept
        });
    }

    /// How many there are, whoever opened them.
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    /// Whether there is none, whoever opened it.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Shared>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One of the streams that we opened on a connection.
#[derive(Debug)]
pub struct Counted(Arc<AtomicUsize>);

impl Counted {
    /// Counts one more.
    pub fn new(count: Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PeerStream {
    /// `counted`: of one that we opened.
    pub fn new(stream: Stream, conn: Arc<PeerConn>, counted: Option<Counted>) -> Self {
        let shared = Arc::<Shared>::default();
        conn.streams.lock().insert(stream.id().val(), shared.clone());
        Self {
            stream: stream.compat(),
            conn,
            shared,
            sent_end: false,
            read_end: false,
            reports_resets: false,
            _counted: counted,
        }
    }

    /// Notes what it carries, once its task has taken the connection.
    pub fn set_purpose(&self, purpose: Purpose) {
        self.shared.purpose.get_or_init(|| purpose);
    }

    /// Makes reads fail at a reset, instead of ending.
    pub fn report_resets(&mut self) {
        self.reports_resets = true;
    }

    /// Whether the end that was read is a reset, or the loss of the connection. yamux reads those as
    /// a plain end, but only they close our half too.
    pub fn is_broken(&self) -> bool {
        !self.sent_end && self.stream.get_ref().is_closed()
    }

    /// Fails when it was aborted; else the task is woken when it is.
    fn watch(&self, cx: &Context<'_>) -> io::Result<()> {
        self.shared.task.register(cx.waker());
        if self.shared.is_aborted.load(Ordering::Acquire) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl Drop for PeerStream {
    fn drop(&mut self) {
        let stream = self.stream.get_ref().id().val();
        self.conn.streams.lock().remove(&stream);
        if self.sent_end
            && !self.read_end
            && let Ok(runtime) = Handle::try_current()
        {
            let conn = self.conn.clone();
            // It fails with the connection, and with an older mesh, which cannot be told.
            runtime.spawn(async move { drop(conn.open(Header::Reset { stream }).await) });
        }
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.watch(cx)?;
        let room = buf.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.read_end |= room > 0 && buf.remaining() == room;
        // If the client of an inbound stream has gone and that were taken for an end, the stream would stay for as long as a replica
        // hangs, and yamux ends a connection that has too many.
        let is_inbound = || matches!(self.shared.purpose.get(), Some(Purpose::Inbound(_)));
        if self.read_end && self.is_broken() && (self.reports_resets || is_inbound()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.watch(cx)?;
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        // The error ends both directions: what the other end sent last is read first, if it can be.
        if (written.is_pending() || self.read_end) && self.shared.is_reset.load(Ordering::Acquire) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.watch(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.watch(cx)?;
        ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        self.sent_end = true;
        Poll::Ready(Ok(()))
    }
}
