//! The `PoolItems` service: batch puts, and changes of a part of an item.

use quorate_api::v1;
use quorate_coordinator::{CoordinatorReply, PoolChange, WorkReply};
use quorate_machine::Reply;
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::pool::{batch_proposal, proposal};
use crate::convert::write::request_id;
use crate::{deadline, status};

pub(super) struct PoolItems(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::pool_items_server::PoolItems for PoolItems {
    async fn put_pool_items(
        &self,
        request: Request<v1::PutPoolItemsRequest>,
    ) -> RpcResult<v1::PutPoolItemsResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let proposal = batch_proposal(request.into_inner()).map_err(status::malformed)?;
        self.0.propose(&proposal, deadline).await?;
        Ok(Response::new(v1::PutPoolItemsResponse {}))
    }

    async fn patch_pool_item(
        &self,
        request: Request<v1::PatchPoolItemRequest>,
    ) -> RpcResult<v1::PatchPoolItemResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let item = request.into_inner();
        let (key, payload, weight) = (item.key, item.payload.map(Into::into), item.weight);
        let mut proposal =
            proposal(item.pool, PoolChange::Patch { key, payload, weight }).map_err(status::malformed)?;
        proposal.request_id = request_id(item.request).map_err(status::malformed)?;
        self.0.propose(&proposal, deadline).await?;
        Ok(Response::new(v1::PatchPoolItemResponse {}))
    }

    async fn set_pool_item_weight(
        &self,
        request: Request<v1::SetPoolItemWeightRequest>,
    ) -> RpcResult<v1::SetPoolItemWeightResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let item = request.into_inner();
        let (key, weight) = (item.key, item.weight);
        let mut proposal =
            proposal(item.pool, PoolChange::SetWeight { key, weight }).map_err(status::malformed)?;
        proposal.request_id = request_id(item.request).map_err(status::malformed)?;
        match self.0.propose(&proposal, deadline).await? {
            Reply::Coordinator(CoordinatorReply::Work(WorkReply::Stepped { done: found })) => {
                Ok(Response::new(v1::SetPoolItemWeightResponse { found }))
            }
            _ => Err(Status::internal(
                "a change of weight had the result of another command",
            )),
        }
    }
}
