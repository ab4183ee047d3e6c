//! Purges the log by size.
//!
//! openraft counts only entries, so large values could fill the disk before a snapshot. The applied log is
//! therefore divided into chunks of `LOG_CHUNK_BYTES`. At the end of each chunk a snapshot is requested, and
//! the entries before that chunk are purged as far as a snapshot covers them. The last chunk stays for
//! lagging followers.

use quorate_types::Index;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::consensus::raft::instance::Raft;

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
