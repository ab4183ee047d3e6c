//! The versions of etcd's keys that can be read, and what they take in memory.
//!
//! The index also holds compacted versions until they are [freed](super::compaction). The bytes leave those out, so they are the
//! same at every replica and after a restart.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_types::Revision;

use crate::keyspace::Row;

/// What a version takes beside its value: its place among rows, versions and changes, and what is allocated for each. Measured with mimalloc
/// and a million versions of a thousand keys.
const OVERHEAD_BYTES: u64 = 394;
/// What a key takes beside its own bytes, however many versions it has. Measured with a million versions, each of a key of its own.
const KEY_OVERHEAD_BYTES: u64 = 130;

/// A version of a key: the key, and the revision that made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) key: Bytes,
    pub(super) revision: u64,
}

/// By key, then by revision. Versions of one key share its memory, mostly, and then it is not read.
impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let is_same = self.key.as_ptr() == other.key.as_ptr() && self.key.len() == other.key.len();
        let by_key = match is_same {
            true => Ordering::Equal,
            false => self.key.cmp(&other.key),
        };
        by_key.then(self.revision.cmp(&other.revision))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Versions in the order of their keys and revisions; `None` where the key was deleted.
pub(super) type ByKey = OrdMap<Version, Option<Arc<Row>>>;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Versions {
    by_key: ByKey,
    bytes: u64,
}

impl Versions {
    pub(super) fn by_key(&self) -> &ByKey {
        &self.by_key
    }

    /// Bytes that they take in memory, roughly.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keeps a version. One that the same transaction made before gives way.
    pub(super) fn keep(&mut self, key: Bytes, revision: Revision, row: Option<Arc<Row>>) {
        let key_bytes = key.len();
        self.bytes += taken(key_bytes, row.as_deref());
        let version = Version {
            key,
            revision: revision.0,
        };
        if let Some(replaced) = self.by_key.insert(version, row) {
            self.bytes -= taken(key_bytes, replaced.as_deref());
        }
    }

    /// Stops counting versions that were compacted.
    pub(super) fn release(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Removes a version whose bytes are released.
    pub(super) fn remove(&mut self, key: &Bytes, revision: Revision) {
        self.by_key.remove(&Version {
            key: key.clone(),
            revision: revision.0,
        });
    }

    /// The same, if the version is a deletion.
    pub(super) fn remove_deletion(&mut self, key: &Bytes, revision: Revision) {
        let version = Version {
            key: key.clone(),
            revision: revision.0,
        };
        if let Some(None) = self.by_key.get(&version) {
            self.by_key.remove(&version);
        }
    }

    /// All versions between two keys. The first key is always included.
    pub(super) fn between<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let from = from.map(|key| Version {
            key: Bytes::copy_from_slice(key),
            revision: 0,
        });
        let versions = self.by_key.range((from, Bound::Unbounded));
        versions
            .map(|(version, _)| version)
            .take_while(move |version| is_before(&version.key, to))
    }

    /// The rows between two keys as they stood at `revision`, ascending.
    pub(super) fn standing<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)> + use<'a> {
        let at = |key: &[u8], revision| Version {
            key: Bytes::copy_from_slice(key),
            revision,
        };
        let mut next = match from {
            Bound::Included(key) | Bound::Excluded(key) => Bound::Included(at(key, 0)),
            Bound::Unbounded => Bound::Unbounded,
        };
        std::iter::from_fn(move || {
            loop {
                let (first, _) = self.by_key.range((next.clone(), Bound::Unbounded)).next()?;
                if !is_before(&first.key, to) {
                    return None;
                }
                next = Bound::Excluded(at(&first.key, u64::MAX));
                let until = at(&first.key, revision.0);
                let stood = self.by_key.range(at(&first.key, 0)..=until).next_back();
                if let Some((version, Some(row))) = stood {
                    return Some((&version.key, row));
                }
            }
        })
    }
}

fn is_before(key: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Included(last) => key <= last,
        Bound::Excluded(end) => key < end,
        Bound::Unbounded => true,
    }
}

/// Bytes of a version whose key is so long. A key that is there is counted by whoever keeps the rows, and one that is not with its deletion.
pub(super) fn taken(key_bytes: usize, row: Option<&Row>) -> u64 {
    let rest = row.map_or_else(|| taken_by_key(key_bytes), |row| row.value.len() as u64);
    OVERHEAD_BYTES + rest
}

/// Bytes that a key takes once.
pub(super) fn taken_by_key(key_bytes: usize) -> u64 {
    KEY_OVERHEAD_BYTES + key_bytes as u64
}
