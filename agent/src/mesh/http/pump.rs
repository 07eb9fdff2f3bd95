//! The rest of a long body, from a replica to a client.
//!
//! Bodies are copied, not spliced: `splice` costs 5 to 10 % more CPU for 64 KiB responses and saves
//! only about 5 % for 1 MiB responses.

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll},
    time::Duration,
};

use mesh::http1::body::Body;
use tokio::time::Instant;

use super::{
    client::{Client, ClientStream},
    conn::ReplicaConn,
    engine::BUFFER,
    upload::Upload,
};
use crate::mesh::access::Note;

/// An answer that does not move for this long is given up: its replica hangs.
pub const ANSWER_IDLE: Duration = Duration::from_secs(300);

/// A body on its way.
struct Pump<'a> {
    rest: Body,
    note: &'a mut Note,
    /// What the client has not taken yet.
    out: Vec<u8>,
    written: usize,
    /// Nothing followed the body.
    is_whole: bool,
    /// When it last moved, if it stands.
    stands: Option<Instant>,
}

/// Passes on `out` and the rest of a body, and of the request's body what the replica still takes.
/// Returns the replica's connection, and whether nothing came after the body.
///
/// # Errors
/// Either side broke off, or the replica has to go: the client sees that its answer is not whole
/// when its connection closes.
pub async fn pump<S: ClientStream>(
    client: &mut Client<'_, S>,
    mut conn: ReplicaConn,
    rest: Body,
    out: Vec<u8>,
    note: &mut Note,
) -> io::Result<(ReplicaConn, bool)> {
    let mut pump = Pump { rest, note, out, written: 0, is_whole: true, stands: None };
    let cut = conn.cut();
    tokio::select! {
        biased;
        passed = poll_fn(|cx| pump.poll(cx, client, &mut conn)) => passed?,
        () = cut => return Err(io::ErrorKind::ConnectionAborted.into()),
    }
    Ok((conn, pump.is_whole))
}

impl Pump<'_> {
    fn poll<S: ClientStream>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client<'_, S>,
        conn: &mut ReplicaConn,
    ) -> Poll<io::Result<()>> {
        if client.is_uploading() {
            let _ = conn.poll_upload(cx, client)?;
            // The answer may stand for as long as the upload moves.
            let upload = client.upload.as_ref().filter(|upload| upload.is_open());
            self.stands =
                self.stands.zip(upload.and_then(Upload::stands_since)).map(|(it, other)| it.max(other));
        }
        while let Poll::Ready(moved) = self.poll_move(cx, client, conn) {
            self.stands = None;
            if moved? {
                return Poll::Ready(Ok(()));
            }
        }
        if client.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let since = *self.stands.get_or_insert_with(Instant::now);
        client.patience.poll(cx, since + ANSWER_IDLE).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Moves something; whether that was the last of it.
    fn poll_move<S: ClientStream>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client<'_, S>,
        conn: &mut ReplicaConn,
    ) -> Poll<io::Result<bool>> {
        if self.written < self.out.len() {
            return client.poll_write(cx, &self.out[self.written..]).map_ok(|written| {
                self.written += written;
                false
            });
        }
        if self.rest.is_over() {
            return Poll::Ready(Ok(true));
        }
        self.written = 0;
        self.out.clear();
        let read = BUFFER.with_borrow_mut(|buffer| match conn.poll_body(cx, buffer) {
            Poll::Ready(Ok(read)) => Poll::Ready(self.take(&buffer[..read])),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        });
        if read.is_pending() {
            // Nothing more at the moment: what was written goes out.
            if let Poll::Ready(Err(error)) = client.poll_flush(cx) {
                return Poll::Ready(Err(error));
            }
            self.out = Vec::new();
        }
        read
    }

    fn take(&mut self, bytes: &[u8]) -> io::Result<bool> {
        if bytes.is_empty() {
            self.rest.end(&mut self.out).map_err(|_| io::ErrorKind::UnexpectedEof)?;
            return Ok(false);
        }
        let taken = self.rest.take(bytes, &mut self.out).map_err(|_| io::ErrorKind::InvalidData)?;
        self.note.passed(taken.data);
        self.is_whole = taken.used == bytes.len();
        Ok(false)
    }
}
