//! The objects that clients can watch: the catalog, sessions, loaded collections, shard leaders and
//! indexes. Changes to internal rows, such as name indexes, leases and other assignments, have no
//! resource kind.

use quorate_state::{Change, TableTag};

use crate::session::{self, Session};
use crate::vector::catalog::alias::{self, Alias};
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::database::{self, Database};
use crate::vector::catalog::partition::{self, Partition};
use crate::vector::index::definition::{self, FieldIndex};
use crate::vector::query::load::{self, Load};
use crate::work::leadership::{self, ShardLeadership};

/// The kind of a watchable object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum ResourceKind {
    Database,
    Collection,
    Partition,
    Alias,
    Session,
    ShardLeadership,
    Load,
    Index,
}

impl ResourceKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Database,
        Self::Collection,
        Self::Partition,
        Self::Alias,
        Self::Session,
        Self::ShardLeadership,
        Self::Load,
        Self::Index,
    ];

    fn from_key(key: &[u8]) -> Option<Self> {
        match TableTag::of(key)? {
            TableTag::Database => Some(Self::Database),
            TableTag::Collection => Some(Self::Collection),
            TableTag::Partition => Some(Self::Partition),
            TableTag::Alias => Some(Self::Alias),
            TableTag::Session => Some(Self::Session),
            TableTag::Assignment => leadership::is_leadership_key(key).then_some(Self::ShardLeadership),
            TableTag::Load => Some(Self::Load),
            TableTag::Index => Some(Self::Index),
            _ => None,
        }
    }

    /// The key prefix of all resources of this kind. Other rows may have the same prefix.
    pub(crate) fn prefix(self) -> Vec<u8> {
        let tag = match self {
            Self::Database => TableTag::Database,
            Self::Collection => TableTag::Collection,
            Self::Partition => TableTag::Partition,
            Self::Alias => TableTag::Alias,
            Self::Session => TableTag::Session,
            Self::ShardLeadership => TableTag::Assignment,
            Self::Load => TableTag::Load,
            Self::Index => TableTag::Index,
        };
        vec![tag as u8]
    }
}

/// A watchable object, decoded from its row.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Resource {
    Database(Database),
    Collection(Collection),
    Partition(Partition),
    Alias(Alias),
    Session(Session),
    ShardLeadership(ShardLeadership),
    Load(Load),
    Index(FieldIndex),
}

impl Resource {
    /// The kind of the object.
    pub fn kind(&self) -> ResourceKind {
        match self {
            Self::Database(_) => ResourceKind::Database,
            Self::Collection(_) => ResourceKind::Collection,
            Self::Partition(_) => ResourceKind::Partition,
            Self::Alias(_) => ResourceKind::Alias,
            Self::Session(_) => ResourceKind::Session,
            Self::ShardLeadership(_) => ResourceKind::ShardLeadership,
            Self::Load(_) => ResourceKind::Load,
            Self::Index(_) => ResourceKind::Index,
        }
    }

    /// Decodes a row. Returns `None` if it is not a resource.
    pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Self> {
        match ResourceKind::from_key(key)? {
            ResourceKind::Database => database::decode_row(key, value).map(Self::Database),
            ResourceKind::Collection => collection::decode_row(key, value).map(Self::Collection),
            ResourceKind::Partition => partition::decode_row(key, value).map(Self::Partition),
            ResourceKind::Alias => alias::decode_row(key, value).map(Self::Alias),
            ResourceKind::Session => session::decode_row(key, value).map(Self::Session),
            ResourceKind::ShardLeadership => leadership::decode_row(key, value).map(Self::ShardLeadership),
            ResourceKind::Load => load::decode_row(key, value).map(Self::Load),
            ResourceKind::Index => definition::decode_row(key, value).map(Self::Index),
        }
    }
}

/// Reads a change of the metadata as the change of a resource.
pub trait ResourceChange {
    /// The kind of the object that changed; `None` for internal rows. If only fields that watchers do not see
    /// have changed, the resources before and after are equal, or both absent.
    fn kind(&self) -> Option<ResourceKind>;

    /// The object before the change; `None` when it was created, and for internal tables.
    fn resource_before(&self) -> Option<Resource>;

    /// The object after the change; `None` when it was deleted, and for internal tables.
    fn resource_after(&self) -> Option<Resource>;
}

impl ResourceChange for Change {
    fn kind(&self) -> Option<ResourceKind> {
        ResourceKind::from_key(&self.key)
    }

    fn resource_before(&self) -> Option<Resource> {
        Resource::decode_row(&self.key, &self.before.as_ref()?.value)
    }

    fn resource_after(&self) -> Option<Resource> {
        Resource::decode_row(&self.key, &self.after.as_ref()?.value)
    }
}
