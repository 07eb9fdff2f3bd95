//! A client's request.

use std::{borrow::Cow, ops::Range};

use httparse::{Error, Header, ParserConfig, Status};

use super::{Framing, Options, Reading, Space, agrees, forwarded::Client, has_token, length, write_field};
use crate::fields;

/// A request's head.
#[derive(Debug)]
pub struct Request<'h, 'b> {
    /// The method.
    pub method: &'b str,
    /// Path and query.
    pub target: &'b str,
    /// The host, as the client wrote it; empty when an old client names none.
    pub host: &'b str,
    /// Bytes of the head.
    pub head: usize,
    /// Where the body ends, which follows.
    pub framing: Framing,
    /// The client speaks HTTP/1.0: it takes no chunks.
    pub is_old: bool,
    /// The client's connection is closed after the answer.
    pub closes: bool,
    /// The client wants the connection to become a WebSocket. No other protocol is passed on: after
    /// a change to HTTP/2, requests would pass that nobody routes, logs or names the client of.
    pub upgrades: bool,
    /// The client waits for a word before it sends the body.
    pub expects: bool,
    /// The client understands trailers.
    pub takes_trailers: bool,
    /// Trailers are announced.
    pub has_trailers: bool,
    /// It has fields that are not passed on, such as those in which a proxy names its client.
    pub has_dropped: bool,
    /// It logs in by NTLM or Negotiate, which a server may take for all later requests on the same
    /// connection (RFC 4559, 6).
    pub binds_connection: bool,
    cookies: usize,
    options: Options<'b>,
    fields: &'h [Header<'b>],
}

/// A request as the replica is to have it.
#[derive(Debug, Default)]
pub struct Forwarded {
    /// All of it.
    pub bytes: Vec<u8>,
    target: Range<usize>,
    host: Range<usize>,
    cookies: Range<usize>,
}

/// What a header field is to a request on its way.
#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Passed,
    /// Of one connection only, or what a client might claim of itself.
    Dropped,
    Host,
    Length,
    Transfer,
    Connection,
    Upgrade,
    Expect,
    Te,
    Trailer,
    Cookie,
    Authorization,
}

impl<'h, 'b> Request<'h, 'b> {
    /// Reads a head from the beginning of `bytes`.
    pub fn read(bytes: &'b [u8], space: &'h mut Space<'b>) -> Reading<Self> {
        let mut parsed = httparse::Request::new(&mut []);
        let read = ParserConfig::default().parse_request_with_uninit_headers(&mut parsed, bytes, space);
        match read {
            Ok(Status::Complete(head)) => match Self::of(parsed, &bytes[..head]) {
                Ok(request) => Reading::Whole(request),
                Err(why) => Reading::Malformed(why),
            },
            Ok(Status::Partial) => Reading::Partial,
            Err(Error::TooManyHeaders) => Reading::TooLarge,
            Err(_) => Reading::Malformed("the request's head is malformed\n"),
        }
    }

    fn of(parsed: httparse::Request<'h, 'b>, head: &'b [u8]) -> Result<Self, &'static str> {
        let fields: &'h [Header<'b>] = parsed.headers;
        if !has_whole_lines(head, fields) {
            return Err("a line of the request's head does not end in CR LF\n");
        }
        let is_old = parsed.version == Some(0);
        let (named, target) = origin_form(parsed.path.unwrap_or_default())
            .ok_or("the request's target is neither a path nor an address of HTTP\n")?;
        let (mut options, mut host, mut stated, mut is_chunked) = (Options::default(), None, None, false);
        let (mut to_websocket, mut expects, mut takes_trailers) = (false, false, false);
        let (mut has_trailers, mut has_dropped, mut cookies) = (false, false, 0);
        let mut binds_connection = false;
        for field in fields {
            match kind(field.name) {
                Kind::Passed => {}
                Kind::Dropped => has_dropped = true,
                Kind::Cookie => cookies += 1,
                Kind::Host if host.replace(field.value).is_some() => {
                    return Err("the request names two hosts\n");
                }
                Kind::Host => {}
                Kind::Length if agrees(&mut stated, field.value) => {}
                Kind::Length => return Err("the request's Content-Length is no length, or one of several\n"),
                Kind::Transfer if is_old || is_chunked || !field.value.eq_ignore_ascii_case(b"chunked") => {
                    return Err("the request's Transfer-Encoding is not \"chunked\" alone\n");
                }
                Kind::Transfer => is_chunked = true,
                Kind::Connection => options.add(field.value),
                Kind::Upgrade => to_websocket |= has_token(field.value, b"websocket"),
                Kind::Expect => expects |= field.value.eq_ignore_ascii_case(b"100-continue"),
                Kind::Te => takes_trailers |= has_token(field.value, b"trailers"),
                Kind::Trailer => has_trailers = true,
                Kind::Authorization => binds_connection |= is_for_connection(field.value),
            }
        }
        let host = match (named, host) {
            (Some(named), _) => named,
            (None, Some(host)) => plain_host(host).ok_or("the request's host is no name and no address\n")?,
            (None, None) if is_old => "",
            (None, None) => return Err("the request names no host\n"),
        };
        let framing = match (is_chunked, stated) {
            (true, Some(_)) => return Err("the request has a Content-Length and a Transfer-Encoding\n"),
            (true, None) => Framing::Chunked,
            (false, None | Some(0)) => Framing::Empty,
            (false, Some(length)) => Framing::Length(length),
        };
        Ok(Self {
            method: parsed.method.unwrap_or_default(),
            target,
            host,
            head: head.len(),
            framing,
            is_old,
            closes: options.closes || is_old && !options.keeps,
            upgrades: to_websocket && options.upgrades && !is_old,
            expects: expects && !is_old,
            takes_trailers,
            has_trailers,
            has_dropped,
            binds_connection,
            cookies,
            options,
            fields,
        })
    }

    /// Writes the request, without its body, as the replica is to have it.
    pub fn forward(&self, client: Client<'_>) -> Forwarded {
        let mut sent = Forwarded { bytes: Vec::with_capacity(self.head + 160), ..Forwarded::default() };
        let out = &mut sent.bytes;
        out.extend_from_slice(self.method.as_bytes());
        out.push(b' ');
        sent.target = written(out, self.target.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\nhost: ");
        // HTTP/1.0 needs none, as in HAProxy's checks. Servers refuse an empty one.
        let host = if self.host.is_empty() { "localhost" } else { self.host };
        let at = written(out, host.as_bytes()).start;
        sent.host = at..at + self.host.len();
        out.extend_from_slice(b"\r\n");
        let mut has_length = false;
        for field in self.fields {
            match kind(field.name) {
                Kind::Passed | Kind::Trailer | Kind::Authorization if self.options.name(field.name) => {}
                Kind::Passed | Kind::Trailer | Kind::Authorization => {
                    write_field(out, field.name, field.value)
                }
                // One of several that say the same.
                Kind::Length if std::mem::replace(&mut has_length, true) => {}
                Kind::Length => {
                    let digits = length(field.value).map_or(&b"0"[..], |(digits, _)| digits);
                    write_field(out, field.name, digits);
                }
                Kind::Cookie if self.cookies == 1 && !self.options.name(field.name) => {
                    out.extend_from_slice(b"cookie: ");
                    sent.cookies = written(out, field.value);
                    out.extend_from_slice(b"\r\n");
                }
                _ => {}
            }
        }
        if self.cookies > 1 && !self.options.name("cookie") {
            // HTTP/2 may send each by itself; HTTP/1.1 has one header for all (RFC 9113, 8.2.3).
            let cookies = self.fields.iter().filter(|field| kind(field.name) == Kind::Cookie);
            let all: Vec<&[u8]> = cookies.map(|field| field.value).collect();
            out.extend_from_slice(b"cookie: ");
            sent.cookies = written(out, &all.join(&b"; "[..]));
            out.extend_from_slice(b"\r\n");
        }
        if self.framing == Framing::Chunked {
            out.extend_from_slice(b"transfer-encoding: chunked\r\n");
        }
        if self.upgrades {
            out.extend_from_slice(b"connection: upgrade\r\nupgrade: websocket\r\n");
        }
        write_field(out, "x-forwarded-for", client.address.as_bytes());
        write_field(out, "x-forwarded-proto", if client.secure { b"https" } else { b"http" });
        let host = client.host.unwrap_or(host).as_bytes();
        write_field(out, "x-forwarded-host", host);
        // Tomcat drops the port of that one, and takes the scheme's unless it is told.
        let digits = host.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        if let Some(port) = client.port {
            write_field(out, "x-forwarded-port", port.to_string().as_bytes());
        } else if let ([.., b':'], port @ [_, ..]) = host.split_at(host.len() - digits) {
            write_field(out, "x-forwarded-port", port);
        }
        out.extend_from_slice(b"\r\n");
        sent
    }

    /// The fields of this name.
    pub fn values<'n>(&'n self, name: &'n str) -> impl DoubleEndedIterator<Item = &'b [u8]> + 'n {
        let named = move |field: &&Header<'b>| field.name.eq_ignore_ascii_case(name);
        self.fields.iter().filter(named).map(|field| field.value)
    }

    /// All fields.
    pub fn fields(&self) -> impl Iterator<Item = (&'b str, &'b [u8])> {
        self.fields.iter().map(|field| (field.name, field.value))
    }
}

impl Forwarded {
    /// The method.
    pub fn method(&self) -> &str {
        self.text(&(0..self.target.start.saturating_sub(1)))
    }

    /// Path and query.
    pub fn target(&self) -> &str {
        self.text(&self.target)
    }

    /// The path, without the query.
    pub fn path(&self) -> &str {
        let target = self.text(&self.target);
        target.split_once('?').map_or(target, |(path, _)| path)
    }

    /// The host, as the client wrote it.
    pub fn host(&self) -> &str {
        self.text(&self.host)
    }

    /// The cookies; empty when there are none. One that is not UTF-8 must not hide the others.
    pub fn cookies(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes[self.cookies.clone()])
    }

    /// All of it for a replica that serves `prefix` at its root. The path must lie under `prefix`.
    pub fn without_prefix(&self, prefix: &str) -> Vec<u8> {
        const VERSION: &[u8] = b" HTTP/1.1\r\n";
        let rest = self.target().strip_prefix(prefix).unwrap_or(self.target());
        let root: &[u8] = if rest.starts_with('/') { b"" } else { b"/" };
        let mut out = [&self.bytes[..self.target.start], root, rest.as_bytes(), VERSION].concat();
        write_field(&mut out, "x-forwarded-prefix", prefix.as_bytes());
        out.extend_from_slice(&self.bytes[self.target.end + VERSION.len()..]);
        out
    }

    /// Whether it is one of gRPC.
    pub fn is_grpc(&self) -> bool {
        let mut space = super::space();
        let Reading::Whole(request) = Request::read(&self.bytes, &mut space) else { return false };
        request.values("content-type").any(fields::is_grpc)
    }

    fn text(&self, range: &Range<usize>) -> &str {
        std::str::from_utf8(&self.bytes[range.clone()]).unwrap_or_default()
    }
}

/// Whether a field may come after a body: one that says nothing of the request's way, its end or
/// its client.
pub fn may_trail(name: &str) -> bool {
    kind(name) == Kind::Passed
}

fn written(out: &mut Vec<u8>, bytes: &[u8]) -> Range<usize> {
    let begin = out.len();
    out.extend_from_slice(bytes);
    begin..out.len()
}

fn kind(name: &str) -> Kind {
    let is = |known: &str| name.eq_ignore_ascii_case(known);
    match name.len() {
        2 if is("te") => Kind::Te,
        4 if is("host") => Kind::Host,
        6 if is("cookie") => Kind::Cookie,
        6 if is("expect") => Kind::Expect,
        7 if is("upgrade") => Kind::Upgrade,
        7 if is("trailer") => Kind::Trailer,
        10 if is("connection") => Kind::Connection,
        13 if is("authorization") => Kind::Authorization,
        14 if is("content-length") => Kind::Length,
        17 if is("transfer-encoding") => Kind::Transfer,
        _ if fields::is_withheld(name) => Kind::Dropped,
        _ => Kind::Passed,
    }
}

/// Whether credentials are of a scheme that may hold for their connection.
fn is_for_connection(credentials: &[u8]) -> bool {
    let begins =
        |scheme: &[u8]| credentials.get(..scheme.len()).is_some_and(|it| it.eq_ignore_ascii_case(scheme));
    begins(b"ntlm") || begins(b"negotiate") || begins(b"kerberos")
}

/// Whether every line ends in CR LF: a line feed alone is the end of a line to some readers only.
/// Each field begins where the line before it has ended.
fn has_whole_lines(head: &[u8], fields: &[Header<'_>]) -> bool {
    let begin = |field: &Header<'_>| field.name.as_ptr().addr() - head.as_ptr().addr();
    head.ends_with(b"\r\n\r\n") && fields.iter().all(|field| head[..begin(field)].ends_with(b"\r\n"))
}

/// A target as path and query, and the host if it names one. What comes after `#` is for nobody but
/// the client.
fn origin_form(target: &str) -> Option<(Option<&str>, &str)> {
    if target.contains('#') {
        return None;
    }
    if target.starts_with('/') || target == "*" {
        return Some((None, target));
    }
    let (scheme, rest) = target.split_once("://")?;
    if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
        return None;
    }
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = plain_host(host.as_bytes()).filter(|host| !host.is_empty())?;
    Some((Some(host), if path.is_empty() { "/" } else { path }))
}

/// A host of characters that nobody reads in two ways.
fn plain_host(value: &[u8]) -> Option<&str> {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(byte);
    std::str::from_utf8(value).ok().filter(|host| host.bytes().all(|byte| is_plain(&byte)))
}
