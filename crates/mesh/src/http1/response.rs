//! A replica's answer.

use std::collections::BTreeMap;

use httparse::{Error, Header, ParserConfig, Status};

use super::{Framing, Options, Reading, Space, agrees, has_token, length, write_field};
use crate::fields;

/// An answer's head.
#[derive(Debug)]
pub struct Response<'h, 'b> {
    /// The status.
    pub status: u16,
    /// Bytes of the head.
    pub head: usize,
    /// Where the body ends.
    pub framing: Framing,
    /// The replica's connection takes another request after it.
    pub is_kept: bool,
    /// It says when it was made.
    pub is_dated: bool,
    /// The connection becomes a WebSocket.
    pub upgrades: bool,
    /// Chunks overrule a length, also in the answer to a HEAD.
    has_chunks: bool,
    reason: &'b str,
    fields: &'h [Header<'b>],
    options: Options<'b>,
}

/// What is added to an answer on its way.
#[derive(Debug, Clone, Copy, Default)]
pub struct Added<'a> {
    /// A cookie of ours.
    pub cookie: Option<&'a str>,
    /// The [response headers](model::traffic::route::HttpPort::response_headers) of the route.
    pub headers: Option<&'a BTreeMap<String, String>>,
    /// When it came, for one that does not say it itself.
    pub date: Option<&'a str>,
    /// What is said of the client's connection.
    pub connection: Option<&'a str>,
    /// The client speaks HTTP/1.0: a body of unknown length ends with its connection.
    pub is_old: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Passed,
    Dropped,
    Connection,
    Upgrade,
    Length,
    Transfer,
    Date,
}

impl<'h, 'b> Response<'h, 'b> {
    /// Reads a head from the beginning of `bytes`: the answer to a HEAD, or to something else.
    pub fn read(bytes: &'b [u8], space: &'h mut Space<'b>, to_head: bool) -> Reading<Self> {
        let mut parsed = httparse::Response::new(&mut []);
        let mut config = ParserConfig::default();
        // A proxy is to remove them (RFC 9112, 5.1), which writing each field anew does.
        config.allow_spaces_after_header_name_in_responses(true);
        // Clients such as curl take them, and some servers send long policies so.
        config.allow_obsolete_multiline_headers_in_responses(true);
        let head = match config.parse_response_with_uninit_headers(&mut parsed, bytes, space) {
            Ok(Status::Complete(head)) => head,
            Ok(Status::Partial) => return Reading::Partial,
            Err(Error::TooManyHeaders) => return Reading::TooLarge,
            Err(_) => return Reading::Malformed("the answer's head is malformed"),
        };
        Self::of(parsed, head, to_head)
            .map_or(Reading::Malformed("the answer's end is not clear"), Reading::Whole)
    }

    fn of(parsed: httparse::Response<'h, 'b>, head: usize, to_head: bool) -> Option<Self> {
        let (status, is_newest) = (parsed.code?, parsed.version? == 1);
        let fields: &'h [Header<'b>] = parsed.headers;
        let (mut stated, mut has_chunks, mut options) = (None, false, Options::default());
        let (mut is_dated, mut to_websocket) = (false, false);
        for field in fields {
            match kind(field.name) {
                Kind::Passed | Kind::Dropped => {}
                Kind::Date => is_dated = true,
                Kind::Length if agrees(&mut stated, field.value) => {}
                Kind::Length => return None,
                Kind::Transfer
                    if has_chunks || !is_newest || !field.value.eq_ignore_ascii_case(b"chunked") =>
                {
                    return None;
                }
                Kind::Transfer => has_chunks = true,
                Kind::Connection => options.add(field.value),
                Kind::Upgrade => to_websocket |= has_token(field.value, b"websocket"),
            }
        }
        let framing = match (status, has_chunks, stated) {
            (100..200 | 204 | 304, ..) => Framing::Empty,
            _ if to_head => Framing::Empty,
            (_, true, _) => Framing::Chunked,
            (_, false, Some(0)) => Framing::Empty,
            (_, false, Some(length)) => Framing::Length(length),
            (_, false, None) => Framing::Close,
        };
        Some(Self {
            status,
            head,
            framing,
            is_kept: !options.closes && (is_newest || options.keeps) && framing != Framing::Close,
            is_dated: is_dated && !options.name("date"),
            upgrades: to_websocket && options.upgrades,
            has_chunks,
            reason: parsed.reason.unwrap_or_default(),
            fields,
            options,
        })
    }

    /// The fields that go on. A value may have several lines, until it is [forwarded](Self::forward).
    pub fn passed(&self) -> impl Iterator<Item = (&'b str, &'b [u8])> {
        let mut has_length = self.has_chunks || self.status == 204;
        self.fields.iter().filter_map(move |field| match kind(field.name) {
            Kind::Dropped | Kind::Connection | Kind::Upgrade | Kind::Transfer => None,
            // One of several that say the same.
            Kind::Length if std::mem::replace(&mut has_length, true) => None,
            Kind::Length => length(field.value).map(|(digits, _)| (field.name, digits)),
            Kind::Passed | Kind::Date => {
                (!self.options.name(field.name)).then_some((field.name, field.value))
            }
        })
    }

    /// Writes the head as the client is to have it: a body that ends with the replica's connection
    /// goes on in chunks.
    pub fn forward(&self, out: &mut Vec<u8>, added: Added<'_>) {
        out.extend_from_slice(b"HTTP/1.1 ");
        out.extend_from_slice(&digits(self.status));
        out.push(b' ');
        out.extend_from_slice(self.reason.as_bytes());
        out.extend_from_slice(b"\r\n");
        let headers = || added.headers.into_iter().flatten();
        for (name, value) in headers().filter(|(_, value)| !value.is_empty()) {
            write_field(out, name, value.as_bytes());
        }
        for (name, value) in self.passed() {
            if headers().any(|(replaced, _)| replaced.eq_ignore_ascii_case(name)) {
                continue;
            }
            match value.contains(&b'\n') {
                true => write_field(out, name, &in_one_line(value)),
                false => write_field(out, name, value),
            }
        }
        if matches!(self.framing, Framing::Chunked | Framing::Close) && !added.is_old {
            out.extend_from_slice(b"transfer-encoding: chunked\r\n");
        }
        if let Some(cookie) = added.cookie {
            write_field(out, "set-cookie", cookie.as_bytes());
        }
        if let Some(date) = added.date.filter(|_| !self.is_dated) {
            write_field(out, "date", date.as_bytes());
        }
        if let Some(connection) = added.connection {
            write_field(out, "connection", connection.as_bytes());
        }
        if self.status == 101 {
            out.extend_from_slice(b"upgrade: websocket\r\n");
        }
        out.extend_from_slice(b"\r\n");
    }
}

/// A folded value with spaces for its line ends (RFC 9112, 5.2).
fn in_one_line(value: &[u8]) -> Vec<u8> {
    value.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
}

/// Whether a field may come after a body.
pub fn may_trail(name: &str) -> bool {
    kind(name) == Kind::Passed
}

fn kind(name: &str) -> Kind {
    let is = |known: &str| name.eq_ignore_ascii_case(known);
    match name.len() {
        4 if is("date") => Kind::Date,
        7 if is("upgrade") => Kind::Upgrade,
        10 if is("connection") => Kind::Connection,
        14 if is("content-length") => Kind::Length,
        17 if is("transfer-encoding") => Kind::Transfer,
        _ if fields::is_of_connection(name) => Kind::Dropped,
        _ => Kind::Passed,
    }
}

/// A status as it is written. The parser takes three digits and nothing else.
fn digits(status: u16) -> [u8; 3] {
    [status / 100, status / 10 % 10, status % 10].map(|digit| b'0' + (digit % 10) as u8)
}
