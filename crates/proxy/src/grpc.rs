//! Encodes and decodes gRPC frames, and defines the proxy's own errors. An encoded message (`Bytes`) includes
//! gRPC's five-byte prefix.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use prost::Message;
use quorate_api::ChunkedBody;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::budget::Reservation;
use crate::limits::REQUEST_BYTES_MAX;

pub(crate) const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";

pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
pub(crate) const TOO_LARGE: &str = "grpc: received message larger than max";
pub(crate) const PREFIX_BYTES: usize = 5;

/// The messages of one direction of a stream. An error is the last item.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// This error tells the client that the call was not executed.
pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// A limit was reached. The call was not executed.
pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

/// The call may have been executed. etcd's clients do not repeat a write after this error.
pub(crate) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

/// etcd's clients reopen a stream after this error.
pub(crate) fn server_stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn client_gone() -> Status {
    Status::cancelled("context canceled")
}

/// Whether a replica's error promises that this attempt was not executed.
pub(crate) fn was_not_executed(status: &Status) -> bool {
    matches!(
        status.message(),
        "etcdserver: no leader" | "etcdserver: too many requests" | "there is no connection available"
    )
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).expect("a forwarded message is below 4 GiB"));
    message.encode(&mut framed).expect("the buffer grows");
    framed.freeze()
}

pub(crate) fn decode<M: Message + Default>(framed: &Bytes) -> Result<M, Status> {
    let malformed =
        |why: &str| Status::internal(format!("grpc: failed to unmarshal the received message: {why}"));
    let length = framed_length(framed).filter(|length| *length <= framed.len());
    let length = length.ok_or_else(|| malformed("it is incomplete"))?;
    if framed[0] != 0 {
        return Err(Status::unimplemented("grpc: compression is not supported"));
    }
    M::decode(framed.slice(PREFIX_BYTES..length)).map_err(|error| malformed(&error.to_string()))
}

/// The length of the first message, once its prefix has arrived.
fn framed_length(bytes: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    Some(PREFIX_BYTES.saturating_add(u32::from_be_bytes(length) as usize))
}

pub(crate) fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Reserves memory for the buffered part of a client's request.
fn reserve(buffer: &[u8], reservation: &mut Reservation) -> Result<(), Status> {
    let length = framed_length(buffer).unwrap_or(0).max(buffer.len());
    if length > REQUEST_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "{TOO_LARGE} ({length} vs. {REQUEST_BYTES_MAX})"
        )));
    }
    reservation
        .resize(buffer.len())
        .then_some(())
        .ok_or_else(too_many_requests)
}

pub(crate) async fn read_request(mut body: Incoming, reservation: &mut Reservation) -> Result<Bytes, Status> {
    let mut buffer = BytesMut::new();
    // Stop after one message, because some clients close their side only after the response.
    while framed_length(&buffer).is_none_or(|length| buffer.len() < length)
        && let Some(frame) = body.frame().await
    {
        if let Some(data) = frame.map_err(|_| client_gone())?.data_ref() {
            buffer.extend_from_slice(data);
            reserve(&buffer, reservation)?;
        }
    }
    Ok(buffer.freeze())
}

pub(crate) fn requests(body: Incoming, reservation: Reservation) -> Messages {
    messages(body, Some(reservation))
}

/// The responses of a replica's stream. They end without an error only if the replica sent the status OK.
pub(crate) fn responses(response: Response<Incoming>) -> Messages {
    match check_status(response.headers()) {
        Ok(()) => messages(response.into_body(), None),
        Err(status) => stream::iter([Err(status)]).boxed(),
    }
}

/// Splits a body into messages. `reserved` is the memory of a client's request; `None` for a replica's body.
fn messages(body: Incoming, reserved: Option<Reservation>) -> Messages {
    let state = (body, BytesMut::new(), reserved);
    let messages = stream::try_unfold(state, |(mut body, mut buffer, mut reserved)| async move {
        loop {
            if let Some(reservation) = &mut reserved {
                reserve(&buffer, reservation)?;
            }
            if let Some(length) = framed_length(&buffer).filter(|length| *length <= buffer.len()) {
                let message = take_message(&mut buffer, length);
                return Ok(Some((message, (body, buffer, reserved))));
            }
            match (body.frame().await, &reserved) {
                (Some(Ok(frame)), _) if frame.is_data() => {
                    buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
                }
                (Some(Ok(frame)), None) => {
                    return check_status(&frame.into_trailers().unwrap_or_default()).map(|()| None);
                }
                (Some(Err(_)) | None, None) => return Err(timed_out()),
                (Some(Err(_)), Some(_)) => return Err(client_gone()),
                (Some(Ok(_)) | None, Some(_)) => return Ok(None),
            }
        }
    });
    messages.fuse().boxed()
}

/// Splits the first message off `buffer`. Copies either the message or the remainder, whichever is small, so
/// that neither a retained message nor an idle stream keeps a large allocation alive.
fn take_message(buffer: &mut BytesMut, length: usize) -> Bytes {
    if length < buffer.capacity() / 2 {
        let message = Bytes::copy_from_slice(&buffer[..length]);
        buffer.advance(length);
        return message;
    }
    let rest = BytesMut::from(&buffer[length..]);
    std::mem::replace(buffer, rest).freeze().slice(..length)
}

pub(crate) fn request_body(messages: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    Body::new(StreamBody::new(
        messages.map(|message| Ok::<_, Status>(Frame::data(message))),
    ))
}

/// Builds a gRPC response from chunks. Its status is the first error among them, or OK.
pub(crate) fn response(chunks: Messages) -> Response<Body> {
    let mut response = Response::new(Body::new(ChunkedBody::new(chunks)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

pub(crate) fn single_message(message: &impl Message) -> Messages {
    stream::iter([Ok(encode(message))]).boxed()
}

pub(crate) async fn decode_unary<M: Message + Default>(mut chunks: Messages) -> Result<M, Status> {
    let mut buffer = BytesMut::new();
    while let Some(chunk) = chunks.next().await {
        buffer.extend_from_slice(&chunk?);
    }
    decode(&buffer.freeze())
}
