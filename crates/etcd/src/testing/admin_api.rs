//! Implements `AdminApi` (membership, leadership and snapshots) for the in-memory test replica.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use quorate_replica::{MemberChange, MemberError, TransferError, Unavailable};
use quorate_types::{Incarnation, Index, Member, MemberName, NodeId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::TestReplica;
use crate::admin_api::{AdminApi, Membership};
use crate::convert::maintenance::RaftStatus;
use crate::snapshot_file::SnapshotFile;

/// Builds a membership from node ids. Node 1 is named `r1`, and so on.
pub(crate) fn membership(voters: &[u64], learners: &[u64]) -> Membership {
    let member = |node: u64| Member {
        node: NodeId(node),
        name: MemberName::new(format!("r{node}")).unwrap(),
        incarnation: Incarnation(node.into()), // The id of the data directory.
        peer_address: format!("r{node}:2380"),
        liveness_address: format!("r{node}:2382"),
        client_address: format!("r{node}:2379"),
    };
    let with = |nodes: &[u64], is_voter| nodes.iter().map(move |node| (member(*node), is_voter)).collect();
    let mut membership: Membership = with(voters, true);
    membership.extend(with(learners, false));
    membership
}

pub(super) struct State {
    membership: Membership,
    leader: Option<NodeId>,
    change_error: Option<MemberError>,
    /// The node that becomes leader instead of a transfer's target.
    transfer_winner: Option<NodeId>,
    snapshot_chunks: Vec<Bytes>,
}

impl Default for State {
    /// Three voters and a learner. Node 2 serves the requests, and is the leader.
    fn default() -> Self {
        Self {
            membership: membership(&[1, 2, 3], &[4]),
            leader: Some(NodeId(2)),
            change_error: None,
            transfer_winner: None,
            snapshot_chunks: ["piece", "by", "piece"].map(Bytes::from).into(),
        }
    }
}

impl TestReplica {
    pub(crate) fn set_leader(&self, leader: Option<u64>) {
        self.with(|inner| inner.cluster.leader = leader.map(NodeId));
    }

    pub(crate) fn reject_changes_with(&self, error: MemberError) {
        self.with(|inner| inner.cluster.change_error = Some(error));
    }

    pub(crate) fn divert_transfers_to(&self, node: u64) {
        self.with(|inner| inner.cluster.transfer_winner = Some(NodeId(node)));
    }
}

impl AdminApi for TestReplica {
    async fn defragment(&self) -> Result<(), Unavailable> {
        Ok(())
    }

    async fn membership(&self) -> Result<Membership, Unavailable> {
        Ok(self.with(|inner| inner.cluster.membership.clone()))
    }

    async fn change_members(&self, change: MemberChange, _: Instant) -> Result<Membership, MemberError> {
        assert!(
            change.force,
            "etcd's changes must be forced, to allow an even number of voters"
        );
        self.with(|inner| {
            let cluster = &mut inner.cluster;
            if let Some(error) = &cluster.change_error {
                return Err(error.clone());
            }
            cluster
                .membership
                .retain(|(member, _)| !change.remove.contains(&member.node));
            for (member, is_voter) in &mut cluster.membership {
                *is_voter |= change.promote.contains(&member.node);
                if let Some(relocation) = &change.relocate
                    && relocation.node == member.node
                {
                    member.peer_address.clone_from(&relocation.peer_address);
                }
            }
            Ok(cluster.membership.clone())
        })
    }

    async fn transfer_leadership(&self, to: NodeId, _: Instant) -> Result<Option<NodeId>, TransferError> {
        self.with(|inner| {
            let cluster = &mut inner.cluster;
            let is_target = |(member, is_voter): &(Member, bool)| *is_voter && member.node == to;
            if !cluster.membership.iter().any(is_target) {
                return Err(TransferError::NotVoter(to));
            }
            cluster.leader = cluster.transfer_winner.or(Some(to));
            Ok(cluster.leader)
        })
    }

    fn raft_status(&self) -> RaftStatus {
        self.with(|inner| RaftStatus {
            leader: inner.cluster.leader,
            is_leader: inner.cluster.leader == Some(NodeId(2)),
            is_learner: false,
            committed: Some(inner.next_index),
            applied: inner.next_index.0.checked_sub(1).map(Index),
            fault: None,
        })
    }

    async fn snapshot(
        &self,
        _: bool,
        _: Arc<OwnedSemaphorePermit>,
        _: Instant,
    ) -> Result<SnapshotFile, Unavailable> {
        self.with_available(|inner| SnapshotFile {
            bytes: inner
                .cluster
                .snapshot_chunks
                .iter()
                .map(|chunk| chunk.len() as u64)
                .sum(),
            chunks: Box::pin(stream::iter(inner.cluster.snapshot_chunks.clone())),
        })
    }
}
