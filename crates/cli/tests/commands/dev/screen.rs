//! The screen, on a terminal of its own.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use super::fleet::entries;

/// Nothing here takes this long.
const LONG: Duration = Duration::from_secs(120);

struct Screen {
    child: Child,
    keys: File,
    /// Kept open, so that the terminal lives on after the command.
    terminal: File,
    bytes: Receiver<Vec<u8>>,
    seen: String,
    temporary: tempfile::TempDir,
}

impl Screen {
    fn start(flags: &[&str]) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let master: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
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
        let child = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["dev", "--port", "0"])
            .args(flags)
            .env("TMPDIR", temporary.path())
            .env("TERM", "xterm-256color")
            .stdin(io())
            .stdout(io())
            .stderr(io())
            .spawn()
            .unwrap();
        let keys = File::from(master);
        let mut reads = keys.try_clone().unwrap();
        let (sender, bytes) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            while let Ok(read @ 1..) = reads.read(&mut buffer) {
                if sender.send(buffer[..read].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            keys,
            terminal,
            bytes,
            seen: String::new(),
            temporary,
        }
    }

    /// Waits until the terminal is told to show this, beyond what was waited for before.
    fn until(&mut self, text: &str) {
        let began = Instant::now();
        let mut from = 0;
        loop {
            if let Some(at) = self.seen[from..].find(text) {
                self.seen.drain(..from + at + text.len());
                return;
            }
            from = self.seen.len().saturating_sub(text.len());
            while !self.seen.is_char_boundary(from) {
                from -= 1;
            }
            self.read_on(text, began);
        }
    }

    /// Takes what the terminal is told next, while `text` is waited for.
    fn read_on(&mut self, text: &str, began: Instant) {
        match self.bytes.recv_timeout(LONG.saturating_sub(began.elapsed())) {
            Ok(bytes) => self.seen.push_str(&String::from_utf8_lossy(&bytes)),
            Err(error) => panic!("never showed {text:?} ({error}); at last {:?}", self.seen),
        }
    }

    /// Waits for `text`; gives what stands behind it in its line.
    fn behind(&mut self, text: &str) -> String {
        self.until(text);
        let began = Instant::now();
        loop {
            if let Some(piece) = piece(&self.seen) {
                return piece.to_owned();
            }
            self.read_on(text, began);
        }
    }

    /// Waits until the line WORK shows that the workers hold what it should; `is_so` is given the channels or tasks of each.
    fn until_work(&mut self, is_so: impl Fn(&BTreeMap<String, usize>) -> bool) {
        let began = Instant::now();
        loop {
            let line = self.behind("WORK     ");
            let words: Vec<&str> = line.split_whitespace().collect();
            // Segments stand behind a plus.
            let count = |held: &str| held.split('+').next().unwrap().parse::<usize>().unwrap();
            let held = words
                .chunks_exact(2)
                .map(|pair| (pair[0].to_owned(), count(pair[1])));
            if is_so(&held.collect()) {
                return;
            }
            assert!(began.elapsed() < LONG, "it stays so: {line}");
        }
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    fn ends_clean(mut self) {
        let began = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            assert!(began.elapsed() < LONG, "it does not end");
            std::thread::sleep(Duration::from_millis(20));
        };
        assert_eq!(status.code(), Some(0));
        self.until("\u{1b}[?1049l");
        assert!(echoes(&self.terminal), "the terminal is still raw");
        assert_eq!(entries(self.temporary.path()).len(), 0);
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The first text, without the changes of colours before it, once it is there whole.
fn piece(shown: &str) -> Option<&str> {
    let mut rest = shown;
    while let Some(sequence) = rest.strip_prefix("\u{1b}[") {
        let end = sequence.find(|c: char| c.is_ascii_alphabetic())?;
        rest = &sequence[end + 1..];
    }
    let (text, _) = rest.split_once('\u{1b}')?;
    Some(text).filter(|text| !text.is_empty())
}

/// Whether what is typed is shown and taken line by line, as before.
fn echoes(terminal: &File) -> bool {
    let modes = tcgetattr(terminal).unwrap().local_modes;
    modes.contains(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG)
}

#[test]
fn keys_drive_the_screen_and_the_terminal_is_restored() {
    let mut screen = Screen::start(&["--workers", "4"]);
    screen.until("\u{1b}[?1049h");
    screen.until("Ready 4");
    assert!(!echoes(&screen.terminal));
    screen.press("K");
    screen.until("(the leader)");
    screen.until("LAST FAILOVER");
    screen.until("clients waited");
    screen.until("elect");
    screen.press("q");
    screen.ends_clean();
}

#[test]
fn the_work_of_a_killed_worker_moves_and_comes_back_under_another_leader() {
    let mut screen = Screen::start(&[]);
    // Those of the demo's three collections: each is written by a data node and led by a query node.
    let is_whole = |work: &BTreeMap<String, usize>| {
        ["data-", "query-"].iter().all(|kind| {
            let of_kind = work.iter().filter(|(name, _)| name.starts_with(*kind));
            of_kind.map(|(_, held)| held).sum::<usize>() == 7
        })
    };
    screen.until_work(is_whole);
    screen.press("w");
    let killed = screen.behind("kill -9 worker ");
    // It is missed after a second, and back after eight.
    screen.until_work(|work| work[&killed] == 0 && is_whole(work));
    screen.press("K");
    screen.until("(the leader)");
    screen.until_work(|work| work[&killed] > 0 && is_whole(work));
    screen.press("q");
    screen.ends_clean();
}

#[test]
fn control_c_restores_the_terminal() {
    let mut screen = Screen::start(&["--replicas", "1", "--workers", "0"]);
    screen.until("starting");
    screen.press("\u{3}");
    screen.ends_clean();
}
