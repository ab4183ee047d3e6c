//! Tests that watches continue across replica failures and compaction.

use std::time::Duration;

use quorate_client::{Error, OnCompaction, Watch, WatchItem, v1};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::model::address;

fn change(revision: u64) -> v1::WatchResponse {
    let event = v1::Event {
        revision,
        ..Default::default()
    };
    v1::WatchResponse {
        revision,
        events: vec![event],
        ..Default::default()
    }
}

fn from_revision(from_revision: u64) -> v1::WatchRequest {
    v1::WatchRequest {
        from_revision,
        ..Default::default()
    }
}

/// The revisions of the events up to `last`, with 0 for each `Reset`.
async fn revisions(watch: &mut Watch, last: u64) -> Vec<u64> {
    let mut seen = Vec::new();
    while seen.last() != Some(&last) {
        let next = timeout(Duration::from_secs(60), watch.next())
            .await
            .expect("an item arrives");
        match next.expect("the watch stays open").expect("no error") {
            WatchItem::Events { events, .. } => seen.extend(events.iter().map(|event| event.revision)),
            WatchItem::Reset => seen.push(0),
            WatchItem::Synced { .. } => {}
            WatchItem::Compacted { floor } => panic!("compacted below {floor}"),
        }
    }
    seen
}

/// Kills the replica that has received more watch requests than its count in `before`, and returns its id.
fn kill_serving_replica(cluster: &Cluster, before: [usize; 3]) -> u64 {
    let node = (1..=3)
        .zip(before)
        .find(|(node, before)| cluster[*node].watch_count() > *before);
    let (node, _) = node.expect("a replica serves the watch");
    cluster.kill(node);
    node
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_at_another_replica_without_gap_or_repetition() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    cluster.model().history = (1..=5).map(change).collect();
    let mut watch = client.watch(from_revision(2), OnCompaction::End);
    assert_eq!(revisions(&mut watch, 5).await, [2, 3, 4, 5]);

    let first = kill_serving_replica(&cluster, [0; 3]);
    // The next replica repeats what was delivered already.
    cluster.model().history = vec![change(6), change(5), change(6), change(7)];
    assert_eq!(revisions(&mut watch, 7).await, [6, 7]);

    let before = [1, 2, 3].map(|node| if node == first { usize::MAX } else { 0 });
    kill_serving_replica(&cluster, before);
    cluster.model().history = (1..=9).map(change).collect();
    assert_eq!(revisions(&mut watch, 9).await, [8, 9]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_after_the_whole_cluster_restarts() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().history = vec![change(1)];
    let mut watch = client.watch(from_revision(1), OnCompaction::End);
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    cluster.kill_all();
    assert!(
        timeout(Duration::from_secs(100), watch.next()).await.is_err(),
        "the watch waits while the cluster is down"
    );
    cluster.model().history.push(change(2));
    cluster.restart_all().await;
    assert_eq!(revisions(&mut watch, 2).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_switches_from_an_unresponsive_replica() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    sleep(Duration::from_secs(1)).await;
    cluster.model().history = vec![change(1)];
    let mut watch = client.watch(from_revision(1), OnCompaction::End);
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    let silent = (1..=3)
        .find(|node| cluster[*node].watch_count() > 0)
        .expect("a replica serves the watch");
    cluster.network.freeze(&address(silent), true);
    cluster.model().history.push(change(2));
    assert_eq!(revisions(&mut watch, 2).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_switches_from_a_replica_whose_topology_stream_falls_silent() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    cluster.model().history = vec![change(1)];
    let mut watch = client.watch(from_revision(1), OnCompaction::End);
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    cluster.model().history.push(change(2));
    // The connection stays open, but the replica sends no more topology reports.
    let server = (1..=3)
        .find(|node| cluster[*node].watch_count() > 0)
        .expect("a replica serves the watch");
    cluster[server].stop_repeating_reports(true);
    assert_eq!(revisions(&mut watch, 2).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_on_a_compacted_revision_ends() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().compacted_below = 40;
    let mut watch = client.watch(from_revision(7), OnCompaction::End);
    let item = watch.next().await.expect("an item").expect("no error");
    assert_eq!(item, WatchItem::Compacted { floor: 40 });
    assert!(watch.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_watch_on_a_compacted_revision_restarts_if_configured_to() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    {
        let mut model = cluster.model();
        model.compacted_below = 40;
        let mut state = change(3);
        (state.revision, state.synced) = (45, true);
        model.history = vec![state, change(46)];
    }
    let mut watch = client.watch(from_revision(7), OnCompaction::Restart);
    assert_eq!(revisions(&mut watch, 46).await, [0, 3, 46]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_resets_if_its_initial_state_is_interrupted() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let mut initial_state = change(3);
    initial_state.revision = 9;
    cluster.model().history = vec![initial_state.clone()];
    let request = v1::WatchRequest {
        with_state: true,
        ..Default::default()
    };
    let mut watch = client.watch(request, OnCompaction::End);
    assert_eq!(revisions(&mut watch, 3).await, [3]);
    kill_serving_replica(&cluster, [0; 3]);
    initial_state.synced = true;
    cluster.model().history = vec![initial_state, change(10)];
    assert_eq!(revisions(&mut watch, 10).await, [0, 3, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_closed_client_ends_its_watches() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let mut watch = client.watch(from_revision(0), OnCompaction::End);
    let watching = tokio::spawn(async move { (watch.next().await, watch.next().await) });
    sleep(Duration::from_secs(1)).await;
    client.close().await;
    let (last, after) = watching.await.expect("no panic");
    assert!(matches!(last, Some(Err(Error::Unavailable { .. }))));
    assert!(after.is_none());
}
