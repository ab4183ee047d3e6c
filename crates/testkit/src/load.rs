//! A recorded workload of writers and readers that use the Rust client.
//!
//! The [`Record`] contains every call, whatever its outcome. One watch collects the history, from before the
//! first write to a marker written after the last. The final state is read linearizably. [`crate::judge`]
//! checks the results.
//!
//! Writers mix three kinds of write: setting a property of a few shared databases (the *registers*), creating
//! collections (which would be rejected if executed twice), and allocating ids.

mod actor;
mod collector;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use quorate_client::{Client, v1};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::KitError;
use crate::judge::{Violation, judge};
use crate::record::{Change, Record};
pub use actor::schema;
use actor::{Actor, Calls, Role};
use collector::Collector;

/// The database property that holds a register's value.
pub(crate) const PROPERTY: &str = "v";

/// The parameters of the workload.
#[derive(Debug, Clone)]
pub struct Shape {
    /// The prefix of every name that the workload creates, so that one cluster can run several workloads in
    /// turn.
    pub prefix: String,
    /// The number of writer tasks.
    pub writers: usize,
    /// The number of reader tasks.
    pub readers: usize,
    /// The number of databases that are written and read repeatedly.
    pub registers: usize,
    /// How long each task waits between calls.
    pub pause: Duration,
    /// How long a call may take.
    pub deadline: Duration,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            prefix: "load".to_owned(),
            writers: 6,
            readers: 4,
            registers: 4,
            pause: Duration::from_millis(4),
            deadline: Duration::from_secs(20),
        }
    }
}

/// A running workload. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct Load {
    shape: Shape,
    client: Client,
    clients: Vec<Client>,
    stop: CancellationToken,
    tasks: JoinSet<Calls>,
    collector: Collector,
    acknowledged: Arc<AtomicU64>,
    shown: Arc<AtomicU64>,
}

/// The results of a finished workload.
#[derive(Debug, Clone)]
pub struct Recorded {
    /// The clients' observations.
    pub record: Record,
    /// The changes that the cluster reported.
    pub history: Vec<Change>,
    /// The final state.
    pub end: BTreeMap<String, String>,
}

impl Recorded {
    /// Runs the checker.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        judge(&self.record, &self.history, &self.end)
    }
}

impl Load {
    /// Starts the workload on the cluster at `seeds`.
    ///
    /// # Errors
    /// [`KitError::Client`] when the cluster does not answer.
    pub async fn start(seeds: &[String], shape: Shape) -> Result<Self, KitError> {
        // Writers and readers use separate clients, so that a reader learns nothing from a writer's
        // responses.
        let connect = || Client::builder(seeds.to_vec()).deadline(shape.deadline).connect();
        let (client, writing, reading) = (connect()?, connect()?, connect()?);
        client.ready().await?;
        let registers: Vec<String> = (0..shape.registers)
            .map(|n| format!("{}_reg{n}", shape.prefix))
            .collect();
        for name in registers.iter().cloned().chain([marker(&shape)]) {
            let request = v1::CreateDatabaseRequest {
                name,
                ..Default::default()
            };
            client.root().create_database(request).await?;
        }
        let request = v1::DescribeDatabaseRequest { name: marker(&shape) };
        let position = client
            .root()
            .describe_database(request)
            .await?
            .position
            .unwrap_or_default();
        let collector = Collector::start(&client, position.revision + 1, &shape.prefix, marker(&shape));

        let (acknowledged, shown) = (Arc::default(), Arc::default());
        let (stop, start) = (CancellationToken::new(), Instant::now());
        let mut tasks = JoinSet::new();
        for number in 0..shape.writers + shape.readers {
            let role = if number < shape.writers {
                Role::Writer
            } else {
                Role::Reader
            };
            let (client, counter) = match role {
                Role::Writer => (&writing, &acknowledged),
                Role::Reader => (&reading, &shown),
            };
            let actor = Actor {
                role,
                number,
                prefix: shape.prefix.clone(),
                registers: registers.clone(),
                writers: shape.writers,
                client: client.clone(),
                start,
                pause: shape.pause,
                answered: Arc::clone(counter),
            };
            tasks.spawn(actor.run(stop.clone()));
        }
        let clients = vec![writing, reading];
        Ok(Self {
            shape,
            client,
            clients,
            stop,
            tasks,
            collector,
            acknowledged,
            shown,
        })
    }

    /// Returns the number of acknowledged writes so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of successful reads so far.
    #[must_use]
    pub fn shown(&self) -> u64 {
        self.shown.load(Ordering::Relaxed)
    }

    /// Waits until `writes` more writes, and a quarter as many reads, have succeeded.
    ///
    /// # Errors
    /// [`KitError::Waited`] when it takes longer than `patience`.
    pub async fn progress(&self, writes: u64, patience: Duration) -> Result<(), KitError> {
        let (from, read) = (self.acknowledged(), self.shown());
        let waiting = async {
            while self.acknowledged() < from + writes || self.shown() < read + writes / 4 {
                sleep(Duration::from_millis(2)).await;
            }
        };
        timeout(patience, waiting).await.map_err(|_| {
            let (done, shown) = (self.acknowledged() - from, self.shown() - read);
            let last = format!("only {done} writes and {shown} reads succeeded");
            KitError::waited(format!("{writes} more writes were acknowledged"), patience, last)
        })
    }

    /// Stops the workload, and collects its record, the history and the final state.
    ///
    /// # Errors
    /// [`KitError`] when the cluster cannot be asked, or the watch does not deliver.
    pub async fn finish(mut self, patience: Duration) -> Result<Recorded, KitError> {
        self.stop.cancel();
        let mut record = Record::default();
        while let Some(calls) = self.tasks.join_next().await {
            let calls =
                calls.map_err(|error| KitError::Watch(format!("a task of the load failed: {error}")))?;
            record.writes.extend(calls.writes);
            record.reads.extend(calls.reads);
            record.ids.extend(calls.ids);
            record.unanswered.extend(calls.unanswered);
        }
        let set = BTreeMap::from([(PROPERTY.to_owned(), "end".to_owned())]);
        let request = v1::AlterDatabaseRequest {
            name: marker(&self.shape),
            set,
            ..Default::default()
        };
        self.client.root().alter_database(request).await?;
        let history = self.collector.finish(patience).await?;

        let mut end = BTreeMap::new();
        let root = self.client.root();
        let databases: Vec<v1::Database> = root.list_databases_all().try_collect().await?;
        let collections: Vec<v1::Collection> = root.list_collections_all("").try_collect().await?;
        for database in databases
            .iter()
            .filter(|database| *database.name != marker(&self.shape))
        {
            if let (true, Some(value)) = (
                database.name.starts_with(&self.shape.prefix),
                database.properties.get(PROPERTY),
            ) {
                end.insert(database.name.clone(), value.clone());
            }
        }
        let ours = collections
            .into_iter()
            .filter(|collection| collection.name.starts_with(&self.shape.prefix));
        end.extend(ours.map(|collection| (collection.name.clone(), collection.name)));
        for client in self.clients {
            client.close().await;
        }
        self.client.close().await;
        Ok(Recorded { record, history, end })
    }
}

fn marker(shape: &Shape) -> String {
    format!("{}_marker", shape.prefix)
}
