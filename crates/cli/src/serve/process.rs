//! What the process asks of the system for itself.

use rustix::process::{
    Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};

use crate::exit::Failure;

/// Open files that ten thousand watchers and the group need.
const OPEN_FILES_WANTED: u64 = 65_536;
/// Below this, a replica accepts fewer connections than its limits allow (docs/limits.md).
const OPEN_FILES_NEEDED: u64 = 17_664;

/// Ends this process when `parent` ends, however it ends.
pub(crate) fn stop_with_parent(parent: u32) -> Result<(), Failure> {
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|errno| Failure::Failed(format!("cannot watch the parent process: {errno}")))?;
    // It may have ended before the line above; then this process has another parent now.
    let now = getppid().map(|pid| pid.as_raw_nonzero().get().unsigned_abs());
    if now == Some(parent) {
        Ok(())
    } else {
        Err(Failure::Failed(format!("the parent process {parent} has exited")))
    }
}

/// Raises the limit of open files as far as this user may; a lower one is told, not fatal.
pub(crate) fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit
        .maximum
        .map_or(OPEN_FILES_WANTED, |maximum| maximum.min(OPEN_FILES_WANTED));
    if limit.current.is_some_and(|current| current < wanted) {
        let raised = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                maximum: limit.maximum,
            },
        );
        if let Err(errno) = raised {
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

/// Ends the process at a panic of any task: a panic is a broken invariant, and peers take over when the process is gone,
/// not when half of it hangs. The store's own threads are spared: it catches their panics and says what is wrong with the disk.
pub(crate) fn end_on_panic() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if quorate::catches_panics() {
            tracing::warn!(%panic, "the store caught a panic");
            return;
        }
        default(panic);
        tracing::error!(%panic, "internal error; restart the replica and report this bug");
        std::process::exit(4);
    }));
}
