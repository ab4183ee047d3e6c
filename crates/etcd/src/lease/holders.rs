//! Tracks the connections of lease holders, and reports to the leader when they break, so that the leases of
//! a dead client are revoked before their TTL. A lease is *bound* to the connection that keeps renewing it.
//!
//! # What counts as a break
//!
//! A connection breaks when the client closes it, resets it or sends GOAWAY. The kernel closes the sockets of
//! a killed program, so `kill -9`, `SIGTERM` and `Close()` in etcd's Go client all look the same. A lease
//! survives the exit of its program only if no long-lived stream renewed it, or if that stream was closed
//! more than [`super::bindings::CLOSE_WINDOW`] before the connection. A client that does not respond to pings
//! is *silent*. It counts as broken after [`LeasePolicy::silent_after`], unless it has appeared on another
//! connection by then.
//!
//! These are not breaks, and leave the lease to its TTL:
//!
//! - The client resets or half-closes only its stream.
//! - The server closes the connection, because of a shutdown, a limit or a protocol error.
//! - This replica dies, and so cannot report anything.
//! - The connection ends while this replica is frozen or has lost the leader, because the client had reason
//!   to leave.
//!
//! # What follows a break
//!
//! Breaks are collected briefly to detect a burst ([`super::bursts`]), and then reported to the leader
//! ([`super::outbox`]). The leader (`quorate-replica`) revokes the leases after the grace period, unless
//! their holder returns. A new leader knows no holders, so it is sent the bindings and recent breaks again.
//!
//! All tables are bounded. A lease that does not fit expires by TTL, and the replica logs a warning. Two programs
//! that renew one lease through different replicas are not recognised: if one exits and the other does not renew
//! within the grace period, the lease is revoked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use quorate_host::{Connection, EndReason};
use quorate_replica::{HolderEvent, HolderEventKind, Leadership};
use quorate_types::{NodeId, Term};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::bindings::Bindings;
use super::bursts::{BrokenConnection, BurstDetector};
use super::outbox::{Outbox, Report};
use super::policy::LeasePolicy;
use crate::limits::HOLDER_EVENTS_IN_FLIGHT_MAX;
use crate::replica_api::ReplicaApi;

/// A keepalive stream binds its leases once it has been open for this long.
const BINDS_AFTER: Duration = Duration::from_secs(1);
/// A stream that sends no request for this long after it opened is taken for a reconnected client whose next
/// renewal is not due yet. A client that starts to renew a lease sends its first request at once.
const RECONNECT_IDLE: Duration = Duration::from_millis(50);
/// The timeout for sending a report to the leader. The report is then sent again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How often a stream drops its leases that have ended. A client does not tell its stream of a revoke.
const DROP_ENDED_EVERY: Duration = Duration::from_secs(10);
const FULL_WARNING_EVERY: Duration = Duration::from_secs(60);
/// A pause this long between two polls means that this process was frozen, for example by `SIGSTOP`.
const FROZEN_AFTER: Duration = Duration::from_secs(3);
/// The time that a replica needs after a freeze to notice the connections that closed meanwhile.
const FREEZE_CATCH_UP: Duration = Duration::from_secs(2);
/// The upper bound on all delays in reporting a break.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(5);

/// Tracks the lease holders that are connected to this replica. Cheap to clone.
#[derive(Clone)]
pub(super) struct HolderTracker<R> {
    inner: Arc<Inner<R>>,
}

struct Inner<R> {
    replica: R,
    silent_after: Duration,
    started: Instant,
    state: Mutex<State>,
    /// Wakes [`HolderTracker::run`] when there is a new break or report.
    wake: Notify,
}

struct State {
    bindings: Bindings,
    with_end_callback: BTreeSet<u64>,
    closed: BurstDetector,
    timed_out: BurstDetector,
    outbox: Outbox,
    last_sweep: Duration,
    last_poll: Duration,
    /// Connections that ended before this time are ignored: this replica was frozen or had no leader.
    unreliable_until: Duration,
    next_full_warning: Duration,
}

impl State {
    fn warn_of_full_table(&mut self, table: &str, now: Duration) {
        if now >= self.next_full_warning {
            self.next_full_warning = now + FULL_WARNING_EVERY;
            tracing::warn!(
                table,
                "a table of the lease policy is full, so further leases at this replica expire only by their TTL"
            );
        }
    }

    /// Returns false if the outbox is full.
    fn queue(&mut self, report: Report, due: Duration, now: Duration) -> bool {
        let is_queued = self.outbox.put(report, due);
        if !is_queued {
            self.warn_of_full_table("reports", now);
        }
        is_queued
    }
}

impl<R: ReplicaApi> HolderTracker<R> {
    /// `None` if the policy has no grace period, so that leases expire only by TTL.
    pub(super) fn new(replica: R, policy: &LeasePolicy) -> Option<Self> {
        let grace = policy.orphan_grace?;
        let retention = policy.silent_after + grace + REPORT_DELAY_MAX;
        let state = State {
            bindings: Bindings::new(retention),
            with_end_callback: BTreeSet::new(),
            closed: BurstDetector::default(),
            timed_out: BurstDetector::default(),
            outbox: Outbox::new(grace, retention),
            last_sweep: Duration::ZERO,
            last_poll: Duration::ZERO,
            unreliable_until: Duration::ZERO,
            next_full_warning: Duration::ZERO,
        };
        let inner = Inner {
            replica,
            silent_after: policy.silent_after,
            started: Instant::now(),
            state: Mutex::new(state),
            wake: Notify::new(),
        };
        Some(Self {
            inner: Arc::new(inner),
        })
    }

    /// Starts tracking a keepalive stream that was opened on `connection`.
    pub(super) fn track_stream(&self, connection: Connection) -> TrackedStream<R> {
        TrackedStream {
            tracker: self.clone(),
            connection,
            opened_at: Instant::now(),
            drop_ended_at: Instant::now() + DROP_ENDED_EVERY,
            has_request: Arc::default(),
            leases: BTreeSet::new(),
            is_bound: false,
            is_idle_checked: false,
            is_closed_by_server: false,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock()
    }

    fn now(&self) -> Duration {
        self.inner.started.elapsed()
    }

    fn register_end_callback(&self, connection: &Connection) {
        if self.state().with_end_callback.insert(connection.id()) {
            connection.use_short_ping_timeout();
            let (tracker, id, host) = (self.clone(), connection.id(), connection.host_id());
            connection.when_ended(move |ended| tracker.on_end(id, host, ended));
        }
    }

    fn on_end(&self, connection: u64, host: u64, ended: EndReason) {
        let at = self.now();
        let mut state = self.state();
        state.with_end_callback.remove(&connection);
        let Some(leases) = state.bindings.remove_connection(connection, at) else {
            return;
        };
        let remaining = state.bindings.bound_connections();
        let broken = BrokenConnection {
            connection,
            host,
            at,
            leases,
        };
        match ended {
            EndReason::ClosedByClient => state.closed.add(broken, remaining),
            EndReason::TimedOut => state.timed_out.add(broken, remaining),
            EndReason::ClosedByServer => return,
        }
        drop(state);
        self.inner.wake.notify_one();
    }

    /// Withdraws the reports of breaks if this replica was frozen or has lost the leader.
    fn check_own_health(&self, state: &mut State, now: Duration) {
        let was_frozen = now > std::mem::replace(&mut state.last_poll, now) + FROZEN_AFTER;
        if was_frozen || *self.inner.replica.leader_lost().borrow() {
            let until = if was_frozen { now + FREEZE_CATCH_UP } else { now };
            state.unreliable_until = state.unreliable_until.max(until);
            state.outbox.withdraw_breaks();
        }
    }

    /// Queues reports for the breaks whose window has ended. Returns the number of leases that are spared:
    /// not reported, because of a burst or this replica's own fault.
    fn evaluate_breaks(&self, state: &mut State, now: Duration) -> usize {
        let mut spared = 0;
        let waits = [Duration::ZERO, self.inner.silent_after];
        for (breaks, wait) in [state.closed.take(now), state.timed_out.take(now)]
            .into_iter()
            .zip(waits)
        {
            let Some((broken, is_burst)) = breaks else {
                continue;
            };
            if is_burst {
                let leases: usize = broken.iter().map(|broken| broken.leases.len()).sum();
                tracing::warn!(
                    connections = broken.len(),
                    leases,
                    "many keepalive connections broke at once, as when a proxy fails; their leases will \
                     expire by TTL instead of being revoked early"
                );
                spared += leases;
                continue;
            }
            for broken in broken {
                if broken.at < state.unreliable_until {
                    spared += broken.leases.len();
                    continue;
                }
                let report = |lease| Report {
                    connection: broken.connection,
                    host: broken.host,
                    at: broken.at,
                    what: HolderEventKind::Disconnected(lease),
                };
                for lease in &broken.leases {
                    state.queue(report(*lease), broken.at + wait, now);
                }
            }
        }
        spared
    }

    /// Returns the reports to send now, and the time of the next poll.
    fn poll(&self, in_flight: usize) -> (Vec<(u64, Report)>, Duration) {
        let now = self.now();
        let mut state = self.state();
        self.check_own_health(&mut state, now);
        let spared = self.evaluate_breaks(&mut state, now);
        if state.last_sweep + SWEEP_EVERY <= now {
            state.last_sweep = now;
            state.bindings.sweep(now);
            state.outbox.sweep(now);
        }
        let max = HOLDER_EVENTS_IN_FLIGHT_MAX.saturating_sub(in_flight);
        let due = state.outbox.take(now, max);
        let due_times = [
            state.closed.window_end(),
            state.timed_out.window_end(),
            state.outbox.next_due(),
        ];
        drop(state);
        if spared > 0 {
            self.inner.replica.count_spared_leases(spared);
        }
        let soonest = due_times.into_iter().flatten().min();
        let sweep = now + SWEEP_EVERY;
        // Overdue reports are held back by the in-flight limit, and a completed send triggers the next poll.
        let next_poll = soonest
            .filter(|soonest| *soonest > now)
            .map_or(sweep, |soonest| soonest.min(sweep));
        (due, next_poll)
    }

    async fn send_report(&self, id: u64, report: Report) -> (u64, bool) {
        let report = HolderEvent {
            connection: report.connection,
            host: report.host,
            at: self.inner.started + report.at,
            what: report.what,
        };
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let result = self.inner.replica.report_holder_event(report, deadline).await;
        (id, result.is_ok())
    }

    /// Queues the reports that a new leader needs: the recent events, and all bindings.
    fn resend_to_new_leader(&self) {
        let now = self.now();
        let mut state = self.state();
        state.outbox.on_leader_change();
        for (connection, lease, at) in Vec::from_iter(state.bindings.last_renewals()) {
            let report = Report {
                connection,
                host: 0,
                at,
                what: HolderEventKind::Renewed(lease),
            };
            if !state.queue(report, now, now) {
                break;
            }
        }
    }

    pub(super) async fn run(self, shutdown: CancellationToken) {
        let mut leadership = self.inner.replica.leadership();
        let mut known_leader = leader_term(&leadership.borrow());
        let mut in_flight = FuturesUnordered::new();
        loop {
            let (due, next_poll) = self.poll(in_flight.len());
            for (id, report) in due {
                in_flight.push(self.send_report(id, report));
            }
            tokio::select! {
                Some(result) = in_flight.next(), if !in_flight.is_empty() => {
                    // Reports are sent in batches, so their results arrive together.
                    let mut results = vec![result];
                    while let Some(Some(next)) = in_flight.next().now_or_never() {
                        results.push(next);
                    }
                    let now = self.now();
                    let mut state = self.state();
                    for (id, is_delivered) in results {
                        state.outbox.record_result(id, is_delivered, now);
                    }
                }
                () = sleep_until(self.inner.started + next_poll) => {}
                () = self.inner.wake.notified() => {}
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let current = leader_term(&leadership.borrow_and_update());
                    if current.is_some() && current != known_leader {
                        known_leader = current;
                        self.resend_to_new_leader();
                    }
                }
                () = shutdown.cancelled() => return,
            }
        }
    }
}

fn leader_term(leadership: &Leadership) -> Option<(Term, NodeId)> {
    let leader = leadership.leader.as_ref()?;
    Some((leadership.term, leader.node))
}

/// Tracks the leases of one keepalive stream. Dropping it records that the stream has closed.
pub(super) struct TrackedStream<R: ReplicaApi> {
    tracker: HolderTracker<R>,
    connection: Connection,
    opened_at: Instant,
    drop_ended_at: Instant,
    has_request: Arc<AtomicBool>,
    /// The leases for which this stream has a binding.
    leases: BTreeSet<i64>,
    is_bound: bool,
    is_idle_checked: bool,
    is_closed_by_server: bool,
}

impl<R: ReplicaApi> TrackedStream<R> {
    pub(super) fn connection(&self) -> u64 {
        self.connection.id()
    }

    /// The flag to set when the first request arrives.
    pub(super) fn request_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_request)
    }

    pub(super) fn next_tick(&self) -> Instant {
        match (self.is_idle_checked, self.is_bound) {
            (false, _) => self.opened_at + RECONNECT_IDLE,
            (true, false) => self.opened_at + BINDS_AFTER,
            (true, true) => self.drop_ended_at,
        }
    }

    pub(super) fn tick(&mut self) {
        let open_for = self.opened_at.elapsed();
        if !self.is_idle_checked && open_for >= RECONNECT_IDLE {
            self.is_idle_checked = true;
            if !self.has_request.load(Ordering::Relaxed) {
                self.report_reconnect();
            }
        }
        if !self.is_bound && open_for >= BINDS_AFTER {
            self.is_bound = true;
            let mut state = self.tracker.state();
            for lease in &self.leases {
                state.bindings.bind(self.connection.id(), *lease);
            }
        }
        if Instant::now() >= self.drop_ended_at {
            self.drop_ended_at = Instant::now() + DROP_ENDED_EVERY;
            self.drop_ended_leases();
        }
    }

    fn drop_ended_leases(&mut self) {
        // A replica that is behind may lack a lease that the leader has just renewed.
        let replica = &self.tracker.inner.replica;
        let Some(image) = replica.read_stale().ok().filter(|_| !replica.is_behind()) else {
            return;
        };
        for lease in self
            .leases
            .extract_if(.., |lease| image.kv_lease(*lease).is_none())
        {
            self.tracker.state().bindings.release(self.connection.id(), lease);
        }
    }

    fn report_reconnect(&self) {
        let at = self.opened_at.duration_since(self.tracker.inner.started);
        let report = Report {
            connection: self.connection.id(),
            host: self.connection.host_id(),
            at,
            what: HolderEventKind::Reconnected,
        };
        // If the outbox is full, the report is lost and the client must renew within the grace period.
        self.tracker.state().queue(report, at, at);
        self.tracker.inner.wake.notify_one();
    }

    /// Records that the leader has renewed a lease for this stream.
    pub(super) fn record_renewal(&mut self, lease: i64) {
        if self.leases.is_empty() {
            self.tracker.register_end_callback(&self.connection);
        }
        let (now, id) = (self.tracker.now(), self.connection.id());
        let mut state = self.tracker.state();
        if self.leases.contains(&lease) {
            state.bindings.record_renewal(id, lease, now);
            return;
        }
        if state.bindings.add_stream(id, lease, now) {
            self.leases.insert(lease);
            if self.is_bound {
                state.bindings.bind(id, lease);
            }
        } else {
            state.warn_of_full_table("leases", now);
        }
    }

    pub(super) fn close_by_server(mut self) {
        self.is_closed_by_server = true;
    }
}

impl<R: ReplicaApi> Drop for TrackedStream<R> {
    fn drop(&mut self) {
        let (now, id) = (self.tracker.now(), self.connection.id());
        let mut state = self.tracker.state();
        for lease in &self.leases {
            if self.is_closed_by_server {
                state.bindings.release(id, *lease)
            } else {
                state.bindings.close_by_client(id, *lease, now)
            }
        }
    }
}
