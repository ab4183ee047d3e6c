//! Forwards a request of etcd's HTTP API to the replica in use, without retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;

use crate::caller::Caller;
use crate::client::Client;
use crate::grpc;

/// How long to wait for a usable replica. A replica waits equally long for a leader.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a request may continue after the proxy has switched replicas or has begun to stop.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Forwards one request. In a member list response, `proxy_url` replaces the members' client URLs.
pub(crate) async fn forward(
    client: &Client,
    caller: Caller,
    (method, path): (Method, &str),
    body: Incoming,
    proxy_url: &str,
) -> Result<Response<Body>, Status> {
    let connection = timeout(REPLICA_TIMEOUT, client.upstream.connection()).await;
    let connection = connection.map_err(|_| grpc::no_leader())?;
    let response = connection
        .http2
        .send(method, path, caller.headers(), Body::new(body));
    let shared = Arc::clone(&client.shared);
    let mut abandoned = Box::pin(async move {
        tokio::select! {
            () = connection.wait_for_switch() => {}
            () = shared.stopping.cancelled() => {}
        }
        sleep(GRACE_PERIOD).await;
    });
    let (mut head, body) = tokio::select! {
        response = response => response?.into_parts(),
        () = &mut abandoned => return Err(grpc::timed_out()),
    };
    head.version = http::Version::default();
    // End an abandoned response body with an error, so that a streaming client reconnects.
    let frames = BodyStream::new(body).map(|frame| Some(frame.map_err(|_| grpc::timed_out())));
    let frames = stream::select(
        frames.chain(stream::iter([None])),
        abandoned.map(|()| Some(Err(grpc::timed_out()))).into_stream(),
    );
    let frames = frames.scan((), |(), frame| std::future::ready(frame));
    let mut body = Body::new(StreamBody::new(frames));
    let route = path.split('?').next().unwrap_or_default();
    if route.ends_with("/cluster/member/list") && head.status.is_success() {
        head.headers.remove(CONTENT_LENGTH);
        body = with_client_url(&body.collect().await?.to_bytes(), proxy_url)?;
    }
    Ok(Response::from_parts(head, body))
}

fn with_client_url(list: &[u8], url: &str) -> Result<Body, Status> {
    let mut list: Value =
        serde_json::from_slice(list).map_err(|error| Status::internal(error.to_string()))?;
    let members = list.get_mut("members").and_then(Value::as_array_mut);
    for urls in members
        .into_iter()
        .flatten()
        .filter_map(|member| member.get_mut("clientURLs"))
    {
        *urls = json!([url]);
    }
    Ok(Body::new(Full::new(Bytes::from(list.to_string()))))
}

/// An error of the proxy, in the gateway's format.
pub(crate) fn error(status: &Status) -> Response<Body> {
    let body =
        json!({ "error": status.message(), "code": status.code() as i32, "message": status.message() });
    let code = match status.code() {
        tonic::Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    page(code, "application/json", body.to_string())
}

pub(crate) fn page(code: StatusCode, content_type: &'static str, body: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
