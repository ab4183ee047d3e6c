//! Tests that peers reach a replaced pod while DNS still returns its old address, or no address.

use std::time::Duration;

use tokio::time::sleep;

use crate::harness::in_30s;
use crate::paused::run;
use crate::pods::{Pods, pod_host};

/// The time within which a replaced pod must be ready, on a paused clock, although DNS stays stale.
const READY_WITHIN: Duration = Duration::from_secs(4);

#[test]
fn all_pods_are_replaced_while_their_names_stay_stale() {
    for is_name_removed in [false, true] {
        run(async {
            let mut pods = Pods::default();
            pods.bootstrap(3).await;
            for ordinal in [2, 1, 0] {
                pods.replica(ordinal).prepare_stop().await;
                pods.delete(ordinal).await;
                if is_name_removed {
                    pods.net().dns.remove(&pod_host(ordinal));
                }
                // In the last round, the two other pods have never been able to resolve each other.
                for other in (0..3).filter(|other| *other != ordinal) {
                    pods.write(other, &format!("without_{ordinal}_at_{other}")).await;
                }
                pods.start(ordinal).await;
                if ordinal == 0 {
                    // All pod names are stale now, so only the Service's DNS record can lead to the peers.
                    pods.refresh_service();
                }
                let took = pods.wait_ready(&[ordinal]).await;
                assert!(took < READY_WITHIN, "q-{ordinal}: {took:?}");
                sleep(READY_WITHIN).await;
            }
        });
    }
}

#[test]
fn pods_that_swap_their_addresses_say_who_responds_and_recover_with_dns() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        for ordinal in 0..3 {
            pods.stop(ordinal).await;
        }
        // Without source addresses, only DNS can lead to a peer.
        pods.has_static_members = true;
        let old = pods.ips.clone();
        for ordinal in 0..3 {
            pods.ips.insert(ordinal, old[&((ordinal + 1) % 3)]);
        }
        pods.net().nat_source = Some([10, 0, 0, 200].into());
        for ordinal in 0..3 {
            pods.start(ordinal).await;
        }
        sleep(3 * READY_WITHIN).await;
        let (_, node) = pods.replica(0).identity().unwrap();
        let want = format!("cannot be reached: {}:2382: node {node} responds there", old[&1]);
        let is_explained = |text: &String| text.starts_with("q-1") && text.contains(&want);
        let warnings = pods.replica(2).status().warnings;
        assert!(warnings.iter().any(is_explained), "{warnings:?}");

        pods.refresh_dns();
        let took = pods.wait_ready(&[0, 1, 2]).await;
        assert!(took < READY_WITHIN, "{took:?}");
        sleep(READY_WITHIN).await;
        let warnings = pods.replica(2).status().warnings;
        assert!(
            !warnings.iter().any(|text| text.contains("reached")),
            "{warnings:?}"
        );
    });
}

#[test]
fn names_that_lead_to_another_cluster_one_after_the_other_stop_no_replica() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        for ordinal in 0..3 {
            pods.stop(ordinal).await;
        }
        // Two other installations, each of one replica with a peer's name.
        for ordinal in [1, 2] {
            let config = pods.config(ordinal, &[ordinal], false, "other.svc");
            pods.start_in_slot(ordinal + 10, config).await;
        }
        pods.wait_ready(&[11, 12]).await;
        pods.start(0).await;
        for ordinal in [1, 2] {
            pods.net()
                .dns
                .insert(pod_host(ordinal), vec![pods.ips[&(ordinal + 10)]]);
            sleep(3 * READY_WITHIN).await;
            pods.refresh_name(ordinal);
        }
        pods.start(1).await;
        pods.wait_ready(&[0, 1]).await;
    });
}

#[test]
fn a_pod_that_lost_its_volume_rejoins_while_its_name_is_stale() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        pods.delete(0).await;
        pods.wipe(0);
        pods.write(1, "before").await;
        pods.start(0).await;
        let took = pods.wait_ready(&[0]).await;
        assert!(took < READY_WITHIN, "{took:?}");
        pods.write(0, "after").await;
    });
}

#[test]
fn a_connections_source_ip_is_not_used_if_another_member_responds_there() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        // Another member responds at the address that all connections seem to come from.
        pods.net().nat_source = Some(pods.ips[&1]);
        pods.delete(2).await;
        pods.start(2).await;
        sleep(READY_WITHIN).await;
        let client_address = |ordinal| format!("{}:2379", pod_host(ordinal));
        assert_eq!(pods.replica(0).client_ips(), [(client_address(1), pods.ips[&1])]);

        pods.refresh_dns();
        pods.wait_ready(&[2]).await;
        sleep(READY_WITHIN).await;
        let ips = pods.replica(0).client_ips();
        assert!(ips.contains(&(client_address(2), pods.ips[&2])), "{ips:?}");
        pods.replica(2).read_anywhere(in_30s()).await.unwrap();
    });
}
