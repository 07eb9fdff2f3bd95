//! The one encoding of the model's values: a format-version byte, then MessagePack with field names.
//!
//! Field names make it self-describing: an older program skips what it does not know, a newer one fills what is missing.
//! The version byte is raised only when a reader must not even try; a program refuses versions above its own.

pub mod decode;
pub mod encode;

use bytes::Bytes;
use model::{
    access::identity::Identity,
    command::Entry,
    exec::Frame,
    legacy::OldEntry,
    node::session::{AgentMessage, LogFrame, ManagerMessage},
    request::{ApiError, Reply, Request},
};
use serde::{Serialize, de::DeserializeOwned};

/// The newest format that this program writes and reads.
pub const FORMAT: u8 = 1;

/// Bytes that are not a value of the expected type.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// Nothing there.
    #[error("the message is empty")]
    Empty,
    /// Written by a newer program.
    #[error("the message has format {found}; this program reads up to {FORMAT}: upgrade it")]
    Newer {
        /// Its format.
        found: u8,
    },
    /// Damaged, or another type.
    #[error("the message cannot be read: {0}")]
    Malformed(#[from] decode::Error),
}

/// Encodes a value.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Bytes {
    let mut out = Vec::with_capacity(256);
    out.push(FORMAT);
    append(out, value).expect("a model value always encodes into memory").into()
}

fn append<T: Serialize + ?Sized>(to: Vec<u8>, value: &T) -> Result<Vec<u8>, encode::Error> {
    let mut encoder = encode::Encoder(to.into());
    value.serialize(&mut encoder)?;
    Ok(encoder.0.into_vec())
}

/// Decodes a value.
///
/// # Errors
/// [`CodecError`]: refuse the message; a peer that sends such is of another version or faulty.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (format, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if *format == 0 || *format > FORMAT {
        return Err(CodecError::Newer { found: *format });
    }
    Ok(decode_bare(body)?)
}

/// A type whose encoding is compiled here, once, and not again in every program that sends or reads it.
pub trait Message: Sized {
    /// As [`encode()`].
    fn to_bytes(&self) -> Bytes;

    /// As [`decode`].
    ///
    /// # Errors
    /// As [`decode`].
    fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError>;
}

macro_rules! messages {
    ($($name:ty)*) => {$(
        impl Message for $name {
            fn to_bytes(&self) -> Bytes {
                encode(self)
            }

            fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
                decode(bytes)
            }
        }
    )*};
}

messages! { AgentMessage ApiError Frame Identity LogFrame ManagerMessage Reply Request }

impl Message for Entry {
    fn to_bytes(&self) -> Bytes {
        encode(self)
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        decode(bytes).or_else(|error| decode::<OldEntry>(bytes).map(Self::from).map_err(|_| error))
    }
}

/// The encoding without its format's byte, for two ends of one version: a daemon and its own child, or its own file.
///
/// # Errors
/// The value has no encoding, such as a path that is not UTF-8; the model's have one.
pub fn encode_bare<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, encode::Error> {
    append(Vec::new(), value)
}

/// Reads what [`encode_bare`] wrote.
///
/// # Errors
/// The bytes are no value of this type.
pub fn decode_bare<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, decode::Error> {
    T::deserialize(&mut decode::Decoder::new(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{
        access::identity::{Identity, Role},
        command::{Command, Entry},
        id::{RequestId, ServiceId},
        service::ServiceSpec,
        time::ClusterTime,
    };
    use serde::Deserialize;

    #[test]
    fn an_entry_reads_back() {
        let entry = Entry {
            at: ClusterTime(7),
            request: Some(RequestId(8)),
            actor: Identity::Operator { name: "ann".into(), role: Role::Admin },
            command: Command::CreateService {
                id: ServiceId(u64::MAX),
                spec: ServiceSpec { name: "ispyb".into(), ..ServiceSpec::default() }.into(),
            },
            origin: Default::default(),
            is_admitted: false,
        };
        assert_eq!(decode::<Entry>(&encode(&entry)).expect("reads back"), entry);
    }

    #[test]
    fn an_unknown_field_is_skipped_and_a_missing_one_takes_its_default() {
        #[derive(Serialize)]
        struct Newer {
            name: &'static str,
            colour: u8,
        }
        #[derive(Debug, PartialEq, Deserialize)]
        #[serde(default)]
        #[derive(Default)]
        struct Older {
            name: String,
            size: u8,
        }
        let read: Older = decode(&encode(&Newer { name: "a", colour: 3 })).expect("reads");
        assert_eq!(read, Older { name: "a".into(), size: 0 });
    }

    #[test]
    fn a_newer_format_and_garbage_are_refused() {
        assert!(matches!(decode::<Entry>(&[FORMAT + 1, 0]), Err(CodecError::Newer { .. })));
        assert!(matches!(decode::<Entry>(&[FORMAT, 0xc1]), Err(CodecError::Malformed(_))));
        assert!(matches!(decode::<Entry>(&[]), Err(CodecError::Empty)));
    }
}
