//! Returns the leadership to a voter with a higher priority, once that voter has been fit to lead for a while. A
//! leader that is short of disk space hands over to any fit voter at once.
//!
//! This is an ordinary transfer by a working leader, so it has no part in an election. Every replica counts the short
//! tenures of the others, because any of them may lead next.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_types::{BootId, Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::base::leadership::Leadership;
use crate::base::profile::Timing;
use crate::consensus::Consensus;
use crate::consensus::failover::transfer::TransferError;

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
const WAIT_MIN: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// A replica that has led for this long starts again with the shortest wait.
const PROBATION: Duration = Duration::from_secs(600);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long each replica must be healthy before it gets the leadership back. No I/O.
#[derive(Default)]
struct Backoff {
    /// The last known leader, and since when it has led.
    leader: Option<(NodeId, Instant)>,
    /// How often in a row each replica has lost the leadership, or failed to take it, without passing its probation.
    losses: BTreeMap<NodeId, u32>,
}

impl Backoff {
    /// `has_given_way` tells whether the former leader has only handed over to a higher priority.
    fn observe_leader(&mut self, leader: NodeId, now: Instant, has_given_way: impl Fn(NodeId) -> bool) {
        if let Some((former, since)) = self.leader.take_if(|(known, _)| *known != leader) {
            if now - since >= PROBATION {
                self.losses.remove(&former);
            }
            if !has_given_way(former) {
                self.record_loss(former);
            }
        }
        self.leader.get_or_insert((leader, now));
    }

    fn record_loss(&mut self, node: NodeId) {
        *self.losses.entry(node).or_default() += 1;
    }

    fn wait_for(&self, node: NodeId) -> Duration {
        let repeats = self.losses.get(&node).map_or(0, |losses| losses - 1);
        WAIT_MIN
            .saturating_mul(2_u32.saturating_pow(repeats))
            .min(WAIT_MAX)
    }
}

/// A voter with a higher priority than this leader, which has passed every check for some time.
struct Preferred {
    member: Member,
    priority: i32,
    healthy_since: Instant,
}

pub(crate) struct PriorityTask {
    consensus: Consensus,
    backoff: Backoff,
    /// By process, so that a restart between two checks counts too.
    preferred: BTreeMap<BootId, Preferred>,
    /// Each attempt pauses the writes, so a shortage causes one at most every [`WAIT_MIN`].
    left_for_disk_space: Option<Instant>,
}

impl PriorityTask {
    pub(crate) fn new(consensus: Consensus) -> Self {
        Self {
            consensus,
            backoff: Backoff::default(),
            preferred: BTreeMap::new(),
            left_for_disk_space: None,
        }
    }

    pub(crate) async fn run(mut self, mut leadership: watch::Receiver<Leadership>, timing: Timing) {
        let mut checks = interval(CHECK_INTERVAL_MIN.max(timing.election_min));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let now = leadership.borrow_and_update().clone();
            if let Some(leader) = now.leader {
                self.observe_leader(leader.node);
            }
            tokio::select! {
                biased;
                changed = leadership.changed() => match changed {
                    Ok(()) => self.preferred.clear(),
                    Err(_) => return,
                },
                _ = checks.tick(), if now.serving => {
                    if self.consensus.disk.is_short() {
                        self.leave_for_disk_space().await;
                    } else {
                        self.check_voters();
                        self.transfer_if_due().await;
                    }
                }
            }
        }
    }

    fn observe_leader(&mut self, leader: NodeId) {
        let priority = |node| self.consensus.leader_priority(node).unwrap_or_default();
        let is_running = |node| self.consensus.observations.is_connected(node);
        let has_given_way = |former| is_running(former) && priority(former) < priority(leader);
        self.backoff.observe_leader(leader, Instant::now(), has_given_way);
    }

    async fn leave_for_disk_space(&mut self) {
        let consensus = &self.consensus;
        let is_successor = |(member, is_voter): &(Member, bool)| {
            *is_voter && member.node != consensus.me && consensus.fitness(member.node).is_fit()
        };
        if self.left_for_disk_space.is_some_and(|at| at.elapsed() < WAIT_MIN)
            || consensus.is_changing_voters()
            || !consensus.latest_members().members.iter().any(is_successor)
        {
            return;
        }
        tracing::info!("this replica is short of disk space, and another voter is not");
        self.left_for_disk_space = Some(Instant::now());
        self.preferred.clear();
        // The transfer logs its own failure.
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let _ = consensus.transfers.transfer_leadership(None, deadline).await;
    }

    fn check_voters(&mut self) {
        let Consensus {
            health, peer_table, ..
        } = &self.consensus;
        let own = health.own_candidacy();
        let before = std::mem::take(&mut self.preferred);
        for (member, is_voter) in self.consensus.latest_members().members {
            let node = member.node;
            let Some((boot, candidacy)) = peer_table.live_boot(node).zip(health.candidacy(node)) else {
                continue;
            };
            let priority = candidacy.priority;
            if is_voter && priority > own.priority && self.consensus.fitness(node).is_fit() {
                let healthy_since = before
                    .get(&boot)
                    .map_or_else(Instant::now, |known| known.healthy_since);
                self.preferred.insert(
                    boot,
                    Preferred {
                        member,
                        priority,
                        healthy_since,
                    },
                );
            }
        }
    }

    async fn transfer_if_due(&mut self) {
        let is_due =
            |voter: &&Preferred| voter.healthy_since.elapsed() >= self.backoff.wait_for(voter.member.node);
        let best = self
            .preferred
            .values()
            .filter(is_due)
            .max_by_key(|voter| (voter.priority, voter.member.node));
        let Some(best) = best.filter(|_| !self.consensus.is_changing_voters()) else {
            return;
        };
        tracing::info!(to = %best.member.name, priority = best.priority, "a healthy voter has a higher leader priority");
        let (node, deadline) = (best.member.node, Instant::now() + TRANSFER_TIMEOUT);
        let transferred = self
            .consensus
            .transfers
            .transfer_leadership(Some(node), deadline)
            .await;
        // Another transfer came first, which shows nothing about this voter.
        if matches!(transferred, Err(TransferError::NotLeader | TransferError::Busy)) {
            return;
        }
        let successor = transferred.ok().and_then(|leadership| leadership.leader);
        if let Some(successor) = &successor {
            self.observe_leader(successor.node);
        }
        if successor.is_none_or(|successor| successor.node != node) {
            self.backoff.record_loss(node);
        }
        self.preferred.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_with_each_short_tenure_until_a_long_one() {
        let (mut backoff, mut now) = (Backoff::default(), Instant::now());
        let mut wait_after = |tenure| {
            backoff.observe_leader(NodeId(1), now, |_| false);
            now += Duration::from_secs(tenure);
            backoff.observe_leader(NodeId(1), now, |_| false);
            backoff.observe_leader(NodeId(2), now, |_| false);
            backoff.wait_for(NodeId(1)).as_secs()
        };
        assert_eq!([5, 5, 599, 600, 5].map(&mut wait_after), [10, 20, 40, 10, 20]);
        assert_eq!([5; 40].map(wait_after)[39], 3_600);
    }
}
