//! When the first three pods of a cluster lose their data, they must not form a second cluster beside the
//! surviving members. The clock is paused.

use std::time::Duration;

use tokio::time::sleep;

use crate::harness::WAIT;
use crate::paused::run;
use crate::pods::{Pods, SERVICE, pod_host};

const FOUNDERS: [usize; 3] = [0, 1, 2];
const SURVIVORS: [usize; 2] = [3, 4];
/// Longer than a replica waits for DNS.
const LONG_WAIT: Duration = Duration::from_secs(60);

/// Starts five voters, and restarts the first three (the founders) empty at new addresses. DNS stays stale.
async fn three_of_five_lost(pods: &mut Pods) {
    pods.bootstrap(5).await;
    for ordinal in FOUNDERS {
        pods.delete(ordinal).await;
        pods.wipe(ordinal);
    }
    sleep(Duration::from_secs(5)).await;
    for ordinal in FOUNDERS {
        pods.start(ordinal).await;
    }
}

fn block_dials(pods: &Pods, from: &[usize], to: &[usize]) {
    for from in from {
        for to in to {
            pods.net().blocked.insert((pods.ips[from], pods.ips[to]));
        }
    }
}

/// After a minute, none of the first three has a cluster, and each reports `why`.
async fn assert_waiting(pods: &Pods, why: &str) {
    sleep(LONG_WAIT).await;
    for ordinal in FOUNDERS {
        let replica = pods.replica(ordinal);
        let waiting = replica.waiting().borrow().clone();
        assert_eq!(replica.identity(), None, "q-{ordinal} formed a cluster");
        assert!(waiting.contains(why), "q-{ordinal}: {waiting}");
    }
}

#[test]
#[ignore = "simulates minutes; the gate runs it"]
fn empty_pods_find_the_survivors_despite_stale_dns() {
    let stale_responses: [fn(&Pods); 4] = [
        |_| {},
        |pods| _ = pods.net().dns.remove(SERVICE),
        |pods| {
            pods.net()
                .dns
                .retain(|name, _| !SURVIVORS.map(pod_host).contains(name))
        },
        // Only the founders' names resolve, and the Service lists only pod 0.
        |pods| {
            pods.net()
                .dns
                .retain(|name, _| !SURVIVORS.map(pod_host).contains(name));
            pods.net().dns.insert(SERVICE.to_owned(), vec![pods.ips[&0]]);
        },
    ];
    for make_stale in stale_responses {
        run(async {
            let mut pods = Pods::default();
            three_of_five_lost(&mut pods).await;
            block_dials(&pods, &SURVIVORS, &FOUNDERS);
            pods.refresh_dns();
            make_stale(&pods);
            sleep(Duration::from_secs(30)).await;
            pods.refresh_dns();
            assert_waiting(&pods, "quorate recover").await;

            // Stop the survivors, as an operator does before a recovery.
            for ordinal in SURVIVORS {
                pods.delete(ordinal).await;
            }
            pods.refresh_dns();
            assert_waiting(&pods, "not forming a new cluster").await;
            assert_waiting(&pods, "To join that cluster, add its members").await;
        });
    }
}

#[test]
#[ignore = "simulates minutes; the gate runs it"]
fn a_survivor_that_reaches_one_empty_replica_keeps_all_of_them_from_bootstrapping() {
    run(async {
        let mut pods = Pods::default();
        pods.has_static_members = true;
        pods.bootstrap(5).await;
        pods.delete(4).await;
        for ordinal in FOUNDERS {
            pods.stop(ordinal).await;
            pods.wipe(ordinal);
        }
        block_dials(&pods, &[3], &[0, 2]);
        sleep(Duration::from_secs(5)).await;
        for ordinal in FOUNDERS {
            pods.start(ordinal).await;
        }
        assert_waiting(&pods, "quorate recover").await;

        // Follow the message's steps for a new, empty cluster: delete the survivor and restart the others.
        pods.delete(3).await;
        for ordinal in FOUNDERS {
            pods.stop(ordinal).await;
            pods.start(ordinal).await;
        }
        pods.wait_ready(&FOUNDERS).await;
    });
}

#[test]
fn a_single_founder_forms_no_second_cluster() {
    run(async {
        let mut pods = Pods::default();
        pods.has_static_members = true;
        pods.bootstrap(3).await;
        pods.stop(0).await;
        pods.wipe(0);
        sleep(Duration::from_secs(5)).await;
        pods.start_with(0, &[0], false).await;
        sleep(LONG_WAIT).await;
        assert_eq!(pods.replica(0).identity(), None);
    });
}

#[test]
fn bootstrap_waits_for_an_unresponsive_pod_only_if_it_belongs_to_the_stateful_set() {
    run(async {
        let mut pods = Pods::default();
        pods.schedule(3);
        for ordinal in FOUNDERS {
            pods.start(ordinal).await;
        }
        pods.refresh_dns();
        assert_waiting(&pods, "waiting for q-3").await;
        // Without its DNS name, the address is still in the Service but is no pod of the StatefulSet.
        pods.net().dns.remove(&pod_host(3));
        pods.wait_ready(&FOUNDERS).await;
    });
}

#[test]
fn a_new_stateful_set_bootstraps_without_delay() {
    for (size, has_service) in [(3, true), (5, true), (3, false)] {
        run(async {
            let mut pods = Pods::default();
            for ordinal in 0..size {
                pods.start(ordinal).await;
            }
            pods.refresh_dns();
            if !has_service {
                pods.net().dns.remove(SERVICE);
            }
            let took = pods.wait_ready(&FOUNDERS).await;
            assert!(
                took < Duration::from_secs(if size == 3 { 1 } else { 3 }),
                "{size}: {took:?}"
            );
        });
    }
}

#[test]
fn a_new_cluster_forms_once_every_survivor_is_seen_empty() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        let (old, _) = pods.replica(0).identity().unwrap();
        for lost in [&[0, 1][..], &[2]] {
            for ordinal in lost {
                pods.stop(*ordinal).await;
                pods.wipe(*ordinal);
            }
            for ordinal in lost {
                pods.start(*ordinal).await;
            }
            sleep(Duration::from_secs(5)).await;
        }
        pods.wait_ready(&FOUNDERS).await;
        assert_ne!(pods.replica(0).identity().unwrap().0, old);
    });
}

#[test]
fn empty_pods_join_a_later_pod_that_is_a_cluster_of_one() {
    for joins in [false, true] {
        run(async {
            // Set up the result of `quorate recover`: a cluster that dials none of the first pods.
            let mut pods = Pods::default();
            pods.start_with(3, &[3], false).await;
            pods.wait_ready(&[3]).await;
            let (recovered, _) = pods.replica(3).identity().unwrap();
            for ordinal in FOUNDERS {
                pods.start_with(ordinal, &FOUNDERS, joins).await;
            }
            pods.refresh_dns();
            for ordinal in FOUNDERS {
                let (cluster, _) = WAIT
                    .until("a member", async || pods.replica(ordinal).identity())
                    .await;
                assert_eq!(cluster, recovered);
            }
        });
    }
}
