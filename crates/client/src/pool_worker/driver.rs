//! Connects a pool worker's runs with its sessions, and ends them: rules 5 and 7 of pool.proto.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::connection::{Connection, Event};
use super::deadline::{DEADLINE_HEADER, after_renewal};
use super::monitor::PoolWorkerMonitor;
use super::opener::Opener;
use super::runs::Runs;
use crate::core::Core;
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::timers::keepalive;

/// Slows down two processes with one name, which keep fencing each other.
const REJOIN_DELAY: Duration = Duration::from_secs(1);

/// What the application wants the worker to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Work,
    Drain,
    Close,
}

pub(super) struct Driver {
    pub(super) core: Arc<Core>,
    /// Keeps the client open until a dropped worker's runs have ended, because closed connections look like a crash.
    pub(super) client: Option<Handle>,
    pub(super) open: v1::OpenPoolSession,
    pub(super) metadata: MetadataMap,
    pub(super) runs: Runs,
    pub(super) exits_if_stuck: bool,
    pub(super) monitor: PoolWorkerMonitor,
    /// Closed once the worker is dropped.
    pub(super) goal: watch::Receiver<Goal>,
    /// The last error, until the first session is open.
    pub(super) joined: watch::Sender<Result<(), String>>,
    pub(super) requests: Option<mpsc::UnboundedSender<Option<RequestKind>>>,
    /// Whether the leader has permitted a batch of item reports on that stream.
    pub(super) may_send_batch: bool,
    /// Set once the worker is closing: the number of runs that it cancelled for that.
    pub(super) cancelled: Option<usize>,
}

impl Driver {
    /// Returns the number of items that were not handed over.
    pub(super) async fn run(mut self) -> Result<usize, Error> {
        loop {
            let ended = self.run_session().await;
            let cancelled = self.cancelled.unwrap_or(self.runs.tasks().running());
            let ended = self.runs.clear_lost().await.and(ended);
            if self.exits_if_stuck && matches!(ended, Err(Error::StopTimeout { .. })) {
                self.runs.tasks().exit_unless_ended();
            }
            self.requests = None;
            let (pool, name) = (&self.open.pool, &self.open.name);
            ended.inspect_err(|error| tracing::warn!(pool, name, %error, "a pool worker has stopped"))?;
            if timeout(REJOIN_DELAY, self.goal.wait_for(|goal| *goal != Goal::Work))
                .await
                .is_ok()
            {
                return Ok(cancelled);
            }
            tracing::warn!(
                pool,
                name,
                "the session expired, or another worker has this name; joining again"
            );
        }
    }

    fn keeps_deadline(&self) -> bool {
        self.metadata.contains_key(DEADLINE_HEADER)
    }

    async fn run_session(&mut self) -> Result<(), Error> {
        let (sender, mut events) = mpsc::unbounded_channel();
        let opener = Opener {
            open: self.open.clone(),
            metadata: self.metadata.clone(),
            joined: self.joined.clone(),
        };
        let connection = Connection::new(&self.open, sender, self.monitor.clone());
        // The connection also runs while the worker waits for its handlers.
        let mut connection = tokio::spawn(connection.run(Arc::clone(&self.core.topology), opener));
        let mut goal = self.goal.clone();
        let dropped = async move { while goal.changed().await.is_ok() {} };
        let mailboxes = self.runs.mailboxes().clone();
        let serve = async {
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = self.goal.changed() => self.pursue_goal().await?,
                    report = self.runs.next_report() => self.send(RequestKind::Report(report?)),
                    Some(event) = events.recv() => self.on_event(event).await?,
                    reports = mailboxes.next_batch(), if self.may_send_batch => {
                        self.may_send_batch = false;
                        self.send(RequestKind::ItemReports(v1::ItemReports { reports }));
                    }
                }
            }
        };
        let ended: Result<(), Error> = tokio::select! {
            biased;
            () = dropped => Ok(()),
            failed = serve => failed,
            ended = &mut connection => return ended.unwrap_or_else(|_| Err(Error::closed(Outcome::Unknown))),
        };
        // The runs must end first, because the leader takes an abandoned session for a crash.
        let ended = self.runs.clear_lost().await.and(ended);
        drop(self.client.take());
        events.close();
        let _ = connection.await;
        ended
    }

    async fn on_event(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Opened { requests, digest } => {
                self.requests = Some(requests);
                self.may_send_batch = false;
                self.runs.mailboxes().make_all_due();
                let _ = self.joined.send_replace(Ok(()));
                self.runs
                    .reports(digest)
                    .for_each(|report| self.send(RequestKind::Report(report)));
                self.pursue_goal().await?;
            }
            Event::Renewed(sent_at) if self.keeps_deadline() => {
                let ttl = Duration::from_millis(self.open.ttl_ms);
                self.runs.set_deadline(after_renewal(sent_at, ttl));
                if sent_at.elapsed() < keepalive(ttl) {
                    self.runs.ramp.on_timely_renewal();
                }
            }
            Event::Order(order) if self.cancelled.is_none() => {
                if let Some(report) = self.runs.on_order(order) {
                    self.send(RequestKind::Report(report));
                }
            }
            Event::ItemReportsWanted => self.may_send_batch = true,
            Event::Drained if *self.goal.borrow() == Goal::Drain => self.close().await?,
            Event::Renewed(_) | Event::Order(_) | Event::Drained => {}
        }
        Ok(())
    }

    async fn pursue_goal(&mut self) -> Result<(), Error> {
        let goal = *self.goal.borrow();
        match goal {
            Goal::Work => {}
            Goal::Drain if self.cancelled.is_none() => self.send(RequestKind::Drain(v1::DrainPoolSession {})),
            Goal::Drain | Goal::Close => self.close().await?,
        }
        Ok(())
    }

    /// `close` releases all items, so it is not sent while one is stuck.
    async fn close(&mut self) -> Result<(), Error> {
        self.cancelled.get_or_insert(self.runs.tasks().running());
        for report in self.runs.stop_all().await? {
            self.send(RequestKind::Report(report));
        }
        self.send(RequestKind::Close(v1::CloseSession {}));
        Ok(())
    }

    /// A request that is lost with its stream is repeated on the next one.
    fn send(&self, request: RequestKind) {
        if let Some(requests) = &self.requests {
            let _ = requests.send(Some(request));
        }
    }
}
