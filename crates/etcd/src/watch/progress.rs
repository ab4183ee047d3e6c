//! Decides when a stream sends progress notifications, on request and periodically.
//!
//! A notification is sent only after each watch that it covers has received all events up to its revision. A
//! progress request gets a revision no lower than the replica's at the time of the request, and no lower than
//! that of any earlier response. While a watch is unsynced (still reading the history), etcd ignores the request,
//! whereas here the response waits until all watches are synced.

use std::collections::BTreeSet;

use quorate_machine::StateImage;
use quorate_types::Revision;

use super::watches::{FIRST_WRITE_REVISION, WatchId, Watches};

/// The watch id of a progress notification that covers the whole stream.
pub(super) const ALL_WATCHES: WatchId = -1;

#[derive(Debug, Default)]
pub(super) struct ProgressNotifier {
    is_requested: bool,
    /// The watches whose periodic notification is due.
    due: BTreeSet<WatchId>,
    /// The revision that must be delivered before the notifications are sent.
    target: Option<Revision>,
}

impl ProgressNotifier {
    /// Records a progress request that arrived while the replica was at `revision`.
    pub(super) fn request(&mut self, revision: Revision) {
        self.is_requested = true;
        self.target = self.target.max(Some(revision));
    }

    /// Schedules a notification for each `progress_notify` watch without events since the last tick.
    pub(super) fn tick(&mut self, watches: &mut Watches, revision: Revision) {
        for (id, watch) in watches.active_mut() {
            if watch.progress_notify {
                if watch.is_idle {
                    self.due.insert(id);
                }
                watch.is_idle = true;
            }
        }
        if !self.due.is_empty() {
            self.target = self.target.max(Some(revision));
        }
    }

    /// Records the revision of a response, which is ahead of the dispatcher if it was read from the state.
    /// A client that resumed after a lower notification would get events twice.
    pub(super) fn on_response(&mut self, revision: Revision) {
        self.target = self.target.map(|target| target.max(revision));
    }

    pub(super) fn target(&self) -> Option<Revision> {
        self.target
    }

    /// Returns the watch ids to notify, given that synced watches have all events up to `revision`.
    pub(super) fn take_due(&mut self, watches: &Watches, revision: Revision) -> Vec<WatchId> {
        if self.target.is_none_or(|target| revision < target) {
            return Vec::new();
        }
        let due = std::mem::take(&mut self.due);
        let is_ready = |id: &WatchId| {
            let watch = watches.get(*id);
            watch.is_some_and(|watch| watch.start_revision <= revision) && watches.is_synced(*id)
        };
        let mut ids: Vec<WatchId> = due.into_iter().filter(is_ready).collect();
        if self.is_requested && !watches.has_unsynced() {
            self.is_requested = false;
            let mut starts = watches.active().map(|(_, watch)| watch.start_revision).peekable();
            // Notify the whole stream only if no watch starts at a future revision.
            if starts.peek().is_some() && starts.all(|start| start <= revision) {
                ids.push(ALL_WATCHES);
            }
        }
        if !self.is_requested {
            self.target = None;
        }
        ids
    }
}

/// A watch that starts before this revision is cancelled as compacted.
pub(super) fn oldest_start(image: &StateImage) -> Revision {
    let floor = Some(image.kv_history_floor()).filter(|floor| *floor > FIRST_WRITE_REVISION);
    image.kv_compacted().max(floor.unwrap_or_default())
}

/// The notifications that precede the end of a stream, given that synced watches have all events up to `received`.
///
/// A client resumes each watch after its last response, which for an idle watch may be compacted by now. Only a watch
/// that would resume before `oldest_start` is notified, because some programs fail on a response without events.
pub(super) fn before_reconnect(
    watches: &Watches,
    received: Revision,
    oldest_start: Revision,
) -> impl Iterator<Item = (WatchId, Revision)> {
    watches.active().filter_map(move |(id, watch)| {
        let mut reached = Revision(watch.next_revision.0.saturating_sub(1));
        if watches.is_synced(id) {
            reached = reached.max(received);
        }
        (watch.resume_revision < oldest_start && watch.resume_revision <= reached).then_some((id, reached))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::testing::watch;

    /// Each tuple is the id, the start revision, whether the watch is unsynced, and `progress_notify`.
    fn watches(list: &[(WatchId, u64, bool, bool)]) -> Watches {
        let mut watches = Watches::default();
        for (id, start, is_unsynced, notify) in list {
            let mut watch = watch("a", "", *start);
            watch.progress_notify = *notify;
            watches.add(*id, watch, *is_unsynced);
        }
        watches
    }

    #[test]
    fn a_progress_request_waits_until_all_watches_are_synced() {
        // Progress is requested at revision 9. Each case has the watches, the delivered revision, the ids to
        // notify, and whether the request is finished.
        let cases: Vec<(&str, Watches, u64, Vec<WatchId>, bool)> = vec![
            (
                "all watches are synced",
                watches(&[(1, 0, false, false), (2, 5, false, true)]),
                9,
                vec![ALL_WATCHES],
                true,
            ),
            (
                "the requested revision is not delivered yet",
                watches(&[(1, 0, false, false)]),
                8,
                vec![],
                false,
            ),
            (
                "a newer revision is already delivered",
                watches(&[(1, 0, false, false)]),
                12,
                vec![ALL_WATCHES],
                true,
            ),
            (
                "a watch is unsynced",
                watches(&[(1, 0, false, false), (2, 2, true, false)]),
                9,
                vec![],
                false,
            ),
            (
                "a watch starts in the future",
                watches(&[(1, 0, false, false), (2, 10, false, false)]),
                9,
                vec![],
                true,
            ),
            ("no watch", watches(&[]), 9, vec![], true),
        ];
        for (case, watches, revision, want, is_done) in cases {
            let mut progress = ProgressNotifier::default();
            progress.request(Revision(9));
            assert_eq!(progress.take_due(&watches, Revision(revision)), want, "{case}");
            assert_eq!(progress.target().is_none(), is_done, "{case}");
        }
    }

    #[test]
    fn a_tick_notifies_idle_watches_that_asked_for_progress() {
        let mut watches = watches(&[
            (1, 0, false, true),
            (2, 0, false, false),
            (3, 0, true, true),
            (4, 50, false, true),
            (5, 0, false, true),
        ]);
        let mut progress = ProgressNotifier::default();
        watches.get_mut(5).unwrap().is_idle = false;
        progress.tick(&mut watches, Revision(9));
        assert_eq!(progress.target(), Some(Revision(9)));
        assert_eq!(progress.take_due(&watches, Revision(8)), [0; 0]);
        assert_eq!(progress.take_due(&watches, Revision(9)), [1]);
        assert_eq!(progress.target(), None);
        watches.advance_unsynced(Revision(9), true);
        progress.tick(&mut watches, Revision(9));
        watches.remove(1);
        assert_eq!(progress.take_due(&watches, Revision(60)), [3, 4, 5]);
    }
}
