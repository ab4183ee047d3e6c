//! A recorded workload on the etcd API: plain gRPC clients and watchers, spread over the replicas.
//!
//! The record contains every watch response and every call, except reads that got no response. A client has
//! one call in flight, and switches to another replica after a failure. A watch resumes there after the last
//! revision it received. The history is read at the end, from the workload's first change; older revisions
//! are compacted during the run.
//!
//! Other tasks hold leases on separate keys; see [`Leases`]. [`crate::judge::keys`] checks the record.

mod actor;
mod leaser;
mod link;
mod mix;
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
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::KitError;
use crate::judge::keys::{KeysViolation, judge, operations_of};
use crate::judge::linear::{Verdict, check};
use crate::record::keys::{Call, KeysRecord, Told, Watched, header};
use actor::Actor;
use leaser::Leaser;
pub use leaser::Leases;
use link::{Link, Seeds};
use mix::Mix;
use watcher::Watcher;

/// The delay between attempts at a call that must eventually succeed.
const RETRY: Duration = Duration::from_millis(50);

/// The parameters of the workload.
#[derive(Debug, Clone)]
pub struct EtcdShape {
    /// The prefix of the workload's keys. Nothing else may write under it.
    pub prefix: String,
    /// The number of client tasks.
    pub clients: usize,
    /// The number of watcher tasks.
    pub watchers: usize,
    /// The number of tasks that hold one lease after another.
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
    from: i64,
    began: Instant,
    stop: CancellationToken,
    until: watch::Sender<Option<i64>>,
    clients: JoinSet<Vec<Call>>,
    watchers: JoinSet<Vec<Watched>>,
    leasers: JoinSet<Leases>,
    answered: Arc<AtomicU64>,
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
        judge(&self.record)
    }

    /// Runs the linearizability search, which ignores revisions, on each register key.
    #[must_use]
    pub fn verdicts(&self, steps_max: usize) -> Vec<(String, Verdict)> {
        let registers = (0..mix::REGISTERS).map(|number| mix::register(&self.prefix, number));
        let checked = registers.map(|key| {
            let operations = operations_of(&self.record.calls, &key);
            let verdict = check(&operations, steps_max);
            (String::from_utf8_lossy(&key).into_owned(), verdict)
        });
        checked.collect()
    }
}

impl EtcdLoad {
    /// Starts the workload on the cluster at `seeds`.
    ///
    /// # Errors
    /// [`KitError::Waited`] when the cluster takes no write within `patience`.
    pub async fn start(seeds: &[String], shape: EtcdShape, patience: Duration) -> Result<Self, KitError> {
        Self::start_over(Arc::new(Tcp), seeds, shape, patience).await
    }

    /// Like [`start`](Self::start), but connects through `network`.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn start_over(
        network: Arc<dyn Network>,
        seeds: &[String],
        shape: EtcdShape,
        patience: Duration,
    ) -> Result<Self, KitError> {
        let seeds = &Seeds {
            addresses: seeds.to_vec(),
            network,
        };
        let put = Request::RequestPut(PutRequest {
            key: format!("before/{}", shape.prefix).into(),
            ..Default::default()
        });
        let floor = revision_of(&call_until_success(seeds, &put, Instant::now(), patience).await?);
        let (began, stop, answered) = (Instant::now(), CancellationToken::new(), Arc::default());
        let (until, end_revision) = watch::channel(None);
        let (mut clients, mut watchers, mut leasers) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
        for number in 0..shape.clients {
            let actor = Actor {
                link: Link::new(seeds, number),
                mix: Mix::new(&shape.prefix, number, shape.seed, floor + 1),
                began,
                pause: shape.pause,
                // The first client compacts the revisions from before the workload.
                compact: (number == 0).then_some(floor),
                answered: Arc::clone(&answered),
            };
            clients.spawn(actor.run(stop.clone()));
        }
        for number in 0..shape.watchers {
            let watcher = Watcher::new(
                Link::new(seeds, number),
                watch_request(&shape.prefix, number),
                floor + 1,
            );
            watchers.spawn(watcher.run(end_revision.clone()));
        }
        for number in 0..shape.leases {
            let leaser = Leaser::new(Link::new(seeds, number), &shape, number);
            leasers.spawn(leaser.run(stop.clone()));
        }
        Ok(Self {
            seeds: seeds.clone(),
            prefix: shape.prefix,
            from: floor + 1,
            began,
            stop,
            until,
            clients,
            watchers,
            leasers,
            answered,
        })
    }

    /// Returns the number of successful calls so far.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Waits until `calls` more calls have succeeded.
    ///
    /// # Errors
    /// [`KitError::Waited`] when it takes longer than `patience`.
    pub async fn progress(&self, calls: u64, patience: Duration) -> Result<(), KitError> {
        let from = self.answered();
        let waiting = async {
            while self.answered() < from + calls {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(patience, waiting).await.map_err(|_| {
            let last = format!("only {} succeeded", self.answered() - from);
            KitError::waited(format!("{calls} more etcd calls have succeeded"), patience, last)
        })
    }

    /// Stops the workload, waits until every watch has caught up, and reads the history.
    ///
    /// # Errors
    /// [`KitError`] when the cluster does not answer, or a watch does not deliver.
    pub async fn finish(mut self, patience: Duration) -> Result<EtcdRecorded, KitError> {
        self.stop.cancel();
        let mut record = KeysRecord::default();
        while let Some(calls) = self.clients.join_next().await {
            record.calls.extend(calls.map_err(failed)?);
        }
        let mut leases = Leases::default();
        while let Some(held) = self.leasers.join_next().await {
            leases.add(held.map_err(failed)?);
        }
        let everything = Request::RequestRange(RangeRequest {
            key: format!("{}/", self.prefix).into(),
            range_end: format!("{}0", self.prefix).into(),
            ..Default::default()
        });
        let last = call_until_success(&self.seeds, &everything, self.began, patience).await?;
        record.end = revision_of(&last);
        record.calls.push(last);

        // An extra watcher reads the history. It is not among the watchers that are checked against it.
        let (key, number) = (watch_request(&self.prefix, 0), self.watchers.len());
        let reader = Watcher::new(Link::new(&self.seeds, number), key, self.from);
        // Sending fails only if all watcher tasks have failed, which is reported below.
        let _ = self.until.send(Some(record.end));
        let reading = timeout(patience, reader.run(self.until.subscribe())).await;
        let read = reading
            .map_err(|_| KitError::waited("the history was read", patience, "the watch did not catch up"))?;
        let events = read.into_iter().flat_map(|watched| watched.responses);
        let events = events.flat_map(|response| response.events);
        record.history = events
            .filter(|event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision <= record.end))
            .collect();
        while !self.watchers.is_empty() {
            let joined = timeout(patience, self.watchers.join_next()).await;
            let late = |_| {
                let last = format!("{} watches are behind", self.watchers.len());
                KitError::waited(
                    format!("all watches have reached revision {}", record.end),
                    patience,
                    last,
                )
            };
            if let Some(watches) = joined.map_err(late)? {
                record.watches.extend(watches.map_err(failed)?);
            }
        }
        Ok(EtcdRecorded {
            record,
            leases,
            prefix: self.prefix,
        })
    }
}

fn failed(error: tokio::task::JoinError) -> KitError {
    KitError::Watch(format!("a task of the load failed: {error}"))
}

fn revision_of(call: &Call) -> i64 {
    match &call.told {
        Told::Answered(response) => header(response).map_or(0, |header| header.revision),
        Told::NotExecuted(_) | Told::Unknown(_) | Told::Refused(_) => 0,
    }
}

/// Retries until the call succeeds. The request must be safe to execute twice.
async fn call_until_success(
    seeds: &Seeds,
    request: &Request,
    began: Instant,
    patience: Duration,
) -> Result<Call, KitError> {
    let mut link = Link::new(seeds, 0);
    let mut last = "no connection".to_owned();
    let calling = async {
        loop {
            if let Some(channel) = link.channel().await {
                let call = actor::call(KvClient::new(channel), request.clone(), began).await;
                match &call.told {
                    Told::Answered(_) => return call,
                    Told::NotExecuted(why) | Told::Unknown(why) | Told::Refused(why) => last.clone_from(why),
                }
                link.switch_replica();
            }
            sleep(RETRY).await;
        }
    };
    let called = timeout(patience, calling).await;
    called.map_err(|_| KitError::waited("an etcd call succeeds", patience, last))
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
            key: mix::register(prefix, 0),
            range_end: Bytes::new(),
            prev_kv: false,
            ..all
        },
        _ => all,
    }
}
