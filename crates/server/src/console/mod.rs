//! Builds the JSON document of the web console: the cluster status as this replica and its peers report it.
//!
//! The document is built only while a browser waits for it, at most once a second, and all browsers share it.
//! Its size does not grow with the catalog or the workers. Nothing here writes to the log or needs a leader,
//! and all of it runs on the runtime that serves clients.

mod collect;
mod document;
mod history;
mod report;
mod roles;
mod warnings;
mod workers;

use std::sync::{Arc, Mutex};

use hyper::body::Bytes;
use prost::Message;
use quorate_replica::Replica;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::environment::{Environment, HasSessionStream};
use crate::limits::{CONSOLE_REFRESH_INTERVAL, CONSOLE_VIEWERS_MAX};
use crate::metrics::MeteredRoutes;
use collect::Collector;
use history::{Counters, Durations, SAMPLE_INTERVAL};
use report::Reporter;

/// The maximum number of queued report requests from peers. Each peer has at most one in flight.
const REPORT_QUEUE: usize = 16;

pub(crate) struct Sources {
    pub(crate) replica: Replica,
    pub(crate) routes: MeteredRoutes,
    pub(crate) has_session_stream: HasSessionStream,
    pub(crate) environment: Arc<Environment>,
}

/// A handle for fetching the console's document. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Console {
    viewers: Arc<Semaphore>,
    demand: Arc<Notify>,
    documents: watch::Receiver<Bytes>,
}

impl Console {
    /// Returns the console and its task, which never ends. The task runs even without an HTTP port, because
    /// the peers' consoles need this replica's report.
    pub(crate) fn new(sources: Sources) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (publish, documents) = watch::channel(Bytes::new());
        let demand = Arc::new(Notify::new());
        let console = Self {
            viewers: Arc::new(Semaphore::new(CONSOLE_VIEWERS_MAX)),
            demand: Arc::clone(&demand),
            documents,
        };
        let (requests, requested) = mpsc::channel(REPORT_QUEUE);
        sources.replica.serve_reports(requests);
        let task = async move {
            let reporter = Reporter {
                replica: sources.replica.clone(),
                has_session_stream: &sources.has_session_stream,
                history: Mutex::default(),
            };
            tokio::join!(
                sample(&sources, &reporter),
                record_leader_changes(&reporter),
                respond_to_peers(&reporter, requested),
                refresh(&sources, &reporter, &demand, &publish),
            );
        };
        (console, Box::pin(task))
    }

    /// Waits for the next document, so that a client cannot poll faster than documents are built.
    pub(crate) async fn next_document(&self) -> Result<Bytes, &'static str> {
        let _viewer = self
            .viewers
            .try_acquire()
            .map_err(|_| "too many consoles are open on this replica")?;
        let mut documents = self.documents.clone();
        documents.mark_unchanged();
        self.demand.notify_one();
        documents
            .changed()
            .await
            .map_err(|_| "this replica is stopping")?;
        let document = documents.borrow().clone();
        Ok(document)
    }
}

async fn sample(sources: &Sources, reporter: &Reporter<'_>) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let image = sources.replica.stale_image().ok();
        let is_leader = sources.replica.leadership().borrow().is_me;
        let counters = Counters {
            at: Instant::now(),
            requests: Durations::sum(sources.routes.request_times()),
            flushes: Durations::sum([(sources.environment.flush_times)()]),
            applied: image.and_then(|image| image.position()).map(|index| index.0),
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
            let me = reporter.replica.identity().map(|(_, node)| node);
            reporter.history().record_change(change, me);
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
    sources: &Sources,
    reporter: &Reporter<'_>,
    demand: &Notify,
    publish: &watch::Sender<Bytes>,
) {
    let mut collector = Collector::default();
    loop {
        demand.notified().await;
        let next = Instant::now() + CONSOLE_REFRESH_INTERVAL;
        let collected = collector.collect(reporter).await;
        let image = sources.replica.stale_image().ok();
        let now_ms = sources.environment.clock.unix_ms();
        let hides_names = sources.environment.clients_authenticate;
        let document = document::build(&collected, image, now_ms, hides_names);
        publish.send_replace(document.to_string().into());
        sleep_until(next).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future};

    use super::*;

    #[tokio::test]
    async fn viewers_share_the_next_document_and_their_number_is_bounded() {
        let (publish, documents) = watch::channel(Bytes::from_static(b"old"));
        let console = Console {
            viewers: Arc::new(Semaphore::new(2)),
            demand: Arc::default(),
            documents,
        };
        let mut both = Box::pin(future::join(console.next_document(), console.next_document()));
        assert!((&mut both).now_or_never().is_none(), "both viewers wait");
        assert!(console.demand.notified().now_or_never().is_some());
        assert!(console.next_document().await.unwrap_err().contains("too many"));

        let new = Bytes::from_static(b"new");
        publish.send_replace(new.clone());
        assert_eq!(both.await, (Ok(new.clone()), Ok(new)));

        assert!(
            console.next_document().now_or_never().is_none(),
            "a viewer waits for a new document"
        );
        drop(publish);
        assert!(console.next_document().await.unwrap_err().contains("stopping"));
    }
}
