//! Delays the next balancer search after one that found nothing to move.

use std::collections::BTreeMap;

use quorate_coordinator::WorkKind;
use quorate_types::LogTime;

use crate::limits::RESCAN_MS;
use crate::profile::Utilization;

/// The longest delay, reached after many searches that saw the same [`UtilizationRanges`]. A state change
/// that does not affect them waits at most this long.
const BACKOFF_MS_MAX: u64 = 32_000;

/// The lowest and highest utilization, for each kind of assignment that may need balancing.
pub(crate) type UtilizationRanges = BTreeMap<WorkKind, (Utilization, Utilization)>;

/// When to search again. Some loads never become even, such as three assignments on two workers, and a search
/// takes tens of milliseconds.
#[derive(Debug, Default)]
pub(crate) struct BalanceBackoff {
    last_search_at: LogTime,
    last_ranges: UtilizationRanges,
    /// The delay while the utilization ranges stay the same.
    delay_ms: u64,
    /// When the delay ends; `None` unless a search is being delayed.
    pub(crate) ends_at: Option<LogTime>,
}

impl BalanceBackoff {
    pub(crate) fn should_search(&mut self, now: LogTime, unbalanced: &UtilizationRanges) -> bool {
        let delay_ms = match *unbalanced == self.last_ranges {
            true => self.delay_ms,
            false => self.delay_ms.min(RESCAN_MS),
        };
        let end = LogTime(self.last_search_at.0.saturating_add(delay_ms));
        self.ends_at = (!unbalanced.is_empty() && now < end).then_some(end);
        !unbalanced.is_empty() && self.ends_at.is_none()
    }

    pub(crate) fn back_off(&mut self, now: LogTime, unbalanced: UtilizationRanges) {
        self.delay_ms = match unbalanced == self.last_ranges {
            true => (2 * self.delay_ms).clamp(RESCAN_MS, BACKOFF_MS_MAX),
            false => RESCAN_MS,
        };
        (self.last_search_at, self.last_ranges) = (now, unbalanced);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_while_searches_find_nothing_and_nothing_changes() {
        let ranges = |highest| {
            UtilizationRanges::from([(WorkKind::QuerySegment, (Utilization(1), Utilization(highest)))])
        };
        let mut backoff = BalanceBackoff::default();
        let mut now = LogTime(5_000);
        for want_ms in [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 32_000] {
            assert!(backoff.should_search(now, &ranges(2)));
            backoff.back_off(now, ranges(2));
            let end = LogTime(now.0 + want_ms);
            assert!(!backoff.should_search(LogTime(end.0 - 1), &ranges(2)));
            assert_eq!(backoff.ends_at, Some(end));
            now = end;
        }
        backoff.should_search(now, &ranges(2));
        backoff.back_off(now, ranges(2));
        assert!(!backoff.should_search(LogTime(now.0 + RESCAN_MS - 1), &ranges(3)));
        assert!(
            backoff.should_search(LogTime(now.0 + RESCAN_MS), &ranges(3)),
            "changed ranges shorten the delay"
        );
        assert!(!backoff.should_search(LogTime(now.0 + BACKOFF_MS_MAX), &UtilizationRanges::new()));
        assert_eq!(backoff.ends_at, None, "a balanced cluster schedules no search");
    }
}
