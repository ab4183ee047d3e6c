//! Decides how much of the log to keep. No I/O.
//!
//! The applied log is divided into chunks of [`LOG_CHUNK_BYTES`]. A replica ordinarily keeps the last whole chunk, or
//! fewer entries if `keep` says so. The leader keeps more for a peer that is catching up, but only up to a bound.
//! Each position here is the index of the last purged entry.

use std::collections::VecDeque;

use super::config::LOG_CHUNK_BYTES;

/// A purge by entries removes at least this many.
const PURGE_ENTRIES_MIN: u64 = 256;
/// A peer may lack this many whole chunks, plus twice the snapshot's size: a snapshot can be its own size behind
/// the log when its transfer starts.
const CHUNKS_BEHIND_MAX: usize = 2;
/// Bounds the number of entries, each of which takes memory however small it is.
const SNAPSHOTS_BEHIND_MAX: usize = 10;

/// # Invariant
///
/// No purge passes the newest snapshot, because a restart needs every entry after it.
#[derive(Debug, Default)]
pub(super) struct Retention {
    keep: u64,
    /// The last index of each chunk, newest first.
    chunk_ends: VecDeque<u64>,
    /// The last index of each snapshot, newest first.
    snapshots: VecDeque<u64>,
    snapshot_bytes: u64,
    purge_by_entries: Option<u64>,
}

impl Retention {
    /// After a restart, the first chunk starts at the `snapshot`. The earlier chunks are unknown, so a log that was
    /// kept for a peer is purged up to there.
    pub(super) fn new(keep: u64, snapshot: Option<u64>, log_bytes: u64) -> Self {
        let is_oversized = log_bytes > (CHUNKS_BEHIND_MAX * LOG_CHUNK_BYTES) as u64;
        Self {
            keep,
            chunk_ends: snapshot.into_iter().collect(),
            snapshots: snapshot.into_iter().collect(),
            purge_by_entries: snapshot.filter(|_| is_oversized),
            ..Self::default()
        }
    }

    pub(super) fn record_chunk_end(&mut self, index: u64) {
        self.chunk_ends.push_front(index);
        self.chunk_ends.truncate(self.chunks_behind_max() + 1);
    }

    /// Records the newest snapshot, which may be known already.
    pub(super) fn record_snapshot(&mut self, index: u64, bytes: u64) {
        self.snapshot_bytes = bytes;
        if self.snapshots.front() == Some(&index) {
            return;
        }
        self.snapshots.push_front(index);
        self.snapshots.truncate(SNAPSHOTS_BEHIND_MAX + 1);
        let first_kept = self.purge_by_entries.map_or(0, |upto| upto + 1);
        let upto = index.checked_sub(self.keep);
        if upto >= Some(first_kept + PURGE_ENTRIES_MIN - 1) {
            self.purge_by_entries = upto;
        }
    }

    fn chunks_behind_max(&self) -> usize {
        CHUNKS_BEHIND_MAX + (2 * self.snapshot_bytes / LOG_CHUNK_BYTES as u64) as usize
    }

    /// The purge that is due if no peer is catching up.
    pub(super) fn ordinary_purge(&self) -> Option<u64> {
        let by_bytes = self.chunk_ends.get(1).min(self.snapshots.front());
        let purge = by_bytes.copied().max(self.purge_by_entries);
        debug_assert!(purge <= self.snapshots.front().copied());
        purge
    }

    /// The purge that waits for no peer.
    pub(super) fn forced_purge(&self) -> Option<u64> {
        let by_bytes = self.chunk_ends.get(self.chunks_behind_max());
        let by_snapshots = self.snapshots.get(SNAPSHOTS_BEHIND_MAX);
        by_bytes.max(by_snapshots).copied().min(self.ordinary_purge())
    }

    /// The purge that is due, given the index after which each peer needs the log.
    pub(super) fn purge_for(&self, purged: Option<u64>, peers: impl Iterator<Item = u64>) -> Option<u64> {
        let gone = purged.max(self.forced_purge());
        let can_catch_up = peers.map(Some).filter(|position| *position >= gone);
        can_catch_up.fold(self.ordinary_purge(), Ord::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each chunk has 100 entries, and ends with a snapshot.
    fn after_chunks(count: u64, snapshot_bytes: u64) -> Retention {
        let mut retention = Retention::new(u64::MAX, None, 0);
        for chunk in 1..=count {
            retention.record_snapshot(chunk * 100, snapshot_bytes);
            retention.record_chunk_end(chunk * 100);
        }
        retention
    }

    #[test]
    fn the_log_stays_for_the_slowest_peer_within_the_bound() {
        let large = LOG_CHUNK_BYTES as u64;
        let cases: [(&str, u64, u64, &[u64], u64); 7] = [
            ("no peer", 0, 0, &[], 700),
            ("a current peer", 0, 0, &[800], 700),
            ("slow peers", 0, 0, &[650, 600], 600),
            ("one peer beyond the bound", 0, 0, &[650, 599], 650),
            ("a peer whose entries are gone", 0, 660, &[650], 700),
            ("a large state", large, 0, &[400], 400),
            ("beyond a large state's bound", large, 0, &[399], 700),
        ];
        for (name, snapshot_bytes, purged, peers, want) in cases {
            let purge = after_chunks(8, snapshot_bytes).purge_for(Some(purged), peers.iter().copied());
            assert_eq!(purge, Some(want), "{name}");
        }
    }

    #[test]
    fn nothing_beyond_the_snapshot_is_purged() {
        let mut retention = after_chunks(1, 0);
        (2..9).for_each(|chunk| retention.record_chunk_end(chunk * 100));
        assert_eq!(retention.ordinary_purge(), Some(100));
        assert_eq!(retention.forced_purge(), Some(100));
    }

    #[test]
    fn a_restart_purges_only_an_oversized_log() {
        let purge = |chunks| Retention::new(50, Some(900), chunks * LOG_CHUNK_BYTES as u64).ordinary_purge();
        assert_eq!([2, 3].map(purge), [None, Some(900)]);
    }

    #[test]
    fn small_entries_are_bounded_by_the_number_of_snapshots() {
        let mut retention = Retention::new(50, None, 0);
        (1..=12).for_each(|snapshot| retention.record_snapshot(snapshot * 1_000, 0));
        assert_eq!(retention.ordinary_purge(), Some(11_950));
        assert_eq!(retention.forced_purge(), Some(2_000));
    }
}
