//! Serves writes and reads at any replica, for clients that do not follow redirects.
//!
//! The replica registers as a client (a Raft client session) and gives each write a request id. It can
//! therefore resend a write after a leader change or a lost connection without executing it twice
//! ([`retry`]). It responds after it has applied the write itself, so that even a stale read here sees it.
//!
//! While there is no leader, requests wait until their deadline. Concurrent writes may be executed in any
//! order.

mod proxied;
pub(crate) mod request_ids;
pub(crate) mod retry;
pub(crate) mod write_stream;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_host::entropy;
use quorate_machine::{Command, Outcome, Rejection, RequestId, StateImage};
use quorate_store::Store;
use quorate_types::{ClientId, Index, Member, NodeId};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::admission::AdmissionControl;
use super::proposer::Proposer;
use super::read_index::barrier::ReadBarrier;
use super::read_index::follower::{ReadForwarder, ReadForwarderTask};
use super::routing::{deadline_error, wait_until_deposed};
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::peers::Peers;
use crate::state::applied::AppliedState;
use request_ids::{IssuedRequestId, RequestIds};
use retry::{Action, Attempt, next_step};
use writes::{WriteForwarder, WriteForwarderTask};

/// The pause before a write is resent to the same leader.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The most request ids that one write may use. It needs a new id only when the state machine has evicted the
/// id's client, and a cluster that keeps doing so is broken.
const REQUEST_IDS_MAX: u32 = 4;
/// The request id with the longest encoding, used to size a write that has no id yet.
const LARGEST_REQUEST_ID: RequestId = RequestId {
    client: ClientId(u128::MAX),
    sequence: u64::MAX,
    floor: u64::MAX, // The lowest sequence number that the client may still resend.
};

#[derive(Clone)]
pub(crate) struct Forwarder {
    applied_state: AppliedState,
    proposer: Proposer,
    barrier: ReadBarrier,
    leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
    pub(crate) admission: AdmissionControl,
    request_ids: Arc<RequestIds>,
    /// Held while registering a client, so that only one caller does so. If that caller gives up, the next
    /// takes over.
    registration: Arc<Mutex<()>>,
    writes: WriteForwarder,
    reads: ReadForwarder,
}

pub(crate) struct Dependencies {
    pub(crate) me: NodeId,
    pub(crate) applied_state: AppliedState,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: ReadBarrier,
    pub(crate) peers: Arc<Peers>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stop: CancellationToken,
}

pub(crate) struct ForwarderTasks {
    writes: WriteForwarderTask,
    reads: ReadForwarderTask,
    stop: CancellationToken,
}

impl ForwarderTasks {
    pub(crate) async fn run(self) {
        let writes = self.writes.run(self.stop.clone());
        let reads = self.reads.run(self.stop);
        futures_util::future::join(writes, reads).await;
    }
}

impl Forwarder {
    pub(crate) fn new(dependencies: Dependencies) -> (Self, ForwarderTasks) {
        let Dependencies {
            me,
            applied_state,
            proposer,
            barrier,
            peers,
            store,
            members,
            leadership,
            stop,
        } = dependencies;
        let (writes, writes_task) =
            WriteForwarder::new(me, Arc::clone(&peers), members.clone(), leadership.clone());
        let (reads, waiting) = ReadForwarder::new(leadership.clone());
        let reads_task = ReadForwarderTask {
            me,
            barrier: barrier.clone(),
            applied_state: applied_state.clone(),
            peers,
            store,
            members,
            leadership: leadership.clone(),
            waiting,
        };
        let tasks = ForwarderTasks {
            writes: writes_task,
            reads: reads_task,
            stop: stop.clone(),
        };
        let forwarder = Self {
            applied_state,
            proposer,
            barrier,
            leadership,
            stop,
            admission: AdmissionControl::new("too many writes in flight"),
            request_ids: Arc::default(),
            registration: Arc::default(),
            writes,
            reads,
        };
        (forwarder, tasks)
    }

    /// Commits `command` through the current leader, and returns its outcome and log index.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(Outcome, Index), Unavailable> {
        let free_id = self.request_ids.take();
        let request = free_id.as_ref().map(IssuedRequestId::request);
        let entry = self.encode(command, request.or(Some(LARGEST_REQUEST_ID)));
        // Reserve capacity before any wait, because the command already occupies memory.
        let _permit = self.admission.admit(entry.len())?;
        let (mut id, mut encoded) = match free_id {
            Some(id) => (id, Some(entry)),
            None => (self.next_request_id(deadline).await?, None),
        };
        let mut maybe_executed = false;
        for _ in 0..REQUEST_IDS_MAX {
            match self
                .send_with_retries(
                    command,
                    &|| Some(id.request()),
                    encoded.take(),
                    &mut maybe_executed,
                    deadline,
                )
                .await
            {
                Action::Respond { index, outcome } => {
                    let outcome = self.await_applied(index, outcome, id.request(), deadline).await?;
                    return Ok((outcome, index));
                }
                Action::GiveUp(why) => return Err(why),
                Action::NewRequestId | Action::Retry => {
                    self.request_ids.remove_client(&id);
                    id = self.next_request_id(deadline).await?;
                }
            }
        }
        tracing::warn!(
            "could not forward a write: the cluster repeatedly lost this replica's client registration"
        );
        Err(Unavailable::TimedOut)
    }

    /// A linearizable read: returns a read-only view of the state after a ReadIndex round.
    pub(crate) async fn read(&self, deadline: Instant) -> Result<StateImage, Unavailable> {
        let is_leader = self.leadership.borrow().is_me;
        if is_leader {
            match self.barrier.wait(deadline).await {
                Ok(confirmed) => return Ok(self.applied_state.image_with(confirmed.index)),
                // The leader has changed, so forward the read.
                Err(Unavailable::NotLeader { .. }) => {}
                Err(why) => return Err(why),
            }
        }
        let index = self.reads.wait(deadline).await?;
        Ok(self.applied_state.image_with(index))
    }

    fn encode(&self, command: &Command, request: Option<RequestId>) -> Bytes {
        command.encode(self.proposer.now_ms(), request)
    }

    /// Sends the command until it has a result or cannot get one. Never returns [`Action::Retry`].
    async fn send_with_retries(
        &self,
        command: &Command,
        request: &(dyn Fn() -> Option<RequestId> + Sync),
        mut encoded: Option<Bytes>,
        maybe_executed: &mut bool,
        deadline: Instant,
    ) -> Action {
        loop {
            let (leader, is_me) = match self.wait_for_leader(*maybe_executed, deadline).await {
                Ok(leader) => leader,
                Err(why) => return Action::GiveUp(why),
            };
            let request = request();
            let entry = encoded.take().unwrap_or_else(|| self.encode(command, request));
            let attempt = if is_me {
                match self
                    .proposer
                    .propose_entry(command, request, entry, deadline)
                    .await
                {
                    Ok(result) => Attempt::Applied {
                        index: result.index,
                        outcome: Some(result.outcome),
                    },
                    Err(why) => Attempt::Failed(why),
                }
            } else {
                self.writes.propose(entry, deadline).await
            };
            match next_step(attempt, request.as_ref(), maybe_executed) {
                Action::Retry => {
                    let mut leadership = self.leadership.clone();
                    // Pause, but retry at once if `leader` loses its leadership.
                    let _ = timeout(RETRY_PAUSE, wait_until_deposed(&mut leadership, leader)).await;
                }
                next => return next,
            }
        }
    }

    /// Waits until a leader is known. Returns its id, and whether it is this replica.
    pub(crate) async fn wait_for_leader(
        &self,
        maybe_executed: bool,
        deadline: Instant,
    ) -> Result<(NodeId, bool), Unavailable> {
        let mut leadership = self.leadership.clone();
        let found = async {
            let known = leadership.wait_for(|now| now.leader.is_some()).await.ok()?;
            known.leader.as_ref().map(|leader| (leader.node, known.is_me))
        };
        let found = tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            found = timeout_at(deadline, found) => match found {
                Ok(found) if Instant::now() < deadline => found,
                _ => return Err(deadline_error(maybe_executed, &self.leadership.borrow())),
            },
        };
        found.ok_or(match maybe_executed {
            true => Unavailable::OutcomeUnknown,
            false => Unavailable::Stopped,
        })
    }

    async fn next_request_id(&self, deadline: Instant) -> Result<IssuedRequestId, Unavailable> {
        let timed_out = || deadline_error(false, &self.leadership.borrow());
        loop {
            if let Some(id) = self.request_ids.take() {
                return Ok(id);
            }
            let Ok(_registration) = timeout_at(deadline, self.registration.lock()).await else {
                return Err(timed_out());
            };
            if let Some(id) = self.request_ids.take() {
                return Ok(id);
            }
            if self.request_ids.is_full() {
                return Err(Unavailable::Overloaded {
                    what: "too many writes in flight",
                });
            }
            let client = ClientId(entropy::random_u128());
            let register = Command::RegisterClient { client };
            match self
                .send_with_retries(&register, &|| None, None, &mut false, deadline)
                .await
            {
                Action::Respond {
                    outcome: Some(Ok(_)), ..
                } => {
                    tracing::debug!(%client, "registered this replica as a client, to forward writes");
                    self.request_ids.add_client(client);
                }
                Action::Respond {
                    outcome: Some(Err(Rejection::ClientLimit)),
                    ..
                } => return Err(Unavailable::Overloaded { what: "clients" }),
                // Only the registration's outcome is unknown. The write itself was not executed.
                Action::GiveUp(Unavailable::OutcomeUnknown) => return Err(timed_out()),
                Action::GiveUp(why) => return Err(why),
                Action::Respond { .. } | Action::NewRequestId | Action::Retry => return Err(timed_out()),
            }
        }
    }

    /// Waits until this replica has applied the write. Looks up the outcome locally if it was too large to
    /// send.
    async fn await_applied(
        &self,
        index: Index,
        outcome: Option<Outcome>,
        RequestId { client, sequence, .. }: RequestId,
        deadline: Instant,
    ) -> Result<Outcome, Unavailable> {
        tokio::select! {
            biased;
            () = self.applied_state.wait_applied(index) => {}
            // The write is committed, but a read on this replica would not see it yet.
            () = tokio::time::sleep_until(deadline) => return Err(Unavailable::OutcomeUnknown),
            () = self.stop.cancelled() => return Err(Unavailable::OutcomeUnknown),
        }
        let outcome = outcome.or_else(|| self.applied_state.image().cached_result(client, sequence));
        // The result is missing only if the client was evicted while the write was in flight.
        outcome.ok_or(Unavailable::OutcomeUnknown)
    }
}
