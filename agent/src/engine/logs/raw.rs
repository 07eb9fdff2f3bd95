//! Requests whose answers are read here and not by bollard: what a container writes to a terminal
//! has no frames, and bollard collects it without a limit.

use std::io;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, stream};
use http::{HeaderValue, Request, Response, StatusCode, header::HOST};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use memchr::{memchr, memmem};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

use super::lines::{PART, Stamped};
use crate::engine::{Engine, chain, logs::split_stamp};

/// An engine's refusal is a sentence.
const MAX_REFUSAL: usize = 64 << 10;
/// Before each piece of output without a terminal: which stream it is of, three zeros, and its
/// length.
pub(in crate::engine) const HEADER: usize = 8;
/// More than a part of a line can be, in which the engine has replaced each byte by three.
const MAX_PIECE: usize = 4 * PART;

impl Engine {
    /// Sends a request over a connection of its own, which ends with the answer.
    ///
    /// # Errors
    /// The engine cannot be asked, or refuses; in words.
    pub(in crate::engine) async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, String> {
        request.headers_mut().insert(HOST, HeaderValue::from_static("engine"));
        let address = &self.0.address;
        match address.strip_prefix("unix://") {
            Some(path) => exchange(UnixStream::connect(path).await, request).await,
            None => exchange(TcpStream::connect(address.trim_start_matches("http://")).await, request).await,
        }
    }
}

async fn exchange<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    stream: io::Result<S>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, String> {
    let stream = stream.map_err(|error| unreachable(&error))?;
    let shaken = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut engine, connection) = shaken.map_err(|error| unreachable(&error))?;
    // What goes wrong shows on the answer.
    tokio::spawn(connection.with_upgrades());
    let answer = engine.send_request(request).await.map_err(|error| unreachable(&error))?;
    if matches!(answer.status(), StatusCode::SWITCHING_PROTOCOLS | StatusCode::OK) {
        return Ok(answer);
    }
    let said = Limited::new(answer.into_body(), MAX_REFUSAL).collect().await;
    let said = said.map_err(|error| error.to_string())?.to_bytes();
    let said = serde_json::from_slice::<serde_json::Value>(&said).ok();
    let message = said.as_ref().and_then(|said| said["message"].as_str());
    Err(message.unwrap_or("the engine refuses it").to_owned())
}

fn unreachable(error: &(dyn std::error::Error + 'static)) -> String {
    format!("the engine cannot be reached: {}", chain(error))
}

/// The pieces of a log with stamps: lines, and the parts of long ones.
pub(in crate::engine) fn pieces(body: Incoming) -> impl Stream<Item = Stamped> {
    stream::try_unfold((body, Unsplit::default()), async |(mut body, mut read)| {
        loop {
            if let Some(piece) = read.next() {
                return Ok(Some((piece, (body, read))));
            }
            match body.frame().await.transpose().map_err(|error| unreachable(&error))? {
                Some(frame) => read.bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if read.bytes.is_empty() => return Ok(None),
                None => return Ok(Some(((false, read.bytes.split().freeze()), (body, read)))),
            }
        }
    })
}

/// What was read of a log and is no whole piece so far.
#[derive(Default)]
struct Unsplit {
    bytes: BytesMut,
    /// Known by the first byte, which is a stamp's digit or the number of a stream.
    is_terminal: Option<bool>,
}

impl Unsplit {
    fn next(&mut self) -> Option<(bool, Bytes)> {
        let first = *self.bytes.first()?;
        if !*self.is_terminal.get_or_insert(first.is_ascii_digit()) {
            let length = HEADER + u32::from_be_bytes(*self.bytes.get(4..)?.first_chunk()?) as usize;
            let frame = (length <= self.bytes.len()).then(|| self.bytes.split_to(length).freeze())?;
            // Beside 2 there is 3, for the engine's own errors.
            return Some((first > 1, frame.slice(HEADER..)));
        }
        let seen = &self.bytes[..self.bytes.len().min(MAX_PIECE)];
        let end = memchr(b'\n', seen).map(|at| at + 1);
        let line = &seen[..end.unwrap_or(seen.len())];
        // Each part of a line has the line's stamp before it.
        let part = line.get(PART..).and_then(|rest| {
            let stamp = &line[..line.len() - split_stamp(line).1.len()];
            memmem::find(rest, stamp).filter(|_| !stamp.is_empty())
        });
        let length = part.map(|at| PART + at).or(end).or((seen.len() == MAX_PIECE).then_some(MAX_PIECE))?;
        Some((false, self.bytes.split_to(length).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: &str = "2026-01-01T00:00:01.000000000Z ";

    /// The whole pieces of a text that comes in bits, with `@` for the stamp and `#` for a part.
    fn split(text: &str) -> Vec<(bool, String)> {
        let (part, mut read, mut pieces) = ("x".repeat(PART), Unsplit::default(), Vec::new());
        for bit in text.replace('@', AT).replace('#', &part).as_bytes().chunks(if text.contains('#') {
            999
        } else {
            3
        }) {
            read.bytes.extend_from_slice(bit);
            pieces.extend(std::iter::from_fn(|| read.next()));
        }
        let shown = |piece: &[u8]| String::from_utf8_lossy(piece).replace(AT, "@").replace(&part, "#");
        pieces.iter().map(|(stderr, piece)| (*stderr, shown(piece))).collect()
    }

    #[test]
    fn a_terminal_that_ends_no_line_is_not_collected() {
        let texts = |text| split(text).into_iter().map(|(_, piece)| piece).collect::<Vec<_>>();
        assert_eq!(texts("@a\r\n@#@#@end\r\n@#@#"), ["@a\r\n", "@#", "@#", "@end\r\n", "@#"]);
        assert_eq!(texts("@#########").len(), 2, "nor one without further stamps");
    }

    #[test]
    fn frames_say_which_stream_they_are_of() {
        let frames = "\x01\0\0\0\0\0\0\x02a\n\x02\0\0\0\0\0\0\x01b\x01\0\0\0\0\0\0\x09c";
        assert_eq!(split(frames), [(false, "a\n".into()), (true, "b".into())]);
    }
}
