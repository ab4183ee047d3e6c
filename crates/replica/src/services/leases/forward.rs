//! Sends renewals and other lease requests to the leader in batches, from any replica.
//!
//! One call is in flight at a time. Requests are idempotent, so they are repeated until a leader responds or the caller
//! gives up. A response is confirmed in the same way as a read.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::limits::LEASE_QUESTIONS_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::kv::{KvLeaseService, KvLeaseTime, LeaseRequest, LeaseStatus};
use super::lease_messages as convert;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::client::Peers;
use crate::consensus::transport::wire;
use crate::requests::batcher::{BatchQueue, Batches, batch_queue};
use crate::requests::read_index::conditional::Conditional;
use crate::requests::read_index::two_node::voted_for;
use crate::requests::routing::{connection_to, deadline_error, deposed};

/// A leader that does not answer for this long is asked again: the callers may have given up meanwhile.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// While nobody leads, or a lease is about to end, look again at least this often.
const RECHECK: Duration = Duration::from_millis(5);

/// What there is too much of when no more can wait.
const QUESTIONS: &str = "too many pending lease requests";

struct Asked {
    question: LeaseRequest,
    /// `None`: there is no such lease.
    said: oneshot::Sender<Option<KvLeaseTime>>,
}

/// Takes questions; cheap to clone.
#[derive(Clone)]
pub(crate) struct ForwardedLeases {
    waiting: BatchQueue<Asked>,
    room: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

/// The task that asks.
pub(crate) struct ForwardedLeasesTask {
    pub(crate) me: NodeId,
    pub(crate) clocks: KvLeaseService,
    pub(crate) peers: Arc<Peers>,
    /// Has this replica's vote.
    store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    waiting: Batches<Asked>,
    questions: CallStream<wire::AskLeasesRequest, wire::AskLeasesResponse>,
}

impl ForwardedLeases {
    /// The handle, and the task behind it.
    pub(crate) fn new(
        me: NodeId,
        clocks: KvLeaseService,
        peers: Arc<Peers>,
        store: Arc<dyn Store>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, ForwardedLeasesTask) {
        let (waiting, batch_queue) = batch_queue(LEASE_QUESTIONS_MAX, QUESTIONS);
        let leases = Self {
            waiting,
            room: Arc::new(Semaphore::new(LEASE_QUESTIONS_MAX)),
            leadership: leadership.clone(),
        };
        let task = ForwardedLeasesTask {
            me,
            clocks,
            peers,
            store,
            members,
            leadership,
            waiting: batch_queue,
            questions: CallStream::default(),
        };
        (leases, task)
    }

    /// Asks; `None` when there is no such lease.
    pub(crate) async fn ask(
        &self,
        question: LeaseRequest,
        deadline: Instant,
    ) -> Result<Option<KvLeaseTime>, Unavailable> {
        let full = |_| Unavailable::Overloaded { what: QUESTIONS };
        let _place = self.room.try_acquire().map_err(full)?;
        let (said, hears) = oneshot::channel();
        let asked = Asked { question, said };
        self.waiting.join(asked)?;
        match timeout_at(deadline, hears).await {
            Ok(Ok(said)) => Ok(said),
            Ok(Err(_)) => Err(Unavailable::Stopped),
            Err(_) => Err(deadline_error(false, &self.leadership.borrow())),
        }
    }
}

impl ForwardedLeasesTask {
    /// Asks until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut round = Vec::new();
        loop {
            if round.is_empty() {
                round = tokio::select! {
                    round = self.waiting.next() => round,
                    () = stop.cancelled() => return,
                };
            } else {
                // Questions that came meanwhile ride along.
                self.waiting.add_to(&mut round);
            }
            round.retain(|waiting| !waiting.said.is_closed());
            tokio::select! {
                () = self.turn(&mut round) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// One call; what it leaves in `round` is to be asked again.
    async fn turn(&mut self, round: &mut Vec<Asked>) {
        if round.is_empty() {
            return;
        }
        let leadership = self.leadership.borrow_and_update().clone();
        let asked = round.len().min(convert::QUESTIONS_PER_CALL_MAX);
        let questions: Vec<_> = round[..asked].iter().map(|waiting| waiting.question).collect();
        let Some(said) = self.ask(&leadership, questions).await else {
            let _ = timeout(RECHECK, self.leadership.changed()).await;
            return;
        };
        let mut again = Vec::new();
        for (waiting, said) in round.drain(..asked).zip(said) {
            let said = match said {
                LeaseStatus::Absent => None,
                LeaseStatus::Lives(time) => Some(time),
                LeaseStatus::Expiring => {
                    again.push(waiting);
                    continue;
                }
            };
            // The caller may have given up.
            let _ = waiting.said.send(said);
        }
        let only_expiring = round.is_empty() && !again.is_empty();
        round.append(&mut again);
        if only_expiring {
            sleep(RECHECK).await;
        }
    }

    /// One call. `None` when there is no answer to it.
    async fn ask(
        &mut self,
        leadership: &Leadership,
        questions: Vec<LeaseRequest>,
    ) -> Option<Vec<LeaseStatus>> {
        let leader = leadership.leader.as_ref()?.node;
        let count = questions.len();
        let said = if leader == self.me {
            let said = self.clocks.ask(&questions, Instant::now() + ASK_TIMEOUT).await;
            let proven = |said| Conditional {
                said,
                if_follows: None,
            };
            Ok(said.map(proven))
        } else {
            let (_, peer) = connection_to(leader, &self.members.borrow(), &self.peers)?;
            let asked = convert::to_questions(&questions, ASK_TIMEOUT);
            let mut now = self.leadership.clone();
            let mut client = peer.forwarding();
            let call = |request| async move { client.ask_leases(request).await };
            let answer = tokio::select! {
                biased;
                answer = timeout(ASK_TIMEOUT, self.questions.ask(&peer, asked, call)) => answer.ok()?,
                () = deposed(&mut now, leader) => return None,
            };
            answer.and_then(convert::from_said)
        };
        match said {
            Ok(Ok(conditional)) if conditional.said.len() == count => {
                conditional.check(voted_for(&*self.store))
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
