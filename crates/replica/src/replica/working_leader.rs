//! Defines when a replica has a leader, for its status, its metrics and the calls that require one.
//!
//! Raft's state does not show that: a follower keeps its last leader until it hears of another one. So a
//! replica has a leader only while it knows one and has not [lost](Replica::leader_lost) it. Requests are still
//! routed by [`Replica::leadership`], because the last leader may respond again at any time.

use super::handle::Replica;
use crate::base::leadership::Leadership;

impl Replica {
    /// This replica's view of the leadership, without a leader that it has lost.
    pub(super) fn working_leadership(&self) -> Leadership {
        let inner = self.inner();
        let leadership = inner.leadership.borrow().clone();
        // A new leader serves an instant before its check of the contact succeeds.
        let is_lost = !leadership.serving && *self.leader_lost().borrow();
        if is_lost || self.fault().borrow().is_some() {
            return Leadership {
                term: leadership.term,
                ..Leadership::default()
            };
        }
        leadership
    }

    /// Whether this replica has a leader, as its status and metrics report.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.working_leadership().leader.is_some()
    }

    /// Waits through a failover. Returns true once this replica has a leader, and false once it has lost it.
    pub async fn wait_for_leader_or_loss(&self) -> bool {
        let (mut leadership, mut lost) = (self.leadership(), self.leader_lost());
        loop {
            let is_lost = *lost.borrow_and_update();
            let has_leader = self.has_leader();
            if has_leader || is_lost {
                return has_leader;
            }
            // The senders are in `self`, so the channels cannot close.
            tokio::select! {
                _ = leadership.changed() => {}
                _ = lost.changed() => {}
            }
        }
    }
}
