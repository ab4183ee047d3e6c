//! Proposals: from a command to its outcome, through the log.
//!
//! Promises: a command that was refused for size or load was never proposed; a proposal's outcome is either the
//! machine's answer or an [`Unavailable`] that says whether the command can have been executed. Concurrent proposals
//! are handed to Raft in batches ([`crate::pace`]), in the order in which they arrived. During an election, or while a fresh leader waits for
//! its first acknowledgement, or a new cluster for its features, proposals are held instead of failed, until their deadline.
//!
//! Left out on purpose: retries after an unknown outcome. Only the client can retry, with the same request id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::ReadyChunks;
use openraft::async_runtime::WatchReceiver;
use openraft::base::BoxStream;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::raft::WriteResult;
use openraft::type_config::alias::SerdeInstantOf;
use quorate_host::Clock;
use quorate_machine::{Command, Outcome, RequestId};
use quorate_types::limits::PROPOSALS_IN_FLIGHT_MAX;
use quorate_types::{Index, NodeId, Revision};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::leadership::Leadership;
use crate::metrics::Metrics;
use crate::pace::{Enough, Pace};
use crate::raft::types::{Applied, CommandBytes, Raft, TypeConfig};
use crate::room::Room;
use crate::rounds::{self, Rounds, rounds};
use crate::unavailable::Unavailable;

/// Proposals that go to Raft in one message. More concurrency than this does not make a flush cheaper.
const BATCH_MAX: usize = 1_024;
/// The log rests only until a batch has twice as many writes as it costs by itself. Waiting for all writers, of 64 or of 16, left the
/// processors idle for a third to a half of the time (benches/etcd-speed.md).
const ENOUGH: Enough = Enough {
    behind_others: BATCH_MAX,
    behind_none: 30,
    writers_min: 30,
};
/// What there is too much of when a proposal is refused for load.
const IN_FLIGHT: &str = "too many proposals in flight";
/// Batches whose outcomes are awaited at once; a further batch waits, and with it the proposals behind it.
const BATCHES_IN_FLIGHT_MAX: usize = 256;
/// While nobody leads, a held proposal looks again at least this often.
const HOLD_RECHECK: Duration = Duration::from_millis(2);

/// What a proposal gave.
#[derive(Debug, Clone)]
pub struct Decided {
    /// The machine's answer.
    pub outcome: Outcome,
    /// The metadata's revision after it.
    pub revision: Revision,
    /// Where the command stands in the log: a replica that has applied this index shows its effect.
    pub index: Index,
}

/// Takes proposals; cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: rounds::Waiting<Queued>,
    /// For what is not held.
    first: rounds::Waiting<Queued>,
    room: Room,
    /// True while this replica leads and no majority answers it.
    isolated: watch::Receiver<bool>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

struct Queued {
    entry: Bytes,
    deadline: Instant,
    outcome: oneshot::Sender<Result<Applied, Unavailable>>,
}

impl Queued {
    fn answer(self, outcome: Result<Applied, Unavailable>) {
        // Nobody listens any more when the caller gave up; the outcome stands all the same.
        let _ = self.outcome.send(outcome);
    }
}

type Results = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

impl Proposer {
    /// The handle and the task behind it.
    pub(crate) fn new(
        me: NodeId,
        raft: Raft,
        leadership: watch::Receiver<Leadership>,
        isolated: watch::Receiver<bool>,
        settled: watch::Receiver<bool>,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> (Self, ProposerTask) {
        let (queue, receiver) = rounds(PROPOSALS_IN_FLIGHT_MAX, IN_FLIGHT);
        let (first, first_receiver) = rounds(PROPOSALS_IN_FLIGHT_MAX, IN_FLIGHT);
        let proposer = Self {
            queue,
            first,
            room: Room::new(IN_FLIGHT),
            isolated,
            clock,
            metrics,
        };
        (
            proposer,
            ProposerTask {
                me,
                raft,
                leadership,
                settled,
                queue: receiver,
                first: first_receiver,
            },
        )
    }

    /// The same for what a new cluster does not hold: the raising of its level.
    pub(crate) fn unheld(&self) -> Self {
        Self {
            queue: self.first.clone(),
            ..self.clone()
        }
    }

    /// What a command that is proposed now is stamped with, Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    /// Proposes `command` and waits for its outcome.
    ///
    /// The command is stamped here, with the wall clock of now.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        request: Option<RequestId>,
        deadline: Instant,
    ) -> Result<Decided, Unavailable> {
        self.propose_entry(command.encode(self.clock.unix_ms(), request), deadline)
            .await
    }

    /// Proposes a command that this replica has encoded and stamped already.
    pub(crate) async fn propose_entry(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Decided, Unavailable> {
        let started = Instant::now();
        let decided = self.enqueue(entry, deadline).await;
        self.metrics.proposed(started.elapsed(), &decided);
        decided
    }

    async fn enqueue(&self, entry: Bytes, deadline: Instant) -> Result<Decided, Unavailable> {
        let _place = self.room.admit(entry.len())?;
        let (outcome, decided) = oneshot::channel();
        self.queue.join(Queued {
            entry,
            deadline,
            outcome,
        })?;
        let mut isolated = self.isolated.clone();
        let applied = tokio::select! {
            biased;
            decided = timeout_at(deadline, decided) => match decided {
                Ok(Ok(applied)) => applied?,
                Ok(Err(_)) | Err(_) => return Err(Unavailable::OutcomeUnknown),
            },
            // No majority answers: whoever has one may lead already, and the caller finds out sooner than we do.
            Ok(_) = isolated.wait_for(|isolated| *isolated) => return Err(Unavailable::OutcomeUnknown),
        };
        let outcome = applied.outcome.expect("the entry of a command has an outcome");
        Ok(Decided {
            outcome,
            revision: applied.revision,
            index: applied.index,
        })
    }
}

/// The task that hands proposals to Raft.
pub(crate) struct ProposerTask {
    me: NodeId,
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    /// False while the cluster is so new that its members have not agreed on their features.
    settled: watch::Receiver<bool>,
    queue: Rounds<Queued>,
    first: Rounds<Queued>,
}

impl ProposerTask {
    /// Proposes until `stop`; whoever waits for an outcome then has none.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut batches = JoinSet::new();
        let mut unanswered = 0;
        let mut pace = Pace::at_once(Instant::now());
        loop {
            let takes = batches.len() < BATCHES_IN_FLIGHT_MAX;
            let is_held = self.is_held();
            let batch = tokio::select! {
                batch = self.queue.gathered(pace.count, pace.until, BATCH_MAX), if takes && !is_held => batch,
                batch = self.first.gathered(1, pace.until, BATCH_MAX), if takes => batch,
                Ok(()) = self.settled.changed(), if is_held => continue,
                Ok(()) = self.leadership.changed(), if is_held => continue,
                Some(answered) = batches.join_next() => {
                    // A task that has panicked does not say how many it had; the count is right again when none is left.
                    unanswered -= answered.unwrap_or(0);
                    if batches.is_empty() {
                        unanswered = 0;
                        pace = pace.answered(self.queue.count(), ENOUGH, Instant::now());
                    }
                    continue;
                }
                () = stop.cancelled() => break,
            };
            let writes = batch.len();
            unanswered += writes;
            pace = Pace::behind(unanswered, ENOUGH, Instant::now());
            // Submitting here, one batch after the other, keeps the order of arrival; only the waiting is spread.
            let waiting = Waiting {
                me: self.me,
                raft: self.raft.clone(),
                leadership: self.leadership.clone(),
            };
            let submitted = waiting.submit(&batch).await;
            batches.spawn(async move {
                let held = waiting.answers(batch, submitted).await;
                waiting.hold(held).await;
                writes
            });
        }
        batches.shutdown().await;
    }

    /// Whether proposals wait for a new cluster's features. Not where another replica leads: their callers are sent on.
    fn is_held(&self) -> bool {
        let leadership = self.leadership.borrow();
        !*self.settled.borrow() && (leadership.is_me || leadership.leader.is_none())
    }
}

/// What to do after Raft did not take a proposal, or lost it.
enum After {
    Answer(Unavailable),
    /// Nobody leads that we know of, or we lead and wait for the first acknowledgement: it was not proposed, keep it.
    Hold,
}

/// A batch's view of the leadership while it waits.
struct Waiting {
    me: NodeId,
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
}

impl Waiting {
    fn after(&self, error: ClientWriteError<TypeConfig>) -> After {
        match error {
            ClientWriteError::ForwardToLeader(forward) => {
                let lease_pending = forward.reason == ForwardReason::LeaseExpired;
                let leadership = self.leadership.borrow();
                match &leadership.leader {
                    Some(leader) if leader.node != self.me && !lease_pending => {
                        After::Answer(Unavailable::not_leader(&leadership))
                    }
                    _ => After::Hold,
                }
            }
            // It was appended here and then replaced by another leader's entries. That leader may have had it, too.
            ClientWriteError::LogEntryDiscarded(_) => After::Answer(Unavailable::OutcomeUnknown),
            // Neither can follow from a plain write.
            ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
                After::Answer(Unavailable::OutcomeUnknown)
            }
        }
    }

    async fn submit(&self, batch: &[Queued]) -> Option<Results> {
        let entries: Vec<CommandBytes> = batch
            .iter()
            .map(|queued| CommandBytes(queued.entry.clone()))
            .collect();
        self.raft.client_write_many(entries).await.ok()
    }

    /// Answers the proposals of a batch as their results come; gives back those that must be held.
    async fn answers(&self, batch: Vec<Queued>, results: Option<Results>) -> Vec<Queued> {
        let Some(results) = results else {
            for queued in batch {
                queued.answer(Err(Unavailable::Stopped));
            }
            return Vec::new();
        };
        let mut results = together(results);
        let mut waiting = batch.into_iter();
        let mut held = Vec::new();
        while waiting.len() > 0
            && let Some(ready) = results.next().await
        {
            for (result, queued) in ready.into_iter().zip(&mut waiting) {
                match result {
                    Ok(Ok(response)) => queued.answer(Ok(response.response)),
                    Ok(Err(error)) => match self.after(error) {
                        After::Answer(error) => queued.answer(Err(error)),
                        After::Hold => held.push(queued),
                    },
                    Err(_) => queued.answer(Err(Unavailable::OutcomeUnknown)),
                }
            }
        }
        // openraft ends the stream early when it stops.
        for queued in waiting {
            queued.answer(Err(Unavailable::OutcomeUnknown));
        }
        held
    }

    /// Proposes `held` again whenever something may have changed, until each has an answer or is past its deadline.
    async fn hold(mut self, mut held: Vec<Queued>) {
        let mut acknowledged = None;
        while !held.is_empty() {
            let deadline = held
                .iter()
                .map(|queued| queued.deadline)
                .min()
                .unwrap_or_else(Instant::now);
            let is_fresh = {
                let leadership = self.leadership.borrow();
                leadership.is_me && !leadership.serving
            };
            tokio::select! {
                _ = timeout(HOLD_RECHECK, self.leadership.changed()) => {}
                () = acknowledged_after(&self.raft, acknowledged), if is_fresh => {}
                () = sleep_until(deadline) => {}
            }
            acknowledged = self.raft.data_metrics().borrow_watched().last_quorum_acked;
            let now = Instant::now();
            let (expired, live): (Vec<_>, Vec<_>) = held
                .into_iter()
                .partition(|queued| queued.deadline <= now || queued.outcome.is_closed());
            for queued in expired {
                queued.answer(Err(Unavailable::not_leader(&self.leadership.borrow())));
            }
            let submitted = self.submit(&live).await;
            held = self.answers(live, submitted).await;
        }
    }
}

/// Resolves once a majority has answered this replica later than `before`. A fresh leader takes proposals from the first such answer on, before
/// its first entry is committed.
async fn acknowledged_after(raft: &Raft, before: Option<SerdeInstantOf<TypeConfig>>) {
    let mut data = raft.data_metrics();
    while data.borrow_and_update().last_quorum_acked <= before {
        if data.changed().await.is_err() {
            // Raft has ended; the next attempt says so.
            return;
        }
    }
}

/// Raft's results as they come: what was committed together is answered together, and so travels together. They can be asked again after their end:
/// when Raft stops, its own stream panics then, which would end the replica as broken in an orderly shutdown.
fn together(results: Results) -> ReadyChunks<Results> {
    results.ready_chunks(BATCH_MAX)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn results_that_ended_can_be_asked_again() {
        // As openraft makes them when it is stopped.
        let stopped: Results = stream::unfold(Some(()), |left| async move {
            left?;
            Some((Err(Fatal::Stopped), None))
        })
        .boxed();
        let mut results = together(stopped);
        assert!(matches!(
            results.next().await.as_deref(),
            Some([Err(Fatal::Stopped)])
        ));
        for _ in 0..3 {
            assert!(results.next().await.is_none());
        }
    }
}
