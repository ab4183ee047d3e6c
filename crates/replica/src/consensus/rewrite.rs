//! Replaces a running replica's files with a snapshot from memory, to repair damage or to reclaim disk space.

use std::io;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use quorate_types::Index;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::handle::Consensus;

/// How long to wait for each step of Raft. The next attempt repeats what is missing.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How much of the log the new snapshot replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogRewrite {
    Nothing,
    /// The last chunk's file stays.
    ClosedChunks,
    Whole,
}

impl Consensus {
    /// A failure does not stop the replica. A peer that still lacks the purged entries then needs the snapshot.
    pub(super) async fn rewrite_files(&self, log: LogRewrite) -> io::Result<()> {
        if let (LogRewrite::Whole, Some(scrub)) = (log, self.store.scrub()) {
            scrub.begin_chunk().await;
            let last = self.store.log_state().last;
            wait_until(|| last.is_none_or(|last| self.applied_state.has_applied(last.index))).await;
        }
        let index = self.take_snapshot().await?;
        if log != LogRewrite::Nothing {
            self.purge(index).await?;
        }
        Ok(())
    }

    /// The snapshot is written here, because openraft stops if one of its own fails.
    async fn take_snapshot(&self) -> io::Result<Index> {
        let builder = self
            .raft
            .with_state_machine(|state| Box::pin(state.get_snapshot_builder()));
        let mut builder = builder.await.map_err(io::Error::other)?;
        let Some(index) = builder.index() else {
            return Err(io::Error::other("no entry is applied yet"));
        };
        builder.write().await.map_err(io::Error::other)?;
        let is_adopted = || self.log_progress().snapshot >= Some(index);
        // openraft ignores the trigger while it builds another snapshot.
        while !is_adopted() {
            let builder = builder.clone();
            let offered = self
                .raft
                .with_state_machine(|state| Box::pin(async move { state.adopt_snapshot(builder) }));
            offered.await.map_err(io::Error::other)?;
            self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
            wait_until(is_adopted).await;
        }
        Ok(index)
    }

    async fn purge(&self, index: Index) -> io::Result<()> {
        self.raft
            .trigger()
            .purge_log(index.0)
            .await
            .map_err(io::Error::other)?;
        let is_purged = || self.store.log_state().purged.map(|last| last.index) >= Some(index);
        if !wait_until(is_purged).await {
            // A purge waits for the streams that still need its entries, and one may be stuck.
            for (member, _) in self.latest_members().members {
                self.peers.catch_ups.abort(member.node);
            }
            wait_until(is_purged).await;
        }
        // Repeating a purge changes nothing, but its callback runs only once the files are gone.
        if let Some(purged) = self.store.log_state().purged {
            let (done, removed) = oneshot::channel();
            self.store
                .purge_upto(purged, Box::new(|result| drop(done.send(result))));
            removed
                .await
                .map_err(io::Error::other)?
                .map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Returns false after [`STEP_TIMEOUT`].
async fn wait_until(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while !condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    condition()
}
