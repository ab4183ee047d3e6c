//! Installs a leader's snapshot only when openraft's queue is empty and the log lacks the snapshot's end.
//!
//! If the installation has to wait in openraft's queue, openraft meanwhile applies entries that it has
//! already purged. And a snapshot that ends inside the log moves its record of synced entries back, which
//! stalls applying.
//!
//! So an empty append that commits the snapshot's last entry is sent first. Its response passes through the
//! same queue, so the queue is empty when it arrives. If the log has that entry, openraft applies the log and
//! ignores the snapshot. Other appends wait until the installation ends.

use std::sync::Arc;

use openraft::alias::SnapshotOf;
use openraft::errors::Fatal;
use openraft::raft::AppendEntriesRequest;
use quorate_store::SnapshotReader;
use tokio::sync::RwLock;

use super::commit_term;
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::types::{TypeConfig, Vote};

/// Makes appends wait while a snapshot is being installed. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct SnapshotInstallLock(Arc<RwLock<()>>);

impl SnapshotInstallLock {
    pub(crate) async fn wait_until_free(&self) {
        drop(self.0.read().await);
    }

    /// Installs a snapshot from the leader with `vote`, and returns this replica's vote.
    pub(crate) async fn install(
        &self,
        raft: &Raft,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Box<dyn SnapshotReader>>,
    ) -> Result<Vote, Fatal<TypeConfig>> {
        let _installing = self.0.write().await;
        let last = commit_term::drop_if_from_later_term(&vote, snapshot.meta.last_log_id);
        let commit = AppendEntriesRequest {
            vote,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
        };
        // A conflict is the usual response. The installation reports a later vote or a fatal error again.
        let _ = raft.append_entries(commit).await;
        Ok(raft.install_full_snapshot(vote, snapshot).await?.vote)
    }
}
