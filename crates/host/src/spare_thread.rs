//! Keeps a runtime working when the process can start no more threads, as at a limit on processes.
//!
//! Tokio starts threads for blocking work on demand, and ends them after 10 s without work. If a start fails, the
//! work waits for another such thread; if there is none, Tokio panics. Keeping all threads would keep their memory.

use std::future::pending;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::runtime::Handle;

/// Short enough to keep one idle thread, and too long to keep two, which take the work in turns.
const USE_EVERY: Duration = Duration::from_secs(6);

/// Keeps a thread for the blocking work of `runtime`, until that shuts down. The thread runs `idle_work` now and then.
pub fn keep_spare_thread(runtime: &Handle, idle_work: fn()) {
    let (running, stopped) = mpsc::channel::<()>();
    // A runtime drops its tasks before it waits for its blocking work.
    runtime.spawn(async move {
        let _running = running;
        pending::<()>().await;
    });
    // This loop has a thread of the runtime too, which prevents the panic even if a long pause has ended the spare one.
    runtime.spawn_blocking(move || {
        loop {
            tokio::task::spawn_blocking(idle_work);
            if stopped.recv_timeout(USE_EVERY) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    });
}
