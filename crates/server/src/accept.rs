//! Accepts a bounded number of connections, and serves each in a tracked task.
//!
//! A connection over the limit is closed at once. If accepting fails, most likely because the process is out
//! of file descriptors, the loop waits before it retries.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_host::{Listener, Stream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::limits::{
    CLIENT_CONNECTIONS_MAX, HTTP_CONNECTIONS_MAX, OPERATOR_CONNECTIONS_RESERVED, RESERVED_FILES,
};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The minimum interval between warnings that a port has too many connections.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct ConnectionLimits {
    pub(crate) clients: usize,
    pub(crate) http: usize,
}

impl ConnectionLimits {
    /// The limits for a process with this RLIMIT_NOFILE. Some descriptors are reserved, because a replica
    /// stops if it cannot open a Raft log file.
    pub(crate) fn for_open_file_limit(open_files: usize) -> Self {
        let available = open_files - RESERVED_FILES.min(open_files / 2);
        let http = HTTP_CONNECTIONS_MAX.min(available / 4);
        Self {
            clients: CLIENT_CONNECTIONS_MAX.min(available - http),
            http,
        }
    }

    /// So many of `clients` are kept for the operators' address, if there is one.
    pub(crate) fn operators_only(&self) -> usize {
        OPERATOR_CONNECTIONS_RESERVED.min(self.clients / 8)
    }
}

/// Accepts until `stop`, then closes the listener. Each connection runs `serve` as a task of `tasks`.
pub async fn accept<F>(
    listener: Listener,
    connections_max: usize,
    tasks: TaskTracker,
    stop: CancellationToken,
    serve: impl Fn(Stream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(connections_max));
    accept_with_permits(listener, permits, 0, tasks, stop, serve).await;
}

/// Like [`accept`], for a limit that is shared. Each connection holds one of the `permits`, and the last
/// `reserved` ones are left to other listeners.
pub(crate) async fn accept_with_permits<F>(
    mut listener: Listener,
    permits: Arc<Semaphore>,
    reserved: usize,
    tasks: TaskTracker,
    stop: CancellationToken,
    serve: impl Fn(Stream) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let connections_max = permits.available_permits().saturating_sub(reserved);
    let mut last_warning: Option<Instant> = None;
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let permit = Arc::clone(&permits).try_acquire_owned().ok();
        let Some(permit) = permit.filter(|_| permits.available_permits() >= reserved) else {
            if last_warning.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                last_warning = Some(Instant::now());
                let address = listener.local_address().unwrap_or_default();
                tracing::warn!(
                    address,
                    connections_max,
                    "too many connections; closing new ones. A low open file limit (ulimit -n) lowers this limit"
                );
            }
            continue;
        };
        // An async block would have room for two copies of the connection's future.
        tasks.spawn(serve(stream).map(move |()| drop(permit)));
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::{Network, Tcp};
    use tokio::io::AsyncReadExt;
    use tokio::sync::Notify;

    use super::*;

    #[test]
    fn connection_limits_reserve_file_descriptors_for_the_replica() {
        for (open_files, want) in [
            (0, (0, 0)),
            (512, (192, 64)),
            (1_024, (384, 128)),
            (4_096, (2_816, 256)),
            (17_664, (16_384, 256)),
            (usize::MAX, (16_384, 256)),
        ] {
            let limits = ConnectionLimits::for_open_file_limit(open_files);
            assert_eq!((limits.clients, limits.http), want, "{open_files} files");
        }
    }

    #[tokio::test]
    async fn connection_over_the_limit_is_closed_and_permits_are_released() {
        let listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (tasks, stop, release) = (
            TaskTracker::new(),
            CancellationToken::new(),
            Arc::new(Notify::new()),
        );
        let serve = {
            let release = Arc::clone(&release);
            move |stream: Stream| {
                let release = Arc::clone(&release);
                async move {
                    release.notified().await;
                    drop(stream);
                }
            }
        };
        let accepting = tokio::spawn(accept(listener, 1, tasks.clone(), stop.clone(), serve));

        let mut first = Tcp.dial(&address).await.expect("dialled");
        let mut second = Tcp.dial(&address).await.expect("dialled");
        let mut byte = [0];
        assert_eq!(second.read(&mut byte).await.ok(), Some(0), "over the limit");
        release.notify_one();
        assert_eq!(first.read(&mut byte).await.ok(), Some(0), "closed once served");
        tasks.close();
        tasks.wait().await;

        let mut third = Tcp.dial(&address).await.expect("dialled");
        release.notify_one();
        assert_eq!(third.read(&mut byte).await.ok(), Some(0));
        stop.cancel();
        accepting.await.expect("no panic");
        assert!(Tcp.dial(&address).await.is_err(), "the listener is closed");
    }
}
