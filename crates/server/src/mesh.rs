//! Keeps a service mesh from repeating a write whose outcome is unknown.
//!
//! Envoy decides on a retry when the response's headers arrive, and Istio retries `UNAVAILABLE` by default. So that
//! error goes into the trailers, where gRPC's clients look for it too.

use futures_util::stream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use tonic::body::Body;
use tonic::{Code, Status};

/// The only error of etcd's API that leaves the outcome of a write unknown.
const ETCD_TIMED_OUT: &str = "etcdserver: request timed out";

/// Whether this etcd method writes, so that a repetition can take effect again or change the result.
#[must_use]
pub fn is_etcd_write(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.KV/Put"
            | "/etcdserverpb.KV/DeleteRange"
            | "/etcdserverpb.KV/Txn"
            | "/etcdserverpb.Lease/LeaseGrant"
            | "/etcdserverpb.Lease/LeaseRevoke"
            | "/v3electionpb.Election/Proclaim"
    )
}

/// For the response to an etcd write. A mesh may still repeat one that was not executed, as after "no leader".
#[must_use]
pub fn protect_etcd_write(response: Response<Body>) -> Response<Body> {
    match unavailable(&response) {
        Some(status) if status.message() == ETCD_TIMED_OUT => fail_in_trailers(response),
        _ => response,
    }
}

/// For the response to a call that names a replica.
pub(crate) fn protect_forwarded(mut response: Response<Body>) -> Response<Body> {
    let outcome = response.headers().get("quorate-outcome");
    if unavailable(&response).is_none() || outcome.is_some_and(|outcome| outcome != "unknown") {
        return response;
    }
    // etcd's errors state no outcome, and the Rust client resends only after this trailer.
    let unknown = HeaderValue::from_static("unknown");
    response.headers_mut().insert("quorate-outcome", unknown);
    let mut response = fail_in_trailers(response);
    // This makes the Rust client read the trailers before it decides on a resend.
    response.headers_mut().insert("quorate-complete", 1.into());
    response
}

fn unavailable(response: &Response<Body>) -> Option<Status> {
    Status::from_header_map(response.headers()).filter(|status| status.code() == Code::Unavailable)
}

fn fail_in_trailers(mut response: Response<Body>) -> Response<Body> {
    let headers = response.headers_mut();
    let mut trailers = std::mem::take(headers);
    trailers.remove(CONTENT_LENGTH);
    headers.extend(trailers.remove(CONTENT_TYPE).map(|value| (CONTENT_TYPE, value)));
    let frames = stream::iter([Ok::<_, Status>(Frame::<Bytes>::trailers(trailers))]);
    response.map(|_| Body::new(StreamBody::new(frames)))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn only_an_unknown_outcome_of_an_etcd_write_leaves_the_headers() {
        let (head, body) = protect_etcd_write(Status::unavailable(ETCD_TIMED_OUT).into_http()).into_parts();
        assert_eq!(
            Vec::from_iter(head.headers.keys().map(|name| name.as_str())),
            ["content-type"]
        );
        let body = body.collect().await.unwrap();
        let status = Status::from_header_map(body.trailers().unwrap()).unwrap();
        assert_eq!(
            (status.code(), status.message()),
            (Code::Unavailable, ETCD_TIMED_OUT)
        );

        let response = protect_etcd_write(Status::unavailable("etcdserver: no leader").into_http());
        assert!(unavailable(&response).is_some());
    }
}
