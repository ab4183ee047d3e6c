//! Changing who is a member: admitting learners, promoting, removing, replacing, moving.
//!
//! Promises:
//! - A replica joins as a learner under a node id that no replica ever had before, and votes only once it has caught up. A
//!   directory that was wiped is a new replica: it never acts under the id that the old one had.
//! - One change at a time, and each change of voters is one joint change: at every moment of it, whatever was committed is
//!   on a majority of whoever can elect. A change that a leader did not finish is finished by the next one.
//! - A change that could leave the cluster without a majority is refused before anything is written, with the reason.
//!
//! What may be done is decided in [`plan`] and [`relocation`]; [`task`] does it, on the leader; [`removed`] tells a replica that it
//! is no member any more. Left out on purpose: IP addresses behind a member's names, which are resolved at each dial.

pub(crate) mod plan;
pub(crate) mod relocation;
pub(crate) mod removed;
pub(crate) mod task;

use std::collections::BTreeSet;

use quorate_types::{Incarnation, Member, MemberName, NodeId};

/// Whose majority is at risk, in [`MemberError::QuorumAtRisk`].
pub(crate) const PRESENT: &str = "present";
/// See [`PRESENT`].
pub(crate) const FUTURE: &str = "future";

/// A replica with an empty directory that asks to become a member: itself as a member, but for the node id, which it is
/// given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Applicant(Member);

impl Applicant {
    /// Whatever node id `member` has counts for nothing.
    pub(crate) fn new(member: Member) -> Self {
        Self(member)
    }

    pub(crate) fn name(&self) -> &MemberName {
        &self.0.name
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    /// The member that it becomes.
    pub(crate) fn member(&self, node: NodeId) -> Member {
        Member {
            node,
            ..self.0.clone()
        }
    }
}

/// Members that are to vote or to leave, together in one joint change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberChange {
    /// Learners that are to vote.
    pub promote: BTreeSet<NodeId>,
    /// Members that are to leave for good.
    pub remove: BTreeSet<NodeId>,
    /// Accept an even number of voters.
    pub force: bool,
    /// A member that moves. It is a change of its own, made before the others.
    pub relocate: Option<Relocation>,
}

/// Where a member is to be reached from now on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relocation {
    /// Who.
    pub node: NodeId,
    /// `host:port` of its peer protocol. Its other listeners on the old host go to the new one, and keep their ports.
    pub peer_address: String,
}

/// Why the members are as they were, or why that is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// Ask the leader.
    #[error("this replica is not the leader; send the membership change to the leader")]
    NotLeader,
    /// No such member.
    #[error("no member has the node id {0}; `quorate member list` shows the members")]
    NotMember(NodeId),
    /// A replica of that name is alive.
    #[error(
        "replica {name} is already running as node {node}; give the new one another name, or stop the old \
         one permanently first"
    )]
    RunsAlready {
        /// The name.
        name: MemberName,
        /// Who has it.
        node: NodeId,
    },
    /// It lacks entries, or cannot be reached.
    #[error("node {node} cannot vote yet: {why}; try again when it has caught up")]
    Behind {
        /// Who.
        node: NodeId,
        /// How far behind, or that it is not connected.
        why: String,
    },
    /// An even number of voters.
    #[error(
        "the change would leave {voters} voters, which tolerate no more failures than {}; change two at \
         once, or use --force",
        voters - 1
    )]
    Even {
        /// How many there would be.
        voters: usize,
    },
    /// The cluster would stop, or has too few voters to decide anything.
    #[error(
        "only {reachable} of the {voters} {whose} voters can be reached, and a quorum needs {needed}; start \
         the others first"
    )]
    QuorumAtRisk {
        /// `present` or `future`.
        whose: &'static str,
        /// How many there are or would be.
        voters: usize,
        /// How many of these are connected.
        reachable: usize,
        /// The majority.
        needed: usize,
    },
    /// Nobody would be left.
    #[error("the last voter cannot be removed; to delete a cluster, stop it and delete its data directories")]
    LastVoter,
    /// Too many.
    #[error(
        "the change would leave {voters} voters; the limit is {max}, because each write waits for a \
         majority of them"
    )]
    TooMany {
        /// How many there would be.
        voters: usize,
        /// The limit.
        max: usize,
    },
    /// A member cannot have the address; the text says why.
    #[error("the member's address was not changed: {0}")]
    Address(String),
    /// Too many ask at once.
    #[error("other membership changes are pending; try again when they are done")]
    Busy,
    /// The outcome is not known: the change may be completed later.
    #[error(
        "the change did not complete in time and may still take effect; check with `quorate member list`"
    )]
    OutcomeUnknown,
    /// The replica stops.
    #[error("this replica is stopping")]
    Stopped,
}
