//! The sets of keys that permissions cover.
//!
//! As in etcd, ranges combine: a role for `[a, m)` and a role for `[m, z)` together let a user read `[a, z)`.

use bytes::Bytes;

/// The exclusive end of a range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn new(key: &[u8], range_end: &Bytes) -> Self {
        match &range_end[..] {
            [] => Self::Before(successor(key)),
            [0] => Self::Unbounded,
            _ => Self::Before(range_end.clone()),
        }
    }

    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Unbounded => true,
        }
    }
}

/// The smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    Bytes::from(next)
}

/// A set of keys, as sorted ranges that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ranges(Vec<(Bytes, End)>);

impl Ranges {
    /// Builds the set from pairs of `key` and `range_end`.
    pub(crate) fn new<'a>(ranges: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        let mut all: Vec<_> = ranges
            .map(|(key, range_end)| (key.clone(), End::new(key, range_end)))
            .filter(|(key, end)| end.is_after(key))
            .collect();
        all.sort_unstable();
        let mut merged: Vec<(Bytes, End)> = Vec::with_capacity(all.len());
        for (key, end) in all {
            match merged.last_mut() {
                Some((_, last)) if *last >= End::Before(key.clone()) => {
                    if end > *last {
                        *last = end;
                    }
                }
                _ => merged.push((key, end)),
            }
        }
        Self(merged)
    }

    fn end_of_range_containing(&self, key: &[u8]) -> Option<&End> {
        let next_index = self.0.partition_point(|(first, _)| first[..] <= *key);
        let (_, end) = self.0.get(next_index.checked_sub(1)?)?;
        end.is_after(key).then_some(end)
    }
}

/// The furthest end of any range that contains `key`.
pub(crate) fn reach<'a>(sets: impl Iterator<Item = &'a Ranges>, key: &[u8]) -> Option<&'a End> {
    sets.filter_map(|set| set.end_of_range_containing(key)).max()
}

/// Whether the sets together contain every key of a range. Even for an empty range, they must contain `key`.
pub(crate) fn cover<'a>(
    sets: impl Iterator<Item = &'a Ranges> + Clone,
    key: &[u8],
    range_end: &Bytes,
) -> bool {
    let wanted = End::new(key, range_end);
    let mut at = key;
    loop {
        // Each step passes at least one range.
        let Some(reached) = reach(sets.clone(), at) else {
            return false;
        };
        match reached {
            reached if *reached >= wanted => return true,
            End::Before(end) => at = end,
            End::Unbounded => return true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(ranges: &[(&'static str, &'static str)]) -> Ranges {
        let owned: Vec<_> = ranges
            .iter()
            .map(|(key, end)| (Bytes::from(*key), Bytes::from(*end)))
            .collect();
        Ranges::new(owned.iter().map(|(key, end)| (key, end)))
    }

    fn covered(sets: &[&Ranges], key: &'static str, range_end: &'static str) -> bool {
        cover(sets.iter().copied(), &Bytes::from(key), &Bytes::from(range_end))
    }

    #[test]
    fn ranges_of_one_set_combine() {
        let cases: &[(&[(&str, &str)], &str, &str, bool)] = &[
            (&[], "a", "", false),
            (&[("a", "")], "a", "", true),
            (&[("a", "")], "a\0", "", false),
            (&[("a", "")], "b", "", false),
            (&[("a", "")], "a", "b", false),
            (&[("a", "")], "a", "a\0", true),
            (&[("a", ""), ("a\0", "")], "a", "a\0\0", true),
            (&[("b", "d")], "a", "", false),
            (&[("b", "d")], "b", "", true),
            (&[("b", "d")], "c", "", true),
            (&[("b", "d")], "d", "", false),
            (&[("b", "d")], "b", "d", true),
            (&[("b", "d")], "b", "c", true),
            (&[("b", "d")], "a", "d", false),
            (&[("b", "d")], "b", "e", false),
            (&[("b", "d")], "b", "\0", false),
            (&[("b", "d"), ("d", "f")], "b", "f", true),
            (&[("b", "d"), ("d0", "f")], "b", "f", false),
            (&[("d", "f"), ("b", "e")], "c", "f", true),
            (&[("b", "z"), ("c", "d")], "b", "y", true),
            (&[("b", "\0")], "b", "\0", true),
            (&[("b", "\0")], "z", "", true),
            (&[("b", "\0")], "c", "\0", true),
            (&[("b", "\0")], "a", "\0", false),
            (&[("b", "\0"), ("a", "b")], "a", "\0", true),
            (&[("b", "\0"), ("c", "d")], "c", "z", true),
            (&[("\0", "\0")], "\0", "\0", true),
            // An empty range is covered if its first key is.
            (&[("b", "d")], "c", "a", true),
            (&[("b", "d")], "d", "a", false),
            (&[("d", "b")], "c", "", false),
        ];
        for (set, key, range_end, want) in cases {
            assert_eq!(
                covered(&[&ranges(set)], key, range_end),
                *want,
                "{set:?} and {key:?} {range_end:?}"
            );
        }
    }

    #[test]
    fn several_sets_cover_the_same_keys_as_their_union() {
        let parts = [("b", "d"), ("d", "f"), ("e", "h"), ("h", "\0")];
        let whole = ranges(&parts);
        let each = parts.map(|part| ranges(&[part]));
        let sets: Vec<&Ranges> = each.iter().rev().collect();
        for key in ["a", "b", "c", "d", "g", "h", "z"] {
            for range_end in ["", "\0", "c", "d", "e", "h", "z"] {
                assert_eq!(
                    covered(&sets, key, range_end),
                    covered(&[&whole], key, range_end),
                    "{key:?} {range_end:?}"
                );
            }
        }
        assert!(!covered(&[&each[0], &each[2]], "b", "g"), "[d, e) is not covered");
    }
}
