//! Gives transactions their turns, in the order of their arrival.
//!
//! A closure borrows from its caller, so it can run only while the caller's future is polled. That may never happen
//! again, as in a stream whose client has stopped reading. So, unlike a fair mutex, the queue only *offers* the turn
//! to the first waiter, and skips a waiter that does not respond. When that one is polled again, it returns to its
//! old position.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use super::methods::Method;

/// How long an offer lasts. It doubles whenever a waiter returns, so that one on a busy runtime does not starve.
const OFFER_TTL_FIRST: Duration = Duration::from_millis(1);
const OFFER_TTL_MAX: Duration = Duration::from_millis(64);
/// A call is admitted if its closure should end within this share of its remaining time.
const ADMISSION_SHARE: f64 = 0.8;
/// An admitted call is rejected once its closure cannot end within this share. The rest is left for the response.
const WAIT_SHARE: f64 = 0.9;
/// After this much time in closures, a call first lets its runtime's other tasks run. With a single thread, new
/// calls and finished commits would otherwise pile up in the runtime, where no deadline is checked.
const YIELD_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    offer_made: Notify,
}

#[derive(Default)]
struct State {
    /// By ticket number. It includes the waiter that has the turn, and lacks those that were skipped.
    waiters: BTreeMap<u64, Waiter>,
    next_number: u64,
    /// The sum of the waiters' expected runs.
    backlog: Duration,
    turn: TurnState,
    /// The waiters that were skipped since the turn was last taken.
    skipped: usize,
    /// The total time in closures, and its value when a call last yielded.
    busy: Duration,
    busy_at_yield: Duration,
}

#[derive(Clone, Copy, Default)]
enum TurnState {
    /// There is no waiter.
    #[default]
    Free,
    Offered {
        number: u64,
        until: Instant,
    },
    Taken {
        at: Instant,
        expected_run: Duration,
    },
}

struct Waiter {
    wake: Arc<Notify>,
    expected_run: Duration,
    offer_ttl: Duration,
}

/// Why a transaction gets no turn.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoTurn {
    /// It would miss its deadline.
    TooLate,
    /// Another transaction has kept the turn for the whole timeout.
    Blocked,
}

/// A position in the queue, which lasts until it is dropped.
pub(crate) struct Ticket {
    queue: Arc<Queue>,
    method: Method,
    number: u64,
    wake: Arc<Notify>,
    expected_run: Duration,
    offer_ttl: Duration,
    has_deadline: bool,
    /// These two are cleared by the ticket's first turn.
    entered_at: Option<Instant>,
    start_by: Option<Instant>,
}

/// The right to run a closure. Only a spawned task may hold it across an `await`.
pub(crate) struct Turn(Arc<Queue>);

enum Step {
    Run(Turn),
    Yield { busy: Duration },
    Wait { taken_at: Option<Instant> },
}

impl State {
    fn insert(&mut self, ticket: &Ticket) {
        self.backlog += ticket.expected_run;
        let waiter = Waiter {
            wake: Arc::clone(&ticket.wake),
            expected_run: ticket.expected_run,
            offer_ttl: ticket.offer_ttl,
        };
        self.waiters.insert(ticket.number, waiter);
    }

    fn expected_wait(&self) -> Duration {
        match self.turn {
            TurnState::Taken { at, expected_run } => {
                self.backlog.saturating_sub(at.elapsed().min(expected_run))
            }
            TurnState::Free | TurnState::Offered { .. } => self.backlog,
        }
    }
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds a transaction, which must call [`Ticket::turn`] at once. An empty queue rejects none.
    pub(crate) fn enter(
        self: &Arc<Self>,
        method: &Method,
        deadline: Option<Instant>,
    ) -> Result<Ticket, NoTurn> {
        let now = Instant::now();
        let expected_run = method.stats().recent_runs.estimate(now);
        let mut state = self.state();
        let mut start_by = None;
        if let Some(deadline) = deadline
            && !state.waiters.is_empty()
        {
            let remaining = deadline.saturating_duration_since(now);
            // Commits vary, so they get twice the usual time. Slow ones alone must not reject every call.
            let for_commit = (2 * method.stats().recent_commits.estimate(now)).min(remaining / 2);
            let remaining = remaining - for_commit;
            if state.expected_wait() + expected_run > remaining.mul_f64(ADMISSION_SHARE) {
                method.stats().rejections += 1;
                return Err(NoTurn::TooLate);
            }
            start_by = Some(now + remaining.mul_f64(WAIT_SHARE).saturating_sub(expected_run));
        }
        let ticket = Ticket {
            queue: Arc::clone(self),
            method: method.clone(),
            number: state.next_number,
            wake: Arc::default(),
            expected_run,
            offer_ttl: OFFER_TTL_FIRST,
            has_deadline: deadline.is_some(),
            entered_at: Some(now),
            start_by,
        };
        state.next_number += 1;
        state.insert(&ticket);
        method.stats().queued += 1;
        Ok(ticket)
    }

    /// Offers the turn to the first waiter, unless it is taken or that waiter has the offer already.
    fn offer(&self, state: &mut State) {
        match (state.turn, state.waiters.first_key_value()) {
            (TurnState::Taken { .. }, _) => {}
            (TurnState::Offered { number, .. }, Some((first, _))) if number == *first => {}
            (_, Some((&number, waiter))) => {
                let until = Instant::now() + waiter.offer_ttl;
                state.turn = TurnState::Offered { number, until };
                waiter.wake.notify_one();
                self.offer_made.notify_one();
            }
            (_, None) => state.turn = TurnState::Free,
        }
    }

    /// Skips the waiters that do not take their turns. Never returns.
    pub(crate) async fn expire_offers(self: Arc<Self>) {
        loop {
            self.offer_made.notified().await;
            sleep(OFFER_TTL_FIRST).await;
            let mut state = self.state();
            match state.turn {
                TurnState::Offered { until, .. } if until <= Instant::now() => self.skip(&mut state),
                TurnState::Offered { .. } => self.offer_made.notify_one(),
                TurnState::Free | TurnState::Taken { .. } => {}
            }
        }
    }

    /// Skips twice as many waiters each time, so that a thousand in a row cost only ten offers. Each is woken, so
    /// those that are still polled return at once.
    fn skip(&self, state: &mut State) {
        let count = state.skipped + 1;
        for _ in 0..count {
            let Some((_, waiter)) = state.waiters.pop_first() else {
                break;
            };
            state.backlog -= waiter.expected_run;
            state.skipped += 1;
            waiter.wake.notify_one();
        }
        self.offer(state);
    }
}

impl Ticket {
    /// Waits for the turn. The `timeout` starts again whenever the queue moves. A ticket can take several turns.
    pub(crate) async fn turn(&mut self, timeout: Duration) -> Result<Turn, NoTurn> {
        let began = Instant::now();
        loop {
            let now = Instant::now();
            if self.start_by.is_some_and(|start_by| now >= start_by) {
                self.method.stats().rejections += 1;
                return Err(NoTurn::TooLate);
            }
            match self.next_step(now) {
                Step::Run(turn) => {
                    self.start_by = None;
                    if let Some(entered_at) = self.entered_at.take() {
                        self.method.stats().waits.record(now - entered_at);
                    }
                    return Ok(turn);
                }
                Step::Yield { busy } => {
                    yield_now().await;
                    let mut state = self.queue.state();
                    state.busy_at_yield = state.busy_at_yield.max(busy);
                }
                Step::Wait { taken_at } => {
                    let blocked_at = taken_at.unwrap_or(now).max(began) + timeout;
                    if now >= blocked_at {
                        return Err(NoTurn::Blocked);
                    }
                    let until = self
                        .start_by
                        .map_or(blocked_at, |start_by| start_by.min(blocked_at));
                    let _ = timeout_at(until, self.wake.notified()).await;
                }
            }
        }
    }

    fn next_step(&mut self, now: Instant) -> Step {
        let mut state = self.queue.state();
        let was_skipped = !state.waiters.contains_key(&self.number);
        if was_skipped {
            self.offer_ttl = (self.offer_ttl * 2).min(OFFER_TTL_MAX);
            state.insert(self);
        }

        if let TurnState::Taken { at, .. } = state.turn {
            return Step::Wait { taken_at: Some(at) };
        }
        if state.waiters.keys().next() != Some(&self.number) {
            return Step::Wait { taken_at: None };
        }
        if self.has_deadline && state.busy - state.busy_at_yield >= YIELD_INTERVAL {
            // This waiter may never return from the yield, so it needs an offer that can expire.
            self.queue.offer(&mut state);
            return Step::Yield { busy: state.busy };
        }

        state.skipped = 0;
        state.turn = TurnState::Taken {
            at: now,
            expected_run: self.expected_run,
        };
        Step::Run(Turn(Arc::clone(&self.queue)))
    }

    pub(crate) fn record_run(&self, took: Duration) {
        self.method.stats().record_run(took);
        self.queue.state().busy += took;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.method.stats().queued -= 1;
        let mut state = self.queue.state();
        if let Some(waiter) = state.waiters.remove(&self.number) {
            state.backlog -= waiter.expected_run;
            self.queue.offer(&mut state);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.turn = TurnState::Free;
        self.0.offer(&mut state);
    }
}
