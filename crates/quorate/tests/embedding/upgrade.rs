//! Two releases of one program, from `tests/upgrade`, as real processes.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_api::etcdserverpb::{RangeRequest, kv_client::KvClient};
use quorate_client::Client;
use quorate_local::{Cluster, ClusterConfig, Process};
use serde_json::{Value, json};

use crate::cluster::{LONG, until};
use crate::echo::call;

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

/// Makes `link` lead to a release. Cargo builds both before it runs the tests.
fn install(link: &Path, release: &str) {
    let test = std::env::current_exe().unwrap();
    let path = test
        .ancestors()
        .nth(2)
        .unwrap()
        .join(format!("examples/upgrade_{release}"));
    assert!(path.exists(), "`cargo test -p quorate` builds {path:?}");
    let _ = std::fs::remove_file(link);
    std::os::unix::fs::symlink(path, link).unwrap();
}

/// The load writes dozens of rows a second that the old build cannot decode.
fn assert_row_warnings_are_rare(log: &str, elapsed: Duration) {
    let warnings = log.matches("cannot decode the row").count() as u64;
    assert!(warnings <= 1 + elapsed.as_secs() / 10, "{log}");
}

#[tokio::test]
async fn no_row_or_field_is_lost_in_an_upgrade_a_rollback_a_raise_and_a_late_rollback() {
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("program");
    install(&link, "first");
    let cluster = Cluster::start(ClusterConfig::new(&link, directory.path()))
        .await
        .unwrap();
    cluster.ready(LONG).await.unwrap();
    let client = Client::builder(cluster.seeds()).deadline(LONG).connect().unwrap();
    let channel = client.leader_channel().with_request_ids();

    let (responses, is_done) = (RefCell::new(Vec::new()), Cell::new(false));
    let load = join_all(TOPICS.map(async |topic| {
        for number in (0..).take_while(|_| !is_done.get()) {
            let release = call(channel.clone(), format!("{topic}/{number}")).await.unwrap();
            responses.borrow_mut().push((topic, release));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }));
    let lead = async |process: &Process| {
        // An older build may have handed over again before the transfer returns.
        let _ = client.cluster().transfer_leadership(Some(process.node())).await;
        let count = responses.borrow().len() + 3 * TOPICS.len();
        until(async || (responses.borrow().len() >= count).then_some(())).await;
    };
    let kill_as_leader_and_start = async |process: &Process, release| {
        lead(process).await;
        process.kill().unwrap();
        process.exited().await;
        install(&link, release);
        process.start().unwrap();
        cluster.ready(LONG).await.unwrap();
        lead(process).await;
    };
    let steps = async {
        let (processes, raise) = (cluster.processes(), || call(channel.clone(), "raise".to_owned()));
        for release in ["second", "first", "second"] {
            for (number, process) in processes.iter().enumerate() {
                if number > 0 {
                    let rejected = raise().await.unwrap_err();
                    assert!(rejected.message().contains("cannot raise"), "{rejected}");
                }
                kill_as_leader_and_start(process, release).await;
            }
        }
        let began = Instant::now();
        raise().await.unwrap();
        for (process, release) in processes.iter().zip(["first", "second", "second"]) {
            kill_as_leader_and_start(process, release).await;
        }
        kill_as_leader_and_start(&processes[1], "first").await;
        // A transfer goes to another voter if its target is slow, so the old build may have yet to lead.
        let log = || std::fs::read_to_string(processes[0].log_path()).unwrap();
        let has_led = |log: String| {
            log.rsplit("replica started")
                .next()
                .unwrap()
                .contains("starting the leader's")
        };
        until(async || {
            lead(&processes[0]).await;
            has_led(log()).then_some(())
        })
        .await;
        let is_handover = |line: &str| line.contains("transferred") && line.contains("supports only 0");
        until(async || log().lines().any(is_handover).then_some(())).await;
        assert_row_warnings_are_rare(&log(), began.elapsed());
        is_done.set(true);
    };
    tokio::join!(load, Box::pin(steps));

    let mut kv = KvClient::connect(format!("http://{}", cluster.seeds()[2]))
        .await
        .unwrap();
    let responses = responses.take();
    for topic in TOPICS {
        let releases = Vec::from_iter(
            responses
                .iter()
                .filter(|(of, _)| *of == topic)
                .map(|(_, release)| release.as_str()),
        );
        let (before, after) =
            releases.split_at(releases.iter().position(|release| *release == "raised").unwrap());
        assert!(before.contains(&"first") && before.contains(&"second"));
        assert!(after.iter().all(|release| *release == "raised"));
        let mut rows = async |table| {
            let key = format!("/tables/{table}/{topic}");
            let request = RangeRequest {
                range_end: format!("{key}~").into(),
                key: key.into(),
                ..Default::default()
            };
            kv.range(request).await.unwrap().into_inner().kvs
        };
        let policy = ["Compact", "Delete"][releases.len() % 2];
        assert_eq!(
            serde_json::from_slice::<Value>(&rows("topics").await[0].value).unwrap(),
            json!({"writes": releases.len(), "new_writes": after.len(), "policy": policy})
        );
        assert_eq!(rows("partitions").await.len(), releases.len());
    }
    println!("{} calls", responses.len());
}
