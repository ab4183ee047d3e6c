//! The stored form of Raft's metadata: the vote, log positions and the membership.
//!
//! The bytes depend only on the private structs in this module, so neither a new openraft nor a new field in
//! `quorate-types` can silently change what is on disk. Callers convert to and from openraft's types.
//! Decoding is bounded by [`METADATA_BYTES_MAX`].
//!
//! The layout is bincode 1.3 with fixed-width little-endian integers. bincode writes no field names, so
//! fields must never be reordered, and any change to a struct needs a new format byte.

use std::collections::BTreeSet;

use bincode::Options;
use bytes::{BufMut, Bytes, BytesMut};
use quorate_types::{Incarnation, Index, Member, MemberName, NodeId, Position, Term};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::envelope::{DecodeError, VERSION, body};

/// The maximum size of an encoded value without its envelope, far above that of any real membership.
pub const METADATA_BYTES_MAX: u64 = 65_536;

/// A replica's vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vote {
    /// The term of the vote.
    pub term: Term,
    /// The node that was voted for.
    pub node: NodeId,
    /// Whether a quorum granted the vote, so that the node leads the term.
    pub committed: bool,
}

/// The voters and learners of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The sets of voters; two while the membership changes.
    pub configs: Vec<BTreeSet<NodeId>>,
    /// Every participant, voters and learners, each once.
    pub members: Vec<Member>,
}

impl Membership {
    /// Creates a membership in which all `members` are voters.
    pub fn of_voters(members: impl IntoIterator<Item = Member>) -> Self {
        let members: Vec<_> = members.into_iter().collect();
        Self {
            configs: vec![members.iter().map(|member| member.node).collect()],
            members,
        }
    }
}

/// A small piece of Raft metadata that can be stored.
pub trait RaftMetadata: Sized {
    /// Encodes the value in an envelope.
    ///
    /// # Panics
    /// If the encoding is longer than [`METADATA_BYTES_MAX`]. No real membership is that large.
    fn encode(&self) -> Bytes;

    /// Decodes the value in an envelope.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError>;
}

impl RaftMetadata for Vote {
    fn encode(&self) -> Bytes {
        encode(&WireVote {
            term: self.term.0,
            node: self.node.0,
            committed: self.committed,
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire: WireVote = decode(bytes)?;
        Ok(Self {
            term: Term(wire.term),
            node: NodeId(wire.node),
            committed: wire.committed,
        })
    }
}

impl RaftMetadata for Position {
    fn encode(&self) -> Bytes {
        encode(&WirePosition {
            term: self.term.0,
            leader: self.leader.0,
            index: self.index.0,
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire: WirePosition = decode(bytes)?;
        Ok(Self {
            term: Term(wire.term),
            leader: NodeId(wire.leader),
            index: Index(wire.index),
        })
    }
}

impl RaftMetadata for Membership {
    fn encode(&self) -> Bytes {
        let ids = |config: &BTreeSet<NodeId>| config.iter().map(|node| node.0).collect();
        encode(&WireMembership {
            configs: self.configs.iter().map(ids).collect(),
            members: self.members.iter().map(WireMember::from).collect(),
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire: WireMembership = decode(bytes)?;
        let nodes = |config: BTreeSet<u64>| config.into_iter().map(NodeId).collect();
        let members: Result<_, _> = wire.members.into_iter().map(WireMember::into_member).collect();
        Ok(Self {
            configs: wire.configs.into_iter().map(nodes).collect(),
            members: members?,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct WireVote {
    term: u64,
    node: u64,
    committed: bool,
}

#[derive(Serialize, Deserialize)]
struct WirePosition {
    term: u64,
    leader: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
struct WireMembership {
    configs: Vec<BTreeSet<u64>>,
    members: Vec<WireMember>,
}

#[derive(Serialize, Deserialize)]
struct WireMember {
    node: u64,
    name: String,
    incarnation: [u8; 16],
    peer_address: String,
    liveness_address: String,
    client_address: String,
}

impl From<&Member> for WireMember {
    fn from(member: &Member) -> Self {
        Self {
            node: member.node.0,
            name: member.name.as_str().to_owned(),
            incarnation: member.incarnation.to_bytes(),
            peer_address: member.peer_address.clone(),
            liveness_address: member.liveness_address.clone(),
            client_address: member.client_address.clone(),
        }
    }
}

impl WireMember {
    fn into_member(self) -> Result<Member, DecodeError> {
        // openraft inserts a default node when it knows only an id, and that node has no name.
        let name = if self.name.is_empty() {
            MemberName::default()
        } else {
            MemberName::new(self.name).map_err(|error| DecodeError::Invalid(Box::new(error)))?
        };
        Ok(Member {
            node: NodeId(self.node),
            name,
            incarnation: Incarnation(u128::from_be_bytes(self.incarnation)),
            peer_address: self.peer_address,
            liveness_address: self.liveness_address,
            client_address: self.client_address,
        })
    }
}

fn options() -> impl Options {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .with_limit(METADATA_BYTES_MAX)
}

fn encode(value: &impl Serialize) -> Bytes {
    let body = options()
        .serialize(value)
        .expect("the metadata is shorter than its limit");
    let mut out = BytesMut::with_capacity(1 + body.len());
    out.put_u8(VERSION);
    out.put_slice(&body);
    out.freeze()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    options().deserialize(body(bytes)?).map_err(DecodeError::Value)
}
