//! The state of the proxy, and of one client connection.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::MemoryBudget;
use crate::client_activity::ClientActivity;
use crate::fence::Fence;
use crate::leases::ChildLeases;
use crate::metrics::Metrics;
use crate::tokens::TokenRenewer;
use crate::upstream::Upstream;

pub(crate) struct ProxyState {
    /// The address that clients connect to.
    pub(crate) address: String,
    /// The proxy's own connection to a replica, for calls that must outlive their client.
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) tokens: Arc<TokenRenewer>,
    /// Set if the proxy runs its client as a child process.
    pub(crate) child_leases: Option<ChildLeases>,
    /// Sets a deadline for suspending that child process before its leases can expire.
    pub(crate) fence: Option<Arc<Fence>>,
    pub(crate) request_budget: MemoryBudget,
    pub(crate) call_permits: Arc<Semaphore>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stopping: CancellationToken,
    /// The tasks that a graceful shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

pub(crate) struct Client {
    pub(crate) shared: Arc<ProxyState>,
    pub(crate) upstream: Upstream,
    pub(crate) activity: Arc<ClientActivity>,
}
