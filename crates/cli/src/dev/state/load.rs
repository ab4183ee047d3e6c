//! Statistics of the simulated requests: counts, the write rate, and the gaps between acknowledged writes.

use std::collections::VecDeque;
use std::time::Duration;

use crate::dev::monotonic_time::MonotonicTime;

/// How many of the latest gaps are kept: about 20 seconds of writes.
const GAPS_MAX: usize = 4_096;
const RATE_WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(in crate::dev) struct RequestStats {
    pub(in crate::dev) sent: u64,
    pub(in crate::dev) acknowledged: u64,
    pub(in crate::dev) failed: u64,
    /// Reads that succeeded.
    pub(in crate::dev) reads: u64,
    pub(in crate::dev) reads_failed: u64,
    pub(in crate::dev) last_acknowledged: Option<MonotonicTime>,
    gaps: VecDeque<Gap>,
}

/// The time between two consecutive acknowledgements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::dev) struct Gap {
    pub(in crate::dev) end: MonotonicTime,
    pub(in crate::dev) length: Duration,
}

impl RequestStats {
    pub(super) fn acknowledge(&mut self, at: MonotonicTime) {
        self.acknowledged += 1;
        if let Some(last) = self.last_acknowledged {
            if self.gaps.len() == GAPS_MAX {
                self.gaps.pop_front();
            }
            self.gaps.push_back(Gap {
                end: at,
                length: at.since(last),
            });
        }
        self.last_acknowledged = Some(at);
    }

    /// The number of writes in flight.
    pub(in crate::dev) fn waiting(&self) -> u64 {
        self.sent.saturating_sub(self.acknowledged + self.failed)
    }

    /// Acknowledged writes per second, over the last [`RATE_WINDOW`].
    pub(in crate::dev) fn rate(&self, now: MonotonicTime) -> f64 {
        let since = now.before(RATE_WINDOW);
        let recent = self.gaps.iter().rev().take_while(|gap| gap.end > since).count();
        recent as f64 / RATE_WINDOW.as_secs_f64()
    }

    /// The longest gap that ended after `since` and began no later than `until`.
    pub(super) fn longest_gap(&self, since: MonotonicTime, until: MonotonicTime) -> Option<Gap> {
        let after = self.gaps.partition_point(|gap| gap.end <= since);
        let later = self.gaps.partition_point(|gap| gap.end <= until);
        // The first gap that ends after `until` began before it, so it counts too.
        let to = (later + 1).min(self.gaps.len());
        let gaps = self.gaps.range(after.min(to)..to);
        gaps.copied().max_by_key(|gap| gap.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::example::ms;

    #[test]
    fn longest_gap_is_chosen_among_those_that_overlap_the_range() {
        let mut load = RequestStats::default();
        for at in [100, 105, 400, 405, 460, 465] {
            load.acknowledge(ms(at));
        }
        let cases = [
            ("the range covers all gaps", 0, 1_000, Some((400, 295))),
            (
                "a gap that ends at `since` is excluded",
                400,
                1_000,
                Some((460, 55)),
            ),
            ("a gap may begin before `since`", 399, 1_000, Some((400, 295))),
            ("a gap may end after `until`", 101, 200, Some((400, 295))),
            (
                "a gap that begins after `until` is excluded",
                101,
                104,
                Some((105, 5)),
            ),
            ("only the last gap is in range", 460, 1_000, Some((465, 5))),
            ("no gap ends after `since`", 465, 1_000, None),
        ];
        for (name, since, until, want) in cases {
            let found = load
                .longest_gap(ms(since), ms(until))
                .map(|gap| (gap.end, gap.length));
            let want = want.map(|(end, length)| (ms(end), Duration::from_millis(length)));
            assert_eq!(found, want, "{name}");
        }
    }

    #[test]
    fn old_gaps_are_evicted_while_counters_and_rate_stay_correct() {
        let mut load = RequestStats {
            sent: 10_001,
            failed: 1,
            ..RequestStats::default()
        };
        for at in 0..10_000 {
            load.acknowledge(ms(at * 5));
        }
        assert_eq!(
            (load.gaps.len(), load.acknowledged, load.waiting()),
            (GAPS_MAX, 10_000, 0)
        );
        let rate = load.rate(ms(9_999 * 5));
        assert!((199.0..=201.0).contains(&rate), "{rate}");
    }
}
