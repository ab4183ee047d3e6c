//! Questions about etcd's leases: one call to the leader for all that wait, at any replica.
//!
//! Promises: a renewal that is answered was confirmed by whoever was proven to lead after it arrived, as for
//! [`super::reads`]; renewing once more does no harm, so a question is asked again until somebody who leads has
//! answered, or its caller gives up. One call is in flight at a time; questions that arrive meanwhile share the next, so ten thousand keepers cost the leader a call in a
//! millisecond at most. While nobody leads, questions are held until their deadline.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::limits::LEASE_QUESTIONS_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::verdict::given_up;
use super::writes::{deposed, other};
use crate::duties::kv_leases::{KvLeaseClocks, KvLeaseTime, LeaseQuestion, LeaseSaid};
use crate::leadership::Leadership;
use crate::peer::client::Peers;
use crate::peer::exchange::Exchange;
use crate::peer::{leases as convert, wire};
use crate::rounds::{Rounds, Waiting, rounds};
use crate::unavailable::Unavailable;
use crate::vouch::{Vouched, voted_for};

/// A leader that does not answer for this long is asked again: the callers may have given up meanwhile.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// While nobody leads, or a lease is about to end, look again at least this often.
const RECHECK: Duration = Duration::from_millis(5);

/// What there is too much of when no more can wait.
const QUESTIONS: &str = "too many pending lease requests";

struct Asked {
    question: LeaseQuestion,
    /// `None`: there is no such lease.
    said: oneshot::Sender<Option<KvLeaseTime>>,
}

/// Takes questions; cheap to clone.
#[derive(Clone)]
pub(super) struct Leases {
    waiting: Waiting<Asked>,
    room: Arc<Semaphore>,
    leadership: watch::Receiver<Leadership>,
}

/// The task that asks.
pub(super) struct LeasesTask {
    pub(super) me: NodeId,
    pub(super) clocks: KvLeaseClocks,
    pub(super) peers: Arc<Peers>,
    /// Has this replica's vote.
    store: Arc<dyn Store>,
    pub(super) members: watch::Receiver<Vec<Member>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    waiting: Rounds<Asked>,
    questions: Exchange<wire::AskLeasesRequest, wire::AskLeasesResponse>,
}

impl Leases {
    /// The handle, and the task behind it.
    pub(super) fn new(
        me: NodeId,
        clocks: KvLeaseClocks,
        peers: Arc<Peers>,
        store: Arc<dyn Store>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, LeasesTask) {
        let (waiting, rounds) = rounds(LEASE_QUESTIONS_MAX, QUESTIONS);
        let leases = Self {
            waiting,
            room: Arc::new(Semaphore::new(LEASE_QUESTIONS_MAX)),
            leadership: leadership.clone(),
        };
        let task = LeasesTask {
            me,
            clocks,
            peers,
            store,
            members,
            leadership,
            waiting: rounds,
            questions: Exchange::default(),
        };
        (leases, task)
    }

    /// Asks; `None` when there is no such lease.
    pub(super) async fn ask(
        &self,
        question: LeaseQuestion,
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
            Err(_) => Err(given_up(false, &self.leadership.borrow())),
        }
    }
}

impl LeasesTask {
    /// Asks until `stop`.
    pub(super) async fn run(mut self, stop: CancellationToken) {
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
                LeaseSaid::Absent => None,
                LeaseSaid::Lives(time) => Some(time),
                LeaseSaid::Expiring => {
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
        questions: Vec<LeaseQuestion>,
    ) -> Option<Vec<LeaseSaid>> {
        let leader = leadership.leader.as_ref()?.node;
        let count = questions.len();
        let said = if leader == self.me {
            let said = self.clocks.ask(&questions, Instant::now() + ASK_TIMEOUT).await;
            let proven = |said| Vouched {
                said,
                if_follows: None,
            };
            Ok(said.map(proven))
        } else {
            let (_, peer) = other(leader, &self.members.borrow(), &self.peers)?;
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
            Ok(Ok(vouched)) if vouched.said.len() == count => vouched.heed(voted_for(&*self.store)),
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
