//! Makes one attempt to *attach*: to open the stream to the leader that starts or resumes a worker's session.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::{attach_request, attach_response, session_closed};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::call::{AttemptResult, Failure, Router};
use crate::deadline::lenient_timeout;
use crate::error::Error;
use crate::status_text::describe_status;
use crate::timers::{TIMEOUT, renewal_late};
use crate::topology::{Leader, Route, Topology};

/// The capacity of a stream's request queue. Requests are rare, so a full queue means a stuck stream.
pub(super) const REQUEST_QUEUE_MAX: usize = 8;

pub(super) struct SessionStream {
    pub(super) route: Route,
    pub(super) requests: mpsc::Sender<v1::AttachRequest>,
    pub(super) responses: Streaming<v1::AttachResponse>,
    pub(super) opened: v1::SessionOpened,
    pub(super) open_sent_at: Instant,
}

pub(super) enum AttachResult {
    Opened(Box<SessionStream>),
    /// The attempt failed for this reason, and can be retried.
    Retry(String),
    /// The cluster has ended the session, so it cannot be resumed.
    Fenced,
    /// The cluster rejected the request.
    Rejected(Error),
    ClientClosed,
}

/// Why the server closed a session's stream.
pub(crate) enum CloseReason {
    Closed, // The client asked to close the session.
    Fenced, // The cluster has ended the session.
    /// The leader changed; holds the new leader, if it is known.
    LeaderChanged(Option<Leader>),
}

pub(crate) fn close_reason(closed: &v1::SessionClosed) -> CloseReason {
    match closed.why() {
        session_closed::Why::Closed => CloseReason::Closed,
        session_closed::Why::Fenced => CloseReason::Fenced,
        session_closed::Why::LeaderChanged | session_closed::Why::Unspecified => {
            CloseReason::LeaderChanged(closed.leader.as_ref().and_then(Leader::from_hint))
        }
    }
}

pub(super) fn request(kind: attach_request::Kind) -> v1::AttachRequest {
    v1::AttachRequest { kind: Some(kind) }
}

/// Opens the session stream to `route`, unless the leader changes meanwhile.
pub(super) async fn attach(
    topology: &Topology,
    router: &mut Router,
    route: Route,
    open: v1::OpenSession,
) -> AttachResult {
    let is_resuming = open.session_id != 0;
    let late = renewal_late(Duration::from_millis(open.ttl_ms));
    let (requests, outgoing) = mpsc::channel(REQUEST_QUEUE_MAX);
    // This cannot fail, because the queue is new and empty.
    let _ = requests.try_send(request(attach_request::Kind::Open(open)));
    let mut client = v1::sessions_client::SessionsClient::new(route.transport.clone());
    let opening = async {
        let sent = Instant::now();
        let result = lenient_timeout(TIMEOUT, async {
            let request = topology.request_of_process(ReceiverStream::new(outgoing));
            let mut responses = client.attach(request).await?.into_inner();
            let first = responses.message().await?;
            Ok::<_, Status>((responses, first.and_then(|first| first.kind)))
        });
        topology
            .report_if_overdue_after(late, result)
            .await
            .map(|result| result.map(|(responses, first)| (sent, responses, first)))
    };
    let (sent, responses, first) = match router.run_attempt(&route, Box::pin(opening)).await {
        AttemptResult::Completed(Some(Ok(opened))) => opened,
        AttemptResult::Completed(Some(Err(status))) => {
            return handle_failure(topology, router, &route, &status, is_resuming).await;
        }
        AttemptResult::Completed(None) => {
            router.on_failure(&route);
            return AttachResult::Retry(format!("{} did not respond within {TIMEOUT:?}", route.address));
        }
        AttemptResult::Superseded => {
            return AttachResult::Retry(format!("the leader changed while attaching to {}", route.address));
        }
        AttemptResult::Closed => return AttachResult::ClientClosed,
    };
    match first {
        Some(attach_response::Kind::Opened(opened)) => AttachResult::Opened(Box::new(SessionStream {
            route,
            requests,
            responses,
            opened,
            open_sent_at: sent,
        })),
        Some(attach_response::Kind::Closed(closed)) => match close_reason(&closed) {
            CloseReason::Fenced if is_resuming => AttachResult::Fenced,
            CloseReason::LeaderChanged(hint) => {
                router.on_redirect(&route, hint, topology);
                AttachResult::Retry(format!("{} is no longer the leader", route.address))
            }
            CloseReason::Closed | CloseReason::Fenced => {
                router.on_failure(&route);
                AttachResult::Retry(format!(
                    "{} closed the session before it was opened",
                    route.address
                ))
            }
        },
        Some(_) | None => {
            router.on_failure(&route);
            AttachResult::Retry(format!(
                "the first response from {} was not `opened`",
                route.address
            ))
        }
    }
}

async fn handle_failure(
    topology: &Topology,
    router: &mut Router,
    route: &Route,
    status: &Status,
    is_resuming: bool,
) -> AttachResult {
    match Failure::classify(status) {
        Failure::Redirected(hint) => router.on_redirect(route, hint, topology),
        Failure::Overloaded { retry_after } => router.back_off(route, retry_after).await,
        Failure::Final(Error::Refused {
            reason: v1::Reason::SessionFenced | v1::Reason::SessionNotFound,
            ..
        }) if is_resuming => return AttachResult::Fenced,
        Failure::Final(error) => return AttachResult::Rejected(error),
        Failure::Protocol(error) if route.is_leader => return AttachResult::Rejected(error),
        Failure::Protocol(_) | Failure::Ambiguous | Failure::ClientUnknown | Failure::ResultEvicted => {
            router.on_failure(route);
        }
    }
    AttachResult::Retry(format!("{} returned: {}", route.address, describe_status(status)))
}
