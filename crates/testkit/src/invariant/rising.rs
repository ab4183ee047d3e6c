//! Checks that timestamps increase across the cluster and that none is allocated twice.

use std::ops::Range;

use super::Verdict;
use super::given::Given;

/// The timestamps that all clients have received.
#[derive(Debug, Clone, Default)]
pub struct Rising {
    floor: u64,
    given: Given,
}

impl Rising {
    /// Returns the lowest timestamp that a request sent from now on may receive.
    #[must_use]
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Records the response to a request that was sent when [`Self::floor`] was `floor`.
    ///
    /// # Errors
    /// They are not larger than what had been answered by then, or somebody has one of them.
    pub fn take(&mut self, floor: u64, taken: Range<u64>) -> Verdict {
        self.floor = self.floor.max(taken.end);
        if taken.start < floor {
            let last = floor - 1;
            return Err(format!(
                "the timestamps {taken:?} were requested after {last} had been returned"
            ));
        }
        self.given
            .give(taken)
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
            ("rising", vec![(0, 5..7), (7, 7..8), (8, 20..21)], true),
            ("two in flight at once", vec![(0, 7..9), (0, 5..7)], true),
            ("going back", vec![(0, 7..9), (9, 5..7)], false),
            ("twice, in flight at once", vec![(0, 5..7), (0, 6..8)], false),
        ];
        for (name, responses, want) in cases {
            let mut rising = Rising::default();
            let mut take = |(floor, taken)| rising.take(floor, taken).is_ok();
            assert_eq!(responses.into_iter().all(&mut take), want, "{name}");
        }
    }
}
