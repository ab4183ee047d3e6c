//! Hashes the etcd keys at a revision, in bounded steps.
//!
//! The hash depends only on the revision and its key-value pairs (rows), so replicas agree regardless of what
//! each has compacted or written since. It is recomputed from the rows, so it detects a corrupted row. Each
//! step is short, so that the caller can yield between steps.
//!
//! The result differs from etcd's hash, which depends on etcd's storage layout.

use std::ops::Bound;

use quorate_state::{DigestInput, KeyspaceTag, RowRef, SharedKey, SharedRows, row_digest};
use quorate_types::Revision;

use crate::rejection::KvRejection;
use crate::store::KvStore;
use crate::store::versions::{OldVersions, VersionId};

/// The maximum number of versions that one step visits.
const STEP_VERSIONS: usize = 1_024;
/// A step ends once it has hashed this many bytes of keys and values.
const STEP_BYTES: usize = 1 << 20;

/// A hash computation in progress. It has its own view of the versions, so writes can continue.
#[derive(Debug, Clone)]
pub struct KvHash {
    rows: SharedRows,
    old_versions: OldVersions,
    revision: Revision,
    compacted: Revision,
    /// Where the next step starts in `rows`.
    next_key: Bound<SharedKey>,
    /// Where the next step starts in `old_versions`.
    next_version: Bound<VersionId>,
    /// The sum of the digests of the visited rows that are visible at `revision`.
    sum: u128,
}

impl KvStore {
    /// Starts hashing the keys at `revision`; 0 means the current revision.
    pub fn hash(&self, revision: u64) -> Result<KvHash, KvRejection> {
        self.check_revision(revision)?;
        let revision = match revision {
            0 => self.revision(),
            revision => Revision(revision),
        };
        Ok(KvHash::new(self, revision))
    }
}

impl KvHash {
    /// `revision` must be readable.
    pub(crate) fn new(store: &KvStore, revision: Revision) -> Self {
        Self {
            rows: store.rows().rows().clone(),
            old_versions: store.old_versions.clone(),
            revision,
            compacted: store.compacted(),
            next_key: Bound::Unbounded,
            next_version: Bound::Unbounded,
            sum: 0,
        }
    }

    /// The revision that is hashed.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The compacted revision when the computation started.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Runs one step. Returns the hash once every version has been visited.
    pub fn step(&mut self) -> Option<u32> {
        let current = self.rows.range((self.next_key.clone(), Bound::Unbounded));
        let current = current.map(|(key, row)| (key, row, None));
        let old = self.old_versions.iter_from(self.next_version.clone());
        let old = old.map(|(id, row)| (&id.key, row, Some(id)));
        let (mut bytes, mut is_finished) = (0, true);
        for (key, row, old_id) in current.chain(old).take(STEP_VERSIONS) {
            is_finished = false;
            match old_id {
                None => self.next_key = Bound::Excluded(key.clone()),
                Some(id) => self.next_version = Bound::Excluded(id.clone()),
            }
            if row.mod_revision <= self.revision && old_id.is_none_or(|id| self.revision < id.replaced_at) {
                let digest = row_digest(KeyspaceTag::Kv, key, RowRef::new(row));
                self.sum = self.sum.wrapping_add(digest);
                bytes += key.len() + row.value.len();
            }
            if bytes >= STEP_BYTES {
                break;
            }
        }
        let [.., a, b, c, d] = keys_digest(self.revision, self.sum).to_be_bytes();
        is_finished.then_some(u32::from_be_bytes([a, b, c, d]))
    }
}

/// The digest of all keys at a revision. `sum` is the wrapping sum of their row digests.
fn keys_digest(revision: Revision, sum: u128) -> u128 {
    DigestInput::new(b'k', 24)
        .number(revision.0)
        .number_u128(sum)
        .digest()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_state::RowWrite;

    use super::*;

    fn put(store: &mut KvStore, key: &str, value: &str, lease: i64) {
        let value = Bytes::copy_from_slice(value.as_bytes());
        store.put(key.as_bytes(), RowWrite { value, lease });
        store.commit();
    }

    fn delete(store: &mut KvStore, key: &'static str) {
        store.delete(key.as_bytes());
        store.commit();
    }

    /// A store with writes at revisions 2 to 7.
    fn sample_store() -> KvStore {
        let mut store = KvStore::default();
        put(&mut store, "a", "1", 0);
        put(&mut store, "b", "1", 0);
        put(&mut store, "a", "2", 0);
        delete(&mut store, "b");
        put(&mut store, "c", "1", 5);
        put(&mut store, "b", "2", 0);
        store
    }

    fn finish(mut hash: KvHash) -> u32 {
        loop {
            if let Some(value) = hash.step() {
                assert_eq!(hash.step(), Some(value), "another step changes nothing");
                return value;
            }
        }
    }

    fn hash_at(store: &KvStore, revision: u64) -> u32 {
        finish(store.hash(revision).expect("a readable revision"))
    }

    #[test]
    fn hash_of_a_revision_ignores_later_writes_and_compactions() {
        let first = sample_store();
        let hashes: Vec<u32> = (1..=7).map(|revision| hash_at(&first, revision)).collect();
        assert_eq!(hash_at(&first, 0), hashes[6], "0 means the current revision");
        let mut different = hashes.clone();
        different.sort_unstable();
        different.dedup();
        assert_eq!(different.len(), hashes.len(), "{hashes:?}");
        for compacted in 1..=7 {
            let mut store = sample_store();
            store.compact(compacted).expect("a readable revision");
            put(&mut store, "d", "1", 0);
            delete(&mut store, "a");
            for revision in compacted..=7 {
                let want = hashes[usize::try_from(revision).expect("fits usize") - 1];
                assert_eq!(
                    hash_at(&store, revision),
                    want,
                    "{revision}, compacted {compacted}"
                );
                let hash = store.hash(revision).expect("a readable revision");
                assert_eq!(
                    (hash.revision().0, hash.compacted().0),
                    (revision, compacted),
                    "the hash reports its revisions"
                );
            }
        }
    }

    #[test]
    fn every_field_of_a_key_affects_the_hash() {
        let hash_of = |writes: &[(&str, &str, i64)]| {
            let mut store = KvStore::default();
            for (key, value, lease) in writes {
                put(&mut store, key, value, *lease);
            }
            hash_at(&store, 0)
        };
        let hashes = [
            hash_of(&[]),
            hash_of(&[("a", "1", 0)]),
            hash_of(&[("b", "1", 0)]),
            hash_of(&[("a", "2", 0)]),
            hash_of(&[("a", "1", 7)]),
            hash_of(&[("a", "1", 0), ("a", "1", 0)]),
            hash_of(&[("a", "1", 0), ("b", "1", 0)]),
            hash_of(&[("b", "1", 0), ("a", "1", 0)]),
        ];
        for (index, hash) in hashes.iter().enumerate() {
            assert!(!hashes[..index].contains(hash), "{index}: {hashes:?}");
        }
    }

    #[test]
    fn compacted_and_future_revisions_cannot_be_hashed() {
        let mut store = sample_store();
        store.compact(4).expect("a readable revision");
        let error_at = |revision| store.hash(revision).map(|_| ()).expect_err("unreadable");
        assert_eq!(error_at(3), KvRejection::Compacted { floor: 4 });
        assert_eq!(error_at(8), KvRejection::FutureRevision { revision: 8 });
    }

    #[test]
    fn a_step_is_bounded_in_versions_and_in_bytes() {
        let mut many = KvStore::default();
        for number in 0..3 * STEP_VERSIONS {
            // Old versions count towards the limit, as current keys do.
            put(&mut many, &format!("k{}", number % 7), "v", 0);
        }
        let mut large = KvStore::default();
        for number in 0..8 {
            put(&mut large, &format!("k{number}"), &"v".repeat(STEP_BYTES / 2), 0);
        }
        for (case, store, min_steps) in [("versions", many, 3), ("bytes", large, 4)] {
            let mut hash = store.hash(0).expect("a readable revision");
            let steps = std::iter::from_fn(|| hash.step().is_none().then_some(())).count();
            assert!((min_steps..min_steps + 3).contains(&steps), "{case}: {steps}");
        }
    }

    #[test]
    fn hash_values_are_pinned() {
        // Replicas that run different releases compare this hash.
        assert_eq!(
            (hash_at(&KvStore::default(), 0), hash_at(&sample_store(), 0)),
            (1_767_587_193, 2_644_962_588)
        );
    }
}
