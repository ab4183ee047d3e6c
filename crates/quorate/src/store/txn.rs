//! Builds a transaction on tables.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_kv::{
    KV_ROOT, KvCaller, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRelation, KvReply, KvResultKind, KvTxn,
};
use quorate_machine::{Command, Outcome, Reply, StateImage};
use quorate_types::limits::COMMAND_BYTES_MAX;

use super::error::StoreError;
use super::table::{FieldCheck, Row, Table};
use crate::health::problem::Problem;
use crate::health::reserved_keys;

pub(super) const OPERATIONS_MAX: usize = 10_000;
const KEY_BYTES_MAX: usize = 4_096;

/// Writes to any tables, which are applied together if all conditions hold, and otherwise not at all.
///
/// It may have 10,000 conditions and writes, keys of 4 KiB, and 1.5 MiB in all. Of two writes to one row, the
/// later one counts. Leader code is simpler with [`LeaderGuard::transact`](crate::LeaderGuard::transact).
#[derive(Debug, Clone, Default)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Txn {
    /// The revision that each of these keys must have; 0 if it must be absent.
    conditions: Vec<(String, u64)>,
    writes: BTreeMap<String, Option<Vec<u8>>>,
    field_checks: BTreeMap<String, FieldCheck>,
    error: Option<StoreError>,
    names_conflicts: bool,
}

impl Txn {
    /// A transaction without conditions and writes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires that `row` has been neither written nor deleted since it was read.
    pub fn if_unchanged<T>(mut self, table: Table<T>, row: &Row<T>) -> Self {
        self.conditions.push((table.stored_key(&row.key), row.revision));
        self
    }

    /// Requires that there is no row with this key.
    pub fn if_absent<T>(mut self, table: Table<T>, key: &str) -> Self {
        self.conditions.push((table.stored_key(key), 0));
        self
    }

    /// Makes a failed condition return [`StoreError::Exists`] or [`StoreError::Changed`], which name the row,
    /// instead of [`StoreError::Conflict`]. The conditions then count twice towards the transaction's size.
    pub fn name_conflicts(mut self) -> Self {
        self.names_conflicts = true;
        self
    }

    /// Creates or replaces a row.
    pub fn put<T>(mut self, table: Table<T>, key: &str, value: &T) -> Self {
        self.field_checks
            .insert(table.stored_key(key), table.field_check());
        match table.encode(key, value) {
            Ok(value) => drop(self.writes.insert(table.stored_key(key), Some(value))),
            Err(error) => self.error = Some(error),
        }
        self
    }

    /// Deletes a row, if it exists.
    pub fn delete<T>(mut self, table: Table<T>, key: &str) -> Self {
        self.writes.insert(table.stored_key(key), None);
        self
    }

    pub(super) fn dropped_fields(&self, image: &StateImage) -> impl Iterator<Item = Problem> {
        let checks = self.field_checks.iter();
        checks.filter_map(|(key, check)| check.dropped_from(key, &*reserved_keys::get(image, key)?))
    }

    pub(crate) fn written_keys(&self) -> impl Iterator<Item = &String> {
        self.writes.keys()
    }

    pub(crate) fn has_put(&self) -> bool {
        self.writes.values().any(Option::is_some)
    }

    /// Whether a put lacks the condition that its row exists.
    pub(crate) fn may_create(&self) -> bool {
        let existing = self.conditions.iter().filter(|(_, revision)| *revision > 0);
        let existing: BTreeSet<_> = existing.map(|(key, _)| key).collect();
        self.writes
            .iter()
            .any(|(key, value)| value.is_some() && !existing.contains(key))
    }

    pub(crate) fn only_deletes(&self) -> bool {
        !self.writes.is_empty() && !self.has_put()
    }

    /// The error of each condition, if conflicts are to be named.
    pub(crate) fn conflicts(&self) -> Vec<StoreError> {
        let named = self.conditions.iter().filter(|_| self.names_conflicts).cloned();
        Vec::from_iter(named.map(|(key, revision)| match revision {
            0 => StoreError::Exists { key },
            _ => StoreError::Changed { key },
        }))
    }

    pub(crate) fn build(self) -> Result<Command, StoreError> {
        self.check()?;
        let compares = self.conditions.into_iter().map(|(key, revision)| KvCompare {
            key: key.into(),
            range_end: Bytes::new(),
            relation: KvRelation::Equal,
            operand: KvOperand::Mod(revision.cast_signed()),
        });
        let compares = Vec::from_iter(compares);
        // The failure branch evaluates each condition on its own.
        let probes = compares.iter().filter(|_| self.names_conflicts).map(|compare| {
            KvOp::Txn(KvTxn {
                compares: vec![compare.clone()],
                ..KvTxn::default()
            })
        });
        let writes = self
            .writes
            .into_iter()
            .map(|(key, value)| write_op(key.into(), value.map(Bytes::from)));
        Ok(as_root(Command::from(KvTxn {
            failure: probes.collect(),
            success: writes.collect(),
            compares,
        })))
    }

    fn check(&self) -> Result<(), StoreError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let operations = self.conditions.len() + self.writes.len();
        if operations > OPERATIONS_MAX {
            return Err(StoreError::Invalid(format!(
                "the transaction has {operations} conditions and writes; at most {OPERATIONS_MAX} are allowed"
            )));
        }
        let mut bytes = self.writes.values().flatten().map(Vec::len).sum::<usize>();
        for key in self
            .conditions
            .iter()
            .map(|(key, _)| key)
            .chain(self.writes.keys())
        {
            check_key(key.as_bytes())?;
            bytes += key.len();
        }
        if bytes > COMMAND_BYTES_MAX {
            return Err(StoreError::too_large(bytes));
        }
        Ok(())
    }
}

pub(super) fn check_key(key: &[u8]) -> Result<(), StoreError> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(StoreError::Invalid(format!(
            "a key has {} bytes with its table's prefix; 1 to {KEY_BYTES_MAX} are allowed",
            key.len()
        )));
    }
    Ok(())
}

pub(super) fn write_op(key: Bytes, value: Option<Bytes>) -> KvOp {
    match value {
        Some(value) => KvOp::Put(KvPut {
            key,
            value,
            ..KvPut::default()
        }),
        None => KvOp::Delete(KvDelete {
            key,
            ..KvDelete::default()
        }),
    }
}

/// The program holds the replica's whole state anyway, so it writes as root, with a login that never expires.
pub(super) fn as_root(command: Command) -> Command {
    let root = KvCaller {
        user: KV_ROOT.to_owned(),
        revision: u64::MAX,
    };
    Command::AsUser(root, Box::new(command))
}

/// The revision of a committed transaction. `conflicts` comes from [`Txn::conflicts`].
pub(crate) fn revision_of(outcome: Outcome, conflicts: &[StoreError]) -> Result<u64, StoreError> {
    let Reply::Kv(KvReply::Txn(reply)) = outcome.map_err(StoreError::rejected)? else {
        unreachable!("a transaction has the reply of a transaction");
    };
    if reply.result.succeeded {
        return Ok(reply.revision.0);
    }
    let mut probes = reply.result.results.iter().zip(conflicts);
    let failed =
        probes.find(|(probe, _)| matches!(&probe.kind, KvResultKind::Txn(probe) if !probe.succeeded));
    Err(failed.map_or(StoreError::Conflict, |(_, error)| error.clone()))
}
