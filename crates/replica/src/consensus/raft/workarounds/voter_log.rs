//! Lets a new leader skip the search for where a lagging voter's log ends.
//!
//! A new leader first assumes that a follower has its whole log. After a conflict, openraft bisects the
//! follower's log at one round trip per step, unless the response has a hint. The peer protocol carries no
//! hints, but a granted vote names the voter's last entry, which serves as one.
//!
//! A voter usually lacks only the few entries that were in flight. The first append then carries those too, and no
//! conflict costs a round trip. The vote acknowledges nothing: the follower checks each append as usual.

use std::io;

use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, VoteRequest, VoteResponse,
};

use crate::consensus::raft::types::{Entry, LeaderId, LogId, TypeConfig};

const MISSING_BYTES_MAX: usize = 256 << 10;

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

    /// Puts the entries that the voter lacks before the leader's first entry. Returns `None` if `request` is unchanged.
    pub(crate) async fn add_missing_entries<Page: Future<Output = io::Result<Vec<Entry>>>>(
        self,
        read_page: impl FnOnce(u64, u64, usize) -> Page,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Option<Self> {
        let is_first =
            (request.vote.leader_id, request.prev_log_id) == (self.candidate, Some(self.candidates_last));
        if !is_first
            || !matches!(
                request.entries[..],
                [Entry {
                    payload: EntryPayload::Blank,
                    ..
                }]
            )
            || !self.has_one_writer()
        {
            return None;
        }
        let (from, to) = (self.voters_last.index + 1, self.candidates_last.index + 1);
        let mut entries = read_page(from, to, MISSING_BYTES_MAX).await.ok()?;
        if !self.lacks_exactly(entries.iter().map(|entry| entry.log_id)) {
            return None;
        }
        entries.append(&mut request.entries);
        (request.prev_log_id, request.entries) = (Some(self.voters_last), entries);
        Some(self)
    }

    /// If one leader wrote both last entries, the voter's log is a prefix of the candidate's.
    fn has_one_writer(&self) -> bool {
        self.voters_last.leader_id == self.candidates_last.leader_id
    }

    /// The log may have been purged or overwritten since the election, but an id determines its entry.
    fn lacks_exactly(&self, ids: impl Iterator<Item = LogId>) -> bool {
        let missing = self.voters_last.index + 1..=self.candidates_last.index;
        ids.eq(missing.map(|index| LogId::new(self.candidates_last.leader_id, index)))
    }

    /// Restates a conflict of the extended request for the request that openraft made. A log that lacks an entry lacks all later ones.
    pub(crate) fn restate_conflict(&self, result: &mut AppendResult<TypeConfig>) {
        if let Err(AppendError::Conflict { log_id, .. }) = result
            && *log_id == self.voters_last
        {
            *log_id = self.candidates_last;
        }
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
    fn only_the_complete_missing_entries_of_one_leader_are_added() {
        let voter_log = voter_log(7, 88, true).expect("a lagging voter");
        let foreign = |term, index| LogId::new(vote(term).leader_id, index);
        for (ids, want) in [
            (vec![entry(89), entry(90)], true),
            (vec![entry(89)], false),
            (vec![entry(90)], false),
            (vec![entry(89), foreign(8, 90)], false),
        ] {
            assert_eq!(voter_log.lacks_exactly(ids.iter().copied()), want, "{ids:?}");
        }
        let diverged = VoterLog {
            voters_last: foreign(5, 88),
            ..voter_log
        };
        assert!(voter_log.has_one_writer() && !diverged.has_one_writer());

        let conflict = |index| {
            Err(AppendError::Conflict {
                log_id: entry(index),
                hint: None,
            })
        };
        let mut result = conflict(88);
        voter_log.restate_conflict(&mut result);
        assert_eq!(result, conflict(90));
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
