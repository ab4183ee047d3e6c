//! The task that keeps a write stream open to the leader.
//!
//! After a leader change, it sends all writes in flight again on a new stream, in order and with the same
//! request ids. A redirect ends the stream; every other response goes to the caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_api::v1::write_response::Answer;
use quorate_api::{decode_status, v1};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::in_flight::{IN_FLIGHT_MAX, InFlightWrites};
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::core::Core;
use crate::error::Outcome;
use crate::request_ids::RequestIdGuard;
use crate::timers::PROBE_AFTER;
use crate::topology::{LATE_THRESHOLD, Route};
use crate::transport::{RESPONSE_BYTES_MAX, Transport};
use crate::write_request::streamed_with_id;

#[derive(Debug)]
pub(super) struct QueuedWrite {
    pub(super) write: v1::write_request::Write,
    pub(super) request_id: RequestIdGuard,
    pub(super) request_ids_used: u32,
    pub(super) counts: Arc<AttemptCounts>,
    /// The write's slot among the writes in flight, which is freed when the write is dropped.
    pub(super) _slot: OwnedSemaphorePermit,
}

#[derive(Debug)]
pub(super) struct Submission {
    pub(super) queued: QueuedWrite,
    pub(super) reply: oneshot::Sender<Reply>,
    pub(super) submitted_at: Instant,
}

/// The write, returned to its caller with the response or error.
pub(super) type Reply = (QueuedWrite, Result<Answer, Status>);

/// Counts a write's attempts. The write may have been executed if more attempts were sent than were reported
/// as not executed.
#[derive(Debug, Default)]
pub(super) struct AttemptCounts {
    sent: AtomicU32,
    not_executed: AtomicU32,
}

impl AttemptCounts {
    pub(super) fn record_sent(&self) {
        self.sent.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn record_not_executed(&self) {
        self.not_executed.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn outcome(&self) -> Outcome {
        match self.unknown_count() {
            0 => Outcome::NotExecuted,
            _ => Outcome::Unknown,
        }
    }

    /// The number of attempts that may have been executed.
    pub(super) fn unknown_count(&self) -> u32 {
        // Load `not_executed` first. `sent` is incremented earlier, so a race can only overestimate.
        let not_executed = self.not_executed.load(Ordering::Acquire);
        self.sent.load(Ordering::Acquire).saturating_sub(not_executed)
    }
}

pub(super) struct WriteSender {
    core: Arc<Core>,
    submissions: mpsc::Receiver<Submission>,
    in_flight: InFlightWrites<Submission>,
    /// The last stream delivered at least one response.
    got_response: bool,
}

enum StreamEnd {
    /// All handles and pending writes were dropped.
    Abandoned,
    OpenFailed(Status),
    Broken(Status),
}

impl WriteSender {
    pub(super) fn new(core: Arc<Core>, submissions: mpsc::Receiver<Submission>) -> Self {
        Self {
            core,
            submissions,
            in_flight: InFlightWrites::new(),
            got_response: false,
        }
    }

    /// Runs until the client is closed, or all handles and pending writes are dropped.
    pub(super) async fn run(mut self) {
        let mut router = Router::new(&self.core.topology, Target::Leader)
            .safe_to_resend()
            .urgent(true);
        while let Some(route) = self.next_route(&mut router).await {
            let served = Box::pin(self.serve(&route));
            let result = router.run_attempt(&route, served).await;
            if std::mem::take(&mut self.got_response) {
                router.reset_backoff();
            }
            match result {
                AttemptResult::Completed(StreamEnd::Abandoned) | AttemptResult::Closed => return,
                AttemptResult::Completed(StreamEnd::OpenFailed(status)) => {
                    self.on_open_failed(&mut router, &route, &status).await
                }
                // Whatever the status says, the writes in flight have an unknown outcome and are resent.
                AttemptResult::Completed(StreamEnd::Broken(status)) => {
                    self.reroute(Failure::classify(&status), &mut router, &route)
                        .await;
                }
                AttemptResult::Superseded => {}
            }
        }
    }

    /// Waits until there is a write to send and a replica to send it to.
    async fn next_route(&mut self, router: &mut Router) -> Option<Route> {
        self.in_flight.retain(|submission| !submission.reply.is_closed());
        if self.in_flight.is_empty() {
            let mut views = self.core.topology.watch_view();
            let first = tokio::select! {
                biased;
                () = crate::topology::wait_until_closed(&mut views) => None,
                first = self.submissions.recv() => first,
            };
            self.in_flight.add(first?);
        }
        let next = router.next_route();
        tokio::pin!(next);
        loop {
            tokio::select! {
                biased;
                route = &mut next => return route,
                submission = self.submissions.recv() => { self.in_flight.add(submission?); }
            }
        }
    }

    /// Opens one stream and serves it until it ends.
    async fn serve(&mut self, route: &Route) -> StreamEnd {
        // The channel holds all writes that can be in flight, so sending never waits.
        let (requests, outgoing) = mpsc::channel(IN_FLIGHT_MAX);
        for (tag, submission) in self.in_flight.all() {
            send(&requests, tag, submission);
        }
        let client = v1::writes_client::WritesClient::<Transport>::new(route.transport.clone());
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let opening = client.write(ReceiverStream::new(outgoing));
        let mut responses = match self.core.topology.report_if_overdue(opening).await {
            Ok(responses) => responses.into_inner(),
            Err(status) => return StreamEnd::OpenFailed(status),
        };
        let late = sleep(LATE_THRESHOLD);
        tokio::pin!(late);
        loop {
            tokio::select! {
                biased;
                response = responses.message() => match response {
                    Ok(Some(response)) => if let Some(end) = self.on_response(response) {
                        return end;
                    },
                    Ok(None) => return StreamEnd::Broken(Status::unavailable("the write stream was closed")),
                    Err(status) => return StreamEnd::Broken(status),
                },
                submission = self.submissions.recv() => {
                    let Some(submission) = submission else {
                        return StreamEnd::Abandoned;
                    };
                    let tag = self.in_flight.add(submission);
                    if let Some(submission) = self.in_flight.get(tag) {
                        send(&requests, tag, submission);
                    }
                }
                () = &mut late, if !self.in_flight.is_empty() => late.as_mut().reset(self.check_late()),
            }
        }
    }

    /// Reports a late response to the topology, as the leader may be gone. Returns the next check time.
    fn check_late(&self) -> Instant {
        let now = Instant::now();
        let late_at = self
            .in_flight
            .oldest()
            .map(|oldest| oldest.submitted_at + LATE_THRESHOLD);
        match late_at {
            Some(late_at) if late_at > now => late_at,
            _ => {
                self.core.topology.hurry();
                if late_at.is_some_and(|late_at| late_at + PROBE_AFTER <= now) {
                    self.core.topology.report_overdue();
                }
                now + LATE_THRESHOLD
            }
        }
    }

    /// Passes a response to its caller. A redirect applies to the whole stream, and ends it.
    fn on_response(&mut self, response: v1::WriteResponse) -> Option<StreamEnd> {
        use v1::write_response::Answer::Error;
        let tag = response.tag;
        let result = match response.answer {
            Some(Error(bytes)) => Err(decode_status(&bytes)
                .unwrap_or_else(|_| Status::unknown("cannot decode a response on the write stream"))),
            Some(response) => Ok(response),
            None => Err(Status::unknown("a response on the write stream is empty")),
        };
        if let Err(status) = &result
            && let Failure::Redirected(_) = Failure::classify(status)
        {
            if let Some(submission) = self.in_flight.get(tag) {
                submission.queued.counts.record_not_executed();
            }
            return Some(StreamEnd::Broken(status.clone()));
        }
        match self.in_flight.take(tag) {
            // If the caller has given up, the send fails and the write is dropped.
            Some(submission) => {
                self.got_response = true;
                drop(submission.reply.send((submission.queued, result)));
            }
            None => tracing::warn!(tag, "a response on the write stream matches no pending write"),
        }
        None
    }

    /// Handles a stream that could not be opened. A replica that redirects it or reports overload has
    /// executed none of its writes.
    async fn on_open_failed(&mut self, router: &mut Router, route: &Route, status: &Status) {
        match Failure::classify(status) {
            failure @ (Failure::Redirected(_) | Failure::Overloaded { .. }) => {
                self.in_flight
                    .all()
                    .for_each(|(_, submission)| submission.queued.counts.record_not_executed());
                self.reroute(failure, router, route).await;
            }
            Failure::Ambiguous => router.on_failure(route), // The connection failed.
            // A non-leader lacks the method or sent an undecodable response, so try another replica.
            Failure::Protocol(_) if !route.is_leader => router.on_failure(route),
            Failure::ClientUnknown | Failure::ResultEvicted | Failure::Final(_) | Failure::Protocol(_) => {
                // The error applies to every write, and each caller decides whether to retry.
                for submission in self.in_flight.take_all() {
                    drop(submission.reply.send((submission.queued, Err(status.clone()))));
                }
            }
        }
    }

    async fn reroute(&self, failure: Failure, router: &mut Router, route: &Route) {
        match failure {
            Failure::Redirected(hint) => router.on_redirect(route, hint, &self.core.topology),
            Failure::Overloaded { retry_after } => router.back_off(route, retry_after).await,
            _ => router.on_failure(route),
        }
    }
}

fn send(requests: &mpsc::Sender<v1::WriteRequest>, tag: u64, submission: &Submission) {
    let QueuedWrite {
        write,
        request_id,
        counts,
        ..
    } = &submission.queued;
    counts.record_sent();
    let write = Some(streamed_with_id(write, request_id.request_id()));
    // The channel cannot be full, because all writes in flight fit. If the stream is gone, the next one sends
    // the write again.
    let _ = requests.try_send(v1::WriteRequest { tag, write });
}
