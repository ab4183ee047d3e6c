//! The follower's part of an optimized ReadIndex, used when the leader and one follower form a majority. The
//! leader skips the heartbeat round, and the follower accepts the response only if it still votes for that
//! leader.

use quorate_types::{Index, NodeId, Term};
use tonic::Status;

use crate::base::unavailable::Unavailable;
use crate::consensus::term::LeaderTerm;
use crate::consensus::transport::convert::required;
use crate::consensus::transport::wire;
use crate::requests::messages::{decode_unavailable, encode_unavailable};

/// A leader's response, which the follower may still have to confirm with its own vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VoteDependent<T> {
    pub(crate) value: T,
    /// The vote that the follower must still have, or `None` if the value is always valid.
    pub(crate) required_vote: Option<LeaderTerm>,
}

impl<T> VoteDependent<T> {
    /// Returns the value if the follower's vote confirms it. `voted_for` must be read after the response has
    /// arrived.
    pub(crate) fn confirm_with(self, voted_for: Option<LeaderTerm>) -> Option<T> {
        let has_vote = |leader_term: LeaderTerm| {
            quorate_types::planted_bug!(OwnVoteNotChecked => return true;); // A bug that only tests can enable.
            voted_for == Some(leader_term)
        };
        self.required_vote.is_none_or(has_vote).then_some(self.value)
    }
}

pub(crate) fn to_wire_vote(leader_term: LeaderTerm) -> wire::Vote {
    wire::Vote {
        term: leader_term.term.0,
        node: leader_term.leader.0,
        committed: true,
    }
}

pub(crate) fn from_wire_vote(vote: wire::Vote) -> LeaderTerm {
    LeaderTerm {
        term: Term(vote.term),
        leader: NodeId(vote.node),
    }
}

pub(crate) fn encode_required_vote<T>(
    response: &Result<VoteDependent<T>, Unavailable>,
) -> Option<wire::Vote> {
    response.as_ref().ok()?.required_vote.map(to_wire_vote)
}

pub(crate) fn encode_read_index(
    response: Result<VoteDependent<Index>, Unavailable>,
) -> wire::ReadIndexResponse {
    use wire::read_index_response::Result as Wire;
    let required_vote = encode_required_vote(&response);
    let result = match response {
        Ok(VoteDependent { value, .. }) => Wire::Index(value.0),
        Err(unavailable) => Wire::Unavailable(encode_unavailable(&unavailable)),
    };
    wire::ReadIndexResponse {
        result: Some(result),
        if_follows: required_vote,
    }
}

pub(crate) fn decode_read_index(
    response: wire::ReadIndexResponse,
) -> Result<Result<VoteDependent<Index>, Unavailable>, Status> {
    use wire::read_index_response::Result as Wire;
    let required_vote = response.if_follows.map(from_wire_vote);
    Ok(match required(response.result, "result")? {
        Wire::Index(index) => Ok(VoteDependent {
            value: Index(index),
            required_vote,
        }),
        Wire::Unavailable(unavailable) => Err(decode_unavailable(unavailable)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    quorate_types::if_bugs_are_planted! {
        #[test]
        fn skipping_the_vote_check_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with_bug};
            let test = || with_bug(Bug::OwnVoteNotChecked, only_a_vote_for_the_same_leader_term_confirms);
            let result = std::panic::catch_unwind(test);
            assert!(result.is_err());
        }
    }

    #[test]
    fn only_a_vote_for_the_same_leader_term_confirms() {
        let leader_term = |term, node| LeaderTerm {
            term: Term(term),
            leader: NodeId(node),
        };
        let cases = [
            ("vote for the leader", Some(leader_term(4, 1)), true),
            ("vote in a later term", Some(leader_term(5, 1)), false),
            (
                "vote for another candidate in the same term",
                Some(leader_term(4, 2)),
                false,
            ),
            ("vote in an earlier term", Some(leader_term(3, 1)), false),
            ("no vote", None, false),
        ];
        for (name, vote, want) in cases {
            let value = 7;
            let confirm = |required_vote| VoteDependent { value, required_vote }.confirm_with(vote);
            assert_eq!(confirm(Some(leader_term(4, 1))), want.then_some(7), "{name}");
            assert_eq!(confirm(None), Some(7), "{name}, no vote required");
        }
    }
}
