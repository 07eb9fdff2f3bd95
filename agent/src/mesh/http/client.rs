//! A client's connection.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use http::StatusCode;
use mesh::{
    http as rules,
    http1::{
        Framing, Reading,
        body::{Body, Form, no_trailers},
        forwarded::{Client as From, Told},
        request::{self, Forwarded, Request},
        space, write_field,
    },
    table::Port,
};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::server::TlsStream;

use super::{
    MAX_HEAD,
    answer::Terms,
    date,
    engine::{BUFFER, SCRATCH},
    kept::{Kept, SMALL_BODY, body_time},
    patience::Patience,
    reply::{BODY_BROKEN, BODY_LATE, Reply, in_grpc, refuse},
    state::{Arrival, HEAD, IDLE},
    upload::{Turn, Upload},
};

/// How HTTP/2 begins when nobody asked for it.
const PREFACE: &[u8] = b"PRI ";
/// What a client waits for that asks before it sends a body.
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// How long a client that still sends has time to read why nobody listens.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// The same for one whose upload goes on: browsers read an answer only when they have sent all.
pub(super) const LINGER_IN_UPLOAD: Duration = Duration::from_secs(30);

/// What carries a client's bytes.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin {
    /// The socket below it; `None` where other requests share that.
    fn socket(&self) -> Option<&TcpStream>;
}

impl ClientStream for &mut TcpStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl ClientStream for &mut TlsStream<TcpStream> {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0)
    }
}

/// A client's connection between its bytes and its requests.
pub struct Client<'a, S> {
    /// Where it came to.
    pub arrival: &'a Arrival,
    /// Its bytes.
    pub stream: S,
    /// What was read and belongs to no request so far. Empty while a client waits for its answer,
    /// as most do.
    pub read: Vec<u8>,
    address: String,
    /// For whatever is waited for on this connection.
    pub patience: Patience,
    /// Of the body that is being read.
    kept: Option<Kept>,
    /// The body of the present request, if it is passed through.
    pub upload: Option<Upload>,
    /// So many bytes of [`CONTINUE`] were written.
    continued: Option<usize>,
    /// Something may come that nobody is going to read.
    is_unread: bool,
    /// An answer to a client of HTTP/1.0 broke off, which only a reset can tell it.
    pub is_cut: bool,
}

/// A request whose head is there, and its body if that is kept.
#[derive(Debug)]
pub struct Asked {
    /// As the replica is to have it.
    pub request: Forwarded,
    /// From where.
    pub client: SocketAddr,
    /// The client speaks TLS, with us or with a trusted proxy.
    pub secure: bool,

    /// It has a body, kept or not.
    pub has_body: bool,
    /// Its replica may take the connection for this client's from then on.
    pub binds_connection: bool,
    /// How it is answered.
    pub terms: Terms,
    /// When it was there.
    pub began: Instant,
}

/// What comes next on a connection.
pub enum Next {
    /// A request.
    Asked(Asked),
    /// Something that is no request, or did not come in full: what is said of it.
    Refused(Reply),
    /// HTTP/2.
    Http2,
    /// Nothing: the client has gone, or says nothing.
    Over,
}

/// What bytes are so far.
#[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
enum Understood {
    /// A request, of which so many bytes are read.
    Asked(Asked, Option<Upload>, usize),
    Refused(Reply),
    /// The head is not there yet.
    Head,
    /// So many bytes are to be there with the body.
    Body {
        length: usize,
        expects: bool,
    },
}

impl<'a, S: ClientStream> Client<'a, S> {
    /// A connection of which nothing was read so far.
    pub fn new(arrival: &'a Arrival, stream: S) -> Self {
        let address = arrival.client.ip().to_string();
        Self {
            arrival,
            stream,
            read: Vec::new(),
            address,
            patience: Patience::default(),
            kept: None,
            upload: None,
            continued: None,
            is_unread: false,
            is_cut: false,
        }
    }

    /// The next request. Clients that take too long for it are not waited for.
    pub async fn next(&mut self, is_first: bool) -> Next {
        self.upload = None;
        let began = Instant::now();
        let (mut until, mut wanted, mut is_new) = (began + HEAD, None, !self.read.is_empty());
        let mut keeps = true;
        poll_fn(|cx| {
            BUFFER.with_borrow_mut(|buffer| {
                loop {
                    let has_enough = wanted.is_none_or(|wanted| self.read.len() >= wanted);
                    if std::mem::take(&mut is_new) && has_enough {
                        match self.understand(&self.read, keeps) {
                            Understood::Asked(asked, upload, used) => {
                                (self.kept, self.upload) = (None, upload);
                                self.read.drain(..used);
                                if self.read.is_empty() {
                                    self.read = Vec::new();
                                }
                                return Poll::Ready(Next::Asked(asked));
                            }
                            Understood::Refused(_) if self.read.starts_with(PREFACE) => {
                                return Poll::Ready(Next::Http2);
                            }
                            Understood::Refused(refusal) => return Poll::Ready(Next::Refused(refusal)),
                            Understood::Head => {}
                            Understood::Body { length, expects } => {
                                self.kept = self.arrival.http.kept.take(length);
                                if self.kept.is_none() {
                                    (keeps, is_new) = (false, true);
                                    continue;
                                }
                                if expects {
                                    self.tell_to_continue();
                                }
                                (wanted, until) = (Some(length), Instant::now() + body_time(length));
                            }
                        }
                    }
                    let length = match self.poll_read(cx, buffer) {
                        Poll::Ready(Ok(length @ 1..)) => length,
                        Poll::Ready(_) if wanted.is_some() => {
                            return Poll::Ready(Next::Refused(refuse(StatusCode::BAD_REQUEST, BODY_BROKEN)));
                        }
                        Poll::Ready(_) => return Poll::Ready(Next::Over),
                        Poll::Pending => {
                            ready!(self.patience.poll(cx, until));
                            // In steps, so that a process that retires need not wake anybody.
                            let is_idle = !is_first && self.read.is_empty() && until < began + IDLE;
                            if is_idle && !self.arrival.proxy.retiring.is_cancelled() {
                                until += HEAD;
                                continue;
                            }
                            let late = || Next::Refused(refuse(StatusCode::REQUEST_TIMEOUT, BODY_LATE));
                            return Poll::Ready(wanted.map_or(Next::Over, |_| late()));
                        }
                    };
                    let bytes = &buffer[..length];
                    if self.read.is_empty()
                        && let Understood::Asked(asked, upload, used) = self.understand(bytes, true)
                    {
                        self.upload = upload;
                        self.read.extend_from_slice(&bytes[used..]);
                        return Poll::Ready(Next::Asked(asked));
                    }
                    if self.read.is_empty() && !is_first {
                        until = Instant::now() + HEAD;
                    }
                    // A head is looked at again only when a line of it has ended.
                    is_new = self.read.is_empty() || wanted.is_some() || bytes.contains(&b'\n');
                    self.read.extend_from_slice(bytes);
                    if wanted.is_none() && self.read.len() > MAX_HEAD && !is_new {
                        return Poll::Ready(Next::Refused(too_large()));
                    }
                }
            })
        })
        .await
    }

    /// Reads a request; its body is passed through unless it is short and `keeps`.
    fn understand(&self, bytes: &[u8], keeps: bool) -> Understood {
        let mut space = space();
        let request = match Request::read(bytes, &mut space) {
            Reading::Whole(request) if request.head <= MAX_HEAD => request,
            Reading::Partial if bytes.len() <= MAX_HEAD => return Understood::Head,
            Reading::Whole(_) | Reading::Partial | Reading::TooLarge => {
                return Understood::Refused(too_large());
            }
            Reading::Malformed(why) => return Understood::Refused(refuse(StatusCode::BAD_REQUEST, why)),
        };
        let kept = match request.framing {
            Framing::Empty => Some(0),
            // Bounded.
            Framing::Length(length) if keeps && length <= SMALL_BODY => Some(length as usize),
            Framing::Length(_) | Framing::Chunked | Framing::Close => None,
        };
        let Some(length) = kept else {
            let trailers = if request.has_trailers { request::may_trail } else { no_trailers };
            let upload = Upload::new(Body::new(request.framing, Form::Framed { trailers }), request.expects);
            return Understood::Asked(self.asked(&request), Some(upload), request.head);
        };
        let length = request.head + length;
        let Some(body) = bytes.get(request.head..length) else {
            return Understood::Body { length, expects: request.expects };
        };
        let mut asked = self.asked(&request);
        asked.request.bytes.extend_from_slice(body);
        Understood::Asked(asked, None, length)
    }

    fn asked(&self, request: &Request<'_, '_>) -> Asked {
        let told = if request.has_dropped { self.told(request) } else { None };
        let mut client = self.arrival.client;
        let mut from = From { address: &self.address, secure: self.arrival.secure, host: None, port: None };
        let address;
        if let Some(told) = &told {
            client.set_ip(told.address);
            address = told.address.to_string();
            let secure = told.secure.unwrap_or(from.secure);
            from = From { address: &address, secure, host: told.host.as_deref(), port: told.port };
        }
        Asked {
            request: request.forward(from),
            client,
            secure: from.secure,

            has_body: request.framing != Framing::Empty,
            binds_connection: request.binds_connection,
            terms: Terms {
                to_head: request.method == "HEAD",
                closes: request.closes,
                is_old: request.is_old,
                upgrades: request.upgrades,
                takes_trailers: request.takes_trailers,
            },
            began: Instant::now(),
        }
    }

    /// What this client says of the one that it asks for, if the request's service believes it.
    fn told<'b>(&self, request: &Request<'_, 'b>) -> Option<Told<'b>> {
        let table = self.arrival.proxy.table.load();
        let Some(Port::Http(routes)) = table.ports.get(&self.arrival.port) else { return None };
        let path = request.target.split('?').next().unwrap_or_default();
        let trusted = &routes.find(rules::without_port(request.host), path)?.settings.trusted_proxies;
        let address = self.arrival.client.ip();
        let is_trusted = |address| trusted.iter().any(|network| network.contains(&address));
        is_trusted(address).then(|| Told::by(request, address, is_trusted))
    }

    /// The client is to send its body now.
    pub fn tell_to_continue(&mut self) {
        self.continued = Some(0);
    }

    /// Reads some bytes. A client that waits for a word before it sends its body gets it first.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        while let Some(written) = self.continued {
            if written == CONTINUE.len() {
                ready!(self.poll_flush(cx))?;
                self.continued = None;
            } else {
                self.continued = Some(written + ready!(self.poll_write(cx, &CONTINUE[written..]))?);
            }
        }
        let mut into = ReadBuf::new(buffer);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut into))?;
        Poll::Ready(Ok(into.filled().len()))
    }

    /// Passes the request's body on to a replica; ready when there is no more to pass on.
    ///
    /// # Errors
    /// The client broke off, or sends nonsense.
    pub fn poll_upload<R>(&mut self, cx: &mut Context<'_>, replica: &mut R) -> Poll<io::Result<()>>
    where
        R: AsyncWrite + Unpin,
    {
        let Some(mut upload) = self.upload.take() else { return Poll::Ready(Ok(())) };
        let polled = upload.poll(cx, self, replica);
        self.upload = Some(upload);
        polled
    }

    /// Whether more of the request's body is to be passed on.
    pub fn is_uploading(&self) -> bool {
        self.upload.as_ref().is_some_and(Upload::is_open)
    }

    /// Whether the replica does not have all of the request's body: what else comes on this
    /// connection is no request.
    pub fn is_unfinished(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.is_whole())
    }

    /// Waits no longer for a body that does not move: who is to blame.
    pub fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<Turn> {
        let Some((until, turn)) = self.upload.as_ref().and_then(Upload::until) else { return Poll::Pending };
        self.patience.poll(cx, until).map(|()| turn)
    }

    /// Looks whether the client is still there while it waits for its answer; what it says
    /// meanwhile is kept for later.
    pub fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_unfinished() {
            return Poll::Pending;
        }
        let mut some = [0; 1024];
        while self.read.len() < SCRATCH {
            let mut into = ReadBuf::new(&mut some);
            match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut into)) {
                Ok(()) if !into.filled().is_empty() => self.read.extend_from_slice(into.filled()),
                _ => return Poll::Ready(()),
            }
        }
        Poll::Pending
    }

    /// Writes some of what the client is to have.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))? {
            0 => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => Poll::Ready(Ok(written)),
        }
    }

    /// Lets out what TLS holds back.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Writes all of an answer.
    ///
    /// # Errors
    /// The client has gone.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.flush().await
    }

    /// Writes all of the connection's last answer, with the connection's end in the same packet.
    /// A packet costs more than all that is done here for a short answer.
    ///
    /// # Errors
    /// The client has gone.
    pub async fn send_last(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(socket) = self.stream.socket() {
            // Without it the end takes a packet of its own.
            let _ = sockopt::set_tcp_cork(socket, true);
        }
        self.send(bytes).await?;
        // Not left to `close`, which discards what is held back if anything has come unread.
        drop(self.stream.shutdown().await);
        Ok(())
    }

    /// Lets out what TLS holds back.
    ///
    /// # Errors
    /// The client has gone.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.stream.flush().await
    }

    /// Answers a request with a sentence of ours; one that did not come in full is the connection's
    /// last. Whether it takes another.
    pub async fn refuse(&mut self, refusal: Reply, asked: Option<&Asked>) -> bool {
        self.is_unread = asked.is_none() || self.is_unfinished();
        let is_grpc = asked.is_some_and(|asked| asked.request.is_grpc());
        let (head, text) = if is_grpc { in_grpc(&refusal) } else { refusal }.into_parts();
        let closes = self.is_unread
            || asked.is_none_or(|asked| asked.terms.closes)
            || self.arrival.proxy.retiring.is_cancelled();
        let reason = head.status.canonical_reason().unwrap_or_default();
        let mut out = format!("HTTP/1.1 {} {reason}\r\n", head.status.as_u16()).into_bytes();
        for (name, value) in &head.headers {
            write_field(&mut out, name.as_str(), value.as_bytes());
        }
        if let Some(connection) = asked.map_or(Some("close"), |asked| asked.terms.connection(closes)) {
            write_field(&mut out, "connection", connection.as_bytes());
        }
        date::with(|date| {
            out.extend(format!("content-length: {}\r\ndate: {date}\r\n\r\n", text.len()).bytes());
        });
        let to_head = asked.map_or(self.read.starts_with(b"HEAD "), |asked| asked.terms.to_head);
        if !to_head {
            out.extend_from_slice(&text);
        }
        self.send(&out).await.is_ok() && !closes
    }

    /// Has [`close`](Self::close) wait for the client's end. Some send a line end after a body
    /// (RFC 9112, 2.2); a closed socket would answer that with a reset, and drop what it has not
    /// sent yet.
    pub fn linger(&mut self) {
        self.is_unread |= self.stream.socket().is_some();
    }

    /// Ends the connection: with a reset if it [is cut](Self::is_cut), else in order. TLS says so,
    /// a socket does when it is closed. Who is gone already does not mind.
    pub async fn close(mut self) {
        if self.is_cut {
            if let Some(socket) = self.stream.socket() {
                // It ends either way.
                let _ = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
            }
            return;
        }
        let is_unread = self.is_unread || self.is_unfinished();
        if self.arrival.secure || is_unread {
            drop(self.stream.shutdown().await);
        }
        if is_unread {
            // A socket that is closed before all was read resets the connection, and the client
            // loses its answer.
            let longest = if self.is_unfinished() { LINGER_IN_UPLOAD } else { LINGER };
            let mut unread = vec![0; 8 * 1024];
            let read =
                async { while let Ok(Ok(1..)) = timeout(LINGER, self.stream.read(&mut unread)).await {} };
            drop(timeout(longest, read).await);
        }
    }

    /// The connection, and what was read of it.
    pub fn into_parts(self) -> (Vec<u8>, S) {
        (self.read, self.stream)
    }
}

fn too_large() -> Reply {
    refuse(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the request's head is too large\n")
}
