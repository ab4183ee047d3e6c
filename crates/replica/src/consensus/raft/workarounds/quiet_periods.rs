//! Silences a leader only if a majority has stopped responding, not if it responds late.
//!
//! A leader that can send but not receive keeps its followers from electing another, so it must fall silent.
//! openraft's `quorum_loss_probe_interval` does that when the lease ends, which counts from the time at which a
//! request was *sent*. On a busy host, late responses then end the lease, and the silence causes an election.
//! Here the time counts from the *arrival* of a response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;

/// The transport records the responses, and `failover::quorum_check` sets the quiet periods. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuietPeriods {
    last_responses: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    quiet_in: watch::Sender<Option<Term>>,
}

impl QuietPeriods {
    fn last_responses(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.last_responses.lock()
    }

    pub(crate) fn record_response(&self, from: NodeId) {
        self.last_responses().insert(from, Instant::now());
    }

    /// The latest time since which a majority of `voters` has responded to the leader `me`.
    pub(crate) fn majority_responded_at(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Option<Instant> {
        let responses = self.last_responses();
        let responded_at = |voter: &NodeId| match *voter == me {
            true => Some(Instant::now()),
            false => responses.get(voter).copied(),
        };
        let mut times: Vec<Instant> = voters.iter().filter_map(responded_at).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(voters.len() / 2).copied()
    }

    /// Sets the term in which this leader must be quiet now.
    pub(crate) fn set_quiet(&self, term: Option<Term>) {
        self.quiet_in
            .send_if_modified(|old| std::mem::replace(old, term) != term);
    }

    pub(crate) fn is_quiet(&self, term: Term) -> bool {
        *self.quiet_in.borrow() == Some(term)
    }

    pub(crate) async fn wait_until_not_quiet(&self, term: Term) {
        // The sender is in `self`, so the channel cannot close.
        let mut quiet_in = self.quiet_in.subscribe();
        let _ = quiet_in.wait_for(|quiet_in| *quiet_in != Some(term)).await;
    }
}
