//! Lets a leader notice that no majority responds to it.
//!
//! After one lease period it pauses heartbeats and replication, so that the other voters can elect a new leader.
//! After two lease periods the leader is *isolated*: it stops reporting itself as the leader, and waiting requests
//! fail so that clients try elsewhere.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_types::{NodeId, Term};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::base::profile::Timing;
use crate::consensus::raft::instance::{Raft, wait_for_is_leader};
use crate::consensus::raft::workarounds::quiet_periods::QuietPeriods;

pub(crate) struct QuorumCheck {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) timing: Timing,
    pub(crate) quiet_periods: QuietPeriods,
    pub(crate) isolated: watch::Sender<bool>,
}

impl QuorumCheck {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut leading_since = None;
        let mut ticks = interval(self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let silence = self.majority_silence(&mut leading_since);
            let term = leading_since.map(|(term, _)| term);
            self.quiet_periods
                .set_quiet(term.filter(|_| is_quiet(silence, self.timing)));
            let isolated = silence > self.timing.election_max * 2;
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

    /// How long ago a majority last responded to this leader. Zero on a follower and on the only voter.
    fn majority_silence(&self, leading_since: &mut Option<(Term, Instant)>) -> Duration {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let term = Term(server.vote.leader_id.term);
        let is_leader = server.state == ServerState::Leader;
        leading_since.take_if(|(led_in, _)| !is_leader || *led_in != term);
        if !is_leader {
            return Duration::ZERO;
        }
        // A new leader has no response yet.
        let (_, since) = *leading_since.get_or_insert_with(|| (term, Instant::now()));
        let voter_sets = server.membership_config.membership().get_joint_config();
        let silences = voter_sets.iter().map(|voters| {
            let responded_at = self.quiet_periods.majority_responded_at(self.me, voters);
            responded_at.unwrap_or(since).max(since).elapsed()
        });
        silences.max().unwrap_or_default()
    }
}

/// After one lease period of `silence`, a leader is quiet and sends in turn. Sending shows when the majority is back.
fn is_quiet(silence: Duration, timing: Timing) -> bool {
    // Long enough for the followers' lease, one election timeout, and a margin of two heartbeats.
    let period = 2 * (timing.election_max + timing.heartbeat);
    silence
        .checked_sub(timing.election_max)
        .is_some_and(|overdue| (overdue.as_nanos() / period.as_nanos()).is_multiple_of(2))
}
