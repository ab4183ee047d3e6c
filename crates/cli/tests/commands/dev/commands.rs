//! Tests of the commands that a user types into `quorate dev`, and of the messages that they cause.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use super::process::{DevProcess, TIMEOUT, parse_leader};

/// Waits for the next leader change, and returns its summary. On a slow machine a second candidate can replace the
/// first, and the summaries of those changes follow.
fn wait_for_failovers(dev: &mut DevProcess) -> Vec<String> {
    let start = dev.output.len();
    dev.wait_for("(was ");
    loop {
        dev.wait_for("  failover ");
        // A summary that was cut short is printed together with the next change, and so before this response.
        dev.send_line("help");
        dev.wait_for("kill|pause|resume|stop|start");
        let lines_with = |text| dev.output[start..].iter().filter(move |line| line.contains(text));
        let summaries = Vec::from_iter(lines_with("  failover ").cloned());
        if summaries.len() >= lines_with("(was ").count() {
            let last = summaries.last().unwrap();
            assert!(last.contains(": clients waited "), "{summaries:?}");
            return summaries;
        }
    }
}

#[test]
fn killed_leader_is_replaced_and_the_write_outage_is_reported() {
    let mut dev = DevProcess::start_ready(&["--profile", "region"]);
    dev.wait_for("all 8 workers have their sessions");
    dev.send_line("kill leader");
    let killed = dev.wait_for("kill -9 ");
    assert!(killed.ends_with(" (the leader)"), "{killed}");
    let first = killed
        .split_once("kill -9 ")
        .unwrap()
        .1
        .chars()
        .next()
        .unwrap()
        .to_string();
    let summaries = wait_for_failovers(&mut dev);
    assert!(
        summaries[0].contains(&format!("failover {first} -> ")),
        "{summaries:?}"
    );
    if let [only] = &summaries[..] {
        // On a busy host, a timeout can start the election first.
        if std::env::var_os("TEST_HOST_IS_IDLE").is_some() {
            assert!(only.contains(" crash: "), "{only}");
        }
        for part in ["kill -> ", "elected ", "first_commit ", ", acknowledged "] {
            assert!(only.contains(part), "{part} is missing in {only}");
        }
    }

    dev.send_line(&format!("start {first}"));
    dev.wait_for(&format!("replica {first} is back as follower"));
    // A replica that has just restarted may not take over before the transfer times out, and then another
    // replica becomes the leader. Repeat the transfer until it succeeds.
    let current_leader =
        |dev: &DevProcess| parse_leader(dev.output.iter().rfind(|line| line.contains("(was ")).unwrap());
    assert_ne!(current_leader(&dev), first);
    while current_leader(&dev) != first {
        let old_leader = current_leader(&dev);
        dev.send_line(&format!("transfer {first}"));
        let summary = &wait_for_failovers(&mut dev)[0];
        assert!(
            summary.contains(&format!("failover {old_leader} -> ")) && summary.contains(" transfer: "),
            "{summary}, after\n{}",
            dev.output.join("\n")
        );
    }

    dev.send_line("status");
    dev.wait_for("LAST FAILOVER");
    assert!(
        dev.output
            .iter()
            .any(|line| line.contains("WRITES   acknowledged") && line.contains("failed 0"))
    );
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn a_paused_leader_is_replaced_and_comes_back_as_a_follower() {
    let mut dev = DevProcess::start_ready(&["--profile", "lan", "--workers", "1"]);
    dev.send_line("pause leader");
    let old_leader = dev.wait_for("pause ");
    let (_, old_leader) = old_leader.split_once("pause ").unwrap();
    let old_leader = old_leader.chars().next().unwrap();
    dev.wait_for(&format!("(was {old_leader})"));
    dev.wait_for("timeout: clients waited ");
    dev.send_line(&format!("resume {old_leader}"));
    dev.wait_for(&format!("resume {old_leader}"));
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn a_stopped_replica_can_be_started_at_once() {
    let mut dev = DevProcess::start_ready(&["--workers", "0"]);
    dev.send_line("stop b\nstart b");
    dev.wait_for("replica b exited: exit status: 0");
    dev.wait_for("replica b is back as ");
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn invalid_commands_are_reported_and_do_not_stop_the_cluster() {
    let mut dev = DevProcess::start_ready(&["--replicas", "1", "--workers", "0"]);
    let cases = [
        ("explode", "unknown command \"explode\"; the commands are: kill"),
        ("kill", "kill needs a target"),
        ("kill z", "there is no replica \"z\"; the replicas are a"),
        ("start a", "replica a is already running"),
        ("transfer", "the leadership transfer failed"),
        ("help", "kill|pause|resume|stop|start"),
    ];
    for (line, want) in cases {
        dev.send_line(line);
        dev.wait_for(want);
    }
    dev.send_line("kill a");
    dev.wait_for("no leader");
    dev.send_line("kill leader");
    dev.wait_for("there is no leader right now");
    dev.send_line("resume a");
    dev.wait_for("replica a is not running");
    dev.send_line("quit");
    dev.assert_clean_exit();
}

#[test]
fn the_printed_addresses_outlive_each_replica() {
    let mut dev = DevProcess::start(&["--workers", "0"]);
    let line = dev.wait_for("any running replica: clients ");
    let (_, addresses) = line.split_once("clients ").unwrap();
    let (clients, console) = addresses
        .trim_end_matches('/')
        .split_once(", console http://")
        .unwrap();
    dev.wait_for("running; try");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let output = command
            .args(arguments)
            .args(["--seeds", clients])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let assert_reachable = || {
        run(&["status"]);
        let (mut stream, mut page) = (TcpStream::connect(console).unwrap(), String::new());
        stream.write_all(b"GET /console.json HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut page).unwrap();
        assert!(page.contains(r#""console_url":"http://127.0.0.1:"#), "{page}");
    };
    for name in ["a", "b", "c"] {
        dev.send_line(&format!("kill {name}"));
        dev.wait_for(&format!("replica {name} exited"));
        // `status` reports an election that is in progress, and `member list` waits for its end.
        run(&["member", "list"]);
        assert_reachable();
        dev.send_line(&format!("start {name}"));
        dev.wait_for(&format!("replica {name} is back"));
    }
    dev.send_line("pause leader");
    dev.wait_for("timeout: clients waited ");
    assert_reachable();
    dev.send_line("quit");
    dev.assert_clean_exit();
}

fn acknowledged_writes(dev: &mut DevProcess) -> String {
    dev.send_line("status");
    let line = dev.wait_for("WRITES   acknowledged ");
    line.split_once("  failed").unwrap().0.to_owned()
}

#[test]
fn the_suggested_command_restores_a_lost_quorum() {
    let mut dev = DevProcess::start_ready(&["--workers", "0"]);
    dev.send_line("kill c");
    dev.wait_for("replica c exited");
    for fault in ["kill a", "pause b", "stop b"] {
        dev.send_line(fault);
        let line = dev.wait_for("no quorum: 1 of 3 replicas running, writes need 2; type: ");
        dev.send_line(line.split_once("type: ").unwrap().1);
        dev.wait_for("a quorum is running again");
        let (restored, started_at) = (dev.output.len(), Instant::now());
        // The first change may be a late response from before the fault.
        for _ in 0..2 {
            let before = acknowledged_writes(&mut dev);
            while acknowledged_writes(&mut dev) == before {
                assert!(started_at.elapsed() < TIMEOUT, "no writes after {fault}");
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        assert!(!dev.output[restored..].concat().contains("; type: "));
    }
    dev.send_line("quit");
    dev.assert_clean_exit();
}
