//! The [`Store`] trait and the value types in its interface.

use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::{NodeId, Position, Term};
use tokio::sync::watch;

use crate::error::{StoreError, StoreFault};
use crate::identity::Identity;
use crate::metadata::StoreMetadata;
use crate::repair::{Repair, Scrub};
use crate::snapshot::{Snapshot, SnapshotId, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotWriter};
use crate::stats::StoreStats;

/// Called once, on any thread, when the write is durable or has failed. It must be quick and must not call
/// back into the store.
pub type WriteCallback = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A Raft vote: the highest term that a replica has seen, the candidate it voted for in that term, and
/// whether that candidate was elected.
///
/// Votes are totally ordered: by term, then by candidate, then "elected" above "voted for". A replica's vote
/// never decreases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    /// The term.
    pub term: Term,
    /// The candidate.
    pub node: NodeId,
    /// Whether a quorum granted it, so that the candidate is the leader of the term.
    pub committed: bool,
}

/// The type of an entry's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A new leader's empty first entry.
    Blank,
    /// A command for the state machine.
    Command,
    /// A cluster membership.
    Membership,
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its position in the log.
    pub position: Position,
    /// The type of its payload.
    pub kind: EntryKind,
    /// Opaque to the store; at most [`crate::limits::ENTRY_BYTES_MAX`].
    pub payload: Bytes,
}

/// The state of the log, including writes that are accepted but not yet durable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last saved vote.
    pub vote: Option<Vote>,
    /// The last saved commit position. After a crash it may be older than what was saved, never newer than
    /// `last`.
    pub committed: Option<Position>,
    /// The last entry that was removed from the front; a snapshot covers it.
    pub purged: Option<Position>,
    /// The last entry, or `purged` when no entry is left.
    pub last: Option<Position>,
}

impl LogState {
    /// Whether the log is empty, or as a restore has left it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_new(&self) -> bool {
        // A restore can leave its mark, which is two uncommitted entries.
        let index = |position: Option<Position>| position.map(|position| position.index.0);
        let has_only_a_mark = self.purged.is_some()
            && index(self.committed) <= index(self.purged)
            && index(self.last) == index(self.purged).map(|purged| purged + 2);
        (self.last == self.purged || has_only_a_mark) && self.vote.is_none_or(|vote| !vote.committed)
    }
}

/// The durable storage of one replica: its log, vote, snapshots and identity.
///
/// All writes to the log (entries, votes, truncation, purge) become durable in the order of the calls, and
/// their callbacks run in that order. No method blocks the caller's thread.
///
/// After the first [`StoreFault`], every write fails with it. A failed flush is never retried, because the
/// kernel may have dropped the pages it could not write.
pub trait Store: Send + Sync + 'static {
    /// Appends entries to the log. They are readable when this returns, and durable when `done` gets `Ok`.
    ///
    /// Positions must continue the log without a gap; an empty log accepts any first index. Await
    /// [`Self::room`] first.
    fn append(&self, entries: Vec<Entry>, done: WriteCallback);

    /// Waits for capacity in the write queue: resolves immediately unless [`crate::limits::QUEUE_BYTES_SOFT`]
    /// bytes are waiting for the disk. Also resolves if the store has stopped.
    fn room(&self) -> BoxFuture<'_, ()>;

    /// Saves the vote. A vote below the saved one is a broken invariant and stops the store.
    fn save_vote(&self, vote: Vote, done: WriteCallback);

    /// Marks the saved vote as committed. The mark may wait for the next write and share its flush, so a crash
    /// before that write may lose it.
    fn mark_vote_committed(&self) {
        if let Some(mut vote) = self.log_state().vote {
            vote.committed = true;
            self.save_vote(vote, Box::new(drop));
        }
    }

    /// Records the commit position. It is written with the next flush and does not trigger one.
    /// A position below the saved one or beyond the end of the log is ignored.
    fn save_committed(&self, committed: Option<Position>);

    /// Removes all entries after `last`. Does nothing when the log ends there or before.
    /// Removing a committed or purged entry is a broken invariant and stops the store.
    fn truncate_after(&self, last: Option<Position>, done: WriteCallback);

    /// Removes all entries up to and including `position`. A position beyond the end, as after installing a
    /// snapshot, empties the log, which then continues after that position.
    ///
    /// The caller must have a durable snapshot that covers `position`; otherwise the directory cannot be
    /// opened again.
    fn purge_upto(&self, position: Position, done: WriteCallback);

    /// Returns the state of the log. Cheap.
    fn log_state(&self) -> LogState;

    /// Reads the entries in `[from, to)` that the log holds, oldest first, up to `bytes_max` of payload.
    /// Returns at least one entry if there is one. It may return fewer than requested; call again for the
    /// rest. Fails with [`StoreError::Fault`] when the store has stopped, or an entry cannot be read back,
    /// which does not stop it.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>>;

    /// Returns the newest complete snapshot. Cheap.
    fn snapshot(&self) -> Option<Snapshot>;

    /// Starts writing a snapshot. It takes effect only when the writer's `finish` succeeds. Fails with
    /// [`StoreError::Snapshot`] when its file cannot be created; the store keeps running.
    fn create_snapshot(
        &self,
        meta: SnapshotMeta,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotWriter>, StoreError>>;

    /// Opens the newest complete snapshot for reading or sending. It stays readable when a newer one replaces
    /// it. A file that cannot be opened fails on its first read.
    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>>;

    /// Starts receiving a snapshot from another replica, resuming an earlier transfer of the same id. Only
    /// one transfer is active at a time: this call supersedes an earlier handle, or a transfer of another id.
    /// Fails with [`StoreError::Snapshot`] when its file cannot be created; the store keeps running.
    fn receive_snapshot(
        &self,
        id: SnapshotId,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotReceiver>, StoreError>>;

    /// Returns the metadata of the data directory. Cheap.
    fn facts(&self) -> StoreMetadata;

    /// Sets the directory's identity, which can be done only once. Durable when this returns. Fails with
    /// [`StoreError::IdentityTaken`] when the directory already has a different identity.
    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Adds a membership to the history. Durable when this returns. Memberships at this or a later index are
    /// removed, because their entries were truncated. Fails with [`StoreError::MembershipTooLarge`] beyond
    /// [`crate::limits::MEMBERSHIP_BYTES_MAX`].
    fn save_membership(&self, position: Position, membership: Bytes)
    -> BoxFuture<'_, Result<(), StoreError>>;

    /// Returns disk statistics, such as flush latencies.
    fn stats(&self) -> StoreStats;

    /// Subscribes to the first fault. The value is `None` until one occurs, and never changes afterwards.
    fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>>;

    /// Flushes all accepted writes and stops the store's threads. Later calls fail with
    /// [`StoreError::Closed`].
    fn close(&self) -> BoxFuture<'_, ()>;

    /// Changes with each measurement of the free space in [`Self::stats`], if this store measures it.
    #[doc(hidden)]
    fn space_measurements(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// The repairs at startup, if this store supports them.
    #[doc(hidden)]
    fn repair(&self) -> Option<&dyn Repair> {
        None
    }

    /// The background check, if this store supports it.
    #[doc(hidden)]
    fn scrub(&self) -> Option<&dyn Scrub> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_are_ordered_by_term_then_candidate_then_election() {
        let vote = |term, node, committed| Vote {
            term: Term(term),
            node: NodeId(node),
            committed,
        };
        let ascending = [
            vote(1, 1, false),
            vote(1, 1, true),
            vote(1, 2, false),
            vote(2, 0, false),
            vote(2, 0, true),
        ];
        for pair in ascending.windows(2) {
            assert!(pair[0] < pair[1], "{pair:?}");
        }
    }
}
