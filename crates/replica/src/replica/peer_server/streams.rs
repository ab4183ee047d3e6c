//! Serves followers' read index and lease requests. On the wire, `patience_ms` is the timeout, and `vouches`
//! means that the follower will itself check that it still follows this leader.

use std::sync::Arc;

use quorate_types::NodeId;
use tonic::Status;

use super::forwarded;
use crate::consensus::transport::wire;
use crate::replica::group::Group;
use crate::requests::messages;
use crate::requests::read_index::conditional::{to_leader_term, to_read_index};
use crate::requests::read_index::two_node::voted_for;
use crate::services::leases::lease_messages;

pub(crate) async fn read_index(
    group: Arc<Group>,
    from: NodeId,
    request: wire::ReadIndexRequest,
) -> Result<wire::ReadIndexResponse, Status> {
    let timeout = messages::from_timeout_ms(request.patience_ms);
    group.consensus.peers.send_commits_to(from);
    let result = forwarded::read_index(&group, request.vouches.then_some(from), timeout).await;
    Ok(to_read_index(result))
}

/// Reports this replica's vote, with which the leader confirms its own reads.
pub(crate) async fn saved_vote(group: Arc<Group>, _: NodeId, _: wire::Blank) -> Result<wire::Vote, Status> {
    // A replica that has not voted reports term 0, which has no leader.
    let vote = voted_for(&*group.store).map(to_leader_term);
    Ok(vote.unwrap_or_default())
}

pub(crate) async fn ask_leases(
    group: Arc<Group>,
    from: NodeId,
    request: wire::AskLeasesRequest,
) -> Result<wire::AskLeasesResponse, Status> {
    let timeout = messages::from_timeout_ms(request.patience_ms);
    let checks_vote = request.vouches;
    let requests = lease_messages::from_requests(request)?;
    let result = forwarded::ask_leases(&group, from, checks_vote, &requests, timeout).await;
    Ok(lease_messages::to_statuses(result))
}
