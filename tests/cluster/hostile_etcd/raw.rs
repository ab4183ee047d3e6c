//! Raw HTTP/2 frames and arbitrary message bytes, which no client library would send.

use quorate_local::Process;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::observers::with_timeout;

pub(super) const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(super) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let head = [length[1], length[2], length[3], kind, flags, 0, 0, 0, stream];
    [&head, payload].concat()
}

/// Encodes a gRPC call on stream 1: its headers, without the HPACK dynamic table, and its message if any.
pub(super) fn encode_call(path: &str, message: Option<&[u8]>) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    // `:method POST`, `:scheme http`, `:path`, `:authority`, `content-type` and `te`.
    let head = [
        vec![0x83, 0x86, 0x04],
        text(path),
        vec![0x01],
        text("x"),
        vec![0x0f, 0x10],
        text("application/grpc"),
        vec![0x00],
        text("te"),
        text("trailers"),
    ];
    let mut bytes = frame(1, 4, 1, &head.concat());
    if let Some(message) = message {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        bytes.extend(frame(0, 0, 1, &[&[0], &length[..], message].concat()));
    }
    bytes
}

/// Returns `SETTINGS` and `WINDOW_UPDATE` frames that effectively disable flow control.
pub(super) fn max_window_frames() -> Vec<u8> {
    let settings = frame(4, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]);
    let window = frame(8, 0, 0, &[0x7f, 0x00, 0x00, 0x00]);
    [settings, window].concat()
}

pub(super) async fn connect_and_send(process: &Process, bytes: &[u8]) -> TcpStream {
    let mut connection = TcpStream::connect(process.client_address()).await.unwrap();
    connection.write_all(bytes).await.unwrap();
    connection
}

#[derive(Clone, Copy)]
pub(super) struct PassThroughCodec;

impl Codec for PassThroughCodec {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for PassThroughCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, bytes: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        prost_reflect::prost::bytes::BufMut::put_slice(to, &bytes);
        Ok(())
    }
}

impl Decoder for PassThroughCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        use prost_reflect::prost::bytes::Buf as _;
        let mut bytes = vec![0; from.remaining()];
        from.copy_to_slice(&mut bytes);
        Ok(Some(bytes))
    }
}

pub(super) async fn raw_call(
    channel: &Channel,
    path: &'static str,
    message: Vec<u8>,
) -> Result<Vec<u8>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone()).max_decoding_message_size(64 << 20);
    client
        .ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let calling = client.unary(
        Request::new(message),
        PathAndQuery::from_static(path),
        PassThroughCodec,
    );
    Ok(with_timeout(calling).await?.into_inner())
}

pub(super) fn length_delimited(tag: u8, inner: &[u8]) -> Vec<u8> {
    let mut field = vec![tag];
    let mut length = inner.len();
    while length >= 0x80 {
        field.push(u8::try_from(length & 0x7f).unwrap() | 0x80);
        length >>= 7;
    }
    field.push(u8::try_from(length).unwrap());
    field.extend_from_slice(inner);
    field
}

/// Encodes nested transactions directly, so that the test never builds such a deep message itself.
pub(super) fn nested_txn(depth: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..depth {
        // A `success` operation that contains a transaction.
        bytes = length_delimited(0x12, &length_delimited(0x22, &bytes));
    }
    bytes
}
