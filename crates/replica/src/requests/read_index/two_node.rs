//! Two-node ReadIndex: a read index that the leader and the reading follower confirm between themselves.
//!
//! Where the two are a majority, as in a cluster of three, the leader needs no round of heartbeats. It returns its commit
//! index ([`TwoNodeReadIndex::read_index`]), and the follower then checks that its own vote is still for that leader ([`Conditional::check`]).
//!
//! Neither had voted for another candidate at some point after the read arrived. A new leader needs one of these two
//! votes, so it had committed nothing before the read. No clock is involved. In larger clusters, and until the leader has
//! committed an entry of its own term, the leader uses [`super::barrier`] instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_store::{LogState, Store};
use quorate_types::{Index, NodeId, Position};

use super::conditional::Conditional;
use crate::consensus::Consensus;
use crate::consensus::term::LeaderTerm;

/// What this replica's saved vote is for. A vote is saved before anybody hears of it.
pub(crate) fn voted_for(store: &dyn Store) -> Option<LeaderTerm> {
    store.log_state().vote.map(|vote| LeaderTerm {
        term: vote.term,
        leader: vote.node,
    })
}

/// The leader's half: returns its commit index to a follower.
pub(crate) struct TwoNodeReadIndex {
    consensus: Consensus,
    store: Arc<dyn Store>,
    /// What Raft said last, and for whom: asking it wakes its task, and most reads find the log as the one before them did.
    said: Mutex<Vec<(NodeId, Position)>>,
}

impl TwoNodeReadIndex {
    pub(crate) fn new(consensus: Consensus, store: Arc<dyn Store>) -> Arc<Self> {
        let said = Mutex::default();
        Arc::new(Self {
            consensus,
            store,
            said,
        })
    }

    /// The index that a state must have applied to be new enough for `asker`, unless others have to be asked, too.
    pub(crate) async fn read_index(&self, asker: NodeId) -> Option<Conditional<Index>> {
        let last = last_of_voted_term(self.store.log_state());
        let Position { term, leader, index } = match last.filter(|last| self.said().contains(&(asker, *last)))
        {
            Some(unchanged) => unchanged,
            None => self.ask_raft(asker).await?,
        };
        Some(Conditional {
            said: index,
            if_follows: Some(LeaderTerm { term, leader }),
        })
    }

    /// The last committed entry, if it is of this replica's present leader term, and the two are a majority.
    async fn ask_raft(&self, asker: NodeId) -> Option<Position> {
        let committed = self.consensus.committed_with(asker).await?;
        let mut said = self.said();
        said.retain(|(whom, what)| *whom != asker && *what == committed);
        said.push((asker, committed));
        Some(committed)
    }

    fn said(&self) -> MutexGuard<'_, Vec<(NodeId, Position)>> {
        // Nothing panics while it holds the lock.
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The log's last entry, if the vote is still for who wrote it. When that is what a leader has said to be committed, it can say so again:
/// entries and votes are in the store before anybody hears of them, so it has committed no more, changed no voters, and voted for nobody else.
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
    fn nothing_is_said_again_after_another_vote() {
        let last = Position {
            term: Term(4),
            leader: NodeId(1),
            index: Index(9),
        };
        for (name, vote, want) in [
            ("for who wrote it", Some((4, 1)), Some(last)),
            ("for another candidate of its term", Some((4, 2)), None),
            ("for the same in a later term", Some((5, 1)), None),
            ("none", None, None),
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
