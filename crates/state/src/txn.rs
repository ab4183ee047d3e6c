//! The metadata rows, and the transaction through which one command reads and writes them.
//!
//! A transaction reads the rows plus its own writes, which it keeps in the order of each key's first write.
//! Dropping it discards them, so a rejection needs no rollback.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::{Epoch, LogTime, Revision};

use crate::feature::FEATURE_LEVEL_FIRST;
use crate::keyspace::Keyspace;
use crate::keyspace::row::{ChangeSet, KeyspaceTag};
use crate::keyspace::storage::{ScannedKey, without_prefix};
use crate::scope::Scope;

/// A source of rows: the current state, or a transaction with its own writes on top.
pub trait Rows {
    /// The value of a key.
    fn value(&self, key: &[u8]) -> Option<&[u8]>;

    /// The keys that start with `prefix` and are greater than `after`, in ascending order, with their values.
    fn scan<'a>(
        &'a self,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'a [u8])> + use<'a, Self>;
}

/// Counters outside the rows. A transaction stages them with its writes, but they change no revision and
/// notify no watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counters {
    /// The last id that was allocated, for any kind of object.
    pub last_id: u64,
    /// The last epoch that was allocated.
    pub last_epoch: u64,
    /// The replicated feature level.
    pub feature_level: u32,
}

/// The typed rows and their counters. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct Metadata {
    /// The rows of all tables.
    pub rows: Keyspace,
    /// The counters outside the rows.
    pub counters: Counters,
    /// The log time: the highest timestamp that a proposer has put in a log entry so far.
    pub log_time: LogTime,
    /// New ids exceed this. It is set only while an entry is applied, and is not stored.
    pub id_floor: u64,
}

impl Default for Metadata {
    fn default() -> Self {
        Self {
            rows: Keyspace::new(KeyspaceTag::Meta, Revision(0), Revision(1)),
            counters: Counters {
                last_id: 0,
                last_epoch: 0,
                feature_level: FEATURE_LEVEL_FIRST,
            },
            log_time: LogTime(0),
            id_floor: 0,
        }
    }
}

impl Metadata {
    /// Begins a transaction, which works on a copy of `counts`, the caller's own tallies of objects.
    pub fn begin<C>(&self, counts: C) -> Txn<'_, C> {
        Txn {
            rows: &self.rows,
            writes: BTreeMap::new(),
            scope: Scope::ROOT,
            counters: self.counters,
            counts,
            log_time: self.log_time,
            id_floor: self.id_floor,
        }
    }

    /// Runs `handler` in a transaction, and commits it as one revision unless the handler fails. The change
    /// set is `None` if no row changed.
    pub fn transact<C: Copy, T, E>(
        &mut self,
        counts: &mut C,
        handler: impl FnOnce(&mut Txn<'_, C>) -> Result<T, E>,
    ) -> Result<(T, Option<Arc<ChangeSet>>), E> {
        let mut txn = self.begin(*counts);
        let result = handler(&mut txn)?;
        let mut writes: Vec<_> = txn.writes.into_iter().collect();
        (self.counters, *counts) = (txn.counters, txn.counts);
        writes.sort_unstable_by_key(|(_, (order, _))| *order);
        let writes = writes.into_iter().map(|(key, (_, value))| (key, value));
        Ok((result, self.rows.commit(writes.collect())))
    }
}

/// The buffered writes of one command, on top of the metadata.
pub struct Txn<'a, C = ()> {
    rows: &'a Keyspace,
    scope: Scope,
    id_floor: u64,
    /// Each value is paired with its index in the write order.
    writes: BTreeMap<Bytes, (usize, Option<Bytes>)>,
    /// The counters, including this transaction's changes.
    pub counters: Counters,
    /// Counts that the caller derives from the rows, including this transaction's changes.
    pub counts: C,
    /// The log time of the command.
    pub log_time: LogTime,
}

impl<C> Txn<'_, C> {
    /// The scope whose tables the transaction reads and writes.
    pub fn scope(&self) -> Scope {
        self.scope
    }

    /// Runs `handler` on the tables of `scope`.
    pub fn within<T>(&mut self, scope: Scope, handler: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let result = handler(self);
        self.scope = outer;
        result
    }

    /// Allocates an id, for any kind of object.
    pub fn next_id(&mut self) -> u64 {
        self.counters.last_id = self
            .counters
            .last_id
            .max(self.id_floor)
            .checked_add(1)
            .expect("a 64-bit counter does not run out");
        self.counters.last_id
    }

    /// Allocates an epoch, a fencing token that is larger than all earlier epochs.
    pub fn next_epoch(&mut self) -> Epoch {
        let next = Epoch(self.counters.last_epoch).next();
        self.counters.last_epoch = next.0;
        next
    }

    /// Buffers a write; `None` deletes.
    pub fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        let key = match self.scope.stored(&key) {
            Cow::Owned(stored) => stored.into(),
            Cow::Borrowed(_) => key,
        };
        let order = self.writes.len();
        self.writes
            .entry(key)
            .and_modify(|(_, written)| written.clone_from(&value))
            .or_insert((order, value));
    }
}

impl Rows for Keyspace {
    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        Keyspace::value(self, key)
    }

    fn scan<'a>(
        &'a self,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'a [u8])> + use<'a> {
        Keyspace::scan(self, prefix, after)
    }
}

impl<'t, C> Rows for Txn<'t, C> {
    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        let key = &*self.scope.stored(key);
        match self.writes.get(key) {
            Some((_, written)) => written.as_deref(),
            None => self.rows.value(key),
        }
    }

    fn scan<'b>(
        &'b self,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'b [u8])> + use<'b, 't, C> {
        let (added, prefix) = self.scope.stored_prefix(prefix);
        let after = after.map(|after| self.scope.stored(after));
        let after = after.as_deref();
        let from = match after {
            Some(after) if after >= prefix.as_slice() => Bound::Excluded(after),
            _ => Bound::Included(prefix.as_slice()),
        };
        let written = self
            .writes
            .range::<[u8], _>((from, Bound::Unbounded))
            .map(|(key, (_, value))| (&key[..], value.as_deref()));
        let merged = Merged {
            rows: Rows::scan(self.rows, prefix.clone(), after).peekable(),
            written: written.peekable(),
        };
        merged
            .take_while(move |(key, _)| key.starts_with(&prefix))
            .map(move |(key, value)| (without_prefix(key, added), value))
    }
}

/// Merges rows and writes in key order. A write replaces the row with its key, and a deletion hides it.
struct Merged<R: Iterator, W: Iterator> {
    rows: Peekable<R>,
    written: Peekable<W>,
}

impl<'a, R, W> Iterator for Merged<R, W>
where
    R: Iterator<Item = (ScannedKey, &'a [u8])>,
    W: Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
{
    type Item = (ScannedKey, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some(&(written, _)) = self.written.peek() else {
                return self.rows.next();
            };
            match self.rows.peek() {
                Some((row, _)) if row[..] < *written => return self.rows.next(),
                Some((row, _)) if row[..] == *written => drop(self.rows.next()),
                _ => {}
            }
            if let Some((key, Some(value))) = self.written.next() {
                return Some((key.into(), value));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(txn: &mut Txn<'_>, key: &'static str, value: Option<&'static str>) {
        txn.write(Bytes::from(key), value.map(Bytes::from));
    }

    fn scan(txn: &Txn<'_>, prefix: &str, after: Option<&str>) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        txn.scan(prefix.into(), after.map(str::as_bytes))
            .map(|(key, value)| format!("{}={}", text(&key), text(value)))
            .collect()
    }

    #[test]
    fn a_transaction_sees_its_own_writes_on_top_of_the_state() {
        let mut state = Metadata::default();
        let rows = ["pa", "pc", "pe", "q"].map(|key| (Bytes::from(key), Some(Bytes::from("old"))));
        state.rows.commit(rows.to_vec());
        let mut txn = state.begin(());
        write(&mut txn, "pd", Some("new"));
        write(&mut txn, "pc", None);
        write(&mut txn, "pb", Some("new"));
        write(&mut txn, "pe", Some("new"));
        write(&mut txn, "px", None);

        assert_eq!(txn.value(b"pa"), Some(&b"old"[..]));
        assert_eq!(txn.value(b"pc"), None);
        assert_eq!(txn.value(b"pe"), Some(&b"new"[..]));
        assert_eq!(scan(&txn, "p", None), ["pa=old", "pb=new", "pd=new", "pe=new"]);
        assert_eq!(scan(&txn, "p", Some("pb")), ["pd=new", "pe=new"]);
        assert_eq!(scan(&txn, "r", None), [""; 0]);
    }

    #[test]
    fn writes_are_ordered_by_the_first_write_of_each_key() {
        let committed = Metadata::default().transact(&mut (), |txn| {
            write(txn, "b", Some("1"));
            write(txn, "a", Some("2"));
            write(txn, "b", Some("3"));
            Ok::<_, ()>(())
        });
        let set = committed.expect("accepted").1.expect("changes");
        let keys: Vec<_> = set.changes.iter().map(|change| &change.key[..]).collect();
        assert_eq!(keys, [b"b", b"a"]);
        assert_eq!(set.changes[0].after.as_ref().expect("a put").value, "3");
    }

    #[test]
    fn ids_and_epochs_increase_and_a_dropped_transaction_does_not_consume_ids() {
        let mut state = Metadata::default();
        state.counters.last_id = 41;
        let mut txn = state.begin(());
        assert_eq!((txn.next_id(), txn.next_id()), (42, 43));
        assert_eq!((txn.next_epoch(), txn.next_epoch()), (Epoch(1), Epoch(2)));
        drop(txn);
        assert_eq!(state.counters.last_id, 41);
    }
}
