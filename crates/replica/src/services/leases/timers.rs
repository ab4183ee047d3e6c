//! The lease timers, which exist only in the leader's memory. No I/O.
//!
//! A lease whose expiry has been proposed is never renewed, because the log may already have ended it. A
//! renewal counts from its arrival, not from its confirmation, but never from before the timers started.
//! A broken connection can only shorten a timer, and a renewal restores the full TTL.
//!
//! Times are durations since an arbitrary start, so that the tests need no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_coordinator::LeaseId;
use quorate_kv::KvGrant;
use quorate_types::NodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseKey {
    /// A worker's session.
    Session(LeaseId),
    /// An etcd lease.
    Kv(KvGrant),
}

/// A lease, and how long successive leaders have waited for its renewal.
pub(crate) type IdleLease = (LeaseKey, Duration);

#[derive(Debug, Default)]
pub(crate) struct LeaseTimers {
    /// Renewals that arrived earlier count from this time, as they may have waited out a long election.
    started_at: Duration,
    timers: BTreeMap<LeaseKey, Timer>,
    session_count: u64,
    /// The leases ordered by expiry time, without those whose expiry is proposed.
    due: BTreeSet<(Duration, LeaseKey)>,
    /// Leases from earlier terms that this leader has not renewed yet.
    unrenewed: BTreeSet<LeaseKey>,
}

#[derive(Debug)]
struct Timer {
    ttl: Duration,
    ttl_ends: Duration,
    /// When the lease is due: `ttl_ends`, unless a grace period or an extension has moved it.
    expires_at: Duration,
    renewed_at: Duration,
    expiring: bool,
    /// For each follower, the value of `ttl_ends` after the last renewal that the follower forwarded.
    forwarded_ends: Vec<(NodeId, Duration)>,
    /// For a lease from an earlier term, `ttl_ends` before any renewal in this one.
    inherited_ends: Option<Duration>,
}

impl LeaseTimers {
    pub(crate) fn new(started_at: Duration) -> Self {
        Self {
            started_at,
            ..Self::default()
        }
    }

    /// Starts or restarts the timer of a lease at its full TTL.
    pub(crate) fn start(&mut self, lease: LeaseKey, ttl: Duration, now: Duration) {
        self.stop(lease);
        let timer = Timer {
            ttl,
            ttl_ends: now + ttl,
            expires_at: now + ttl,
            renewed_at: self.started_at,
            expiring: false,
            forwarded_ends: Vec::new(),
            inherited_ends: None,
        };
        self.due.insert((timer.expires_at, lease));
        self.timers.insert(lease, timer);
        self.session_count += u64::from(matches!(lease, LeaseKey::Session(_)));
    }

    /// Like [`Self::start`], for a lease from an earlier term.
    pub(crate) fn start_inherited(&mut self, lease: LeaseKey, ttl: Duration, now: Duration) {
        self.start(lease, ttl, now);
        self.unrenewed.insert(lease);
        if let Some(timer) = self.timers.get_mut(&lease) {
            timer.inherited_ends = Some(timer.ttl_ends);
        }
    }

    /// Whether the lease is from an earlier term and has not been renewed in this one.
    pub(crate) fn is_unrenewed(&self, lease: LeaseKey) -> bool {
        self.unrenewed.contains(&lease)
    }

    pub(crate) fn has_unrenewed(&self) -> bool {
        !self.unrenewed.is_empty()
    }

    /// The leases not yet renewed in this term, in order of expiry, each with its idle time at its own `now`.
    pub(crate) fn idle_leases(&self, now: impl Fn(LeaseKey) -> Duration) -> Vec<IdleLease> {
        let unrenewed = self.timers.iter().filter(|(lease, _)| self.is_unrenewed(**lease));
        let mut unrenewed: Vec<_> = unrenewed.collect();
        unrenewed.sort_by_key(|(_, timer)| timer.ttl_ends);
        let idle = |lease, timer: &Timer| (now(lease) + timer.ttl).saturating_sub(timer.ttl_ends);
        unrenewed
            .into_iter()
            .map(|(lease, timer)| (*lease, idle(*lease, timer)))
            .collect()
    }

    /// Subtracts `idle`, the time without renewal before `started_at`, unless this leader renewed the lease.
    pub(crate) fn subtract_idle_time(&mut self, lease: LeaseKey, idle: Duration, started_at: Duration) {
        if self.is_unrenewed(lease)
            && let Some(timer) = self.timers.get_mut(&lease)
        {
            let ends = (started_at + timer.ttl).saturating_sub(idle);
            timer.ttl_ends = timer.ttl_ends.min(ends);
            timer.inherited_ends = Some(timer.ttl_ends);
            self.shorten(lease, ends, Duration::ZERO);
        }
    }

    /// When the TTL runs out, ignoring any grace period or extension.
    pub(crate) fn ttl_ends(&self, lease: LeaseKey) -> Option<Duration> {
        Some(self.timers.get(&lease)?.ttl_ends)
    }

    /// When the lease last had its full TTL.
    pub(crate) fn ttl_began(&self, lease: LeaseKey) -> Option<Duration> {
        let timer = self.timers.get(&lease)?;
        Some(timer.ttl_ends.saturating_sub(timer.ttl))
    }

    /// Records that `follower` forwarded the newest renewal.
    pub(crate) fn renewed_via(&mut self, lease: LeaseKey, follower: NodeId) {
        if let Some(timer) = self.timers.get_mut(&lease) {
            timer.forwarded_ends.retain(|(node, _)| *node != follower);
            timer.forwarded_ends.push((follower, timer.ttl_ends));
        }
    }

    /// The latest TTL end among renewals that `replicas` forwarded, or may have forwarded in an earlier term.
    /// Later renewals through other replicas are ignored, because the client's keepalive stream may still be
    /// stuck at one of `replicas`: Milvus then renews with separate calls.
    pub(crate) fn ttl_ends_via(&self, lease: LeaseKey, replicas: &[NodeId]) -> Option<Duration> {
        let timer = self.timers.get(&lease)?;
        let known = timer
            .forwarded_ends
            .iter()
            .filter(|(node, _)| replicas.contains(node));
        let unknown = timer.inherited_ends.filter(|_| !replicas.is_empty());
        known.map(|(_, ends)| *ends).chain(unknown).max()
    }

    pub(crate) fn start_if_absent(&mut self, lease: LeaseKey, ttl: Duration, now: Duration) {
        if !self.timers.contains_key(&lease) {
            self.start(lease, ttl, now);
        }
    }

    pub(crate) fn stop(&mut self, lease: LeaseKey) {
        self.unrenewed.remove(&lease);
        if let Some(timer) = self.timers.remove(&lease) {
            self.due.remove(&(timer.expires_at, lease));
            self.session_count -= u64::from(matches!(lease, LeaseKey::Session(_)));
        }
    }

    /// Renews a lease as of `arrived`. Returns its TTL, or `None` if it cannot be renewed.
    pub(crate) fn renew(&mut self, lease: LeaseKey, arrived: Duration) -> Option<Duration> {
        let timer = self.timers.get_mut(&lease).filter(|timer| !timer.expiring)?;
        self.due.remove(&(timer.expires_at, lease));
        // Renewals can be reordered while they wait for a ReadIndex round, and each must get its full TTL.
        timer.renewed_at = timer.renewed_at.max(arrived);
        timer.ttl_ends = timer.renewed_at + timer.ttl;
        timer.expires_at = timer.ttl_ends;
        self.unrenewed.remove(&lease);
        self.due.insert((timer.expires_at, lease));
        Some(timer.ttl)
    }

    /// The remaining time of a lease, or `None` if it cannot be renewed.
    pub(crate) fn time_left(&self, lease: LeaseKey, now: Duration) -> Option<Duration> {
        let timer = self.timers.get(&lease).filter(|timer| !timer.expiring)?;
        Some(timer.expires_at.saturating_sub(now))
    }

    #[cfg(test)]
    pub(crate) fn is_renewable(&self, lease: LeaseKey) -> bool {
        self.timers.get(&lease).is_some_and(|timer| !timer.expiring)
    }

    /// Expires the lease after at most `grace` unless it is renewed, because its holder's connection broke.
    /// Returns the previous expiry time, or `None` if the lease cannot be renewed anyway.
    pub(crate) fn shorten(&mut self, lease: LeaseKey, now: Duration, grace: Duration) -> Option<Duration> {
        let timer = self.timers.get_mut(&lease).filter(|timer| !timer.expiring)?;
        let before = timer.expires_at;
        let ends = before.min(now + grace);
        self.due.remove(&(before, lease));
        timer.expires_at = ends;
        self.due.insert((ends, lease));
        Some(before)
    }

    /// Moves the lease's expiry to `expires_at`, unless it is later already.
    pub(crate) fn extend_to(&mut self, lease: LeaseKey, expires_at: Duration) {
        if let Some(timer) = self.timers.get_mut(&lease).filter(|timer| !timer.expiring) {
            self.due.remove(&(timer.expires_at, lease));
            timer.expires_at = timer.expires_at.max(expires_at);
            self.due.insert((timer.expires_at, lease));
        }
    }

    /// Takes at most `max` leases that are due. They can no longer be renewed.
    pub(crate) fn take_due(&mut self, now: Duration, max: usize) -> Vec<LeaseKey> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some((expires_at, lease)) = self.due.first().copied()
            && expires_at <= now
        {
            self.due.remove(&(expires_at, lease));
            if let Some(timer) = self.timers.get_mut(&lease) {
                timer.expiring = true;
            }
            taken.push(lease);
        }
        taken
    }

    /// Like [`Self::take_due`], for one lease that need not be due. Returns whether it was renewable.
    pub(crate) fn mark_expiring(&mut self, lease: LeaseKey) -> bool {
        self.timers.get_mut(&lease).is_some_and(|timer| {
            timer.expiring = true;
            self.due.remove(&(timer.expires_at, lease))
        })
    }

    pub(crate) fn expiring(&self) -> impl Iterator<Item = LeaseKey> {
        self.timers
            .iter()
            .filter(|(_, timer)| timer.expiring)
            .map(|(lease, _)| *lease)
    }

    /// Undoes [`Self::take_due`] if the expiry was certainly not executed. The leases are due again at once.
    pub(crate) fn cancel_expiry(&mut self, leases: &[LeaseKey]) {
        for lease in leases {
            if let Some(timer) = self.timers.get_mut(lease).filter(|timer| timer.expiring) {
                timer.expiring = false;
                self.due.insert((timer.expires_at, *lease));
            }
        }
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.due.first().map(|(expires_at, _)| *expires_at)
    }

    pub(crate) fn len(&self) -> usize {
        self.timers.len()
    }

    pub(crate) fn session_count(&self) -> u64 {
        self.session_count
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::Revision;

    use super::*;

    const A: LeaseKey = LeaseKey::Session(LeaseId(1));
    const B: LeaseKey = LeaseKey::Kv(KvGrant {
        lease: 1,
        granted: Revision(2),
    });
    const TTL: Duration = Duration::from_millis(100);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn running() -> LeaseTimers {
        let mut timers = LeaseTimers::default();
        timers.start(A, TTL, ms(0));
        timers
    }

    #[test]
    fn a_lease_is_due_exactly_when_its_ttl_ends() {
        let mut timers = running();
        assert_eq!(timers.next_due(), Some(ms(100)));
        assert_eq!(timers.take_due(ms(99), 10), []);
        assert_eq!(timers.take_due(ms(100), 10), [A]);
        assert_eq!(timers.next_due(), None);
    }

    #[test]
    fn a_renewal_counts_from_its_arrival() {
        let mut timers = running();
        assert_eq!(timers.renew(A, ms(30)), Some(TTL));
        assert_eq!(timers.time_left(A, ms(50)), Some(ms(80)));
        assert_eq!(timers.take_due(ms(129), 10), []);
        assert_eq!(timers.take_due(ms(130), 10), [A]);
    }

    #[test]
    fn a_reordered_renewal_does_not_shorten_the_lease() {
        let mut timers = running();
        assert_eq!(timers.renew(A, ms(60)), Some(TTL));
        assert_eq!(timers.renew(A, ms(30)), Some(TTL));
        assert_eq!(timers.next_due(), Some(ms(160)));
    }

    #[test]
    fn nothing_renews_a_lease_whose_expiry_is_proposed() {
        let mut timers = running();
        assert_eq!(timers.take_due(ms(100), 10), [A]);
        assert_eq!(timers.renew(A, ms(100)), None);
        assert_eq!(timers.time_left(A, ms(100)), None);
        assert!(!timers.is_renewable(A));
        timers.shorten(A, ms(100), ms(0));
        assert_eq!(timers.take_due(ms(500), 10), [], "A is due only once");
    }

    #[test]
    fn put_back_makes_a_due_lease_renewable_again() {
        let mut timers = running();
        assert_eq!(timers.take_due(ms(100), 10), [A]);
        timers.cancel_expiry(&[A, B]);
        assert_eq!(timers.renew(A, ms(101)), Some(TTL), "A is renewable again");
        assert_eq!(timers.len(), 1, "the unknown lease B gets no timer");
    }

    #[test]
    fn a_renewal_restores_a_shortened_timer() {
        let mut timers = running();
        timers.shorten(A, ms(10), ms(20));
        assert_eq!(timers.next_due(), Some(ms(30)));
        timers.shorten(A, ms(20), ms(500));
        assert_eq!(timers.next_due(), Some(ms(30)), "shorten never extends");
        assert_eq!(timers.renew(A, ms(25)), Some(TTL));
        assert_eq!(timers.next_due(), Some(ms(125)));
    }

    #[test]
    fn start_if_absent_keeps_an_existing_timer() {
        let mut timers = running();
        timers.shorten(A, ms(10), ms(20));
        timers.start_if_absent(A, TTL, ms(15));
        assert_eq!(timers.next_due(), Some(ms(30)), "A stays shortened");
        timers.start_if_absent(B, TTL, ms(15));
        assert_eq!(timers.len(), 2);
    }

    #[test]
    fn extending_restores_a_shortened_timer() {
        let mut timers = running();
        assert_eq!(timers.shorten(A, ms(10), ms(20)), Some(ms(100)));
        timers.extend_to(A, ms(100));
        assert_eq!(timers.next_due(), Some(ms(100)));
        assert_eq!(timers.renew(A, ms(20)), Some(TTL));
        timers.extend_to(A, ms(100));
        assert_eq!(timers.next_due(), Some(ms(120)), "extend never shortens");
        timers.take_due(ms(120), 10);
        assert_eq!(timers.shorten(A, ms(120), ms(20)), None);
        timers.extend_to(A, ms(500));
        assert_eq!(timers.next_due(), None, "an expiring lease stays expiring");
    }

    #[test]
    fn unknown_leases_are_not_renewed_and_stopped_ones_are_removed() {
        let mut timers = running();
        assert_eq!(timers.renew(B, ms(0)), None);
        timers.stop(A);
        assert_eq!((timers.len(), timers.next_due()), (0, None));
        assert_eq!(timers.take_due(ms(500), 10), []);
    }

    #[test]
    fn idle_time_adds_up_over_terms_until_a_renewal() {
        let mut timers = LeaseTimers::default();
        for lease in [A, B] {
            timers.start_inherited(lease, TTL, ms(1_010));
        }
        assert_eq!(timers.idle_leases(|_| ms(1_000)), [(A, ms(0)), (B, ms(0))]);
        timers.renew(B, ms(1_005));
        for lease in [A, B] {
            timers.subtract_idle_time(lease, ms(60), ms(1_000));
        }
        assert_eq!(timers.time_left(A, ms(1_005)), Some(ms(35)));
        assert_eq!(timers.time_left(B, ms(1_005)), Some(TTL), "B was renewed in time");
        timers.extend_to(A, ms(5_000));
        assert_eq!(
            timers.idle_leases(|_| ms(1_070)),
            [(A, ms(130))],
            "an extension counts as idle"
        );
    }

    #[test]
    fn due_leases_are_taken_in_order_up_to_the_limit() {
        let mut timers = running();
        timers.start(B, ms(50), ms(0));
        assert_eq!(timers.take_due(ms(500), 1), [B]);
        assert_eq!(timers.take_due(ms(500), 1), [A]);
    }
}
