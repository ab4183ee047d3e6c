//! The states of a session and the timing of its keepalives, as a pure state machine.
//!
//! [`SessionTracker::confirmed_until`] counts from when an acknowledged keepalive was *sent*, because the
//! cluster restarted its timer later than that.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_types::limits::{OTHERS_FIRST_MS_MAX, SESSION_TTL_MS_MAX, SESSION_TTL_MS_MIN};
use tokio::time::Instant;

/// The state of a session. See [`crate::Session`] for what a worker may do in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// The session is not open yet and has no epoch.
    Connecting,
    /// The cluster confirms the session.
    Ready,
    /// The client has lost its stream to the leader and is trying to resume the session.
    Jeopardy {
        /// When the last stream was lost.
        since: Instant,
    },
    /// The session has ended, and its work has been or will be reassigned.
    Fenced,
    /// The session was closed, or this client no longer keeps it alive.
    Closed,
}

/// The state of a session, and its keepalives in flight.
#[derive(Debug)]
pub(super) struct SessionTracker {
    state: SessionState,
    ttl: Duration,
    /// When the keep-alives were sent that are not answered yet, oldest first.
    unanswered: VecDeque<Instant>,
    sent: Instant,
    confirmed: Instant,
    /// From where [`MOMENTS_PER_TTL`] are counted; the same for all sessions of a client.
    origin: Instant,
}

/// Keep-alives leave at so many moments in each time to live, and those of a client's other sessions at the same ones. So a connection that carries
/// hundreds of sessions wakes both ends less often.
const MOMENTS_PER_TTL: u32 = 30;

impl SessionTracker {
    pub(super) fn new(now: Instant, origin: Instant) -> Self {
        Self {
            state: SessionState::Connecting,
            ttl: Duration::ZERO,
            unanswered: VecDeque::new(),
            sent: now,
            confirmed: now,
            origin,
        }
    }

    pub(super) fn state(&self) -> SessionState {
        self.state
    }

    /// The session was opened or resumed; the request for it was sent at `sent`.
    pub(super) fn opened(&mut self, sent: Instant, ttl: Duration) {
        if self.is_over() {
            return;
        }
        self.state = SessionState::Ready;
        self.ttl = sane(ttl);
        self.unanswered.clear();
        self.sent = sent;
        self.confirmed = sent;
    }

    /// A keep-alive leaves.
    pub(super) fn sent(&mut self, now: Instant) {
        self.sent = now;
        self.unanswered.push_back(now);
    }

    /// A keep-alive was answered: the oldest, since answers come in order.
    pub(super) fn kept(&mut self, ttl: Duration) {
        if let Some(sent) = self.unanswered.pop_front() {
            self.confirmed = sent;
            self.ttl = sane(ttl);
        }
    }

    /// The stream is gone.
    pub(super) fn lost(&mut self, now: Instant) {
        self.unanswered.clear();
        if self.state == SessionState::Ready {
            self.state = SessionState::Jeopardy { since: now };
        }
    }

    /// The cluster says that the session is over.
    pub(super) fn fenced(&mut self) {
        if !self.is_over() {
            self.state = SessionState::Fenced;
        }
    }

    /// The worker ended it.
    pub(super) fn closed(&mut self) {
        if !self.is_over() {
            self.state = SessionState::Closed;
        }
    }

    /// When the next keep-alive is due.
    pub(super) fn due(&self) -> Instant {
        let due = self.sent + self.ttl / 3;
        let step = (self.ttl / MOMENTS_PER_TTL).max(Duration::from_millis(1));
        let past_moment = due.saturating_duration_since(self.origin).as_nanos() % step.as_nanos();
        due - Duration::from_nanos(u64::try_from(past_moment).unwrap_or_default())
    }

    /// When a stream that does not answer keep-alives is given up; `None` while all are answered.
    pub(super) fn overdue(&self) -> Option<Instant> {
        self.unanswered.front().map(|sent| *sent + self.ttl * 2 / 3)
    }

    pub(super) fn confirmed_until(&self) -> Instant {
        self.confirmed + self.ttl
    }

    fn is_over(&self) -> bool {
        matches!(self.state, SessionState::Fenced | SessionState::Closed)
    }
}

/// No cluster has so many sessions that they need longer to come back.
const MOVING_MAX: Duration = Duration::from_secs(60);

/// A ttl as the cluster may grant it: a wrong one must neither make keep-alives spin nor overflow the clock.
fn sane(ttl: Duration) -> Duration {
    ttl.clamp(
        Duration::from_millis(SESSION_TTL_MS_MIN),
        Duration::from_millis(SESSION_TTL_MS_MAX),
    )
}

/// How long to wait before the session is resumed at a new leader, to whom all workers come: some time `within` what the cluster said, by which it
/// lets each session live longer then, but not at its very beginning; `fraction` in `[0, 1)`.
pub(super) fn moving_delay(within: Duration, fraction: f64) -> Duration {
    let within = within.min(MOVING_MAX);
    let others_first = (within / 2).min(Duration::from_millis(OTHERS_FIRST_MS_MAX));
    others_first + (within - others_first).mul_f64(fraction)
}

/// How long to wait before the session is resumed at the same leader, or tried again: up to a tenth of a second at first, less for
/// a short ttl, more with each failure; `fraction` in `[0, 1)`.
pub(super) fn resume_delay(failures: u32, ttl: Duration, fraction: f64) -> Duration {
    let first = Duration::from_millis(100).min(ttl / 30);
    let grown = first.saturating_mul(1 << failures.min(10));
    grown.min(Duration::from_secs(1)).min(ttl / 6).mul_f64(fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(9);

    #[derive(Clone, Copy)]
    enum Step {
        Opened,
        Sent,
        Kept,
        Lost,
        Fenced,
        Closed,
    }

    #[test]
    fn states_and_what_is_confirmed() {
        use SessionState as S;
        use Step::{Closed, Fenced, Kept, Lost, Opened, Sent};
        let start = Instant::now();
        let second = |n: u64| start + Duration::from_secs(n);
        // Steps at seconds; the state, and the second up to which the session is confirmed.
        type Case = (&'static str, &'static [(u64, Step)], S, u64);
        let cases: &[Case] = &[
            ("before it is opened", &[], S::Connecting, 0),
            (
                "opening confirms from when it was sent",
                &[(1, Opened)],
                S::Ready,
                10,
            ),
            (
                "sending confirms nothing",
                &[(1, Opened), (4, Sent)],
                S::Ready,
                10,
            ),
            (
                "the answer confirms from the sending",
                &[(1, Opened), (4, Sent), (6, Kept)],
                S::Ready,
                13,
            ),
            (
                "one answer confirms the oldest of two",
                &[(1, Opened), (4, Sent), (7, Sent), (8, Kept)],
                S::Ready,
                13,
            ),
            (
                "an answer too many confirms nothing",
                &[(1, Opened), (6, Kept)],
                S::Ready,
                10,
            ),
            (
                "a lost stream",
                &[(1, Opened), (4, Sent), (5, Lost), (6, Lost)],
                S::Jeopardy { since: second(5) },
                10,
            ),
            ("resumed", &[(1, Opened), (5, Lost), (7, Opened)], S::Ready, 16),
            (
                "an answer of the old stream's does not count for the new",
                &[(1, Opened), (4, Sent), (5, Lost), (7, Opened), (8, Kept)],
                S::Ready,
                16,
            ),
            ("lost before it was opened", &[(1, Lost)], S::Connecting, 0),
            (
                "fenced is the end",
                &[(1, Opened), (2, Fenced), (3, Opened), (4, Lost), (5, Closed)],
                S::Fenced,
                10,
            ),
            (
                "closed is the end",
                &[(1, Opened), (2, Closed), (3, Opened), (4, Fenced)],
                S::Closed,
                10,
            ),
        ];
        for (name, steps, state, confirmed) in cases {
            let mut tracker = SessionTracker::new(start, start);
            for (at, step) in *steps {
                match step {
                    Opened => tracker.opened(second(*at), TTL),
                    Sent => tracker.sent(second(*at)),
                    Kept => tracker.kept(TTL),
                    Lost => tracker.lost(second(*at)),
                    Fenced => tracker.fenced(),
                    Closed => tracker.closed(),
                }
            }
            assert_eq!(tracker.state(), *state, "{name}");
            assert_eq!(tracker.confirmed_until(), second(*confirmed), "{name}");
        }
    }

    #[test]
    fn keep_alives_every_third_and_patience_for_two() {
        let start = Instant::now();
        let mut tracker = SessionTracker::new(start, start);
        tracker.opened(start, TTL);
        assert_eq!((tracker.due(), tracker.overdue()), (start + TTL / 3, None));
        tracker.sent(start + TTL / 3);
        tracker.sent(start + TTL * 2 / 3);
        assert_eq!(
            (tracker.due(), tracker.overdue()),
            (start + TTL, Some(start + TTL))
        );
        tracker.kept(TTL);
        assert_eq!(tracker.overdue(), Some(start + TTL * 4 / 3));
    }

    #[test]
    fn a_hostile_ttl_neither_spins_nor_overflows() {
        let start = Instant::now();
        for (granted, want) in [
            (Duration::ZERO, Duration::from_secs(1)),
            (Duration::MAX, Duration::from_secs(86_400)),
        ] {
            let mut tracker = SessionTracker::new(start, start);
            tracker.opened(start, granted);
            // A third of it, in whole moments.
            let due = start + want / MOMENTS_PER_TTL * (MOMENTS_PER_TTL / 3);
            assert_eq!((tracker.due(), tracker.confirmed_until()), (due, start + want));
            tracker.sent(start);
            tracker.kept(granted);
            assert_eq!(tracker.confirmed_until(), start + want);
        }
    }

    #[test]
    fn resume_delays_in_milliseconds() {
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
                millis(3, 60_000, 1.0),
                millis(u32::MAX, 60_000, 1.0)
            ],
            [166, 800, 1000]
        );
        assert_eq!(millis(9, 60_000, 0.0), 0);
        let moving =
            |within_ms, fraction| moving_delay(Duration::from_millis(within_ms), fraction).as_millis();
        assert_eq!(
            [
                moving(0, 0.9),
                moving(10, 0.0),
                moving(450, 0.0),
                moving(450, 0.5),
                moving(u64::MAX, 1.0)
            ],
            [0, 5, 50, 250, 60_000]
        );
    }
}
