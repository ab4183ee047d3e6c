//! Members that were added before they started.
//!
//! A pending member reserves a node id and lets one replica join under it. It is not part of the Raft
//! membership, so it does not count towards a quorum. The leader removes the row when the replica has joined,
//! and has been promoted if that was requested.

use quorate_format::v1;
use quorate_types::limits::PENDING_MEMBERS_MAX;
use quorate_types::{Member, NodeId};

use crate::refusal::{ParameterRule, Refusal};
use crate::reply::Reply;
use crate::stored::{Stored, stored_struct};
use crate::table::{Rows, Table, TableTag, Value};
use crate::txn::Txn;

const PENDING: Table<u64, PendingMember> = Table::new(TableTag::PendingMember);

/// The founding members have node ids up to this one, which do not come from the id counter.
const FOUNDER_ID_MAX: u64 = 5;

/// Describes a replica that may join. The caller validates the name and the address, and gives at least one
/// of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewMember {
    /// The name that it must have; empty for any.
    pub name: String,
    /// The peer address that it must have; empty for any.
    pub peer_address: String,
    /// Whether it is promoted to a voter once it has caught up.
    pub promote: bool,
}

/// A replica that may join, and the node id that it gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingMember {
    /// The reserved node id.
    pub node: NodeId,
    /// The replica that it is reserved for.
    pub new: NewMember,
}

impl NewMember {
    /// Whether `member` has the required name and address.
    #[must_use]
    pub fn matches(&self, member: &Member) -> bool {
        (self.name.is_empty() || self.name == member.name.as_str())
            && (self.peer_address.is_empty() || self.peer_address == member.peer_address)
    }
}

stored_struct! {
    NewMember <=> v1::PendingMemberRow { name, peer_address, promote }
}

impl PendingMember {
    /// Whether `member` is this pending member after it has started. Without authentication, it may have
    /// joined under another id just before it was added.
    #[must_use]
    pub fn started_as(&self, member: &Member) -> bool {
        member.node == self.node || self.new.matches(member)
    }
}

impl Value<u64> for PendingMember {
    fn encode(&self) -> Vec<u8> {
        let row: v1::PendingMemberRow = self.new.to_stored();
        prost::Message::encode_to_vec(&row)
    }

    fn decode(node: u64, bytes: &[u8]) -> Option<Self> {
        let row: v1::PendingMemberRow = prost::Message::decode(bytes).ok()?;
        Some(Self {
            node: NodeId(node),
            new: NewMember::from_stored(row).ok()?,
        })
    }
}

/// All pending members, in order of node id.
pub(crate) fn all(rows: &impl Rows) -> Vec<PendingMember> {
    let rows = PENDING.scan(rows, PENDING.start(), None);
    rows.map(|(_, pending)| pending).collect()
}

/// Decodes a row of this table.
pub(crate) fn read(key: &[u8], value: &[u8]) -> Option<PendingMember> {
    PENDING.decode(key, value)
}

/// Reserves a node id. If the same name and address are pending already, nothing changes.
pub(crate) fn add(txn: &mut Txn<'_>, new: &NewMember) -> Result<Reply, Refusal> {
    let pending = all(txn);
    let is_same = |old: &&PendingMember| old.new.name == new.name && old.new.peer_address == new.peer_address;
    if let Some(same) = pending.iter().find(is_same) {
        return Ok(changed(same.node, true));
    }
    if pending.len() >= PENDING_MEMBERS_MAX {
        let max = PENDING_MEMBERS_MAX as u64;
        return Err(Refusal::parameter(
            "unstarted members",
            ParameterRule::TooMany { max },
        ));
    }
    txn.head.last_id = txn.head.last_id.max(FOUNDER_ID_MAX);
    let node = NodeId(txn.next_id());
    let new = new.clone();
    PENDING.put(txn, node.0, &PendingMember { node, new });
    Ok(changed(node, false))
}

/// Changes the peer address that a pending member must have.
pub(crate) fn relocate(txn: &mut Txn<'_>, node: NodeId, peer_address: &str) -> Reply {
    let Some(mut pending) = PENDING.get(txn, node.0) else {
        return changed(node, false);
    };
    peer_address.clone_into(&mut pending.new.peer_address);
    PENDING.put(txn, node.0, &pending);
    changed(node, true)
}

pub(crate) fn remove(txn: &mut Txn<'_>, node: NodeId) -> Reply {
    let existed = PENDING.has(txn, node.0);
    if existed {
        PENDING.delete(txn, node.0);
    }
    changed(node, existed)
}

fn changed(node: NodeId, existed: bool) -> Reply {
    Reply::PendingMemberChanged { node, existed }
}

#[cfg(test)]
mod tests {
    use quorate_types::limits::GROUP_SIZES;

    use super::*;
    use crate::Command;
    use crate::feature::ETCD_OPERATIONS;
    use crate::fixture::Log;

    #[test]
    fn each_pending_member_gets_an_id_that_is_never_used_again() {
        assert!(GROUP_SIZES.iter().all(|size| *size as u64 <= FOUNDER_ID_MAX));
        let mut log = Log::new();
        let level = ETCD_OPERATIONS;
        assert!(log.apply(&Command::RaiseFeatureLevel { level }).is_ok());
        let add = |address: &str| {
            Command::AddPendingMember(NewMember {
                peer_address: address.to_owned(),
                ..NewMember::default()
            })
        };
        let remove = |node| Command::RemovePendingMember { node: NodeId(node) };
        let relocate = |node| Command::MovePendingMember {
            node: NodeId(node),
            peer_address: "c:1".to_owned(),
        };
        let steps = [
            (add("a:1"), 6, false),
            (add("a:1"), 6, true),
            (remove(6), 6, true),
            (remove(6), 6, false),
            (relocate(6), 6, false),
            (add("a:1"), 7, false),
            (relocate(7), 7, true),
            (add("c:1"), 7, true),
        ];
        for (command, node, existed) in steps {
            assert_eq!(
                log.apply(&command),
                Ok(changed(NodeId(node), existed)),
                "{command:?}"
            );
        }
        for port in 1..PENDING_MEMBERS_MAX {
            assert!(log.apply(&add(&format!("d:{port}"))).is_ok());
        }
        assert!(log.apply(&add("e:1")).is_err());
        assert_eq!(log.machine.image().pending_members().len(), PENDING_MEMBERS_MAX);
    }
}
