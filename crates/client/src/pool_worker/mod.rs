//! The worker of a pool, which runs one handler for each item that it owns.

mod connection;
mod copy;
#[cfg(test)]
mod copy_tests;
mod deadline;
mod driver;
mod handler_test;
mod item;
mod mailbox;
mod monitor;
mod opener;
mod ramp;
mod runs;
#[cfg(test)]
mod runs_tests;
mod tasks;

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::client::Client;
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::session::millis;
use crate::worker::{HandlerError, TTL_DEFAULT, Worker};
pub use copy::ItemCopy;
use deadline::DEADLINE_HEADER;
use driver::{Driver, Goal};
pub use handler_test::HandlerTest;
pub use item::{Item, ItemGuard};
use mailbox::REPORTS_AND_VALUES_HEADER;
pub use monitor::{PoolWorkerMonitor, PoolWorkerState};
use opener::{PREPARES_HEADER, REPORTS_TAKEOVER_HEADER};
use runs::{Handler, Runs};
use tasks::Tasks;

const ZONE_HEADER: &str = "quorate-zone-bin";
const STOP_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

impl Worker {
    /// Returns a builder for a worker of a [pool](crate::Pool). `name` must be unique in the pool.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// quorate_client::Worker::pool(&client, "shards", "worker-1")
    ///     .run(|item| async move {
    ///         loop {
    ///             println!("working on {} with token {}", item.key, item.token);
    ///             tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    ///         }
    ///     })
    ///     .await
    /// # }
    /// ```
    pub fn pool(client: &Client, pool: impl Into<String>, name: impl Into<String>) -> PoolWorkerBuilder {
        let open = v1::OpenPoolSession {
            pool: pool.into(),
            name: name.into(),
            ttl_ms: millis(TTL_DEFAULT),
            takes_batches: true,
            ..Default::default()
        };
        let mut metadata = MetadataMap::new();
        let process = client.handle.core().topology.next_worker_process();
        metadata.insert("quorate-process", process.into());
        metadata.insert(DEADLINE_HEADER, MetadataValue::from_static("1"));
        metadata.insert(REPORTS_AND_VALUES_HEADER, MetadataValue::from_static("1"));
        PoolWorkerBuilder {
            handle: client.handle.clone(),
            open,
            metadata,
            stop_timeout: None,
            exits_if_stuck: true,
            monitor: PoolWorkerMonitor::new(),
        }
    }
}

/// Configures and starts a [`PoolWorker`]. See [`Worker::pool`].
#[derive(Debug)]
#[must_use]
pub struct PoolWorkerBuilder {
    handle: Handle,
    open: v1::OpenPoolSession,
    metadata: MetadataMap,
    stop_timeout: Option<Duration>,
    exits_if_stuck: bool,
    monitor: PoolWorkerMonitor,
}

impl PoolWorkerBuilder {
    /// Lets the handlers run on while the session is not renewed, as in an outage of the cluster, and lets the items move
    /// soon after a crash. An item can then run on two workers for any length of time, so check its
    /// [token](Item::token) at each write.
    ///
    /// By default the worker cancels its handlers after two thirds of the TTL without a renewal, and the items of a lost
    /// worker move only after the whole TTL.
    pub fn allow_overlap(mut self) -> Self {
        self.metadata.remove(DEADLINE_HEADER);
        self
    }

    /// Sets the session TTL, from 1 second to 1 day (10 seconds by default).
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.open.ttl_ms = millis(ttl);
        self
    }

    /// Sets the capacity (1 by default). Workers get weight in proportion to it.
    pub fn capacity(mut self, capacity: u64) -> Self {
        self.open.capacity = capacity;
        self
    }

    /// Sets the `host:port` of the worker's own service, which is listed with its items.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.open.address = address.into();
        self
    }

    /// Sets the worker's failure domain, in at most 63 visible ASCII characters; empty means none. Standbys avoid their
    /// owner's zone.
    pub fn zone(mut self, zone: &str) -> Self {
        if zone.is_empty() {
            self.metadata.remove_bin(ZONE_HEADER);
        } else {
            self.metadata
                .insert_bin(ZONE_HEADER, MetadataValue::from_bytes(zone.as_bytes()));
        }
        self
    }

    /// Sets a label, such as the worker's rack, for a program that embeds the replicas. A worker may have 32. Key and
    /// value together have fewer than 200 visible ASCII characters, and no `=`.
    pub fn label(mut self, key: &str, value: &str) -> Self {
        let label = MetadataValue::from_bytes(format!("{key}={value}").as_bytes());
        self.metadata.append_bin("quorate-label-bin", label);
        self
    }

    /// Sets how long a cancelled handler may take to end. After that the worker fails with [`Error::StopTimeout`] if it
    /// has lost the item or is leaving, and does not release the item. Zero, the default, means 30 seconds for a lost
    /// item, and no limit for a worker that leaves.
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.stop_timeout = (!timeout.is_zero()).then_some(timeout.min(STOP_TIMEOUT_MAX));
        self
    }

    /// Sets whether the worker ends the process, with the status 1, if a handler or its guard still runs 5 seconds after
    /// [`Error::StopTimeout`]. It does by default, because a return from `main` can wait for them for ever.
    pub fn exit_if_stuck(mut self, exits: bool) -> Self {
        self.exits_if_stuck = exits;
        self
    }

    /// Returns a handle from which a health probe reads this worker's state.
    #[must_use]
    pub fn monitor(&self) -> PoolWorkerMonitor {
        self.monitor.clone()
    }

    /// Joins the pool, and runs `handler` in a task for each item that the worker gets.
    ///
    /// The handler's future is dropped when the item must be given up. Tasks and threads that it has spawned are not
    /// stopped, so give each an [`Item::guard`]. An error or a panic is a failure, after which the item is assigned
    /// again. After `Ok`, the worker keeps the item and does nothing.
    pub async fn start<F, R>(self, handler: F) -> Result<PoolWorker, Error>
    where
        F: Fn(Item) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.spawn(Handler::of_items(handler)).join().await
    }

    /// Like [`Self::start`], but waits for the cluster without a limit, and works until an error that no retry can fix.
    pub async fn run<F, R>(self, handler: F) -> Result<(), Error>
    where
        F: Fn(Item) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Err(self.spawn(Handler::of_items(handler)).failed().await)
    }

    /// Like [`Self::run`], until `shutdown` completes, for example on SIGTERM. Then it [drains](PoolWorker::drain) the
    /// worker for at most the time that `shutdown` returns. With zero, the worker leaves at once.
    pub async fn run_until<F, R>(
        self,
        shutdown: impl Future<Output = Duration>,
        handler: F,
    ) -> Result<(), Error>
    where
        F: Fn(Item) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.spawn(Handler::of_items(handler)).work_until(shutdown).await
    }

    /// Like [`Self::start`], for a handler that prepares its item before it owns it. See [`Self::run_prepared`].
    pub async fn start_prepared<F, R>(self, handler: F) -> Result<PoolWorker, Error>
    where
        F: Fn(ItemCopy) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.spawn(Handler::of_copies(handler)).join().await
    }

    /// Like [`Self::run`], for a handler that prepares its item before it owns it. The worker then loads an item before
    /// a planned move, and can hold standbys. It runs one handler for a key at a time. A handler that returns before it
    /// has become the owner has failed.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, HandlerError, Worker};
    /// # struct Shard;
    /// # impl Shard {
    /// #     async fn load(_: &str) -> Result<Self, HandlerError> { Ok(Self) }
    /// #     async fn catch_up(&mut self, _: u64) -> Result<(), HandlerError> { Ok(()) }
    /// #     async fn serve(self) -> Result<(), HandlerError> { Ok(()) }
    /// # }
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// Worker::pool(&client, "shards", "worker-1")
    ///     .run_prepared(|copy| async move {
    ///         let mut shard = Shard::load(&copy.key).await?;
    ///         let item = copy.ownership().await?;
    ///         shard.catch_up(item.token).await?;
    ///         item.ready();
    ///         shard.serve().await
    ///     })
    ///     .await
    /// # }
    /// ```
    pub async fn run_prepared<F, R>(self, handler: F) -> Result<(), Error>
    where
        F: Fn(ItemCopy) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        Err(self.spawn(Handler::of_copies(handler)).failed().await)
    }

    /// Like [`Self::run_until`], for a handler that prepares its item before it owns it. See [`Self::run_prepared`].
    pub async fn run_prepared_until<F, R>(
        self,
        shutdown: impl Future<Output = Duration>,
        handler: F,
    ) -> Result<(), Error>
    where
        F: Fn(ItemCopy) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.spawn(Handler::of_copies(handler)).work_until(shutdown).await
    }

    fn spawn(mut self, handler: Handler) -> PoolWorker {
        if matches!(handler, Handler::Copies(_)) {
            for header in [PREPARES_HEADER, REPORTS_TAKEOVER_HEADER] {
                self.metadata.insert(header, MetadataValue::from_static("1"));
            }
        }
        let goal = watch::Sender::new(Goal::Work);
        let (joined_sender, joined) = watch::channel(Err("no leader has responded".to_owned()));
        let driver = Driver {
            core: Arc::clone(self.handle.core()),
            client: Some(self.handle.clone()),
            open: self.open,
            metadata: self.metadata,
            runs: Runs::new(handler, Tasks::new(self.stop_timeout, self.monitor.clone())),
            exits_if_stuck: self.exits_if_stuck,
            monitor: self.monitor,
            goal: goal.subscribe(),
            joined: joined_sender,
            requests: None,
            may_send_batch: false,
            cancelled: None,
        };
        PoolWorker {
            handle: self.handle,
            stop_timeout: self.stop_timeout.unwrap_or_default(),
            goal,
            joined,
            driver: JoinSet::from_iter([driver.run()]),
        }
    }
}

/// A running worker of a pool. It follows the leader, and joins again if it loses its session. Dropping it cancels
/// its handlers. Once they and their guards have ended or are stuck, it looks like a crash to the cluster.
#[derive(Debug)]
#[must_use = "dropping the worker stops it"]
pub struct PoolWorker {
    handle: Handle,
    stop_timeout: Duration,
    goal: watch::Sender<Goal>,
    joined: watch::Receiver<Result<(), String>>,
    driver: JoinSet<Result<usize, Error>>,
}

impl Drop for PoolWorker {
    fn drop(&mut self) {
        // The driver keeps the session until the runs have ended.
        self.driver.detach_all();
    }
}

impl PoolWorker {
    /// Hands the items over to other workers, waits at most `within` for that, and closes. Returns the number of
    /// items that remained.
    pub async fn drain(mut self, within: Duration) -> Result<usize, Error> {
        self.goal.send_replace(Goal::Drain);
        match timeout(within, self.ended()).await {
            Ok(ended) => ended,
            Err(_) => self.leave().await,
        }
    }

    /// Cancels all handlers, waits until they have ended, and leaves the pool. The items move at once.
    pub async fn close(self) -> Result<(), Error> {
        self.leave().await.map(drop)
    }

    /// Waits until the worker has stopped for an error that no retry can fix, such as a wrong password. Cancel-safe.
    pub async fn failed(&mut self) -> Error {
        self.ended()
            .await
            .err()
            .unwrap_or_else(|| Error::closed(Outcome::NotExecuted))
    }

    async fn join(mut self) -> Result<Self, Error> {
        let joining = async { self.joined.wait_for(Result::is_ok).await.is_ok() };
        match timeout(self.handle.call_timeout(), joining).await {
            Ok(true) => Ok(self),
            Ok(false) => Err(self.failed().await),
            Err(_) => Err(self.timed_out("join")),
        }
    }

    async fn work_until(mut self, shutdown: impl Future<Output = Duration>) -> Result<(), Error> {
        let within = tokio::select! {
            biased;
            error = self.failed() => return Err(error),
            within = shutdown => within,
        };
        // A worker that has never joined has nothing to hand over, and must not wait for a cluster that is down.
        if self.joined.borrow().is_err() {
            return Ok(());
        }
        self.drain(within).await.map(drop)
    }

    async fn leave(mut self) -> Result<usize, Error> {
        self.goal.send_replace(Goal::Close);
        let ended = timeout(
            self.handle.call_timeout().saturating_add(self.stop_timeout),
            self.ended(),
        )
        .await;
        ended.unwrap_or_else(|_| Err(self.timed_out("leave")))
    }

    async fn ended(&mut self) -> Result<usize, Error> {
        let ended = self.driver.join_next().await.and_then(Result::ok);
        ended.unwrap_or_else(|| Err(Error::closed(Outcome::Unknown)))
    }

    fn timed_out(&self, action: &str) -> Error {
        let (limit, topology) = (self.handle.call_timeout(), self.handle.core().topology.describe());
        let last = self
            .joined
            .borrow()
            .clone()
            .err()
            .unwrap_or_else(|| "the session will expire".to_owned());
        Error::Unavailable {
            outcome: Outcome::Unknown,
            why: format!("could not {action} the pool within {limit:?}; {last}; {topology}"),
        }
    }
}
