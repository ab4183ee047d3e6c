//! Decides which etcd leases are orphaned because their holder's connection broke. Runs on the leader; no
//! I/O.
//!
//! A broken connection orphans a lease only if it was the last to renew the lease, and its program has shown
//! no sign of life since the break. A sign of life restores all leases of that connection, because they
//! belong to one program. There are two signs:
//!
//! - Another connection renews one of the leases, after the break or up to [`MOVE_SLACK`] before it. The
//!   program has moved to that connection and closed the old one.
//! - The same host opens a keepalive stream and sends nothing, after the break or up to [`RECONNECT_SLACK`]
//!   before it. etcd's Go and Java clients do this: they reopen the stream after half a second, but renew a
//!   lease only a third of its TTL after the last renewal.
//!
//! Replicas report breaks and signs of life with their times, so the order of arrival does not affect the
//! result. When in doubt, a lease keeps its TTL. Each replica detects the broken connections of its own
//! clients.
//!
//! Times are durations since an arbitrary start, so that the tests need no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_kv::KvGrant;

/// A client program that has switched to another connection closes the old one within this time.
const MOVE_SLACK: Duration = Duration::from_secs(2);
/// On a busy host, one replica may notice a broken connection this long after another has seen the reconnect.
const RECONNECT_SLACK: Duration = Duration::from_millis(500);
/// The limit on stored signs of life. Beyond it the oldest is evicted, and breaks before that sign are
/// ignored.
const SIGNS_MAX: usize = 16_384;

/// The holder of each lease, and the leases that are orphaned. Each map has at most one entry per lease.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    holders: BTreeMap<KvGrant, Renewal>,
    orphans: BTreeMap<KvGrant, Orphan>,
    signs: SignsOfLife,
}

/// The last known renewal of a lease in this term.
#[derive(Debug, Clone, Copy)]
struct Renewal {
    /// 0 if unknown.
    connection: u64,
    at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BrokenConnection {
    pub(crate) connection: u64,
    /// The client's host; 0 if unknown.
    pub(crate) host: u64,
    pub(crate) at: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Orphan {
    broken: BrokenConnection,
    /// When the lease would have run out.
    expires_at: Duration,
}

/// A lease that is no longer an orphan, and its restored expiry time.
pub(crate) type Restored = (KvGrant, Duration);

impl Orphans {
    /// If this is true, any renewal from `connection` was sent before that connection broke.
    pub(crate) fn was_orphaned_by(&self, lease: KvGrant, connection: u64) -> bool {
        let orphan = self.orphans.get(&lease);
        connection != 0 && orphan.is_some_and(|orphan| orphan.broken.connection == connection)
    }

    pub(crate) fn record_renewal(&mut self, lease: KvGrant, connection: u64, at: Duration) -> Vec<Restored> {
        let before = self.holders.insert(lease, Renewal { connection, at });
        let mut restored = Vec::new();
        if let Some(orphan) = self.orphans.remove(&lease) {
            restored.push((lease, orphan.expires_at));
            restored.extend(self.record_sign(SignOfLife::Connection(orphan.broken.connection), at));
        }
        match before {
            Some(before) if before.connection != connection && before.connection != 0 => {
                restored.extend(self.record_sign(SignOfLife::Connection(before.connection), at));
            }
            _ => {}
        }
        restored
    }

    /// A replica reports an earlier renewal because this leader may not know of it.
    pub(crate) fn record_earlier_renewal(
        &mut self,
        lease: KvGrant,
        connection: u64,
        at: Duration,
    ) -> Vec<Restored> {
        let is_newer = self.holders.get(&lease).is_none_or(|known| known.at < at);
        match is_newer && !self.was_orphaned_by(lease, connection) {
            true => self.record_renewal(lease, connection, at),
            false => Vec::new(),
        }
    }

    /// Records that `host` opened a keepalive stream and sent nothing on it.
    pub(crate) fn on_reconnected(&mut self, host: u64, at: Duration) -> Vec<Restored> {
        self.record_sign(SignOfLife::Host(host), at)
    }

    /// Returns whether the break orphans `lease`, and the leases that turn out to have a live holder.
    pub(crate) fn check_break(&mut self, lease: KvGrant, broken: BrokenConnection) -> (bool, Vec<Restored>) {
        let BrokenConnection { connection, host, at } = broken;
        if self.signs.may_be_evicted(at) {
            return (false, Vec::new());
        }
        if let Some(known) = self.holders.get(&lease).copied()
            && known.connection != connection
        {
            // Another connection renewed it last. If it did so after the break or shortly before, the program
            // has moved to that connection.
            let restored = match known.at + MOVE_SLACK >= at {
                true => self.record_sign(SignOfLife::Connection(connection), known.at),
                false => Vec::new(),
            };
            return (false, restored);
        }
        let signs = [SignOfLife::Connection(connection), SignOfLife::Host(host)];
        let is_alive = signs
            .iter()
            .any(|sign| self.signs.has_sign_since(*sign, at.saturating_sub(sign.slack())));
        (!is_alive, Vec::new())
    }

    /// `expires_at` is the lease's expiry time without the grace period.
    pub(crate) fn mark_orphan(&mut self, lease: KvGrant, broken: BrokenConnection, expires_at: Duration) {
        // A repeated report must not overwrite the original expiry time.
        self.orphans.entry(lease).or_insert(Orphan { broken, expires_at });
    }

    pub(crate) fn is_orphan(&self, lease: KvGrant) -> bool {
        self.orphans.contains_key(&lease)
    }

    pub(crate) fn on_lease_ended(&mut self, lease: KvGrant) {
        self.holders.remove(&lease);
        self.orphans.remove(&lease);
    }

    fn record_sign(&mut self, sign: SignOfLife, at: Duration) -> Vec<Restored> {
        self.signs.record(sign, at);
        let is_restored = |orphan: &Orphan| {
            let matches_sign = match sign {
                SignOfLife::Connection(connection) => orphan.broken.connection == connection,
                SignOfLife::Host(host) => orphan.broken.host == host,
            };
            matches_sign && orphan.broken.at <= at + sign.slack()
        };
        let restored = self.orphans.iter().filter(|(_, orphan)| is_restored(orphan));
        let restored: Vec<Restored> = restored
            .map(|(lease, orphan)| (*lease, orphan.expires_at))
            .collect();
        for (lease, _) in &restored {
            self.orphans.remove(lease);
        }
        restored
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SignOfLife {
    /// The program that had this connection.
    Connection(u64),
    /// A program on this host.
    Host(u64),
}

impl SignOfLife {
    /// A sign of life still counts if it precedes the break by at most this long.
    fn slack(self) -> Duration {
        match self {
            Self::Connection(_) => MOVE_SLACK,
            Self::Host(_) => RECONNECT_SLACK,
        }
    }
}

#[derive(Debug, Default)]
struct SignsOfLife {
    last: BTreeMap<SignOfLife, Duration>,
    /// The entries of `last`, ordered by time.
    order: BTreeSet<(Duration, SignOfLife)>,
    /// Signs up to this time have been evicted.
    evicted_until: Option<Duration>,
}

impl SignsOfLife {
    fn record(&mut self, sign: SignOfLife, at: Duration) {
        let before = self.last.get(&sign).copied();
        if before.is_some_and(|before| before >= at) {
            return;
        }
        if let Some(before) = before {
            self.order.remove(&(before, sign));
        }
        self.last.insert(sign, at);
        self.order.insert((at, sign));
        if self.last.len() > SIGNS_MAX
            && let Some((at, oldest)) = self.order.pop_first()
        {
            self.last.remove(&oldest);
            self.evicted_until = Some(at);
        }
    }

    fn has_sign_since(&self, sign: SignOfLife, at: Duration) -> bool {
        self.last.get(&sign).is_some_and(|last| *last >= at)
    }

    fn may_be_evicted(&self, at: Duration) -> bool {
        self.evicted_until
            .is_some_and(|evicted_until| at <= evicted_until)
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::Revision;

    use super::*;

    const HOST: u64 = 9;
    const EXPIRES_AT: Duration = Duration::from_secs(60);

    fn lease(lease: i64) -> KvGrant {
        let granted = Revision(2);
        KvGrant { lease, granted }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[derive(Debug, Clone, Copy)]
    enum Event {
        Renewed(i64, u64, u64),    // Lease, connection, time in ms.
        Reported(i64, u64, u64),   // An earlier renewal, with the same fields.
        Disconnect(i64, u64, u64), // Lease, connection, time in ms.
        Reconnect(u64, u64),       // Host, time in ms.
    }
    use Event::{Disconnect, Reconnect, Renewed, Reported};

    /// Applies `events`, and returns the orphaned leases.
    fn orphans(events: &[Event]) -> Vec<i64> {
        let mut orphans = Orphans::default();
        for event in events {
            let restored = match *event {
                Renewed(id, by, at) if !orphans.was_orphaned_by(lease(id), by) => {
                    orphans.record_renewal(lease(id), by, ms(at))
                }
                Renewed(..) => Vec::new(),
                Reported(id, by, at) => orphans.record_earlier_renewal(lease(id), by, ms(at)),
                Reconnect(host, at) => orphans.on_reconnected(host, ms(at)),
                Disconnect(id, connection, at) => {
                    let broken = BrokenConnection {
                        connection,
                        host: HOST,
                        at: ms(at),
                    };
                    let (is_orphan, restored) = orphans.check_break(lease(id), broken);
                    if is_orphan {
                        orphans.mark_orphan(lease(id), broken, EXPIRES_AT);
                    }
                    restored
                }
            };
            assert!(restored.iter().all(|(_, expires_at)| *expires_at == EXPIRES_AT));
        }
        (0..10).filter(|id| orphans.is_orphan(lease(*id))).collect()
    }

    #[test]
    fn a_break_orphans_a_lease_unless_its_holder_is_alive() {
        let cases: &[(&str, &[Event], &[i64])] = &[
            ("no known renewal", &[Disconnect(1, 1, 10)], &[1]),
            (
                "the holder's connection broke",
                &[Renewed(1, 1, 5), Disconnect(1, 1, 10)],
                &[1],
            ),
            (
                "another connection renewed the lease last",
                &[Renewed(1, 1, 5), Renewed(1, 2, 6), Disconnect(1, 1, 10)],
                &[],
            ),
            (
                "another connection renewed once, then the holder renewed again",
                &[
                    Renewed(1, 1, 5),
                    Renewed(1, 2, 6),
                    Renewed(1, 1, 7),
                    Disconnect(1, 1, 2_007),
                ],
                &[1],
            ),
            (
                "another connection renews after the break",
                &[Renewed(1, 1, 5), Disconnect(1, 1, 10), Renewed(1, 2, 20)],
                &[],
            ),
            (
                "an unknown connection renews after the break",
                &[Renewed(1, 1, 5), Disconnect(1, 1, 10), Renewed(1, 0, 20)],
                &[],
            ),
            (
                "a late renewal from the broken connection",
                &[Renewed(1, 1, 5), Disconnect(1, 1, 10), Renewed(1, 1, 9)],
                &[1],
            ),
            (
                "the program renews another of its leases",
                &[
                    Renewed(1, 1, 5),
                    Renewed(2, 1, 5),
                    Renewed(3, 4, 5),
                    Disconnect(1, 1, 10),
                    Disconnect(2, 1, 10),
                    Disconnect(3, 4, 10),
                    Renewed(2, 2, 20),
                ],
                &[3],
            ),
            (
                "the program renews another lease, and the break is reported later",
                &[
                    Renewed(1, 1, 5),
                    Renewed(2, 1, 5),
                    Renewed(2, 2, 20),
                    Disconnect(1, 1, 10),
                    Disconnect(2, 1, 10),
                ],
                &[],
            ),
            (
                "a new leader hears of the break, then of a renewal elsewhere",
                &[Disconnect(1, 1, 10), Disconnect(2, 1, 10), Reported(2, 2, 20)],
                &[],
            ),
            (
                "a new leader hears of a renewal elsewhere, then of the break",
                &[Reported(2, 2, 20), Disconnect(1, 1, 10), Disconnect(2, 1, 10)],
                &[],
            ),
            (
                "one lease moved long before the break",
                &[
                    Renewed(1, 1, 5),
                    Renewed(2, 1, 5),
                    Renewed(2, 2, 6),
                    Disconnect(1, 1, 2_007),
                ],
                &[1],
            ),
            (
                "the program moved, and then closed its old connection",
                &[
                    Renewed(1, 1, 5),
                    Renewed(2, 1, 5),
                    Renewed(2, 2, 6),
                    Disconnect(1, 1, 2_006),
                ],
                &[],
            ),
            (
                "a new leader hears that the program moved shortly before the break",
                &[
                    Disconnect(1, 1, 2_006),
                    Disconnect(2, 1, 2_006),
                    Reported(2, 2, 6),
                ],
                &[],
            ),
            (
                "the host reconnects after the break",
                &[Disconnect(1, 1, 10), Reconnect(HOST, 20)],
                &[],
            ),
            (
                "the reconnect is reported before the break",
                &[Reconnect(HOST, 20), Disconnect(1, 1, 10)],
                &[],
            ),
            (
                "the host reconnected shortly before the break was noticed",
                &[Reconnect(HOST, 9), Disconnect(1, 1, 509)],
                &[],
            ),
            (
                "the host connected long before the break",
                &[Reconnect(HOST, 9), Disconnect(1, 1, 510)],
                &[1],
            ),
            ("other host", &[Disconnect(1, 1, 10), Reconnect(7, 20)], &[1]),
            (
                "a report older than another connection's renewal",
                &[Renewed(1, 2, 8), Reported(1, 1, 5), Disconnect(1, 1, 10)],
                &[],
            ),
            (
                "a newer report names another connection",
                &[Reported(1, 1, 5), Reported(1, 2, 8), Disconnect(1, 1, 10)],
                &[],
            ),
            (
                "the break is reported twice",
                &[Disconnect(1, 1, 10), Disconnect(1, 1, 10)],
                &[1],
            ),
            (
                "the break is reported again after a renewal elsewhere",
                &[Disconnect(1, 1, 10), Renewed(1, 2, 20), Disconnect(1, 1, 10)],
                &[],
            ),
            (
                "the next connection breaks, too",
                &[Disconnect(1, 1, 10), Renewed(1, 2, 20), Disconnect(1, 2, 30)],
                &[1],
            ),
        ];
        for (name, events, want) in cases {
            assert_eq!(orphans(events), *want, "{name}");
        }
    }

    #[test]
    fn an_ended_lease_is_forgotten() {
        let mut orphans = Orphans::default();
        let broken = BrokenConnection {
            connection: 1,
            host: HOST,
            at: ms(10),
        };
        orphans.record_renewal(lease(1), 1, ms(5));
        orphans.mark_orphan(lease(1), broken, EXPIRES_AT);
        orphans.on_lease_ended(lease(1));
        assert!(!orphans.is_orphan(lease(1)));
        assert!(orphans.holders.is_empty());
    }

    #[test]
    fn a_break_older_than_an_evicted_sign_is_ignored() {
        let mut orphans = Orphans::default();
        for host in 0..=u64::try_from(SIGNS_MAX).expect("fits") {
            orphans.on_reconnected(1_000 + host, ms(100 + host));
        }
        let broken = |at| BrokenConnection {
            connection: 1,
            host: HOST,
            at: ms(at),
        };
        assert!(!orphans.check_break(lease(1), broken(100)).0);
        assert!(orphans.check_break(lease(1), broken(101)).0);
        assert_eq!(orphans.signs.last.len(), SIGNS_MAX);
        assert_eq!(orphans.signs.order.len(), SIGNS_MAX);
    }
}
