//! Protobuf for the generated services, with buffers that begin small.
//!
//! By default tonic takes 8 KiB for each direction of each call. A leader has a call open for each
//! of thousands of agents, and most messages have some hundred bytes.
//!
//! Messages of streams whose reader may pause are padded, see [`MIN_FRAME`].

use std::{any::TypeId, marker::PhantomData};

use bytes::BufMut;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use tonic::{
    Status,
    codec::{BufferSettings, EncodeBuf, Encoder},
};
use tonic_prost::ProstDecoder;

use crate::v1;

/// Bytes at first; a buffer grows with the messages.
const BUFFER: usize = 512;
/// Bytes of a stream's messages that are gathered before they are sent: tonic's default.
const GATHERED: usize = 32 << 10;

/// Bytes. h2 ends a connection when some thousand shorter frames lie unread, long before flow
/// control would make the sender wait: log lines behind a pager are enough
/// (`tests/upstream/h2-closes-on-small-unread-frames.sh`).
const MIN_FRAME: usize = 256;
/// The field of the padding. No message has it, so readers of every version skip it.
const PADDING_FIELD: u32 = 2_047;

/// Sends `T` and receives `U`.
#[derive(Default)]
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Codec<T, ()>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        Codec(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER, GATHERED))
    }
}

impl<T: Message + 'static> Encoder for Codec<T, ()> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        encode(&message, buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER, GATHERED)
    }
}

fn encode<T: Message + 'static>(message: &T, buffer: &mut impl BufMut) {
    message.encode(buffer).expect("the buffer grows");
    // Those that end at a person or in a container.
    let padded = [
        TypeId::of::<v1::LogPush>(),
        TypeId::of::<v1::LogsReply>(),
        TypeId::of::<v1::ExecPush>(),
        TypeId::of::<v1::ExecPull>(),
        TypeId::of::<v1::ExecPiece>(),
        TypeId::of::<v1::ExecReply>(),
        TypeId::of::<v1::DockerPush>(),
        TypeId::of::<v1::DockerPull>(),
    ];
    if padded.contains(&TypeId::of::<T>())
        && let Some(missing) = MIN_FRAME.checked_sub(message.encoded_len())
    {
        encode_key(PADDING_FIELD, WireType::LengthDelimited, buffer);
        encode_varint(missing as u64, buffer);
        buffer.put_bytes(0, missing);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_output_is_padded_and_reads_the_same() {
        for length in [0, 1, 250, 256, 1_000] {
            let message = v1::ExecPull { frame: vec![b'x'; length].into() };
            let mut sent = Vec::new();
            encode(&message, &mut sent);
            assert!(sent.len() >= MIN_FRAME, "{length}");
            assert_eq!(v1::ExecPull::decode(&sent[..]), Ok(message));
        }
    }

    #[test]
    fn a_heartbeat_is_not_padded() {
        let message = v1::SessionFrame { message: "beat".into() };
        let mut sent = Vec::new();
        encode(&message, &mut sent);
        assert_eq!(sent, message.encode_to_vec());
    }
}
