//! The commands of `Program` with a closed pipe, under `nohup`, and as a container's first process.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::cluster::LONG;
use crate::upgrade::binary;

fn dev(mut command: Command) -> Command {
    let port = quorate_local::free_ports(1).unwrap()[0];
    command
        .args(["dev", "--port", &port.to_string()])
        .kill_on_drop(true);
    command
}

#[tokio::test]
async fn a_closed_pipe_ends_dev_without_an_error() {
    let (_, closed) = std::io::pipe().unwrap();
    let mut command = dev(Command::new(binary("first")));
    let child = command.stdout(closed).stderr(Stdio::piped()).spawn().unwrap();
    let output = timeout(LONG, child.wait_with_output()).await.unwrap().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[tokio::test]
async fn dev_survives_a_hangup_under_nohup() {
    let mut command = Command::new("nohup");
    command
        .arg(binary("first"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut child = dev(command).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next_line = async || timeout(LONG, lines.next_line()).await.unwrap().unwrap().unwrap();
    let first = next_line().await;
    let replica = first
        .split(", ")
        .find_map(|part| part.strip_prefix("process "))
        .unwrap();
    while !next_line().await.starts_with("export") {}

    let dev = Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
    kill_process(dev, Signal::HUP).unwrap();
    kill_process(Pid::from_raw(replica.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    assert!(next_line().await.starts_with("replica a exited"));
    kill_process(dev, Signal::TERM).unwrap();
    assert!(timeout(LONG, child.wait()).await.unwrap().unwrap().success());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_containers_first_process_ends_on_a_signal_before_its_replica_starts() {
    use std::fs::read_to_string;
    use std::io::Write;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use crate::cluster::WAIT;

    let unshare = || {
        let mut command = Command::new("unshare");
        command
            .args(["--map-root-user", "--pid", "--kill-child"])
            .kill_on_drop(true);
        command
    };
    if !unshare()
        .arg("true")
        .status()
        .await
        .is_ok_and(|status| status.success())
    {
        let is_required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
        assert!(!is_required, "this user cannot create a PID namespace");
        return eprintln!("skipped: this user cannot create a PID namespace");
    }
    // The program blocks while it reports the wrong setting, because its standard error is full.
    let (mut full, _reader) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 1_024]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut command = unshare();
    command.arg(binary("first")).args(["serve", "--profile=moon"]);
    let mut parent = command.stderr(OwnedFd::from(full)).spawn().unwrap();
    let children = format!("/proc/{0}/task/{0}/children", parent.id().unwrap());
    let child = WAIT
        .until("the program handles SIGTERM", async || {
            let child = read_to_string(&children).ok()?.trim().parse().ok()?;
            let status = read_to_string(format!("/proc/{child}/status")).ok()?;
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
            let caught = u64::from_str_radix(caught.trim(), 16).ok()?;
            Pid::from_raw(child).filter(|_| caught & (1 << (Signal::TERM.as_raw() - 1)) != 0)
        })
        .await;
    kill_process(child, Signal::TERM).unwrap();
    assert_eq!(
        timeout(LONG, parent.wait()).await.unwrap().unwrap().code(),
        Some(143)
    );
}
