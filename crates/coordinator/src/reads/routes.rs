//! Reads the ready owners of a pool's items, and finds the items that a change may affect.

use std::collections::BTreeSet;

use quorate_state::{Change, ChangeSet, FixedKey, Row, Scope, TableTag};

use super::pools::PoolView;
use crate::object_id::WorkerId;
use crate::pool::row::{ITEMS, POOLS};
use crate::session::{RESTORED_CAPACITY, Session};
use crate::work::item::WorkItemId;
use crate::work::worker;

impl PoolView {
    /// The keys of all items.
    pub fn keys(&self) -> impl Iterator<Item = String> + use<'_> {
        let items = ITEMS.scan(&self.metadata.rows, ITEMS.table_prefix(), None);
        items.map(|(_, item)| item.key)
    }

    /// Whether the pool has this item. It does not read the payload.
    pub fn has_item(&self, key: &str) -> bool {
        ITEMS.has(&self.metadata.rows, key)
    }

    /// The session and token of an item's owner, if that has reported it as ready and need not stop it.
    /// The worker of a restored session serves the original cluster, and would accept the requests of a copy's routers.
    pub fn ready_owner(&self, key: &str) -> Option<(Session, u64)> {
        let work = self.work_of(key)?;
        let holder = self.work_state(work)?.holder?;
        let session = worker::session(&self.metadata.rows, holder)?;
        if session.worker.capacity.contains_key(RESTORED_CAPACITY) {
            return None;
        }
        let token = self.token(&session, work)?;
        (!self.assignment(holder, work)?.is_pending(session.epoch)).then_some((session, token))
    }

    /// Whether `set` creates or deletes the pool of this name.
    pub fn is_created_or_deleted(name: &str, set: &ChangeSet) -> bool {
        let key = POOLS.key(name);
        let mut changes = set.changes.iter();
        changes.any(|change| change.key[..] == key[..] && change.before.is_some() != change.after.is_some())
    }

    /// The keys for which `set` may have changed [`Self::has_item`] or [`Self::ready_owner`]. This view must include
    /// the set. If it includes later sets too, a key may be returned for one of those instead.
    pub fn rerouted_keys(&self, set: &ChangeSet) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        if let Some(pool) = POOLS.get(&self.metadata.rows, self.name()) {
            for change in &set.changes {
                self.add_rerouted(Scope(pool.id), change, &mut keys);
            }
        }
        keys
    }

    fn add_rerouted(&self, own: Scope, change: &Change, keys: &mut BTreeSet<String>) -> Option<()> {
        let (_, key) = Scope::split(&change.key).filter(|(scope, _)| *scope == own)?;
        let (&tag, id) = key.split_first()?;
        let (before, after) = (change.before.as_deref(), change.after.as_deref());
        if tag == TableTag::PoolItem as u8 {
            keys.insert(ITEMS.decode(key, &after.or(before)?.value)?.key);
        } else if tag == TableTag::Work as u8 {
            keys.extend(self.key_of(WorkItemId::read(id)?.0));
        } else if tag == TableTag::Assignment as u8 {
            let ((_, work), _) = <(WorkerId, WorkItemId)>::read(id)?;
            keys.extend(self.key_of(work));
        } else if tag == TableTag::Worker as u8 {
            let session = |row: Option<&Row>| worker::decode_row(key, &row?.value)?.session;
            if session(before) != session(after) {
                let assignments = self.assignments(WorkerId::read(id)?.0);
                keys.extend(assignments.filter_map(|assignment| self.key_of(assignment.work)));
            }
        }
        Some(())
    }
}
