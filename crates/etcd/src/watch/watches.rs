//! The watches of one stream.
//!
//! A watch receives `next_revision` and each later revision once. A *synced* watch receives changes as they
//! happen. An *unsynced* watch is behind, and reads the history ([`super::catch_up`]). An *ended* watch
//! needed a compacted revision; only its id remains, until the client cancels it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_state::ChangeSet;
use quorate_types::Revision;
use tokio_util::task::AbortOnDropHandle;

use super::events::EventFilter;
use super::index::SubscriberIndex;
use super::keys::WatchedKeys;

pub(super) type WatchId = i64;

/// The first revision with events. Watches start no earlier, so compacting revision 1 cancels none.
pub(super) const FIRST_WRITE_REVISION: Revision = Revision(2);

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) keys: WatchedKeys,
    pub(super) filter: EventFilter,
    /// Whether the client allows large responses to be split.
    pub(super) fragment: bool,
    pub(super) progress_notify: bool,
    /// Whether the watch has had no events since the last progress tick.
    pub(super) is_idle: bool,
    /// The requested start revision, or 0 to start after the current one.
    pub(super) start_revision: Revision,
    /// The lowest revision that the watch may still receive.
    pub(super) next_revision: Revision,
    /// Where the client would start the watch again: at its start or creation, or after its last event.
    pub(super) resume_revision: Revision,
    /// See [`crate::standby`].
    pub(super) standby_reports: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
pub(super) struct Watches {
    /// `None` marks an ended watch.
    all: BTreeMap<WatchId, Option<Watch>>,
    index: SubscriberIndex<WatchId>,
    unsynced: BTreeSet<WatchId>,
    /// The next id to assign, unless it is in use.
    next_id: WatchId,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether the id is in use, which includes an ended watch that the client has not cancelled.
    pub(super) fn has(&self, id: WatchId) -> bool {
        self.all.contains_key(&id)
    }

    /// The id for a new watch: the requested one, or an unused one if that is 0.
    pub(super) fn choose_id(&mut self, requested: WatchId) -> WatchId {
        if requested != 0 {
            return requested;
        }
        while self.has(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn add(&mut self, id: WatchId, watch: Watch, is_behind: bool) {
        self.index.insert(&watch.keys, id);
        self.all.insert(id, Some(watch));
        if is_behind {
            self.unsynced.insert(id);
        }
    }

    /// Reserves the id of a watch whose start revision is already compacted.
    pub(super) fn add_ended(&mut self, id: WatchId) {
        self.all.insert(id, None);
    }

    /// Ends a watch and returns it. Its id stays in use.
    pub(super) fn end(&mut self, id: WatchId) -> Option<Watch> {
        let watch = self.all.get_mut(&id)?.take()?;
        self.index.remove(&watch.keys, &id);
        self.unsynced.remove(&id);
        Some(watch)
    }

    /// Removes a watch. Returns `None` if the id is unknown, and `Some(None)` if the watch had ended.
    pub(super) fn remove(&mut self, id: WatchId) -> Option<Option<Watch>> {
        let watch = self.end(id);
        self.all.remove(&id).map(|_| watch)
    }

    pub(super) fn get(&self, id: WatchId) -> Option<&Watch> {
        self.all.get(&id)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, id: WatchId) -> Option<&mut Watch> {
        self.all.get_mut(&id)?.as_mut()
    }

    /// The watches that have not ended, whether synced or unsynced.
    pub(super) fn active(&self) -> impl Iterator<Item = (WatchId, &Watch)> {
        self.all
            .iter()
            .filter_map(|(id, watch)| Some((*id, watch.as_ref()?)))
    }

    pub(super) fn active_mut(&mut self) -> impl Iterator<Item = (WatchId, &mut Watch)> {
        self.all
            .iter_mut()
            .filter_map(|(id, watch)| Some((*id, watch.as_mut()?)))
    }

    pub(super) fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    pub(super) fn is_synced(&self, id: WatchId) -> bool {
        !self.unsynced.contains(&id)
    }

    /// The unsynced watch that is furthest behind, and its next revision.
    pub(super) fn oldest_unsynced(&self) -> Option<(WatchId, Revision)> {
        let next = |id: &WatchId| Some((*id, self.get(*id)?.next_revision));
        let nexts = self.unsynced.iter().filter_map(next);
        nexts.min_by_key(|(_, next)| *next)
    }

    pub(super) fn end_compacted(&mut self, oldest_retained: Revision) -> Vec<(WatchId, Watch)> {
        let is_compacted = |watch: &Watch| watch.next_revision < oldest_retained;
        let is_below = |id: &WatchId| self.get(*id).is_some_and(is_compacted);
        let below: Vec<WatchId> = self.unsynced.iter().copied().filter(is_below).collect();
        let ended = below.into_iter().map(|id| Some((id, self.end(id)?)));
        ended.flatten().collect()
    }

    /// Advances the synced watches that match a new change set and have not received it. Returns their ids.
    pub(super) fn advance_synced(&mut self, set: &ChangeSet) -> Vec<WatchId> {
        let mut ids = Vec::new();
        for id in self.index.interested(&set.changes).into_iter().flatten() {
            if self.unsynced.contains(id) {
                continue;
            }
            if let Some(Some(watch)) = self.all.get_mut(id)
                && watch.next_revision <= set.revision
            {
                watch.next_revision = set.revision.next();
                ids.push(*id);
            }
        }
        ids
    }

    /// The unsynced watches that match a change set and have not received it yet. Does not advance them.
    pub(super) fn unsynced_matches(&self, set: &ChangeSet) -> impl Iterator<Item = WatchId> + use<'_> {
        let groups = self.index.interested(&set.changes).into_iter();
        let revision = set.revision;
        groups
            .flat_map(|group| group.intersection(&self.unsynced).copied())
            .filter(move |id| self.get(*id).is_some_and(|watch| watch.next_revision <= revision))
    }

    /// Marks all synced watches as unsynced, because the stream missed the changes from `from` on.
    pub(super) fn mark_unsynced(&mut self, from: Revision) {
        for (id, watch) in &mut self.all {
            if let Some(watch) = watch
                && self.unsynced.insert(*id)
            {
                watch.next_revision = watch.next_revision.max(from);
            }
        }
    }

    /// Advances the unsynced watches past `position`. If `is_caught_up`, they become synced.
    pub(super) fn advance_unsynced(&mut self, position: Revision, is_caught_up: bool) {
        for id in &self.unsynced {
            if let Some(Some(watch)) = self.all.get_mut(id) {
                watch.next_revision = watch.next_revision.max(position.next());
            }
        }
        if is_caught_up {
            self.unsynced.clear();
        }
    }
}

#[cfg(test)]
#[path = "watches_tests.rs"]
mod tests;
