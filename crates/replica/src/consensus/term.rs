//! Identifies one period of leadership.

use std::fmt;

use quorate_types::{NodeId, Term};

/// A term and its leader. In openraft two candidates of one term are ordered by node id, so the term alone
/// does not identify a leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LeaderTerm {
    pub(crate) term: Term,
    pub(crate) leader: NodeId,
}

impl fmt::Display for LeaderTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} in term {}", self.leader, self.term)
    }
}

/// A leader change in the log: the first entry of `next` directly follows the last entry of `previous`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderTermChange {
    pub(crate) previous: LeaderTerm,
    pub(crate) next: LeaderTerm,
    /// The term of the last command or snapshot before `next`. Leaders since then have committed no command.
    pub(crate) last_write_term: Term,
}
