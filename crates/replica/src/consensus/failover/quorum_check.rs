//! Lets a leader notice that no majority acknowledges it.
//!
//! After one lease period openraft pauses its heartbeats so that the other voters can elect a new leader, and
//! replication pauses too. After two lease periods the leader is *isolated*: it stops reporting itself as the
//! leader, and waiting requests fail so that clients try elsewhere.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::observations::LeaderObservations;
use crate::base::profile::Timing;
use crate::consensus::raft::instance::{Raft, wait_for_is_leader};
use crate::consensus::raft::types::leader_term_of;

pub(crate) struct QuorumCheck {
    pub(crate) raft: Raft,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) timing: Timing,
    pub(crate) replication_paused: watch::Sender<bool>,
    pub(crate) isolated: watch::Sender<bool>,
}

impl QuorumCheck {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut leading_since = None;
        let mut ticks = interval(self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let time_since_quorum_ack = self.time_since_quorum_ack(&mut leading_since);
            let paused = time_since_quorum_ack > self.timing.election_max && !self.is_transferring();
            self.replication_paused
                .send_if_modified(|old| std::mem::replace(old, paused) != paused);
            let isolated = time_since_quorum_ack > self.timing.election_max * 2;
            self.isolated.send_if_modified(|old| {
                if isolated && !*old {
                    tracing::warn!(
                        "this leader cannot reach a majority; it no longer reports itself as the leader"
                    );
                }
                std::mem::replace(old, isolated) != isolated
            });
            if leading_since.is_none() {
                stop.run_until_cancelled(wait_for_is_leader(&self.raft, true))
                    .await;
            }
        }
    }

    /// How long ago a majority last acknowledged this leader. Zero on a follower and on the only voter.
    fn time_since_quorum_ack(&self, leading_since: &mut Option<Instant>) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            *leading_since = None;
            return Duration::ZERO;
        }
        // A new leader has no acknowledgement yet.
        let since = *leading_since.get_or_insert_with(Instant::now);
        match metrics.last_quorum_acked {
            _ if metrics.membership_config.voter_ids().count() == 1 => Duration::ZERO,
            Some(acked) => acked.elapsed(),
            None => since.elapsed(),
        }
    }

    /// Replication must not pause during a transfer: heartbeats have stopped, but the target may be behind.
    fn is_transferring(&self) -> bool {
        let leader_term = leader_term_of(&self.raft.server_metrics().borrow_watched().vote);
        leader_term.is_some_and(|leader_term| self.observations.transfer_target(leader_term).is_some())
    }
}
