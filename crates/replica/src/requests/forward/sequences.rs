//! Tracks one client's in-flight sequence numbers, and its floor: the lowest number that may be resent.
//!
//! The span from the floor to the newest number stays below the number of results that the state machine
//! caches for a client.

use std::collections::BTreeSet;

use quorate_types::limits::CLIENT_RESULTS_MAX;

/// The limit on the distance from the floor to the newest number. The distance matters, not the count of
/// numbers in flight, because a result stays cached until the floor has passed it.
const SPAN_MAX: u64 = CLIENT_RESULTS_MAX as u64 - 1;

#[derive(Debug)]
pub(super) struct Sequences {
    next: u64,
    in_flight: BTreeSet<u64>,
}

impl Sequences {
    pub(super) fn new() -> Self {
        Self {
            next: 1,
            in_flight: BTreeSet::new(),
        }
    }

    /// Issues the next number. Returns `None` if the oldest one in flight is too far behind.
    pub(super) fn take(&mut self) -> Option<u64> {
        if self.next - self.floor() >= SPAN_MAX {
            return None;
        }
        let number = self.next;
        self.next += 1;
        self.in_flight.insert(number);
        Some(number)
    }

    /// The lowest number that may still be sent.
    pub(super) fn floor(&self) -> u64 {
        self.in_flight.first().copied().unwrap_or(self.next)
    }

    /// Records that `number` will not be sent again.
    pub(super) fn release(&mut self, number: u64) {
        self.in_flight.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_rises_when_the_oldest_is_released() {
        // The count of numbers taken; then each number that is released, with the floor after it.
        type Steps = &'static [(u64, u64)];
        let cases: &[(&str, u64, Steps)] = &[
            ("none taken", 0, &[(1, 1)]),
            ("released in order", 3, &[(1, 2), (2, 3), (3, 4)]),
            ("oldest released last", 3, &[(3, 1), (2, 1), (1, 4)]),
            ("released out of order", 3, &[(2, 1), (1, 3), (3, 4)]),
            ("released twice", 2, &[(1, 2), (1, 2), (2, 3)]),
            ("an unissued number", 1, &[(9, 1), (1, 2)]),
        ];
        for (name, taken, steps) in cases {
            let mut sequences = Sequences::new();
            for want in 1..=*taken {
                assert_eq!(sequences.take(), Some(want), "{name}");
                assert_eq!(sequences.floor(), 1, "{name}");
            }
            for (released, floor) in *steps {
                sequences.release(*released);
                assert_eq!(sequences.floor(), *floor, "{name}: after {released}");
            }
            assert_eq!(
                sequences.take(),
                Some(taken + 1),
                "{name}: numbers are never reused"
            );
        }
    }

    #[test]
    fn the_span_is_bounded_and_not_only_the_count() {
        let mut sequences = Sequences::new();
        let taken: Vec<u64> = std::iter::from_fn(|| sequences.take()).collect();
        assert_eq!(taken.len() as u64, SPAN_MAX);
        for number in &taken[1..] {
            sequences.release(*number);
        }
        assert_eq!(sequences.take(), None, "number 1 is still in flight");
        sequences.release(1);
        assert_eq!(sequences.floor(), SPAN_MAX + 1);
        assert_eq!(sequences.take(), Some(SPAN_MAX + 1));
    }
}
