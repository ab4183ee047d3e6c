//! etcd's keys as simply as they can be said: after each revision, a map of all of them.
//!
//! What it costs does not matter here, and it shares nothing with the machine but the types of questions and answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::{
    Command, KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRange, KvRanged, KvRelation, KvReply,
    KvResult, KvResultKind, KvTxn, KvTxnResult, Outcome, Refusal, Reply, Row,
};
use quorate_types::Revision;

type Keys = BTreeMap<Bytes, Row>;

/// See the module.
pub(crate) struct NaiveKv {
    /// The keys after revision 1, 2, ...
    after: Vec<Keys>,
    compacted: u64,
    leases: BTreeSet<i64>,
}

impl NaiveKv {
    pub(crate) fn new() -> Self {
        Self {
            after: vec![Keys::new()],
            compacted: 0,
            leases: BTreeSet::new(),
        }
    }

    fn revision(&self) -> u64 {
        self.after.len() as u64
    }

    /// The present keys.
    pub(crate) fn keys(&self) -> Vec<KeyRow> {
        self.after.last().map(rows).unwrap_or_default()
    }

    /// What etcd would answer; `None` when the command is none of those that are modelled.
    pub(crate) fn run(&mut self, command: &Command) -> Option<Outcome> {
        Some(match command {
            Command::Kv(txn) => self.txn(txn),
            Command::CompactKv { revision } => self.compact(*revision),
            Command::GrantKvLease { lease, ttl_s } if *ttl_s > 0 && *lease != 0 => self.grant(*lease),
            Command::RevokeKvLease { lease } => self.revoke(*lease),
            _ => return None,
        })
    }

    fn compact(&mut self, revision: u64) -> Outcome {
        if revision <= self.compacted {
            let floor = self.compacted;
            return Err(Refusal::KvCompacted { floor });
        }
        if revision > self.revision() {
            return Err(Refusal::KvFutureRevision { revision });
        }
        self.compacted = revision;
        Ok(Reply::KvCompacted { revision })
    }

    fn grant(&mut self, lease: i64) -> Outcome {
        match self.leases.insert(lease) {
            true => Ok(Reply::KvLeaseGranted {
                revision: Revision(self.revision()),
            }),
            false => Err(Refusal::KvLeaseExists { lease }),
        }
    }

    fn revoke(&mut self, lease: i64) -> Outcome {
        if !self.leases.remove(&lease) {
            return Err(Refusal::KvLeaseNotFound { lease });
        }
        let before = &self.after[self.after.len() - 1];
        let mut keys = before.clone();
        keys.retain(|_, row| row.lease != lease);
        if keys.len() < before.len() {
            self.after.push(keys);
        }
        Ok(Reply::KvLeaseRevoked {
            revision: Revision(self.revision()),
        })
    }

    fn txn(&mut self, txn: &KvTxn) -> Outcome {
        let before = self.after[self.after.len() - 1].clone();
        self.check(&before, txn)?;
        let mut going_on = GoingOn {
            keys: before.clone(),
            has_written: false,
        };
        let result = self.branch(&before, &mut going_on, txn);
        if going_on.has_written {
            self.after.push(going_on.keys);
        }
        Ok(Reply::Kv(KvReply {
            rows_omitted: false,
            revision: Revision(self.revision()),
            result,
        }))
    }

    /// Everything on the branches that are taken is judged by what was there before.
    fn check(&self, before: &Keys, txn: &KvTxn) -> Result<(), Refusal> {
        for op in taken(before, txn).1 {
            match op {
                KvOp::Txn(nested) => self.check(before, nested)?,
                KvOp::Range(KvRange { revision, .. }) => {
                    if *revision > self.revision() {
                        let revision = *revision;
                        return Err(Refusal::KvFutureRevision { revision });
                    }
                    if *revision != 0 && *revision < self.compacted {
                        let floor = self.compacted;
                        return Err(Refusal::KvCompacted { floor });
                    }
                }
                KvOp::Put(put) => {
                    if put.lease != 0 && !self.leases.contains(&put.lease) {
                        return Err(Refusal::KvLeaseNotFound { lease: put.lease });
                    }
                    if (put.ignore_value || put.ignore_lease) && !before.contains_key(&put.key) {
                        return Err(Refusal::KvKeyNotFound);
                    }
                }
                KvOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    fn branch(&self, before: &Keys, going_on: &mut GoingOn, txn: &KvTxn) -> KvTxnResult {
        let (succeeded, ops) = taken(before, txn);
        let next = Revision(self.revision() + 1);
        let mut results = Vec::new();
        for op in ops {
            let kind = match op {
                KvOp::Txn(nested) => KvResultKind::Txn(self.branch(before, going_on, nested)),
                KvOp::Put(put) => going_on.put(put, next),
                KvOp::Delete(delete) => going_on.delete(delete),
                KvOp::Range(range) => {
                    let keys = match range.revision {
                        0 => &going_on.keys,
                        revision => &self.after[revision as usize - 1],
                    };
                    let rows = rows(&within(keys, &range.key, &range.range_end));
                    KvResultKind::Range(KvRanged {
                        count: rows.len() as u64,
                        more: false,
                        rows,
                    })
                }
            };
            results.push(KvResult {
                revision: if going_on.has_written {
                    next
                } else {
                    Revision(self.revision())
                },
                kind,
            });
        }
        KvTxnResult { succeeded, results }
    }
}

/// What a transaction has done so far.
struct GoingOn {
    keys: Keys,
    has_written: bool,
}

impl GoingOn {
    fn put(&mut self, put: &KvPut, next: Revision) -> KvResultKind {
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
            create_revision: old.as_ref().map_or(next, |old| old.create_revision),
            mod_revision: next,
            version: old.as_ref().map_or(1, |old| old.version + 1),
        };
        self.keys.insert(put.key.clone(), row);
        self.has_written = true;
        KvResultKind::Put {
            before: old.filter(|_| put.prev_kv).map(|old| key_row(&put.key, &old)),
        }
    }

    fn delete(&mut self, delete: &KvDelete) -> KvResultKind {
        let doomed = within(&self.keys, &delete.key, &delete.range_end);
        self.keys.retain(|key, _| !doomed.contains_key(key));
        self.has_written |= !doomed.is_empty();
        KvResultKind::Delete {
            deleted: doomed.len() as u64,
            before: if delete.prev_kv { rows(&doomed) } else { vec![] },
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

fn within(keys: &Keys, key: &Bytes, end: &Bytes) -> Keys {
    let is_in = |one: &Bytes| match &end[..] {
        [] => one == key,
        [0] => one >= key,
        _ => one >= key && one < end,
    };
    let found = keys.iter().filter(|(one, _)| is_in(one));
    found.map(|(key, row)| (key.clone(), row.clone())).collect()
}

fn taken<'t>(before: &Keys, txn: &'t KvTxn) -> (bool, &'t [KvOp]) {
    match txn.compares.iter().all(|compare| holds(before, compare)) {
        true => (true, &txn.success),
        false => (false, &txn.failure),
    }
}

fn holds(before: &Keys, compare: &KvCompare) -> bool {
    let found = within(before, &compare.key, &compare.range_end);
    if found.is_empty() {
        let than = match &compare.operand {
            KvOperand::Value(_) => return false,
            KvOperand::Version(than)
            | KvOperand::Create(than)
            | KvOperand::Mod(than)
            | KvOperand::Lease(than) => *than,
        };
        return is(compare.relation, &0, &than);
    }
    found.values().all(|row| match &compare.operand {
        KvOperand::Value(than) => is(compare.relation, &row.value, than),
        KvOperand::Version(than) => is(compare.relation, &(row.version as i64), than),
        KvOperand::Create(than) => is(compare.relation, &(row.create_revision.0 as i64), than),
        KvOperand::Mod(than) => is(compare.relation, &(row.mod_revision.0 as i64), than),
        KvOperand::Lease(than) => is(compare.relation, &row.lease, than),
    })
}

fn is<T: Ord>(relation: KvRelation, one: &T, than: &T) -> bool {
    match relation {
        KvRelation::Equal => one == than,
        KvRelation::NotEqual => one != than,
        KvRelation::Greater => one > than,
        KvRelation::Less => one < than,
    }
}
