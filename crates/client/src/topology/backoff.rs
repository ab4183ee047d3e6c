//! The delay before reconnecting to an address.
//!
//! While no replica responds, the delay is at most [`REDIAL`]. Otherwise all but the first take
//! seconds, so that reconnecting clients do not slow down the next leader. A connection that breaks at once
//! counts as refused. If a replica accepts a connection but stays silent, its next timeout is doubled,
//! because a reconnect storm is the likely cause.

use std::time::Duration;

use crate::timers::{IDLE_MAX, REDIAL, REDIAL_MAX, REDIAL_MIN, jittered};

const URGENT_DELAY_MAX: Duration = Duration::from_millis(2);
/// A replica responds at once, so a new connection that is silent for this long is late, and another is dialled.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT_DOUBLINGS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// The last delay, without its jitter.
    delay: Duration,
    /// Consecutive connections that got no response.
    timeouts: u32,
}

impl Backoff {
    /// How long the next connection may take to deliver its first response.
    pub(super) fn response_timeout(&self) -> Duration {
        FIRST_RESPONSE_TIMEOUT * (1 << self.timeouts.min(TIMEOUT_DOUBLINGS_MAX))
    }

    pub(super) fn record_timeout(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }

    /// Returns the delay after a connection that worked for `lifetime`. `fraction` in `[0, 1)` is the jitter.
    pub(super) fn next_delay(
        &mut self,
        lifetime: Duration,
        is_disconnected: bool,
        fraction: f64,
    ) -> Duration {
        if !lifetime.is_zero() {
            self.timeouts = 0;
        }
        if lifetime >= REDIAL {
            self.delay = Duration::ZERO;
            if is_disconnected {
                // Behind a load balancer, a failover waits for this dial.
                return Self::urgent_delay(fraction);
            }
        }
        self.delay = if is_disconnected || self.delay.is_zero() {
            (2 * self.delay).clamp(REDIAL_MIN, REDIAL)
        } else {
            (2 * self.delay).clamp(REDIAL_MAX, IDLE_MAX)
        };
        jittered(self.delay, fraction)
    }

    /// The short delay that replaces the backoff while the client has no connection to the leader.
    pub(super) fn urgent_delay(fraction: f64) -> Duration {
        URGENT_DELAY_MAX.mul_f64(fraction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_of_a_silent_replica_doubles_until_it_responds() {
        let mut backoff = Backoff::default();
        let mut seconds = Vec::new();
        for _ in 0..5 {
            seconds.push(backoff.response_timeout().as_secs());
            backoff.record_timeout();
            backoff.next_delay(Duration::ZERO, false, 0.0);
        }
        assert_eq!(seconds, [2, 4, 8, 16, 16]);
        backoff.next_delay(Duration::from_millis(1), false, 0.0);
        assert_eq!(backoff.response_timeout().as_secs(), 2);
    }

    const BRIEF: Duration = Duration::ZERO;
    const STABLE: Duration = Duration::from_secs(60);

    #[test]
    fn the_reconnect_delay_doubles_up_to_its_limit() {
        // The label, each connection's (lifetime, is_disconnected, jitter), and the delays in milliseconds.
        type Case<'a> = (&'a str, &'a [(Duration, bool, f64)], &'a [u128]);
        let cases: &[Case] = &[
            (
                "the delay doubles while no replica responds, up to a second",
                &[(BRIEF, true, 1.0); 8],
                &[20, 40, 80, 160, 320, 640, 1000, 1000],
            ),
            (
                "the delay is longer while another replica responds",
                &[(BRIEF, false, 1.0); 7],
                &[20, 5_000, 10_000, 20_000, 30_000, 30_000, 30_000],
            ),
            ("jitter at most halves the delay", &[(BRIEF, false, 0.0)], &[10]),
            (
                "the last connection is dialled again at once",
                &[(STABLE, true, 1.0), (BRIEF, true, 1.0)],
                &[2, 20],
            ),
            (
                "a stable connection resets the delay, a brief connection does not",
                &[(STABLE, false, 1.0), (BRIEF, false, 1.0), (STABLE, false, 1.0)],
                &[20, 5000, 20],
            ),
        ];
        for (name, inputs, want) in cases {
            let mut backoff = Backoff::default();
            let got: Vec<u128> = inputs
                .iter()
                .map(|(lifetime, is_disconnected, fraction)| {
                    backoff
                        .next_delay(*lifetime, *is_disconnected, *fraction)
                        .as_millis()
                })
                .collect();
            assert_eq!(&got, want, "{name}");
        }
    }
}
