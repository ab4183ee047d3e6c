//! Serves the requests that members send on behalf of their readers and lease holders.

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
    asked: wire::ReadIndexRequest,
) -> Result<wire::ReadIndexResponse, Status> {
    let patience = messages::from_patience(asked.patience_ms);
    let said = forwarded::read_index(&group, asked.vouches.then_some(from), patience).await;
    Ok(to_read_index(said))
}

/// Only leaders of the previous release send this request.
pub(crate) async fn saved_vote(group: Arc<Group>, _: NodeId, _: wire::Blank) -> Result<wire::Vote, Status> {
    // Whoever has not voted follows nobody, and term 0 has no leader.
    let vote = voted_for(&*group.store).map(to_leader_term);
    Ok(vote.unwrap_or_default())
}

pub(crate) async fn ask_leases(
    group: Arc<Group>,
    from: NodeId,
    asked: wire::AskLeasesRequest,
) -> Result<wire::AskLeasesResponse, Status> {
    let patience = messages::from_patience(asked.patience_ms);
    let vouches = asked.vouches;
    let questions = lease_messages::from_questions(asked)?;
    let said = forwarded::ask_leases(&group, from, vouches, &questions, patience).await;
    Ok(lease_messages::to_said(said))
}
