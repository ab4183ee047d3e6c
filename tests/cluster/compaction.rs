//! Automatic compaction of the etcd history, across a leader change.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{TestCluster, WAIT, channel, kill};

/// Writes the key and returns the revision.
async fn write(kv: &mut KvClient<Channel>, value: &str) -> i64 {
    let put = PutRequest {
        key: "k".into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    };
    kv.put(put).await.unwrap().into_inner().header.unwrap().revision
}

/// Waits until `revision` is compacted, and checks that the key still has the value `last`.
async fn wait_until_compacted(kv: &mut KvClient<Channel>, revision: i64, last: &str) {
    let read = |revision| RangeRequest {
        key: "k".into(),
        revision,
        ..RangeRequest::default()
    };
    WAIT.until("the compaction", async || kv.range(read(revision)).await.is_err())
        .await;
    let status = kv.range(read(revision)).await.unwrap_err();
    let text = "etcdserver: mvcc: required revision has been compacted";
    assert_eq!((status.code(), status.message()), (Code::OutOfRange, text));
    let now = kv.range(read(0)).await.unwrap().into_inner();
    assert_eq!(now.kvs[0].value, last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_compaction_continues_under_the_next_leader() {
    let cluster = TestCluster::start_with(3, |config| {
        config
            .argument("--auto-compaction-mode=periodic")
            .argument("--auto-compaction-retention=1s")
    })
    .await;
    let follower = cluster.followers().await[0].client_address();
    let mut kv = KvClient::new(channel(&follower));
    let first = write(&mut kv, "1").await;
    write(&mut kv, "2").await;
    wait_until_compacted(&mut kv, first, "2").await;

    let leader = cluster.leader().await;
    kill(leader).await;
    let third = write(&mut kv, "3").await;
    write(&mut kv, "4").await;
    wait_until_compacted(&mut kv, third, "4").await;
    cluster.restart(leader).await;
    cluster.assert_converged().await;
}
