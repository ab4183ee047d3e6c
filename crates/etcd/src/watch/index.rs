//! Finds the subscribers that are interested in a change.
//!
//! Single keys are in a hash map and ranges in an interval tree, so a lookup does not scan all subscribers.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use quorate_state::Change;

use super::interval_tree::IntervalTree;
use super::keys::WatchedKeys;

/// Maps keys and ranges to subscribers. The subscribers of the same key or range form a group.
pub(super) struct SubscriberIndex<T> {
    single: HashMap<Bytes, BTreeSet<T>>,
    ranges: IntervalTree<BTreeSet<T>>,
}

impl<T> Default for SubscriberIndex<T> {
    fn default() -> Self {
        Self {
            single: HashMap::new(),
            ranges: IntervalTree::default(),
        }
    }
}

impl<T: Ord> SubscriberIndex<T> {
    pub(super) fn insert(&mut self, keys: &WatchedKeys, subscriber: T) {
        match keys {
            WatchedKeys::One(key) => {
                self.single.entry(key.clone()).or_default().insert(subscriber);
            }
            WatchedKeys::Range(range) => match self.ranges.get_mut(range) {
                Some(group) => {
                    group.insert(subscriber);
                }
                None => self.ranges.insert(range.clone(), BTreeSet::from([subscriber])),
            },
        }
    }

    pub(super) fn remove(&mut self, keys: &WatchedKeys, subscriber: &T) {
        match keys {
            WatchedKeys::One(key) => {
                if let Some(group) = self.single.get_mut(key) {
                    group.remove(subscriber);
                    if group.is_empty() {
                        self.single.remove(key);
                    }
                }
            }
            WatchedKeys::Range(range) => {
                if let Some(group) = self.ranges.get_mut(range) {
                    group.remove(subscriber);
                    if group.is_empty() {
                        self.ranges.remove(range);
                    }
                }
            }
        }
    }

    /// The groups that are interested in any of the changes, each once.
    pub(super) fn interested(&self, changes: &[Change]) -> Vec<&BTreeSet<T>> {
        let mut groups: Vec<&BTreeSet<T>> = Vec::new();
        for change in changes {
            groups.extend(self.single.get(&change.key[..]));
            self.ranges
                .for_each_containing(&change.key, &mut |group| groups.push(group));
        }
        if changes.len() > 1 {
            groups.sort_unstable_by_key(|group| std::ptr::from_ref(*group));
            groups.dedup_by_key(|group| std::ptr::from_ref(*group));
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: &'static str) -> Change {
        Change {
            key: key.into(),
            before: None,
            after: None,
        }
    }

    fn found(index: &SubscriberIndex<u32>, keys: &[&'static str]) -> Vec<u32> {
        let changes: Vec<_> = keys.iter().map(|key| change(key)).collect();
        let groups = index.interested(&changes);
        let mut found: Vec<u32> = groups.into_iter().flatten().copied().collect();
        found.sort_unstable();
        found
    }

    #[test]
    fn each_interested_subscriber_is_found_once() {
        let watches = [
            (1, "a", ""),
            (2, "a", ""),
            (3, "b", ""),
            (4, "a", "b"),
            (5, "a", "b"),
            (6, "", "\0"),
            (7, "b", "c"),
        ];
        let keys = |key: &str, end: &str| WatchedKeys::parse(key.as_bytes(), end.as_bytes()).unwrap();
        let mut index = SubscriberIndex::default();
        for (subscriber, key, end) in watches {
            index.insert(&keys(key, end), subscriber);
        }
        let cases: &[(&[&'static str], &[u32])] = &[
            (&["a"], &[1, 2, 4, 5, 6]),
            (&["aa"], &[4, 5, 6]),
            (&["b"], &[3, 6, 7]),
            (&["c"], &[6]),
            (&["a", "b", "a", "ab"], &[1, 2, 3, 4, 5, 6, 7]),
            (&["x", "y"], &[6]),
            (&[], &[]),
        ];
        for (changed, want) in cases {
            assert_eq!(found(&index, changed), *want, "{changed:?}");
        }
        for subscriber in [1, 4, 6] {
            let (_, key, end) = watches[subscriber - 1];
            index.remove(&keys(key, end), &u32::try_from(subscriber).unwrap());
        }
        assert_eq!(found(&index, &["a", "c"]), [2, 5]);
        for (subscriber, key, end) in watches {
            index.remove(&keys(key, end), &subscriber);
        }
        assert!(index.single.is_empty());
        assert_eq!(found(&index, &["a", "b"]), [0_u32; 0]);
    }
}
