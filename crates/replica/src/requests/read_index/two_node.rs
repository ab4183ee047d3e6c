//! Two-node ReadIndex: a read index that the leader and the reading follower confirm between themselves.
//!
//! Where the two are a majority, as in a cluster of three, the leader needs no round of heartbeats. It
//! returns its commit index ([`TwoNodeReadIndex::read_index`]), and the follower then checks that its own
//! vote is still for that leader ([`VoteDependent::confirm_with`]).
//!
//! Neither node had voted for another candidate at some point after the read arrived. A new leader needs the
//! vote of one of the two, so no new leader can have committed anything before the read. No clock is
//! involved. In larger clusters, and until the leader has committed an entry of its own term, the leader uses
//! [`super::barrier`] instead.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_store::{LogState, Store};
use quorate_types::{Index, NodeId, Position};

use super::vote_dependent::VoteDependent;
use crate::consensus::Consensus;
use crate::consensus::term::LeaderTerm;

/// The leader term that this replica's saved vote is for. A vote is saved before it is sent.
pub(crate) fn saved_vote(store: &dyn Store) -> Option<LeaderTerm> {
    store.log_state().vote.map(|vote| LeaderTerm {
        term: vote.term,
        leader: vote.node,
    })
}

/// The leader's side of a two-node ReadIndex: returns its commit index to a follower.
pub(crate) struct TwoNodeReadIndex {
    consensus: Consensus,
    store: Arc<dyn Store>,
    /// The last commit position returned to each follower. Querying Raft wakes its task, and the log is
    /// usually unchanged since the previous read.
    cached_commit: Mutex<Vec<(NodeId, Position)>>,
}

impl TwoNodeReadIndex {
    pub(crate) fn new(consensus: Consensus, store: Arc<dyn Store>) -> Arc<Self> {
        let cached_commit = Mutex::default();
        Arc::new(Self {
            consensus,
            store,
            cached_commit,
        })
    }

    /// The read index for `follower`, or `None` if the leader must use an ordinary ReadIndex round.
    pub(crate) async fn read_index(&self, follower: NodeId) -> Option<VoteDependent<Index>> {
        let last = last_of_voted_term(self.store.log_state());
        let Position { term, leader, index } =
            match last.filter(|last| self.cached_commit().contains(&(follower, *last))) {
                Some(unchanged) => unchanged,
                None => self.fetch_commit(follower).await?,
            };
        Some(VoteDependent {
            value: index,
            required_vote: Some(LeaderTerm { term, leader }),
        })
    }

    /// The last committed entry, if it is of this leader's term and the leader and `follower` are a majority.
    async fn fetch_commit(&self, follower: NodeId) -> Option<Position> {
        let committed = self.consensus.commit_if_majority_with(follower).await?;
        let mut cached_commit = self.cached_commit();
        cached_commit.retain(|(node, position)| *node != follower && *position == committed);
        cached_commit.push((follower, committed));
        Some(committed)
    }

    fn cached_commit(&self) -> MutexGuard<'_, Vec<(NodeId, Position)>> {
        // Nothing panics while it holds the lock.
        self.cached_commit.lock()
    }
}

/// The last log entry, if the vote is still for the leader that wrote it.
///
/// If that entry is the cached commit position, the cache is valid. Entries and votes are stored before they
/// are sent, so the leader has committed nothing more, changed no voters, and voted for no other candidate.
fn last_of_voted_term(log: LogState) -> Option<Position> {
    let vote = log.vote?;
    log.last
        .filter(|last| (last.term, last.leader) == (vote.term, vote.node))
}

#[cfg(test)]
mod tests {
    use quorate_types::Term;

    use super::*;

    #[test]
    fn another_vote_invalidates_the_cached_commit() {
        let last = Position {
            term: Term(4),
            leader: NodeId(1),
            index: Index(9),
        };
        for (name, vote, want) in [
            ("vote for the entry's leader", Some((4, 1)), Some(last)),
            ("vote for a rival in that term", Some((4, 2)), None),
            ("vote for that node in a later term", Some((5, 1)), None),
            ("no vote", None, None),
        ] {
            let vote = vote.map(|(term, node)| quorate_store::Vote {
                term: Term(term),
                node: NodeId(node),
                committed: true,
            });
            let log = LogState {
                vote,
                committed: Some(last),
                purged: None,
                last: Some(last),
            };
            assert_eq!(last_of_voted_term(log), want, "{name}");
        }
    }
}
