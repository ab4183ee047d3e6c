//! Builds the JSON document of the web console: the cluster status as this replica and its peers report it.
//!
//! The document is built only while a browser waits for it, at most once a second, and all browsers share it.
//! Its size does not grow with the catalog or the workers. Nothing here writes to the log or needs a leader,
//! and all of it runs on the runtime that serves clients.

mod collect;
mod document;
mod elected_roles;
mod history;
mod link;
mod pool_page;
mod pools;
pub(crate) mod report;
mod table_sizes;
mod warnings;
mod workers;

use std::sync::Arc;

use hyper::body::Bytes;
use prost::Message;
use quorate_replica::Replica;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::environment::{Environment, PoolListings, SessionStreamLookup};
use crate::limits::{CONSOLE_REFRESH_INTERVAL, CONSOLE_VIEWERS_MAX};
use crate::metrics::MeteredRoutes;
use collect::Collector;
use history::{Counters, DurationBuckets, SAMPLE_INTERVAL};
use pool_page::PoolPages;
use report::Reporter;
use table_sizes::TableSizes;

/// The maximum number of queued report requests from peers. Each peer has at most one in flight.
const REPORT_QUEUE_CAPACITY: usize = 16;

pub(crate) struct ConsoleSources {
    pub(crate) replica: Replica,
    pub(crate) routes: MeteredRoutes,
    pub(crate) session_stream_lookup: SessionStreamLookup,
    pub(crate) pool_listings: Arc<dyn PoolListings>,
    pub(crate) environment: Arc<Environment>,
    /// The socket address of the HTTP port.
    pub(crate) listener: Option<String>,
}

/// A handle for fetching the console's documents. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Console {
    pub(crate) documents: Documents,
    pub(crate) pool_pages: Arc<PoolPages>,
}

#[derive(Clone)]
pub(crate) struct Documents {
    readers: Arc<Semaphore>,
    refresh_requested: Arc<Notify>,
    latest: watch::Receiver<Editions>,
}

/// One document, as each kind of reader gets it.
#[derive(Default)]
struct Editions {
    for_anyone: Bytes,
    for_viewer: Bytes,
}

impl Console {
    /// Returns the console and its task, which never ends. The task runs even without an HTTP port, because
    /// the peers' consoles need this replica's report.
    pub(crate) fn new(sources: ConsoleSources) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (publish, latest) = watch::channel(Editions::default());
        let refresh_requested = Arc::new(Notify::new());
        let console = Self {
            documents: Documents {
                readers: Arc::new(Semaphore::new(CONSOLE_VIEWERS_MAX)),
                refresh_requested: Arc::clone(&refresh_requested),
                latest,
            },
            pool_pages: Arc::new(PoolPages {
                replica: sources.replica.clone(),
                listings: Arc::clone(&sources.pool_listings),
                environment: Arc::clone(&sources.environment),
                searching: tokio::sync::Mutex::default(),
            }),
        };
        let (request_sender, request_receiver) = mpsc::channel(REPORT_QUEUE_CAPACITY);
        sources.replica.serve_reports(request_sender);
        let task = async move {
            let reporter = Reporter {
                replica: sources.replica.clone(),
                session_stream_lookup: &sources.session_stream_lookup,
                program: &sources.environment.program,
                history: parking_lot::Mutex::default(),
                listener: sources.listener.as_deref(),
            };
            let table_sizes = TableSizes::default();
            tokio::join!(
                sample(&sources, &reporter),
                record_leader_changes(&reporter),
                respond_to_peers(&reporter, request_receiver),
                table_sizes.measure_on_request(&sources.replica),
                refresh(&sources, &reporter, &table_sizes, &refresh_requested, &publish),
            );
        };
        (console, Box::pin(task))
    }
}

impl Documents {
    /// Waits for the next document, so that a client cannot poll faster than documents are built.
    pub(crate) async fn next(&self, is_viewer: bool) -> Result<Bytes, &'static str> {
        let _reader = self
            .readers
            .try_acquire()
            .map_err(|_| "too many consoles are open on this replica")?;
        let mut latest = self.latest.clone();
        latest.mark_unchanged();
        self.refresh_requested.notify_one();
        latest.changed().await.map_err(|_| "this replica is stopping")?;
        let editions = latest.borrow();
        Ok(match is_viewer {
            true => editions.for_viewer.clone(),
            false => editions.for_anyone.clone(),
        })
    }
}

async fn sample(sources: &ConsoleSources, reporter: &Reporter<'_>) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let image = sources.replica.stale_image().ok();
        let is_leader = sources.replica.leadership().borrow().is_me;
        let counters = Counters {
            taken_at: Instant::now(),
            requests: DurationBuckets::sum(sources.routes.request_times()),
            flushes: DurationBuckets::sum([(sources.environment.flush_times)()]),
            applied: image.and_then(|image| image.applied_index()).map(|index| index.0),
            is_leader,
        };
        reporter.history().sample(counters);
    }
}

async fn record_leader_changes(reporter: &Reporter<'_>) {
    let mut changes = reporter.replica.leader_changes();
    loop {
        let change = changes.borrow_and_update().clone();
        if let Some(change) = change {
            let local_node = reporter.replica.identity().map(|(_, node)| node);
            reporter.history().record_change(change, local_node);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn respond_to_peers(reporter: &Reporter<'_>, mut requests: mpsc::Receiver<oneshot::Sender<Vec<u8>>>) {
    while let Some(respond) = requests.recv().await {
        let _ = respond.send(reporter.report().encode_to_vec());
    }
}

async fn refresh(
    sources: &ConsoleSources,
    reporter: &Reporter<'_>,
    table_sizes: &TableSizes,
    refresh_requested: &Notify,
    publish: &watch::Sender<Editions>,
) {
    let mut collector = Collector::default();
    loop {
        refresh_requested.notified().await;
        let next = Instant::now() + CONSOLE_REFRESH_INTERVAL;
        table_sizes.request();
        let collected = collector.collect(reporter).await;
        let image = sources.replica.stale_image().ok();
        let now_ms = sources.environment.clock.unix_ms();
        let edition = |hides_names| {
            let mut document = document::build(&collected, image.clone(), now_ms, hides_names);
            document["tables"] = table_sizes.json(hides_names);
            document["has_login"] = sources.environment.logins.is_some().into();
            Bytes::from(document.to_string())
        };
        let for_viewer = edition(false);
        let for_anyone = match sources.environment.hides_names(image.as_ref()) {
            true => edition(true),
            false => for_viewer.clone(),
        };
        publish.send_replace(Editions {
            for_anyone,
            for_viewer,
        });
        sleep_until(next).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future};

    use super::*;

    #[tokio::test]
    async fn readers_share_the_next_document_and_their_number_is_bounded() {
        let (publish, latest) = watch::channel(Editions::default());
        let documents = Documents {
            readers: Arc::new(Semaphore::new(2)),
            refresh_requested: Arc::default(),
            latest,
        };
        let mut both = Box::pin(future::join(documents.next(false), documents.next(true)));
        assert!((&mut both).now_or_never().is_none(), "both readers wait");
        assert!(documents.refresh_requested.notified().now_or_never().is_some());
        assert!(documents.next(false).await.unwrap_err().contains("too many"));

        publish.send_replace(Editions {
            for_anyone: "nameless".into(),
            for_viewer: "named".into(),
        });
        assert_eq!(both.await, (Ok("nameless".into()), Ok("named".into())));

        assert!(
            documents.next(false).now_or_never().is_none(),
            "a reader waits for a new document"
        );
        drop(publish);
        assert!(documents.next(false).await.unwrap_err().contains("stopping"));
    }
}
