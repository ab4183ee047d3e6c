//! Conversions for snapshot records, and the checksum of the stream.

use std::sync::Arc;

use bytes::Bytes;
use quorate_format::v1;
use quorate_state::{Change, Row};
use quorate_types::Revision;
use xxhash_rust::xxh3::Xxh3;

/// The counts and the checksum of a stream. The reader's values must match those in the trailer.
#[derive(Default)]
pub(crate) struct StreamChecksum {
    pub(crate) records: u64,
    pub(crate) rows: u64,
    pub(crate) changes: u64,
    pub(crate) clients: u64,
    /// The results that are cached to deduplicate retries. The stored format calls them `answers`.
    pub(crate) results: u64,
    hash: Xxh3,
}

impl StreamChecksum {
    /// Adds a record other than the trailer.
    pub(crate) fn add(&mut self, record: &[u8]) {
        self.records += 1;
        self.hash.update(&(record.len() as u64).to_le_bytes());
        self.hash.update(record);
    }

    pub(crate) fn trailer(&self, state_digest: u128) -> v1::SnapshotTrailer {
        v1::SnapshotTrailer {
            records: self.records,
            checksum: Bytes::copy_from_slice(&self.hash.digest128().to_be_bytes()),
            digest: Bytes::copy_from_slice(&state_digest.to_be_bytes()),
            rows: self.rows,
            changes: self.changes,
            clients: self.clients,
            answers: self.results,
        }
    }
}

/// Encodes a change. If the stream holds all changes since `history_start`, a previous row that was written
/// since then is omitted, and `follows` tells the reader to copy it from the key's preceding change.
pub(crate) fn change_to_stored(
    revision: Revision,
    change: &Change,
    history_start: Option<Revision>,
) -> v1::StoredChange {
    let (before, after) = (change.before.as_deref(), change.after.as_deref());
    let omits_before = history_start
        .is_some_and(|history_start| before.is_some_and(|before| before.mod_revision >= history_start));
    v1::StoredChange {
        revision: revision.0,
        key: change.key.to_bytes(),
        before: before.filter(|_| !omits_before).map(row_to_stored),
        after: after.map(row_to_stored),
        follows: omits_before,
    }
}

/// Copies a small value. The first clone of a [`Bytes`] allocates a reference count, which would stay with each
/// row after the snapshot.
pub(crate) fn row_to_stored(row: &Row) -> v1::Row {
    const COPIED_BYTES_MAX: usize = 1_024;
    if row.value.len() > COPIED_BYTES_MAX {
        return row.into();
    }
    v1::Row {
        value: Bytes::copy_from_slice(&row.value),
        create_revision: row.create_revision.0,
        mod_revision: row.mod_revision.0,
        version: row.version,
        lease: row.lease,
    }
}

/// Copies the value: a slice would keep its whole record in memory for as long as the row lives.
pub(crate) fn row_from_stored(mut row: v1::Row) -> Row {
    row.value = Bytes::copy_from_slice(&row.value);
    row.into()
}

pub(crate) fn change_from_stored(change: v1::StoredChange) -> Change {
    Change {
        key: (&change.key).into(),
        before: change.before.map(|row| Arc::new(row_from_stored(row))),
        after: change.after.map(|row| Arc::new(row_from_stored(row))),
    }
}
