//! Checks that no number is allocated twice.

use std::collections::BTreeMap;
use std::ops::Range;

/// The allocated numbers, as a map from start to end of non-adjacent ranges.
#[derive(Debug, Clone, Default)]
pub struct UniqueIds(BTreeMap<u64, u64>);

impl UniqueIds {
    /// Records an allocated range. Fails if it overlaps an earlier one.
    pub fn record(&mut self, numbers: Range<u64>) -> Result<(), String> {
        if numbers.is_empty() {
            return Ok(());
        }
        let before = self.0.range(..numbers.end).next_back();
        let before = before.map(|(first, end)| *first..*end);
        if let Some(before) = before.as_ref().filter(|before| before.end > numbers.start) {
            return Err(format!("{numbers:?} overlaps the earlier allocation {before:?}"));
        }
        let first = match before {
            Some(before) if before.end == numbers.start => before.start,
            _ => numbers.start,
        };
        let end = self.0.remove(&numbers.end).unwrap_or(numbers.end);
        self.0.insert(first, end);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_allocations_are_rejected() {
        let cases = [
            ("no ranges", vec![], true),
            ("disjoint", vec![1..3, 5..6], true),
            ("adjacent, in any order", vec![3..5, 1..3, 5..6], true),
            ("an empty range", vec![1..3, 2..2], true),
            ("identical ranges", vec![1..3, 1..3], false),
            ("overlap at the last id", vec![1..3, 2..4], false),
            ("overlap at the first id", vec![2..4, 1..3], false),
            ("an enclosing range", vec![2..3, 1..9], false),
            ("inside two merged ranges", vec![1..3, 3..5, 2..4], false),
        ];
        for (name, spans, want) in cases {
            let mut ids = UniqueIds::default();
            let is_good = spans.into_iter().all(|span: Range<u64>| ids.record(span).is_ok());
            assert_eq!(is_good, want, "{name}");
        }
    }
}
