//! The names of the store's threads, and short-lived threads for blocking work.

use std::{io, thread};

use tokio::sync::oneshot;

pub(super) const LOG_THREAD: &str = "quorate-log";
pub(super) const FILES_THREAD: &str = "quorate-files";

/// Returns whether the calling thread belongs to a store. Panics on those threads are caught and become
/// errors or faults, because sled panics on corruption and disk errors. A panic hook that aborts the process
/// must skip these threads.
#[must_use]
pub fn current_thread_catches_panics() -> bool {
    let thread = thread::current();
    thread
        .name()
        .is_some_and(|name| [LOG_THREAD, FILES_THREAD].contains(&name))
}

/// Runs `work` on a new thread. Its argument reports whether the caller has stopped waiting.
pub(super) async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new()
        .name(FILES_THREAD.to_owned())
        .spawn(move || {
            let result = work(&|| sender.is_closed());
            drop(sender.send(result));
        })?;
    receiver
        .await
        .map_err(|_| io::Error::other("the thread panicked"))
}
