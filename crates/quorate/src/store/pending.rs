//! The state that a transaction reads: a snapshot, and on top of it the writes of the transactions before it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use quorate_machine::StateImage;
use quorate_state::Row;
use quorate_types::Revision;

/// The revision of a row that is not in the snapshot.
const UNCOMMITTED: Revision = Revision(0);

/// By stored key. `None` deletes.
pub(crate) type Writes = BTreeMap<Vec<u8>, Option<Arc<Row>>>;

/// The stored keys from `start` to just before `end`. `start` is not above `end`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRange {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl KeyRange {
    pub(super) fn of(key: &[u8]) -> Self {
        Self {
            start: key.to_vec(),
            end: key_after(key),
        }
    }
}

pub(super) fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(crate) struct PendingState {
    pub(crate) snapshot: StateImage,
    pub(crate) writes: Writes,
}

impl PendingState {
    pub(super) fn rows<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = (&'a [u8], &'a Arc<Row>)> {
        let rows = self
            .snapshot
            .kv_rows((Included(&keys.start[..]), Excluded(&keys.end[..])));
        with_writes(rows.map(|(key, row)| (&key[..], row)), &self.writes, keys)
    }
}

/// Merges `rows`, which are those of `keys`, with the writes to these keys.
pub(super) fn with_writes<'a>(
    rows: impl Iterator<Item = (&'a [u8], &'a Arc<Row>)>,
    writes: &'a Writes,
    keys: &'a KeyRange,
) -> impl Iterator<Item = (&'a [u8], &'a Arc<Row>)> {
    let writes = writes.range::<[u8], _>((Included(&keys.start[..]), Excluded(&keys.end[..])));
    let (mut rows, mut writes) = (rows.peekable(), writes.peekable());
    std::iter::from_fn(move || {
        while let Some((written, row)) =
            writes.next_if(|(written, _)| rows.peek().is_none_or(|(key, _)| written.as_slice() <= *key))
        {
            rows.next_if(|(key, _)| *key == written.as_slice());
            if let Some(row) = row {
                return Some((written.as_slice(), row));
            }
        }
        rows.next()
    })
}

pub(super) fn uncommitted_row(value: Vec<u8>) -> Arc<Row> {
    Arc::new(Row {
        value: value.into(),
        create_revision: UNCOMMITTED,
        mod_revision: UNCOMMITTED,
        version: 0,
        lease: 0,
    })
}
