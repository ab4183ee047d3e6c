//! Sends renewals and other lease requests to the leader in batches, from any replica.
//!
//! One call is in flight at a time. Requests are idempotent, so they are repeated until a leader responds or
//! the caller gives up. Leadership is confirmed for each response, as for a linearizable read.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::limits::LEASE_REQUESTS_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::kv::KvLeaseService;
use super::lease_messages as convert;
use super::request::{KvLeaseTime, LeaseRequest, LeaseStatus};
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::wire;
use crate::requests::batcher::{BatchQueue, BatchReceiver, batch_queue};
use crate::requests::read_index::two_node::saved_vote;
use crate::requests::read_index::vote_dependent::VoteDependent;
use crate::requests::routing::{connection_to, deadline_error, wait_until_deposed};

/// A request to the leader is retried after this time, unless its callers have given up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a retry, while there is no leader or a lease is expiring.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

const OVERLOADED: &str = "too many pending lease requests";

struct Queued {
    request: LeaseRequest,
    sender: oneshot::Sender<LeaseStatus>,
}

#[derive(Clone)]
pub(crate) struct LeaseForwarder {
    waiting: BatchQueue<Queued>,
    permits: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

pub(crate) struct LeaseForwarderTask {
    pub(crate) me: NodeId,
    pub(crate) service: KvLeaseService,
    pub(crate) peers: Arc<Peers>,
    /// Holds this replica's vote. Some responses are valid only while that vote is for the responding leader.
    store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    waiting: BatchReceiver<Queued>,
    stream: CallStream<wire::AskLeasesRequest, wire::AskLeasesResponse>,
}

impl LeaseForwarder {
    pub(crate) fn new(
        me: NodeId,
        service: KvLeaseService,
        peers: Arc<Peers>,
        store: Arc<dyn Store>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, LeaseForwarderTask) {
        let (waiting, batch_queue) = batch_queue(LEASE_REQUESTS_MAX, OVERLOADED);
        let leases = Self {
            waiting,
            permits: Arc::new(Semaphore::new(LEASE_REQUESTS_MAX)),
            leadership: leadership.clone(),
        };
        let task = LeaseForwarderTask {
            me,
            service,
            peers,
            store,
            members,
            leadership,
            waiting: batch_queue,
            stream: CallStream::default(),
        };
        (leases, task)
    }

    /// Sends `request` to the leader. Returns `None` if the lease does not exist.
    pub(crate) async fn call(
        &self,
        request: LeaseRequest,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        Ok(match self.status(request, deadline).await? {
            LeaseStatus::Alive(time) | LeaseStatus::Awaited(time) => Some(time),
            _ => None,
        })
    }

    /// Sends `request` to the leader. Never returns [`LeaseStatus::Expiring`].
    pub(crate) async fn status(
        &self,
        request: LeaseRequest,
        deadline: Instant,
    ) -> Result<LeaseStatus, Unavailable> {
        let full = |_| Unavailable::Overloaded { what: OVERLOADED };
        let _permit = self.permits.try_acquire().map_err(full)?;
        let (sender, receiver) = oneshot::channel();
        let queued = Queued { request, sender };
        self.waiting.push(queued)?;
        match timeout_at(deadline, receiver).await {
            Ok(Ok(status)) => Ok(status),
            Ok(Err(_)) => Err(Unavailable::Stopped),
            Err(_) => Err(deadline_error(false, &self.leadership.borrow())),
        }
    }
}

impl LeaseForwarderTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut batch = Vec::new();
        loop {
            if batch.is_empty() {
                batch = tokio::select! {
                    batch = self.waiting.next() => batch,
                    () = stop.cancelled() => return,
                };
            } else {
                self.waiting.drain_into(&mut batch);
            }
            batch.retain(|waiting| !waiting.sender.is_closed());
            tokio::select! {
                () = self.send_batch(&mut batch) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Sends one batch to the leader. Requests that are unsent or must be retried remain in `batch`.
    async fn send_batch(&mut self, batch: &mut Vec<Queued>) {
        if batch.is_empty() {
            return;
        }
        let leadership = self.leadership.borrow_and_update().clone();
        let count = batch.len().min(convert::REQUESTS_PER_CALL_MAX);
        let requests: Vec<_> = batch[..count].iter().map(|waiting| waiting.request).collect();
        let Some(statuses) = self.call(&leadership, requests).await else {
            let _ = timeout(RETRY_PAUSE, self.leadership.changed()).await;
            return;
        };
        let mut retry = Vec::new();
        for (waiting, status) in batch.drain(..count).zip(statuses) {
            if status == LeaseStatus::Expiring {
                // The leader has proposed the expiry. Ask again until that proposal is decided.
                retry.push(waiting);
            } else {
                let _ = waiting.sender.send(status);
            }
        }
        let only_expiring = batch.is_empty() && !retry.is_empty();
        batch.append(&mut retry);
        if only_expiring {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes one call to the leader. Returns `None` on failure.
    async fn call(
        &mut self,
        leadership: &Leadership,
        requests: Vec<LeaseRequest>,
    ) -> Option<Vec<LeaseStatus>> {
        let leader = leadership.leader.as_ref()?.node;
        let count = requests.len();
        let result = if leader == self.me {
            let result = self
                .service
                .call(&requests, Instant::now() + REQUEST_TIMEOUT)
                .await;
            let confirmed = |value| VoteDependent {
                value,
                required_vote: None,
            };
            Ok(result.map(confirmed))
        } else {
            let (_, peer) = connection_to(leader, &self.members.borrow(), &self.peers)?;
            let message = convert::encode_requests(&requests, REQUEST_TIMEOUT);
            let mut changes = self.leadership.clone();
            let mut client = peer.forwarding_client();
            let call = |request| async move { client.ask_leases(request).await };
            let response = tokio::select! {
                biased;
                response = timeout(REQUEST_TIMEOUT, self.stream.call(&peer, message, call)) => response.ok()?,
                () = wait_until_deposed(&mut changes, leader) => return None,
            };
            response.and_then(convert::decode_statuses)
        };
        match result {
            Ok(Ok(conditional)) if conditional.value.len() == count => {
                conditional.confirm_with(saved_vote(&*self.store))
            }
            Ok(Ok(_)) => {
                tracing::warn!("the leader returned the wrong number of lease results");
                None
            }
            Ok(Err(why)) => {
                tracing::debug!(%why, "the leader could not serve a forwarded lease request");
                None
            }
            Err(status) => {
                tracing::debug!(%status, "could not forward a lease request to the leader");
                None
            }
        }
    }
}
