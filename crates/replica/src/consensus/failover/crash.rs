//! The crash election: from the evidence of a death to a candidate, in one exchange between the witnesses.
//!
//! See [`crate::consensus::failover`]. This file is the part with effects; who may act and who runs is decided in
//! [`super::witness`]. A crash election is openraft's own leadership transfer, started by ourselves on behalf of a dead
//! leader: `handle_transfer_leader` with the vote that this node holds lets go of its lease and, for the chosen one,
//! starts an ordinary election. A call with a vote that is no longer current does nothing, so a late decision is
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

use super::observations::Observations;
use super::timeline::Timeline;
use super::witness::{Decision, Report, Witnesses};
use crate::base::leadership::Step;
use crate::consensus::raft::membership::name_of;
use crate::consensus::raft::types::{self, Raft, current_vote, leader_term_of};
use crate::consensus::term::LeaderTerm;
use crate::consensus::transport::client::Peers;
use crate::consensus::transport::{convert, wire};

/// The chosen witness has this long to take over; then the next one tries, and so on down the ranking.
const BACKUP_AFTER: Duration = Duration::from_millis(60);
/// A notice that does not arrive is sent again after this pause, until it has expired.
const NOTICE_PAUSE: Duration = Duration::from_millis(5);

/// A death notice from another replica.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DownReport {
    pub(crate) from: NodeId,
    pub(crate) leader_term: LeaderTerm,
    /// The run that died.
    pub(crate) boot: BootId,
    pub(crate) last: Option<Position>,
}

/// What the task works with.
pub(crate) struct CrashElection {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) observed: Arc<Observations>,
    pub(crate) timeline: Arc<Timeline>,
    /// One election timeout: how long a notice counts.
    pub(crate) valid_for: Duration,
}

impl CrashElection {
    /// Watches for the leader's death until `stop`.
    pub(crate) async fn run(self, mut reports: mpsc::Receiver<DownReport>, stop: CancellationToken) {
        let started = Instant::now();
        let mut witnesses = Witnesses::new(self.me, self.valid_for);
        let mut changes = self.observed.subscribe();
        let mut notices = JoinSet::new();
        loop {
            let waits_until = witnesses.waits_until().map(|until| started + until);
            tokio::select! {
                () = changes.changed() => {}
                () = at(waits_until) => {}
                Some(notice) = reports.recv() => {
                    tracing::debug!(
                        peer = %name_of(&self.raft, notice.from),
                        leader = %name_of(&self.raft, notice.leader_term.leader),
                        term = notice.leader_term.term.0,
                        "a peer reports that the leader crashed"
                    );
                    let DownReport { from, leader_term, last, boot } = notice;
                    // A notice about another run than the one that leads here would speak of a different death.
                    if self.observed.run_of(leader_term).is_none_or(|run| run == boot) {
                        witnesses.report(started.elapsed(), Report { from, leader_term, last });
                    }
                }
                Some(_) = notices.join_next() => continue,
                () = stop.cancelled() => break,
            }
            // A stopped Raft has nothing to elect any more; whoever stopped it also stops this task.
            let Ok(vote) = current_vote(&self.raft).await else {
                break;
            };
            let Some(leader_term) = leader_term_of(&vote).filter(|leader_term| leader_term.leader != self.me)
            else {
                witnesses.rest();
                continue;
            };
            self.witness(leader_term, started.elapsed(), &mut witnesses, &mut notices);
            let (voter_sets, _) = self.voters();
            if let Some(decision) = witnesses.decide(started.elapsed(), leader_term, &voter_sets) {
                self.act(decision, &mut notices).await;
            }
        }
        notices.shutdown().await;
    }

    /// Reports or withdraws what our own link says about `leader_term`.
    fn witness(
        &self,
        leader_term: LeaderTerm,
        now: Duration,
        witnesses: &mut Witnesses,
        notices: &mut JoinSet<()>,
    ) {
        let Some(boot) = self
            .observed
            .run_of(leader_term)
            .filter(|_| self.observed.leader_is_dead(leader_term))
        else {
            witnesses.withdraw_ours();
            return;
        };
        if witnesses.have_reported(now, leader_term) {
            return;
        }
        self.timeline.mark(Step::Detected);
        // While no majority witnesses it, the notice is renewed each time it expires; that is not worth a line each.
        if self.observed.died() == Some(leader_term) {
            tracing::debug!(
                leader = %name_of(&self.raft, leader_term.leader),
                leader_node = leader_term.leader.0,
                term = leader_term.term.0,
                "notifying the other voters of the leader's crash again"
            );
        } else {
            tracing::info!(
                leader = %name_of(&self.raft, leader_term.leader),
                leader_node = leader_term.leader.0,
                term = leader_term.term.0,
                "the leader's process is gone; notifying the other voters"
            );
        }
        self.observed.note_death(leader_term);
        let last = self.store.log_state().last;
        witnesses.report(
            now,
            Report {
                from: self.me,
                leader_term,
                last,
            },
        );
        let notice = wire::DownReport {
            from: self.me.0,
            vote: Some(convert::to_vote(&types::vote(
                leader_term.term,
                leader_term.leader,
                true,
            ))),
            boot: boot.to_bytes().to_vec().into(),
            last: last.map(convert::to_position),
        };
        let (_, members) = self.voters();
        for member in members
            .into_iter()
            .filter(|member| member.node != self.me && member.node != leader_term.leader)
        {
            notices.spawn(notify(
                Arc::clone(&self.peers),
                member,
                notice.clone(),
                self.valid_for,
            ));
        }
    }

    /// Elects ourselves, or makes room for the one who should be.
    async fn act(&self, decision: Decision, notices: &mut JoinSet<()>) {
        let Decision {
            leader_term,
            best,
            rank,
        } = decision;
        self.timeline.mark(Step::Witnessed);
        tracing::info!(
            leader = %name_of(&self.raft, leader_term.leader),
            leader_node = leader_term.leader.0,
            term = leader_term.term.0,
            candidate = %name_of(&self.raft, best),
            rank,
            "a majority confirmed the leader's crash"
        );
        if rank == 0 {
            self.timeline.mark(Step::Candidate);
        }
        transfer(&self.raft, leader_term, best).await;
        if rank > 0 {
            let (raft, me, timeline) = (self.raft.clone(), self.me, Arc::clone(&self.timeline));
            notices.spawn(async move {
                sleep(BACKUP_AFTER * u32::try_from(rank).unwrap_or(u32::MAX)).await;
                let vote = current_vote(&raft).await;
                if vote.is_ok_and(|vote| leader_term_of(&vote) == Some(leader_term)) {
                    tracing::info!(
                        leader = %name_of(&raft, leader_term.leader),
                        leader_node = leader_term.leader.0,
                        term = leader_term.term.0,
                        "no other replica took over; starting an election"
                    );
                    timeline.mark(Step::Candidate);
                    transfer(&raft, leader_term, me).await;
                }
            });
        }
    }

    /// The voter sets of the effective membership, and the voters themselves.
    fn voters(&self) -> (Vec<BTreeSet<NodeId>>, Vec<Member>) {
        let membership = crate::consensus::raft::membership::effective(&self.raft);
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

/// Ends at that time; never without one.
async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

/// openraft's transfer, on behalf of a dead leader.
async fn transfer(raft: &Raft, leader_term: LeaderTerm, to: NodeId) {
    let from = types::vote(leader_term.term, leader_term.leader, true);
    match raft
        .handle_transfer_leader(TransferLeaderRequest::new(from, to, None))
        .await
    {
        Ok(Ok(())) => {}
        // The vote has changed meanwhile: somebody else was faster.
        Ok(Err(why)) => tracing::debug!(
            leader = %name_of(raft, leader_term.leader),
            leader_node = leader_term.leader.0,
            term = leader_term.term.0,
            %why,
            "skipping the crash election: the vote has changed"
        ),
        Err(fatal) => tracing::debug!(%fatal, "the replica stopped during a crash election"),
    }
}

/// Delivers a notice, or gives up when it has expired.
async fn notify(peers: Arc<Peers>, member: Member, notice: wire::DownReport, valid_for: Duration) {
    let Ok(peer) = peers.get(&member) else { return };
    let deliver = async {
        while let Err(status) = peer.urgent().report_down(peer.request(notice.clone())).await {
            tracing::debug!(%member, %status, "could not deliver a crash report");
            sleep(NOTICE_PAUSE).await;
        }
    };
    if timeout(valid_for, deliver).await.is_err() {
        tracing::warn!(%member, "could not notify this voter of the leader's crash");
    }
}
