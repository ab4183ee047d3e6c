//! The fast election: reports a crashed or silent leader to the other voters, and starts an election
//! when a majority agrees.
//!
//! [`super::failure_reports`] makes the decision. The election is openraft's leadership transfer, started
//! on behalf of the failed leader: `handle_transfer_leader` ends the leader lease on this replica and, on the
//! candidate, starts an ordinary election. It does nothing once the vote has changed, so a late decision is
//! harmless.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use quorate_store::Store;
use quorate_types::{BootId, Member, NodeId, Position};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::failure_reports::{ElectionDecision, FailureReports, Report};
use super::observations::LeaderObservations;
use super::timeline::FailoverTimeline;
use super::waits;
use crate::base::leadership::FailoverStep;
use crate::base::profile::Timing;
use crate::consensus::health::table::HealthTable;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, current_vote, effective_membership, member_name};
use crate::consensus::raft::types::{self, leader_term_of};
use crate::consensus::term::LeaderTerm;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::{convert, wire};

const RESEND_PAUSE: Duration = Duration::from_millis(5);

/// Another replica's report that the leader has failed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderDownReport {
    pub(crate) from: NodeId,
    pub(crate) leader_term: LeaderTerm,
    /// The leader's process that failed.
    pub(crate) boot: BootId,
    /// The reporter's last log position.
    pub(crate) last: Option<Position>,
    /// The reporter is degraded or late, so another one should campaign.
    pub(crate) stands_back: bool,
    pub(crate) priority: i32,
    /// Replicas at different sites can have different timeouts.
    pub(crate) valid_for: Duration,
}

/// The task that starts an election when a majority reports that the leader has failed.
pub(crate) struct CrashElection {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) health: Arc<HealthTable>,
    pub(crate) timeline: Arc<FailoverTimeline>,
    pub(crate) timing: Timing,
}

impl CrashElection {
    pub(crate) async fn run(self, mut reports: mpsc::Receiver<LeaderDownReport>, stop: CancellationToken) {
        let started = Instant::now();
        let mut tally = FailureReports::new(self.me);
        let mut changes = self.observations.subscribe();
        let mut tasks = JoinSet::new();
        loop {
            let next_decision_at = tally.next_decision_at().map(|until| started + until);
            tokio::select! {
                () = changes.changed() => {}
                () = sleep_until_or_forever(next_decision_at) => {}
                Some(received) = reports.recv() => self.record_peer_report(received, started.elapsed(), &mut tally),
                Some(_) = tasks.join_next() => continue,
                () = stop.cancelled() => break,
            }
            // Raft has stopped, so this task is about to be stopped too.
            let Ok(vote) = current_vote(&self.raft).await else {
                break;
            };
            let Some(leader_term) = leader_term_of(&vote).filter(|leader_term| leader_term.leader != self.me)
            else {
                tally.stop_waiting();
                continue;
            };
            self.report_own_evidence(leader_term, started.elapsed(), &mut tally, &mut tasks);
            let (voter_sets, _) = self.voters();
            let wait_for = |voter| waits::for_report(&self.peer_table, voter);
            if let Some(decision) = tally.decide(started.elapsed(), leader_term, &voter_sets, wait_for) {
                self.apply_decision(decision, &mut tasks).await;
            }
        }
        tasks.shutdown().await;
    }

    fn record_peer_report(&self, received: LeaderDownReport, now: Duration, tally: &mut FailureReports) {
        let leader_term = received.leader_term;
        tracing::debug!(
            peer = %member_name(&self.raft, received.from),
            leader = %member_name(&self.raft, leader_term.leader),
            term = leader_term.term.0,
            "a peer reports that the leader has failed"
        );
        // Ignore a report about another process run of the leader.
        if self
            .observations
            .leader_boot_id(leader_term)
            .is_some_and(|known| known != received.boot)
        {
            return;
        }
        let report = Report {
            from: received.from,
            leader_term,
            last: received.last,
            stands_back: received.stands_back,
            priority: received.priority,
            valid_for: received.valid_for,
        };
        tally.record(now, report);
    }

    /// How long a report counts. A suspicion is renewed while the silence lasts. The suspecting replica
    /// ignores the leader lease for `suspicion_min`; the report counts for half of that, which leaves half
    /// for the election.
    fn valid_for(&self, is_suspicion: bool) -> Duration {
        match is_suspicion {
            true => self.timing.suspicion_min() / 2,
            false => self.timing.election_max,
        }
    }

    /// Reports this replica's own evidence about the leader, or withdraws it.
    fn report_own_evidence(
        &self,
        leader_term: LeaderTerm,
        now: Duration,
        tally: &mut FailureReports,
        tasks: &mut JoinSet<()>,
    ) {
        let has_crashed = self.observations.leader_is_dead(leader_term);
        let reported_silent = self.observations.ignored_until(leader_term).is_some();
        let boot = self.observations.leader_boot_id(leader_term);
        let Some(boot) = boot.filter(|_| has_crashed || self.observations.is_silent(leader_term)) else {
            if !reported_silent {
                tally.withdraw_own_report();
            }
            return;
        };
        let is_new_crash = has_crashed && self.observations.last_crashed() != Some(leader_term);
        if tally.has_fresh_own_report(now, leader_term) && !is_new_crash {
            return;
        }
        if is_new_crash || !(has_crashed || reported_silent) {
            let evidence = if has_crashed {
                "the leader's process is gone"
            } else if self.health.must_replace_leader(leader_term.term) {
                "the leader is degraded"
            } else {
                "the leader is silent"
            };
            tracing::info!(
                leader = %member_name(&self.raft, leader_term.leader),
                leader_node = leader_term.leader.0,
                term = leader_term.term.0,
                "{evidence}; notifying the other voters"
            );
        }
        if has_crashed {
            self.timeline.mark(FailoverStep::Detected);
            self.observations.record_crash(leader_term);
        } else {
            self.observations
                .record_silence_report(leader_term, Instant::now() + self.timing.suspicion_min());
        }
        let valid_for = self.valid_for(!has_crashed);
        let last = self.store.log_state().last;
        let (voter_sets, members) = self.voters();
        let stands_back =
            self.health.is_degraded(self.me) || tally.is_own_report_late(now, leader_term, &voter_sets);
        let priority = self.health.own_candidacy().effective_priority();
        tally.record(
            now,
            Report {
                from: self.me,
                leader_term,
                last,
                stands_back,
                priority,
                valid_for,
            },
        );
        let report = wire::DownReport {
            from: self.me.0,
            vote: Some(convert::to_vote(&types::vote(
                leader_term.term,
                leader_term.leader,
                true,
            ))),
            boot: boot.to_bytes().to_vec().into(),
            last: last.map(convert::to_position),
            suspicion: !has_crashed,
            stands_back,
            priority: Some(priority),
            valid_ms: u32::try_from(valid_for.as_millis()).unwrap_or(u32::MAX),
        };
        for member in members
            .into_iter()
            .filter(|member| member.node != self.me && member.node != leader_term.leader)
        {
            let peers = Arc::clone(&self.peers);
            tasks.spawn(send_report(peers, member, report.clone(), valid_for));
        }
    }

    /// Starts an election on this replica, or ends its leader lease so that it can vote for the candidate.
    async fn apply_decision(&self, decision: ElectionDecision, tasks: &mut JoinSet<()>) {
        let ElectionDecision {
            leader_term,
            candidate,
            rank,
        } = decision;
        // For a silent leader, mark `Detected` only now: without a majority, a suspicion starts no failover.
        self.timeline.mark(FailoverStep::Detected);
        self.timeline.mark(FailoverStep::Witnessed);
        tracing::info!(
            leader = %member_name(&self.raft, leader_term.leader),
            leader_node = leader_term.leader.0,
            term = leader_term.term.0,
            candidate = %member_name(&self.raft, candidate),
            rank,
            "a majority confirmed the leader's failure"
        );
        if rank == 0 {
            self.timeline.mark(FailoverStep::Candidate);
        }
        force_transfer(&self.raft, leader_term, candidate).await;
        if rank > 0 {
            let (raft, me, timeline) = (self.raft.clone(), self.me, Arc::clone(&self.timeline));
            let observations = Arc::clone(&self.observations);
            let takeover = waits::for_takeover(&self.peer_table, &self.raft);
            tasks.spawn(async move {
                sleep(takeover * u32::try_from(rank).unwrap_or(u32::MAX)).await;
                let vote = current_vote(&raft).await;
                let still_fails =
                    observations.leader_is_dead(leader_term) || observations.is_silent(leader_term);
                if still_fails && vote.is_ok_and(|vote| leader_term_of(&vote) == Some(leader_term)) {
                    tracing::info!(
                        leader = %member_name(&raft, leader_term.leader),
                        leader_node = leader_term.leader.0,
                        term = leader_term.term.0,
                        "no other replica took over; starting an election"
                    );
                    timeline.mark(FailoverStep::Candidate);
                    force_transfer(&raft, leader_term, me).await;
                }
            });
        }
    }

    fn voters(&self) -> (Vec<BTreeSet<NodeId>>, Vec<Member>) {
        let membership = effective_membership(&self.raft);
        let sets = membership.get_joint_config().clone();
        let is_voter = |node: &NodeId| sets.iter().any(|set| set.contains(node));
        let members = membership
            .nodes()
            .filter(|(node, _)| is_voter(node))
            .map(|(_, member)| member.clone());
        let members = members.collect();
        (sets, members)
    }
}

async fn sleep_until_or_forever(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

/// Runs openraft's leadership transfer to `to`, as if the failed leader had requested it.
async fn force_transfer(raft: &Raft, leader_term: LeaderTerm, to: NodeId) {
    let from = types::vote(leader_term.term, leader_term.leader, true);
    match raft
        .handle_transfer_leader(TransferLeaderRequest::new(from, to, None))
        .await
    {
        Ok(Ok(())) => {}
        Ok(Err(why)) => tracing::debug!(
            leader = %member_name(raft, leader_term.leader),
            leader_node = leader_term.leader.0,
            term = leader_term.term.0,
            %why,
            "skipping the crash election: the vote has changed"
        ),
        Err(fatal) => tracing::debug!(%fatal, "the replica stopped during a crash election"),
    }
}

async fn send_report(peers: Arc<Peers>, member: Member, report: wire::DownReport, valid_for: Duration) {
    let Ok(peer) = peers.get(&member) else { return };
    let request = || peer.request(report.clone());
    let deliver = async {
        while let Err(status) = peer.priority_client().report_down(request()).await {
            tracing::debug!(%member, %status, "could not deliver a crash report");
            sleep(RESEND_PAUSE).await;
        }
    };
    // Do not warn about an undelivered suspicion: an isolated replica would warn at every renewal.
    if timeout(valid_for, deliver).await.is_err() && !report.suspicion {
        tracing::warn!(%member, "could not notify this voter of the leader's crash");
    }
}
