//! Rows and their changes, with the digest and the stored form of a row.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use quorate_format::v1;
use quorate_types::Revision;

use super::key::SharedKey;
use crate::digest::DigestInput;

impl From<&Row> for v1::Row {
    fn from(row: &Row) -> Self {
        Self {
            value: row.value.clone(),
            create_revision: row.create_revision.0,
            mod_revision: row.mod_revision.0,
            version: row.version,
            lease: row.lease,
        }
    }
}

impl From<v1::Row> for Row {
    fn from(row: v1::Row) -> Self {
        Self {
            value: row.value,
            create_revision: Revision(row.create_revision),
            mod_revision: Revision(row.mod_revision),
            version: row.version,
            lease: row.lease,
        }
    }
}

/// The digest of one row, covering its keyspace, key, value and metadata.
pub fn row_digest(keyspace: KeyspaceTag, key: &[u8], row: RowRef<'_>) -> u128 {
    let input = DigestInput::new(b'r', 56 + key.len() + row.value.len())
        .number(u64::from(keyspace.number()))
        .bytes(key)
        .number(row.create_revision.0)
        .number(row.mod_revision.0)
        .number(row.version)
        .bytes(row.value);
    match keyspace {
        KeyspaceTag::Meta | KeyspaceTag::Leases | KeyspaceTag::Auth => input.digest(),
        KeyspaceTag::Kv => input.number(row.lease.cast_unsigned()).digest(),
    }
}

/// Identifies a keyspace. The number is part of digests and snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyspaceTag {
    /// The coordinator's tables, and etcd's alarms and pending members.
    Meta = 1,
    /// etcd's keys.
    Kv = 2,
    /// etcd's leases.
    Leases = 3,
    /// etcd's users and roles.
    Auth = 4,
}

impl KeyspaceTag {
    /// The stored number.
    pub fn number(self) -> u32 {
        self as u32
    }
}

/// The value of a key, with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The value.
    pub value: Bytes,
    /// The revision that created the row.
    pub create_revision: Revision,
    /// The revision of the last change.
    pub mod_revision: Revision,
    /// The number of writes since the row was created, starting at 1.
    pub version: u64,
    /// The attached lease; 0 means none. Only etcd keys have leases.
    pub lease: i64,
}

/// The change of one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: SharedKey,
    /// The previous row; `None` if the row was created.
    pub before: Option<Arc<Row>>,
    /// The new row; `None` if the row was deleted.
    pub after: Option<Arc<Row>>,
}

impl Change {
    fn bytes(&self) -> usize {
        let value = |row: &Option<Arc<Row>>| row.as_ref().map_or(0, |row| row.value.len());
        self.key.len() + value(&self.before) + value(&self.after)
    }
}

/// All changes of one accepted command, in write order. One command is one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSet {
    /// The revision that the changes created.
    pub revision: Revision,
    /// The changes. There is at least one.
    pub changes: ChangeList,
}

impl ChangeSet {
    /// The size of the keys and values in the changes, in bytes.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(Change::bytes).sum()
    }
}

/// A slice of changes. Most revisions have a single change, which needs no allocation here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeList(OneOrMany);

#[derive(Debug, Clone, PartialEq, Eq)]
enum OneOrMany {
    One([Change; 1]),
    /// Never of length 1.
    Many(Box<[Change]>),
}

impl From<Vec<Change>> for ChangeList {
    fn from(changes: Vec<Change>) -> Self {
        Self(match changes.try_into() {
            Ok(one) => OneOrMany::One(one),
            Err(many) => OneOrMany::Many(Vec::into_boxed_slice(many)),
        })
    }
}

impl FromIterator<Change> for ChangeList {
    fn from_iter<I: IntoIterator<Item = Change>>(changes: I) -> Self {
        Vec::from_iter(changes).into()
    }
}

impl Deref for ChangeList {
    type Target = [Change];

    #[inline]
    fn deref(&self) -> &[Change] {
        match &self.0 {
            OneOrMany::One(one) => one,
            OneOrMany::Many(many) => many,
        }
    }
}

impl<'a> IntoIterator for &'a ChangeList {
    type Item = &'a Change;
    type IntoIter = std::slice::Iter<'a, Change>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// A write of a transaction: a value, or `None` to delete.
pub type Write = (Bytes, Option<Bytes>);

/// The value and lease to write to a key.
#[derive(Debug, Clone)]
#[allow(missing_docs)] // As in `Row`.
pub struct RowWrite {
    pub value: Bytes,
    pub lease: i64,
}

impl Row {
    pub(crate) fn written(written: RowWrite, before: Option<&Self>, revision: Revision) -> Self {
        Self {
            value: written.value,
            lease: written.lease,
            create_revision: before.map_or(revision, |row| row.create_revision),
            mod_revision: revision,
            version: before.map_or(1, |row| row.version + 1),
        }
    }
}

/// A borrowed row.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)] // As in `Row`.
pub struct RowRef<'a> {
    pub value: &'a [u8],
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: u64,
    pub lease: i64,
}

impl<'a> RowRef<'a> {
    /// Borrows a row.
    pub fn new(row: &'a Row) -> Self {
        Self {
            value: &row.value,
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            lease: row.lease,
        }
    }

    /// Converts to an owned row. `value` must equal the borrowed value.
    pub(crate) fn to_row(self, value: Bytes) -> Row {
        Row {
            value,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}
