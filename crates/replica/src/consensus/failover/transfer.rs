//! Transfers leadership, and keeps trying until the transfer completes.
//!
//! openraft cannot abort a transfer: the leader rejects writes and sends no heartbeats until the next election.
//! So only a follower that is nearly caught up is chosen, and the transfer is repeated after
//! [`waits::for_takeover`], eventually with the other followers in turn. If the only target has not taken over
//! within an election timeout, the leader campaigns itself, and its victory ends the transfer. Only one
//! transfer runs at a time; further requests wait for its result.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_types::NodeId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::observations::LeaderObservations;
use super::waits;
use crate::base::leadership::Leadership;
use crate::consensus::health::fitness::Fitness;
use crate::consensus::health::table::HealthTable;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, current_vote, effective_membership, member_name};
use crate::consensus::raft::types::leader_term_of;
use crate::consensus::term::LeaderTerm;

/// A requested target gets this many attempts before others are tried, because it may have just started.
const NAMED_TARGET_ATTEMPTS: usize = 3;
/// The leader serves for up to this long while a requested target catches up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// That wait leaves this much of the caller's time for the transfer.
const TRANSFER_RESERVE: Duration = Duration::from_secs(1);
/// A follower that lags by more than this is chosen only if no other is closer.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// The limit on waiting requests. Further ones are rejected as busy.
const REQUESTS_MAX: usize = 16;

/// Why a leadership transfer failed or did not finish in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica is not the leader.
    #[error("this replica is not the leader; send the transfer request to the leader")]
    NotLeader,
    /// The requested node is not a voter.
    #[error("node {0} is not a voter of this cluster; `quorate status` lists the voters")]
    NotVoter(NodeId),
    /// No other voter can be reached.
    #[error("no other voter can be reached; start the other replicas first")]
    NoOtherVoter,
    /// No replica took over in time. The transfer may continue in the background.
    #[error(
        "no replica took over in time; the transfer may still complete, check it with `quorate leader show`"
    )]
    TimedOut,
    /// Too many transfers are pending.
    #[error("too many leadership transfers are pending; try again when they are done")]
    Busy,
    /// The replica is stopping.
    #[error("this replica is stopping")]
    Stopped,
}

struct Request {
    to: Option<NodeId>,
    done: oneshot::Sender<Result<Leadership, TransferError>>,
}

#[derive(Clone)]
pub(crate) struct LeadershipTransfers {
    requests: mpsc::Sender<Request>,
    raft: Raft,
}

impl LeadershipTransfers {
    /// Transfers leadership to `to`, or to the best voter, and waits until another replica leads.
    pub(crate) async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<Leadership, TransferError> {
        // This wait is outside the queue, so that it delays no shutdown.
        if let Some(to) = to {
            let spare = deadline.saturating_duration_since(Instant::now() + TRANSFER_RESERVE);
            let _ = timeout(spare.min(CATCH_UP_TIMEOUT), self.caught_up(to)).await;
        }
        let (done, outcome) = oneshot::channel();
        match self.requests.try_send(Request { to, done }) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(TransferError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(TransferError::Stopped),
        }
        match timeout_at(deadline, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut),
        }
    }

    /// Waits until `node` has the entries that exist now, or this replica no longer replicates to it.
    async fn caught_up(&self, node: NodeId) {
        let mut metrics = self.raft.metrics();
        let last = metrics.borrow_watched().last_log_index;
        while is_behind(&self.raft, node, last) && metrics.changed().await.is_ok() {}
    }
}

/// Whether this replica replicates to `node`, which has not acknowledged the entry at `index`.
fn is_behind(raft: &Raft, node: NodeId, index: Option<u64>) -> bool {
    (raft.metrics().borrow_watched().replication.as_ref())
        .and_then(|replication| replication.get(&node))
        .is_some_and(|matched| matched.as_ref().map(openraft::LogId::index) < index)
}

/// The best candidate that has had no attempt, or else the one that has waited longest. `tried` is oldest first.
fn next_target(candidates: &[NodeId], tried: &[NodeId]) -> Option<NodeId> {
    let last_attempt = |candidate: &NodeId| tried.iter().position(|node| node == candidate);
    candidates.iter().copied().min_by_key(last_attempt)
}

pub(crate) struct TransferTask {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) peer_table: Arc<PeerTable>,
    health: Arc<HealthTable>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    stopping: watch::Receiver<bool>,
    requests: mpsc::Receiver<Request>,
}

impl TransferTask {
    pub(crate) fn new(
        me: NodeId,
        raft: Raft,
        observations: Arc<LeaderObservations>,
        peer_table: Arc<PeerTable>,
        health: Arc<HealthTable>,
        leadership: watch::Receiver<Leadership>,
        stopping: watch::Receiver<bool>,
    ) -> (LeadershipTransfers, Self) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let transfers = LeadershipTransfers {
            requests: sender,
            raft: raft.clone(),
        };
        let task = Self {
            me,
            raft,
            observations,
            peer_table,
            health,
            leadership,
            stopping,
            requests,
        };
        (transfers, task)
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            let request = tokio::select! {
                Some(request) = self.requests.recv() => request,
                () = stop.cancelled() => return,
            };
            let outcome = tokio::select! {
                outcome = self.transfer_leadership(request.to) => outcome,
                () = stop.cancelled() => Err(TransferError::Stopped),
            };
            // The caller may have stopped waiting. That does not undo the transfer.
            let _ = request.done.send(outcome);
        }
    }

    async fn transfer_leadership(&mut self, to: Option<NodeId>) -> Result<Leadership, TransferError> {
        let vote = current_vote(&self.raft)
            .await
            .map_err(|_| TransferError::Stopped)?;
        let leader_term = leader_term_of(&vote)
            .filter(|leader_term| leader_term.leader == self.me)
            .ok_or(TransferError::NotLeader)?;
        let first_target = match to {
            // The target already leads. Most likely the caller lost the response and is retrying.
            Some(to) if to == self.me => {
                let known = self.leadership.wait_for(|leadership| leadership.leader.is_some());
                return known
                    .await
                    .map(|now| now.clone())
                    .map_err(|_| TransferError::Stopped);
            }
            Some(to) if self.voters().contains(&to) => self.substitute_if_hung(to),
            Some(to) => return Err(TransferError::NotVoter(to)),
            None => *self.candidates().first().ok_or(TransferError::NoOtherVoter)?,
        };
        tracing::info!(
            to = %member_name(&self.raft, first_target),
            to_node = first_target.0,
            "transferring leadership"
        );
        let mut target = first_target;
        let (mut attempts, mut tried) = (0, Vec::new());
        loop {
            if let Some(new) = self.attempt(leader_term, target).await? {
                return Ok(new);
            }
            attempts += 1;
            tried.retain(|node| *node != target);
            tried.push(target);
            let candidates = self.candidates();
            if let Some(named) = to.filter(|to| attempts < NAMED_TARGET_ATTEMPTS && candidates.contains(to)) {
                target = self.substitute_if_hung(named);
            } else if let Some(next) = next_target(&candidates, &tried) {
                target = next;
            } else if *self.stopping.borrow() {
                // The whole cluster is stopping. In any other case keep trying, because openraft cannot
                // cancel a transfer.
                return Err(TransferError::NoOtherVoter);
            }
            if attempts == 1 {
                tracing::warn!(
                    to = %member_name(&self.raft, target),
                    to_node = target.0,
                    "no replica has taken over yet; retrying the transfer until one does"
                );
            }
        }
    }

    /// Makes one attempt. Returns the new leadership if another replica has taken over.
    async fn attempt(
        &mut self,
        leader_term: LeaderTerm,
        target: NodeId,
    ) -> Result<Option<Leadership>, TransferError> {
        self.observations.record_transfer(leader_term, target);
        self.raft
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|_| TransferError::Stopped)?;
        let done =
            |leadership: &Leadership| leadership.term > leader_term.term && leadership.leader.is_some();
        let limit = waits::for_takeover(&self.peer_table, &self.raft);
        match timeout(limit, self.leadership.wait_for(done)).await {
            // Another attempt would stop writes again, and interrupt the target's catch-up with each election.
            Ok(Ok(leadership)) if leadership.is_me => Err(TransferError::TimedOut),
            Ok(Ok(leadership)) => Ok(Some(leadership.clone())),
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Ok(None),
        }
    }

    /// Attempts at a target that is silent and behind would use up the time before this leader campaigns itself.
    fn substitute_if_hung(&self, named: NodeId) -> NodeId {
        let is_live = |node: &NodeId| self.peer_table.live_boot(*node).is_some();
        let last = self.raft.metrics().borrow_watched().last_log_index;
        if is_live(&named) || !is_behind(&self.raft, named, last) {
            return named;
        }
        self.candidates().into_iter().find(is_live).unwrap_or(named)
    }

    fn voters(&self) -> Vec<NodeId> {
        effective_membership(&self.raft)
            .voter_ids()
            .filter(|node| *node != self.me)
            .collect()
    }

    /// The connected voters, best first: those whose log is nearly complete, then by [`Fitness`], then those
    /// with every committed entry by priority, then by matched index.
    fn candidates(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let committed = metrics.cluster_committed.map_or(0, |last| last.index);
        let matched = |node: &NodeId| {
            let replication = metrics.replication.as_ref()?;
            replication.get(node)?.as_ref().map(openraft::LogId::index)
        };
        let all_voters = effective_membership(&self.raft).voter_ids().collect();
        let mut candidates: Vec<_> = self
            .voters()
            .into_iter()
            .map(|node| {
                let matched = matched(&node).unwrap_or(0);
                let near = last.saturating_sub(matched) <= LAG_ENTRIES_MAX;
                let is_connected = self.peer_table.peer(node).connected_boot.is_some();
                let fitness = Fitness::of(node, &all_voters, &self.health, &self.peer_table);
                let candidacy = self.health.candidacy(node).unwrap_or_default();
                let priority = (matched >= committed).then_some(candidacy.priority);
                (is_connected, near, fitness, priority, matched, node)
            })
            .filter(|(is_connected, ..)| *is_connected)
            .collect();
        candidates.sort_unstable_by(|a, b| b.cmp(a));
        candidates.into_iter().map(|(.., node)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_candidate_gets_another_attempt_before_all_have_had_one() {
        let [a, b, c] = [1, 2, 3].map(NodeId);
        assert_eq!(next_target(&[a, b], &[b]), Some(a));
        assert_eq!(next_target(&[a, b, c], &[a]), Some(b));
        assert_eq!(next_target(&[a, b, c], &[c, a, b]), Some(c));
        assert_eq!(next_target(&[], &[a]), None);
    }
}
