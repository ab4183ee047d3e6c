//! While Raft runs: follows members that have moved, and warns if this replica would not come back from a restart.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_store::Store;
use quorate_types::Member;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::advice::{is_loopback, update_command};
use super::locator::{Located, Locator, Responder};
use crate::base::leadership::Role;
use crate::consensus::Consensus;
use crate::consensus::transport::wire;
use crate::consensus::transport::wire::locate_request::Purpose;

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// A linked member is searched for only once in this many rounds.
const LINKED_SEARCH_ROUNDS: u64 = 10;
/// The pause between two checks of this replica's own address, and their timeout.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct AddressMonitor {
    pub(crate) locator: Arc<Locator>,
    pub(crate) consensus: Consensus,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    /// True after several seconds without a working leader.
    pub(crate) leader_lost: watch::Receiver<bool>,
}

impl AddressMonitor {
    pub(crate) async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(join(self.follow_moves(), self.check_restarts()))
            .await;
    }

    /// This replica and its peers. `None` while it is not a member, and so has passed no address check.
    fn own_and_peers(&self) -> Option<(Member, Vec<Member>)> {
        let mut members = self.members.borrow().clone();
        let own = members
            .iter()
            .position(|member| member.node == self.consensus.me)?;
        Some((members.remove(own), members))
    }

    async fn follow_moves(&self) {
        for round in 1..u64::MAX {
            sleep(SEARCH_INTERVAL).await;
            let Some((own, peers)) = self.own_and_peers() else {
                continue;
            };
            // Drop a move that has been recorded, so that it cannot undo a later change.
            if self.locator.moved_from.borrow().as_ref() != Some(&own.peer_address) {
                self.locator.moved_from.send_replace(None);
                self.consensus.peer_table.moves.remove(own.node);
            }
            join_all(peers.iter().map(|peer| self.follow(peer, round))).await;
        }
    }

    async fn follow(&self, peer: &Member, round: u64) {
        let (me, peer_table) = (self.consensus.peers.me, &self.consensus.peer_table);
        let is_followed = peer_table.moves.moved(peer).is_some();
        let is_linked = peer_table.peer(peer.node).connected_boot.is_some();
        if !is_followed {
            // Drop a move that has been recorded.
            peer_table.moves.remove(peer.node);
        }
        // A link can also find a member that has moved, by the source address of its connections.
        let is_due = round.is_multiple_of(LINKED_SEARCH_ROUNDS) && self.locator.new_address(peer).is_some();
        if (is_linked && !is_followed && !is_due) || self.locator.at_member_address(me, peer).await.is_some()
        {
            return peer_table.moves.remove(peer.node);
        }
        // A timeout does not end a move.
        let Some(found) = self.locator.at_new_address(me, peer, Purpose::Query).await else {
            return;
        };
        if found.moved_from != peer.peer_address {
            return peer_table.moves.remove(peer.node);
        }
        if !is_followed {
            if !self.may_follow(&found) {
                return;
            }
            let address = &found.configured.peer_address;
            tracing::info!(%peer, %address, "a member has moved to the address that is listed for it");
            peer_table.moves.insert(found.moved_from, found.configured);
        }
        self.locator.at_new_address(me, peer, Purpose::AcceptMove).await;
    }

    /// The configured list may be outdated, and lead to a directory that an earlier move has left behind. So it
    /// counts only if `member update` cannot work, and the directory has all that is committed here. A majority
    /// of the real members always has that.
    fn may_follow(&self, found: &Located) -> bool {
        found.move_accepted || (*self.leader_lost.borrow() && found.last >= self.store.log_state().committed)
    }

    async fn check_restarts(&self) {
        let mut failed_before = false;
        loop {
            sleep(RESTART_CHECK_INTERVAL).await;
            let failure = self.why_restart_would_wait().await;
            // A single failure may be a lost packet.
            let is_repeated = std::mem::replace(&mut failed_before, failure.is_some());
            let warning = failure.filter(|_| is_repeated);
            if self.locator.restart_warning.send_replace(warning.clone()) != warning
                && let Some(warning) = warning
            {
                tracing::warn!("{warning}");
            }
        }
    }

    /// Repeats the address check of a start. Open connections prove nothing, because they outlive an address.
    async fn why_restart_would_wait(&self) -> Option<String> {
        let (own, peers) = self.own_and_peers()?;
        let own = self.own_entry_if_cut_off(&peers).await.unwrap_or(own);
        let is_linked = |peer: &&Member| self.consensus.peer_table.peer(peer.node).connected_boot.is_some();
        let via = peers.iter().find(is_linked).or(peers.first())?;
        let (address, configured) = (&own.peer_address, &self.locator.own.peer_address);
        // A replica that began alone still reaches itself at its old loopback address, although no peer does.
        let is_only_local = is_loopback(address) && !is_loopback(configured);
        if (!is_only_local
            && self.locator.responder(self.consensus.peers.me, address).await == Responder::ThisProcess)
            || join_all(peers.iter().map(|peer| self.calls_back(peer)))
                .await
                .contains(&true)
        {
            return None;
        }
        let endpoint = match self.consensus.raft_role() {
            Role::Leader => &self.locator.own.client_address,
            _ => &via.client_address,
        };
        Some(format!(
            "this replica would not come back from a restart: it is configured as {configured}, and no \
             peer reaches it at {address}, its address in the membership; configure it with that address, or run `{}`",
            update_command(&own, configured, endpoint, &peers)
        ))
    }

    /// This replica as a peer with a leader knows it. The leader may send a change of address only to the new address.
    async fn own_entry_if_cut_off(&self, peers: &[Member]) -> Option<Member> {
        // `leader_lost` stays false while this replica can still call the leader.
        let silence = self.consensus.observations.time_since_append();
        if self.consensus.raft_role() == Role::Leader
            || silence.is_some_and(|ago| ago < RESTART_CHECK_INTERVAL)
        {
            return None;
        }
        let me = self.consensus.peers.me;
        let responses = join_all(peers.iter().map(|peer| self.locator.at_member_address(me, peer))).await;
        let mut members = responses.into_iter().flatten().flat_map(|found| found.members);
        members.find(|member| member.node == self.consensus.me)
    }

    async fn calls_back(&self, member: &Member) -> bool {
        let Ok(peer) = self.consensus.peers.get(member) else {
            return false;
        };
        let mut client = peer.priority_client();
        let call = client.call_back(peer.request(wire::Blank {}));
        matches!(timeout(RESTART_CHECK_INTERVAL, call).await, Ok(Ok(_)))
    }
}
