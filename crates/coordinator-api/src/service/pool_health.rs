//! The `PoolHealth` service.

use quorate_api::v1;
use tonic::Request;

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::permission_check::PermissionCheck;

pub(super) struct PoolHealth(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::pool_health_server::PoolHealth for PoolHealth {
    async fn list_pool_health(
        &self,
        request: Request<v1::ListPoolHealthRequest>,
    ) -> RpcResult<v1::ListPoolHealthResponse> {
        self.0.require_user(request.metadata()).await?;
        let check = PermissionCheck::of(&request);
        let mut response = self.0.read(request).await?;
        check.retain(&mut response.get_mut().pools, |pool| &pool.name)?;
        Ok(response)
    }

    async fn list_pool_item_health(
        &self,
        request: Request<v1::ListPoolItemHealthRequest>,
    ) -> RpcResult<v1::ListPoolItemHealthResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        self.0.read(request).await
    }
}
