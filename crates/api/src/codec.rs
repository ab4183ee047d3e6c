//! How messages are put into bytes: as tonic-prost does it, but for the room that is set aside.
//!
//! Promises: a stream on which little is said takes little memory. Left out on purpose: the encoding, which is prost's.

use std::marker::PhantomData;

use prost::bytes::{Buf, BufMut, Bytes};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Each call begins with so much room in either direction, and takes more when a message needs it. With tonic's own 8,192 bytes a
/// worker's session took 73 KB of the leader's memory instead of 52.
const FIRST_ROOM_BYTES: usize = 512;
/// Messages that are ready at once are sent together up to so many bytes; tonic's own figure.
const SENT_TOGETHER_BYTES: usize = 32 * 1024;

/// The codec of all calls of this crate.
#[derive(Debug, Clone)]
pub struct LeanCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for LeanCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

fn room() -> BufferSettings {
    BufferSettings::new(FIRST_ROOM_BYTES, SENT_TOGETHER_BYTES)
}

impl<T, U> Codec for LeanCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(room())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(room())
    }
}

/// Sends messages that are already encoded, and decodes with a function. With it many methods share one copy of tonic's generic code,
/// which otherwise is compiled for each pair of message types.
#[derive(Debug)]
pub struct BytesCodec<U>(pub fn(Bytes) -> Result<U, DecodeError>);

impl<U: Send + 'static> Codec for BytesCodec<U> {
    type Encode = Bytes;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(self.0)
    }

    fn decoder(&mut self) -> Self {
        Self(self.0)
    }
}

impl<U> Encoder for BytesCodec<U> {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        room()
    }
}

impl<U> Decoder for BytesCodec<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let message = self.0(buffer.copy_to_bytes(buffer.remaining()));
        message.map(Some).map_err(undecodable)
    }

    fn buffer_settings(&self) -> BufferSettings {
        room()
    }
}

/// The status that tonic-prost returns for a message that cannot be decoded.
#[must_use]
pub fn undecodable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
