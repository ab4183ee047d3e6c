//! Proposals: from a command to its outcome, through the log.
//!
//! Promises: a command that was refused for size or load was never proposed; a proposal's outcome is either the
//! machine's answer or an [`Unavailable`] that says whether the command can have been executed. Concurrent proposals
//! are handed to Raft in batches ([`crate::rounds`]), in the order in which they arrived. During an election, or while a fresh leader waits for
//! its first acknowledgement, or a new cluster for its features, proposals are held instead of failed, until their deadline.
//! A batch is submitted only after Raft has appended the one before it, so a held proposal is never overtaken.
//!
//! Left out on purpose: retries after an unknown outcome. Only the client can retry, with the same request id.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::ReadyChunks;
use futures_util::{FutureExt, StreamExt};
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
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::leadership::Leadership;
use crate::metrics::Metrics;
use crate::raft::types::{Applied, CommandBytes, Raft, TypeConfig};
use crate::room::Room;
use crate::rounds::{self, Rounds, WRITE_BATCHES_IN_FLIGHT_MAX, rounds};
use crate::unavailable::Unavailable;

/// Results that are passed on to their callers in one go.
const RESULTS_MAX: usize = 1_024;
/// What there is too much of when a proposal is refused for load.
const IN_FLIGHT: &str = "too many proposals in flight";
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
        loop {
            // A deposed leader's batches may stay undecided for long. They must not keep later callers from being
            // redirected.
            let takes = batches.len() < WRITE_BATCHES_IN_FLIGHT_MAX || !self.leadership.borrow().serving;
            let is_held = self.is_held();
            let batch = tokio::select! {
                batch = self.queue.next(), if takes && !is_held => batch,
                batch = self.first.next(), if takes => batch,
                Ok(()) = self.settled.changed(), if is_held => continue,
                Ok(()) = self.leadership.changed(), if is_held || !takes => continue,
                Some(_) = batches.join_next() => continue,
                () = stop.cancelled() => break,
            };
            let appended = tokio::select! {
                biased;
                appended = self.append(batch) => appended,
                () = stop.cancelled() => break,
            };
            if let Some((batch, results)) = appended {
                batches.spawn(respond(batch, results));
            }
        }
        batches.shutdown().await;
    }

    /// Whether proposals wait for a new cluster's features. Not where another replica leads: their callers are sent on.
    fn is_held(&self) -> bool {
        let leadership = self.leadership.borrow();
        !*self.settled.borrow() && (leadership.is_me || leadership.leader.is_none())
    }

    /// Submits `batch` until Raft appends it. Proposals that arrive meanwhile join its end. Returns `None` if
    /// all of them have failed.
    async fn append(&mut self, mut batch: Vec<Queued>) -> Option<(Vec<Queued>, Results)> {
        let mut acknowledged = None;
        while let Some(deadline) = batch.iter().map(|queued| queued.deadline).min() {
            let failure = match submit(&self.raft, &batch).await {
                Submitted::Appended(results) => return Some((batch, results)),
                Submitted::Rejected(reason) => self.redirect(reason),
                Submitted::Stopped => Some(Unavailable::Stopped),
            };
            if let Some(failure) = failure {
                for queued in batch {
                    queued.answer(Err(failure.clone()));
                }
                return None;
            }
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
            if !self.is_held() {
                self.queue.add_to(&mut batch);
            }
            let now = Instant::now();
            for queued in batch.extract_if(.., |queued| queued.deadline <= now || queued.outcome.is_closed())
            {
                queued.answer(Err(Unavailable::not_leader(&self.leadership.borrow())));
            }
        }
        None
    }

    /// The error for a rejected batch if another replica leads. Otherwise the batch is held: no leader is
    /// known, or this replica leads and waits for an acknowledgement.
    fn redirect(&self, reason: ForwardReason) -> Option<Unavailable> {
        let leadership = self.leadership.borrow();
        let leader = leadership.leader.as_ref()?;
        (leader.node != self.me && reason != ForwardReason::LeaseExpired)
            .then(|| Unavailable::not_leader(&leadership))
    }
}

/// What Raft did with a batch. It appends or rejects a batch as a whole.
enum Submitted {
    Appended(Results),
    Rejected(ForwardReason),
    /// Raft had stopped before it received the batch.
    Stopped,
}

/// Hands `batch` to Raft and waits until Raft has appended or rejected it, but not for the commit.
async fn submit(raft: &Raft, batch: &[Queued]) -> Submitted {
    let entries: Vec<CommandBytes> = batch
        .iter()
        .map(|queued| CommandBytes(queued.entry.clone()))
        .collect();
    let Ok(results) = raft.client_write_many(entries).await else {
        return Submitted::Stopped;
    };
    // openraft does not report an append. But it handles messages in order and rejects at once, so a rejection
    // has arrived by the time the next message is handled. If it stops meanwhile, the results report that.
    let (handled, was_handled) = oneshot::channel::<()>();
    let _ = raft.external_request(move |_| drop(handled)).await;
    let _ = was_handled.await;
    let mut results = results.peekable();
    // Tokio's cooperative budget must not hide a result that is there.
    let rejection = match unconstrained(Pin::new(&mut results).peek()).now_or_never() {
        Some(Some(Ok(Err(ClientWriteError::ForwardToLeader(forward))))) => Some(forward.reason),
        _ => None,
    };
    match rejection {
        Some(reason) => Submitted::Rejected(reason),
        None => Submitted::Appended(Box::pin(results)),
    }
}

/// Responds to the proposals of an appended batch as their results arrive.
async fn respond(batch: Vec<Queued>, results: Results) {
    let mut results = together(results);
    let mut waiting = batch.into_iter();
    while waiting.len() > 0
        && let Some(ready) = results.next().await
    {
        for (result, queued) in ready.into_iter().zip(&mut waiting) {
            queued.answer(match result {
                Ok(Ok(response)) => Ok(response.response),
                // Raft has stopped, or another leader has replaced the entry. That leader may have had it, too.
                Ok(Err(_)) | Err(_) => Err(Unavailable::OutcomeUnknown),
            });
        }
    }
    // openraft ends the stream early when it stops.
    for queued in waiting {
        queued.answer(Err(Unavailable::OutcomeUnknown));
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
    results.ready_chunks(RESULTS_MAX)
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
