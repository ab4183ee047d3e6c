//! A recorded workload on the etcd API: plain gRPC clients and watchers, spread over the replicas.
//!
//! The record contains every watch response and every call, except reads that got no response. A client has
//! one call in flight, and switches to another replica after a failure. A watch also switches, and resumes
//! after the last revision it received. The history is read at the end, from the workload's first change;
//! older revisions are compacted during the run.
//!
//! Other tasks hold leases on separate keys; see [`Leases`]. [`crate::checker::keys`] checks the record.

mod actor;
mod connection;
mod generator;
mod lease_holder;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest};
use quorate_host::{Network, Tcp};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{self, sleep};
use tokio_util::sync::CancellationToken;

use crate::checker::keys::{self, KeysViolation};
use crate::checker::linearizability::{self, Verdict};
use crate::error::KitError;
use crate::record::keys::{Call, CallOutcome, KeysRecord, RecordedWatch, header};
use actor::Actor;
use connection::{Connection, Seeds};
use generator::RequestGenerator;
use lease_holder::LeaseHolder;
pub use lease_holder::Leases;
use watcher::Watcher;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The parameters of the workload.
#[derive(Debug, Clone)]
pub struct EtcdLoadOptions {
    /// The prefix of the workload's keys. Nothing else may write under it.
    pub prefix: String,
    /// The number of client tasks.
    pub clients: usize,
    /// The number of watcher tasks.
    pub watchers: usize,
    /// The number of tasks that repeatedly grant a lease and keep it for a while.
    pub leases: usize,
    /// How long each client waits between calls.
    pub pause: Duration,
    /// The random seed that selects the calls.
    pub seed: u64,
}

/// A running workload. Dropping it aborts its tasks.
pub struct EtcdLoad {
    seeds: Seeds,
    prefix: String,
    start_revision: i64,
    began: Instant,
    stop: CancellationToken,
    end_revision: watch::Sender<Option<i64>>,
    clients: JoinSet<Vec<Call>>,
    watchers: JoinSet<Vec<RecordedWatch>>,
    lease_holders: JoinSet<Leases>,
    succeeded: Arc<AtomicU64>,
}

/// The results of a finished workload.
#[derive(Debug, Clone)]
pub struct EtcdRecorded {
    /// The clients' observations and the cluster's history.
    pub record: KeysRecord,
    /// The results of the lease tasks.
    pub leases: Leases,
    prefix: String,
}

impl EtcdRecorded {
    /// Runs the revision-based checker.
    #[must_use]
    pub fn violations(&self) -> Vec<KeysViolation> {
        keys::check(&self.record)
    }

    /// Runs the linearizability search, which ignores revisions, on each register key.
    #[must_use]
    pub fn verdicts(&self, steps_max: usize) -> Vec<(String, Verdict)> {
        let registers = (0..generator::REGISTERS).map(|number| generator::register_key(&self.prefix, number));
        let checked = registers.map(|key| {
            let operations = keys::operations_of(&self.record.calls, &key);
            let verdict = linearizability::check(&operations, steps_max);
            (String::from_utf8_lossy(&key).into_owned(), verdict)
        });
        checked.collect()
    }
}

impl EtcdLoad {
    /// Starts the workload on the cluster at `seeds`, which must accept a write within `timeout`.
    pub async fn start(
        seeds: &[String],
        options: EtcdLoadOptions,
        timeout: Duration,
    ) -> Result<Self, KitError> {
        Self::start_with_network(Arc::new(Tcp), seeds, options, timeout).await
    }

    /// Like [`start`](Self::start), but connects through `network`.
    pub async fn start_with_network(
        network: Arc<dyn Network>,
        seeds: &[String],
        options: EtcdLoadOptions,
        timeout: Duration,
    ) -> Result<Self, KitError> {
        let seeds = &Seeds {
            addresses: seeds.to_vec(),
            network,
        };
        // Write a key outside the prefix, to learn the revision at which the workload starts.
        let put = Request::RequestPut(PutRequest {
            key: format!("before/{}", options.prefix).into(),
            ..Default::default()
        });
        let base_revision = revision_of(&call_until_success(seeds, &put, Instant::now(), timeout).await?);
        let (began, stop, succeeded) = (Instant::now(), CancellationToken::new(), Arc::default());
        let (end_revision, end_receiver) = watch::channel(None);
        let (mut clients, mut watchers, mut lease_holders) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
        for number in 0..options.clients {
            let actor = Actor {
                connection: Connection::new(seeds, number),
                generator: RequestGenerator::new(&options.prefix, number, options.seed, base_revision + 1),
                began,
                pause: options.pause,
                // The first client compacts the revisions from before the workload.
                compact_to: (number == 0).then_some(base_revision),
                succeeded: Arc::clone(&succeeded),
            };
            clients.spawn(actor.run(stop.clone()));
        }
        for number in 0..options.watchers {
            let watcher = Watcher::new(
                Connection::new(seeds, number),
                watch_request(&options.prefix, number),
                base_revision + 1,
            );
            watchers.spawn(watcher.run(end_receiver.clone()));
        }
        for number in 0..options.leases {
            let connection = Connection::new(seeds, number);
            let holder = LeaseHolder::new(connection, &options.prefix, number, options.seed, options.pause);
            lease_holders.spawn(holder.run(stop.clone()));
        }
        Ok(Self {
            seeds: seeds.clone(),
            prefix: options.prefix,
            start_revision: base_revision + 1,
            began,
            stop,
            end_revision,
            clients,
            watchers,
            lease_holders,
            succeeded,
        })
    }

    /// Returns the number of successful calls so far.
    #[must_use]
    pub fn succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    /// Waits until `calls` more calls have succeeded.
    pub async fn progress(&self, calls: u64, timeout: Duration) -> Result<(), KitError> {
        let from = self.succeeded();
        let waiting = async {
            while self.succeeded() < from + calls {
                sleep(Duration::from_millis(5)).await;
            }
        };
        time::timeout(timeout, waiting).await.map_err(|_| {
            let last = format!("only {} succeeded", self.succeeded() - from);
            KitError::timed_out(format!("{calls} more etcd calls have succeeded"), timeout, last)
        })
    }

    /// Stops the workload, waits until every watch has caught up, and reads the history.
    pub async fn finish(mut self, timeout: Duration) -> Result<EtcdRecorded, KitError> {
        self.stop.cancel();
        let mut record = KeysRecord::default();
        while let Some(calls) = self.clients.join_next().await {
            record.calls.extend(calls.map_err(task_failed)?);
        }
        let mut leases = Leases::default();
        while let Some(held) = self.lease_holders.join_next().await {
            leases.add(held.map_err(task_failed)?);
        }
        let everything = Request::RequestRange(RangeRequest {
            key: format!("{}/", self.prefix).into(),
            range_end: format!("{}0", self.prefix).into(),
            ..Default::default()
        });
        let last = call_until_success(&self.seeds, &everything, self.began, timeout).await?;
        record.end = revision_of(&last);
        record.calls.push(last);

        // An extra watcher reads the history, against which the other watchers are checked.
        let (request, number) = (watch_request(&self.prefix, 0), self.watchers.len());
        let reader = Watcher::new(Connection::new(&self.seeds, number), request, self.start_revision);
        // Sending fails only if all watcher tasks have failed, which is reported below.
        let _ = self.end_revision.send(Some(record.end));
        let reading = time::timeout(timeout, reader.run(self.end_revision.subscribe())).await;
        let read = reading.map_err(|_| {
            KitError::timed_out("the history was read", timeout, "the watch did not catch up")
        })?;
        let events = read.into_iter().flat_map(|watched| watched.responses);
        let events = events.flat_map(|response| response.events);
        record.history = events
            .filter(|event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision <= record.end))
            .collect();
        while !self.watchers.is_empty() {
            let joined = time::timeout(timeout, self.watchers.join_next()).await;
            let late = |_| {
                let last = format!("{} watches are behind", self.watchers.len());
                KitError::timed_out(
                    format!("all watches have reached revision {}", record.end),
                    timeout,
                    last,
                )
            };
            if let Some(watches) = joined.map_err(late)? {
                record.watches.extend(watches.map_err(task_failed)?);
            }
        }
        Ok(EtcdRecorded {
            record,
            leases,
            prefix: self.prefix,
        })
    }
}

fn task_failed(error: tokio::task::JoinError) -> KitError {
    KitError::Watch(format!("a task of the load failed: {error}"))
}

/// Returns the revision in the call's outcome (`told`), or 0 if the call failed.
fn revision_of(call: &Call) -> i64 {
    match &call.told {
        CallOutcome::Answered(response) => header(response).map_or(0, |header| header.revision),
        CallOutcome::NotExecuted(_) | CallOutcome::Unknown(_) | CallOutcome::Refused(_) => 0,
    }
}

/// Retries until the call succeeds. The request must be safe to execute twice.
async fn call_until_success(
    seeds: &Seeds,
    request: &Request,
    began: Instant,
    timeout: Duration,
) -> Result<Call, KitError> {
    let mut connection = Connection::new(seeds, 0);
    let mut last = "no connection".to_owned();
    let calling = async {
        loop {
            if let Some(channel) = connection.channel().await {
                let call = actor::call(KvClient::new(channel), request.clone(), began).await;
                match &call.told {
                    CallOutcome::Answered(_) => return call,
                    CallOutcome::NotExecuted(why) | CallOutcome::Unknown(why) | CallOutcome::Refused(why) => {
                        last.clone_from(why)
                    }
                }
                connection.switch_replica();
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    let called = time::timeout(timeout, calling).await;
    called.map_err(|_| KitError::timed_out("an etcd call succeeds", timeout, last))
}

/// Returns the request of watcher `number`: all events, only puts, only deletions, or a single key.
fn watch_request(prefix: &str, number: usize) -> WatchCreateRequest {
    let all = WatchCreateRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        prev_kv: true,
        ..Default::default()
    };
    let without = |filter: FilterType| WatchCreateRequest {
        filters: vec![filter.into()],
        ..all.clone()
    };
    match number % 4 {
        1 => without(FilterType::Nodelete),
        2 => without(FilterType::Noput),
        3 => WatchCreateRequest {
            key: generator::register_key(prefix, 0),
            range_end: Bytes::new(),
            prev_kv: false,
            ..all
        },
        _ => all,
    }
}
