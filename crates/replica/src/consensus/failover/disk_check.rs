//! Transfers leadership if the leader's disk stalls and the other voters have faster disks.
//!
//! A leader commits through its followers' disks and its heartbeats go on, so no timeout would replace it.
//! But where all disks are slow, as on shared storage, a transfer only adds an outage. The leader tells the
//! two cases apart by timing a no-op entry: only a majority with faster disks can commit it
//! long before the leader has synced.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_machine::Command;
use quorate_store::Store;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::transfer::LeadershipTransfers;
use crate::base::leadership::Leadership;
use crate::base::profile::Timing;
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::workarounds::submit::{SubmitOutcome, submit};

/// How long a transfer may take before the check is repeated.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// A write that waits for more than this many election timeouts is stalled. That is well before a client
/// gives up.
const STALL_ELECTION_TIMEOUTS: u32 = 4;
/// How many times faster the other voters must be. Even equal disks can appear to differ by a factor of two,
/// because a write may have to wait for the previous fsync before its own begins.
const SPEEDUP_MIN: u32 = 4;

pub(crate) struct DiskCheck {
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) timing: Timing,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) transfers: LeadershipTransfers,
}

impl DiskCheck {
    pub(crate) async fn run(self, stop: CancellationToken) {
        while stop.run_until_cancelled(self.check()).await.is_some() {}
    }

    async fn check(&self) {
        // No write can count as stalled any sooner.
        let age = self.store.stats().oldest_unfinished.unwrap_or_default();
        sleep(self.stall_limit().saturating_sub(age).max(self.timing.heartbeat)).await;
        if self.stalled_for().is_none() {
            return;
        }
        let Some(commit) = self.time_a_commit().await else {
            return;
        };
        let Some(stall) = self.stalled_for().filter(|stall| *stall > commit * SPEEDUP_MIN) else {
            tracing::warn!(
                commit_ms = commit.as_millis(),
                "the disk is slow, but the other voters' disks are not much faster; keeping the leadership"
            );
            // Pause, because the timed entry is a slow write too and must not trigger the next check.
            return sleep(commit.min(self.stall_limit() * SPEEDUP_MIN)).await;
        };
        tracing::error!(
            "a log write has been stalled on disk for {} ms, and the other voters are faster; transferring \
             leadership",
            stall.as_millis()
        );
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        if let Err(error) = self.transfers.transfer_leadership(None, deadline).await {
            tracing::error!(%error, "could not transfer leadership away from a stalled disk");
        }
    }

    fn stall_limit(&self) -> Duration {
        self.timing.election_max * STALL_ELECTION_TIMEOUTS
    }

    /// The age of the oldest unsynced write, if this replica leads and the write is stalled.
    fn stalled_for(&self) -> Option<Duration> {
        if !self.leadership.borrow().is_me {
            return None;
        }
        let age = self.store.stats().oldest_unfinished;
        age.filter(|age| *age > self.stall_limit())
    }

    /// Measures how long a no-op takes to commit. `None` if this replica cannot commit, or no longer leads.
    async fn time_a_commit(&self) -> Option<Duration> {
        let began = Instant::now();
        // Every version applies this command as a no-op, and timestamp 0 does not advance log time.
        let entry = Command::EvictClients { clients: Vec::new() }.encode(0, None);
        let SubmitOutcome::Appended(mut results) = submit(&self.raft, vec![entry]).await else {
            return None;
        };
        results.next().await?.pop()?.map(|_| began.elapsed())
    }
}
