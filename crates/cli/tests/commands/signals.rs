//! Tests that a command ends on a signal, whatever it has inherited, except for a SIGHUP under `nohup`.

use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::test_cluster::{KillOnDrop, WAIT, quorate, set_signal_action, words};

/// A command that waits for a replica that never responds.
struct Waiting {
    process: KillOnDrop,
    _connection: TcpStream,
}

impl Waiting {
    fn start(mut command: Command) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let seed = listener.local_addr().unwrap().to_string();
        command.args(["--seeds", &seed, "--deadline-ms", "1h"]);
        let process = KillOnDrop(command.spawn().unwrap());
        let (connection, _) = WAIT.block_until("a connection", || listener.accept().ok());
        Self {
            process,
            _connection: connection,
        }
    }
}

fn end(process: &mut KillOnDrop, signal: Signal) -> ExitStatus {
    kill_process(Pid::from_child(&process.0), signal).unwrap();
    WAIT.block_until("the exit", || process.0.try_wait().unwrap())
}

#[test]
fn only_an_ignored_sighup_is_inherited() {
    let mut command = quorate(&["member", "list"]);
    for signal in [Signal::HUP, Signal::INT] {
        set_signal_action(&mut command, signal, libc::SIG_IGN);
    }
    let mut waiting = Waiting::start(command);
    kill_process(Pid::from_child(&waiting.process.0), Signal::HUP).unwrap();
    assert_eq!(
        end(&mut waiting.process, Signal::INT).signal(),
        Some(libc::SIGINT)
    );
}

#[test]
fn a_terminated_benchmark_fails_and_removes_its_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = quorate(&words("bench failover --rounds 1000"));
    command.env("TMPDIR", directory.path()).stderr(Stdio::piped());
    let mut bench = KillOnDrop(command.spawn().unwrap());
    let files = || directory.path().read_dir().unwrap().count();
    WAIT.block_until("the cluster's directory", || files() > 0);
    assert_eq!(end(&mut bench, Signal::TERM).code(), Some(1));
    let mut log = String::new();
    bench.0.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(log.contains("interrupted; nothing was recorded"), "{log}");
    assert_eq!(files(), 0);
}

#[cfg(target_os = "linux")]
#[test]
fn a_containers_first_process_ends_on_a_signal() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--kill-child"]);
        command
    };
    if !unshare()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        let is_required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
        assert!(!is_required, "this user cannot create a PID namespace");
        return eprintln!("skipped: this user cannot create a PID namespace");
    }
    for (line, signal, code) in [
        ("member list", Signal::INT, 130),
        ("snapshot save unused.snap", Signal::TERM, 143),
        ("watch", Signal::INT, 130),
        // A command's own handler decides.
        ("worker --kind proxy", Signal::TERM, 0),
    ] {
        let mut command = unshare();
        command.arg(env!("CARGO_BIN_EXE_quorate")).args(words(line));
        let mut waiting = Waiting::start(command);
        let parent = &mut waiting.process.0;
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id())).unwrap();
        kill_process(Pid::from_raw(children.trim().parse().unwrap()).unwrap(), signal).unwrap();
        let status = WAIT.block_until(line, || parent.try_wait().unwrap());
        assert_eq!(status.code(), Some(code), "{line}");
    }
}
