//! The consensus layer: a replicated log with a leader. Only this layer uses openraft.
//!
//! [`ConsensusSetup`] starts it, and the higher layers call it through [`Consensus`]. They also send their
//! own calls over [`transport`], and use the rules of [`membership`].

mod copies;
mod disk_monitor;
mod divergence;
pub(crate) mod failover;
mod handle;
pub(crate) mod health;
mod inbound;
mod leader_tracker;
pub(crate) mod liveness;
pub(crate) mod membership;
mod raft;
mod rewrite;
mod scrub;
mod start;
pub(crate) mod term;
pub(crate) mod transport;

pub(crate) use handle::{Consensus, MembershipEdit, QuorumAck, ReadIndexError};
#[cfg(test)]
pub(crate) use raft::state_machine::to_raft_meta;
pub(crate) use raft::types::EntryResult;
pub(crate) use raft::workarounds::submit::{EntryResults, SubmitOutcome};
pub(crate) use start::ConsensusSetup;
