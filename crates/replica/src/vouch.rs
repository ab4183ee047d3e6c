//! Two-node ReadIndex: a read index that the leader and the reading follower confirm between themselves.
//!
//! Where the two are a majority, as in a cluster of three, the leader needs no round of heartbeats. It returns its commit
//! index ([`Voucher::say`]), and the follower then checks that its own vote is still for that leader ([`Vouched::heed`]).
//!
//! Neither had voted for another candidate at some point after the read arrived. A new leader needs one of these two
//! votes, so it had committed nothing before the read. No clock is involved. In larger clusters, and until the leader has
//! committed an entry of its own term, the leader uses [`crate::barrier`] instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::ServerState;
use quorate_store::{LogState, Store};
use quorate_types::{Index, NodeId, Position};

use crate::failover::Reign;
use crate::peer::service::reign_of;
use crate::raft::membership::is_majority;
use crate::raft::types::{LogId, Raft, Vote, position};

/// What a leader says, and what the asker has to see to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Vouched<T> {
    pub(crate) said: T,
    /// It holds only if the asker's vote is still for this reign; `None`: it holds.
    pub(crate) if_follows: Option<Reign>,
}

impl<T> Vouched<T> {
    /// What was said, if it holds; `voted_for` is what the asker's vote was for after it had heard it.
    pub(crate) fn heed(self, voted_for: Option<Reign>) -> Option<T> {
        let follows = |reign: Reign| {
            quorate_types::sabotage!(VoteNotLookedAt => return true;);
            voted_for == Some(reign)
        };
        self.if_follows.is_none_or(follows).then_some(self.said)
    }
}

/// What this replica's saved vote is for. A vote is saved before anybody hears of it.
pub(crate) fn voted_for(store: &dyn Store) -> Option<Reign> {
    store.log_state().vote.map(|vote| Reign {
        term: vote.term,
        leader: vote.node,
    })
}

/// Says how far the log is committed, while this replica leads.
pub(crate) struct Voucher {
    me: NodeId,
    raft: Raft,
    store: Arc<dyn Store>,
    /// What Raft said last, and for whom: asking it wakes its task, and most reads find the log as the one before them did.
    said: Mutex<Vec<(NodeId, Position)>>,
}

impl Voucher {
    pub(crate) fn new(me: NodeId, raft: Raft, store: Arc<dyn Store>) -> Arc<Self> {
        let said = Mutex::default();
        Arc::new(Self {
            me,
            raft,
            store,
            said,
        })
    }

    /// The index that a state must have applied to be new enough for `asker`, unless others have to be asked, too.
    pub(crate) async fn say(&self, asker: NodeId) -> Option<Vouched<Index>> {
        let last = last_of_reign(self.store.log_state());
        let Position { term, leader, index } = match last.filter(|last| self.said().contains(&(asker, *last)))
        {
            Some(unchanged) => unchanged,
            None => self.ask_raft(asker).await?,
        };
        Some(Vouched {
            said: index,
            if_follows: Some(Reign { term, leader }),
        })
    }

    /// The last committed entry, if it is of this replica's present reign, and the two are a majority.
    async fn ask_raft(&self, asker: NodeId) -> Option<Position> {
        let me = self.me;
        let committed = self.raft.with_raft_state(move |state| {
            let leads = state.server_state == ServerState::Leader;
            // The second is what followers may have heard of already.
            let committed = state.local_committed().max(state.cluster_committed()).copied();
            let voters = state.membership_state.effective().membership().get_joint_config();
            leads.then(|| begun(me, state.vote_ref(), committed))??;
            committed.filter(|_| is_majority(voters, |voter| [me, asker].contains(voter)))
        });
        // A replica that stops says so elsewhere.
        let committed = position(&committed.await.ok()??);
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
fn last_of_reign(log: LogState) -> Option<Position> {
    let vote = log.vote?;
    log.last
        .filter(|last| (last.term, last.leader) == (vote.term, vote.node))
}

/// The reign of `me`, once it has committed an entry of its own: only then does it know what earlier leaders had committed.
fn begun(me: NodeId, vote: &Vote, committed: Option<LogId>) -> Option<Reign> {
    let last = Reign::of(committed?.committed_leader_id());
    reign_of(vote).filter(|reign| reign.leader == me && *reign == last)
}

#[cfg(test)]
mod tests {
    use quorate_types::Term;

    use super::*;
    use crate::raft::types::{LeaderId, vote};

    #[test]
    fn who_knows_what_is_committed() {
        let me = NodeId(1);
        let at = |term, node| {
            let leader = LeaderId {
                term,
                node_id: NodeId(node),
            };
            Some(LogId::new(leader, 9))
        };
        let cases = [
            ("a leader", vote(Term(4), me, true), at(4, 1), true),
            ("not yet elected", vote(Term(4), me, false), at(4, 1), false),
            ("nothing of its own yet", vote(Term(4), me, true), at(3, 1), false),
            ("another's entries", vote(Term(4), me, true), at(4, 2), false),
            ("nothing at all", vote(Term(4), me, true), None, false),
            ("another leads", vote(Term(4), NodeId(2), true), at(4, 2), false),
        ];
        for (name, vote, committed, want) in cases {
            assert_eq!(begun(me, &vote, committed).is_some(), want, "{name}");
        }
    }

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
            assert_eq!(last_of_reign(log), want, "{name}");
        }
    }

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
        let reign = |term, node| Reign {
            term: Term(term),
            leader: NodeId(node),
        };
        let cases = [
            ("for the leader", Some(reign(4, 1)), true),
            ("in a later term", Some(reign(5, 1)), false),
            ("for another candidate of its term", Some(reign(4, 2)), false),
            ("an earlier one", Some(reign(3, 1)), false),
            ("none", None, false),
        ];
        for (name, vote, want) in cases {
            let vouched = |if_follows| Vouched { said: 7, if_follows };
            assert_eq!(vouched(Some(reign(4, 1))).heed(vote), want.then_some(7), "{name}");
            assert_eq!(vouched(None).heed(vote), Some(7), "{name}, and all were asked");
        }
    }
}
