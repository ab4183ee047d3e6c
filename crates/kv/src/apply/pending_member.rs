//! Adds, changes and removes pending members: members that were added, but have not joined the cluster yet.

use quorate_state::{Txn, check_count};
use quorate_types::NodeId;
use quorate_types::limits::PENDING_MEMBERS_MAX;

use crate::command::KvReply;
use crate::pending_member::{self, NewMember, PENDING_MEMBERS, PendingMember};
use crate::rejection::KvRejection;

/// Node ids up to this value are reserved for the initial members, and never come from the id counter.
pub(crate) const INITIAL_MEMBER_ID_MAX: u64 = 5;

/// Reserves a node id. If the same name and address are pending already, nothing changes.
pub(crate) fn add(txn: &mut Txn<'_>, new: &NewMember) -> Result<KvReply, KvRejection> {
    let pending = pending_member::pending_members(txn);
    let is_same =
        |old: &&PendingMember| old.expected.name == new.name && old.expected.peer_address == new.peer_address;
    if let Some(same) = pending.iter().find(is_same) {
        return Ok(changed(same.node, true));
    }
    check_count("unstarted members", pending.len() + 1, PENDING_MEMBERS_MAX)?;
    txn.counters.last_id = txn.counters.last_id.max(INITIAL_MEMBER_ID_MAX);
    let node = NodeId(txn.next_id());
    PENDING_MEMBERS.put(txn, node.0, &PendingMember::new(node, new.clone()));
    Ok(changed(node, false))
}

/// Changes the peer address that a pending member must have.
pub(crate) fn change_peer_address(txn: &mut Txn<'_>, node: NodeId, peer_address: &str) -> KvReply {
    let Some(mut pending) = PENDING_MEMBERS.get(txn, node.0) else {
        return changed(node, false);
    };
    peer_address.clone_into(&mut pending.expected.peer_address);
    PENDING_MEMBERS.put(txn, node.0, &pending);
    changed(node, true)
}

pub(crate) fn remove(txn: &mut Txn<'_>, node: NodeId) -> KvReply {
    let existed = PENDING_MEMBERS.has(txn, node.0);
    if existed {
        PENDING_MEMBERS.delete(txn, node.0);
    }
    changed(node, existed)
}

fn changed(node: NodeId, existed: bool) -> KvReply {
    KvReply::PendingMemberChanged { node, existed }
}

#[cfg(test)]
mod tests {
    use quorate_state::Metadata;
    use quorate_types::limits::CLUSTER_SIZES;

    use super::*;
    use crate::command::KvCommand;
    use crate::store::KvStore;

    #[test]
    fn each_pending_member_gets_an_id_that_is_never_used_again() {
        assert!(
            CLUSTER_SIZES
                .iter()
                .all(|size| *size as u64 <= INITIAL_MEMBER_ID_MAX)
        );
        let (mut store, mut metadata) = (KvStore::default(), Metadata::default());
        let mut apply =
            |command: &KvCommand| store.apply(&mut metadata, None, command).map(|(reply, _)| reply);
        let add = |address: &str| {
            KvCommand::AddPendingMember(NewMember {
                peer_address: address.to_owned(),
                ..NewMember::default()
            })
        };
        let remove = |node| KvCommand::RemovePendingMember { node: NodeId(node) };
        let change_peer_address = |node| KvCommand::MovePendingMember {
            node: NodeId(node),
            peer_address: "c:1".to_owned(),
        };
        // Each step has a command, the node id in its reply, and whether that member was already pending.
        let steps = [
            (add("a:1"), 6, false),
            (add("a:1"), 6, true),
            (remove(6), 6, true),
            (remove(6), 6, false),
            (change_peer_address(6), 6, false),
            (add("a:1"), 7, false),
            (change_peer_address(7), 7, true),
            (add("c:1"), 7, true),
        ];
        for (command, node, existed) in steps {
            assert_eq!(apply(&command), Ok(changed(NodeId(node), existed)), "{command:?}");
        }
        for port in 1..PENDING_MEMBERS_MAX {
            assert!(apply(&add(&format!("d:{port}"))).is_ok());
        }
        assert!(apply(&add("e:1")).is_err());
        assert_eq!(
            pending_member::pending_members(&metadata.rows).len(),
            PENDING_MEMBERS_MAX
        );
    }
}
