//! Tracks which sequence numbers of a client's writes are unsettled.
//!
//! Each number is issued once. A number is *settled* once it will never be sent again. The *floor* is the
//! lowest unsettled number; the cluster may discard its cached results below it.

use std::collections::BTreeSet;

/// The sequence numbers of one client, which start at 1.
#[derive(Debug)]
pub struct SequenceTracker {
    next: u64,
    unsettled: BTreeSet<u64>,
}

impl Default for SequenceTracker {
    fn default() -> Self {
        Self {
            next: 1,
            unsettled: BTreeSet::new(),
        }
    }
}

impl SequenceTracker {
    /// Issues the next number.
    pub fn issue(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        self.unsettled.insert(number);
        number
    }

    /// The lowest unsettled number, or the next number if all are settled.
    pub fn floor(&self) -> u64 {
        self.unsettled.first().copied().unwrap_or(self.next)
    }

    /// How many numbers have been issued from the floor on. The cluster caches a result for each of them.
    pub fn span(&self) -> u64 {
        self.next - self.floor()
    }

    /// Settles a number; returns how far the floor rose.
    pub fn settle(&mut self, number: u64) -> u64 {
        let before = self.floor();
        self.unsettled.remove(&number);
        self.floor() - before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_rises_when_the_oldest_is_settled() {
        // Each case has the count of issued numbers, then steps of (number to settle, new floor, its rise).
        type Steps = &'static [(u64, u64, u64)];
        let cases: &[(&str, u64, Steps)] = &[
            ("settled in order", 3, &[(1, 2, 1), (2, 3, 1), (3, 4, 1)]),
            (
                "the oldest is settled last",
                3,
                &[(3, 1, 0), (2, 1, 0), (1, 4, 3)],
            ),
            (
                "the middle number is settled first",
                3,
                &[(2, 1, 0), (1, 3, 2), (3, 4, 1)],
            ),
            (
                "settling twice has no effect",
                2,
                &[(1, 2, 1), (1, 2, 0), (2, 3, 1)],
            ),
            ("a number that was never issued", 1, &[(9, 1, 0), (1, 2, 1)]),
        ];
        for (name, taken, steps) in cases {
            let mut sequences = SequenceTracker::default();
            assert_eq!(sequences.floor(), 1, "{name}");
            for want in 1..=*taken {
                assert_eq!(sequences.issue(), want, "{name}");
            }
            for (settled, floor, rise) in *steps {
                assert_eq!(sequences.settle(*settled), *rise, "{name}: rise after {settled}");
                assert_eq!(sequences.floor(), *floor, "{name}: floor after {settled}");
            }
            assert_eq!(sequences.issue(), taken + 1, "{name}: numbers are never reused");
        }
    }
}
