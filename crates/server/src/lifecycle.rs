//! How the server tracks and stops its tasks.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The shutdown signals and the task tracker that the server shares with its services.
#[derive(Debug, Clone, Default)]
pub struct Lifecycle {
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
