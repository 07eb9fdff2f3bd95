//! Replicas that speak HTTP/2: each request to them is a connection of HTTP/1.1 with one request on
//! it.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, Uri, Version,
    header::{CONTENT_LENGTH, HOST, TE, TRAILER},
    uri::{self, Authority, PathAndQuery, Scheme},
};
use hyper::body::{Body, Frame, Incoming};
use mesh::{
    fields,
    http1::{
        Reading,
        body::{self, Form},
        request, space,
    },
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
};
use tokio_util::sync::PollSender;

use super::{
    conn::Http2Conn,
    text::{self, Text},
};
use crate::mesh::dial::ConnGuard;

/// A request and its answer, as if they went over a connection of their own.
pub struct Http2Exchange {
    conn: Http2Conn,
    service: String,
    takes_trailers: bool,
    /// Of the request, until it is whole.
    head: Vec<u8>,
    /// What of the request's body is still to come, and where it goes.
    upload: Option<(body::Body, PollSender<Piece>)>,
    answer: Answer,
}

/// How far the answer is.
enum Answer {
    /// The request was not sent.
    Unasked,
    Awaited(Pin<Box<dyn Future<Output = io::Result<Response<Incoming>>> + Send>>),
    Begun(Text),
}

/// Some of a request's body, and what comes after its end once that is there.
#[derive(Debug, Default)]
struct Piece {
    data: Bytes,
    end: Option<HeaderMap>,
}

/// A request's body.
#[derive(Debug)]
pub struct Upload {
    piece: Piece,
    more: mpsc::Receiver<Piece>,
}

impl Http2Exchange {
    /// For one request to a service.
    pub fn new(conn: Http2Conn, service: &str, takes_trailers: bool) -> Self {
        Self {
            conn,
            service: service.to_owned(),
            takes_trailers,
            head: Vec::new(),
            upload: None,
            answer: Answer::Unasked,
        }
    }

    /// Whether the connection below takes no request any more.
    pub fn is_over(&self) -> bool {
        self.conn.is_over()
    }

    /// What the connection below rests on.
    pub fn guard(&self) -> &ConnGuard {
        &self.conn.guard
    }

    /// Sends a request whose head is there.
    fn ask(&mut self, head: &request::Request<'_, '_>, rest: &[u8]) -> io::Result<()> {
        let mut body = body::Body::new(head.framing, Form::Plain);
        let piece = Piece::take(&mut body, rest)?;
        let (sender, more) = mpsc::channel(1);
        // The library takes this once the request is on its way. Until then it may come back
        // unsent, so the rest of the body stays where it is.
        sender.try_send(Piece::default()).map_err(io::Error::other)?;
        let mut request = Request::new(Upload { piece, more });
        *request.method_mut() = Method::from_bytes(head.method.as_bytes()).map_err(io::Error::other)?;
        *request.uri_mut() = uri(head, &self.service)?;
        *request.version_mut() = Version::HTTP_2;
        let passed = head.fields().filter(|(name, _)| !fields::is_of_connection(name));
        let headers = request.headers_mut();
        *headers = text::headers(passed);
        headers.remove(HOST);
        if self.takes_trailers {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
        self.answer = Answer::Awaited(Box::pin(self.conn.ask(request)));
        self.upload = Some((body, PollSender::new(sender)));
        Ok(())
    }
}

/// The request's address; with the service's name for a host that the library does not take.
fn uri(head: &request::Request<'_, '_>, service: &str) -> io::Result<Uri> {
    // What the library wants escaped, and HTTP/1.1 passes on as it came.
    let escapes = [("\"", "%22"), ("<", "%3C"), (">", "%3E"), ("`", "%60")];
    let target = escapes.iter().fold(head.target.to_owned(), |target, (from, to)| target.replace(from, to));
    let mut parts = uri::Parts::default();
    parts.scheme = Some(Scheme::HTTP);
    let authority = Authority::try_from(head.host).or_else(|_| Authority::try_from(service));
    parts.authority = Some(authority.unwrap_or(Authority::from_static("localhost")));
    parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(io::Error::other)?);
    Uri::from_parts(parts).map_err(io::Error::other)
}

impl fmt::Debug for Http2Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Http2Exchange").field("conn", &self.conn).finish_non_exhaustive()
    }
}

impl AsyncWrite for Http2Exchange {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Some((body, sender)) = &mut this.upload {
            ready!(sender.poll_reserve(cx)).map_err(|_| io::ErrorKind::BrokenPipe)?;
            let piece = Piece::take(body, buf)?;
            sender.send_item(piece).map_err(|_| io::ErrorKind::BrokenPipe)?;
            return Poll::Ready(Ok(buf.len()));
        }
        this.head.extend_from_slice(buf);
        let (head, mut space) = (std::mem::take(&mut this.head), space());
        match request::Request::read(&head, &mut space) {
            Reading::Whole(request) => {
                // That is the client's doing, and says nothing of the replica.
                this.ask(&request, &head[request.head..]).map_err(|_| io::ErrorKind::InvalidInput)?;
            }
            Reading::Partial => this.head = head,
            Reading::Malformed(_) | Reading::TooLarge => {
                return Poll::Ready(Err(io::ErrorKind::InvalidInput.into()));
            }
        }
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Http2Exchange {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            match &mut this.answer {
                // Whoever sends the request reads again.
                Answer::Unasked => return Poll::Pending,
                Answer::Awaited(answer) => {
                    let (mut head, body) = ready!(answer.as_mut().poll(cx))?.into_parts();
                    // HTTP/2 may have a length and trailers, HTTP/1.1 only one of the two.
                    let has_trailers = text::is_grpc(&head.headers) || head.headers.contains_key(TRAILER);
                    if has_trailers && this.takes_trailers && !body.is_end_stream() {
                        head.headers.remove(CONTENT_LENGTH);
                    }
                    let line = format!("HTTP/1.1 {} ", head.status.as_str());
                    let is_chunked = !head.headers.contains_key(CONTENT_LENGTH);
                    this.answer = Answer::Begun(Text::new(line, &head.headers, body, is_chunked));
                }
                Answer::Begun(text) => return text.poll_read(cx, buf),
            }
        }
    }
}

impl Piece {
    fn take(body: &mut body::Body, bytes: &[u8]) -> io::Result<Self> {
        let mut data = Vec::new();
        body.take(bytes, &mut data).map_err(|_| io::ErrorKind::InvalidInput)?;
        let end = body.is_over().then(|| text::headers(body.trailers()));
        Ok(Self { data: data.into(), end })
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        loop {
            if !this.piece.data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.piece.data)))));
            }
            if let Some(trailers) = &mut this.piece.end {
                let trailers = std::mem::take(trailers);
                return Poll::Ready((!trailers.is_empty()).then(|| Ok(Frame::trailers(trailers))));
            }
            match ready!(this.more.poll_recv(cx)) {
                Some(piece) => this.piece = piece,
                // The client broke off: the replica must not take this for a whole body.
                None => return Poll::Ready(Some(Err(io::ErrorKind::UnexpectedEof.into()))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.piece.data.is_empty() && self.piece.end.as_ref().is_some_and(HeaderMap::is_empty)
    }
}
