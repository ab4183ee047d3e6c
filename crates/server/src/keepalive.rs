//! When to ping a client, and how long it has to respond.

use std::time::Duration;

use quorate_host::{Connection, KeepaliveStream, PING_TIMEOUT_OFF, Socket};

use crate::limits::{
    KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, PING_INTERVAL, PING_INTERVAL_MAX, PING_INTERVAL_PER_TASK,
};

/// etcd's keepalive settings. A client is disconnected after being silent for `interval + timeout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keepalive {
    interval: Duration,
    timeout: Duration,
}

impl Default for Keepalive {
    fn default() -> Self {
        Self::new(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
    }
}

impl Keepalive {
    /// Creates the settings. A value below one second is raised to one second.
    #[must_use]
    pub fn new(interval: Duration, timeout: Duration) -> Self {
        let [interval, timeout] =
            [interval, timeout].map(|time| time.clamp(Duration::from_secs(1), PING_TIMEOUT_OFF));
        Self { interval, timeout }
    }

    /// The idle time before a new connection is pinged, given the replica's number of connections and calls.
    pub(crate) fn ping_interval(self, tasks: usize) -> Duration {
        let scaled = PING_INTERVAL_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX));
        scaled.clamp(PING_INTERVAL, PING_INTERVAL_MAX).min(self.interval)
    }

    pub(crate) fn monitor<S>(
        self,
        stream: S,
        socket: Socket,
        ping_interval: Duration,
        connection: Connection,
    ) -> KeepaliveStream<S> {
        let counted = connection.clone();
        let ping_timeout = move || self.ping_timeout(ping_interval, connection.has_short_ping_timeout());
        KeepaliveStream::new(stream, socket, ping_interval, ping_timeout).counting_reads(counted)
    }

    /// How long a client has to respond to a ping. `has_short_ping_timeout` is set for a client
    /// whose leases are revoked as soon as its connection is found dead.
    fn ping_timeout(self, ping_interval: Duration, has_short_ping_timeout: bool) -> Duration {
        let remaining = self.interval + self.timeout - ping_interval;
        if has_short_ping_timeout {
            remaining.min(ping_interval)
        } else {
            remaining
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_get_fewer_pings() {
        for (tasks, want_s) in [(0, 2), (1_000, 2), (4_000, 8), (10_000, 20), (usize::MAX, 20)] {
            let ping_interval = Keepalive::default().ping_interval(tasks);
            assert_eq!(ping_interval, Duration::from_secs(want_s), "{tasks} tasks");
        }
    }

    #[test]
    fn an_idle_client_has_interval_plus_timeout_to_respond_unless_it_uses_the_short_timeout() {
        let keepalive_of =
            |interval, timeout| Keepalive::new(Duration::from_secs(interval), Duration::from_secs(timeout));
        for (keepalive, want_s) in [
            (Keepalive::default(), [7_220, 4]),
            (keepalive_of(10, 5), [15, 4]),
            (keepalive_of(1, 30), [31, 2]),
            (keepalive_of(0, 0), [2, 2]),
        ] {
            let ping_interval = keepalive.ping_interval(0);
            let silence_s = |short| (ping_interval + keepalive.ping_timeout(ping_interval, short)).as_secs();
            assert_eq!([false, true].map(silence_s), want_s, "{keepalive:?}");
        }
    }
}
