//! The `PoolPolicies` service.

use quorate_api::v1;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::policy;
use crate::{deadline, status};

pub(super) struct Policies(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::pool_policies_server::PoolPolicies for Policies {
    async fn get_pool_policy(
        &self,
        request: Request<v1::GetPoolPolicyRequest>,
    ) -> RpcResult<v1::GetPoolPolicyResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        self.0.read(request).await
    }

    async fn list_pool_standbys(
        &self,
        request: Request<v1::ListPoolStandbysRequest>,
    ) -> RpcResult<v1::ListPoolStandbysResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        self.0.read(request).await
    }

    async fn set_pool_policy(
        &self,
        request: Request<v1::SetPoolPolicyRequest>,
    ) -> RpcResult<v1::SetPoolPolicyResponse> {
        self.0
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let proposal = policy::proposal(request.into_inner()).map_err(status::malformed)?;
        self.0.propose(&proposal, deadline).await?;
        Ok(Response::new(v1::SetPoolPolicyResponse {}))
    }
}
