//! The task that applies watch events to the catalog cache.
//!
//! A replica reports a revision without matching events only periodically. So when a caller waits for a
//! revision, the task reopens the watch with that revision, and the replica reports it at once.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1::{self, ResourceKind};
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;
use tokio::time::sleep;

use super::state::CacheState;
use crate::core::Core;
use crate::topology::{Topology, closed};
use crate::watch::{OnCompaction, WatchDriver};

/// The resources that make up the catalog. Aliases are omitted, because each collection lists its own.
const KINDS: [ResourceKind; 7] = [
    ResourceKind::Database,
    ResourceKind::Collection,
    ResourceKind::Partition,
    ResourceKind::Session,
    ResourceKind::ShardLeadership,
    ResourceKind::Load,
    ResourceKind::Index,
];
/// The pause after a replica has rejected the watch, perhaps because it runs an older release.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);

/// The catalog cache of one client, shared with the task that updates it.
#[derive(Debug)]
pub(crate) struct CatalogSync {
    pub(super) state: watch::Sender<CacheState>,
    /// The revision that a caller waits for; the latest request wins.
    wanted: watch::Sender<u64>,
}

impl CatalogSync {
    /// Starts the task, which ends with the client.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        let (state, wanted) = (watch::Sender::default(), watch::Sender::new(0));
        let (topology, wanted_revisions) = (Arc::clone(&core.topology), wanted.subscribe());
        let sync = Self {
            state: state.clone(),
            wanted,
        };
        core.spawn(async move {
            let mut views = topology.views();
            tokio::select! {
                () = follow(&topology, &state, wanted_revisions) => {}
                () = closed(&mut views) => {}
            }
        });
        sync
    }

    /// Asks the task to update the cache as soon as `revision` is reached.
    pub(super) fn request_revision(&self, revision: u64) {
        self.wanted.send_replace(revision);
    }
}

async fn follow(topology: &Topology, state: &watch::Sender<CacheState>, mut wanted: watch::Receiver<u64>) {
    let request = v1::WatchRequest {
        with_state: true,
        kinds: KINDS.map(i32::from).to_vec(),
        ..Default::default()
    };
    let mut driver = WatchDriver::new(topology, request, OnCompaction::Restart);
    loop {
        let (revision, can_reopen) = (driver.revision(), driver.can_reopen());
        let progress = tokio::select! {
            biased;
            progress = driver.advance() => progress,
            Ok(wanted_revision) = next_wanted(&mut wanted, revision), if can_reopen => {
                driver.reopen(wanted_revision);
                continue;
            }
        };
        match progress {
            Some(Ok(())) => {
                // All changes made before the time `complete_at` have been received.
                let (revision, complete_at) = (driver.revision(), driver.complete_at());
                let items = driver.ready.drain(..);
                state.send_modify(|state| state.apply(items, revision, complete_at));
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "the catalog cache cannot watch the cluster");
                state.send_modify(|state| state.last_error = Some(error.to_string()));
                sleep(REJECTED_PAUSE).await;
            }
            // Unreachable in practice: a watch with `OnCompaction::Restart` does not end.
            None => return,
        }
    }
}

/// Waits until a caller requests a revision after `revision`.
async fn next_wanted(wanted: &mut watch::Receiver<u64>, revision: Option<u64>) -> Result<u64, RecvError> {
    loop {
        wanted.changed().await?;
        let wanted_revision = *wanted.borrow_and_update();
        if Some(wanted_revision) > revision {
            return Ok(wanted_revision);
        }
    }
}
