//! Issues timestamps that increase across the cluster, from ranges of time that the leader reserves through the log in advance.
//!
//! - *Unique.* A reservation is a log entry, which gives its range to one proposer.
//! - *Increasing.* A leader issues only what it reserved in its own term, which lies above all earlier reservations. A
//!   deposed leader may have time left, but each batch passes a read barrier first, so its successor had issued nothing
//!   when the request arrived.
//! - *One term.* Reserved time is dropped when the term ends, and a barrier of another term does not release it.

mod allocator;
mod time;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_host::Clock;
use quorate_machine::{Command, Image, Refusal, Reply};
use quorate_types::{Term, Timestamp};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::LeaderServices;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::requests::read_index::barrier::ReadBarrier;
use allocator::{Allocator, Need};
pub use time::ClockApart;
use time::Clocks;

/// How long the leader waits for one reservation.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A pause after a reservation that came to nothing.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// A pause after one that the cluster refused.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);
/// When more are taken than time has.
const TIME_PAUSE: Duration = Duration::from_millis(1);

/// The leader gives out no timestamps, and asking again does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoTimestamps {
    /// The cluster reserves no time.
    #[error(transparent)]
    Refused(Refusal),
    /// The leader's clock cannot be right.
    #[error(transparent)]
    Clock(ClockApart),
}

/// The allocator, while this replica leads.
pub(crate) struct TimestampKeeper {
    clock: Arc<dyn Clock>,
    leader_term: Mutex<Option<Reservations>>,
    /// The allocator is low.
    low: Notify,
    /// Something has happened that those who wait should look at; with the refusal, if it was one.
    news: watch::Sender<Option<Refusal>>,
}

struct Reservations {
    term: Term,
    allocator: Allocator,
}

/// Where a request stands that was not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Held {
    /// Until there is news.
    Waits,
    /// For good: its leader term is over.
    Over,
}

impl TimestampKeeper {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            leader_term: Mutex::new(None),
            low: Notify::new(),
            news: watch::Sender::new(None),
        }
    }

    fn leader_term(&self) -> MutexGuard<'_, Option<Reservations>> {
        self.leader_term.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn clocks(&self) -> Clocks {
        Clocks {
            wall_ms: self.clock.unix_ms(),
            monotonic_ns: self.clock.monotonic_ns(),
        }
    }

    /// Begins a leader term. The first reservation tells where; `image` says where that will be, and whether somebody is waiting for it.
    pub(crate) fn claim(&self, term: Term, image: &Image) {
        let allocator = Allocator::begin(image.timestamp_bound_ms(), self.clocks());
        *self.leader_term() = Some(Reservations { term, allocator });
        self.news.send_replace(None);
    }

    /// Forgets what is reserved: another replica gives out timestamps now.
    pub(crate) fn renounce(&self) {
        *self.leader_term() = None;
        self.news.send_replace(None);
    }

    /// Takes as many of `counts` as there is time for, in their order, for requests that arrived before a barrier of `term`.
    fn take(
        &self,
        term: Term,
        counts: &[u32],
        firsts: &mut Vec<Timestamp>,
    ) -> Result<Option<Held>, ClockApart> {
        let mut leader_term = self.leader_term();
        // Under the lock: time must not go back between two takers.
        let clocks = self.clocks();
        let allocator = match leader_term.as_mut() {
            Some(leader_term) if leader_term.term == term => &mut leader_term.allocator,
            Some(leader_term) if leader_term.term > term => return Ok(Some(Held::Over)),
            // It leads, and has not claimed its duties yet.
            _ => return Ok(Some(Held::Waits)),
        };
        let mut held = None;
        for count in counts {
            match allocator.take(*count, clocks)? {
                Some(first) => firsts.push(first),
                None => {
                    held = Some(Held::Waits);
                    break;
                }
            }
        }
        if allocator.is_low() {
            self.low.notify_one();
        }
        Ok(held)
    }

    fn with_allocator<T>(&self, act: impl FnOnce(&mut Allocator, Clocks) -> T) -> Option<T> {
        let mut leader_term = self.leader_term();
        let clocks = self.clocks();
        leader_term
            .as_mut()
            .map(|leader_term| act(&mut leader_term.allocator, clocks))
    }

    /// What became of a reservation.
    fn decided(&self, outcome: Result<Reply, Refusal>) -> Duration {
        match outcome {
            Ok(Reply::TimestampsReserved { from_ms, until_ms }) => {
                self.with_allocator(|allocator, _| allocator.reserved(from_ms, until_ms));
                self.news.send_replace(None);
                Duration::ZERO
            }
            Ok(other) => unreachable!("a reservation answers with one, not with {other:?}"),
            Err(refusal) => {
                self.with_allocator(|allocator, _| allocator.refused());
                self.news.send_replace(Some(refusal));
                REFUSED_PAUSE
            }
        }
    }
}

/// Reserves time until `end`.
pub(crate) async fn run(services: LeaderServices, end: CancellationToken) {
    let keeper = &services.timestamps;
    let reserving = async {
        loop {
            let need = keeper.with_allocator(Allocator::need);
            let pause = match need.unwrap_or(Need::Nothing) {
                Need::Nothing => {
                    keeper.low.notified().await;
                    continue;
                }
                Need::Wait => {
                    sleep(TIME_PAUSE).await;
                    keeper.news.send_replace(None);
                    continue;
                }
                Need::Reserve(until_ms) => {
                    quorate_types::sabotage!(WindowNotCommitted => {
                        let from_ms = services.applied_state.image().timestamp_bound_ms();
                        keeper.decided(Ok(Reply::TimestampsReserved { from_ms, until_ms }));
                        continue;
                    });
                    let command = Command::ReserveTimestamps { until_ms };
                    let deadline = Instant::now() + PROPOSE_TIMEOUT;
                    match services.proposer.propose(&command, None, deadline).await {
                        Ok(decided) => keeper.decided(decided.outcome),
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
        () = end.cancelled() => {}
    }
}

/// Gives out timestamps; cheap to clone.
#[derive(Clone)]
pub(crate) struct Timestamps {
    pub(crate) barrier: ReadBarrier,
    pub(crate) keeper: Arc<TimestampKeeper>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Timestamps {
    /// Takes timestamps for requests that arrived before this call: for each count the first of so many consecutive ones, rising.
    pub(crate) async fn take(
        &self,
        counts: &[u32],
        deadline: Instant,
    ) -> Result<Result<Vec<Timestamp>, NoTimestamps>, Unavailable> {
        let term = self.barrier.pass(deadline).await?.term;
        let mut news = self.keeper.news.subscribe();
        let mut leadership = self.leadership.clone();
        let mut firsts = Vec::with_capacity(counts.len());
        loop {
            match self.keeper.take(term, &counts[firsts.len()..], &mut firsts) {
                Ok(None) => return Ok(Ok(firsts)),
                Ok(Some(Held::Waits)) => {}
                Ok(Some(Held::Over)) => return Err(Unavailable::not_leader(&self.leadership.borrow())),
                Err(apart) => return Ok(Err(NoTimestamps::Clock(apart))),
            }
            let waited = async {
                tokio::select! {
                    // The keeper lives as long as this handle.
                    _ = news.changed() => Ok(()),
                    _ = leadership.wait_for(|leadership| leadership.term > term) => Err(()),
                }
            };
            match timeout_at(deadline, waited).await {
                Ok(Ok(())) => {}
                Ok(Err(())) => return Err(Unavailable::not_leader(&self.leadership.borrow())),
                Err(_) => return Err(Unavailable::TimedOut),
            }
            if let Some(refusal) = news.borrow_and_update().clone() {
                return Ok(Err(NoTimestamps::Refused(refusal)));
            }
        }
    }
}
