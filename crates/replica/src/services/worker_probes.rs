//! Passes the planner's probes to the streams of workers, and their responses back.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_coordinator::LeaseId;
use tokio::sync::Notify;

/// Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct WorkerProbes {
    pub(crate) requests: Arc<SessionQueue>,
    pub(crate) responses: Arc<SessionQueue>,
}

/// Sessions that wait for a single reader.
#[derive(Default)]
pub(crate) struct SessionQueue {
    sessions: Mutex<BTreeSet<LeaseId>>,
    added: Notify,
}

impl SessionQueue {
    pub(crate) fn add(&self, session: LeaseId) {
        self.sessions.lock().insert(session);
        self.added.notify_one();
    }

    pub(crate) fn take(&self) -> BTreeSet<LeaseId> {
        std::mem::take(&mut self.sessions.lock())
    }

    /// Waits until a session has been added since the last wait.
    pub(crate) async fn wait(&self) {
        self.added.notified().await;
    }
}
