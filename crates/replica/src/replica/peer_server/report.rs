//! Forwards a peer's request for this replica's web console status to `quorate-server`, which builds it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The channel to the task that builds this replica's reports. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ConsoleReporter(Arc<OnceLock<mpsc::Sender<oneshot::Sender<Vec<u8>>>>>);

impl ConsoleReporter {
    pub(crate) fn set(&self, requests: mpsc::Sender<oneshot::Sender<Vec<u8>>>) {
        let _ = self.0.set(requests);
    }

    /// Returns `None` if the server is not running, has a full queue or takes too long.
    pub(super) async fn report(&self) -> Option<Vec<u8>> {
        let (respond, response) = oneshot::channel();
        self.0.get()?.try_send(respond).ok()?;
        timeout(REPORT_TIMEOUT, response).await.ok()?.ok()
    }
}
