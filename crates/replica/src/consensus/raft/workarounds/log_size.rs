//! Purges the log, both by number of entries and by size.
//!
//! openraft counts only entries, so large values could fill the disk before a snapshot. The applied log is
//! therefore divided into chunks of `LOG_CHUNK_BYTES`. At the end of each chunk a snapshot is requested, and
//! the entries before that chunk are purged as far as a snapshot covers them. The last chunk stays for
//! lagging followers.
//!
//! openraft's own purge by entries would lower the target index of a pending purge that still waits for a
//! follower. It is therefore disabled, and done here.

use quorate_types::Index;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::consensus::raft::instance::Raft;

/// A purge by entries removes at least this many.
const PURGE_ENTRIES_MIN: u64 = 256;

/// Requests a snapshot and a purge at the end of each chunk, whose last index `chunk_ends` reports.
pub(crate) async fn purge_by_bytes(
    raft: Raft,
    mut chunk_ends: watch::Receiver<Index>,
    stop: CancellationToken,
) {
    let mut previous: Option<Index> = None;
    while let Some(Ok(())) = stop.run_until_cancelled(chunk_ends.changed()).await {
        let end = *chunk_ends.borrow_and_update();
        // The state machine skips the snapshot if the state is larger than the log. Errors mean that Raft has
        // stopped.
        let _ = raft.trigger().snapshot().await;
        if let Some(upto) = previous.replace(end) {
            let _ = raft.trigger().purge_log(upto.0).await;
        }
    }
}

/// After each snapshot, purges all but `keep` of the entries that it covers, until `stop`.
pub(crate) async fn purge_by_entries(raft: Raft, keep: u64, stop: CancellationToken) {
    let mut snapshots = raft.watch_snapshot_progress();
    let mut purged_end = 0;
    while let Some(Ok(snapshot)) = stop.run_until_cancelled(snapshots.next()).await {
        let end = snapshot.map_or(0, |last| last.index() + 1).saturating_sub(keep);
        if end >= purged_end + PURGE_ENTRIES_MIN {
            purged_end = end;
            // openraft ignores a purge request with a lower index than an earlier request.
            let _ = raft.trigger().purge_log(end - 1).await;
        }
    }
}
