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
use crate::topology::{Topology, wait_until_closed};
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
/// The pause after a replica has rejected the watch.
const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(1);

/// The catalog cache of one client, shared with the task that updates it.
#[derive(Debug)]
pub(crate) struct CatalogSync {
    pub(super) state: watch::Sender<CacheState>,
    /// The revision that a caller waits for; the latest request wins.
    awaited: watch::Sender<u64>,
}

impl CatalogSync {
    /// Starts the task, which ends with the client.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        let (state, awaited) = (watch::Sender::default(), watch::Sender::new(0));
        let (topology, awaited_revisions) = (Arc::clone(&core.topology), awaited.subscribe());
        let sync = Self {
            state: state.clone(),
            awaited,
        };
        core.spawn(async move {
            let mut views = topology.watch_view();
            tokio::select! {
                () = run(&topology, &state, awaited_revisions) => {}
                () = wait_until_closed(&mut views) => {}
            }
        });
        sync
    }

    /// Asks the task to update the cache as soon as `revision` is reached.
    pub(super) fn request_revision(&self, revision: u64) {
        self.awaited.send_replace(revision);
    }
}

async fn run(topology: &Topology, state: &watch::Sender<CacheState>, mut awaited: watch::Receiver<u64>) {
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
            Ok(awaited_revision) = next_awaited(&mut awaited, revision), if can_reopen => {
                driver.reopen(awaited_revision);
                continue;
            }
        };
        match progress {
            Some(Ok(())) => {
                let (revision, up_to_date_at) = (driver.revision(), driver.up_to_date_at());
                let items = driver.pending_items.drain(..);
                state.send_modify(|state| state.apply(items, revision, up_to_date_at));
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "the catalog cache cannot watch the cluster");
                state.send_modify(|state| state.last_error = Some(error.to_string()));
                sleep(PAUSE_AFTER_REJECTION).await;
            }
            // Unreachable in practice: a watch with `OnCompaction::Restart` does not end.
            None => return,
        }
    }
}

/// Waits until a caller requests a revision after `revision`.
async fn next_awaited(awaited: &mut watch::Receiver<u64>, revision: Option<u64>) -> Result<u64, RecvError> {
    loop {
        awaited.changed().await?;
        let awaited_revision = *awaited.borrow_and_update();
        if Some(awaited_revision) > revision {
            return Ok(awaited_revision);
        }
    }
}
