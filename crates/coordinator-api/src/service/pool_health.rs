//! The `PoolHealth` service.

use std::sync::Arc;

use quorate_api::v1;
use quorate_coordinator::{PoolView, Session};
use quorate_machine::StateImage;
use quorate_server::PoolListings;
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::{self, pool_explanation};
use crate::permission_check::PermissionCheck;
use crate::session::registry::StreamRegistry;
use crate::{deadline, status};

#[derive(Clone)]
pub(super) struct PoolHealth {
    pub(super) context: ServiceContext,
    pub(super) registry: Arc<StreamRegistry>,
}

impl PoolListings for PoolHealth {
    fn items(
        &self,
        image: &StateImage,
        request: &v1::ExplainPoolItemsRequest,
    ) -> Result<v1::ExplainPoolItemsResponse, Status> {
        pool_explanation::check(request).map_err(status::malformed)?;
        let now = self
            .context
            .replica()
            .planning_time(image)
            .map_err(status::unavailable)?;
        pool_explanation::response(request, image, &self.registry.run_history, now)
            .map_err(|rejection| status::rejected(rejection.into()))
    }

    fn worker(&self, pool: &PoolView, session: Session) -> v1::PoolWorkerInfo {
        convert::pool::worker(pool, session)
    }
}

#[tonic::async_trait]
impl v1::pool_health_server::PoolHealth for PoolHealth {
    async fn list_pool_health(
        &self,
        request: Request<v1::ListPoolHealthRequest>,
    ) -> RpcResult<v1::ListPoolHealthResponse> {
        self.context.require_user(request.metadata()).await?;
        let check = PermissionCheck::of(&request);
        let mut response = self.context.read(request).await?;
        check.retain(&mut response.get_mut().pools, |pool| &pool.name)?;
        Ok(response)
    }

    async fn list_pool_item_health(
        &self,
        request: Request<v1::ListPoolItemHealthRequest>,
    ) -> RpcResult<v1::ListPoolItemHealthResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        self.context.read(request).await
    }

    async fn explain_pool_items(
        &self,
        request: Request<v1::ExplainPoolItemsRequest>,
    ) -> RpcResult<v1::ExplainPoolItemsResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let image = self.context.image(deadline::for_call(request.metadata())).await?;
        self.items(&image, request.get_ref()).map(Response::new)
    }
}
