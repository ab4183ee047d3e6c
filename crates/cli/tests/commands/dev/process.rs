//! Runs `quorate dev --plain`, reads its output, and checks that it cleans up.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::test_cluster::set_signal_action;

/// Far longer than any step takes, so that a hang fails the test.
pub const TIMEOUT: Duration = Duration::from_secs(120);

pub struct DevProcess {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
    pub output: Vec<String>,
    /// The command's `TMPDIR`.
    pub temp_dir: tempfile::TempDir,
}

impl DevProcess {
    pub fn start(flags: &[&str]) -> Self {
        Self::with_hangup_action(flags, libc::SIG_DFL)
    }

    pub fn with_hangup_action(flags: &[&str], action: libc::sighandler_t) -> Self {
        let temp_dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        set_signal_action(&mut command, Signal::HUP, action);
        let mut child = command
            // Tests run in parallel, so they must not compete for port 2379.
            .args(["dev", "--plain", "--port", "0"])
            .args(flags)
            .env("TMPDIR", temp_dir.path())
            // On a busy machine, a killed leader is silent for a while before its connections close.
            .env("QUORATE_LEADER_SILENCE_MIN_MS", "2000")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let stdin = child.stdin.take();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines() {
                let Ok(line) = line else { return };
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            stdin,
            lines,
            output: Vec::new(),
            temp_dir,
        }
    }

    /// Starts the command, and waits until the cluster and its demo workload are running.
    pub fn start_ready(flags: &[&str]) -> Self {
        let mut dev = Self::start(flags);
        dev.wait_for("running; try");
        dev
    }

    pub fn send_line(&mut self, line: &str) {
        writeln!(self.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    pub fn close_stdin(&mut self) {
        drop(self.stdin.take());
    }

    /// Closes the read end of the command's output, and makes the command print until it notices and exits.
    pub fn close_stdout(&mut self) {
        // The reader thread closes the pipe when it next fails to send a line.
        let (_, disconnected) = channel();
        self.lines = disconnected;
        let started_at = Instant::now();
        while self.child.try_wait().unwrap().is_none() {
            assert!(
                started_at.elapsed() < TIMEOUT,
                "the command ignores its closed output"
            );
            // The command may have exited meanwhile.
            let _ = writeln!(self.stdin.as_mut().unwrap(), "help");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Reads on until a line contains `text`, and returns that line.
    pub fn wait_for(&mut self, text: &str) -> String {
        let started_at = Instant::now();
        loop {
            match self
                .lines
                .recv_timeout(TIMEOUT.saturating_sub(started_at.elapsed()))
            {
                Ok(line) => {
                    self.output.push(line.clone());
                    if line.contains(text) {
                        return line;
                    }
                }
                Err(RecvTimeoutError::Timeout) => self.fail(&format!("never printed {text:?}")),
                Err(RecvTimeoutError::Disconnected) => {
                    self.fail(&format!("exited before it printed {text:?}"))
                }
            }
        }
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let started_at = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                self.output.extend(self.lines.iter());
                return status;
            }
            if started_at.elapsed() > TIMEOUT {
                self.fail("did not exit");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Asserts that the command exits with code 0, and leaves no process or file behind.
    pub fn assert_clean_exit(&mut self) {
        let pids = self.replica_pids();
        assert!(!pids.is_empty());
        let status = self.wait_for_exit();
        assert_eq!(status.code(), Some(0), "{status}\n{}", self.output.join("\n"));
        assert_eq!(
            running_pids(&pids),
            Vec::<u32>::new(),
            "processes are left\n{}",
            self.output.join("\n")
        );
        let left: Vec<PathBuf> = dir_entries(self.temp_dir.path());
        assert_eq!(left, Vec::<PathBuf>::new(), "files are left");
    }

    pub fn replica_pids(&self) -> Vec<u32> {
        let started = self
            .output
            .iter()
            .filter_map(|line| line.split_once("started, pid "));
        started.map(|(_, pid)| pid.trim().parse().unwrap()).collect()
    }

    fn fail(&mut self, why: &str) -> ! {
        let _ = self.child.kill();
        panic!("{why}; the output was:\n{}", self.output.join("\n"));
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the `pids` that still belong to `quorate` processes. Another program may have reused an id.
pub fn running_pids(pids: &[u32]) -> Vec<u32> {
    let is_ours = |pid: &&u32| {
        let arguments = ["-ww", "-o", "command=", "-p", &pid.to_string()];
        let ps = Command::new("ps").args(arguments).output().expect("ps runs");
        assert!(ps.stderr.is_empty(), "{ps:?}");
        ps.stdout.starts_with(env!("CARGO_BIN_EXE_quorate").as_bytes())
    };
    pids.iter().filter(is_ours).copied().collect()
}

pub fn dir_entries(path: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect()
}

/// The name after `leader ` in a line such as `leader b, term 2 (was a)`.
pub fn parse_leader(line: &str) -> String {
    let (_, rest) = line.split_once("leader ").unwrap();
    rest.chars().take_while(|c| c.is_ascii_alphanumeric()).collect()
}
