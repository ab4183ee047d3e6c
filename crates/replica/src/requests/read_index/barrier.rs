//! The leader's read barrier: one follower's vote, or a round of heartbeats, confirms all waiting reads.
//!
//! Reads wait through an election until their deadline, unless another replica is known to lead. They also
//! wait while the feature level is too low to serve.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_types::limits::READS_WAITING_MAX;
use quorate_types::{Index, Term};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::two_node::TwoNodeReadIndex;
use super::vote_check::VoteCheck;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::{Consensus, ReadIndexError};
use crate::requests::batcher::{BatchQueue, BatchReceiver, batch_queue};
use crate::state::applied::AppliedState;

/// While there is no leader, waiting reads are retried at least this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

type Waiter = oneshot::Sender<Result<ConfirmedIndex, Unavailable>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConfirmedIndex {
    /// The term in which this replica led.
    pub(crate) term: Term,
    /// Any replica that has applied this index can serve the reads that waited for the barrier.
    pub(crate) index: Index,
}

#[derive(Clone)]
pub(crate) struct ReadBarrier {
    waiting: BatchQueue<Waiter>,
    leadership: watch::Receiver<Leadership>,
}

impl ReadBarrier {
    pub(crate) fn new(
        consensus: Consensus,
        two_node: Arc<TwoNodeReadIndex>,
        applied_state: AppliedState,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, ReadBarrierTask) {
        let (waiting, batch_queue) = batch_queue(READS_WAITING_MAX, "too many pending reads");
        let barrier = Self {
            waiting,
            leadership: leadership.clone(),
        };
        (
            barrier,
            ReadBarrierTask {
                vote_check: VoteCheck::new(consensus.clone(), two_node),
                consensus,
                applied_state,
                leadership,
                waiting: batch_queue,
            },
        )
    }

    /// Waits until a majority has confirmed this replica's leadership at some time after this call, and the
    /// entries committed by then are applied.
    pub(crate) async fn wait(&self, deadline: Instant) -> Result<ConfirmedIndex, Unavailable> {
        let (waiter, outcome) = oneshot::channel();
        self.waiting.push(waiter)?;
        match timeout_at(deadline, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(Unavailable::Stopped),
            Err(_) => {
                let leadership = self.leadership.borrow();
                if leadership.is_me {
                    Err(Unavailable::TimedOut)
                } else {
                    Err(Unavailable::not_leader(&leadership))
                }
            }
        }
    }
}

/// The task that runs the rounds.
pub(crate) struct ReadBarrierTask {
    consensus: Consensus,
    vote_check: VoteCheck,
    applied_state: AppliedState,
    leadership: watch::Receiver<Leadership>,
    waiting: BatchReceiver<Waiter>,
}

impl ReadBarrierTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            let mut round = tokio::select! {
                round = self.waiting.next() => round,
                () = stop.cancelled() => return,
            };
            let outcome = tokio::select! {
                outcome = self.confirm(&mut round) => outcome,
                () = stop.cancelled() => Err(Unavailable::Stopped),
            };
            for waiter in round {
                let _ = waiter.send(outcome.clone());
            }
        }
    }

    /// Confirms leadership for the reads in `round`, retrying through an election until they all give up.
    async fn confirm(&mut self, round: &mut Vec<Waiter>) -> Result<ConfirmedIndex, Unavailable> {
        loop {
            // Checked first, so that the read index includes the entry that has raised the level.
            let can_serve = self.applied_state.can_serve();
            let is_not_leader = match self.read_index().await {
                Ok((term, index)) if can_serve => return Ok(ConfirmedIndex { term, index }),
                Err(ReadIndexError::Stopped) => return Err(Unavailable::Stopped),
                Err(ReadIndexError::NotLeader) => true,
                Ok(_) | Err(ReadIndexError::NoQuorum) => false,
            };
            let leadership = self.leadership.borrow_and_update().clone();
            let leader = leadership.leader.as_ref();
            let another_leads = leader.is_some_and(|leader| leader.node != self.consensus.me);
            if (is_not_leader && another_leads) || *self.consensus.isolated.borrow() {
                return Err(Unavailable::not_leader(&leadership));
            }
            // Reads that arrived meanwhile can join, because the next attempt begins after them.
            self.waiting.drain_into(round);
            round.retain(|waiter| !waiter.is_closed());
            if round.is_empty() {
                return Err(Unavailable::TimedOut);
            }
            let _ = timeout(RETRY_INTERVAL, self.leadership.changed()).await;
        }
    }

    /// One attempt. Heartbeats go to all followers as soon as the nearest one fails or is overdue, and the
    /// first confirmation counts.
    async fn read_index(&mut self) -> Result<(Term, Index), ReadIndexError> {
        let mut heartbeats = pin!(self.consensus.read_index());
        let is_serving = self.leadership.borrow().serving;
        let Some((follower, overdue)) = self.vote_check.nearest_follower().filter(|_| is_serving) else {
            return heartbeats.await;
        };
        let mut vote = pin!(self.vote_check.confirm(follower));
        let confirmed = match timeout(overdue, &mut vote).await {
            Ok(confirmed) => confirmed,
            Err(_) => tokio::select! {
                biased;
                confirmed = vote => confirmed,
                confirmed = &mut heartbeats => return confirmed,
            },
        };
        let Some((term, index)) = confirmed else {
            return heartbeats.await;
        };
        self.applied_state.wait_applied(index).await;
        Ok((term, index))
    }
}
