//! Sets where the items of a pool run.

use quorate_api::{Target, v1};

use crate::error::Error;
use crate::pool::Pool;

impl Pool {
    /// Sets where an item must run, and returns whether the item exists. Later puts keep the target. The call does not
    /// wait for the item to move. Needs feature level 16.
    pub async fn set_target(&self, key: impl Into<String>, target: Target<'_>) -> Result<bool, Error> {
        let key: String = key.into();
        let request = |request| v1::SetPoolItemTargetRequest {
            pool: self.name.clone(),
            key: key.clone(),
            target: Some(target.into()),
            request,
        };
        let (ids, timeout) = (&self.handle.core().request_ids, self.handle.call_timeout());
        let response: v1::SetPoolItemTargetResponse = ids
            .write_to("/quorate.v1.PoolItems/SetPoolItemTarget", timeout, request)
            .await?;
        Ok(response.found)
    }

    /// Like [`Self::put`] and [`Self::set_target`] in one step, so that a new item starts nowhere else.
    pub async fn put_at(
        &self,
        key: impl Into<String>,
        payload: impl Into<Vec<u8>>,
        weight: u64,
        target: Target<'_>,
    ) -> Result<(), Error> {
        let (key, payload): (String, Vec<u8>) = (key.into(), payload.into());
        let request = |request| v1::PatchPoolItemRequest {
            pool: self.name.clone(),
            key: key.clone(),
            payload: Some(payload.clone()),
            weight: Some(weight),
            target: Some(target.into()),
            request,
        };
        let (ids, timeout) = (&self.handle.core().request_ids, self.handle.call_timeout());
        ids.write_to("/quorate.v1.PoolItems/PatchPoolItem", timeout, request)
            .await
    }
}
