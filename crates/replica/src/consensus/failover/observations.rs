//! Records this replica's own observations of the leader, from which it decides on votes and fast elections.
//!
//! A leader counts as dead only if the [`PeerTable`] shows that the process in which it leads has ended. The
//! crash of an earlier process says nothing about a leader that restarted and was elected again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{BootId, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::vote_gate::VoterState;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::term::LeaderTerm;

const TRANSFERS_KEPT: usize = 8;

#[derive(Debug)]
pub(crate) struct LeaderObservations {
    peer_table: Arc<PeerTable>,
    state: Mutex<State>,
    version: watch::Sender<u64>,
    /// Until this time after a restart, the replica votes only if it saw the leader fail or transfer.
    no_votes_until: Instant,
    /// The highest commit index that a leader has sent.
    leader_commit: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The newest leader term that has sent an append, and the process that sent it.
    leader_boot: Option<(LeaderTerm, BootId)>,
    last_append_at: Option<Instant>,
    /// The latest transfers, oldest first: the old leader's term, and the target. A transfer can begin before
    /// the previous one is known to have succeeded.
    transfers: VecDeque<(LeaderTerm, NodeId)>,
    last_crashed: Option<LeaderTerm>,
    /// The leader that the failure detector suspects now.
    silent: Option<LeaderTerm>,
    /// The leader that this replica last reported as silent, and until when it ignores that leader.
    reported_silent: Option<(LeaderTerm, Instant)>,
}

impl LeaderObservations {
    /// `no_votes_for` is the length of a leader lease (a follower's promise not to vote for another node) if
    /// the replica may have made that promise before it restarted, and otherwise zero.
    pub(crate) fn new(peer_table: Arc<PeerTable>, no_votes_for: Duration) -> Arc<Self> {
        let no_votes_until = Instant::now() + no_votes_for;
        Arc::new(Self {
            peer_table,
            state: Mutex::default(),
            version: watch::Sender::new(0),
            no_votes_until,
            leader_commit: AtomicU64::new(0),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Call this before [`Self::record_append`]: Raft learns the index slightly later, and until then an
    /// empty replica would seem to be in contact with the leader and caught up.
    pub(crate) fn record_leader_commit(&self, index: u64) {
        self.leader_commit.fetch_max(index, Ordering::AcqRel);
    }

    pub(crate) fn leader_commit(&self) -> u64 {
        self.leader_commit.load(Ordering::Acquire)
    }

    /// Records an append of `leader_term` from process `boot`. Called for every append, so it is cheap when
    /// nothing changes.
    pub(crate) fn record_append(&self, leader_term: LeaderTerm, boot: BootId) {
        let mut state = self.state();
        let newer = match state.leader_boot {
            None => true,
            Some((known, known_boot)) => leader_term > known || (leader_term == known && known_boot != boot),
        };
        if newer || state.leader_boot.is_some_and(|(known, _)| known == leader_term) {
            state.last_append_at = Some(Instant::now());
        }
        if newer {
            state.leader_boot = Some((leader_term, boot));
            drop(state);
            self.version.send_modify(|version| *version += 1);
        }
    }

    /// Records a leadership transfer to `to`, which this replica either received from the leader or started.
    pub(crate) fn record_transfer(&self, leader_term: LeaderTerm, to: NodeId) {
        {
            let mut state = self.state();
            state.transfers.push_back((leader_term, to));
            if state.transfers.len() > TRANSFERS_KEPT {
                state.transfers.pop_front();
            }
        }
        self.version.send_modify(|version| *version += 1);
    }

    /// The target of the latest transfer seen in `leader_term`.
    pub(crate) fn transfer_target(&self, leader_term: LeaderTerm) -> Option<NodeId> {
        let state = self.state();
        let mut newest = state.transfers.iter().rev();
        newest.find(|(from, _)| *from == leader_term).map(|(_, to)| *to)
    }

    /// The latest transfer that `leader` started, in any term.
    pub(crate) fn last_transfer_by(&self, leader: NodeId) -> Option<(LeaderTerm, NodeId)> {
        let state = self.state();
        let mut newest = state.transfers.iter().rev();
        newest.find(|(from, _)| from.leader == leader).copied()
    }

    pub(crate) fn record_crash(&self, leader_term: LeaderTerm) {
        self.state().last_crashed = Some(leader_term);
    }

    pub(crate) fn last_crashed(&self) -> Option<LeaderTerm> {
        self.state().last_crashed
    }

    /// Sets the leader that the failure detector suspects. Every call with a suspect wakes the subscribers,
    /// so that they report the silent leader to the peers again.
    pub(crate) fn set_silent(&self, suspect: Option<LeaderTerm>) {
        self.state().silent = suspect;
        if suspect.is_some() {
            self.version.send_modify(|version| *version += 1);
        }
    }

    pub(crate) fn is_silent(&self, leader_term: LeaderTerm) -> bool {
        self.state().silent == Some(leader_term)
    }

    /// Records that this replica reported the leader as silent. Others may start an election on that report,
    /// so until `until` this replica votes without regard to the leader lease and delays the leader's
    /// appends, even if the leader responds again. Otherwise it could reject the candidate, whose higher term
    /// would depose the leader with no successor.
    pub(crate) fn record_silence_report(&self, leader_term: LeaderTerm, until: Instant) {
        self.state().reported_silent = Some((leader_term, until));
        self.version.send_modify(|version| *version += 1);
    }

    /// Until when this replica ignores this leader, because it has reported the leader as silent.
    pub(crate) fn ignored_until(&self, leader_term: LeaderTerm) -> Option<Instant> {
        let (reported, until) = self.state().reported_silent?;
        (reported == leader_term && until > Instant::now()).then_some(until)
    }

    /// The newest leader that crashed, or that this replica still ignores after reporting it as silent.
    pub(crate) fn last_failed_leader(&self) -> Option<LeaderTerm> {
        let state = self.state();
        let silent = state.reported_silent.filter(|(_, until)| *until > Instant::now());
        state.last_crashed.max(silent.map(|(leader_term, _)| leader_term))
    }

    /// Whether the process that leads in `leader_term` has certainly ended.
    pub(crate) fn leader_is_dead(&self, leader_term: LeaderTerm) -> bool {
        let leader_boot = self.state().leader_boot;
        leader_boot.is_some_and(|(known, boot)| {
            known == leader_term && self.peer_table.is_dead(leader_term.leader, boot)
        })
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.peer_table.peer(node).connected_boot.is_some()
    }

    /// The process of the leader of `leader_term`, if the newest appends came from that leader.
    pub(crate) fn leader_boot_id(&self, leader_term: LeaderTerm) -> Option<BootId> {
        self.state()
            .leader_boot
            .filter(|(known, _)| *known == leader_term)
            .map(|(_, boot)| boot)
    }

    /// The time since the last append from the newest known leader.
    pub(crate) fn time_since_append(&self) -> Option<Duration> {
        self.state().last_append_at.map(|at| at.elapsed())
    }

    /// The time since the last append of `leader_term`. `None` if it sent none, or if a newer leader has.
    pub(crate) fn silence_of(&self, leader_term: LeaderTerm) -> Option<Duration> {
        self.last_append(leader_term).map(|at| at.elapsed())
    }

    /// The time of the last append of `leader_term`. `None` if it sent none, or if a newer leader has.
    pub(crate) fn last_append(&self, leader_term: LeaderTerm) -> Option<Instant> {
        let state = self.state();
        let is_newest = state.leader_boot.is_some_and(|(known, _)| known == leader_term);
        state.last_append_at.filter(|_| is_newest)
    }

    /// What [`super::vote_gate`] needs to admit or reject a vote request.
    pub(crate) fn voter_state(&self, followed_leader: Option<LeaderTerm>) -> VoterState {
        VoterState {
            followed_leader,
            leader_has_failed: followed_leader.is_some_and(|leader_term| {
                self.leader_is_dead(leader_term) || self.ignored_until(leader_term).is_some()
            }),
            transfer_target: followed_leader.and_then(|leader_term| self.transfer_target(leader_term)),
            no_votes_for: self.no_votes_until.saturating_duration_since(Instant::now()),
        }
    }

    pub(crate) fn subscribe(&self) -> ObservationChanges {
        let mut changes = ObservationChanges {
            peer_table: self.peer_table.subscribe(),
            own: self.version.subscribe(),
        };
        changes.peer_table.mark_unchanged();
        changes.own.mark_unchanged();
        changes
    }
}

/// A subscription to changes of the [`LeaderObservations`] and the peer table.
#[derive(Debug)]
pub(crate) struct ObservationChanges {
    peer_table: watch::Receiver<u64>,
    own: watch::Receiver<u64>,
}

impl ObservationChanges {
    /// Waits for the next change. Cancel-safe. Pends for ever once the replica is gone.
    pub(crate) async fn changed(&mut self) {
        let result = tokio::select! {
            result = self.peer_table.changed() => result,
            result = self.own.changed() => result,
        };
        if result.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quorate_types::Term;

    use super::*;
    use crate::consensus::liveness::evidence::LinkEvent;

    const LEADER: NodeId = NodeId(1);
    const OLD: LeaderTerm = LeaderTerm {
        term: Term(3),
        leader: LEADER,
    };
    const NEW: LeaderTerm = LeaderTerm {
        term: Term(4),
        leader: LEADER,
    };

    fn kill(peer_table: &PeerTable, boot: BootId) {
        let here = SocketAddr::from(([127, 0, 0, 1], 1));
        for event in [
            LinkEvent::Hello(boot, here),
            LinkEvent::Disconnected,
            LinkEvent::Refused(here),
        ] {
            peer_table.observe(LEADER, event);
        }
    }

    #[tokio::test]
    async fn a_restarted_leader_is_not_taken_for_its_dead_process() {
        let peer_table = PeerTable::new();
        let observations = LeaderObservations::new(Arc::clone(&peer_table), Duration::ZERO);
        observations.record_append(OLD, BootId(1));
        kill(&peer_table, BootId(1));
        assert!(observations.leader_is_dead(OLD));
        observations.record_append(NEW, BootId(2));
        assert!(!observations.leader_is_dead(NEW));
        assert!(!observations.leader_is_dead(OLD), "OLD is no longer followed");
    }

    #[tokio::test]
    async fn a_late_append_from_an_old_term_is_ignored() {
        let peer_table = PeerTable::new();
        let observations = LeaderObservations::new(Arc::clone(&peer_table), Duration::ZERO);
        observations.record_append(NEW, BootId(2));
        observations.record_append(OLD, BootId(1));
        assert_eq!(observations.leader_boot_id(NEW), Some(BootId(2)));
    }

    #[tokio::test]
    async fn a_leader_that_sent_no_append_is_never_considered_dead() {
        let peer_table = PeerTable::new();
        let observations = LeaderObservations::new(Arc::clone(&peer_table), Duration::ZERO);
        kill(&peer_table, BootId(1));
        assert!(!observations.leader_is_dead(OLD));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_measured_for_the_newest_leader_term() {
        let observations = LeaderObservations::new(PeerTable::new(), Duration::ZERO);
        assert_eq!(observations.silence_of(OLD), None);
        observations.record_append(OLD, BootId(1));
        tokio::time::advance(Duration::from_secs(9)).await;
        assert_eq!(observations.silence_of(OLD), Some(Duration::from_secs(9)));
        assert_eq!(observations.silence_of(NEW), None, "the new term sent no append");
    }

    #[tokio::test]
    async fn recent_transfers_are_remembered_per_leader_term() {
        let observations = LeaderObservations::new(PeerTable::new(), Duration::ZERO);
        observations.record_transfer(OLD, NodeId(3));
        observations.record_transfer(OLD, NodeId(2));
        let target_in = |term| observations.voter_state(Some(term)).transfer_target;
        assert_eq!(target_in(OLD), Some(NodeId(2)));
        assert_eq!(target_in(NEW), None, "the transfers were in an earlier term");
        observations.record_transfer(NEW, NodeId(3));
        assert_eq!(observations.transfer_target(OLD), Some(NodeId(2)));
        assert_eq!(observations.last_transfer_by(LEADER), Some((NEW, NodeId(3))));
        assert_eq!(observations.last_transfer_by(NodeId(2)), None);
        (0..TRANSFERS_KEPT).for_each(|_| observations.record_transfer(NEW, NodeId(3)));
        assert_eq!(observations.transfer_target(OLD), None, "dropped by now");
    }

    #[tokio::test(start_paused = true)]
    async fn the_period_without_votes_after_a_restart_ends() {
        let observations = LeaderObservations::new(PeerTable::new(), Duration::from_millis(600));
        assert_eq!(
            observations.voter_state(None).no_votes_for,
            Duration::from_millis(600)
        );
        tokio::time::advance(Duration::from_millis(600)).await;
        assert_eq!(observations.voter_state(None).no_votes_for, Duration::ZERO);
    }
}
