//! Runs rounds of the failover benchmark against a real etcd, whose binary is not part of the project.
//! `QUORATE_ETCD_BIN` names its directory. `.ci/run` installs it, and runs these tests with `--ignored`.

use std::path::PathBuf;
use std::time::Duration;

use super::{EtcdCluster, EtcdTiming};
use crate::fault::LeaderFault;
use crate::round;
use crate::stall_monitor::StallMonitor;
use crate::system::SystemUnderTest;

fn program() -> PathBuf {
    let directory = std::env::var_os("QUORATE_ETCD_BIN").expect("QUORATE_ETCD_BIN names etcd's directory");
    PathBuf::from(directory).join("etcd")
}

/// Uses etcd's default timing. A busy machine can stall for longer than the fast election timeout, and a
/// transfer is rejected if the leader changes between the status request and the fault.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd in the directory QUORATE_ETCD_BIN"]
async fn etcd_recovers_from_each_fault() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EtcdCluster::start(&program(), EtcdTiming::Default, 3, directory.path())
        .await
        .expect("etcd starts");
    let monitor = StallMonitor::start(directory.path()).expect("starts");
    for fault in LeaderFault::ALL {
        let round = round::run(
            &cluster,
            fault,
            round::WRITE_INTERVAL,
            Duration::from_secs(60),
            &monitor,
        )
        .await
        .expect("a round");
        eprintln!("{fault}: {round:?}");
        assert!(round.outage.is_some(), "{fault}: no recovery: {round:?}");
        assert_eq!((round.failed, round.anomalies.lost), (0, 0), "{fault}: {round:?}");
    }
    Box::new(cluster).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd in the directory QUORATE_ETCD_BIN"]
async fn etcd_accepts_the_fast_timing_flags() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EtcdCluster::start(&program(), EtcdTiming::Fast, 3, directory.path())
        .await
        .expect("etcd starts and elects a leader");
    Box::new(cluster).stop().await;
}
