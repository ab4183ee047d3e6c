//! Reads at a follower: one request to the leader for the read index of all waiting reads.
//!
//! While there is no leader, reads wait until their deadline. If this replica becomes the leader, they use
//! its own [`ReadBarrier`].

use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::limits::READS_WAITING_MAX;
use quorate_types::{Index, Member, NodeId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::barrier::ReadBarrier;
use super::two_node::saved_vote;
use super::vote_dependent::decode_read_index;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::wire;
use crate::requests::batcher::{BatchQueue, BatchReceiver, batch_queue};
use crate::requests::messages;
use crate::requests::routing::{connection_to, deadline_error, wait_until_deposed};
use crate::state::applied::AppliedState;

/// A request to the leader is retried after this time, unless its readers have given up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// While there is no leader, waiting reads are retried at least this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The limit on rounds (batches of reads) that wait for their index to be applied. Further rounds wait.
const ROUNDS_MAX: usize = 256;

const OVERLOADED: &str = "too many pending reads";

type Waiter = oneshot::Sender<Index>;
type ReadIndexStream = CallStream<wire::ReadIndexRequest, wire::ReadIndexResponse>;

/// Queues a follower's linearizable reads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadForwarder {
    waiting: BatchQueue<Waiter>,
    permits: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

pub(crate) struct ReadForwarderTask {
    pub(crate) me: NodeId,
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) peers: Arc<Peers>,
    /// Used to read this replica's saved vote.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) waiting: BatchReceiver<Waiter>,
}

impl ReadForwarder {
    pub(crate) fn new(leadership: watch::Receiver<Leadership>) -> (Self, BatchReceiver<Waiter>) {
        let (waiting, batch_queue) = batch_queue(READS_WAITING_MAX, OVERLOADED);
        let reads = Self {
            waiting,
            permits: Arc::new(Semaphore::new(READS_WAITING_MAX)),
            leadership,
        };
        (reads, batch_queue)
    }

    /// Waits until this replica's state includes every write acknowledged before this call. Returns an index
    /// that it has applied by then.
    pub(crate) async fn wait(&self, deadline: Instant) -> Result<Index, Unavailable> {
        let full = |_| Unavailable::Overloaded { what: OVERLOADED };
        let _permit = self.permits.try_acquire().map_err(full)?;
        let (waiter, receiver) = oneshot::channel();
        self.waiting.push(waiter)?;
        match timeout_at(deadline, receiver).await {
            Ok(Ok(index)) => Ok(index),
            Ok(Err(_)) => Err(Unavailable::Stopped),
            // `false`: a read has no effect, so its outcome is never unknown.
            Err(_) => Err(deadline_error(false, &self.leadership.borrow())),
        }
    }
}

impl ReadForwarderTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut applying = JoinSet::new();
        let mut stream = CallStream::default();
        loop {
            let mut round = tokio::select! {
                round = self.waiting.next(), if applying.len() < ROUNDS_MAX => round,
                Some(_) = applying.join_next() => continue,
                () = stop.cancelled() => break,
            };
            let index = tokio::select! {
                index = self.confirm(&mut stream, &mut round) => index,
                () = stop.cancelled() => break,
            };
            let Some(index) = index else { continue };
            if self.applied_state.has_applied(index) {
                respond(index, round);
            } else {
                let applied_state = self.applied_state.clone();
                applying.spawn(async move {
                    applied_state.wait_applied(index).await;
                    respond(index, round);
                });
            }
        }
        applying.shutdown().await;
    }

    /// Retries until a leader returns a read index. Returns `None` if all readers in `round` have given up.
    async fn confirm(&mut self, stream: &mut ReadIndexStream, round: &mut Vec<Waiter>) -> Option<Index> {
        loop {
            let leadership = self.leadership.borrow_and_update().clone();
            if let Some(index) = self.request_index(stream, &leadership).await {
                return Some(index);
            }
            // Reads that arrived meanwhile can join, because the next attempt begins after them.
            self.waiting.drain_into(round);
            round.retain(|waiter| !waiter.is_closed());
            if round.is_empty() {
                return None;
            }
            let _ = timeout(RETRY_INTERVAL, self.leadership.changed()).await;
        }
    }

    async fn request_index(&self, stream: &mut ReadIndexStream, leadership: &Leadership) -> Option<Index> {
        let leader = leadership.leader.as_ref()?.node;
        if leader == self.me {
            let confirmed = self.barrier.wait(Instant::now() + REQUEST_TIMEOUT).await;
            return confirmed.ok().map(|confirmed| confirmed.index);
        }
        let (_, peer) = connection_to(leader, &self.members.borrow(), &self.peers)?;
        let message = wire::ReadIndexRequest {
            patience_ms: messages::to_timeout_ms(REQUEST_TIMEOUT),
            // Lets the leader skip its heartbeat round if it forms a majority with this follower, which
            // must then check that its own vote is still for that leader.
            vouches: true,
        };
        let mut changes = self.leadership.clone();
        let mut client = peer.forwarding_client();
        let call = |request| async move { client.read_index(request).await };
        let response = tokio::select! {
            biased;
            response = timeout(REQUEST_TIMEOUT, stream.call(&peer, message, call)) => response.ok()?,
            () = wait_until_deposed(&mut changes, leader) => return None,
        };
        let result = response.and_then(decode_read_index);
        match result {
            Ok(Ok(index)) => index.confirm_with(saved_vote(&*self.store)),
            Ok(Err(why)) => {
                tracing::debug!(%why, "the leader did not return a read index");
                None
            }
            Err(status) => {
                tracing::debug!(%status, "could not request a read index from the leader");
                None
            }
        }
    }
}

/// Releases the reads of `round`. `index` must be applied locally.
fn respond(index: Index, round: Vec<Waiter>) {
    for waiter in round {
        let _ = waiter.send(index);
    }
}
