//! Finds calls that fail without yielding. A loop that retries one blocks its thread, and cannot be aborted.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::task::yield_now;

/// More than tokio's budget of operations, after which its own channels yield.
const RETRIES: usize = 1_000;

/// The calls whose retry loops have blocked the thread.
#[derive(Debug, Default)]
pub struct RetryLoops {
    blocking: Vec<&'static str>,
}

impl RetryLoops {
    /// Retries `call`, which must always fail, until it yields to the runtime.
    pub async fn run<T, E>(&mut self, name: &'static str, mut call: impl AsyncFnMut() -> Result<T, E>) {
        // A first call may yield only because it starts something.
        assert!(call().await.is_err(), "{name} succeeds");
        yield_now().await;
        let mut retries = pin!(async {
            for _ in 0..RETRIES {
                assert!(call().await.is_err(), "{name} succeeds");
            }
        });
        if poll_fn(|context| Poll::Ready(retries.as_mut().poll(context).is_ready())).await {
            self.blocking.push(name);
        }
    }

    /// Panics with the names of the calls that never yielded.
    #[track_caller]
    pub fn assert_all_yield(self) {
        assert!(self.blocking.is_empty(), "never yield: {:?}", self.blocking);
    }
}
