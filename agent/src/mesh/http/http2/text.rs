//! A message of HTTP/2, read as the text that it is in HTTP/1.1.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use hyper::body::{Body, Frame, Incoming};
use mesh::{
    fields,
    http1::{body::write_chunk, write_field},
};
use tokio::io::ReadBuf;

/// A head and the body after it, which goes in chunks where its length is not stated.
#[derive(Debug)]
pub struct Text {
    text: Vec<u8>,
    read: usize,
    /// `None` once all of it is in the text.
    body: Option<Incoming>,
    is_chunked: bool,
}

impl Text {
    /// The message that begins with `line` and has these fields.
    pub fn new(line: String, headers: &HeaderMap, body: Incoming, is_chunked: bool) -> Self {
        let mut text = line.into_bytes();
        text.extend_from_slice(b"\r\n");
        write_fields(&mut text, headers);
        if is_chunked {
            text.extend_from_slice(b"transfer-encoding: chunked\r\n");
        }
        text.extend_from_slice(b"\r\n");
        let is_over = body.is_end_stream();
        let mut text = Self { text, read: 0, body: Some(body), is_chunked };
        if is_over {
            text.write(None);
        }
        text
    }

    /// Reads some of it; nothing when it is over.
    ///
    /// # Errors
    /// The message broke off.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.read == self.text.len() {
            let Some(body) = &mut self.body else { return Poll::Ready(Ok(())) };
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose().map_err(io::Error::other)?;
            // The library takes a reset without an error code for the end.
            if frame.is_none() && !body.is_end_stream() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            (self.text, self.read) = (Vec::new(), 0);
            self.write(frame);
        }
        let length = into.remaining().min(self.text.len() - self.read);
        into.put_slice(&self.text[self.read..self.read + length]);
        self.read += length;
        Poll::Ready(Ok(()))
    }

    /// What has not been read of the body, if the other side may still send some.
    pub fn take_rest(&mut self) -> Option<Incoming> {
        self.body.take().filter(|body| !body.is_end_stream())
    }

    fn write(&mut self, frame: Option<Frame<Bytes>>) {
        let trailers = match frame.map(Frame::into_data) {
            Some(Ok(data)) if self.is_chunked => return write_chunk(&mut self.text, &data),
            Some(Ok(data)) => return self.text.extend_from_slice(&data),
            Some(Err(last)) => last.into_trailers().unwrap_or_default(),
            None => HeaderMap::new(),
        };
        self.body = None;
        if self.is_chunked {
            self.text.extend_from_slice(b"0\r\n");
            write_fields(&mut self.text, &trailers);
            self.text.extend_from_slice(b"\r\n");
        }
    }
}

fn write_fields(text: &mut Vec<u8>, headers: &HeaderMap) {
    for (name, value) in headers {
        write_field(text, name.as_str(), value.as_bytes());
    }
}

/// Fields as the library has them, without any that it does not take.
pub fn headers<'a>(fields: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> HeaderMap {
    let read = |(name, value): (&str, &[u8])| {
        Some((HeaderName::from_bytes(name.as_bytes()).ok()?, HeaderValue::from_bytes(value).ok()?))
    };
    fields.into_iter().filter_map(read).collect()
}

/// Whether these are the fields of a message of gRPC.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| fields::is_grpc(kind.as_bytes()))
}
