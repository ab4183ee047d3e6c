//! Serves writes and reads at any replica, for clients that do not follow redirects.
//!
//! The replica acts as a client of the state machine and gives each write a request id ([`request_ids`]). It can therefore
//! resend a write after a leader change or a lost connection without executing it twice ([`retry`]). It responds after it
//! has applied the write itself, so that even a stale read here sees it.
//!
//! While there is no leader, requests wait until their deadline. Concurrent writes may be executed in any order.

pub(crate) mod request_ids;
pub(crate) mod retry;
pub(crate) mod sequences;
pub(crate) mod write_stream;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_host::{Clock, entropy};
use quorate_machine::{Command, Image, Outcome, Refusal, RequestId};
use quorate_store::Store;
use quorate_types::{ClientId, Index, Member, NodeId};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::admission::AdmissionControl;
use super::proposer::Proposer;
use super::read_index::barrier::ReadBarrier;
use super::read_index::follower::{ForwardedReads, ForwardedReadsTask};
use super::routing::{deadline_error, deposed};
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::client::Peers;
use crate::state::applied::AppliedState;
use request_ids::{Number, RequestIds};
use retry::{Attempt, Next, judge};
use writes::{ForwardedWrites, ForwardedWritesTask};

/// Before a write is sent again to the same leader.
const AGAIN_AFTER: Duration = Duration::from_millis(5);
/// Numbers that one write may take: each was answered by "client unknown" at once, and a group that goes on like that is
/// broken.
const NUMBERS_MAX: u32 = 4;
/// As wide as a request id can be: what a write without a number yet will need at most.
const WIDEST: RequestId = RequestId {
    client: ClientId(u128::MAX),
    sequence: u64::MAX,
    floor: u64::MAX,
};

/// Serves writes and reads wherever the leader is; cheap to clone.
#[derive(Clone)]
pub(crate) struct Forwarder {
    applied_state: AppliedState,
    proposer: Proposer,
    barrier: ReadBarrier,
    leadership: watch::Receiver<Leadership>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
    admission: AdmissionControl,
    numbers: Arc<RequestIds>,
    /// Who holds it registers; the others wait. A caller that gives up passes it on.
    turn: Arc<Mutex<()>>,
    writes: ForwardedWrites,
    reads: ForwardedReads,
}

/// What it is made of.
pub(crate) struct Parts {
    pub(crate) me: NodeId,
    pub(crate) applied_state: AppliedState,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: ReadBarrier,
    pub(crate) peers: Arc<Peers>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) stop: CancellationToken,
}

/// The tasks behind a forwarder.
pub(crate) struct Tasks {
    writes: ForwardedWritesTask,
    reads: ForwardedReadsTask,
    stop: CancellationToken,
}

impl Tasks {
    /// Forwards until the replica stops.
    pub(crate) async fn run(self) {
        let writes = self.writes.run(self.stop.clone());
        let reads = self.reads.run(self.stop);
        futures_util::future::join(writes, reads).await;
    }
}

impl Forwarder {
    /// The handle and the tasks behind it.
    pub(crate) fn new(parts: Parts) -> (Self, Tasks) {
        let Parts {
            me,
            applied_state,
            proposer,
            barrier,
            peers,
            store,
            members,
            leadership,
            clock,
            stop,
        } = parts;
        let (writes, writes_task) =
            ForwardedWrites::new(me, Arc::clone(&peers), members.clone(), leadership.clone());
        let (reads, waiting) = ForwardedReads::new(leadership.clone());
        let reads_task = ForwardedReadsTask {
            me,
            barrier: barrier.clone(),
            applied_state: applied_state.clone(),
            peers,
            store,
            members,
            leadership: leadership.clone(),
            waiting,
        };
        let tasks = Tasks {
            writes: writes_task,
            reads: reads_task,
            stop: stop.clone(),
        };
        let forwarder = Self {
            applied_state,
            proposer,
            barrier,
            leadership,
            clock,
            stop,
            admission: AdmissionControl::new("too many writes in flight"),
            numbers: Arc::default(),
            turn: Arc::default(),
            writes,
            reads,
        };
        (forwarder, tasks)
    }

    /// See [`crate::Replica::propose_anywhere_bounded`].
    pub(crate) async fn propose(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(Outcome, Index), Unavailable> {
        let taken = self.numbers.take();
        let entry = self.encode(command, Some(taken.as_ref().map_or(WIDEST, Number::request)));
        // From here on the command occupies memory, whatever it waits for.
        let _place = self.admission.admit(entry.len())?;
        let (mut number, mut ready) = match taken {
            Some(number) => (number, Some(entry)),
            None => (self.number(deadline).await?, None),
        };
        let mut open = false;
        for _ in 0..NUMBERS_MAX {
            match self
                .drive(command, Some(&number), ready.take(), &mut open, deadline)
                .await
            {
                Next::Answer { index, outcome } => {
                    let outcome = self.await_applied(index, outcome, &number, deadline).await?;
                    return Ok((outcome, index));
                }
                Next::GiveUp(why) => return Err(why),
                Next::Renumber | Next::Again => {
                    self.numbers.forgotten(&number);
                    number = self.number(deadline).await?;
                }
            }
        }
        tracing::warn!(
            "could not forward a write: the cluster repeatedly lost this replica's client registration"
        );
        Err(Unavailable::TimedOut)
    }

    /// See [`crate::Replica::read_anywhere`].
    pub(crate) async fn read(&self, deadline: Instant) -> Result<Image, Unavailable> {
        let leads = self.leadership.borrow().is_me;
        if leads {
            match self.barrier.pass(deadline).await {
                Ok(confirmed) => return Ok(self.applied_state.image_with(confirmed.index)),
                // Another does now.
                Err(Unavailable::NotLeader { .. }) => {}
                Err(why) => return Err(why),
            }
        }
        let index = self.reads.pass(deadline).await?;
        Ok(self.applied_state.image_with(index))
    }

    fn encode(&self, command: &Command, request: Option<RequestId>) -> Bytes {
        command.encode(self.clock.unix_ms(), request)
    }

    /// Attempts until there is an answer, or cannot be one. Never gives [`Next::Again`].
    async fn drive(
        &self,
        command: &Command,
        number: Option<&Number>,
        mut ready: Option<Bytes>,
        open: &mut bool,
        deadline: Instant,
    ) -> Next {
        loop {
            let (leader, is_me) = match self.leader(*open, deadline).await {
                Ok(leader) => leader,
                Err(why) => return Next::GiveUp(why),
            };
            let request = number.map(Number::request);
            let entry = ready.take().unwrap_or_else(|| self.encode(command, request));
            let attempt = if is_me {
                match self.proposer.propose_entry(entry, deadline).await {
                    Ok(decided) => Attempt::Decided {
                        index: decided.index,
                        outcome: Some(decided.outcome),
                    },
                    Err(why) => Attempt::Failed(why),
                }
            } else {
                self.writes.propose(entry, deadline).await
            };
            match judge(attempt, request.as_ref(), open) {
                Next::Again => {
                    let mut leadership = self.leadership.clone();
                    let _ = timeout(AGAIN_AFTER, deposed(&mut leadership, leader)).await;
                }
                next => return next,
            }
        }
    }

    /// Who leads, and whether it is this replica; waits while nobody does.
    pub(crate) async fn leader(&self, open: bool, deadline: Instant) -> Result<(NodeId, bool), Unavailable> {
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
                _ => return Err(deadline_error(open, &self.leadership.borrow())),
            },
        };
        found.ok_or(match open {
            true => Unavailable::OutcomeUnknown,
            false => Unavailable::Stopped,
        })
    }

    /// A number, of a client that is registered for it when need be.
    async fn number(&self, deadline: Instant) -> Result<Number, Unavailable> {
        let late = || deadline_error(false, &self.leadership.borrow());
        loop {
            if let Some(number) = self.numbers.take() {
                return Ok(number);
            }
            let Ok(_turn) = timeout_at(deadline, self.turn.lock()).await else {
                return Err(late());
            };
            if let Some(number) = self.numbers.take() {
                return Ok(number);
            }
            if self.numbers.is_full() {
                return Err(Unavailable::Overloaded {
                    what: "too many writes in flight",
                });
            }
            let client = ClientId(entropy::random_u128());
            let register = Command::RegisterClient { client };
            match self.drive(&register, None, None, &mut false, deadline).await {
                Next::Answer {
                    outcome: Some(Ok(_)), ..
                } => {
                    tracing::debug!(%client, "registered this replica as a client, to forward writes");
                    self.numbers.registered(client);
                }
                Next::Answer {
                    outcome: Some(Err(Refusal::ClientLimit)),
                    ..
                } => return Err(Unavailable::Overloaded { what: "clients" }),
                // Whether it is registered does not matter to the write that wanted it, which was not executed.
                Next::GiveUp(Unavailable::OutcomeUnknown) => return Err(late()),
                Next::GiveUp(why) => return Err(why),
                Next::Answer { .. } | Next::Renumber | Next::Again => return Err(late()),
            }
        }
    }

    /// Waits until this replica has applied the write, and looks its outcome up if that was too large to travel.
    async fn await_applied(
        &self,
        index: Index,
        outcome: Option<Outcome>,
        number: &Number,
        deadline: Instant,
    ) -> Result<Outcome, Unavailable> {
        tokio::select! {
            biased;
            () = self.applied_state.reached(index) => {}
            // It is decided, but whoever asked would not find it here.
            () = tokio::time::sleep_until(deadline) => return Err(Unavailable::OutcomeUnknown),
            () = self.stop.cancelled() => return Err(Unavailable::OutcomeUnknown),
        }
        let RequestId { client, sequence, .. } = number.request();
        let outcome = outcome.or_else(|| self.applied_state.image().remembered(client, sequence));
        // Without one, the client was evicted while its number was open.
        outcome.ok_or(Unavailable::OutcomeUnknown)
    }
}
