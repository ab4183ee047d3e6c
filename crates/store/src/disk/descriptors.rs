//! Keeps a running store alive in a process that has no file descriptor left.
//!
//! An embedding program's connections can take every descriptor. The process therefore holds a reserve, and closes
//! one of those for each file that the store could not open otherwise. If another thread takes that too, and none is
//! left, the store waits as for a stalled disk. A retry is safe, because such an `open` has changed nothing.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::Mutex;
use quorate_host::{DescriptorReserve, is_descriptor_shortage};

use crate::log_queue::LogQueue;

/// The log takes a reserved descriptor for a new chunk only while it has fewer chunks than this.
pub(super) const RESERVED_FOR_CHUNKS: usize = 8;
/// The rest is for directories, a new snapshot, and one that is read for each peer.
const RESERVED: usize = RESERVED_FOR_CHUNKS + 16;
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The limit on descriptors applies to the process, so its stores share one reserve.
static RESERVE: DescriptorReserve = DescriptorReserve::new(RESERVED);
/// When the last warning was logged, and whether the store was waiting then.
static LAST_WARNING: Mutex<Option<(Instant, bool)>> = Mutex::new(None);

thread_local! {
    /// The queue of the running store to which this thread belongs. Closing it ends a wait.
    static RUNNING_STORE: OnceCell<Arc<LogQueue>> = const { OnceCell::new() };
}

/// Refills the reserve when it is dropped. Drop it right after a file, before a connection takes that descriptor.
pub(super) struct RefillOnDrop;

impl Drop for RefillOnDrop {
    fn drop(&mut self) {
        refill();
    }
}

/// Makes [`open`] use the reserve, and wait, on this thread. Elsewhere, as at startup, it returns the error.
pub(super) fn protect_this_thread(log_queue: &Arc<LogQueue>) {
    RUNNING_STORE.with(|store| drop(store.set(Arc::clone(log_queue))));
    refill();
}

/// Repeats `attempt`, which opens one file or directory, until it does not fail for lack of a descriptor.
pub(super) fn open<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let Some(log_queue) = RUNNING_STORE.with(|store| store.get().cloned()) else {
        return attempt();
    };
    loop {
        let error = match attempt() {
            Err(error) if is_descriptor_shortage(&error) => error,
            opened => return opened,
        };
        if RESERVE.release_one() {
            // Before the warning, because another thread can take the descriptor meanwhile.
            let opened = attempt();
            warn(&error, false);
            if !opened.as_ref().is_err_and(is_descriptor_shortage) {
                return opened;
            }
        } else if log_queue.check_open().is_ok() {
            warn(&error, true);
            thread::sleep(RETRY_INTERVAL);
        } else {
            return Err(error);
        }
    }
}

/// Whether the next file would get one of the reserved descriptors.
pub(super) fn only_reserve_is_left() -> bool {
    RESERVE.is_all_that_is_left()
}

pub(super) fn refill() {
    RESERVE.refill();
}

fn warn(error: &io::Error, is_waiting: bool) {
    {
        let mut last = LAST_WARNING.lock();
        if last.is_some_and(|(at, was_waiting)| at.elapsed() < WARN_INTERVAL && (was_waiting || !is_waiting))
        {
            return;
        }
        *last = Some((Instant::now(), is_waiting));
    }
    let effect = match is_waiting {
        true => "the log or a snapshot waits for one",
        false => "the log and the snapshots use their reserve",
    };
    tracing::warn!(
        %error,
        "no file descriptor is left, so {effect}; raise the limit on open files (ulimit -n, LimitNOFILE)"
    );
}
