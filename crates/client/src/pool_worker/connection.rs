//! Keeps one session of a pool worker alive, and passes its orders on: rule 1 of pool.proto.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, sleep_until};

use super::deadline::after_renewal;
use super::monitor::PoolWorkerMonitor;
use super::opener::{Opener, PoolStream, SessionEnd, StreamEnd, receive};
use crate::call::{AttemptResult, Router, Target};
use crate::session::{SilenceTimer, abandon, is_urgent};
use crate::timers::keepalive;
use crate::topology::Topology;

pub(super) enum Event {
    /// A new stream is open, and takes these requests.
    Opened {
        requests: UnboundedSender<Option<RequestKind>>,
        digest: Option<u64>,
    },
    /// The leader has renewed the session for a request that was sent at this time.
    Renewed(Instant),
    Order(v1::RunOrder),
    ItemReportsWanted,
    Drained,
}

pub(super) struct Connection {
    ttl: Duration,
    events: UnboundedSender<Event>,
    monitor: PoolWorkerMonitor,
    timer: SilenceTimer,
    deadline: Option<Instant>,
}

impl Connection {
    pub(super) fn new(
        open: &v1::OpenPoolSession,
        events: UnboundedSender<Event>,
        monitor: PoolWorkerMonitor,
    ) -> Self {
        let ttl = Duration::from_millis(open.ttl_ms);
        Self {
            ttl,
            events,
            monitor,
            timer: SilenceTimer::new(ttl),
            deadline: None,
        }
    }

    /// Opens a session, and keeps it until it ends or the receiver of the events is dropped.
    pub(super) async fn run(mut self, topology: Arc<Topology>, opener: Opener) -> SessionEnd {
        let (events, mut stream) = (self.events.clone(), None);
        tokio::select! {
            biased;
            () = events.closed() => {}
            Err(end) = self.keep_session(&topology, opener, &mut stream) => return end,
        }
        if let Some(mut stream) = stream {
            let send_empty = || drop(stream.requests.send(None));
            abandon(&topology, &mut stream.responses, send_empty).await;
        }
        Ok(())
    }

    /// Each stream stays in `slot` until the next is open, so that a dropped worker can still say goodbye on it.
    async fn keep_session(
        &mut self,
        topology: &Topology,
        mut opener: Opener,
        slot: &mut Option<PoolStream>,
    ) -> Result<Infallible, SessionEnd> {
        let mut router = Router::new(topology, Target::Leader)
            .with_longer_pause()
            .urgent(is_urgent(self.ttl));
        let mut next = opener.open(topology, &mut router, None, Duration::ZERO).await?;
        let monitor = self.monitor.clone();
        loop {
            let stream = slot.insert(next);
            let route = stream.route.clone();
            let connected = monitor.mark_connected();
            self.timer.on_opened(stream.sent_at);
            self.hurry_if_urgent(topology);
            self.on_renewed(topology, stream.sent_at);
            self.emit(Event::Opened {
                requests: stream.requests.clone(),
                digest: stream.digest,
            });
            let served = router.run_attempt(&route, self.serve(topology, stream)).await;
            drop(connected);
            if let AttemptResult::Completed(Err(end)) = served {
                opener.on_end(topology, &mut router, &route, end).await?;
            }
            next = opener
                .open(topology, &mut router, Some(&route), stream.resume_within)
                .await?;
        }
    }

    /// Returns `Ok` when the stream is still open, but needs a replacement.
    async fn serve(&mut self, topology: &Topology, stream: &mut PoolStream) -> Result<(), StreamEnd> {
        loop {
            tokio::select! {
                biased;
                () = sleep_until(stream.sent_at + keepalive(self.ttl)) => {
                    stream.sent_at = Instant::now();
                    self.timer.on_keepalive_sent();
                    self.hurry_if_urgent(topology);
                    let _ = stream.requests.send(Some(RequestKind::KeepAlive(v1::KeepAlive {})));
                }
                response = receive(&mut stream.responses) => self.on_response(topology, stream, response?),
                () = self.timer.needs_replacement(topology, &stream.route) => return Ok(()),
            }
        }
    }

    fn hurry_if_urgent(&self, topology: &Topology) {
        if is_urgent(self.ttl) {
            topology.hurry();
        }
    }

    fn on_response(&mut self, topology: &Topology, stream: &mut PoolStream, response: Option<ResponseKind>) {
        self.timer.on_message();
        match response {
            Some(ResponseKind::KeptAlive(kept)) => {
                stream.resume_within = Duration::from_millis(kept.resume_within_ms);
                if let Some(sent_at) = self.timer.on_kept_alive() {
                    self.on_renewed(topology, sent_at);
                }
            }
            Some(ResponseKind::Order(order)) => self.emit(Event::Order(order)),
            Some(ResponseKind::Orders(batch)) => {
                for order in batch.orders {
                    self.emit(Event::Order(order));
                }
            }
            Some(ResponseKind::ItemReportsWanted(_)) => self.emit(Event::ItemReportsWanted),
            Some(ResponseKind::Drained(_)) => self.emit(Event::Drained),
            Some(ResponseKind::Opened(_) | ResponseKind::Closed(_)) | None => {}
        }
    }

    fn on_renewed(&mut self, topology: &Topology, sent_at: Instant) {
        // A slow renewal shows an overload, which haste would only add to.
        if sent_at.elapsed() < keepalive(self.ttl) {
            let deadline = after_renewal(sent_at, self.ttl);
            topology
                .pace
                .move_deadline(self.deadline.replace(deadline), deadline);
        }
        self.emit(Event::Renewed(sent_at));
    }

    fn emit(&self, event: Event) {
        let _ = self.events.send(event);
    }
}
