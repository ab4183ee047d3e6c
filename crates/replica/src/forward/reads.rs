//! Reads at a replica that does not lead: one question to the leader, shared by all the reads that wait.
//!
//! Promises: a read that passes waited for a question that began after the read arrived, and for what the answer names to be
//! applied here, so its state includes everything acknowledged anywhere before the read. One question is in flight at a
//! time; reads that arrive meanwhile share the next ([`crate::rounds`]). While nobody leads, reads are held until their deadline.
//!
//! Left out on purpose: proving that the leader leads, which it does with this replica's vote ([`crate::vouch`]) or by its own barrier
//! ([`crate::barrier`]). When this replica itself comes to lead, that is whom it asks.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::limits::READS_WAITING_MAX;
use quorate_types::{Index, Member, NodeId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::verdict::given_up;
use super::writes::{deposed, other};
use crate::barrier::Barrier;
use crate::leadership::Leadership;
use crate::peer::client::Peers;
use crate::peer::exchange::Exchange;
use crate::peer::{forwarded, wire};
use crate::published::Published;
use crate::rounds::{Rounds, Waiting, rounds};
use crate::unavailable::Unavailable;
use crate::vouch::voted_for;

/// A leader that does not answer for this long is asked again: the readers may have given up meanwhile.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// While nobody leads, waiting reads look again at least this often.
const HOLD_RECHECK: Duration = Duration::from_millis(5);
/// Rounds that wait for their index to be applied here; a further question waits for one of them.
const ROUNDS_MAX: usize = 256;

/// What there is too much of when no more can wait.
const READS: &str = "too many pending reads";

type Passed = oneshot::Sender<Index>;
type Questions = Exchange<wire::ReadIndexRequest, wire::ReadIndexResponse>;

/// Lets reads pass; cheap to clone.
#[derive(Clone)]
pub(super) struct Reads {
    waiting: Waiting<Passed>,
    room: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

/// The task that asks.
pub(super) struct ReadsTask {
    pub(super) me: NodeId,
    pub(super) barrier: Barrier,
    pub(super) published: Published,
    pub(super) peers: Arc<Peers>,
    /// Has this replica's vote.
    pub(super) store: Arc<dyn Store>,
    pub(super) members: watch::Receiver<Vec<Member>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) waiting: Rounds<Passed>,
}

impl Reads {
    /// The handle, and what its task listens to.
    pub(super) fn new(leadership: watch::Receiver<Leadership>) -> (Self, Rounds<Passed>) {
        let (waiting, rounds) = rounds(READS_WAITING_MAX, READS);
        let reads = Self {
            waiting,
            room: Arc::new(Semaphore::new(READS_WAITING_MAX)),
            leadership,
        };
        (reads, rounds)
    }

    /// Waits until this replica's state includes everything acknowledged before this call; gives an index that it has reached by then.
    pub(super) async fn pass(&self, deadline: Instant) -> Result<Index, Unavailable> {
        let full = |_| Unavailable::Overloaded { what: READS };
        let _place = self.room.try_acquire().map_err(full)?;
        let (passed, passes) = oneshot::channel();
        self.waiting.join(passed)?;
        match timeout_at(deadline, passes).await {
            Ok(Ok(index)) => Ok(index),
            Ok(Err(_)) => Err(Unavailable::Stopped),
            Err(_) => Err(given_up(false, &self.leadership.borrow())),
        }
    }
}

impl ReadsTask {
    /// Asks until `stop`.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut settling = JoinSet::new();
        let mut leader = Exchange::default();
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
                settling.spawn(settle(self.published.clone(), index, round));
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
            let passage = self.barrier.pass(Instant::now() + ASK_TIMEOUT).await;
            return passage.ok().map(|passage| passage.index);
        }
        let (_, peer) = other(leader, &self.members.borrow(), &self.peers)?;
        let question = wire::ReadIndexRequest {
            patience_ms: forwarded::to_patience(ASK_TIMEOUT),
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
        let said = answer.and_then(forwarded::from_read_index);
        match said {
            Ok(Ok(said)) => said.heed(voted_for(&*self.store)),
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
async fn settle(published: Published, index: Index, round: Vec<Passed>) {
    published.reached(index).await;
    for passed in round {
        // The reader may have given up.
        let _ = passed.send(index);
    }
}
