//! A group of background tasks that are cancelled and awaited together.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Tasks that stop together. Each must return soon after [`Self::stop_token`] is cancelled.
#[derive(Debug, Default)]
pub(crate) struct TaskGroup {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl TaskGroup {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    pub(crate) fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// For tasks that are spawned elsewhere. [`Self::cancel_and_join`] waits for those too.
    pub(crate) fn tracker(&self) -> TaskTracker {
        self.tasks.clone()
    }

    /// Cancels the tasks and waits for them, for at most [`JOIN_TIMEOUT`].
    pub(crate) async fn cancel_and_join(&self) {
        self.stop.cancel();
        self.tasks.close();
        if timeout(JOIN_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = self.tasks.len(), "some tasks did not stop in time");
        }
    }
}
