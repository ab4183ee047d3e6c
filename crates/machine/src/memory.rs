//! Estimates and defragments the memory of the state. No result, digest or snapshot depends on either.

use crate::state::State;

/// An etcd lease, with the leader's timer for it.
const LEASE_BYTES: u64 = 1_024;
/// A metadata row's revisions, and its share of its page.
const METADATA_ROW_OVERHEAD_BYTES: u64 = 16;

/// The key at which a defragmentation continues.
#[derive(Debug, Clone)]
pub enum DefragmentCursor {
    /// Among etcd's keys, which come first.
    Kv(Vec<u8>),
    /// In the coordinator's tables.
    Metadata(Vec<u8>),
}

impl DefragmentCursor {
    /// The start of the state.
    pub const START: Self = Self::Kv(Vec::new());
}

pub(crate) fn state_bytes(state: &State) -> u64 {
    let rows = &state.metadata().rows;
    let metadata = rows.bytes() + rows.row_count() as u64 * METADATA_ROW_OVERHEAD_BYTES;
    state.kv.bytes() + state.kv.lease_table().count() * LEASE_BYTES + metadata
}

pub(crate) fn defragment(state: &mut State, cursor: &DefragmentCursor) -> Option<DefragmentCursor> {
    use DefragmentCursor::{Kv, Metadata};
    match cursor {
        Kv(from) => Some(state.kv.defragment(from).map_or(Metadata(Vec::new()), Kv)),
        Metadata(from) => state
            .coordinator
            .metadata
            .rows
            .defragment_pages(from)
            .map(Metadata),
    }
}
