//! Tests clusters whose disks were all reverted, to snapshots of different times.

use std::time::Duration;

use quorate_replica::Readiness;
use tokio::time::{Instant, sleep};

use crate::copied_data_dirs::{
    ALL, CHECK_TIME, COPY_SLOT, fault, leader, set_blocked, three_pod_cluster, why_not_ready,
};
use crate::harness::in_30s;
use crate::paused::run;
use crate::pods::Pods;

pub(crate) const NEWEST: usize = 2;
const DIFFERS: &str = "committed log differs";

async fn write(pods: &Pods, prefix: &str, count: usize) {
    for number in 0..count {
        pods.write(0, &format!("{prefix}_{number}")).await;
    }
}

/// Transfers leadership between replicas 0 and 1.
async fn next_term(pods: &Pods) {
    let from = leader(pods);
    let (_, to) = pods.replica(usize::from(from == 0)).identity().unwrap();
    pods.replica(from)
        .transfer_leadership(Some(to), in_30s())
        .await
        .unwrap();
    sleep(Duration::from_secs(1)).await;
}

/// Leaves [`NEWEST`] stopped, with `elections` and ten writes that the others have replaced with `new_writes`.
pub(crate) async fn diverge(elections: usize, new_writes: usize) -> Pods {
    let mut pods = three_pod_cluster().await;
    write(&pods, "early", 2).await;
    for ordinal in [0, 1] {
        pods.copy_volume(ordinal, COPY_SLOT + ordinal);
    }
    for _ in 0..elections {
        next_term(&pods).await;
    }
    write(&pods, "lost", 10).await;
    sleep(Duration::from_secs(1)).await;
    revert_and_write(&mut pods, new_writes).await;
    pods
}

async fn revert_and_write(pods: &mut Pods, new_writes: usize) {
    for ordinal in ALL {
        pods.stop(ordinal).await;
    }
    for ordinal in [0, 1] {
        pods.copy_volume(COPY_SLOT + ordinal, ordinal);
        pods.start(ordinal).await;
    }
    pods.wait_ready(&[0, 1]).await;
    write(pods, "new", new_writes).await;
}

async fn assert_never_serves(pods: &Pods) {
    let (replica, end) = (pods.replica(NEWEST), Instant::now() + CHECK_TIME);
    while Instant::now() < end {
        let step = Duration::from_millis(20);
        assert!(replica.read_anywhere(Instant::now() + step).await.is_err());
        assert_ne!(replica.readiness(), Readiness::Ready);
        sleep(step).await;
    }
}

/// Starts [`NEWEST`] out of reach, so that it passes the check at startup, and then follows its messages.
async fn assert_stays_out_until_it_rejoins_empty(mut pods: Pods) {
    set_blocked(&pods, NEWEST, &[0, 1], true);
    pods.start(NEWEST).await;
    sleep(Duration::from_secs(3)).await;
    set_blocked(&pods, NEWEST, &[0, 1], false);
    assert_never_serves(&pods).await;
    let why = fault(&pods, NEWEST).await;
    assert!(why.contains(DIFFERS), "{why}");

    pods.stop(NEWEST).await;
    pods.start(NEWEST).await;
    sleep(CHECK_TIME).await;
    assert!(why_not_ready(&pods, NEWEST).contains(DIFFERS));

    pods.stop(NEWEST).await;
    pods.wipe(NEWEST);
    pods.start(NEWEST).await;
    pods.wait_ready(&ALL).await;
    let state = pods.replica(NEWEST).read_anywhere(in_30s()).await.unwrap();
    assert!(state.describe_database("new_0").is_ok() && state.describe_database("lost_0").is_err());
}

#[test]
fn the_newest_disk_never_serves_whichever_log_is_longer_or_has_the_later_term() {
    for (elections, new_writes) in [(0, 3), (0, 20), (4, 3), (4, 20)] {
        run(async { assert_stays_out_until_it_rejoins_empty(diverge(elections, new_writes).await).await });
    }
}

#[test]
fn logs_that_differ_only_in_content_are_told_apart() {
    for new_writes in [3, 20] {
        run(async {
            let mut pods = three_pod_cluster().await;
            // Replica 0 gets the longer log, so it wins the same term each time that the two start from these disks.
            pods.copy_volume(1, COPY_SLOT + 1);
            write(&pods, "early", 1).await;
            sleep(Duration::from_secs(1)).await;
            pods.copy_volume(0, COPY_SLOT);
            pods.copy_volume(NEWEST, COPY_SLOT + NEWEST);
            revert_and_write(&mut pods, 0).await;
            pods.copy_volume(COPY_SLOT + NEWEST, NEWEST);
            pods.start(NEWEST).await;
            pods.wait_ready(&ALL).await;
            write(&pods, "lost", 10).await;
            sleep(Duration::from_secs(1)).await;
            let first = pods.replica(0).leadership().borrow().clone();
            revert_and_write(&mut pods, new_writes).await;
            assert_eq!(*pods.replica(0).leadership().borrow(), first);
            assert_stays_out_until_it_rejoins_empty(pods).await;
        });
    }
}

#[test]
fn two_replicas_that_differ_form_no_quorum_and_the_third_decides() {
    run(async {
        let mut pods = diverge(4, 3).await;
        pods.stop(1).await;
        pods.start(NEWEST).await;
        assert_never_serves(&pods).await;
        let warnings = pods.replica(NEWEST).status().warnings.join("\n");
        assert!(warnings.contains("start all members"), "{warnings}");
        pods.start(1).await;
        assert!(fault(&pods, NEWEST).await.contains(DIFFERS));
        pods.wait_ready(&[0, 1]).await;
    });
}

#[test]
fn logs_of_different_lengths_and_terms_raise_no_alarm_when_all_restart() {
    run(async {
        let mut pods = three_pod_cluster().await;
        for round in 0..3 {
            // The leader is left alone with an entry that never commits, and the others replace it.
            let old = leader(&pods);
            let others = [(old + 1) % 3, (old + 2) % 3];
            for ordinal in others {
                pods.stop(ordinal).await;
            }
            let (command, deadline) = (
                crate::harness::put(round, 1),
                Instant::now() + Duration::from_millis(100),
            );
            assert!(pods.replica(old).propose(&command, None, deadline).await.is_err());
            pods.stop(old).await;
            for ordinal in others {
                pods.start(ordinal).await;
            }
            pods.wait_ready(&others).await;
            pods.write(others[0], &format!("round_{round}")).await;
            for ordinal in others {
                pods.stop(ordinal).await;
            }
            for ordinal in ALL {
                pods.start(ordinal).await;
            }
            for _ in 0..5 {
                sleep(Duration::from_secs(1)).await;
                let warnings = ALL
                    .map(|ordinal| pods.replica(ordinal).status().warnings)
                    .concat();
                assert!(!warnings.concat().contains("differs"), "{warnings:?}");
            }
            pods.wait_ready(&ALL).await;
        }
    });
}
