//! Suspends and resumes all processes of a program. It uses only signals and /proc, so it needs no privilege.
//!
//! The watchdog is a subreaper, so every process of the program descends from it. A process is stopped before
//! its children are listed, and resumed after them, so that it does not reap a child whose id is in use here.

use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};

use super::clock::BootTime;

/// How often a suspended program is checked, because any process of its user can send it SIGCONT.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Suspension {
    watchdog: Pid,
    /// The watchdog's children that are not part of the program.
    helpers: Vec<Pid>,
    /// The program must not run from this time on.
    pub(super) begins: Option<BootTime>,
    /// The program's processes, parents first. Empty while the program may run.
    stopped: Vec<Pid>,
    /// The last search found no running process, so none can have forked since.
    is_settled: bool,
}

impl Suspension {
    /// Call this before the watchdog starts the program.
    pub(super) fn new(watchdog: Pid) -> Self {
        Self {
            watchdog,
            helpers: children(watchdog),
            begins: None,
            stopped: Vec::new(),
            is_settled: false,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.begins.is_some_and(BootTime::has_passed)
    }

    /// When to call [`Self::enforce`] again, or `limit` if that is earlier.
    pub(super) fn next_check(&self, limit: BootTime) -> BootTime {
        if self.stopped.is_empty() && !self.is_settled {
            self.begins.map_or(limit, |begins| begins.min(limit))
        } else {
            limit.min(BootTime::now() + CHECK_INTERVAL)
        }
    }

    /// Stops or resumes the program. After an error, the caller must kill it.
    pub(super) fn enforce(&mut self) -> Result<(), String> {
        if !self.has_begun() {
            if !self.stopped.is_empty() {
                self.stopped.clear();
                self.resume();
            }
            self.is_settled = false;
        } else if !self.is_settled || !self.stopped.iter().copied().all(is_stopped) {
            self.stop()
                .map_err(|error| format!("cannot suspend one of its processes: {error}"))?;
        }
        Ok(())
    }

    fn roots(&self) -> Vec<Pid> {
        let mut roots = children(self.watchdog);
        roots.retain(|pid| !self.helpers.contains(pid));
        roots
    }

    fn stop(&mut self) -> io::Result<()> {
        let (mut result, mut was_running) = (Ok(()), false);
        let found = with_descendants(self.roots(), |pid| {
            was_running |= !is_stopped(pid);
            match kill_process(pid, Signal::STOP) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => result = Err(error.into()),
            }
        });
        self.is_settled = !was_running && found == self.stopped;
        self.stopped = found;
        result
    }

    fn resume(&self) {
        for pid in with_descendants(self.roots(), |_| {}).into_iter().rev() {
            let _ = kill_process(pid, Signal::CONT);
        }
    }
}

/// Whether a signal or a debugger has stopped a process of the program that this process runs.
#[must_use]
pub fn is_program_stopped() -> bool {
    let roots = children(getpid()).into_iter().flat_map(children).collect();
    with_descendants(roots, |_| {}).into_iter().any(is_stopped)
}

/// Calls `visit` for each process before it lists that one's children.
fn with_descendants(mut processes: Vec<Pid>, mut visit: impl FnMut(Pid)) -> Vec<Pid> {
    let mut next = 0;
    while let Some(&pid) = processes.get(next) {
        visit(pid);
        processes.extend(children(pid));
        next += 1;
    }
    processes
}

fn children(parent: Pid) -> Vec<Pid> {
    let mut children = Vec::new();
    let threads = fs::read_dir(format!("/proc/{}/task", parent.as_raw_pid()));
    for thread in threads.into_iter().flatten().flatten() {
        let text = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(
            text.split_whitespace()
                .filter_map(|pid| Pid::from_raw(pid.parse().ok()?)),
        );
    }
    children
}

fn is_stopped(pid: Pid) -> bool {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).unwrap_or_default();
    // The state follows the name, which can contain any byte.
    matches!(
        stat.rsplit(|byte| *byte == b')').next(),
        Some([b' ', b'T' | b't', ..])
    )
}
