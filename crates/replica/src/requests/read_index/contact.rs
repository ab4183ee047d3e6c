//! Checks that this replica can reach a working leader.
//!
//! Raft's state does not show that: a follower that is cut off loses every pre-vote and keeps its last
//! leader, and heartbeats also arrive from a leader that has no majority or that the follower cannot dial. So
//! a follower regularly requests a read index, as a linearizable read does. The indexes also show whether the
//! follower keeps up, whatever the size of the entries.
//!
//! A busy leader can take seconds to return a read index, so those checks have a long timeout. Missing
//! heartbeats show a partition sooner, and do not depend on any disk.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::running_timeout;
use quorate_store::Store;
use quorate_types::{Index, Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::two_node::saved_vote;
use super::vote_dependent::decode_read_index;
use crate::base::leadership::{ContactState, Leadership};
use crate::base::profile::Timing;
use crate::consensus::failover::observations::LeaderObservations;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::wire;
use crate::requests::messages;

/// The shortest time before the leader counts as lost. etcd also ends streams after 3 s without a leader.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// A failover by timeout takes about two election timeouts, and must not count as a lost leader.
const LOST_AFTER_ELECTION_TIMEOUTS: u32 = 4;
/// A replica counts as cut off after at least this long without a heartbeat from the leader.
const CUT_OFF_AFTER_MIN: Duration = Duration::from_secs(1);

/// Reports whether this replica is in contact with a working leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ContactMonitor {
    /// How long a successful check is valid.
    timeout: Duration,
    timing: Timing,
    lost: watch::Sender<bool>,
    state: watch::Sender<ContactState>,
    /// The recent successful checks, oldest first: when each ended, and its read index.
    checks: watch::Sender<VecDeque<(Instant, Index)>>,
}

impl ContactMonitor {
    pub(crate) fn new(timing: Timing) -> Self {
        Self {
            timeout: TIMEOUT_MIN.max(timing.election_max * LOST_AFTER_ELECTION_TIMEOUTS),
            timing,
            lost: watch::Sender::new(false),
            state: watch::Sender::new(ContactState::Good),
            checks: watch::Sender::default(),
        }
    }

    /// True while no check has succeeded for longer than a failover takes.
    pub(crate) fn lost(&self) -> watch::Receiver<bool> {
        self.lost.subscribe()
    }

    pub(crate) fn state(&self) -> watch::Receiver<ContactState> {
        self.state.subscribe()
    }

    /// The index that this replica must have applied to be ready, or `None` if no check is valid. The oldest
    /// valid check supplies it, so that a follower under load may trail the leader by up to the timeout.
    pub(crate) fn required_index(&self) -> Option<Index> {
        let checks = self.checks.borrow();
        let oldest = checks.iter().find(|(at, _)| at.elapsed() < self.timeout);
        oldest.map(|(_, index)| *index)
    }

    pub(crate) async fn next_successful_check(&self) {
        // The sender is in `self`, so the channel cannot close.
        let _ = self.checks.subscribe().changed().await;
    }

    fn record_success(&self, index: Index) {
        self.checks.send_modify(|checks| {
            checks.retain(|(at, _)| at.elapsed() < self.timeout);
            checks.push_back((Instant::now(), index));
        });
        self.lost.send_if_modified(std::mem::take);
    }

    /// Updates [`Self::state`] from the time since the leader's last heartbeat, which `observations` records.
    /// A replica that is `stalled` counts as cut off.
    async fn monitor_heartbeats(
        self,
        observations: Arc<LeaderObservations>,
        mut leadership: watch::Receiver<Leadership>,
        stalled: watch::Receiver<bool>,
    ) {
        let step = self.timing.heartbeat;
        let cut_off_after = CUT_OFF_AFTER_MIN.max(self.timing.election_max * 2);
        let mut before = leadership.borrow_and_update().clone();
        // Add up sleeps instead of reading the clock, so that a pause of this process is not counted.
        let mut silence = Duration::ZERO;
        let mut lost = self.lost();
        loop {
            let is_settled = before.serving && *self.state.borrow() == ContactState::Good;
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                Ok(()) = lost.changed() => {}
                () = sleep(step), if !is_settled => silence += step,
                else => return,
            }
            let now = leadership.borrow_and_update().clone();
            let hears_leader = observations.time_since_append().is_some_and(|ago| ago < step * 2);
            let has_new_leader = now.leader.is_some() && now.leader != before.leader;
            if now.is_me || hears_leader || has_new_leader {
                silence = Duration::ZERO;
            } else if before.is_me && now.term == before.term {
                // No other replica has deposed this leader, so it stepped down after waiting for a majority.
                silence = cut_off_after;
            }
            before = now;
            let state = match silence {
                _ if *self.lost.borrow() => ContactState::Lost,
                _ if *stalled.borrow() && !before.is_me => ContactState::CutOff,
                silence if silence >= cut_off_after => ContactState::CutOff,
                silence if silence >= step * 2 => ContactState::Silent,
                _ => ContactState::Good,
            };
            self.state
                .send_if_modified(|old| std::mem::replace(old, state) != state);
        }
    }
}

pub(crate) struct ContactMonitorTask {
    pub(crate) contact: ContactMonitor,
    /// The pause between two checks. A leader change ends it early.
    pub(crate) interval: Duration,
    pub(crate) peers: Arc<Peers>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) observations: Arc<LeaderObservations>,
    /// True while the entries do not reach this replica's disk, although a majority without it commits them.
    pub(crate) stalled: watch::Receiver<bool>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) requests: CallStream<wire::ReadIndexRequest, wire::ReadIndexResponse>,
}

impl ContactMonitorTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let (observations, leadership) = (Arc::clone(&self.observations), self.leadership.clone());
        let heartbeats =
            self.contact
                .clone()
                .monitor_heartbeats(observations, leadership, self.stalled.clone());
        tokio::select! {
            () = self.check_forever() => {}
            () = heartbeats => {}
            () = stop.cancelled() => {}
        }
    }

    async fn check_forever(&mut self) {
        let contact = self.contact.clone();
        loop {
            let mut success = pin!(self.next_success());
            // A pause of this process says nothing about the leader.
            let in_time = running_timeout(contact.timeout, &mut success).await;
            let index = match in_time {
                Some(index) => index,
                None => {
                    contact.lost.send_replace(true);
                    success.await
                }
            };
            contact.record_success(index);
        }
    }

    async fn next_success(&mut self) -> Index {
        loop {
            tokio::select! {
                Ok(()) = self.leadership.changed() => {}
                () = sleep(self.interval) => {}
            }
            let leadership = self.leadership.borrow_and_update().clone();
            // A leader without a majority stops serving by itself, and it has no entries to wait for.
            if leadership.serving {
                return Index::default();
            }
            // In a one-way partition the leader responds to requests but cannot send entries.
            let hears_leader = self
                .observations
                .time_since_append()
                .is_some_and(|ago| ago < self.contact.timeout);
            if let Some(leader) = leadership.leader
                && hears_leader
                && !leadership.is_me
                && let Some(index) = self.read_index(leader.node).await
            {
                return index;
            }
        }
    }

    /// Requests a read index without retries, so that a replica that is cut off does not redial in a loop.
    async fn read_index(&mut self, leader: NodeId) -> Option<Index> {
        let member = {
            let members = self.members.borrow();
            members.iter().find(|member| member.node == leader)?.clone()
        };
        let peer = self.peers.get(&member).ok()?;
        let limit = self.contact.timeout / 2;
        let request = wire::ReadIndexRequest {
            patience_ms: messages::to_timeout_ms(limit),
            vouches: true, // This follower will check the response against its own vote.
        };
        let mut leadership = self.leadership.clone();
        let mut client = peer.forwarding_client();
        let call = |request| async move { client.read_index(request).await };
        let response = tokio::select! {
            biased;
            response = timeout(limit, self.requests.call(&peer, request, call)) => response.ok()?.ok()?,
            Ok(()) = leadership.changed() => return None,
        };
        let index = decode_read_index(response).ok()?.ok()?;
        index.confirm_with(saved_vote(&*self.store))
    }
}
