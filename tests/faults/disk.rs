//! Disk faults. A replica with a full disk reports it and stops, the others continue, and it recovers once
//! space is free. A leader that is killed while its disk hangs is replaced.

use std::fs;
use std::time::Duration;

use quorate_client::v1;
use quorate_testkit::netns::Plan;
use quorate_testkit::tmpfs::Tmpfs;
use tokio::time::{sleep, timeout};

use crate::Test;
use crate::device::Device;
use crate::support::{LONG, TestGroup, on_group, plan};

pub(crate) const TESTS: &[Test] = &[
    ("a_full_disk_stops_only_that_follower", full_disk_of_a_follower),
    (
        "a_full_disk_stops_a_leader_and_another_takes_over",
        full_disk_of_the_leader,
    ),
];

/// These tests need file systems that can be frozen.
pub(crate) const ON_DEVICES: &[Test] = &[(
    "a_leader_that_is_killed_while_its_disk_hangs_is_replaced_before_the_timeout",
    killed_while_its_disk_hangs,
)];

/// Fills the disk of the host that `choose` returns. Its replica must stop, and later rejoin.
fn full_disk(choose: impl Fn(&TestGroup, usize) -> usize + Sync) {
    let disks = [(); 3].map(|()| Tmpfs::new(64).unwrap());
    let plan = (0..3).fold(plan(), |plan, host| {
        plan.data_dir(host, disks[host].path().join("data"))
    });
    on_group(plan, async |group| {
        let leader = group.leader().await;
        let full = choose(group, leader);
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        disks[full].fill().unwrap();
        let code = group.processes()[full].exited(LONG).await.unwrap();
        let log = group.processes()[full].log();
        let last = log.lines().last().unwrap_or_default();
        println!("last log line: {last}");
        assert_eq!(code, Some(4), "expected exit code 4 (fatal fault); log: {last}");
        assert!(
            last.starts_with("quorate: ") && last.to_lowercase().contains("space"),
            "{last}"
        );
        group.ready(&group.others(&[full])).await;
        load.progress(200, LONG).await.unwrap();

        // A restart on the full disk must fail cleanly.
        group.processes()[full].start().unwrap();
        let code = group.processes()[full].exited(LONG).await.unwrap();
        let log = group.processes()[full].log();
        let last = log.lines().last().unwrap_or_default();
        println!("started again, last log line: {last}");
        assert!(code == Some(1) || code == Some(4), "{code:?}: {last}");
        assert!(
            last.starts_with("quorate: ") && last.to_lowercase().contains("space"),
            "{last}"
        );

        disks[full].free().unwrap();
        group.processes()[full].start().unwrap();
        group.leader().await;
        load.progress(100, LONG).await.unwrap();
        group.check_load(load).await;
    });
}

fn full_disk_of_a_follower() {
    full_disk(|group, leader| group.others(&[leader])[0]);
}

fn full_disk_of_the_leader() {
    full_disk(|_, leader| leader);
}

fn killed_while_its_disk_hangs() {
    let devices = [(); 3].map(|()| Device::new(64).unwrap());
    // This profile's timeouts are so long that the leader is killed before it notices its stalled log.
    let plan = Plan::new(env!("CARGO_BIN_EXE_quorate-under-test")).argument("--profile=region");
    let plan = (0..3).fold(plan, |plan, host| {
        plan.data_dir(host, devices[host].path().join("data"))
    });
    on_group(plan, async |group| {
        let old = group.leader().await;
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        let process = &group.processes()[old];
        let pid = process.pid().unwrap();

        let frozen = devices[old].freeze();
        let waiting = async {
            while !waits_for_a_disk(pid) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(LONG, waiting)
            .await
            .expect("a thread blocks on the frozen disk");
        process.kill_without_waiting().unwrap();
        let new = group.replaced(old, &group.others(&[old])).await;
        let change = group.status(new, LONG).await.unwrap().last_leader_change;
        // The blocked thread keeps the sockets open, so only the failure detector can notice. The phase
        // "witnessed" means that a majority confirmed that the leader is unresponsive.
        let change = change.unwrap();
        assert_eq!(change.reason(), v1::LeaderChangeReason::Timeout);
        assert!(change.phases.iter().any(|phase| phase.name == "witnessed"));
        assert!(waits_for_a_disk(pid), "the killed process is still blocked");
        load.progress(100, LONG).await.unwrap();

        drop(frozen);
        process.exited(LONG).await.unwrap();
        process.start().unwrap();
        group.leader().await;
        group.check_load(load).await;
    });
}

/// Returns whether a thread of the process is in uninterruptible sleep (state `D`).
fn waits_for_a_disk(pid: u32) -> bool {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    tasks.flatten().any(|task| {
        let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        // The state follows the name, which is in parentheses and may contain any character.
        stat.rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with('D'))
    })
}
