//! Issues hybrid timestamps (milliseconds and a counter) from time ranges reserved in the log. No I/O.
//!
//! Every timestamp lies in a range that was reserved for this allocator alone, and is above every timestamp
//! that the allocator issued before. The physical part is the current time ([`super::time`]). If more
//! timestamps are requested than fit in a millisecond, the physical part runs ahead of the clock, at most to
//! the end of the reservation. The caller must confirm leadership before it takes timestamps.

use quorate_types::{ClockReadings, Timestamp};

use super::time::{ClockSkew, PhysicalTime};

/// How far ahead time is reserved. This is also the most that a new leader skips.
const WINDOW_MS: u64 = 3_000;
/// More time is reserved when less than this is left. It is longer than most disk stalls.
const REFILL_BELOW_MS: u64 = 2_000;
/// If timestamps were in use this recently before a leader change, the new leader reserves time at once.
const RECENT_USE_MS: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct Allocator {
    time: PhysicalTime,
    /// The next timestamp, unless the clock has passed it.
    next: u64,
    /// The first timestamp that is not reserved.
    end: u64,
    /// Whether the reserved time is running out.
    is_low: bool,
}

/// What the allocator needs in order to keep issuing timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refill {
    /// Nothing, until more timestamps are requested.
    Nothing,
    /// Reserve time up to this Unix millisecond.
    Reserve(u64),
    /// Check again in a millisecond, because requests have used up the whole window.
    Wait,
}

impl Allocator {
    /// Starts a leader term with nothing reserved. Timestamps before `bound_ms` may already have been issued.
    pub(crate) fn new(bound_ms: u64, clocks: ClockReadings) -> Self {
        let bound = Timestamp::first_of(bound_ms).0;
        Self {
            time: PhysicalTime::new(bound_ms, clocks),
            next: bound,
            end: bound,
            is_low: bound_ms > 0 && bound_ms.saturating_add(RECENT_USE_MS) >= clocks.wall_ms,
        }
    }

    /// Issues no timestamp before `unix_ms`.
    pub(crate) fn skip_to(&mut self, unix_ms: u64) {
        self.time.skip_to(unix_ms);
    }

    /// Takes `count` consecutive timestamps and returns the first, or `None` if they are not all reserved.
    pub(crate) fn take(&mut self, count: u32, clocks: ClockReadings) -> Result<Option<Timestamp>, ClockSkew> {
        let now_ms = self.time.advance(clocks)?;
        let first = self.next.max(Timestamp::first_of(now_ms).0);
        let next = first.saturating_add(count.into());
        let is_reserved = next <= self.end;
        self.is_low |=
            !is_reserved || self.end < Timestamp::first_of(now_ms.saturating_add(REFILL_BELOW_MS)).0;
        if !is_reserved {
            return Ok(None);
        }
        self.next = next;
        Ok(Some(Timestamp(first)))
    }

    /// Whether reserved time is running low, so that [`Self::next_refill`] should be called.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low
    }

    pub(crate) fn next_refill(&mut self, clocks: ClockReadings) -> Refill {
        if !self.is_low {
            return Refill::Nothing;
        }
        let Ok(now_ms) = self.time.advance(clocks) else {
            // The next request gets the clock error.
            self.is_low = false;
            return Refill::Nothing;
        };
        let until_ms = now_ms.saturating_add(WINDOW_MS);
        if Timestamp::first_of(until_ms).0 > self.end {
            Refill::Reserve(until_ms)
        } else {
            Refill::Wait
        }
    }

    /// Adds the reserved range from `from_ms` up to `until_ms`, which may be empty.
    pub(crate) fn add_reservation(&mut self, from_ms: u64, until_ms: u64) {
        let from = Timestamp::first_of(from_ms).0;
        if from > self.end {
            // The gap belongs to another leader, or to a proposal of this one whose result was lost.
            self.next = self.next.max(from);
            self.time.skip_to(from_ms);
        }
        self.end = Timestamp::first_of(until_ms).0;
        self.is_low = until_ms == from_ms;
    }

    pub(crate) fn on_rejected(&mut self) {
        self.is_low = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PER_MS: u64 = Timestamp::PER_MS;
    const START_MS: u64 = 1_000_000;

    fn at(ms: u64) -> ClockReadings {
        ClockReadings {
            wall_ms: START_MS + ms,
            monotonic_ns: ms * 1_000_000,
        }
    }

    /// The milliseconds since the start, and the logical part.
    fn parts(taken: Result<Option<Timestamp>, ClockSkew>) -> Option<(u64, u64)> {
        let first = taken.expect("clocks that agree")?;
        Some((first.physical_ms() - START_MS, first.logical()))
    }

    /// An allocator that has reserved its first three seconds.
    fn with_reservation() -> Allocator {
        let mut allocator = Allocator::new(0, at(0));
        allocator.add_reservation(0, START_MS + 3_000);
        allocator
    }

    #[test]
    fn timestamps_increase_and_stay_within_the_reserved_range() {
        let whole_ms = 1 << 18;
        // Columns: the time in ms, the count, and the first timestamp as (ms, logical part).
        let cases = [
            (0, 1, Some((0, 0))),
            (0, 5, Some((0, 1))),
            (0, 1, Some((0, 6))),
            (7, 2, Some((7, 0))),
            // This request spills into the next millisecond.
            (7, whole_ms, Some((7, 2))),
            (7, 1, Some((8, 2))),
            (8, 1, Some((8, 3))),
            (2_998, whole_ms, Some((2_998, 0))),
            (2_998, whole_ms, Some((2_999, 0))),
            (2_998, 1, None),
            (3_000, 1, None),
        ];
        let mut allocator = with_reservation();
        for (ms, count, want) in cases {
            assert_eq!(parts(allocator.take(count, at(ms))), want, "{count} at {ms}");
        }
        allocator.add_reservation(START_MS + 3_000, START_MS + 6_000);
        assert_eq!(parts(allocator.take(1, at(3_000))), Some((3_000, 0)));
    }

    #[test]
    fn time_is_reserved_ahead_only_while_timestamps_are_in_use() {
        let mut allocator = with_reservation();
        let need = |allocator: &mut Allocator, ms| match allocator.next_refill(at(ms)) {
            Refill::Reserve(until_ms) => Some(until_ms - START_MS),
            Refill::Nothing => None,
            Refill::Wait => Some(0),
        };
        assert_eq!(need(&mut allocator, 2_900), None, "no timestamp was requested");
        assert!(allocator.take(1, at(1_000)).is_ok());
        assert_eq!(need(&mut allocator, 1_000), None);
        assert!(allocator.take(1, at(1_001)).is_ok());
        assert_eq!(need(&mut allocator, 1_001), Some(4_001));
        allocator.add_reservation(START_MS + 3_000, START_MS + 4_001);
        assert_eq!(need(&mut allocator, 1_500), None);
        assert_eq!(parts(allocator.take(1, at(90_000))), None, "range expired");
        assert_eq!(need(&mut allocator, 90_000), Some(93_000));
        allocator.on_rejected();
        assert_eq!(need(&mut allocator, 90_000), None);
    }

    #[test]
    fn an_exhausted_window_waits_for_the_clock() {
        let mut allocator = with_reservation();
        while allocator.take(1 << 18, at(0)).expect("no clock skew").is_some() {}
        assert_eq!(allocator.next_refill(at(0)), Refill::Wait);
        assert_eq!(allocator.next_refill(at(1)), Refill::Reserve(START_MS + 3_001));
    }

    #[test]
    fn a_new_leader_begins_above_the_old_bound_at_once() {
        let mut old = with_reservation();
        assert!(old.take(1, at(50)).is_ok());
        let mut new = Allocator::new(START_MS + 3_000, at(51));
        assert_eq!(parts(new.take(1, at(51))), None, "nothing is reserved yet");
        let Refill::Reserve(until_ms) = new.next_refill(at(51)) else {
            panic!("timestamps were in use just now");
        };
        assert_eq!(until_ms, START_MS + 6_000);
        new.add_reservation(START_MS + 3_000, until_ms);
        assert_eq!(parts(new.take(1, at(52))), Some((3_000, 0)));
        let mut idle = Allocator::new(START_MS, at(11_000));
        assert_eq!(idle.next_refill(at(11_000)), Refill::Nothing);
    }

    #[test]
    fn time_reserved_by_others_is_skipped() {
        let mut allocator = with_reservation();
        allocator.add_reservation(START_MS + 9_000, START_MS + 9_000);
        assert_eq!(allocator.next_refill(at(1)), Refill::Reserve(START_MS + 12_000));
        assert_eq!(parts(allocator.take(1, at(1))), None);
        allocator.add_reservation(START_MS + 9_000, START_MS + 12_000);
        assert_eq!(parts(allocator.take(1, at(1))), Some((9_000, 0)));
    }

    #[test]
    fn the_maximum_time_does_not_overflow() {
        let end_ms = Timestamp::PHYSICAL_MS_MAX;
        let end = ClockReadings {
            wall_ms: u64::MAX,
            monotonic_ns: 0,
        };
        let mut allocator = Allocator::new(end_ms, end);
        allocator.add_reservation(end_ms, end_ms);
        assert_eq!(allocator.take(u32::MAX, end), Ok(None));
        assert_eq!(allocator.end / PER_MS, end_ms);
    }
}
