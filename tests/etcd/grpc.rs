//! A raw gRPC client that sends exactly the given message and reports every field of the response.
//!
//! It never retries. A stream's responses are split into single events, in order for each watch,
//! however the server grouped them. The module `etcdctl` covers etcd's own client.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::stream;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use crate::message::{self, DynamicCodec};
use crate::response::{Line, Response};

/// A timeout that expires only if a call hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// A small queue suffices, because a script sends a stream's messages one at a time.
const SEND_QUEUE_CAPACITY: usize = 16;
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone)]
pub(crate) struct GrpcClient(Channel);

impl GrpcClient {
    pub(crate) fn new(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("the address is valid");
        Self(endpoint.connect_lazy())
    }

    async fn ready(
        &self,
        method: &MethodDescriptor,
    ) -> Result<(Grpc<Channel>, PathAndQuery, DynamicCodec), Status> {
        let mut client = Grpc::new(self.0.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let unreachable =
            |error: tonic::transport::Error| Status::unavailable(format!("unreachable: {error:?}"));
        client.ready().await.map_err(unreachable)?;
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::from_maybe_shared(path).expect("proto names form a valid path");
        Ok((client, path, DynamicCodec(method.output())))
    }

    /// Makes a unary call, or a streaming call that ends by itself.
    pub(crate) async fn call(
        &self,
        method: &MethodDescriptor,
        request: DynamicMessage,
        token: Option<&str>,
    ) -> Result<DynamicMessage, Status> {
        let calling = async {
            let (mut client, path, codec) = self.ready(method).await?;
            let response = client.unary(with_token(request, token)?, path, codec).await?;
            Ok(response.into_inner())
        };
        timeout(CALL_TIMEOUT, calling)
            .await
            .unwrap_or_else(|_| Err(timed_out()))
    }

    /// Opens a stream and sends its first message.
    pub(crate) async fn open(
        &self,
        method: &MethodDescriptor,
        first: DynamicMessage,
        token: Option<&str>,
    ) -> Result<Stream, Status> {
        let (mut client, path, codec) = self.ready(method).await?;
        let (requests, unsent) = mpsc::channel(SEND_QUEUE_CAPACITY);
        // The channel is empty, so this cannot fail.
        let _ = requests.try_send(first);
        let unsent = stream::unfold(unsent, |mut unsent| async move {
            let message = unsent.recv().await?;
            Some((message, unsent))
        });
        // A server reads a single-message request only once the request stream has ended.
        let requests = method.is_client_streaming().then_some(requests);
        let opening = client.streaming(with_token(unsent, token)?, path, codec);
        let responses = timeout(CALL_TIMEOUT, opening)
            .await
            .unwrap_or_else(|_| Err(timed_out()))?;
        Ok(Stream {
            method: method.clone(),
            requests,
            responses: responses.into_inner(),
            pending: VecDeque::new(),
            last_event: None,
        })
    }
}

fn with_token<T>(message: T, token: Option<&str>) -> Result<Request<T>, Status> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        let token = token
            .parse()
            .map_err(|_| Status::internal("the script has an invalid token"))?;
        request.metadata_mut().insert("token", token);
    }
    Ok(request)
}

fn timed_out() -> Status {
    Status::deadline_exceeded("the test timed out waiting for a response")
}

pub(crate) fn flatten_result(response: &Result<DynamicMessage, Status>) -> Response {
    match response {
        Ok(message) => Response::new(message::to_lines("", message)),
        Err(status) => Response::new(status_lines("", status)),
    }
}

fn status_lines(path: &str, status: &Status) -> Vec<Line> {
    vec![
        Line::new(format!("{path}code"), format!("{:?}", status.code())),
        Line::new(format!("{path}text"), status.message()),
    ]
}

pub(crate) struct Stream {
    method: MethodDescriptor,
    /// `None` if the method takes a single request message.
    requests: Option<mpsc::Sender<DynamicMessage>>,
    responses: Streaming<DynamicMessage>,
    /// Items that have arrived but have not been returned yet.
    pending: VecDeque<StreamItem>,
    /// The watch id and revision of the latest event; `None` after a fragment. Detects a revision whose
    /// events were split across responses, which only fragments may do.
    last_event: Option<(i128, i128)>,
}

/// An event, a response without events, or the end of the stream.
struct StreamItem {
    watch: i128,
    lines: Vec<Line>,
}

impl Stream {
    pub(crate) async fn send(&self, text: &str) -> Response {
        let request = match message::parse(self.method.input(), text) {
            Ok(request) => request,
            Err(error) => return Response::single("script", error),
        };
        let Some(requests) = &self.requests else {
            return Response::single("script", "the method takes only one message");
        };
        let _ = requests.send(request).await;
        Response::default()
    }

    /// Waits for `items` items and returns them sorted by watch, because servers may interleave watches in
    /// any order.
    pub(crate) async fn receive(&mut self, items: usize) -> Response {
        while self.pending.len() < items {
            match timeout(STREAM_TIMEOUT, self.responses.message()).await {
                Ok(Ok(Some(message))) => self.unpack(&message),
                Ok(ended) => {
                    let lines = match ended {
                        Err(status) => status_lines("end.", &status),
                        _ => vec![Line::new("end", "without an error")],
                    };
                    self.pending.push_back(StreamItem {
                        watch: i128::MAX,
                        lines,
                    });
                    break;
                }
                Err(_) => break,
            }
        }
        let missing = items.saturating_sub(self.pending.len());
        let mut taken: Vec<StreamItem> = self.pending.drain(..items - missing).collect();
        taken.sort_by_key(|item| item.watch);
        let mut response = Response::default();
        for (number, item) in taken.into_iter().enumerate() {
            let lines = item.lines.into_iter();
            response.extend(lines.map(|line| line.prefixed(&format!("[{number}]."))).collect());
        }
        if missing > 0 {
            response.push(Line::new("missing", missing.to_string()));
        }
        response
    }

    /// Closes the stream, and returns the items that have arrived but were not returned.
    pub(crate) async fn close(mut self) -> Response {
        while let Ok(Ok(Some(message))) = timeout(Duration::ZERO, self.responses.message()).await {
            self.unpack(&message);
        }
        let pending = self.pending.len();
        self.receive(pending).await
    }

    /// Splits a response into items. For events, the header revision is omitted, because it depends on how
    /// the server grouped them. It is only checked to be at least each event's revision.
    fn unpack(&mut self, message: &DynamicMessage) {
        let watch = message::integer_field(message, &["watch_id"]).unwrap_or_default();
        let events = message.get_field_by_name("events");
        let events = events
            .as_ref()
            .and_then(|events| events.as_list())
            .unwrap_or_default();
        if events.is_empty() {
            let lines = message::to_lines("", message);
            return self.pending.push_back(StreamItem { watch, lines });
        }
        let header_revision = message::integer_field(message, &["header", "revision"]).unwrap_or_default();
        for (index, event) in events.iter().filter_map(|event| event.as_message()).enumerate() {
            let revision = message::integer_field(event, &["kv", "mod_revision"]).unwrap_or_default();
            let mut lines = message::to_lines("event", event);
            lines.insert(0, Line::new("watch_id", watch.to_string()));
            if header_revision < revision {
                lines.push(Line::new("stale_header", header_revision.to_string()));
            }
            if index == 0 && self.last_event == Some((watch, revision)) {
                lines.push(Line::new(
                    "atomic",
                    "false: the revision began in an earlier response",
                ));
            }
            self.last_event = Some((watch, revision));
            self.pending.push_back(StreamItem { watch, lines });
        }
        let fragment = message
            .get_field_by_name("fragment")
            .and_then(|value| value.as_bool());
        if fragment == Some(true) {
            self.last_event = None;
        }
    }
}
