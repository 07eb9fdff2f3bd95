//! One request over HTTP/1.1 on a connection of its own.

use std::{
    io,
    net::SocketAddrV4,
    pin::Pin,
    task::{Context, Poll},
};

use http_body_util::{BodyExt, Empty};
use hyper::{
    Request, StatusCode,
    body::{Bytes, Incoming},
    client::conn::http1,
    header::{CONNECTION, HOST, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use model::{
    printable::on_one_line,
    service::probe::{HttpCheck, MAX_BODY, pattern},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::connect;
use crate::engine::chain;

/// What a body that did not please is quoted with.
const MAX_QUOTE: usize = 80;

pub(super) fn path(check: &HttpCheck) -> &str {
    if check.path.is_empty() { "/" } else { &check.path }
}

pub(super) async fn ask(address: SocketAddrV4, check: &HttpCheck) -> Result<(), String> {
    let stream = AskFirst { stream: connect(address).await?, has_asked: false };
    let mut client = http1::Builder::new();
    // What the mesh passes on must not fail a probe.
    client.allow_spaces_after_header_name_in_responses(true);
    let (mut sender, connection) =
        client.handshake(TokioIo::new(stream)).await.map_err(|error| chain(&error))?;
    let request = request(address, check)?;
    let asked = async {
        let response = sender.send_request(request).await.map_err(|error| chain(&error))?;
        let status = response.status();
        if !check.accepts(status.as_u16()) {
            return Err(wrong_status(status));
        }
        if !check.reads_body() {
            return Ok(());
        }
        look(check, &read(response.into_body()).await?)
    };
    tokio::pin!(asked);
    // The connection has no life of its own: it ends with the question.
    tokio::select! {
        answer = &mut asked => answer,
        ended = connection => {
            ended.map_err(|error| chain(&error))?;
            asked.await
        }
    }
}

/// A connection that is not read before it is written to. A health endpoint made of `echo` and `nc`
/// answers as soon as it accepts, and hyper refuses what comes before its request.
struct AskFirst {
    stream: TcpStream,
    has_asked: bool,
}

impl AsyncRead for AskFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_asked { Pin::new(&mut self.stream).poll_read(context, buffer) } else { Poll::Pending }
    }
}

impl AsyncWrite for AskFirst {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !std::mem::replace(&mut self.has_asked, true) {
            // The same task reads, and nothing else would wake it for that.
            context.waker().wake_by_ref();
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

fn request(address: SocketAddrV4, check: &HttpCheck) -> Result<Request<Empty<Bytes>>, String> {
    let method = if check.method.is_empty() { "GET" } else { &check.method };
    let mut request = Request::builder().method(method).uri(path(check));
    let is_declared = |own: &str| check.headers.keys().any(|name| name.eq_ignore_ascii_case(own));
    if !is_declared("host") {
        request = request.header(HOST, address.to_string());
    }
    if !is_declared("user-agent") {
        request = request.header(USER_AGENT, concat!("orch-agent/", env!("CARGO_PKG_VERSION"), " (probe)"));
    }
    request = request.header(CONNECTION, "close");
    for (name, value) in &check.headers {
        // As bytes: a text would have to be ASCII.
        request = request.header(name, value.as_bytes());
    }
    request.body(Empty::new()).map_err(|error| error.to_string())
}

fn wrong_status(status: StatusCode) -> String {
    match status.canonical_reason() {
        Some(reason) => format!("status {} {reason}", status.as_u16()),
        None => format!("status {}", status.as_u16()),
    }
}

/// The first [`MAX_BODY`] bytes; the rest is not waited for.
async fn read(mut body: Incoming) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while bytes.len() < MAX_BODY {
        match body.frame().await {
            None => break,
            Some(frame) => {
                let frame = frame.map_err(|error| format!("its body broke off: {error}"))?;
                bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
            }
        }
    }
    bytes.truncate(MAX_BODY);
    Ok(bytes)
}

fn look(check: &HttpCheck, body: &[u8]) -> Result<(), String> {
    if !check.body.is_empty() && !pattern(&check.body)?.is_match(body) {
        return Err(format!("the body does not match {}: {}", check.body, quote(body)));
    }
    if !check.body_not.is_empty()
        && let Some(found) = pattern(&check.body_not)?.find(body)
    {
        return Err(format!("the body matches {}: {}", check.body_not, quote(&body[found.start()..])));
    }
    if check.json.is_empty() {
        return Ok(());
    }
    let json: serde_json::Value =
        serde_json::from_slice(body).map_err(|error| format!("the body is no JSON: {error}"))?;
    for (pointer, expected) in &check.json {
        let found = match json.pointer(pointer) {
            None => return Err(format!("the body has no {pointer}")),
            Some(serde_json::Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        if found != *expected {
            return Err(format!("{pointer} is {}, not {expected}", quote(found.as_bytes())));
        }
    }
    Ok(())
}

/// The first line, shortened. By its quotation marks it is
/// [hidden](model::access::hidden::hide_output) from other teams.
pub(super) fn quote(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(4 * MAX_QUOTE)]);
    let line = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    let clean: String = on_one_line(line.trim()).chars().take(MAX_QUOTE).collect();
    if clean.is_empty() { "it is empty".to_owned() } else { format!("\"{clean}\"") }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[tokio::test]
    async fn an_answer_counts_that_comes_before_the_request_or_has_a_space_before_a_colon() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port());
        // It blocks, so that the answer is there when the probe learns that it is connected.
        let answers = async {
            let (mut stream, _) = listener.accept().unwrap();
            io::Write::write_all(&mut stream, b"HTTP/1.1 200 OK\r\ncontent-length : 2\r\n\r\nok").unwrap();
            stream
        };
        let check = HttpCheck { body: "^ok$".into(), ..HttpCheck::default() };
        let (answer, _open) = futures_util::future::join(ask(address, &check), answers).await;
        assert_eq!(answer, Ok(()));
    }

    #[test]
    fn a_declared_user_agent_is_the_only_one() {
        let headers = [("User-Agent".to_owned(), "monitor".to_owned())].into();
        let check = HttpCheck { headers, ..HttpCheck::default() };
        let sent = request(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 80), &check).unwrap();
        assert_eq!(sent.headers().get_all(USER_AGENT).iter().count(), 1);
        assert_eq!(sent.headers()[USER_AGENT], "monitor");
    }

    #[test]
    fn a_declared_header_need_not_be_ascii() {
        let headers = [("X-Site".to_owned(), "Zürich".to_owned())].into();
        let check = HttpCheck { headers, ..HttpCheck::default() };
        let sent = request(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 80), &check).unwrap();
        assert_eq!(sent.headers()["x-site"].as_bytes(), "Zürich".as_bytes());
    }

    #[test]
    fn a_200_that_tells_of_an_exception_is_no_good_answer() {
        let check = HttpCheck { body_not: "Exception".into(), ..HttpCheck::default() };
        assert_eq!(look(&check, b"<html>fine"), Ok(()));
        let told = look(&check, b"<html>\njavax.ejb.EJBException: no connection\n at x").unwrap_err();
        assert_eq!(told, "the body matches Exception: \"Exception: no connection\"");
        let wanted = HttpCheck { body: "^OK$".into(), ..HttpCheck::default() };
        assert_eq!(look(&wanted, b"").unwrap_err(), "the body does not match ^OK$: it is empty");
    }

    #[test]
    fn a_value_in_a_json_body_is_compared_as_text() {
        let expects = |pointer: &str, value: &str| HttpCheck {
            json: [(pointer.to_owned(), value.to_owned())].into(),
            ..HttpCheck::default()
        };
        let body = br#"{"status":"UP","db":{"pool":4,"ok":true}}"#;
        assert_eq!(look(&expects("/status", "UP"), body), Ok(()));
        assert_eq!(look(&expects("/db/ok", "true"), body), Ok(()));
        assert_eq!(look(&expects("/db/pool", "5"), body).unwrap_err(), "/db/pool is \"4\", not 5");
        assert_eq!(look(&expects("/disk", "UP"), body).unwrap_err(), "the body has no /disk");
        assert!(look(&expects("/disk", "UP"), b"OK").unwrap_err().starts_with("the body is no JSON"));
    }
}
