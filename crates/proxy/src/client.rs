//! The state of the proxy, and of one client connection.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::fence::Fence;
use crate::leases::ProgramLeases;
use crate::metrics::Metrics;
use crate::tokens::Tokens;
use crate::upstream::Upstream;

/// The state that all client connections share.
pub(crate) struct Shared {
    /// The address that clients connect to.
    pub(crate) address: String,
    /// The proxy's own connection to a replica, for calls that must outlive their client.
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) tokens: Arc<Tokens>,
    /// The leases of the program that the proxy runs as a child process, if there is one.
    pub(crate) program_leases: Option<ProgramLeases>,
    /// Sets a deadline for killing that program before its leases can expire.
    pub(crate) fence: Option<Arc<Fence>>,
    pub(crate) requests: Budget, // Limits the memory of buffered requests.
    pub(crate) calls: Arc<Semaphore>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stopping: CancellationToken,
    /// The tasks that a graceful shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) upstream: Upstream,
    /// Set once the client grants or renews a lease. Only such a client must respond to pings promptly.
    pub(crate) uses_leases: Arc<AtomicBool>,
}
