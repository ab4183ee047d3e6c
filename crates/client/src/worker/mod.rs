//! The worker runtime: turns the cluster's assignments into calls of the worker's handlers.

mod deadline;
mod handlers;
pub(crate) mod progress;
mod runner;
mod state;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_api::v1;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::assignments::{AssignmentTracker, Shard, SharedAssignments, work_key};
use crate::client::Client;
use crate::error::{Error, Outcome};
use crate::session::{STRICT_CAPACITY, Session, deadline_margin};

use deadline::Deadline;
use handlers::Handlers;
pub use handlers::{Fence, HandlerError, Taken};
pub use progress::Progress;
use runner::HandlerRunner;
pub use state::WorkerState;

/// The default session TTL. A worker that allows an overlap loses its work sooner if it crashes.
pub(crate) const TTL_DEFAULT: Duration = Duration::from_secs(10);
const CONCURRENCY_DEFAULT: usize = 16;

/// A worker that receives assignments from the cluster.
///
/// It manages the session, leader changes and the protocol in `assignment.proto`; you supply the handlers
/// that take and release an assignment. Work continues while there is no leader, but a data node releases its
/// channels before they can move; see [`WorkerBuilder::allow_overlap`]. If the session is fenced
/// (the cluster has expired or replaced it), running handlers are dropped immediately. A fenced worker does
/// not open a new session, because another process with the same name may have replaced it, and the two would
/// keep fencing each other.
///
/// A handler that can take longer than a few seconds should report its [`Progress`].
///
/// Dropping it without [`Worker::drain`] or [`Worker::close`] stops its handlers and looks like a crash to
/// the cluster. A data node then releases its channels while its TTL runs out, unless it allows an overlap.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use quorate_client::{Client, Worker, v1};
///
/// let client = Client::connect(["quorate-0:2379", "quorate-1:2379"])?;
/// let worker = Worker::builder(&client, v1::WorkerKind::DataNode, "data-1", "10.0.0.7:21124")
///     .zone("zone-1")
///     .capacity("memory_mb", 16_384)
///     .on_assign(|work, fence| async move {
///         let channel = work.channel.ok_or("the collection is gone")?;
///         println!("consuming {} under epoch {}", channel.virtual_channel, fence.epoch);
///         Ok(())
///     })
///     .on_revoke(|work| async move { println!("stopped {work:?}") })
///     .start()
///     .await?;
///
/// // On SIGTERM: hand the assignments over without a gap in service, then end the session.
/// worker.drain(Duration::from_secs(30)).await?;
/// # Ok(())
/// # }
/// ```
///
/// A query node leads shards with `on_lead`. The handler receives a [`Shard`], whose
/// [`ShardView`](crate::ShardView) lists where each segment is searched. A search that covers all these
/// locations finds each row exactly once, even while segments are flushed, compacted or moved:
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::{Place, Worker, v1};
///
/// let worker = Worker::builder(&client, v1::WorkerKind::QueryNode, "query-1", "10.0.0.8:21123")
///     .on_lead(|shard, _| async move {
///         for segment in shard.view().segments() {
///             match segment.place {
///                 Place::Growing | Place::Leader => println!("loading {}", segment.id),
///                 Place::Node(node) => println!("{} is searched at {}", segment.id, node.address),
///                 Place::Nobody => println!("{} is not loaded on any node yet", segment.id),
///             }
///         }
///         Ok(())
///     })
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Worker {
    session: Session,
    assignments: Arc<SharedAssignments>,
    states: watch::Receiver<WorkerState>,
    /// For a worker with a deadline: how long its end waits for the releases.
    release_timeout: Option<Duration>,
}

/// Releases all assignments, unless the session ends first.
async fn release_all(
    assignments: &SharedAssignments,
    mut states: watch::Receiver<WorkerState>,
    limit: Duration,
) -> Result<(), Error> {
    tokio::select! {
        biased;
        _ = states.wait_for(|state| state.is_over()) => Ok(()),
        released = timeout(limit, assignments.release_all()) => released.map_err(|_| Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!("`on_revoke` did not return within {limit:?}, so the session is left to expire"),
        }),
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
            allows_overlap: false,
            handlers: Handlers {
                on_assign: Box::new(|_, _| async { Ok(Taken::Held) }.boxed()),
                on_lead: None,
                on_revoke: Box::new(|_| async {}.boxed()),
                on_fenced: Box::new(|| async {}.boxed()),
            },
        }
    }

    /// Subscribes to the worker's state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<WorkerState> {
        self.states.clone()
    }

    /// Returns the worker's session.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns the assignments that the worker holds, including the index tasks in progress.
    #[must_use]
    pub fn held(&self) -> Vec<v1::Assignment> {
        self.assignments.inspect(AssignmentTracker::held)
    }

    /// Reports that the worker lost an assignment, and why. The cluster reassigns it, possibly to this
    /// worker. Returns whether the worker held it.
    pub fn lost(&self, work: &v1::Work, why: impl Into<String>) -> bool {
        self.assignments.on_lost(work_key(work), why.into())
    }

    /// Hands the assignments over to other workers, waits at most `within` for that, and ends the session.
    /// Returns the number of assignments that remained; these go unserved until they are reassigned.
    pub async fn drain(self, within: Duration) -> Result<usize, Error> {
        let mut states = self.states.clone();
        let ended = states.wait_for(|state| state.is_over());
        let drained = async {
            tokio::select! {
                () = self.assignments.drain_and_wait() => {}
                _ = ended => {}
            }
        };
        // The count below shows whether the drain finished in time.
        let _ = timeout(within, drained).await;
        let remaining = self.assignments.inspect(AssignmentTracker::len);
        self.close().await?;
        Ok(remaining)
    }

    /// Ends the session immediately and drops running handlers. The cluster reassigns the work. A data node
    /// first releases its assignments, unless it allows an overlap.
    pub async fn close(self) -> Result<(), Error> {
        if let Some(limit) = self.release_timeout {
            release_all(&self.assignments, self.state(), limit).await?;
        }
        self.session.close().await
    }
}

/// Configures and starts a [`Worker`]. See [`Worker::builder`].
pub struct WorkerBuilder {
    client: Client,
    worker: v1::Worker,
    ttl: Duration,
    concurrency: usize,
    allows_overlap: bool,
    handlers: Handlers,
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerBuilder")
            .field("worker", &self.worker)
            .finish_non_exhaustive()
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

    /// Sets the worker's capacity for one named resource, such as `memory_mb` or `slots`.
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

    /// Lets a data node keep its channels through an outage of Quorate, and lets them move soon after a crash. It can then
    /// run beside a successor while it is cut off.
    ///
    /// By default, the channels of a lost data node move only after the whole TTL. After two thirds of it without a renewal,
    /// the node calls `on_revoke` for all channels at once, and each call must return within the last third. It takes them
    /// again if the session has survived. It also calls `on_revoke` when it is closed, fenced or dropped.
    #[must_use]
    pub fn allow_overlap(mut self) -> Self {
        self.allows_overlap = true;
        self
    }

    /// Sets how many `on_assign` calls may run at once, and how many `on_revoke` calls (16 each by default).
    #[must_use]
    pub fn concurrency(mut self, limit: usize) -> Self {
        self.concurrency = limit.max(1);
        self
    }

    /// Sets the handler that takes an assignment: it consumes a channel, loads a segment, or builds an index
    /// and returns the result. If the assignment changes, it runs again with a higher generation and must
    /// replace the assignment in place. If the assignment is revoked while the handler runs, its future is
    /// dropped and `on_revoke` cleans up. A handler that returns an error must clean up first. The [`Fence`]
    /// identifies the session. The result, [`Taken`], is `()` or, for an index task, the built index.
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

    /// Sets the handler that starts leading a shard; for shards, it replaces `on_assign`. It must load the
    /// segments that the [`ShardView`](crate::ShardView) places on this node, consume the channel from its
    /// checkpoint, and return once it can search both. The [`Shard`] handle tracks where the other segments
    /// are searched; keep it until the assignment is revoked.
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
    pub async fn start(mut self) -> Result<Worker, Error> {
        let assignments = Arc::new(SharedAssignments::new());
        if self.worker.kind() == v1::WorkerKind::DataNode && !self.allows_overlap {
            self = self.capacity(STRICT_CAPACITY, 1);
        }
        let margin = deadline_margin(&self.worker, self.ttl);
        let opening = self
            .client
            .session(self.worker, self.ttl)
            .with_assignments(Arc::clone(&assignments));
        let session = opening.open().await?;
        let (state_sender, states) = watch::channel(WorkerState::new(*session.state().borrow(), false));
        let runner = HandlerRunner {
            assignments: Arc::clone(&assignments),
            handlers: Arc::new(self.handlers),
            fence: Fence {
                session_id: session.id(),
                epoch: session.epoch(),
            },
            session: session.state(),
            state_sender,
            progress: Arc::default(),
            concurrency: self.concurrency,
            deadline: margin.map(|margin| Deadline {
                confirmed_until: session.confirmed_until.clone(),
                margin,
                has_passed: false,
            }),
        };
        self.client.handle.core().spawn(runner.run(self.client.workers()));
        Ok(Worker {
            session,
            assignments,
            states,
            release_timeout: margin.is_some().then_some(self.ttl),
        })
    }
}
