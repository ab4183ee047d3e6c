//! Revisions rise across a restore and a recovery, so that a watcher that has seen lost writes reads the keys again.

use std::time::Duration;

use futures_util::stream;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};
use quorate_local::Process;
use tokio::time::timeout;

use crate::disaster::{kill_all, path_text, recover_arguments, replica_list, restore, run_for_json};
use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, channel, test_dir};

async fn put(process: &Process) -> i64 {
    let request = PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let response = KvClient::new(channel(&process.client_address()))
        .put(request)
        .await;
    response.unwrap().into_inner().header.unwrap().revision
}

/// The revision of the last put; `None` if the replica does not respond.
async fn read(process: &Process, serializable: bool) -> Option<i64> {
    let request = RangeRequest {
        key: "k".into(),
        serializable,
        ..Default::default()
    };
    let response = KvClient::new(channel(&process.client_address()))
        .range(request)
        .await;
    Some(response.ok()?.into_inner().kvs[0].mod_revision)
}

/// Returns a revision that is above `seen`, whose watch is cancelled.
async fn assert_raised_above(process: &Process, seen: i64) -> i64 {
    WAIT.until("a leader", async || read(process, false).await).await;
    let revision = put(process).await;
    assert!(
        (seen + 1..100_000_000_000_000).contains(&revision),
        "{seen}, then {revision}"
    );
    let create = WatchCreateRequest {
        key: "k".into(),
        start_revision: seen + 1,
        ..Default::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut watches = WatchClient::new(channel(&process.client_address()));
    let mut responses = watches.watch(stream::iter([request])).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    let cancelled = responses.message().await.unwrap().unwrap();
    assert_eq!(cancelled.compact_revision, revision - 1);
    revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revisions_rise_across_a_restore_with_a_late_host_and_a_recovery() {
    let (cluster, directory) = (TestCluster::start(3).await, test_dir());
    let (processes, backup) = (cluster.processes(), directory.path().join("backup"));
    let (first, late, list) = (&processes[0], &processes[2], replica_list(processes));
    put(first).await;
    run_for_json(&[
        "snapshot",
        "save",
        path_text(&backup),
        "--seeds",
        &first.client_address(),
    ]);
    let lost = put(first).await;
    kill_all(&cluster).await;

    restore(&backup, first, &list);
    first.start().unwrap();
    let early = timeout(Duration::from_secs(1), async {
        WAIT.until("a local read", async || read(first, true).await).await
    });
    assert!(early.await.is_err(), "a replica has served before the raise");
    restore(&backup, &processes[1], &list);
    processes[1].start().unwrap();
    let written = assert_raised_above(first, lost).await;

    // This host has the highest term, and a mark of its own.
    restore(&backup, late, &list);
    late.start().unwrap();
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    cluster.assert_converged().await;
    assert_eq!(
        WAIT.until("a read", async || read(late, false).await).await,
        written
    );

    kill_all(&cluster).await;
    let data = late.data_dir();
    run_for_json(&[&recover_arguments(&data, late.name())[..], &["--yes"]].concat());
    late.start().unwrap();
    assert_raised_above(late, written + 100).await;
}
