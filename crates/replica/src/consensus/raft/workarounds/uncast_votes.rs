//! Keeps a replica from adopting a vote for itself that it has never cast.
//!
//! A peer can hold such a vote after a restore, or after this replica's disk was reverted. openraft adopts any
//! higher vote in a response, but steps down only if the vote is for another node. A leader would go on sending
//! the old term's heartbeats, which prevent an election, and would accept no write.

use openraft::raft::{AppendError, AppendResult};
use quorate_types::NodeId;

use crate::consensus::raft::types::{LeaderId, TypeConfig, Vote};

/// No member has this id, so a vote for it is the lowest of its term.
const NOBODY: NodeId = NodeId(0);

/// Keeps only the term of a response's vote, if that vote is for `sender` in a later term than its request.
/// A sender that has really cast that vote meanwhile ignores the result, because it is lower.
pub(crate) fn in_response(sender: LeaderId, vote: Vote) -> Vote {
    quorate_types::planted_bug!(UncastVoteAdopted => return vote;);
    let LeaderId { term, node_id } = vote.leader_id;
    if node_id == sender.node_id && term > sender.term {
        Vote::new(term, NOBODY)
    } else {
        vote
    }
}

pub(crate) fn in_append_result(
    sender: LeaderId,
    result: AppendResult<TypeConfig>,
) -> AppendResult<TypeConfig> {
    result.map_err(|error| match error {
        AppendError::HigherVote(vote) => AppendError::HigherVote(in_response(sender, vote)),
        conflict @ AppendError::Conflict { .. } => conflict,
    })
}
