//! Reads the health of a pool's items.

use futures_util::TryStreamExt;
use quorate_api::v1;
use quorate_api::v1::pool_item::State;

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

    /// Says since when an item is in its state, what it waits for, and why its last runs have ended.
    pub async fn explain(&self, key: impl Into<String>) -> Result<Option<v1::ExplainedPoolItem>, Error> {
        let request = v1::ExplainPoolItemsRequest {
            pool: self.name.clone(),
            key: key.into(),
            ..Default::default()
        };
        // An empty key would select every item.
        if request.key.is_empty() {
            return Ok(None);
        }
        Ok(self.explanation_page(request).await?.items.pop())
    }

    /// Lists the items that are not ready, by key. They are explained as by [`Self::explain`], but have no history.
    pub async fn pending(&self) -> Result<Vec<v1::ExplainedPoolItem>, Error> {
        let states = [State::Waiting, State::Loading, State::Stopping, State::SetAside];
        let request = v1::ExplainPoolItemsRequest {
            pool: self.name.clone(),
            states: states.map(i32::from).into(),
            ..Default::default()
        };
        all_pages!(self.explanation_page(request).items)
            .try_collect()
            .await
    }

    async fn explanation_page(
        &self,
        request: v1::ExplainPoolItemsRequest,
    ) -> Result<v1::ExplainPoolItemsResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.PoolHealth/ExplainPoolItems", request)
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
