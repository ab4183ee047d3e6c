//! Ignores an append request's commit position if it is from a later term than the request itself.
//!
//! A leader of Quorate 0.5.0 or earlier checks a replication stream's term before it reads the commit position.
//! A thread that stalls between the two, while its node loses and regains leadership, sends the later term's
//! commit with the earlier term's entries. A follower that is still in the earlier term would then commit
//! entries that have been overwritten.

use crate::consensus::raft::types::{LogId, Vote};
use crate::consensus::term::LeaderTerm;

/// Returns an append's `commit` position, unless it comes from a later leader than the one with `vote`.
pub(crate) fn drop_if_from_later_term(vote: &Vote, commit: Option<LogId>) -> Option<LogId> {
    let sender = LeaderTerm::from_id(&vote.leader_id);
    commit.filter(|commit| LeaderTerm::from_id(commit.committed_leader_id()) <= sender)
}

#[cfg(test)]
mod tests {
    use quorate_types::{Index, NodeId, Position, Term};

    use super::*;
    use crate::consensus::raft::types::{log_id, vote};

    #[test]
    fn only_a_commit_of_a_later_leader_is_dropped() {
        for (term, leader, is_kept) in [(1, 3, true), (2, 2, true), (2, 3, false), (3, 2, false)] {
            let commit = log_id(Position {
                term: Term(term),
                leader: NodeId(leader),
                index: Index(7),
            });
            let kept = drop_if_from_later_term(&vote(Term(2), NodeId(2), true), Some(commit));
            assert_eq!(kept, is_kept.then_some(commit), "term {term}, node {leader}");
        }
    }
}
