//! Distinguishes a network failure from the death of clients.
//!
//! When a client's connection breaks, the leases that it renewed (its *bound* leases) may be revoked before
//! their TTL. Connections that break within [`BURST_WINDOW`] of the first are evaluated together. They are a
//! burst if they number at least [`BURST_MIN`], and more than half of this replica's connections with bound
//! leases. A burst means that something between the clients and the replica failed, such as a proxy, a switch
//! or a firewall, so none of its leases is revoked early. Closed connections and those that stopped
//! responding to pings are evaluated separately.
//!
//! A burst that is spread thinly over several replicas is not detected. A proxy that carries many clients on
//! one connection counts as one client, so early revocation (`orphan_grace`) should stay off behind it.

use std::time::Duration;

pub(super) const BURST_WINDOW: Duration = Duration::from_millis(100);
const BURST_MIN: usize = 4;

/// A connection that had bound leases and has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BrokenConnection {
    pub(super) connection: u64,
    pub(super) host: u64,
    pub(super) at: Duration,
    /// The leases that only this connection was renewing.
    pub(super) leases: Vec<i64>,
}

/// Collects the broken connections of the current window. The number of connections bounds its size.
#[derive(Debug, Default)]
pub(super) struct BurstDetector {
    /// The number of connections with bound leases before the first one broke.
    connections_before: usize,
    broken: Vec<BrokenConnection>,
}

impl BurstDetector {
    /// Adds a broken connection. `remaining` is the number of connections that still have bound leases.
    pub(super) fn add(&mut self, broken: BrokenConnection, remaining: usize) {
        if self.broken.is_empty() {
            self.connections_before = remaining + 1;
        }
        self.broken.push(broken);
    }

    pub(super) fn window_end(&self) -> Option<Duration> {
        Some(self.broken.first()?.at + BURST_WINDOW)
    }

    /// If the window has ended, returns its connections and whether they are a burst.
    pub(super) fn take(&mut self, now: Duration) -> Option<(Vec<BrokenConnection>, bool)> {
        self.window_end().filter(|end| *end <= now)?;
        let broken = std::mem::take(&mut self.broken);
        let is_burst = broken.len() >= BURST_MIN && broken.len() * 2 > self.connections_before;
        Some((broken, is_burst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_burst_is_at_least_four_connections_and_more_than_half() {
        // The initial number of connections, the break times in ms, and `(breaks, is_burst)` per window.
        let cases: &[(&str, usize, &[u64], &[(usize, bool)])] = &[
            ("the only connection breaks", 1, &[0], &[(1, false)]),
            ("three of three break", 3, &[0, 0, 0], &[(3, false)]),
            ("four of four break", 4, &[0, 10, 20, 100], &[(4, true)]),
            ("four of seven break", 7, &[0, 0, 0, 0], &[(4, true)]),
            ("four of eight break", 8, &[0, 0, 0, 0], &[(4, false)]),
            ("100 of 1000 break", 1_000, &[0; 100], &[(100, false)]),
            (
                "each break in a separate window",
                4,
                &[0, 101, 202, 303],
                &[(1, false); 4],
            ),
            (
                "three breaks, then four in the next window",
                10,
                &[0, 50, 100, 150, 150, 150, 150],
                &[(3, false), (4, true)],
            ),
        ];
        for (name, before, times, want) in cases {
            let (mut detector, mut windows) = (BurstDetector::default(), Vec::new());
            let mut take = |detector: &mut BurstDetector, now| {
                if let Some((broken, is_burst)) = detector.take(now) {
                    windows.push((broken.len(), is_burst));
                }
            };
            for (number, at_ms) in (1..).zip(*times) {
                // A break exactly at the end of a window belongs to that window.
                if detector.window_end().is_some_and(|due| due < ms(*at_ms)) {
                    let due = detector.window_end().unwrap();
                    take(&mut detector, due);
                }
                let broken = BrokenConnection {
                    connection: number,
                    host: 0,
                    at: ms(*at_ms),
                    leases: vec![1],
                };
                let remaining = before - usize::try_from(number).unwrap();
                detector.add(broken, remaining);
            }
            take(&mut detector, ms(1_000));
            assert_eq!(windows, *want, "{name}");
            assert_eq!(detector.window_end(), None, "{name}");
        }
    }
}
