//! Large entries are removed from the log long before there are enough of them for a snapshot.

use quorate_replica::machine::{Command, KvOp, KvPut, KvTxn};

use crate::harness::{Group, soon, until};

/// A put of 1 MiB under a lease that does not exist, so that the log grows and the state does not.
fn large_entry() -> Command {
    let put = KvPut {
        key: "k".into(),
        value: vec![7; 1 << 20].into(),
        lease: 1,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    Command::Kv(KvTxn {
        compares: Vec::new(),
        success: vec![KvOp::Put(put)],
        failure: Vec::new(),
    })
}

#[tokio::test]
async fn the_log_is_cut_every_64_mib_and_the_last_64_stay() {
    let group = Group::started(1).await;
    let (replica, command) = (group.replica(0), large_entry());
    let write_64_mib = async || {
        for _ in 0..63 {
            replica.propose(&command, None, soon()).await.unwrap();
        }
        replica.propose(&command, None, soon()).await.unwrap().index
    };

    let first = write_64_mib().await;
    let snapshot = until("a snapshot", || replica.status().snapshot).await;
    assert!(snapshot >= first);
    assert_eq!(replica.status().purged, None);

    let second = write_64_mib().await;
    assert_eq!(until("a purged log", || replica.status().purged).await, first);
    until("a second snapshot", || {
        replica.status().snapshot.filter(|at| *at >= second)
    })
    .await;
}
