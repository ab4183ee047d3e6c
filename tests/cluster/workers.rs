//! Workers as processes of their own: killed, started again, stopped past their time, and what becomes of their work.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_client::{Client, Error, v1};
use rustix::process::Signal;

use crate::support::{LONG, Running, binlogs, create_collection, ended, insert, segments, until};
use crate::worker_process::{Worker, between, now_ns};

/// A session TTL that outlasts every wait here, so that only a broken stream can end a session.
const LONG_TTL: [&str; 2] = ["--ttl-ms", "600000"];

/// A process of one data node that is fast.
fn data_node(cluster: &Running, name: &str, more: &[&str]) -> Worker {
    let usual = [
        "--kind",
        "data",
        "--name",
        name,
        "--speed",
        "100",
        "--drain-ms",
        "100",
    ];
    Worker::start(cluster, &[&usual[..], more].concat())
}

/// So many collections of two shards.
async fn collections(cluster: &Running, count: usize) {
    let client = cluster.client().unwrap();
    for number in 0..count {
        create_collection(&client, &format!("c{number}"), 2).await;
    }
    client.close().await;
}

/// From kill -9 of one of two data nodes until the other one holds everything.
async fn takeover(cluster: &Running) -> Duration {
    collections(cluster, 4).await;
    let mut one = data_node(cluster, "one", &LONG_TTL);
    one.holds(8).await;
    let mut two = data_node(cluster, "two", &LONG_TTL);
    two.says("ready").await;
    let killed_ns = now_ns();
    one.signal(Signal::KILL);
    // What the balancer moved before is there already.
    let took = between(killed_ns, two.holds(8).await);
    println!("kill -9 of a data node: its channels are with another after {took:?}");
    two.signal(Signal::TERM);
    two.says("ended").await;
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_workers_channels_move_after_the_grace_and_at_once_without_one() {
    let cluster = Running::with(3, |plan| plan.argument("--session-grace-ms").argument("3000")).await;
    let waited = takeover(&cluster).await;
    drop(cluster);
    let cluster = Running::with(3, |plan| plan.argument("--session-grace-ms").argument("0")).await;
    let at_once = takeover(&cluster).await;
    assert!(
        at_once < waited,
        "{at_once:?} without a grace, {waited:?} with one of three seconds"
    );
}

/// The channels, once each has a worker that consumes it.
async fn watched(client: &Client) -> Vec<v1::Channel> {
    let mut channels: Vec<v1::Channel> = Vec::new();
    until(async || {
        channels = client.data().list_channels_all(0).try_collect().await.unwrap();
        let is_watched = |channel: &v1::Channel| channel.state() == v1::ChannelState::Watched;
        channels.iter().all(is_watched)
    })
    .await;
    channels
}

/// As in a rolling restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_started_again_within_its_grace_keeps_its_work() {
    // However slow the machine is, it comes back in time.
    let cluster = Running::with(3, |plan| plan.argument("--session-grace-ms").argument("60000")).await;
    let patient = ["--ttl-ms", "60000"];
    let mut one = data_node(&cluster, "one", &patient);
    let mut two = data_node(&cluster, "two", &patient);
    one.says("ready").await;
    two.says("ready").await;
    collections(&cluster, 4).await;
    one.holds(4).await;
    two.holds(4).await;
    let client = cluster.client().unwrap();
    let before = watched(&client).await;

    let killed_ns = one.killed().await.killed_ns;
    let mut one = data_node(&cluster, "one", &patient);
    one.holds(4).await;
    assert_eq!(watched(&client).await, before, "each is with whom it was with");
    let words = two.killed().await.words;
    let mut news = words.iter().filter(|word| word.monotonic_ns > killed_ns);
    assert!(
        news.all(|word| word.work.is_none()),
        "the other one was disturbed: {words:?}"
    );
    client.close().await;
}

/// Says in the name of a session that a row of each segment was written down, and how far its channel was read.
async fn reports_are_refused(client: &Client, session: &v1::Session, segments: &[v1::Segment]) {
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
        let written = v1::SaveBinlogPathsRequest {
            session_id,
            epoch,
            collection_id,
            shard,
            segments: vec![saved],
            request: None,
        };
        let answer = client.data().save_binlog_paths(written).await;
        assert!(answer.is_err_and(is_fenced));
        let checkpoint = Some(v1::Checkpoint {
            timestamp: 1,
            ..Default::default()
        });
        let read = v1::UpdateChannelCheckpointRequest {
            session_id,
            epoch,
            channels: vec![v1::ChannelCheckpoint {
                collection_id,
                shard,
                checkpoint,
            }],
            request: None,
        };
        let answer = client.data().update_channel_checkpoint(read).await;
        assert!(answer.is_err_and(is_fenced));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_stood_still_for_too_long_has_no_say_and_stops_by_itself() {
    let cluster = Running::start(3).await;
    let client = cluster.client().unwrap().with_deadline(LONG);
    let place = create_collection(&client, "c", 2).await;
    let mut stale = data_node(&cluster, "stale", &["--ttl-ms", "1000"]);
    stale.holds(2).await;
    let sessions: Vec<v1::Session> = client.sessions().list_all(None).try_collect().await.unwrap();
    stale.signal(Signal::STOP);
    // It would have to report these.
    let rows = insert(&client, place, 2, 1_000).await;
    let mut other = data_node(&cluster, "other", &[]);
    while other.said.iter().filter(|word| word.binlog.is_some()).count() < 2 {
        other.next().await.unwrap();
    }

    // When it wakes up, the first thing that it hears is that its session is over. But what it said before may be on its way for any time:
    // so that is said here in its name, while it stands still and after it has ended.
    let segments_there = segments(&client, place.0).await;
    assert_eq!(segments_there.len(), 2);
    reports_are_refused(&client, &sessions[0], &segments_there).await;
    stale.signal(Signal::CONT);
    stale.says("fenced").await;
    assert_eq!(stale.ends().await, Some(1));
    reports_are_refused(&client, &sessions[0], &segments_there).await;

    // Nothing of it is there: the other one has the work, and its reports count alone.
    let wrote = other.said.iter().filter_map(|word| word.binlog);
    let wrote: BTreeMap<u64, u64> = wrote.map(|binlog| (binlog.id, binlog.rows)).collect();
    assert_eq!(wrote.values().sum::<u64>(), rows);
    let shown = binlogs(&segments(&client, place.0).await);
    assert_eq!(shown.into_iter().collect::<BTreeMap<_, _>>(), wrote);
    for channel in watched(&client).await {
        assert_eq!(
            (channel.worker_name.as_str(), channel.checkpoint),
            ("other-1", None)
        );
    }
    client.close().await;
}

/// The leader closes a connection on which nobody answers. That is no break: it must not cost the worker its session after the grace of a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_stood_still_for_a_while_keeps_its_work() {
    let cluster = Running::start(3).await;
    collections(&cluster, 2).await;
    let mut slow = data_node(&cluster, "slow", &["--ttl-ms", "60000"]);
    slow.holds(4).await;
    let leader = cluster.leader().await;
    slow.signal(Signal::STOP);
    until(async || {
        let log = std::fs::read_to_string(leader.log_path()).unwrap();
        log.contains("a worker is not responding")
    })
    .await;
    slow.signal(Signal::CONT);
    let client = cluster.client().unwrap();
    create_collection(&client, "later", 2).await;
    client.close().await;
    // What it had it has still: `next` fails when something is taken twice, and a fenced worker ends.
    slow.holds(6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_leader_moves_no_work() {
    let cluster = Running::start(3).await;
    collections(&cluster, 3).await;
    let mut worker = data_node(&cluster, "one", &[]);
    worker.holds(6).await;
    let leader = cluster.leader().await;
    leader.kill().unwrap();
    ended(leader).await;
    cluster.ready(LONG).await.unwrap();
    // Something new comes from the new leader; `next` fails when something is taken twice.
    let client = cluster.client().unwrap();
    let drop = v1::DropCollectionRequest {
        name: "c0".to_owned(),
        ..Default::default()
    };
    client.root().drop_collection(drop).await.unwrap();
    worker.holds(4).await;
    worker.signal(Signal::TERM);
    worker.says("ended").await;
    client.close().await;
}
