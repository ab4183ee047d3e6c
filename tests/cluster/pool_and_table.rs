//! The pool and the table that the recorded directories and backups hold, from release 0.4.0 on.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest};
use quorate_client::Client;

use crate::support::{TestCluster, channel};

const ROW_KEY: &str = "/tables/jobs/1";
const ROW: &str = r#"{"state":"queued"}"#;

pub(crate) async fn create(cluster: &TestCluster, client: &Client) {
    client.pool("shards").put("s1", "payload", 3).await.unwrap();
    let put = PutRequest {
        key: ROW_KEY.into(),
        value: ROW.into(),
        ..Default::default()
    };
    KvClient::new(channel(&cluster.seeds()[0]))
        .put(put)
        .await
        .unwrap();
}

/// `recording` starts with the version that wrote it.
pub(crate) async fn assert_kept(recording: &str, cluster: &TestCluster, client: &Client) {
    if matches!(
        recording.split(['.', '-']).take(2).collect::<Vec<_>>()[..],
        ["0", "1" | "2" | "3"]
    ) {
        return;
    }
    let item = client.pool("shards").get("s1").await.unwrap().unwrap();
    assert_eq!((&item.payload[..], item.weight), (&b"payload"[..], 3));
    let range = RangeRequest {
        key: ROW_KEY.into(),
        ..Default::default()
    };
    let found = KvClient::new(channel(&cluster.seeds()[0])).range(range).await;
    assert_eq!(found.unwrap().into_inner().kvs[0].value, ROW);
}
