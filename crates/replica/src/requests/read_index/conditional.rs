//! The follower's half of two-node ReadIndex: a response that holds only while the follower's vote is unchanged.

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
    pub(crate) said: T,
    /// It holds only if the asker's vote is still for this leader term; `None`: it holds.
    pub(crate) if_follows: Option<LeaderTerm>,
}

impl<T> Conditional<T> {
    /// What was said, if it holds; `voted_for` is what the asker's vote was for after it had heard it.
    pub(crate) fn check(self, voted_for: Option<LeaderTerm>) -> Option<T> {
        let follows = |leader_term: LeaderTerm| {
            quorate_types::sabotage!(VoteNotLookedAt => return true;);
            voted_for == Some(leader_term)
        };
        self.if_follows.is_none_or(follows).then_some(self.said)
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

pub(crate) fn to_condition<T>(said: &Result<Conditional<T>, Unavailable>) -> Option<wire::Vote> {
    said.as_ref().ok()?.if_follows.map(to_leader_term)
}

pub(crate) fn to_read_index(said: Result<Conditional<Index>, Unavailable>) -> wire::ReadIndexResponse {
    use wire::read_index_response::Result as Wire;
    let if_follows = to_condition(&said);
    let result = match said {
        Ok(Conditional { said, .. }) => Wire::Index(said.0),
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
            said: Index(index),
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
        fn a_vote_that_nobody_looks_at_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with};
            let judged = std::panic::catch_unwind(|| with(Bug::VoteNotLookedAt, whose_vote_counts));
            assert!(judged.is_err());
        }
    }

    #[test]
    fn whose_vote_counts() {
        let leader_term = |term, node| LeaderTerm {
            term: Term(term),
            leader: NodeId(node),
        };
        let cases = [
            ("for the leader", Some(leader_term(4, 1)), true),
            ("in a later term", Some(leader_term(5, 1)), false),
            (
                "for another candidate of its term",
                Some(leader_term(4, 2)),
                false,
            ),
            ("an earlier one", Some(leader_term(3, 1)), false),
            ("none", None, false),
        ];
        for (name, vote, want) in cases {
            let conditional = |if_follows| Conditional { said: 7, if_follows };
            assert_eq!(
                conditional(Some(leader_term(4, 1))).check(vote),
                want.then_some(7),
                "{name}"
            );
            assert_eq!(
                conditional(None).check(vote),
                Some(7),
                "{name}, and all were asked"
            );
        }
    }
}
