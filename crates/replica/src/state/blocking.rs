//! Runs long work without stalling the other tasks of the consensus thread.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::timeout;

const CALLS_PER_WAIT: usize = 4;
/// A process that cannot start a thread must still make progress.
const WAIT_MAX: Duration = Duration::from_millis(100);

fn can_move_tasks() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
}

/// Runs blocking work. On a multi-threaded runtime, the other tasks of this thread move to another thread.
pub fn run_blocking<T>(task: impl FnOnce() -> T) -> T {
    if can_move_tasks() {
        block_in_place(task)
    } else {
        task()
    }
}

/// Slows a loop over [`run_blocking`] to the pace at which other threads get the CPU.
///
/// Each call starts a thread unless one is idle, and on a busy host a new thread gets no CPU for hundreds of calls.
/// A limit on the runtime's threads would not do, because hung DNS lookups could then take them all.
#[derive(Default)]
pub(crate) struct BlockingPace {
    calls: usize,
}

impl BlockingPace {
    pub(crate) fn count_call(&mut self) {
        self.calls += 1;
    }

    /// After every few calls, waits until a thread has taken their work, and so can be used again.
    pub(crate) async fn wait_if_due(&mut self) {
        if self.calls >= CALLS_PER_WAIT && can_move_tasks() {
            self.calls = 0;
            // The runtime's threads take their work in order.
            let _ = timeout(WAIT_MAX, spawn_blocking(|| ())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, OnceLock};
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_loop_slows_down_but_goes_on_while_no_new_thread_runs() {
        let may_run = Arc::new(OnceLock::new());
        let (awaited, has_worker) = (Arc::clone(&may_run), AtomicBool::new(false));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .on_thread_start(move || {
                if has_worker.swap(true, Ordering::Relaxed) {
                    awaited.wait();
                }
            })
            .build()
            .unwrap();
        let calls = runtime.spawn(async {
            let (mut pace, began) = (BlockingPace::default(), Instant::now());
            for _ in 0..2 * CALLS_PER_WAIT {
                run_blocking(|| pace.count_call());
                pace.wait_if_due().await;
            }
            began.elapsed()
        });
        let took = runtime.block_on(calls).unwrap();
        may_run.set(()).unwrap();
        assert!(took >= 2 * WAIT_MAX, "{took:?}");
    }
}
