//! Tests that members publish their client addresses, and that a learner warns if it is never promoted.

use std::time::Duration;

use tokio::time::sleep;

use crate::harness::WAIT;
use crate::paused::run;
use crate::pods::{Pods, SERVICE};

const ALL: [usize; 3] = [0, 1, 2];
const COPY: usize = 10; // The pod number of a process that runs on a copy of a member's volume.

fn is_advertised(pods: &Pods, address: &str) -> bool {
    let members = pods.replica(0).status().members;
    members.iter().any(|(member, _)| member.client_address == address)
}

#[test]
fn a_member_publishes_its_client_address_but_a_process_on_a_copied_volume_cannot() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        let advertising = |pods: &Pods, address: &str, domain| {
            let mut config = pods.config(2, &ALL, false, domain);
            config.etcd_membership = true;
            address.clone_into(&mut config.listed[2].client_address);
            config
        };
        pods.stop(2).await;
        pods.copy_volume(2, COPY);
        pods.start_in_slot(COPY, advertising(&pods, "copy:1", "other"))
            .await;
        sleep(Duration::from_secs(5)).await;
        assert!(!is_advertised(&pods, "copy:1"));

        pods.start_in_slot(2, advertising(&pods, "new:1", SERVICE)).await;
        WAIT.until("the new address", async || is_advertised(&pods, "new:1"))
            .await;
        pods.wait_ready(&ALL).await;
    });
}

#[test]
#[ignore = "simulates minutes; the gate runs it"]
fn a_learner_has_started_once_it_has_caught_up_and_warns_if_it_is_never_promoted() {
    run(async {
        let mut pods = Pods::default();
        pods.bootstrap(3).await;
        let warns = |pods: &Pods| {
            let warnings = pods.replica(3).status().warnings;
            warnings.iter().any(|warning| warning.contains("still a learner"))
        };
        pods.start(3).await;
        pods.refresh_dns();
        pods.replica(3).started().await.unwrap();
        assert!(!warns(&pods));
        sleep(Duration::from_secs(5 * 60)).await;
        assert!(warns(&pods));
    });
}
