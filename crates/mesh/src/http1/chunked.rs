//! Bodies in chunks (RFC 9112, 7.1).
//!
//! Chunks go on as they came, so nothing may be read in two ways: every line ends in CRLF, sizes
//! are hexadecimal digits. Trailers are written anew, and only those that may pass.

use super::{
    MAX_FIELDS,
    body::{Form, Taken},
    write_field,
};

/// Digits of a chunk's size.
const MAX_DIGITS: u8 = 15;
/// Bytes beside the data in one chunk.
const MAX_EXTRA: u16 = 8 * 1024;
/// Bytes of all trailers, as many as of a head: gRPC has its errors there, with their details.
const MAX_TRAILERS: usize = 64 * 1024;

/// Where a body stands.
#[derive(Debug, Default)]
pub struct Chunks {
    state: State,
    size: u64,
    digits: u8,
    extra: u16,
    /// What came after the last chunk.
    trailers: Vec<u8>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Within a chunk's size.
    #[default]
    Size,
    /// After it: blanks, an extension.
    Blank,
    Extension,
    /// The line feed after the size's line is next.
    SizeEnd,
    Data,
    DataReturn,
    DataEnd,
    /// At the beginning of a trailer, or of the last line.
    Trailer,
    TrailerText,
    TrailerEnd,
    LastEnd,
    Over,
}

/// They are no chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

impl Chunks {
    /// Writes the next bytes as they go on. What comes after the body's end is left.
    ///
    /// # Errors
    /// They are no chunks; nothing after them can be understood.
    pub fn take(&mut self, bytes: &[u8], form: Form, out: &mut Vec<u8>) -> Result<Taken, Malformed> {
        let (mut at, mut chunks, mut data) = (0, 0, 0);
        while at < bytes.len() && self.state != State::Over {
            if self.state == State::Data {
                let moved = self.size.min((bytes.len() - at) as u64);
                self.size -= moved;
                // At most what is here.
                let end = at + moved as usize;
                if let Form::Plain = form {
                    out.extend_from_slice(&bytes[at..end]);
                }
                data += end - at;
                at = end;
                if self.size == 0 {
                    self.state = State::DataReturn;
                }
            } else {
                let is_trailing = self.is_trailing();
                self.state = self.step(bytes[at])?;
                if is_trailing {
                    if self.trailers.len() == MAX_TRAILERS {
                        return Err(Malformed);
                    }
                    self.trailers.push(bytes[at]);
                }
                at += 1;
                if !is_trailing {
                    // With the line of the last chunk.
                    chunks = at;
                }
            }
        }
        if let Form::Framed { trailers } = form {
            out.extend_from_slice(&bytes[..if self.is_trailing() { chunks } else { at }]);
            if self.is_over() {
                let passed = self.trailers().into_iter().filter(|(name, _)| trailers(name));
                passed.for_each(|(name, value)| write_field(out, name, value));
                out.extend_from_slice(b"\r\n");
            }
        }
        Ok(Taken { used: at, data })
    }

    /// The fields after the last chunk, once the body has ended; none of more than [`MAX_FIELDS`].
    pub fn trailers(&self) -> Vec<(&str, &[u8])> {
        let mut fields = [httparse::EMPTY_HEADER; MAX_FIELDS];
        match httparse::parse_headers(&self.trailers, &mut fields) {
            Ok(httparse::Status::Complete((_, fields))) => {
                fields.iter().map(|field| (field.name, field.value)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether the body has ended.
    pub fn is_over(&self) -> bool {
        self.state == State::Over
    }

    fn is_trailing(&self) -> bool {
        matches!(
            self.state,
            State::Trailer | State::TrailerText | State::TrailerEnd | State::LastEnd | State::Over
        )
    }

    fn step(&mut self, byte: u8) -> Result<State, Malformed> {
        Ok(match (self.state, byte) {
            (State::Size, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => {
                let digit = char::from(byte).to_digit(16).ok_or(Malformed)?;
                self.size = self.size << 4 | u64::from(digit);
                self.digits += 1;
                if self.digits > MAX_DIGITS {
                    return Err(Malformed);
                }
                State::Size
            }
            (State::Size, _) if self.digits == 0 => return Err(Malformed),
            (State::Size | State::Blank, b' ' | b'\t') => self.more(State::Blank)?,
            (State::Size | State::Blank, b';') => self.more(State::Extension)?,
            (State::Size | State::Blank | State::Extension, b'\r') => State::SizeEnd,
            (State::Extension, b'\t' | b' '..=b'~' | 0x80..) => self.more(self.state)?,
            (State::SizeEnd, b'\n') => {
                (self.digits, self.extra) = (0, 0);
                if self.size == 0 { State::Trailer } else { State::Data }
            }
            (State::DataReturn, b'\r') => State::DataEnd,
            (State::DataEnd, b'\n') => State::Size,
            (State::Trailer, b'\r') => State::LastEnd,
            (State::Trailer, b'!'..=b'~') | (State::TrailerText, b'\t' | b' '..=b'~' | 0x80..) => {
                State::TrailerText
            }
            (State::TrailerText, b'\r') => State::TrailerEnd,
            (State::TrailerEnd, b'\n') => State::Trailer,
            (State::LastEnd, b'\n') => State::Over,
            _ => return Err(Malformed),
        })
    }

    fn more(&mut self, state: State) -> Result<State, Malformed> {
        self.extra += 1;
        if self.extra > MAX_EXTRA { Err(Malformed) } else { Ok(state) }
    }
}
