//! Timeouts that do not blame a replica for the client's own lack of CPU.
//!
//! A timer that fires late shows that this process did not run. The request may then be unsent, or its response unread.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::timers::{PATIENCE, TIMER_SLACK};

/// A client that always lacks CPU must still leave a dead path.
const EXTENSIONS_MAX: u32 = 4;

/// A deadline that is extended if its timer fires late.
#[derive(Debug)]
pub(crate) struct LenientDeadline {
    at: Instant,
    extensions: u32,
}

impl LenientDeadline {
    pub(crate) fn after(wait: Duration) -> Self {
        Self {
            at: Instant::now() + wait,
            extensions: 0,
        }
    }

    /// Cancel-safe.
    pub(crate) async fn passed(&mut self) {
        loop {
            sleep_until(self.at).await;
            if self.at.elapsed() <= TIMER_SLACK || self.extensions == EXTENSIONS_MAX {
                return;
            }
            self.at = Instant::now() + PATIENCE;
            self.extensions += 1;
        }
    }
}

pub(crate) async fn lenient_sleep(wait: Duration) {
    LenientDeadline::after(wait).passed().await;
}

pub(crate) async fn lenient_timeout<T>(limit: Duration, response: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        response = response => Some(response),
        () = lenient_sleep(limit) => None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_late_timer_extends_a_deadline_and_at_most_four_times() {
        for (lateness, want) in [(TIMER_SLACK / 2, 1), (2 * TIMER_SLACK, 5)] {
            let (mut deadline, mut waits) = (LenientDeadline::after(PATIENCE), 0);
            while deadline.passed().now_or_never().is_none() && waits < 10 {
                advance(PATIENCE + lateness).await;
                waits += 1;
            }
            assert_eq!(waits, want);
        }
    }
}
