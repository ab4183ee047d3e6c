//! Reads gRPC responses and writes them, and errors, as JSON in the format of etcd 3.5.

use std::sync::Arc;

use axum::body::Bytes;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use prost::bytes::{Buf, BytesMut};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::limits::{GATEWAY_BUDGET_WAIT_MAX, GATEWAY_RESPONSE_BYTES_MAX, GATEWAY_SMALL_RESPONSE_BYTES};

/// A gRPC frame starts with a compression flag and a length.
const FRAME_HEADER_BYTES: usize = 5;

pub(super) struct ResponseReader {
    body: Body,
    buffer: BytesMut,
    /// Set once the call has ended.
    status: Option<Status>,
    descriptor: MessageDescriptor,
    /// One permit per byte of the large messages that the gateway holds in memory until they are sent.
    budget: Arc<Semaphore>,
}

/// A converted message, which returns its share of the budget when the connection has sent it.
struct BudgetedJson {
    text: Vec<u8>,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BudgetedJson {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl ResponseReader {
    pub(super) fn new(
        response: Response<Body>,
        descriptor: MessageDescriptor,
        budget: Arc<Semaphore>,
    ) -> Self {
        Self {
            status: Status::from_header_map(response.headers()),
            body: response.into_body(),
            buffer: BytesMut::new(),
            descriptor,
            budget,
        }
    }

    pub(super) async fn unary(mut self) -> Result<Bytes, Status> {
        let json = self.next(["", ""]).await?;
        // Read on to the trailers, so that an error status after the message is reported.
        self.fill(1).await?;
        json.ok_or_else(|| Status::internal("the call returned no response"))
    }

    pub(super) async fn next_line(&mut self) -> Result<Option<Bytes>, Status> {
        self.next(["{\"result\":", "}\n"]).await
    }

    /// Returns the next message as JSON, wrapped in `affixes`: a prefix and a suffix.
    async fn next(&mut self, affixes: [&'static str; 2]) -> Result<Option<Bytes>, Status> {
        if !self.fill(FRAME_HEADER_BYTES).await? {
            return Ok(None);
        }
        self.buffer.advance(1);
        let length = self.buffer.get_u32();
        let share = reserve(&self.budget, length).await?;
        let length = length as usize;
        if !self.fill(length).await? {
            return Err(Status::internal("the call ended within a response"));
        }
        let message = self.buffer.split_to(length).freeze();
        if self.buffer.is_empty() {
            // An idle watch must not keep the memory of its largest response.
            self.buffer = BytesMut::new();
        }
        let descriptor = self.descriptor.clone();
        let Some(share) = share else {
            return Ok(Some(convert(descriptor, message, affixes)?.into()));
        };
        let converted = spawn_blocking(move || {
            let text = convert(descriptor, message, affixes)?;
            Ok(Some(Bytes::from_owner(BudgetedJson { text, _share: share })))
        });
        converted.await.map_err(internal)?
    }

    /// Reads until the buffer has this many bytes. False if the call has ended successfully before that.
    async fn fill(&mut self, bytes: usize) -> Result<bool, Status> {
        while self.buffer.len() < bytes {
            match &self.status {
                Some(status) if status.code() == Code::Ok => return Ok(false),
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
        Ok(true)
    }
}

/// Reserves budget for a large message. Returns `None` for a small one, which needs no budget.
async fn reserve(budget: &Arc<Semaphore>, bytes: u32) -> Result<Option<OwnedSemaphorePermit>, Status> {
    if bytes <= GATEWAY_SMALL_RESPONSE_BYTES {
        return Ok(None);
    }
    if bytes > GATEWAY_RESPONSE_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "the call was executed, but its response of {bytes} bytes exceeds the gateway's limit of \
             {GATEWAY_RESPONSE_BYTES_MAX}; set a limit on the range, or use gRPC"
        )));
    }
    match timeout(
        GATEWAY_BUDGET_WAIT_MAX,
        Arc::clone(budget).acquire_many_owned(bytes),
    )
    .await
    {
        Ok(Ok(share)) => Ok(Some(share)),
        _ => Err(Status::resource_exhausted(
            "the call was executed, but the gateway is sending too many large responses",
        )),
    }
}

fn convert(
    descriptor: MessageDescriptor,
    message: Bytes,
    [before, after]: [&str; 2],
) -> Result<Vec<u8>, Status> {
    let message = DynamicMessage::decode(descriptor, message).map_err(internal)?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut json = before.as_bytes().to_vec();
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options)
        .map_err(internal)?;
    json.extend_from_slice(after.as_bytes());
    Ok(json)
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

pub(super) fn error_json(status: &Status, remedy: Option<&str>) -> Bytes {
    let (code, message) = (status.code() as i32, status.message());
    let mut error = json!({ "error": message, "code": code, "message": message });
    if let Some(remedy) = remedy {
        error["remedy"] = remedy.into();
    }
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

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_api::etcdserverpb::SnapshotResponse;

    use super::*;
    use crate::descriptors;

    fn responses(length: u32, message: &[u8], budget: &Arc<Semaphore>) -> ResponseReader {
        let frame = [&[0_u8][..], &length.to_be_bytes()[..], message].concat();
        let response = Response::new(Body::new(axum::body::Body::from(frame)));
        let descriptor = descriptors::pool().get_message_by_name("etcdserverpb.SnapshotResponse");
        ResponseReader::new(response, descriptor.unwrap(), Arc::clone(budget))
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_response_holds_its_share_of_the_budget_until_it_is_sent() {
        let message = SnapshotResponse {
            blob: vec![0; 300_000].into(),
            ..SnapshotResponse::default()
        };
        let message = message.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap();
        let budget = Arc::new(Semaphore::new(400_000));

        let first = responses(length, &message, &budget)
            .next_line()
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            first,
            format!("{{\"result\":{{\"blob\":\"{}\"}}}}\n", "A".repeat(400_000))
        );
        let second = responses(length, &message, &budget)
            .next_line()
            .await
            .unwrap_err();
        assert!(second.message().contains("too many large responses"), "{second}");
        assert!(responses(0, &[], &budget).next_line().await.unwrap().is_some());
        drop(first);
        assert_eq!(budget.available_permits(), 400_000);

        let huge = responses(GATEWAY_RESPONSE_BYTES_MAX + 1, &[], &budget)
            .next_line()
            .await;
        assert!(
            huge.unwrap_err()
                .message()
                .contains("exceeds the gateway's limit")
        );
    }
}
