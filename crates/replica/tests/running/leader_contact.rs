//! Tests that a replica notices when it cannot reach a working leader, but not during a normal failover. It
//! is "cut off" after about 1 s without heartbeats, and has "lost" the leader after 3 s of failed checks.

use std::time::Duration;

use quorate_coordinator::AllocId;
use quorate_machine::Command;
use quorate_replica::{ContactState, Profile, Readiness, Replica, Role, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::{Flow, TestNetwork};
use tokio::time::{advance, sleep};

use crate::harness::{WAIT, in_30s};
use crate::paused;

/// The replicas that have lost the leader.
fn lost(replicas: &[Replica]) -> Vec<usize> {
    let is_lost = |index: &usize| *replicas[*index].leader_lost().borrow();
    (0..replicas.len()).filter(is_lost).collect()
}

fn cut_off(replicas: &[Replica]) -> Vec<usize> {
    let is_cut_off = |index: &usize| replicas[*index].contact().borrow().is_cut_off();
    (0..replicas.len()).filter(is_cut_off).collect()
}

fn not_ready(replicas: &[Replica]) -> Vec<usize> {
    let is_not_ready = |index: &usize| replicas[*index].readiness() != Readiness::Ready;
    (0..replicas.len()).filter(is_not_ready).collect()
}

/// The replicas that report no leader. Checks that each one's status and metrics agree.
fn without_leader(replicas: &[Replica]) -> Vec<usize> {
    let reports_none = |index: &usize| {
        let (status, metrics) = (replicas[*index].status(), replicas[*index].metrics_text());
        let (has_leader, leads) = (status.leadership.leader.is_some(), status.leadership.is_me);
        assert_eq!(metrics.contains("\nquorate_has_leader 1"), has_leader);
        assert_eq!(metrics.contains("\nquorate_is_leader 1"), leads);
        assert_eq!(status.role == Role::Leader, leads);
        !has_leader
    };
    (0..replicas.len()).filter(reports_none).collect()
}

#[test]
fn a_replica_without_a_working_leader_notices() {
    // Replica 0 leads. Columns: name, cluster size, blocked traffic, seconds to wait, replicas that notice.
    let cases: [(&str, usize, fn(Flow) -> bool, u64, &[usize]); 6] = [
        ("cut off", 3, |flow| flow.caller == 2 || flow.callee == 2, 4, &[2]),
        (
            "the leader is cut off",
            3,
            |flow| flow.caller == 0 || flow.callee == 0,
            5,
            &[0],
        ),
        ("no majority", 3, |_| true, 5, &[0, 1, 2]),
        ("cannot dial", 3, |flow| flow.caller == 2, 4, &[2]),
        ("cannot be dialled", 3, |flow| flow.callee == 2, 7, &[2]),
        (
            "in a minority with the leader",
            5,
            |flow| (flow.caller < 2) != (flow.callee < 2),
            5,
            &[0, 1],
        ),
    ];
    for (name, size, is_blocked, seconds, want) in cases {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &vec![Profile::Zone; size]).await;
            assert!(lost(&replicas).is_empty(), "{name}");
            assert!(not_ready(&replicas).is_empty(), "{name}");
            network.block(is_blocked);
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(lost(&replicas), want, "{name}");
            assert_eq!(cut_off(&replicas), want, "{name}");
            assert_eq!(not_ready(&replicas), want, "{name}");
            assert_eq!(without_leader(&replicas), want, "{name}");
            for (index, replica) in replicas.iter().enumerate() {
                assert_eq!(
                    replica.wait_for_leader_or_loss().await,
                    !want.contains(&index),
                    "{name}"
                );
            }
            network.unblock_all();
            WAIT.until(name, async || lost(&replicas).is_empty()).await;
            WAIT.until(name, async || cut_off(&replicas).is_empty()).await;
            WAIT.until(name, async || not_ready(&replicas).is_empty()).await;
            assert!(without_leader(&replicas).is_empty(), "{name}");
        });
    }
}

#[test]
fn only_the_partitioned_replica_reports_being_cut_off_after_about_a_second() {
    for (size, victim) in [(3, 0), (3, 2), (5, 0), (5, 4)] {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &vec![Profile::Zone; size]).await;
            network.block(move |flow| flow.caller == victim || flow.callee == victim);
            for elapsed_ms in (10..5_000).step_by(10) {
                sleep(Duration::from_millis(10)).await;
                let found = cut_off(&replicas);
                let is_right = match elapsed_ms {
                    ..900 => found.is_empty(),
                    900..1_200 => found.is_empty() || found == [victim],
                    _ => found == [victim],
                };
                assert!(
                    is_right,
                    "{found:?} of {size} after {elapsed_ms} ms without {victim}"
                );
            }
        });
    }
}

#[test]
fn stalled_disks_do_not_count_as_lost_leader_contact() {
    for size in [3, 5] {
        paused::run(async {
            let network = TestNetwork::new();
            let disks: Vec<_> = (0..size).map(|_| MemoryDisk::new()).collect();
            let stores: Vec<_> = disks.iter().map(paused::store).collect();
            let profiles = vec![Profile::Zone; size];
            let replicas =
                paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
            let contacts: Vec<_> = replicas.iter().map(Replica::contact).collect();
            for _ in 0..4 {
                disks.iter().for_each(|disk| disk.stall(true));
                let write = Command::from(AllocId { count: 1 });
                let sync = async {
                    sleep(Duration::from_secs(4)).await;
                    disks.iter().for_each(|disk| disk.stall(false));
                };
                let (written, ()) = tokio::join!(replicas[0].propose(&write, None, in_30s()), sync);
                written.unwrap();
            }
            for contact in contacts {
                assert_eq!(
                    (*contact.borrow(), contact.has_changed().unwrap()),
                    (ContactState::Good, false),
                    "{size}"
                );
            }
        });
    }
}

#[test]
fn a_failover_by_timeout_is_not_a_lost_leader() {
    for profile in Profile::ALL {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &[profile; 3]).await;
            let followers = [replicas[1].leader_lost(), replicas[2].leader_lost()];
            network.block(|flow| flow.caller == 0 || flow.callee == 0);
            WAIT.until("the old leader notices", async || {
                for follower in &replicas[1..] {
                    assert!(follower.wait_for_leader_or_loss().await, "{profile}");
                }
                lost(&replicas) == [0]
            })
            .await;
            for follower in followers {
                assert!(!follower.has_changed().unwrap(), "{profile}");
            }
        });
    }
}

#[test]
fn a_pause_is_not_a_lost_leader_and_does_not_hide_one() {
    for is_cut_off in [false, true] {
        paused::run(async {
            let network = TestNetwork::new();
            let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
            let follower = replicas[2].leader_lost();
            network.block(move |flow| is_cut_off && (flow.caller == 2 || flow.callee == 2));
            advance(Duration::from_secs(60)).await;
            sleep(Duration::from_secs(4)).await;
            assert_eq!(
                (*follower.borrow(), follower.has_changed().unwrap()),
                (is_cut_off, is_cut_off)
            );
        });
    }
}

#[test]
fn replicas_stay_ready_under_writes_and_after_a_transfer() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        for leader in [1, 2] {
            let (_, node) = replicas[leader].identity().unwrap();
            replicas[leader - 1]
                .transfer_leadership(Some(node), in_30s())
                .await
                .unwrap();
            sleep(Duration::from_millis(10)).await;
            // Keep writing for longer than one successful check of the leader stays valid.
            for _ in 0..80 {
                let write = Command::from(AllocId { count: 1 });
                replicas[leader].propose(&write, None, in_30s()).await.unwrap();
                assert_eq!(not_ready(&replicas), Vec::<usize>::new());
                sleep(Duration::from_millis(50)).await;
            }
        }
    });
}
