//! The standbys, pool policy, counts of crashes and data version that the recorded directories and backups
//! hold, from release 0.5.0 on.

use std::time::Duration;

use futures_util::stream;
use quorate::unstable::backup::LoadedBackup;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use quorate_api::v1::pools_client::PoolsClient;
use quorate_api::v1::{self, join_pool_request, join_pool_response, pool_item, run_order, run_report};
use quorate_client::Client;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep};

use crate::disaster::{path_text, run_for_json};
use crate::support::{TestCluster, WAIT, channel, test_dir};

const STANDBY_POOL: &str = "replicated";
const POISON_POOL: &str = "poisoned";
const POISON_KEYS: [&str; 6] = ["p1", "p2", "p3", "p4", "p5", "p6"];
const DATA_VERSION_KEY: &str = "/quorate/data-version";
/// Sessions with the longest TTL outlast the test that opens a recording.
const LONG_TTL_MS: u64 = 86_400_000;
const SHORT_TTL_MS: u64 = 2_000;
/// The first items run for this long before the crashes, so that their next runs do not last at once.
const FIRST_RUN: Duration = Duration::from_secs(12);

/// No field of release 0.5.0 has its default.
fn policy() -> v1::PoolPolicy {
    v1::PoolPolicy {
        load_deadline_ms: Some(45_000),
        move_budget_percent: Some(25),
        max_items_per_worker: Some(7),
        restart_grace_ms: Some(LONG_TTL_MS),
        standbys: Some(1),
        ..Default::default()
    }
}

/// The fields that release 0.6.0 has added. The limit is above every recorded count.
fn poison_policy() -> v1::PoolPolicy {
    v1::PoolPolicy {
        set_aside_after_crashes: Some(9),
        prepared_updates: Some(true),
        ..Default::default()
    }
}

/// Starts a strict worker that is ready at once. Aborting the task looks like a crash, because it sends no
/// `close`.
async fn start_worker(cluster: &TestCluster, pool: &str, name: &str, ttl_ms: u64) -> JoinHandle<()> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let send = move |kind| _ = sender.send(v1::JoinPoolRequest { kind: Some(kind) });
    send(join_pool_request::Kind::Open(v1::OpenPoolSession {
        pool: pool.to_owned(),
        name: name.to_owned(),
        ttl_ms,
        strict: true,
        ..Default::default()
    }));
    let mut request = tonic::Request::new(stream::poll_fn(move |context| receiver.poll_recv(context)));
    if pool == STANDBY_POOL {
        request.metadata_mut().insert("quorate-prepares", 1.into());
    }
    let mut pools = PoolsClient::new(channel(&cluster.leader().await.client_address()));
    let mut responses = pools.join_pool(request).await.unwrap().into_inner();
    let opened = responses.message().await.unwrap().unwrap().kind;
    assert!(
        matches!(opened, Some(join_pool_response::Kind::Opened(_))),
        "{opened:?}"
    );
    tokio::spawn(async move {
        let mut renewals = interval(Duration::from_millis(ttl_ms / 6));
        loop {
            let response = tokio::select! {
                response = responses.message() => response,
                _ = renewals.tick() => {
                    send(join_pool_request::Kind::KeepAlive(v1::KeepAlive {}));
                    continue;
                }
            };
            let Ok(Some(response)) = response else { return };
            let Some(join_pool_response::Kind::Order(order)) = response.kind else {
                continue;
            };
            let state = match order.action() {
                // An order about a copy has no action.
                run_order::Action::Run | run_order::Action::Unspecified => run_report::State::Ready,
                run_order::Action::Stop => run_report::State::Stopped,
                run_order::Action::Forget | run_order::Action::SetValue => continue,
            };
            send(join_pool_request::Kind::Report(v1::RunReport {
                state: state.into(),
                key: order.key,
                token: order.token,
                ..Default::default()
            }));
        }
    })
}

async fn wait_for_items(client: &Client, pool: &str, is_expected: impl Fn(&v1::PoolItem) -> bool) {
    WAIT.until("the expected items", async || {
        client.pool(pool).list().await.unwrap().iter().all(&is_expected)
    })
    .await;
}

fn is_ready(item: &v1::PoolItem) -> bool {
    item.state() == pool_item::State::Ready
}

async fn ready_standbys(client: &Client) -> Vec<String> {
    let items = client.pool(STANDBY_POOL).standbys().await.unwrap();
    let standbys = items.into_iter().flat_map(|item| item.standbys);
    standbys
        .filter(|standby| standby.ready)
        .map(|standby| standby.worker)
        .collect()
}

async fn create_standby(cluster: &TestCluster, client: &Client) {
    let pool = client.pool(STANDBY_POOL);
    pool.set_policy(policy()).await.unwrap();
    pool.put("r1", "payload", 1).await.unwrap();
    let _owner = start_worker(cluster, STANDBY_POOL, "owner", LONG_TTL_MS).await;
    wait_for_items(client, STANDBY_POOL, is_ready).await;
    let _spare = start_worker(cluster, STANDBY_POOL, "spare", LONG_TTL_MS).await;
    WAIT.until("a standby", async || ready_standbys(client).await == ["spare"])
        .await;
}

/// The first worker's items are in both crashes. No worker is left, so the counts stay.
async fn crash_two_workers(cluster: &TestCluster, client: &Client) {
    let pool = client.pool(POISON_POOL);
    pool.set_policy(poison_policy()).await.unwrap();
    let first = start_worker(cluster, POISON_POOL, "first", SHORT_TTL_MS).await;
    let second = start_worker(cluster, POISON_POOL, "second", SHORT_TTL_MS).await;
    let mut items = POISON_KEYS.into_iter().map(|key| (key, "payload", 1));
    pool.put_all(items.by_ref().take(2)).await.unwrap();
    sleep(FIRST_RUN).await;
    pool.put_all(items).await.unwrap();
    wait_for_items(client, POISON_POOL, is_ready).await;
    first.abort();
    wait_for_items(client, POISON_POOL, |item| {
        is_ready(item) && item.owner == "second"
    })
    .await;
    second.abort();
    wait_for_items(client, POISON_POOL, |item| {
        item.state() == pool_item::State::Waiting
    })
    .await;
}

pub(crate) async fn create(cluster: &TestCluster, client: &Client) {
    create_standby(cluster, client).await;
    crash_two_workers(cluster, client).await;
    // The row that `KeyStore::raise_data_version` writes. The `quorate` binary never calls that.
    let put = PutRequest {
        key: DATA_VERSION_KEY.into(),
        value: "2".into(),
        ..Default::default()
    };
    KvClient::new(channel(&cluster.seeds()[0]))
        .put(put)
        .await
        .unwrap();
}

/// `recording` starts with the version that wrote it. `0.5-level13` is from before the release.
pub(crate) async fn assert_kept(recording: &str, cluster: &TestCluster, client: &Client) {
    if matches!(
        recording.split(['.', '-']).take(3).collect::<Vec<_>>()[..],
        ["0", "1" | "2" | "3" | "4", _] | ["0", "5", "level13"]
    ) {
        return;
    }
    let pool = client.pool(STANDBY_POOL);
    assert_eq!(pool.policy().await.unwrap(), policy());
    assert_eq!(pool.get("r1").await.unwrap().unwrap().owner, "owner");
    assert_eq!(ready_standbys(client).await, ["spare"]);

    let range = RangeRequest {
        key: DATA_VERSION_KEY.into(),
        ..Default::default()
    };
    let found = KvClient::new(channel(&cluster.seeds()[0])).range(range).await;
    assert_eq!(found.unwrap().into_inner().kvs[0].value, "2");

    if !recording.starts_with("0.5.") && !recording.starts_with("0.6-") {
        let policy = client.pool(POISON_POOL).policy().await.unwrap();
        assert_eq!(
            policy.set_aside_after_crashes,
            poison_policy().set_aside_after_crashes
        );
        assert_eq!(policy.prepared_updates, Some(true));
    }
    if !recording.starts_with("0.5.") {
        let items = client.pool(POISON_POOL).item_health().await.unwrap();
        let mut counts = Vec::from_iter(items.iter().map(|item| item.crashes));
        counts.sort_unstable();
        return assert_eq!(counts, [1, 1, 1, 2, 2, 2]);
    }

    // Release 0.5.0 searched for poison. No API lists its suspects, so read them from a new backup.
    let directory = test_dir();
    let file = directory.path().join("backup.snap");
    run_for_json(&[
        "snapshot",
        "save",
        path_text(&file),
        "--seeds",
        &cluster.seeds()[0],
    ]);
    let pool = LoadedBackup::read(&file)
        .unwrap()
        .image()
        .pool(POISON_POOL)
        .unwrap();
    let items = POISON_KEYS.map(|key| pool.work_state(pool.work_of(key).unwrap()).unwrap());
    let mut crashes_and_batches = items.map(|item| (item.strikes(), item.batch_max()));
    crashes_and_batches.sort_unstable();
    assert_eq!(crashes_and_batches[..3], [(1, None); 3]);
    assert_eq!(crashes_and_batches[3..], [(2, Some(2)); 3]);
}
