//! Lets a snapshot be dropped without stopping Raft.
//!
//! A snapshot's builder has no way to decline once it has started. But openraft takes only the position from its
//! result, and ignores a position that is not newer than its last snapshot's.

use bytes::Bytes;
use openraft::alias::SnapshotOf;
use quorate_host::BoxFuture;
use quorate_store::{Snapshot, SnapshotError, SnapshotId, SnapshotReader, StoreError};

use super::types::{SnapshotMeta, TypeConfig};

/// A result that covers no entry, so openraft purges nothing and asks again later.
pub(super) fn no_snapshot() -> SnapshotOf<TypeConfig, Box<dyn SnapshotReader>> {
    let empty = Snapshot {
        id: SnapshotId {
            last: None,
            bytes: 0,
            crc: 0,
        },
        meta: quorate_store::SnapshotMeta::default(),
        records: 0,
        digest: None,
    };
    SnapshotOf::<TypeConfig, Box<dyn SnapshotReader>> {
        meta: SnapshotMeta::default(),
        snapshot: Box::new(Unreadable(empty)),
    }
}

struct Unreadable(Snapshot);

impl SnapshotReader for Unreadable {
    fn snapshot(&self) -> &Snapshot {
        &self.0
    }

    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, StoreError>> {
        Box::pin(async { Err(SnapshotError::Cancelled.into()) })
    }

    fn read_range(&mut self, _: u64, _: usize) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async { Err(SnapshotError::Cancelled.into()) })
    }
}
