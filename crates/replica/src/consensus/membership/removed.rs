//! Detects that this replica has been removed from the cluster.
//!
//! The leader stops replicating to a member as it removes it, so the member rarely sees that entry. A replica
//! that has not heard a leader for a while therefore asks the members it knows. A later committed membership
//! without this replica proves the removal, because node ids are never reused.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_host::Network;
use quorate_types::{ClusterId, Member, NodeId};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::base::fault::{Fault, Faults};
use crate::base::leadership::Leadership;
use crate::consensus::failover::observations::LeaderObservations;
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::types::StoredMembership;
use crate::consensus::transport::identify::{PeerIdentity, identify_peer};

/// A replica that hears no leader for this long asks its peers, and repeats that at this interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct RemovalCheck {
    pub(crate) me: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) faults: Faults,
}

impl RemovalCheck {
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = self.wait_for_removal() => self.faults.raise(Fault::Removed { node: self.me }),
            () = stop.cancelled() => {}
        }
    }

    async fn wait_for_removal(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            // Do not rely on Raft's current leader: a replica that cannot win an election keeps its last
            // leader forever.
            let heard = self
                .observations
                .time_since_append()
                .is_some_and(|ago| ago < CHECK_INTERVAL);
            if heard || self.leadership.borrow().is_me {
                continue;
            }
            let (known, members) = self.known();
            let others: Vec<_> = members.iter().filter(|member| member.node != self.me).collect();
            let mut confirmations = 0;
            for member in &others {
                if let Ok(response) = identify_peer(&member.name, &member.peer_address, &self.network).await {
                    confirmations +=
                        usize::from(proves_removal(&response, self.cluster, self.me, known.index));
                }
                if known.is_proven(confirmations, others.len()) {
                    return;
                }
            }
        }
    }

    /// The membership to compare with the peers' memberships, and the latest members in this replica's log.
    fn known(&self) -> (KnownMembership, Vec<Member>) {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let known = known_membership(
            self.me,
            &server.committed_membership_config,
            &server.membership_config,
        );
        let members = server.membership_config.membership().nodes();
        (known, members.map(|(_, member)| member.clone()).collect())
    }
}

/// A committed membership after `index` that lacks this replica is evidence of its removal.
#[derive(Debug, PartialEq, Eq)]
struct KnownMembership {
    index: u64,
    /// Whether this replica knows a membership that includes it. If not, it has either received the entry
    /// that removes it, or has just joined and received a state from before it joined.
    has_me: bool,
}

impl KnownMembership {
    /// One confirmation of the removal is enough. A replica that may have just joined needs a confirmation
    /// from every peer, because a lagging peer may not know of the admission yet. The admission is committed,
    /// so at least one peer knows of it.
    fn is_proven(&self, confirmations: usize, others: usize) -> bool {
        confirmations > 0 && (self.has_me || confirmations == others)
    }
}

/// The newest membership that certainly included `me`. The committed membership is preferred: a leader that
/// was cut off may have an uncommitted membership at a higher index than the entry that removed it, and would
/// then never accept that entry as evidence.
fn known_membership(me: NodeId, committed: &StoredMembership, newest: &StoredMembership) -> KnownMembership {
    let includes = |known: &StoredMembership| known.membership().get_node(&me).is_some();
    let known = if includes(committed) { committed } else { newest };
    let index = known.log_id().as_ref().map_or(0, openraft::LogId::index);
    let has_me = includes(known);
    KnownMembership {
        // Subtract 1, so that a peer with this same membership (without `me`) confirms the removal.
        index: if has_me { index } else { index.saturating_sub(1) },
        has_me,
    }
}

/// Whether `response` shows that `me` was removed after the entry at `index`.
fn proves_removal(response: &PeerIdentity, cluster: ClusterId, me: NodeId, index: u64) -> bool {
    response.cluster == Some(cluster)
        && response.members_committed
        && response.members_index > index
        && response.members.iter().all(|member| member.node != me)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_types::{Incarnation, Index, Position, Term};

    use super::*;
    use crate::consensus::raft::types::{Membership, log_id};

    #[test]
    fn an_uncommitted_membership_does_not_hide_a_removal() {
        let stored = |index, nodes: &[u64]| {
            let nodes: BTreeSet<NodeId> = nodes.iter().copied().map(NodeId).collect();
            let members: BTreeMap<NodeId, Member> =
                nodes.iter().map(|node| (*node, Member::default())).collect();
            let position = Position {
                term: Term(4),
                leader: NodeId(3),
                index: Index(index),
            };
            let membership = Membership::new(vec![nodes], members).expect("consistent");
            StoredMembership::new(Some(log_id(position)), membership)
        };
        let cases = [
            (
                "all is committed",
                stored(5, &[1, 2, 3]),
                stored(5, &[1, 2, 3]),
                (5, true),
            ),
            (
                "an uncommitted addition",
                stored(5, &[1, 2, 3]),
                stored(9, &[1, 2, 3, 4]),
                (5, true),
            ),
            (
                "an uncommitted removal of the replica",
                stored(5, &[1, 2, 3]),
                stored(9, &[1, 2]),
                (5, true),
            ),
            (
                "the replica has received its removal",
                stored(9, &[1, 2]),
                stored(9, &[1, 2]),
                (8, false),
            ),
            (
                "the replica has just joined",
                stored(5, &[1, 2]),
                stored(9, &[1, 2, 3]),
                (9, true),
            ),
            (
                "no membership is committed",
                StoredMembership::default(),
                stored(9, &[1, 2, 3]),
                (9, true),
            ),
        ];
        for (case, committed, newest, (index, has_me)) in cases {
            let want = KnownMembership { index, has_me };
            assert_eq!(known_membership(NodeId(3), &committed, &newest), want, "{case}");
        }
        let proven = |has_me, confirmations| KnownMembership { index: 5, has_me }.is_proven(confirmations, 2);
        assert_eq!(
            [0, 1, 2].map(|confirmations| proven(true, confirmations)),
            [false, true, true]
        );
        assert_eq!(
            [0, 1, 2].map(|confirmations| proven(false, confirmations)),
            [false, false, true]
        );
    }

    #[test]
    fn only_a_later_committed_membership_proves_a_removal() {
        let ours = ClusterId(1);
        let member = |node| Member {
            node: NodeId(node),
            ..Member::default()
        };
        let without_us = PeerIdentity {
            incarnation: Incarnation(5),
            cluster: Some(ours),
            members: vec![member(1), member(2)],
            listed: Vec::new(),
            members_index: 8,
            members_committed: true,
            client_address: String::new(),
            seen_clusters: Vec::new(),
            boot: None,
            records: Vec::new(),
            is_intact_leader: false,
            unstarted: Vec::new(),
        };
        let changed = |change: fn(&mut PeerIdentity)| {
            let mut response = without_us.clone();
            change(&mut response);
            response
        };
        let cases = [
            ("a later membership without us", without_us.clone(), true),
            (
                "an uncommitted membership",
                changed(|response| response.members_committed = false),
                false,
            ),
            (
                "a membership no newer than ours",
                changed(|response| response.members_index = 7),
                false,
            ),
            (
                "another cluster",
                changed(|response| response.cluster = Some(ClusterId(2))),
                false,
            ),
            (
                "no cluster yet",
                changed(|response| response.cluster = None),
                false,
            ),
            (
                "a later membership with us",
                changed(|response| {
                    response.members.push(Member {
                        node: NodeId(3),
                        ..Member::default()
                    })
                }),
                false,
            ),
        ];
        for (case, response, want) in cases {
            assert_eq!(proves_removal(&response, ours, NodeId(3), 7), want, "{case}");
        }
    }
}
