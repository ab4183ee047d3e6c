//! Tests that a replica started from a copied data directory stays out of the original cluster, whether it
//! runs at another address, beside the original, or in its place.

use std::time::Duration;

use quorate_replica::Readiness;
use tokio::time::sleep;

use crate::harness::WAIT;
use crate::paused::run;
use crate::pods::{Pods, SERVICE, pod_host};

pub(crate) const ALL: [usize; 3] = [0, 1, 2];
/// A copy of pod `n` runs in the slot (an address and a volume) numbered `COPY_SLOT + n`.
pub(crate) const COPY_SLOT: usize = 10;
/// Longer than any timeout or interval of the checks that detect copies. The clock is paused.
pub(crate) const CHECK_TIME: Duration = Duration::from_secs(5);

pub(crate) async fn three_pod_cluster() -> Pods {
    let mut pods = Pods::default();
    pods.bootstrap(3).await;
    pods
}

pub(crate) fn leader(pods: &Pods) -> usize {
    let leads = |ordinal: &usize| pods.replica(*ordinal).leadership().borrow().is_me;
    ALL.into_iter().find(leads).unwrap()
}

/// Asserts that the process runs no Raft, and returns the reason that it gives.
#[track_caller]
pub(crate) fn why_not_ready(pods: &Pods, slot: usize) -> String {
    assert_eq!(pods.replica(slot).identity(), None);
    match pods.replica(slot).readiness() {
        Readiness::NotReady { why } => why,
        Readiness::Ready => panic!("slot {slot} is ready"),
    }
}

pub(crate) async fn fault(pods: &Pods, slot: usize) -> String {
    let fault = WAIT
        .until("a fault", async || pods.replica(slot).fault().borrow().clone())
        .await;
    fault.to_string()
}

/// Blocks or unblocks new connections between `slot` and each of `others`.
pub(crate) fn set_blocked(pods: &Pods, slot: usize, others: &[usize], is_blocked: bool) {
    for other in others {
        let (own, other) = (pods.ips[&slot], pods.ips[other]);
        for pair in [(own, other), (other, own)] {
            match is_blocked {
                true => pods.net().blocked.insert(pair),
                false => pods.net().blocked.remove(&pair),
            };
        }
    }
}

/// Stops `ordinal` after a write, and gives it its volume from before that write.
async fn roll_back(pods: &mut Pods, ordinal: usize) {
    pods.copy_volume(ordinal, COPY_SLOT);
    pods.write(ordinal, "lost_by_rollback").await;
    sleep(CHECK_TIME).await;
    pods.stop(ordinal).await;
    pods.copy_volume(COPY_SLOT, ordinal);
}

#[test]
fn copies_in_another_namespace_stay_out_while_the_originals_restart() {
    run(async {
        let mut pods = three_pod_cluster().await;
        for ordinal in ALL {
            pods.copy_volume(ordinal, COPY_SLOT + ordinal);
            let ip = pods.schedule(COPY_SLOT + ordinal);
            pods.net().dns.insert(format!("q-{ordinal}.drill.svc"), vec![ip]);
        }
        // Stop replica 0, so that its copy finds no process at the original address.
        pods.stop(0).await;
        for ordinal in ALL {
            let config = pods.config(ordinal, &ALL, false, "drill.svc");
            pods.start_in_slot(COPY_SLOT + ordinal, config).await;
        }
        // Make all connections seem to come from a copy. Peers must still not use that address.
        pods.net().nat_source = Some(pods.ips[&(COPY_SLOT + 1)]);
        for (returning, leaving) in [(0, 1), (1, 2), (2, 0)] {
            pods.start(returning).await;
            pods.wait_ready(&ALL).await;
            pods.stop(leaving).await;
            sleep(CHECK_TIME).await;
            pods.write(returning, &format!("without_{leaving}")).await;
            assert_eq!(pods.replica(returning).client_ips().len(), 1);
        }
        for ordinal in ALL {
            let why = why_not_ready(&pods, COPY_SLOT + ordinal);
            for part in ["not at its address", &pod_host(ordinal), "quorate fork"] {
                assert!(why.contains(part), "{why}");
            }
        }
    });
}

#[test]
fn a_replica_configured_with_an_alias_of_its_address_is_not_taken_for_a_copy() {
    run(async {
        let mut pods = three_pod_cluster().await;
        for ordinal in ALL {
            pods.stop(ordinal).await;
        }
        // Restart under another domain name. The first replica has no running peer that could verify it.
        for ordinal in ALL {
            let config = pods.config(ordinal, &ALL, false, "peers.svc.cluster.local");
            pods.start_in_slot(ordinal, config).await;
        }
        pods.wait_ready(&ALL).await;

        // Behind NAT, a host may be unable to reach its own public address.
        pods.stop(0).await;
        set_blocked(&pods, 0, &[0], true);
        pods.start_in_slot(0, pods.config(0, &ALL, false, "private"))
            .await;
        pods.wait_ready(&[0]).await;
        pods.write(0, "behind_nat").await;
    });
}

#[test]
fn a_clone_stays_out_even_when_the_original_stops() {
    run(async {
        let mut pods = three_pod_cluster().await;
        for original in ALL {
            pods.copy_volume(original, COPY_SLOT);
            pods.start_in_slot(COPY_SLOT, pods.config(original, &ALL, false, SERVICE))
                .await;
            sleep(CHECK_TIME).await;
            pods.stop(original).await;
            sleep(CHECK_TIME).await;
            let why = why_not_ready(&pods, COPY_SLOT);
            assert!(why.contains("another process is running"), "{why}");
            pods.start(original).await;
            pods.wait_ready(&ALL).await;
            pods.stop(COPY_SLOT).await;
        }
    });
}

#[test]
fn a_clone_that_started_out_of_reach_stops_when_it_reaches_a_peer() {
    run(async {
        let mut pods = three_pod_cluster().await;
        let term = pods.replica(0).leadership().borrow().term;
        pods.copy_volume(0, COPY_SLOT);
        pods.schedule(COPY_SLOT);
        set_blocked(&pods, COPY_SLOT, &ALL, true);
        pods.start_in_slot(COPY_SLOT, pods.config(0, &ALL, false, SERVICE))
            .await;
        sleep(CHECK_TIME).await;
        assert!(pods.replica(COPY_SLOT).identity().is_some(), "the clone must run");
        set_blocked(&pods, COPY_SLOT, &ALL, false);
        let why = fault(&pods, COPY_SLOT).await;
        assert!(why.contains("another process is running"), "{why}");
        pods.write(0, "undisturbed").await;
        assert_eq!(pods.replica(0).leadership().borrow().term, term);
    });
}

#[test]
fn a_rolled_back_replica_stays_out_until_it_rejoins_empty() {
    for was_leader in [false, true] {
        run(async {
            let mut pods = three_pod_cluster().await;
            let old = (leader(&pods) + usize::from(!was_leader)) % 3;
            roll_back(&mut pods, old).await;
            pods.start(old).await;
            sleep(CHECK_TIME).await;
            let why = why_not_ready(&pods, old);
            assert!(why.contains("an older copy"), "{why}");
            pods.write((old + 1) % 3, "without_it").await;

            pods.stop(old).await;
            pods.wipe(old);
            pods.start(old).await;
            pods.wait_ready(&ALL).await;
        });
    }
}

#[test]
fn peers_detect_a_rolled_back_replica_even_after_their_own_restart() {
    run(async {
        let mut pods = three_pod_cluster().await;
        roll_back(&mut pods, 0).await;
        for ordinal in [1, 2] {
            pods.stop(ordinal).await;
            pods.start(ordinal).await;
            sleep(CHECK_TIME).await;
            pods.wait_ready(&[1, 2]).await;
        }
        pods.start(0).await;
        sleep(CHECK_TIME).await;
        assert!(why_not_ready(&pods, 0).contains("an older copy"));
    });
}

#[test]
fn a_rolled_back_replica_that_cannot_dial_stops_when_a_peer_calls_it() {
    run(async {
        let mut pods = three_pod_cluster().await;
        let leader = leader(&pods);
        let old = (leader + 1) % 3;
        roll_back(&mut pods, old).await;
        for other in ALL {
            let pair = (pods.ips[&old], pods.ips[&other]);
            pods.net().blocked.insert(pair);
        }
        pods.start(old).await;
        let why = fault(&pods, old).await;
        assert!(why.contains("an older copy"), "{why}");
        pods.write(leader, "the_leader_stays").await;
    });
}

#[test]
fn a_rolled_back_replica_elects_no_follower_that_lacks_an_acknowledged_write() {
    run(async {
        let mut pods = three_pod_cluster().await;
        let leader = leader(&pods);
        let (old, behind) = ((leader + 1) % 3, (leader + 2) % 3);
        pods.stop(behind).await;
        roll_back(&mut pods, old).await;
        // The lagging follower can call the leader, but the leader cannot send it entries.
        let pair = (pods.ips[&leader], pods.ips[&behind]);
        pods.net().blocked.insert(pair);
        pods.start(behind).await;
        sleep(CHECK_TIME).await;
        pods.stop(leader).await;

        pods.start(old).await;
        sleep(CHECK_TIME).await;
        assert!(why_not_ready(&pods, old).contains("an older copy"));
        assert!(!pods.replica(behind).leadership().borrow().is_me);
    });
}
