//! Tests that allocated timestamps keep increasing across leader failures.

use quorate_client::Client;
use quorate_testkit::timestamp_load::TimestampLoad;

use crate::support::{LONG_TIMEOUT, TestCluster, wait_for_exit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_increase_across_killed_and_paused_leaders() {
    let cluster = TestCluster::start_with(3, |config| config.profile("lan")).await;
    let clients: Vec<Client> = (0..3)
        .map(|_| {
            Client::connect(cluster.seeds())
                .unwrap()
                .with_deadline(LONG_TIMEOUT)
        })
        .collect();
    let load = TimestampLoad::start(&clients, (0..60).map(|task| if task < 50 { 1 } else { 10_000 }));
    load.progress(2_000, LONG_TIMEOUT).await.unwrap();
    for round in 0..4 {
        let leader = cluster.leader().await;
        if round == 3 {
            // The leader resumes with timestamps that it had reserved, and must not hand them out.
            leader.pause().unwrap();
            load.progress(2_000, LONG_TIMEOUT).await.unwrap();
            leader.resume().unwrap();
        } else {
            leader.kill().unwrap();
            load.progress(2_000, LONG_TIMEOUT).await.unwrap();
            wait_for_exit(leader).await;
            leader.start().unwrap();
        }
        cluster.ready(LONG_TIMEOUT).await.unwrap();
        load.progress(2_000, LONG_TIMEOUT).await.unwrap();
    }
    let stats = load.stats();
    println!(
        "{} responses, the longest pause {:?}",
        stats.answers, stats.longest_pause
    );
    assert_eq!(stats.violations, Vec::<String>::new());
    drop(load);
    for client in clients {
        client.close().await;
    }
}
