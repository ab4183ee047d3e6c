//! The `PoolItems` service: batch puts, and changes of a part of an item.

use quorate_api::v1;
use quorate_coordinator::{CoordinatorReply, PoolChange, WorkReply};
use quorate_machine::Reply;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::pool::{batch_proposal, patch_proposal, proposal, target_change};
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
        let proposal = patch_proposal(request.into_inner()).map_err(status::malformed)?;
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
        let change = PoolChange::SetWeight { key, weight };
        let found = self
            .change_if_found(item.pool, change, item.request, deadline)
            .await?;
        Ok(Response::new(v1::SetPoolItemWeightResponse { found }))
    }

    async fn set_pool_item_target(
        &self,
        request: Request<v1::SetPoolItemTargetRequest>,
    ) -> RpcResult<v1::SetPoolItemTargetResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let item = request.into_inner();
        let change = target_change(item.key, &item.target.unwrap_or_default());
        let found = self
            .change_if_found(item.pool, change, item.request, deadline)
            .await?;
        Ok(Response::new(v1::SetPoolItemTargetResponse { found }))
    }
}

impl PoolItems {
    /// Returns whether the item exists.
    async fn change_if_found(
        &self,
        pool: String,
        change: PoolChange,
        id: Option<v1::RequestId>,
        deadline: Instant,
    ) -> Result<bool, Status> {
        let mut proposal = proposal(pool, change).map_err(status::malformed)?;
        proposal.request_id = request_id(id).map_err(status::malformed)?;
        match self.0.propose(&proposal, deadline).await? {
            Reply::Coordinator(CoordinatorReply::Work(WorkReply::Stepped { done })) => Ok(done),
            _ => Err(Status::internal(
                "a change of an item had the result of another command",
            )),
        }
    }
}
