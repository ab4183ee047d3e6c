//! Reads and changes the policy of a pool.

use futures_util::TryStreamExt;
use quorate_api::v1;

use crate::error::Error;
use crate::pages::all_pages;
use crate::pool::Pool;

impl Pool {
    /// Returns the policy in effect.
    pub async fn policy(&self) -> Result<v1::PoolPolicy, Error> {
        let request = v1::GetPoolPolicyRequest {
            pool: self.name.clone(),
        };
        let response: v1::GetPoolPolicyResponse = self
            .handle
            .call_leader("/quorate.v1.PoolPolicies/GetPoolPolicy", request)
            .await?;
        Ok(response.policy.unwrap_or_default())
    }

    /// Lists all items with their prepared copies, by key.
    pub async fn standbys(&self) -> Result<Vec<v1::PoolItemStandbys>, Error> {
        let request = v1::ListPoolStandbysRequest {
            pool: self.name.clone(),
            page: None,
        };
        all_pages!(self.standbys_page(request).items).try_collect().await
    }

    async fn standbys_page(
        &self,
        request: v1::ListPoolStandbysRequest,
    ) -> Result<v1::ListPoolStandbysResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.PoolPolicies/ListPoolStandbys", request)
            .await
    }

    /// Changes the fields of the policy that are set in `change`; 0 selects a field's default. Needs feature level 13.
    pub async fn set_policy(&self, change: v1::PoolPolicy) -> Result<(), Error> {
        let request = v1::SetPoolPolicyRequest {
            pool: self.name.clone(),
            policy: Some(change),
        };
        self.change("/quorate.v1.PoolPolicies/SetPoolPolicy", request)
            .await
    }
}
