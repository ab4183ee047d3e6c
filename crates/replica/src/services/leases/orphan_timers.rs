//! Shortens the timer of an orphaned lease (one whose holder's connection broke) to the grace period, and
//! restores the timer if the holder returns.
//!
//! The grace period begins when the connection broke, but not before this leader's term, and at most
//! [`REPORT_AGE_MAX`] before the report arrived, because a renewal may have been delayed just like the
//! report. [`super::orphans`] decides which leases are orphaned.

use std::time::Duration;

use quorate_kv::KvGrant;
use tokio::time::Instant;

use super::orphans::{BrokenConnection, Orphans, Restored};
use super::request::{LeaseAction, LeaseRequest};
use super::timers::{LeaseKey, LeaseTimers};

/// The grace period begins at most this long before the report of the broken connection arrived.
const REPORT_AGE_MAX: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct OrphanTimers {
    /// The origin of all times that are stored as durations.
    started: Instant,
    elected: Duration, // When this replica became the leader.
    grace: Duration,
    orphans: Orphans,
}

impl OrphanTimers {
    pub(crate) fn new(started: Instant, elected: Duration, grace: Duration) -> Self {
        Self {
            started,
            elected,
            grace,
            orphans: Orphans::default(),
        }
    }

    /// Applies a request or report for `lease`. Returns the number of leases that are no longer orphans.
    pub(crate) fn apply(
        &mut self,
        timers: &mut LeaseTimers,
        lease: KvGrant,
        request: LeaseRequest,
        arrived: Duration,
    ) -> usize {
        let (connection, timer) = (request.connection, LeaseKey::Kv(lease));
        let restored = match request.action {
            // Ignore a delayed renewal from a connection that has since broken.
            LeaseAction::Renew if self.orphans.was_orphaned_by(lease, connection) => Vec::new(),
            LeaseAction::Renew => match timers.renew(timer, arrived) {
                Some(_) => self.orphans.record_renewal(lease, connection, arrived),
                None => Vec::new(),
            },
            LeaseAction::HolderRenewed { at } => {
                self.orphans
                    .record_earlier_renewal(lease, connection, self.since_start(at))
            }
            LeaseAction::HolderDisconnected { at, host } => {
                let at = self.since_start(at);
                let broken = BrokenConnection { connection, host, at };
                let (is_orphan, restored) = self.orphans.check_break(lease, broken);
                let begins = at.max(arrived.saturating_sub(REPORT_AGE_MAX)).max(self.elected);
                if is_orphan && let Some(expires_at) = timers.shorten(timer, begins, self.grace) {
                    self.orphans.mark_orphan(lease, broken, expires_at);
                }
                restored
            }
            LeaseAction::TimeToLive
            | LeaseAction::HolderReconnected { .. }
            | LeaseAction::Heartbeat { .. }
            | LeaseAction::StandbyWaits { .. } => Vec::new(),
        };
        restore(timers, &restored)
    }

    /// Records a reconnect from `host`. Returns the number of leases that are no longer orphans.
    pub(crate) fn on_reconnected(&mut self, timers: &mut LeaseTimers, host: u64, at: Instant) -> usize {
        let restored = self.orphans.on_reconnected(host, self.since_start(at));
        restore(timers, &restored)
    }

    pub(crate) fn is_orphan(&self, lease: KvGrant) -> bool {
        self.orphans.is_orphan(lease)
    }

    pub(crate) fn on_lease_ended(&mut self, lease: KvGrant) {
        self.orphans.on_lease_ended(lease);
    }

    fn since_start(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.started)
    }
}

fn restore(timers: &mut LeaseTimers, restored: &[Restored]) -> usize {
    for (lease, expires_at) in restored {
        timers.extend_to(LeaseKey::Kv(*lease), *expires_at);
    }
    restored.len()
}

#[cfg(test)]
mod tests {
    use quorate_types::Revision;

    use super::*;

    const LEASE: KvGrant = KvGrant {
        lease: 7,
        granted: Revision(2),
    };
    const TTL: Duration = Duration::from_secs(60);
    const HOST: u64 = 9;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A leader that was elected and granted the lease at 10 s, with a grace period of 1 s.
    struct Leader {
        started: Instant,
        orphans: OrphanTimers,
        timers: LeaseTimers,
    }

    impl Leader {
        fn new() -> Self {
            let started = Instant::now();
            let mut timers = LeaseTimers::default();
            timers.start(LeaseKey::Kv(LEASE), TTL, ms(10_000));
            Self {
                started,
                orphans: OrphanTimers::new(started, ms(10_000), ms(1_000)),
                timers,
            }
        }

        fn report(&mut self, connection: u64, action: LeaseAction, arrived: u64) -> usize {
            let request = LeaseRequest {
                lease: LEASE.lease,
                connection,
                action,
            };
            self.orphans.apply(&mut self.timers, LEASE, request, ms(arrived))
        }

        fn on_disconnected(&self, at: u64) -> LeaseAction {
            let at = self.started + ms(at);
            LeaseAction::HolderDisconnected { at, host: HOST }
        }
    }

    #[test]
    fn the_grace_period_starts_at_the_disconnect_unless_that_is_too_long_ago() {
        // When the connection broke, when the report arrived, and when the lease expires.
        let cases = [
            ("reported at once", 20_000, 20_000, 21_000),
            ("reported after 150 ms", 20_000, 20_150, 21_000),
            ("reported late", 20_000, 25_000, 25_800),
            ("broke before the leader's term", 9_900, 10_050, 11_000),
            ("break dated after its report", 20_100, 20_000, 21_100),
            ("the TTL ends first", 69_500, 69_600, 70_000),
        ];
        for (name, at, arrived, want) in cases {
            let mut leader = Leader::new();
            let broken = leader.on_disconnected(at);
            assert_eq!(leader.report(1, broken, arrived), 0, "{name}");
            assert_eq!(leader.timers.next_due(), Some(ms(want)), "{name}");
            assert!(leader.orphans.is_orphan(LEASE), "{name}");
        }
    }

    #[test]
    fn a_restored_lease_gets_its_timer_back() {
        let mut leader = Leader::new();
        let broken = leader.on_disconnected(20_000);
        leader.report(1, broken, 20_100);
        leader.report(1, broken, 20_500);
        assert_eq!(leader.timers.next_due(), Some(ms(21_000)));
        assert_eq!(
            leader.report(1, LeaseAction::Renew, 20_600),
            0,
            "a renewal sent before the break must not restore the lease"
        );
        assert_eq!(leader.timers.next_due(), Some(ms(21_000)));
        let at = leader.started + ms(20_500);
        assert_eq!(leader.orphans.on_reconnected(&mut leader.timers, HOST, at), 1);
        assert_eq!(leader.timers.next_due(), Some(ms(70_000)));
        assert!(!leader.orphans.is_orphan(LEASE));

        let mut leader = Leader::new();
        let broken = leader.on_disconnected(20_000);
        leader.report(1, broken, 20_100);
        assert_eq!(leader.report(2, LeaseAction::Renew, 20_600), 1);
        assert_eq!(leader.timers.next_due(), Some(ms(80_600)));
        assert_eq!(leader.report(1, broken, 20_700), 0, "a repeated report");
        assert_eq!(leader.timers.next_due(), Some(ms(80_600)));
    }
}
