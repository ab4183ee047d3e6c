//! What the transport and the task that purges the log share about the leader's streams to each peer.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::NodeId;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub(crate) struct CatchUps(Mutex<BTreeMap<NodeId, CatchUp>>);

#[derive(Debug, Default)]
struct CatchUp {
    /// The last index of the snapshot that the peer is receiving, or has received last.
    snapshot: Option<u64>,
    abort: CancellationToken,
}

impl CatchUps {
    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, CatchUp>> {
        self.0.lock()
    }

    /// A stream of entries or a snapshot that starts now must end once this token is cancelled.
    pub(crate) fn abort_token(&self, peer: NodeId) -> CancellationToken {
        self.peers().entry(peer).or_default().abort.clone()
    }

    pub(crate) fn record_snapshot(&self, peer: NodeId, last_index: Option<u64>) {
        self.peers().entry(peer).or_default().snapshot = last_index;
    }

    pub(crate) fn snapshot(&self, peer: NodeId) -> Option<u64> {
        self.peers().get(&peer)?.snapshot
    }

    /// Ends the current streams to `peer`. openraft then starts again with what the log still has.
    pub(crate) fn abort(&self, peer: NodeId) {
        if let Some(catch_up) = self.peers().remove(&peer) {
            catch_up.abort.cancel();
        }
    }
}
