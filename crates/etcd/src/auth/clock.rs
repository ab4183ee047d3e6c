//! The clock for issuing tokens and checking their age.
//!
//! One replica issues a token and another checks its age, so their wall clocks alone would reject fresh
//! tokens under clock skew. The leader's clock is the common reference: a token is dated by the later of
//! the local clock and the leader's, and its age is measured by the earlier of the two.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::Clock;
use quorate_kv::KvCommand;
use quorate_machine::Command;
use quorate_types::Term;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::replica_api::ReplicaApi;

/// The largest correction for skew. The leader's time in the log never goes back, so without this limit one
/// wrong clock could make tokens last for ever.
const SKEW_MAX_MS: u64 = 3_600_000;
const SAMPLE_VALID_FOR: Duration = Duration::from_secs(10);
/// The minimum interval between samples, because each sample costs a log entry.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

pub(super) struct TokenClock {
    wall: Arc<dyn Clock>,
    sample: Mutex<Option<Sample>>,
    /// Has one permit, so that simultaneous logins share one log entry.
    sampling: Semaphore,
    sampled: Notify,
}

#[derive(Clone, Copy)]
struct Sample {
    leader_ms: u64,
    taken_at: Instant,
    term: Term,
}

impl TokenClock {
    pub(super) fn new(wall: Arc<dyn Clock>) -> Self {
        Self {
            wall,
            sample: Mutex::new(None),
            sampling: Semaphore::new(1),
            sampled: Notify::new(),
        }
    }

    /// The issue time of a new token, in Unix milliseconds.
    pub(super) fn issue_ms(&self) -> u64 {
        let wall_ms = self.wall.unix_ms();
        wall_ms.max(self.leader_ms(wall_ms))
    }

    /// The time at which a token's age is measured.
    pub(super) fn check_ms(&self) -> u64 {
        let wall_ms = self.wall.unix_ms();
        wall_ms.min(self.leader_ms(wall_ms))
    }

    /// Samples the leader's clock. If that fails, the previous sample is used for as long as it is valid.
    pub(super) async fn synchronize<R: ReplicaApi>(&self, replica: &R, deadline: Instant) {
        let (began, term) = (Instant::now(), replica.header_fields().term);
        let is_recent = |sample: Sample| sample.term >= term && began < sample.taken_at + SAMPLE_EVERY;
        loop {
            let sampled = self.sampled.notified();
            if self.sample().is_some_and(is_recent) {
                return;
            }
            let _permit = tokio::select! {
                biased;
                () = sampled => continue,
                permit = self.sampling.acquire() => permit,
                () = sleep_until(deadline) => return,
            };
            return self.take_sample(replica, deadline).await;
        }
    }

    async fn take_sample<R: ReplicaApi>(&self, replica: &R, deadline: Instant) {
        let (taken_at, term) = (Instant::now(), replica.header_fields().term);
        // The leader's time is recorded only in log entries, so propose a no-op. Every version that supports
        // authentication can apply this command.
        let no_op = Command::Kv(KvCommand::ExpireLeases { grants: Vec::new() });
        if Box::pin(replica.propose(no_op, deadline)).await.is_ok()
            && let Ok(image) = replica.read_stale()
        {
            let leader_ms = image.log_time().0;
            *self.sample() = Some(Sample {
                leader_ms,
                taken_at,
                term,
            });
            self.sampled.notify_waiters();
        }
    }

    fn leader_ms(&self, wall_ms: u64) -> u64 {
        let latest = *self.sample();
        let Some(sample) = latest.filter(|sample| sample.taken_at.elapsed() < SAMPLE_VALID_FOR) else {
            return wall_ms;
        };
        let elapsed_ms = u64::try_from(sample.taken_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now_ms = sample.leader_ms.saturating_add(elapsed_ms);
        now_ms.clamp(
            wall_ms.saturating_sub(SKEW_MAX_MS),
            wall_ms.saturating_add(SKEW_MAX_MS),
        )
    }

    fn sample(&self) -> MutexGuard<'_, Option<Sample>> {
        self.sample.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::testing::TestReplica;

    const WALL_MS: u64 = 10 * SKEW_MAX_MS;

    struct FixedClock;

    impl Clock for FixedClock {
        fn unix_ms(&self) -> u64 {
            WALL_MS
        }

        fn monotonic_ns(&self) -> u64 {
            0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clock_skew_is_resolved_in_the_tokens_favour_up_to_a_limit() {
        let clock = TokenClock::new(Arc::new(FixedClock));
        // Each case has the leader's time, the expected `issue_ms` and the expected `check_ms`.
        let cases = [
            (WALL_MS + 5, WALL_MS + 5, WALL_MS),
            (WALL_MS - 5, WALL_MS, WALL_MS - 5),
            (u64::MAX, WALL_MS + SKEW_MAX_MS, WALL_MS),
            (0, WALL_MS, WALL_MS - SKEW_MAX_MS),
        ];
        for (leader_ms, issue_ms, check_ms) in cases {
            *clock.sample() = Some(Sample {
                leader_ms,
                taken_at: Instant::now(),
                term: Term(1),
            });
            assert_eq!(
                (clock.issue_ms(), clock.check_ms()),
                (issue_ms, check_ms),
                "{leader_ms}"
            );
        }
        tokio::time::advance(SAMPLE_VALID_FOR).await;
        assert_eq!(clock.check_ms(), WALL_MS, "the sample is too old");
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_waits_for_the_sample_in_flight_and_replaces_a_cancelled_one() {
        for is_cancelled in [false, true] {
            let (clock, replica) = (TokenClock::new(Arc::new(FixedClock)), TestReplica::new());
            let deadline = Instant::now() + SAMPLE_VALID_FOR;
            let in_flight = clock.sampling.try_acquire().unwrap();
            let mut login = Box::pin(clock.synchronize(&replica, deadline));
            assert!(login.as_mut().now_or_never().is_none());
            if is_cancelled {
                drop(in_flight);
            } else {
                clock.take_sample(&replica, deadline).await;
            }
            login.await;
            assert!(clock.sample().is_some() && Instant::now() < deadline);
        }
    }
}
