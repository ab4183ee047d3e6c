//! Process-wide setup: exiting with the parent process, the memory holder, the open file limit and the panic hook.

use std::io;
use std::os::unix::process::parent_id;

use rustix::process::{Resource, Signal, getrlimit, setrlimit};

use crate::exit::Failure;
use crate::log_queue::NonBlockingLog;

/// Enough for ten thousand watchers and the peer connections.
const OPEN_FILES_TARGET: u64 = 65_536;
/// Below this, a replica accepts fewer client connections than its documented maximum (docs/reference/limits.md).
const OPEN_FILES_NEEDED: u64 = 17_664;
const FATAL_ERROR_EXIT_CODE: i32 = 4;

/// Arranges for this process to be killed when `parent` exits for any reason.
pub fn stop_with_parent(parent: u32) -> Result<(), Failure> {
    watch_parent(parent)
        .map_err(|error| Failure::Failed(format!("cannot watch the parent process: {error}")))?;
    // The parent may have exited before the watch began. This process then has another parent.
    if parent_id() == parent {
        Ok(())
    } else {
        Err(Failure::Failed(format!("the parent process {parent} has exited")))
    }
}

#[cfg(target_os = "linux")]
fn watch_parent(_parent: u32) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).map_err(Into::into)
}

/// Polls, because only Linux has a parent-death signal.
#[cfg(not(target_os = "linux"))]
fn watch_parent(parent: u32) -> io::Result<()> {
    let watch = move || {
        loop {
            std::thread::sleep(std::time::Duration::from_millis(100));
            if parent_id() != parent {
                let _ = rustix::process::kill_process(rustix::process::getpid(), Signal::KILL);
            }
        }
    };
    let thread = std::thread::Builder::new().name("watch-parent".to_owned());
    thread.spawn(watch).map(drop)
}

/// Starts the process that lets peers notice a crash sooner. Call it from the main thread. Only Linux needs one.
pub fn start_memory_holder() {
    #[cfg(target_os = "linux")]
    if let Err(error) = crate::memory_holder::start() {
        tracing::info!(%error, "cannot start the memory holder; peers may notice a crash later");
    }
}

/// Raises the open file limit, as far as the hard limit allows. Warns if it is still too low.
pub fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = OPEN_FILES_TARGET.min(limit.maximum.unwrap_or(u64::MAX));
    if limit.current.is_some_and(|current| current < wanted) {
        limit.current = Some(wanted);
        if let Err(errno) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%errno, "cannot raise the open file limit");
        }
    }
    if wanted < OPEN_FILES_NEEDED {
        tracing::warn!(
            limit = wanted,
            "the open file limit reduces the number of client connections; raise it to 65536 (ulimit -n, LimitNOFILE)"
        );
    }
}

/// Exits the process when a task panics. A panic is a broken invariant, and peers take over faster from a
/// dead process than from one that hangs. The store's threads are exempt: the store catches their panics, and
/// reports them as disk faults. So is a thread on which `is_fatal` returns false.
pub fn exit_on_panic(log: NonBlockingLog, is_fatal: fn() -> bool) {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if quorate_store::current_thread_catches_panics() {
            tracing::warn!(%panic, "the store caught a panic");
            return;
        }
        if !is_fatal() {
            return tracing::error!(%panic, "the program panicked");
        }
        tracing::error!(%panic, "internal error; restart the replica and report this bug");
        // The default hook writes to standard error directly, so it would hang if the log is blocked.
        if log.drain() {
            default(panic);
        }
        #[cfg(target_os = "linux")]
        crate::memory_holder::exit_if_started(FATAL_ERROR_EXIT_CODE);
        std::process::exit(FATAL_ERROR_EXIT_CODE);
    }));
}
