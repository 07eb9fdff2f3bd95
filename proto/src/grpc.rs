//! Protobuf for the generated services, with buffers that begin small.
//!
//! By default tonic takes 8 KiB for each direction of each call. A leader has a call open for each
//! of thousands of agents, and most messages have some hundred bytes.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::BufferSettings;
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Bytes at first; a buffer grows with the messages.
const BUFFER: usize = 512;
/// Bytes of a stream's messages that are gathered before they are sent: tonic's default.
const GATHERED: usize = 32 << 10;

/// Sends `T` and receives `U`.
#[derive(Default)]
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER, GATHERED))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER, GATHERED))
    }
}
