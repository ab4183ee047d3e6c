//! The record of one request, and the lines that it causes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Request};
use parking_lot::{Mutex, MutexGuard};
use quorate_host::request::{Fact, Phase, Record};
use quorate_host::{Connection, Encrypted};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::activity::{Client, Counts};
use super::log::RequestLog;
use super::methods::{ALARM, LOGIN, MethodTraits};
use super::phases::PhaseTimes;
use super::rate_limit::{AUDIT, Kind};
use super::subject;
use crate::remedy;
use crate::status_message::millis;

const SLOW: &str = "quorate::slow";
const MASS_DELETE_KEYS: u64 = 100;
const DELETED_RANGES_MAX: usize = 16;
/// This much of a request is kept, to name its keys if it is logged.
const HEAD_BYTES_MAX: usize = 1_024;
/// A gRPC message starts with a flag and a length of four bytes.
const PREFIX_BYTES: usize = 5;

/// The request's W3C trace context, if it is well-formed.
#[must_use]
pub fn traceparent(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get("traceparent")?.to_str().ok()?;
    (value.len() == 55 && value.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')).then_some(value)
}

pub(crate) struct RequestRecord {
    log: Arc<RequestLog>,
    method: Arc<MethodTraits>,
    address: Option<SocketAddr>,
    is_encrypted: bool,
    traceparent: Option<String>,
    pub(crate) arrival: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    user: Option<Arc<str>>,
    missing_permission: Option<String>,
    head: Vec<u8>,
    deletes_from: Vec<String>,
    /// These three are only for the calls of an embedding program.
    phases: Option<PhaseTimes>,
    queued_behind: Option<String>,
    subject: Option<String>,
    work: Work,
    /// What the client's counts still lack. A short call is counted once, at its end.
    uncounted: Counts,
    watches: Option<(Client, usize)>,
    is_long: bool,
    /// The client sends it again, and the leader logs that.
    was_redirected: bool,
    /// Set by one of etcd's denials, whose codes vary.
    remedy: Option<&'static str>,
}

#[derive(Clone, Copy, Default)]
struct Work {
    request_bytes: u64,
    response_bytes: u64,
    took: Duration,
    ran: Duration,
    writes: bool,
    deleted: u64,
}

impl RequestRecord {
    pub(crate) fn new<B>(log: Arc<RequestLog>, method: Arc<MethodTraits>, request: &Request<B>) -> Arc<Self> {
        let extensions = request.extensions();
        let mut state = State {
            is_long: !method.can_be_slow,
            ..State::default()
        };
        state.uncounted.requests = u64::from(!method.streams_requests);
        Arc::new(Self {
            log,
            method,
            address: extensions
                .get()
                .and_then(Connection::remote)
                .or_else(|| extensions.get().copied()),
            is_encrypted: extensions.get::<Encrypted>().is_some(),
            traceparent: traceparent(request.headers()).map(str::to_owned),
            arrival: Instant::now(),
            state: Mutex::new(state),
        })
    }

    pub(crate) fn on_received(&self, data: &[u8]) {
        let mut state = self.state();
        // The first request of a stream does not describe the later ones.
        if self.method.streams_requests {
            state.uncounted.requests += u64::from(!data.is_empty());
        } else if self.method.request.is_some() {
            let room = HEAD_BYTES_MAX - state.head.len();
            state.head.extend_from_slice(&data[..room.min(data.len())]);
        }
        state.work.request_bytes += data.len() as u64;
        state.uncounted.bytes += data.len() as u64;
    }

    pub(crate) fn on_sent(&self, bytes: u64) {
        let mut state = self.state();
        state.work.response_bytes += bytes;
        state.uncounted.bytes += bytes;
        if state.is_long {
            self.count(&mut state);
        }
    }

    /// The response has begun without an error.
    pub(crate) fn on_headers(&self, headers: &HeaderMap) {
        if self.method.is_watch {
            self.add(Fact::Watches(1));
        } else if self.method.request.is_none() && headers.contains_key("quorate-stream-term") {
            self.state().is_long = true;
        }
    }

    pub(crate) fn on_error(&self, trailers: &HeaderMap) {
        let mut state = self.state();
        state.was_redirected = trailers.contains_key("quorate-leader-id");
        let message = trailers
            .get(Status::GRPC_MESSAGE)
            .and_then(|message| message.to_str().ok());
        state.remedy = message.and_then(|message| remedy::for_etcd_error(&message.replace("%20", " ")));
    }

    pub(crate) fn on_end(&self, took: Duration, code: Code) {
        let mut state = self.state();
        let has_failed =
            code != Code::Ok && !state.was_redirected && !(state.is_long && code == Code::Cancelled);
        state.uncounted.errors += u64::from(has_failed);
        self.count(&mut state);
        self.set_watches(&mut state, 0);
        if state.was_redirected {
            return;
        }
        if let Some(phases) = &mut state.phases {
            phases.count_until_now();
        }
        let work = Work { took, ..state.work };
        let is_uncompressed = state.head.first() == Some(&0);
        let message = state
            .head
            .get(PREFIX_BYTES..)
            .filter(|_| is_uncompressed)
            .unwrap_or_default();
        let slow = self.slowness(work).filter(|_| !state.is_long);
        for kind in [self.audit_kind(&state, message, code), slow]
            .into_iter()
            .flatten()
        {
            self.write_line(kind, &state, || self.describe(message), work, code);
        }
    }

    fn slowness(&self, work: Work) -> Option<Kind> {
        let threshold = self.log.settings.slow_from;
        let kind = if work.ran >= threshold {
            Kind::SlowHandler
        } else {
            Kind::Slow
        };
        (work.took >= threshold && !threshold.is_zero()).then_some(kind)
    }

    fn audit_kind(&self, state: &State, message: &[u8], code: Code) -> Option<Kind> {
        let only_lists_alarms =
            || &*self.method.path == ALARM && !self.describe(message).contains("ACTIVATE");
        match (code, self.method.audited_as) {
            (Code::InvalidArgument | Code::Unknown, _) if &*self.method.path == LOGIN => {
                Some(Kind::FailedLogin)
            }
            (Code::Unauthenticated | Code::PermissionDenied, _) => Some(Kind::Denial),
            _ if state.remedy.is_some() => Some(Kind::Denial),
            (_, Some(_)) if only_lists_alarms() => None,
            (Code::Ok, Some(kind)) => Some(kind),
            (_, Some(_)) => Some(Kind::FailedChange),
            // A large delete can outlast its client's timeout.
            (Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable, _)
                if state.work.writes && !state.deletes_from.is_empty() =>
            {
                Some(Kind::MassDelete)
            }
            _ if state.work.deleted >= MASS_DELETE_KEYS => Some(Kind::MassDelete),
            _ => (state.work.writes && self.log.settings.audits_writes).then_some(Kind::Write),
        }
    }

    fn describe(&self, message: &[u8]) -> String {
        let describe = |descriptor| subject::describe(descriptor, message);
        self.method.request.as_ref().map(describe).unwrap_or_default()
    }

    fn write_line(
        &self,
        kind: Kind,
        state: &State,
        subject: impl FnOnce() -> String,
        work: Work,
        result: Code,
    ) {
        if !self.log.limit.admit(kind) {
            return;
        }
        let escaped = |text: &Option<String>| text.as_ref().map(|text| subject::text(text.as_bytes()));
        let phase_ms = |phase| state.phases.as_ref().map(|phases| millis(phases.spent(phase)));
        // tracing needs a constant level and target.
        macro_rules! line {
            ($level:ident, $target:expr) => {
                tracing::$level!(
                    target: $target,
                    method = &*self.method.path,
                    client = self.address.map(tracing::field::display),
                    user = state.user.as_ref().map(|user| subject::text(user.as_bytes())),
                    subject = escaped(&state.subject).or_else(|| Some(subject())).filter(|subject| !subject.is_empty()),
                    needs = state.missing_permission,
                    remedy = state.remedy,
                    deletes_from = Some(state.deletes_from.join(" ")).filter(|keys| !keys.is_empty()),
                    deleted = (work.deleted > 0).then_some(work.deleted),
                    ?result,
                    took_ms = millis(work.took),
                    waited_ms = millis(work.took.saturating_sub(work.ran)),
                    ran_ms = millis(work.ran.min(work.took)),
                    admission_ms = phase_ms(Phase::Admission),
                    handler_ms = phase_ms(Phase::Handler),
                    queue_ms = phase_ms(Phase::Queue),
                    queued_behind = escaped(&state.queued_behind),
                    closure_ms = phase_ms(Phase::Closure),
                    commit_ms = phase_ms(Phase::Commit),
                    views_ms = phase_ms(Phase::Views),
                    request_bytes = work.request_bytes,
                    response_bytes = work.response_bytes,
                    traceparent = self.traceparent,
                    "{}", kind.message()
                )
            };
        }
        match kind {
            Kind::Slow | Kind::SlowHandler => line!(warn, SLOW),
            _ => line!(info, AUDIT),
        }
    }

    fn client(&self, state: &State) -> Client {
        Client::Known(self.address.map(|address| address.ip()), state.user.clone())
    }

    fn count(&self, state: &mut State) {
        state.uncounted.is_plaintext = self.address.is_some() && !self.is_encrypted;
        let (client, counts) = (self.client(state), std::mem::take(&mut state.uncounted));
        self.log.activity().count(client, &self.method.path, counts);
    }

    fn set_watches(&self, state: &mut State, count: usize) {
        if state.watches.as_ref().map_or(0, |(_, counted)| *counted) == count {
            return;
        }
        let mut activity = self.log.activity();
        if let Some((client, counted)) = &state.watches {
            activity.remove_watches(client, *counted);
        }
        state.watches = Some((activity.add_watches(self.client(state), count), count));
    }

    fn phases<'a>(&self, state: &'a mut State) -> &'a mut PhaseTimes {
        state
            .phases
            .get_or_insert_with(|| PhaseTimes::since(self.arrival))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Record for RequestRecord {
    fn add(&self, fact: Fact<'_>) {
        let mut state = self.state();
        match fact {
            Fact::User(name) => _ = state.user.get_or_insert_with(|| name.into()),
            Fact::MissingPermission(permission) => {
                let words = permission
                    .splitn(2, ' ')
                    .map(|word| subject::text(word.as_bytes()));
                state.missing_permission = Some(Vec::from_iter(words).join(" "));
            }
            Fact::Ran(time) => state.work.ran += time,
            Fact::Begins(phase) => self.phases(&mut state).begin(phase),
            Fact::Ends(phase) => self.phases(&mut state).end(phase),
            Fact::QueuedBehind(method) => state.queued_behind = Some(method.to_owned()),
            Fact::Subject(subject) => state.subject = Some(subject.to_owned()),
            Fact::Writes => state.work.writes = true,
            Fact::DeletesFrom(key) if state.deletes_from.len() < DELETED_RANGES_MAX => {
                state.deletes_from.push(subject::text(key))
            }
            Fact::DeletesFrom(_) => {}
            Fact::Deleted(keys) => state.work.deleted += keys,
            Fact::Watches(count) => self.set_watches(&mut state, count),
            Fact::DeniedWatch(key) => {
                state.uncounted.errors += 1;
                let subject = || format!("key={}", subject::text(key));
                state.remedy = Some(match state.user {
                    Some(_) => remedy::NO_PERMISSION,
                    None => remedy::NO_LOGIN,
                });
                self.write_line(
                    Kind::Denial,
                    &state,
                    subject,
                    Work::default(),
                    Code::PermissionDenied,
                );
                // The stream goes on.
                state.remedy = None;
            }
            Fact::StreamedWrite(message, took, code) => {
                state.uncounted.errors += u64::from(code != Code::Ok);
                let work = Work {
                    took,
                    request_bytes: message.len() as u64,
                    ..Work::default()
                };
                let head = &message[..message.len().min(HEAD_BYTES_MAX)];
                let audited = match code {
                    Code::PermissionDenied => Some(Kind::Denial),
                    _ => self.log.settings.audits_writes.then_some(Kind::Write),
                };
                for kind in [audited, self.slowness(work)].into_iter().flatten() {
                    self.write_line(kind, &state, || self.describe(head), work, code);
                }
            }
        }
    }
}
