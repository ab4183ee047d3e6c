//! Lets a new leader skip the search for where a lagging voter's log ends.
//!
//! A new leader first assumes that a follower has its whole log. After a conflict, openraft bisects the
//! follower's log at one round trip per step, unless the response has a hint. The peer protocol carries no
//! hints, but a granted vote names the voter's last entry, which serves as one.
//!
//! A hint acknowledges nothing: it only chooses the next append, which the follower checks as usual.

use openraft::raft::{AppendError, AppendResult, ConflictHint, VoteRequest, VoteResponse};

use crate::consensus::raft::types::{LeaderId, LogId, TypeConfig};

/// What a granted vote shows of the voter's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterLog {
    candidate: LeaderId,
    candidates_last: LogId,
    voters_last: LogId,
}

impl VoterLog {
    /// Returns `None` unless the voter has granted the vote and lacks the candidate's last entry.
    pub(crate) fn new(
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) -> Option<Self> {
        let (candidates_last, voters_last) = (request.last_log_id?, response.last_log_id?);
        (response.is_granted_to(&request.vote) && voters_last < candidates_last).then_some(Self {
            candidate: request.vote.leader_id,
            candidates_last,
            voters_last,
        })
    }

    /// Adds the hint if `result` rejects the first append of `leader`. Later appends change the voter's log.
    pub(crate) fn add_hint(&self, leader: LeaderId, result: &mut AppendResult<TypeConfig>) {
        if let Err(AppendError::Conflict { log_id, hint }) = result
            && (leader, *log_id) == (self.candidate, self.candidates_last)
        {
            *hint = Some(ConflictHint::new(vec![self.voters_last]));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::NodeId;

    use super::*;
    use crate::consensus::raft::types::Vote;

    fn vote(term: u64) -> Vote {
        Vote::new(term, NodeId(1))
    }

    fn entry(index: u64) -> LogId {
        LogId::new(vote(6).leader_id, index)
    }

    /// A response to a candidate of term 7, whose log ends at index 90.
    fn voter_log(term: u64, last: u64, is_granted: bool) -> Option<VoterLog> {
        VoterLog::new(
            &VoteRequest::new(vote(7), Some(entry(90))),
            &VoteResponse::new(vote(term), Some(entry(last)), is_granted),
        )
    }

    #[test]
    fn only_the_granted_vote_of_a_lagging_voter_is_kept() {
        assert!(voter_log(7, 80, true).is_some());
        assert_eq!(voter_log(7, 90, true), None);
        assert_eq!(voter_log(7, 80, false), None);
        assert_eq!(voter_log(8, 80, true), None);
    }

    #[test]
    fn only_the_conflict_of_the_candidates_first_append_gets_the_hint() {
        let voter_log = voter_log(7, 80, true).expect("a lagging voter");
        for (term, index, want) in [(7, 90, Some(80)), (7, 85, None), (7, 95, None), (8, 90, None)] {
            let conflict = |last: Option<u64>| AppendError::Conflict {
                log_id: entry(index),
                hint: last.map(|last| ConflictHint::new(vec![entry(last)])),
            };
            let mut result = Err(conflict(None));
            voter_log.add_hint(vote(term).leader_id, &mut result);
            assert_eq!(result, Err(conflict(want)), "term {term}, index {index}");
        }
    }
}
