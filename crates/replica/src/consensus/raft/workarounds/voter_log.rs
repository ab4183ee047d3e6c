//! Lets a new leader skip the search for where each voter's log ends.
//!
//! openraft bisects each follower's log at one round trip per step (openraft issue 2073), which took half of
//! the failover time. But a granted vote already names the voter's last entry, so the steps up to that entry
//! are skipped: the leader acknowledges those append requests itself, on the voter's behalf.
//!
//! This is safe. The voter had that entry on disk when it voted. If it comes from the same leader as the
//! candidate's last entry and is not later, the logs match up to it (Raft, section 5.3). Other voters are
//! searched as usual. A voter then accepts entries only from this candidate or a later term, so the response
//! stays true. It concerns only entries of earlier terms, which are never committed by counting replicas
//! (section 5.4.2).
//!
//! A local response must not confirm a read, although openraft counts it as an acknowledgement. So local
//! responses stop after the leader's first entry is applied, and `Consensus::read_index` counts only rounds
//! that began after that.

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use tokio::sync::watch;

use crate::consensus::raft::types::{LeaderId, LogId, TypeConfig};
use crate::consensus::term::LeaderTerm;

/// What a granted vote shows of the voter's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterLog {
    candidate: LeaderId,
    /// The voter's last entry, which the candidate has, too.
    last: LogId,
}

impl VoterLog {
    pub(crate) fn new(
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) -> Option<Self> {
        let (ours, last) = (request.last_log_id?, response.last_log_id?);
        let is_granted = response.vote_granted && response.vote == request.vote;
        let is_in_our_log =
            last.committed_leader_id() == ours.committed_leader_id() && last.index() <= ours.index();
        (is_granted && is_in_our_log).then_some(Self {
            candidate: request.vote.leader_id,
            last,
        })
    }

    pub(crate) fn last_held_entry(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let is_from_candidate = request.vote.committed && request.vote.leader_id == self.candidate;
        let ids = request.entries.iter().map(|entry| entry.log_id);
        let held = ids.take_while(|id| id.index() <= self.last.index()).last();
        held.filter(|_| is_from_candidate)
    }

    /// Whether the candidate has applied its first entry, after which only the voter itself may respond.
    pub(crate) fn is_expired(&self, applied: &watch::Receiver<Option<LeaderTerm>>) -> bool {
        *applied.borrow() >= Some(LeaderTerm::from_id(&self.candidate))
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use quorate_types::{NodeId, Term};

    use super::*;
    use crate::consensus::raft::types::{Entry, Vote};

    fn leader(term: u64, node: u64) -> LeaderId {
        LeaderId {
            term,
            node_id: NodeId(node),
        }
    }

    fn vote(leader: LeaderId, committed: bool) -> Vote {
        crate::consensus::raft::types::vote(Term(leader.term), leader.node_id, committed)
    }

    #[test]
    fn a_granted_vote_shows_where_the_voters_log_ends() {
        let (old, older) = (leader(6, 1), leader(5, 2));
        let candidate = vote(leader(7, 3), false);
        let another = vote(leader(8, 2), false);
        let at = |leader_id, index| Some(LogId::new(leader_id, index));
        type Case<'a> = (&'a str, Option<LogId>, (Vote, bool, Option<LogId>), Option<u64>);
        let cases: &[Case] = &[
            (
                "the voter's log equals the candidate's",
                at(old, 90),
                (candidate, true, at(old, 90)),
                Some(90),
            ),
            (
                "the voter's log is shorter",
                at(old, 90),
                (candidate, true, at(old, 84)),
                Some(84),
            ),
            (
                "a vote that was not granted",
                at(old, 90),
                (candidate, false, at(old, 90)),
                None,
            ),
            (
                "the vote is for another candidate",
                at(old, 90),
                (another, true, at(old, 90)),
                None,
            ),
            (
                "the voter's last entry is from another leader",
                at(old, 90),
                (candidate, true, at(older, 84)),
                None,
            ),
            (
                "the voter's log is longer",
                at(old, 90),
                (candidate, true, at(old, 91)),
                None,
            ),
            (
                "the voter's log is empty",
                at(old, 90),
                (candidate, true, None),
                None,
            ),
            ("both logs are empty", None, (candidate, true, None), None),
        ];
        for (name, ours, (their_vote, granted, last), want) in cases {
            let request = VoteRequest::new(candidate, *ours);
            let response = VoteResponse::new(their_vote, *last, *granted);
            let got = VoterLog::new(&request, &response);
            assert_eq!(got.map(|granted| granted.last.index()), *want, "{name}");
        }
    }

    #[test]
    fn only_entries_that_the_voter_holds_are_acknowledged() {
        let (old, us) = (leader(6, 1), leader(7, 3));
        let granted = VoterLog {
            candidate: us,
            last: LogId::new(old, 90),
        };
        let entries = |from: u64, to: u64| -> Vec<Entry> {
            (from..=to)
                .map(|index| Entry {
                    log_id: LogId::new(old, index),
                    payload: EntryPayload::Blank,
                })
                .collect()
        };
        let cases: &[(&str, Vote, Vec<Entry>, Option<u64>)] = &[
            (
                "inside the voter's log",
                vote(us, true),
                entries(40, 47),
                Some(47),
            ),
            ("up to the voter's end", vote(us, true), entries(83, 90), Some(90)),
            ("one past the end", vote(us, true), entries(84, 91), Some(90)),
            ("wholly past the end", vote(us, true), entries(91, 98), None),
            ("a heartbeat", vote(us, true), Vec::new(), None),
            ("not yet elected", vote(us, false), entries(40, 47), None),
            (
                "the same node in a later term",
                vote(leader(9, 3), true),
                entries(40, 47),
                None,
            ),
        ];
        for (name, sender, entries, want) in cases {
            let request = AppendEntriesRequest {
                vote: *sender,
                prev_log_id: Some(LogId::new(old, 1)),
                entries: entries.clone(),
                leader_commit: None,
            };
            let got = granted.last_held_entry(&request);
            assert_eq!(got.map(|last| last.index()), *want, "{name}");
        }
    }

    #[test]
    fn local_responses_stop_once_the_leader_has_applied_its_first_entry() {
        let granted = VoterLog {
            candidate: leader(7, 3),
            last: LogId::new(leader(6, 1), 90),
        };
        let leader_term = |term, node| Some(LeaderTerm::from_id(&leader(term, node)));
        let cases = [
            (None, false),
            (leader_term(6, 1), false),
            (leader_term(7, 3), true),
            (leader_term(8, 1), true),
        ];
        for (applied, want) in cases {
            let (_sender, applied) = watch::channel(applied);
            assert_eq!(granted.is_expired(&applied), want, "{applied:?}");
        }
    }
}
