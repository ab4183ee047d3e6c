//! Runs the timers of sessions and etcd leases on the leader. [`super::expiry`] proposes their expiry.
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
//! [`UNRESPONSIVE_REPLICA_EXTENSION`]. Neither applies to a [fenced](super::fenced) lease, which ends early
//! only by [eviction](super::eviction). No lease or session ages during an [outage](super::outages).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator::{Lease, LeaseId};
use quorate_host::entropy;
use quorate_kv::{KvGrant, KvLease, KvLeaseEvent, KvLeases};
use quorate_machine::StateImage;
use quorate_types::limits::SESSION_RESUME_DELAY_MS_MAX;
use quorate_types::{NodeId, Term};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::eviction::Evictions;
use super::fenced::{FencedProgram, is_fenced};
use super::orphan_timers::OrphanTimers;
use super::outages::Outages;
use super::request::{KvLeaseTime, LeaseAction, LeaseRequest, LeaseStatus};
use super::timers::{IdleLease, LeaseKey, LeaseTimers};
use crate::base::metrics::OrphanCounters;

/// The limit on leases that one command expires. Any others follow in the next command.
const EXPIRIES_PER_COMMAND: usize = 1_024;
/// The number of idle times that are subtracted before other tasks can run.
const IDLE_TIMES_PER_STEP: usize = 1_024;
/// A deadline is checked again no sooner than this, because it keeps moving during an outage.
const RECHECK_DELAY_MIN: Duration = Duration::from_millis(10);
/// After a leader change, each lease gets up to this fraction of its TTL as jitter.
const JITTER: f64 = 0.1;
/// After a leader change or a stall, no session expires during the reconnect period, because a late worker is
/// more likely overloaded than dead. The period is [`session_resume_time`] times this factor, and restarts
/// whenever a session returns: at a new leader, or in the last third of its TTL.
const RECONNECT_FACTOR: u32 = 3;
/// However often leaders change and other sessions return, a session lasts at most this much longer than its
/// TTL and one reconnect period.
const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(60);
/// Added to the TTL of a lease that is renewed through an unresponsive replica. With common settings a gRPC
/// client needs up to this long to give up on a connection: it pings after 10 s and waits 20 s.
const UNRESPONSIVE_REPLICA_EXTENSION: Duration = Duration::from_secs(30);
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
    /// `running`, and for the whole start or end of a term, so only inside `run_blocking`.
    last_term: Mutex<Option<EndedTerm>>,
    /// An etcd lease expires this long after its holder's connection broke. With `None`, connections are
    /// ignored.
    orphan_grace: Option<Duration>,
    /// Whether any client thread reports that it runs. Without one, there are no stalls to measure.
    has_client_threads: AtomicBool,
    pub(super) counters: OrphanCounters,
    /// Signalled when the next expiry may have moved earlier.
    pub(super) wake: Notify,
}

#[derive(Debug)]
struct EndedTerm {
    term: Term,
    idle: Vec<IdleLease>,
    expiring: Vec<LeaseKey>,
}

#[derive(Debug)]
struct TermTimers {
    term: Term,
    /// When the timers started. `None` if they restarted within this term, which may have lost renewals.
    first_started: Option<Duration>,
    /// The latest time at which this replica is known to have led with a majority.
    confirmed_at: Duration,
    timers: LeaseTimers,
    /// The end of the reconnect period. See [`RECONNECT_FACTOR`].
    reconnecting_until: Duration,
    /// Shortens the leases whose holder's connection broke. `None` if no orphan grace period is set.
    orphans: Option<OrphanTimers>,
    timed_leases: KvLeases,
    outages: Outages,
    /// The time in which the client threads read no keepalive, although Raft may have run. Only sessions get it back.
    client_stalls: Outages,
    /// The grace period of each session whose worker seems to have crashed.
    graces: BTreeMap<LeaseId, Range<Duration>>,
    /// When each session was last renewed after a [silence](Self::is_silent).
    late_renewals: BTreeMap<LeaseId, Duration>,
    evictions: Evictions,
    /// Leases whose expiry may be in the log. They are never renewed, and it is proposed until it is applied.
    undecided: BTreeSet<LeaseKey>,
}

impl TermTimers {
    /// It follows the number of sessions, because a fleet can join or leave at any time in a term.
    fn reconnect_period(&self) -> Duration {
        session_resume_time(self.timers.session_count()) * RECONNECT_FACTOR
    }

    /// Starts timers for new leases, and stops those of leases that have ended.
    fn sync_leases(&mut self, leases: &KvLeases, now: Duration) {
        // Ignore a caller that arrives late with an older state.
        if leases.revision() <= self.timed_leases.revision() {
            return;
        }
        for change in leases.events_since(&self.timed_leases) {
            match change {
                KvLeaseEvent::Granted(lease) => {
                    self.timers.start(LeaseKey::Kv(lease.grant), ttl(lease), now);
                    self.evictions.on_granted(lease.grant, self.outages.uptime(now));
                }
                KvLeaseEvent::Ended(grant) => {
                    self.timers.stop(LeaseKey::Kv(grant));
                    self.evictions.on_ended(grant);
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
                let latest = self.timers.ttl_ends(lease)? + self.reconnect_period() + RECONNECT_WAIT_MAX;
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

    /// For how long outages or stalls have kept this leader from renewing sessions.
    fn unserved_since(&self, start: Duration, now: Duration) -> Duration {
        let stalled = self.client_stalls.since(start, now);
        stalled.max(self.outages.since(start, now))
    }

    /// Whether, by `at`, this leader has waited in vain for a renewal for over half of the session's TTL.
    fn is_silent(&self, session: LeaseId, at: Duration, now: Duration) -> bool {
        let timer = LeaseKey::Session(session);
        let ttl = self.timers.ttl_began(timer).zip(self.timers.ttl_ends(timer));
        ttl.is_some_and(|(began, ends)| at > began + (ends - began) / 2 + self.unserved_since(began, now))
    }

    /// When a session's TTL or grace period ends if outages and stalls do not count.
    fn session_expiry(&self, session: LeaseId, now: Duration) -> Option<Duration> {
        let end_of = |period: &Range<Duration>| period.end + self.unserved_since(period.start, now);
        let timer = LeaseKey::Session(session);
        let ttl = self.timers.ttl_began(timer)?..self.timers.ttl_ends(timer)?;
        self.graces
            .get(&session)
            .into_iter()
            .chain([&ttl])
            .map(end_of)
            .min()
    }

    /// When a lease ends if outages do not count. `None` for an etcd lease that no outage affects.
    fn expiry_without_outages(&self, lease: LeaseKey, now: Duration) -> Option<Duration> {
        let grant = match lease {
            LeaseKey::Session(session) => return self.session_expiry(session, now),
            LeaseKey::Kv(grant) => grant,
        };
        let lost = self.outages.since(self.timers.ttl_began(lease)?, now);
        if lost.is_zero()
            || self
                .orphans
                .as_ref()
                .is_some_and(|orphans| orphans.is_orphan(grant))
        {
            return None;
        }
        Some(self.timers.ttl_ends(lease)? + lost)
    }

    fn next_due(&self, now: Duration) -> Option<Duration> {
        let eviction = self.evictions.time_until_next(self.outages.uptime(now));
        let eviction = eviction.map(|left| {
            now + if left.is_zero() {
                left
            } else {
                left.max(RECHECK_DELAY_MIN)
            }
        });
        let repeat = (!self.undecided.is_empty()).then_some(now);
        [self.timers.next_due(), eviction, repeat]
            .into_iter()
            .flatten()
            .min()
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
        let uptime = self.outages.uptime(now);
        match (request.action, FencedProgram::of(request.lease)) {
            (LeaseAction::Heartbeat { unresponsive }, Some(program)) => {
                if !self.evictions.accept_heartbeat(program, unresponsive, uptime) {
                    return LeaseStatus::Replaced;
                }
                self.timers.renew(timer, arrived);
            }
            (LeaseAction::StandbyWaits { standby }, Some(holder)) => {
                self.evictions.on_standby_waits(holder, standby, uptime);
            }
            _ => {}
        }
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
        if let Some(until) = self.expiry_without_outages(timer, now) {
            self.timers.extend_to(timer, until);
        }
        let Some(left) = self.timers.time_left(timer, now) else {
            return LeaseStatus::Expiring;
        };
        let time = KvLeaseTime {
            ttl_s: lease.ttl_s,
            left,
        };
        match FencedProgram::of(request.lease) {
            Some(program) if self.evictions.has_standby(program, uptime) => LeaseStatus::Awaited(time),
            _ => LeaseStatus::Alive(time),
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
            has_client_threads: AtomicBool::new(false),
            counters,
            wake: Notify::new(),
        }
    }

    fn running(&self) -> MutexGuard<'_, Option<TermTimers>> {
        self.running.lock()
    }

    fn last_term(&self) -> MutexGuard<'_, Option<EndedTerm>> {
        self.last_term.lock()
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
        let mut evictions = Evictions::default();
        for lease in timed_leases.iter() {
            evictions.on_granted(lease.grant, now);
            start(LeaseKey::Kv(lease.grant), ttl(lease), now);
        }
        // The timers restart within a term after a lost majority, or when the leader's watch of session
        // changes has fallen behind.
        let earlier = last_term.as_ref().filter(|last| last.term == term);
        for (lease, idle) in earlier.iter().flat_map(|last| &last.idle) {
            timers.subtract_idle_time(*lease, *idle, now);
        }
        // Within a term, no new first entry has decided the expiries that were in flight.
        let expiring = earlier.iter().flat_map(|last| &last.expiring).copied();
        let undecided = expiring.filter(|lease| timers.mark_expiring(*lease)).collect();
        // The fleet's return can stall the client threads before their first report in this term.
        let mut client_stalls = Outages::default();
        if self.has_client_threads.load(Relaxed) {
            client_stalls.on_confirmed(now);
        }
        *self.running() = Some(TermTimers {
            term,
            first_started: earlier.is_none().then_some(now),
            confirmed_at: now,
            timers,
            reconnecting_until: now + resume_time * RECONNECT_FACTOR,
            orphans: self
                .orphan_grace
                .map(|grace| OrphanTimers::new(self.started, now, grace)),
            timed_leases,
            outages: Outages::default(),
            client_stalls,
            graces: BTreeMap::new(),
            late_renewals: BTreeMap::new(),
            evictions,
            undecided,
        });
        self.wake.notify_one();
    }

    pub(crate) fn end_term(&self) {
        quorate_types::planted_bug!(StaleLeaderExpires => return;);
        self.stop_timers(&mut self.last_term());
    }

    /// Stops the timers, if they run, and records their idle leases in `last_term`.
    fn stop_timers(&self, last_term: &mut Option<EndedTerm>) {
        let ended = self.running().take();
        if let Some(ended) = ended {
            // The idle leases were inherited, so every outage and stall of this term has hit them.
            let uptime = ended.outages.uptime(ended.confirmed_at);
            let served = uptime.min(ended.client_stalls.uptime(ended.confirmed_at));
            let idle = ended.timers.idle_leases(|lease| match lease {
                LeaseKey::Session(_) => served,
                LeaseKey::Kv(_) => uptime,
            });
            *last_term = Some(EndedTerm {
                term: ended.term,
                idle,
                expiring: ended.timers.expiring().collect(),
            });
        }
    }

    pub(crate) fn has_unrenewed_leases(&self) -> bool {
        self.running()
            .as_ref()
            .is_some_and(|running| running.timers.has_unrenewed())
    }

    /// Whether any timer depends on knowing when this replica has a majority.
    pub(super) fn needs_confirmations(&self) -> bool {
        self.running()
            .as_ref()
            .is_some_and(|running| running.timers.len() > 0)
    }

    /// Ends the current outage, if there is one. Another begins unless this is called again in time.
    pub(super) fn record_availability(&self) {
        if let Some(running) = self.running().as_mut() {
            running.outages.on_confirmed(self.now());
        }
    }

    pub(crate) fn record_clients_served(&self) {
        self.has_client_threads.store(true, Relaxed);
        if let Some(running) = self.running().as_mut() {
            running.client_stalls.on_confirmed(self.now());
        }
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
            Some(last) if last.term == term => Some(last.idle.clone()),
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

    pub(super) fn on_session_opened(&self, lease: Lease) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            let ttl = Duration::from_millis(lease.ttl_ms);
            running
                .timers
                .start_if_absent(LeaseKey::Session(lease.id), ttl, now);
        }
        self.wake.notify_one();
    }

    pub(super) fn on_session_ended(&self, lease: LeaseId) {
        if let Some(running) = self.running().as_mut() {
            running.timers.stop(LeaseKey::Session(lease));
            running.graces.remove(&lease);
            running.late_renewals.remove(&lease);
        }
    }

    pub(super) fn sync_leases(&self, leases: &KvLeases) {
        if let Some(running) = self.running().as_mut() {
            running.sync_leases(leases, self.now());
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
        let mut running = self.running();
        // The clock is read under the lock, so that no outage ends after `now`.
        let (running, now) = (running.as_mut()?, self.now());
        let due = running.next_due(now);
        running.sync_leases(leases, now);
        let mut restored = 0;
        let mut serve =
            |request: &LeaseRequest| running.serve(*request, forwarded_by, arrived, now, &mut restored);
        let statuses = requests.iter().map(&mut serve).collect();
        if running.next_due(now) < due {
            self.wake.notify_one();
        }
        self.counters.count_renewed(restored);
        Some(statuses)
    }

    pub(super) fn orphans_among(&self, leases: &[KvGrant]) -> Vec<KvGrant> {
        let running = self.running();
        let orphans = running.as_ref().and_then(|running| running.orphans.as_ref());
        let is_orphan = |lease: &&KvGrant| orphans.is_some_and(|orphans| orphans.is_orphan(**lease));
        leases.iter().filter(is_orphan).copied().collect()
    }

    /// Call this before [`Self::renew`]. Returns whether the renewal ends a silence that is no fault of the cluster.
    pub(super) fn record_if_late(&self, session: LeaseId, arrived: Instant) -> bool {
        let (arrived, now) = (arrived.duration_since(self.started), self.now());
        let mut running = self.running();
        let late = running
            .as_mut()
            .filter(|running| running.is_silent(session, arrived, now));
        late.map(|running| running.late_renewals.insert(session, now))
            .is_some()
    }

    /// Whether the session is in such a silence, or has ended one within `period`.
    pub(super) fn fell_silent(&self, session: LeaseId, period: Duration) -> bool {
        let now = self.now();
        self.running().as_ref().is_some_and(|running| {
            let renewed_at = running.late_renewals.get(&session);
            running.is_silent(session, now, now) || renewed_at.is_some_and(|at| now < *at + period)
        })
    }

    /// Renews a session as of `arrived`. A read barrier must have passed since then. Returns the TTL, or
    /// `None` if the session cannot be renewed.
    pub(crate) fn renew(&self, lease: LeaseId, arrived: Instant) -> Option<Duration> {
        let (arrived, now) = (arrived.duration_since(self.started), self.now());
        let mut running = self.running();
        let running = running.as_mut()?;
        let timer = LeaseKey::Session(lease);
        let is_first_renewal = running.timers.is_unrenewed(timer);
        let left = running.timers.ttl_ends(timer)?.saturating_sub(arrived);
        let ttl = running.timers.renew(timer, arrived)?;
        running.graces.remove(&lease);
        // A fleet also reconnects without an election: after a stall, or when a replica that forwards for it stops.
        if is_first_renewal || left < ttl / 3 {
            running.reconnecting_until = running.reconnecting_until.max(now + running.reconnect_period());
        }
        Some(ttl)
    }

    /// The session expires after `grace` unless it is renewed. The session may be so new that it has no timer
    /// yet.
    pub(crate) fn start_grace(&self, lease: Lease, grace: Duration) {
        let now = self.now();
        if let Some(running) = self.running().as_mut() {
            running.graces.entry(lease.id).or_insert(now..now + grace);
            let timer = LeaseKey::Session(lease.id);
            let ttl = Duration::from_millis(lease.ttl_ms);
            running.timers.start_if_absent(timer, ttl, now);
            running.timers.shorten(timer, now, grace);
        }
        self.wake.notify_one();
    }

    /// The time since the lease last had its full TTL, and whether that TTL is over.
    pub(super) fn age(&self, lease: LeaseKey) -> Option<(Duration, bool)> {
        let (now, running) = (self.now(), self.running());
        let timers = &running.as_ref()?.timers;
        Some((
            now.saturating_sub(timers.ttl_began(lease)?),
            timers.ttl_ends(lease)? <= now,
        ))
    }

    pub(crate) fn restore_ttl(&self, session: LeaseId) {
        let timer = LeaseKey::Session(session);
        if let Some(running) = self.running().as_mut()
            && let Some(ttl_ends) = running.timers.ttl_ends(timer)
        {
            running.graces.remove(&session);
            running.timers.extend_to(timer, ttl_ends);
        }
    }

    /// Removes and returns the due leases. Lease holders may be stuck at the `unresponsive` replicas.
    pub(super) fn take_due(&self, unresponsive: &[NodeId]) -> Vec<LeaseKey> {
        let now = self.now();
        let mut running = self.running();
        let Some(running) = running.as_mut() else {
            return Vec::new();
        };
        if !running.undecided.is_empty() {
            return running.undecided.iter().copied().collect();
        }
        if let Some(grants) = running.evictions.take_due(running.outages.uptime(now)) {
            tracing::info!(
                leases = grants.len(),
                "evicting a silent fenced program, for which a standby waits"
            );
            let leases = grants.into_iter().map(LeaseKey::Kv);
            return leases
                .filter(|lease| running.timers.mark_expiring(*lease))
                .collect();
        }
        let mut due = running.timers.take_due(now, EXPIRIES_PER_COMMAND);
        due.retain(|lease| {
            let until = running
                .extended_expiry(*lease, unresponsive)
                .max(running.expiry_without_outages(*lease, now))
                .filter(|until| *until > now);
            if let Some(until) = until {
                running.timers.cancel_expiry(&[*lease]);
                running
                    .timers
                    .extend_to(*lease, until.max(now + RECHECK_DELAY_MIN));
            }
            until.is_none()
        });
        due
    }

    pub(super) fn cancel_expiry(&self, leases: &[LeaseKey]) {
        if let Some(running) = self.running().as_mut() {
            for lease in leases.iter().filter(|lease| !running.undecided.contains(lease)) {
                running.timers.cancel_expiry(&[*lease]);
            }
        }
    }

    /// Makes the leases due again, but not renewable, because their expiry may still be applied.
    pub(super) fn repeat_expiry(&self, leases: &[LeaseKey]) {
        if let Some(running) = self.running().as_mut() {
            running.undecided.extend(leases);
        }
    }

    pub(super) fn on_expired(&self, leases: &[LeaseKey]) {
        if let Some(running) = self.running().as_mut() {
            for lease in leases {
                running.undecided.remove(lease);
                // A session that had ended before its timer started causes no further change event.
                if let LeaseKey::Session(session) = lease {
                    running.timers.stop(*lease);
                    running.graces.remove(session);
                }
            }
        }
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        let due = self.running().as_ref()?.next_due(self.now())?;
        Some(self.started + due)
    }
}

#[cfg(test)]
#[path = "lessor_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "fence_tests.rs"]
mod fence_tests;
