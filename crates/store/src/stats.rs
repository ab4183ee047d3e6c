//! Disk statistics, from which a replica detects that its own disk is slow or stuck.

use std::time::Duration;

use quorate_types::Histogram;

/// Statistics of a running store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Flushes of the log since the store was opened.
    pub flushes: u64,
    /// The median duration of recent flushes, from the first byte written until the sync returned. Before the
    /// first flush, the median of a few probe writes made when the store was opened.
    pub flush_p50: Duration,
    /// 99th percentile of the same flushes.
    pub flush_p99: Duration,
    /// The durations of all flushes since the store was opened.
    pub flush_times: Histogram,
    /// Entries flushed since the store was opened. Divided by `flushes`, it gives the average batch size.
    pub entries_flushed: u64,
    /// The age of the oldest write that is not durable yet, if any. A stuck disk shows here first.
    pub oldest_unfinished: Option<Duration>,
    /// Bytes of writes that wait for the disk.
    pub queue_bytes: usize,
    /// Bytes of the log on disk.
    pub log_bytes: u64,
    /// Bytes of the newest snapshot.
    pub snapshot_bytes: u64,
    /// The size of the data directory's volume; 0 if it is unknown.
    pub volume_bytes: u64,
    /// The free bytes on that volume, without the store's reserve.
    pub free_bytes: u64,
    /// Whether that volume has almost no inodes left.
    pub lacks_inodes: bool,
    /// What the reserve held when `free_bytes` was measured.
    pub reserve_bytes: u64,
    /// What the log's files took then. A file system can allocate more than was written.
    pub log_allocated_bytes: u64,
    /// Whether a snapshot was being written or received then.
    pub has_unfinished_snapshot: bool,
    /// What such snapshots took.
    pub unfinished_snapshot_bytes: u64,
    /// What the snapshots took that were deleted, but still open for reading.
    pub deleted_snapshot_bytes: u64,
    /// The size of the snapshot that the leader keeps offering and that does not fit; otherwise 0.
    pub rejected_snapshot_bytes: u64,
}

const RECENT_FLUSHES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct FlushTimes {
    count: u64,
    entries: u64,
    recent: Vec<Duration>,
    histogram: Histogram,
}

impl FlushTimes {
    /// Starts with the durations of the test writes made at startup; real flushes replace them.
    pub(crate) fn from_probes(times: Vec<Duration>) -> Self {
        Self {
            recent: times,
            ..Self::default()
        }
    }

    pub(crate) fn record(&mut self, took: Duration, entries: usize) {
        let slot = usize::try_from(self.count).unwrap_or(0) % RECENT_FLUSHES_MAX;
        match self.recent.get_mut(slot) {
            Some(old) => *old = took,
            None => self.recent.push(took),
        }
        self.histogram.record(took);
        self.count += 1;
        self.entries += u64::try_from(entries).unwrap_or(0);
    }

    /// The flush statistics. The caller fills in the other fields.
    pub(crate) fn stats(&self) -> StoreStats {
        let mut sorted = self.recent.clone();
        sorted.sort_unstable();
        let percentile = |p: usize| sorted.get(sorted.len() * p / 100).copied().unwrap_or_default();
        StoreStats {
            flushes: self.count,
            flush_p50: percentile(50),
            flush_p99: percentile(99),
            flush_times: self.histogram,
            entries_flushed: self.entries,
            ..StoreStats::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_times_are_used_until_flushes_replace_them() {
        let ms = Duration::from_millis;
        let mut flushes = FlushTimes::from_probes(vec![ms(3), ms(90), ms(4)]);
        assert_eq!((flushes.stats().flushes, flushes.stats().flush_p50), (0, ms(4)));
        (0..3).for_each(|_| flushes.record(ms(1), 1));
        assert_eq!(flushes.stats().flush_p99, ms(1));
    }

    #[test]
    fn percentiles_cover_only_recent_flushes() {
        let mut flushes = FlushTimes::default();
        assert_eq!(flushes.stats(), StoreStats::default());
        for _ in 0..RECENT_FLUSHES_MAX {
            flushes.record(Duration::from_secs(9), 1);
        }
        for micros in 0..1024 {
            flushes.record(Duration::from_micros(micros), 2);
        }
        let stats = flushes.stats();
        assert_eq!((stats.flushes, stats.entries_flushed), (2048, 3072));
        assert_eq!(stats.flush_times.count(), 2048);
        assert_eq!(stats.flush_p50, Duration::from_micros(512));
        assert_eq!(stats.flush_p99, Duration::from_micros(1013));
    }
}
