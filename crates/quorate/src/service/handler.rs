//! Runs a handler, and its response stream, on the program's runtime. A handler that blocks or panics
//! therefore delays neither Raft nor the replica's own APIs.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::{FutureExt, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_host::request::{OpenPhase, Phase, inherit};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use tracing::Instrument;

use super::responses::COMMITTED;
use crate::cancellation::Cancellation;
use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;

pub(crate) type UserService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

const STREAM_TERM: &str = "quorate-stream-term";
const OUTCOME: &str = "quorate-outcome";
/// After a leadership transfer, a handler whose write was committed can still respond.
const GRACE_AFTER_TERM: Duration = Duration::from_millis(100);
/// A unary response is one message and the trailers.
const UNARY_FRAMES: usize = 2;

/// The `admission` lasts until the program's runtime starts the handler.
pub(super) async fn run(
    program: &Handle,
    service: UserService,
    request: Request<Body>,
    leader: LeaderGuard,
    admission: Option<OpenPhase>,
) -> Result<Response<Body>, Status> {
    let (cancellation, _ends_with_the_call) = Cancellation::new();
    let responding = respond(service, request, leader.clone(), admission);
    let handler = cancellation.run(Box::pin(inherit(responding).in_current_span()));
    let handler = program.spawn(within_term(leader.clone(), handler));
    // The term is watched here too, because the program's runtime may be blocked.
    let handled = tokio::select! {
        biased;
        status = stuck(leader.clone()) => return Err(status),
        handled = within_term(leader, handler) => handled,
    };
    match handled {
        Some(Ok(Some(Some(response)))) => Ok(response),
        Some(Err(error)) if error.is_panic() => Err(panicked()),
        _ => Err(StoreError::NotLeader.into()),
    }
}

/// Whether a response of [`run`] may have further messages than those that were ready at once.
pub(super) fn is_stream(response: &Response<Body>) -> bool {
    response.headers().contains_key(STREAM_TERM)
}

/// Waits until a closure of this call is stuck, so that its handler cannot respond. The error is final, because a
/// resent call would block the next leader too.
async fn stuck(leader: LeaderGuard) -> Status {
    let budget = *leader.origin().stuck.wait().await;
    let method = leader.origin().method.clone();
    StoreError::OverBudget { method, budget }.into()
}

async fn within_term<F: Future>(leader: LeaderGuard, future: F) -> Option<F::Output> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = leader.lost().then(|()| sleep(GRACE_AFTER_TERM)) => None,
    }
}

async fn respond(
    service: UserService,
    request: Request<Body>,
    leader: LeaderGuard,
    admission: Option<OpenPhase>,
) -> Response<Body> {
    drop(admission);
    let _handler = Phase::Handler.begin();
    let Ok(response) = service.oneshot(request).await;
    let (mut head, mut body) = response.into_parts();
    if head.headers.contains_key(Status::GRPC_STATUS) {
        mark_executed(&mut head.headers);
        return Response::from_parts(head, Body::empty());
    }
    let (cancellation, forwarder) = Cancellation::new();
    let mut ready = Vec::new();
    while ready.len() < UNARY_FRAMES
        && let Some(Some(frame)) =
            cancellation.enter(|| tokio::task::coop::unconstrained(next_frame(&mut body)).now_or_never())
    {
        ready.push(frame);
        if ready.last().is_some_and(Frame::is_trailers) {
            return complete(head.headers, ready);
        }
    }
    head.headers.insert(STREAM_TERM, leader.token().into());
    let (sender, mut receiver) = mpsc::channel(1);
    let mut stuck = Box::pin(stuck(leader.clone()).fuse());
    tokio::spawn(cancellation.run(inherit(forward(body, sender, leader)).in_current_span()));
    let later = stream::poll_fn(move |context| {
        let _ends_with_the_stream = &forwarder;
        match receiver.poll_recv(context) {
            Poll::Pending => stuck.poll_unpin(context).map(|status| {
                receiver.close();
                let mut frame = trailers(&status);
                frame.trailers_mut().into_iter().for_each(mark_executed);
                Some(frame)
            }),
            ready => ready,
        }
    });
    let frames = stream::iter(ready).chain(later).map(Ok::<_, Status>);
    Response::from_parts(head, Body::new(StreamBody::new(frames)))
}

/// Passes on a response stream until it or the term ends.
async fn forward(mut body: Body, frames: mpsc::Sender<Frame<Bytes>>, leader: LeaderGuard) {
    let pass_on = async {
        while let Some(frame) = next_frame(&mut body).await {
            let is_last = frame.is_trailers();
            if frames.send(frame).await.is_err() || is_last {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = leader.lost() => {}
        () = pass_on => return,
    }
    // The program's stream ends now, even if the client never reads the error.
    drop(body);
    let _ = frames.send(trailers(&StoreError::NotLeader.into())).await;
}

async fn next_frame(body: &mut Body) -> Option<Frame<Bytes>> {
    let frame = AssertUnwindSafe(body.frame()).catch_unwind().await;
    let frame = frame.unwrap_or_else(|_| Some(Err(panicked())))?;
    let mut frame = frame.unwrap_or_else(|status| trailers(&status));
    if let Some(trailers) = frame.trailers_mut() {
        mark_executed(trailers);
    }
    Some(frame)
}

/// A successful response with an encoded message.
pub(crate) fn replay(message: &[u8]) -> Response<Body> {
    let mut framed = vec![0]; // Not compressed.
    framed.put_u32(u32::try_from(message.len()).expect("a stored value is small"));
    framed.put_slice(message);
    let headers = HeaderMap::from_iter([(http::header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE)]);
    complete(
        headers,
        vec![Frame::data(framed.into()), trailers(&Status::ok(""))],
    )
}

/// The header tells a client to wait for the whole response, and to resend the call if only a part arrives.
fn complete(mut headers: HeaderMap, frames: Vec<Frame<Bytes>>) -> Response<Body> {
    headers.insert("quorate-complete", HeaderValue::from_static("1"));
    let mut response = Response::new(Body::new(StreamBody::new(
        stream::iter(frames).map(Ok::<_, Status>),
    )));
    *response.headers_mut() = headers;
    response
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut trailers = status.clone().into_http::<()>().into_parts().0.headers;
    trailers.remove(http::header::CONTENT_TYPE);
    Frame::trailers(trailers)
}

/// Also replaces the outcome that a handler may have passed on from a call of its own.
fn mark_executed(headers: &mut HeaderMap) {
    headers.remove(COMMITTED);
    if headers.get(OUTCOME).is_none_or(|outcome| outcome != "unknown") {
        headers.insert(OUTCOME, HeaderValue::from_static("executed"));
    }
}

/// An error that a client must not resend, unless the status says otherwise.
pub(super) fn error_response(status: Status) -> Response<Body> {
    let mut response = status.into_http();
    response
        .headers_mut()
        .entry(OUTCOME)
        .or_insert(HeaderValue::from_static("executed"));
    response
}

fn panicked() -> Status {
    Status::internal("the handler panicked")
}
