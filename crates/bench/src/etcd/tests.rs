//! Runs rounds of the failover benchmark against a real etcd, whose binary is not part of the project.
//! `QUORATE_ETCD_BIN` names its directory. Without that variable the tests are skipped, or fail if
//! `QUORATE_REQUIRE_ETCD=1`.

use std::io::{Write, stderr};
use std::path::PathBuf;
use std::time::Duration;

use super::{EtcdCluster, EtcdTiming};
use crate::fault::LeaderFault;
use crate::round;
use crate::stall_monitor::StallMonitor;
use crate::system::SystemUnderTest;

fn program() -> Option<PathBuf> {
    let Some(directory) = std::env::var_os("QUORATE_ETCD_BIN").map(PathBuf::from) else {
        let is_required = std::env::var_os("QUORATE_REQUIRE_ETCD").is_some_and(|value| value == "1");
        assert!(!is_required, "QUORATE_ETCD_BIN names no directory with an etcd");
        // The test harness hides the output of `eprintln!` when a test passes.
        writeln!(
            stderr(),
            "skipped: QUORATE_ETCD_BIN names no directory with an etcd"
        )
        .unwrap();
        return None;
    };
    Some(directory.join("etcd"))
}

/// Uses etcd's default timing. A busy machine can stall for longer than the fast election timeout, and a
/// transfer is rejected if the leader changes between the status request and the fault.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_recovers_from_each_fault() {
    let Some(program) = program() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EtcdCluster::start(&program, EtcdTiming::Default, 3, directory.path())
        .await
        .expect("etcd starts");
    let monitor = StallMonitor::start(directory.path()).expect("starts");
    for fault in LeaderFault::ALL {
        let round = round::run(&cluster, fault, Duration::from_secs(60), &monitor)
            .await
            .expect("a round");
        eprintln!("{fault}: {round:?}");
        assert!(round.outage.is_some(), "{fault}: no recovery: {round:?}");
        assert_eq!((round.failed, round.anomalies.lost), (0, 0), "{fault}: {round:?}");
    }
    Box::new(cluster).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_accepts_the_fast_timing_flags() {
    let Some(program) = program() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EtcdCluster::start(&program, EtcdTiming::Fast, 3, directory.path())
        .await
        .expect("etcd starts and elects a leader");
    Box::new(cluster).stop().await;
}
