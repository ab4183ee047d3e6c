//! The task that follows the cluster's changes.
//!
//! Promises: it goes on at another replica wherever it breaks off, for as long as the client lives. A revision that somebody waits for is
//! told as soon as the replica has it: the stream is opened anew with that wish, from where it stood.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1::{self, ResourceKind};
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;
use tokio::time::sleep;

use super::known::Known;
use crate::core::Core;
use crate::topology::{Topology, closed};
use crate::watch::{OnCompaction, Watching};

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

/// The catalog of one client.
#[derive(Debug)]
pub(crate) struct Following {
    pub(super) known: watch::Sender<Known>,
    /// The revision that somebody waits for; the last wish counts.
    wanted: watch::Sender<u64>,
}

impl Following {
    /// Starts the task, which ends with the client.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        let (known, wanted) = (watch::Sender::default(), watch::Sender::new(0));
        let (topology, wishes) = (Arc::clone(&core.topology), wanted.subscribe());
        let following = Self {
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
        following
    }

    /// Wishes to hear as soon as `revision` is reached.
    pub(super) fn ask(&self, revision: u64) {
        self.wanted.send_replace(revision);
    }
}

async fn follow(topology: &Topology, known: &watch::Sender<Known>, mut wanted: watch::Receiver<u64>) {
    let request = v1::WatchRequest {
        with_state: true,
        kinds: KINDS.map(i32::from).to_vec(),
        ..Default::default()
    };
    let mut watching = Watching::new(topology, request, OnCompaction::Restart);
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
