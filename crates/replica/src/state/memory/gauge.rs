//! What the memory monitor shares with the rest of the replica.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, mpsc};

use arc_swap::ArcSwapOption;
use tokio::sync::{oneshot, watch};

use super::usage::Usage;
use crate::base::unavailable::Unavailable;
use crate::state::applied::AppliedState;

/// Without a monitor, the alarm is never raised.
#[derive(Default)]
pub(crate) struct MemoryGauge {
    /// Set once the replica is a member of a cluster.
    pub(crate) state: OnceLock<AppliedState>,
    /// Changes with each step of a defragmentation.
    pub(crate) moves: watch::Sender<()>,
    pub(super) usage: ArcSwapOption<Usage>,
    pub(super) alarm: AtomicBool,
    pub(super) defragment_requests: OnceLock<mpsc::Sender<oneshot::Sender<bool>>>,
}

impl MemoryGauge {
    pub(crate) fn has_alarm(&self) -> bool {
        self.alarm.load(Ordering::Relaxed)
    }

    pub(crate) fn usage(&self) -> Option<Usage> {
        self.usage.load().as_deref().copied()
    }

    /// Waits for a whole defragmentation that starts after this call.
    pub(crate) async fn defragment(&self) -> Result<(), Unavailable> {
        let Some(requests) = self.defragment_requests.get() else {
            return Ok(());
        };
        let (request, finished) = oneshot::channel();
        requests.send(request).map_err(|_| Unavailable::Stopped)?;
        match finished.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Unavailable::Overloaded {
                what: "no memory to defragment in",
            }),
            Err(_) => Err(Unavailable::Stopped),
        }
    }
}
