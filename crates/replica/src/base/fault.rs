//! Fatal errors of this replica: a failed disk, a broken invariant or diverged state.

use std::sync::Arc;

use quorate_store::StoreError;
use quorate_types::{Index, NodeId};
use tokio::sync::watch;

/// A fatal error that stops a replica, such as a disk failure or a diverged state.
///
/// After a fault the replica accepts no proposals and serves no reads. Its process should exit, so that its
/// peers detect the failure immediately.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The store failed.
    #[error("the store failed")]
    Store(#[source] StoreError),
    /// A committed entry cannot be applied.
    #[error("the entry at index {index} cannot be applied")]
    Machine {
        /// The index of the entry.
        index: Index,
        /// The state machine's error.
        #[source]
        cause: quorate_machine::ApplyError,
    },
    /// A snapshot cannot be restored.
    #[error("a snapshot cannot be restored: {why}")]
    Snapshot {
        /// The reason.
        why: String,
    },
    /// This replica's state differs from that of a majority.
    #[error(
        "this replica's state differs from that of a majority at index {index}: its memory, disk or binary \
         is faulty; check them, and start it on another, empty data directory"
    )]
    Diverged {
        /// The log index at which the states were compared.
        index: Index,
    },
    /// Raft stopped with a fatal error.
    #[error("Raft stopped: {why}")]
    Raft {
        /// The error from openraft.
        why: String,
    },
    /// This replica was removed from its cluster.
    #[error(
        "this replica (node {node}) was removed from its cluster, and node ids are never reused; leave it \
         stopped, or start it on another, empty data directory to let it join as a new member"
    )]
    Removed {
        /// The node id that it had.
        node: NodeId,
    },
    /// The data directory belongs to another replica or another cluster.
    #[error("{why}")]
    Formation {
        /// What is wrong and what to do.
        why: String,
    },
}

/// Records the first fault and notifies subscribers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Faults(watch::Sender<Option<Arc<Fault>>>);

impl Faults {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(crate) fn raise(&self, fault: Fault) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                *first = Some(Arc::new(fault));
            }
            is_first
        });
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Fault>>> {
        self.0.subscribe()
    }
}
