//! The task that follows the [account](crate::state::disk_space::account) of each measurement of the disk: it raises
//! the disk alarm, paces the log, and reclaims space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use quorate_types::{Index, format_error_chain};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::handle::Consensus;
use super::rewrite::LogRewrite;
use crate::base::leadership::Role;
use crate::base::unavailable::Unavailable;
use crate::state::disk_space::account::{DiskAccount, DiskPlan, Reclaim, snapshot_fits};
use crate::state::disk_space::{ALARM_WARNING, majority_lacks_room};

/// The pause after a snapshot that has failed although it seemed to fit.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) struct DiskMonitor {
    consensus: Consensus,
    account: DiskAccount,
    /// When the last attempt ended, if it failed.
    failed_at: Option<Instant>,
}

/// An attempt to reclaim space that has ended.
struct Attempt {
    result: io::Result<()>,
    requests: Vec<oneshot::Sender<bool>>,
}

impl Consensus {
    /// Replaces the log and the snapshot with a new snapshot, which lacks what has been deleted and compacted.
    pub(crate) async fn reclaim_disk_space(&self) -> Result<(), Unavailable> {
        if self.store.space_measurements().is_none() {
            return Ok(());
        }
        let (request, finished) = oneshot::channel();
        self.reclaim_requests
            .send(request)
            .map_err(|_| Unavailable::Stopped)?;
        match finished.await {
            Ok(true) => Ok(()),
            Ok(false) if self.disk.is_short() => Err(Unavailable::OUT_OF_DISK_SPACE),
            Ok(false) => Err(Unavailable::Overloaded {
                what: "it could not write the snapshot that frees its log; see its warnings",
            }),
            Err(_) => Err(Unavailable::Stopped),
        }
    }
}

impl DiskMonitor {
    pub(super) fn new(consensus: Consensus) -> Self {
        Self {
            consensus,
            account: DiskAccount::default(),
            failed_at: None,
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<oneshot::Sender<bool>>) {
        let Some(mut measurements) = self.consensus.store.space_measurements() else {
            return;
        };
        measurements.mark_changed();
        let mut attempt = None;
        loop {
            let is_reclaiming = attempt.is_some();
            tokio::select! {
                measured = measurements.changed() => {
                    if measured.is_err() {
                        return self.consensus.disk.set_log_allowance(u64::MAX);
                    }
                    let is_due = self.measure(is_reclaiming);
                    if !is_reclaiming {
                        // A request waits for a measurement, because the operator may have just made room.
                        let requests = Vec::from_iter(std::iter::from_fn(|| requests.try_recv().ok()));
                        attempt = self.reclaim(is_due, requests);
                    }
                }
                Some(ended) = OptionFuture::from(attempt.as_mut()) => {
                    attempt = None;
                    self.record(ended);
                    // The last measurement still counts the old files.
                    measurements.mark_unchanged();
                }
            }
        }
    }

    /// Returns whether it is time to reclaim space.
    fn measure(&mut self, is_reclaiming: bool) -> bool {
        let next_snapshot = self.consensus.applied_state.estimated_snapshot_bytes();
        self.account = DiskAccount {
            store: self.consensus.store.stats(),
            next_snapshot: next_snapshot.unwrap_or(self.account.next_snapshot),
            running_snapshot: self.consensus.disk.running_snapshot().unwrap_or(0),
        };
        let plan = (self.account.store.volume_bytes > 0).then(|| self.plan(is_reclaiming));
        // A shortage lifts the limit on the log, so the alarm comes first.
        self.update_alarm();
        let log_allowance = plan.map_or(u64::MAX, |plan| plan.log_allowance);
        self.consensus.disk.set_log_allowance(log_allowance);
        if plan.is_some_and(|plan| plan.ends_transfers) {
            self.end_transfers_of_deleted_snapshots();
        }
        plan.is_some_and(|plan| plan.reclaims)
    }

    /// Also publishes the verdict.
    fn plan(&self, is_reclaiming: bool) -> DiskPlan {
        let disk = &self.consensus.disk;
        let before = disk.verdict().unwrap_or_default();
        let plan = self.account.plan(before, self.reclaim_state(is_reclaiming));
        let verdict = plan.verdict;
        disk.verdict.store(Some(Arc::new(verdict)));
        let [old, new] =
            [before, verdict].map(|verdict| (verdict.is_low, verdict.is_short, verdict.lacks_inodes));
        if old != new {
            match verdict.warning() {
                Some(warning) => tracing::warn!("{warning}"),
                None => tracing::info!("there is enough disk space again"),
            }
        }
        plan
    }

    fn reclaim_state(&self, is_reclaiming: bool) -> Reclaim {
        let consensus = &self.consensus;
        let purged = consensus.store.log_state().purged;
        let first_entry = Index(purged.map_or(0, |last| last.index.0 + 1));
        if is_reclaiming || self.account.running_snapshot > 0 {
            Reclaim::Running
        } else if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            Reclaim::Failed
        } else if self.account.store.has_unfinished_snapshot
            || !consensus.applied_state.has_applied(first_entry)
        {
            Reclaim::Pointless
        } else {
            Reclaim::Possible
        }
    }

    /// Each of these peers then gets the current snapshot.
    fn end_transfers_of_deleted_snapshots(&self) {
        let Consensus { store, peers, .. } = &self.consensus;
        let current = store.snapshot().and_then(|snapshot| snapshot.id.last);
        let is_deleted = |index| current.is_some_and(|current| index < current.index.0);
        for (member, _) in self.consensus.latest_members().members {
            if peers.catch_ups.snapshot(member.node).is_some_and(is_deleted) {
                peers.catch_ups.abort(member.node);
            }
        }
    }

    fn update_alarm(&self) {
        let consensus = &self.consensus;
        let is_short = |node| {
            if node == consensus.me {
                return Some(consensus.disk.is_short());
            }
            consensus.peer_table.peer(node).connected_boot?;
            Some(
                consensus
                    .health
                    .candidacy(node)
                    .is_some_and(|peer| peer.lacks_disk_space),
            )
        };
        let members = consensus.latest_members().members.into_iter();
        let voters = members.filter(|(_, is_voter)| *is_voter);
        let voters = Vec::from_iter(voters.map(|(member, _)| is_short(member.node)));
        let alarm = majority_lacks_room(&voters, consensus.raft_role() == Role::Leader);
        match (consensus.disk.alarm.swap(alarm, Ordering::Relaxed), alarm) {
            (false, true) => tracing::warn!("{ALARM_WARNING}"),
            (true, false) => tracing::info!("the disk alarm has cleared"),
            _ => {}
        }
    }

    /// Begins an attempt if one is due or requested, and its snapshot fits.
    fn reclaim(
        &self,
        is_due: bool,
        requests: Vec<oneshot::Sender<bool>>,
    ) -> Option<BoxFuture<'static, Attempt>> {
        let is_wanted = is_due || !requests.is_empty();
        if !is_wanted || !snapshot_fits(&self.account.store, self.account.next_snapshot) {
            respond(requests, false);
            return None;
        }
        // Each chunk is an open file, so repeated failures must not add any.
        let log = match self.failed_at.is_some() && requests.is_empty() {
            true => LogRewrite::ClosedChunks,
            false => LogRewrite::Whole,
        };
        let consensus = self.consensus.clone();
        Some(Box::pin(async move {
            let result = consensus.rewrite_files(log).await;
            Attempt { result, requests }
        }))
    }

    fn record(&mut self, attempt: Attempt) {
        match &attempt.result {
            Ok(()) => {
                let disk = &self.consensus.disk;
                let verdict = disk.verdict().map(|verdict| Arc::new(verdict.after_reclaim()));
                disk.verdict.store(verdict);
                self.failed_at = None;
            }
            Err(error) => {
                tracing::warn!(
                    error = format_error_chain(error),
                    "could not reclaim disk space; retrying later"
                );
                self.failed_at = Some(Instant::now());
            }
        }
        respond(attempt.requests, attempt.result.is_ok());
    }
}

fn respond(requests: Vec<oneshot::Sender<bool>>, has_reclaimed: bool) {
    for request in requests {
        let _ = request.send(has_reclaimed);
    }
}
