//! The traits for writing, reading and receiving snapshots.

mod file;
mod format;
mod meta;
mod trailer;

use std::io::Read;

use bytes::Bytes;
use quorate_host::BoxFuture;

use crate::error::{SnapshotError, StoreError};

pub use file::SnapshotFile;
pub use format::{Encoder, MAGIC};
pub(crate) use format::{Frame, FrameReader, ReadError, damaged, decode_position, encode_position, verify};
pub use meta::{RECORDS_PER_WRITE, Snapshot, SnapshotId, SnapshotMeta, SnapshotRecords};
pub use trailer::EtcdTrailer;

/// Writes one snapshot. If it is dropped before `finish`, it leaves nothing behind.
pub trait SnapshotWriter: Send {
    /// Adds records in order, and resolves when they are in the file. The disk store runs the iterator on its
    /// own thread, so writing a large state, which takes seconds, does not block the caller's threads. On an
    /// error, the snapshot is lost, but the store keeps running.
    fn write_all(&mut self, records: SnapshotRecords) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Adds a list of records, like [`Self::write_all`].
    fn write(&mut self, records: Vec<Bytes>) -> BoxFuture<'_, Result<(), StoreError>> {
        self.write_all(Box::new(records.into_iter()))
    }

    /// Completes the snapshot. When this resolves, it is durable and is the store's newest snapshot. Fails
    /// with [`SnapshotError::Superseded`](crate::SnapshotError::Superseded) when a newer one was installed
    /// meanwhile.
    fn finish(self: Box<Self>, digest: Option<u64>) -> BoxFuture<'static, Result<Snapshot, StoreError>>;
}

/// Reads one snapshot, as records or as raw bytes. It stays readable when a newer snapshot replaces it.
pub trait SnapshotReader: Send {
    /// The snapshot.
    fn snapshot(&self) -> &Snapshot;

    /// Reads the next records. Returns `None` after the last one, once the whole file has been verified.
    /// Fails with [`StoreError::Fault`] when the file is damaged.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, StoreError>>;

    /// Reads up to `bytes_max` raw bytes at `offset`; the result is empty at the end. The receiver verifies
    /// them. Fails with [`StoreError::Snapshot`] when the file cannot be read; the store keeps running.
    fn read_range(&mut self, offset: u64, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, StoreError>>;
}

/// Receives one snapshot. If it is dropped before `finish`, a later transfer of the same id can resume.
pub trait SnapshotReceiver: Send {
    /// Where the next chunk has to start.
    fn offset(&self) -> u64;

    /// Writes a chunk. Returns the offset at which the next one must start. The receiver stays usable after
    /// [`WrongOffset`](crate::SnapshotError::WrongOffset).
    fn write(&mut self, offset: u64, chunk: Bytes) -> BoxFuture<'_, Result<u64, StoreError>>;

    /// Verifies and installs the snapshot. When this resolves, it is durable and is the store's newest
    /// snapshot. Fails with [`SnapshotError::Damaged`](crate::SnapshotError::Damaged) and discards the
    /// received bytes if they do not match the id. Fails with
    /// [`SnapshotError::Superseded`](crate::SnapshotError::Superseded) if the store has a newer snapshot.
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<Snapshot, StoreError>>;
}

/// Checks that a chunk starts where the received bytes end, and does not exceed the announced size.
pub(crate) fn check_chunk(
    id: SnapshotId,
    received: u64,
    offset: u64,
    bytes: u64,
) -> Result<(), SnapshotError> {
    if offset != received {
        return Err(SnapshotError::WrongOffset {
            expected: received,
            got: offset,
        });
    }
    let end = offset.saturating_add(bytes);
    if end > id.bytes {
        return Err(SnapshotError::TooLong {
            end,
            announced: id.bytes,
        });
    }
    Ok(())
}

pub(crate) fn check_received(id: SnapshotId, input: impl Read) -> Result<Snapshot, ReadError> {
    let snapshot = verify(input)?;
    match snapshot.id == id {
        true => Ok(snapshot),
        false => Err(damaged(0, "it is a complete snapshot, but not the announced one").into()),
    }
}
