//! Serves one worker's session stream: opening, keepalives, reports, assignment updates and closing.
//!
//! A keepalive is acknowledged only after a ReadIndex round confirms the renewal. An election or a short
//! partition delays the response, and never ends the session. If another replica leads, the stream ends with
//! a redirect. After a broken stream, but not after an orderly end, [`super::crashes`] checks whether the
//! worker has crashed. `Why::Fenced` tells the worker that its session has ended for good. A
//! worker's reports on its assignments are acknowledged once committed.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::attach_response::Kind as ResponseKind;
use quorate_api::v1::session_closed::Why;
use quorate_coordinator::{
    CoordinatorRejection, CoordinatorReply, LeaseId, WorkCommand, WorkItemId, WorkReply,
    WorkStatus as ReportKind,
};
use quorate_host::Connection;
use quorate_machine::{Outcome, Rejection, Reply};
use quorate_replica::SessionGrant;
use quorate_server::status_message::millis;
use quorate_types::{Epoch, Revision};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::crashes::CrashDetector;
use super::lifecycle::{
    ATTEMPT_TIMEOUT, FIRST_REQUEST_TIMEOUT, SessionGuard, close, closed, leader_changed, renew,
    shutdown_message,
};
use super::notifier::Notifier;
use super::registry::StreamRegistry;
use super::requests::Requests;
use crate::context::ServiceContext;
use crate::convert::Malformed;
use crate::convert::session::{OpenRequest, open_request, with_process};
use crate::convert::vector::assignment;
use crate::status;

/// The server side of one `Sessions.Attach` call.
pub(crate) struct AttachStream {
    requests: Requests<v1::AttachRequest>,
    committing: Option<Committing>,
    /// `None` if the request does not identify its connection.
    connection: Option<Connection>,
    process: Option<u64>,
    context: ServiceContext,
    registry: Arc<StreamRegistry>,
    crashes: Arc<CrashDetector>,
    phase: Phase,
    /// Set after a keepalive. On a busy leader, the next one is always waiting, and would keep updates back for ever.
    update_goes_first: bool,
}

#[allow(
    clippy::large_enum_variant,
    reason = "a stream is open for nearly all of its life"
)]
enum Phase {
    Opening,
    Open(SessionGuard),
    Finished,
}

/// The request whose commit is in flight.
enum Committing {
    Report { number: u64, ended: Vec<WorkItemId> },
    Drain { draining: bool },
}

enum Wakeup {
    Request(Result<Option<v1::AttachRequest>, Status>),
    /// An update is ready. The permit is held while the message is built.
    Update(Option<OwnedSemaphorePermit>),
}

enum Action {
    Send(ResponseKind),
    Wait,
    /// Send this message and end the stream.
    End(v1::SessionClosed),
    Fail(Status),
    Disconnected,
}

impl AttachStream {
    pub(crate) fn new(
        requests: Streaming<v1::AttachRequest>,
        connection: Option<Connection>,
        process: Option<u64>,
        context: ServiceContext,
        registry: Arc<StreamRegistry>,
        crashes: Arc<CrashDetector>,
    ) -> Self {
        Self {
            requests: Requests::new(requests),
            committing: None,
            connection,
            process,
            context,
            registry,
            crashes,
            phase: Phase::Opening,
            update_goes_first: false,
        }
    }

    pub(crate) async fn next(&mut self) -> Option<Result<v1::AttachResponse, Status>> {
        let action = loop {
            let action = match &self.phase {
                Phase::Opening => self.open().await,
                Phase::Open(guard) => {
                    let session_ended = guard.registration.session_ended.clone();
                    self.serve(&session_ended).await
                }
                Phase::Finished => return None,
            };
            if !matches!(action, Action::Wait) {
                break action;
            }
        };
        match action {
            Action::Wait => None,
            Action::Send(kind) => Some(Ok(response(kind))),
            Action::End(closed) => {
                self.finish_cleanly();
                Some(Ok(response(ResponseKind::Closed(closed))))
            }
            // Dropping the guard starts the check for a crash.
            Action::Fail(status) => {
                self.phase = Phase::Finished;
                Some(Err(status))
            }
            Action::Disconnected => {
                self.phase = Phase::Finished;
                None
            }
        }
    }

    fn finish_cleanly(&mut self) {
        if let Phase::Open(guard) = &mut self.phase {
            guard.ended_cleanly = true;
        }
        self.phase = Phase::Finished;
    }

    fn client(&self) -> Option<SocketAddr> {
        self.connection.as_ref()?.remote()
    }

    async fn open(&mut self) -> Action {
        let first = timeout(FIRST_REQUEST_TIMEOUT, self.requests.message());
        let first = tokio::select! {
            first = first => first,
            () = self.context.shutdown_token().cancelled() => {
                return Action::Fail(status::stopping(&self.context.leadership()));
            }
        };
        let open = match first {
            Ok(Ok(Some(v1::AttachRequest {
                kind: Some(RequestKind::Open(open)),
            }))) => open,
            Ok(Ok(Some(_))) => return malformed(Malformed::new("open", "must be the first request")),
            Ok(Ok(None)) => return malformed(Malformed::missing("open")),
            Ok(Err(broken)) => return on_read_error(&broken),
            Err(_) => {
                let why = format!("was not received within {FIRST_REQUEST_TIMEOUT:?}");
                return malformed(Malformed::new("open", why));
            }
        };
        let known_revision = open.takes_work.map(|takes| Revision(takes.revision));
        let request = match open_request(open) {
            Ok(request) => request,
            Err(error) => return malformed(error.nested_in("open")),
        };
        if let Err(redirect) = self.context.check_leader() {
            return Action::Fail(redirect);
        }
        tokio::select! {
            action = self.open_or_resume(request) => match action {
                Ok((grant, resumed)) => self.on_opened(grant, resumed, known_revision),
                Err(action) => action,
            },
            status = self.context.wait_for_stream_end() => Action::Fail(status),
        }
    }

    /// Returns the session's lease grant, and whether the session was resumed.
    async fn open_or_resume(&self, request: OpenRequest) -> Result<(SessionGrant, bool), Action> {
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        let fail = |error| Action::Fail(status::unavailable(error));
        match request {
            OpenRequest::New { worker, ttl_ms } => {
                let sessions = self.context.replica().sessions().map_err(fail)?;
                let worker = with_process(worker, self.process);
                let replacement = (self.context.replica().stale_image().ok())
                    .and_then(|image| image.session_of(worker.kind, &worker.name))
                    .map(|old| self.registry.replacement(old, None, self.client()));
                let granted = sessions.open(worker, ttl_ms, deadline).await.map_err(fail)?;
                let grant = granted.map_err(|rejection| Action::Fail(status::rejected(rejection)))?;
                if let Some(replacement) = replacement {
                    self.registry.log.log_replacement(&replacement);
                }
                Ok((grant, false))
            }
            OpenRequest::Resume { session, epoch } => {
                // A renewal would also accept the session of a pool, which needs another permission.
                let found = self
                    .context
                    .find(|image| image.session(session).map(drop), deadline);
                if found.await.map_err(Action::Fail)?.is_none() {
                    return Err(Action::End(closed(Why::Fenced)));
                }
                let renewed = renew(&self.context, session, epoch, Some(deadline))
                    .await
                    .map_err(Action::Fail)?;
                match renewed {
                    Ok(grant) => Ok((grant, true)),
                    // Whatever the reason, the session has ended permanently.
                    Err(_) => Err(Action::End(closed(Why::Fenced))),
                }
            }
        }
    }

    /// Registers the stream. `known_revision` is set if the worker accepts assignments, and is the
    /// revision up to which it has received them.
    fn on_opened(&mut self, grant: SessionGrant, resumed: bool, known_revision: Option<Revision>) -> Action {
        let registration = self.registry.register(grant.session, grant.epoch, self.client());
        self.crashes.on_stream_opened(grant.session);
        let stale = self.context.replica().read_stale();
        let image = stale.ok().map(|stale| stale.image);
        let session = image.as_ref().and_then(|image| image.session(grant.session));
        // If the session ended between the grant and the registration, this stream missed the notification.
        let session = session.filter(|session| session.epoch == grant.epoch);
        if session.is_none() {
            registration.session_ended.cancel();
        }
        let current_revision = image.map_or(Revision(0), |image| image.revision());
        let notifier = session.zip(known_revision).map(|(session, known_revision)| {
            registration
                .subscribe(session.worker_or_session_id(), known_revision, current_revision)
                .map(|updates| Notifier::new(updates, known_revision))
        });
        let notifier = match notifier.transpose() {
            Ok(notifier) => notifier,
            Err(status) => return Action::Fail(status),
        };
        self.phase = Phase::Open(SessionGuard {
            registration,
            connection: self.connection.clone(),
            notifier,
            context: self.context.clone(),
            crashes: Arc::clone(&self.crashes),
            ended_cleanly: false,
        });
        Action::Send(ResponseKind::Opened(v1::SessionOpened {
            session_id: grant.session.0,
            epoch: grant.epoch.0,
            ttl_ms: millis(grant.ttl),
            resumed,
            resume_within_ms: millis(grant.resume_within),
        }))
    }

    async fn serve(&mut self, session_ended: &CancellationToken) -> Action {
        let Phase::Open(guard) = &self.phase else {
            return Action::Disconnected;
        };
        let (session, epoch) = (guard.registration.session, guard.registration.epoch);
        if self.requests.is_committing() {
            return self.serve_during_commit(session_ended, session, epoch).await;
        }
        let update_goes_first = std::mem::take(&mut self.update_goes_first);
        let update = async {
            match &guard.notifier {
                _ if update_goes_first => {}
                Some(notifier) => notifier.changed().await,
                None => std::future::pending().await,
            }
            // Let other tasks run between two messages.
            yield_now().await;
            Arc::clone(&self.registry.update_permits)
                .acquire_owned()
                .await
                .ok()
        };
        let woken = tokio::select! {
            biased;
            () = session_ended.cancelled() => return Action::End(closed(Why::Fenced)),
            hint = self.context.wait_for_other_leader() => return Action::End(leader_changed(Some(hint))),
            () = self.context.shutdown_token().cancelled() => return Action::End(shutdown_message(&self.context)),
            request = self.requests.message(), if !update_goes_first => Wakeup::Request(request),
            permit = update => Wakeup::Update(permit),
        };
        let request = match woken {
            Wakeup::Request(request) => request,
            Wakeup::Update(_permit) => return self.send_update(),
        };
        let request = match request {
            Ok(Some(request)) => request,
            Ok(None) => return Action::Disconnected,
            Err(broken) => return on_read_error(&broken),
        };
        match request.kind {
            Some(RequestKind::KeepAlive(_)) => {
                self.update_goes_first = guard.notifier.is_some();
                self.unless_interrupted(session_ended, self.keep_alive(session, epoch))
                    .await
            }
            // The worker repeats the report on its newer stream. A late copy could end a later assignment of the item.
            Some(RequestKind::Report(_) | RequestKind::Drain(_)) if !guard.registration.is_current() => {
                Action::End(leader_changed(None))
            }
            Some(RequestKind::Report(report)) => self.report(session, epoch, report),
            Some(RequestKind::Drain(drain)) => self.drain(drain.draining),
            Some(RequestKind::Seen(seen)) => self.acknowledge_maps(seen.view),
            // The close itself ends the session, so ignore `session_ended`, which would report `Fenced`.
            Some(RequestKind::Close(_)) => tokio::select! {
                closed = close(&self.context, session, epoch) => Action::End(closed),
                hint = self.context.wait_for_other_leader() => Action::End(leader_changed(Some(hint))),
                () = self.context.shutdown_token().cancelled() => Action::End(shutdown_message(&self.context)),
            },
            Some(RequestKind::Open(_)) => {
                let why = "was already sent; open another stream for another session";
                malformed(Malformed::new("open", why))
            }
            None => {
                guard.abandon();
                malformed(Malformed::missing("kind"))
            }
        }
    }

    async fn serve_during_commit(
        &mut self,
        session_ended: &CancellationToken,
        session: LeaseId,
        epoch: Epoch,
    ) -> Action {
        let is_keepalive =
            |request: &v1::AttachRequest| matches!(request.kind, Some(RequestKind::KeepAlive(_)));
        // Needs no waker: it only has to be polled before the commit, which must not retry on a replaced stream.
        let replaced = poll_fn(|_| match &self.phase {
            Phase::Open(guard) if guard.registration.is_current() => Poll::Pending,
            _ => Poll::Ready(()),
        });
        let outcome = tokio::select! {
            biased;
            () = session_ended.cancelled() => return Action::End(closed(Why::Fenced)),
            hint = self.context.wait_for_other_leader() => return Action::End(leader_changed(Some(hint))),
            () = self.context.shutdown_token().cancelled() => return Action::End(shutdown_message(&self.context)),
            () = replaced => return Action::End(leader_changed(None)),
            outcome = self.requests.outcome_or_keepalive(is_keepalive) => outcome,
        };
        match outcome {
            Some(Ok(outcome)) => self.on_committed(outcome),
            Some(Err(end)) => end.map_or_else(Action::Fail, Action::End),
            None => {
                self.unless_interrupted(session_ended, self.keep_alive(session, epoch))
                    .await
            }
        }
    }

    async fn keep_alive(&self, session: LeaseId, epoch: Epoch) -> Action {
        self.registry.next_keepalive_batch().await;
        match renew(&self.context, session, epoch, None).await {
            Ok(Ok(grant)) => Action::Send(ResponseKind::KeptAlive(v1::KeptAlive {
                ttl_ms: millis(grant.ttl),
                resume_within_ms: millis(grant.resume_within),
            })),
            Ok(Err(_)) => Action::End(closed(Why::Fenced)),
            Err(_) => Action::End(shutdown_message(&self.context)),
        }
    }

    /// Runs `action`, unless the session ends, another replica leads or the server stops first.
    async fn unless_interrupted(
        &self,
        session_ended: &CancellationToken,
        action: impl Future<Output = Action>,
    ) -> Action {
        tokio::select! {
            action = action => action,
            () = session_ended.cancelled() => Action::End(closed(Why::Fenced)),
            hint = self.context.wait_for_other_leader() => Action::End(leader_changed(Some(hint))),
            () = self.context.shutdown_token().cancelled() => Action::End(shutdown_message(&self.context)),
        }
    }

    fn send_update(&mut self) -> Action {
        let Phase::Open(SessionGuard {
            notifier: Some(notifier),
            ..
        }) = &mut self.phase
        else {
            return Action::Wait;
        };
        notifier.next().map_or(Action::Wait, |message| {
            Action::Send(ResponseKind::Assignments(message))
        })
    }

    fn acknowledge_maps(&self, revision: u64) -> Action {
        match self.notifier("seen") {
            Ok(notifier) => {
                notifier.acknowledge_maps(revision);
                Action::Wait
            }
            Err(action) => action,
        }
    }

    /// The stream's notifier. Fails, naming `field`, if the worker does not accept assignments.
    fn notifier(&self, field: &str) -> Result<&Notifier, Action> {
        match &self.phase {
            Phase::Open(SessionGuard {
                notifier: Some(notifier),
                ..
            }) => Ok(notifier),
            _ => {
                let why = "was sent on a stream that was opened without `takes_work`";
                Err(malformed(Malformed::new(field, why)))
            }
        }
    }

    /// Commits the worker's reports. The response lists those that were stale.
    fn report(&mut self, session: LeaseId, epoch: Epoch, report: v1::ReportWork) -> Action {
        if let Err(action) = self.notifier("report") {
            return action;
        }
        let reports = match assignment::reports_from_proto(report.reports) {
            Ok(reports) => reports,
            Err(error) => return malformed(error.nested_in("report")),
        };
        let ends_assignment = |kind: &ReportKind| !matches!(kind, ReportKind::Held { .. });
        let ended = reports
            .iter()
            .filter(|report| ends_assignment(&report.status))
            .map(|report| report.work)
            .collect();
        let command = WorkCommand::Report {
            session,
            epoch,
            reports,
        };
        let number = report.number;
        self.commit(command, Committing::Report { number, ended })
    }

    /// Starts or stops draining the worker. The worker learns the result through a regular update.
    fn drain(&mut self, draining: bool) -> Action {
        let worker = match self.notifier("drain") {
            Ok(notifier) => notifier.worker(),
            Err(action) => return action,
        };
        self.commit(
            WorkCommand::Drain { worker, draining },
            Committing::Drain { draining },
        )
    }

    fn commit(&mut self, command: WorkCommand, request: Committing) -> Action {
        self.requests.begin_commit(self.context.clone(), command.into());
        self.committing = Some(request);
        Action::Wait
    }

    fn on_committed(&mut self, outcome: Outcome) -> Action {
        match (self.committing.take(), outcome) {
            (
                Some(Committing::Report { number, ended }),
                Ok(Reply::Coordinator(CoordinatorReply::Work(WorkReply::Reported { stale }))),
            ) => {
                // The worker ignored updates to these items while it awaited this ack; resend them.
                if let (Ok(notifier), Ok(local)) =
                    (self.notifier("report"), self.context.replica().read_stale())
                {
                    notifier.resend(ended, local.image.revision());
                }
                Action::Send(ResponseKind::Reported(v1::WorkReported { number, stale }))
            }
            (_, Ok(_)) => Action::Wait,
            // Rejected: this kind of worker, or this cluster version, has no assignments to drain.
            (Some(Committing::Drain { draining }), Err(_)) => {
                Action::Send(ResponseKind::Assignments(v1::Assignments {
                    anew: true, // The (empty) list replaces all assignments.
                    revision: 1,
                    draining,
                    ..Default::default()
                }))
            }
            (_, Err(Rejection::Coordinator(CoordinatorRejection::SessionFenced { .. }))) => {
                Action::End(closed(Why::Fenced))
            }
            (_, Err(rejection)) => Action::Fail(status::rejected(rejection)),
        }
    }
}

fn response(kind: ResponseKind) -> v1::AttachResponse {
    v1::AttachResponse { kind: Some(kind) }
}

fn malformed(error: Malformed) -> Action {
    Action::Fail(status::malformed(error))
}

fn on_read_error(broken: &Status) -> Action {
    status::decode_error(broken).map_or(Action::Disconnected, Action::Fail)
}
