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
use crate::topology::{LATE_AFTER, Route};
use crate::transport::{RESPONSE_BYTES_MAX, Transport};
use crate::write_request::renumbered;

/// A write with its request id and its slot in the stream.
#[derive(Debug)]
pub(super) struct QueuedWrite {
    pub(super) write: v1::write_request::Write,
    pub(super) number: RequestIdGuard,
    /// How many numbers it has had.
    pub(super) numbers: u32,
    pub(super) deliveries: Arc<DeliveryCount>,
    /// Its place among the unanswered, free again when the order is dropped.
    pub(super) _slot: OwnedSemaphorePermit,
}

/// An order that waits for its answer.
#[derive(Debug)]
pub(super) struct Submission {
    pub(super) order: QueuedWrite,
    pub(super) reply: oneshot::Sender<Reply>,
    pub(super) since: Instant,
}

/// The order comes back with what was said.
pub(super) type Reply = (QueuedWrite, Result<Answer, Status>);

/// A write may have been executed if more copies were sent than were reported as not executed.
#[derive(Debug, Default)]
pub(super) struct DeliveryCount {
    left: AtomicU32,
    came_back: AtomicU32,
}

impl DeliveryCount {
    pub(super) fn leave(&self) {
        self.left.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn come_back(&self) {
        self.came_back.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn outcome(&self) -> Outcome {
        match self.open() {
            0 => Outcome::NotExecuted,
            _ => Outcome::Unknown,
        }
    }

    /// Copies whose fate is not known.
    pub(super) fn open(&self) -> u32 {
        // Copies leave before they come back: read in the other order, a race can only make it look unknown.
        let came_back = self.came_back.load(Ordering::Acquire);
        self.left.load(Ordering::Acquire).saturating_sub(came_back)
    }
}

/// Sends the writes of one [`Writes`](crate::Writes) stream.
pub(super) struct WriteSender {
    core: Arc<Core>,
    submissions: mpsc::Receiver<Submission>,
    unanswered: InFlightWrites<Submission>,
    /// The last stream has brought answers.
    went_well: bool,
}

/// Why a stream is over.
enum End {
    /// Nobody is left who could want an answer.
    Unwanted,
    /// It was not opened.
    Refused(Status),
    /// It ended while writes were under way.
    Broken(Status),
}

impl WriteSender {
    pub(super) fn new(core: Arc<Core>, submissions: mpsc::Receiver<Submission>) -> Self {
        Self {
            core,
            submissions,
            unanswered: InFlightWrites::new(),
            went_well: false,
        }
    }

    /// Runs until the client is closed or nobody holds the stream or waits for an answer.
    pub(super) async fn run(mut self) {
        let mut router = Router::new(&self.core.topology, Target::Leader).repeatable();
        while let Some(route) = self.next_route(&mut router).await {
            let served = Box::pin(self.serve(&route));
            let result = router.run_attempt(&route, served).await;
            if std::mem::take(&mut self.went_well) {
                router.forgive();
            }
            match result {
                AttemptResult::Completed(End::Unwanted) | AttemptResult::Closed => return,
                AttemptResult::Completed(End::Refused(status)) => {
                    self.refused(&mut router, &route, &status).await
                }
                // What became of the writes under way is not known, whatever the status says: they are sent again.
                AttemptResult::Completed(End::Broken(status)) => {
                    self.turn_away(Failure::of(&status), &mut router, &route).await;
                }
                AttemptResult::Superseded => {}
            }
        }
    }

    /// Waits for something to write and somebody to write it to.
    async fn next_route(&mut self, router: &mut Router) -> Option<Route> {
        self.unanswered.retain(|submission| !submission.reply.is_closed());
        if self.unanswered.is_empty() {
            let mut views = self.core.topology.views();
            let first = tokio::select! {
                biased;
                () = crate::topology::closed(&mut views) => None,
                first = self.submissions.recv() => first,
            };
            self.unanswered.add(first?);
        }
        let next = router.next();
        tokio::pin!(next);
        loop {
            tokio::select! {
                biased;
                route = &mut next => return route,
                submission = self.submissions.recv() => { self.unanswered.add(submission?); }
            }
        }
    }

    /// One stream, from its opening to its end.
    async fn serve(&mut self, route: &Route) -> End {
        // As many as can be unanswered: sending never has to wait.
        let (requests, outgoing) = mpsc::channel(IN_FLIGHT_MAX);
        for (tag, submission) in self.unanswered.all() {
            send(&requests, tag, submission);
        }
        let client = v1::writes_client::WritesClient::<Transport>::new(route.transport.clone());
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let mut answers = match client.write(ReceiverStream::new(outgoing)).await {
            Ok(answers) => answers.into_inner(),
            Err(status) => return End::Refused(status),
        };
        let late = sleep(LATE_AFTER);
        tokio::pin!(late);
        loop {
            tokio::select! {
                biased;
                answer = answers.message() => match answer {
                    Ok(Some(answer)) => if let Some(end) = self.answered(answer) {
                        return end;
                    },
                    Ok(None) => return End::Broken(Status::unavailable("the write stream was closed")),
                    Err(status) => return End::Broken(status),
                },
                submission = self.submissions.recv() => {
                    let Some(submission) = submission else {
                        return End::Unwanted;
                    };
                    let tag = self.unanswered.add(submission);
                    if let Some(submission) = self.unanswered.get(tag) {
                        send(&requests, tag, submission);
                    }
                }
                () = &mut late, if !self.unanswered.is_empty() => late.as_mut().reset(self.next_look()),
            }
        }
    }

    /// Tells the topology when an answer is late; returns when to look again.
    fn next_look(&self) -> Instant {
        let now = Instant::now();
        let due = self.unanswered.oldest().map(|oldest| oldest.since + LATE_AFTER);
        match due {
            Some(due) if due > now => due,
            _ => {
                self.core.topology.is_late();
                now + LATE_AFTER
            }
        }
    }

    /// Hands an answer to who waits for it. A redirect concerns the whole stream, and ends it.
    fn answered(&mut self, response: v1::WriteResponse) -> Option<End> {
        use v1::write_response::Answer::Error;
        let tag = response.tag;
        let said = match response.answer {
            Some(Error(bytes)) => Err(decode_status(&bytes)
                .unwrap_or_else(|_| Status::unknown("cannot decode a response on the write stream"))),
            Some(answer) => Ok(answer),
            None => Err(Status::unknown("a response on the write stream is empty")),
        };
        if let Err(status) = &said
            && let Failure::Redirected(_) = Failure::of(status)
        {
            if let Some(submission) = self.unanswered.get(tag) {
                submission.order.deliveries.come_back();
            }
            return Some(End::Broken(status.clone()));
        }
        match self.unanswered.take(tag) {
            // Who gave up has dropped the receiver; the order goes with it.
            Some(submission) => {
                self.went_well = true;
                drop(submission.reply.send((submission.order, said)));
            }
            None => tracing::warn!(tag, "a response on the write stream matches no pending write"),
        }
        None
    }

    /// Decides what to do after a stream was not opened. A replica that says so itself has executed nothing from it.
    async fn refused(&mut self, router: &mut Router, route: &Route, status: &Status) {
        match Failure::of(status) {
            failure @ (Failure::Redirected(_) | Failure::Overloaded { .. }) => {
                self.unanswered
                    .all()
                    .for_each(|(_, submission)| submission.order.deliveries.come_back());
                self.turn_away(failure, router, route).await;
            }
            Failure::Lost => router.failed(route),
            Failure::Foreign(_) if !route.leads => router.failed(route),
            Failure::ClientUnknown | Failure::RequestForgotten | Failure::Final(_) | Failure::Foreign(_) => {
                // It holds for each of the writes, and whoever waits for one judges it.
                for submission in self.unanswered.take_all() {
                    drop(submission.reply.send((submission.order, Err(status.clone()))));
                }
            }
        }
    }

    async fn turn_away(&self, failure: Failure, router: &mut Router, route: &Route) {
        match failure {
            Failure::Redirected(hint) => router.redirected(route, hint, &self.core.topology),
            Failure::Overloaded { retry_after } => router.rest(route, retry_after).await,
            _ => router.failed(route),
        }
    }
}

fn send(requests: &mpsc::Sender<v1::WriteRequest>, tag: u64, submission: &Submission) {
    let QueuedWrite {
        write,
        number,
        deliveries,
        ..
    } = &submission.order;
    deliveries.leave();
    let write = Some(renumbered(write, number.request_id()));
    // It cannot be full, since all unanswered writes fit; if the stream is gone, the next one sends them again.
    let _ = requests.try_send(v1::WriteRequest { tag, write });
}
