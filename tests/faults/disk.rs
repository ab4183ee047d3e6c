//! A leader that is killed while its disk hangs is replaced.

use std::fs;
use std::time::Duration;

use quorate_client::v1;
use quorate_testkit::netns::NetnsConfig;
use tokio::time::{sleep, timeout};

use crate::Test;
use crate::device::LoopDevice;
use crate::support::{LONG_TIMEOUT, with_cluster};

/// These tests need file systems that can be frozen.
pub(crate) const LOOP_DEVICE_TESTS: &[Test] = &[(
    "a_leader_that_is_killed_while_its_disk_hangs_is_replaced_before_the_timeout",
    killed_while_its_disk_hangs,
)];

fn killed_while_its_disk_hangs() {
    let devices = [(); 3].map(|()| LoopDevice::new(64).unwrap());
    // This profile's timeouts are so long that the leader is killed before it notices its stalled log.
    let config = NetnsConfig::new(env!("CARGO_BIN_EXE_quorate-under-test")).argument("--profile=region");
    let config = (0..3).fold(config, |config, host| {
        config.data_dir(host, devices[host].path().join("data"))
    });
    with_cluster(config, async |cluster| {
        let old = cluster.leader().await;
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let process = &cluster.processes()[old];
        let pid = process.pid().unwrap();

        let frozen = devices[old].freeze();
        let waiting = async {
            while !is_blocked_on_disk(pid) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(LONG_TIMEOUT, waiting)
            .await
            .expect("a thread blocks on the frozen disk");
        process.kill_without_waiting().unwrap();
        let new = cluster
            .wait_for_new_leader(old, &cluster.hosts_except(&[old]))
            .await;
        // A leader is named before its first commit, and records the change after it.
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let change = cluster
            .status(new, LONG_TIMEOUT)
            .await
            .unwrap()
            .last_leader_change;
        // The blocked thread keeps the sockets open, so only the failure detector can notice. The phase
        // "witnessed" means that a majority confirmed that the leader is unresponsive.
        let change = change.unwrap();
        assert_eq!(change.reason(), v1::LeaderChangeReason::Timeout);
        assert!(change.phases.iter().any(|phase| phase.name == "witnessed"));
        assert!(is_blocked_on_disk(pid), "the killed process is still blocked");

        drop(frozen);
        process.exited(LONG_TIMEOUT).await.unwrap();
        process.start().unwrap();
        cluster.leader().await;
        cluster.check_workload(load).await;
    });
}

/// Returns whether a thread of the process is in uninterruptible sleep (state `D`).
fn is_blocked_on_disk(pid: u32) -> bool {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    tasks.flatten().any(|task| {
        let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        // The state follows the name, which is in parentheses and may contain any character.
        stat.rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with('D'))
    })
}
