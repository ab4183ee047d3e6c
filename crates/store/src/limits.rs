//! The store's size limits.

/// The largest payload of one entry. It is an order of magnitude above the largest command with its
/// envelope, and small enough that a damaged length cannot exhaust memory.
pub const ENTRY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The largest record of a snapshot.
pub const RECORD_BYTES_MAX: usize = quorate_types::limits::SNAPSHOT_RECORD_BYTES_MAX;
/// The largest encoded membership. Nine members with the longest names and addresses need 8 KiB.
pub const MEMBERSHIP_BYTES_MAX: usize = 48 * 1024;
/// The number of recent memberships that the store keeps.
pub const MEMBERSHIPS_KEPT: usize = 32;
/// Queued bytes at which [`Store::room`](crate::Store::room) makes callers wait.
pub const QUEUE_BYTES_SOFT: usize = 64 * 1024 * 1024;
/// The hard limit on queued bytes. Exceeding it, by ignoring the backpressure, stops the store.
pub const QUEUE_BYTES_HARD: usize = 256 * 1024 * 1024;

/// The unit of all thresholds of disk space. It is smaller on a small volume, which must stay usable.
#[must_use]
pub fn disk_margin(volume_bytes: u64) -> u64 {
    (volume_bytes / 32).min(16 * 1024 * 1024)
}

/// The size of a whole reserve.
#[must_use]
pub fn disk_reserve(volume_bytes: u64) -> u64 {
    2 * disk_margin(volume_bytes)
}

/// The largest snapshot that the store writes into `room` bytes of free space and reserve.
///
/// It leaves a margin for the log. A small one leaves less, because it may be the only way out of a shortage.
#[must_use]
pub fn snapshot_bytes_max(room: u64, volume_bytes: u64) -> u64 {
    /// One of sled's segments, for the record of the snapshot.
    const MANIFEST_BYTES: u64 = 512 * 1024;
    let small = room.saturating_sub(MANIFEST_BYTES) / 2;
    room.saturating_sub(disk_margin(volume_bytes)).max(small)
}
