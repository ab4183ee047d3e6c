//! The replica operations that the `Cluster` and `Maintenance` services need in addition to [`ReplicaApi`].

use std::sync::Arc;

use quorate_replica::{MemberChange, MemberError, Replica, Role, TransferError, Unavailable};
use quorate_types::{Member, NodeId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::convert::maintenance::RaftStatus;
use crate::replica_api::ReplicaApi;
use crate::snapshot_file::SnapshotFile;

/// The members, each with whether it is a voter.
pub(crate) type Membership = Vec<(Member, bool)>;

/// A replica's membership, leadership transfer, status and snapshots. Cheap to clone.
pub(crate) trait AdminApi: ReplicaApi {
    /// The committed membership that this replica knows. It is at least as new as any earlier read.
    fn membership(&self) -> impl Future<Output = Result<Membership, Unavailable>> + Send;

    /// Changes the membership through the leader. Returns the new members once the change is committed.
    fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> impl Future<Output = Result<Membership, MemberError>> + Send;

    /// Transfers leadership, and waits until another replica leads. Returns the new leader.
    fn transfer_leadership(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<NodeId>, TransferError>> + Send;

    fn raft_status(&self) -> RaftStatus;

    /// Returns the memory of deleted data to the kernel.
    fn defragment(&self) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// A snapshot of the whole state that includes every write acknowledged before this call.
    fn snapshot(
        &self,
        etcd_format: bool,
        permit: Arc<OwnedSemaphorePermit>,
        deadline: Instant,
    ) -> impl Future<Output = Result<SnapshotFile, Unavailable>> + Send;
}

impl AdminApi for Replica {
    async fn defragment(&self) -> Result<(), Unavailable> {
        Replica::defragment(self).await
    }

    async fn membership(&self) -> Result<Membership, Unavailable> {
        self.committed_members().await
    }

    async fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Membership, MemberError> {
        self.change_members_anywhere(&change, deadline).await
    }

    async fn transfer_leadership(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> Result<Option<NodeId>, TransferError> {
        let leadership = Replica::transfer_leadership(self, Some(to), deadline).await?;
        Ok(leadership.leader.map(|leader| leader.node))
    }

    fn raft_status(&self) -> RaftStatus {
        let status = self.status();
        RaftStatus {
            leader: status.leadership.leader.map(|leader| leader.node),
            is_leader: status.leadership.is_me,
            is_learner: status.role == Role::Learner,
            committed: status.committed,
            applied: status.applied,
            fault: status.fault.map(|fault| fault.to_string()),
        }
    }

    async fn snapshot(
        &self,
        etcd_format: bool,
        permit: Arc<OwnedSemaphorePermit>,
        deadline: Instant,
    ) -> Result<SnapshotFile, Unavailable> {
        let backup = self.backup_anywhere(deadline).await?;
        if etcd_format {
            SnapshotFile::combined(backup, permit).await
        } else {
            Ok(SnapshotFile::backup(backup).await)
        }
    }
}
