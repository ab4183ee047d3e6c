//! Waits for a condition in a test, by polling it, and finds calls that fail without waiting.

mod retry_loop;

use std::thread;
use std::time::{Duration, Instant};

pub use retry_loop::RetryLoops;

/// What a condition returns: a `bool`, or an `Option` with a value for the caller.
pub trait Outcome {
    /// What the wait returns.
    type Value;

    /// `None` while the condition does not hold.
    fn into_value(self) -> Option<Self::Value>;
}

impl Outcome for bool {
    type Value = ();

    fn into_value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_value(self) -> Self {
        self
    }
}

/// How long to wait for a condition, and how often to check it.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    timeout: Duration,
    pause: Duration,
}

impl Wait {
    /// A wait of at most `timeout`, with `pause` between two checks.
    pub const fn new(timeout: Duration, pause: Duration) -> Self {
        Self { timeout, pause }
    }

    /// Waits on tokio's clock, which may be paused or simulated. Panics with `what` at the timeout.
    pub async fn until<R: Outcome>(self, what: &str, condition: impl AsyncFnMut() -> R) -> R::Value {
        let value = self.try_until(condition).await;
        value.unwrap_or_else(|| self.fail(what))
    }

    /// Returns `None` at the timeout, which also cancels a check that is in flight.
    pub async fn try_until<R: Outcome>(self, mut condition: impl AsyncFnMut() -> R) -> Option<R::Value> {
        let polling = async {
            loop {
                if let Some(value) = condition().await.into_value() {
                    return value;
                }
                tokio::time::sleep(self.pause).await;
            }
        };
        tokio::time::timeout(self.timeout, polling).await.ok()
    }

    /// Like [`Self::until`], but blocks the thread.
    pub fn block_until<R: Outcome>(self, what: &str, condition: impl FnMut() -> R) -> R::Value {
        self.try_block_until(condition).unwrap_or_else(|| self.fail(what))
    }

    /// Blocks the thread, and returns `None` at the timeout.
    pub fn try_block_until<R: Outcome>(self, mut condition: impl FnMut() -> R) -> Option<R::Value> {
        let began = Instant::now();
        loop {
            let value = condition().into_value();
            if value.is_some() || began.elapsed() >= self.timeout {
                return value;
            }
            thread::sleep(self.pause);
        }
    }

    fn fail(self, what: &str) -> ! {
        panic!("timed out after {:?}: {what}", self.timeout)
    }
}
