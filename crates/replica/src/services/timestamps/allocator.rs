//! Timestamps out of reserved time. Pure: clocks and counts in, timestamps out.
//!
//! What is given out lies in time that was reserved for this allocator, so nobody else gives it out, and above everything
//! that it gave out before. The physical part is the time that it is ([`super::time`]) unless more are taken than a millisecond has:
//! then it runs ahead, at most to the end of what is reserved. Not handled here: who may take them, which a barrier decides.

use quorate_types::Timestamp;

use super::time::{ClockApart, Clocks, Time};

/// How far ahead of now time is reserved, milliseconds. This is also what a new leader skips at most.
const WINDOW_MS: u64 = 3_000;
/// When less than this is left it is reserved anew, milliseconds: longer than a disk stalls on most days.
const LOW_MS: u64 = 2_000;
/// Somebody who took timestamps up to this long before a leader term, milliseconds, is about to take more.
const IN_USE_MS: u64 = 10_000;

/// Issues timestamps from the reserved ranges.
#[derive(Debug)]
pub(crate) struct Allocator {
    time: Time,
    /// The next one, unless time has passed it.
    next: u64,
    /// The first one that is not reserved.
    end: u64,
    /// More time is wanted.
    is_low: bool,
}

/// What has to be done so that there is enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing before somebody takes more.
    Nothing,
    /// To reserve time up to here, Unix milliseconds.
    Reserve(u64),
    /// To look again in a millisecond: more are taken than time has.
    Wait,
}

impl Allocator {
    /// Begins a leader term. Nothing is reserved yet; everything before `bound_ms` may have been given out.
    pub(crate) fn begin(bound_ms: u64, clocks: Clocks) -> Self {
        let bound = Timestamp::first_of(bound_ms).0;
        Self {
            time: Time::begin(bound_ms, clocks),
            next: bound,
            end: bound,
            is_low: bound_ms > 0 && bound_ms.saturating_add(IN_USE_MS) >= clocks.wall_ms,
        }
    }

    /// Takes `count` consecutive ones and gives the first; `None` when they are not all reserved.
    pub(crate) fn take(&mut self, count: u32, clocks: Clocks) -> Result<Option<Timestamp>, ClockApart> {
        let now_ms = self.time.advance(clocks)?;
        let first = self.next.max(Timestamp::first_of(now_ms).0);
        let next = first.saturating_add(count.into());
        let is_reserved = next <= self.end;
        self.is_low |= !is_reserved || self.end < Timestamp::first_of(now_ms.saturating_add(LOW_MS)).0;
        if !is_reserved {
            return Ok(None);
        }
        self.next = next;
        Ok(Some(Timestamp(first)))
    }

    /// Whether [`Self::need`] has something to say.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low
    }

    pub(crate) fn need(&mut self, clocks: Clocks) -> Need {
        if !self.is_low {
            return Need::Nothing;
        }
        let Ok(now_ms) = self.time.advance(clocks) else {
            // Whoever takes one is told.
            self.is_low = false;
            return Need::Nothing;
        };
        let until_ms = now_ms.saturating_add(WINDOW_MS);
        if Timestamp::first_of(until_ms).0 > self.end {
            Need::Reserve(until_ms)
        } else {
            Need::Wait
        }
    }

    /// The time from `from_ms` up to `until_ms` is this allocator's; none when they are the same.
    pub(crate) fn reserved(&mut self, from_ms: u64, until_ms: u64) {
        let from = Timestamp::first_of(from_ms).0;
        if from > self.end {
            // Somebody else has what lies between, or it was lost with a proposal of ours.
            self.next = self.next.max(from);
            self.time.pass(from_ms);
        }
        self.end = Timestamp::first_of(until_ms).0;
        self.is_low = until_ms == from_ms;
    }

    /// Nothing more can be reserved for now.
    pub(crate) fn refused(&mut self) {
        self.is_low = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PER_MS: u64 = Timestamp::PER_MS;
    const START_MS: u64 = 1_000_000;

    fn at(ms: u64) -> Clocks {
        Clocks {
            wall_ms: START_MS + ms,
            monotonic_ns: ms * 1_000_000,
        }
    }

    /// The moment since the start, and the number in it.
    fn parts(taken: Result<Option<Timestamp>, ClockApart>) -> Option<(u64, u64)> {
        let first = taken.expect("clocks that agree")?;
        Some((first.physical_ms() - START_MS, first.logical()))
    }

    /// One that has reserved its first three seconds.
    fn begun() -> Allocator {
        let mut allocator = Allocator::begin(0, at(0));
        allocator.reserved(0, START_MS + 3_000);
        allocator
    }

    #[test]
    fn timestamps_rise_within_what_is_reserved() {
        let all = 1 << 18;
        // When, how many, and the first.
        let cases = [
            (0, 1, Some((0, 0))),
            (0, 5, Some((0, 1))),
            (0, 1, Some((0, 6))),
            (7, 2, Some((7, 0))),
            // Over the end of the millisecond.
            (7, all, Some((7, 2))),
            (7, 1, Some((8, 2))),
            (8, 1, Some((8, 3))),
            (2_998, all, Some((2_998, 0))),
            (2_998, all, Some((2_999, 0))),
            (2_998, 1, None),
            (3_000, 1, None),
        ];
        let mut allocator = begun();
        for (ms, count, want) in cases {
            assert_eq!(parts(allocator.take(count, at(ms))), want, "{count} at {ms}");
        }
        allocator.reserved(START_MS + 3_000, START_MS + 6_000);
        assert_eq!(parts(allocator.take(1, at(3_000))), Some((3_000, 0)));
    }

    #[test]
    fn time_is_reserved_ahead_while_somebody_takes_some() {
        let mut allocator = begun();
        let need = |allocator: &mut Allocator, ms| match allocator.need(at(ms)) {
            Need::Reserve(until_ms) => Some(until_ms - START_MS),
            Need::Nothing => None,
            Need::Wait => Some(0),
        };
        assert_eq!(need(&mut allocator, 2_900), None, "nobody asked");
        assert!(allocator.take(1, at(1_000)).is_ok());
        assert_eq!(need(&mut allocator, 1_000), None);
        assert!(allocator.take(1, at(1_001)).is_ok());
        assert_eq!(need(&mut allocator, 1_001), Some(4_001));
        allocator.reserved(START_MS + 3_000, START_MS + 4_001);
        assert_eq!(need(&mut allocator, 1_500), None);
        assert_eq!(parts(allocator.take(1, at(90_000))), None, "after a pause");
        assert_eq!(need(&mut allocator, 90_000), Some(93_000));
        allocator.refused();
        assert_eq!(need(&mut allocator, 90_000), None);
    }

    #[test]
    fn more_than_time_has_is_waited_for() {
        let mut allocator = begun();
        while allocator.take(1 << 18, at(0)).expect("near").is_some() {}
        assert_eq!(allocator.need(at(0)), Need::Wait);
        assert_eq!(allocator.need(at(1)), Need::Reserve(START_MS + 3_001));
    }

    #[test]
    fn a_new_leader_begins_above_the_old_bound_at_once() {
        let mut old = begun();
        assert!(old.take(1, at(50)).is_ok());
        let mut new = Allocator::begin(START_MS + 3_000, at(51));
        assert_eq!(parts(new.take(1, at(51))), None, "nothing is its own yet");
        let Need::Reserve(until_ms) = new.need(at(51)) else {
            panic!("somebody took some just now");
        };
        assert_eq!(until_ms, START_MS + 6_000);
        new.reserved(START_MS + 3_000, until_ms);
        assert_eq!(parts(new.take(1, at(52))), Some((3_000, 0)));
        let mut idle = Allocator::begin(START_MS, at(11_000));
        assert_eq!(idle.need(at(11_000)), Need::Nothing);
    }

    #[test]
    fn time_that_others_reserved_is_passed_over() {
        let mut allocator = begun();
        allocator.reserved(START_MS + 9_000, START_MS + 9_000);
        assert_eq!(allocator.need(at(1)), Need::Reserve(START_MS + 12_000));
        assert_eq!(parts(allocator.take(1, at(1))), None);
        allocator.reserved(START_MS + 9_000, START_MS + 12_000);
        assert_eq!(parts(allocator.take(1, at(1))), Some((9_000, 0)));
    }

    #[test]
    fn the_end_of_time_is_no_overflow() {
        let end_ms = Timestamp::PHYSICAL_MS_MAX;
        let end = Clocks {
            wall_ms: u64::MAX,
            monotonic_ns: 0,
        };
        let mut allocator = Allocator::begin(end_ms, end);
        allocator.reserved(end_ms, end_ms);
        assert_eq!(allocator.take(u32::MAX, end), Ok(None));
        assert_eq!(allocator.end / PER_MS, end_ms);
    }
}
