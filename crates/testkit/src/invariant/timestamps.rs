//! Checks that timestamps increase across the cluster and that none is allocated twice.

use std::ops::Range;

use super::unique_ids::UniqueIds;

/// The timestamps that all clients have received.
#[derive(Debug, Clone, Default)]
pub struct IncreasingTimestamps {
    floor: u64,
    allocated: UniqueIds,
}

impl IncreasingTimestamps {
    /// Returns the lowest timestamp that a request sent from now on may receive.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Records the response to a request that was sent when [`Self::floor`] was `floor`.
    pub fn record(&mut self, floor: u64, taken: Range<u64>) -> Result<(), String> {
        self.floor = self.floor.max(taken.end);
        if taken.start < floor {
            let last = floor - 1;
            return Err(format!(
                "the timestamps {taken:?} were requested after {last} had been returned"
            ));
        }
        self.allocated
            .record(taken)
            .map_err(|twice| format!("timestamps: {twice}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_requests_must_get_larger_timestamps() {
        // The floor when each request was sent, and its response.
        let cases = [
            ("increasing", vec![(0, 5..7), (7, 7..8), (8, 20..21)], true),
            ("concurrent requests", vec![(0, 7..9), (0, 5..7)], true),
            ("a later request goes back", vec![(0, 7..9), (9, 5..7)], false),
            ("overlapping responses", vec![(0, 5..7), (0, 6..8)], false),
        ];
        for (name, responses, want) in cases {
            let mut checker = IncreasingTimestamps::default();
            let mut take = |(floor, taken)| checker.record(floor, taken).is_ok();
            assert_eq!(responses.into_iter().all(&mut take), want, "{name}");
        }
    }
}
