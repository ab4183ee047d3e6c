//! Two releases of one program, from `tests/upgrade`, as real processes. This uses only the public API.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate::LocalCluster;
use serde_json::{Value, json};

use crate::cluster::{LONG, WAIT};
use crate::echo::call;

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

/// Cargo builds both releases before it runs the tests.
pub(crate) fn binary(release: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let name = format!("examples/upgrade_{release}");
    let mut paths = test.ancestors().map(|above| above.join(&name));
    let path = paths.find(|path| path.is_file());
    path.unwrap_or_else(|| panic!("`cargo test -p quorate` builds {name}"))
}

/// The load writes dozens of rows a second that the old build cannot decode.
fn assert_row_warnings_are_rare(log: &str, elapsed: Duration) {
    let warnings = log.matches("cannot decode the row").count() as u64;
    assert!(warnings <= 1 + elapsed.as_secs() / 10, "{log}");
}

#[tokio::test]
async fn no_row_or_field_is_lost_in_an_upgrade_a_rollback_a_raise_and_a_late_rollback() {
    let cluster = LocalCluster::start(binary("first")).await.unwrap();
    let client = cluster.client().with_deadline(LONG);
    let channel = client.leader_channel().with_request_ids();

    let (responses, is_done) = (RefCell::new(Vec::new()), Cell::new(false));
    let load = join_all(TOPICS.map(async |topic| {
        for number in (0..).take_while(|_| !is_done.get()) {
            let release = call(channel.clone(), format!("{topic}/{number}")).await.unwrap();
            responses.borrow_mut().push((topic, release));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }));
    let lead = async |name: &str| {
        // An older build may have handed over again before the transfer returns.
        let _ = cluster.transfer_leadership(name).await;
        let count = responses.borrow().len() + 3 * TOPICS.len();
        WAIT.until("the responses", async || responses.borrow().len() >= count)
            .await;
    };
    let kill_as_leader_and_start = async |name: &str, release| {
        lead(name).await;
        cluster.kill(name).await.unwrap();
        cluster.restart_with(name, binary(release)).await.unwrap();
        lead(name).await;
    };
    let steps = async {
        let (names, raise) = (cluster.names(), || call(channel.clone(), "raise".to_owned()));
        for release in ["second", "first", "second"] {
            for (number, name) in names.iter().enumerate() {
                if number > 0 {
                    let rejected = raise().await.unwrap_err();
                    assert!(rejected.message().contains("cannot raise"), "{rejected}");
                }
                kill_as_leader_and_start(name, release).await;
            }
        }
        let began = Instant::now();
        raise().await.unwrap();
        for (name, release) in names.iter().zip(["first", "second", "second"]) {
            kill_as_leader_and_start(name, release).await;
        }
        kill_as_leader_and_start(names[1], "first").await;
        // A transfer goes to another voter if its target is slow, so the old build may have yet to lead.
        let log = || cluster.log(names[0]).unwrap();
        let has_led = |log: String| {
            log.rsplit("replica started")
                .next()
                .unwrap()
                .contains("starting the leader's")
        };
        WAIT.until("its leadership", async || {
            lead(names[0]).await;
            has_led(log())
        })
        .await;
        let is_handover = |line: &str| line.contains("transferred") && line.contains("supports only 0");
        WAIT.until("the handover", async || log().lines().any(is_handover))
            .await;
        assert_row_warnings_are_rare(&log(), began.elapsed());
        is_done.set(true);
    };
    tokio::join!(load, Box::pin(steps));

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
        let policy = ["Compact", "Delete"][releases.len() % 2];
        let row = json!({"writes": releases.len(), "new_writes": after.len(), "policy": policy});
        let shown = call(channel.clone(), format!("show {topic}")).await.unwrap();
        assert_eq!(
            serde_json::from_str::<Value>(&shown).unwrap(),
            json!([releases.len(), row])
        );
    }
    println!("{} calls", responses.len());
}
