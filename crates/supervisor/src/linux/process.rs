//! Starts, signals and reaps child processes.
//!
//! Signals go only to unreaped children and to the groups that they lead, so a reused process id is never
//! hit. This process is a subreaper: it adopts orphaned descendants, even after `setsid`.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::rc::Rc;
use std::{fmt, fs, io};

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgid, getpid, getppid, kill_process, kill_process_group,
    set_child_subreaper, set_parent_process_death_signal, setsid, waitid,
};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{self, SignalKind};

/// The `fcntl` command, which the libc crate lacks.
const F_SETSIG: libc::c_int = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ExitStatus {
    Exited(u8),
    Killed(u8),
}

impl ExitStatus {
    pub(super) const SUCCESS: Self = Self::Exited(0);

    pub(super) fn code(self) -> u8 {
        match self {
            Self::Exited(code) => code,
            Self::Killed(signal) => signal.saturating_add(128),
        }
    }
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited with code {code}"),
            Self::Killed(signal) => write!(f, "was killed by signal {signal}"),
        }
    }
}

/// The children of this process. Create only one instance per process, and clone it.
#[derive(Debug, Clone)]
pub(super) struct Children(Rc<RefCell<ChildTable>>);

#[derive(Debug, Default)]
struct ChildTable {
    /// The leaders of [`ProcessGroup`]s. They are not reaped, which reserves the group's id.
    group_leaders: Vec<Pid>,
    /// Children that are neither killed nor waited for, such as daemons that a hook script started.
    excluded: Vec<Pid>,
}

impl Children {
    pub(super) fn new() -> io::Result<Self> {
        let pid = getpid().as_raw_pid().to_string();
        if fs::read_link("/proc/self")?.as_os_str() != pid.as_str() {
            return Err(io::Error::other("/proc belongs to another PID namespace"));
        }
        set_child_subreaper(Some(getpid()))?;
        list_children()?;
        Ok(Self(Rc::default()))
    }

    /// Starts a command that [`set_new_process_group`] or [`set_new_session`] has prepared.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<ProcessGroup> {
        // Reaps the zombies that earlier commands left.
        self.running()?;
        let exits = unix::signal(SignalKind::child())?;
        #[allow(clippy::zombie_processes, reason = "`running` reaps it")]
        let leader = Pid::from_child(&command.spawn()?);
        self.0.borrow_mut().group_leaders.push(leader);
        Ok(ProcessGroup {
            leader,
            exits,
            children: self.clone(),
        })
    }

    pub(super) fn exclude_current_children_from_kill(&self) -> io::Result<()> {
        self.0.borrow_mut().excluded = list_children()?;
        Ok(())
    }

    /// Reaps zombies, and returns the running children that are not excluded. If there are none, only
    /// excluded children and their descendants still run.
    pub(super) fn running(&self) -> io::Result<Vec<Pid>> {
        let mut table = self.0.borrow_mut();
        let mut listed = list_children()?;
        loop {
            let mut running = Vec::new();
            for &pid in &listed {
                if status(pid, !table.group_leaders.contains(&pid))?.is_some() {
                    table.excluded.retain(|excluded| *excluded != pid);
                } else if !table.excluded.contains(&pid) {
                    running.push(pid);
                }
            }
            // A child that died after it was listed has left its children to this process, so list again.
            let again = list_children()?;
            if !running.is_empty() || again.iter().all(|pid| listed.contains(pid)) {
                return Ok(running);
            }
            listed = again;
        }
    }

    /// Reaps orphans as they exit, so that a hook that waits for a daemon's exit does not see a zombie.
    pub(super) async fn reap(&self) -> Infallible {
        if let Ok(mut exits) = unix::signal(SignalKind::child()) {
            while exits.recv().await.is_some() {
                // Errors are ignored here. Stopping the service lists the children again, and reports them.
                let _ = self.running();
            }
        }
        pending().await
    }

    /// Sends SIGKILL to each child that is not excluded, and to its group. Returns whether any was running.
    pub(super) fn kill_all(&self) -> io::Result<bool> {
        // Kill the known groups first, because that works even if /proc cannot be read.
        for &leader in &self.0.borrow().group_leaders {
            let _ = kill_process_group(leader, Signal::KILL);
        }
        let running = self.running()?;
        for &pid in &running {
            // Most children lead no group. If a child may not be signalled, the caller times out.
            let _ = kill_process_group(pid, Signal::KILL);
            let _ = kill_process(pid, Signal::KILL);
        }
        Ok(!running.is_empty())
    }

    pub(super) async fn kill_and_wait(&self) -> io::Result<()> {
        let mut exits = unix::signal(SignalKind::child())?;
        while self.kill_all()? {
            exits.recv().await;
        }
        Ok(())
    }
}

fn list_children() -> io::Result<Vec<Pid>> {
    // The main thread starts every child, and the kernel hands orphans to it.
    let text = fs::read_to_string(format!("/proc/self/task/{}/children", getpid().as_raw_pid()))?;
    let pids = text.split_whitespace().filter_map(|pid| pid.parse().ok());
    Ok(pids.filter_map(Pid::from_raw).collect())
}

fn status(child: Pid, reap: bool) -> io::Result<Option<ExitStatus>> {
    let mut options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
    options.set(WaitIdOptions::NOWAIT, !reap);
    let status = waitid(WaitId::Pid(child), options)?;
    Ok(status.map(|status| match status.exit_status() {
        Some(code) => ExitStatus::Exited(code as u8),
        None => ExitStatus::Killed(status.terminating_signal().unwrap_or_default() as u8),
    }))
}

/// A child and the process group that it leads. Dropping it leaves them running.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    leader: Pid,
    exits: unix::Signal,
    children: Children,
}

impl ProcessGroup {
    pub(super) fn status(&self) -> Option<ExitStatus> {
        status(self.leader, false).expect("a group leader is not reaped")
    }

    /// Waits for the group leader to end. Cancel-safe.
    pub(super) async fn exited(&mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.status() {
                return status;
            }
            self.exits.recv().await;
        }
    }

    pub(super) fn leader(&self) -> Pid {
        self.leader
    }

    pub(super) fn contains(&self, child: Pid) -> bool {
        getpgid(Some(child)) == Ok(self.leader)
    }

    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.leader, signal);
    }

    pub(super) fn signal_group_leader(&self, signal: Signal) {
        let _ = kill_process(self.leader, signal);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let mut table = self.children.0.borrow_mut();
        table.group_leaders.retain(|leader| *leader != self.leader);
    }
}

/// The command will lead a process group, and get `death_signal` if this process dies.
#[allow(unsafe_code, reason = "the standard library cannot set a parent-death signal")]
pub(super) fn set_new_process_group(command: &mut Command, death_signal: Signal) {
    let parent = getpid();
    let die_with_parent = move || {
        set_parent_process_death_signal(Some(death_signal))?;
        match getppid() == Some(parent) {
            true => Ok(()),
            false => Err(io::Error::from_raw_os_error(libc::ESRCH)),
        }
    };
    // Safety: the closure only makes system calls.
    unsafe { command.process_group(0).pre_exec(die_with_parent) };
}

/// Makes the command inherit `fds` and start a new session, so that it does not get the signals sent to this
/// process's group or terminal.
#[allow(
    unsafe_code,
    reason = "the standard library cannot start a session or pass descriptors"
)]
pub(super) fn set_new_session(command: &mut Command, fds: Vec<RawFd>) {
    let detach = move || {
        setsid()?;
        fds.iter().try_for_each(|&fd| fcntl(fd, libc::F_SETFD, 0))
    };
    // Safety: the closure only makes system calls.
    unsafe { command.pre_exec(detach) };
}

/// Both ends of a pipe. When one end closes, the kernel sends SIGKILL to the process group that is registered
/// (`F_SETOWN`) on the other end.
#[derive(Debug)]
pub(super) struct KillPipe {
    _ends: [OwnedFd; 2],
}

/// Makes the kernel kill the command's whole process group when the result is dropped or this process dies.
/// The command inherits neither end of the pipe, so it cannot disable this. A parent-death signal is not
/// enough: it reaches only the leader, and a change of user clears it.
#[allow(unsafe_code, reason = "the standard library cannot configure a pipe's signal")]
pub(super) fn kill_group_on_close(command: &mut Command) -> io::Result<KillPipe> {
    let (reader, writer) = io::pipe()?;
    let fds = [reader.as_raw_fd(), writer.as_raw_fd()];
    let arm = move || {
        fds.iter().try_for_each(|&fd| {
            fcntl(fd, libc::F_SETOWN, -getpid().as_raw_pid())?;
            fcntl(fd, F_SETSIG, libc::SIGKILL)?;
            fcntl(fd, libc::F_SETFL, libc::O_ASYNC)
        })
    };
    // Safety: the closure only makes system calls.
    unsafe { command.pre_exec(arm) };
    Ok(KillPipe {
        _ends: [reader.into(), writer.into()],
    })
}

/// `fcntl` for commands that take an integer.
#[allow(unsafe_code, reason = "rustix lacks F_SETOWN and F_SETSIG")]
pub(super) fn fcntl(fd: RawFd, command: libc::c_int, value: libc::c_int) -> io::Result<()> {
    // Safety: no pointer is passed, and an invalid descriptor is an error.
    match unsafe { libc::fcntl(fd, command, value) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
