//! Keeps a running store alive in a process that has no file descriptor left.
//!
//! An embedding program's connections can take every descriptor. The process therefore holds a reserve, and closes
//! one of those for each file that the store could not open otherwise. If another thread takes that too, and none is
//! left, the store waits as for a stalled disk. A retry is safe, because such an `open` has changed nothing.

use std::cell::OnceCell;
use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::io::Errno;

use crate::log_queue::LogQueue;

/// The log takes a reserved descriptor for a new chunk only while it has fewer chunks than this.
pub(super) const RESERVED_FOR_CHUNKS: usize = 8;
/// The rest is for directories, a new snapshot, and one that is read for each peer.
const RESERVED: usize = RESERVED_FOR_CHUNKS + 16;
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
const WARN_INTERVAL: Duration = Duration::from_secs(10);

struct Reserve {
    files: Vec<File>,
    /// When the last warning was logged, and whether the store was waiting then.
    last_warning: Option<(Instant, bool)>,
}

/// The limit on descriptors applies to the process, so its stores share one reserve.
static RESERVE: Mutex<Reserve> = Mutex::new(Reserve {
    files: Vec::new(),
    last_warning: None,
});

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
            Err(error) if is_shortage(&error) => error,
            opened => return opened,
        };
        let spare = reserve().files.pop();
        warn(&error, spare.is_none());
        match spare {
            Some(spare) => drop(spare),
            None if log_queue.check_open().is_err() => return Err(error),
            None => thread::sleep(RETRY_INTERVAL),
        }
    }
}

/// Whether the next file would get one of the reserved descriptors.
pub(super) fn only_reserve_is_left() -> bool {
    placeholder().is_err_and(|error| is_shortage(&error)) && !reserve().files.is_empty()
}

pub(super) fn refill() {
    let mut reserve = reserve();
    while reserve.files.len() < RESERVED
        && let Ok(file) = placeholder()
    {
        reserve.files.push(file);
    }
}

fn reserve() -> MutexGuard<'static, Reserve> {
    RESERVE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn placeholder() -> io::Result<File> {
    File::open("/dev/null")
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

fn warn(error: &io::Error, is_waiting: bool) {
    {
        let last = &mut reserve().last_warning;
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
