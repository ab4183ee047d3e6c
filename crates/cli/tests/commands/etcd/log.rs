//! Tests of a replica's log.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixDatagram;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};

use super::{EtcdHost, MemberProcess, WAIT, get, put, unused_ports, url_flags};

#[tokio::test]
async fn a_replica_serves_while_its_log_is_blocked_and_counts_the_dropped_lines() {
    let (mut reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(&[b'\n'; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();

    let (host, [clients, peers]) = (EtcdHost::new(), unused_ports());
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("notify");
    let notifications = UnixDatagram::bind(&socket).unwrap();
    notifications.set_nonblocking(true).unwrap();
    // Each unknown variable causes a warning, and together they overflow the queue. Long names
    // skip the slow search for a similar one.
    let unknown = (0..5_000).map(|number| (format!("ETCD_UNKNOWN_{number:060}"), "1"));
    let mut command = host.etcd(&url_flags(clients, peers));
    command.envs(unknown).env("NOTIFY_SOCKET", socket).stderr(writer);
    let member = MemberProcess {
        process: command.spawn().unwrap(),
        log: "/dev/null".into(),
        notifications,
        _directory: directory,
    };
    // The command holds the pipe open.
    drop(command);
    let mut member = member.ready();
    put(clients, "value").await;
    assert_eq!(get(clients).await, "value");

    kill_process(Pid::from_child(&member.process), Signal::TERM).unwrap();
    let mut log = String::new();
    reader.read_to_string(&mut log).unwrap();
    assert!(member.process.wait().unwrap().success());
    assert!(
        log.matches("ETCD_UNKNOWN_").count() >= 4_096,
        "queued lines are kept"
    );
    assert!(log.contains("lines while the log was blocked"));
}

#[tokio::test]
async fn the_json_log_has_etcds_ready_line_and_one_level_in_each_line() {
    let (host, [clients, peers]) = (EtcdHost::new(), unused_ports());
    let member = host.start(&url_flags(clients, peers));
    for text in ["ready to serve client requests", "\"feature_level\":"] {
        WAIT.until(text, async || member.log().contains(text)).await;
        put(clients, "value").await;
    }
    for line in member
        .log()
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'))
    {
        assert_eq!(line.matches("\"level\":").count(), 1, "{line}");
    }
}
