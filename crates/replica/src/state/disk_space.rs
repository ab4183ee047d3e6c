//! Decides how much disk space a replica needs, and holds the result for the rest of the replica. No I/O.
//!
//! Only a new snapshot frees the log, and it must fit beside the old one. So every threshold is a multiple of that
//! snapshot's size, plus some [margins](disk_margin). The share of the volume that is in use does not matter.

use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use quorate_store::StoreStats;
use quorate_store::limits::disk_margin;

/// These margins are the room for the log to grow between two snapshots.
const LOG_MARGINS: u64 = 8;

/// One measurement, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskUsage {
    pub(crate) store: StoreStats,
    /// The size of a snapshot as estimated from the state, which is far too high for small rows.
    pub(crate) state: u64,
    /// How much the state has shrunk since the replica last reclaimed space.
    pub(crate) deleted: u64,
}

impl DiskUsage {
    pub(crate) fn margin(&self) -> u64 {
        disk_margin(self.store.volume_bytes)
    }

    /// The most that the next snapshot should take. It can hold a value of the log twice, as a row and as a change.
    pub(crate) fn next_snapshot(&self) -> u64 {
        self.state
            .min(self.store.snapshot_bytes + 2 * self.store.log_bytes)
    }

    /// With less free space than this beside a `snapshot`, the replica frees its log early.
    fn ample(&self, snapshot: u64) -> u64 {
        2 * snapshot + LOG_MARGINS * self.margin()
    }

    /// Below this much free space, the replica is short. A shortage ends only half a margin later.
    fn minimum(&self, was_short: bool) -> u64 {
        let snapshot = self.next_snapshot().max(self.store.rejected_snapshot_bytes);
        snapshot + self.margin() + if was_short { self.margin() / 2 } else { 0 }
    }

    /// Judges this measurement, given the verdict `before` it.
    pub(crate) fn verdict(&self, before: DiskVerdict) -> DiskVerdict {
        let free = self.store.free_bytes;
        if self.store.has_unfinished_snapshot {
            // The snapshot has taken a part of the space that it needs, and will return as much.
            let is_short = before.is_short || free < self.margin();
            return DiskVerdict {
                free,
                is_short,
                is_low: before.is_low || is_short,
                ..before
            };
        }
        // What the replica can free by itself is no reason to call an operator.
        let stored = self.store.snapshot_bytes + self.store.log_bytes;
        let kept = self.state.min(stored);
        let needed = self
            .ample(kept)
            .saturating_sub(stored - kept)
            .max(self.minimum(true));
        DiskVerdict {
            free,
            needed,
            is_low: free < needed,
            is_short: free < self.minimum(before.is_short),
        }
    }

    /// Whether a snapshot is due ahead of time. It rewrites the whole state, so it waits for a gain in proportion.
    pub(crate) fn should_reclaim(&self, was_short: bool) -> bool {
        let gain = self.store.log_bytes + self.deleted;
        let is_tight = self.store.free_bytes < self.ample(self.next_snapshot());
        let is_worth_it = match was_short {
            true => gain > self.margin() / 4,
            false => is_tight && gain > self.margin().max(self.store.snapshot_bytes / 4),
        };
        is_worth_it && !self.store.has_unfinished_snapshot
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DiskVerdict {
    pub(crate) free: u64,
    /// The free space below which the replica warns.
    pub(crate) needed: u64,
    pub(crate) is_low: bool,
    /// The next snapshot barely fits, so this replica should not lead, and counts against new data.
    pub(crate) is_short: bool,
}

impl DiskVerdict {
    pub(crate) fn warning(&self) -> Option<String> {
        let (free, needed) = (self.free >> 20, self.needed.div_ceil(1 << 20));
        let state = if self.is_short { "short" } else { "running low" };
        self.is_low.then(|| {
            format!(
                "disk space is {state}: the data directory's volume has {free} MiB free, and needs {needed}; free \
                 space there, grow the volume, or delete data and compact"
            )
        })
    }
}

/// Whether writes that add data must be rejected. `voters` tells of each whether it is short; `None` if it is down.
///
/// Only the leader counts a voter that is down as one without room: a follower may lack a link that the leader has.
pub(crate) fn majority_lacks_room(voters: &[Option<bool>], is_leader: bool) -> bool {
    let has_room = |is_short: &&Option<bool>| !is_short.unwrap_or(is_leader);
    voters.contains(&Some(true)) && voters.iter().filter(has_room).count() <= voters.len() / 2
}

/// Without a monitor, no replica is short.
#[derive(Default)]
pub(crate) struct DiskGauge {
    pub(crate) verdict: ArcSwapOption<DiskVerdict>,
    /// See [`majority_lacks_room`].
    pub(crate) alarm: AtomicBool,
}

impl DiskGauge {
    /// `None` if the size of the volume is unknown.
    pub(crate) fn verdict(&self) -> Option<DiskVerdict> {
        self.verdict.load().as_deref().copied()
    }

    pub(crate) fn is_short(&self) -> bool {
        self.verdict().is_some_and(|verdict| verdict.is_short)
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.alarm.load(Ordering::Relaxed)
    }
}

/// `helm test` recognizes this warning by its first words.
pub(crate) const ALARM_WARNING: &str = "puts are rejected, like all writes that add data, because no majority of the \
    replicas has disk space; free space on their volumes, grow them, or delete data and compact";

#[cfg(test)]
mod tests {
    use super::*;

    /// Sizes are in MiB.
    fn usage(volume: u64, free: u64, [snapshot, log, state]: [u64; 3]) -> DiskUsage {
        DiskUsage {
            store: StoreStats {
                volume_bytes: volume << 20,
                free_bytes: free << 20,
                snapshot_bytes: snapshot << 20,
                log_bytes: log << 20,
                ..StoreStats::default()
            },
            state: state << 20,
            deleted: 0,
        }
    }

    #[test]
    fn the_bytes_that_a_replica_needs_decide_and_not_the_share_in_use() {
        // The sizes are those of the snapshot, the log and the state. The results are: low, short, reclaims.
        let cases = [
            (
                "a laptop that is 97% full",
                usage(1_000_000, 30_000, [500, 100, 600]),
                [false; 3],
            ),
            ("a small empty volume", usage(32, 29, [0, 0, 0]), [false; 3]),
            (
                "a small volume with a long log",
                usage(64, 15, [1, 44, 1]),
                [false, false, true],
            ),
            (
                "another program's files",
                usage(600, 30, [0, 0, 0]),
                [true, false, false],
            ),
            ("a full volume", usage(600, 0, [0, 0, 0]), [true, true, false]),
            ("a full volume with a log", usage(600, 0, [0, 100, 0]), [true; 3]),
            (
                "room for one snapshot",
                usage(9_000, 1_500, [1_000, 0, 1_000]),
                [true, false, false],
            ),
            (
                "no room for a snapshot",
                usage(9_000, 1_000, [1_000, 0, 1_000]),
                [true, true, false],
            ),
            ("small rows", usage(9_000, 1_000, [250, 10, 1_000]), [false; 3]),
        ];
        for (name, usage, want) in cases {
            let verdict = usage.verdict(DiskVerdict::default());
            let got = [
                verdict.is_low,
                verdict.is_short,
                usage.should_reclaim(verdict.is_short),
            ];
            assert_eq!(got, want, "{name}");
        }
    }

    #[test]
    fn a_shortage_ends_later_than_it_begins() {
        let mut verdict = DiskVerdict::default();
        let short = [117, 115, 117, 124].map(|free| {
            verdict = usage(9_000, free, [100, 0, 100]).verdict(verdict);
            verdict.is_short
        });
        assert_eq!(short, [false, true, true, false]);
    }

    #[test]
    fn a_snapshot_is_no_shortage_while_it_is_written() {
        let before = usage(9_000, 1_500, [1_000, 0, 1_000]).verdict(DiskVerdict::default());
        let is_short_at = |free| {
            let mut writing = usage(9_000, free, [1_000, 0, 1_000]);
            writing.store.has_unfinished_snapshot = true;
            writing.verdict(before).is_short
        };
        assert_eq!([500, 15].map(is_short_at), [false, true]);
    }

    #[test]
    fn a_deletion_and_a_rejected_snapshot_count() {
        let mut short = usage(9_000, 100, [250, 0, 600]);
        assert!(!short.should_reclaim(true));
        short.deleted = 400 << 20;
        assert!(short.should_reclaim(true));

        let mut behind = usage(9_000, 1_000, [0, 0, 0]);
        behind.store.rejected_snapshot_bytes = 2_000 << 20;
        let verdict = behind.verdict(DiskVerdict::default());
        assert!(verdict.is_short && verdict.needed > 2_000 << 20, "{verdict:?}");
    }

    #[test]
    fn only_a_majority_without_room_stops_new_data() {
        let (room, short, down) = (Some(false), Some(true), None);
        // The results are those of the leader and of a follower.
        let cases: [(&[Option<bool>], [bool; 2]); 7] = [
            (&[room], [false; 2]),
            (&[short], [true; 2]),
            (&[short, room, room], [false; 2]),
            (&[short, short, room], [true; 2]),
            (&[short, down, room], [true, false]),
            (&[down, down, room], [false; 2]),
            (&[short, down, room, room, room], [false; 2]),
        ];
        for (voters, want) in cases {
            assert_eq!(
                [true, false].map(|leads| majority_lacks_room(voters, leads)),
                want,
                "{voters:?}"
            );
        }
    }
}
