//! The task that judges each measurement of the disk, raises the disk alarm, and reclaims space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use quorate_types::format_error_chain;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::handle::Consensus;
use super::rewrite::LogRewrite;
use crate::base::leadership::Role;
use crate::base::unavailable::Unavailable;
use crate::state::disk_space::{ALARM_WARNING, DiskUsage, majority_lacks_room};

/// A snapshot that has failed is tried again when there is more room for it, or after this long.
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub(super) struct DiskMonitor {
    consensus: Consensus,
    usage: DiskUsage,
    /// The largest state since space was last reclaimed.
    state_max: u64,
    /// The replica has been short since then. A deletion can end the shortage before its space has returned.
    was_short: bool,
    /// When the last attempt failed, and [`Self::room`] at its start.
    failure: Option<(Instant, i128)>,
}

/// An attempt to reclaim space that has ended.
struct Attempt {
    room: i128,
    state: u64,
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
            // The data may have been deleted before a restart.
            state_max: consensus.store.stats().snapshot_bytes,
            consensus,
            usage: DiskUsage::default(),
            was_short: false,
            failure: None,
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<oneshot::Sender<bool>>) {
        let Some(mut measurements) = self.consensus.store.space_measurements() else {
            return;
        };
        measurements.mark_changed();
        let (mut attempt, mut waiting) = (None, Vec::new());
        loop {
            let is_reclaiming = attempt.is_some();
            tokio::select! {
                measured = measurements.changed() => {
                    if measured.is_err() {
                        return;
                    }
                    self.measure(is_reclaiming);
                    if !is_reclaiming && self.is_reclaim_due() {
                        attempt = Some(self.reclaim(Vec::new()));
                    }
                }
                1.. = requests.recv_many(&mut waiting, usize::MAX), if !is_reclaiming => {
                    attempt = Some(self.reclaim(std::mem::take(&mut waiting)));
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

    fn measure(&mut self, is_reclaiming: bool) {
        let Consensus {
            store,
            applied_state,
            disk,
            ..
        } = &self.consensus;
        let state = applied_state
            .estimated_snapshot_bytes()
            .unwrap_or(self.usage.state);
        self.state_max = self.state_max.max(state);
        self.usage = DiskUsage {
            store: store.stats(),
            state,
            deleted: self.state_max - state,
        };
        // Until the purge, the new snapshot and the old log both take space.
        self.usage.store.has_unfinished_snapshot |= is_reclaiming;
        if self.usage.store.volume_bytes > 0 {
            let before = disk.verdict().unwrap_or_default();
            let verdict = self.usage.verdict(before);
            self.was_short |= verdict.is_short;
            disk.verdict.store(Some(Arc::new(verdict)));
            if (before.is_low, before.is_short) != (verdict.is_low, verdict.is_short) {
                match verdict.warning() {
                    Some(warning) => tracing::warn!("{warning}"),
                    None => tracing::info!("there is enough disk space again"),
                }
            }
        }
        self.update_alarm();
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

    /// The free space that the next snapshot would leave.
    fn room(&self) -> i128 {
        i128::from(self.usage.store.free_bytes) - i128::from(self.usage.next_snapshot())
    }

    fn is_reclaim_due(&self) -> bool {
        let may_fit_now = |(at, room): (Instant, i128)| {
            at.elapsed() >= RETRY_AFTER || self.room() - room > i128::from(self.usage.margin() / 4)
        };
        self.usage.store.volume_bytes > 0
            && self.usage.should_reclaim(self.was_short)
            && self.failure.is_none_or(may_fit_now)
    }

    fn reclaim(&self, requests: Vec<oneshot::Sender<bool>>) -> BoxFuture<'static, Attempt> {
        let (consensus, room, state) = (self.consensus.clone(), self.room(), self.usage.state);
        // Each chunk is an open file, so repeated failures must not add any.
        let log = match self.failure.is_some() && requests.is_empty() {
            true => LogRewrite::ClosedChunks,
            false => LogRewrite::Whole,
        };
        Box::pin(async move {
            let result = consensus.rewrite_files(log).await;
            Attempt {
                room,
                state,
                result,
                requests,
            }
        })
    }

    fn record(&mut self, attempt: Attempt) {
        match &attempt.result {
            Ok(()) => {
                (self.state_max, self.failure) = (attempt.state, None);
                // Data may have been deleted after the snapshot began.
                self.was_short = self.consensus.disk.is_short();
            }
            Err(error) => {
                tracing::warn!(
                    error = format_error_chain(error),
                    "could not reclaim disk space; retrying later"
                );
                self.failure = Some((Instant::now(), attempt.room));
            }
        }
        for request in attempt.requests {
            let _ = request.send(attempt.result.is_ok());
        }
    }
}
