//! What members ask on behalf of their readers and keepers of leases, from wire to wire.
//!
//! Promises: the same answers over gRPC and over a direct line. Left out on purpose: who may ask ([`super::service`]).

use std::sync::Arc;

use prost::Message;
use quorate_types::NodeId;
use tonic::Status;

use super::caller::Caller;
use super::direct::Answerer;
use super::service::PeerService;
use super::wire::direct_question::Call;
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
    let vouching = asked.vouches.then_some(from);
    let questions = leases::from_questions(asked)?;
    let said = serve::ask_leases(&group, vouching, &questions, patience).await;
    Ok(leases::to_said(said))
}

impl Answerer for PeerService {
    fn greet(&self, caller: Caller) -> Result<(), Status> {
        self.group_of_member(caller).map(drop)
    }

    async fn answer(&self, caller: Caller, call: Call) -> Result<Vec<u8>, Status> {
        // It may have been removed since it greeted.
        let (group, from) = (self.group_of_member(caller)?, caller.from);
        Ok(match call {
            Call::ReadIndex(asked) => read_index(group, from, asked).await?.encode_to_vec(),
            Call::SavedVote(asked) => saved_vote(group, from, asked).await?.encode_to_vec(),
            Call::AskLeases(asked) => ask_leases(group, from, asked).await?.encode_to_vec(),
        })
    }
}
