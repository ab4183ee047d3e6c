//! Ends a split election without an election timeout.
//!
//! openraft orders the candidates of one term by node id. A late candidate with a higher id therefore deposes the
//! winner, but cannot win itself once a majority follows that winner. Those followers still vote for their leader
//! during its lease, so it campaigns again.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use quorate_types::NodeId;
use tokio::time::sleep;

use super::observations::LeaderObservations;
use super::waits;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, current_vote, member_name};
use crate::consensus::term::LeaderTerm;

/// Runs until Raft stops.
pub(crate) async fn campaign_again_if_deposed(
    me: NodeId,
    raft: Raft,
    peer_table: Arc<PeerTable>,
    observations: Arc<LeaderObservations>,
) {
    let mut server = raft.server_metrics();
    let mut won_term = None;
    while server.changed().await.is_ok() {
        let vote = server.borrow_and_update().vote;
        let candidate = LeaderTerm::from_id(&vote.leader_id);
        if candidate.leader == me {
            won_term = vote.committed.then_some(candidate.term);
            continue;
        }
        if won_term.take() != Some(candidate.term) {
            continue;
        }
        // The rival wins if its requests reach the voters before this replica's appends.
        sleep(waits::for_takeover(&peer_table, &raft)).await;
        let is_undecided = current_vote(&raft)
            .await
            .is_ok_and(|now| now == vote && !now.committed);
        if is_undecided && observations.leader_boot_id(candidate).is_none() {
            tracing::info!(
                rival = %member_name(&raft, candidate.leader),
                term = candidate.term.0,
                "another candidate of this term has deposed this leader without winning; campaigning again"
            );
            let _ = raft.trigger().elect(false).await;
        }
    }
}
