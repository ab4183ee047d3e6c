//! One attempt to open or resume a session's stream.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::{attach_request, attach_response, session_closed};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::call::{AttemptResult, Failure, Router};
use crate::error::Error;
use crate::status_text::describe_status;
use crate::topology::{Leader, Route, Topology};

/// A leader that does not answer within this time is asked again, or another one. Longer than any leader tries: who hangs up on a busy
/// one looks like a worker that went away, and loses the session that it was about to get back. A connection that is dead, or another
/// leader, shows much sooner.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
/// Requests that wait to be sent on one stream. Keep-alives are rare; when it is full, nothing gets through any more.
pub(super) const QUEUE: usize = 8;

/// An attached stream.
pub(super) struct Attached {
    pub(super) route: Route,
    pub(super) requests: mpsc::Sender<v1::AttachRequest>,
    pub(super) answers: Streaming<v1::AttachResponse>,
    pub(super) opened: v1::SessionOpened,
    /// When the request was sent.
    pub(super) sent: Instant,
}

/// What came of an attempt.
pub(super) enum Attempt {
    Attached(Box<Attached>),
    /// Not this time; what was said.
    Again(String),
    /// The session is gone.
    Fenced,
    /// The worker cannot have the session.
    Refused(Error),
    /// The client was closed.
    Closed,
}

/// What the end of a stream means.
pub(super) enum Ending {
    Closed,
    Fenced,
    /// Another leads, perhaps this one.
    Moved(Option<Leader>),
}

pub(super) fn ending(closed: &v1::SessionClosed) -> Ending {
    match closed.why() {
        session_closed::Why::Closed => Ending::Closed,
        session_closed::Why::Fenced => Ending::Fenced,
        session_closed::Why::LeaderChanged | session_closed::Why::Unspecified => {
            Ending::Moved(closed.leader.as_ref().and_then(Leader::from_hint))
        }
    }
}

/// A request of that kind.
pub(super) fn request(kind: attach_request::Kind) -> v1::AttachRequest {
    v1::AttachRequest { kind: Some(kind) }
}

/// Attaches at `route` after `delay`, unless somebody else, or the same replica anew, leads in the meantime.
pub(super) async fn attach(
    topology: &Topology,
    router: &mut Router,
    route: Route,
    delay: Duration,
    open: v1::OpenSession,
) -> Attempt {
    let overtaken = || Attempt::Again(format!("the leader changed while attaching to {}", route.address));
    match router.hold(&route, delay).await {
        AttemptResult::Completed(()) => {}
        AttemptResult::Superseded => return overtaken(),
        AttemptResult::Closed => return Attempt::Closed,
    }
    let resumes = open.session_id != 0;
    let (requests, outgoing) = mpsc::channel(QUEUE);
    // The queue is new and empty.
    let _ = requests.try_send(request(attach_request::Kind::Open(open)));
    let mut client = v1::sessions_client::SessionsClient::new(route.transport.clone());
    let opening = async {
        let sent = Instant::now();
        let answered = timeout(ANSWER_TIMEOUT, async {
            let mut answers = client.attach(ReceiverStream::new(outgoing)).await?.into_inner();
            let first = answers.message().await?;
            Ok::<_, Status>((answers, first.and_then(|first| first.kind)))
        });
        answered
            .await
            .map(|answered| answered.map(|(answers, first)| (sent, answers, first)))
    };
    let (sent, answers, first) = match router.run_attempt(&route, Box::pin(opening)).await {
        AttemptResult::Completed(Ok(Ok(opened))) => opened,
        AttemptResult::Completed(Ok(Err(status))) => {
            return judge(topology, router, &route, &status, resumes).await;
        }
        AttemptResult::Completed(Err(_)) => {
            router.failed(&route);
            return Attempt::Again(format!(
                "{} did not respond within {ANSWER_TIMEOUT:?}",
                route.address
            ));
        }
        AttemptResult::Superseded => return overtaken(),
        AttemptResult::Closed => return Attempt::Closed,
    };
    match first {
        Some(attach_response::Kind::Opened(opened)) => Attempt::Attached(Box::new(Attached {
            route,
            requests,
            answers,
            opened,
            sent,
        })),
        Some(attach_response::Kind::Closed(closed)) => match ending(&closed) {
            Ending::Fenced if resumes => Attempt::Fenced,
            Ending::Moved(hint) => {
                router.redirected(&route, hint, topology);
                Attempt::Again(format!("{} is no longer the leader", route.address))
            }
            Ending::Closed | Ending::Fenced => {
                router.failed(&route);
                Attempt::Again(format!(
                    "{} closed the session before it was opened",
                    route.address
                ))
            }
        },
        Some(_) | None => {
            router.failed(&route);
            Attempt::Again(format!(
                "the first response from {} was not `opened`",
                route.address
            ))
        }
    }
}

async fn judge(
    topology: &Topology,
    router: &mut Router,
    route: &Route,
    status: &Status,
    resumes: bool,
) -> Attempt {
    match Failure::of(status) {
        Failure::Redirected(hint) => router.redirected(route, hint, topology),
        Failure::Overloaded { retry_after } => router.rest(route, retry_after).await,
        Failure::Final(Error::Refused {
            reason: v1::Reason::SessionFenced | v1::Reason::SessionNotFound,
            ..
        }) if resumes => return Attempt::Fenced,
        Failure::Final(error) => return Attempt::Refused(error),
        Failure::Foreign(error) if route.leads => return Attempt::Refused(error),
        Failure::Foreign(_) | Failure::Lost | Failure::ClientUnknown | Failure::RequestForgotten => {
            router.failed(route);
        }
    }
    Attempt::Again(format!("{} returned: {}", route.address, describe_status(status)))
}
