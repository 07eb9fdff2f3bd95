//! A connection to a replica, one request at a time.

use std::{
    future::{pending, poll_fn},
    io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use http::StatusCode;
use mesh::{
    balance::Failure,
    http1::{Reading, response::Added},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    time::Instant,
};
use tokio_util::either::Either;

use super::{
    answer::{Begun, SWITCHING, Terms},
    client::{Asked, Client, ClientStream},
    engine::BUFFER,
    http2::replica::Http2Exchange,
    reply::{BODY_BROKEN, BODY_LATE, Reply, in_words, refuse},
    upload::Turn,
    wait::Wait,
};
use crate::mesh::{
    dial::{Backend, ConnGuard, Transport},
    duplex,
};

/// The longest head of an answer.
const MAX_HEAD: usize = 400 * 1024;
const HEAD_TOO_LARGE: &str = "the head of the replica's answer has more than 100 fields or 400 KiB\n";
const NOT_HTTP2: &str = "the request has too many header fields, or too long a target, for HTTP/2\n";

/// A connection to a replica.
#[derive(Debug)]
pub struct ReplicaConn {
    /// A connection of its own, or one request over HTTP/2.
    transport: Either<Transport, Box<Http2Exchange>>,
    used: Instant,
    /// `None` for HTTP/2, whose connections are shared.
    guard: Option<ConnGuard>,
}

/// How far a request has come.
#[derive(Debug, Default)]
struct Sending {
    sent: usize,
    is_out: bool,
}

/// A request that was not answered.
#[derive(Debug)]
pub enum Unanswered {
    /// Why; [`Failure::Unreachable`] when nothing of it was sent, or the replica has refused it.
    Failed(Failure),
    /// Nobody waits for the answer any more.
    ClientGone,
    /// No other replica is to be asked, and this one is not to blame: what the client is told.
    Refused(Reply),
}

impl ReplicaConn {
    /// A new one.
    pub fn new(backend: Backend) -> Self {
        let Backend { transport, guard } = backend;
        Self { transport: Either::Left(transport), used: Instant::now(), guard: Some(guard) }
    }

    /// For one request over HTTP/2.
    pub fn over_http2(exchange: Http2Exchange) -> Self {
        Self { transport: Either::Right(Box::new(exchange)), used: Instant::now(), guard: None }
    }

    /// Whether it takes another request. What a replica says unasked, its end above all, makes a
    /// connection useless.
    pub fn is_ready(&mut self) -> bool {
        let mut byte = [0];
        let mut cx = Context::from_waker(Waker::noop());
        self.guard.as_ref().is_some_and(|guard| !guard.is_retired())
            && Pin::new(&mut self.transport).poll_read(&mut cx, &mut ReadBuf::new(&mut byte)).is_pending()
    }

    /// Whether a failure on it says nothing about its replica, given that it was used before: it
    /// had ended.
    pub fn had_ended(&self) -> bool {
        match &self.transport {
            Either::Right(exchange) => exchange.is_over(),
            Either::Left(_) => true,
        }
    }

    /// Waits until its replica has to lose its clients.
    pub fn cut(&self) -> impl Future<Output = ()> + use<> {
        let guard = match &self.transport {
            Either::Right(exchange) => Some(exchange.guard()),
            Either::Left(_) => self.guard.as_ref(),
        };
        guard.map_or(Either::Right(pending()), |guard| Either::Left(guard.cut()))
    }

    /// When it was last used.
    pub fn used(&mut self) -> &mut Instant {
        &mut self.used
    }

    /// Reads some of an answer's body into the beginning of `buffer`; nothing at the end of the
    /// connection.
    pub fn poll_body(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut into = ReadBuf::new(buffer);
        ready!(Pin::new(&mut self.transport).poll_read(cx, &mut into))?;
        let read = into.filled().len();
        // An answer without a length would be taken for whole.
        if read == 0 && matches!(&self.transport, Either::Left(Transport::Peer(it)) if it.is_broken()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(read))
    }

    /// Passes on more of the request's body.
    ///
    /// # Errors
    /// The client broke off, or sends nonsense.
    pub fn poll_upload<S: ClientStream>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client<'_, S>,
    ) -> Poll<io::Result<()>> {
        client.poll_upload(cx, &mut self.transport)
    }

    /// Passes on the rest of a request's body after all of its answer, if that was a success: the
    /// client believes that the replica gets it.
    pub async fn finish_upload<S: ClientStream>(mut self, client: &mut Client<'_, S>, status: u16) {
        // A call of HTTP/2 is over with its answer.
        if !(200..300).contains(&status) || self.guard.is_none() {
            return;
        }
        let cut = self.cut();
        let passed = poll_fn(|cx| match self.poll_upload(cx, client) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => client.poll_late(cx).map(drop),
        });
        tokio::select! {
            () = passed => {}
            () = cut => {}
        }
    }

    /// Sends a request, as `bytes`, and waits until its answer begins.
    ///
    /// # Errors
    /// There is no answer; the connection is of no use any more.
    pub async fn ask<S: ClientStream>(
        &mut self,
        client: &mut Client<'_, S>,
        asked: &Asked,
        bytes: &[u8],
        terms: Terms,
        added: Added<'_>,
        mut wait: Wait<'_>,
    ) -> Result<Begun, Unanswered> {
        let (mut sending, mut read) = (Sending::default(), Vec::new());
        if let Some(upload) = &mut client.upload {
            upload.offer(wait.timeout());
        }
        // A stream of messages would feed a release that stands by for as long as that lasts.
        let mut cut = client.is_uploading().then(|| Box::pin(self.cut()));
        let mut begun: Begun = poll_fn(|cx| {
            match self.poll_send(cx, bytes, &mut sending) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    return refused(StatusCode::BAD_REQUEST, NOT_HTTP2);
                }
                Err(_) if sending.sent == 0 => {
                    return Poll::Ready(Err(Unanswered::Failed(Failure::Unreachable)));
                }
                _ => {}
            }
            if client.is_uploading() && sending.sent == bytes.len() {
                match self.poll_upload(cx, client) {
                    // The replica's time begins with the end of the body.
                    Poll::Ready(Ok(())) => wait.begin_again(),
                    Poll::Ready(Err(_)) => return refused(StatusCode::BAD_REQUEST, BODY_BROKEN),
                    Poll::Pending => {}
                }
            }
            let terms = Terms { closes: terms.closes || client.is_unfinished(), ..terms };
            match self.poll_answer(cx, &mut read, terms, added) {
                Poll::Ready(Err(Unanswered::Failed(failure))) => {
                    return Poll::Ready(Err(failed(failure, client.is_unfinished())));
                }
                Poll::Ready(answered) => return Poll::Ready(answered),
                Poll::Pending => {}
            }
            if client.is_uploading() {
                if cut.as_mut().is_some_and(|cut| cut.as_mut().poll(cx).is_ready()) {
                    return Poll::Ready(Err(failed(Failure::Broken, true)));
                }
                return match ready!(client.poll_late(cx)) {
                    Turn::Client => refused(StatusCode::REQUEST_TIMEOUT, BODY_LATE),
                    Turn::Replica => Poll::Ready(Err(Unanswered::Failed(Failure::Late))),
                };
            }
            if client.poll_gone(cx).is_ready() {
                return Poll::Ready(Err(Unanswered::ClientGone));
            }
            loop {
                ready!(client.patience.poll(cx, wait.next()));
                if let Err(failure) = wait.look() {
                    return Poll::Ready(Err(Unanswered::Failed(failure)));
                }
            }
        })
        .await?;
        if let Some(upload) = &mut client.upload {
            upload.release();
        }
        if begun.status == SWITCHING && begun.out.is_empty() {
            let refusal = refuse(StatusCode::BAD_GATEWAY, "the replica changed the protocol unasked\n");
            return Err(Unanswered::Refused(refusal));
        }
        // Jetty closes without a word after it has refused a body that it did not read
        // (`tests/upstream/jetty-closes-unannounced-after-a-refusal.sh`): the next request would be
        // lost.
        let may_be_unread = client.upload.is_some() && begun.status >= 300;
        begun.is_kept &= sending.is_out && !may_be_unread && !asked.binds_connection;
        if begun.is_kept && self.guard.is_some() && may_lose_next(begun.status, asked.has_body) {
            begun.is_kept = !client.arrival.http.pools.may_discard();
        }
        Ok(begun)
    }

    /// Carries a WebSocket until both ends are done, or the replica has to go.
    pub async fn carry<S: ClientStream>(mut self, client: &mut Client<'_, S>) {
        let early = std::mem::take(&mut client.read);
        let Some(guard) = &self.guard else { return };
        if self.transport.write_all(&early).await.is_ok() {
            tokio::select! {
                // A broken connection is its two ends' business: both see it closed.
                _ = duplex::join(&mut client.stream, &mut self.transport, &()) => {}
                () = guard.cut() => {}
            }
        }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, bytes: &[u8], sending: &mut Sending) -> io::Result<()> {
        while sending.sent < bytes.len() {
            match Pin::new(&mut self.transport).poll_write(cx, &bytes[sending.sent..])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => sending.sent += written,
                Poll::Pending => return Ok(()),
            }
        }
        // A stream to another node holds back what it was given.
        if !sending.is_out && Pin::new(&mut self.transport).poll_flush(cx)?.is_ready() {
            sending.is_out = true;
        }
        Ok(())
    }

    /// Reads until the answer's head is there. What was read of one that is not whole is kept in
    /// `read`.
    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
        read: &mut Vec<u8>,
        terms: Terms,
        added: Added<'_>,
    ) -> Poll<Result<Begun, Unanswered>> {
        let fails = |failure| Poll::Ready(Err(Unanswered::Failed(failure)));
        // The replica works, and another one would give this client the same answer.
        let too_large = || refused(StatusCode::BAD_GATEWAY, HEAD_TOO_LARGE);
        BUFFER.with_borrow_mut(|buffer| {
            loop {
                let mut into = ReadBuf::new(buffer);
                match Pin::new(&mut self.transport).poll_read(cx, &mut into) {
                    Poll::Ready(Ok(())) if !into.filled().is_empty() => {}
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                        return fails(Failure::Unreachable);
                    }
                    Poll::Ready(_) => return fails(Failure::Broken),
                    Poll::Pending => return Poll::Pending,
                }
                let bytes = if read.is_empty() {
                    into.filled()
                } else {
                    read.extend_from_slice(into.filled());
                    &read[..]
                };
                match Begun::read(bytes, terms, added) {
                    Reading::Whole(begun) => return Poll::Ready(Ok(begun)),
                    Reading::Malformed(_) => return fails(Failure::Malformed),
                    Reading::TooLarge => return too_large(),
                    Reading::Partial if bytes.len() > MAX_HEAD => return too_large(),
                    Reading::Partial if read.is_empty() => read.extend_from_slice(into.filled()),
                    Reading::Partial => {}
                }
            }
        })
    }
}

/// Whether the next request on a connection, which may be another client's, could be lost after
/// such an answer.
fn may_lose_next(status: u16, has_body: bool) -> bool {
    match status {
        // uvicorn closes without a word after an exception.
        500 => true,
        // Said before a body is read. Python's `http.server` takes it for the next request then.
        401 | 403 | 404 | 405 | 413 | 415 => has_body,
        _ => false,
    }
}

fn refused<T>(status: StatusCode, sentence: &'static str) -> Poll<Result<T, Unanswered>> {
    Poll::Ready(Err(Unanswered::Refused(refuse(status, sentence))))
}

/// A replica that hangs up on a body may not want it. That says nothing of the replica, or anybody
/// could have it left out by broken uploads; one that has died refuses the next connection.
fn failed(failure: Failure, is_unfinished: bool) -> Unanswered {
    if is_unfinished && matches!(failure, Failure::Broken | Failure::Malformed) {
        Unanswered::Refused(in_words(failure))
    } else {
        Unanswered::Failed(failure)
    }
}
