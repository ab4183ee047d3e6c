//! Cuts the log by bytes. openraft counts only entries, so large values could fill the disk before a snapshot.
//!
//! The applied log is divided into parts of [`crate::consensus::raft::config::PART_BYTES`]. At the end of each part a snapshot is
//! requested, and the entries before that part are purged as far as a snapshot covers them. The last part stays for
//! lagging followers.

use quorate_types::Index;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::consensus::raft::types::Raft;

/// Requests a snapshot and a purge at the end of each part, until `stop`. `parts` has the index of the entry that
/// completed the latest one.
pub(crate) async fn run(raft: Raft, mut parts: watch::Receiver<Index>, stop: CancellationToken) {
    let mut previous: Option<Index> = None;
    while let Some(Ok(())) = stop.run_until_cancelled(parts.changed()).await {
        let end = *parts.borrow_and_update();
        // The state machine declines if the state is larger than the log. Errors mean that Raft has stopped.
        let _ = raft.trigger().snapshot().await;
        if let Some(upto) = previous.replace(end) {
            let _ = raft.trigger().purge_log(upto.0).await;
        }
    }
}
