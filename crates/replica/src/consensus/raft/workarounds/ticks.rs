//! Switches openraft's timer off while it has nothing to decide.
//!
//! That timer wakes each replica five times per heartbeat, only to send heartbeats and to check the election
//! timeout. A leader's heartbeats are triggered from here instead. A follower switches the timer on again
//! after `election_min` without an append. Its election timeout ends at least one leader lease later.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{MissedTickBehavior, interval};

use crate::base::profile::Timing;
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::types::leader_term_of;
use crate::consensus::term::LeaderTerm;

/// `silence_of` returns the time since a leader's last append.
pub(crate) async fn run(raft: Raft, timing: Timing, silence_of: impl Fn(LeaderTerm) -> Option<Duration>) {
    let mut beats = interval(timing.heartbeat);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let server = raft.server_metrics();
    loop {
        beats.tick().await;
        let (is_leader, leader_term) = {
            let server = server.borrow_watched();
            (server.state == ServerState::Leader, leader_term_of(&server.vote))
        };
        let silence = leader_term.and_then(&silence_of);
        let is_heard = silence.is_some_and(|silence| silence < timing.election_min);
        raft.runtime_config().tick(!is_leader && !is_heard);
        if is_leader && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
