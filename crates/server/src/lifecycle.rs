//! How the server tracks and stops its tasks.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The longest time for which a stopping replica waits for its [`Lifecycle::leavers`].
pub const LEAVE_WINDOW_MAX: Duration = Duration::from_secs(8);

/// The shutdown signals and the task tracker that the server shares with its services.
#[derive(Debug, Clone, Default)]
pub struct Lifecycle {
    /// Cancelled when the client ports close, before `stopping`. Everything else still works.
    pub leaving: CancellationToken,
    /// Has a token for each client that is sent away between `leaving` and `stopping`, within [`LEAVE_WINDOW_MAX`].
    pub leavers: TaskTracker,
    /// Cancelled at shutdown or after a fatal error. Streams must then end, so that clients go elsewhere.
    pub stopping: CancellationToken,
    /// Cancelled after the drain, to abort all tasks that are still running.
    pub abort: CancellationToken,
    /// Tracks all tasks except those of client connections. [`crate::Server::close`] joins them.
    pub tasks: TaskTracker,
}

#[derive(Clone)]
pub(crate) struct StreamExecutor {
    /// The tasks of all connections, which the server waits for at shutdown.
    pub(crate) tasks: TaskTracker,
    pub(crate) open_streams: TaskTracker,
}

impl<F> hyper::rt::Executor<F> for StreamExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, stream: F) {
        self.tasks.spawn(self.open_streams.track_future(stream));
    }
}
