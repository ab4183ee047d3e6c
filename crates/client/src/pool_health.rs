//! Reads the health of a pool's items.

use futures_util::TryStreamExt;
use quorate_api::v1;

use crate::error::Error;
use crate::pages::all_pages;
use crate::pool::Pool;

impl Pool {
    /// Lists all items by key, each with its count of crashes, and whether its owner runs an earlier payload.
    pub async fn item_health(&self) -> Result<Vec<v1::PoolItemHealth>, Error> {
        let request = v1::ListPoolItemHealthRequest {
            pool: self.name.clone(),
            page: None,
        };
        all_pages!(self.item_health_page(request).items)
            .try_collect()
            .await
    }

    async fn item_health_page(
        &self,
        request: v1::ListPoolItemHealthRequest,
    ) -> Result<v1::ListPoolItemHealthResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.PoolHealth/ListPoolItemHealth", request)
            .await
    }
}
