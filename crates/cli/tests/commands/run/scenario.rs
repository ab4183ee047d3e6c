//! Fixture for `quorate run`, which runs a program on the one candidate that is elected to hold a role. The
//! programs and hooks of the test candidates log to the file `events`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use quorate_wait::Wait;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::test_cluster::{TIMEOUT, TestCluster, quorate, set_signal_action};

/// The first line of a test program. Child processes inherit the file lock, so the program logs `overlap` if
/// any process of an earlier holder still exists, even a frozen one.
const DETECT_OVERLAP: &str = "exec 9>>lock; flock -n 9 || echo overlap >>events";
const RECORD_START: &str = r#"echo "start $QUORATE_CANDIDATE $QUORATE_FENCING_TOKEN $$ $PPID" >>events"#;
pub(super) const WAIT: Wait = Wait::new(TIMEOUT, Duration::from_millis(10));

/// A scenario's name, which is also the name of its role, and its test function.
pub(super) type NamedScenario = (&'static str, fn(&Scenario<'_>));

/// Runs the scenarios at the same time on one cluster, because they mostly wait.
pub(super) async fn run_scenarios(scenarios: &[NamedScenario]) {
    let cluster = TestCluster::start(1).await;
    thread::scope(|scope| {
        for &(role, run) in scenarios {
            let cluster = &cluster;
            let thread = thread::Builder::new().name(role.to_owned());
            thread
                .spawn_scoped(scope, move || run(&Scenario::new(cluster, role)))
                .unwrap();
        }
    });
}

/// One role on a shared cluster, with the working directory of its candidates.
pub(super) struct Scenario<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) role: &'static str,
    directory: TempDir,
}

#[derive(Debug, Clone)]
pub(super) struct ProgramStart {
    pub(super) candidate: String,
    pub(super) token: u64,
    pub(super) program: Pid,
    pub(super) watchdog: Pid,
}

impl<'a> Scenario<'a> {
    pub(super) fn new(cluster: &'a TestCluster, role: &'static str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            cluster,
            role,
            directory,
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(super) fn touch(&self, name: &str) {
        File::create(self.path(name)).unwrap();
    }

    pub(super) fn priority(&self, candidate: &str) -> Option<u64> {
        let role = self.cluster.json(&["role", "show", self.role]);
        let mut candidates = role["candidates"].as_array()?.iter();
        candidates.find(|info| info["name"] == candidate)?["priority"].as_u64()
    }

    pub(super) fn wait_for_standbys(&self, count: usize) {
        WAIT.block_until("the standbys", || {
            let role = self.cluster.succeeds(&["role", "show", self.role]);
            role.matches(" standby ").count() == count
        });
    }

    pub(super) fn command(&self, name: &str, arguments: &[impl AsRef<OsStr>]) -> Command {
        let mut command = quorate(&["run", "--role", self.role, "--name", name]);
        command
            .args(["--seeds", &self.cluster.local.seeds().join(",")])
            .args(arguments)
            .current_dir(self.directory.path())
            .process_group(0);
        set_signal_action(&mut command, Signal::HUP, libc::SIG_DFL);
        command
    }

    pub(super) fn spawn(&self, name: &str, mut command: Command) -> Candidate {
        let log = self.path(&format!("{name}.log"));
        let child = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        Candidate { child, log }
    }

    /// Starts a candidate, and waits until it has registered.
    pub(super) fn run_candidate(&self, name: &str, arguments: &[&str]) -> Candidate {
        let candidate = self.spawn(name, self.command(name, arguments));
        candidate.wait_for_log("registered as a candidate");
        candidate
    }

    /// Starts a candidate whose program runs `setup`, records its start, and idles.
    pub(super) fn run_program(&self, name: &str, flags: &[&str], setup: &str) -> Candidate {
        let script =
            format!("{DETECT_OVERLAP}\n{setup}\n{RECORD_START}\nwhile :; do sleep 600 & wait $!; done");
        self.run_candidate(name, &[flags, &["--", "sh", "-c", &script][..]].concat())
    }

    /// Starts two candidates. Returns the holder `a`, the start of its program, and the standby `b`.
    pub(super) fn run_pair(&self, flags: &[&str], setup: &str) -> (Candidate, ProgramStart, Candidate) {
        let holder = self.run_program("a", flags, setup);
        let start = self.wait_for_first_start("a");
        (holder, start, self.run_program("b", flags, setup))
    }

    pub(super) fn program_starts(&self) -> Vec<ProgramStart> {
        let events = self.read("events");
        assert!(!events.contains("overlap"), "two holders at once");
        let pid = |text: &str| Pid::from_raw(text.parse().unwrap()).unwrap();
        let parse = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            ["start", candidate, token, program, watchdog] => Some(ProgramStart {
                candidate: candidate.to_owned(),
                token: token.parse().unwrap(),
                program: pid(program),
                watchdog: pid(watchdog),
            }),
            _ => None,
        };
        events.lines().filter_map(parse).collect()
    }

    pub(super) fn wait_for_first_start(&self, candidate: &str) -> ProgramStart {
        self.wait_for_start(candidate, 0)
    }

    /// Waits until `candidate` starts its program with a fencing token above `old_token`.
    pub(super) fn wait_for_start(&self, candidate: &str, old_token: u64) -> ProgramStart {
        WAIT.block_until(&format!("the start of {candidate}"), || {
            let mut starts = self.program_starts().into_iter();
            starts.find(|start| start.candidate == candidate && start.token > old_token)
        })
    }

    /// Waits for an event that begins with `prefix`, and returns its line number.
    pub(super) fn wait_for_event(&self, prefix: &str) -> usize {
        WAIT.block_until(prefix, || {
            self.read("events")
                .lines()
                .position(|line| line.starts_with(prefix))
        })
    }
}

impl Drop for Scenario<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            for name in ["events", "a.log", "b.log"] {
                eprintln!("--- {}: {name}\n{}", self.role, self.read(name));
            }
        }
    }
}

/// A `quorate run` process, killed on drop. Its child process, the watchdog, then stops the program.
pub(super) struct Candidate {
    child: Child,
    log: PathBuf,
}

impl Candidate {
    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(super) fn wait_for_log(&self, text: &str) {
        WAIT.block_until(text, || self.log().contains(text));
    }

    pub(super) fn exit_code(&mut self) -> Option<i32> {
        WAIT.block_until("the supervisor to exit", || self.child.try_wait().unwrap())
            .code()
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
