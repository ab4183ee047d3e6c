//! The task that applies watch events to the catalog cache.
//!
//! When a caller waits for a revision, the task reopens the watch with that revision, so that the replica
//! reports it at once.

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

/// All that the catalog is made of. Collections name their aliases.
const KINDS: [ResourceKind; 7] = [
    ResourceKind::Database,
    ResourceKind::Collection,
    ResourceKind::Partition,
    ResourceKind::Session,
    ResourceKind::ShardLeadership,
    ResourceKind::Load,
    ResourceKind::Index,
];
/// A pause after a replica has refused the watch: it may be of an older release.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// The catalog cache of one client, shared with the task that updates it.
#[derive(Debug)]
pub(crate) struct CatalogSync {
    pub(super) known: watch::Sender<CacheState>,
    /// The revision that somebody waits for; the last wish counts.
    wanted: watch::Sender<u64>,
}

impl CatalogSync {
    /// Starts the task, which ends with the client.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        let (known, wanted) = (watch::Sender::default(), watch::Sender::new(0));
        let (topology, wishes) = (Arc::clone(&core.topology), wanted.subscribe());
        let sync = Self {
            known: known.clone(),
            wanted,
        };
        core.spawn(async move {
            let mut views = topology.views();
            tokio::select! {
                () = follow(&topology, &known, wishes) => {}
                () = closed(&mut views) => {}
            }
        });
        sync
    }

    /// Wishes to hear as soon as `revision` is reached.
    pub(super) fn ask(&self, revision: u64) {
        self.wanted.send_replace(revision);
    }
}

async fn follow(topology: &Topology, known: &watch::Sender<CacheState>, mut wanted: watch::Receiver<u64>) {
    let request = v1::WatchRequest {
        with_state: true,
        kinds: KINDS.map(i32::from).to_vec(),
        ..Default::default()
    };
    let mut watching = WatchDriver::new(topology, request, OnCompaction::Restart);
    loop {
        let (revision, can_reopen) = (watching.revision(), watching.can_reopen());
        let advanced = tokio::select! {
            biased;
            advanced = watching.advance() => advanced,
            Ok(wish) = later(&mut wanted, revision), if can_reopen => {
                watching.reopen(wish);
                continue;
            }
        };
        match advanced {
            Some(Ok(())) => {
                let (revision, complete_at) = (watching.revision(), watching.complete_at());
                let heard = watching.ready.drain(..);
                known.send_modify(|known| known.take(heard, revision, complete_at));
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "the catalog cache cannot watch the cluster");
                known.send_modify(|known| known.trouble = Some(error.to_string()));
                sleep(REFUSED_PAUSE).await;
            }
            // A watch that begins anew does not end.
            None => return,
        }
    }
}

/// Waits for a new wish for something later than `revision`.
async fn later(wanted: &mut watch::Receiver<u64>, revision: Option<u64>) -> Result<u64, RecvError> {
    loop {
        wanted.changed().await?;
        let wish = *wanted.borrow_and_update();
        if Some(wish) > revision {
            return Ok(wish);
        }
    }
}
