//! Checks a recorded workload for lost, duplicated and spurious writes, and for stale reads.
//!
//! The cluster's history is totally ordered by revision, so no search is needed; etcd's own validators work
//! the same way. Each executed write has the revision of its change, and each read the revision in its
//! response. The checker verifies that these revisions explain every response and agree with real time. A
//! record without violations is linearizable, because the history itself is a valid order. The checker does
//! no I/O.
//!
//! The history is under test too: if the watch that collected it drops a change, an acknowledged write is
//! reported as lost.
//!
//! [`linearizability`] searches for an order instead, without revisions. [`keys`] checks etcd clients.

pub mod keys;
pub mod linearizability;
mod order;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{Change, Record, WriteOutcome};
use order::{CallRevision, real_time_violations};

/// A violation of the cluster's consistency guarantees.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Violation {
    /// The history is not in revision order.
    #[error("the history goes back from revision {before} to {revision}")]
    HistoryGoesBack {
        /// The revision of the later change.
        revision: u64,
        /// The revision of the change before it.
        before: u64,
    },
    /// An acknowledged write is not in the history.
    #[error("the acknowledged write of {value} to {key} is lost")]
    Lost {
        /// The key.
        key: String,
        /// The written value.
        value: String,
    },
    /// A write took effect more than once.
    #[error("the write of {value} to {key} took effect {times} times")]
    Doubled {
        /// The key.
        key: String,
        /// The written value.
        value: String,
        /// How many times the write took effect.
        times: usize,
    },
    /// A write took effect although the cluster reported that it was not executed.
    #[error(
        "the write of {value} to {key} took effect at revision {revision}; its client got a definite failure"
    )]
    NotSupposed {
        /// The key.
        key: String,
        /// The written value.
        value: String,
        /// The write's revision.
        revision: u64,
    },
    /// The history has a change that no client requested.
    #[error("{key} changed to {value} at revision {revision}, but no client wrote that")]
    Invented {
        /// The key.
        key: String,
        /// The new value.
        value: String,
        /// The change's revision.
        revision: u64,
    },
    /// A valid write was rejected, probably because it had already been executed.
    #[error("the write of {value} to {key} was rejected: {why}")]
    Refused {
        /// The key.
        key: String,
        /// The value to be written.
        value: String,
        /// The error that the client received.
        why: String,
    },
    /// A write is ordered before a call that had returned before the write started.
    #[error(
        "the write of {value} to {key} took effect at revision {revision}, although revision {floor} was known to a \
         client before it was called"
    )]
    OutOfOrder {
        /// The key.
        key: String,
        /// The written value.
        value: String,
        /// The write's revision.
        revision: u64,
        /// The highest revision that a client had seen before the write started.
        floor: u64,
    },
    /// A read returned an older state than a call that had returned before the read started.
    #[error(
        "a stale read of {key}: it returned revision {revision}, although revision {floor} was known to a client before \
         it was called"
    )]
    Stale {
        /// The key.
        key: String,
        /// The revision in the response.
        revision: u64,
        /// The highest revision that a client had seen before the read started.
        floor: u64,
    },
    /// A read's value is not what the history has at its revision.
    #[error("a read of {key} at revision {revision} returned {shown:?}; the history has {has:?}")]
    WrongValue {
        /// The key.
        key: String,
        /// The revision in the response.
        revision: u64,
        /// The value in the response.
        shown: Option<String>,
        /// The value in the history.
        has: Option<String>,
    },
    /// The final state differs from the end of the history.
    #[error("at the end {key} has {has:?}; the history ends with {want:?}")]
    EndDiffers {
        /// The key.
        key: String,
        /// The value in the final state.
        has: Option<String>,
        /// The last value in the history.
        want: Option<String>,
    },
    /// An id was allocated twice.
    #[error("the ids {first}..{end} overlap with others that were allocated")]
    IdTwice {
        /// The first id of the overlapping range.
        first: u64,
        /// The exclusive end of that range.
        end: u64,
    },
}

/// Checks `record` against the cluster's `history` and its final state, `end`.
#[must_use]
pub fn check(record: &Record, history: &[Change], end: &BTreeMap<String, String>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for pair in history.windows(2) {
        if pair[1].revision < pair[0].revision {
            let (revision, before) = (pair[1].revision, pair[0].revision);
            violations.push(Violation::HistoryGoesBack { revision, before });
        }
    }
    let writes = Writes::new(history);
    check_outcomes(record, &writes, &mut violations);
    check_changes_were_requested(record, history, &mut violations);
    check_order(record, &writes, &mut violations);
    check_values(record, &writes, &mut violations);
    check_final_state(&writes, end, &mut violations);
    check_ids(record, &mut violations);
    violations
}

struct Writes<'a> {
    /// The revisions at which each value was written to each key.
    revisions: BTreeMap<&'a str, BTreeMap<&'a str, Vec<u64>>>,
    /// Each key's values, with the revisions at which they were written.
    values: BTreeMap<&'a str, Vec<(u64, &'a str)>>,
}

impl<'a> Writes<'a> {
    fn new(history: &'a [Change]) -> Self {
        let mut revisions: BTreeMap<_, BTreeMap<_, Vec<u64>>> = BTreeMap::new();
        let mut values: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for change in history {
            let (key, value) = (change.key.as_str(), change.value.as_str());
            revisions
                .entry(key)
                .or_default()
                .entry(value)
                .or_default()
                .push(change.revision);
            values.entry(key).or_default().push((change.revision, value));
        }
        Self { revisions, values }
    }

    fn revisions_of(&self, key: &str, value: &str) -> &[u64] {
        let revisions = self.revisions.get(key).and_then(|values| values.get(value));
        revisions.map_or(&[], Vec::as_slice)
    }

    fn value_at(&self, key: &str, revision: u64) -> Option<&'a str> {
        let values = self.values.get(key)?;
        let end = values.partition_point(|(since, _)| *since <= revision);
        end.checked_sub(1).map(|last| values[last].1)
    }
}

fn check_outcomes(record: &Record, writes: &Writes<'_>, violations: &mut Vec<Violation>) {
    for write in &record.writes {
        let (key, value) = (write.key.clone(), write.value.clone());
        let revisions = writes.revisions_of(&key, &value);
        if revisions.len() > 1 {
            let (key, value, times) = (key.clone(), value.clone(), revisions.len());
            violations.push(Violation::Doubled { key, value, times });
        }
        // `fate` is the outcome that the client saw.
        match (&write.fate, revisions.first()) {
            (WriteOutcome::Acknowledged, None) => violations.push(Violation::Lost { key, value }),
            (WriteOutcome::NotExecuted(_), Some(&revision)) => {
                violations.push(Violation::NotSupposed { key, value, revision });
            }
            (WriteOutcome::Refused(why), _) => {
                let why = why.clone();
                violations.push(Violation::Refused { key, value, why });
            }
            (WriteOutcome::Acknowledged | WriteOutcome::Unknown(_), _)
            | (WriteOutcome::NotExecuted(_), None) => {}
        }
    }
}

fn check_changes_were_requested(record: &Record, history: &[Change], violations: &mut Vec<Violation>) {
    let written = record
        .writes
        .iter()
        .map(|write| (write.key.as_str(), write.value.as_str()));
    let written: BTreeSet<_> = written.collect();
    for change in history {
        if !written.contains(&(change.key.as_str(), change.value.as_str())) {
            violations.push(Violation::Invented {
                key: change.key.clone(),
                value: change.value.clone(),
                revision: change.revision,
            });
        }
    }
}

/// Checks that no call is ordered before a revision that a client had seen before the call started.
fn check_order(record: &Record, writes: &Writes<'_>, violations: &mut Vec<Violation>) {
    // Each call's key, and its value if it is a write.
    let mut calls: Vec<(&str, Option<&str>)> = Vec::new();
    let mut points = Vec::new();
    for write in &record.writes {
        if let Some(revision) = writes.revisions_of(&write.key, &write.value).first() {
            calls.push((&write.key, Some(&write.value)));
            points.push(CallRevision {
                span: write.span,
                revision: *revision,
                wrote: true,
                has_response: write.fate == WriteOutcome::Acknowledged,
                is_serializable: false,
            });
        }
    }
    for read in &record.reads {
        calls.push((&read.key, None));
        points.push(CallRevision {
            span: read.span,
            revision: read.revision,
            wrote: false,
            has_response: true,
            is_serializable: false,
        });
    }
    for (index, floor) in real_time_violations(&points) {
        let (key, value) = calls[index];
        let (key, revision) = (key.to_owned(), points[index].revision);
        violations.push(match value {
            Some(value) => Violation::OutOfOrder {
                key,
                value: value.to_owned(),
                revision,
                floor,
            },
            None => Violation::Stale { key, revision, floor },
        });
    }
}

fn check_values(record: &Record, writes: &Writes<'_>, violations: &mut Vec<Violation>) {
    for read in &record.reads {
        let has = writes.value_at(&read.key, read.revision);
        if has != read.value.as_deref() {
            violations.push(Violation::WrongValue {
                key: read.key.clone(),
                revision: read.revision,
                shown: read.value.clone(),
                has: has.map(str::to_owned),
            });
        }
    }
}

fn check_final_state(writes: &Writes<'_>, end: &BTreeMap<String, String>, violations: &mut Vec<Violation>) {
    let mut keys: BTreeSet<&str> = end.keys().map(String::as_str).collect();
    keys.extend(writes.values.keys());
    for key in keys {
        let has = end.get(key).map(String::as_str);
        let want = writes.value_at(key, u64::MAX);
        if has != want {
            violations.push(Violation::EndDiffers {
                key: key.to_owned(),
                has: has.map(str::to_owned),
                want: want.map(str::to_owned),
            });
        }
    }
}

fn check_ids(record: &Record, violations: &mut Vec<Violation>) {
    let mut ranges = record.ids.clone();
    ranges.sort_unstable_by_key(|ids| ids.start);
    for pair in ranges.windows(2) {
        if pair[1].start < pair[0].end {
            let (first, end) = (pair[1].start, pair[1].end);
            violations.push(Violation::IdTwice { first, end });
        }
    }
}
