//! The clock for issuing tokens and checking their age.
//!
//! One replica issues a token and another checks its age, so their wall clocks alone would reject fresh
//! tokens under clock skew. The leader's clock is the common reference: a token is dated by the later of
//! the local clock and the leader's, and its age is measured by the earlier of the two.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_host::Clock;
use quorate_kv::KvCommand;
use quorate_machine::Command;
use quorate_types::Term;
use tokio::time::Instant;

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
        let (taken_at, term) = (Instant::now(), replica.header_fields().term);
        let latest = *self.sample();
        if latest.is_some_and(|sample| sample.term == term && sample.taken_at.elapsed() < SAMPLE_EVERY) {
            return;
        }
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
        self.sample.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
