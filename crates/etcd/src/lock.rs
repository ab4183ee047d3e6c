//! The `Lock` service. The waiter with the oldest key holds the lock for as long as that key exists.
//!
//! Waiters queue by the create revision of their keys. As in etcd, `Unlock` deletes the key without checking
//! that the caller holds the lock.

use std::sync::Arc;

use quorate_api::v3lockpb::lock_server;
use quorate_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Request, Response};

use crate::concurrency::{WaitQueues, Waiter};
use crate::error::RpcResult;
use crate::replica_api::ReplicaApi;

pub(crate) struct Lock<R>(pub(crate) Arc<WaitQueues<R>>);

#[tonic::async_trait]
impl<R: ReplicaApi> lock_server::Lock for Lock<R> {
    async fn lock(&self, request: Request<LockRequest>) -> RpcResult<LockResponse> {
        let (metadata, _, LockRequest { name, lease }) = request.into_parts();
        let value = None;
        let acquired = self.0.acquire(metadata, Waiter { name, lease, value }).await?;
        Ok(Response::new(LockResponse {
            header: Some(acquired.header),
            key: acquired.entry.key,
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> RpcResult<UnlockResponse> {
        let (metadata, _, UnlockRequest { key }) = request.into_parts();
        let header = self.0.delete(&metadata, key).await?.header;
        Ok(Response::new(UnlockResponse { header }))
    }
}
