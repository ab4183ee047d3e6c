//! Reads at a follower: one request to the leader for the read index of all waiting reads.
//!
//! While there is no leader, reads are held until their deadline. If this replica becomes the leader, they use its barrier.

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
use super::conditional::from_read_index;
use super::two_node::voted_for;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::client::Peers;
use crate::consensus::transport::wire;
use crate::requests::batcher::{BatchQueue, Batches, batch_queue};
use crate::requests::messages;
use crate::requests::routing::{connection_to, deadline_error, deposed};
use crate::state::applied::AppliedState;

/// A leader that does not answer for this long is asked again: the readers may have given up meanwhile.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// While nobody leads, waiting reads look again at least this often.
const HOLD_RECHECK: Duration = Duration::from_millis(5);
/// Rounds that wait for their index to be applied here; a further question waits for one of them.
const ROUNDS_MAX: usize = 256;

/// What there is too much of when no more can wait.
const READS: &str = "too many pending reads";

type Passed = oneshot::Sender<Index>;
type Questions = CallStream<wire::ReadIndexRequest, wire::ReadIndexResponse>;

/// Lets reads pass; cheap to clone.
#[derive(Clone)]
pub(crate) struct ForwardedReads {
    waiting: BatchQueue<Passed>,
    room: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

/// The task that asks.
pub(crate) struct ForwardedReadsTask {
    pub(crate) me: NodeId,
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) peers: Arc<Peers>,
    /// Has this replica's vote.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) waiting: Batches<Passed>,
}

impl ForwardedReads {
    /// The handle, and what its task listens to.
    pub(crate) fn new(leadership: watch::Receiver<Leadership>) -> (Self, Batches<Passed>) {
        let (waiting, batch_queue) = batch_queue(READS_WAITING_MAX, READS);
        let reads = Self {
            waiting,
            room: Arc::new(Semaphore::new(READS_WAITING_MAX)),
            leadership,
        };
        (reads, batch_queue)
    }

    /// Waits until this replica's state includes everything acknowledged before this call; gives an index that it has reached by then.
    pub(crate) async fn pass(&self, deadline: Instant) -> Result<Index, Unavailable> {
        let full = |_| Unavailable::Overloaded { what: READS };
        let _place = self.room.try_acquire().map_err(full)?;
        let (passed, passes) = oneshot::channel();
        self.waiting.join(passed)?;
        match timeout_at(deadline, passes).await {
            Ok(Ok(index)) => Ok(index),
            Ok(Err(_)) => Err(Unavailable::Stopped),
            Err(_) => Err(deadline_error(false, &self.leadership.borrow())),
        }
    }
}

impl ForwardedReadsTask {
    /// Asks until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut settling = JoinSet::new();
        let mut leader = CallStream::default();
        loop {
            let mut round = tokio::select! {
                round = self.waiting.next(), if settling.len() < ROUNDS_MAX => round,
                Some(_) = settling.join_next() => continue,
                () = stop.cancelled() => break,
            };
            let index = tokio::select! {
                index = self.confirm(&mut leader, &mut round) => index,
                () = stop.cancelled() => break,
            };
            if let Some(index) = index {
                settling.spawn(settle(self.applied_state.clone(), index, round));
            }
        }
        settling.shutdown().await;
    }

    /// One round, repeated until somebody who leads has answered. `None` when all its readers have given up.
    async fn confirm(&mut self, leader: &mut Questions, round: &mut Vec<Passed>) -> Option<Index> {
        loop {
            let leadership = self.leadership.borrow_and_update().clone();
            if let Some(index) = self.ask(leader, &leadership).await {
                return Some(index);
            }
            // Reads that joined meanwhile may ride along: the next attempt begins after them, too.
            self.waiting.add_to(round);
            round.retain(|passed| !passed.is_closed());
            if round.is_empty() {
                return None;
            }
            let _ = timeout(HOLD_RECHECK, self.leadership.changed()).await;
        }
    }

    /// One question. `None` when there is no answer to it.
    async fn ask(&self, questions: &mut Questions, leadership: &Leadership) -> Option<Index> {
        let leader = leadership.leader.as_ref()?.node;
        if leader == self.me {
            let confirmed = self.barrier.pass(Instant::now() + ASK_TIMEOUT).await;
            return confirmed.ok().map(|confirmed| confirmed.index);
        }
        let (_, peer) = connection_to(leader, &self.members.borrow(), &self.peers)?;
        let question = wire::ReadIndexRequest {
            patience_ms: messages::to_patience(ASK_TIMEOUT),
            vouches: true,
        };
        let mut now = self.leadership.clone();
        let mut client = peer.forwarding();
        let call = |request| async move { client.read_index(request).await };
        let answer = tokio::select! {
            biased;
            answer = timeout(ASK_TIMEOUT, questions.ask(&peer, question, call)) => answer.ok()?,
            () = deposed(&mut now, leader) => return None,
        };
        let said = answer.and_then(from_read_index);
        match said {
            Ok(Ok(said)) => said.check(voted_for(&*self.store)),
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

/// Lets a round pass once its index is applied here.
async fn settle(applied_state: AppliedState, index: Index, round: Vec<Passed>) {
    applied_state.reached(index).await;
    for passed in round {
        // The reader may have given up.
        let _ = passed.send(index);
    }
}
