//! The items of a watch, and its option for compacted history.

use quorate_api::v1;

/// What a watch does if the next revision has been compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnCompaction {
    /// End with [`WatchItem::Compacted`].
    End,
    /// Deliver [`WatchItem::Reset`], then the current state, then later changes.
    Restart,
}

/// What a watch delivers.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// The changes of one or more complete revisions, or part of the initial state.
    Events {
        /// Every selected change up to this revision has been delivered. For the initial state, this is the
        /// state's revision.
        revision: u64,
        /// Changes are in revision order; the initial state is in no particular order.
        events: Vec<v1::Event>,
    },
    /// The initial state has been delivered; later events are changes.
    Synced {
        /// The revision of the initial state.
        revision: u64,
    },
    /// Discard everything delivered so far: the full current state follows, up to the next `Synced`. Sent
    /// after a compaction with [`OnCompaction::Restart`], and when delivery of the state was interrupted.
    Reset,
    /// The last item: the next revision has been compacted.
    Compacted {
        /// The oldest revision that is still available.
        floor: u64,
    },
}
