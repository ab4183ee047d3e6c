//! Timestamps across leader failures.

use quorate_client::Client;
use quorate_testkit::takers::Takers;

use crate::support::{LONG, Running, ended};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_increase_across_killed_and_paused_leaders() {
    let cluster = Running::with(3, |plan| plan.profile("lan")).await;
    let clients: Vec<Client> = (0..3)
        .map(|_| Client::connect(cluster.seeds()).unwrap().with_deadline(LONG))
        .collect();
    let takers = Takers::start(&clients, (0..60).map(|taker| if taker < 50 { 1 } else { 10_000 }));
    takers.progress(2_000, LONG).await.unwrap();
    for round in 0..4 {
        let leader = cluster.leader().await;
        if round == 3 {
            // The leader resumes with timestamps that it had reserved, and must not hand them out.
            leader.pause().unwrap();
            takers.progress(2_000, LONG).await.unwrap();
            leader.resume().unwrap();
        } else {
            leader.kill().unwrap();
            takers.progress(2_000, LONG).await.unwrap();
            ended(leader).await;
            leader.start().unwrap();
        }
        cluster.ready(LONG).await.unwrap();
        takers.progress(2_000, LONG).await.unwrap();
    }
    let seen = takers.seen();
    println!(
        "{} answers, the longest pause {:?}",
        seen.answers, seen.longest_pause
    );
    assert_eq!(seen.violations, Vec::<String>::new());
    drop(takers);
    for client in clients {
        client.close().await;
    }
}
