//! Serves one watch stream.
//!
//! The stream runs only while its client can take a response, so a client that does not read delays only
//! itself. Its requests are not read either, and its watches catch up from the history later. A watch's
//! creation is confirmed before its first event, and no event follows its cancellation. As in etcd, a stream
//! that the client has half-closed keeps delivering events.
//!
//! etcd's clients expect a denial as the response to a watch's creation, so a caller without a login can open a
//! stream. Until it is permitted a watch, the stream takes none of the replica's slots, and it ends after a while.

use std::future::{pending, ready};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_host::request::{Fact, note};
use quorate_kv::{KvAuthError, KvRequirement};
use quorate_machine::StateImage;
use quorate_types::Revision;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::catch_up;
use super::dispatcher::Subscription;
use super::events::EventFilter;
use super::inbox::Update;
use super::keys::WatchedKeys;
use super::progress::{self, ProgressNotifier};
use super::response_queue::{Batch, ResponseQueue};
use super::watches::{FIRST_WRITE_REVISION, Watch, WatchId, Watches};
use crate::auth::{AuthGuard, Credentials};
use crate::convert::to_i64;
use crate::deadline::REQUEST_TIMEOUT_MAX;
use crate::error;
use crate::gate::CutOffGate;
use crate::limits::{WATCH_WITHOUT_LOGIN_MAX, WATCHES_PER_STREAM_MAX};
use crate::rejection::{Denied, WatchRejection};
use crate::replica_api::ReplicaApi;
use crate::require_leader;
use crate::standby::Contender;

const INVALID_WATCH_ID: WatchId = -1;

pub(super) struct StreamContext<R> {
    pub(super) replica: R,
    pub(super) guard: AuthGuard,
    pub(super) credentials: Credentials,
    pub(super) auth_changes: watch::Receiver<Revision>,
    pub(super) subscription: Subscription,
    pub(super) shutdown: CancellationToken,
    /// Set if the client sent `hasleader`. Becomes true when this replica has lost the leader.
    pub(super) leader_lost: Option<watch::Receiver<bool>>,
    pub(super) progress_every: Duration,
}

pub(super) struct WatchStream<R, S> {
    context: StreamContext<R>,
    /// `None` once the client has half-closed the stream.
    requests: Option<S>,
    watches: Watches,
    outgoing: ResponseQueue,
    progress: ProgressNotifier,
    ticks: Interval,
    /// The stream ends at this time if it has no slot.
    login_deadline: Instant,
    /// A watch was created while no leader could confirm that authentication is off. Its permissions were
    /// not checked, so the stream must end if authentication turns out to be on.
    has_unconfirmed_watch: bool,
    gate: CutOffGate,
    /// Resolves with an error when this replica wants the client to move to another replica.
    gate_rejection: BoxFuture<'static, Status>,
    /// Ends the stream once the outgoing responses are sent.
    last_error: Option<Status>,
    is_finished: bool,
    contender: Contender,
    /// See [`crate::proxy::OLDEST_START_HEADER`].
    reports_oldest_start: bool,
}

enum Wakeup {
    AuthChanged,
    Request(Option<Result<WatchRequest, Status>>),
    Update(Update),
    /// The unsynced watches can read another page of the history.
    CatchUp,
    Tick,
    /// The dispatcher has reached the revision that a progress notification waits for.
    Dispatched,
    LeaderLost,
    Rejected(Status),
    Shutdown,
}

impl<R, S> WatchStream<R, S>
where
    R: ReplicaApi,
    S: Stream<Item = Result<WatchRequest, Status>> + Send + Unpin,
{
    pub(super) fn new(context: StreamContext<R>, requests: S) -> Self {
        let every = context.progress_every;
        // Add up to 10% jitter, so that a restarted client's streams do not all send progress at once.
        let tenth = u64::try_from(every.as_micros() / 10).unwrap_or(u64::MAX).max(1);
        let random = RandomState::new().hash_one(0);
        let every = every + Duration::from_micros(random % tenth);
        let mut ticks = interval_at(Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            context,
            requests: Some(requests),
            watches: Watches::default(),
            outgoing: ResponseQueue::default(),
            progress: ProgressNotifier::default(),
            ticks,
            login_deadline: Instant::now() + WATCH_WITHOUT_LOGIN_MAX,
            has_unconfirmed_watch: false,
            gate: CutOffGate::default(),
            gate_rejection: CutOffGate::default().rejection(),
            last_error: None,
            is_finished: false,
            contender: Contender::default(),
            reports_oldest_start: false,
        }
    }

    /// Ends the stream when `gate` reports that this replica is cut off from the leader.
    pub(super) fn with_gate(mut self, gate: &CutOffGate) -> Self {
        self.gate = gate.clone();
        self.gate_rejection = gate.rejection();
        self
    }

    /// Lets the stream's watches show that its client is a standby.
    pub(super) fn with_contender(mut self, contender: Contender) -> Self {
        self.contender = contender;
        self
    }

    pub(super) fn reporting_oldest_start(mut self, is_wanted: bool) -> Self {
        self.reports_oldest_start = is_wanted;
        self
    }

    pub(super) async fn next(&mut self) -> Option<Result<WatchResponse, Status>> {
        while !self.is_finished {
            if let Some(response) = self.outgoing.next(&mut self.watches) {
                if self.has_unconfirmed_watch && self.may_auth_be_enabled() {
                    self.is_finished = true;
                    return Some(Err(error::watches_unauthorized()));
                }
                if response.created || response.canceled {
                    note(Fact::Watches(self.watches.len()));
                }
                let revision = response.header.map_or(0, |header| header.revision);
                self.progress.on_response(Revision(revision.unsigned_abs()));
                return Some(Ok(response));
            }
            if let Some(status) = self.last_error.take() {
                self.is_finished = true;
                return Some(Err(status));
            }
            self.report_progress();
            if self.outgoing.is_empty()
                && let Err(status) = self.step().await
            {
                let status = self.gate.clone().watch_error(status).await;
                self.end(status);
            }
        }
        None
    }

    /// Waits for the next wakeup and handles it. An error ends the stream.
    async fn step(&mut self) -> Result<(), Status> {
        match self.next_wakeup().await {
            Wakeup::AuthChanged => self.check_watches_again()?,
            Wakeup::Request(None) => self.requests = None,
            Wakeup::Request(Some(Err(status))) => return Err(error::stream_read_error(status)),
            Wakeup::Request(Some(Ok(request))) => match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => {
                    let checked = tokio::select! {
                        biased;
                        checked = self.caller().check(&create) => checked?,
                        status = &mut self.gate_rejection => return Err(status),
                        () = self.context.shutdown.cancelled() => return Err(error::stopped()),
                    };
                    self.has_unconfirmed_watch |= !checked.is_confirmed;
                    if checked.has_valid_login {
                        // etcd's clients never replace the token of a stream, so its age must not count from now on.
                        self.context.guard.admit(&mut self.context.credentials);
                    }
                    self.create(&create, checked.permitted)?;
                }
                Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id)?,
                Some(RequestUnion::ProgressRequest(_)) => self.progress.request(self.image()?.kv_revision()),
                // Ignore an unknown request, which may come from a newer client.
                None => {}
            },
            Wakeup::Update(Update::Changes(set)) => {
                let ids = self.watches.advance_synced(&set);
                let batch = Batch::Live(set, ids.into_iter());
                self.outgoing
                    .push_events(self.context.replica.header_fields(), batch);
            }
            Wakeup::Update(Update::MissedFrom(from)) => self.watches.mark_unsynced(from),
            Wakeup::CatchUp => {
                self.catch_up()?;
                // Yield, because a long stretch of the history may match no watch.
                if self.outgoing.is_empty() {
                    yield_now().await;
                }
            }
            Wakeup::Tick => {
                let revision = self.image()?.kv_revision();
                self.progress.tick(&mut self.watches, revision);
            }
            Wakeup::Dispatched => {}
            Wakeup::LeaderLost => return Err(error::no_leader()),
            Wakeup::Rejected(status) => return Err(status),
            Wakeup::Shutdown => return Err(error::stopped()),
        }
        Ok(())
    }

    /// Picks at random among the ready sources, so that none of them starves the others. Only a change of rights comes
    /// first, so that a revoked watch gets no later event.
    async fn next_wakeup(&mut self) -> Wakeup {
        let StreamContext {
            auth_changes,
            subscription,
            shutdown,
            leader_lost,
            ..
        } = &mut self.context;
        // While a watch is unsynced, each page of the history is a wakeup.
        let awaited = self.progress.target().filter(|_| !self.watches.has_unsynced());
        // Stored events are the same at every replica, so the client loses nothing by reading them here first.
        let reads_history = self.gate.resumes_watches() && self.watches.has_unsynced();
        let others = async {
            tokio::select! {
                request = next_request(&mut self.requests) => Wakeup::Request(request),
                update = subscription.inbox().recv() => Wakeup::Update(update),
                () = ready(()), if self.watches.has_unsynced() => Wakeup::CatchUp,
                _ = self.ticks.tick() => Wakeup::Tick,
                () = wait_dispatched(subscription, awaited) => Wakeup::Dispatched,
                () = require_leader::wait_until_lost(leader_lost) => Wakeup::LeaderLost,
                status = &mut self.gate_rejection, if !reads_history => Wakeup::Rejected(status),
                () = async { Box::pin(sleep_until(self.login_deadline)).await }, if !subscription.has_slot() => {
                    Wakeup::Rejected(error::watch_needs_login())
                }
                () = shutdown.cancelled() => Wakeup::Shutdown,
            }
        };
        tokio::select! {
            biased;
            Ok(()) = auth_changes.changed() => Wakeup::AuthChanged,
            wakeup = others => wakeup,
        }
    }

    /// Fails if the caller may no longer read the keys of a watch. The client then creates all its watches again.
    fn check_watches_again(&self) -> Result<(), Status> {
        let (image, context) = (self.image()?, &self.context);
        let permits = context.guard.remaining_rights(&image, &context.credentials);
        let are_permitted = self.watches.active().all(|(_, watch)| {
            let (key, range_end) = &watch.keys.bounds();
            permits(&KvRequirement::Read { key, range_end })
        });
        let may_keep_slot = !context.subscription.has_slot() || permits(&KvRequirement::Authenticated);
        (are_permitted && may_keep_slot)
            .then_some(())
            .ok_or_else(error::watches_unauthorized)
    }

    /// Ends the stream with `status`. After `UNAVAILABLE` a client resumes its watches, so it first learns how far
    /// they are.
    fn end(&mut self, status: Status) {
        if status.code() == Code::Unavailable
            && let Ok(image) = self.image()
        {
            let received = self.context.subscription.received_revision();
            for (watch_id, revision) in
                progress::before_reconnect(&self.watches, received, progress::oldest_start(&image))
            {
                let response = self.response(revision);
                self.outgoing.push(WatchResponse { watch_id, ..response });
            }
        }
        self.last_error = Some(status);
    }

    fn caller(&self) -> Caller<R> {
        Caller {
            replica: self.context.replica.clone(),
            guard: self.context.guard.clone(),
            credentials: self.context.credentials.clone(),
            gate: self.gate.clone(),
        }
    }

    /// Whether authentication may be on. Reads the state itself, because the cached
    /// [`ReplicaApi::auth_is_on`] can lag behind the events of a batch that is being applied.
    fn may_auth_be_enabled(&self) -> bool {
        match self.image() {
            Ok(image) => image.kv_auth().is_on(),
            Err(_) => true,
        }
    }

    fn create(
        &mut self,
        request: &WatchCreateRequest,
        permitted: Result<(), WatchRejection>,
    ) -> Result<(), Status> {
        match permitted {
            Ok(()) => self.context.subscription.take_slot()?,
            Err(_) => note(Fact::DeniedWatch(&request.key)),
        }
        let subscribed = self.subscribe(request, permitted);
        // Read the state after subscribing, so that the dispatcher delivers every newer change.
        let image = self.image()?;
        // At an open port, etcd shows the revision to anyone.
        let is_hidden = self.context.guard.is_closed && !self.context.subscription.has_slot();
        let response = WatchResponse {
            created: true,
            ..self.response(if is_hidden {
                Revision(0)
            } else {
                image.kv_revision()
            })
        };
        match subscribed {
            Ok((watch_id, watch)) => {
                self.outgoing.push(WatchResponse { watch_id, ..response });
                self.add_watch(watch_id, watch, &image);
            }
            Err(rejection) => self.outgoing.push(WatchResponse {
                watch_id: INVALID_WATCH_ID,
                canceled: true,
                cancel_reason: error::cancel_reason(rejection).to_owned(),
                ..response
            }),
        }
        Ok(())
    }

    fn subscribe(
        &mut self,
        request: &WatchCreateRequest,
        permitted: Result<(), WatchRejection>,
    ) -> Result<(WatchId, Watch), WatchRejection> {
        let start = u64::try_from(request.start_revision).map_err(|_| WatchRejection::Compacted)?;
        permitted?;
        let keys = WatchedKeys::parse(&request.key, &request.range_end).ok_or(WatchRejection::EmptyRange)?;
        if self.watches.len() >= WATCHES_PER_STREAM_MAX {
            return Err(WatchRejection::TooManyOnStream);
        }
        if request.watch_id != 0 && self.watches.has(request.watch_id) {
            return Err(WatchRejection::DuplicateId);
        }
        let added = self.context.subscription.add_keys(&keys);
        added.map_err(|_| WatchRejection::TooManyOnReplica)?;
        let id = self.watches.choose_id(request.watch_id);
        let watch = Watch {
            keys,
            filter: EventFilter::new(&request.filters, request.prev_kv),
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            is_idle: true,
            standby_reports: None,
            start_revision: Revision(start),
            next_revision: Revision(start).max(FIRST_WRITE_REVISION),
            resume_revision: Revision(start),
        };
        Ok((id, watch))
    }

    /// Adds a watch as synced or unsynced, or cancels it if its start revision is compacted.
    fn add_watch(&mut self, id: WatchId, mut watch: Watch, image: &StateImage) {
        let (compacted, current) = (image.kv_compacted(), image.kv_revision());
        if watch.start_revision == Revision(0) {
            (watch.next_revision, watch.resume_revision) = (current.next(), current);
        } else if watch.start_revision < compacted {
            self.context.subscription.remove_keys(&watch.keys);
            self.watches.add_ended(id);
            self.push_compacted(id, compacted);
            return;
        }
        watch.filter.compacted = compacted;
        if let WatchedKeys::One(key) = &watch.keys {
            watch.standby_reports = self.contender.on_watch(&self.context.replica, image, key);
        }
        let is_behind = watch.next_revision <= current;
        self.watches.add(id, watch, is_behind);
    }

    fn cancel(&mut self, id: WatchId) -> Result<(), Status> {
        let Some(watch) = self.watches.remove(id) else {
            return Ok(());
        };
        if let Some(watch) = watch {
            self.context.subscription.remove_keys(&watch.keys);
        }
        let response = WatchResponse {
            watch_id: id,
            canceled: true,
            ..self.response(self.image()?.kv_revision())
        };
        self.outgoing.push(response);
        Ok(())
    }

    fn catch_up(&mut self) -> Result<(), Status> {
        let image = self.image()?;
        let page = catch_up::read(&mut self.watches, &image);
        for (id, watch) in page.ended {
            self.context.subscription.remove_keys(&watch.keys);
            self.push_compacted(id, page.compact_revision);
        }
        let fields = self.context.replica.header_fields();
        for (id, sets) in page.matches {
            let batch = Batch::History(id, sets.into_iter(), page.scanned_up_to);
            self.outgoing.push_events(fields, batch);
        }
        Ok(())
    }

    fn report_progress(&mut self) {
        if self.progress.target().is_none() {
            return;
        }
        let received = self.context.subscription.received_revision();
        for watch_id in self.progress.take_due(&self.watches, received) {
            let mut response = WatchResponse {
                watch_id,
                ..self.response(received)
            };
            if self.reports_oldest_start
                && watch_id == progress::ALL_WATCHES
                && let Ok(image) = self.image()
            {
                response.compact_revision = to_i64(progress::oldest_start(&image).0);
            }
            self.outgoing.push(response);
        }
    }

    fn push_compacted(&mut self, id: WatchId, compacted: Revision) {
        let response = WatchResponse {
            watch_id: id,
            canceled: true,
            compact_revision: to_i64(compacted.0),
            // As in etcd, this response's header has no revision.
            ..self.response(Revision(0))
        };
        self.outgoing.push(response);
    }

    fn response(&self, revision: Revision) -> WatchResponse {
        WatchResponse {
            header: Some(self.context.replica.header(revision)),
            ..WatchResponse::default()
        }
    }

    fn image(&self) -> Result<StateImage, Status> {
        self.context.replica.local_image()
    }
}

/// The client that opened a stream.
struct Caller<R> {
    replica: R,
    guard: AuthGuard,
    credentials: Credentials,
    gate: CutOffGate,
}

struct AuthCheck {
    permitted: Result<(), WatchRejection>,
    /// Whether a leader confirmed that the state used for the check is current.
    is_confirmed: bool,
    has_valid_login: bool,
}

impl<R: ReplicaApi> Caller<R> {
    /// Checks that the caller may read the watched keys. An error ends the stream, and the client retries.
    async fn check(self, request: &WatchCreateRequest) -> Result<AuthCheck, Status> {
        let Self {
            replica,
            guard,
            credentials,
            gate,
        } = self;
        // A cut-off replica's revision can be old. Resumed from it, the watch would get past events, or be compacted.
        if request.start_revision == 0 && gate.resumes_watches() {
            gate.contact_is_good().await;
        }
        let smallest_key = Bytes::from_static(&[0]);
        let need = KvRequirement::Read {
            key: if request.key.is_empty() {
                &smallest_key
            } else {
                &request.key
            },
            range_end: &request.range_end,
        };
        let deadline = Instant::now() + REQUEST_TIMEOUT_MAX;
        // Get a recent view of the state. Without a leader, it is not confirmed to be current.
        let recent = guard.recent_state(&replica, deadline).await;
        let recent = recent.map_err(error::unavailable)?;
        let admitted = guard
            .check_or_recheck(&replica, recent.image, &credentials, &need, deadline)
            .await;
        Ok(AuthCheck {
            has_valid_login: matches!(
                admitted,
                Ok((_, Some(_))) | Err(Denied::NotPermitted(KvAuthError::PermissionDenied))
            ),
            permitted: admitted.map(drop).map_err(WatchRejection::Denied),
            is_confirmed: recent.is_confirmed,
        })
    }
}

/// Waits for the client's next request. Never returns after the client has half-closed the stream.
async fn next_request<S>(requests: &mut Option<S>) -> Option<Result<WatchRequest, Status>>
where
    S: Stream<Item = Result<WatchRequest, Status>> + Unpin,
{
    match requests {
        Some(requests) => requests.next().await,
        None => pending().await,
    }
}

async fn wait_dispatched(subscription: &Subscription, awaited: Option<Revision>) {
    let Some(awaited) = awaited else {
        return pending().await;
    };
    let mut dispatched = subscription.dispatched_receiver();
    if dispatched
        .wait_for(|revision| *revision >= awaited)
        .await
        .is_err()
    {
        // The dispatcher is dropped only at shutdown, which ends this stream too.
        pending::<()>().await;
    }
}
