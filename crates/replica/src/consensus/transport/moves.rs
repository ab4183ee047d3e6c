//! The new addresses of members that have moved, until the membership has them. Without these, a cluster whose
//! majority has moved could not elect the leader that records them.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{Member, NodeId};

/// For each member, the peer address that it has left, and its record with the new addresses.
#[derive(Debug, Default)]
pub(crate) struct Moves(Mutex<BTreeMap<NodeId, (String, Member)>>);

impl Moves {
    fn moves(&self) -> MutexGuard<'_, BTreeMap<NodeId, (String, Member)>> {
        self.0.lock()
    }

    pub(crate) fn insert(&self, from: String, to: Member) {
        self.moves().insert(to.node, (from, to));
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.moves().remove(&node);
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.moves().contains_key(&node)
    }

    /// `member` with its new addresses, if this record still has the one that it has left.
    pub(crate) fn moved(&self, member: &Member) -> Option<Member> {
        let moves = self.moves();
        let (from, to) = moves.get(&member.node)?;
        (*from == member.peer_address).then(|| Member {
            name: member.name.clone(),
            ..to.clone()
        })
    }
}
