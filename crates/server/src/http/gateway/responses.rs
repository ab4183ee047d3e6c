//! Reads gRPC responses and writes them, and errors, as JSON in the shapes of etcd 3.5.

use axum::body::Bytes;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use prost::bytes::{Buf, BytesMut};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

/// The compression flag and the length.
const FRAME_HEAD_BYTES: usize = 5;

/// The responses of one gRPC call.
pub(super) struct Responses {
    body: Body,
    buffer: BytesMut,
    /// Set once the call has ended.
    status: Option<Status>,
    descriptor: MessageDescriptor,
}

impl Responses {
    pub(super) fn new(response: Response<Body>, descriptor: MessageDescriptor) -> Self {
        Self {
            status: Status::from_header_map(response.headers()),
            body: response.into_body(),
            buffer: BytesMut::new(),
            descriptor,
        }
    }

    /// The only response of a unary call.
    pub(super) async fn unary(mut self) -> Result<Bytes, Status> {
        let message = self.next().await?;
        let message = message.ok_or_else(|| Status::internal("the call returned no response"))?;
        // The status follows the message.
        self.next().await?;
        encode(b"", &message, b"")
    }

    /// The next line of a stream, or `None` at its end.
    pub(super) async fn line(&mut self) -> Result<Option<Bytes>, Status> {
        let message = self.next().await?;
        message
            .map(|message| encode(b"{\"result\":", &message, b"}\n"))
            .transpose()
    }

    async fn next(&mut self) -> Result<Option<DynamicMessage>, Status> {
        loop {
            if let Some(bytes) = self.buffered() {
                let message = DynamicMessage::decode(self.descriptor.clone(), bytes);
                return message
                    .map(Some)
                    .map_err(|error| Status::internal(error.to_string()));
            }
            match &self.status {
                Some(status) if status.code() == Code::Ok => return Ok(None),
                Some(status) => return Err(status.clone()),
                None => {}
            }
            let frame = self.body.frame().await;
            let frame = frame.ok_or_else(|| Status::internal("the call ended without a status"))??;
            match frame.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => self.status = frame.trailers_ref().and_then(Status::from_header_map),
            }
        }
    }

    fn buffered(&mut self) -> Option<Bytes> {
        let length = self.buffer.get(1..FRAME_HEAD_BYTES)?.get_u32() as usize;
        if self.buffer.len() < FRAME_HEAD_BYTES + length {
            return None;
        }
        self.buffer.advance(FRAME_HEAD_BYTES);
        let message = self.buffer.split_to(length).freeze();
        if self.buffer.is_empty() {
            // An idle watch must not keep the memory of its largest response.
            self.buffer = BytesMut::new();
        }
        Some(message)
    }
}

fn encode(before: &[u8], message: &DynamicMessage, after: &[u8]) -> Result<Bytes, Status> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut json = before.to_vec();
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options)
        .map_err(|error| Status::internal(error.to_string()))?;
    json.extend_from_slice(after);
    Ok(json.into())
}

pub(super) fn error(status: &Status) -> Bytes {
    let (code, message) = (status.code() as i32, status.message());
    let error = json!({ "error": message, "code": code, "message": message });
    error.to_string().into()
}

/// The last line of a stream that fails.
pub(super) fn error_line(status: &Status) -> Bytes {
    let http = http_status(status.code());
    let error = json!({ "error": {
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason(),
    }});
    format!("{error}\n").into()
}

pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
