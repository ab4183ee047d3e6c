//! Appends commands to the log in the order in which they arrived, and returns their outcomes.
//!
//! Proposals go to Raft in batches ([`super::batcher`]). They are delayed, at most until their deadline,
//! during an election, while a new leader waits for its first acknowledgement, while a snapshot needs the last
//! free disk space, and while the feature level (the commands that all members support) is too low to serve.
//! A batch is submitted only after Raft has appended the one before it, so a delayed proposal is never overtaken.
//!
//! A proposal whose outcome is unknown is not retried here. Only its sender can do that, with the same
//! request id.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_machine::{Command, Rejection, RequestId, StateImage};
use quorate_state::feature::FEATURE_LEVEL_MIN;
use quorate_types::Index;
use quorate_types::limits::PROPOSALS_IN_FLIGHT_MAX;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::admission::AdmissionControl;
use super::batcher::{self, BatchReceiver, WRITE_BATCHES_IN_FLIGHT_MAX, batch_queue};
use super::clock::ReplicaClock;
use super::read_index::barrier::ReadBarrier;
use crate::base::leadership::Leadership;
use crate::base::metrics::Metrics;
use crate::base::proposal_result::ProposalResult;
use crate::base::unavailable::Unavailable;
use crate::consensus::{Consensus, EntryResult, EntryResults, QuorumAck, SubmitOutcome};
use crate::state::applied::AppliedState;
use crate::state::disk_space::DiskGauge;
use crate::state::memory::gauge::MemoryGauge;

const OVERLOADED: &str = "too many proposals in flight";
/// While there is no leader, a delayed batch is retried at least this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone)]
pub(crate) struct Proposer {
    queue: batcher::BatchQueue<QueuedProposal>,
    /// See [`Self::ahead_of_clients`].
    bypass_queue: batcher::BatchQueue<QueuedProposal>,
    applied_state: AppliedState,
    barrier: ReadBarrier,
    memory: Arc<MemoryGauge>,
    disk: Arc<DiskGauge>,
    pub(crate) admission: AdmissionControl,
    /// True while this replica leads but cannot reach a majority.
    isolated: watch::Receiver<bool>,
    pub(crate) clock: ReplicaClock,
    metrics: Arc<Metrics>,
}

struct QueuedProposal {
    entry: Bytes,
    deadline: Instant,
    outcome: oneshot::Sender<Result<EntryResult, Unavailable>>,
}

impl QueuedProposal {
    fn respond(self, outcome: Result<EntryResult, Unavailable>) {
        // The caller may have given up. That does not change the outcome.
        let _ = self.outcome.send(outcome);
    }
}

impl Proposer {
    pub(crate) fn new(
        consensus: Consensus,
        leadership: watch::Receiver<Leadership>,
        applied_state: AppliedState,
        barrier: ReadBarrier,
        clock: ReplicaClock,
        metrics: Arc<Metrics>,
        memory: Arc<MemoryGauge>,
    ) -> (Self, ProposerTask) {
        let (queue, receiver) = batch_queue(PROPOSALS_IN_FLIGHT_MAX, OVERLOADED);
        let (bypass_queue, bypass_receiver) = batch_queue(PROPOSALS_IN_FLIGHT_MAX, OVERLOADED);
        let proposer = Self {
            queue,
            bypass_queue,
            applied_state: applied_state.clone(),
            barrier,
            admission: AdmissionControl::new(OVERLOADED),
            memory,
            disk: Arc::clone(&consensus.disk),
            isolated: consensus.isolated.clone(),
            clock,
            metrics,
        };
        (
            proposer,
            ProposerTask {
                consensus,
                leadership,
                applied_state,
                queue: receiver,
                bypass_queue: bypass_receiver,
            },
        )
    }

    /// Returns a proposer that waits neither behind the queued proposals nor for the feature level.
    pub(crate) fn ahead_of_clients(&self) -> Self {
        Self {
            queue: self.bypass_queue.clone(),
            admission: AdmissionControl::new(OVERLOADED),
            ..self.clone()
        }
    }

    /// The log time that proposals are stamped with, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now().0
    }

    /// Stamps `command` with the current log time, proposes it, and waits for its outcome.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        request: Option<RequestId>,
        deadline: Instant,
    ) -> Result<ProposalResult, Unavailable> {
        self.propose_entry(command, request, command.encode(self.now_ms(), request), deadline)
            .await
    }

    /// Proposes a command that this replica has encoded and stamped already, as `entry`. Every write passes here.
    pub(crate) async fn propose_entry(
        &self,
        command: &Command,
        request: Option<RequestId>,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<ProposalResult, Unavailable> {
        let started = Instant::now();
        let deciding = async {
            self.check_alarms(command, request)?;
            match self.check_feature_level(command, deadline).await? {
                Some(refusal) => Ok(refusal),
                None => self.enqueue(entry, deadline).await,
            }
        };
        let decided = deciding.await;
        self.metrics.record_proposal(started.elapsed(), &decided);
        decided
    }

    /// Returns the result of a command that must stay out of the log, because a member of the previous release
    /// would stop at it.
    pub(crate) async fn check_feature_level(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Option<ProposalResult>, Unavailable> {
        let needs = command.feature_level();
        if needs <= FEATURE_LEVEL_MIN || needs <= self.applied_state.feature_level() {
            return Ok(None);
        }
        // The local state may lag. Boxed, to keep the future of every write small.
        let index = Box::pin(self.barrier.wait(deadline)).await?.index;
        Ok(refusal(needs, &self.applied_state.image_with(index), index))
    }

    /// During the memory alarm or the disk alarm, rejects a command that grows the state, unless it is a retry whose
    /// result is cached.
    pub(crate) fn check_alarms(
        &self,
        command: &Command,
        request: Option<RequestId>,
    ) -> Result<(), Unavailable> {
        let rejection = if self.memory.has_alarm() {
            Unavailable::OUT_OF_MEMORY
        } else if self.disk.has_alarm() {
            Unavailable::OUT_OF_DISK_SPACE
        } else {
            return Ok(());
        };
        if !command.grows_state() {
            return Ok(());
        }
        let state = self.memory.state.get();
        let cached = request.and_then(|id| state?.image().cached_result(id.client, id.sequence));
        cached.map(drop).ok_or(rejection)
    }

    async fn enqueue(&self, entry: Bytes, deadline: Instant) -> Result<ProposalResult, Unavailable> {
        let _permit = self.admission.admit(entry.len())?;
        let (outcome, decided) = oneshot::channel();
        self.queue.push(QueuedProposal {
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
            // Another replica may already lead. Fail now, so that the caller looks for that leader.
            Ok(_) = isolated.wait_for(|isolated| *isolated) => return Err(Unavailable::OutcomeUnknown),
        };
        let outcome = applied.outcome.expect("the entry of a command has an outcome");
        Ok(ProposalResult {
            outcome,
            revision: applied.revision,
            index: applied.index,
        })
    }
}

/// The result that the state machine would give to a command of level `needs`, if that is above its level.
fn refusal(needs: u32, image: &StateImage, index: Index) -> Option<ProposalResult> {
    let has = image.feature_level();
    (needs > has).then(|| ProposalResult {
        outcome: Err(Rejection::FeatureLevel { needs, has }),
        revision: image.revision(),
        index,
    })
}

pub(crate) struct ProposerTask {
    consensus: Consensus,
    leadership: watch::Receiver<Leadership>,
    applied_state: AppliedState,
    queue: BatchReceiver<QueuedProposal>,
    bypass_queue: BatchReceiver<QueuedProposal>,
}

impl ProposerTask {
    /// Proposes until `stop`. Proposals that are still waiting then get no outcome.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut batches = FuturesUnordered::new();
        let mut feature_level = self.applied_state.subscribe_feature_level();
        loop {
            // A deposed leader's batches may stay undecided for long. They must not keep later callers from
            // being redirected.
            let has_capacity =
                batches.len() < WRITE_BATCHES_IN_FLIGHT_MAX || !self.leadership.borrow().serving;
            // A held proposal can be redirected, but never submitted: this replica may lead by then.
            let is_held = !self.applied_state.can_serve();
            let redirect = is_held.then(|| self.redirect()).flatten();
            let takes_proposals = has_capacity && (!is_held || redirect.is_some());
            let disk = &self.consensus.disk;
            let awaits_disk = !disk.log_may_grow() && self.leadership.borrow().is_me;
            let batch = tokio::select! {
                batch = next_batch(&mut self.queue, disk, awaits_disk), if takes_proposals => match &redirect {
                    None => batch,
                    Some(redirect) => {
                        fail(batch, redirect);
                        continue;
                    }
                },
                batch = self.bypass_queue.next(), if has_capacity => batch,
                Ok(()) = feature_level.changed(), if is_held => continue,
                Ok(()) = self.leadership.changed(), if is_held || !has_capacity || awaits_disk => continue,
                Some(()) = batches.next() => continue,
                () = stop.cancelled() => return,
            };
            let mut appending = pin!(self.append(batch));
            // Earlier batches get their results while this batch is delayed.
            let appended = loop {
                tokio::select! {
                    biased;
                    Some(()) = batches.next() => {}
                    appended = &mut appending => break appended,
                    () = stop.cancelled() => return,
                }
            };
            if let Some((batch, results)) = appended {
                batches.push(respond(batch, results));
            }
        }
    }

    /// Submits `batch` until Raft appends it. Proposals that arrive meanwhile join its end. Returns `None` if
    /// all of them have failed.
    async fn append(
        &mut self,
        mut batch: Vec<QueuedProposal>,
    ) -> Option<(Vec<QueuedProposal>, EntryResults)> {
        let mut acknowledged = QuorumAck::default();
        while let Some(deadline) = batch.iter().map(|queued| queued.deadline).min() {
            let entries = batch.iter().map(|queued| queued.entry.clone()).collect();
            let failure = match self.consensus.submit(entries).await {
                SubmitOutcome::Appended(results) => return Some((batch, results)),
                SubmitOutcome::NotLeader => self.redirect(),
                SubmitOutcome::NoQuorum => None,
                SubmitOutcome::Stopped => Some(Unavailable::Stopped),
            };
            if let Some(failure) = failure {
                fail(batch, &failure);
                return None;
            }
            let is_new_leader = {
                let leadership = self.leadership.borrow();
                leadership.is_me && !leadership.serving
            };
            tokio::select! {
                _ = timeout(RETRY_INTERVAL, self.leadership.changed()) => {}
                () = self.consensus.quorum_ack_after(acknowledged), if is_new_leader => {}
                () = sleep_until(deadline) => {}
            }
            acknowledged = self.consensus.quorum_ack();
            if self.applied_state.can_serve() {
                self.queue.drain_into(&mut batch);
            }
            let now = Instant::now();
            for queued in batch.extract_if(.., |queued| queued.deadline <= now || queued.outcome.is_closed())
            {
                queued.respond(Err(Unavailable::not_leader(&self.leadership.borrow())));
            }
        }
        None
    }

    /// The error for a rejected batch if another replica leads. Otherwise the batch is delayed.
    fn redirect(&self) -> Option<Unavailable> {
        let leadership = self.leadership.borrow();
        let leader = leadership.leader.as_ref()?;
        (leader.node != self.consensus.me).then(|| Unavailable::not_leader(&leadership))
    }
}

/// Takes no more proposals than the disk has room for beside the next snapshot. Cancel-safe.
async fn next_batch(
    queue: &mut BatchReceiver<QueuedProposal>,
    disk: &DiskGauge,
    awaits_disk: bool,
) -> Vec<QueuedProposal> {
    if awaits_disk {
        disk.wait_until_log_may_grow().await;
    }
    queue
        .next_while(|queued| disk.count_log_growth(queued.entry.len()))
        .await
}

fn fail(batch: Vec<QueuedProposal>, why: &Unavailable) {
    for queued in batch {
        queued.respond(Err(why.clone()));
    }
}

/// Responds to the proposals of an appended batch as their results arrive.
async fn respond(batch: Vec<QueuedProposal>, mut results: EntryResults) {
    let mut waiting = batch.into_iter();
    while waiting.len() > 0
        && let Some(ready) = results.next().await
    {
        for (result, queued) in ready.into_iter().zip(&mut waiting) {
            queued.respond(result.ok_or(Unavailable::OutcomeUnknown));
        }
    }
    // The results end early when Raft stops.
    for queued in waiting {
        queued.respond(Err(Unavailable::OutcomeUnknown));
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::Machine;
    use quorate_state::feature::FEATURE_LEVEL_MAX;

    use super::*;

    #[test]
    fn a_command_of_the_highest_level_is_refused_until_the_cluster_has_it() {
        let (mut machine, needs) = (Machine::genesis(), FEATURE_LEVEL_MAX);
        let mut outcome_at = |index, level| {
            let raise = Command::RaiseFeatureLevel { level }.encode(0, None);
            machine.apply(index, &raise).expect("the next entry");
            refusal(needs, &machine.image(), index).map(|result| result.outcome)
        };
        let has = FEATURE_LEVEL_MIN;
        assert_eq!(
            outcome_at(Index(0), has),
            Some(Err(Rejection::FeatureLevel { needs, has }))
        );
        assert_eq!(outcome_at(Index(1), needs), None);
    }
}
