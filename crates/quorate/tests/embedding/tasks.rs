//! Leader tasks, and programs that fail, panic or block.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use crate::cluster::{Cluster, LONG, WAIT, put, soon};

#[tokio::test]
async fn a_task_that_fails_everywhere_is_restarted_ever_later_and_passes_leadership_on() {
    let (sender, mut starts) = mpsc::unbounded_channel();
    let cluster = Cluster::start(3, |number, builder| {
        let sender = sender.clone();
        builder.leader_task(move |leader| {
            sender.send((number, leader.token(), Instant::now())).unwrap();
            async move {
                if number == 0 {
                    panic!("as planned")
                } else {
                    Err("as planned".into())
                }
            }
        })
    })
    .await;
    let mut seen: Vec<(usize, u64, Instant)> = Vec::new();
    while !(0..3).all(|number| seen.iter().any(|(at, ..)| *at == number)) {
        seen.push(soon(starts.recv()).await.unwrap());
    }
    assert!(seen.chunk_by(|a, b| a.1 == b.1).all(|term| term.len() <= 5));
    assert!(
        seen.windows(2)
            .any(|pair| pair[0].1 == pair[1].1 && pair[1].2 - pair[0].2 >= Duration::from_millis(800))
    );
    cluster.etcd_put_number("the cluster still serves", 1).await;
}

#[tokio::test]
async fn a_task_that_returns_is_restarted_only_after_a_failed_confirm() {
    let cluster = Cluster::start(3, |_, builder| builder).await;
    let (sender, mut starts) = mpsc::unbounded_channel();
    let mut is_first = true;
    let leading = cluster.at(cluster.leader().await).while_leader(|leader| {
        sender.send(leader.token()).unwrap();
        let must_fail = std::mem::take(&mut is_first);
        async move { while must_fail && leader.confirm(Duration::ZERO).await.is_ok() {} }
    });
    let check = async {
        assert_eq!(soon(starts.recv()).await, soon(starts.recv()).await);
        assert!(
            tokio::time::timeout(Duration::from_secs(1), starts.recv())
                .await
                .is_err()
        );
    };
    tokio::select! {
        () = leading => unreachable!(),
        () = check => {}
    }
}

#[tokio::test]
async fn a_panic_of_the_owner_ends_its_replica_and_the_log_stays_quiet() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(Arc::new(log.reopen().unwrap()))
        .finish();
    // While only one subscriber exists, tracing disables each call site that another test's thread reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _subscriber = tracing::subscriber::set_default(subscriber);
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let (leader, guard) = (cluster.leader().await, cluster.guard().await);
    let coordinator = cluster.running[leader].take();
    let owner = tokio::spawn(async move { panic!("as planned, with {coordinator:?}") });
    assert!(owner.await.is_err());
    soon(guard.lost()).await;
    put(&cluster.guard().await, "a", 1).await.unwrap();

    let text = || std::fs::read_to_string(log.path()).unwrap();
    WAIT.until("the stop", async || text().contains("replica stopped"))
        .await;
    let restarted = cluster.builders[leader].clone().start().await.unwrap();
    soon(restarted.ready()).await.unwrap();
    assert!(!text().contains("openraft"), "{}", text());
}

#[tokio::test]
async fn a_blocked_runtime_causes_no_election_but_a_stuck_one_passes_leadership_on() {
    let started = Instant::now();
    let cluster = Cluster::start(3, |_, builder| builder.leader_task(|_| std::future::pending())).await;
    let guard = cluster.guard().await;
    // Raft works while this test's only thread is blocked.
    let writer = guard.clone();
    let write = std::thread::spawn(move || {
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(put(&writer, "a", 1))
    });
    write.join().unwrap().unwrap();
    while guard.is_valid() {
        assert!(started.elapsed() < LONG);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(started.elapsed() > Duration::from_secs(5));
    put(&cluster.guard().await, "a", 2).await.unwrap();
}
