//! How much of the committed log each member is known to have synced.
//!
//! Raft never truncates a committed entry, so a member whose log ends before its stored index has lost data,
//! as when its directory was replaced with an older copy. The leader records the indexes, and the other
//! members copy them from each other. They are kept only in memory.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{Index, NodeId};

#[derive(Debug, Default)]
pub(crate) struct StoredIndexes(Mutex<BTreeMap<NodeId, Index>>);

impl StoredIndexes {
    fn indexes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Index>> {
        self.0.lock()
    }

    /// Records that `node` has synced the committed entry at `index`. An older report changes nothing.
    pub(crate) fn raise(&self, node: NodeId, index: Index) {
        let mut indexes = self.indexes();
        let stored = indexes.entry(node).or_insert(index);
        *stored = index.max(*stored);
    }

    /// The stored index of `node`, or 0 if none is known.
    pub(crate) fn get(&self, node: NodeId) -> Index {
        self.indexes().get(&node).copied().unwrap_or(Index(0))
    }
}
