//! How long one replica waits for another during a change of leader.
//!
//! Each wait has a fixed part, for scheduling and a sync, and a number of measured round trips. A wait that is too
//! short for the distance starts a second campaign, which deposes the winner of the first.

use std::time::Duration;

use quorate_types::NodeId;

use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, effective_membership};

const REPORT_MARGIN: Duration = Duration::from_millis(10);
const EVIDENCE_MARGIN: Duration = Duration::from_millis(25);
const TAKEOVER_MARGIN: Duration = Duration::from_millis(60);
/// A longer round trip is a fault, which must not delay a failover further.
const DISTANCE_MAX: Duration = Duration::from_millis(500);

/// How long a majority waits for the report of `voter`. One round trip is enough, unless the other reports reach
/// that voter by a longer route than through this replica.
pub(super) fn for_report(peer_table: &PeerTable, voter: NodeId) -> Duration {
    match peer_table.peer(voter).connected_boot {
        Some(_) => REPORT_MARGIN + 2 * distance(peer_table, voter),
        None => REPORT_MARGIN,
    }
}

/// How long a voter waits for its own evidence of a crash or a transfer, once a candidate asks for its vote.
/// A crash shows after one and a half round trips to the `leader`.
pub(crate) fn for_evidence(peer_table: &PeerTable, leader: NodeId) -> Duration {
    EVIDENCE_MARGIN + 2 * distance(peer_table, leader)
}

/// How long a chosen candidate has to take over: to learn of the choice, to win the votes of replicas that may be
/// twice as far from it as from this one, and to send its first append.
pub(super) fn for_takeover(peer_table: &PeerTable, raft: &Raft) -> Duration {
    let membership = effective_membership(raft);
    let farthest = membership
        .voter_ids()
        .map(|voter| distance(peer_table, voter))
        .max();
    TAKEOVER_MARGIN + 4 * farthest.unwrap_or_default()
}

fn distance(peer_table: &PeerTable, peer: NodeId) -> Duration {
    peer_table.distance(peer).min(DISTANCE_MAX)
}
