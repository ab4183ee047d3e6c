//! Tests the warning and the metric about a limit that all users share.

use bytes::Bytes;
use quorate_coordinator::PoolChange;
use quorate_machine::Command;
use quorate_replica::Profile;
use quorate_test_network::TestNetwork;

use crate::harness::in_30s;
use crate::paused;

#[test]
fn the_status_warns_from_four_fifths_of_the_pools() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone]).await;
        let replica = &replicas[0];
        let warning = || {
            let mut warnings = replica.status().warnings.into_iter();
            warnings.find(|text| text.contains("all users share"))
        };
        for pool in 0..205 {
            assert_eq!(warning(), None, "{pool} pools");
            let put = PoolChange::Put {
                key: "item".to_owned(),
                payload: Bytes::new(),
                weight: 1,
            };
            let command = Command::from(put.in_pool(pool.to_string()));
            let written = replica.propose(&command, None, in_30s()).await;
            written.unwrap().outcome.unwrap();
        }
        let warning = warning().unwrap();
        assert!(warning.contains("205 of at most 256 pools"), "{warning}");
        let series = "quorate_shared_limit_used_ratio{limit=\"pools\"} 0.80";
        assert!(replica.metrics_text().contains(series));
    });
}
