//! Runs the timers of sessions and etcd leases on the leader, and proposes their expiry.
//!
//! Renewals never enter the log. A renewal is acknowledged only after a ReadIndex round that began after it
//! arrived, so a deposed leader cannot renew a lease that its successor expires. It is never acknowledged
//! once the expiry has been proposed.
//!
//! After applying its first entry, a new leader starts every timer at the full TTL plus jitter, so that
//! sessions do not all expire at once. It then subtracts the idle time that the previous leader reports
//! ([`super::handover`]). It tracks sessions through their change events. etcd leases have no events, so it
//! compares the current leases with those that have timers.
//!
//! If an orphan grace period is set, an etcd lease whose holder's connection broke (an *orphan*) expires
//! after that period, unless the holder returns ([`super::orphans`]). The period begins no earlier than this
//! leader's term. With that setting, a lease whose holder may be stuck at an unresponsive replica also gets
//! [`UNRESPONSIVE_REPLICA_EXTENSION`]. A *fenced* lease is never shortened or extended, because a proxy kills
//! its holder just before the exact TTL ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_coordinator::{CoordinatorCommand, Lease, LeaseId, Resource, ResourceChange};
use quorate_host::entropy;
use quorate_kv::{KvCommand, KvGrant, KvLease, KvLeaseEvent, KvLeases};
use quorate_machine::{Command, StateImage};
use quorate_types::limits::SESSION_RESUME_DELAY_MS_MAX;
use quorate_types::{NodeId, Revision, Term};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fenced::is_fenced;
use super::orphan_timers::OrphanTimers;
use super::request::{KvLeaseTime, LeaseAction, LeaseRequest, LeaseStatus};
use super::timers::{IdleLease, LeaseKey, LeaseTimers};
use crate::base::metrics::OrphanCounters;
use crate::base::unavailable::Unavailable;
use crate::services::context::JobContext;
use crate::state::applied::run_blocking;
use crate::state::watch::WatchCancelled;

/// The limit on leases that one command expires. Any others follow in the next command.
const EXPIRIES_PER_COMMAND: usize = 1_024;
/// The number of idle times that are subtracted before other tasks can run.
const IDLE_TIMES_PER_STEP: usize = 1_024;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// After a leader change, each lease gets up to this fraction of its TTL as jitter.
const JITTER: f64 = 0.1;
/// After a leader change, no session expires during the reconnect period, because a late worker is more
/// likely overloaded than dead. The period is [`session_resume_time`] times this factor, and restarts
/// whenever a session resumes. (Without the restart, a test on two overloaded cores, where resuming took 23
/// s, lost 684 of 10,000 sessions.)
const RECONNECT_FACTOR: u32 = 3;
/// However often leaders change and other sessions return, a session lasts at most this much longer than its
/// TTL and one reconnect period.
const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(60);
/// Added to the TTL of a lease that is renewed through an unresponsive replica. With common settings a gRPC
/// client needs up to this long to give up on a connection: it pings after 10 s and waits 20 s.
const UNRESPONSIVE_REPLICA_EXTENSION: Duration = Duration::from_secs(30);
/// When an orphaned lease is revoked, the log line reports its number of keys, counted up to this limit.
const KEYS_COUNTED_MAX: usize = 1_000;
/// The number of sessions per second that a new leader can resume beside its other work, on two shared cores.
const RESUMED_PER_S: u64 = 5_000;

/// The time within which this many sessions should resume after a leader change.
pub(crate) fn session_resume_time(sessions: u64) -> Duration {
    let returning_ms = sessions * 1_000 / RESUMED_PER_S;
    Duration::from_millis(returning_ms.min(SESSION_RESUME_DELAY_MS_MAX) + returning_ms)
}

/// The lease timers, which run while this replica leads. Shared with the session streams.
#[derive(Debug)]
pub(crate) struct Lessor {
    started: Instant,
    /// The consensus thread waits for this lock, so it is never held for work on all leases.
    running: Mutex<Option<TermTimers>>,
    /// The last term that this replica led, and the leases that were not renewed in it. Locked before
    /// `running`, and for the whole start or end of a term, so only inside [`run_blocking`].
    last_term: Mutex<Option<(Term, Vec<IdleLease>)>>,
    /// An etcd lease expires this long after its holder's connection broke. With `None`, connections are
    /// ignored.
    orphan_grace: Option<Duration>,
    counters: OrphanCounters,
    /// Signalled when the next expiry may have moved earlier.
    wake: Notify,
}

#[derive(Debug)]
struct TermTimers {
    term: Term,
    /// When the timers started. `None` if they restarted within this term, which may have lost renewals.
    first_started: Option<Duration>,
    /// The latest time at which this replica is known to have led with a majority.
    confirmed_at: Duration,
    timers: LeaseTimers,
    resume_time: Duration,
    /// The end of the reconnect period. See [`RECONNECT_FACTOR`].
    reconnecting_until: Duration,
    /// Shortens the leases whose holder's connection broke. `None` if no orphan grace period is set.
    orphans: Option<OrphanTimers>,
    timed_leases: KvLeases,
}

impl TermTimers {
    /// Starts timers for new leases, and stops those of leases that have ended.
    fn sync_leases(&mut self, leases: &KvLeases, now: Duration) {
        // Ignore a caller that arrives late with an older state.
        if leases.revision() <= self.timed_leases.revision() {
            return;
        }
        for change in leases.events_since(&self.timed_leases) {
            match change {
                KvLeaseEvent::Granted(lease) => self.timers.start(LeaseKey::Kv(lease.grant), ttl(lease), now),
                KvLeaseEvent::Ended(grant) => {
                    self.timers.stop(LeaseKey::Kv(grant));
                    if let Some(orphans) = &mut self.orphans {
                        orphans.on_lease_ended(grant);
                    }
                }
            }
        }
        self.timed_leases = leases.clone();
    }

    /// The time to which a due lease is extended, because its holder may be unable to renew it.
    fn extended_expiry(&self, lease: LeaseKey, unresponsive: &[NodeId]) -> Option<Duration> {
        match lease {
            LeaseKey::Session(_) => {
                let latest =
                    self.timers.ttl_ends(lease)? + self.resume_time * RECONNECT_FACTOR + RECONNECT_WAIT_MAX;
                Some(self.reconnecting_until.min(latest))
            }
            LeaseKey::Kv(grant) if is_fenced(grant.lease) => None,
            LeaseKey::Kv(grant) => {
                let is_orphan = self.orphans.as_ref()?.is_orphan(grant);
                let ttl_ends = self.timers.ttl_ends_via(lease, unresponsive)?;
                (!is_orphan).then_some(ttl_ends + UNRESPONSIVE_REPLICA_EXTENSION)
            }
        }
    }

    /// Serves one request. Adds to `restored` the number of leases that are no longer orphans.
    fn serve(
        &mut self,
        request: LeaseRequest,
        forwarded_by: Option<NodeId>,
        arrived: Duration,
        now: Duration,
        restored: &mut usize,
    ) -> LeaseStatus {
        if let LeaseAction::HolderReconnected { at, host } = request.action {
            if let Some(orphans) = &mut self.orphans {
                *restored += orphans.on_reconnected(&mut self.timers, host, at);
            }
            return LeaseStatus::Absent;
        }
        let Some(lease) = self.timed_leases.get(request.lease) else {
            return LeaseStatus::Absent;
        };
        let timer = LeaseKey::Kv(lease.grant);
        match self.orphans.as_mut().filter(|_| !is_fenced(request.lease)) {
            Some(orphans) => {
                *restored += orphans.apply(&mut self.timers, lease.grant, request, arrived);
            }
            None if request.action == LeaseAction::Renew => {
                self.timers.renew(timer, arrived);
            }
            None => {}
        }
        if let (LeaseAction::Renew, Some(follower)) = (request.action, forwarded_by) {
            self.timers.renewed_via(timer, follower);
        }
        match self.timers.time_left(timer, now) {
            None => LeaseStatus::Expiring,
            Some(left) => LeaseStatus::Alive(KvLeaseTime {
                ttl_s: lease.ttl_s,
                left,
            }),
        }
    }
}

fn ttl(lease: KvLease) -> Duration {
    Duration::from_secs(lease.ttl_s)
}

impl Lessor {
    pub(crate) fn new(orphan_grace: Option<Duration>, counters: OrphanCounters) -> Self {
        Self {
            started: Instant::now(),
            running: Mutex::new(None),
            last_term: Mutex::new(None),
            orphan_grace,
            counters,
            wake: Notify::new(),
        }
    }

    fn running(&self) -> MutexGuard<'_, Option<TermTimers>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_term(&self) -> MutexGuard<'_, Option<(Term, Vec<IdleLease>)>> {
        self.last_term.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Starts every timer at its full TTL plus jitter. Sessions also get the time that they need to resume.
    pub(crate) fn start_term(&self, term: Term, image: &StateImage) {
        quorate_types::planted_bug!(StaleLeaderExpires => if self.running().is_some() {
            return;
        });
        let mut last_term = self.last_term();
        self.stop_timers(&mut last_term);
        let now = self.now();
        let mut timers = LeaseTimers::new(now);
        let mut start = |lease, ttl: Duration, from| {
            let jitter = ttl.mul_f64(JITTER * entropy::random_fraction());
            timers.start_inherited(lease, ttl, from + jitter);
        };
        let resume_time = session_resume_time(image.counts().sessions);
        for lease in image.leases() {
            let ttl = Duration::from_millis(lease.ttl_ms);
            start(LeaseKey::Session(lease.id), ttl, now + resume_time);
        }
        let timed_leases = image.kv_leases();
        for lease in timed_leases.iter() {
            start(LeaseKey::Kv(lease.grant), ttl(lease), now);
        }
        // The timers restart within a term after a lost majority, or when the leader's watch of session
        // changes has fallen behind.
        let earlier = last_term.as_ref().filter(|(last, _)| *last == term);
        for (lease, idle) in earlier.iter().flat_map(|(_, idle)| idle) {
            timers.subtract_idle_time(*lease, *idle, now);
        }
        *self.running() = Some(TermTimers {
            term,
            first_started: earlier.is_none().then_some(now),
            confirmed_at: now,
            timers,
            resume_time,
            reconnecting_until: now + resume_time * RECONNECT_FACTOR,
            orphans: self
                .orphan_grace
                .map(|grace| OrphanTimers::new(self.started, now, grace)),
            timed_leases,
        });
        self.wake.notify_one();
    }

    pub(crate) fn end_term(&self) {
        quorate_types::planted_bug!(StaleLeaderExpires => return;);
        self.stop_timers(&mut self.last_term());
    }

    /// Stops the timers, if they run, and records their idle leases in `last_term`.
    fn stop_timers(&self, last_term: &mut Option<(Term, Vec<IdleLease>)>) {
        let ended = self.running().take();
        if let Some(ended) = ended {
            *last_term = Some((ended.term, ended.timers.idle_leases(ended.confirmed_at)));
        }
    }

    pub(crate) fn has_unrenewed_leases(&self) -> bool {
        self.running()
            .as_ref()
            .is_some_and(|running| running.timers.has_unrenewed())
    }

    /// `began` is the start of the ReadIndex round that confirmed the leadership.
    pub(crate) fn record_confirmed_leadership(&self, began: Instant) {
        if let Some(running) = self.running().as_mut() {
            running.confirmed_at = began.duration_since(self.started);
        }
    }

    /// The leases that were not renewed while this replica led `term`; empty if it does not remember that
    /// term. `None` while its timers still run in that term.
    pub(crate) fn idle_leases_in(&self, term: Term) -> Option<Vec<IdleLease>> {
        let last_term = self.last_term();
        if self
            .running()
            .as_ref()
            .is_some_and(|running| running.term == term)
        {
            return None;
        }
        match &*last_term {
            Some((last, idle)) if *last == term => Some(idle.clone()),
            _ => Some(Vec::new()),
        }
    }

    /// Shortens the timers by the idle times that the previous leader reported.
    pub(crate) async fn subtract_idle_times(&self, idle: &[IdleLease]) {
        for step in idle.chunks(IDLE_TIMES_PER_STEP) {
            if let Some(running) = self.running().as_mut()
                && let Some(first_started) = running.first_started
            {
                for (lease, idle) in step {
                    running.timers.subtract_idle_time(*lease, *idle, first_started);
                }
            }
            self.wake.notify_one();
            yield_now().await;
        }
    }

    fn on_session_opened(&self, lease: Lease) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            let ttl = Duration::from_millis(lease.ttl_ms);
            running
                .timers
                .start_if_absent(LeaseKey::Session(lease.id), ttl, now);
        }
        self.wake.notify_one();
    }

    fn on_session_ended(&self, lease: LeaseId) {
        if let Some(running) = self.running().as_mut() {
            running.timers.stop(LeaseKey::Session(lease));
        }
    }

    fn sync_leases(&self, leases: &KvLeases) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            running.sync_leases(leases, now);
        }
        self.wake.notify_one();
    }

    /// Serves requests for etcd leases as of `arrived`. A read barrier must have passed since then, and
    /// `leases` must be at least as new. Returns `None` if the timers are not running.
    pub(crate) fn serve_confirmed(
        &self,
        leases: &KvLeases,
        requests: &[LeaseRequest],
        forwarded_by: Option<NodeId>,
        arrived: Instant,
    ) -> Option<Vec<LeaseStatus>> {
        let arrived = arrived.duration_since(self.started);
        let now = self.now();
        let mut running = self.running();
        let running = running.as_mut()?;
        running.sync_leases(leases, now);
        let due = running.timers.next_due();
        let mut restored = 0;
        let mut serve =
            |request: &LeaseRequest| running.serve(*request, forwarded_by, arrived, now, &mut restored);
        let statuses = requests.iter().map(&mut serve).collect();
        if running.timers.next_due() < due {
            self.wake.notify_one();
        }
        self.counters.count_renewed(restored);
        Some(statuses)
    }

    fn orphans_among(&self, leases: &[KvGrant]) -> Vec<KvGrant> {
        let running = self.running();
        let orphans = running.as_ref().and_then(|running| running.orphans.as_ref());
        let is_orphan = |lease: &&KvGrant| orphans.is_some_and(|orphans| orphans.is_orphan(**lease));
        leases.iter().filter(is_orphan).copied().collect()
    }

    /// Renews a session as of `arrived`. A read barrier must have passed since then. Returns the TTL, or
    /// `None` if the session cannot be renewed.
    pub(crate) fn renew(&self, lease: LeaseId, arrived: Instant) -> Option<Duration> {
        let (arrived, now) = (arrived.duration_since(self.started), self.now());
        let mut running = self.running();
        let running = running.as_mut()?;
        let timer = LeaseKey::Session(lease);
        let is_first_renewal = running.timers.is_unrenewed(timer);
        let ttl = running.timers.renew(timer, arrived)?;
        if is_first_renewal {
            running.reconnecting_until = running
                .reconnecting_until
                .max(now + running.resume_time * RECONNECT_FACTOR);
        }
        Some(ttl)
    }

    /// The session expires after `grace` unless it is renewed. The session may be so new that it has no timer
    /// yet.
    pub(crate) fn on_stream_broken(&self, lease: Lease, grace: Duration) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            let grace = grace.max(running.reconnecting_until.saturating_sub(now));
            let timer = LeaseKey::Session(lease.id);
            let ttl = Duration::from_millis(lease.ttl_ms);
            running.timers.start_if_absent(timer, ttl, now);
            running.timers.shorten(timer, now, grace);
        }
        self.wake.notify_one();
    }

    /// Removes and returns the due leases. Lease holders may be stuck at the `unresponsive` replicas.
    fn take_due(&self, unresponsive: &[NodeId]) -> Vec<LeaseKey> {
        let now = self.now();
        let mut running = self.running();
        let Some(running) = running.as_mut() else {
            return Vec::new();
        };
        let mut due = running.timers.take_due(now, EXPIRIES_PER_COMMAND);
        due.retain(|lease| {
            let until = running
                .extended_expiry(*lease, unresponsive)
                .filter(|until| *until > now);
            if let Some(until) = until {
                running.timers.cancel_expiry(&[*lease]);
                running.timers.extend_to(*lease, until);
            }
            until.is_none()
        });
        due
    }

    fn cancel_expiry(&self, leases: &[LeaseKey]) {
        if let Some(running) = self.running().as_mut() {
            running.timers.cancel_expiry(leases);
        }
    }

    fn next_due(&self) -> Option<Instant> {
        let due = self.running().as_ref()?.timers.next_due()?;
        Some(self.started + due)
    }
}

/// Starts the timers from the current state, and returns the revision of that state.
pub(crate) fn start_timers(context: &JobContext, lessor: &Lessor, term: Term) -> Revision {
    // The image is dropped in here too, because it may by then be the last owner of much replaced state.
    run_blocking(|| {
        let image = context.applied_state.image();
        lessor.start_term(term, &image);
        image.revision()
    })
}

/// Proposes expiries, and tracks new and ended leases, for one term. `start_revision` identifies the state
/// that the timers were started from. A watch from a later revision would miss the sessions opened in
/// between.
pub(crate) async fn run(
    context: JobContext,
    lessor: Arc<Lessor>,
    term: Term,
    start_revision: Revision,
    term_ended: CancellationToken,
) {
    let mut watcher = match context.watches.watch(start_revision.next()) {
        Ok(watcher) => watcher,
        Err(error) => {
            tracing::error!(%error, "the leader cannot watch for session changes; sessions and leases will not expire in this \
                 term");
            return;
        }
    };
    let mut kv_leases = context.applied_state.subscribe_kv_leases();
    // Pick up the leases granted since the timers started.
    lessor.sync_leases(&context.applied_state.image().kv_leases());
    loop {
        let due = lessor.next_due();
        tokio::select! {
            next = watcher.next() => match next {
                Ok(change_set) => track_sessions(&context, &lessor, &change_set.changes),
                Err(WatchCancelled::Stopped) => return,
                // The watch fell too far behind. Restart the timers from the current state.
                Err(WatchCancelled::Compacted { .. }) => {
                    match context.watches.watch(start_timers(&context, &lessor, term).next()) {
                        Ok(fresh) => watcher = fresh,
                        Err(_) => return,
                    }
                }
            },
            () = async { sleep_until(due.unwrap_or_else(Instant::now)).await }, if due.is_some() => {
                expire(&context, &lessor).await;
            }
            Ok(()) = kv_leases.changed() => lessor.sync_leases(&context.applied_state.image().kv_leases()),
            () = lessor.wake.notified() => {}
            () = term_ended.cancelled() => return,
        }
    }
}

fn track_sessions(context: &JobContext, lessor: &Lessor, changes: &[quorate_state::Change]) {
    for change in changes {
        match (change.resource_before(), change.resource_after()) {
            (None, Some(Resource::Session(session))) => {
                // The session may have ended already. A later change set then reports that.
                if let Some(lease) = context.applied_state.image().lease(session.id) {
                    lessor.on_session_opened(lease);
                }
            }
            (Some(Resource::Session(session)), None) => lessor.on_session_ended(session.id),
            _ => {}
        }
    }
}

async fn expire(context: &JobContext, lessor: &Lessor) {
    let mut unresponsive: Vec<_> = context
        .members
        .borrow()
        .iter()
        .map(|member| member.node)
        .collect();
    unresponsive.retain(|node| context.peer_table.is_silent(*node));
    let due = lessor.take_due(&unresponsive);
    let (mut sessions, mut grants) = (Vec::new(), Vec::new());
    for lease in &due {
        match lease {
            LeaseKey::Session(id) => sessions.push(*id),
            LeaseKey::Kv(grant) => grants.push(*grant),
        }
    }
    if !sessions.is_empty() {
        let leases: Vec<_> = sessions.iter().copied().map(LeaseKey::Session).collect();
        let expiry = Command::Coordinator(CoordinatorCommand::ExpireLeases { ids: sessions });
        propose(context, lessor, expiry, &leases).await;
    }
    if !grants.is_empty() {
        let leases: Vec<_> = grants.iter().copied().map(LeaseKey::Kv).collect();
        let orphans = lessor.orphans_among(&grants);
        // No image may outlive the proposal: this thread would then free all that the expiry deleted.
        let keys = |lease: &KvGrant| {
            let image = context.applied_state.image();
            image.kv_lease_keys(lease.lease).take(KEYS_COUNTED_MAX).count()
        };
        let orphans: Vec<_> = orphans.iter().map(|lease| (lease.lease, keys(lease))).collect();
        let expiry = Command::Kv(KvCommand::ExpireLeases { grants });
        if propose(context, lessor, expiry, &leases).await {
            for (lease, keys) in &orphans {
                tracing::info!(
                    lease,
                    keys,
                    "revoked an orphaned lease: its holder's connection broke, and the holder did not \
                     return within the grace period"
                );
            }
            lessor.counters.count_revoked(orphans.len());
        }
    }
}

/// Proposes `expiry`, and returns whether it was executed.
async fn propose(context: &JobContext, lessor: &Lessor, expiry: Command, leases: &[LeaseKey]) -> bool {
    tracing::info!(leases = leases.len(), "expiring leases");
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    match context.proposer.propose(&expiry, None, deadline).await {
        // Applying the expiry stops the timers. It is never rejected, because unknown leases are skipped.
        Ok(_) => true,
        // The expiry may still be applied, so these leases must not be renewed. If it is not, the next leader
        // restarts their timers.
        Err(Unavailable::OutcomeUnknown) => {
            tracing::warn!("the outcome of a lease expiry is unknown");
            false
        }
        Err(error) => {
            tracing::debug!(%error, "a lease expiry was not executed");
            lessor.cancel_expiry(leases);
            tokio::time::sleep(RETRY_PAUSE).await;
            false
        }
    }
}

#[cfg(test)]
#[path = "lessor_tests.rs"]
mod tests;
