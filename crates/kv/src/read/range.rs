//! Builds the result of a range: filters, sorts and limits its rows (key-value pairs).
//!
//! As in etcd, the count covers all keys in the range, regardless of the limit and the revision filters. Rows
//! are in key order unless the request sorts them, and the limit applies after sorting. Without a sort order
//! or revision filters, at most one row more than the limit is collected.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Row, SharedKey};
use quorate_types::Revision;

use crate::rejection::KvRejection;
use crate::store::{KvStore, bounds};
use crate::txn::{KeyRow, KvRange, KvRangeResult, KvSortOrder, KvSortTarget};

/// The keys that a transaction has written so far. `None` marks a deletion.
pub(crate) type Overlay<'a> = BTreeMap<&'a SharedKey, Option<&'a Arc<Row>>>;

impl KvStore {
    /// Reads a range. Rejects a revision that is compacted or in the future.
    pub fn range(&self, range: &KvRange) -> Result<KvRangeResult, KvRejection> {
        self.check_revision(range.revision)?;
        Ok(build_result(range, self.rows_of(range)))
    }

    /// All rows at the compacted revision, in key order.
    pub fn rows_at_compaction(&self) -> impl Iterator<Item = (&SharedKey, &Arc<Row>)> {
        self.rows_at(&[0], &[0], self.compacted())
    }

    /// All rows that a range covers at its revision, which must be readable.
    pub(crate) fn rows_of<'a>(
        &'a self,
        range: &'a KvRange,
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> {
        let (key, end) = (&range.key, &range.range_end);
        let is_current = range.revision == 0 || range.revision == self.revision().0;
        let current = is_current.then(|| self.current_rows(key, end));
        let past = (!is_current).then(|| self.rows_at(key, end, Revision(range.revision)));
        current.into_iter().flatten().chain(past.into_iter().flatten())
    }

    /// Evaluates a range as a transaction saw it: at revision `base`, plus its own writes (`written`).
    pub(crate) fn range_within_txn(
        &self,
        range: &KvRange,
        base: Revision,
        written: &Overlay<'_>,
    ) -> Result<KvRangeResult, KvRejection> {
        if range.revision != 0 {
            return self.range(range);
        }
        self.check_revision(base.0)?;
        let (key, end) = (&range.key, &range.range_end);
        let untouched = self
            .rows_at(key, end, base)
            .filter(|(key, _)| !written.contains_key(key));
        let covered = bounds(key, end);
        let is_covered =
            |key: &[u8]| covered.is_some_and(|covered| RangeBounds::<[u8]>::contains(&covered, key));
        let put = written.iter().filter_map(|(key, row)| Some((*key, (*row)?)));
        let mut rows: Vec<_> = untouched.chain(put.filter(|(key, _)| is_covered(key))).collect();
        // Two sorted runs, which this sort merges in linear time.
        rows.sort_by_key(|(key, _)| *key);
        Ok(build_result(range, rows.into_iter()))
    }
}

fn limit(range: &KvRange) -> usize {
    match range.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    }
}

/// The maximum number of matching rows to collect, in key order, before sorting and applying the limit.
pub(crate) fn fetched_max(range: &KvRange) -> usize {
    let has_filters = range.min_mod_revision != 0
        || range.max_mod_revision != 0
        || range.min_create_revision != 0
        || range.max_create_revision != 0;
    let is_in_key_order = range.target == KvSortTarget::Key && range.order != KvSortOrder::Descend;
    // etcd fetches one row more than the limit unless the request has a sort order or revision filters. So a
    // sort target without an order sorts only the first rows by key.
    if is_in_key_order || (range.order == KvSortOrder::None && !has_filters) {
        limit(range).saturating_add(1)
    } else {
        usize::MAX
    }
}

fn build_result<'a>(
    range: &KvRange,
    rows: impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)>,
) -> KvRangeResult {
    let mut result = KvRangeResult::default();
    let (limit, fetched_max) = (limit(range), fetched_max(range));
    for (key, row) in rows {
        result.count += 1;
        if range.count_only || result.rows.len() == fetched_max || !matches_filters(range, row) {
            continue;
        }
        result.rows.push(KeyRow {
            key: key.to_bytes(),
            row: Arc::clone(row),
        });
    }
    if range.order == KvSortOrder::Descend || range.target != KvSortTarget::Key {
        let descending = range.order == KvSortOrder::Descend;
        result.rows.sort_by(|left, right| {
            let order = compare(range.target, left, right);
            if descending { order.reverse() } else { order }
        });
    }
    result.more = result.rows.len() > limit;
    if result.more {
        result.rows.truncate(limit);
        result.rows.shrink_to_fit();
    }
    if range.keys_only {
        for row in &mut result.rows {
            row.row = Arc::new(Row {
                value: Bytes::new(),
                ..*row.row
            });
        }
    }
    result
}

pub(crate) fn matches_filters(range: &KvRange, row: &Row) -> bool {
    let within = |revision: u64, min: u64, max: u64| revision >= min && (max == 0 || revision <= max);
    within(row.mod_revision.0, range.min_mod_revision, range.max_mod_revision)
        && within(
            row.create_revision.0,
            range.min_create_revision,
            range.max_create_revision,
        )
}

fn compare(target: KvSortTarget, left: &KeyRow, right: &KeyRow) -> Ordering {
    let by = |number: fn(&Row) -> u64| number(&left.row).cmp(&number(&right.row));
    match target {
        KvSortTarget::Key => left.key.cmp(&right.key),
        KvSortTarget::Version => by(|row| row.version),
        KvSortTarget::Create => by(|row| row.create_revision.0),
        KvSortTarget::Mod => by(|row| row.mod_revision.0),
        KvSortTarget::Value => left.row.value.cmp(&right.row.value),
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::RowWrite;

    use super::*;

    /// Revisions 2 to 6: a=3, b=1, c=2, then b=9 and a=0.
    fn sample_store() -> KvStore {
        let mut store = KvStore::default();
        for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("b", "9"), ("a", "0")] {
            let written = RowWrite {
                value: Bytes::from(value),
                lease: 0,
            };
            store.put(key.as_bytes(), written);
            store.commit();
        }
        store
    }

    #[test]
    fn rows_are_filtered_sorted_and_limited_as_in_etcd() {
        let all = || KvRange {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            ..KvRange::default()
        };
        let by = |order, target| KvRange {
            order,
            target,
            ..all()
        };
        // The expected text is "KEYS of COUNT", with ", more" if the response sets `more`.
        let cases: Vec<(&str, KvRange, &str)> = vec![
            ("all keys", all(), "a b c of 3"),
            ("a limit", KvRange { limit: 2, ..all() }, "a b of 3, more"),
            (
                "a limit that is not reached",
                KvRange { limit: 3, ..all() },
                "a b c of 3",
            ),
            (
                "count_only",
                KvRange {
                    count_only: true,
                    limit: 1,
                    ..all()
                },
                " of 3",
            ),
            (
                "descending",
                by(KvSortOrder::Descend, KvSortTarget::Key),
                "c b a of 3",
            ),
            (
                "by creation",
                by(KvSortOrder::None, KvSortTarget::Create),
                "a b c of 3",
            ),
            (
                "by mod revision",
                by(KvSortOrder::Ascend, KvSortTarget::Mod),
                "c b a of 3",
            ),
            (
                "by value",
                by(KvSortOrder::Ascend, KvSortTarget::Value),
                "a c b of 3",
            ),
            (
                "by version",
                by(KvSortOrder::Ascend, KvSortTarget::Version),
                "c a b of 3",
            ),
            (
                "the most recently modified key",
                KvRange {
                    limit: 1,
                    ..by(KvSortOrder::Descend, KvSortTarget::Mod)
                },
                "a of 3, more",
            ),
            (
                "min_mod_revision",
                KvRange {
                    min_mod_revision: 5,
                    ..all()
                },
                "a b of 3",
            ),
            (
                "max_mod_revision",
                KvRange {
                    max_mod_revision: 5,
                    ..all()
                },
                "b c of 3",
            ),
            (
                "max_create_revision",
                KvRange {
                    max_create_revision: 3,
                    ..all()
                },
                "a b of 3",
            ),
            (
                "a limit after a revision filter",
                KvRange {
                    min_create_revision: 3,
                    limit: 1,
                    ..all()
                },
                "b of 3, more",
            ),
            (
                "a sort target without an order sorts only the first limit + 1 keys",
                KvRange {
                    limit: 1,
                    ..by(KvSortOrder::None, KvSortTarget::Mod)
                },
                "b of 3, more",
            ),
            ("an old revision", KvRange { revision: 3, ..all() }, "a b of 2"),
            (
                "an old revision with a limit",
                KvRange {
                    revision: 4,
                    limit: 1,
                    ..all()
                },
                "a of 3, more",
            ),
        ];
        let store = sample_store();
        for (case, range, want) in cases {
            let result = store.range(&range).expect("a readable revision");
            let keys: Vec<_> = result
                .rows
                .iter()
                .map(|row| String::from_utf8_lossy(&row.key).into_owned())
                .collect();
            let more = if result.more { ", more" } else { "" };
            assert_eq!(
                format!("{} of {}{more}", keys.join(" "), result.count),
                want,
                "{case}"
            );
        }
    }

    #[test]
    fn keys_only_omits_only_the_value() {
        let range = KvRange {
            key: Bytes::from_static(b"b"),
            keys_only: true,
            ..KvRange::default()
        };
        let result = sample_store().range(&range).expect("readable");
        let row = &result.rows[0].row;
        assert_eq!((row.value.len(), row.version, row.mod_revision.0), (0, 2, 5));
    }
}
