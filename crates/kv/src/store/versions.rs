//! The index of the readable versions of etcd keys, and their memory size.
//!
//! The index also holds compacted versions until they are [freed](super::compaction). The byte count excludes
//! compacted versions, so it is the same at every replica and after a restart.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_state::Row;
use quorate_types::Revision;

/// The memory of a version, not counting its value: its entries in the rows, the index and the history, and
/// their allocations. Measured with mimalloc and a million versions of a thousand keys.
const OVERHEAD_BYTES: u64 = 394;
/// The memory of a key without its bytes or versions. Measured with a million keys of one version each.
const KEY_OVERHEAD_BYTES: u64 = 130;

/// Identifies a version by its key and the revision that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) key: Bytes,
    pub(crate) revision: u64,
}

/// Orders by key, then revision. Versions of a key usually share one buffer, so compare pointers first.
impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let is_same = self.key.as_ptr() == other.key.as_ptr() && self.key.len() == other.key.len();
        let by_key = if is_same {
            Ordering::Equal
        } else {
            self.key.cmp(&other.key)
        };
        by_key.then(self.revision.cmp(&other.revision))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Versions in order of key and revision. `None` marks a deletion.
pub(crate) type ByKey = OrdMap<Version, Option<Arc<Row>>>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Versions {
    by_key: ByKey,
    bytes: u64,
}

impl Versions {
    pub(crate) fn by_key(&self) -> &ByKey {
        &self.by_key
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a version, replacing one that the same transaction wrote for this key.
    pub(crate) fn insert(&mut self, key: Bytes, revision: Revision, row: Option<Arc<Row>>) {
        let key_bytes = key.len();
        self.bytes += version_memory_bytes(key_bytes, row.as_deref());
        let version = Version {
            key,
            revision: revision.0,
        };
        if let Some(replaced) = self.by_key.insert(version, row) {
            self.bytes -= version_memory_bytes(key_bytes, replaced.as_deref());
        }
    }

    /// Stops counting versions that were compacted.
    pub(crate) fn release(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Removes a version whose bytes have already been released.
    pub(crate) fn remove(&mut self, key: &Bytes, revision: Revision) {
        self.by_key.remove(&Version {
            key: key.clone(),
            revision: revision.0,
        });
    }

    /// Like [`Self::remove`], but only if the version is a deletion.
    pub(crate) fn remove_deletion(&mut self, key: &Bytes, revision: Revision) {
        let version = Version {
            key: key.clone(),
            revision: revision.0,
        };
        if let Some(None) = self.by_key.get(&version) {
            self.by_key.remove(&version);
        }
    }

    /// All versions between two keys. The lower bound must not be exclusive.
    pub(crate) fn between<'a>(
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

    /// The rows between two keys at `revision`, in key order.
    pub(crate) fn rows_at<'a>(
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
                let latest = self.by_key.range(at(&first.key, 0)..=until).next_back();
                if let Some((version, Some(row))) = latest {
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

/// The memory size of a version. Only a deletion includes its key, as live keys are counted separately.
pub(crate) fn version_memory_bytes(key_bytes: usize, row: Option<&Row>) -> u64 {
    let rest = row.map_or_else(|| key_memory_bytes(key_bytes), |row| row.value.len() as u64);
    OVERHEAD_BYTES + rest
}

/// The memory size of a key, which is counted once for all its versions.
pub(crate) fn key_memory_bytes(key_bytes: usize) -> u64 {
    KEY_OVERHEAD_BYTES + key_bytes as u64
}
