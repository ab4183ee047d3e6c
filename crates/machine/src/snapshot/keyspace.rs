//! Collects the rows and changes of one keyspace while a snapshot is read.
//!
//! A snapshot repeats keys and rows that the state holds once. They are shared again here, as the memory
//! quota assumes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_format::v1;
use quorate_state::{Change, ChangeSet, History, Row, RowStorage, SharedKey};
use quorate_types::Revision;

use super::record::row_from_stored;

type SharedEntry = (SharedKey, Arc<Row>);

/// The part of a keyspace that has been read. All its rows come before its changes.
#[derive(Default)]
pub(super) struct PartialKeyspace<S> {
    pub(super) rows: S,
    /// The change sets before `revision`.
    sets: Vec<Arc<ChangeSet>>,
    /// The revision of the last change.
    revision: Revision,
    /// The changes of `revision` so far.
    changes: Vec<Change>,
    /// The current rows that were written after `revision`, newest first; `None` before the first change.
    /// The changes meet them in this order, which saves a search of `rows` for each.
    written_later: Option<Vec<(Revision, SharedEntry)>>,
    /// The current rows that `revision` wrote, in key order.
    written_now: Vec<SharedEntry>,
    /// For each key, the row after its last change so far, unless that is the current row.
    latest: BTreeMap<SharedKey, SharedEntry>,
}

impl<S: RowStorage> PartialKeyspace<S> {
    pub(super) fn add_rows(&mut self, rows: Vec<v1::StoredRow>) -> Result<(), &'static str> {
        for stored in rows {
            let row = stored.row.ok_or("a key without a row")?;
            if !self.rows.all_keys_are_below(&stored.key) {
                return Err("a key that is out of order");
            }
            self.rows.insert_new(&stored.key, row_from_stored(row));
        }
        Ok(())
    }

    pub(super) fn add_changes(&mut self, changes: Vec<v1::StoredChange>) -> Result<(), &'static str> {
        for stored in changes {
            let revision = Revision(stored.revision);
            if revision < self.revision {
                return Err("a revision that is out of order");
            }
            if revision > self.revision {
                self.end_revision();
                self.begin_revision(revision);
            }
            let change = self.shared_change(stored)?;
            self.changes.push(change);
        }
        Ok(())
    }

    /// The rows, and the history from `floor` on.
    pub(super) fn finish(mut self, floor: Revision) -> (S, History) {
        self.end_revision();
        (self.rows, History::restored(floor, self.sets))
    }

    fn begin_revision(&mut self, revision: Revision) {
        let later = self.written_later.get_or_insert_with(|| {
            let rows = self
                .rows
                .iter_shared()
                .filter(|(_, row)| row.mod_revision >= revision);
            let mut rows: Vec<_> = rows
                .map(|(key, row)| (row.mod_revision, (key.clone(), Arc::clone(row))))
                .collect();
            rows.sort_unstable_by_key(|(written, _)| Reverse(*written));
            rows
        });
        self.revision = revision;
        self.written_now.clear();
        while let Some((_, entry)) = later.pop_if(|(written, _)| *written <= revision) {
            self.written_now.push(entry);
        }
        self.written_now
            .sort_unstable_by(|left, right| left.0.cmp(&right.0));
    }

    fn end_revision(&mut self) {
        if !self.changes.is_empty() {
            let (revision, changes) = (self.revision, self.changes.drain(..).collect());
            self.sets.push(Arc::new(ChangeSet { revision, changes }));
        }
    }

    /// Builds a change that shares its key and rows with `rows` and with the key's preceding change.
    fn shared_change(&mut self, stored: v1::StoredChange) -> Result<Change, &'static str> {
        let found = self
            .written_now
            .binary_search_by(|(key, _)| key[..].cmp(&stored.key));
        let current = found.ok().map(|index| &self.written_now[index]);
        let latest = self.latest.get_mut(&stored.key[..]);
        // `current` may be the preceding row too: a transaction may put, delete and put the same row again.
        let preceding = latest.as_deref().or(current);
        let key = preceding
            .map(|(key, _)| key)
            .or_else(|| self.rows.stored_key(&stored.key));
        let key = key.map_or_else(|| (&stored.key).into(), SharedKey::clone);
        let before = if stored.follows {
            // The previous row is omitted, because it is in the key's preceding change.
            let (_, row) = preceding.ok_or("a change to a row whose previous version is missing")?;
            Some(Arc::clone(row))
        } else {
            stored.before.map(|row| share(row, preceding))
        };
        let after = stored.after.map(|row| share(row, current));
        let is_current = |row: &Arc<Row>| current.is_some_and(|(_, current)| Arc::ptr_eq(row, current));
        match (latest, after.as_ref().filter(|row| !is_current(row))) {
            (Some((_, latest)), Some(row)) => *latest = Arc::clone(row),
            (None, Some(row)) => drop(self.latest.insert(key.clone(), (key.clone(), Arc::clone(row)))),
            (Some(_), None) => drop(self.latest.remove(&key)),
            (None, None) => {}
        }
        Ok(Change { key, before, after })
    }
}

/// Returns the row of `known` if it equals the stored row, and otherwise a new row.
fn share(stored: v1::Row, known: Option<&SharedEntry>) -> Arc<Row> {
    let row = row_from_stored(stored);
    match known {
        Some((_, known)) if **known == row => Arc::clone(known),
        _ => Arc::new(row),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quorate_state::{Keyspace, KeyspaceTag, SharedRows};

    use super::super::record::change_to_stored;
    use super::*;

    proptest! {
        /// With so few keys and values, a transaction often writes the same row twice.
        #[test]
        fn history_is_restored_and_shares_the_current_rows(
            txns in vec(vec((0..3_u8, prop::option::of(0..2_u8)), 1..7), 1..9),
            floor in 2..6_u64,
            omits_previous_rows: bool,
        ) {
            let mut space = Keyspace::<SharedRows>::new(KeyspaceTag::Kv, Revision(1), Revision(1));
            for writes in txns {
                let bytes = |byte| vec![byte].into();
                space.commit(writes.into_iter().map(|(key, value)| (bytes(key), value.map(bytes))).collect());
            }
            let floor = Revision(floor);
            space.discard_history_before(floor);

            let mut read = PartialKeyspace::<SharedRows>::default();
            let rows = space.drain().map(|(key, row)| v1::StoredRow { key, row: Some((&*row).into()) });
            prop_assert_eq!(read.add_rows(rows.collect()), Ok(()));
            for set in space.history().all() {
                for change in &set.changes {
                    let stored = change_to_stored(set.revision, change, omits_previous_rows.then_some(floor));
                    prop_assert_eq!(read.add_changes(vec![stored]), Ok(()));
                }
            }
            prop_assert!(read.latest.is_empty());
            let (rows, history) = read.finish(floor);
            prop_assert_eq!(&rows, space.rows());
            prop_assert!(history.all().eq(space.history().all()));
            for set in history.all() {
                for change in &set.changes {
                    if let Some((key, row)) = rows.get_key_value(&change.key) {
                        prop_assert_eq!(key.as_ptr(), change.key.as_ptr());
                        let after = change.after.as_ref();
                        prop_assert!(after.is_none_or(|after| after != row || Arc::ptr_eq(after, row)));
                    }
                }
            }
        }
    }
}
