//! Serves the requests that members send on behalf of their readers and lease holders.

use std::sync::Arc;

use quorate_types::NodeId;
use tonic::Status;

use super::{forwarded, leases, wire};
use crate::forward::serve;
use crate::group::Group;
use crate::vouch::voted_for;

pub(super) async fn read_index(
    group: Arc<Group>,
    from: NodeId,
    asked: wire::ReadIndexRequest,
) -> Result<wire::ReadIndexResponse, Status> {
    let patience = forwarded::from_patience(asked.patience_ms);
    let said = serve::read_index(&group, asked.vouches.then_some(from), patience).await;
    Ok(forwarded::to_read_index(said))
}

/// Only leaders of the previous release send this request.
pub(super) async fn saved_vote(group: Arc<Group>, _: NodeId, _: wire::Blank) -> Result<wire::Vote, Status> {
    // Whoever has not voted follows nobody, and term 0 has no leader.
    let vote = voted_for(&*group.store).map(forwarded::to_reign);
    Ok(vote.unwrap_or_default())
}

pub(super) async fn ask_leases(
    group: Arc<Group>,
    from: NodeId,
    asked: wire::AskLeasesRequest,
) -> Result<wire::AskLeasesResponse, Status> {
    let patience = forwarded::from_patience(asked.patience_ms);
    let vouches = asked.vouches;
    let questions = leases::from_questions(asked)?;
    let said = serve::ask_leases(&group, from, vouches, &questions, patience).await;
    Ok(leases::to_said(said))
}
