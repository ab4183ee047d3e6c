//! Configures and starts a worker.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_api::v1;
use tokio::sync::watch;

use super::Worker;
use super::handlers::{Fence, HandlerError, Handlers, Taken};
use super::runner::HandlerRunner;
use super::state::WorkerState;
use crate::assignments::{Shard, SharedAssignments};
use crate::client::Client;
use crate::error::Error;

/// The default TTL of a worker's session. It matters only if a worker falls silent while its connection stays
/// open.
const TTL_DEFAULT: Duration = Duration::from_secs(10);
/// How many assignments are taken concurrently by default.
const CONCURRENCY_DEFAULT: usize = 16;

/// Configures and starts a [`Worker`]. See [`Worker::builder`].
pub struct WorkerBuilder {
    client: Client,
    worker: v1::Worker,
    ttl: Duration,
    concurrency: usize,
    handlers: Handlers,
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerBuilder")
            .field("worker", &self.worker)
            .finish_non_exhaustive()
    }
}

impl Worker {
    /// Returns a builder for a worker. `name` must be unique among workers of this kind; a worker that
    /// restarts with the same name while its old session is live keeps its assignments. `address` is the
    /// `host:port` at which other nodes reach the worker.
    pub fn builder(
        client: &Client,
        kind: v1::WorkerKind,
        name: impl Into<String>,
        address: impl Into<String>,
    ) -> WorkerBuilder {
        let worker = v1::Worker {
            kind: kind.into(),
            name: name.into(),
            address: address.into(),
            ..Default::default()
        };
        WorkerBuilder {
            client: client.clone(),
            worker,
            ttl: TTL_DEFAULT,
            concurrency: CONCURRENCY_DEFAULT,
            handlers: Handlers {
                on_assign: Box::new(|_, _| async { Ok(Taken::Held) }.boxed()),
                on_lead: None,
                on_revoke: Box::new(|_| async {}.boxed()),
                on_fenced: Box::new(|| async {}.boxed()),
            },
        }
    }
}

impl WorkerBuilder {
    /// Sets the worker's zone. The replicas of a collection are spread over zones.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.worker.zone = zone.into();
        self
    }

    /// Sets the worker's resource group.
    #[must_use]
    pub fn resource_group(mut self, group: impl Into<String>) -> Self {
        self.worker.resource_group = group.into();
        self
    }

    /// Sets the worker's capacity in one unit, such as `memory_mb` or `slots`.
    #[must_use]
    pub fn capacity(mut self, unit: impl Into<String>, amount: u64) -> Self {
        self.worker.capacity.insert(unit.into(), amount);
        self
    }

    /// Sets the session TTL, from 1 second to 1 day (10 seconds by default). The cluster considers the worker
    /// dead after this long without a keepalive, even if its connection is still open.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how many assignments are taken concurrently, and how many are released concurrently (16 each by
    /// default).
    #[must_use]
    pub fn concurrency(mut self, limit: usize) -> Self {
        self.concurrency = limit.max(1);
        self
    }

    /// Sets the handler that takes an assignment: it consumes a channel, loads a segment, or builds an index
    /// and returns the result. When the content changes, it is called again with a higher generation and must
    /// replace the assignment in place. If the assignment is revoked while the handler runs, its future is
    /// dropped and `on_revoke` cleans up. A handler that returns an error must clean up first.
    #[must_use]
    pub fn on_assign<F, R, T>(mut self, on_assign: F) -> Self
    where
        F: Fn(v1::Assignment, Fence) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T, HandlerError>> + Send + 'static,
        T: Into<Taken>,
    {
        self.handlers.on_assign = Box::new(move |assignment, fence| {
            let taking = on_assign(assignment, fence);
            async move { taking.await.map(Into::into) }.boxed()
        });
        self
    }

    /// Sets the handler that takes a shard to lead; for shards, it replaces `on_assign`. It must load the
    /// segments that the view places on this node, consume the channel from its checkpoint, and return once
    /// it can search both. The [`Shard`] handle tracks where the other segments are searched; keep it until
    /// the assignment is revoked.
    #[must_use]
    pub fn on_lead<F, R>(mut self, on_lead: F) -> Self
    where
        F: Fn(Shard, Fence) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.handlers.on_lead = Some(Box::new(move |shard, fence| on_lead(shard, fence).boxed()));
        self
    }

    /// Sets the handler that releases an assignment. Once it returns, another worker may take over.
    #[must_use]
    pub fn on_revoke<F, R>(mut self, on_revoke: F) -> Self
    where
        F: Fn(v1::Assignment) -> R + Send + Sync + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.handlers.on_revoke = Box::new(move |assignment| on_revoke(assignment).boxed());
        self
    }

    /// Sets the handler that runs when the session is fenced. It must stop all work immediately, because the
    /// work is reassigned. Running handlers have already been dropped.
    #[must_use]
    pub fn on_fenced<F, R>(mut self, on_fenced: F) -> Self
    where
        F: Fn() -> R + Send + Sync + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.handlers.on_fenced = Box::new(move || on_fenced().boxed());
        self
    }

    /// Opens the worker's session and starts taking assignments.
    ///
    /// # Errors
    /// See [`OpenSession::open`](crate::OpenSession::open).
    pub async fn start(self) -> Result<Worker, Error> {
        let assignments = Arc::new(SharedAssignments::new());
        let opening = self
            .client
            .session(self.worker, self.ttl)
            .with_assignments(Arc::clone(&assignments));
        let session = opening.open().await?;
        let (states, state) = watch::channel(WorkerState::of(*session.state().borrow(), false));
        let runner = HandlerRunner {
            assignments: Arc::clone(&assignments),
            handlers: Arc::new(self.handlers),
            fence: Fence {
                session_id: session.id(),
                epoch: session.epoch(),
            },
            session: session.state(),
            states,
            concurrency: self.concurrency,
        };
        self.client.handle.core().spawn(runner.run());
        Ok(Worker {
            session,
            assignments,
            states: state,
        })
    }
}
