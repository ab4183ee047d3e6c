//! Reads JSON requests from an HTTP body and encodes them as gRPC messages.

use axum::body::{Body, BodyDataStream, Bytes};
use futures_util::StreamExt;
use prost::Message;
use prost::bytes::Buf;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use tonic::Status;

use super::normalize::normalize;

/// The maximum number of objects and commas in one request. Parsing allocates about 700 bytes for a 3-byte
/// object, and happens before authentication.
const JSON_ITEMS_MAX: usize = 65_536;

pub(super) struct RequestReader {
    body: BodyDataStream,
    /// Bytes that were received but not yet scanned.
    chunk: Bytes,
    descriptor: MessageDescriptor,
    json_bytes_max: usize,
}

impl RequestReader {
    pub(super) fn new(body: Body, descriptor: MessageDescriptor, json_bytes_max: usize) -> Self {
        Self {
            body: body.into_data_stream(),
            chunk: Bytes::new(),
            descriptor,
            json_bytes_max,
        }
    }

    /// The next request as a gRPC frame, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let (mut json, mut scanner) = (Vec::new(), Scanner::default());
        loop {
            if json.is_empty() {
                let blanks = self.chunk.len() - self.chunk.trim_ascii_start().len();
                self.chunk.advance(blanks);
            }
            let end = scanner.end_in(&self.chunk);
            json.extend_from_slice(&self.chunk.split_to(end.unwrap_or(self.chunk.len())));
            if json.len() > self.json_bytes_max {
                return Err(Status::resource_exhausted(format!(
                    "grpc: received message larger than max: more than {} bytes of JSON",
                    self.json_bytes_max
                )));
            }
            if scanner.items > JSON_ITEMS_MAX {
                return Err(Status::resource_exhausted(format!(
                    "the request has more than {JSON_ITEMS_MAX} JSON objects and values; send smaller requests"
                )));
            }
            if end.is_some() {
                break;
            }
            match self.read().await? {
                Some(chunk) => self.chunk = chunk,
                None if json.is_empty() => return Ok(None),
                None => break,
            }
        }
        encode(&self.descriptor, &json).map(Some)
    }

    /// Reads the single request of a call that does not stream requests. As in etcd, an empty body is an
    /// empty message, and anything after the first object is ignored.
    pub(super) async fn read_unary(mut self) -> Result<Bytes, Status> {
        let request = self.next().await?;
        // An HTTP/1 connection can be reused only if the body is read to its end.
        while self.read().await?.is_some() {}
        request.map_or_else(|| encode(&self.descriptor, b"{}"), Ok)
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Status> {
        // Avoid `Cancelled`: tonic treats it as a normal end of stream, and a watch would outlive its client.
        let broken = |error| Status::aborted(format!("cannot read the request: {error}"));
        self.body.next().await.transpose().map_err(broken)
    }
}

/// Finds the end of a JSON object in one pass, across any chunks. It does not validate the JSON.
#[derive(Default)]
struct Scanner {
    depth: usize,
    items: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    fn end_in(&mut self, chunk: &[u8]) -> Option<usize> {
        for (at, byte) in chunk.iter().enumerate() {
            match *byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_string,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' => (self.depth, self.items) = (self.depth + 1, self.items + 1),
                b',' => self.items += 1,
                b'}' if self.depth <= 1 => return Some(at + 1),
                b'}' => self.depth -= 1,
                _ => {}
            }
        }
        None
    }
}

fn encode(descriptor: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Status> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut parser = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize_with_options(descriptor.clone(), &mut parser, &options)
        // Retry after rewriting the values that only etcd's more lenient parser accepts.
        .or_else(|_| {
            let mut json = serde_json::from_slice(json)?;
            normalize(&mut json, descriptor);
            DynamicMessage::deserialize_with_options(descriptor.clone(), json, &options)
        })
        .map_err(|error| Status::invalid_argument(format!("invalid JSON request: {error}")))?;
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    Ok([&[0_u8][..], &length[..], &message[..]].concat().into())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use quorate_api::etcdserverpb::AuthUserGetRequest;
    use tonic::Code;

    use super::*;
    use crate::descriptors;

    async fn names(json: &str, chunk_size: usize) -> Result<Vec<String>, Code> {
        let chunks = json.as_bytes().chunks(chunk_size);
        let chunks: Vec<Result<_, Infallible>> = chunks.map(|chunk| Ok(chunk.to_vec())).collect();
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        let descriptor = descriptors::pool().get_message_by_name("etcdserverpb.AuthUserGetRequest");
        let mut requests = RequestReader::new(body, descriptor.unwrap(), 64);
        let mut names = Vec::new();
        while let Some(frame) = requests.next().await.map_err(|status| status.code())? {
            names.push(AuthUserGetRequest::decode(&frame[5..]).unwrap().name);
        }
        Ok(names)
    }

    #[tokio::test]
    async fn a_request_of_too_many_small_objects_is_not_parsed() {
        for (objects, want) in [(1_000, Ok(())), (JSON_ITEMS_MAX, Err(Code::ResourceExhausted))] {
            let json = format!(r#"{{"compare":[{}]}}"#, vec!["{}"; objects].join(","));
            let descriptor = descriptors::pool().get_message_by_name("etcdserverpb.TxnRequest");
            let request = RequestReader::new(Body::from(json), descriptor.unwrap(), 4 << 20)
                .read_unary()
                .await;
            assert_eq!(request.map(drop).map_err(|status| status.code()), want);
        }
    }

    #[tokio::test]
    async fn objects_are_found_however_the_body_is_chunked() {
        let long = format!(r#"{{"name":"{}"}}"#, "x".repeat(64));
        let cases = [
            (" \n", Ok(vec![])),
            (r#"{"name":"a"} {}{"other":{"b":[{}]}} "#, Ok(vec!["a", "", ""])),
            (r#"{"name":"}\"{\\"}{"name":"b"}"#, Ok(vec!["}\"{\\", "b"])),
            (r#"{"name":"a""#, Err(Code::InvalidArgument)),
            (r#"{"name":7}"#, Err(Code::InvalidArgument)),
            ("[]", Err(Code::InvalidArgument)),
            ("}", Err(Code::InvalidArgument)),
            (long.as_str(), Err(Code::ResourceExhausted)),
        ];
        for (json, want) in cases {
            let want = want.map(|names| names.into_iter().map(String::from).collect::<Vec<_>>());
            for chunk_size in [1, 5, 1_000] {
                assert_eq!(names(json, chunk_size).await, want, "{json}");
            }
        }
    }
}
