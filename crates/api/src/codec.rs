//! gRPC codecs with small initial buffers, so that an idle stream uses little memory. The encoding is
//! prost's.

use std::marker::PhantomData;

use prost::bytes::{Buf, BufMut, Bytes};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The initial buffer size of a call in each direction. A buffer grows when a message needs more. With
/// tonic's default of 8,192 bytes, each connected worker took 73 KB of the leader's memory instead of 52 KB.
const INITIAL_BUFFER_BYTES: usize = 512;
/// Messages that are ready together are sent in one batch of up to this size, which is tonic's default.
const BATCH_BYTES: usize = 32 * 1024;

/// The codec of all calls of this crate.
#[derive(Debug, Clone)]
pub struct SmallBufferCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBufferCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

fn small_buffers() -> BufferSettings {
    BufferSettings::new(INITIAL_BUFFER_BYTES, BATCH_BYTES)
}

impl<T, U> Codec for SmallBufferCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(small_buffers())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(small_buffers())
    }
}

/// Sends messages that are already encoded, and decodes with a function. This lets many methods share one
/// copy of tonic's generic code, which otherwise is compiled for each pair of message types.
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
        small_buffers()
    }
}

impl<U> Decoder for BytesCodec<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let message = self.0(buffer.copy_to_bytes(buffer.remaining()));
        message.map(Some).map_err(decode_error_status)
    }

    fn buffer_settings(&self) -> BufferSettings {
        small_buffers()
    }
}

/// The status that tonic-prost returns for a message that cannot be decoded.
#[must_use]
pub fn decode_error_status(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
