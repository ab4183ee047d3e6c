//! Two-node ReadIndex for the leader's own reads: it asks the nearest follower for its vote.
//!
//! This is safe for the same reason as [`super::two_node`], but here the leader checks the follower's vote.
//! Which follower is asked, and for how long, affects only the latency.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_types::{Index, NodeId, Term};
use tokio::time::Instant;

use super::two_node::TwoNodeReadIndex;
use super::vote_dependent::from_wire_vote;
use crate::consensus::Consensus;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::wire;

/// A response is overdue after two round trips plus this margin.
const OVERDUE_MARGIN: Duration = Duration::from_millis(1);

/// Asks one follower at a time, over a stream that stays open.
pub(super) struct VoteCheck {
    consensus: Consensus,
    two_node: Arc<TwoNodeReadIndex>,
    stream: CallStream<wire::Blank, wire::Vote>,
    /// When each follower was sent the request that it has not confirmed.
    unconfirmed: BTreeMap<NodeId, Instant>,
}

impl VoteCheck {
    pub(super) fn new(consensus: Consensus, two_node: Arc<TwoNodeReadIndex>) -> Self {
        Self {
            consensus,
            two_node,
            stream: CallStream::default(),
            unconfirmed: BTreeMap::new(),
        }
    }

    /// The follower to ask, and the time after which its response is overdue. One that has failed to confirm
    /// is left out until it responds to a liveness probe, so a frozen follower is asked only once.
    pub(super) fn nearest_follower(&self) -> Option<(NodeId, Duration)> {
        let peer_table = &self.consensus.peer_table;
        let usable = |follower: NodeId| {
            let peer = peer_table.peer(follower);
            let responded = peer_table.last_response(follower, peer.connected_boot?)?;
            let is_usable = self
                .unconfirmed
                .get(&follower)
                .is_none_or(|asked| responded > *asked);
            is_usable.then_some((peer.round_trip?, follower))
        };
        let partners = self.consensus.majority_partners().into_iter();
        let (round_trip, follower) = partners.filter_map(usable).min()?;
        Some((follower, 2 * round_trip + OVERDUE_MARGIN))
    }

    /// The term and the read index, if `follower` confirms the leadership. Cancel-safe.
    pub(super) async fn confirm(&mut self, follower: NodeId) -> Option<(Term, Index)> {
        self.unconfirmed.insert(follower, Instant::now());
        let index = self.two_node.read_index(follower).await?;
        let leader_term = index.required_vote?;
        let peer = self.consensus.peers.get(&self.consensus.member(follower)?).ok()?;
        let mut client = peer.priority_client();
        let call = |request| async move { client.saved_vote(request).await };
        let vote = self.stream.call(&peer, wire::Blank {}, call).await.ok()?;
        quorate_types::planted_bug!(ReportedVoteIgnored => return Some((leader_term.term, index.value)););
        let index = index.confirm_with(Some(from_wire_vote(vote)))?;
        self.unconfirmed.remove(&follower);
        Some((leader_term.term, index))
    }
}
