//! An answer, from a replica's words to ours.

use mesh::http1::{
    Framing, Reading,
    body::{Body, Form, Taken, no_trailers},
    response::{self, Added, Response},
    space,
};

use super::date;

/// Another protocol, from here on.
pub const SWITCHING: u16 = 101;

/// How a request is answered.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    /// The client's connection is closed after it.
    pub closes: bool,
    /// It is the answer to a HEAD.
    pub to_head: bool,
    /// The client speaks HTTP/1.0.
    pub is_old: bool,
    /// The client wants a WebSocket.
    pub upgrades: bool,
    /// The client understands trailers.
    pub takes_trailers: bool,
}

impl Terms {
    /// What is said of the client's connection: an old client takes silence for its end.
    pub fn connection(self, closes: bool) -> Option<&'static str> {
        if closes { Some("close") } else { self.is_old.then_some("keep-alive") }
    }
}

/// An answer whose head is there.
#[derive(Debug)]
pub struct Begun {
    /// The status.
    pub status: u16,
    /// What the client is to have now.
    pub out: Vec<u8>,
    /// Bytes of the body in it.
    pub data: usize,
    /// What is still to come.
    pub body: Option<Body>,
    /// The replica's connection takes another request after it.
    pub is_kept: bool,
    /// The client's connection is closed after it.
    pub closes: bool,
    /// Only that close tells the client where the body ends.
    pub is_endless: bool,
}

impl Begun {
    /// Reads an answer's head and what came with it. What was said in between (1xx) is left out:
    /// nobody asked for it.
    pub fn read(bytes: &[u8], terms: Terms, added: Added<'_>) -> Reading<Self> {
        let mut rest = bytes;
        loop {
            let mut space = space();
            match Response::read(rest, &mut space, terms.to_head) {
                Reading::Whole(response)
                    if (100..200).contains(&response.status) && response.status != SWITCHING =>
                {
                    rest = &rest[response.head..]
                }
                Reading::Whole(response) if response.status == SWITCHING => {
                    return Self::switched(&response, &rest[response.head..], terms, added);
                }
                Reading::Whole(response) => {
                    return Self::of(&response, &rest[response.head..], terms, added);
                }
                Reading::Malformed(why) => return Reading::Malformed(why),
                Reading::TooLarge => return Reading::TooLarge,
                Reading::Partial => return Reading::Partial,
            }
        }
    }

    fn of(response: &Response<'_, '_>, bytes: &[u8], terms: Terms, added: Added<'_>) -> Reading<Self> {
        let mut out = Vec::with_capacity(response.head + bytes.len() + 128);
        let is_endless = terms.is_old && matches!(response.framing, Framing::Chunked | Framing::Close);
        let closes = terms.closes || is_endless;
        let connection = terms.connection(closes);
        let added = Added { connection, is_old: terms.is_old, ..added };
        if response.is_dated {
            response.forward(&mut out, added);
        } else {
            date::with(|date| response.forward(&mut out, Added { date: Some(date), ..added }));
        }
        let form = match terms {
            Terms { is_old: true, .. } => Form::Plain,
            Terms { takes_trailers: true, .. } => Form::Framed { trailers: response::may_trail },
            _ => Form::Framed { trailers: no_trailers },
        };
        let (mut body, mut taken) = (None, Taken::default());
        if response.framing != Framing::Empty {
            let mut rest = Body::new(response.framing, form);
            match rest.take(bytes, &mut out) {
                Ok(some) => taken = some,
                Err(_) => return Reading::Malformed("the answer's body is malformed"),
            }
            body = Some(rest).filter(|rest| !rest.is_over());
        }
        // What follows an answer was not asked for: nothing that comes after it can be trusted.
        let is_kept = response.is_kept && taken.used == bytes.len();
        Reading::Whole(Self {
            status: response.status,
            out,
            data: taken.data,
            body,
            is_kept,
            closes,
            is_endless,
        })
    }

    /// The connection is a WebSocket from here on, and what follows is already said on it. Nothing
    /// is to be said of a protocol that nobody asked for.
    fn switched(response: &Response<'_, '_>, bytes: &[u8], terms: Terms, added: Added<'_>) -> Reading<Self> {
        let mut out = Vec::new();
        if terms.upgrades && response.upgrades {
            response.forward(&mut out, Added { connection: Some("upgrade"), ..added });
            out.extend_from_slice(bytes);
        }
        Reading::Whole(Self {
            status: SWITCHING,
            out,
            data: 0,
            body: None,
            is_kept: false,
            closes: true,
            is_endless: false,
        })
    }
}
