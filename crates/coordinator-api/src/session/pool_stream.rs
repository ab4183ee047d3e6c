//! Serves one `Pools.JoinPool` call. pool.proto has the protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::{Stream, stream};
use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_api::v1::run_order::Action;
use quorate_api::v1::session_closed::Why;
use quorate_coordinator::{CoordinatorReply, LeaseId, POOL_WORKER_KIND, PoolChange, PoolView, WorkCommand};
use quorate_host::Connection;
use quorate_machine::{Reply, StateImage};
use quorate_server::status_message::millis;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;
use quorate_types::{Epoch, Revision};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use super::crashes::CrashDetector;
use super::item_reports::ItemReports;
use super::lifecycle::{
    ATTEMPT_TIMEOUT, FIRST_REQUEST_TIMEOUT, SessionGuard, StreamEnd, close, closed, leader_changed, renew,
    shutdown_message,
};
use super::order_window::OrderWindow;
use super::pending_updates::Subscription;
use super::pool_orders::PoolOrders;
use super::probes::Probes;
use super::registry::StreamRegistry;
use super::requests::Requests;
use crate::context::ServiceContext;
use crate::convert::session::OpenRequest;
use crate::convert::{Malformed, pool};
use crate::permission_check::PermissionCheck;
use crate::reports::Reports;
use crate::status;

/// So many orders or commits may follow a keepalive before the next request is read. On a busy leader, the next
/// keepalive is always waiting by then, and would keep them back for ever.
const STEPS_PER_KEEPALIVE: usize = 16;
const MISSED_DEADLINE: &str = "the worker missed its deadline: it was blocked, paused or cut off";

pub(crate) struct PoolStream {
    /// In their stored form, as capacities.
    pub(crate) labels: Vec<(String, u64)>,
    pub(crate) zone: String,
    pub(crate) permission: PermissionCheck,
    pub(crate) requests: Requests<v1::JoinPoolRequest>,
    pub(crate) window: OrderWindow,
    pub(crate) takes_digest: bool,
    pub(crate) has_reports_and_values: bool,
    pub(crate) connection: Option<Connection>,
    pub(crate) context: ServiceContext,
    pub(crate) registry: Arc<StreamRegistry>,
    pub(crate) crashes: Arc<CrashDetector>,
    pub(crate) reports: Arc<Reports>,
}

struct Joined {
    guard: SessionGuard,
    updates: Subscription,
    orders: PoolOrders,
    item_reports: ItemReports,
    probes: Probes,
    takes_batches: bool,
    /// Responses that are sent before all others: `opened` after the digest, or further `kept_alive`s.
    queued: Vec<ResponseKind>,
    /// What is left of [`STEPS_PER_KEEPALIVE`].
    steps_before_request: usize,
}

impl PoolStream {
    pub(crate) fn responses(self) -> impl Stream<Item = Result<v1::JoinPoolResponse, Status>> {
        // Without the box, the future would have room for several copies of the state.
        stream::unfold(Some(Box::new((self, None))), |state| async move {
            let mut state = state?;
            let (stream, joined) = &mut *state;
            let response = |kind| v1::JoinPoolResponse { kind: Some(kind) };
            Some(match stream.next(joined).await {
                Ok(kind) => (Ok(response(kind)), Some(state)),
                Err(end) => {
                    if let Some(joined) = joined {
                        joined.guard.ended_cleanly = end.is_ok();
                    }
                    (end.map(ResponseKind::Closed).map(response), None)
                }
            })
        })
    }

    /// Each idle worker has one of these futures, so the large ones within it are boxed.
    async fn next(&mut self, joined: &mut Option<Joined>) -> Result<ResponseKind, StreamEnd> {
        let context = self.context.clone();
        let Some(joined) = joined else {
            return tokio::select! {
                biased;
                opened = Box::pin(self.open(joined)) => opened,
                status = context.wait_for_stream_end() => Err(Err(status)),
            };
        };
        if let Some(response) = joined.queued.pop() {
            return Ok(response);
        }
        let term_of_reports = joined.item_reports.term();
        tokio::select! {
            biased;
            hint = context.wait_for_other_leader() => Err(Ok(leader_changed(Some(hint)))),
            // Reports count only in their term, and the worker sends them again on a new stream.
            () = context.wait_for_reelection(term_of_reports) => Err(Ok(leader_changed(None))),
            () = context.shutdown_token().cancelled() => Err(Ok(shutdown_message(&context))),
            response = self.serve(joined) => response,
        }
    }

    fn client(&self) -> Option<SocketAddr> {
        self.connection.as_ref()?.remote()
    }

    async fn open(&mut self, joined: &mut Option<Joined>) -> Result<ResponseKind, StreamEnd> {
        let open = match timeout(FIRST_REQUEST_TIMEOUT, self.receive()).await {
            Ok(Ok(Some(RequestKind::Open(open)))) => open,
            Ok(Ok(None)) => return Err(malformed(Malformed::missing("kind"))),
            Ok(Ok(Some(_))) => return Err(malformed(Malformed::new("open", "must be the first request"))),
            Ok(Err(end)) => return Err(end),
            Err(_) => return Err(Err(Status::deadline_exceeded("`open` was not received in time"))),
        };
        let (resumed, deadline) = (open.session_id != 0, Instant::now() + ATTEMPT_TIMEOUT);
        let (named_pool, takes_batches) = (open.pool.clone(), open.takes_batches);
        let (id, epoch) = self.session_for(open, deadline).await.map_err(Err)?;
        if resumed {
            self.check_resume(id, &named_pool, deadline).await?;
        }
        let renewed = renew(&self.context, id, epoch, Some(deadline))
            .await
            .map_err(Err)?;
        let grant = renewed.map_err(|_| fenced())?;
        // The state is read after the registration, so that the session's end cannot be missed.
        let registration = self.registry.register(id, epoch, self.client());
        self.crashes.on_stream_opened(id);
        let pool = self.pool(id)?;
        let session = pool.session(id).ok_or_else(fenced)?;
        let joined = joined.insert(Joined {
            queued: Vec::new(),
            steps_before_request: 0,
            takes_batches,
            updates: registration
                .subscribe(session.worker_or_session_id(), Revision(0), pool.revision())
                .map_err(Err)?
                .without_revisions(),
            item_reports: ItemReports::new(
                Arc::clone(&self.reports),
                &pool,
                registration.stream_id,
                self.has_reports_and_values,
            ),
            probes: registration.accept_probes(),
            guard: SessionGuard {
                registration,
                connection: self.connection.clone(),
                notifier: None,
                context: self.context.clone(),
                crashes: Arc::clone(&self.crashes),
                ended_cleanly: false,
            },
            orders: PoolOrders::new(&pool, session)
                .with_window(self.window)
                .with_values(self.has_reports_and_values),
        });
        let opened = v1::SessionOpened {
            session_id: id.0,
            epoch: epoch.0,
            ttl_ms: millis(grant.ttl),
            resumed,
            resume_within_ms: millis(grant.resume_within),
        };
        if self.takes_digest
            && let Some(digest) = joined.orders.offer_digest(&pool)
        {
            joined.queued = vec![ResponseKind::Opened(opened)];
            return Ok(ResponseKind::Order(digest));
        }
        Ok(ResponseKind::Opened(opened))
    }

    async fn session_for(
        &mut self,
        open: v1::OpenPoolSession,
        deadline: Instant,
    ) -> Result<(LeaseId, Epoch), Status> {
        let request =
            pool::open_request(&open).map_err(|error| status::malformed(error.nested_in("open")))?;
        self.context.wait_for_start(deadline).await?;
        self.context.check_leader()?;
        let (mut worker, ttl_ms) = match request {
            OpenRequest::Resume { session, epoch } => return Ok((session, epoch)),
            OpenRequest::New { worker, ttl_ms } => (worker, ttl_ms),
        };
        worker.capacity.extend(self.labels.drain(..));
        worker.zone = std::mem::take(&mut self.zone);
        self.permission.require(&open.pool).await?;
        let namesake = (self.context.replica().stale_image().ok()).and_then(|image| {
            let old = image.pool(&open.pool)?.session_of(POOL_WORKER_KIND, &open.name)?;
            Some((old, image.feature_level()))
        });
        let mut stopped = None;
        if let Some((old, level)) = &namesake
            && old.is_awaited(*level)
            && !old.is_strict(*level)
            && self.crashes.has_stopped(old, &worker).await
        {
            stopped = Some(old.id);
        }
        let replacement =
            namesake.map(|(old, _)| self.registry.replacement(old, Some(&open.pool), self.client()));
        let join = PoolChange::Join {
            worker,
            ttl_ms,
            stopped,
        };
        let proposal = pool::proposal(open.pool, join).map_err(status::malformed)?;
        match self.context.propose(&proposal, deadline).await? {
            Reply::Coordinator(CoordinatorReply::SessionOpened {
                session,
                epoch,
                replaced,
            }) => {
                if let Some(replacement) = replaced.and(replacement) {
                    self.registry.log.log_replacement(&replacement);
                }
                Ok((session, epoch))
            }
            _ => Err(Status::internal("a join had the result of another command")),
        }
    }

    /// The session decides the pool, whichever one the request names. This precedes the renewal and the
    /// registration, which would keep another's session alive and displace its stream.
    async fn check_resume(
        &mut self,
        session: LeaseId,
        named: &str,
        deadline: Instant,
    ) -> Result<(), StreamEnd> {
        let pool_in = |image: &StateImage| Some(image.pool_of_session(session)?.name().to_owned());
        if let Some(pool) = self.context.find(pool_in, deadline).await.map_err(Err)? {
            match self.permission.require(&pool).await {
                Err(denial) if matches!(denial.code(), Code::PermissionDenied | Code::Unauthenticated) => {}
                checked => return checked.map_err(Err),
            }
        }
        // A session that the caller may not see gets the same response as one that does not exist.
        if !named.is_empty() {
            self.permission.require(named).await.map_err(Err)?;
        }
        Err(fenced())
    }

    async fn serve(&mut self, joined: &mut Joined) -> Result<ResponseKind, StreamEnd> {
        let (id, epoch) = (joined.orders.session.id, joined.orders.session.epoch);
        let context = self.context.clone();
        loop {
            consume_budget().await;
            if self.requests.is_committing() {
                let Some(outcome) = self.requests.outcome_or_keepalive(is_keepalive).await else {
                    // Reports may be waiting, so this does not show that the worker has sent them all.
                    return Box::pin(self.keep_alive(joined)).await;
                };
                outcome?.map_err(|_| fenced())?;
            }
            // Requests come first, so that a keepalive waits for few orders.
            let may_read = joined.steps_before_request == 0 || joined.orders.is_idle();
            joined.steps_before_request = if may_read {
                0
            } else {
                joined.steps_before_request - 1
            };
            let request = tokio::select! {
                biased;
                () = joined.guard.registration.session_ended.cancelled() => return Err(fenced()),
                Some(probe) = joined.probes.next(), if joined.orders.window.is_open() => {
                    joined.orders.window.on_sent();
                    return Ok(ResponseKind::Order(probe));
                }
                permit = joined.item_reports.next_permit(|| context.leadership().term) => {
                    return Ok(ResponseKind::ItemReportsWanted(permit));
                }
                request = self.receive(), if may_read && !joined.orders.is_full() => Some(request?),
                () = joined.updates.changed() => None,
                () = std::future::ready(()), if !joined.orders.is_idle() => None,
            };
            if let Some(update) = joined.updates.take() {
                let pool = self.pool(id)?;
                joined.item_reports.on_update(&pool, &update);
                joined.orders.on_update(&pool, update);
            }
            let response = if let Some(request) = request {
                self.on_request(joined, request).await?
            } else if std::mem::take(&mut joined.orders.must_reconnect) {
                let worker = joined.orders.session.worker_or_session_id();
                self.commit(id, PoolChange::Work(WorkCommand::Reconnect(worker)))?;
                None
            } else if let Some(reports) = joined.orders.take_reports() {
                self.commit(
                    id,
                    PoolChange::Report {
                        session: id,
                        epoch,
                        reports,
                    },
                )?;
                None
            } else {
                self.next_orders(joined)?
            };
            if let Some(response) = response {
                if matches!(response, ResponseKind::Order(_) | ResponseKind::Orders(_)) {
                    joined.orders.window.on_sent();
                }
                return Ok(response);
            }
        }
    }

    fn next_orders(&self, joined: &mut Joined) -> Result<Option<ResponseKind>, StreamEnd> {
        let pool = self.pool(joined.orders.session.id)?;
        let next = match joined.takes_batches {
            true => joined.orders.next_batch(&pool),
            false => joined.orders.next(&pool),
        };
        // A stream that replaces this one may read an older state, and its values would follow these.
        let may_set_values = || !self.has_reports_and_values || joined.guard.registration.is_current();
        Ok(next.filter(|response| !sets_value(response) || may_set_values()))
    }

    fn on_report(
        &self,
        joined: &mut Joined,
        pool: &PoolView,
        mut report: v1::RunReport,
    ) -> Result<(), StreamEnd> {
        if joined.orders.take_confirmation(pool, &report) {
            return Ok(());
        }
        if joined.orders.window.is_receipt(&report) {
            joined.orders.window.on_receipt(report.token);
            return Ok(());
        }
        pool::check_report(&report).map_err(malformed)?;
        joined.probes.on_report(&report);
        self.fail_if_overdue(pool, &joined.orders, &mut report);
        joined
            .item_reports
            .keep_last(pool, &joined.orders.session, &mut report);
        if let Some(work) = joined.orders.on_report(pool, report) {
            let worker = joined.orders.session.worker_or_session_id();
            // This fails only while the replica stops, which ends the stream.
            let _ = self.context.replica().record_progress(worker, [work]);
        }
        Ok(())
    }

    async fn on_request(
        &mut self,
        joined: &mut Joined,
        request: Option<RequestKind>,
    ) -> Result<Option<ResponseKind>, StreamEnd> {
        let Some(request) = request else {
            joined.guard.abandon();
            return Err(malformed(Malformed::missing("kind")));
        };
        let session = &joined.orders.session;
        let (id, epoch, worker) = (session.id, session.epoch, session.worker_or_session_id());
        match request {
            RequestKind::KeepAlive(_) => {
                // One renewal covers all that have piled up, so that a busy leader catches up.
                let further = self.requests.take_keepalives(is_keepalive);
                (0..=further).for_each(|_| joined.orders.on_keepalive());
                let kept_alive = Box::pin(self.keep_alive(joined)).await?;
                joined.queued = vec![kept_alive.clone(); further];
                joined.steps_before_request = STEPS_PER_KEEPALIVE;
                Ok(Some(kept_alive))
            }
            RequestKind::Report(report) => self.on_report(joined, &self.pool(id)?, report).map(|()| None),
            RequestKind::Reports(batch) => {
                if batch.reports.len() > REPORTS_PER_MESSAGE_MAX {
                    let rule = format!("has more than {REPORTS_PER_MESSAGE_MAX} entries");
                    return Err(malformed(Malformed::new("reports.reports", rule)));
                }
                let pool = self.pool(id)?;
                for report in batch.reports {
                    self.on_report(joined, &pool, report)?;
                }
                Ok(None)
            }
            RequestKind::ItemReports(batch) => {
                let pool = self.pool(id)?;
                joined
                    .item_reports
                    .admit(&pool, session, &batch)
                    .map_err(malformed)?;
                // A stream that was replaced may deliver older reports than its replacement did.
                if joined.guard.registration.is_current() {
                    joined.item_reports.keep(&pool, session, batch);
                }
                Ok(None)
            }
            RequestKind::Drain(_) => {
                self.commit(
                    id,
                    PoolChange::Work(WorkCommand::Drain {
                        worker,
                        draining: true,
                    }),
                )?;
                joined.orders.may_be_drained = true;
                Ok(None)
            }
            RequestKind::Close(_) => Err(Ok(Box::pin(close(&self.context, id, epoch)).await)),
            RequestKind::Open(_) => Err(malformed(Malformed::new(
                "open",
                "was already sent; open another stream for another session",
            ))),
        }
    }

    /// A stop at the deadline is a failed run. As a release, it would hide an item that blocks its worker at each start.
    fn fail_if_overdue(&self, pool: &PoolView, orders: &PoolOrders, report: &mut v1::RunReport) {
        if orders.session.worker.keeps_deadline()
            && orders.is_unordered_stop(pool, report)
            && let Ok(sessions) = self.context.replica().sessions()
            && sessions.fell_silent(orders.session.id)
        {
            report.set_state(v1::run_report::State::Failed);
            report.error = MISSED_DEADLINE.to_owned();
        }
    }

    async fn keep_alive(&self, joined: &Joined) -> Result<ResponseKind, StreamEnd> {
        // A delayed `open` of an abandoned stream has taken the updates, so the worker must reconnect.
        if !joined.guard.registration.is_current() {
            return Err(Ok(leader_changed(None)));
        }
        self.registry.next_keepalive_batch().await;
        let session = &joined.orders.session;
        let grant = renew(&self.context, session.id, session.epoch, None)
            .await
            .map_err(Err)?
            .map_err(|_| fenced())?;
        Ok(ResponseKind::KeptAlive(v1::KeptAlive {
            ttl_ms: millis(grant.ttl),
            resume_within_ms: millis(grant.resume_within),
        }))
    }

    /// Cancel-safe.
    async fn receive(&mut self) -> Result<Option<RequestKind>, StreamEnd> {
        match self.requests.message().await {
            Ok(Some(request)) => Ok(request.kind),
            Ok(None) => Err(Err(Status::cancelled(
                "the worker ended its stream without `close`",
            ))),
            Err(broken) => Err(Err(status::decode_error(&broken).unwrap_or(broken))),
        }
    }

    /// Begins to commit a change that is rejected only if the session has ended.
    fn commit(&mut self, session: LeaseId, change: PoolChange) -> Result<(), StreamEnd> {
        let command = change.in_pool(self.pool(session)?.name()).into();
        self.requests.begin_commit(self.context.clone(), command);
        Ok(())
    }

    /// The current state of the pool, as long as the session is live in it.
    fn pool(&self, session: LeaseId) -> Result<PoolView, StreamEnd> {
        let image = self
            .context
            .replica()
            .stale_image()
            .map_err(|error| Err(status::unavailable(error)))?;
        image.pool_of_session(session).ok_or_else(fenced)
    }
}

fn is_keepalive(request: &v1::JoinPoolRequest) -> bool {
    matches!(request.kind, Some(RequestKind::KeepAlive(_)))
}

fn sets_value(response: &ResponseKind) -> bool {
    let orders = match response {
        ResponseKind::Order(order) => std::slice::from_ref(order),
        ResponseKind::Orders(batch) => &batch.orders,
        _ => &[],
    };
    (orders.iter()).any(|order| !matches!(order.action(), Action::Stop | Action::Forget))
}

fn fenced() -> StreamEnd {
    Ok(closed(Why::Fenced))
}

fn malformed(error: Malformed) -> StreamEnd {
    Err(status::malformed(error))
}
