//! A request's body that is passed through: one that is too long to be kept, or of unknown length.
//!
//! A replica that speaks HTTP/2 may say that it has not begun with a request of which it was sent
//! some (RFC 9113, 8.7), as when that crosses its GOAWAY. For such replicas a body's beginning is
//! kept until the answer begins, so that it can be sent again.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use mesh::http1::body::Body;
use tokio::{io::AsyncWrite, time::Instant};

use super::{
    client::{Client, ClientStream},
    engine::BUFFER,
    kept::{BODY_IDLE, Budget, Kept, SMALL_BODY, body_time},
    pump::ANSWER_IDLE,
};

/// A body on its way to a replica.
#[derive(Debug)]
pub struct Upload {
    body: Body,
    /// What came; the replica has taken the first `written` bytes of it.
    out: Vec<u8>,
    written: usize,
    /// The memory for `out`, while that holds all that came.
    kept: Option<Kept>,
    /// Bytes that came.
    came: usize,
    /// A replica was sent some of it.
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
            kept: None,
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

    /// Whether a replica was sent some of it.
    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Whether it can still be sent from its first byte.
    pub fn can_restart(&self) -> bool {
        !self.has_begun || self.kept.is_some()
    }

    /// Keeps what is sent, for as long as that is short and the budget has room for it.
    pub fn keep(&mut self, budget: &Budget) {
        if !self.has_begun {
            self.reserve(budget);
        }
    }

    /// Keeps no longer what was sent.
    pub fn release(&mut self) {
        if self.kept.take().is_some() {
            self.out = self.out.split_off(std::mem::take(&mut self.written));
        }
    }

    /// Offers it to a replica, which may work on what it has for as long as its answer may take.
    /// It begins anew, so it must be one that [can](Self::can_restart).
    pub fn offer(&mut self, timeout: Duration) {
        self.written = 0;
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
        S: ClientStream,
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
                if self.kept.is_none() {
                    (self.out, self.written) = (Vec::new(), 0);
                }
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

    fn poll_take<S: ClientStream>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client<'_, S>,
    ) -> Poll<io::Result<()>> {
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
            if self.kept.is_some() {
                self.reserve(&client.arrival.http.kept);
            }
            client.read.extend_from_slice(&bytes[taken.used..]);
            Poll::Ready(Ok(()))
        })
    }

    /// Counts `out` against the budget at its present size, or keeps it no longer.
    fn reserve(&mut self, budget: &Budget) {
        if self.out.len() as u64 <= SMALL_BODY
            && let Some(kept) = budget.take(self.out.capacity())
        {
            self.kept = Some(kept);
        } else {
            self.release();
        }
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
    fn what_is_kept_counts_against_the_budget_until_it_is_released() {
        let budget = Budget::default();
        let _others: Vec<_> = std::iter::from_fn(|| budget.take(3 << 10)).collect();
        let mut upload = Upload::new(Body::new(Framing::Chunked, Form::Plain), false);
        upload.out = b"sent, unsent".to_vec();
        upload.keep(&budget);
        (upload.written, upload.has_begun) = (6, true);
        assert!(upload.can_restart() && budget.take(2 << 10).is_none());
        upload.release();
        assert!(budget.take(2 << 10).is_some());
        assert_eq!(&upload.out[upload.written..], b"unsent");
        upload.keep(&budget);
        assert!(!upload.can_restart(), "its beginning is gone");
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
