//! The keys that a transaction has read. Ranges are merged, so a replica checks each row once, however often the
//! closure has read it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::pending::KeyRange;

/// The end of each range, by its start. No range is empty, and no two overlap or touch.
#[derive(Default)]
pub(super) struct ReadSet(BTreeMap<Vec<u8>, Vec<u8>>);

impl ReadSet {
    /// Adds the keys from `start` to just before `end`.
    pub(super) fn add(&mut self, start: &[u8], end: &[u8]) {
        if start >= end {
            return;
        }
        // Absorb the ranges that start within the new one.
        let (within, mut end) = ((Excluded(start), Included(end)), end.to_vec());
        while let Some((later, later_end)) = self.0.range::<[u8], _>(within).next() {
            let later = later.clone();
            end = end.max(later_end.clone());
            self.0.remove(&later);
        }
        // Extend the range before it, if the two meet.
        match self
            .0
            .range_mut::<[u8], _>((Unbounded, Included(start)))
            .next_back()
        {
            Some((_, earlier_end)) if *earlier_end >= end => {}
            Some((_, earlier_end)) if earlier_end.as_slice() >= start => *earlier_end = end,
            _ => drop(self.0.insert(start.to_vec(), end)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn into_ranges(self) -> Vec<KeyRange> {
        self.0
            .into_iter()
            .map(|(start, end)| KeyRange { start, end })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn any_three_ranges_merge_into_separate_ranges_with_the_same_keys() {
        const KEYS: u32 = 6;
        for case in 0..KEYS.pow(6) {
            let digit = |place| (case / KEYS.pow(place) % KEYS) as u8;
            let added = [0, 2, 4].map(|place| digit(place)..digit(place + 1));
            let mut set = ReadSet::default();
            for range in &added {
                set.add(&[range.start], &[range.end]);
            }
            let merged = set.into_ranges();
            let want = BTreeSet::from_iter(added.iter().cloned().flatten());
            assert!(
                merged.iter().flat_map(|keys| keys.start[0]..keys.end[0]).eq(want),
                "{added:?}"
            );
            assert!(
                merged.windows(2).all(|pair| pair[0].end < pair[1].start),
                "{added:?}"
            );
        }
    }
}
