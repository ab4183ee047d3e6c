//! Tests of the full-screen interface of `quorate dev`, on a pseudo-terminal.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::pty::{grantpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use super::process::dir_entries;
use crate::test_cluster::WAIT;

const TIMEOUT: Duration = Duration::from_secs(120);

struct DevTerminal {
    child: Child,
    pty_master: File,
    /// Kept open, so that the terminal outlives the command.
    terminal: File,
    bytes: Receiver<Vec<u8>>,
    unread: String,
    temp_dir: tempfile::TempDir,
}

impl DevTerminal {
    fn start(flags: &[&str]) -> Self {
        Self::start_with(Command::new(env!("CARGO_BIN_EXE_quorate")), flags)
    }

    /// Starts the command as a background job of a shell, which runs `fg` once `trigger` exists.
    #[allow(unsafe_code, reason = "the standard library cannot start a session")]
    fn start_in_background(flags: &[&str], trigger: &std::path::Path) -> Self {
        let script = r#"set -m; "$@" & until [ -e "$0" ]; do sleep 0.1; done; fg %1"#;
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .arg(trigger)
            .arg(env!("CARGO_BIN_EXE_quorate"));
        let stdin = std::io::stdin();
        // Safety: the closure only makes system calls.
        unsafe {
            shell.pre_exec(move || {
                rustix::process::setsid()?;
                Ok(rustix::process::ioctl_tiocsctty(&stdin)?)
            });
        }
        Self::start_with(shell, flags)
    }

    fn start_with(mut command: Command, flags: &[&str]) -> Self {
        let temp_dir = tempfile::tempdir().unwrap();
        // On macOS, `openpt` has no `CLOEXEC`.
        let access = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let master: OwnedFd = rustix::fs::open("/dev/ptmx", access, Mode::empty()).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let name = ptsname(&master, Vec::new()).unwrap();
        let path = name.to_str().unwrap();
        let terminal = File::options().read(true).write(true).open(path).unwrap();
        tcsetwinsize(
            &terminal,
            Winsize {
                ws_row: 24,
                ws_col: 80,
                ws_xpixel: 0,
                ws_ypixel: 0,
            },
        )
        .unwrap();
        let io = || Stdio::from(terminal.try_clone().unwrap());
        let child = command
            .args(["dev", "--port", "0"])
            .args(flags)
            .env("TMPDIR", temp_dir.path())
            // A second election on a busy machine would replace the failover on the screen.
            .env("QUORATE_LEADER_SILENCE_MIN_MS", "2000")
            .env("TERM", "xterm-256color")
            .stdin(io())
            .stdout(io())
            .stderr(io())
            .spawn()
            .unwrap();
        let pty_master = File::from(master);
        let mut reader = pty_master.try_clone().unwrap();
        let (sender, bytes) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            while let Ok(read @ 1..) = reader.read(&mut buffer) {
                if sender.send(buffer[..read].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            pty_master,
            terminal,
            bytes,
            unread: String::new(),
            temp_dir,
        }
    }

    /// Reads on until the output contains `text`, and discards everything up to its end.
    fn wait_for(&mut self, text: &str) {
        let started_at = Instant::now();
        let mut from = 0;
        loop {
            if let Some(at) = self.unread[from..].find(text) {
                self.unread.drain(..from + at + text.len());
                return;
            }
            from = self.unread.len().saturating_sub(text.len());
            while !self.unread.is_char_boundary(from) {
                from -= 1;
            }
            self.read_more(text, started_at);
        }
    }

    /// Reads the next chunk of output. `text` is named in the panic on a timeout.
    fn read_more(&mut self, text: &str, started_at: Instant) {
        match self
            .bytes
            .recv_timeout(TIMEOUT.saturating_sub(started_at.elapsed()))
        {
            Ok(bytes) => self.unread.push_str(&String::from_utf8_lossy(&bytes)),
            Err(error) => panic!("never showed {text:?} ({error}); last output: {:?}", self.unread),
        }
    }

    /// Waits for `text`, and returns the output that follows it, up to the next escape sequence.
    fn text_after(&mut self, text: &str) -> String {
        self.wait_for(text);
        let started_at = Instant::now();
        loop {
            if let Some(run) = first_text_run(&self.unread) {
                return run.to_owned();
            }
            self.read_more(text, started_at);
        }
    }

    /// Waits until `is_expected` accepts the screen's WORK line, parsed as channels or tasks per worker.
    fn wait_for_assignments(&mut self, is_expected: impl Fn(&BTreeMap<String, usize>) -> bool) {
        let started_at = Instant::now();
        loop {
            let line = self.text_after("WORK     ");
            let words: Vec<&str> = line.split_whitespace().collect();
            // A worker's figure is `CHANNELS+SEGMENTS`. Ignore the segment count.
            let count = |assigned: &str| assigned.split('+').next().unwrap().parse::<usize>().unwrap();
            let assigned = words
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| (pair[0].to_owned(), count(pair[1])));
            if is_expected(&assigned.collect()) {
                return;
            }
            assert!(
                started_at.elapsed() < TIMEOUT,
                "the assignments did not change: {line}"
            );
        }
    }

    fn press(&mut self, keys: &str) {
        self.pty_master.write_all(keys.as_bytes()).unwrap();
    }

    fn assert_clean_exit(mut self) {
        let started_at = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            assert!(started_at.elapsed() < TIMEOUT, "the command does not exit");
            std::thread::sleep(Duration::from_millis(20));
        };
        assert_eq!(status.code(), Some(0));
        self.wait_for("\u{1b}[?1049l"); // Leaves the alternate screen.
        assert!(is_cooked_mode(&self.terminal), "the terminal is still raw");
        assert_eq!(dir_entries(self.temp_dir.path()).len(), 0);
    }
}

impl Drop for DevTerminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Skips leading escape sequences, and returns the text up to the next one, once that has arrived.
fn first_text_run(output: &str) -> Option<&str> {
    let mut rest = output;
    while let Some(sequence) = rest.strip_prefix("\u{1b}[") {
        let end = sequence.find(|c: char| c.is_ascii_alphabetic())?;
        rest = &sequence[end + 1..];
    }
    let (text, _) = rest.split_once('\u{1b}')?;
    Some(text).filter(|text| !text.is_empty())
}

fn is_cooked_mode(terminal: &File) -> bool {
    let modes = tcgetattr(terminal).unwrap().local_modes;
    modes.contains(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG)
}

#[test]
fn key_presses_drive_the_screen_and_the_terminal_is_restored() {
    let mut screen = DevTerminal::start(&["--workers", "4", "--profile", "region"]);
    screen.wait_for("\u{1b}[?1049h"); // Enters the alternate screen.
    screen.wait_for("Ready 4");
    assert!(!is_cooked_mode(&screen.terminal));
    screen.press("K"); // Kills the leader.
    screen.wait_for("(the leader)");
    screen.wait_for("LAST FAILOVER");
    screen.wait_for("clients waited");
    screen.wait_for("elect");
    screen.press("q");
    screen.assert_clean_exit();
}

#[test]
fn assignments_of_a_killed_worker_move_and_return_under_another_leader() {
    let mut screen = DevTerminal::start(&[]);
    // The demo collections have seven channels in all. Each is assigned to one data node and one query node.
    let is_fully_assigned = |work: &BTreeMap<String, usize>| {
        ["data-", "query-"].iter().all(|kind| {
            let of_kind = work.iter().filter(|(name, _)| name.starts_with(*kind));
            of_kind.map(|(_, assigned)| assigned).sum::<usize>() == 7
        })
    };
    screen.wait_for_assignments(is_fully_assigned);
    screen.press("w"); // Kills a worker.
    let killed = screen.text_after("kill -9 worker ");
    // The cluster notices the crash after a second, and the worker restarts after eight.
    screen.wait_for_assignments(|work| work[&killed] == 0 && is_fully_assigned(work));
    screen.press("K"); // Kills the leader.
    screen.wait_for("(the leader)");
    screen.wait_for_assignments(|work| work[&killed] > 0 && is_fully_assigned(work));
    screen.press("q");
    screen.assert_clean_exit();
}

#[test]
fn control_c_restores_the_terminal() {
    let mut screen = DevTerminal::start(&["--replicas", "1", "--workers", "0"]);
    screen.wait_for("starting");
    screen.press("\u{3}");
    screen.assert_clean_exit();
}

#[test]
fn the_suggested_keys_restore_the_quorum_after_two_leaders_were_killed() {
    let mut screen = DevTerminal::start(&["--workers", "1", "--profile", "region"]);
    screen.wait_for("Ready 1");
    screen.press("K");
    screen.wait_for("clients waited");
    screen.press("K");
    let advice = screen.text_after("no quorum: 1 of 3 replicas running, writes need 2; press ");
    let (keys, _) = advice.split_once(" to start ").unwrap();
    screen.press(&keys.replace(" then ", ""));
    let started_at = Instant::now();
    // The first change may be a late response from before the kill.
    for _ in 0..2 {
        let before = screen.text_after("WRITES   ");
        while screen.text_after("WRITES   ") == before {
            assert!(started_at.elapsed() < TIMEOUT, "no writes after: {advice}");
        }
    }
    screen.press("q");
    screen.assert_clean_exit();
}

#[test]
fn a_background_job_runs_and_reads_its_input_only_after_fg() {
    let directory = tempfile::tempdir().unwrap();
    let trigger = directory.path().join("fg");
    let mut job = DevTerminal::start_in_background(&["--empty", "--replicas", "1"], &trigger);
    job.press("quit\n");
    job.wait_for("running; try");
    assert!(is_cooked_mode(&job.terminal));
    File::create(&trigger).unwrap();
    let status = WAIT.block_until("the exit", || job.child.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
    assert_eq!(dir_entries(job.temp_dir.path()).len(), 0);
}
