//! Tests of how the CLI, the metrics and the console show sick workers and work that is set aside.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::{Client, HandlerError, Progress, Worker, v1};
use quorate_wait::Wait;
use tokio::time::timeout;

use crate::test_cluster::{TIMEOUT, TestCluster};

const WAIT: Wait = Wait::new(TIMEOUT, Duration::from_millis(200));

/// A data node that fails the shards from `first_bad` on while `broken` is set.
async fn data_node(client: &Client, name: &str, first_bad: u32, broken: &Arc<AtomicBool>) -> Worker {
    let broken = Arc::clone(broken);
    let builder = Worker::builder(client, v1::WorkerKind::DataNode, name, "127.0.0.1:1").ttl(TIMEOUT);
    let builder = builder.on_assign(move |assignment, _| {
        let fails = assignment.work.unwrap().shard >= first_bad && broken.load(Ordering::Relaxed);
        std::future::ready(if fails {
            Err(HandlerError::from("wrong password"))
        } else {
            Ok(())
        })
    });
    builder.start().await.unwrap()
}

pub(crate) fn assert_page_has(cluster: &TestCluster, path: &str, texts: &[&str]) {
    let mut stream = TcpStream::connect(cluster.local.processes()[0].http_address()).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    for text in texts {
        assert!(page.contains(text), "{text} is not in {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sick_worker_is_shown_with_its_error_until_it_is_repaired() {
    let cluster = TestCluster::start(1).await;
    let (client, broken) = (cluster.local.client().unwrap(), Arc::new(AtomicBool::new(true)));
    let _good = data_node(&client, "good", 4, &broken).await;
    let bad = data_node(&client, "bad", 0, &broken).await;
    cluster.create_collection("books", &["--shards", "4"]);
    let list = || cluster.json_rows(&["workers", "list"]);
    WAIT.until("a sick worker", async || list()[1]["sick"].is_array())
        .await;
    assert!(list()[0]["sick"].is_null());
    assert_eq!(list()[1]["state"], "working");
    assert_eq!(list()[1]["sick"][0]["why"], "wrong password");
    let table = cluster.succeeds(&["workers", "list"]);
    assert!(
        table.contains(" sick ") && table.ends_with("data_channel failed: wrong password\n"),
        "{table}"
    );
    let info = r#"quorate_sick_worker_info{fault="fails",kind="data_channel",worker="bad"} 1"#;
    assert_page_has(&cluster, "/metrics", &["quorate_workers_sick 1", info]);
    assert_page_has(&cluster, "/console.json", &["A worker is sick", "wrong password"]);

    broken.store(false, Ordering::Relaxed);
    WAIT.until("its return", async || {
        list()[1]["sick"].is_null() && !bad.held().is_empty()
    })
    .await;
    assert_page_has(&cluster, "/metrics", &["quorate_workers_sick 0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn work_that_fails_everywhere_is_listed_and_retried() {
    let cluster = TestCluster::start(1).await;
    let (client, broken) = (cluster.local.client().unwrap(), Arc::new(AtomicBool::new(true)));
    let workers = [
        data_node(&client, "d1", 4, &broken).await,
        data_node(&client, "d2", 4, &broken).await,
    ];
    let books = cluster.create_collection("books", &["--shards", "5"]);
    let set_aside = || cluster.json_rows(&["workers", "retry", "--dry-run", "--collection", "books"]);
    // Only the successes of other work show that this is not an outage.
    let mut others = 0;
    WAIT.until("work that is set aside", async || {
        others += 1;
        cluster.create_collection(&format!("other{others}"), &["--shards", "4"]);
        !set_aside().is_empty()
    })
    .await;
    assert_eq!(set_aside()[0]["why"], "wrong password");
    assert_page_has(
        &cluster,
        "/metrics",
        &["quorate_workers_sick 0", "quorate_work_set_aside 1"],
    );
    assert_page_has(&cluster, "/console.json", &["Work is set aside"]);
    assert!(
        cluster
            .fails(&["workers", "retry", "--collection", "films"])
            .contains("films")
    );
    assert_eq!(
        cluster.json(&["workers", "retry", "--collection", "other1"])["retried"],
        0
    );
    assert_eq!(cluster.json(&["workers", "retry"])["retried"], 1);

    broken.store(false, Ordering::Relaxed);
    WAIT.until("all shards", async || {
        let held = workers.iter().flat_map(Worker::held);
        held.filter(|held| held.work.unwrap().collection_id == books)
            .count()
            == 5
    })
    .await;
    assert!(set_aside().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_take_outlasts_its_deadline_only_while_it_reports_progress() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.local.client().unwrap();
    let _good = data_node(&client, "good", 0, &Arc::default()).await;
    // The move budget allows two trials among 20 channels.
    for name in ["books", "films"] {
        cluster.create_collection(name, &["--shards", "10"]);
    }
    // Until the leader has committed their reports, the channels count as a queue, which a new node may share freely.
    let is_held = |row: &serde_json::Value| row["standing"] == "held";
    for name in ["books", "films"] {
        WAIT.until("all shards", async || {
            cluster
                .json_rows(&["explain", name])
                .into_iter()
                .filter(is_held)
                .count()
                == 10
        })
        .await;
    }
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    let mut workers = Vec::new();
    // The slow node begins first, so it would also time out first.
    for (name, steps) in [("slow", u32::MAX), ("hung", 20)] {
        let (takes, revokes) = (events.clone(), events.clone());
        let builder = Worker::builder(&client, v1::WorkerKind::DataNode, name, "127.0.0.1:1")
            .ttl(TIMEOUT)
            .on_assign(move |_, _| {
                takes.send((name, "takes")).unwrap();
                async move {
                    for _ in 0..steps {
                        Progress::current().advance();
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    std::future::pending::<Result<(), HandlerError>>().await
                }
            })
            .on_revoke(move |_| {
                revokes.send((name, "releases")).unwrap();
                async {}
            });
        workers.push(builder.start().await.unwrap());
        assert_eq!(timeout(TIMEOUT, received.recv()).await, Ok(Some((name, "takes"))));
    }
    assert_eq!(
        timeout(4 * TIMEOUT, received.recv()).await,
        Ok(Some(("hung", "releases")))
    );
}
