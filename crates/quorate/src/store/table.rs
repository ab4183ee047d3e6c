//! Maps typed rows to etcd keys and values.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::StoreError;
use super::{json, unknown_fields};

/// Names a table and the type of its rows: `const JOBS: Table<Job> = Table::new("jobs");`.
///
/// A table needs no creation. It is a range of etcd keys, so `etcdctl`, the quota and backups apply to it.
pub struct Table<T> {
    prefix: [&'static str; 3],
    encode: fn(&T) -> Result<Vec<u8>, String>,
    decode: fn(&[u8]) -> Result<T, String>,
    unknown_field: fn(&[u8], &[&str]) -> Result<Option<String>, serde_json::Error>,
    pub(super) removed: &'static [&'static str],
}

/// A row of a [`Table`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row<T> {
    /// The key within the table.
    pub key: String,
    /// The decoded value.
    pub value: T,
    /// The revision of the store at which the row was last written.
    pub revision: u64,
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    /// A table whose rows are stored as JSON under `/tables/NAME/KEY`.
    ///
    /// # Panics
    ///
    /// If the name is empty or contains `/`. For a constant, that is a compile error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        assert!(!name.is_empty(), "a table needs a name");
        let mut rest = name.as_bytes();
        while let [first, others @ ..] = rest {
            assert!(*first != b'/', "a table's name cannot contain a slash");
            rest = others;
        }
        Self::json([quorate_server::tables::PREFIX, name, "/"])
    }

    pub(super) const fn json(prefix: [&'static str; 3]) -> Self {
        Self {
            prefix,
            encode: json::encode,
            unknown_field: unknown_fields::find::<T>,
            removed: &[],
            decode: |json| serde_json::from_slice(json).map_err(|error| error.to_string()),
        }
    }
}

impl Table<Vec<u8>> {
    /// The etcd keys that start with `prefix`, with their values as bytes.
    #[must_use]
    pub const fn raw(prefix: &'static str) -> Self {
        Self {
            prefix: [prefix, "", ""],
            encode: |value| Ok(value.clone()),
            decode: |value| Ok(value.to_vec()),
            unknown_field: |_, _| Ok(None),
            removed: &[],
        }
    }
}

impl<T> Table<T> {
    /// Lets a write erase the fields with these JSON names, at any depth of a row. List here what you remove from the type.
    ///
    /// A write that would erase any other field fails with [`StoreError::UnknownField`], because a newer build may need it.
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Topic;
    /// const TOPICS: quorate::Table<Topic> = quorate::Table::new("topics").removed_fields(&["retention"]);
    /// ```
    #[must_use]
    pub const fn removed_fields(mut self, names: &'static [&'static str]) -> Self {
        self.removed = names;
        self
    }

    pub(crate) fn stored_key(self, key: &str) -> String {
        let [first, second, third] = self.prefix;
        [first, second, third, key].concat()
    }

    /// The key within this table, or `None` if `stored_key` is outside it.
    pub(crate) fn key_in(self, stored_key: &[u8]) -> Option<&[u8]> {
        self.prefix
            .iter()
            .try_fold(stored_key, |key, part| key.strip_prefix(part.as_bytes()))
    }

    pub(crate) fn encode(self, key: &str, value: &T) -> Result<Vec<u8>, StoreError> {
        (self.encode)(value).map_err(|why| {
            StoreError::Invalid(format!("cannot store the row {}: {why}", self.stored_key(key)))
        })
    }

    pub(crate) fn decode(self, key: &[u8], stored: &quorate_state::Row) -> Result<Row<T>, StoreError> {
        self.try_decode(key, stored)
            .map_err(|why| StoreError::Undecodable {
                key: self.stored_key(&String::from_utf8_lossy(key)),
                why,
            })
    }

    /// Fails unless the type knows all that `old` holds.
    pub(super) fn check_fields(self, stored_key: &str, old: &quorate_state::Row) -> Result<(), StoreError> {
        let key = || stored_key.to_owned();
        match (self.unknown_field)(&old.value, self.removed) {
            Ok(None) => Ok(()),
            Ok(Some(field)) => Err(StoreError::UnknownField { key: key(), field }),
            Err(error) => Err(StoreError::Undecodable {
                key: key(),
                why: error.to_string(),
            }),
        }
    }

    /// Fails with the decoder's message.
    pub(super) fn try_decode(self, key: &[u8], stored: &quorate_state::Row) -> Result<Row<T>, String> {
        Ok(Row {
            key: String::from_utf8(key.to_vec()).map_err(|error| error.to_string())?,
            value: (self.decode)(&stored.value)?,
            revision: stored.mod_revision.0,
        })
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Table<T> {}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.stored_key("")).finish()
    }
}
