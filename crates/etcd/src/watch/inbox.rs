//! The bounded queue of change sets (one per revision) from the dispatcher to one watch stream.
//!
//! The dispatcher never waits for a slow stream. The queue is bounded in sets and in bytes. When it
//! overflows, the stream learns the first revision that it missed, and reads the history from there. All
//! streams share the sets, so a queue holds only pointers.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_state::ChangeSet;
use quorate_types::Revision;
use tokio::sync::Notify;

use crate::limits::{WATCH_QUEUE_BYTES, WATCH_QUEUE_REVISIONS};

#[derive(Default)]
pub(super) struct Inbox {
    queue: Mutex<Queue>,
    has_update: Notify,
}

#[derive(Default)]
struct Queue {
    sets: VecDeque<(Arc<ChangeSet>, usize)>,
    bytes: usize,
    newest: Revision,
    /// The first revision that was missed. Nothing more is queued until the stream has been told of it.
    missed_from: Option<Revision>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Update {
    /// A change set that matches some of the stream's watches.
    Changes(Arc<ChangeSet>),
    /// The stream may have missed changes from this revision on. Delivery resumes after this message.
    MissedFrom(Revision),
}

impl Inbox {
    /// Queues a change set of `bytes`, unless it is a duplicate. Sets must be delivered in revision order.
    pub(super) fn deliver(&self, set: &Arc<ChangeSet>, bytes: usize) {
        {
            let mut queue = self.queue();
            if queue.newest >= set.revision {
                return;
            }
            queue.newest = set.revision;
            if queue.missed_from.is_some() {
                return;
            }
            let is_full = queue.sets.len() >= WATCH_QUEUE_REVISIONS
                || !queue.sets.is_empty() && queue.bytes + bytes > WATCH_QUEUE_BYTES;
            if is_full {
                queue.missed_from = Some(set.revision);
            } else {
                queue.bytes += bytes;
                queue.sets.push_back((Arc::clone(set), bytes));
            }
        }
        self.has_update.notify_one();
    }

    pub(super) fn mark_missed(&self, from: Revision) {
        {
            let mut queue = self.queue();
            queue.missed_from = Some(queue.missed_from.map_or(from, |old| old.min(from)));
        }
        self.has_update.notify_one();
    }

    /// Waits for the next update. Cancel-safe.
    pub(super) async fn recv(&self) -> Update {
        loop {
            if let Some(update) = self.take() {
                return update;
            }
            self.has_update.notified().await;
        }
    }

    /// The revision up to which the stream has taken all its changes, if all up to `dispatched` were delivered.
    pub(super) fn received_revision(&self, dispatched: Revision) -> Revision {
        let queue = self.queue();
        let oldest_queued = queue.sets.front().map(|(set, _)| set.revision);
        match oldest_queued.into_iter().chain(queue.missed_from).min() {
            Some(pending) => Revision(pending.0.saturating_sub(1)),
            // A set reaches the inboxes before it counts as dispatched.
            None => dispatched.max(queue.newest),
        }
    }

    fn take(&self) -> Option<Update> {
        let mut queue = self.queue();
        if let Some((set, bytes)) = queue.sets.pop_front() {
            queue.bytes -= bytes;
            return Some(Update::Changes(set));
        }
        queue.missed_from.take().map(Update::MissedFrom)
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Nothing panics while it holds the lock.
        self.queue.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn set(revision: u64) -> Arc<ChangeSet> {
        Arc::new(ChangeSet {
            revision: Revision(revision),
            changes: Vec::new().into(),
        })
    }

    /// Returns the queued revisions, and the first missed revision if there is a gap.
    fn drain(inbox: &Inbox) -> (Vec<u64>, Option<u64>) {
        let mut revisions = Vec::new();
        loop {
            match inbox.take() {
                Some(Update::Changes(set)) => revisions.push(set.revision.0),
                Some(Update::MissedFrom(from)) => return (revisions, Some(from.0)),
                None => return (revisions, None),
            }
        }
    }

    #[test]
    fn sets_are_received_in_order_and_without_duplicates() {
        let inbox = Inbox::default();
        assert!(inbox.recv().now_or_never().is_none());
        for revision in [2, 2, 5, 5, 7] {
            inbox.deliver(&set(revision), 1);
        }
        assert_eq!(inbox.recv().now_or_never(), Some(Update::Changes(set(2))));
        assert_eq!(inbox.received_revision(Revision(9)), Revision(4));
        assert_eq!(drain(&inbox), (vec![5, 7], None));
        assert_eq!(inbox.received_revision(Revision(6)), Revision(7));
        assert_eq!(inbox.received_revision(Revision(9)), Revision(9));
        inbox.mark_missed(Revision(8));
        assert_eq!(inbox.received_revision(Revision(9)), Revision(7));
    }

    #[test]
    fn an_overflow_reports_the_first_missed_revision() {
        let count = WATCH_QUEUE_REVISIONS as u64;
        // The delivered `(revision, bytes)`, the revisions that are queued, and the first missed revision.
        let cases: [(&str, Vec<(u64, usize)>, Vec<u64>, Option<u64>); 4] = [
            (
                "too many sets",
                (1..count + 5).map(|revision| (revision, 1)).collect(),
                (1..=count).collect(),
                Some(count + 1),
            ),
            (
                "too many bytes",
                vec![(1, WATCH_QUEUE_BYTES - 1), (2, 1), (4, 1), (5, 1)],
                vec![1, 2],
                Some(4),
            ),
            (
                "an empty queue accepts an oversized set",
                vec![(3, 9 * WATCH_QUEUE_BYTES)],
                vec![3],
                None,
            ),
            (
                "the set after an oversized set is missed",
                vec![(3, 9 * WATCH_QUEUE_BYTES), (4, 0)],
                vec![3],
                Some(4),
            ),
        ];
        for (case, sets, queued, missed_from) in cases {
            let inbox = Inbox::default();
            for (revision, bytes) in sets {
                inbox.deliver(&set(revision), bytes);
            }
            assert_eq!(drain(&inbox), (queued, missed_from), "{case}");
            // The gap is reported once, and delivery then resumes.
            inbox.deliver(&set(1_000), 1);
            assert_eq!(drain(&inbox), (vec![1_000], None), "{case}");
        }
    }

    #[test]
    fn the_earliest_gap_is_reported() {
        let inbox = Inbox::default();
        inbox.deliver(&set(2), 1);
        inbox.mark_missed(Revision(9));
        inbox.mark_missed(Revision(5));
        inbox.mark_missed(Revision(7));
        inbox.deliver(&set(10), 1);
        assert_eq!(drain(&inbox), (vec![2], Some(5)));
    }
}
