//! [`Consensus`], through which the higher layers use Raft without naming any of openraft's types.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::type_config::alias::SerdeInstantOf;
use openraft::{Instant as _, ReadPolicy, ServerState};
use quorate_store::Store;
use quorate_types::{Index, Member, NodeId, Position, Term};
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use super::failover::crash::LeaderDownReport;
use super::failover::observations::LeaderObservations;
use super::failover::transfer::LeadershipTransfers;
use super::health::fitness::Fitness;
use super::health::table::HealthTable;
use super::liveness::peer_table::PeerTable;
use super::membership::MemberError;
use super::membership::copy_check::DataDirCopyCheck;
use super::membership::plan::ClusterView;
use super::raft::instance::{Raft, committed_members, effective_membership};
use super::raft::membership::is_majority;
use super::raft::types::{LeaderId, LogId, TypeConfig, Vote, leader_term_of, position};
use super::raft::workarounds::disk_waits::DiskWaitTracker;
use super::raft::workarounds::submit::{SubmitOutcome, submit, submit_as};
use super::term::{LeaderTerm, LeaderTermChange};
use super::transport::peers::Peers;
use crate::base::fault::{Fault, Faults};
use crate::base::leadership::Role;
use crate::state::applied::AppliedState;
use crate::state::digests::Digests;
use crate::state::disk_space::DiskGauge;

pub(crate) type MembershipEdit = openraft::ChangeMembers<NodeId, Member>;

/// A running Raft member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Consensus {
    pub(crate) me: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) health: Arc<HealthTable>,
    pub(crate) transfers: LeadershipTransfers,
    pub(crate) digests: Arc<Digests>,
    pub(crate) disk: Arc<DiskGauge>,
    /// True while this replica leads and no majority responds.
    pub(crate) isolated: watch::Receiver<bool>,
    /// The newest leader change in the applied log.
    pub(crate) last_term_change: watch::Receiver<Option<LeaderTermChange>>,
    pub(super) raft: Raft,
    pub(super) store: Arc<dyn Store>,
    pub(super) applied_state: AppliedState,
    pub(super) disk_waits: DiskWaitTracker,
    /// The newest leader term (a term and its leader) whose first entry is applied here.
    pub(super) applied_term: watch::Receiver<Option<LeaderTerm>>,
    pub(super) crash_reports: mpsc::Sender<LeaderDownReport>,
    /// Each request is told whether disk space was reclaimed.
    pub(super) reclaim_requests: mpsc::UnboundedSender<oneshot::Sender<bool>>,
    /// Locked while a received snapshot waits for Raft, which keeps its file open.
    pub(super) installing_snapshot: Arc<Mutex<()>>,
    pub(super) copy_check: DataDirCopyCheck,
    pub(super) faults: Faults,
}

/// When a majority last acknowledged this leader.
#[derive(Clone, Copy, Default)]
pub(crate) struct QuorumAck(Option<SerdeInstantOf<TypeConfig>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadIndexError {
    NotLeader,
    NoQuorum,
    Stopped,
}

pub(crate) struct LogProgress {
    pub(crate) purged: Option<Index>,
    pub(crate) snapshot: Option<Index>,
    pub(crate) committed: Option<Index>,
    pub(crate) last: Option<Index>,
    /// The last entry that each member is known to have. Empty on a follower.
    pub(crate) matched: BTreeMap<NodeId, Index>,
}

pub(crate) struct LatestMembers {
    /// Each member, and whether it is a voter.
    pub(crate) members: Vec<(Member, bool)>,
    pub(crate) index: u64,
    pub(crate) is_committed: bool,
}

impl Consensus {
    /// Waits until Raft has appended or rejected `entries`, but not for the commit.
    pub(crate) async fn submit(&self, entries: Vec<Bytes>) -> SubmitOutcome {
        let write_queue_has_capacity = self.store.room();
        write_queue_has_capacity.await;
        submit(&self.raft, entries).await
    }

    /// Like [`Self::submit`], but Raft rejects `entry` unless this replica leads in `term`.
    /// `until_queued` is dropped once no later entry can overtake this one.
    pub(crate) async fn submit_in_term(
        &self,
        term: Term,
        entry: Bytes,
        until_queued: impl Send,
    ) -> SubmitOutcome {
        quorate_types::planted_bug!(TermNotChecked => return self.submit(vec![entry]).await;);
        self.store.room().await;
        let leader = LeaderId {
            term: term.0,
            node_id: self.me,
        };
        submit_as(&self.raft, leader, entry, until_queued).await
    }

    pub(crate) fn has_other_voter(&self) -> bool {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        server
            .membership_config
            .membership()
            .voter_ids()
            .any(|voter| voter != self.me)
    }

    pub(crate) fn quorum_ack(&self) -> QuorumAck {
        QuorumAck(self.raft.data_metrics().borrow_watched().last_quorum_acked)
    }

    /// Waits for an acknowledgement later than `before`, or until Raft stops. A new leader accepts proposals
    /// from its first acknowledgement on, before its first entry is committed.
    pub(crate) async fn quorum_ack_after(&self, before: QuorumAck) {
        let mut data = self.raft.data_metrics();
        while data.borrow_and_update().last_quorum_acked <= before.0 {
            if data.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until this replica leads, has applied an entry of its term, and a majority has acknowledged a request that
    /// it sent within `age`. Returns `None` if Raft stops.
    pub(crate) async fn wait_for_recent_majority(&self, age: Duration) -> Option<()> {
        let mut metrics = self.raft.metrics();
        loop {
            {
                let now = metrics.borrow_and_update();
                if now.state == ServerState::Leader
                    && now
                        .last_applied
                        .is_some_and(|applied| applied.leader_id == now.vote.leader_id)
                    && now
                        .last_quorum_acked
                        .is_some_and(|sent_at| sent_at.elapsed() < age)
                {
                    return Some(());
                }
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Confirms the leadership with a round of heartbeats, and waits until the commit index is applied.
    /// Returns the term and that index.
    pub(crate) async fn read_index(&self) -> Result<(Term, Index), ReadIndexError> {
        let read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
        let read = read.map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ReadIndexError::NotLeader,
            RaftError::APIError(_) => ReadIndexError::NoQuorum,
            RaftError::Fatal(_) => ReadIndexError::Stopped,
        })?;
        Ok((Term(read.committed_leader_id().term), Index(read.index())))
    }

    /// Each voter that forms a majority together with this replica. Empty if this replica alone is one. The
    /// result may be outdated: [`Self::commit_if_majority_with`] decides.
    pub(crate) fn majority_partners(&self) -> Vec<NodeId> {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let membership = server.membership_config.membership();
        let suffices = |other: &NodeId| {
            is_majority(membership.get_joint_config(), |voter| {
                [self.me, *other].contains(voter)
            })
        };
        match suffices(&self.me) {
            true => Vec::new(),
            false => membership.voter_ids().filter(suffices).collect(),
        }
    }

    /// The last committed entry, if this replica leads, has committed an entry of its own term, and forms a
    /// majority with `follower`.
    pub(crate) async fn commit_if_majority_with(&self, follower: NodeId) -> Option<Position> {
        let me = self.me;
        let committed = self.raft.with_raft_state(move |state| {
            let is_leader = state.server_state == ServerState::Leader;
            // Followers may have seen the cluster's commit index, which can be ahead of the local one.
            let committed = state.local_committed().max(state.cluster_committed()).copied();
            let voters = state.membership_state.effective().membership().get_joint_config();
            is_leader.then(|| established_term(me, state.vote_ref(), committed))??;
            committed.filter(|_| is_majority(voters, |voter| [me, follower].contains(voter)))
        });
        Some(position(&committed.await.ok()??))
    }
}

impl Consensus {
    pub(crate) fn member(&self, node: NodeId) -> Option<Member> {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        server.membership_config.membership().get_node(&node).cloned()
    }

    /// `None` if `node` has reported none.
    pub(crate) fn leader_priority(&self, node: NodeId) -> Option<i32> {
        match node == self.me {
            true => Some(self.health.own_candidacy().priority),
            false => Some(self.health.candidacy(node)?.priority),
        }
    }

    pub(crate) fn fitness(&self, node: NodeId) -> Fitness {
        let server = self.raft.server_metrics();
        let voters = server
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .collect();
        Fitness::of(node, &voters, &self.health, &self.peer_table)
    }

    pub(crate) fn latest_members(&self) -> LatestMembers {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let (latest, committed) = (&server.membership_config, &server.committed_membership_config);
        let voters: BTreeSet<NodeId> = latest.membership().voter_ids().collect();
        let members = latest.membership().nodes();
        LatestMembers {
            members: members
                .map(|(node, member)| (member.clone(), voters.contains(node)))
                .collect(),
            index: latest.log_id().as_ref().map_or(0, LogId::index),
            is_committed: committed.log_id() >= latest.log_id(),
        }
    }

    /// The committed members, and whether each is a voter. `None` if Raft has stopped.
    pub(crate) async fn committed_members(&self) -> Option<Vec<(Member, bool)>> {
        committed_members(&self.raft).await.ok()
    }

    pub(crate) fn is_changing_voters(&self) -> bool {
        effective_membership(&self.raft).get_joint_config().len() > 1
    }

    pub(crate) fn membership_view(&self) -> ClusterView {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let members: BTreeMap<NodeId, Member> = membership
            .nodes()
            .map(|(node, member)| (*node, member.clone()))
            .collect();
        let matched = metrics.replication.unwrap_or_default();
        let others = || members.keys().copied().filter(|node| *node != self.me);
        ClusterView {
            me: self.me,
            voters: membership.get_joint_config().last().cloned().unwrap_or_default(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            matched: others()
                .filter_map(|node| Some((node, matched.get(&node)?.as_ref()?.index())))
                .collect(),
            connected: others()
                .filter(|node| self.peer_table.peer(*node).connected_boot.is_some())
                .collect(),
            fitness: others().map(|node| (node, self.fitness(node))).collect(),
            members,
        }
    }

    /// Commits one change. A change of voters goes through a joint configuration, and removed voters leave
    /// the cluster.
    pub(crate) async fn change_membership(&self, edit: MembershipEdit) -> Result<(), MemberError> {
        match self.raft.change_membership(edit, false).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(MemberError::NotLeader),
            Err(RaftError::APIError(error)) => {
                // `membership::plan` has checked the same rules, so this is a race with a leader change.
                tracing::debug!(%error, "Raft rejected a membership change");
                Err(MemberError::Busy)
            }
            Err(RaftError::Fatal(_)) => Err(MemberError::Stopped),
        }
    }
}

impl Consensus {
    pub(crate) fn raft_role(&self) -> Role {
        let state = self.raft.metrics().borrow_watched().state;
        match state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        }
    }

    pub(crate) fn log_progress(&self) -> LogProgress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |log_id: &Option<LogId>| log_id.as_ref().map(|log_id| Index(log_id.index));
        let matched = metrics.replication.iter().flatten();
        LogProgress {
            purged: index(&metrics.purged),
            snapshot: index(&metrics.snapshot),
            committed: index(&metrics.cluster_committed),
            last: metrics.last_log_index.map(Index),
            matched: matched
                .filter_map(|(node, last)| Some((*node, index(last)?)))
                .collect(),
        }
    }

    /// The number of entries that are known to be committed and are not applied here.
    pub(crate) fn lag(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |log_id: &Option<LogId>| log_id.as_ref().map_or(0, LogId::index);
        let committed = index(&metrics.cluster_committed).max(self.observations.leader_commit());
        committed.saturating_sub(index(&metrics.last_applied))
    }

    /// The peer address of the leader, if that is another replica that has sent an append to this process and
    /// is not known to have crashed.
    pub(crate) fn leader_peer_address(&self) -> Option<String> {
        let term = leader_term_of(&self.raft.server_metrics().borrow_watched().vote)?;
        let has_sent_append = self.observations.leader_boot_id(term).is_some();
        if !has_sent_append || self.observations.leader_is_dead(term) || term.leader == self.me {
            return None;
        }
        // A membership from before this replica joined can have the addresses of the cluster before a fork.
        self.member(self.me)?;
        Some(self.member(term.leader)?.peer_address)
    }

    /// Waits until the first entry of `term`, or of a later one, is applied here, or until Raft stops.
    pub(crate) async fn wait_for_term_applied(&self, term: Term) {
        let reached = |applied: &Option<LeaderTerm>| applied.is_some_and(|applied| applied.term >= term);
        let _ = self.applied_term.clone().wait_for(reached).await;
    }

    /// Whether this replica is the only voter, and has not won its last election, as after a restore.
    pub(crate) fn must_elect_itself(&self) -> bool {
        let has_won = self.store.log_state().vote.is_some_and(|vote| vote.committed);
        !has_won && effective_membership(&self.raft).voter_ids().eq([self.me])
    }

    /// Starts a pre-vote without waiting for the election timeout.
    pub(crate) async fn campaign(&self) -> Result<(), Fault> {
        let started = self.raft.trigger().elect(true).await;
        started.map_err(|fatal| Fault::Raft {
            why: fatal.to_string(),
        })
    }

    pub(crate) async fn shutdown(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}

/// The leader term of `me`, once it has committed an entry of its own. Only then does it know what earlier
/// leaders committed.
fn established_term(me: NodeId, vote: &Vote, committed: Option<LogId>) -> Option<LeaderTerm> {
    let last = LeaderTerm::from_id(committed?.committed_leader_id());
    leader_term_of(vote).filter(|leader_term| leader_term.leader == me && *leader_term == last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::raft::types::vote;

    #[test]
    fn a_leader_is_established_once_it_commits_its_own_entry() {
        let me = NodeId(1);
        let at = |term, node| {
            let leader = LeaderId {
                term,
                node_id: NodeId(node),
            };
            Some(LogId::new(leader, 9))
        };
        let cases = [
            ("own entry committed", vote(Term(4), me, true), at(4, 1), true),
            ("not yet elected", vote(Term(4), me, false), at(4, 1), false),
            (
                "an earlier term's entry",
                vote(Term(4), me, true),
                at(3, 1),
                false,
            ),
            ("another node's entry", vote(Term(4), me, true), at(4, 2), false),
            ("nothing committed", vote(Term(4), me, true), None, false),
            ("node 2 leads", vote(Term(4), NodeId(2), true), at(4, 2), false),
        ];
        for (name, vote, committed, want) in cases {
            assert_eq!(established_term(me, &vote, committed).is_some(), want, "{name}");
        }
    }
}
