//! A recorded workload of writers and readers that use the Rust client.
//!
//! The [`Record`] contains every call, whatever its outcome. One watch collects the history, until a *marker*
//! database is altered after the last write. The final state is read linearizably for [`crate::checker`].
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
use tokio::time::{self, sleep};
use tokio_util::sync::CancellationToken;

use crate::checker::{self, Violation};
use crate::error::KitError;
use crate::record::{Change, Record};
pub use actor::schema;
use actor::{Actor, ActorKind, Calls, VALUE_PROPERTY};
use collector::HistoryCollector;

/// The parameters of the workload.
#[derive(Debug, Clone)]
pub struct LoadOptions {
    /// The prefix of every name that the workload creates, so that one cluster can run several workloads.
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

impl Default for LoadOptions {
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
    options: LoadOptions,
    client: Client,
    clients: Vec<Client>,
    stop: CancellationToken,
    tasks: JoinSet<Calls>,
    collector: HistoryCollector,
    acknowledged: Arc<AtomicU64>,
    reads: Arc<AtomicU64>,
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
        checker::check(&self.record, &self.history, &self.end)
    }
}

impl Load {
    /// Starts the workload on the cluster at `seeds`.
    pub async fn start(seeds: &[String], options: LoadOptions) -> Result<Self, KitError> {
        // Writers and readers use separate clients, so that readers learn nothing from writers' responses.
        let builder = Client::builder(seeds.to_vec()).deadline(options.deadline);
        let connect = || builder.clone().connect();
        let (client, writing, reading) = (connect()?, connect()?, connect()?);
        client.ready().await?;
        let registers: Vec<String> = (0..options.registers)
            .map(|n| format!("{}_reg{n}", options.prefix))
            .collect();
        for name in registers.iter().cloned().chain([end_marker_name(&options)]) {
            let request = v1::CreateDatabaseRequest {
                name,
                ..Default::default()
            };
            client.root().create_database(request).await?;
        }
        let request = v1::DescribeDatabaseRequest {
            name: end_marker_name(&options),
        };
        let position = client
            .root()
            .describe_database(request)
            .await?
            .position
            .unwrap_or_default();
        let end_marker = end_marker_name(&options);
        let collector = HistoryCollector::start(&client, position.revision + 1, &options.prefix, end_marker);

        let (acknowledged, reads) = (Arc::default(), Arc::default());
        let (stop, start) = (CancellationToken::new(), Instant::now());
        let mut tasks = JoinSet::new();
        for number in 0..options.writers + options.readers {
            let (kind, client, counter) = if number < options.writers {
                (ActorKind::Writer, &writing, &acknowledged)
            } else {
                (ActorKind::Reader, &reading, &reads)
            };
            let actor = Actor {
                kind,
                number,
                prefix: options.prefix.clone(),
                registers: registers.clone(),
                writers: options.writers,
                client: client.clone(),
                start,
                pause: options.pause,
                succeeded: Arc::clone(counter),
            };
            tasks.spawn(actor.run(stop.clone()));
        }
        let clients = vec![writing, reading];
        Ok(Self {
            options,
            client,
            clients,
            stop,
            tasks,
            collector,
            acknowledged,
            reads,
        })
    }

    /// Returns the number of acknowledged writes so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of successful reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Waits until `writes` more writes, and a quarter as many reads, have succeeded.
    pub async fn progress(&self, writes: u64, timeout: Duration) -> Result<(), KitError> {
        let (from, read) = (self.acknowledged(), self.reads());
        let waiting = async {
            while self.acknowledged() < from + writes || self.reads() < read + writes / 4 {
                sleep(Duration::from_millis(2)).await;
            }
        };
        time::timeout(timeout, waiting).await.map_err(|_| {
            let (done, reads) = (self.acknowledged() - from, self.reads() - read);
            let last = format!("only {done} writes and {reads} reads succeeded");
            KitError::timed_out(format!("{writes} more writes were acknowledged"), timeout, last)
        })
    }

    /// Stops the workload, and collects its record, the history and the final state.
    pub async fn finish(mut self, timeout: Duration) -> Result<Recorded, KitError> {
        self.stop.cancel();
        let mut record = Record::default();
        while let Some(calls) = self.tasks.join_next().await {
            let calls =
                calls.map_err(|error| KitError::Watch(format!("a task of the load failed: {error}")))?;
            record.writes.extend(calls.writes);
            record.reads.extend(calls.reads);
            record.ids.extend(calls.ids);
            record.unanswered.extend(calls.errors);
        }
        let set = BTreeMap::from([(VALUE_PROPERTY.to_owned(), "end".to_owned())]);
        let request = v1::AlterDatabaseRequest {
            name: end_marker_name(&self.options),
            set,
            ..Default::default()
        };
        self.client.root().alter_database(request).await?;
        let history = self.collector.finish(timeout).await?;

        let mut end = BTreeMap::new();
        let root = self.client.root();
        let databases: Vec<v1::Database> = root.list_databases_all().try_collect().await?;
        let collections: Vec<v1::Collection> = root.list_collections_all("").try_collect().await?;
        for database in &databases {
            let is_register = database.name.starts_with(&self.options.prefix)
                && database.name != end_marker_name(&self.options);
            if is_register && let Some(value) = database.properties.get(VALUE_PROPERTY) {
                end.insert(database.name.clone(), value.clone());
            }
        }
        let ours = collections
            .into_iter()
            .filter(|collection| collection.name.starts_with(&self.options.prefix));
        end.extend(ours.map(|collection| (collection.name.clone(), collection.name)));
        for client in self.clients {
            client.close().await;
        }
        self.client.close().await;
        Ok(Recorded { record, history, end })
    }
}

fn end_marker_name(options: &LoadOptions) -> String {
    format!("{}_marker", options.prefix)
}
