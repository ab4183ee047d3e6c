//! Checks that this build opens the data directories of earlier builds, and serves them with one member absent.
//!
//! Each archive in `directories/` holds the data directories of three stopped replicas (snapshots, logs,
//! identities and membership), and the digest of their content. Archives are never changed: if one can no
//! longer be read, an upgrade would lose a user's data.
//!
//! To record an archive for a new release or format, run
//! `RECORD_DIRECTORIES=NAME cargo test -p quorate-tests --test cluster directories`. If
//! `QUORATE_RELEASED_BINARY` is set, that binary writes it. If the name ends with `-killed`, the replicas crash,
//! so that their logs end with padding.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseGrantRequest, MemberAddRequest, PutRequest, RangeRequest,
};
use quorate_client::{Client, ItemCopy, Worker, v1};
use quorate_local::ClusterConfig;
use quorate_state::feature::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, channel, content_digest, create_collection, create_index,
    kill, status, terminate, test_dir, wait_for_level,
};
use crate::{pool_and_table, pool_state};

const RECORD_ENV: &str = "RECORD_DIRECTORIES";
const DIGEST_FILE: &str = "content";
const KEY_COUNT: usize = 30;
const LEASE_ID: i64 = 7;

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/directories")
}

fn tar(arguments: &[&str], archive: &Path, directory: &Path) {
    let mut tar = Command::new("tar");
    tar.args(arguments).arg(archive);
    let ran = tar.arg("-C").arg(directory).arg(".").status();
    assert!(ran.unwrap().success(), "{}", archive.display());
}

/// Takes frequent snapshots and keeps a short log, so that an archive has a snapshot and a log.
fn frequent_snapshots(config: ClusterConfig) -> ClusterConfig {
    ["--snapshot-every", "20", "--snapshot-keep", "5"]
        .into_iter()
        .fold(config, ClusterConfig::argument)
}

pub(crate) async fn create_sample_state(cluster: &TestCluster, client: &Client) {
    create_collection(client, "books", 2).await;
    let alias = v1::CreateAliasRequest {
        collection: "books".to_owned(),
        alias: "library".to_owned(),
        ..Default::default()
    };
    client.root().create_alias(alias).await.unwrap();
    create_index(client, "books", "by_vector").await;
    let load = v1::LoadCollectionRequest {
        collection: "books".to_owned(),
        ..Default::default()
    };
    client.query().load_collection(load).await.unwrap();
    // Win an elected role to advance its fencing token. Then resign, as an expiry would change the digest.
    let candidate = client.roles().campaign("db", "a").start().await.unwrap();
    let mut states = candidate.state();
    states.wait_for(|state| state.grant().is_some()).await.unwrap();
    candidate.resign().await.unwrap();
    let mut leases = LeaseClient::new(channel(&cluster.seeds()[0]));
    let long_lease = LeaseGrantRequest {
        ttl: 3_000_000_000,
        id: LEASE_ID,
    };
    leases.lease_grant(long_lease).await.unwrap();
    let mut kv = KvClient::new(channel(&cluster.seeds()[0]));
    for number in 0..KEY_COUNT {
        let put = PutRequest {
            key: format!("k{number}").into(),
            value: "v".into(),
            lease: if number % 2 == 0 { LEASE_ID } else { 0 },
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    pool_and_table::create(cluster, client).await;
    pool_state::create(cluster, client).await;
}

/// Returns a new id, and the fencing token with which a new session gets an item.
pub(crate) async fn use_counters(client: &Client) -> (u64, u64) {
    const POOL: &str = "written_by_a_later_build";
    let id = client.ids().allocate(1).await.unwrap().start;
    client.pool(POOL).put("item", "payload", 1).await.unwrap();
    let (tokens, mut received) = mpsc::unbounded_channel();
    let handler = move |copy: ItemCopy| {
        let tokens = tokens.clone();
        async move {
            let item = copy.ownership().await?;
            let _ = tokens.send(item.token);
            item.ready();
            std::future::pending().await
        }
    };
    let worker = Worker::pool(client, POOL, "w")
        .start_prepared(handler)
        .await
        .unwrap();
    let token = timeout(LONG_TIMEOUT, received.recv()).await.unwrap().unwrap();
    worker.close().await.unwrap();
    (id, token)
}

async fn add_learner_and_alarm(cluster: &TestCluster) {
    let unstarted = MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    ClusterClient::new(channel(&cluster.seeds()[0]))
        .member_add(unstarted)
        .await
        .unwrap();
    let alarm = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 1,
        alarm: AlarmType::Nospace.into(),
    };
    MaintenanceClient::new(channel(&cluster.seeds()[0]))
        .alarm(alarm)
        .await
        .unwrap();
}

async fn record_archive(name: &str) {
    let directory = test_dir();
    let path = directory.path().to_owned();
    let program = env::var_os("QUORATE_RELEASED_BINARY").unwrap_or(QUORATE_BIN.into());
    let config = frequent_snapshots(ClusterConfig::new(&program, &path));
    let cluster = TestCluster::start_in_dir(directory, 3, |_| config).await;
    let client = cluster.client().unwrap();
    create_sample_state(&cluster, &client).await;
    add_learner_and_alarm(&cluster).await;
    cluster.assert_converged().await;
    let digest = content_digest(&client, &cluster.processes()[0]).await;
    client.close().await;
    for process in cluster.processes() {
        match name.ends_with("-killed") {
            true => kill(process).await,
            false => terminate(process).await,
        }
        fs::remove_file(process.log_path()).unwrap();
    }
    fs::write(path.join(DIGEST_FILE), digest).unwrap();
    let archive = archives().join(format!("{name}.tar.gz"));
    assert!(
        !archive.exists(),
        "archives are never changed; choose another name"
    );
    tar(&["-czf"], &archive, &path);
    println!(
        "{}: {} bytes",
        archive.display(),
        fs::metadata(&archive).unwrap().len()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_earlier_builds_open_with_all_their_data() {
    if let Some(name) = env::var(RECORD_ENV).ok().filter(|name| !name.is_empty()) {
        record_archive(&name).await;
    }
    let mut count = 0;
    for archive in fs::read_dir(archives()).unwrap() {
        let archive = archive.unwrap().path();
        println!("{}", archive.display());
        let directory = test_dir();
        tar(&["-xzf"], &archive, directory.path());
        let want = fs::read_to_string(directory.path().join(DIGEST_FILE)).unwrap();

        let cluster = TestCluster::stopped_in_dir(directory, 3, frequent_snapshots).await;
        let (present, absent) = cluster.processes().split_at(2);
        cluster.start_only(present).await;
        let client = cluster.client().unwrap();
        client.ready().await.unwrap();
        for process in present {
            WAIT.until("the recorded digest", async || {
                content_digest(&client, process).await == want
            })
            .await;
        }
        let described = v1::DescribeCollectionRequest {
            name: "library".to_owned(),
            ..Default::default()
        };
        let described = client.root().describe_collection(described).await.unwrap();
        assert_eq!(described.collection.unwrap().name, "books");
        let all = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..Default::default()
        };
        let found = KvClient::new(channel(&cluster.seeds()[0]))
            .range(all)
            .await
            .unwrap();
        assert_eq!(found.into_inner().count, KEY_COUNT as i64);
        let name = archive.file_name().unwrap().to_str().unwrap();
        pool_and_table::assert_kept(name, &cluster, &client).await;
        pool_state::assert_kept(name, &cluster, &client).await;
        create_collection(&client, "written_by_a_later_build", 1).await;
        use_counters(&client).await;
        // The absent member may still run the previous release.
        let level = status(&client, cluster.leader().await).await.feature_level;
        assert_eq!(level, FEATURE_LEVEL_MIN);

        cluster.start_only(absent).await;
        wait_for_level(&client, &cluster, FEATURE_LEVEL_MAX).await;
        cluster.assert_converged().await;
        client.close().await;
        count += 1;
    }
    assert!(count > 0, "no archive was found");
}
