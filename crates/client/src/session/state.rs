//! The states of a session and the timing of its keepalives, as a pure state machine.
//!
//! [`SessionTracker::confirmed_until`] counts from when an acknowledged keepalive was *sent*, because the
//! cluster restarted its timer later than that.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_api::v1;
use quorate_types::limits::{SESSION_RESUME_DELAY_MS_MAX, SESSION_TTL_MS_MAX, SESSION_TTL_MS_MIN};
use tokio::time::Instant;

use crate::timers::{PATIENCE, jittered, keepalive};

/// The key in a worker's capacity with which it promises to keep its deadline.
pub(crate) const STRICT_CAPACITY: &str = "quorate.strict";

/// How long before its session can expire a worker releases its work. `None` if it keeps no deadline.
pub(crate) fn deadline_margin(worker: &v1::Worker, ttl: Duration) -> Option<Duration> {
    (worker.capacity.get(STRICT_CAPACITY) == Some(&1)).then(|| ttl / 3)
}

/// The state of a session. See [`crate::Session`] for what a worker may do in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// The session is not open yet and has no epoch.
    Connecting,
    /// The cluster confirms the session.
    Ready,
    /// The client has lost its stream to the leader and is trying to resume the session, or a keepalive has had no
    /// response for two thirds of the TTL.
    Jeopardy {
        /// When the session entered this state.
        since: Instant,
    },
    /// The session has ended, and its work has been or will be reassigned.
    Fenced,
    /// The session was closed, or this client no longer keeps it alive.
    Closed,
}

#[derive(Debug)]
pub(super) struct SessionTracker {
    state: SessionState,
    ttl: Duration,
    /// The send times of the keepalives that await a response, oldest first.
    in_flight: VecDeque<Instant>,
    last_sent_at: Instant,
    confirmed_at: Instant,
    /// The instant from which the [`TICKS_PER_TTL`] are counted; the same for all sessions of a client.
    tick_origin: Instant,
}

/// Keepalives are sent only on this many ticks per TTL, which all sessions of a client share. A connection
/// that carries hundreds of sessions then wakes both ends less often.
const TICKS_PER_TTL: u32 = 30;

impl SessionTracker {
    pub(super) fn new(now: Instant, tick_origin: Instant) -> Self {
        Self {
            state: SessionState::Connecting,
            ttl: Duration::ZERO,
            in_flight: VecDeque::new(),
            last_sent_at: now,
            confirmed_at: now,
            tick_origin,
        }
    }

    pub(super) fn state(&self) -> SessionState {
        self.state
    }

    /// Records that the session was opened or resumed by a request sent at `sent`.
    pub(super) fn on_opened(&mut self, sent: Instant, ttl: Duration) {
        if self.is_over() {
            return;
        }
        self.state = SessionState::Ready;
        self.ttl = clamp_ttl(ttl);
        self.in_flight.clear();
        self.last_sent_at = sent;
        // The old stream may have renewed the session since.
        self.confirmed_at = self.confirmed_at.max(sent);
    }

    pub(super) fn on_keepalive_sent(&mut self, now: Instant) {
        self.last_sent_at = now;
        self.in_flight.push_back(now);
    }

    /// Records the response to the oldest keepalive in flight; responses arrive in order.
    pub(super) fn on_keepalive_ack(&mut self, now: Instant, ttl: Duration) {
        if let Some(sent) = self.in_flight.pop_front() {
            self.confirmed_at = sent;
            self.ttl = clamp_ttl(ttl);
            if !self.is_over() && now < self.confirmed_until() {
                self.state = SessionState::Ready;
            }
        }
    }

    pub(super) fn on_stream_lost(&mut self, now: Instant) {
        self.in_flight.clear();
        self.on_unconfirmed(now);
    }

    pub(super) fn on_unconfirmed(&mut self, now: Instant) {
        if self.state == SessionState::Ready {
            self.state = SessionState::Jeopardy { since: now };
        }
    }

    pub(super) fn on_fenced(&mut self) {
        if !self.is_over() {
            self.state = SessionState::Fenced;
        }
    }

    pub(super) fn on_closed(&mut self) {
        if !self.is_over() {
            self.state = SessionState::Closed;
        }
    }

    /// When to send the next keepalive: a third of the TTL after the last one, rounded down to a tick.
    pub(super) fn next_keepalive_at(&self) -> Instant {
        let due = self.last_sent_at + self.ttl / 3;
        let step = (self.ttl / TICKS_PER_TTL).max(Duration::from_millis(1));
        let past_tick = due.saturating_duration_since(self.tick_origin).as_nanos() % step.as_nanos();
        due - Duration::from_nanos(u64::try_from(past_tick).unwrap_or_default())
    }

    /// When a ready session is in jeopardy for lack of a response; `None` while no keepalive is in flight.
    pub(super) fn response_deadline(&self) -> Option<Instant> {
        let oldest = self
            .in_flight
            .front()
            .filter(|_| self.state == SessionState::Ready);
        oldest.map(|sent| *sent + self.ttl * 2 / 3)
    }

    pub(super) fn confirmed_until(&self) -> Instant {
        self.confirmed_at + self.ttl
    }

    fn is_over(&self) -> bool {
        matches!(self.state, SessionState::Fenced | SessionState::Closed)
    }
}

/// The cap on the failover delay. No cluster has so many sessions that they need longer to resume.
const FAILOVER_DELAY_MAX: Duration = Duration::from_secs(60);

/// Clamps a TTL to the valid range, so that a bad one neither makes keepalives spin nor overflows the clock.
fn clamp_ttl(ttl: Duration) -> Duration {
    ttl.clamp(
        Duration::from_millis(SESSION_TTL_MS_MIN),
        Duration::from_millis(SESSION_TTL_MS_MAX),
    )
}

/// The delay before resuming at a new leader, where all workers reconnect at once. It is random, up to
/// `within`; the cluster extends each TTL by that much. The delay has a minimum, so that the new leader
/// serves other requests first. `fraction` in `[0, 1)` is the jitter.
pub(super) fn failover_delay(within: Duration, fraction: f64) -> Duration {
    let within = within.min(FAILOVER_DELAY_MAX);
    let earliest = (within / 2).min(Duration::from_millis(SESSION_RESUME_DELAY_MS_MAX));
    earliest + (within - earliest).mul_f64(fraction)
}

/// The delay before resuming at the same leader, or before a retry. It is at most 100 ms at first, less for a
/// short TTL, and grows with each failure. `fraction` in `[0, 1)` is the jitter.
pub(crate) fn resume_delay(failures: u32, ttl: Duration, fraction: f64) -> Duration {
    let first = Duration::from_millis(100).min(ttl / 30);
    if failures == 0 {
        return first.mul_f64(fraction);
    }
    let grown = first.saturating_mul(1 << failures.min(10));
    jittered(grown.min(PATIENCE).min(keepalive(ttl)), fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(9);

    #[derive(Clone, Copy)]
    enum Step {
        Opened,
        Sent,
        KeptAlive,
        Lost,
        Fenced,
        Closed,
    }

    #[test]
    fn each_event_updates_the_state_and_the_confirmed_time() {
        use SessionState as S;
        use Step::{Closed, Fenced, KeptAlive, Lost, Opened, Sent};
        let start = Instant::now();
        let second = |n: u64| start + Duration::from_secs(n);
        // The steps, each with its time in seconds; then the expected state and `confirmed_until` in seconds.
        type Case = (&'static str, &'static [(u64, Step)], S, u64);
        let cases: &[Case] = &[
            ("the session is not open yet", &[], S::Connecting, 0),
            (
                "the TTL counts from when the open request was sent",
                &[(1, Opened)],
                S::Ready,
                10,
            ),
            (
                "a keepalive without a response confirms nothing",
                &[(1, Opened), (4, Sent)],
                S::Ready,
                10,
            ),
            (
                "after a response, the TTL counts from the keepalive's send time",
                &[(1, Opened), (4, Sent), (6, KeptAlive)],
                S::Ready,
                13,
            ),
            (
                "one response confirms the older of two keepalives",
                &[(1, Opened), (4, Sent), (7, Sent), (8, KeptAlive)],
                S::Ready,
                13,
            ),
            (
                "an extra response confirms nothing",
                &[(1, Opened), (6, KeptAlive)],
                S::Ready,
                10,
            ),
            (
                "a lost stream puts the session in jeopardy",
                &[(1, Opened), (4, Sent), (5, Lost), (6, Lost)],
                S::Jeopardy { since: second(5) },
                10,
            ),
            ("resumed", &[(1, Opened), (5, Lost), (7, Opened)], S::Ready, 16),
            (
                "a response on the old stream does not count for the new one",
                &[(1, Opened), (4, Sent), (5, Lost), (7, Opened), (8, KeptAlive)],
                S::Ready,
                16,
            ),
            ("a loss before opening is ignored", &[(1, Lost)], S::Connecting, 0),
            (
                "the fenced state is final",
                &[(1, Opened), (2, Fenced), (3, Opened), (4, Lost), (5, Closed)],
                S::Fenced,
                10,
            ),
            (
                "the closed state is final",
                &[(1, Opened), (2, Closed), (3, Opened), (4, Fenced)],
                S::Closed,
                10,
            ),
        ];
        for (name, steps, state, confirmed) in cases {
            let mut tracker = SessionTracker::new(start, start);
            for (at, step) in *steps {
                match step {
                    Opened => tracker.on_opened(second(*at), TTL),
                    Sent => tracker.on_keepalive_sent(second(*at)),
                    KeptAlive => tracker.on_keepalive_ack(second(*at), TTL),
                    Lost => tracker.on_stream_lost(second(*at)),
                    Fenced => tracker.on_fenced(),
                    Closed => tracker.on_closed(),
                }
            }
            assert_eq!(tracker.state(), *state, "{name}");
            assert_eq!(tracker.confirmed_until(), second(*confirmed), "{name}");
        }
    }

    #[test]
    fn keepalives_are_due_after_a_third_of_the_ttl_and_overdue_after_two_thirds() {
        let start = Instant::now();
        let mut tracker = SessionTracker::new(start, start);
        tracker.on_opened(start, TTL);
        assert_eq!(
            (tracker.next_keepalive_at(), tracker.response_deadline()),
            (start + TTL / 3, None)
        );
        tracker.on_keepalive_sent(start + TTL / 3);
        tracker.on_keepalive_sent(start + TTL * 2 / 3);
        assert_eq!(
            (tracker.next_keepalive_at(), tracker.response_deadline()),
            (start + TTL, Some(start + TTL))
        );
        tracker.on_keepalive_ack(start + TTL, TTL);
        assert_eq!(tracker.response_deadline(), Some(start + TTL * 4 / 3));
    }

    #[test]
    fn a_granted_ttl_that_is_out_of_range_is_clamped() {
        let start = Instant::now();
        for (granted, want) in [
            (Duration::ZERO, Duration::from_secs(1)),
            (Duration::MAX, Duration::from_secs(86_400)),
        ] {
            let mut tracker = SessionTracker::new(start, start);
            tracker.on_opened(start, granted);
            // A third of the TTL, in whole ticks.
            let due = start + want / TICKS_PER_TTL * (TICKS_PER_TTL / 3);
            assert_eq!(
                (tracker.next_keepalive_at(), tracker.confirmed_until()),
                (due, start + want)
            );
            tracker.on_keepalive_sent(start);
            tracker.on_keepalive_ack(start, granted);
            assert_eq!(tracker.confirmed_until(), start + want);
        }
    }

    #[test]
    fn resume_and_failover_delays_are_jittered_and_capped() {
        let millis = |failures, ttl_ms, fraction| {
            resume_delay(failures, Duration::from_millis(ttl_ms), fraction).as_millis()
        };
        assert_eq!(
            [
                millis(0, 1_000, 1.0),
                millis(0, 10_000, 1.0),
                millis(0, 10_000, 0.5)
            ],
            [33, 100, 50]
        );
        assert_eq!(
            [
                millis(3, 1_000, 1.0),
                millis(2, 60_000, 1.0),
                millis(u32::MAX, 60_000, 1.0)
            ],
            [166, 400, 500]
        );
        assert_eq!(millis(9, 60_000, 0.0), 250);
        let failover =
            |within_ms, fraction| failover_delay(Duration::from_millis(within_ms), fraction).as_millis();
        assert_eq!(
            [
                failover(0, 0.9),
                failover(10, 0.0),
                failover(450, 0.0),
                failover(450, 0.5),
                failover(u64::MAX, 1.0)
            ],
            [0, 5, 50, 250, 60_000]
        );
    }
}
