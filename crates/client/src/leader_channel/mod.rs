//! [`LeaderChannel`], on which the client of a user's own gRPC service follows the leader.

mod replay;

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use quorate_host::entropy;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::call::{CallOptions, Failure, SideEffect, Target};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::status_text::describe_status;
use crate::transport::Transport;
use replay::ReplayableBody;

const REQUEST_ID: &str = "quorate-request-id";
/// These services ignore the header, so they would execute a resent call again.
const BUILT_IN_PACKAGES: [&str; 4] = ["/quorate.", "/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];
const OUTCOME: &str = "quorate-outcome";
/// The cluster keeps a call's response for at least five times as long.
const RESEND_WINDOW: Duration = Duration::from_secs(60);

/// A channel to whichever replica leads, with the client's TLS and login. Pass it to a generated client:
/// `SchedulerClient::new(client.leader_channel())`. Cheap to clone.
///
/// - A call that never reached the service's handler is resent, if it has at most 8 MiB.
/// - A call that may have reached it fails with `UNAVAILABLE`, unless you use [`Self::with_request_ids`].
/// - An error that the handler returned is final. After a resend whose earlier attempt may still take effect, it
///   becomes `UNAVAILABLE` with an unknown outcome.
/// - A response stream fails with `UNAVAILABLE` when the leader changes. Open it again.
///
/// A response must begin within the request's timeout, or else within the client's deadline.
#[derive(Debug, Clone)]
pub struct LeaderChannel {
    handle: Handle,
    /// The slots without a call in flight, each with its last sequence number. `None` without request ids.
    free_slots: Option<Arc<Mutex<Vec<(u128, u64)>>>>,
}

impl LeaderChannel {
    pub(crate) fn new(handle: Handle) -> Self {
        Self {
            handle,
            free_slots: None,
        }
    }

    /// Gives each call a request id, and also resends calls that may have reached the handler. Such a call has
    /// a timeout of at most a minute.
    ///
    /// A handler does not run again once it has committed. The caller gets the response of `quorate::Call::transact`,
    /// or else `ALREADY_EXISTS`. What a handler does outside its transactions may happen twice. The exception is
    /// a handler that uses `quorate::Call::transact_resumable`: it runs again, to finish the steps after its commit.
    #[must_use]
    pub fn with_request_ids(mut self) -> Self {
        self.free_slots.get_or_insert_default();
        self
    }

    async fn send_with_id(self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let is_built_in = BUILT_IN_PACKAGES
            .iter()
            .any(|package| request.uri().path().starts_with(package));
        let free = self.free_slots.as_ref().filter(|_| !is_built_in);
        let Some(free) = free.filter(|_| !request.headers().contains_key(REQUEST_ID)) else {
            return self.send(request).await;
        };
        let free = || free.lock().unwrap_or_else(PoisonError::into_inner);
        let (slot, last) = free().pop().unwrap_or_else(|| (entropy::random_u128(), 0));
        let id = format!("{slot:032x}-{}", last + 1).parse();
        request
            .headers_mut()
            .insert(REQUEST_ID, id.expect("the id is ASCII"));
        // A call without a response may still be running, so its slot is not used again.
        let response = self.send(request).await?;
        free().push((slot, last + 1));
        Ok(response)
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let timeout = quorate_api::grpc_timeout(&MetadataMap::from_headers(head.headers.clone()));
        let timeout = timeout.unwrap_or(self.handle.call_timeout());
        let (effect, timeout) = if head.headers.contains_key(REQUEST_ID) {
            (SideEffect::Deduplicated, timeout.min(RESEND_WINDOW))
        } else {
            (SideEffect::NonIdempotent, timeout)
        };
        let timeout = self.handle.with_call_timeout(timeout).call_timeout();
        let options = CallOptions::new("the call", Target::Leader, effect, timeout);
        let mut attempt_log = options.attempt_log();
        let body = ReplayableBody::new(body);
        // The attempts that may be executed, also those that a change of leader has dropped.
        let unsettled = Arc::new(AtomicU32::new(0));
        let response =
            self.handle
                .core()
                .caller
                .call_with_log(options, &mut attempt_log, |transport| {
                    let mut head = head.clone();
                    head.headers
                        .extend(options.request(()).into_parts().0.into_headers());
                    if let earlier @ 1.. = unsettled.fetch_add(1, Relaxed) {
                        head.headers.insert("quorate-resend", earlier.into());
                    }
                    let request = body.next_attempt().map(|body| Request::from_parts(head, body));
                    let unsettled = Arc::clone(&unsettled);
                    let settle = move |status: &Status| {
                        if !Failure::classify(status).may_be_executed() {
                            unsettled.fetch_sub(1, Relaxed);
                        }
                    };
                    Box::pin(async move {
                        let response = match request {
                            Some(request) => attempt(transport, request).await.inspect_err(settle)?,
                            None => Status::unavailable("the call failed, and is too large to be resent")
                                .into_http(),
                        };
                        Ok(tonic::Response::new(response))
                    })
                });
        let response = response.await.map_err(to_status)?.into_inner();
        body.stop_recording();
        // An error is not stored, so it says nothing about an earlier attempt, unless it has this header.
        if attempt_log.may_be_executed()
            && !response.headers().contains_key("quorate-committed")
            && let Some(status) = Status::from_header_map(response.headers())
            && status.code() != Code::Ok
        {
            return Err(to_status(Error::Unavailable {
                outcome: Outcome::Unknown,
                why: format!("the resent call was rejected: {}", describe_status(&status)),
            }));
        }
        Ok(self.end_with_term(response))
    }

    /// Fails a response stream once a later leader is known, because a frozen leader never ends it.
    fn end_with_term(&self, response: Response<Body>) -> Response<Body> {
        let term = response.headers().get("quorate-stream-term");
        let Some(term) = term.and_then(|term| term.to_str().ok()?.parse::<u64>().ok()) else {
            return response;
        };
        response.map(|body| {
            let frames = stream::try_unfold((body, self.handle.clone()), move |(mut body, handle)| async move {
                let mut leader = handle.leader();
                let replaced = leader.wait_for(|leader| leader.as_ref().is_some_and(|leader| leader.term.0 > term));
                let frame = tokio::select! {
                    biased;
                    frame = body.frame() => frame.transpose()?,
                    _ = replaced => return Err(Status::unavailable("the leader changed; open the stream again")),
                };
                Ok(frame.map(|frame| (frame, (body, handle))))
            });
            Body::new(StreamBody::new(frames))
        })
    }
}

impl Service<Request<Body>> for LeaderChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send_with_id(request))
    }
}

/// Returns a response that is for the caller, be it an error status, or a failure for the retry loop.
async fn attempt(mut transport: Transport, request: Request<Body>) -> Result<Response<Body>, Status> {
    let broken = |error| Status::from_error(Box::new(error));
    std::future::poll_fn(|context| transport.poll_ready(context))
        .await
        .map_err(broken)?;
    let (head, body) = transport.call(request).await.map_err(broken)?.into_parts();
    if head.status.is_server_error() && !head.headers.contains_key(Status::GRPC_STATUS) {
        return Err(Status::unavailable(format!(
            "a proxy responded with {}",
            head.status
        )));
    }
    if head
        .headers
        .get(OUTCOME)
        .is_none_or(|outcome| outcome != "executed")
        && let Some(status) = Status::from_header_map(&head.headers)
        && status.code() != Code::Ok
        && let Failure::Redirected(_)
        | Failure::Overloaded { .. }
        | Failure::Ambiguous
        | Failure::Final(Error::Denied { .. }) = Failure::classify(&status)
    {
        return Err(status);
    }
    // The leader can die between the headers and the body of a unary response.
    let body = if head.headers.contains_key("quorate-complete") {
        let whole = body.collect().await?;
        let trailers = whole.trailers();
        if trailers.is_none_or(|trailers| trailers.get(OUTCOME).is_some_and(|outcome| outcome == "unknown")) {
            let status = trailers.and_then(Status::from_header_map);
            let why = status
                .as_ref()
                .map_or("the response was cut off", Status::message);
            return Err(Status::unavailable(why));
        }
        Body::new(whole)
    } else {
        Body::new(body)
    };
    Ok(Response::from_parts(head, body))
}

fn to_status(error: Error) -> Status {
    let (code, outcome) = match &error {
        Error::Denied { .. } => (Code::Unauthenticated, "not-executed"),
        Error::Unavailable {
            outcome: Outcome::NotExecuted,
            ..
        } => (Code::Unavailable, "not-executed"),
        _ => (Code::Unavailable, "unknown"),
    };
    let mut status = Status::new(code, error.to_string());
    status
        .metadata_mut()
        .insert(OUTCOME, MetadataValue::from_static(outcome));
    status
}
