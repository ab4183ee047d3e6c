//! Timers that count only the time in which this process runs.
//!
//! Use them to judge another process, whose response cannot arrive while this one is paused. A timer that protects
//! others from this process, such as the TTL of a role's holder, must count a pause, and so must a caller's deadline.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

/// A pause of any length uses up at most one step.
const STEPS: u32 = 10;
/// The resolution of tokio's timers.
const STEP_MIN: Duration = Duration::from_millis(1);

/// Waits for `work`. Returns `None` once this process has run for `limit`.
pub async fn running_timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    for _ in 0..STEPS {
        if let Ok(output) = timeout(STEP_MIN.max(limit / STEPS), &mut work).await {
            return Some(output);
        }
    }
    None
}

/// Waits until this process has run for `duration`.
pub async fn running_sleep(duration: Duration) {
    running_timeout(duration, pending::<()>()).await;
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_uses_up_one_step() {
        for (pause_s, want_s) in [(0, 10), (3_600, 9)] {
            let mut timer = pin!(running_sleep(Duration::from_secs(10)));
            assert!(timer.as_mut().now_or_never().is_none());
            advance(Duration::from_secs(pause_s)).await;
            let resumed = Instant::now();
            timer.await;
            assert_eq!(resumed.elapsed(), Duration::from_secs(want_s));
        }
    }
}
