//! The `Lock` service. The waiter with the oldest key holds the lock for as long as that key exists.
//!
//! Waiters queue as described in `contest`. As in etcd, `Unlock` deletes the key without checking that the
//! caller holds the lock.

use std::sync::Arc;

use quorate_api::v3lockpb::lock_server;
use quorate_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tonic::{Request, Response, Status};

use crate::contest::{WaitQueues, Waiter};
use crate::node::Node;

type RpcResult<T> = Result<Response<T>, Status>;

pub(crate) struct Lock<N>(pub(crate) Arc<WaitQueues<N>>);

#[tonic::async_trait]
impl<N: Node> lock_server::Lock for Lock<N> {
    async fn lock(&self, request: Request<LockRequest>) -> RpcResult<LockResponse> {
        let (metadata, _, LockRequest { name, lease }) = request.into_parts();
        let value = None;
        let acquired = self.0.acquire(metadata, Waiter { name, lease, value }).await?;
        Ok(Response::new(LockResponse {
            header: Some(acquired.header),
            key: acquired.place.key,
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> RpcResult<UnlockResponse> {
        let (metadata, _, UnlockRequest { key }) = request.into_parts();
        let header = self.0.delete(&metadata, key).await?.header;
        Ok(Response::new(UnlockResponse { header }))
    }
}
