//! Delays the next balancer search after one that found nothing to move.

use std::collections::BTreeMap;

use quorate_coordinator::WorkKind;
use quorate_types::LogTime;

use crate::profile::Utilization;

const BACKOFF_MS: u64 = 1_000;
/// The longest delay, reached after many searches that saw the same [`Extremes`]. A state change that does
/// not affect them waits at most this long.
const BACKOFF_MS_MAX: u64 = 32_000;

/// The lowest and highest utilization, for each kind of assignment that is unbalanced.
pub(crate) type Extremes = BTreeMap<WorkKind, (Utilization, Utilization)>;

/// When to search again. Some loads never become even, such as three assignments on two workers, and a search
/// takes tens of milliseconds.
#[derive(Debug, Default)]
pub(crate) struct BalanceBackoff {
    /// When the last search found nothing, and the extremes that it saw.
    since: LogTime,
    seen: Extremes,
    /// The delay while the extremes stay the same.
    delay_ms: u64,
    /// When the delay ends; `None` unless a search is being delayed.
    pub(crate) due: Option<LogTime>,
}

impl BalanceBackoff {
    pub(crate) fn should_search(&mut self, now: LogTime, uneven: &Extremes) -> bool {
        let delay_ms = match *uneven == self.seen {
            true => self.delay_ms,
            false => self.delay_ms.min(BACKOFF_MS),
        };
        let end = LogTime(self.since.0.saturating_add(delay_ms));
        self.due = (!uneven.is_empty() && now < end).then_some(end);
        !uneven.is_empty() && self.due.is_none()
    }

    pub(crate) fn found_nothing(&mut self, now: LogTime, uneven: Extremes) {
        self.delay_ms = match uneven == self.seen {
            true => (2 * self.delay_ms).clamp(BACKOFF_MS, BACKOFF_MS_MAX),
            false => BACKOFF_MS,
        };
        (self.since, self.seen) = (now, uneven);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_while_searches_find_nothing_and_nothing_changes() {
        let seen =
            |highest| Extremes::from([(WorkKind::QuerySegment, (Utilization(1), Utilization(highest)))]);
        let mut backoff = BalanceBackoff::default();
        let mut now = LogTime(5_000);
        for want_ms in [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 32_000] {
            assert!(backoff.should_search(now, &seen(2)));
            backoff.found_nothing(now, seen(2));
            let end = LogTime(now.0 + want_ms);
            assert!(!backoff.should_search(LogTime(end.0 - 1), &seen(2)));
            assert_eq!(backoff.due, Some(end));
            now = end;
        }
        backoff.should_search(now, &seen(2));
        backoff.found_nothing(now, seen(2));
        assert!(!backoff.should_search(LogTime(now.0 + BACKOFF_MS - 1), &seen(3)));
        assert!(
            backoff.should_search(LogTime(now.0 + BACKOFF_MS), &seen(3)),
            "changed extremes shorten the delay"
        );
        assert!(!backoff.should_search(LogTime(now.0 + BACKOFF_MS_MAX), &Extremes::new()));
        assert_eq!(backoff.due, None, "a balanced cluster schedules no search");
    }
}
