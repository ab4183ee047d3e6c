//! Checks whether a transaction might write a key twice.
//!
//! The check accepts exactly what etcd accepts, so it misses the same conflicts. Of two sibling nested
//! transactions, only the deletes of the first are checked against the puts of the second. A delete whose
//! range end is one zero byte conflicts with nothing, and two deletes never conflict. So the state machine
//! must still tolerate a key that is written twice.
//!
//! In the worst case, the check costs as much as sorting the keys once per nesting level.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{RequestOp, TxnRequest};

use crate::rejection::BadRequest;

/// Checks each branch separately, because only one of them runs.
pub(super) fn check(request: &TxnRequest) -> Result<(), BadRequest> {
    writes(&request.success)?;
    writes(&request.failure)?;
    Ok(())
}

/// The keys that a branch might put or delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

fn writes(ops: &[RequestOp]) -> Result<Writes<'_>, BadRequest> {
    let mut all = Writes::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            all.deletes.add(&delete.key, &delete.range_end);
        }
    }
    for op in ops {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            all.add_nested(writes(&nested.success)?, writes(&nested.failure)?)?;
        }
    }
    for op in ops {
        if let Some(Request::RequestPut(put)) = &op.request {
            let is_put_already = all.puts.contains(&put.key[..]);
            all.put(&put.key, is_put_already)?;
        }
    }
    Ok(all)
}

impl<'a> Writes<'a> {
    /// Adds the writes of a nested transaction. Only one of its branches runs, so they may put the same key.
    fn add_nested(&mut self, success: Self, failure: Self) -> Result<(), BadRequest> {
        for &key in &success.puts {
            let is_put_already = self.puts.contains(key);
            self.put(key, is_put_already)?;
        }
        for &key in &failure.puts {
            let is_put_already = self.puts.contains(key) && !success.puts.contains(key);
            self.put(key, is_put_already)?;
        }
        self.deletes.merge(success.deletes);
        self.deletes.merge(failure.deletes);
        Ok(())
    }

    fn put(&mut self, key: &'a [u8], is_put_already: bool) -> Result<(), BadRequest> {
        if is_put_already || self.deletes.contains(key) {
            return Err(BadRequest::DuplicateKey);
        }
        self.puts.insert(key);
        Ok(())
    }
}

/// A set of keys: single ones, and ranges that neither overlap nor touch.
#[derive(Default)]
struct Deletes<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Maps the start of each range to its exclusive end.
    ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Deletes<'a> {
    fn add(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        if range_end.is_empty() {
            self.keys.insert(key);
            return;
        }
        // Skip an empty range. In this check, etcd also treats a range end of one zero byte as empty.
        if range_end <= key {
            return;
        }
        let (mut first, mut end) = (key, range_end);
        if let Some((&before, &before_end)) = self.ranges.range(..=first).next_back()
            && before_end >= first
        {
            (first, end) = (before, end.max(before_end));
        }
        while let Some((&inner, &inner_end)) = self.ranges.range(first..).next()
            && inner <= end
        {
            end = end.max(inner_end);
            self.ranges.remove(inner);
        }
        self.ranges.insert(first, end);
    }

    fn merge(&mut self, other: Self) {
        self.keys.extend(other.keys);
        for (first, end) in other.ranges {
            self.add(first, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let before = self.ranges.range(..=key).next_back();
        self.keys.contains(key) || before.is_some_and(|(_, &end)| key < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{delete, get, put, txn};

    #[test]
    fn duplicate_keys_are_detected_as_in_etcd() {
        let (ok, duplicate) = (Ok(()), Err(BadRequest::DuplicateKey));
        let nested = |success, failure| txn(&[], success, failure);
        let cases: Vec<(&str, Vec<RequestOp>, Result<(), BadRequest>)> = vec![
            ("no operations", vec![], ok),
            ("two keys", vec![put("a"), put("b")], ok),
            ("one key twice", vec![put("a"), put("a")], duplicate),
            ("put and read", vec![put("a"), get("a"), get("a")], ok),
            ("put and delete", vec![put("a"), delete("a", "")], duplicate),
            ("delete and put", vec![delete("a", ""), put("a")], duplicate),
            ("a delete of another key", vec![delete("a", ""), put("a0")], ok),
            (
                "a put in a deleted range",
                vec![delete("a", "c"), put("b")],
                duplicate,
            ),
            (
                "a put at the range's start",
                vec![delete("a", "c"), put("a")],
                duplicate,
            ),
            ("a put at the exclusive end", vec![delete("a", "c"), put("c")], ok),
            ("a put before the range", vec![delete("b", "c"), put("a")], ok),
            ("an empty range", vec![delete("c", "a"), put("b"), put("c")], ok),
            (
                "an open-ended range",
                vec![delete("a", "\0"), put("b"), put("a")],
                ok,
            ),
            (
                "two deletes",
                vec![delete("a", "c"), delete("b", "d"), delete("a", "")],
                ok,
            ),
            (
                "overlapping ranges",
                vec![delete("a", "c"), delete("f", "h"), delete("b", "g"), put("e")],
                duplicate,
            ),
            (
                "a range within another",
                vec![delete("a", "z"), delete("b", "c"), put("y")],
                duplicate,
            ),
            (
                "a put of the same key in both nested branches",
                vec![nested(vec![put("a")], vec![put("a")])],
                ok,
            ),
            (
                "a nested put and an outer put",
                vec![nested(vec![put("a")], vec![]), put("a")],
                duplicate,
            ),
            (
                "an outer put and a put in a nested failure branch",
                vec![put("a"), nested(vec![], vec![put("a")])],
                duplicate,
            ),
            (
                "two nested puts",
                vec![nested(vec![put("a")], vec![]), nested(vec![], vec![put("a")])],
                duplicate,
            ),
            (
                "a nested put in a deleted range",
                vec![nested(vec![put("b")], vec![]), delete("a", "c")],
                duplicate,
            ),
            (
                "a put in the range of a nested delete",
                vec![put("b"), nested(vec![], vec![delete("a", "c")])],
                duplicate,
            ),
            (
                "a nested delete, then a nested put",
                vec![
                    nested(vec![delete("a", "")], vec![]),
                    nested(vec![put("a")], vec![]),
                ],
                duplicate,
            ),
            (
                "a nested put, then a nested delete",
                vec![
                    nested(vec![put("a")], vec![]),
                    nested(vec![delete("a", "")], vec![]),
                ],
                ok,
            ),
            (
                "a put in one branch, a delete in the other",
                vec![nested(vec![put("a")], vec![delete("a", "")])],
                ok,
            ),
            (
                "an outer put and a put nested two levels deep",
                vec![nested(vec![nested(vec![put("a")], vec![])], vec![]), put("a")],
                duplicate,
            ),
        ];
        for (name, ops, want) in cases {
            let request = TxnRequest {
                success: ops.clone(),
                ..TxnRequest::default()
            };
            assert_eq!(check(&request), want, "{name}, in the success branch");
            let request = TxnRequest {
                failure: ops.clone(),
                ..TxnRequest::default()
            };
            assert_eq!(check(&request), want, "{name}, in the failure branch");
        }
        let both = TxnRequest {
            success: vec![put("s"), put("t")],
            failure: vec![put("s"), put("t")],
            ..TxnRequest::default()
        };
        assert_eq!(check(&both), Ok(()), "branches are checked separately");
    }

    #[test]
    fn merged_delete_ranges_cover_the_union_of_their_keys() {
        // Compare the set with a direct check, for triples of ranges over six keys. A number encodes a range
        // as `6 * start + end`.
        let keys: Vec<Vec<u8>> = (b'a'..=b'f').map(|byte| vec![byte]).collect();
        for first in 0..36 {
            for second in 0..36 {
                for third in [2 * 6 + 3, 6 + 4, 4 * 6 + 5] {
                    let mut set = Deletes::default();
                    let spans = [first, second, third].map(|span: usize| (&keys[span / 6], &keys[span % 6]));
                    for (key, end) in spans {
                        set.add(key, end);
                    }
                    for key in &keys {
                        let want = spans.iter().any(|(first, end)| *first <= key && key < *end);
                        assert_eq!(set.contains(key), want, "{spans:?} and {key:?}");
                    }
                }
            }
        }
    }
}
