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
    use tokio::net::unix::pipe::OpenOptions;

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
        return eprintln!("skipped: this user cannot create a PID namespace");
    }
    // The program waits for its settings, which never arrive.
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("config");
    assert!(
        Command::new("mkfifo")
            .arg(&config)
            .status()
            .await
            .unwrap()
            .success()
    );
    let mut command = unshare();
    let mut parent = command
        .arg(binary("first"))
        .args(["serve", "--config"])
        .arg(&config)
        .spawn()
        .unwrap();
    let _writer = WAIT
        .until("the reader", async || {
            OpenOptions::new().open_sender(&config).ok()
        })
        .await;

    let children =
        std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id().unwrap())).unwrap();
    kill_process(
        Pid::from_raw(children.trim().parse().unwrap()).unwrap(),
        Signal::TERM,
    )
    .unwrap();
    assert_eq!(
        timeout(LONG, parent.wait()).await.unwrap().unwrap().code(),
        Some(143)
    );
}
