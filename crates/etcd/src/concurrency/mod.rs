//! The wait queue that `Lock` and `Election` share. Waiters queue by create revision, and the oldest key
//! holds the lock or leads the election. There is no fairness beyond that order.
//!
//! As in etcd, each waiter has a key that is attached to a lease ([`queue`]), and a linearizable operation
//! confirms that key before the call succeeds. If the client disconnects or times out, its key is deleted,
//! even if it was still being written, unless another call with the same lease relies on it. A Raft leader change
//! interrupts no wait: a waiter rechecks this replica's local state when its own key or its predecessor's key
//! changes. Unlike in etcd, the number of waiters is bounded, and a waiter whose key is deleted fails at once
//! instead of when it reaches the front. It does not queue again: its client may have unlocked by another call.
//!
//! Reads and writes go through `KV` and `Lease` with the caller's token. So a user needs permission to read
//! the queue and to write its own key. A key that its user may no longer delete stays until its lease ends.

pub(crate) mod queue;
#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::lease_server::Lease as _;
use quorate_api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest,
    RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use quorate_api::grpc_timeout;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::error;
use crate::kv::Kv;
use crate::lease::Lease;
use crate::limits::WAITERS_MAX;
use crate::rejection::ConcurrencyError;
use crate::replica_api::ReplicaApi;
use crate::watch::Watch;
use queue::{Enqueued, Queue, QueueEntry, QueuePosition};

const NO_LEASE: i64 = 0;
/// The TTL of the lease that is granted to a waiter without one, in seconds.
const LEASE_TTL_S: i64 = 60;
/// The timeout for deleting a waiter's key, after which the key stays until its lease ends. It is shorter
/// than the time that a stopping server waits for its tasks.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the waiters of all locks and elections at this replica.
pub(crate) struct WaitQueues<R> {
    kv: Kv<R>,
    lease: Arc<Lease<R>>,
    pub(crate) watch: Arc<Watch<R>>,
    permits: Arc<Semaphore>,
    shutdown: CancellationToken,
    tasks: TaskTracker,
}

/// A request to acquire a lock or to campaign in an election.
#[derive(Debug, Clone)]
pub(crate) struct Waiter {
    pub(crate) name: Bytes,
    /// The lease id, or [`NO_LEASE`] to grant a new lease.
    pub(crate) lease: i64,
    /// The value for the waiter's key. If the key exists already, its value is replaced.
    pub(crate) value: Option<Bytes>,
}

/// The result for a waiter that has reached the front of its queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acquired {
    pub(crate) entry: QueueEntry,
    pub(crate) lease: i64,
    pub(crate) enqueue_header: ResponseHeader,
    /// The header of the response that confirmed that the waiter is first.
    pub(crate) header: ResponseHeader,
}

impl<R: ReplicaApi> WaitQueues<R> {
    /// Waiters run in `tasks`, and fail when `shutdown` is cancelled.
    pub(crate) fn new(
        kv: Kv<R>,
        lease: Arc<Lease<R>>,
        watch: Arc<Watch<R>>,
        shutdown: CancellationToken,
        tasks: TaskTracker,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(WAITERS_MAX));
        Self {
            kv,
            lease,
            watch,
            permits,
            shutdown,
            tasks,
        }
    }

    /// Joins the queue and waits to be first. A task does this, and deletes the key if the call is dropped.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        mut metadata: MetadataMap,
        waiter: Waiter,
    ) -> Result<Acquired, Status> {
        // A request id names one write, and a waiter can make several.
        metadata.remove(crate::proxy::REQUEST_ID_HEADER);
        let permit = self.try_permit()?;
        let cancelled = CancellationToken::new();
        let _cancel_on_drop = cancelled.clone().drop_guard();
        let queues = Arc::clone(self);
        let task = self.tasks.spawn(quorate_host::request::inherit(async move {
            let acquired = queues.enqueue_and_wait(&metadata, waiter, &cancelled).await;
            drop(permit);
            acquired
        }));
        task.await.unwrap_or_else(|_| Err(error::stopped()))
    }

    async fn enqueue_and_wait(
        &self,
        metadata: &MetadataMap,
        waiter: Waiter,
        cancelled: &CancellationToken,
    ) -> Result<Acquired, Status> {
        // Start the timer first, because the time to write the key counts too.
        let timed_out = sleep_or_pend(grpc_timeout(metadata));
        let (lease, is_new_lease) = self.lease_or_grant(metadata, waiter.lease).await?;
        // Once the key is in the queue, an old token must neither fail the wait nor leave the key behind.
        let admitted = self.admitted(metadata);
        let mut ended = pin!(async {
            tokio::select! {
                biased;
                () = cancelled.cancelled() => Status::cancelled("context canceled"),
                () = self.shutdown.cancelled() => error::stopped(),
                () = timed_out => error::deadline_exceeded(),
            }
        });
        let mut withdrawal = None;
        let attempt = async {
            // No write is interrupted, because only its response tells how to undo it.
            let (entry, enqueued, written_at) = loop {
                let (entry, enqueued) = self.enqueue(metadata, &waiter, lease).await?;
                let Some(adoption) = enqueued.adoption(&entry, waiter.value.as_ref(), lease) else {
                    let written_at = enqueued.written_at();
                    break (entry, enqueued, written_at);
                };
                // An abandoned call that arrives after its retry leaves the key to the retry.
                if let Some(status) = ended.as_mut().now_or_never() {
                    return Err(status);
                }
                let adopted = self.txn(&admitted, adoption).await?;
                if adopted.succeeded {
                    break (entry, enqueued, adopted.header.map(|header| header.revision));
                }
            };
            withdrawal = written_at.map(|revision| entry.withdraw(revision));
            let wait = async {
                if enqueued.is_first {
                    Ok(enqueued.header)
                } else {
                    self.wait_until_first(&admitted, &entry).await
                }
            };
            let header = tokio::select! {
                biased;
                status = &mut ended => return Err(status),
                confirmed = wait => confirmed?,
            };
            Ok(Acquired {
                entry,
                lease,
                enqueue_header: enqueued.header,
                header,
            })
        };
        let acquired = attempt.await;
        if acquired.is_err() {
            let metadata = if withdrawal.is_some() { &admitted } else { metadata };
            self.clean_up(metadata, withdrawal, is_new_lease.then_some(lease))
                .await;
        }
        acquired
    }

    /// Returns `lease`, or grants a new lease for [`NO_LEASE`]. The flag is true for a new lease.
    pub(crate) async fn lease_or_grant(
        &self,
        metadata: &MetadataMap,
        lease: i64,
    ) -> Result<(i64, bool), Status> {
        if lease != NO_LEASE {
            return Ok((lease, false));
        }
        let request = LeaseGrantRequest {
            ttl: LEASE_TTL_S,
            id: 0,
        };
        let mut request = request_with(metadata, request);
        // Remove the proxy's request id: it is meant for the write of the candidate's key, not for this grant.
        request.metadata_mut().remove(crate::proxy::REQUEST_ID_HEADER);
        let granted = self.lease.lease_grant(request).await;
        let granted = granted.map_err(error::from_internal_call)?;
        Ok((granted.into_inner().id, true))
    }

    async fn enqueue(
        &self,
        metadata: &MetadataMap,
        waiter: &Waiter,
        lease: i64,
    ) -> Result<(QueueEntry, Enqueued), Status> {
        let queue = Queue::of(&waiter.name);
        let (key, value) = (queue.key(lease), waiter.value.clone().unwrap_or_default());
        let response = self.txn(metadata, queue.enqueue(&key, &value, lease)).await?;
        let enqueued = Enqueued::of(response).ok_or_else(error::unexpected_reply)?;
        let entry = QueueEntry {
            queue,
            key,
            create_revision: enqueued.create_revision,
        };
        Ok((entry, enqueued))
    }

    /// Waits until the waiter is first. Returns the header of a linearizable read that finds its key.
    async fn wait_until_first(
        &self,
        metadata: &MetadataMap,
        entry: &QueueEntry,
    ) -> Result<ResponseHeader, Status> {
        let mut notifier = self.watch.key_notifier()?;
        notifier.subscribe(&entry.key)?;
        let mut watched: Option<Bytes> = None;
        loop {
            // Read the state after subscribing, so that no later change is missed.
            // The view of the state (`local_image`) is dropped at once, and not held while waiting.
            let position = entry.position_in(&self.kv.replica.local_image()?);
            match position.map_err(error::rejected)? {
                QueuePosition::KeyDeleted => {
                    return Err(error::concurrency(ConcurrencyError::SessionExpired));
                }
                QueuePosition::First => break,
                QueuePosition::Behind(predecessor) if watched.as_ref() == Some(&predecessor) => {
                    notifier.changed().await
                }
                QueuePosition::Behind(predecessor) => {
                    if let Some(previous) = watched.take() {
                        notifier.unsubscribe(&previous);
                    }
                    notifier.subscribe(&predecessor)?;
                    watched = Some(predecessor);
                }
            }
        }
        let response = self.range(metadata, entry.read()).await?;
        entry
            .header_if_queued(&response)
            .ok_or_else(|| error::concurrency(ConcurrencyError::SessionExpired))
    }

    /// After a failure, revokes the lease that was granted for the waiter or, without one, deletes its key.
    async fn clean_up(&self, metadata: &MetadataMap, withdrawal: Option<TxnRequest>, lease: Option<i64>) {
        let cleanup = async {
            match (lease, withdrawal) {
                // Revoking the lease deletes its keys.
                (Some(id), _) => {
                    let request = request_with(metadata, LeaseRevokeRequest { id });
                    self.lease.lease_revoke(request).await.map(drop)
                }
                (None, Some(withdrawal)) => self.txn(metadata, withdrawal).await.map(drop),
                (None, None) => Ok(()),
            }
        };
        match timeout(CLEANUP_TIMEOUT, cleanup).await {
            Ok(Ok(())) => {}
            Ok(Err(status)) => {
                tracing::debug!(%status, "could not delete a waiter's key; it stays until its lease ends")
            }
            Err(_) => tracing::debug!("timed out deleting a waiter's key; it stays until its lease ends"),
        }
    }

    /// Replaces the value of a waiter's key, if the key still has the same create revision.
    pub(crate) async fn proclaim(
        &self,
        metadata: &MetadataMap,
        entry: &QueueEntry,
        value: &Bytes,
        lease: i64,
    ) -> Result<Option<ResponseHeader>, Status> {
        let response = self.txn(metadata, entry.proclaim(value, lease)).await?;
        if response.succeeded {
            Ok(response.header)
        } else {
            Err(error::concurrency(ConcurrencyError::NotLeader))
        }
    }

    pub(crate) async fn txn(
        &self,
        metadata: &MetadataMap,
        request: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        into_message(self.kv.txn(request_with(metadata, request)).await)
    }

    pub(crate) async fn range(
        &self,
        metadata: &MetadataMap,
        request: RangeRequest,
    ) -> Result<RangeResponse, Status> {
        into_message(self.kv.range(request_with(metadata, request)).await)
    }

    pub(crate) async fn delete(
        &self,
        metadata: &MetadataMap,
        key: Bytes,
    ) -> Result<DeleteRangeResponse, Status> {
        let request = DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        };
        into_message(self.kv.delete_range(request_with(metadata, request)).await)
    }

    /// See [`crate::auth::AuthGuard::admitted`].
    pub(crate) fn admitted(&self, metadata: &MetadataMap) -> MetadataMap {
        self.kv.guard.admitted(metadata)
    }

    /// Takes one of the permits that bound the number of waiters and election observers.
    pub(crate) fn try_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        permit.map_err(|_| error::too_many_requests())
    }
}

fn request_with<T>(metadata: &MetadataMap, request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().clone_from(metadata);
    request
}

fn into_message<T>(result: Result<Response<T>, Status>) -> Result<T, Status> {
    result
        .map(Response::into_inner)
        .map_err(error::from_internal_call)
}

/// Not an `async fn`, so that the deadline is computed at once, and not at the first poll.
fn sleep_or_pend(duration: Option<Duration>) -> impl Future<Output = ()> {
    let timer = duration.map(sleep);
    async move {
        match timer {
            Some(timer) => timer.await,
            None => std::future::pending().await,
        }
    }
}
