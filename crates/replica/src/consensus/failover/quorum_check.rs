//! Lets a leader notice that no majority acknowledges it.
//!
//! After one lease period openraft pauses heartbeats and replication, so that the other voters can elect a new
//! leader. After two lease periods the leader is *isolated*: it stops reporting itself as the leader, and
//! waiting requests fail so that clients try elsewhere.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::base::profile::Timing;
use crate::consensus::raft::instance::{Raft, wait_for_is_leader};

pub(crate) struct QuorumCheck {
    pub(crate) raft: Raft,
    pub(crate) timing: Timing,
    pub(crate) isolated: watch::Sender<bool>,
}

impl QuorumCheck {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut leading_since = None;
        let mut ticks = interval(self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let time_since_quorum_ack = self.time_since_quorum_ack(&mut leading_since);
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
}
