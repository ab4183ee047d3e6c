//! Rejects calls from replicas that run on a copy of a data directory ([`super::membership::copy_check`]). A
//! member's *stored index* is the last committed entry that it is known to have synced.

use quorate_types::{Index, NodeId};
use tonic::Status;

use super::handle::Consensus;
use super::membership::copy_check::record_stored_indexes;
use super::transport::caller::Caller;
use super::transport::identify::MemberRecord;
use super::transport::wire;

impl Consensus {
    pub(crate) fn member_records(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<MemberRecord> {
        record_stored_indexes(&self.raft, &self.peer_table);
        let record = |node| MemberRecord {
            node,
            stored_index: self.peer_table.stored_indexes.get(node),
            live_boot: self.peer_table.live_boot(node),
        };
        nodes.map(record).collect()
    }

    /// Rejects a call from a second process of a member. Also stops this replica if its log ends before
    /// `own_stored_index`, the stored index that the caller has recorded for this replica.
    pub(crate) fn reject_copies(&self, caller: Caller, own_stored_index: Index) -> Result<(), Status> {
        if let Some(copied) = self.copy_check.rolled_back(own_stored_index) {
            self.faults.raise(copied.into());
            return Err(Status::unavailable(copied.to_string()));
        }
        match self.peer_table.live_boot(caller.from) {
            Some(live) if live != caller.boot => Err(Status::unavailable(format!(
                "another process of node {} is running",
                caller.from
            ))),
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
