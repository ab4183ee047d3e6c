//! Tests the repair at startup together with clones, NAT, moves, removals, reverted disks and half-installed snapshots.

use quorate_kv::NewMember;
use quorate_machine::Command;
use quorate_replica::{MemberChange, Relocation};
use quorate_store::{Entry, EntryKind, MemoryDamage};
use quorate_types::{Index, Position};
use tokio::time::sleep;

use crate::copied_data_dirs::{ALL, CHECK_TIME, COPY_SLOT, set_blocked, three_pod_cluster, why_not_ready};
use crate::harness::in_30s;
use crate::paused::{run, store};
use crate::pods::{Pods, SERVICE, pod_host};
use crate::reverted_disks::{NEWEST, diverge};

async fn cluster() -> Pods {
    let mut pods = three_pod_cluster().await;
    pods.repairs = true;
    pods.write(0, "kept").await;
    sleep(CHECK_TIME).await;
    pods
}

async fn stop_and_damage(pods: &mut Pods, ordinal: usize) {
    pods.stop(ordinal).await;
    pods.disks[&ordinal].damage(MemoryDamage::Log);
}

async fn has_database(pods: &Pods, slot: usize, name: &str) -> bool {
    let state = pods.replica(slot).read_anywhere(in_30s()).await.unwrap();
    state.describe_database(name).is_ok()
}

async fn assert_waits(pods: &Pods, slot: usize, reason: &str) {
    sleep(2 * CHECK_TIME).await;
    let why = why_not_ready(pods, slot);
    assert!(why.contains(reason), "{why}");
    assert_eq!(pods.disks[&slot].times_set_aside(), 0);
}

#[test]
fn a_damaged_clone_stays_out_even_when_the_original_stops() {
    for (original, damage) in [(0, MemoryDamage::Log), (1, MemoryDamage::TornWrite(0))] {
        run(async {
            let mut pods = cluster().await;
            let identity = pods.replica(original).identity();
            pods.copy_volume(original, COPY_SLOT);
            pods.disks[&COPY_SLOT].damage(damage);
            pods.start_in_slot(COPY_SLOT, pods.config(original, &ALL, false, SERVICE))
                .await;
            sleep(CHECK_TIME).await;
            pods.stop(original).await;
            assert_waits(&pods, COPY_SLOT, "another process is running").await;
            pods.start(original).await;
            pods.wait_ready(&ALL).await;
            assert_eq!(pods.replica(original).identity(), identity);
        });
    }
}

#[test]
fn a_torn_majority_restarts_behind_nat() {
    for torn in [&ALL[1..], &ALL[..]] {
        run(async {
            let mut pods = cluster().await;
            for ordinal in ALL {
                pods.stop(ordinal).await;
            }
            for ordinal in torn {
                pods.disks[ordinal].damage(MemoryDamage::TornWrite(0));
            }
            for ordinal in ALL {
                set_blocked(&pods, ordinal, &[ordinal], true);
                pods.start_in_slot(ordinal, pods.config(ordinal, &ALL, false, "private"))
                    .await;
            }
            pods.wait_ready(&ALL).await;
            assert!(has_database(&pods, 2, "kept").await);
        });
    }
}

#[test]
fn a_replica_that_is_configured_with_another_address_rejoins_at_that_of_the_membership() {
    for (is_behind_nat, etcd_membership) in [(false, false), (true, true)] {
        run(async {
            let mut pods = cluster().await;
            stop_and_damage(&mut pods, 2).await;
            set_blocked(&pods, 2, &[2], is_behind_nat);
            let mut config = pods.config(2, &ALL, false, "private");
            config.etcd_membership = etcd_membership;
            pods.start_in_slot(2, config).await;
            pods.wait_ready(&ALL).await;
            assert_eq!(pods.disks[&2].times_set_aside(), 1);
            let members = pods.replica(2).status().members;
            assert!(
                members
                    .iter()
                    .all(|(member, _)| member.peer_address.contains(SERVICE))
            );
        });
    }
}

#[test]
fn a_moved_replica_rejoins_only_after_the_member_update_that_it_advises() {
    run(async {
        let mut pods = cluster().await;
        let (_, node) = pods.replica(2).identity().unwrap();
        stop_and_damage(&mut pods, 2).await;
        pods.copy_volume(2, COPY_SLOT);
        let ip = pods.schedule(COPY_SLOT);
        pods.net().dns.insert("q-2.moved".to_owned(), vec![ip]);
        pods.start_in_slot(COPY_SLOT, pods.config(2, &ALL, false, "moved"))
            .await;
        let peer_address = "q-2.moved:2380".to_owned();
        let advice = format!("member update {:x} --peer-urls http://{peer_address}", node.0);
        assert_waits(&pods, COPY_SLOT, &advice).await;
        let change = MemberChange {
            relocate: Some(Relocation { node, peer_address }),
            ..MemberChange::default()
        };
        pods.replica(0)
            .change_members_anywhere(&change, in_30s())
            .await
            .unwrap();
        pods.wait_ready(&[COPY_SLOT]).await;
        assert!(has_database(&pods, COPY_SLOT, "kept").await);
    });
}

#[test]
fn a_removed_replica_returns_only_by_its_advice() {
    for etcd_membership in [false, true] {
        run(async {
            let mut pods = cluster().await;
            let change = MemberChange {
                remove: [pods.replica(2).identity().unwrap().1].into(),
                force: true,
                ..MemberChange::default()
            };
            stop_and_damage(&mut pods, 2).await;
            sleep(CHECK_TIME).await;
            pods.replica(0)
                .change_members_anywhere(&change, in_30s())
                .await
                .unwrap();
            let mut config = pods.config(2, &ALL, false, SERVICE);
            config.etcd_membership = etcd_membership;
            pods.start_in_slot(2, config).await;
            if etcd_membership {
                let peer_address = format!("{}:2380", pod_host(2));
                assert_waits(
                    &pods,
                    2,
                    &format!("member add q-2 --peer-urls http://{peer_address}"),
                )
                .await;
                let add = Command::from(NewMember {
                    name: String::new(),
                    peer_address,
                    promote: true,
                });
                pods.replica(0)
                    .propose_anywhere(add, in_30s())
                    .await
                    .unwrap()
                    .0
                    .unwrap();
            } else {
                assert_waits(&pods, 2, "empty data directory").await;
                pods.stop(2).await;
                pods.wipe(2);
                pods.start(2).await;
            }
            sleep(CHECK_TIME).await;
            assert!(has_database(&pods, 2, "kept").await);
        });
    }
}

#[test]
fn a_diverged_replica_keeps_its_files_and_takes_the_history_of_the_majority() {
    for (elections, new_writes) in [(0, 20), (4, 3)] {
        run(async {
            let mut pods = diverge(elections, new_writes).await;
            pods.repairs = true;
            pods.start(NEWEST).await;
            pods.wait_ready(&ALL).await;
            assert_eq!(pods.disks[&NEWEST].times_set_aside(), 1);
            assert!(has_database(&pods, NEWEST, "new_0").await);
            assert!(!has_database(&pods, NEWEST, "lost_0").await);
        });
    }
}

#[test]
fn an_intact_directory_is_set_aside_only_after_a_removal_and_an_addition_at_its_address() {
    // The domain of the added member, and the one in which the replica starts.
    for (added, configured) in [(SERVICE, SERVICE), ("moved", "moved"), ("moved", SERVICE)] {
        run(async {
            let mut pods = cluster().await;
            let change = MemberChange {
                remove: [pods.replica(2).identity().unwrap().1].into(),
                force: true,
                ..MemberChange::default()
            };
            pods.stop(2).await;
            sleep(CHECK_TIME).await;
            pods.replica(0)
                .change_members_anywhere(&change, in_30s())
                .await
                .unwrap();
            let add = Command::from(NewMember {
                name: String::new(),
                peer_address: format!("q-2.{added}:2380"),
                promote: true,
            });
            pods.replica(0)
                .propose_anywhere(add, in_30s())
                .await
                .unwrap()
                .0
                .unwrap();
            let reserved = pods
                .replica(0)
                .read_anywhere(in_30s())
                .await
                .unwrap()
                .pending_members()[0]
                .node;
            pods.copy_volume(2, COPY_SLOT);
            let ip = pods.schedule(COPY_SLOT);
            pods.net().dns.insert("q-2.moved".to_owned(), vec![ip]);
            let slot = if configured == SERVICE { 2 } else { COPY_SLOT };
            let mut config = pods.config(2, &ALL, true, configured);
            config.etcd_membership = true;
            pods.start_in_slot(slot, config.clone()).await;
            if added != configured {
                sleep(2 * CHECK_TIME).await;
                let fault = pods.replica(slot).fault().borrow().clone();
                assert!(fault.unwrap().to_string().contains("was removed"));
                assert_eq!(pods.disks[&slot].times_set_aside(), 0);
                return;
            }
            pods.wait_ready(&[slot]).await;
            pods.stop(slot).await;
            pods.start_in_slot(slot, config).await;
            pods.wait_ready(&[slot]).await;
            assert_eq!(pods.replica(slot).identity().unwrap().1, reserved);
            assert_eq!(pods.disks[&slot].times_set_aside(), 1);
            assert!(has_database(&pods, slot, "kept").await);
        });
    }
}

/// Leaves pod 2 as if it had crashed right after it stored pod 0's snapshot, with `uncommitted` entries of an old leader.
async fn store_snapshot_beside_old_log(pods: &Pods, uncommitted: u64) {
    let (sender, receiver) = (store(&pods.disks[&0]), store(&pods.disks[&2]));
    let last = receiver.log_state().last.unwrap();
    let entry = |offset| Entry {
        position: Position {
            index: Index(last.index.0 + offset),
            ..last
        },
        kind: EntryKind::Blank,
        payload: Vec::new().into(),
    };
    receiver.append((1..=uncommitted).map(entry).collect(), Box::new(Result::unwrap));
    let mut snapshot = sender.open_snapshot().await.unwrap().unwrap();
    let id = snapshot.snapshot().id;
    assert!(id.last.unwrap().term > last.term);
    let mut transfer = receiver.receive_snapshot(id).await.unwrap();
    let bytes = snapshot.read_range(0, usize::MAX).await.unwrap();
    transfer.write(0, bytes).await.unwrap();
    transfer.finish().await.unwrap();
    sender.close().await;
    receiver.close().await;
}

#[test]
fn a_replica_that_has_stored_a_snapshot_and_not_truncated_its_log_starts_by_itself() {
    for uncommitted in [1, 200] {
        run(async {
            let mut pods = cluster().await;
            let identity = pods.replica(2).identity();
            for ordinal in ALL {
                pods.stop(ordinal).await;
            }
            for ordinal in [0, 1] {
                let mut config = pods.config(ordinal, &ALL, false, SERVICE);
                config.snapshot.entries = 10;
                pods.start_in_slot(ordinal, config).await;
            }
            pods.wait_ready(&[0, 1]).await;
            for number in 0..30 {
                pods.write(0, &format!("new_{number}")).await;
            }
            pods.stop(0).await;
            store_snapshot_beside_old_log(&pods, uncommitted).await;
            pods.start(0).await;
            pods.start(2).await;
            pods.wait_ready(&ALL).await;
            assert!(has_database(&pods, 2, "new_29").await);
            assert_eq!(pods.replica(2).identity(), identity);
        });
    }
}
