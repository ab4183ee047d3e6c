//! Separate sets of the metadata's tables, each under its own key prefix.

use std::borrow::Cow;

use crate::table_tag::TableTag;

/// The tables that exist once, and look the same from every scope.
const SHARED: [TableTag; 4] = [
    TableTag::Lease,
    TableTag::Balance,
    TableTag::Pool,
    TableTag::PoolSession,
];

/// Selects a set of tables. Code that runs in a scope uses ordinary keys, and sees no other scope's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope(pub u64);

impl Scope {
    /// The tables without a prefix.
    pub const ROOT: Self = Self(0);

    /// Splits a stored key into its scope and its key there. Returns `None` for a key of the root.
    pub fn split(stored: &[u8]) -> Option<(Self, &[u8])> {
        let (id, key) = stored
            .strip_prefix(&[TableTag::Scoped as u8])?
            .split_first_chunk()?;
        Some((Self(u64::from_be_bytes(*id)), key))
    }

    /// The stored form of a key or key prefix.
    #[inline]
    pub(crate) fn stored(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self == Self::ROOT || SHARED.iter().any(|tag| key.first() == Some(&(*tag as u8))) {
            return Cow::Borrowed(key);
        }
        Cow::Owned([&[TableTag::Scoped as u8][..], &self.0.to_be_bytes(), key].concat())
    }

    /// The stored form of a key prefix, and the number of bytes that it adds.
    pub(crate) fn stored_prefix(self, prefix: Vec<u8>) -> (usize, Vec<u8>) {
        match self.stored(&prefix) {
            Cow::Owned(stored) => (stored.len() - prefix.len(), stored),
            Cow::Borrowed(_) => (0, prefix),
        }
    }
}
