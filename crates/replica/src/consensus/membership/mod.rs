//! The rules for adding, promoting, removing, replacing and moving members.
//!
//! - A replica joins as a learner under a node id that was never used, and votes only after it has caught up.
//!   A wiped data directory is a new replica.
//! - While authentication is on, a replica joins only with the name and peer address of a member, or after
//!   root has added it.
//! - A replica with the `etcd_membership` setting joins only after it was added, or in place of the member
//!   with its name and peer address.
//! - Voters change through a joint configuration, one change at a time. If no reachable voter stays, one
//!   learner is promoted first, so that it can take over from the leader.
//! - A change that could leave the cluster without a majority is rejected before anything is written.
//!
//! [`plan`], [`pending`], [`relocation`] and [`attributes`] decide, and the leader's `services::members`
//! carries the decisions out. [`removed`] notices that this replica was removed, and [`copy_check`] that its
//! data directory is a copy.

pub(crate) mod attributes;
pub(crate) mod copy_check;
pub(crate) mod log_comparison;
pub(crate) mod member_messages;
pub(crate) mod pending;
pub(crate) mod plan;
pub(crate) mod relocation;
pub(crate) mod removed;

use std::collections::BTreeSet;

use quorate_types::text::shell_word;
use quorate_types::{Incarnation, Member, MemberName, NodeId};

/// This and the next constant name a voter set in [`MemberError::QuorumAtRisk`].
pub(crate) const OLD_VOTERS: &str = "present";
pub(crate) const NEW_VOTERS: &str = "future";

/// A replica with an empty data directory that asks to join. The leader assigns its node id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoiningReplica {
    member: Member,
    /// The replica may join only if an operator has added it.
    pub(crate) must_be_added: bool,
}

impl JoiningReplica {
    /// The node id of `member` is ignored.
    pub(crate) fn new(member: Member) -> Self {
        Self {
            member,
            must_be_added: false,
        }
    }

    pub(crate) fn name(&self) -> &MemberName {
        &self.member.name
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.member.incarnation
    }

    pub(crate) fn member(&self, node: NodeId) -> Member {
        Member {
            node,
            ..self.member.clone()
        }
    }
}

/// Why a replica did not become a learner. The replica logs this text while it waits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    #[error(
        "authentication is on, so root must add this replica; run `quorate member add {name} --peer-address \
         {address} --user root`",
        address = shell_word(.peer_address)
    )]
    NotAdded { name: MemberName, peer_address: String },
    #[error("this replica has not been added to the cluster")]
    NeedsMemberAdd,
    #[error(transparent)]
    Member(#[from] MemberError),
}

/// A membership change. Promotions and removals are applied together, in one joint-consensus change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberChange {
    /// Learners to promote to voters.
    pub promote: BTreeSet<NodeId>,
    /// Members to remove permanently.
    pub remove: BTreeSet<NodeId>,
    /// Allows an even number of voters.
    pub force: bool,
    /// A change of one member's address. It is applied separately, before the other changes.
    pub relocate: Option<Relocation>,
}

/// A new address for a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relocation {
    /// The member's node id.
    pub node: NodeId,
    /// The new peer `host:port`. The member's other addresses on the old host move to the new host and keep
    /// their ports.
    pub peer_address: String,
}

/// Why a membership change failed, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// This replica is not the leader.
    #[error("this replica is not the leader; send the membership change to the leader")]
    NotLeader,
    /// No such member.
    #[error("no member has the node id {0}; `quorate member list` shows the members")]
    NotMember(NodeId),
    /// A replica with this name is already running.
    #[error(
        "replica {name} is already running as node {node}; give the new one another name, or stop the old \
         one permanently first"
    )]
    RunsAlready {
        /// The name.
        name: MemberName,
        /// The node id of the running replica.
        node: NodeId,
    },
    /// The learner to promote is behind, or cannot be reached.
    #[error("node {node} cannot vote yet: {why}; try again when it has caught up")]
    Behind {
        /// The learner's node id.
        node: NodeId,
        /// How far behind, or that it is not connected.
        why: String,
    },
    /// The change would leave an even number of voters.
    #[error(
        "the change would leave {voters} voters, which tolerate the same number of failures as {} voters; \
         add or remove two at once, or use --force",
        voters - 1
    )]
    Even {
        /// The number of voters after the change.
        voters: usize,
    },
    /// No majority of the present or future voters can be reached.
    #[error(
        "only {reachable} of the {voters} {whose} voters can be reached, and a quorum needs {needed}; start \
         the others first"
    )]
    QuorumAtRisk {
        /// Which voter set: `present` (before the change) or `future` (after it).
        whose: &'static str,
        /// The number of voters in that set.
        voters: usize,
        /// The number of them that can be reached.
        reachable: usize,
        /// The size of a majority.
        needed: usize,
    },
    /// The change would remove the last voter.
    #[error("the last voter cannot be removed; to shut the cluster down, stop its replicas")]
    LastVoter,
    /// The change would leave too many voters.
    #[error(
        "the change would leave {voters} voters; the limit is {max}, because each write waits for a \
         majority of them"
    )]
    TooMany {
        /// The number of voters after the change.
        voters: usize,
        /// The limit.
        max: usize,
    },
    /// The member's address cannot be changed; the text gives the reason.
    #[error("the member's address was not changed: {0}")]
    Address(String),
    /// Other membership changes are pending.
    #[error("other membership changes are pending; try again when they are done")]
    Busy,
    /// The outcome is unknown: the change may still take effect.
    #[error(
        "the change did not complete in time and may still take effect; check with `quorate member list`"
    )]
    OutcomeUnknown,
    /// The replica is stopping.
    #[error("this replica is stopping")]
    Stopped,
}
