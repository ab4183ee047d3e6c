//! Decides from one measurement of the disk whether the replica warns, slows its log down, or writes a snapshot. No I/O.
//!
//! # The model
//!
//! A replica's volume holds a snapshot, and a log that grows with every write. To free the log, the replica must write
//! the *next snapshot* beside the old one. Only then can it delete the old one and purge the log; the whole step is a
//! *reclaim*. So the log must never take the space that the next snapshot needs.
//!
//! ```text
//! | other files | reserve | snapshot | log | next snapshot | spare |
//!                         |<--- stored --->|<-------- room ------->|
//!                         |<--------------- capacity ------------->|
//! ```
//!
//! | Figure | Meaning | Decides |
//! |---|---|---|
//! | Capacity | All space that the replica uses or can use, without its reserve | Whether the volume is *low* or *short* |
//! | Spare | The free space that the next snapshot does not need | How far the log may grow |
//! | Gain | What a reclaim would free: the stored bytes minus the next snapshot | Whether to reclaim now |
//!
//! The thresholds are in *margins* of 16 MiB, or less on a small volume; see [`disk_margin`].
//!
//! - A volume is **low** if its capacity is below three snapshots and eight margins. The replica warns.
//! - A volume is **short** if its capacity is below two snapshots and one margin, or if a snapshot that the replica
//!   needs does not fit now. The replica declines to lead, and a cluster without a majority that has room rejects new data.
//!
//! The log's growth and its purge only move bytes within the capacity. So fast writes alone raise no alarm: they wait
//! for a reclaim instead.

use quorate_store::StoreStats;
use quorate_store::limits::{disk_margin, disk_reserve, snapshot_bytes_max};

/// The margins that the log needs to grow between two regular snapshots.
const LOG_MARGINS: i128 = 8;
/// The bytes of spare space that one byte of log can take: one in the log, two in the next snapshot (as a row and in
/// the history), and one that the file system allocates ahead of the log.
const LOG_BYTE_COST: i128 = 4;

/// One measurement of the volume and of the state, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskAccount {
    pub(crate) store: StoreStats,
    /// The estimated size of a snapshot of the current state.
    pub(crate) next_snapshot: u64,
    /// The estimated size of the snapshot that is being written, or 0. It exceeds `next_snapshot` if the state has
    /// shrunk since it began.
    pub(crate) running_snapshot: u64,
}

/// Whether the replica can begin a reclaim now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaim {
    Possible,
    /// The replica is writing a snapshot, or purging the log after one.
    Running,
    /// The replica has applied nothing since the last purge, or is receiving a snapshot.
    Pointless,
    /// The last reclaim has failed, and the pause before the next one has not ended.
    Failed,
}

/// The state of the volume, as the status and the other replicas see it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DiskVerdict {
    pub(crate) free: u64,
    /// The free space below which the replica warns.
    pub(crate) needed: u64,
    pub(crate) is_low: bool,
    /// No reclaim can make room. The replica declines to lead, and counts towards the cluster's disk alarm.
    pub(crate) is_short: bool,
    pub(crate) lacks_inodes: bool,
    /// The share of the data that the operator must delete to end the shortage, or the warning if the volume is only
    /// low. `None` if deleting cannot help.
    excess_percent: Option<u8>,
    /// The last measurement was worse than this verdict. While a file is being deleted, its space is neither used nor
    /// free, so a worse result counts only if the next measurement confirms it.
    is_doubtful: bool,
    /// The volume has been short, and no reclaim has ended the warning since. The replica then reclaims even with
    /// enough room, so that the operator gets back the space of the data that was deleted.
    was_short: bool,
}

/// What the replica does until the next measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskPlan {
    pub(crate) verdict: DiskVerdict,
    /// The bytes that may be added to the log. A write of any size proceeds while this is above 0.
    pub(crate) log_allowance: u64,
    /// Whether to end the transfers that keep deleted snapshots open.
    pub(crate) ends_transfers: bool,
    /// Whether to write a snapshot and purge the log.
    pub(crate) reclaims: bool,
}

impl DiskAccount {
    fn margin(&self) -> i128 {
        disk_margin(self.store.volume_bytes).into()
    }

    fn next(&self) -> i128 {
        self.next_snapshot.into()
    }

    /// The space for the next snapshot: the free space after a refill of the reserve, plus what an unfinished snapshot
    /// has already taken.
    fn room(&self) -> i128 {
        let store = &self.store;
        i128::from(store.free_bytes) + i128::from(store.unfinished_snapshot_bytes + store.reserve_bytes)
            - i128::from(disk_reserve(store.volume_bytes))
    }

    /// The log and the current snapshot.
    fn stored(&self) -> i128 {
        (self.store.log_allocated_bytes + self.store.snapshot_bytes).into()
    }

    /// Old snapshots that keep their space because a transfer to a peer has them open.
    fn deleted(&self) -> i128 {
        self.store.deleted_snapshot_bytes.into()
    }

    fn capacity(&self) -> i128 {
        self.room() + self.stored() + self.deleted()
    }

    /// Half a margin stays free, for other programs and for writes that are already on their way.
    fn spare(&self) -> i128 {
        self.room() - self.next().max(self.running_snapshot.into()) - self.margin() / 2
    }

    /// Returns the plan for this measurement. `before` is the verdict of the previous one.
    pub(crate) fn plan(&self, before: DiskVerdict, reclaim: Reclaim) -> DiskPlan {
        let verdict = self.verdict(before, reclaim);
        let may_act = reclaim != Reclaim::Running && !verdict.is_doubtful;
        let gain = self.stored() - self.next();
        let is_due = |gain| may_act && self.is_worth_a_snapshot(gain, verdict.was_short);
        let log_allowance = match (verdict.is_short, reclaim) {
            // No reclaim would end the wait, and the deletes that end the shortage need the log.
            (true, _) => u64::MAX,
            (false, Reclaim::Running) => self.log_allowance(),
            // No reclaim is running that would end a wait, so each measurement lets at least one write through.
            (false, _) => self.log_allowance().max(1),
        };
        DiskPlan {
            verdict,
            log_allowance,
            ends_transfers: self.deleted() > 0 && is_due(gain + self.deleted()),
            reclaims: reclaim == Reclaim::Possible
                && is_due(gain)
                && snapshot_fits(&self.store, self.next_snapshot),
        }
    }

    fn log_allowance(&self) -> u64 {
        to_bytes((self.spare() - self.store.queue_bytes as i128) / LOG_BYTE_COST)
    }

    /// Whether to reclaim ahead of the regular snapshots, which a volume with plenty of room never needs.
    ///
    /// A snapshot rewrites the whole state, so it should gain a quarter of its size. But it begins once the gain exceeds
    /// the spare space, because the log keeps growing while the snapshot is written.
    fn is_worth_a_snapshot(&self, gain: i128, was_short: bool) -> bool {
        let is_tight = was_short || self.room() < 2 * self.next() + LOG_MARGINS * self.margin();
        let in_proportion = self.margin().max(self.next() / 4);
        is_tight && gain > self.spare().clamp(self.margin() / 4, in_proportion)
    }

    /// Applies [`Self::judge`], except while a measurement may be misleading.
    fn verdict(&self, before: DiskVerdict, reclaim: Reclaim) -> DiskVerdict {
        let free = self.store.free_bytes;
        let kept = DiskVerdict {
            free,
            needed: to_bytes(i128::from(before.needed) + i128::from(free) - i128::from(before.free)),
            ..before
        };
        // A reclaim deletes large files, whose space is neither used nor free meanwhile, so the old verdict stays.
        // The exception is an exhausted volume, where the reclaim may never end because its purge cannot be written.
        let is_exhausted = i128::from(free) + i128::from(self.store.reserve_bytes) < self.margin() / 4;
        if reclaim == Reclaim::Running && !is_exhausted {
            return kept;
        }
        let verdict = self.judge(before, reclaim == Reclaim::Failed || is_exhausted);
        let is_worse = (verdict.is_low, verdict.is_short) > (before.is_low, before.is_short);
        match is_worse && !before.is_doubtful {
            true => DiskVerdict {
                is_doubtful: true,
                ..kept
            },
            false => verdict,
        }
    }

    /// Compares this measurement with the thresholds. `has_failed` is true if a reclaim has failed or cannot end.
    fn judge(&self, before: DiskVerdict, has_failed: bool) -> DiskVerdict {
        let (free, margin, next) = (self.store.free_bytes, self.margin(), self.next());
        // Hysteresis: a shortage ends only with half a margin more than the level at which it began.
        let minimum = if before.is_short { margin * 3 / 2 } else { margin };
        let snapshot_max = snapshot_max(&self.store, self.store.deleted_snapshot_bytes);
        let is_stuck = has_failed || self.next_snapshot > snapshot_max;
        let rejected = self.store.rejected_snapshot_bytes;
        // The bytes that are missing for two snapshots, for the next snapshot now, and for the leader's snapshot.
        // A negative amount means that none are.
        let shortages = [
            Some(2 * next + minimum - self.capacity()),
            is_stuck.then(|| -self.spare()),
            (rejected > 0).then(|| i128::from(rejected) + minimum - self.room()),
        ];
        let shortage = shortages.into_iter().flatten().max().unwrap_or(0);
        // The warning also leaves room for a third snapshot: an old one that a lagging peer still reads.
        let missing = shortage.max(3 * next + LOG_MARGINS * margin - self.capacity());
        let is_short = shortage > 0;
        // The largest snapshot with which the shortage, or else the warning, would end.
        let next_max = match is_short {
            true => ((self.capacity() - margin * 3 / 2) / 2).min(snapshot_max.into()),
            false => (self.capacity() - LOG_MARGINS * margin) / 3,
        };
        let deleting_helps = rejected == 0 && (1..next).contains(&next_max);
        let excess_percent = deleting_helps.then(|| 100 - 100 * next_max / next);
        DiskVerdict {
            free,
            needed: to_bytes(i128::from(free) + missing),
            is_low: missing > 0,
            is_short,
            lacks_inodes: self.store.lacks_inodes,
            excess_percent: excess_percent.and_then(|percent| percent.try_into().ok()),
            is_doubtful: false,
            was_short: before.was_short || is_short,
        }
    }
}

/// Whether a snapshot of `bytes` fits. The replica does not begin one that does not, because that would only fill the
/// volume for other programs.
pub(crate) fn snapshot_fits(store: &StoreStats, bytes: u64) -> bool {
    store.volume_bytes == 0 || bytes <= snapshot_max(store, 0)
}

/// The largest snapshot that the store accepts once `freed` more bytes are free.
fn snapshot_max(store: &StoreStats, freed: u64) -> u64 {
    let held = store.unfinished_snapshot_bytes + store.reserve_bytes + freed;
    snapshot_bytes_max(store.free_bytes.saturating_add(held), store.volume_bytes)
}

fn to_bytes(amount: i128) -> u64 {
    amount.max(0).try_into().unwrap_or(u64::MAX)
}

impl DiskVerdict {
    /// Returns this verdict after a reclaim. A volume that is still low keeps `was_short`, because the operator may have
    /// deleted more data after the snapshot began.
    pub(crate) fn after_reclaim(self) -> Self {
        Self {
            was_short: self.was_short && self.is_low,
            ..self
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        if !self.is_low {
            return self.lacks_inodes.then(|| INODES_WARNING.to_owned());
        }
        let (free, needed) = (self.free >> 20, self.needed.div_ceil(1 << 20));
        let state = if self.is_short { "short" } else { "running low" };
        let deletion = self.excess_percent.map_or_else(String::new, |percent| {
            format!(", or delete and compact at least {percent}% of the data and its history")
        });
        Some(format!(
            "disk space is {state}: the data directory's volume has {free} MiB free, and needs {needed}; free space \
             there, or grow the volume{deletion}"
        ))
    }
}

const INODES_WARNING: &str = "the data directory's volume has no inodes left, so the replica takes them from its \
    reserve of disk space; remove other files there";

#[cfg(test)]
mod tests {
    use super::*;

    /// Sizes are in MiB. The reserve is whole.
    fn account(volume: u64, free: u64, [snapshot, log, next]: [u64; 3]) -> DiskAccount {
        DiskAccount {
            store: StoreStats {
                volume_bytes: volume << 20,
                free_bytes: free << 20,
                reserve_bytes: disk_reserve(volume << 20),
                snapshot_bytes: snapshot << 20,
                log_allocated_bytes: log << 20,
                ..StoreStats::default()
            },
            next_snapshot: next << 20,
            running_snapshot: 0,
        }
    }

    /// The plan after two equal measurements.
    fn settled(account: DiskAccount, before: DiskVerdict, reclaim: Reclaim) -> DiskPlan {
        account.plan(account.plan(before, reclaim).verdict, reclaim)
    }

    fn plan(account: DiskAccount) -> DiskPlan {
        settled(account, DiskVerdict::default(), Reclaim::Possible)
    }

    #[test]
    fn the_bytes_that_a_replica_needs_decide_and_not_the_share_in_use() {
        // The sizes are the volume's and its free space, and then those of the snapshot, the log and the next snapshot.
        // The results are: low, short, reclaims.
        let (no, yes) = (false, true);
        let cases = [
            (
                "a laptop, 97% full",
                1_000_000,
                30_000,
                [500, 100, 600],
                [no, no, no],
            ),
            ("a small empty volume", 32, 29, [0, 0, 0], [no, no, no]),
            ("a small volume, a long log", 64, 15, [1, 44, 1], [no, no, yes]),
            ("another program's files", 600, 30, [0, 0, 0], [yes, no, no]),
            ("a full volume", 600, 0, [0, 0, 0], [yes, yes, no]),
            ("a full volume, a short log", 600, 0, [0, 5, 0], [yes, yes, yes]),
            ("a volume full of log", 600, 0, [0, 500, 0], [no, no, yes]),
            (
                "room for one snapshot",
                9_000,
                1_500,
                [1_000, 0, 1_000],
                [yes, no, no],
            ),
            (
                "no room for the log",
                9_000,
                1_000,
                [1_000, 0, 1_000],
                [yes, yes, no],
            ),
            ("no room for a snapshot", 600, 60, [100, 6, 100], [yes, yes, no]),
            (
                "a log in its place",
                9_000,
                900,
                [1_000, 5_000, 1_000],
                [yes, yes, no],
            ),
            ("deleted data", 9_000, 100, [1_000, 0, 50], [no, no, yes]),
        ];
        for (name, volume, free, files, want) in cases {
            let DiskPlan {
                verdict, reclaims, ..
            } = plan(account(volume, free, files));
            assert_eq!([verdict.is_low, verdict.is_short, reclaims], want, "{name}");
            assert_eq!(verdict.is_low, verdict.free < verdict.needed, "{name}");
        }
    }

    #[test]
    fn a_shortage_takes_two_measurements_and_ends_later_than_it_begins() {
        let mut verdict = DiskVerdict::default();
        let short = [117, 117, 0, 117, 115, 115, 117, 124].map(|free| {
            verdict = account(9_000, free, [100, 0, 100])
                .plan(verdict, Reclaim::Possible)
                .verdict;
            u8::from(verdict.is_short)
        });
        assert_eq!(short, [0, 0, 0, 0, 0, 1, 1, 0]);
    }

    #[test]
    fn data_that_is_deleted_during_the_snapshot_after_a_shortage_is_returned_too() {
        let short = plan(account(600, 60, [100, 6, 100])).verdict;
        let low = settled(account(600, 200, [100, 6, 100]), short, Reclaim::Possible).verdict;
        assert!(short.is_short && low.is_low && !low.is_short);
        let emptied = account(600, 200, [100, 0, 0]);
        let next = settled(emptied, low.after_reclaim(), Reclaim::Possible);
        assert!(next.reclaims);
        assert!(!settled(emptied, next.verdict.after_reclaim(), Reclaim::Possible).reclaims);
    }

    #[test]
    fn the_log_waits_for_a_running_snapshot_only_before_it_takes_its_room() {
        let before = plan(account(9_000, 1_500, [1_000, 0, 1_000])).verdict;
        let allowance = |free, log| {
            let mut writing = account(9_000, free, [1_000, log, 1_000]);
            writing.store.unfinished_snapshot_bytes = 600 << 20;
            let plan = writing.plan(before, Reclaim::Running);
            assert!(!plan.verdict.is_short && !plan.reclaims);
            plan.log_allowance >> 20
        };
        assert_eq!([allowance(808, 92), allowance(408, 492)], [100, 0]);

        let mut exhausted = account(9_000, 0, [1, 5_000, 1]);
        exhausted.store.reserve_bytes = 0;
        assert!(settled(exhausted, before, Reclaim::Running).verdict.is_short);
    }

    #[test]
    fn a_deleted_snapshot_that_is_open_is_closed_and_raises_no_alarm() {
        let mut sending = account(9_000, 500, [1_000, 100, 1_000]);
        sending.store.deleted_snapshot_bytes = 1_000 << 20;
        let tight = plan(sending);
        assert!(tight.ends_transfers && !tight.reclaims && !tight.verdict.is_short);
        sending.store.free_bytes = 3_000 << 20;
        assert!(!plan(sending).ends_transfers);
    }

    #[test]
    fn a_failure_and_a_rejected_snapshot_count() {
        let is_short_after_failure = |free| {
            let plan = settled(
                account(9_000, free, [100, 500, 100]),
                DiskVerdict::default(),
                Reclaim::Failed,
            );
            assert!(!plan.reclaims);
            plan.verdict.is_short
        };
        assert_eq!([200, 100].map(is_short_after_failure), [false, true]);

        let mut behind = account(9_000, 1_000, [0, 0, 0]);
        behind.store.rejected_snapshot_bytes = 2_000 << 20;
        let verdict = plan(behind).verdict;
        assert!(verdict.is_short && verdict.needed > 2_000 << 20, "{verdict:?}");
    }

    #[test]
    fn a_warning_advises_only_what_helps() {
        let warning = |account| plan(account).verdict.warning().unwrap_or_default();
        assert!(warning(account(600, 0, [100, 0, 100])).contains("compact at least 84% of the data"));
        assert!(warning(account(600, 0, [1, 0, 1])).ends_with("or grow the volume"));
        let mut roomy = account(600, 500, [1, 0, 1]);
        assert_eq!(warning(roomy), "");
        roomy.store.lacks_inodes = true;
        assert_eq!(warning(roomy), INODES_WARNING);
    }
}
