//! Recognizes a member that was removed and then added again.
//!
//! etcd's runbooks reset such a member by deleting `member`, which leaves this replica's files in place. They are
//! set aside only if the leader confirms both steps.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_host::Network;
use quorate_machine::StateImage;
use quorate_types::Member;
use tokio::time::{sleep, timeout};

use crate::consensus::liveness::ProcessIdentity;
use crate::consensus::transport::identify::{PeerIdentity, identify_peer};
use crate::consensus::transport::wire::UnstartedMember;

/// Long enough for an election. Without a leader, the replica starts and then exits as a removed member.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The added members that are not among `members` yet.
pub(super) fn unstarted<'a>(
    image: &StateImage,
    members: impl Iterator<Item = &'a Member> + Clone,
) -> Vec<UnstartedMember> {
    let pending = image.pending_members().into_iter();
    pending
        .filter(|pending| !members.clone().any(|member| pending.started_as(member)))
        .map(|pending| UnstartedMember {
            node: pending.node.0,
            peer_address: pending.expected.peer_address,
        })
        .collect()
}

/// `peers` are responses from this replica's cluster. If they all still list it, this asks nothing more.
pub(super) async fn is_confirmed(
    me: ProcessIdentity,
    peer_address: &str,
    peers: &[PeerIdentity],
    network: &Arc<dyn Network>,
) -> bool {
    let shows_removal = |peer: &PeerIdentity| {
        !peer.members.is_empty() && peer.members.iter().all(|member| member.node != me.node)
    };
    let Some(witness) = peers.iter().find(|peer| shows_removal(peer)) else {
        return false;
    };
    let leader = async {
        loop {
            let requests = witness
                .members
                .iter()
                .map(|member| identify_peer(&member.name, &member.peer_address, network));
            let mut responses = join_all(requests).await.into_iter().flatten();
            if let Some(leader) = responses.find(|peer| {
                peer.cluster == Some(me.cluster) && peer.is_intact_leader && peer.members_committed
            }) {
                return leader;
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    // A deposed leader may still list this very member as unstarted.
    let is_successor =
        |added: &UnstartedMember| added.node != me.node.0 && added.peer_address == peer_address;
    let leader = timeout(LEADER_TIMEOUT, leader).await;
    leader.is_ok_and(|leader| shows_removal(&leader) && leader.unstarted.iter().any(is_successor))
}
