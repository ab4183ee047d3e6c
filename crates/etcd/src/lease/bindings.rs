//! Tracks which leases are bound to which connection at one replica.
//!
//! A lease is bound to a connection once a keepalive stream that renewed it has been open for a second, so a
//! one-off renewal binds nothing. When a connection ends, its bound leases are orphaned, and may be revoked
//! early. That includes a lease whose stream the client closed within the last [`CLOSE_WINDOW`], because an
//! exiting program closes its streams just before its connection. If the server ends the stream, the lease is
//! unbound at once, because the client will move to another replica. A lease is not orphaned while an open
//! stream on another connection to this replica renews it.
//!
//! Times are durations since an arbitrary start, so this module needs no clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::limits::LEASES_BOUND_MAX;

/// A lease can be orphaned for this long after its stream closes. If the connection is still open then, the
/// client evidently wants the lease to run to its TTL.
pub(super) const CLOSE_WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Bindings {
    /// How long an entry outlives its last stream, so that a new leader can still be sent its last renewal.
    retention: Duration,
    /// Keyed by connection and lease.
    by_connection: BTreeMap<(u64, i64), TrackedLease>,
    /// The same pairs, ordered by lease.
    by_lease: BTreeSet<(i64, u64)>,
    /// The number of bound leases of each connection that has any.
    bound_connections: BTreeMap<u64, usize>,
    /// The close time, connection and lease of entries without an open stream, oldest first.
    closed: VecDeque<(Duration, u64, i64)>,
}

#[derive(Debug)]
struct TrackedLease {
    /// The number of the connection's open streams that renewed the lease.
    streams: usize,
    is_bound: bool,
    renewed_at: Duration,
    closed_at: Option<Duration>,
}

impl Bindings {
    pub(super) fn new(retention: Duration) -> Self {
        Self {
            retention,
            by_connection: BTreeMap::new(),
            by_lease: BTreeSet::new(),
            bound_connections: BTreeMap::new(),
            closed: VecDeque::new(),
        }
    }

    /// Records a stream's first renewal of a lease, which stays unbound until [`Self::bind`]. Returns false
    /// if the table is full; that lease then expires only by TTL.
    pub(super) fn add_stream(&mut self, connection: u64, lease: i64, now: Duration) -> bool {
        if !self.by_connection.contains_key(&(connection, lease)) {
            if self.by_connection.len() >= LEASES_BOUND_MAX {
                return false;
            }
            self.by_lease.insert((lease, connection));
        }
        let entry = self.by_connection.entry((connection, lease));
        let tracked = entry.or_insert(TrackedLease {
            streams: 0,
            is_bound: false,
            renewed_at: now,
            closed_at: None,
        });
        tracked.streams += 1;
        tracked.renewed_at = now;
        tracked.closed_at = None;
        true
    }

    pub(super) fn record_renewal(&mut self, connection: u64, lease: i64, now: Duration) {
        if let Some(tracked) = self.by_connection.get_mut(&(connection, lease)) {
            tracked.renewed_at = now;
        }
    }

    /// Binds the lease, once its stream has been open for long enough.
    pub(super) fn bind(&mut self, connection: u64, lease: i64) {
        if let Some(tracked) = self.by_connection.get_mut(&(connection, lease))
            && !tracked.is_bound
        {
            tracked.is_bound = true;
            *self.bound_connections.entry(connection).or_default() += 1;
        }
    }

    /// Records that the client closed a stream, with or without its connection.
    pub(super) fn close_by_client(&mut self, connection: u64, lease: i64, now: Duration) {
        if let Some(tracked) = self.by_connection.get_mut(&(connection, lease)) {
            tracked.streams = tracked.streams.saturating_sub(1);
            if tracked.streams == 0 {
                tracked.closed_at = Some(now);
                self.closed.push_back((now, connection, lease));
            }
        }
    }

    /// Records that the server closed a stream, or that the lease has ended.
    pub(super) fn release(&mut self, connection: u64, lease: i64) {
        if let Some(tracked) = self.by_connection.get_mut(&(connection, lease)) {
            tracked.streams = tracked.streams.saturating_sub(1);
            if tracked.streams == 0 {
                self.remove(connection, lease);
            }
        }
    }

    /// Returns the leases that the ended connection orphans, or `None` if none of its entries was ever bound.
    pub(super) fn remove_connection(&mut self, connection: u64, now: Duration) -> Option<Vec<i64>> {
        let had_bound_leases = self.bound_connections.contains_key(&connection);
        let leases: Vec<i64> = self
            .by_connection
            .range((connection, i64::MIN)..=(connection, i64::MAX))
            .map(|((_, lease), _)| *lease)
            .collect();
        let mut orphans = Vec::new();
        for lease in leases {
            let tracked = &self.by_connection[&(connection, lease)];
            let is_recent = |closed_at| now.saturating_sub(closed_at) <= CLOSE_WINDOW;
            let is_bound = tracked.is_bound && tracked.closed_at.is_none_or(is_recent);
            self.remove(connection, lease);
            if is_bound && !self.has_open_stream(lease) {
                orphans.push(lease);
            }
        }
        had_bound_leases.then_some(orphans)
    }

    pub(super) fn bound_connections(&self) -> usize {
        self.bound_connections.len()
    }

    /// The connection, lease and last renewal time of each entry.
    pub(super) fn last_renewals(&self) -> impl Iterator<Item = (u64, i64, Duration)> + use<'_> {
        let entries = self.by_connection.iter();
        entries.map(|((connection, lease), tracked)| (*connection, *lease, tracked.renewed_at))
    }

    /// Removes the entries whose last stream closed more than the retention period ago.
    pub(super) fn sweep(&mut self, now: Duration) {
        while let Some((closed_at, connection, lease)) = self.closed.front().copied()
            && closed_at + self.retention < now
        {
            self.closed.pop_front();
            let tracked = self.by_connection.get(&(connection, lease));
            if tracked.is_some_and(|tracked| tracked.closed_at == Some(closed_at)) {
                self.remove(connection, lease);
            }
        }
    }

    fn has_open_stream(&self, lease: i64) -> bool {
        let mut connections = self.by_lease.range((lease, u64::MIN)..=(lease, u64::MAX));
        connections.any(|(_, connection)| {
            let tracked = self.by_connection.get(&(*connection, lease));
            tracked.is_some_and(|tracked| tracked.streams > 0)
        })
    }

    fn remove(&mut self, connection: u64, lease: i64) {
        self.by_lease.remove(&(lease, connection));
        let Some(tracked) = self.by_connection.remove(&(connection, lease)) else {
            return;
        };
        if tracked.is_bound
            && let Some(count) = self.bound_connections.get_mut(&connection)
        {
            *count -= 1;
            if *count == 0 {
                self.bound_connections.remove(&connection);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_secs(16);

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    enum Step {
        /// Connection, lease.
        Begin(u64, i64),
        Bind(u64, i64),
        /// Connection, lease, time in seconds.
        ClientCloses(u64, i64, u64),
        ServerCloses(u64, i64),
    }
    use Step::{Begin, Bind, ClientCloses, ServerCloses};

    fn bindings_after(steps: &[Step]) -> Bindings {
        let mut bindings = Bindings::new(RETENTION);
        for step in steps {
            match *step {
                Begin(connection, lease) => assert!(bindings.add_stream(connection, lease, secs(1))),
                Bind(connection, lease) => bindings.bind(connection, lease),
                ClientCloses(connection, lease, at) => bindings.close_by_client(connection, lease, secs(at)),
                ServerCloses(connection, lease) => bindings.release(connection, lease),
            }
        }
        bindings
    }

    #[test]
    fn ending_a_connection_orphans_only_the_leases_bound_to_it() {
        let cases: &[(&str, &[Step], u64, Option<&[i64]>)] = &[
            ("no renewals", &[], 5, None),
            ("a lease that is not bound", &[Begin(1, 7)], 5, None),
            ("renewed once", &[Begin(1, 7), ClientCloses(1, 7, 1)], 1, None),
            ("a bound lease", &[Begin(1, 7), Bind(1, 7)], 5, Some(&[7])),
            (
                "two leases",
                &[Begin(1, 7), Begin(1, 8), Bind(1, 7), Bind(1, 8)],
                5,
                Some(&[7, 8]),
            ),
            (
                "a second lease that is not bound yet",
                &[Begin(1, 7), Bind(1, 7), Begin(1, 8)],
                5,
                Some(&[7]),
            ),
            (
                "the stream closed within the close window",
                &[Begin(1, 7), Bind(1, 7), ClientCloses(1, 7, 5)],
                7,
                Some(&[7]),
            ),
            (
                "the close window has passed since the stream closed",
                &[Begin(1, 7), Bind(1, 7), ClientCloses(1, 7, 5)],
                8,
                Some(&[]),
            ),
            (
                "one of two streams closed",
                &[Begin(1, 7), Begin(1, 7), Bind(1, 7), ClientCloses(1, 7, 1)],
                9,
                Some(&[7]),
            ),
            (
                "the stream was reopened",
                &[Begin(1, 7), Bind(1, 7), ClientCloses(1, 7, 1), Begin(1, 7)],
                9,
                Some(&[7]),
            ),
            (
                "the server ended the stream",
                &[Begin(1, 7), Bind(1, 7), ServerCloses(1, 7)],
                5,
                None,
            ),
            (
                "also renewed on another connection",
                &[Begin(1, 7), Bind(1, 7), Begin(2, 7)],
                5,
                Some(&[]),
            ),
            (
                "also renewed on another stream that has closed",
                &[Begin(1, 7), Bind(1, 7), Begin(2, 7), ClientCloses(2, 7, 5)],
                5,
                Some(&[7]),
            ),
            ("bound to another connection", &[Begin(2, 7), Bind(2, 7)], 5, None),
        ];
        for (name, steps, at, want) in cases {
            let mut bindings = bindings_after(steps);
            let bound_connections = bindings.bound_connections();
            let ended = bindings.remove_connection(1, secs(*at));
            assert_eq!(ended.as_deref(), *want, "{name}");
            assert_eq!(
                bound_connections - bindings.bound_connections(),
                usize::from(want.is_some()),
                "{name}"
            );
            assert!(
                bindings.last_renewals().all(|(connection, ..)| connection != 1),
                "{name}"
            );
            assert_eq!(bindings.by_connection.len(), bindings.by_lease.len(), "{name}");
        }
    }

    #[test]
    fn a_closed_binding_is_kept_for_the_retention_period() {
        let mut bindings = bindings_after(&[Begin(1, 7), Bind(1, 7), ClientCloses(1, 7, 2), Begin(1, 8)]);
        bindings.record_renewal(1, 8, secs(9));
        bindings.sweep(secs(2) + RETENTION);
        assert_eq!(
            bindings.last_renewals().collect::<Vec<_>>(),
            [(1, 7, secs(1)), (1, 8, secs(9))]
        );
        bindings.sweep(secs(3) + RETENTION);
        assert_eq!(bindings.last_renewals().collect::<Vec<_>>(), [(1, 8, secs(9))]);
        assert_eq!(bindings.bound_connections(), 0);

        let mut again = bindings_after(&[Begin(1, 7), ClientCloses(1, 7, 2), Begin(1, 7)]);
        again.sweep(secs(100));
        assert_eq!(
            again.last_renewals().count(),
            1,
            "a reopened stream keeps its binding"
        );
    }

    #[test]
    fn a_full_table_accepts_no_new_bindings() {
        let mut bindings = Bindings::new(RETENTION);
        let max = i64::try_from(LEASES_BOUND_MAX).unwrap();
        assert!((0..max).all(|lease| bindings.add_stream(1, lease, secs(1))));
        assert!(!bindings.add_stream(1, max, secs(1)));
        bindings.bind(1, max);
        bindings.close_by_client(1, max, secs(1));
        assert!(
            bindings.add_stream(1, 0, secs(1)),
            "a full table accepts another stream for an existing binding"
        );
        assert_eq!(bindings.bound_connections(), 0);
    }
}
