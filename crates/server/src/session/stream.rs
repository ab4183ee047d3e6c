//! One worker's stream, from its first request to its end.
//!
//! A keepalive is acknowledged only after a read barrier confirms the renewal. An election or a short
//! partition delays the response, and never ends the session. If another replica leads, the stream ends with a
//! redirect. An orderly end never marks the session as suspect. Reports are committed before they are
//! acknowledged.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as Asked;
use quorate_api::v1::attach_response::Kind as Said;
use quorate_api::v1::session_closed::Why;
use quorate_host::Connection;
use quorate_replica::machine::{Command, LeaseId, Refusal, Reply, Said as Reported, WorkCommand, WorkReply};
use quorate_replica::{Grant, Unavailable};
use quorate_types::{Epoch, Revision};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::attachments::{Attachment, Attachments};
use super::notifier::Notifier;
use crate::convert::session::{Opening, opening};
use crate::convert::{Malformed, assignment};
use crate::leader::Led;
use crate::status;

/// A client that opens a stream has this long to say what for.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an opening, a renewal or a close is tried in one go.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two tries after a passing reason. What they wait for is not announced: a leader that is about to claim its
/// duties, an expiry whose outcome is on its way.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The server side of one `Sessions.Attach` call.
pub(crate) struct AttachStream {
    requests: Streaming<v1::AttachRequest>,
    /// Absent when nobody has said on which it came.
    connection: Option<Connection>,
    led: Led,
    attachments: Arc<Attachments>,
    ending: CancellationToken,
    phase: Phase,
}

#[allow(
    clippy::large_enum_variant,
    reason = "a stream is open for nearly all of its life"
)]
enum Phase {
    Opening,
    Open(SessionGuard),
    Over,
}

/// What an open stream was woken by.
enum Wakeup {
    Asked(Result<Option<v1::AttachRequest>, Status>),
    /// There is something to tell the worker, whose turn it is until this is dropped.
    News(Option<OwnedSemaphorePermit>),
}

/// What a stream does next.
enum Next {
    Say(Said),
    /// Nothing yet.
    Wait,
    /// The last message.
    Last(v1::SessionClosed),
    Fail(Status),
    /// The stream broke.
    Broken,
}

impl AttachStream {
    pub(crate) fn new(
        requests: Streaming<v1::AttachRequest>,
        connection: Option<Connection>,
        led: Led,
        attachments: Arc<Attachments>,
        ending: CancellationToken,
    ) -> Self {
        Self {
            requests,
            connection,
            led,
            attachments,
            ending,
            phase: Phase::Opening,
        }
    }

    /// The next message; `None` after the last.
    pub(crate) async fn next(&mut self) -> Option<Result<v1::AttachResponse, Status>> {
        let next = loop {
            let next = match &self.phase {
                Phase::Opening => self.open().await,
                Phase::Open(hold) => {
                    let over = hold.attachment.over.clone();
                    self.go_on(&over).await
                }
                Phase::Over => return None,
            };
            if !matches!(next, Next::Wait) {
                break next;
            }
        };
        match next {
            Next::Wait => None,
            Next::Say(kind) => Some(Ok(said(kind))),
            Next::Last(closed) => {
                self.settle();
                Some(Ok(said(Said::Closed(closed))))
            }
            // Letting go of the hold makes the session suspect.
            Next::Fail(status) => {
                self.phase = Phase::Over;
                Some(Err(status))
            }
            Next::Broken => {
                self.phase = Phase::Over;
                None
            }
        }
    }

    /// Ends in order: nothing is suspected.
    fn settle(&mut self) {
        if let Phase::Open(hold) = &mut self.phase {
            hold.in_order = true;
        }
        self.phase = Phase::Over;
    }

    async fn open(&mut self) -> Next {
        let first = timeout(FIRST_REQUEST_TIMEOUT, self.requests.message());
        let first = tokio::select! {
            first = first => first,
            () = self.ending.cancelled() => return Next::Fail(status::stopping(&self.led.leadership())),
        };
        let open = match first {
            Ok(Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Open(open)),
            }))) => open,
            Ok(Ok(Some(_))) => {
                return Next::Fail(status::malformed(Malformed::new(
                    "open",
                    "must be the first request",
                )));
            }
            Ok(Ok(None)) => return Next::Fail(status::malformed(Malformed::missing("open"))),
            Ok(Err(broken)) => return unreadable(&broken),
            Err(_) => {
                let why = format!("was not received within {FIRST_REQUEST_TIMEOUT:?}");
                return Next::Fail(status::malformed(Malformed::new("open", why)));
            }
        };
        let knows = open.takes_work.map(|takes| Revision(takes.revision));
        let opening = match opening(open) {
            Ok(opening) => opening,
            Err(malformed) => return Next::Fail(status::malformed(malformed.under("open"))),
        };
        if let Err(redirect) = self.led.here() {
            return Next::Fail(redirect);
        }
        tokio::select! {
            next = self.grant(opening) => match next {
                Ok((grant, resumed)) => self.opened(grant, resumed, knows),
                Err(next) => next,
            },
            _ = self.led.elsewhere() => Next::Fail(status::stopping(&self.led.leadership())),
            () = self.ending.cancelled() => Next::Fail(status::stopping(&self.led.leadership())),
        }
    }

    async fn grant(&self, opening: Opening) -> Result<(Grant, bool), Next> {
        let deadline = Instant::now() + PATIENCE;
        let fail = |unavailable: Unavailable| Next::Fail(status::unavailable(&unavailable));
        match opening {
            Opening::New { worker, ttl_ms } => {
                let sessions = self.led.replica().sessions().map_err(fail)?;
                let granted = sessions.open(worker, ttl_ms, deadline).await.map_err(fail)?;
                let grant = granted.map_err(|refusal| Next::Fail(status::refused(&refusal)))?;
                Ok((grant, false))
            }
            Opening::Resume { session, epoch } => {
                let renewed = self
                    .renew(session, epoch, Some(deadline))
                    .await
                    .map_err(Next::Fail)?;
                match renewed {
                    Ok(grant) => Ok((grant, true)),
                    // Whatever the reason, it is over for good.
                    Err(_) => Err(Next::Last(closed(Why::Fenced))),
                }
            }
        }
    }

    /// `knows`: the worker takes work, and was told everything up to this revision.
    fn opened(&mut self, grant: Grant, resumed: bool, knows: Option<Revision>) -> Next {
        let attachment = self.attachments.attach(grant.session, grant.epoch);
        let stale = self.led.replica().read_stale();
        let image = stale.ok().map(|stale| stale.image);
        let session = image.as_ref().and_then(|image| image.session(grant.session));
        // What ended between the grant and the attachment went by unheard.
        let session = session.filter(|session| session.epoch == grant.epoch);
        if session.is_none() {
            attachment.over.cancel();
        }
        let from = image.map_or(Revision(0), |image| image.revision());
        let notifier = session.zip(knows).map(|(session, knows)| {
            let pending_updates = &self.attachments.pending_updates;
            Notifier::new(pending_updates.subscribe(session.worker_id(), knows, from), knows)
        });
        let (led, ending) = (self.led.clone(), self.ending.clone());
        self.phase = Phase::Open(SessionGuard {
            attachment,
            connection: self.connection.clone(),
            notifier,
            led,
            ending,
            in_order: false,
        });
        Next::Say(Said::Opened(v1::SessionOpened {
            session_id: grant.session.0,
            epoch: grant.epoch.0,
            ttl_ms: millis(grant.ttl),
            resumed,
            resume_within_ms: millis(grant.resume_within),
        }))
    }

    /// Serves the open session until there is something to say.
    async fn go_on(&mut self, over: &CancellationToken) -> Next {
        let Phase::Open(hold) = &self.phase else {
            return Next::Broken;
        };
        let (session, epoch) = (hold.attachment.session, hold.attachment.epoch);
        let news = async {
            match &hold.notifier {
                Some(notifier) => notifier.news().await,
                None => std::future::pending().await,
            }
            // Between two messages everything else has its turn.
            yield_now().await;
            Arc::clone(&self.attachments.turns).acquire_owned().await.ok()
        };
        let woken = tokio::select! {
            biased;
            () = over.cancelled() => return Next::Last(closed(Why::Fenced)),
            hint = self.led.elsewhere() => return Next::Last(moved(Some(hint))),
            () = self.ending.cancelled() => return Next::Last(self.stopping()),
            asked = self.requests.message() => Wakeup::Asked(asked),
            turn = news => Wakeup::News(turn),
        };
        let asked = match woken {
            Wakeup::Asked(asked) => asked,
            Wakeup::News(_turn) => return self.tell(),
        };
        let closes = match asked {
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::KeepAlive(_)),
            })) => false,
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Close(_)),
            })) => true,
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Report(report)),
            })) => return self.until_over(over, self.report(session, epoch, report)).await,
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Drain(drain)),
            })) => return self.until_over(over, self.drain(drain.draining)).await,
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Seen(seen)),
            })) => return self.seen(seen.view),
            Ok(Some(v1::AttachRequest {
                kind: Some(Asked::Open(_)),
            })) => {
                let malformed = Malformed::new(
                    "open",
                    "was already sent; open another stream for another session",
                );
                return Next::Fail(status::malformed(malformed));
            }
            Ok(Some(v1::AttachRequest { kind: None })) => {
                return Next::Fail(status::malformed(Malformed::missing("kind")));
            }
            Ok(None) => return Next::Broken,
            Err(broken) => return unreadable(&broken),
        };
        if closes {
            // Our own close ends the session, too: it must not be taken for a fence.
            return tokio::select! {
                next = self.close(session, epoch) => next,
                hint = self.led.elsewhere() => Next::Last(moved(Some(hint))),
                () = self.ending.cancelled() => Next::Last(self.stopping()),
            };
        }
        let renewing = async {
            self.attachments.answering().await;
            match self.renew(session, epoch, None).await {
                Ok(Ok(grant)) => Next::Say(Said::KeptAlive(v1::KeptAlive {
                    ttl_ms: millis(grant.ttl),
                    resume_within_ms: millis(grant.resume_within),
                })),
                Ok(Err(_)) => Next::Last(closed(Why::Fenced)),
                Err(_) => Next::Last(self.stopping()),
            }
        };
        self.until_over(over, renewing).await
    }

    /// What `next` comes to, unless the stream is over before.
    async fn until_over(&self, over: &CancellationToken, next: impl Future<Output = Next>) -> Next {
        tokio::select! {
            next = next => next,
            () = over.cancelled() => Next::Last(closed(Why::Fenced)),
            hint = self.led.elsewhere() => Next::Last(moved(Some(hint))),
            () = self.ending.cancelled() => Next::Last(self.stopping()),
        }
    }

    /// Tells the worker what is new.
    fn tell(&mut self) -> Next {
        let Phase::Open(SessionGuard {
            notifier: Some(notifier),
            ..
        }) = &mut self.phase
        else {
            return Next::Wait;
        };
        notifier
            .next()
            .map_or(Next::Wait, |told| Next::Say(Said::Assignments(told)))
    }

    /// The worker searches its shards by these views.
    fn seen(&self, view: u64) -> Next {
        match self.notifier("seen") {
            Ok(notifier) => {
                notifier.seen(view);
                Next::Wait
            }
            Err(next) => next,
        }
    }

    /// The part of the stream that is about work, if the worker takes any.
    fn notifier(&self, field: &str) -> Result<&Notifier, Next> {
        match &self.phase {
            Phase::Open(SessionGuard {
                notifier: Some(notifier),
                ..
            }) => Ok(notifier),
            _ => {
                let malformed =
                    Malformed::new(field, "was sent on a stream that was opened without `takes_work`");
                Err(Next::Fail(status::malformed(malformed)))
            }
        }
    }

    /// Commits what the worker says, and answers with what came too late.
    async fn report(&self, session: LeaseId, epoch: Epoch, report: v1::ReportWork) -> Next {
        let notifier = match self.notifier("report") {
            Ok(notifier) => notifier,
            Err(next) => return next,
        };
        let reports = match assignment::reports(report.reports) {
            Ok(reports) => reports,
            Err(malformed) => return Next::Fail(status::malformed(malformed.under("report"))),
        };
        let ends = |said: &Reported| !matches!(said, Reported::Held { .. });
        let ended: Vec<_> = reports
            .iter()
            .filter(|report| ends(&report.said))
            .map(|report| report.work)
            .collect();
        let command = WorkCommand::Report {
            session,
            epoch,
            reports,
        };
        match self.commit(command).await {
            Ok(Ok(WorkReply::Reported { stale })) => {
                // The worker has not listened to what was said of them since.
                if let Ok(stale) = self.led.replica().read_stale() {
                    notifier.again(ended, stale.image.revision());
                }
                let number = report.number;
                Next::Say(Said::Reported(v1::WorkReported { number, stale }))
            }
            Ok(Err(Refusal::SessionFenced { .. })) => Next::Last(closed(Why::Fenced)),
            Ok(Err(refusal)) => Next::Fail(status::refused(&refusal)),
            Ok(Ok(_)) => Next::Wait,
            Err(next) => next,
        }
    }

    /// Has the worker emptied. It hears of it like of everything that others do to it.
    async fn drain(&self, draining: bool) -> Next {
        let worker = match self.notifier("drain") {
            Ok(notifier) => notifier.worker(),
            Err(next) => return next,
        };
        match self.commit(WorkCommand::Drain { worker, draining }).await {
            Ok(Ok(_)) => Next::Wait,
            // It is of a kind, or the cluster of a release, that knows no work: it is empty.
            Ok(Err(_)) => Next::Say(Said::Assignments(v1::Assignments {
                anew: true,
                revision: 1,
                draining,
                ..Default::default()
            })),
            Err(next) => next,
        }
    }

    /// Has a command decided, again and again until there is an answer: saying it twice is saying it once.
    async fn commit(&self, command: WorkCommand) -> Result<Result<WorkReply, Refusal>, Next> {
        let command = Command::Work(command);
        loop {
            let deadline = Instant::now() + PATIENCE;
            match self.led.replica().propose(&command, None, deadline).await {
                Ok(decided) => {
                    return Ok(decided.outcome.map(|reply| match reply {
                        Reply::Work(reply) => reply,
                        other => unreachable!("a command on work answers with work, not with {other:?}"),
                    }));
                }
                Err(Unavailable::Stopped) => return Err(Next::Last(self.stopping())),
                Err(unavailable @ Unavailable::TooLarge { .. }) => {
                    return Err(Next::Fail(status::unavailable(&unavailable)));
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Renews until there is an answer, the replica has stopped, or `until`. A leader elsewhere is for the caller to see.
    async fn renew(
        &self,
        session: LeaseId,
        epoch: Epoch,
        until: Option<Instant>,
    ) -> Result<Result<Grant, Refusal>, Status> {
        loop {
            let deadline = until.unwrap_or_else(|| Instant::now() + PATIENCE);
            let sessions = self.led.replica().sessions();
            let unavailable = match sessions {
                Ok(sessions) => match sessions.renew(session, epoch, deadline).await {
                    Ok(renewed) => return Ok(renewed),
                    Err(unavailable) => unavailable,
                },
                Err(unavailable) => unavailable,
            };
            let is_late = until.is_some_and(|until| Instant::now() + RETRY_PAUSE >= until);
            if is_late || unavailable == Unavailable::Stopped {
                return Err(status::unavailable(&unavailable));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Closes, again and again until it is certain: closing twice is harmless.
    async fn close(&self, session: LeaseId, epoch: Epoch) -> Next {
        let mut perhaps_closed = false;
        loop {
            let Ok(sessions) = self.led.replica().sessions() else {
                return Next::Last(self.stopping());
            };
            match sessions.close(session, epoch, Instant::now() + PATIENCE).await {
                Ok(Ok(())) => return Next::Last(closed(Why::Closed)),
                // Over already: by an earlier try of ours, or by somebody else's doing.
                Ok(Err(_)) if perhaps_closed => return Next::Last(closed(Why::Closed)),
                Ok(Err(_)) => return Next::Last(closed(Why::Fenced)),
                Err(Unavailable::Stopped) => return Next::Last(self.stopping()),
                Err(unavailable) => perhaps_closed |= unavailable.outcome_unknown(),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// This replica is about to stop; the session goes on at whoever leads.
    fn stopping(&self) -> v1::SessionClosed {
        moved(status::leader_elsewhere(&self.led.leadership()))
    }
}

/// An open session's stream, as seen by the session. Dropping it is how a break is noticed: HTTP/2 drops the stream's
/// answers when the connection is gone.
struct SessionGuard {
    attachment: Attachment,
    connection: Option<Connection>,
    /// Absent when the worker takes no work here.
    notifier: Option<Notifier>,
    led: Led,
    ending: CancellationToken,
    in_order: bool,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let was_ours = self.attachment.detach();
        // A replica that stops or no longer leads breaks streams of workers that are well.
        let is_telling = self.led.leadership().serving && !self.ending.is_cancelled();
        if was_ours
            && is_telling
            && !self.in_order
            && let Ok(sessions) = self.led.replica().sessions()
        {
            self.attachment.broke(self.connection.take(), sessions);
        }
    }
}

fn said(kind: Said) -> v1::AttachResponse {
    v1::AttachResponse { kind: Some(kind) }
}

fn closed(why: Why) -> v1::SessionClosed {
    v1::SessionClosed {
        why: why.into(),
        leader: None,
    }
}

fn moved(leader: Option<v1::LeaderHint>) -> v1::SessionClosed {
    v1::SessionClosed {
        why: Why::LeaderChanged.into(),
        leader,
    }
}

fn unreadable(broken: &Status) -> Next {
    status::unreadable(broken).map_or(Next::Broken, Next::Fail)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
