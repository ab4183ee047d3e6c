//! Copies rows to new allocations, so that a few surviving rows do not keep mostly empty memory in use.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;

use super::key::SharedKey;
use super::row::Row;
use super::storage::SharedRows;

/// One step visits at most this many rows or pages, and copies about this many bytes.
pub(super) const STEP_ITEMS: usize = 256;
pub(super) const STEP_BYTES: usize = 1 << 20;

/// See [`Keyspace::defragment_rows`](super::Keyspace::defragment_rows).
pub(super) fn copy_rows(
    rows: &mut SharedRows,
    from: &[u8],
    written_before: Revision,
    mut on_copy: impl FnMut(&SharedKey, &Row),
) -> Option<Vec<u8>> {
    // While this clone exists, an insert copies the tree's nodes too.
    let old = rows.clone();
    let mut bytes = 0;
    for (count, (key, row)) in old
        .range::<_, [u8]>((Bound::Included(from), Bound::Unbounded))
        .enumerate()
    {
        if count == STEP_ITEMS || bytes >= STEP_BYTES {
            return Some(key.to_vec());
        }
        if row.mod_revision < written_before {
            bytes += key.len() + row.value.len();
            let (key, value) = (SharedKey::from(&key[..]), Bytes::copy_from_slice(&row.value));
            on_copy(&key, row);
            rows.insert(key, Arc::new(Row { value, ..**row }));
        }
    }
    None
}
