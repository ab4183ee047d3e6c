//! The interface to a replica that the `Cluster` and `Maintenance` services need in addition to [`Node`].
//!
//! It is a small trait, so that tests can run the services on an in-memory cluster.

use std::future::Future;

use bytes::Bytes;
use quorate_replica::machine::{Command, Reply};
use quorate_replica::{MemberChange, MemberError, Replica, Role, TransferError, Unavailable};
use quorate_types::{Index, Member, NodeId};
use tokio::time::Instant;
use tonic::Status;

use crate::error;
use crate::node::{self, Node};

/// Members, and whether each votes.
pub type Roster = Vec<(Member, bool)>;

/// A replica's membership, leadership transfer, status and snapshots. Cheap to clone.
pub trait Group: Node {
    /// The committed membership that this replica knows. After a [`Node::read`], it is at least as new as
    /// that read.
    fn roster(&self) -> impl Future<Output = Result<Roster, Unavailable>> + Send;

    /// Changes the membership through the leader. Returns the new members once the change is committed.
    fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> impl Future<Output = Result<Roster, MemberError>> + Send;

    /// Transfers leadership, and waits until another replica leads. Returns the new leader.
    fn hand_over(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> impl Future<Output = Result<Option<NodeId>, TransferError>> + Send;

    /// This replica's Raft status.
    fn progress(&self) -> Progress;

    /// A snapshot of the whole state that includes every write acknowledged before this call.
    fn state_file(&self, deadline: Instant) -> impl Future<Output = Result<StateFile, Unavailable>> + Send;
}

/// Proposes a command that needs a recent feature level. Rejects it instead if a member of an earlier release
/// could not apply it. Call this after a read barrier.
pub(crate) async fn propose_if_supported<N: Node>(
    node: &N,
    command: Command,
    deadline: Instant,
) -> Result<Reply, Status> {
    let supported = node.read_stale().map(|image| image.supports(&command));
    supported
        .map_err(|unavailable| error::unavailable(&unavailable))?
        .map_err(|rejection| error::rejected(&rejection))?;
    node::propose(node, command, deadline).await
}

/// A replica's local view of its Raft status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Whether this replica is the leader.
    pub leads: bool,
    /// Whether this replica is a learner.
    pub is_learner: bool,
    /// The last entry that it knows to be committed.
    pub committed: Option<Index>,
    /// The last entry that it has applied.
    pub applied: Option<Index>,
    /// The fault that stopped this replica, if any.
    pub fault: Option<String>,
}

/// A snapshot of the whole state, in chunks.
pub struct StateFile {
    /// The total size.
    pub bytes: u64,
    /// The contents. Each chunk takes time to encode, so yield to other tasks between chunks.
    pub chunks: Box<dyn Iterator<Item = Bytes> + Send>,
}

impl Group for Replica {
    async fn roster(&self) -> Result<Roster, Unavailable> {
        self.decided_members().await
    }

    async fn change_members(&self, change: MemberChange, deadline: Instant) -> Result<Roster, MemberError> {
        self.change_members_anywhere(&change, deadline).await
    }

    async fn hand_over(&self, to: NodeId, deadline: Instant) -> Result<Option<NodeId>, TransferError> {
        let leadership = Replica::hand_over(self, Some(to), deadline).await?;
        Ok(leadership.leader.map(|leader| leader.node))
    }

    fn progress(&self) -> Progress {
        let status = self.status();
        Progress {
            leader: status.leadership.leader.map(|leader| leader.node),
            leads: status.leadership.is_me,
            is_learner: status.role == Role::Learner,
            committed: status.committed,
            applied: status.applied,
            fault: status.fault.map(|fault| fault.to_string()),
        }
    }

    async fn state_file(&self, deadline: Instant) -> Result<StateFile, Unavailable> {
        let sealed = self.backup_anywhere(deadline).await?.sealed().await;
        Ok(StateFile {
            bytes: sealed.bytes(),
            chunks: Box::new(sealed),
        })
    }
}
