//! The gRPC channel to one replica. It adds the client's token to each request, and logs in when a replica
//! requires it. It also names the replica, so that a request gets there wherever a load balancer sends it.
//!
//! tonic 0.14 panics on a `grpc-status-details-bin` header that is not base64, so the transport drops such a
//! header and keeps the rest of the status.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt, TryFutureExt};
use http_body::Frame;
use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_host::{TrafficCounter, was_not_delivered};
use quorate_types::NodeId;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Body as HttpBody, Bytes, Service, http};
use tonic::transport::Channel;

use crate::login::{Authentication, Login, waiting_status};

/// The largest response that the client accepts: one page of a listing whose items have the maximum size.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

const DETAILS_HEADER: &str = "grpc-status-details-bin";

#[derive(Debug, Clone)]
pub(crate) struct Transport {
    /// Without a channel, the response to every request.
    channel: Result<Channel, Status>,
    authentication: Authentication,
    pub(crate) traffic: TrafficCounter,
    node: Option<NodeId>,
    /// Set once the connection takes no new requests, as after a GOAWAY. Its open streams may continue.
    is_retired: watch::Sender<bool>,
}

impl Transport {
    pub(crate) fn new(channel: Channel, authentication: Authentication, traffic: TrafficCounter) -> Self {
        Self {
            channel: Ok(channel),
            authentication,
            traffic,
            node: None,
            is_retired: watch::Sender::default(),
        }
    }

    /// Has no connection, and fails every request with `status`.
    pub(crate) fn failing(status: Status) -> Self {
        Self {
            channel: Err(status),
            authentication: Authentication::None,
            traffic: TrafficCounter::default(),
            node: None,
            is_retired: watch::Sender::default(),
        }
    }

    /// The same connection, for requests that `node` must serve.
    pub(crate) fn to_node(&self, node: NodeId) -> Self {
        Self {
            node: Some(node),
            ..self.clone()
        }
    }

    pub(crate) async fn wait_until_retired(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self
            .is_retired
            .subscribe()
            .wait_for(|is_retired| *is_retired)
            .await;
    }

    /// Runs [`Login::renew`] over this connection.
    pub(crate) async fn log_in(self, login: &Login, rejected: Option<http::HeaderValue>) -> Status {
        let anonymous = self.anonymous();
        login
            .renew(rejected, move |request| authenticate(anonymous.clone(), request))
            .await
    }

    /// Logs in over this connection, and leaves the client's token as it is.
    pub(crate) async fn request_token(self, request: AuthenticateRequest) -> Result<String, Status> {
        authenticate(self.anonymous(), request).await
    }

    fn anonymous(self) -> Self {
        let authentication = Authentication::None;
        Self {
            authentication,
            ..self
        }
    }

    fn send(
        &mut self,
        mut request: http::Request<Body>,
    ) -> impl Future<Output = Result<http::Response<Body>, tonic::transport::Error>> + use<> {
        if let Some(node) = self.node {
            request.headers_mut().insert("quorate-forward", node.0.into());
        }
        let channel = match &mut self.channel {
            Ok(channel) => channel,
            Err(status) => return ready(Ok(status.clone().into_http())).left_future(),
        };
        let is_retired = self.is_retired.clone();
        let response = Service::call(channel, request).inspect_err(move |error| {
            if was_not_delivered(error) {
                is_retired.send_replace(true);
            }
        });
        response.right_future()
    }
}

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<CheckedBody>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match &mut self.channel {
            Ok(channel) => Service::poll_ready(channel, cx),
            Err(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let login = match &self.authentication {
            Authentication::None => return Box::pin(self.send(request).map_ok(check_response)),
            Authentication::Token(login) => login.clone(),
            Authentication::Handshake(_) => {
                let is_retired = self.is_retired.clone();
                return Box::pin(self.send(request).map_ok(move |mut response| {
                    if needs_login(response.headers()) {
                        // The leader has revoked this connection's password. The next connection rereads the file.
                        is_retired.send_replace(true);
                        response = waiting_status("the leader rejects the password".to_owned()).into_http();
                    }
                    check_response(response)
                }));
            }
        };
        let token = login.token();
        if let Some(token) = &token {
            request.headers_mut().insert("token", token.clone());
        }
        let response = self.send(request);
        let transport = self.clone();
        Box::pin(async move {
            let mut response = response.await?;
            if needs_login(response.headers()) {
                response = transport.log_in(&login, token).await.into_http();
            }
            Ok::<_, tonic::transport::Error>(check_response(response))
        })
    }
}

/// Whether a replica, and not a proxy or a user's handler, responded with `UNAUTHENTICATED`.
fn needs_login(headers: &http::HeaderMap) -> bool {
    headers.get("grpc-status").is_some_and(|code| code == "16")
        && headers
            .get("quorate-outcome")
            .is_some_and(|outcome| outcome != "executed")
}

fn authenticate(
    transport: Transport,
    request: AuthenticateRequest,
) -> BoxFuture<'static, Result<String, Status>> {
    Box::pin(async move {
        let mut client = AuthClient::new(transport);
        let response = client.authenticate(request).await;
        response.map(|response| response.into_inner().token)
    })
}

fn check_response(mut response: http::Response<Body>) -> http::Response<CheckedBody> {
    drop_invalid_details(response.headers_mut());
    response.map(CheckedBody)
}

fn drop_invalid_details(headers: &mut http::HeaderMap) {
    let broken = headers
        .get(DETAILS_HEADER)
        .is_some_and(|value| !is_base64(value.as_bytes()));
    if broken {
        tracing::warn!("the {DETAILS_HEADER} header of a response is not base64; ignoring its error details");
        headers.remove(DETAILS_HEADER);
    }
}

/// A response body that drops invalid status details from its trailers.
pub(crate) struct CheckedBody(Body);

impl HttpBody for CheckedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut polled = Pin::new(&mut self.0).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &mut polled
            && let Some(trailers) = frame.trailers_mut()
        {
            drop_invalid_details(trailers);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.0.size_hint()
    }
}

/// Whether these bytes are base64 in canonical form, with or without padding.
fn is_base64(bytes: &[u8]) -> bool {
    let padding = bytes.iter().rev().take_while(|b| **b == b'=').count();
    let digits = &bytes[..bytes.len() - padding];
    if padding > 0 && (padding > 2 || !bytes.len().is_multiple_of(4)) {
        return false;
    }
    let mut last = 0;
    for digit in digits {
        last = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return false,
        };
    }
    // The bits of the last digit that belong to no byte must be zero.
    match digits.len() % 4 {
        0 => true,
        2 => last & 0b1111 == 0,
        3 => last & 0b11 == 0,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_that_would_make_tonic_panic_are_dropped_and_the_status_is_kept() {
        let cases: &[(&str, &str, bool)] = &[
            ("an empty value", "", true),
            ("one byte", "AA", true),
            ("one byte, padded", "AA==", true),
            ("two bytes", "AAA", true),
            ("two bytes, padded", "AAA=", true),
            ("three bytes", "++//", true),
            ("nonzero unused bits after one byte", "AB", false),
            ("nonzero unused bits after two bytes", "AAB", false),
            ("a single base64 digit", "A", false),
            ("a single digit in the second group", "AAAAA", false),
            ("three padding characters", "A===", false),
            ("padding alone", "====", false),
            ("padding too short", "AA=", false),
            ("padding in the middle", "A=AA", false),
            ("a character outside the alphabet", "A!AA", false),
            ("the URL-safe alphabet", "--__", false),
        ];
        for (name, value, kept) in cases {
            let mut headers = http::HeaderMap::new();
            headers.insert(DETAILS_HEADER, value.parse().expect("a header value"));
            headers.insert("grpc-status", "14".parse().expect("a header value"));
            drop_invalid_details(&mut headers);
            assert_eq!(headers.contains_key(DETAILS_HEADER), *kept, "{name}");
            // tonic reads the remaining headers without a panic.
            let status = Status::from_header_map(&headers).expect("a status");
            assert_eq!(status.code(), tonic::Code::Unavailable, "{name}");
        }
    }
}
