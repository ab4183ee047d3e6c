//! Shows other threads whether the consensus thread still runs its tasks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(1);
/// As long as a follower stays ready without a confirmed read.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pulse(Arc<Mutex<Instant>>);

impl Pulse {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// Never returns.
    pub(crate) async fn beat(self) {
        loop {
            *self.0.lock() = Instant::now();
            sleep(INTERVAL).await;
        }
    }

    pub(crate) fn stalled_for(&self) -> Option<Duration> {
        let silence = self.0.lock().elapsed();
        (silence > SILENCE_MAX).then_some(silence)
    }
}
