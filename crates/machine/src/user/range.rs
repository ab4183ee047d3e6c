//! The answer to a range: which rows, in which order, how many.
//!
//! Promises: what etcd gives: the count is that of all keys in the range, whatever the limit and the bounds on revisions;
//! rows come by key unless something else was asked for; a limit cuts after ordering. Without an order and bounds, only as
//! many rows are collected as are given, and one more. Pure.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;

use super::{User, bounds};
use crate::domain::kv::{KeyRow, KvOrder, KvRange, KvRanged, KvTarget};
use crate::keyspace::Row;
use crate::refusal::Refusal;

/// Keys that a transaction has written so far; `None` where it deleted one.
pub(crate) type Overlay<'a> = BTreeMap<&'a Bytes, Option<&'a Arc<Row>>>;

impl User {
    /// The result of a range.
    pub(crate) fn range(&self, range: &KvRange) -> Result<KvRanged, Refusal> {
        self.check_revision(range.revision)?;
        Ok(pick(range, self.rows_of(range)))
    }

    /// All rows that a range covers at its revision, which must be readable.
    pub(crate) fn rows_of<'a>(
        &'a self,
        range: &'a KvRange,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)> {
        let (key, end) = (&range.key, &range.range_end);
        let is_present = range.revision == 0 || range.revision == self.revision().0;
        let present = is_present.then(|| self.present(key, end));
        let past = (!is_present).then(|| self.past(key, end, Revision(range.revision)));
        present.into_iter().flatten().chain(past.into_iter().flatten())
    }

    /// The result that a range had in a transaction that began at revision `base` and had `written` these keys.
    pub(crate) fn range_within_txn(
        &self,
        range: &KvRange,
        base: Revision,
        written: &Overlay<'_>,
    ) -> Result<KvRanged, Refusal> {
        if range.revision != 0 {
            return self.range(range);
        }
        self.check_revision(base.0)?;
        let (key, end) = (&range.key, &range.range_end);
        let untouched = self
            .past(key, end, base)
            .filter(|(key, _)| !written.contains_key(key));
        let covered = bounds(key, end);
        let is_covered =
            |key: &[u8]| covered.is_some_and(|covered| RangeBounds::<[u8]>::contains(&covered, key));
        let put = written.iter().filter_map(|(key, row)| Some((*key, (*row)?)));
        let mut rows: Vec<_> = untouched.chain(put.filter(|(key, _)| is_covered(key))).collect();
        // Two sorted runs, which this sort merges in linear time.
        rows.sort_by_key(|(key, _)| *key);
        Ok(pick(range, rows.into_iter()))
    }
}

fn limit(range: &KvRange) -> usize {
    match range.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    }
}

/// How many wanted rows are collected, in the order of keys, before they are sorted and cut.
pub(super) fn fetched_max(range: &KvRange) -> usize {
    let is_bounded = range.min_mod_revision != 0
        || range.max_mod_revision != 0
        || range.min_create_revision != 0
        || range.max_create_revision != 0;
    let is_in_key_order = range.target == KvTarget::Key && range.order != KvOrder::Descend;
    // etcd fetches one row more than the limit unless an order or bounds are asked for; so a target without a direction sorts
    // only the first rows by key.
    match is_in_key_order || (range.order == KvOrder::None && !is_bounded) {
        true => limit(range).saturating_add(1),
        false => usize::MAX,
    }
}

fn pick<'a>(range: &KvRange, rows: impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)>) -> KvRanged {
    let mut ranged = KvRanged::default();
    let (limit, fetched_max) = (limit(range), fetched_max(range));
    for (key, row) in rows {
        ranged.count += 1;
        if range.count_only || ranged.rows.len() == fetched_max || !is_wanted(range, row) {
            continue;
        }
        ranged.rows.push(KeyRow {
            key: key.clone(),
            row: Arc::clone(row),
        });
    }
    if range.order == KvOrder::Descend || range.target != KvTarget::Key {
        let descending = range.order == KvOrder::Descend;
        ranged.rows.sort_by(|one, other| {
            let order = compare(range.target, one, other);
            if descending { order.reverse() } else { order }
        });
    }
    ranged.more = ranged.rows.len() > limit;
    if ranged.more {
        ranged.rows.truncate(limit);
        ranged.rows.shrink_to_fit();
    }
    if range.keys_only {
        for row in &mut ranged.rows {
            row.row = Arc::new(Row {
                value: Bytes::new(),
                ..*row.row
            });
        }
    }
    ranged
}

pub(super) fn is_wanted(range: &KvRange, row: &Row) -> bool {
    let within = |revision: u64, min: u64, max: u64| revision >= min && (max == 0 || revision <= max);
    within(row.mod_revision.0, range.min_mod_revision, range.max_mod_revision)
        && within(
            row.create_revision.0,
            range.min_create_revision,
            range.max_create_revision,
        )
}

fn compare(target: KvTarget, one: &KeyRow, other: &KeyRow) -> Ordering {
    let by = |number: fn(&Row) -> u64| number(&one.row).cmp(&number(&other.row));
    match target {
        KvTarget::Key => one.key.cmp(&other.key),
        KvTarget::Version => by(|row| row.version),
        KvTarget::Create => by(|row| row.create_revision.0),
        KvTarget::Mod => by(|row| row.mod_revision.0),
        KvTarget::Value => one.row.value.cmp(&other.row.value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::Written;

    /// Revisions 2 to 6: a=3, b=1, c=2, then b=9 and a=0.
    fn user() -> User {
        let mut user = User::new();
        for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("b", "9"), ("a", "0")] {
            let written = Written {
                value: Bytes::from(value),
                lease: 0,
            };
            user.put(Bytes::from(key), written);
            user.close();
        }
        user
    }

    #[test]
    fn rows_are_chosen_ordered_and_cut_as_etcd_does() {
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
        let cases: Vec<(&str, KvRange, &str)> = vec![
            ("all", all(), "a b c of 3"),
            ("a limit", KvRange { limit: 2, ..all() }, "a b of 3, more"),
            (
                "a limit that is not reached",
                KvRange { limit: 3, ..all() },
                "a b c of 3",
            ),
            (
                "none but the count",
                KvRange {
                    count_only: true,
                    limit: 1,
                    ..all()
                },
                " of 3",
            ),
            ("descending", by(KvOrder::Descend, KvTarget::Key), "c b a of 3"),
            ("by creation", by(KvOrder::None, KvTarget::Create), "a b c of 3"),
            (
                "by modification",
                by(KvOrder::Ascend, KvTarget::Mod),
                "c b a of 3",
            ),
            ("by value", by(KvOrder::Ascend, KvTarget::Value), "a c b of 3"),
            ("by version", by(KvOrder::Ascend, KvTarget::Version), "c a b of 3"),
            (
                "the newest",
                KvRange {
                    limit: 1,
                    ..by(KvOrder::Descend, KvTarget::Mod)
                },
                "a of 3, more",
            ),
            (
                "not older than",
                KvRange {
                    min_mod_revision: 5,
                    ..all()
                },
                "a b of 3",
            ),
            (
                "not newer than",
                KvRange {
                    max_mod_revision: 5,
                    ..all()
                },
                "b c of 3",
            ),
            (
                "created before",
                KvRange {
                    max_create_revision: 3,
                    ..all()
                },
                "a b of 3",
            ),
            (
                "a limit behind a bound",
                KvRange {
                    min_create_revision: 3,
                    limit: 1,
                    ..all()
                },
                "b of 3, more",
            ),
            (
                "by modification without a direction: of the first by key",
                KvRange {
                    limit: 1,
                    ..by(KvOrder::None, KvTarget::Mod)
                },
                "b of 3, more",
            ),
            ("in the past", KvRange { revision: 3, ..all() }, "a b of 2"),
            (
                "in the past, a limit",
                KvRange {
                    revision: 4,
                    limit: 1,
                    ..all()
                },
                "a of 3, more",
            ),
        ];
        let user = user();
        for (case, range, want) in cases {
            let ranged = user.range(&range).expect("a revision that is kept");
            let keys: Vec<_> = ranged
                .rows
                .iter()
                .map(|row| String::from_utf8_lossy(&row.key).into_owned())
                .collect();
            let more = if ranged.more { ", more" } else { "" };
            assert_eq!(
                format!("{} of {}{more}", keys.join(" "), ranged.count),
                want,
                "{case}"
            );
        }
    }

    #[test]
    fn keys_only_leaves_the_rest_of_the_row() {
        let range = KvRange {
            key: Bytes::from_static(b"b"),
            keys_only: true,
            ..KvRange::default()
        };
        let ranged = user().range(&range).expect("kept");
        let row = &ranged.rows[0].row;
        assert_eq!((row.value.len(), row.version, row.mod_revision.0), (0, 2, 5));
    }
}
