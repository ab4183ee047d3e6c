//! Members that were added before they started.
//!
//! A pending member reserves a node id and lets one replica join under it. It is not part of the Raft
//! membership, so it does not count towards a quorum. The leader removes the record once the replica has
//! joined, and has been promoted if that was requested.

use quorate_format::v1;
use quorate_state::stored::Stored;
use quorate_state::{Rows, Table, TableTag, Value, stored_struct};
use quorate_types::{Member, NodeId};

pub(crate) const PENDING_MEMBERS: Table<u64, PendingMember> = Table::new(TableTag::PendingMember);

/// A replica that may join. The caller validates the name and the address, and sets at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewMember {
    /// The name that the replica must have; empty allows any name.
    pub name: String,
    /// The peer address that the replica must have; empty allows any address.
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
    pub expected: NewMember,
}

impl NewMember {
    /// Whether `member` has the required name and address.
    pub fn matches(&self, member: &Member) -> bool {
        (self.name.is_empty() || self.name == member.name.as_str())
            && (self.peer_address.is_empty() || self.peer_address == member.peer_address)
    }
}

stored_struct! {
    NewMember <=> v1::PendingMemberRow { name, peer_address, promote }
}

impl PendingMember {
    /// The reservation of `node` for `expected`.
    pub fn new(node: NodeId, expected: NewMember) -> Self {
        Self { node, expected }
    }

    /// Whether `member` is this pending member after it has started. A matching name and address suffice,
    /// because without authentication the replica may have joined under another id just before this record
    /// was added.
    pub fn started_as(&self, member: &Member) -> bool {
        member.node == self.node || self.expected.matches(member)
    }
}

impl Value<u64> for PendingMember {
    fn encode(&self) -> Vec<u8> {
        let row: v1::PendingMemberRow = self.expected.to_stored();
        prost::Message::encode_to_vec(&row)
    }

    fn decode(node: u64, bytes: &[u8]) -> Option<Self> {
        let row: v1::PendingMemberRow = prost::Message::decode(bytes).ok()?;
        Some(Self::new(NodeId(node), NewMember::from_stored(row).ok()?))
    }
}

/// All pending members, in order of node id.
pub fn pending_members(rows: &impl Rows) -> Vec<PendingMember> {
    let rows = PENDING_MEMBERS.scan(rows, PENDING_MEMBERS.table_prefix(), None);
    rows.map(|(_, pending)| pending).collect()
}
