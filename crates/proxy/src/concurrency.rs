//! Implements etcd's `Lock` and `Campaign` calls from reads, writes and watches, as etcd's own client library
//! builds them.
//!
//! The proxy cannot simply forward and resend these calls. A replica deletes a waiter's key when its call
//! ends, so the waiter would lose its place. Calls with the same lease share a key by the rules of a replica.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use quorate_api::v3electionpb::{CampaignRequest, CampaignResponse, LeaderKey};
use quorate_api::v3lockpb::{LockRequest, LockResponse};
use quorate_etcd::{Enqueued, Queue, QueueEntry, from_internal_call};
use quorate_host::entropy;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client::ProxyState;
use crate::grpc::{self, LEASE_GRANT};
use crate::limits::REQUEST_BYTES_MAX;
use crate::replica_stream::ReplicaStream;
use crate::watch::WATCH;

const TXN: &str = "/etcdserverpb.KV/Txn";
/// The TTL of the lease that is granted for a request that names no lease, as in etcd.
const LEASE_TTL_S: i64 = 60;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns a random lease id. The proxy chooses the id so that a resent grant names the same lease.
pub(crate) fn new_lease_id() -> i64 {
    quorate_replica::ordinary_lease_id(entropy::random_u64())
}

pub(crate) async fn lock(
    shared: &Arc<ProxyState>,
    caller: Caller,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let acquired = Waiter::run(shared, caller, &request.name, request.lease, None).await?;
    Ok(LockResponse {
        header: Some(acquired.header),
        key: acquired.entry.key,
    })
}

pub(crate) async fn campaign(
    shared: &Arc<ProxyState>,
    caller: Caller,
    CampaignRequest { name, lease, value }: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let acquired = Waiter::run(shared, caller, &name, lease, Some(value)).await?;
    Ok(CampaignResponse {
        header: Some(acquired.enqueue_header),
        leader: Some(LeaderKey {
            name,
            key: acquired.entry.key,
            rev: acquired.entry.create_revision,
            lease: acquired.lease,
        }),
    })
}

struct AcquiredLock {
    entry: QueueEntry,
    lease: i64,
    /// The header of the write that created the key.
    enqueue_header: ResponseHeader,
    /// The header of the read that found the waiter first in its queue.
    header: ResponseHeader,
}

type ResultSender = oneshot::Sender<Result<AcquiredLock, Status>>;

struct Waiter {
    shared: Arc<ProxyState>,
    /// The client's call context, without its deadline: the waiter must learn whether a write succeeded, so
    /// that it can undo the write.
    caller: Caller,
    deadline: Option<Instant>,
    lease: i64,
    owns_lease: bool,
    /// Undoes the write of the key.
    withdrawal: Option<TxnRequest>,
}

impl Waiter {
    /// Waits in a spawned task, so that the waiter's key is deleted even if the client disconnects.
    async fn run(
        shared: &Arc<ProxyState>,
        mut caller: Caller,
        name: &[u8],
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<AcquiredLock, Status> {
        let queue = Queue::of(name);
        let mut waiter = Self {
            shared: Arc::clone(shared),
            deadline: caller.deadline.take(),
            caller,
            lease,
            owns_lease: false,
            withdrawal: None,
        };
        let (mut sender, result) = oneshot::channel();
        shared.tasks.spawn(Box::pin(async move {
            match waiter.enqueue_and_wait(queue, value, &mut sender).await {
                Ok(acquired) => {
                    if sender.send(Ok(acquired)).is_err() {
                        waiter.clean_up().await;
                    }
                }
                Err(status) => {
                    waiter.clean_up().await;
                    let _ = sender.send(Err(status));
                }
            }
        }));
        result.await.unwrap_or_else(|_| Err(grpc::server_stopped()))
    }

    async fn txn(&self, kind: CallKind, request: &TxnRequest) -> Result<TxnResponse, Status> {
        // The transaction repeats the name, so it can exceed a size limit that the original request met.
        let too_large = || Status::unknown("etcdserver: request is too large");
        if request.encoded_len() > REQUEST_BYTES_MAX {
            return Err(too_large());
        }
        let response = self.shared.upstream.unary(&self.caller, kind, TXN, request).await;
        response.map_err(|status| {
            if status.message().starts_with(grpc::TOO_LARGE) {
                too_large()
            } else {
                from_internal_call(status)
            }
        })
    }

    async fn enqueue_and_wait(
        &mut self,
        queue: Queue,
        value: Option<Bytes>,
        sender: &mut ResultSender,
    ) -> Result<AcquiredLock, Status> {
        if self.lease == 0 {
            let (id, ttl) = (new_lease_id(), LEASE_TTL_S);
            let request = LeaseGrantRequest { id, ttl };
            let granted = self
                .shared
                .upstream
                .unary(&self.caller, CallKind::Write, LEASE_GRANT, &request);
            let _: LeaseGrantResponse = granted.await.map_err(from_internal_call)?;
            (self.lease, self.owns_lease) = (id, true);
        }
        let (key, lease) = (queue.key(self.lease), self.lease);
        let request = queue.enqueue(&key, &value.clone().unwrap_or_default(), lease);
        let (entry, enqueued, written_at) = loop {
            let response = self.txn(CallKind::Write, &request).await?;
            let enqueued = Enqueued::of(response).ok_or_else(wrong_response)?;
            let entry = QueueEntry {
                queue: queue.clone(),
                key: key.clone(),
                create_revision: enqueued.create_revision,
            };
            let Some(adoption) = enqueued.adoption(&entry, value.as_ref(), lease) else {
                let written_at = enqueued.written_at();
                break (entry, enqueued, written_at);
            };
            // An abandoned call that arrives after its retry leaves the key to the retry.
            if let Some(status) = self.ended(sender).now_or_never() {
                return Err(status);
            }
            let adopted = self.txn(CallKind::Write, &adoption).await?;
            if adopted.succeeded {
                break (entry, enqueued, adopted.header.map(|header| header.revision));
            }
        };
        self.withdrawal = written_at.map(|revision| entry.withdraw(revision));
        let header = if enqueued.is_first {
            enqueued.header
        } else {
            tokio::select! {
                header = self.wait_until_first(&entry) => header?,
                status = self.ended(sender) => return Err(status),
            }
        };
        Ok(AcquiredLock {
            entry,
            lease,
            enqueue_header: enqueued.header,
            header,
        })
    }

    /// Returns when the call has ended without the lock.
    async fn ended(&self, sender: &mut ResultSender) -> Status {
        let timed_out = async {
            match self.deadline {
                Some(deadline) if deadline <= Instant::now() => {}
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = sender.closed() => grpc::client_gone(),
            () = self.shared.stopping.cancelled() => grpc::server_stopped(),
            () = timed_out => Status::deadline_exceeded("context deadline exceeded"),
        }
    }

    async fn wait_until_first(&self, entry: &QueueEntry) -> Result<ResponseHeader, Status> {
        loop {
            let response = match self.txn(CallKind::Read, &entry.read_with_predecessor()).await {
                Err(status) if status.code() == Code::Unavailable || grpc::was_not_executed(&status) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                response => response?,
            };
            let mut ranges = response.responses.into_iter().map(|op| op.response);
            let (
                Some(Some(Response::ResponseRange(own))),
                Some(Some(Response::ResponseRange(predecessor))),
                Some(header),
            ) = (ranges.next(), ranges.next(), response.header)
            else {
                return Err(wrong_response());
            };
            if own
                .kvs
                .first()
                .is_none_or(|own| own.create_revision != entry.create_revision)
            {
                return Err(Status::unknown("mutex: session is expired"));
            }
            match predecessor.kvs.first() {
                Some(predecessor) => {
                    self.wait_for_deletion([&entry.key, &predecessor.key], header.revision)
                        .await
                }
                None => return Ok(header),
            }
        }
    }

    /// Returns when one of the keys is deleted after `revision`, or the watch fails.
    async fn wait_for_deletion(&self, keys: [&Bytes; 2], revision: i64) {
        let connection = self.shared.upstream.connection().await;
        if self.caller.generation != Some(connection.target.generation) {
            return;
        }
        let mut stream = ReplicaStream::open(connection.clone(), WATCH, self.caller.headers());
        for key in keys {
            let request = WatchCreateRequest {
                key: key.clone(),
                start_revision: revision + 1,
                filters: vec![FilterType::Noput.into()],
                ..WatchCreateRequest::default()
            };
            stream.send(&WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(request)),
            });
        }
        while let Ok(response) = stream.next().await
            && let Ok(response) = grpc::decode::<WatchResponse>(&response)
            && !response.canceled
        {
            if !response.events.is_empty() {
                return;
            }
        }
        connection.sleep_unless_switched(RETRY_DELAY).await;
    }

    /// Deletes the key. If that fails, the key stays until its lease ends.
    async fn clean_up(&self) {
        let result = match &self.withdrawal {
            _ if self.owns_lease => self.shared.upstream.revoke(&self.caller, self.lease).await,
            Some(withdrawal) => self.txn(CallKind::Write, withdrawal).await.map(drop),
            None => Ok(()),
        };
        if let Err(status) = result {
            tracing::debug!(%status, "could not delete a waiter's key; it stays until its lease ends");
        }
    }
}

fn wrong_response() -> Status {
    Status::unknown("etcdserver: the response type does not match the request")
}
