//! Shortens the waits of a path search as a worker's deadline nears.
//!
//! After lost packets TCP resends too late, so only a new connection can renew the session in time.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Pace {
    deadlines: Mutex<BTreeSet<Instant>>,
}

impl Pace {
    pub(crate) fn move_deadline(&self, from: Option<Instant>, to: Instant) {
        let mut deadlines = self.deadlines_after(Instant::now());
        if let Some(from) = from {
            deadlines.remove(&from);
        }
        deadlines.insert(to);
    }

    /// Allows half of the time until the next deadline. After a deadline, haste saves no item.
    pub(super) fn limit(&self, wait: Duration) -> Duration {
        let now = Instant::now();
        let next = self.deadlines_after(now).first().copied();
        next.map_or(wait, |deadline| wait.min((deadline - now) / 2))
    }

    pub(super) fn has_deadline(&self) -> bool {
        !self.deadlines_after(Instant::now()).is_empty()
    }

    fn deadlines_after(&self, now: Instant) -> MutexGuard<'_, BTreeSet<Instant>> {
        let mut deadlines = self.deadlines.lock().unwrap_or_else(PoisonError::into_inner);
        while deadlines.first().is_some_and(|deadline| *deadline <= now) {
            deadlines.pop_first();
        }
        deadlines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_next_deadline_limits_a_wait_until_it_moves_or_passes() {
        let (pace, start, second) = (Pace::default(), Instant::now(), Duration::from_secs(1));
        assert_eq!(pace.limit(5 * second), 5 * second);
        pace.move_deadline(None, start + 4 * second);
        pace.move_deadline(None, start + 12 * second);
        assert_eq!(pace.limit(5 * second), 2 * second);
        pace.move_deadline(Some(start + 4 * second), start + 8 * second);
        assert_eq!(pace.limit(5 * second), 4 * second);
        tokio::time::advance(12 * second).await;
        assert_eq!(pace.limit(5 * second), 5 * second);
    }
}
