//! Clusters whose lookups and handshakes take longer than any single attempt may. The clock is paused.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_replica::ChangeReason;
use tokio::time::sleep;

use crate::harness::WAIT;
use crate::paused::run;
use crate::pods::{Pods, SERVICE};

const ALL: [usize; 3] = [0, 1, 2];

/// Forms a cluster, restarts one replica and then all of them, and lets an empty replica join.
async fn form_restart_and_join(mut pods: Pods) {
    for ordinal in ALL {
        pods.schedule(ordinal);
    }
    pods.refresh_dns();
    pods.bootstrap(3).await;
    pods.write(0, "formed").await;
    for (name, restarted) in [("one", &ALL[..1]), ("all", &ALL)] {
        for ordinal in restarted {
            pods.stop(*ordinal).await;
        }
        for ordinal in restarted {
            pods.start(*ordinal).await;
        }
        pods.wait_ready(&ALL).await;
        pods.write(0, name).await;
    }
    pods.stop(2).await;
    pods.wipe(2);
    pods.start(2).await;
    pods.wait_ready(&ALL).await;
    pods.write(2, "joined").await;
}

#[test]
fn a_cluster_forms_and_restarts_with_slow_lookups() {
    for delay_ms in [700, 6_000] {
        let pods = Pods::default();
        pods.net().lookup_delay = Duration::from_millis(delay_ms);
        run(form_restart_and_join(pods).boxed_local());
    }
}

#[test]
fn a_cluster_forms_and_restarts_with_slow_handshakes() {
    for delay_ms in [700, 3_000] {
        let pods = Pods::default();
        pods.net().handshake_delay = Duration::from_millis(delay_ms);
        run(form_restart_and_join(pods).boxed_local());
    }
}

#[test]
fn a_crash_is_detected_as_such_while_dns_hangs() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        sleep(Duration::from_secs(60)).await;
        pods.net().lookup_delay = Duration::from_secs(3_600);
        let leader = |pods: &Pods, among: &[usize]| {
            let mut among = among.iter().copied();
            among.find(|ordinal| pods.replica(*ordinal).leadership().borrow().serving)
        };
        let old = leader(&pods, &ALL).unwrap();
        pods.stop(old).await;
        let others = Vec::from_iter(ALL.into_iter().filter(|ordinal| *ordinal != old));
        let new = WAIT.until("a new leader", async || leader(&pods, &others)).await;
        let change = pods.replica(new).status().last_change.unwrap();
        assert_eq!(change.reason, ChangeReason::Crash);
    });
}

#[test]
fn empty_pods_find_a_survivor_whose_name_resolves_slowly() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(5).await;
        for ordinal in ALL {
            pods.stop(ordinal).await;
            pods.wipe(ordinal);
            for survivor in [3, 4] {
                let blocked = (pods.ips[&survivor], pods.ips[&ordinal]);
                pods.net().blocked.insert(blocked);
            }
        }
        // Only the survivors' own names lead to them.
        pods.net().dns.remove(SERVICE);
        pods.net().lookup_delay = Duration::from_secs(4);
        for ordinal in ALL {
            pods.start(ordinal).await;
        }
        sleep(Duration::from_secs(30)).await;
        for ordinal in ALL {
            assert_eq!(
                pods.replica(ordinal).identity(),
                None,
                "a second cluster has formed"
            );
        }
    });
}
