//! A reader or a keeper of a lease who is alone asks by itself, over a direct line ([`crate::peer::direct`]).
//!
//! Promises: the proof is the one that a round has ([`crate::vouch`]), and so only for groups of three. `None` is never an answer: the
//! caller joins a round then ([`super::reads`], [`super::leases`]), and has lost a heartbeat's time at most. Nobody waits while a line is
//! dialled. Left out on purpose: asking again, waiting for a leader and telling why not, all of which rounds do.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prost::Message;
use quorate_store::Store;
use quorate_types::{Index, Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Parts;
use super::turns::{TURN_MAX, Turns};
use crate::duties::kv_leases::{KvLeaseClocks, LeaseQuestion, LeaseSaid};
use crate::leadership::Leadership;
use crate::peer::client::Peers;
use crate::peer::direct::DirectLine;
use crate::peer::wire::direct_question::Call;
use crate::peer::{forwarded, leases, wire};
use crate::published::Published;
use crate::vouch::{GROUP_MAX, Voucher, follower, voted_for};

/// See the module.
pub(super) struct Shortcut {
    me: NodeId,
    peers: Arc<Peers>,
    /// Has this replica's vote.
    store: Arc<dyn Store>,
    voucher: Arc<Voucher>,
    published: Published,
    clocks: KvLeaseClocks,
    members: watch::Receiver<Vec<Member>>,
    leadership: watch::Receiver<Leadership>,
    patience: Duration,
    answers: Counter,
    tasks: TaskTracker,
    stop: CancellationToken,
    state: Mutex<State>,
}

struct State {
    turns: Turns,
    /// To whom it leads; absent while it is in use, too.
    line: Option<(NodeId, DirectLine)>,
    /// A leader dials its followers in turn, so that it comes to one that answers.
    dialled: usize,
}

/// A caller's turn: on a line to a follower if this replica leads, and to the leader otherwise.
struct Turn {
    leads: bool,
    peer: NodeId,
    line: DirectLine,
}

impl Shortcut {
    pub(super) fn new(parts: &Parts) -> Arc<Self> {
        Arc::new(Self {
            me: parts.me,
            peers: Arc::clone(&parts.peers),
            store: Arc::clone(&parts.store),
            voucher: Arc::clone(&parts.voucher),
            published: parts.published.clone(),
            clocks: parts.kv_leases.clone(),
            members: parts.members.clone(),
            leadership: parts.leadership.clone(),
            patience: parts.heartbeat,
            answers: parts.direct_answers.clone(),
            tasks: parts.tasks.clone(),
            stop: parts.stop.clone(),
            state: Mutex::new(State {
                turns: Turns::new(Instant::now()),
                line: None,
                dialled: 0,
            }),
        })
    }

    /// An index that this replica has applied, and that includes everything acknowledged before this call.
    pub(super) async fn read(self: &Arc<Self>, deadline: Instant) -> Option<Index> {
        let turn = self.turn()?;
        self.in_time(deadline, Box::pin(self.read_index(turn))).await
    }

    /// What is said of a lease by a replica that is proven to have led after this call.
    pub(super) async fn lease(
        self: &Arc<Self>,
        question: LeaseQuestion,
        deadline: Instant,
    ) -> Option<LeaseSaid> {
        let turn = self.turn()?;
        self.in_time(deadline, Box::pin(self.lease_said(turn, question)))
            .await
    }

    /// Callers box `asking`: its room would be part of every call of a crowd, too.
    async fn in_time<T>(&self, deadline: Instant, asking: impl Future<Output = Option<T>>) -> Option<T> {
        let deadline = deadline.min(Instant::now() + self.patience);
        let answer = timeout_at(deadline, asking).await.ok()??;
        self.answers.inc();
        Some(answer)
    }

    async fn read_index(&self, turn: Turn) -> Option<Index> {
        let index = if turn.leads {
            let vouched = self.voucher.say(turn.peer).await?;
            let vote = self.ask(turn, Call::SavedVote(wire::Blank {})).await?;
            vouched.heed(Some(forwarded::from_reign(vote)))?
        } else {
            let call = Call::ReadIndex(wire::ReadIndexRequest {
                patience_ms: forwarded::to_patience(self.patience),
                vouches: true,
            });
            let vouched = forwarded::from_read_index(self.ask(turn, call).await?)
                .ok()?
                .ok()?;
            vouched.heed(voted_for(&*self.store))?
        };
        self.published.reached(index).await;
        Some(index)
    }

    async fn lease_said(&self, turn: Turn, question: LeaseQuestion) -> Option<LeaseSaid> {
        let mut said = if turn.leads {
            let arrived = Instant::now();
            self.read_index(turn).await?;
            self.clocks.answer(&[question], arrived).ok()?
        } else {
            let call = Call::AskLeases(leases::to_questions(&[question], self.patience));
            let vouched = leases::from_said(self.ask(turn, call).await?).ok()?.ok()?;
            vouched.heed(voted_for(&*self.store))?
        };
        said.pop()
    }

    async fn ask<A: Message + Default>(&self, Turn { peer, line, .. }: Turn, call: Call) -> Option<A> {
        let asked = line.ask(call).await;
        let asked = asked.inspect_err(|error| {
            let members = self.members.borrow();
            let member = members.iter().find(|member| member.node == peer);
            let name = member.map_or("", |member| member.name.as_str());
            tracing::debug!(peer = name, peer_node = peer.0, %error, "a direct peer connection broke");
        });
        let (line, answer) = asked.ok()?;
        self.give_back(peer, line);
        Some(answer)
    }

    /// Who has a turn and finds no line that fits has one dialled for the next.
    fn turn(self: &Arc<Self>) -> Option<Turn> {
        let mut state = self.state();
        if !state.turns.take(Instant::now()) || self.stop.is_cancelled() {
            return None;
        }
        let line = state.line.take();
        let leader = self.leadership.borrow().leader.as_ref()?.node;
        let members = self.members.borrow();
        if members.len() > GROUP_MAX {
            return None;
        }
        let leads = leader == self.me;
        if let Some((peer, line)) = line.filter(|(peer, _)| leads || *peer == leader) {
            return Some(Turn { leads, peer, line });
        }
        state.dialled += 1;
        let member = match leads {
            true => follower(self.me, &members, state.dialled)?,
            false => members.iter().find(|member| member.node == leader)?,
        };
        // On the caller's runtime, whose threads will then be the ones that an answer wakes.
        self.tasks.spawn(Arc::clone(self).dial(member.clone()));
        None
    }

    async fn dial(self: Arc<Self>, peer: Member) {
        let dialling = async { timeout(TURN_MAX, self.peers.direct_line(&peer)).await? };
        match self.stop.run_until_cancelled(dialling).await {
            Some(Ok(line)) => self.give_back(peer.node, line),
            Some(Err(error)) => tracing::debug!(%peer, %error, "could not open a direct peer connection"),
            None => {}
        }
    }

    fn give_back(&self, peer: NodeId, line: DirectLine) {
        let mut state = self.state();
        state.line = Some((peer, line));
        state.turns.give_back(Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing in here leaves the state half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
