//! Issues timestamps that increase across the cluster, from ranges of time that the leader reserves through
//! the log in advance.
//!
//! - *Unique.* A reservation is a log entry, which gives its range to one proposer.
//! - *Increasing.* A leader issues only what it reserved in its own term, which lies above all earlier
//!   reservations. A deposed leader may have time left, but each batch first waits for a ReadIndex round,
//!   so its successor had issued nothing when the request arrived.
//! - *One term.* Reserved time is dropped when the term ends, and serves only requests whose ReadIndex round
//!   was in that term.

mod allocator;
mod time;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator::{CoordinatorCommand, CoordinatorReply};
use quorate_host::Clock;
use quorate_machine::{Command, Rejection, Reply, StateImage};
use quorate_state::fencing::epoch_floor;
use quorate_types::{ClockReadings, Term, Timestamp};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::context::JobContext;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::requests::clock::read_clocks;
use crate::requests::read_index::barrier::ReadBarrier;
use allocator::{Allocator, Refill};

pub use time::ClockSkew;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const REJECTED_PAUSE: Duration = Duration::from_millis(50);
/// The pause when requests have used up all the time that may be reserved ahead of the clock.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(1);
/// A backup lacks the old cluster's last reservations. Each recent leader change there put timestamps up to three
/// seconds ahead of the clock.
const SKIP_AFTER_RESTORE_MS: u64 = 10_000;

/// Why the leader issues no timestamps. Retrying does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    /// The cluster rejected the reservation.
    #[error(transparent)]
    Rejected(Rejection),
    /// The leader's clock is too far from the cluster's timestamps.
    #[error(transparent)]
    Clock(ClockSkew),
}

/// The allocator, while this replica leads.
pub(crate) struct TimestampOracle {
    clock: Arc<dyn Clock>,
    reservations: Mutex<Option<Reservations>>,
    /// Signalled when the allocator needs more reserved time.
    needs_refill: Notify,
    /// Wakes waiting requests. Holds the rejection, if the last reservation was rejected.
    updates: watch::Sender<Option<Rejection>>,
}

struct Reservations {
    term: Term,
    allocator: Allocator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NotServed {
    /// The request must wait for more reserved time.
    Waiting,
    /// The term of the request's read barrier has ended.
    TermEnded,
}

impl TimestampOracle {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            reservations: Mutex::new(None),
            needs_refill: Notify::new(),
            updates: watch::Sender::new(None),
        }
    }

    fn reservations(&self) -> MutexGuard<'_, Option<Reservations>> {
        self.reservations.lock()
    }

    fn clocks(&self) -> ClockReadings {
        read_clocks(&*self.clock)
    }

    /// Starts a leader term. The bound of earlier reservations in `image` predicts where this term's first
    /// range will start, and shows whether the cluster has ever issued timestamps.
    pub(crate) fn start_term(&self, term: Term, image: &StateImage) {
        let clocks = self.clocks();
        let mut allocator = Allocator::new(image.timestamp_bound_ms(), clocks);
        if epoch_floor(term).is_some() {
            // Such a term is the time of the restore. A wrong clock there must not move timestamps far ahead.
            allocator.skip_to(term.0.min(clocks.wall_ms) + SKIP_AFTER_RESTORE_MS);
        }
        *self.reservations() = Some(Reservations { term, allocator });
        self.updates.send_replace(None);
    }

    /// Drops the reserved time, because this replica no longer leads.
    pub(crate) fn end_term(&self) {
        *self.reservations() = None;
        self.updates.send_replace(None);
    }

    /// Serves `counts` in order, as far as the reserved time allows. The requests must have arrived before a
    /// read barrier of `term`.
    fn take(
        &self,
        term: Term,
        counts: &[u32],
        firsts: &mut Vec<Timestamp>,
    ) -> Result<Option<NotServed>, ClockSkew> {
        let mut reservations = self.reservations();
        // Read the clocks under the lock, so that time cannot go back between two callers.
        let clocks = self.clocks();
        let allocator = match reservations.as_mut() {
            Some(reservations) if reservations.term == term => &mut reservations.allocator,
            Some(reservations) if reservations.term > term => return Ok(Some(NotServed::TermEnded)),
            // This leader has not started its allocator yet.
            _ => return Ok(Some(NotServed::Waiting)),
        };
        let mut not_served = None;
        for count in counts {
            match allocator.take(*count, clocks)? {
                Some(first) => firsts.push(first),
                None => {
                    not_served = Some(NotServed::Waiting);
                    break;
                }
            }
        }
        if allocator.is_low() {
            self.needs_refill.notify_one();
        }
        Ok(not_served)
    }

    fn with_allocator<T>(&self, act: impl FnOnce(&mut Allocator, ClockReadings) -> T) -> Option<T> {
        let mut reservations = self.reservations();
        let clocks = self.clocks();
        reservations
            .as_mut()
            .map(|reservations| act(&mut reservations.allocator, clocks))
    }

    /// Applies the outcome of a reservation, and returns the pause before the next one.
    fn on_outcome(&self, outcome: Result<Reply, Rejection>) -> Duration {
        match outcome {
            Ok(Reply::Coordinator(CoordinatorReply::TimestampsReserved { from_ms, until_ms })) => {
                self.with_allocator(|allocator, _| allocator.add_reservation(from_ms, until_ms));
                self.updates.send_replace(None);
                Duration::ZERO
            }
            Ok(other) => unreachable!("a reservation returns a range, not {other:?}"),
            Err(rejection) => {
                self.with_allocator(|allocator, _| allocator.on_rejected());
                self.updates.send_replace(Some(rejection));
                REJECTED_PAUSE
            }
        }
    }
}

/// The leader's background job, which reserves more time whenever the allocator runs low.
pub(crate) async fn run(context: JobContext, oracle: Arc<TimestampOracle>, term_ended: CancellationToken) {
    let reserving = async {
        loop {
            let need = oracle.with_allocator(Allocator::next_refill);
            let pause = match need.unwrap_or(Refill::Nothing) {
                Refill::Nothing => {
                    oracle.needs_refill.notified().await;
                    continue;
                }
                Refill::Wait => {
                    sleep(EXHAUSTED_PAUSE).await;
                    oracle.updates.send_replace(None);
                    continue;
                }
                Refill::Reserve(until_ms) => {
                    // A deliberate bug that only tests can enable: reserve without a log entry.
                    quorate_types::planted_bug!(TimestampsNotReserved => {
                        let from_ms = context.applied_state.image().timestamp_bound_ms();
                        oracle.on_outcome(Ok(Reply::Coordinator(CoordinatorReply::TimestampsReserved { from_ms, until_ms })));
                        continue;
                    });
                    let command = Command::Coordinator(CoordinatorCommand::ReserveTimestamps { until_ms });
                    let deadline = Instant::now() + PROPOSE_TIMEOUT;
                    match context.proposer.propose(&command, None, deadline).await {
                        Ok(result) => oracle.on_outcome(result.outcome),
                        Err(error) => {
                            tracing::debug!(%error, "could not reserve a timestamp window");
                            RETRY_PAUSE
                        }
                    }
                }
            };
            sleep(pause).await;
        }
    };
    tokio::select! {
        () = reserving => {}
        () = term_ended.cancelled() => {}
    }
}

#[derive(Clone)]
pub(crate) struct TimestampService {
    pub(crate) barrier: ReadBarrier,
    pub(crate) oracle: Arc<TimestampOracle>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl TimestampService {
    /// Serves requests that arrived before this call. For each count, returns the first of that many
    /// consecutive timestamps, in increasing order.
    pub(crate) async fn take(
        &self,
        counts: &[u32],
        deadline: Instant,
    ) -> Result<Result<Vec<Timestamp>, TimestampError>, Unavailable> {
        let term = self.barrier.wait(deadline).await?.term;
        let mut updates = self.oracle.updates.subscribe();
        let mut leadership = self.leadership.clone();
        let mut firsts = Vec::with_capacity(counts.len());
        loop {
            match self.oracle.take(term, &counts[firsts.len()..], &mut firsts) {
                Ok(None) => return Ok(Ok(firsts)),
                Ok(Some(NotServed::Waiting)) => {}
                Ok(Some(NotServed::TermEnded)) => {
                    return Err(Unavailable::not_leader(&self.leadership.borrow()));
                }
                Err(skew) => return Ok(Err(TimestampError::Clock(skew))),
            }
            let waited = async {
                tokio::select! {
                    // The oracle lives as long as this handle.
                    _ = updates.changed() => Ok(()),
                    _ = leadership.wait_for(|leadership| leadership.term > term) => Err(()),
                }
            };
            match timeout_at(deadline, waited).await {
                Ok(Ok(())) => {}
                Ok(Err(())) => return Err(Unavailable::not_leader(&self.leadership.borrow())),
                Err(_) => return Err(Unavailable::TimedOut),
            }
            if let Some(rejection) = updates.borrow_and_update().clone() {
                return Ok(Err(TimestampError::Rejected(rejection)));
            }
        }
    }
}
