//! The follower's part of an optimized ReadIndex, used when the leader and one follower form a majority. The
//! leader skips the heartbeat round, and the follower accepts the response only if it still votes for that
//! leader.

use quorate_types::{Index, NodeId, Term};
use tonic::Status;

use crate::base::unavailable::Unavailable;
use crate::consensus::term::LeaderTerm;
use crate::consensus::transport::convert::required;
use crate::consensus::transport::wire;
use crate::requests::messages::{from_unavailable, to_unavailable};

/// A leader's response, which the follower may still have to confirm with its own vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Conditional<T> {
    pub(crate) value: T,
    /// The value is valid only if the follower's vote is still for this leader term. `None` means always
    /// valid.
    pub(crate) if_follows: Option<LeaderTerm>,
}

impl<T> Conditional<T> {
    /// Returns the value if it is valid. `voted_for` must be read after the response has arrived.
    pub(crate) fn check(self, voted_for: Option<LeaderTerm>) -> Option<T> {
        let follows = |leader_term: LeaderTerm| {
            quorate_types::sabotage!(VoteNotLookedAt => return true;); // A bug that only tests can enable.
            voted_for == Some(leader_term)
        };
        self.if_follows.is_none_or(follows).then_some(self.value)
    }
}

pub(crate) fn to_leader_term(leader_term: LeaderTerm) -> wire::Vote {
    wire::Vote {
        term: leader_term.term.0,
        node: leader_term.leader.0,
        committed: true,
    }
}

pub(crate) fn from_leader_term(vote: wire::Vote) -> LeaderTerm {
    LeaderTerm {
        term: Term(vote.term),
        leader: NodeId(vote.node),
    }
}

pub(crate) fn to_condition<T>(response: &Result<Conditional<T>, Unavailable>) -> Option<wire::Vote> {
    response.as_ref().ok()?.if_follows.map(to_leader_term)
}

pub(crate) fn to_read_index(response: Result<Conditional<Index>, Unavailable>) -> wire::ReadIndexResponse {
    use wire::read_index_response::Result as Wire;
    let if_follows = to_condition(&response);
    let result = match response {
        Ok(Conditional { value, .. }) => Wire::Index(value.0),
        Err(unavailable) => Wire::Unavailable(to_unavailable(&unavailable)),
    };
    wire::ReadIndexResponse {
        result: Some(result),
        if_follows,
    }
}

pub(crate) fn from_read_index(
    response: wire::ReadIndexResponse,
) -> Result<Result<Conditional<Index>, Unavailable>, Status> {
    use wire::read_index_response::Result as Wire;
    let if_follows = response.if_follows.map(from_leader_term);
    Ok(match required(response.result, "result")? {
        Wire::Index(index) => Ok(Conditional {
            value: Index(index),
            if_follows,
        }),
        Wire::Unavailable(unavailable) => Err(from_unavailable(unavailable)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    quorate_types::when_sabotage! {
        #[test]
        fn skipping_the_vote_check_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with};
            let result = std::panic::catch_unwind(|| with(Bug::VoteNotLookedAt, only_a_vote_for_the_same_leader_term_confirms));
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
            let conditional = |if_follows| Conditional { value: 7, if_follows };
            assert_eq!(
                conditional(Some(leader_term(4, 1))).check(vote),
                want.then_some(7),
                "{name}"
            );
            assert_eq!(conditional(None).check(vote), Some(7), "{name}, unconditional");
        }
    }
}
