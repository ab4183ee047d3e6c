//! Checks that this replica can reach a working leader.
//!
//! Raft's state does not show that: a follower that is cut off loses every pre-vote and keeps its last leader, and
//! heartbeats also arrive from a leader that has no majority or that the follower cannot dial. So a follower
//! regularly requests a read index, as a linearizable read does.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_types::{Index, Member, NodeId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::failover::observed::Observed;
use crate::leadership::Leadership;
use crate::peer::client::Peers;
use crate::peer::exchange::Exchange;
use crate::peer::{forwarded, wire};
use crate::profile::Timing;
use crate::vouch::voted_for;

/// As in etcd, which ends streams after three of its default election timeouts without a leader.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// A failover by timeout takes about two election timeouts, and must not count as a lost leader.
const ELECTION_TIMEOUTS: u32 = 4;

/// The result of the checks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Contact {
    /// How long a successful check is valid.
    timeout: Duration,
    lost: watch::Sender<bool>,
}

impl Contact {
    pub(crate) fn new(timing: Timing) -> Self {
        Self {
            timeout: TIMEOUT_MIN.max(timing.election_max * ELECTION_TIMEOUTS),
            lost: watch::Sender::new(false),
        }
    }

    /// True while no check has succeeded for longer than a failover takes.
    pub(crate) fn lost(&self) -> watch::Receiver<bool> {
        self.lost.subscribe()
    }

    fn confirmed(&self) {
        self.lost.send_if_modified(std::mem::take);
    }
}

/// The task that checks.
pub(crate) struct ContactTask {
    pub(crate) contact: Contact,
    /// The pause between two checks. A leader change ends it early.
    pub(crate) interval: Duration,
    pub(crate) peers: Arc<Peers>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) observed: Arc<Observed>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) requests: Exchange<wire::ReadIndexRequest, wire::ReadIndexResponse>,
}

impl ContactTask {
    /// Checks until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        tokio::select! {
            () = self.check_forever() => {}
            () = stop.cancelled() => {}
        }
    }

    async fn check_forever(&mut self) {
        let contact = self.contact.clone();
        loop {
            let mut success = pin!(self.next_success());
            if timeout(contact.timeout, &mut success).await.is_err() {
                contact.lost.send_replace(true);
                success.await;
            }
            contact.confirmed();
        }
    }

    /// Checks until a check succeeds.
    async fn next_success(&mut self) {
        loop {
            tokio::select! {
                Ok(()) = self.leadership.changed() => {}
                () = sleep(self.interval) => {}
            }
            let leadership = self.leadership.borrow_and_update().clone();
            // A leader without a majority stops serving by itself.
            if leadership.serving {
                return;
            }
            // In a one-way partition the leader responds to requests but cannot send entries.
            let is_heard = self
                .observed
                .leader_contact()
                .is_some_and(|ago| ago < self.contact.timeout);
            if let Some(leader) = leadership.leader
                && is_heard
                && !leadership.is_me
                && self.read_index(leader.node).await.is_some()
            {
                return;
            }
        }
    }

    /// One attempt, so that a replica that is cut off does not redial in a tight loop.
    async fn read_index(&mut self, leader: NodeId) -> Option<Index> {
        let member = {
            let members = self.members.borrow();
            members.iter().find(|member| member.node == leader)?.clone()
        };
        let peer = self.peers.get(&member).ok()?;
        let limit = self.contact.timeout / 2;
        let request = wire::ReadIndexRequest {
            patience_ms: forwarded::to_patience(limit),
            vouches: true,
        };
        let mut leadership = self.leadership.clone();
        let mut client = peer.forwarding();
        let call = |request| async move { client.read_index(request).await };
        let response = tokio::select! {
            biased;
            response = timeout(limit, self.requests.ask(&peer, request, call)) => response.ok()?.ok()?,
            Ok(()) = leadership.changed() => return None,
        };
        let index = forwarded::from_read_index(response).ok()?.ok()?;
        index.heed(voted_for(&*self.store))
    }
}
