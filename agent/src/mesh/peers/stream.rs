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
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use futures_util::task::AtomicWaker;
use mesh::peer_stream::Header;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};
use yamux::Stream;

use super::conn::PeerConn;

/// A stream of a connection.
#[derive(Debug)]
pub struct PeerStream {
    stream: Compat<Stream>,
    conn: Arc<PeerConn>,
    reset: Arc<Reset>,
    sent_end: bool,
    read_end: bool,
    _counted: Option<Counted>,
}

/// The streams of a connection that can be reset, by their ids.
#[derive(Debug, Default)]
pub struct Resets(Mutex<BTreeMap<u32, Arc<Reset>>>);

#[derive(Debug, Default)]
struct Reset {
    is_told: AtomicBool,
    writer: AtomicWaker,
}

impl Resets {
    /// The other end reads this stream no more.
    pub fn tell(&self, stream: u32) {
        if let Some(reset) = self.lock().get(&stream) {
            reset.is_told.store(true, Ordering::Release);
            reset.writer.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Reset>>> {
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
        let reset = Arc::<Reset>::default();
        conn.resets.lock().insert(stream.id().val(), reset.clone());
        Self { stream: stream.compat(), conn, reset, sent_end: false, read_end: false, _counted: counted }
    }
}

impl Drop for PeerStream {
    fn drop(&mut self) {
        let stream = self.stream.get_ref().id().val();
        self.conn.resets.lock().remove(&stream);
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
        let room = buf.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.read_end |= room > 0 && buf.remaining() == room;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        if written.is_pending() {
            self.reset.writer.register(cx.waker());
        }
        // The error ends both directions: what the other end sent last is read first, if it can be.
        if (written.is_pending() || self.read_end) && self.reset.is_told.load(Ordering::Acquire) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        self.sent_end = true;
        Poll::Ready(Ok(()))
    }
}
