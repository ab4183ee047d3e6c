//! Decides whether the log has grown enough for another snapshot.
//!
//! Snapshots are requested after a number of entries or bytes. But a snapshot holds the whole state, which
//! may be far larger than that. A large state therefore waits until the log is as large as its last snapshot,
//! or until a restart would spend longer on the log than on the snapshot.

use std::ops::RangeInclusive;

/// A state of at most this size is snapshotted whenever openraft asks.
const SMALL_BYTES: u64 = 1024 * 1024;
/// A restart applies one entry in about the time that it reads this much of a snapshot. An estimate: a small
/// put takes 7 us to apply (`perf`), perhaps 10 with reading it, and a snapshot loads at about 100 MB/s.
const BYTES_PER_ENTRY: u64 = 1_000;
/// Bounds on the number of entries after which a large state is snapshotted. The lower one is etcd's.
const ENTRIES: RangeInclusive<u64> = 100_000..=200_000;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SinceSnapshot {
    pub(super) entries: u64,
    /// The total size of their commands.
    pub(super) bytes: u64,
}

impl SinceSnapshot {
    /// Whether the next snapshot is due, if the newest one has `snapshot_bytes`.
    pub(super) fn is_worth_a_snapshot(self, snapshot_bytes: u64) -> bool {
        let entries_max = (snapshot_bytes / BYTES_PER_ENTRY).clamp(*ENTRIES.start(), *ENTRIES.end());
        snapshot_bytes <= SMALL_BYTES || self.bytes >= snapshot_bytes || self.entries >= entries_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_waits_for_a_log_of_its_size() {
        let large = 100 * SMALL_BYTES;
        let cases = [
            ("the first", 0, 0, 0, true),
            ("a small state", 20, 2_000, SMALL_BYTES, true),
            ("a large one, little done", 20_000, 2_000_000, large, false),
            ("a large one, much done", 20_000, large, large, true),
            ("many small writes", 100_000, 2_000_000, 11 * SMALL_BYTES, true),
            ("as many on a larger one", 100_000, 2_000_000, large, false),
            ("and more", 105_000, 2_000_000, large, true),
            ("a huge one", 199_999, 2_000_000, 100 * large, false),
            (
                "and as many as there may be",
                200_000,
                2_000_000,
                100 * large,
                true,
            ),
        ];
        for (name, entries, bytes, snapshot_bytes, want) in cases {
            let since_snapshot = SinceSnapshot { entries, bytes };
            assert_eq!(since_snapshot.is_worth_a_snapshot(snapshot_bytes), want, "{name}");
        }
    }
}
