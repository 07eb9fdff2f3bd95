//! Two connections as one: what comes on either goes out on the other, the end of each half carried over.
//!
//! A thousand idle connections must cost next to nothing, so none has a buffer: bytes are read into one of the thread's and
//! written out at once; only what the other side does not take is kept. After [`BULK`] bytes between two sockets, the kernel
//! moves the rest ([`crate::mesh::splice`]).

use std::{
    cell::RefCell,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::{Either, select};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Sleep, sleep, timeout},
};

use super::{
    dial::Transport,
    splice::{self, Forwarded},
};

/// Uploads and archives are longer than this, pages and queries are not.
const BULK: u64 = 256 * 1024;
const SCRATCH: usize = 64 * 1024;
/// An end that takes nothing more may have said why, such as "packet too large". That is passed on
/// for so long: the other end may only read once its own write has failed.
const LAST_ANSWER: Duration = Duration::from_secs(2);

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into_boxed_slice());
}

/// Is told what happens on a connection.
pub trait Observer: Sync {
    /// The client has sent bytes.
    fn client_sent(&self) {}
    /// The server has closed or broken the connection before the client did. May be called again.
    fn server_ended(&self, _error: Option<io::ErrorKind>) {}
}

impl Observer for () {}

impl Observer for (&dyn Observer, &dyn Observer) {
    fn client_sent(&self) {
        self.0.client_sent();
        self.1.client_sent();
    }

    fn server_ended(&self, error: Option<io::ErrorKind>) {
        self.0.server_ended(error);
        self.1.server_ended(error);
    }
}

/// One direction.
#[derive(Debug, Default)]
struct Half {
    kept: Vec<u8>,
    written: usize,
    moved: u64,
    unflushed: bool,
    state: State,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    Moving,
    Closing,
    Closed,
    /// Its receiver takes nothing more.
    Refused,
}

/// Both directions.
#[derive(Debug, Default)]
struct Halves {
    there: Half,
    back: Half,
    /// Set once one end takes nothing more.
    deadline: Option<Pin<Box<Sleep>>>,
}

/// Carries everything between a client's socket and a backend until both have ended.
///
/// # Errors
/// One of them broke.
pub async fn join_socket(
    client: &mut TcpStream,
    backend: &mut Transport,
    observer: &dyn Observer,
) -> io::Result<()> {
    let mut halves = Halves::default();
    let is_socket = matches!(backend, Transport::Socket(_));
    let is_over = std::future::poll_fn(|cx| {
        if halves.poll(cx, client, backend, observer)?.is_ready() {
            return Poll::Ready(io::Result::Ok(true));
        }
        let Halves { there, back, .. } = &halves;
        let is_bulk = there.moved.max(back.moved) >= BULK && there.is_clear() && back.is_clear();
        if is_socket && is_bulk { Poll::Ready(Ok(false)) } else { Poll::Pending }
    })
    .await?;
    match backend {
        Transport::Socket(backend) if !is_over => {
            let forth = pin!(splice_half(&halves.there, client, backend, observer));
            let aback = pin!(splice_half(&halves.back, backend, client, &()));
            let ended = select(forth, aback).await;
            if matches!(ended, Either::Right(_) | Either::Left((Ok(Forwarded::Refused), _))) {
                observer.server_ended(None);
            }
            let (first, other) = ended.factor_first();
            match first? {
                Forwarded::All => other.await.map(drop),
                Forwarded::Refused => Box::pin(timeout(LAST_ANSWER, other)).await?.map(drop),
            }
        }
        _ => Ok(()),
    }
}

/// Carries everything between two streams until both have ended.
///
/// # Errors
/// One of them broke.
pub async fn join<A, B>(client: &mut A, server: &mut B, observer: &dyn Observer) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let mut halves = Halves::default();
    std::future::poll_fn(|cx| halves.poll(cx, client, server, observer)).await
}

async fn splice_half(
    half: &Half,
    from: &TcpStream,
    to: &TcpStream,
    observer: &dyn Observer,
) -> io::Result<Forwarded> {
    match half.state {
        State::Closed => Ok(Forwarded::All),
        State::Refused => Ok(Forwarded::Refused),
        State::Moving | State::Closing => splice::forward(from, to, || observer.client_sent()).await,
    }
}

impl Halves {
    fn poll<A, B>(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut A,
        server: &mut B,
        observer: &dyn Observer,
    ) -> Poll<io::Result<()>>
    where
        A: AsyncRead + AsyncWrite + Unpin,
        B: AsyncRead + AsyncWrite + Unpin,
    {
        let sent = self.there.moved;
        let forth = self.there.poll(cx, client, server)?;
        if self.there.moved != sent {
            observer.client_sent();
        }
        let aback = self.back.poll(cx, server, client);
        let error = if let Poll::Ready(Err(error)) = &aback { Some(error.kind()) } else { None };
        let has_ended = error.is_some() || matches!(self.back.state, State::Closing | State::Closed);
        if self.there.state == State::Refused || (has_ended && self.there.state == State::Moving) {
            observer.server_ended(error);
        }
        let aback = aback?;
        if forth.is_ready() && aback.is_ready() {
            return Poll::Ready(Ok(()));
        }
        if self.there.state == State::Refused || self.back.state == State::Refused {
            ready!(self.deadline.get_or_insert_with(|| Box::pin(sleep(LAST_ANSWER))).as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Poll::Pending
    }
}

impl Half {
    fn is_clear(&self) -> bool {
        self.kept.is_empty() && self.state != State::Closing
    }

    fn poll<A, B>(&mut self, cx: &mut Context<'_>, from: &mut A, to: &mut B) -> Poll<io::Result<()>>
    where
        A: AsyncRead + Unpin,
        B: AsyncWrite + Unpin,
    {
        loop {
            match self.state {
                State::Closed | State::Refused => return Poll::Ready(Ok(())),
                State::Closing => {
                    let closed = ready!(Pin::new(&mut *to).poll_shutdown(cx)).or_else(already_gone);
                    self.state = if closed.is_ok() { State::Closed } else { State::Refused };
                }
                State::Moving if self.kept.is_empty() => {
                    if self.poll_move(cx, from, to)?.is_pending() {
                        ready!(self.poll_flush(cx, to));
                    }
                    if self.moved >= BULK && self.kept.is_empty() && self.state == State::Moving {
                        // Looked at from outside: the rest may go another way.
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
                State::Moving => ready!(self.poll_rest(cx, to)),
            }
        }
    }

    /// Reads once and writes what the other side takes.
    fn poll_move<A, B>(&mut self, cx: &mut Context<'_>, from: &mut A, to: &mut B) -> Poll<io::Result<()>>
    where
        A: AsyncRead + Unpin,
        B: AsyncWrite + Unpin,
    {
        BUFFER.with_borrow_mut(|buffer| {
            let mut read = ReadBuf::new(buffer);
            ready!(Pin::new(from).poll_read(cx, &mut read))?;
            let bytes = read.filled();
            if bytes.is_empty() {
                self.state = State::Closing;
                return Poll::Ready(Ok(()));
            }
            self.moved += bytes.len() as u64;
            self.unflushed = true;
            let taken = match Pin::new(to).poll_write(cx, bytes) {
                Poll::Ready(Ok(0) | Err(_)) => {
                    self.state = State::Refused;
                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(Ok(taken)) => taken,
                Poll::Pending => 0,
            };
            if taken < bytes.len() {
                self.kept = bytes[taken..].to_vec();
                self.written = 0;
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Writes what was kept.
    fn poll_rest<B: AsyncWrite + Unpin>(&mut self, cx: &mut Context<'_>, to: &mut B) -> Poll<()> {
        while self.written < self.kept.len() && self.state != State::Refused {
            match ready!(Pin::new(&mut *to).poll_write(cx, &self.kept[self.written..])) {
                Ok(0) | Err(_) => self.state = State::Refused,
                Ok(taken) => self.written += taken,
            }
        }
        self.kept = Vec::new();
        Poll::Ready(())
    }

    /// Nothing more to read at the moment: what TLS or a multiplexer holds back goes out now. Ready
    /// only when that is refused.
    fn poll_flush<B: AsyncWrite + Unpin>(&mut self, cx: &mut Context<'_>, to: &mut B) -> Poll<()> {
        if self.unflushed && ready!(Pin::new(to).poll_flush(cx)).is_err() {
            self.state = State::Refused;
            return Poll::Ready(());
        }
        self.unflushed = false;
        Poll::Pending
    }
}

fn already_gone(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotConnected { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (dialled, listener.accept().await.unwrap().0)
    }

    /// Sends `length` bytes through, ends that half, and expects them back from an echo that answers after the end.
    async fn check(length: usize) {
        let (mut outside, mut client) = pair().await;
        let (backend, mut echo) = pair().await;
        let mut backend = Transport::Socket(backend);
        let sent: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
        let carried = async { join_socket(&mut client, &mut backend, &()).await.unwrap() };
        let echoed = async {
            let mut all = Vec::new();
            echo.read_to_end(&mut all).await.unwrap();
            echo.write_all(&all).await.unwrap();
            echo.shutdown().await.unwrap();
        };
        let asked = async {
            outside.write_all(&sent).await.unwrap();
            outside.shutdown().await.unwrap();
            let mut all = Vec::new();
            outside.read_to_end(&mut all).await.unwrap();
            all
        };
        let (_, _, received) = tokio::join!(carried, echoed, asked);
        assert!(received == sent, "{} bytes came back of {length}", received.len());
    }

    #[tokio::test]
    async fn the_end_of_one_half_is_carried_over_while_the_other_goes_on() {
        check(1_000).await;
    }

    #[tokio::test]
    async fn what_a_server_said_before_it_closed_on_an_upload_arrives() {
        for read_first in [1, 4 * BULK].repeat(5) {
            let (mut outside, mut client) = pair().await;
            let (backend, mut server) = pair().await;
            let carried =
                async move { drop(join_socket(&mut client, &mut Transport::Socket(backend), &()).await) };
            let refused = async move {
                server.read_exact(&mut vec![0; read_first as usize]).await.unwrap();
                // A socket that is closed with unread bytes resets its connection.
                server.peek(&mut [0]).await.unwrap();
                server.write_all(b"too large").await.unwrap();
            };
            let asked = async {
                while outside.write_all(&[0; SCRATCH]).await.is_ok() {}
                let mut answer = [0; 9];
                outside.read_exact(&mut answer).await.map(|_| answer)
            };
            let ((), (), answer) = tokio::join!(carried, refused, asked);
            assert_eq!(&answer.unwrap(), b"too large");
        }
    }

    #[tokio::test]
    async fn what_follows_urgent_data_arrives_after_the_kernel_took_over() {
        let (mut outside, client) = pair().await;
        let (backend, mut server) = pair().await;
        outside.write_all(b"before ").await.unwrap();
        rustix::net::send(&outside, b"!", rustix::net::SendFlags::OOB).unwrap();
        outside.write_all(b"after").await.unwrap();
        outside.shutdown().await.unwrap();
        splice::forward(&client, &backend, || {}).await.unwrap();
        let mut all = String::new();
        server.read_to_string(&mut all).await.unwrap();
        assert_eq!(all, "before after");
    }

    #[tokio::test]
    async fn bulk_arrives_whole_after_the_kernel_took_over() {
        check(20 << 20).await;
    }
}
