//! A replica's two Tokio runtimes: one for consensus, and one for clients. The store has its own threads.
//!
//! On a shared runtime, heartbeats would queue behind the clients that reconnect after a leader change. With
//! a hundred thousand clients, that causes another election, and they all reconnect again. The kernel gives
//! the consensus thread its share however many client tasks wait. All threads have the normal priority, because a
//! lower one would also yield to every other process on the host.
//!
//! Consensus has one worker, so that a hand-over between its tasks wakes no thread. It is still a
//! multi-thread runtime, because only that can move its tasks to another thread during long work.

use std::cell::Cell;

use tokio::runtime::{Builder, Runtime};
use tracing::Dispatch;

/// The fewest threads for clients, so that one long task cannot block them all, even on a single core.
const CLIENT_THREADS_MIN: usize = 2;
const CLIENT_THREADS_MAX: usize = 8;

thread_local! {
    static IS_REPLICA_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread belongs to one of these runtimes, which run none of the program's code.
pub(crate) fn is_replica_thread() -> bool {
    IS_REPLICA_THREAD.get()
}

/// A runtime that may be dropped anywhere, even by one of its own tasks.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    pub(crate) fn for_consensus(log: Option<Dispatch>) -> Self {
        Self::start("consensus", 1, log)
    }

    pub(crate) fn for_clients(log: Option<Dispatch>) -> Self {
        let cores = std::thread::available_parallelism().map_or(CLIENT_THREADS_MIN, usize::from);
        Self::start(
            "clients",
            cores.clamp(CLIENT_THREADS_MIN, CLIENT_THREADS_MAX),
            log,
        )
    }

    fn start(name: &str, workers: usize, log: Option<Dispatch>) -> Self {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(workers).thread_name(name).enable_all();
        builder.on_thread_start(move || {
            IS_REPLICA_THREAD.set(true);
            // The subscriber stays until the thread ends.
            std::mem::forget(log.as_ref().map(tracing::dispatcher::set_default));
        });
        builder.on_thread_park(crate::allocator::collect_after_release);
        let runtime = builder.build().expect("a runtime can be started");
        quorate_host::keep_spare_thread(runtime.handle(), crate::allocator::collect_after_release);
        Self(Some(runtime))
    }

    pub(crate) fn handle(&self) -> tokio::runtime::Handle {
        self.0.as_ref().expect("only `drop` takes it").handle().clone()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
