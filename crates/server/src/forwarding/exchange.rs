//! Passes one request and its response over a link, and reports a failure with the right outcome.

use std::future::poll_fn;

use futures_util::{FutureExt, stream};
use h2::{Reason, RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use quorate_api::v1::error_detail::Kind;
use quorate_api::{status_with_detail, v1};
use quorate_host::{BoxFuture, was_not_delivered};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Code, Status};

use super::links::Link;
use crate::forwarding_permits::ForwardingPermit;

/// This much of a request is queued before the link must have room for more.
const QUEUED_BYTES_MAX: usize = 16 << 10;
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

/// The call ends early when `cut` returns a reason.
pub(super) async fn exchange(
    mut link: Link,
    request: Request<Body>,
    permit: ForwardingPermit,
    mut cut: BoxFuture<'static, &'static str>,
) -> Result<Response<Body>, Status> {
    let ((mut head, body), ended) = (request.into_parts(), CancellationToken::new());
    head.version = http::Version::HTTP_2;
    let sent = link.send_request(Request::from_parts(head, ()), false);
    let (response, mut stream) = sent.map_err(|_| not_executed(LINK_FAILED))?;
    let guards = (permit, ended.clone().drop_guard());
    let mut sending = Box::pin(async move {
        if ended
            .run_until_cancelled(send_body(body, &mut stream))
            .await
            .flatten()
            .is_none()
        {
            // tonic would take CANCEL for the normal end of a stream of requests.
            stream.send_reset(Reason::INTERNAL_ERROR);
        }
    });
    // Most requests have arrived whole.
    if (&mut sending).now_or_never().is_none() {
        tokio::spawn(sending);
    }
    let response = tokio::select! {
        biased;
        response = response => response,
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
            frame = next_frame(&mut body) => frame.unwrap_or_else(|| failure_trailers(LINK_FAILED)),
        };
        let next = frame.is_data().then_some((body, cut, guards));
        Some((Ok::<_, Status>(frame), next))
    });
    Ok(Response::from_parts(head, Body::new(StreamBody::new(frames))))
}

/// Returns `None` if the client's side fails. The response reports a failure of the other side.
async fn send_body(mut body: Body, stream: &mut SendStream<Bytes>) -> Option<()> {
    let mut queued = 0;
    while let Some(frame) = body.frame().await {
        // h2 closes a connection after a hundred empty frames, and tonic ends each request with one.
        let Some(data) = frame.ok()?.into_data().ok().filter(|data| !data.is_empty()) else {
            continue;
        };
        if queued >= QUEUED_BYTES_MAX {
            stream.reserve_capacity(1);
            while stream.capacity() == 0
                && matches!(poll_fn(|cx| stream.poll_capacity(cx)).await, Some(Ok(_)))
            {}
            queued = 0;
        }
        queued += data.len();
        if stream.send_data(data, false).is_err() {
            return Some(());
        }
    }
    let _ = stream.send_data(Bytes::new(), true);
    Some(())
}

async fn next_frame(body: &mut RecvStream) -> Option<Frame<Bytes>> {
    let Some(data) = body.data().await.transpose().ok()? else {
        return body.trailers().await.ok()?.map(Frame::trailers);
    };
    let _ = body.flow_control().release_capacity(data.len());
    Some(Frame::data(data))
}

fn failure_trailers(why: &str) -> Frame<Bytes> {
    let mut trailers = outcome_unknown(why).into_http::<()>().into_parts().0.headers;
    trailers.remove(CONTENT_TYPE);
    Frame::trailers(trailers)
}
