//! Rejects calls from replicas that run on a copy of a data directory ([`super::membership::copy_check`]). A
//! member's *stored index* is the last committed entry that it is known to have synced.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use quorate_types::{Incarnation, Index, NodeId};
use tokio::time::{timeout, timeout_at};
use tonic::{Status, Streaming};

use super::handle::Consensus;
use super::membership::copy_check::record_stored_indexes;
use super::transport::caller::Caller;
use super::transport::identify::MemberRecord;
use super::transport::peers::dial;
use super::transport::wire;

/// After this time a replica takes entries and votes without a comparison, as it must in a one-way partition.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

impl Consensus {
    /// Ends the appends of `leader` if its committed log differs from this replica's. The logs are compared
    /// before the first entry is stored, because entries on top would hide a difference from the next start.
    pub(super) fn while_logs_agree(
        &self,
        leader: NodeId,
        requests: Streaming<wire::AppendRequest>,
    ) -> BoxStream<'static, Result<wire::AppendRequest, Status>> {
        let logs = Arc::clone(&self.copy_check.logs);
        let mark = logs.unconfirmed_mark(leader);
        let mut comparison = mark.map(|mark| self.clone().compare_log(leader, mark).boxed());
        let checked = requests.and_then(move |request| {
            let comparison = comparison.take_if(|_| !request.entries.is_empty());
            async move {
                if let Some(comparison) = comparison {
                    comparison.await;
                }
                Ok(request)
            }
        });
        checked
            .try_take_while(move |request| std::future::ready(Ok(logs.allows_append(leader, request))))
            .boxed()
    }

    /// Rejects a candidate whose committed log differs. Raft would elect it if its log is longer, and the voters
    /// would keep their own entries wherever both logs have the same term.
    pub(crate) async fn reject_diverged(
        &self,
        candidate: NodeId,
        start_mark: wire::LogMark,
    ) -> Result<(), Status> {
        let logs = &self.copy_check.logs;
        if !logs.has(candidate, start_mark).await
            && let Some(own) = logs.latest_mark().await
        {
            // Counted from the first request, because a candidate waits less long for each.
            let deadline = logs.candidate_since(candidate, start_mark) + COMPARISON_TIMEOUT;
            let _ = timeout_at(deadline, self.clone().compare_log(candidate, own).boxed()).await;
        }
        if logs.differs_from(candidate) {
            return Err(Status::permission_denied(
                "the two replicas' committed logs differ",
            ));
        }
        Ok(())
    }

    /// Uses a new connection, because a dial from before the peer became reachable may still hang.
    async fn compare_log(self, peer: NodeId, mark: wire::LogMark) -> Option<()> {
        let member = self.member(peer)?;
        let member = self.peer_table.moves.moved(&member).unwrap_or(member);
        let mut client = dial(&member.peer_address, &self.peers.network()).ok()?;
        let call = client.compare_log(self.peers.me.request(peer, mark));
        let response = timeout(COMPARISON_TIMEOUT, call).await.ok()?;
        self.copy_check.logs.evaluate(peer, response).await;
        Some(())
    }

    pub(crate) fn member_records(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<MemberRecord> {
        record_stored_indexes(&self.raft, &self.peer_table);
        let record = |node| MemberRecord {
            node,
            stored_index: self.peer_table.stored_indexes.get(node),
            live_boot: self.peer_table.live_boot(node),
        };
        nodes.map(record).collect()
    }

    /// Rejects a call from a second process of a member, or from one with another committed log. Also stops this
    /// replica if its log ends before `own_stored_index`, which the caller has recorded for it.
    pub(crate) fn reject_copies(&self, caller: Caller, own_stored_index: Index) -> Result<(), Status> {
        if let Some(copied) = self.copy_check.rolled_back(own_stored_index) {
            self.faults.raise(copied.into());
            return Err(Status::unavailable(copied.to_string()));
        }
        if self.copy_check.logs.differs_from(caller.from) {
            return Err(Status::permission_denied(
                "the two replicas' committed logs differ",
            ));
        }
        match self.peer_table.live_boot(caller.from) {
            Some(live) if live != caller.boot => Err(Status::unavailable(format!(
                "another process of node {} is running",
                caller.from
            ))),
            _ => Ok(()),
        }
    }

    /// Rejects a vote request that is meant for another directory of this member. After a second restore, this
    /// replica lacks the votes and the entries of that directory.
    pub(crate) fn reject_if_voter_was_replaced(&self, request: &wire::VoteRequest) -> Result<(), Status> {
        match Incarnation::from_bytes(&request.voter_incarnation) {
            Some(expected) if !expected.admits(self.peers.me.incarnation) => {
                Err(Status::permission_denied(format!(
                    "node {} has a different data directory than it joined with",
                    self.me
                )))
            }
            _ => Ok(()),
        }
    }

    /// Rejects the vote request of a candidate whose log ends before its stored index, as after a restore of
    /// an old copy. Raft's log comparison is not enough: this voter may also lack the lost entries.
    pub(crate) fn reject_rolled_back(
        &self,
        candidate: NodeId,
        request: &wire::VoteRequest,
    ) -> Result<(), Status> {
        let log_end = Index(request.last.map_or(0, |last| last.index));
        if log_end < self.peer_table.stored_indexes.get(candidate) {
            return Err(Status::permission_denied(format!(
                "node {candidate} lacks entries that it has acknowledged"
            )));
        }
        Ok(())
    }
}
