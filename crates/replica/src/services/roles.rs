//! Runs the timers of elected roles (not Raft roles): clients are candidates, and one of them holds the role.
//!
//! Every replica notes on its monotonic clock when it first saw each candidate's latest heartbeat. That is
//! after the heartbeat was sent, so an expiry counted from there is never early. A new leader keeps its
//! timers, so leader changes do not extend a dead holder's grant.
//!
//! The state machine times a preemption (a takeover by a standby of higher priority) by the time in the log,
//! which never goes back, and so stalls after an entry was stamped by a wall clock that ran ahead. The leader
//! therefore also times it on its monotonic clock, and proposes a transfer when it is overdue.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use quorate_coordinator::{
    CoordinatorCommand, ElectedRole, ExpireRoleCandidate, TransferRole, role_expiry_ms,
};
use quorate_machine::{Command, Outcome};
use quorate_types::ClusterId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::requests::proposer::Proposer;
use crate::state::applied::AppliedState;

/// The interval between checks of the timers. An expiry is late by at most twice this.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A replica's handle for elected roles. Cheap to clone.
#[derive(Clone)]
pub struct RoleElections {
    pub(crate) cluster: ClusterId,
    pub(crate) started: Instant,
    pub(crate) proposer: Proposer,
    pub(crate) applied_state: AppliedState,
    /// Counts the changes of role holders. Waiters watch it, so that mere heartbeats do not wake them.
    pub(crate) holder_changes: watch::Sender<u64>,
}

impl RoleElections {
    /// Proposes a role election command on the leader, after filling in a heartbeat's cluster id and uptime.
    /// A rejection is returned as `Ok(Err(_))`.
    pub async fn propose(&self, mut command: Command, deadline: Instant) -> Result<Outcome, Unavailable> {
        if let Command::Coordinator(CoordinatorCommand::RoleHeartbeat(heartbeat)) = &mut command {
            heartbeat.cluster = Bytes::copy_from_slice(&self.cluster.to_bytes());
            heartbeat.wall_ms = self.proposer.clock.wall_ms();
            heartbeat.uptime_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        }
        Ok(self.proposer.propose(&command, None, deadline).await?.outcome)
    }

    /// Waits until the fencing token of `role` (0 if vacant) or its stop flag differs from the given values.
    pub async fn changed(&self, role: &str, token: u64, stop_requested: bool) {
        let mut changes = self.holder_changes.subscribe();
        loop {
            let status = self.applied_state.image().role(role).unwrap_or_default().status();
            if (status.token, status.stop_requested) != (token, stop_requested) {
                return;
            }
            // The sender is a field of `self`, so this cannot fail.
            let _ = changes.changed().await;
        }
    }

    pub(crate) async fn run(self, leadership: watch::Receiver<Leadership>, stop: CancellationToken) {
        stop.run_until_cancelled(join(self.notify_holder_changes(), self.expire(leadership)))
            .await;
    }

    async fn notify_holder_changes(&self) {
        let mut revisions = self.applied_state.subscribe();
        loop {
            let changes = self.applied_state.image().role_holder_changes();
            self.holder_changes
                .send_if_modified(|known| std::mem::replace(known, changes) != changes);
            // Poll slowly while the cluster has no roles, because each `image()` call forces copy-on-write on
            // the next write.
            if changes == 0 {
                sleep(CHECK_INTERVAL).await;
            }
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    async fn expire(&self, leadership: watch::Receiver<Leadership>) {
        let (mut revisions, mut timers) = (self.applied_state.subscribe(), HeartbeatTimers::default());
        let mut preemptions = PreemptionTimers::default();
        loop {
            let roles = self.applied_state.image().roles();
            // Read the clock after the state, so that `now` is later than every heartbeat in the state.
            let now = Instant::now();
            let (due, overdue) = (timers.update(&roles, now), preemptions.update(&roles, now));
            let is_leader = leadership.borrow().serving;
            if is_leader {
                join_all(due.into_iter().map(|expiry| self.propose_expiry(expiry))).await;
                let preempt = |transfer| self.propose_preemption(transfer);
                join_all(overdue.into_iter().map(preempt)).await;
            }
            sleep(CHECK_INTERVAL).await;
            if roles.is_empty() && revisions.changed().await.is_err() {
                return;
            }
        }
    }

    async fn propose_expiry(&self, expiry: ExpireRoleCandidate) {
        let role = expiry.role.clone();
        let (command, deadline) = (Command::from(expiry), Instant::now() + PROPOSE_TIMEOUT);
        match self.proposer.propose(&command, None, deadline).await {
            Ok(_) => tracing::info!(role, "a candidate missed its heartbeats"),
            // The next check retries the expiry.
            Err(error) => tracing::debug!(%error, role, "could not expire a candidate"),
        }
    }

    async fn propose_preemption(&self, transfer: TransferRole) {
        let role = transfer.role.clone();
        let (command, deadline) = (Command::from(transfer), Instant::now() + PROPOSE_TIMEOUT);
        if let Err(error) = self.proposer.propose(&command, None, deadline).await {
            // The candidate's next heartbeat makes it overdue again.
            tracing::debug!(%error, role, "could not preempt a holder");
        }
    }
}

/// Maps a fencing token and a standby to when the standby became eligible, and its last heartbeat's number.
#[derive(Default)]
struct PreemptionTimers(BTreeMap<(u64, Bytes), (Instant, u64)>);

impl PreemptionTimers {
    /// Returns a transfer for each holder that a standby should have preempted with its latest heartbeat.
    fn update(&mut self, roles: &[ElectedRole], now: Instant) -> Vec<TransferRole> {
        let (before, mut overdue) = (std::mem::take(&mut self.0), Vec::new());
        for role in roles {
            let (status, standbys) = (role.status(), role.standbys());
            let Some(holder) = role.holding_candidate().filter(|_| !status.stop_requested) else {
                continue;
            };
            let mut is_overdue = false;
            for standby in &standbys {
                let key = (status.token, standby.id.clone());
                let (since, sequence) = before.get(&key).copied().unwrap_or((now, standby.sequence));
                self.0.insert(key, (since, standby.sequence));
                let has_waited = |delay_ms| now.duration_since(since) >= Duration::from_millis(delay_ms);
                // Require a new heartbeat, so that a dead standby cannot preempt the holder.
                is_overdue |= standby.sequence != sequence
                    && standby.priority > holder.priority
                    && standby.preempt_after_ms.is_some_and(has_waited);
            }
            if is_overdue {
                overdue.push(TransferRole {
                    role: role.name.clone(),
                    token: status.token,
                    to: standbys[0].name.clone(),
                    revoke: false,
                });
            }
        }
        overdue
    }
}

/// When each latest heartbeat was first seen, by role, candidate id and sequence.
#[derive(Default)]
struct HeartbeatTimers(BTreeMap<(String, Bytes, u64), Instant>);

impl HeartbeatTimers {
    /// Starts timers for new heartbeats, drops outdated timers, and returns the candidates whose time is up.
    fn update(&mut self, roles: &[ElectedRole], now: Instant) -> Vec<ExpireRoleCandidate> {
        let (before, mut due) = (std::mem::take(&mut self.0), Vec::new());
        for role in roles {
            for candidate in &role.candidates {
                let key = (role.name.clone(), candidate.id.clone(), candidate.sequence);
                let seen = before.get(&key).copied().unwrap_or(now);
                self.0.insert(key, seen);
                if now.duration_since(seen) >= Duration::from_millis(role_expiry_ms(candidate.ttl_ms)) {
                    due.push(ExpireRoleCandidate {
                        role: role.name.clone(),
                        candidate: candidate.id.clone(),
                        sequence: candidate.sequence,
                    });
                }
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{RoleCandidate, RoleHolder};

    use super::*;

    #[test]
    fn a_preemption_is_overdue_at_the_first_heartbeat_after_the_delay() {
        let (start, mut preemptions) = (Instant::now(), PreemptionTimers::default());
        // The time, the token, the standby's sequence and priority, and whether a transfer is due.
        let steps = [
            (0, 7, 1, 110, false),
            (1_999, 7, 2, 110, false),
            (2_500, 7, 2, 110, false),
            (2_600, 7, 3, 100, false),
            (2_700, 7, 4, 110, true),
            (2_800, 8, 5, 110, false),
            (4_800, 8, 6, 110, true),
        ];
        for (at_ms, token, sequence, priority, is_due) in steps {
            let candidate = |name: &'static str, priority| RoleCandidate {
                id: Bytes::from(name),
                name: name.to_owned(),
                priority,
                preempt_after_ms: Some(2_000),
                eligible_since_ms: Some(0),
                sequence,
                ..RoleCandidate::default()
            };
            let mut role = ElectedRole::default();
            role.candidates
                .extend([candidate("a", 100), candidate("b", priority)]);
            role.holder = Some(RoleHolder {
                candidate: Bytes::from("a"),
                token,
                ..RoleHolder::default()
            });
            let due = preemptions.update(&[role], start + Duration::from_millis(at_ms));
            let due: Vec<_> = due.iter().map(|due| (due.token, due.to.as_str())).collect();
            assert_eq!(
                due,
                Vec::from_iter(is_due.then_some((token, "b"))),
                "at {at_ms} ms"
            );
        }
    }

    #[test]
    fn a_candidate_expires_110_percent_of_its_ttl_after_its_last_heartbeat() {
        let (start, mut timers) = (Instant::now(), HeartbeatTimers::default());
        let steps = [
            (0, 1, false),
            (3_000, 2, false),
            (6_299, 2, false),
            (6_300, 2, true),
            (6_400, 3, false),
        ];
        for (at_ms, sequence, is_due) in steps {
            let mut role = ElectedRole::default();
            role.candidates.push(RoleCandidate {
                ttl_ms: 3_000,
                sequence,
                ..RoleCandidate::default()
            });
            let due = timers.update(&[role], start + Duration::from_millis(at_ms));
            let due: Vec<u64> = due.iter().map(|expiry| expiry.sequence).collect();
            assert_eq!(due, Vec::from_iter(is_due.then_some(sequence)), "at {at_ms} ms");
            assert_eq!(timers.0.len(), 1);
        }
    }
}
