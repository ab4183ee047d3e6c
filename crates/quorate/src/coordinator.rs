//! A running coordinator and its shutdown.

use std::fmt;
use std::sync::Arc;

use futures_util::stream::{self, Stream};
use quorate_replica::{Fault, Leadership, MemberConfig, Replica};
use quorate_server::Server;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::builder::Builder;

/// A Quorate replica running in this process, with its client and HTTP servers.
///
/// Stop it with [`Self::shutdown`]. Dropping it instead disconnects its clients immediately, but the replica
/// keeps participating in the cluster until the runtime ends.
pub struct Coordinator {
    replica: Replica,
    server: Server,
    entry: MemberConfig,
    http_address: Option<String>,
    /// Background tasks that stop with the replica.
    tasks: JoinSet<()>,
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Coordinator");
        debug
            .field("replica", &self.entry)
            .field("http_address", &self.http_address)
            .finish_non_exhaustive()
    }
}

impl Coordinator {
    pub(crate) fn new(
        replica: Replica,
        server: Server,
        entry: MemberConfig,
        http_address: Option<String>,
        tasks: JoinSet<()>,
    ) -> Self {
        Self {
            replica,
            server,
            entry,
            http_address,
            tasks,
        }
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Returns this replica's entry in the list of replicas.
    #[must_use]
    pub fn listed(&self) -> &MemberConfig {
        &self.entry
    }

    /// Returns the bound address of the HTTP server (probes, metrics and console), if it is enabled.
    #[must_use]
    pub fn http_address(&self) -> Option<&str> {
        self.http_address.as_deref()
    }

    /// Waits until the replica is ready for clients: it is a voter in the cluster, has caught up, and knows
    /// the leader or is the leader.
    ///
    /// # Errors
    /// The fault that stopped the replica.
    pub async fn ready(&self) -> Result<(), Arc<Fault>> {
        self.replica.ready().await
    }

    /// Returns a stream of this replica's view of the leadership: the current value, then each change. A slow
    /// reader may skip intermediate values but always gets the latest. The stream ends with the replica.
    pub fn leadership(&self) -> impl Stream<Item = Leadership> + Send + Unpin + use<> {
        values(self.replica.leadership())
    }

    /// Waits for a fault that stops this replica, such as a disk failure, corruption or a broken invariant.
    /// Never completes if there is no fault.
    ///
    /// The replica serves no requests after a fault. Exit the process, or at least call [`Self::shutdown`],
    /// so that its peers detect the failure immediately.
    pub async fn fault(&self) -> Arc<Fault> {
        let mut faults = self.replica.fault();
        loop {
            let fault = faults.borrow_and_update().clone();
            if let Some(fault) = fault {
                return fault;
            }
            if faults.changed().await.is_err() {
                // The replica stopped cleanly, so no fault will come.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the underlying replica, for reads, writes, status and metrics.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Shuts down gracefully.
    ///
    /// In order: reports not ready, transfers leadership while still serving and redirecting clients, drains
    /// requests in flight, closes the client port, and stops the replica. The liveness port closes last.
    pub async fn shutdown(mut self) {
        tracing::info!(name = %self.entry.name, "replica stopping");
        self.replica.prepare_stop().await;
        self.server.drain().await;
        self.server.close().await;
        self.replica.stop().await;
        self.tasks.shutdown().await;
        tracing::info!(name = %self.entry.name, "replica stopped");
    }
}

/// Streams the current value, then each newer one.
fn values<T: Clone + Send + Sync + 'static>(
    receiver: watch::Receiver<T>,
) -> impl Stream<Item = T> + Send + Unpin + use<T> {
    Box::pin(stream::unfold(
        (receiver, true),
        |(mut receiver, is_first)| async move {
            if !is_first {
                receiver.changed().await.ok()?;
            }
            let value = receiver.borrow_and_update().clone();
            Some((value, (receiver, false)))
        },
    ))
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_stream_starts_with_the_current_value_and_ends_with_its_sender() {
        let (sender, receiver) = watch::channel(1);
        let mut seen = values(receiver);
        assert_eq!(seen.next().await, Some(1));
        sender.send_replace(2);
        sender.send_replace(3);
        assert_eq!(seen.next().await, Some(3), "intermediate values are skipped");
        drop(sender);
        assert_eq!(seen.next().await, None);
    }
}
