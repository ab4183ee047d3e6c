//! Decides whether the log has grown enough for another snapshot.
//!
//! Snapshots are requested after a number of entries or bytes. But a snapshot holds the whole state, which
//! may be far larger than that. The snapshot of a large state is therefore deferred until the log is as large
//! as its last snapshot, or until a restart would spend longer on the log than on the snapshot.

use std::ops::RangeInclusive;

/// A state of at most this size is snapshotted whenever openraft asks.
const SMALL_BYTES: u64 = 1024 * 1024;
/// A rough ratio: a restart reads and applies one entry in about the time that it loads this many bytes of a
/// snapshot.
const BYTES_PER_ENTRY: u64 = 1_000;
/// Bounds on the number of entries after which a large state is snapshotted. The minimum is etcd's.
const ENTRIES: RangeInclusive<u64> = 100_000..=200_000;

/// What was applied since the last snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogGrowth {
    pub(super) entries: u64,
    /// The total size of the commands in those entries.
    pub(super) bytes: u64,
}

impl LogGrowth {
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
    fn a_large_state_is_snapshotted_only_after_enough_bytes_or_entries() {
        let (mib, huge) = (SMALL_BYTES, 10_000 * SMALL_BYTES);
        // Each label starts with the size of the last snapshot.
        let cases = [
            ("no snapshot yet", 0, 0, 0, true),
            ("1 MiB, small log", 20, 2_000, SMALL_BYTES, true),
            ("100 MiB, small log", 20_000, 2_000_000, 100 * mib, false),
            ("100 MiB, equal log", 20_000, 100 * mib, 100 * mib, true),
            ("11 MiB, enough entries", 100_000, 2_000_000, 11 * mib, true),
            ("100 MiB, too few entries", 100_000, 2_000_000, 100 * mib, false),
            ("100 MiB, enough entries", 105_000, 2_000_000, 100 * mib, true),
            ("10 GiB, below the entry cap", 199_999, 2_000_000, huge, false),
            ("10 GiB, at the entry cap", 200_000, 2_000_000, huge, true),
        ];
        for (name, entries, bytes, snapshot_bytes, want) in cases {
            let log_growth = LogGrowth { entries, bytes };
            assert_eq!(log_growth.is_worth_a_snapshot(snapshot_bytes), want, "{name}");
        }
    }
}
