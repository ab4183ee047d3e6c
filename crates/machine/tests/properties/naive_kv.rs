//! A minimal model of the etcd store: a full copy of the keys for each revision.
//!
//! It ignores efficiency, and shares only the request and response types with the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{
    KeyRow, KvCommand, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRange, KvRangeResult, KvRejection,
    KvRelation, KvReply, KvResult, KvResultKind, KvTxn, KvTxnReply, KvTxnResult,
};
use quorate_machine::{Command, Outcome, Rejection, Reply};
use quorate_state::Row;
use quorate_types::Revision;

type Keys = BTreeMap<Bytes, Row>;

pub(crate) struct NaiveKv {
    /// Element `i` holds the keys as of revision `i + 1`.
    history: Vec<Keys>,
    compacted: u64,
    leases: BTreeSet<i64>,
}

impl NaiveKv {
    pub(crate) fn new() -> Self {
        Self {
            history: vec![Keys::new()],
            compacted: 0,
            leases: BTreeSet::new(),
        }
    }

    fn revision(&self) -> u64 {
        self.history.len() as u64
    }

    pub(crate) fn keys(&self) -> Vec<KeyRow> {
        self.history.last().map(rows).unwrap_or_default()
    }

    /// The outcome that etcd would return; `None` for a command that is not modelled.
    pub(crate) fn run(&mut self, command: &Command) -> Option<Outcome> {
        Some(match command {
            Command::Kv(KvCommand::Txn(txn)) => self.txn(txn),
            Command::Kv(KvCommand::Compact { revision }) => self.compact(*revision),
            Command::Kv(KvCommand::GrantLease { lease, ttl_s }) if *ttl_s > 0 && *lease != 0 => {
                self.grant(*lease)
            }
            Command::Kv(KvCommand::RevokeLease { lease }) => self.revoke(*lease),
            _ => return None,
        })
    }

    fn compact(&mut self, revision: u64) -> Outcome {
        if revision <= self.compacted {
            let floor = self.compacted;
            return Err(Rejection::Kv(KvRejection::Compacted { floor }));
        }
        if revision > self.revision() {
            return Err(Rejection::Kv(KvRejection::FutureRevision { revision }));
        }
        self.compacted = revision;
        Ok(Reply::Kv(KvReply::Compacted { revision }))
    }

    fn grant(&mut self, lease: i64) -> Outcome {
        if !self.leases.insert(lease) {
            return Err(KvRejection::LeaseExists { lease }.into());
        }
        let revision = Revision(self.revision());
        Ok(KvReply::LeaseGranted { revision }.into())
    }

    fn revoke(&mut self, lease: i64) -> Outcome {
        if !self.leases.remove(&lease) {
            return Err(Rejection::Kv(KvRejection::LeaseNotFound { lease }));
        }
        let before = &self.history[self.history.len() - 1];
        let mut keys = before.clone();
        keys.retain(|_, row| row.lease != lease);
        if keys.len() < before.len() {
            self.history.push(keys);
        }
        Ok(Reply::Kv(KvReply::LeaseRevoked {
            revision: Revision(self.revision()),
        }))
    }

    fn txn(&mut self, txn: &KvTxn) -> Outcome {
        let before = self.history[self.history.len() - 1].clone();
        self.check(&before, txn)?;
        let mut running = RunningTxn {
            keys: before.clone(),
            has_written: false,
        };
        let result = self.run_branch(&before, &mut running, txn);
        if running.has_written {
            self.history.push(running.keys);
        }
        Ok(Reply::Kv(KvReply::Txn(KvTxnReply {
            rows_omitted: false,
            revision: Revision(self.revision()),
            result,
        })))
    }

    /// Validates the operations of the chosen branches against the state before the transaction.
    fn check(&self, before: &Keys, txn: &KvTxn) -> Result<(), Rejection> {
        for op in chosen_branch(before, txn).1 {
            match op {
                KvOp::Txn(nested) => self.check(before, nested)?,
                KvOp::Range(KvRange { revision, .. }) => {
                    if *revision > self.revision() {
                        let revision = *revision;
                        return Err(Rejection::Kv(KvRejection::FutureRevision { revision }));
                    }
                    if *revision != 0 && *revision < self.compacted {
                        let floor = self.compacted;
                        return Err(Rejection::Kv(KvRejection::Compacted { floor }));
                    }
                }
                KvOp::Put(put) => {
                    if put.lease != 0 && !self.leases.contains(&put.lease) {
                        return Err(Rejection::Kv(KvRejection::LeaseNotFound { lease: put.lease }));
                    }
                    if (put.ignore_value || put.ignore_lease) && !before.contains_key(&put.key) {
                        return Err(Rejection::Kv(KvRejection::KeyNotFound));
                    }
                }
                KvOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    fn run_branch(&self, before: &Keys, running: &mut RunningTxn, txn: &KvTxn) -> KvTxnResult {
        let (succeeded, ops) = chosen_branch(before, txn);
        let next_rev = Revision(self.revision() + 1);
        let mut results = Vec::new();
        for op in ops {
            let kind = match op {
                KvOp::Txn(nested) => KvResultKind::Txn(self.run_branch(before, running, nested)),
                KvOp::Put(put) => running.put(put, next_rev),
                KvOp::Delete(delete) => running.delete(delete),
                KvOp::Range(range) => {
                    let keys = match range.revision {
                        0 => &running.keys,
                        revision => &self.history[revision as usize - 1],
                    };
                    let rows = rows(&in_range(keys, &range.key, &range.range_end));
                    KvResultKind::Range(KvRangeResult {
                        count: rows.len() as u64,
                        more: false,
                        rows,
                    })
                }
            };
            results.push(KvResult {
                revision: if running.has_written {
                    next_rev
                } else {
                    Revision(self.revision())
                },
                kind,
            });
        }
        KvTxnResult { succeeded, results }
    }
}

/// The keys as a running transaction has changed them so far.
struct RunningTxn {
    keys: Keys,
    has_written: bool,
}

impl RunningTxn {
    fn put(&mut self, put: &KvPut, next_rev: Revision) -> KvResultKind {
        let old = self.keys.get(&put.key).cloned();
        let row = Row {
            value: match &old {
                Some(old) if put.ignore_value => old.value.clone(),
                _ => put.value.clone(),
            },
            lease: match &old {
                Some(old) if put.ignore_lease => old.lease,
                _ => put.lease,
            },
            create_revision: old.as_ref().map_or(next_rev, |old| old.create_revision),
            mod_revision: next_rev,
            version: old.as_ref().map_or(1, |old| old.version + 1),
        };
        self.keys.insert(put.key.clone(), row);
        self.has_written = true;
        KvResultKind::Put {
            before: old.filter(|_| put.prev_kv).map(|old| key_row(&put.key, &old)),
        }
    }

    fn delete(&mut self, delete: &KvDelete) -> KvResultKind {
        let deleted_keys = in_range(&self.keys, &delete.key, &delete.range_end);
        self.keys.retain(|key, _| !deleted_keys.contains_key(key));
        self.has_written |= !deleted_keys.is_empty();
        KvResultKind::Delete {
            deleted: deleted_keys.len() as u64,
            before: if delete.prev_kv {
                rows(&deleted_keys)
            } else {
                vec![]
            },
        }
    }
}

fn key_row(key: &Bytes, row: &Row) -> KeyRow {
    KeyRow {
        key: key.clone(),
        row: Arc::new(row.clone()),
    }
}

fn rows(keys: &Keys) -> Vec<KeyRow> {
    keys.iter().map(|(key, row)| key_row(key, row)).collect()
}

fn in_range(keys: &Keys, key: &Bytes, end: &Bytes) -> Keys {
    let is_in = |candidate: &Bytes| match &end[..] {
        [] => candidate == key,
        [0] => candidate >= key,
        _ => candidate >= key && candidate < end,
    };
    let found = keys.iter().filter(|(candidate, _)| is_in(candidate));
    found.map(|(key, row)| (key.clone(), row.clone())).collect()
}

fn chosen_branch<'t>(before: &Keys, txn: &'t KvTxn) -> (bool, &'t [KvOp]) {
    if txn.compares.iter().all(|compare| compare_holds(before, compare)) {
        (true, &txn.success)
    } else {
        (false, &txn.failure)
    }
}

fn compare_holds(before: &Keys, compare: &KvCompare) -> bool {
    let found = in_range(before, &compare.key, &compare.range_end);
    if found.is_empty() {
        let operand = match &compare.operand {
            KvOperand::Value(_) => return false,
            KvOperand::Version(operand)
            | KvOperand::Create(operand)
            | KvOperand::Mod(operand)
            | KvOperand::Lease(operand) => *operand,
        };
        return satisfies(compare.relation, &0, &operand);
    }
    found.values().all(|row| match &compare.operand {
        KvOperand::Value(operand) => satisfies(compare.relation, &row.value, operand),
        KvOperand::Version(operand) => satisfies(compare.relation, &(row.version as i64), operand),
        KvOperand::Create(operand) => satisfies(compare.relation, &(row.create_revision.0 as i64), operand),
        KvOperand::Mod(operand) => satisfies(compare.relation, &(row.mod_revision.0 as i64), operand),
        KvOperand::Lease(operand) => satisfies(compare.relation, &row.lease, operand),
    })
}

fn satisfies<T: Ord>(relation: KvRelation, actual: &T, operand: &T) -> bool {
    match relation {
        KvRelation::Equal => actual == operand,
        KvRelation::NotEqual => actual != operand,
        KvRelation::Greater => actual > operand,
        KvRelation::Less => actual < operand,
    }
}
