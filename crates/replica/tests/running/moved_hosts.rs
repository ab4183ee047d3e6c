//! Tests restarts at addresses that the membership lacks. `tests/addresses/table.py` covers the combinations.

use std::time::Duration;

use tokio::time::sleep;

use crate::copied_data_dirs::{ALL, CHECK_TIME, COPY_SLOT, set_blocked, three_pod_cluster, why_not_ready};
use crate::harness::WAIT;
use crate::paused::run;
use crate::pods::{Pods, SERVICE, pod_host};

const MOVED: &str = "moved.svc";

/// Starts replica `ordinal` in `slot`, with a list in which the replicas `moved` are at their IP addresses in the
/// slots for copies.
async fn start_listing(pods: &mut Pods, ordinal: usize, slot: usize, moved: &[usize]) {
    let (mut config, new) = (
        pods.config(ordinal, &ALL, false, SERVICE),
        pods.config(ordinal, &ALL, false, MOVED),
    );
    for other in moved {
        config.listed[*other] = new.listed[*other].clone();
        let ip = pods.schedule(COPY_SLOT + other);
        pods.net().dns.insert(format!("q-{other}.{MOVED}"), vec![ip]);
    }
    pods.start_in_slot(slot, config).await;
}

async fn stop_all(pods: &mut Pods) {
    sleep(Duration::from_secs(1)).await;
    for ordinal in ALL {
        pods.stop(ordinal).await;
    }
}

fn moved_members(pods: &Pods) -> usize {
    let members = pods.replica(0).status().members;
    members
        .iter()
        .filter(|(member, _)| member.peer_address.contains(MOVED))
        .count()
}

#[test]
fn replicas_that_cannot_reach_themselves_restart_together_and_warn_only_if_no_peer_can() {
    run(async {
        let mut pods = three_pod_cluster().await;
        stop_all(&mut pods).await;
        for ordinal in ALL {
            set_blocked(&pods, ordinal, &[ordinal], true);
            pods.start_in_slot(ordinal, pods.config(ordinal, &ALL, false, "private"))
                .await;
        }
        pods.wait_ready(&ALL).await;
        let warns = |ordinal| {
            pods.replica(ordinal)
                .status()
                .warnings
                .concat()
                .contains("would not come back")
        };
        sleep(3 * CHECK_TIME).await;
        assert_eq!(ALL.map(warns), [false; 3]);

        pods.net().dns.remove(&pod_host(1));
        sleep(3 * CHECK_TIME).await;
        assert_eq!(ALL.map(warns), [false, true, false]);
        pods.refresh_dns();
        WAIT.until("no warning", async || !warns(1)).await;
    });
}

#[test]
fn a_majority_moves_once_the_remaining_replica_lists_the_new_addresses() {
    run(async {
        let mut pods = three_pod_cluster().await;
        stop_all(&mut pods).await;
        pods.start(0).await;
        for ordinal in [1, 2] {
            pods.copy_volume(ordinal, COPY_SLOT + ordinal);
            start_listing(&mut pods, ordinal, COPY_SLOT + ordinal, &[1, 2]).await;
        }
        sleep(2 * CHECK_TIME).await;
        assert!(
            why_not_ready(&pods, COPY_SLOT + 1).contains("Start every replica with the current addresses")
        );

        // Interrupt the move as soon as it has been accepted.
        pods.stop(0).await;
        start_listing(&mut pods, 0, 0, &[1, 2]).await;
        WAIT.until("an accepted move", async || {
            pods.replica(COPY_SLOT + 1).identity()
        })
        .await;
        assert_eq!(moved_members(&pods), 0);
        let slots = [0, COPY_SLOT + 1, COPY_SLOT + 2];
        for (ordinal, slot) in slots.into_iter().enumerate() {
            pods.stop(slot).await;
            start_listing(&mut pods, ordinal, slot, &[1, 2]).await;
        }
        pods.wait_ready(&slots).await;
        WAIT.until("the new addresses", async || moved_members(&pods) == 2)
            .await;
    });
}

#[test]
fn a_list_that_leads_to_an_outdated_copy_does_not_admit_it() {
    run(async {
        let mut pods = three_pod_cluster().await;
        pods.copy_volume(1, COPY_SLOT + 1);
        pods.write(0, "later").await;
        pods.write(0, "latest").await;
        stop_all(&mut pods).await;
        start_listing(&mut pods, 0, 0, &[1]).await;
        start_listing(&mut pods, 1, COPY_SLOT + 1, &[1]).await;
        sleep(3 * CHECK_TIME).await;
        assert!(why_not_ready(&pods, COPY_SLOT + 1).contains("not at its address"));
    });
}
