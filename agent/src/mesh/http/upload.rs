//! A request's body that is passed through: one that is too long to be kept, or of unknown length.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use mesh::http1::body::Body;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};

use super::{
    client::Client,
    engine::BUFFER,
    kept::{BODY_IDLE, body_time},
    pump::ANSWER_IDLE,
};

/// A body on its way to a replica.
#[derive(Debug)]
pub struct Upload {
    body: Body,
    /// What came, and the replica has not taken yet.
    out: Vec<u8>,
    written: usize,
    /// Bytes that came.
    came: usize,
    /// A replica has some of it.
    has_begun: bool,
    /// For how long the client was waited for.
    waited: Duration,
    /// Since when nothing moves, and who should do something.
    stands: Option<(Instant, Turn)>,
    /// For how long the replica may take none of it.
    replica_idle: Duration,
    /// The client waits for a word before it sends any of it.
    expects: bool,
    /// It is a stream of gRPC messages, which come when there is something to say.
    pub is_stream: bool,
    end: End,
}

/// Who is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// More is to come.
    Client,
    /// It has not taken all that came.
    Replica,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// There is more.
    Open,
    /// The replica has all of it.
    Whole,
    /// The replica takes no more. Its answer may say why.
    Refused,
}

impl Upload {
    /// One of which nothing came so far.
    pub fn new(body: Body, expects: bool) -> Self {
        Self {
            body,
            out: Vec::new(),
            written: 0,
            came: 0,
            has_begun: false,
            waited: Duration::ZERO,
            stands: None,
            replica_idle: BODY_IDLE,
            expects,
            is_stream: false,
            end: End::Open,
        }
    }

    /// Whether a replica has some of it: it cannot be sent to another one.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Offers it to a replica, which may work on what it has for as long as its answer may take.
    /// One that took nothing of it may have hung up.
    pub fn offer(&mut self, timeout: Duration) {
        self.replica_idle = timeout.max(BODY_IDLE);
        (self.end, self.stands) = (End::Open, Some((Instant::now(), Turn::Replica)));
    }

    /// Whether there is more to pass on.
    pub fn is_open(&self) -> bool {
        self.end == End::Open
    }

    /// Whether the replica has all of it.
    pub fn is_whole(&self) -> bool {
        self.end == End::Whole
    }

    /// Since when nothing of it has moved.
    pub fn stands_since(&self) -> Option<Instant> {
        self.stands.map(|(since, _)| since)
    }

    /// Until when it has to move, and who is waited for.
    pub fn until(&self) -> Option<(Instant, Turn)> {
        let (since, turn) = self.stands?;
        let patience = match turn {
            _ if self.is_stream => ANSWER_IDLE,
            Turn::Client => BODY_IDLE.min(body_time(self.came).saturating_sub(self.waited)),
            Turn::Replica => self.replica_idle,
        };
        Some((since + patience, turn))
    }

    /// Moves what can be moved; ready when there is no more to move.
    ///
    /// # Errors
    /// The client broke off, or sends nonsense.
    pub fn poll<S, R>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client<'_, S>,
        replica: &mut R,
    ) -> Poll<io::Result<()>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        R: AsyncWrite + Unpin,
    {
        while self.end == End::Open {
            if self.written < self.out.len() {
                match Pin::new(&mut *replica).poll_write(cx, &self.out[self.written..]) {
                    Poll::Ready(Ok(written @ 1..)) => {
                        self.has_begun = true;
                        self.written += written;
                    }
                    Poll::Ready(_) => self.end = End::Refused,
                    Poll::Pending => return self.stand(Turn::Replica),
                }
            } else if self.body.is_over() {
                match Pin::new(&mut *replica).poll_flush(cx) {
                    Poll::Ready(Ok(())) => self.end = End::Whole,
                    Poll::Ready(Err(_)) => self.end = End::Refused,
                    Poll::Pending => return self.stand(Turn::Replica),
                }
            } else {
                (self.out, self.written) = (Vec::new(), 0);
                if self.poll_take(cx, client)?.is_pending() {
                    // What a stream to another node holds back goes out.
                    if let Poll::Ready(Err(_)) = Pin::new(&mut *replica).poll_flush(cx) {
                        self.end = End::Refused;
                    }
                    return self.stand(Turn::Client);
                }
            }
            if let Some((since, Turn::Client)) = self.stands.take() {
                self.waited += since.elapsed();
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_take<S>(&mut self, cx: &mut Context<'_>, client: &mut Client<'_, S>) -> Poll<io::Result<()>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        BUFFER.with_borrow_mut(|buffer| {
            // With the whole body here nothing is read, and the word would follow the answer.
            if client.read.is_empty() && std::mem::take(&mut self.expects) {
                client.tell_to_continue();
            }
            let read = std::mem::take(&mut client.read);
            let bytes = if read.is_empty() {
                let length = ready!(client.poll_read(cx, buffer))?;
                &buffer[..length]
            } else {
                &read
            };
            if bytes.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let taken = self.body.take(bytes, &mut self.out).map_err(|_| io::ErrorKind::InvalidData)?;
            self.came += taken.used;
            client.read.extend_from_slice(&bytes[taken.used..]);
            Poll::Ready(Ok(()))
        })
    }

    fn stand(&mut self, turn: Turn) -> Poll<io::Result<()>> {
        if self.stands.is_none_or(|(_, known)| known != turn) {
            self.stands = Some((Instant::now(), turn));
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use mesh::http1::{Framing, body::Form};

    use super::*;

    #[test]
    fn a_replica_may_stop_reading_for_as_long_as_its_answer_may_take() {
        let mut upload = Upload::new(Body::new(Framing::Chunked, Form::Plain), false);
        upload.offer(10 * BODY_IDLE);
        let (since, _) = upload.stands.unwrap();
        assert_eq!(upload.until(), Some((since + 10 * BODY_IDLE, Turn::Replica)));
    }

    #[test]
    fn a_stream_of_messages_may_be_slower_than_an_upload() {
        let since = Instant::now();
        let mut upload = Upload::new(Body::new(Framing::Chunked, Form::Plain), false);
        (upload.stands, upload.waited) = (Some((since, Turn::Client)), 2 * BODY_IDLE);
        assert_eq!(upload.until(), Some((since, Turn::Client)));
        upload.is_stream = true;
        assert_eq!(upload.until(), Some((since + ANSWER_IDLE, Turn::Client)));
    }
}
