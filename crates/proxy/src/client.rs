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
    /// For calls that must go on after their client has left.
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) tokens: Arc<Tokens>,
    /// `None` if the proxy runs no program.
    pub(crate) program_leases: Option<ProgramLeases>,
    pub(crate) fence: Option<Arc<Fence>>,
    pub(crate) requests: Budget,
    pub(crate) calls: Arc<Semaphore>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stopping: CancellationToken,
    /// The tasks that a graceful shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

/// The state of one client connection.
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) upstream: Upstream,
    /// Set by a grant or a keepalive stream. Only such a client must respond to pings promptly.
    pub(crate) uses_leases: Arc<AtomicBool>,
}
