//! The contents of the catalog cache, and their revision.
//!
//! Lookups see one complete revision, which never decreases. While the watch resends the full state after a
//! compaction, the old contents stay visible.

use tokio::time::Instant;

use super::lookup::CatalogLookup;
use crate::watch::WatchItem;

#[derive(Debug, Default)]
pub(super) struct CacheState {
    pub(super) lookup: CatalogLookup,
    /// `None` until the first complete state has arrived; `lookup` must not be read before that.
    pub(super) revision: Option<u64>,
    /// `lookup` includes every change made before this time.
    pub(super) up_to_date_at: Option<Instant>,
    /// Why the watch is failing, if that is known.
    pub(super) last_error: Option<String>,
    /// The resent full state. It replaces `lookup` once it is complete and at least as new.
    rebuilding: Option<CatalogLookup>,
}

impl CacheState {
    /// Applies the watch items up to `revision`, which is `None` while a full state is arriving.
    pub(super) fn apply(
        &mut self,
        items: impl Iterator<Item = WatchItem>,
        revision: Option<u64>,
        up_to_date_at: Option<Instant>,
    ) {
        self.last_error = None;
        for item in items {
            match item {
                WatchItem::Events { events, .. } => {
                    self.rebuilding.as_mut().unwrap_or(&mut self.lookup).apply(events);
                }
                WatchItem::Reset => self.rebuilding = Some(CatalogLookup::default()),
                // `Synced` adds nothing to the `revision` argument. `Compacted` never arrives, because this
                // watch restarts after a compaction.
                WatchItem::Synced { .. } | WatchItem::Compacted { .. } => {}
            }
        }
        if revision.is_some() && revision >= self.revision {
            if let Some(lookup) = self.rebuilding.take() {
                self.lookup = lookup;
            }
            self.revision = revision;
            self.mark_up_to_date(up_to_date_at);
        }
    }

    pub(super) fn mark_up_to_date(&mut self, at: Option<Instant>) {
        self.up_to_date_at = self.up_to_date_at.max(at);
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::v1;
    use quorate_api::v1::resource::Kind;

    use super::*;

    fn collection(id: u64) -> WatchItem {
        let collection = v1::Collection {
            id,
            ..Default::default()
        };
        let after = Some(v1::Resource {
            kind: Some(Kind::Collection(collection)),
        });
        let event = v1::Event {
            after,
            ..Default::default()
        };
        WatchItem::Events {
            revision: 0,
            events: vec![event],
        }
    }

    #[test]
    fn lookups_see_a_complete_revision_that_never_decreases() {
        // The items and their revision; then the expected revision and collections.
        let steps: Vec<(&str, Vec<WatchItem>, Option<u64>, Option<u64>, &[u64])> = vec![
            ("nothing yet", vec![], None, None, &[]),
            ("half of the initial state", vec![collection(1)], None, None, &[]),
            (
                "the rest of the initial state",
                vec![collection(2)],
                Some(5),
                Some(5),
                &[1, 2],
            ),
            ("a change", vec![collection(3)], Some(6), Some(6), &[1, 2, 3]),
            (
                "a newer revision without events",
                vec![],
                Some(8),
                Some(8),
                &[1, 2, 3],
            ),
            (
                "the history was compacted",
                vec![WatchItem::Reset, collection(2)],
                None,
                Some(8),
                &[1, 2, 3],
            ),
            (
                "a full state from a lagging replica is not used yet",
                vec![],
                Some(7),
                Some(8),
                &[1, 2, 3],
            ),
            (
                "the state is complete again",
                vec![collection(4)],
                Some(9),
                Some(9),
                &[2, 4],
            ),
        ];
        let mut state = CacheState::default();
        for (name, items, up_to, revision, want) in steps {
            state.apply(items.into_iter(), up_to, None);
            let exists = |id: &u64| state.revision.is_some() && state.lookup.get(*id).is_some();
            let found: Vec<u64> = (1..=4).filter(exists).collect();
            assert_eq!((state.revision, &found[..]), (revision, want), "{name}");
        }
    }
}
