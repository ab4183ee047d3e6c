//! The client of one pool's items and workers.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use quorate_api::v1;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::Error;
use crate::handle::Handle;
use crate::pages::all_pages;

const BATCH_ITEMS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 1 << 20;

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

    /// Puts each (key, payload, weight). Of two with one key, the later counts. Needs feature level 13.
    ///
    /// Up to 256 items with 1 MiB of keys and payloads are put together or not at all. More take several such
    /// batches, so some may have been put after an error. It is safe to call this again.
    pub async fn put_all<K: Into<String>, P: Into<Vec<u8>>>(
        &self,
        items: impl IntoIterator<Item = (K, P, u64)>,
    ) -> Result<(), Error> {
        let mut latest = BTreeMap::<String, (Vec<u8>, u64)>::new();
        for (key, payload, weight) in items {
            latest.insert(key.into(), (payload.into(), weight));
        }
        while !latest.is_empty() {
            self.put_batch(take_batch(&mut latest)).await?;
        }
        Ok(())
    }

    async fn put_batch(&self, items: Vec<v1::PoolItemSpec>) -> Result<(), Error> {
        let request = |request| v1::PutPoolItemsRequest {
            pool: self.name.clone(),
            items: items.clone(),
            request,
        };
        let (ids, timeout) = (&self.handle.core().request_ids, self.handle.call_timeout());
        ids.write_to("/quorate.v1.PoolItems/PutPoolItems", timeout, request)
            .await
    }

    /// Like [`Self::put`], but an existing item keeps the fields that are `None`. Unlike a get and a put, it cannot undo
    /// a concurrent change. A new item has an empty payload and the weight 1 by default. Needs feature level 16.
    pub async fn patch(
        &self,
        key: impl Into<String>,
        payload: Option<&[u8]>,
        weight: Option<u64>,
    ) -> Result<(), Error> {
        let key: String = key.into();
        let request = |request| v1::PatchPoolItemRequest {
            pool: self.name.clone(),
            key: key.clone(),
            payload: payload.map(<[u8]>::to_vec),
            weight,
            target: None,
            request,
        };
        let (ids, timeout) = (&self.handle.core().request_ids, self.handle.call_timeout());
        ids.write_to("/quorate.v1.PoolItems/PatchPoolItem", timeout, request)
            .await
    }

    /// Changes only an item's weight, and returns whether the item exists. Unlike a get and a put, it cannot bring
    /// back an old payload or a deleted item. Needs feature level 13.
    pub async fn set_weight(&self, key: impl Into<String>, weight: u64) -> Result<bool, Error> {
        let key: String = key.into();
        let request = |request| v1::SetPoolItemWeightRequest {
            pool: self.name.clone(),
            key: key.clone(),
            weight,
            request,
        };
        let (ids, timeout) = (&self.handle.core().request_ids, self.handle.call_timeout());
        let response: v1::SetPoolItemWeightResponse = ids
            .write_to("/quorate.v1.PoolItems/SetPoolItemWeight", timeout, request)
            .await?;
        Ok(response.found)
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
        let request = v1::ListPoolItemsRequest {
            pool: self.name.clone(),
            prefix: key.clone(),
            page: Some(v1::Page {
                rows: 1,
                ..Default::default()
            }),
            include_deleted: false,
        };
        let listed = self.items_page(request).await?;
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

    /// Like [`Self::list`], for the keys that start with `prefix`, and with the deleted items whose handlers have not ended.
    pub async fn list_with_deleted(&self, prefix: impl Into<String>) -> Result<Vec<v1::PoolItem>, Error> {
        let request = v1::ListPoolItemsRequest {
            pool: self.name.clone(),
            prefix: prefix.into(),
            page: None,
            include_deleted: true,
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

fn take_batch(items: &mut BTreeMap<String, (Vec<u8>, u64)>) -> Vec<v1::PoolItemSpec> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(item) = items.first_entry() {
        bytes += item.key().len() + item.get().0.len();
        if batch.len() == BATCH_ITEMS_MAX || (bytes > BATCH_BYTES_MAX && !batch.is_empty()) {
            break;
        }
        let (key, (payload, weight)) = item.remove_entry();
        batch.push(v1::PoolItemSpec { key, payload, weight });
    }
    batch
}
