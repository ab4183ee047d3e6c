//! A replica process that a test starts directly, because it needs a special environment such as
//! [`crate::netns`].
//!
//! The process's output is appended to one log file across restarts. Dropping a [`Process`] kills it.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::time::{self, sleep};

use crate::error::KitError;

/// The state of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessState {
    /// It was started and has not ended.
    Running,
    /// It ended with this exit code; `None` when a signal ended it.
    Exited(Option<i32>),
    /// It was never started.
    New,
}

/// A replica process that can be signalled and restarted.
#[derive(Debug)]
pub struct Process {
    name: String,
    program: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    child_state: Mutex<ChildState>,
}

#[derive(Debug)]
struct ChildState {
    child: Option<Child>,
    state: ProcessState,
}

impl Process {
    pub(crate) fn new(name: &str, program: PathBuf, arguments: Vec<OsString>, log: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            program,
            arguments,
            log,
            child_state: Mutex::new(ChildState {
                child: None,
                state: ProcessState::New,
            }),
        }
    }

    /// The replica's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The path of the log file.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns the output so far, or an empty string if the log cannot be read.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read(&self.log).map_or_else(
            |_| String::new(),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }

    /// Starts the process, which must not be running. It dies with the thread that starts it.
    pub fn start(&self) -> Result<(), KitError> {
        let mut child_state = self.child_state();
        if child_state.poll() == ProcessState::Running {
            return Err(self.error("the process is already running"));
        }
        let mut log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(|cause| KitError::file(&self.log, cause))?;
        let stdout = log
            .try_clone()
            .map_err(|cause| KitError::file(&self.log, cause))?;
        // Separates the runs in the log. If the log is not writable, the process will hit the error too.
        let _ = writeln!(log, "--- start");
        let child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(log)
            .spawn()
            .map_err(|cause| self.error(format!("{} does not start: {cause}", self.program.display())))?;
        child_state.child = Some(child);
        child_state.state = ProcessState::Running;
        Ok(())
    }

    /// Returns the process id, while the process runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child_state().child.as_ref().map(Child::id)
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> ProcessState {
        self.child_state().poll()
    }

    /// Sends SIGKILL and waits until the process is reaped.
    pub fn kill(&self) -> Result<(), KitError> {
        self.signal(Signal::KILL)?;
        let mut child_state = self.child_state();
        if let Some(mut child) = child_state.child.take() {
            let ended = child
                .wait()
                .map_err(|cause| self.error(format!("waiting for it failed: {cause}")))?;
            child_state.state = ProcessState::Exited(ended.code());
        }
        Ok(())
    }

    /// Sends SIGKILL without waiting. A thread that is blocked on a disk cannot exit until the disk responds.
    pub fn kill_without_waiting(&self) -> Result<(), KitError> {
        self.signal(Signal::KILL).map(drop)
    }

    /// Sends SIGTERM, which requests a graceful shutdown.
    pub fn terminate(&self) -> Result<(), KitError> {
        self.signal(Signal::TERM).map(drop)
    }

    /// Sends SIGSTOP, and waits until all threads have stopped, even those that were blocked on the disk.
    pub fn pause(&self) -> Result<(), KitError> {
        let pid = self.signal(Signal::STOP)?;
        // The wait also returns if the process exits instead, and does not reap it.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options)
            .map(drop)
            .map_err(|error| self.error(format!("it does not stop: {error}")))
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), KitError> {
        self.signal(Signal::CONT).map(drop)
    }

    /// Waits until the process has exited, and returns its exit code.
    pub async fn exited(&self, timeout: Duration) -> Result<Option<i32>, KitError> {
        let ended = async {
            loop {
                match self.state() {
                    ProcessState::Exited(code) => return code,
                    ProcessState::Running | ProcessState::New => sleep(Duration::from_millis(5)).await,
                }
            }
        };
        let what = format!("the process of replica {} ends", self.name);
        time::timeout(timeout, ended)
            .await
            .map_err(|_| KitError::timed_out(what, timeout, "it is still running"))
    }

    fn signal(&self, signal: Signal) -> Result<Pid, KitError> {
        let child_state = self.child_state();
        let pid = child_state
            .child
            .as_ref()
            .and_then(|child| Pid::from_raw(i32::try_from(child.id()).ok()?));
        // The child cannot be reaped while the lock is held, so its id cannot be reused.
        let pid = pid.ok_or_else(|| self.error("the process is not running"))?;
        kill_process(pid, signal).map_err(|error| self.error(format!("it cannot be signalled: {error}")))?;
        Ok(pid)
    }

    fn child_state(&self) -> MutexGuard<'_, ChildState> {
        self.child_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn error(&self, why: impl Into<String>) -> KitError {
        KitError::Process {
            name: self.name.clone(),
            why: why.into(),
        }
    }
}

impl ChildState {
    fn poll(&mut self) -> ProcessState {
        if let Some(child) = &mut self.child
            && let Ok(Some(ended)) = child.try_wait()
        {
            self.child = None;
            self.state = ProcessState::Exited(ended.code());
        }
        self.state.clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let child_state = self.child_state.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(child) = &mut child_state.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> (tempfile::TempDir, Process) {
        let dir = tempfile::tempdir().expect("a directory");
        let arguments = vec!["-c".into(), script.into()];
        let process = Process::new("x", "/bin/sh".into(), arguments, dir.path().join("log"));
        (dir, process)
    }

    #[tokio::test]
    async fn restarted_process_appends_to_its_log() {
        let (_dir, process) = shell("echo one; exit 3");
        assert_eq!(process.state(), ProcessState::New);
        for _ in 0..2 {
            process.start().expect("started");
            assert_eq!(
                process.exited(Duration::from_secs(20)).await.expect("ended"),
                Some(3)
            );
        }
        assert_eq!(process.log(), "--- start\none\n--- start\none\n");
        assert!(process.terminate().is_err(), "the process has exited");
    }

    #[tokio::test]
    async fn process_can_be_paused_resumed_killed_and_terminated() {
        let (_dir, process) = shell("exec sleep 1000");
        process.start().expect("started");
        assert!(process.start().is_err(), "the process is already running");
        process.pause().expect("paused");
        process.resume().expect("resumed");
        process.kill().expect("killed");
        assert_eq!(process.state(), ProcessState::Exited(None));
        process.start().expect("started again");
        process.terminate().expect("terminated");
        assert_eq!(
            process.exited(Duration::from_secs(20)).await.expect("ended"),
            None
        );
    }
}
