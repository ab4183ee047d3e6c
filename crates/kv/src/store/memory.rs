//! Estimates the memory of etcd's keys, for the quota.
//!
//! Each row is counted once: as a current row, or with the change that replaced it. The estimate is not
//! replicated state: no result, digest or snapshot depends on it, so releases may differ in it.

use quorate_state::{Change, Keyspace, SharedRows};

/// A version without its value, under mimalloc: the row, its entry in the current rows or among the old
/// versions, and its change in the history. It is an upper bound: large transactions need less.
const VERSION_OVERHEAD_BYTES: u64 = 280;
/// The reference count and length of a key, which all its versions share.
const KEY_OVERHEAD_BYTES: u64 = 16;
/// The change of a deletion in the history.
const DELETION_OVERHEAD_BYTES: u64 = 80;

/// The memory of the current rows and their keys.
pub(crate) fn current_bytes(rows: &Keyspace<SharedRows>) -> u64 {
    rows.bytes() + rows.row_count() as u64 * (VERSION_OVERHEAD_BYTES + KEY_OVERHEAD_BYTES)
}

/// The memory that compacting a change releases: the row that it replaced, and the key if it deleted that.
pub(crate) fn obsolete_bytes(change: &Change) -> u64 {
    let replaced = change.before.as_ref();
    let row_bytes = replaced.map_or(0, |row| VERSION_OVERHEAD_BYTES + row.value.len() as u64);
    match change.after {
        Some(_) => row_bytes,
        None => row_bytes + DELETION_OVERHEAD_BYTES + KEY_OVERHEAD_BYTES + change.key.len() as u64,
    }
}
