//! The client of one pool's items and workers.

use futures_util::TryStreamExt;
use quorate_api::v1;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::Error;
use crate::handle::Handle;
use crate::pages::all_pages;

/// A named set of work items, each of which the cluster gives to one [worker](crate::Worker::pool). Every call is
/// safe to repeat, and is retried until its deadline. A put or delete is applied at most once.
#[derive(Debug, Clone)]
pub struct Pool {
    pub(crate) handle: Handle,
    pub(crate) name: String,
}

impl Pool {
    pub(crate) fn new(handle: Handle, name: String) -> Self {
        Self { handle, name }
    }

    /// Creates or changes an item. The same content changes nothing. A new payload restarts the item with a new
    /// token. `weight` is the load that the item puts on its worker.
    pub async fn put(
        &self,
        key: impl Into<String>,
        payload: impl Into<Vec<u8>>,
        weight: u64,
    ) -> Result<(), Error> {
        let (key, payload): (String, Vec<u8>) = (key.into(), payload.into());
        let request = |request| v1::PutPoolItemRequest {
            pool: self.name.clone(),
            key: key.clone(),
            payload: payload.clone(),
            request,
            weight,
        };
        let ids = &self.handle.core().request_ids;
        ids.write_to(
            "/quorate.v1.Pools/PutPoolItem",
            self.handle.call_timeout(),
            request,
        )
        .await
    }

    /// Deletes an item, if it exists. It does not wait for the owner to stop.
    pub async fn delete(&self, key: impl Into<String>) -> Result<(), Error> {
        let key: String = key.into();
        let request = |request| v1::DeletePoolItemRequest {
            pool: self.name.clone(),
            key: key.clone(),
            request,
        };
        let ids = &self.handle.core().request_ids;
        ids.write_to(
            "/quorate.v1.Pools/DeletePoolItem",
            self.handle.call_timeout(),
            request,
        )
        .await
    }

    /// Returns an item with its owner.
    pub async fn get(&self, key: impl Into<String>) -> Result<Option<v1::PoolItem>, Error> {
        let key = key.into();
        let page = Some(v1::Page {
            rows: 1,
            token: String::new(),
        });
        let (pool, prefix) = (self.name.clone(), key.clone());
        let listed = self
            .items_page(v1::ListPoolItemsRequest { pool, prefix, page })
            .await?;
        Ok(listed.items.into_iter().find(|item| item.key == key))
    }

    /// Lists the items with their owners, by key. Each page is linearizable; the listing as a whole is not.
    pub async fn list(&self) -> Result<Vec<v1::PoolItem>, Error> {
        let request = v1::ListPoolItemsRequest {
            pool: self.name.clone(),
            ..Default::default()
        };
        all_pages!(self.items_page(request).items).try_collect().await
    }

    /// Lists the live workers, by name.
    pub async fn workers(&self) -> Result<Vec<v1::PoolWorkerInfo>, Error> {
        let request = v1::ListPoolWorkersRequest {
            pool: self.name.clone(),
            page: None,
        };
        all_pages!(self.workers_page(request).workers).try_collect().await
    }

    /// Starts moving all items away from a worker. The worker takes no others until it resumes or restarts.
    pub async fn drain(&self, worker: impl Into<String>) -> Result<(), Error> {
        self.set_draining(worker.into(), true).await
    }

    /// Lets a drained worker take items again.
    pub async fn resume(&self, worker: impl Into<String>) -> Result<(), Error> {
        self.set_draining(worker.into(), false).await
    }

    /// Assigns the items that are set aside again, and returns their number.
    pub async fn retry(&self) -> Result<u64, Error> {
        let pool = self.name.clone();
        let response = self.change(
            "/quorate.v1.Pools/RetryPoolItems",
            v1::RetryPoolItemsRequest { pool },
        );
        response
            .await
            .map(|response: v1::RetryPoolItemsResponse| response.retried)
    }

    async fn set_draining(&self, name: String, draining: bool) -> Result<(), Error> {
        let pool = self.name.clone();
        self.change(
            "/quorate.v1.Pools/DrainPoolWorker",
            v1::DrainPoolWorkerRequest { pool, name, draining },
        )
        .await
    }

    async fn items_page(
        &self,
        request: v1::ListPoolItemsRequest,
    ) -> Result<v1::ListPoolItemsResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.Pools/ListPoolItems", request)
            .await
    }

    async fn workers_page(
        &self,
        request: v1::ListPoolWorkersRequest,
    ) -> Result<v1::ListPoolWorkersResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.Pools/ListPoolWorkers", request)
            .await
    }

    /// Unlike a read, a change that times out reports that its outcome is unknown.
    pub(crate) async fn change<R: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl prost::Message,
    ) -> Result<R, Error> {
        let options = CallOptions::new(
            path,
            Target::Leader,
            SideEffect::Deduplicated,
            self.handle.call_timeout(),
        );
        Ok(self
            .handle
            .core()
            .caller
            .call(options, &request)
            .await?
            .into_inner())
    }
}
