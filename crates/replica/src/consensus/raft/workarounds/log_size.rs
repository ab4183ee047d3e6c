//! Purges the log, in place of openraft's own policy.
//!
//! That policy counts only entries, so large values could fill the disk. It waits for ever for a stream to a peer
//! that hangs, and not at all for a peer that receives a snapshot, which then needs the next one. This task purges
//! what [`Retention`] allows, and ends the streams of peers that are beyond its bound.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_store::Store;
use quorate_types::{Index, NodeId};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::consensus::raft::catch_ups::CatchUps;
use crate::consensus::raft::instance::{Raft, member_name};
use crate::consensus::raft::retention::Retention;

/// How often a purge that waits for a peer is reconsidered.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct LogPurger {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) catch_ups: Arc<CatchUps>,
    pub(crate) is_connected: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// The entries to keep that a snapshot covers.
    pub(crate) keep: u64,
}

struct PeerPosition {
    node: NodeId,
    /// The peer needs the log after this index.
    index: Option<u64>,
    receives_snapshot: bool,
}

impl LogPurger {
    /// `chunk_ends` reports the last index of each chunk of the log. Errors of Raft mean that it has stopped.
    pub(crate) async fn run(self, mut chunk_ends: watch::Receiver<Index>, stop: CancellationToken) {
        let mut snapshots = self.raft.watch_snapshot_progress();
        let stored = self.store.snapshot().and_then(|snapshot| snapshot.id.last);
        let mut retention = Retention::new(
            self.keep,
            stored.map(|last| last.index.0),
            self.store.stats().log_bytes,
        );
        let (mut requested, mut lagging) = (None, BTreeSet::new());
        loop {
            if let Some((last, stored)) = snapshots.get().zip(self.store.snapshot()) {
                retention.record_snapshot(last.index, stored.id.bytes);
            }
            let purged = self.store.log_state().purged.map(|last| last.index.0);
            requested = self
                .purge(&retention, purged, requested.max(purged), &mut lagging)
                .await;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = chunk_ends.changed() => {
                    retention.record_chunk_end(chunk_ends.borrow_and_update().0);
                    // The state machine skips the snapshot if the state is larger than the log.
                    let _ = self.raft.trigger().snapshot().await;
                }
                Ok(_) = snapshots.next() => {}
                () = sleep(RETRY_INTERVAL), if purged < retention.ordinary_purge() => {}
            }
        }
    }

    /// Returns the highest purge that has been requested. The log also stays for a `lagging` peer while its
    /// link is down, or a catch-up over an unreliable link would start again after each break.
    async fn purge(
        &self,
        retention: &Retention,
        purged: Option<u64>,
        requested: Option<u64>,
        lagging: &mut BTreeSet<NodeId>,
    ) -> Option<u64> {
        let peers = self.peer_positions();
        let is_awaited =
            |peer: &&PeerPosition| (self.is_connected)(peer.node) || lagging.contains(&peer.node);
        let awaited = Vec::from_iter(peers.iter().filter(is_awaited));
        let target = retention.purge_for(requested, awaited.iter().filter_map(|peer| peer.index));
        let target = target.max(requested);
        let held = target..retention.ordinary_purge();
        *lagging = awaited
            .iter()
            .filter(|peer| held.contains(&peer.index))
            .map(|peer| peer.node)
            .collect();
        if let Some(upto) = target.filter(|_| target > purged) {
            let _ = self.raft.trigger().purge_log(upto).await;
        }
        // openraft postpones the purge for a stream of entries, which may still finish within the bound.
        let is_overdue = purged < retention.forced_purge();
        for peer in peers {
            if peer.index < target && (is_overdue || peer.receives_snapshot) {
                self.abort_catch_up(peer.node);
            }
        }
        target
    }

    fn abort_catch_up(&self, node: NodeId) {
        self.catch_ups.abort(node);
        if (self.is_connected)(node) {
            tracing::warn!(
                peer = %member_name(&self.raft, node),
                "a peer is too far behind to keep the log for it, and needs a new snapshot; check its disk and its link"
            );
        }
    }

    /// Empty on a follower.
    fn peer_positions(&self) -> Vec<PeerPosition> {
        let replication = self.raft.metrics().borrow_watched().replication.clone();
        let peers = replication
            .into_iter()
            .flatten()
            .filter(|(node, _)| *node != self.me);
        let positions = peers.map(|(node, matched)| {
            let (matched, snapshot) = (matched.map(|last| last.index), self.catch_ups.snapshot(node));
            PeerPosition {
                node,
                index: matched.max(snapshot),
                receives_snapshot: snapshot > matched,
            }
        });
        positions.collect()
    }
}
