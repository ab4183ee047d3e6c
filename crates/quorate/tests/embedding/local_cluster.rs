//! The settings and faults of `LocalCluster`.

use quorate::LocalCluster;

use crate::cluster::LONG;
use crate::echo::call;
use crate::upgrade::binary;

/// Returns the release of the leader.
async fn write(cluster: &LocalCluster) -> String {
    let channel = cluster.client().with_deadline(LONG).leader_channel();
    call(channel.with_request_ids(), "a/1".to_owned()).await.unwrap()
}

#[tokio::test]
async fn a_wrong_setting_fails_the_start_with_the_replicas_message() {
    let builder = || LocalCluster::builder(binary("first"));
    for builder in [
        builder().arg("--profile=moon"),
        builder().env("QUORATE_PROFILE", "moon"),
    ] {
        // Programs may spawn the start, so its future must be `Send`.
        let started = tokio::spawn(builder.start()).await.unwrap();
        let error = started.unwrap_err().to_string();
        assert!(error.contains("exited") && error.contains("moon"), "{error}");
    }
}

#[tokio::test]
async fn a_frozen_leader_is_replaced_and_can_be_resumed_or_restarted() {
    let cluster = LocalCluster::start(binary("first")).await.unwrap();
    let first = cluster.leader().await.unwrap();
    cluster.freeze(&first).unwrap();
    let second = cluster.leader().await.unwrap();
    assert_ne!(first, second);

    cluster.freeze(&second).unwrap();
    assert!(
        cluster
            .leader()
            .await
            .unwrap_err()
            .to_string()
            .contains("majority")
    );
    cluster.resume(&first).unwrap();
    assert_eq!(write(&cluster).await, "first");

    cluster.restart_with(&second, binary("first")).await.unwrap();
    cluster.kill(&first).await.unwrap();
    assert_eq!(write(&cluster).await, "first");
    assert!(cluster.freeze("d").unwrap_err().to_string().contains("a, b, c"));
}

#[tokio::test]
async fn a_failed_upgrade_is_reported_and_a_stopped_cluster_can_be_upgraded() {
    let builder = LocalCluster::builder(binary("first")).arg("--log-format=json");
    let cluster = builder.start().await.unwrap();
    assert_eq!(write(&cluster).await, "first");
    for (program, want) in [("/no/such/program", "cannot be started"), ("false", "exited")] {
        let error = cluster.restart_with("a", program).await.unwrap_err();
        assert!(error.to_string().contains(want), "{error}");
    }
    cluster.kill("b").await.unwrap();
    cluster.kill("c").await.unwrap();
    for name in cluster.names() {
        cluster.restart_with(name, binary("second")).await.unwrap();
    }
    for name in cluster.names() {
        cluster.kill(name).await.unwrap();
    }
    cluster.restart_killed().await.unwrap();
    assert_eq!(write(&cluster).await, "second");

    let log = cluster.log("c").unwrap();
    let is_json_start = |line: &&str| line.starts_with('{') && line.contains("replica started");
    assert!(log.lines().filter(is_json_start).count() > 1, "{log}");
}
