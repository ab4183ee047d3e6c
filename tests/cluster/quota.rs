//! Every replica enforces the storage quota for etcd keys, and compaction frees the space. A defragmentation
//! then frees it on disk.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AlarmRequest, CompactionRequest, DefragmentRequest, PutRequest, StatusRequest,
};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::{TestCluster, channel, kill};

const QUOTA_BYTES: i64 = 1_000_000;
const VALUE_BYTES: usize = 10_000;

/// Overwrites one key and returns the revision.
async fn write(channel: &Channel) -> Result<i64, Status> {
    let put = PutRequest {
        key: "k".into(),
        value: vec![b'v'; VALUE_BYTES].into(),
        ..PutRequest::default()
    };
    let put = KvClient::new(channel.clone()).put(put).await?;
    Ok(put.into_inner().header.unwrap().revision)
}

/// Returns the number of alarms, the bytes in use, and the quota.
async fn quota_status(channel: &Channel) -> (usize, i64, i64) {
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let alarms = maintenance.alarm(AlarmRequest::default()).await.unwrap();
    let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.errors.len(), alarms.get_ref().alarms.len(), "{status:?}");
    (status.errors.len(), status.db_size, status.db_size_quota)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_over_the_quota_are_rejected_until_a_compaction() {
    let cluster = TestCluster::start_with(3, |config| {
        config.argument(format!("--quota-backend-bytes={QUOTA_BYTES}"))
    })
    .await;
    let follower = channel(&cluster.followers().await[0].client_address());
    let leader = cluster.leader().await;
    let at_leader = channel(&leader.client_address());

    let mut last = 0;
    let rejection = loop {
        match write(&follower).await {
            Ok(revision) => last = revision,
            Err(status) => break status,
        }
        assert!(
            last <= 2 * QUOTA_BYTES / VALUE_BYTES as i64,
            "the quota is not enforced"
        );
    };
    let text = "etcdserver: mvcc: database space exceeded";
    assert_eq!(
        (rejection.code(), rejection.message()),
        (Code::ResourceExhausted, text)
    );
    let (alarms, used, quota) = quota_status(&follower).await;
    assert_eq!((alarms, quota), (1, QUOTA_BYTES));
    assert!(
        (QUOTA_BYTES..QUOTA_BYTES + 2 * VALUE_BYTES as i64).contains(&used),
        "{used}"
    );
    // Listing alarms is a linearizable read, so the leader has applied the same writes.
    assert_eq!(quota_status(&at_leader).await, (alarms, used, quota));
    assert_eq!(
        write(&at_leader).await.unwrap_err().code(),
        Code::ResourceExhausted
    );

    // The usage is the same after a restart, which restores it from the log or a snapshot.
    kill(leader).await;
    cluster.restart(leader).await;
    assert_eq!(quota_status(&at_leader).await, (alarms, used, quota));

    let compact = CompactionRequest {
        revision: last,
        physical: false,
    };
    KvClient::new(follower.clone()).compact(compact).await.unwrap();
    write(&follower).await.unwrap();
    assert_eq!(quota_status(&follower).await.0, 0);
    cluster.assert_converged().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_returns_the_disk_space_of_compacted_history() {
    let cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let at_leader = channel(&leader.client_address());
    let mut revision = 0;
    for _ in 0..200 {
        revision = write(&at_leader).await.unwrap();
    }
    let compaction = CompactionRequest {
        revision,
        physical: true,
    };
    KvClient::new(at_leader).compact(compaction).await.unwrap();
    cluster.assert_converged().await;

    for process in cluster.followers().await.into_iter().chain([leader]) {
        let stored_bytes = || -> u64 {
            let directories =
                ["log", "snapshots"].map(|name| process.data_dir().join(name).read_dir().unwrap());
            let files = directories.into_iter().flatten();
            files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
        };
        assert!(stored_bytes() > 200 * VALUE_BYTES as u64);
        let maintenance = MaintenanceClient::new(channel(&process.client_address()));
        let defragment = async |_| maintenance.clone().defragment(DefragmentRequest {}).await;
        for response in futures_util::future::join_all((0..50).map(defragment)).await {
            response.unwrap();
        }
        assert!(stored_bytes() < 10 * VALUE_BYTES as u64, "{}", stored_bytes());
        kill(process).await;
        cluster.restart(process).await;
    }
    cluster.assert_converged().await;
    assert_eq!(
        write(&channel(&leader.client_address())).await.unwrap(),
        revision + 1
    );
}
