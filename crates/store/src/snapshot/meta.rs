//! The header, id and summary of a snapshot, and the records that go into it.

use std::fmt;

use bytes::Bytes;
use quorate_types::Position;

/// The metadata in a snapshot's checksummed header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last log entry that the snapshot covers; `None` for the state before any entry.
    pub last: Option<Position>,
    /// The position of the membership entry.
    pub membership_position: Option<Position>,
    /// The membership that is in force at `last`; opaque to the store.
    pub membership: Bytes,
}

/// Identifies the exact bytes of a snapshot file. Two snapshots at the same position may differ, and a
/// partial transfer of one snapshot must not be resumed with the bytes of the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SnapshotId {
    /// The last log entry that the snapshot covers.
    pub last: Option<Position>,
    /// The size of the file.
    pub bytes: u64,
    /// The CRC-32 of the whole file before its last four bytes.
    pub crc: u32,
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last {
            Some(last) => write!(f, "{last}-{}-{:08x}", self.bytes, self.crc),
            None => write!(f, "empty-{}-{:08x}", self.bytes, self.crc),
        }
    }
}

/// A complete snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Its id.
    pub id: SnapshotId,
    /// Its header.
    pub meta: SnapshotMeta,
    /// How many records it holds.
    pub records: u64,
    /// The digest of the state, if the writer provided one.
    pub digest: Option<u64>,
}

/// Records that are produced lazily, as they are written.
pub type SnapshotRecords = Box<dyn Iterator<Item = Bytes> + Send>;

/// Records per write, usually about a megabyte in total. The number is small because a write keeps two or
/// three copies of its records, and the allocator does not return that memory afterwards.
pub const RECORDS_PER_WRITE: usize = 16;
