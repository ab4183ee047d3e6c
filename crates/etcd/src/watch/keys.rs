//! The key or key range of a watch.
//!
//! `key` and `range_end` have etcd's meaning. They are copied, so that a watch does not keep its request's
//! buffer alive.

use bytes::Bytes;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchedKeys {
    One(Bytes),
    Range(Range),
}

/// A half-open range of keys. Ranges are ordered by their first key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Range {
    pub(super) first: Bytes,
    pub(super) end: RangeEnd,
}

/// The exclusive end of a range. `Unbounded` sorts last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum RangeEnd {
    Before(Bytes),
    Unbounded,
}

impl RangeEnd {
    /// Whether this end is after `key`, so that it does not exclude the key.
    pub(super) fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => *key < **end,
            Self::Unbounded => true,
        }
    }
}

impl Range {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.first <= *key && self.end.is_after(key)
    }
}

impl WatchedKeys {
    /// Parses a request's `key` and `range_end`. `None` if the range is empty. An empty key means the
    /// smallest key.
    pub(super) fn parse(key: &[u8], range_end: &[u8]) -> Option<Self> {
        let key: &[u8] = if key.is_empty() { &[0] } else { key };
        let first = Bytes::copy_from_slice(key);
        let end = match range_end {
            [] => return Some(Self::One(first)),
            [0] => RangeEnd::Unbounded,
            bound if key < bound => RangeEnd::Before(Bytes::copy_from_slice(bound)),
            _ => return None,
        };
        Some(Self::Range(Range { first, end }))
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(watched) => **watched == *key,
            Self::Range(range) => range.contains(key),
        }
    }

    /// The `key` and `range_end` of a read of these keys.
    pub(super) fn bounds(&self) -> (Bytes, Bytes) {
        match self {
            Self::One(key) => (key.clone(), Bytes::new()),
            Self::Range(Range { first, end }) => match end {
                RangeEnd::Before(bound) => (first.clone(), bound.clone()),
                RangeEnd::Unbounded => (first.clone(), Bytes::from_static(&[0])),
            },
        }
    }

    /// The size that counts toward the limit on watched key bytes.
    pub(super) fn bytes(&self) -> usize {
        let (key, range_end) = self.bounds();
        key.len() + range_end.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_range_ends_mean_what_they_mean_in_etcd() {
        // The key, the range end, and for a valid range some keys inside it and some outside it.
        type Case = (
            &'static [u8],
            &'static [u8],
            Option<(&'static [&'static [u8]], &'static [&'static [u8]])>,
        );
        let cases: &[Case] = &[
            (b"b", b"", Some((&[b"b"], &[b"a", b"ba", b""]))),
            (b"b", b"c", Some((&[b"b", b"ba", b"b\xff\xff"], &[b"a", b"c"]))),
            (b"b", b"\0", Some((&[b"b", b"c", b"\xff"], &[b"a", b"\0"]))),
            (b"", b"", Some((&[b"\0"], &[b"\0\0", b"a"]))),
            (b"", b"\0", Some((&[b"\0", b"a", b"\xff"], &[b""]))),
            (b"", b"b", Some((&[b"\0", b"a"], &[b"b"]))),
            (b"\0", b"\0", Some((&[b"\0", b"z"], &[]))),
            (b"b", b"b", None),
            (b"b", b"a", None),
        ];
        for (key, range_end, want) in cases {
            let keys = WatchedKeys::parse(key, range_end);
            assert_eq!(keys.is_some(), want.is_some(), "{key:?} to {range_end:?}");
            let (Some(keys), Some((inside, outside))) = (keys, want) else {
                continue;
            };
            for key in *inside {
                assert!(keys.contains(key), "{keys:?} must contain {key:?}");
            }
            for key in *outside {
                assert!(!keys.contains(key), "{keys:?} must not contain {key:?}");
            }
            let (key, range_end) = keys.bounds();
            assert_eq!(keys.bytes(), key.len() + range_end.len());
            assert_eq!(WatchedKeys::parse(&key, &range_end), Some(keys));
        }
    }
}
