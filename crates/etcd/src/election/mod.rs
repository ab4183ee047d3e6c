//! The `Election` service. The candidate with the oldest key leads, and publishes a value.
//!
//! Candidates queue by the create revision of their keys. `Proclaim` and `Resign` take effect only if the key
//! and create revision in the request still match. Observers receive the leaders' values ([`observe`]).

mod observe;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use quorate_api::v3electionpb::election_server;
use quorate_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use tonic::{Request, Response, Status};

use crate::concurrency::queue::{Queue, QueueEntry};
use crate::concurrency::{WaitQueues, Waiter};
use crate::error::{self, RpcResult};
use crate::rejection::ConcurrencyError;
use crate::replica_api::ReplicaApi;

pub(crate) struct Election<R>(pub(crate) Arc<WaitQueues<R>>);

#[tonic::async_trait]
impl<R: ReplicaApi> election_server::Election for Election<R> {
    type ObserveStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> RpcResult<CampaignResponse> {
        let (metadata, _, CampaignRequest { name, lease, value }) = request.into_parts();
        let waiter = Waiter {
            name: name.clone(),
            lease,
            value: Some(value),
        };
        let acquired = self.0.acquire(metadata, waiter).await?;
        let leader = LeaderKey {
            name,
            key: acquired.entry.key,
            rev: acquired.entry.create_revision,
            lease: acquired.lease,
        };
        Ok(Response::new(CampaignResponse {
            // As in etcd, this is the header from when the candidate joined the queue.
            header: Some(acquired.enqueue_header),
            leader: Some(leader),
        }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> RpcResult<ProclaimResponse> {
        let (metadata, _, ProclaimRequest { leader, value }) = request.into_parts();
        let (entry, lease) = parse_leader_key(leader)?;
        let (lease, _) = self.0.lease_or_grant(&metadata, lease).await?;
        let header = self.0.proclaim(&metadata, &entry, &value, lease).await?;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> RpcResult<LeaderResponse> {
        let (metadata, _, LeaderRequest { name }) = request.into_parts();
        let first = self.0.range(&metadata, Queue::of(&name).read_first()).await?;
        let header = first.header;
        let kv = first.kvs.into_iter().next();
        let kv = kv.ok_or_else(|| error::concurrency(ConcurrencyError::NoLeader))?;
        Ok(Response::new(LeaderResponse { header, kv: Some(kv) }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> RpcResult<Self::ObserveStream> {
        let (metadata, _, LeaderRequest { name }) = request.into_parts();
        let permit = self.0.try_permit()?;
        let responses = observe::responses(Arc::clone(&self.0), metadata, Queue::of(&name), permit);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> RpcResult<ResignResponse> {
        let (metadata, _, ResignRequest { leader }) = request.into_parts();
        let (entry, _) = parse_leader_key(leader)?;
        let header = self.0.txn(&metadata, entry.dequeue()).await?.header;
        Ok(Response::new(ResignResponse { header }))
    }
}

fn parse_leader_key(leader: Option<LeaderKey>) -> Result<(QueueEntry, i64), Status> {
    let leader = leader.ok_or_else(|| error::concurrency(ConcurrencyError::LeaderKeyMissing))?;
    let entry = QueueEntry {
        queue: Queue::of(&leader.name),
        key: leader.key,
        create_revision: leader.rev,
    };
    Ok((entry, leader.lease))
}
