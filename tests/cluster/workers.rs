//! Tests what happens to assignments when worker processes are killed, restarted or paused.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_client::{Client, Error, v1};
use rustix::process::Signal;

use crate::support::{
    LONG_TIMEOUT, TestCluster, WAIT, binlog_row_counts, create_collection, insert_and_flush, kill,
    list_segments, read_log, short_keepalive,
};
use crate::worker_process::{Worker, now_ns, time_between};

/// A session TTL that outlasts every wait here, so that only a broken stream can end a session.
const LONG_TTL: [&str; 2] = ["--ttl-ms", "600000"];

fn data_node(cluster: &TestCluster, name: &str, extra_flags: &[&str]) -> Worker {
    let identity = ["--kind", "data", "--name", name];
    let speed = ["--speed", "100", "--drain-ms", "100"];
    Worker::start(cluster, &[&identity, &speed, extra_flags].concat())
}

async fn create_collections(cluster: &TestCluster, count: usize) {
    let client = cluster.client().unwrap();
    for number in 0..count {
        create_collection(&client, &format!("c{number}"), 2).await;
    }
    client.close().await;
}

/// Measures the time from killing one of two data nodes until the other holds every channel.
async fn measure_takeover(cluster: &TestCluster) -> Duration {
    create_collections(cluster, 4).await;
    let mut one = data_node(cluster, "one", &LONG_TTL);
    one.wait_until_holding(8).await;
    let mut two = data_node(cluster, "two", &LONG_TTL);
    two.wait_for("ready").await;
    let killed_ns = now_ns();
    one.signal(Signal::KILL);
    // The balancer may have moved some channels before the kill.
    let took = time_between(killed_ns, two.wait_until_holding(8).await);
    println!("kill -9 of a data node: its channels moved after {took:?}");
    two.signal(Signal::TERM);
    two.wait_for("ended").await;
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_workers_channels_move_sooner_without_a_grace_period() {
    let cluster =
        TestCluster::start_with(3, |config| config.argument("--session-grace-ms").argument("3000")).await;
    let with_grace = measure_takeover(&cluster).await;
    drop(cluster);
    let cluster =
        TestCluster::start_with(3, |config| config.argument("--session-grace-ms").argument("0")).await;
    let without_grace = measure_takeover(&cluster).await;
    assert!(
        without_grace < with_grace,
        "{without_grace:?} without a grace period, {with_grace:?} with a grace period of 3 s"
    );
}

async fn wait_until_consumed(client: &Client) -> Vec<v1::Channel> {
    let mut channels: Vec<v1::Channel> = Vec::new();
    WAIT.until("watched channels", async || {
        channels = client.data().list_channels_all(0).try_collect().await.unwrap();
        let is_watched = |channel: &v1::Channel| channel.state() == v1::ChannelState::Watched;
        channels.iter().all(is_watched)
    })
    .await;
    channels
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_that_restarts_within_the_grace_period_keeps_its_assignments() {
    // With this grace period, the worker returns in time even on a slow machine.
    let cluster = TestCluster::start_with(3, |config| {
        config.argument("--session-grace-ms").argument("60000")
    })
    .await;
    let long_ttl = ["--ttl-ms", "60000"];
    let mut one = data_node(&cluster, "one", &long_ttl);
    let mut two = data_node(&cluster, "two", &long_ttl);
    one.wait_for("ready").await;
    two.wait_for("ready").await;
    create_collections(&cluster, 4).await;
    one.wait_until_holding(4).await;
    two.wait_until_holding(4).await;
    let client = cluster.client().unwrap();
    let before = wait_until_consumed(&client).await;

    let killed_ns = one.kill().await.killed_ns;
    let mut one = data_node(&cluster, "one", &long_ttl);
    one.wait_until_holding(4).await;
    assert_eq!(wait_until_consumed(&client).await, before, "no channel has moved");
    let events = two.kill().await.events;
    let mut events_after_kill = events.iter().filter(|entry| entry.monotonic_ns > killed_ns);
    assert!(
        events_after_kill.all(|entry| entry.work.is_none()),
        "the other worker's assignments changed: {events:?}"
    );
    client.close().await;
}

/// Reports binlogs and channel checkpoints on behalf of `session`. All must be rejected as fenced.
async fn assert_reports_are_fenced(client: &Client, session: &v1::Session, segments: &[v1::Segment]) {
    let is_fenced = |error: Error| {
        let fenced = v1::Reason::SessionFenced;
        matches!(error, Error::Refused { reason, .. } if reason == fenced)
    };
    let &v1::Session {
        session_id, epoch, ..
    } = session;
    for segment in segments {
        let (collection_id, shard) = (segment.collection_id, segment.shard);
        let binlog = v1::Binlog {
            id: client.ids().allocate(1).await.unwrap().start,
            kind: v1::BinlogKind::Insert.into(),
            rows: 1,
            files: vec![v1::BinlogFile {
                field_id: 100,
                bytes: 64,
                ..Default::default()
            }],
        };
        let saved = v1::SavedSegment {
            segment_id: segment.id,
            checkpoint: segment.checkpoint + 1,
            binlogs: vec![binlog],
            ..Default::default()
        };
        let save_request = v1::SaveBinlogPathsRequest {
            session_id,
            epoch,
            collection_id,
            shard,
            segments: vec![saved],
            request: None,
        };
        let response = client.data().save_binlog_paths(save_request).await;
        assert!(response.is_err_and(is_fenced));
        let checkpoint = Some(v1::Checkpoint {
            timestamp: 1,
            ..Default::default()
        });
        let update_request = v1::UpdateChannelCheckpointRequest {
            session_id,
            epoch,
            channels: vec![v1::ChannelCheckpoint {
                collection_id,
                shard,
                checkpoint,
            }],
            request: None,
        };
        let response = client.data().update_channel_checkpoint(update_request).await;
        assert!(response.is_err_and(is_fenced));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_paused_past_its_ttl_is_fenced_and_exits() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let ids = create_collection(&client, "c", 2).await;
    let mut stale = data_node(&cluster, "stale", &["--ttl-ms", "1000"]);
    stale.wait_until_holding(2).await;
    let sessions: Vec<v1::Session> = client.sessions().list_all(None).try_collect().await.unwrap();
    stale.signal(Signal::STOP);
    // These rows go to the paused worker's channels, so the other worker must take over to write them.
    let rows = insert_and_flush(&client, ids, 2, 1_000).await;
    let mut other = data_node(&cluster, "other", &[]);
    while other
        .received
        .iter()
        .filter(|entry| entry.binlog.is_some())
        .count()
        < 2
    {
        other.next().await.unwrap();
    }

    // When the worker resumes, it first learns that its session has ended. But a report that it sent earlier
    // can be delayed for any time, so send such reports on its behalf, both while it is paused and after it
    // has exited.
    let existing = list_segments(&client, ids.0).await;
    assert_eq!(existing.len(), 2);
    assert_reports_are_fenced(&client, &sessions[0], &existing).await;
    stale.signal(Signal::CONT);
    stale.wait_for("fenced").await;
    assert_eq!(stale.exit_code().await, Some(1));
    assert_reports_are_fenced(&client, &sessions[0], &existing).await;

    // No stale report took effect: the other worker has the channels, and only its reports count.
    let written = other.received.iter().filter_map(|entry| entry.binlog);
    let written: BTreeMap<u64, u64> = written.map(|binlog| (binlog.id, binlog.rows)).collect();
    assert_eq!(written.values().sum::<u64>(), rows);
    let listed = binlog_row_counts(&list_segments(&client, ids.0).await);
    assert_eq!(listed.into_iter().collect::<BTreeMap<_, _>>(), written);
    for channel in wait_until_consumed(&client).await {
        assert_eq!(
            (channel.worker_name.as_str(), channel.checkpoint),
            ("other-1", None)
        );
    }
    client.close().await;
}

/// The leader closes a silent worker's connection. The grace period, after which a disconnected worker's
/// session ends, applies only if the worker closed the connection, so this session must survive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn briefly_paused_worker_keeps_its_assignments() {
    let cluster = TestCluster::start_with(3, short_keepalive).await;
    create_collections(&cluster, 2).await;
    let mut slow = data_node(&cluster, "slow", &["--ttl-ms", "60000"]);
    slow.wait_until_holding(4).await;
    let leader = cluster.leader().await;
    slow.signal(Signal::STOP);
    WAIT.until("the log line", async || {
        read_log(leader).contains("lost its stream, and keeps its TTL")
    })
    .await;
    slow.signal(Signal::CONT);
    let client = cluster.client().unwrap();
    create_collection(&client, "later", 2).await;
    client.close().await;
    // The worker still has its assignments: `Worker::next` panics if one is assigned twice, and a fenced
    // worker would have exited.
    slow.wait_until_holding(6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_change_moves_no_assignment() {
    let cluster = TestCluster::start(3).await;
    create_collections(&cluster, 3).await;
    let mut worker = data_node(&cluster, "one", &[]);
    worker.wait_until_holding(6).await;
    let leader = cluster.leader().await;
    kill(leader).await;
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    // Make the new leader send an update. `Worker::next` panics if a channel is assigned twice.
    let client = cluster.client().unwrap();
    let drop = v1::DropCollectionRequest {
        name: "c0".to_owned(),
        ..Default::default()
    };
    client.root().drop_collection(drop).await.unwrap();
    worker.wait_until_holding(4).await;
    worker.signal(Signal::TERM);
    worker.wait_for("ended").await;
    client.close().await;
}
