//! Passes one request and its response over a link, and reports a failure with the right outcome.

use std::sync::Arc;

use futures_util::{Stream, stream};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use quorate_api::v1::error_detail::Kind;
use quorate_api::{status_with_detail, v1};
use quorate_host::{BoxFuture, was_not_delivered};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Code, Status};

use super::links::Link;

const LINK_FAILED: &str = "the connection between the replicas failed";

pub(super) fn not_executed(why: &str) -> Status {
    let kind = Kind::NotLeader(v1::NotLeader { leader: None });
    status_with_detail(
        Code::Unavailable,
        format!("the call was not forwarded: {why}"),
        kind,
    )
}

fn outcome_unknown(why: &str) -> Status {
    let message = format!("the outcome of the forwarded call is unknown: {why}");
    status_with_detail(
        Code::Unavailable,
        message,
        Kind::OutcomeUnknown(v1::OutcomeUnknown {}),
    )
}

/// The call ends early when `cut` returns a reason. It holds `permit` until both directions have ended.
pub(super) async fn exchange(
    mut link: Link,
    request: Request<Body>,
    permit: OwnedSemaphorePermit,
    mut cut: BoxFuture<'static, &'static str>,
) -> Result<Response<Body>, Status> {
    let (permit, ended) = (Arc::new(permit), CancellationToken::new());
    let guards = (Arc::clone(&permit), ended.clone().drop_guard());
    let request = request.map(|body| Body::new(StreamBody::new(request_frames(body, ended, permit))));
    let response = tokio::select! {
        biased;
        response = link.send_request(request) => response,
        why = &mut cut => return Err(outcome_unknown(why)),
    };
    let (head, body) = match response {
        Ok(response) => response.into_parts(),
        Err(error) if was_not_delivered(&error) => return Err(not_executed(LINK_FAILED)),
        Err(_) => return Err(outcome_unknown(LINK_FAILED)),
    };
    if head.headers.contains_key(Status::GRPC_STATUS) {
        return Ok(Response::from_parts(head, Body::empty()));
    }
    let frames = stream::unfold(Some((body, cut, guards)), |state| async move {
        let (mut body, mut cut, guards) = state?;
        let frame = tokio::select! {
            biased;
            why = &mut cut => failure_trailers(why),
            frame = body.frame() => frame.and_then(Result::ok).unwrap_or_else(|| failure_trailers(LINK_FAILED)),
        };
        let next = frame.is_data().then_some((body, cut, guards));
        Some((Ok::<_, Status>(frame), next))
    });
    Ok(Response::from_parts(head, Body::new(StreamBody::new(frames))))
}

/// Fails when the response has `ended`, which resets the stream. A normal end would pass for a complete request.
fn request_frames(
    body: Body,
    ended: CancellationToken,
    permit: Arc<OwnedSemaphorePermit>,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    stream::unfold((body, ended, permit), |(mut body, ended, permit)| async move {
        let frame = match ended.run_until_cancelled(body.frame()).await {
            Some(frame) => frame?,
            None => Err(Status::cancelled("the call has ended")),
        };
        // hyper would repeat the reason of the client's reset, and NO_ERROR passes for a normal end too.
        let frame = frame.map_err(|status| Status::aborted(status.message()));
        Some((frame, (body, ended, permit)))
    })
}

fn failure_trailers(why: &str) -> Frame<Bytes> {
    let mut trailers = outcome_unknown(why).into_http::<()>().into_parts().0.headers;
    trailers.remove(CONTENT_TYPE);
    Frame::trailers(trailers)
}
