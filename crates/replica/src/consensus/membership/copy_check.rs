//! Detects a copied data directory: another process has this replica's identity, or the log was rolled back
//! or [differs](super::log_comparison) from the cluster's. A second restore of one member is such a rollback.
//!
//! Each would break Raft, because the replica could vote twice in a term, or vote after losing entries that
//! it has acknowledged. Only its peers can detect this. A replica asks them before it starts Raft, and then
//! once a second, in case they were unreachable at startup.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use openraft::async_runtime::WatchReceiver;
use quorate_store::Store;
use quorate_types::{Index, Member};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::log_comparison::LogComparison;
use crate::base::fault::{Fault, Faults};
use crate::consensus::liveness::ProcessIdentity;
use crate::consensus::liveness::peer_table::{PROBE_TTL, PeerTable};
use crate::consensus::raft::instance::{Raft, effective_membership};
use crate::consensus::transport::identify::MemberRecord;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::{convert, wire};

/// The pause between two rounds of requests, and their timeout.
const INTERVAL: Duration = Duration::from_secs(1);
/// Peers consider a process live for [`PROBE_TTL`] after its last response. So after this uptime, another
/// live process cannot be this replica's previous run. The margin allows for clock drift.
pub(crate) const PREVIOUS_RUN_GONE_AFTER: Duration = PROBE_TTL.saturating_mul(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(
        "another process is running with this replica's identity, so this process takes no part in the \
         cluster. Stop one of the two, and restart this process if it should be the member. To turn copied \
         data directories into a new, independent cluster, run `quorate fork`"
    )]
    Duplicate,
    #[error(
        "the data directory is an older copy: its log ends at index {log_end}, but this replica has \
         acknowledged index {stored_index}, so it takes no part in the cluster. Start it on its current \
         directory, or on an empty one to rejoin as a new member. To turn copied data directories into a \
         new, independent cluster, run `quorate fork`"
    )]
    RolledBack { log_end: Index, stored_index: Index },
    #[error(
        "this replica's committed log differs from that of a majority, so it takes no part in the cluster. The \
         others were probably reverted to older disks, and this directory has writes that they have lost. \
         At startup the replica moves them aside and rejoins; if it cannot, start it on an empty directory"
    )]
    Diverged,
    #[error(
        "the data directory is that of a removed member, and a new member was added at this peer address"
    )]
    Readded,
    #[error(
        "the data directory was restored, but this member has already run on another one, whose writes it lacks. \
         Start it again while the others run: it then moves its files aside and rejoins. To take the whole \
         cluster back to the backup instead, stop all replicas, and restore each with a new --token"
    )]
    RestoredAgain,
}

impl From<CopyError> for Fault {
    fn from(copied: CopyError) -> Self {
        let why = copied.to_string();
        Self::Formation { why }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyCheckResult {
    NoCopy,
    /// A peer has just heard from another process, which may be this replica's previous run.
    Undecided,
    Copy(CopyError),
}

#[derive(Clone)]
pub(crate) struct DataDirCopyCheck {
    pub(crate) me: ProcessIdentity,
    pub(crate) started: Instant,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) logs: Arc<LogComparison>,
}

impl DataDirCopyCheck {
    /// Evaluates what the peers know about each member: its live process (`live_boot`) and its last synced
    /// entry (`stored_index`). The `records` were requested at `requested` or later.
    pub(crate) fn evaluate(&self, records: &[MemberRecord], requested: Instant) -> CopyCheckResult {
        for record in records {
            self.peer_table
                .stored_indexes
                .raise(record.node, record.stored_index);
        }
        let own = records.iter().filter(|record| record.node == self.me.node);
        if own
            .filter_map(|record| record.live_boot)
            .any(|boot| boot != self.me.boot)
        {
            return match requested - self.started < PREVIOUS_RUN_GONE_AFTER {
                true => CopyCheckResult::Undecided,
                false => CopyCheckResult::Copy(CopyError::Duplicate),
            };
        }
        let stored_index = self.peer_table.stored_indexes.get(self.me.node);
        self.rolled_back(stored_index)
            .map_or(CopyCheckResult::NoCopy, CopyCheckResult::Copy)
    }

    /// Checks this replica's record in its `own` membership against the members that its peers have `reported`.
    /// A directory that its own membership names is never doubted: the peer may be left over from an earlier
    /// restore of the same backup.
    pub(crate) fn restored_again(&self, own: &[Member], reported: &[Member]) -> Option<CopyError> {
        let incarnation = self.store.facts().incarnation;
        let is_me = |member: &&Member| member.node == self.me.node;
        let is_recorded = own.iter().find(is_me)?.incarnation == incarnation;
        let is_taken = reported
            .iter()
            .filter(is_me)
            .any(|member| !member.incarnation.admits(incarnation));
        (is_taken && !is_recorded).then_some(CopyError::RestoredAgain)
    }

    /// Checks that the log includes `stored_index`, which a peer knows that this replica has synced.
    pub(crate) fn rolled_back(&self, stored_index: Index) -> Option<CopyError> {
        // The snapshot counts too, because a received snapshot is stored before the log is advanced to it.
        let snapshot = self.store.snapshot().and_then(|snapshot| snapshot.meta.last);
        let ends = [self.store.log_state().last, snapshot].into_iter().flatten();
        let log_end = ends.map(|position| position.index).max().unwrap_or(Index(0));
        (log_end < stored_index).then_some(CopyError::RolledBack {
            log_end,
            stored_index,
        })
    }
}

/// On the leader, records what each member has synced of the committed log.
pub(crate) fn record_stored_indexes(raft: &Raft, peer_table: &PeerTable) {
    let metrics = raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let Some(committed) = &metrics.local_committed else {
        return;
    };
    for (node, matched) in metrics.replication.iter().flatten() {
        if let Some(matched) = matched {
            let index = Index(matched.index().min(committed.index()));
            peer_table.stored_indexes.raise(*node, index);
        }
    }
}

/// Repeats the check while Raft runs, and stops the replica if it fails.
pub(crate) struct CopyCheckTask {
    pub(crate) check: DataDirCopyCheck,
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) faults: Faults,
}

impl CopyCheckTask {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let checks = join3(
            self.check_regularly(),
            self.record_on_link_changes(),
            self.confirm_start_mark(),
        );
        stop.run_until_cancelled(checks).await;
    }

    /// Compares logs until every peer has confirmed the start mark, or a later snapshot has replaced it.
    async fn confirm_start_mark(&self) {
        let logs = &self.check.logs;
        let Some(mark) = *logs.start_mark.borrow() else {
            return;
        };
        loop {
            sleep(INTERVAL).await;
            let mut members = self.members.borrow().clone();
            members.retain(|member| {
                member.node != self.check.me.node && logs.unconfirmed_mark(member.node).is_some()
            });
            let purged = self.check.store.log_state().purged;
            if members.is_empty() || purged.map(|at| at.index.0) > mark.position.map(|at| at.index) {
                logs.start_mark.send_replace(None);
                return;
            }
            let comparisons = members.iter().map(|member| async move {
                let peer = self.peers.get(member).ok()?;
                let mut client = peer.priority_client();
                let response = timeout(INTERVAL, client.compare_log(peer.request(mark)))
                    .await
                    .ok()?;
                logs.evaluate(member.node, response).await;
                Some(())
            });
            join_all(comparisons).await;
            if logs.differs_from_majority(&effective_membership(&self.raft).voter_ids().collect()) {
                return self.faults.raise(CopyError::Diverged.into());
            }
        }
    }

    async fn check_regularly(&self) {
        loop {
            sleep(INTERVAL).await;
            let (members, requested) = (self.members.borrow().clone(), Instant::now());
            let others = members.iter().filter(|member| member.node != self.check.me.node);
            let (mut records, mut reported) = (Vec::new(), Vec::new());
            for response in join_all(others.map(|member| self.identify(member)))
                .await
                .into_iter()
                .flatten()
            {
                records.extend(response.records.iter().map(MemberRecord::from));
                reported.extend(response.members.into_iter().flat_map(convert::from_member));
            }
            if let Some(copied) = self.check.restored_again(&members, &reported) {
                return self.faults.raise(copied.into());
            }
            if let CopyCheckResult::Copy(copied) = self.check.evaluate(&records, requested) {
                return self.faults.raise(copied.into());
            }
        }
    }

    /// Records the stored indexes whenever a crash-detection connection changes. That connection breaks when
    /// its member stops, so the leader has the member's final index by the time the member restarts.
    async fn record_on_link_changes(&self) {
        let mut links = self.check.peer_table.subscribe();
        while links.changed().await.is_ok() {
            record_stored_indexes(&self.raft, &self.check.peer_table);
        }
    }

    async fn identify(&self, member: &Member) -> Option<wire::IdentifyResponse> {
        let peer = self.peers.get(member).ok()?;
        let name = member.name.to_string();
        let mut client = peer.priority_client();
        let call = client.identify(peer.request(wire::IdentifyRequest { name }));
        let response = timeout(INTERVAL, call).await.ok()?.ok()?.into_inner();
        let is_same_cluster = response.cluster_id == self.check.me.cluster.to_bytes()[..];
        is_same_cluster.then_some(response)
    }
}
