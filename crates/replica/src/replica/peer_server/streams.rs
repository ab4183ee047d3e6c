//! Serves followers' read index and lease requests, and the peers' probes. On the wire, `patience_ms` is the timeout, and `vouches`
//! means that the follower will itself check that it still follows this leader.

use std::sync::Arc;

use quorate_types::NodeId;
use tonic::Status;

use super::forwarded;
use crate::consensus::transport::wire;
use crate::replica::components::Components;
use crate::requests::messages;
use crate::requests::read_index::two_node::saved_vote;
use crate::requests::read_index::vote_dependent::{encode_read_index, to_wire_vote};
use crate::services::leases::lease_messages;

pub(crate) async fn read_index(
    components: Arc<Components>,
    from: NodeId,
    request: wire::ReadIndexRequest,
) -> Result<wire::ReadIndexResponse, Status> {
    let timeout = messages::from_timeout_ms(request.patience_ms);
    let result = forwarded::read_index(&components, request.vouches.then_some(from), timeout).await;
    components.consensus.peers.send_commit_index(from);
    Ok(encode_read_index(result))
}

/// Reports this replica's vote, with which the leader confirms its own reads.
pub(crate) async fn report_vote(
    components: Arc<Components>,
    _: NodeId,
    _: wire::Blank,
) -> Result<wire::Vote, Status> {
    // A replica that has not voted reports term 0, which has no leader.
    let vote = saved_vote(&*components.store).map(to_wire_vote);
    Ok(vote.unwrap_or_default())
}

pub(crate) async fn report_delays(
    components: Arc<Components>,
    _: NodeId,
    _: wire::ProbeRequest,
) -> Result<wire::DelayReport, Status> {
    let health = &components.consensus.health;
    Ok(wire::DelayReport {
        shared_settings: health.own_settings.clone().into_iter().collect(),
        ..(&health.own_report()).into()
    })
}

pub(crate) async fn serve_leases(
    components: Arc<Components>,
    from: NodeId,
    request: wire::AskLeasesRequest,
) -> Result<wire::AskLeasesResponse, Status> {
    let timeout = messages::from_timeout_ms(request.patience_ms);
    let checks_vote = request.vouches;
    let requests = lease_messages::decode_requests(request)?;
    let result = forwarded::serve_leases(&components, from, checks_vote, &requests, timeout).await;
    Ok(lease_messages::encode_statuses(result))
}
