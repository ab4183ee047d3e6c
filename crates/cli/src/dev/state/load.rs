//! Statistics of the simulated requests: counts, write rate, and intervals between acknowledged writes.

use std::collections::VecDeque;
use std::time::Duration;

use crate::dev::monotonic_time::MonotonicTime;

/// How many of the latest intervals are kept: about 20 seconds of writes.
const ACK_INTERVALS_MAX: usize = 4_096;
const RATE_WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(in crate::dev) struct RequestStats {
    pub(in crate::dev) sent: u64,
    pub(in crate::dev) acknowledged: u64,
    pub(in crate::dev) failed: u64,
    pub(in crate::dev) reads_completed: u64,
    pub(in crate::dev) reads_failed: u64,
    pub(in crate::dev) last_acknowledged: Option<MonotonicTime>,
    /// Where the first interval begins, so that a failover before any acknowledgement is measured too.
    first_sent_at: Option<MonotonicTime>,
    intervals: VecDeque<AckInterval>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::dev) struct AckInterval {
    pub(in crate::dev) end: MonotonicTime,
    pub(in crate::dev) length: Duration,
}

impl RequestStats {
    pub(super) fn send(&mut self, at: MonotonicTime) {
        self.sent += 1;
        self.first_sent_at.get_or_insert(at);
    }

    pub(super) fn acknowledge(&mut self, at: MonotonicTime) {
        self.acknowledged += 1;
        if let Some(last) = self.last_acknowledged.or(self.first_sent_at) {
            if self.intervals.len() == ACK_INTERVALS_MAX {
                self.intervals.pop_front();
            }
            self.intervals.push_back(AckInterval {
                end: at,
                length: at.since(last),
            });
        }
        self.last_acknowledged = Some(at);
    }

    pub(in crate::dev) fn in_flight(&self) -> u64 {
        self.sent.saturating_sub(self.acknowledged + self.failed)
    }

    /// Acknowledged writes per second, over the last [`RATE_WINDOW`].
    pub(in crate::dev) fn rate(&self, now: MonotonicTime) -> f64 {
        let start = now.minus(RATE_WINDOW);
        let newest_first = self.intervals.iter().rev();
        let recent = newest_first.take_while(|interval| interval.end > start).count();
        recent as f64 / RATE_WINDOW.as_secs_f64()
    }

    /// The longest interval that ended after `start` and began no later than `end`.
    pub(super) fn longest_interval(&self, start: MonotonicTime, end: MonotonicTime) -> Option<AckInterval> {
        let first = self.intervals.partition_point(|interval| interval.end <= start);
        let first_past_end = self.intervals.partition_point(|interval| interval.end <= end);
        // The first interval that ends after `end` began before it, so it counts too.
        let to = (first_past_end + 1).min(self.intervals.len());
        let intervals = self.intervals.range(first.min(to)..to);
        intervals.copied().max_by_key(|interval| interval.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::test_support::ms;

    #[test]
    fn the_wait_for_the_first_acknowledgement_counts() {
        let mut load = RequestStats::default();
        load.send(ms(100));
        load.send(ms(105));
        load.acknowledge(ms(900));
        let found = load.longest_interval(ms(110), ms(200)).unwrap();
        assert_eq!(found.length, Duration::from_millis(800));
    }

    #[test]
    fn longest_interval_is_chosen_among_those_that_overlap_the_range() {
        let mut load = RequestStats::default();
        for at in [100, 105, 400, 405, 460, 465] {
            load.acknowledge(ms(at));
        }
        let cases = [
            ("the range covers all intervals", 0, 1_000, Some((400, 295))),
            (
                "an interval that ends at `start` is excluded",
                400,
                1_000,
                Some((460, 55)),
            ),
            ("one may begin before `start`", 399, 1_000, Some((400, 295))),
            ("one may end after `end`", 101, 200, Some((400, 295))),
            (
                "an interval that begins after `end` is excluded",
                101,
                104,
                Some((105, 5)),
            ),
            ("only the last interval is in range", 460, 1_000, Some((465, 5))),
            ("no interval ends after `start`", 465, 1_000, None),
        ];
        for (name, start, end, want) in cases {
            let found = load
                .longest_interval(ms(start), ms(end))
                .map(|interval| (interval.end, interval.length));
            let want = want.map(|(end, length)| (ms(end), Duration::from_millis(length)));
            assert_eq!(found, want, "{name}");
        }
    }

    #[test]
    fn old_intervals_are_evicted_while_counters_and_rate_stay_correct() {
        let mut load = RequestStats {
            sent: 10_001,
            failed: 1,
            ..RequestStats::default()
        };
        for at in 0..10_000 {
            load.acknowledge(ms(at * 5));
        }
        assert_eq!(
            (load.intervals.len(), load.acknowledged, load.in_flight()),
            (ACK_INTERVALS_MAX, 10_000, 0)
        );
        let rate = load.rate(ms(9_999 * 5));
        assert!((199.0..=201.0).contains(&rate), "{rate}");
    }
}
