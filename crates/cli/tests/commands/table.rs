//! Tests of `quorate table get`.

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use serde_json::json;

use crate::auth::enable_auth;
use crate::test_cluster::{TestCluster, words};

async fn put(cluster: &TestCluster, key: &str, value: &[u8]) {
    let address = format!("http://{}", cluster.local.seeds()[0]);
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value.to_vec().into(),
        ..Default::default()
    };
    KvClient::connect(address).await.unwrap().put(put).await.unwrap();
}

fn keys(cluster: &TestCluster, line: &str) -> Vec<String> {
    let rows = cluster.json_rows(&words(line));
    Vec::from_iter(rows.iter().map(|row| row["key"].as_str().unwrap().to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn root_prints_a_table_a_prefix_or_one_row() {
    let cluster = TestCluster::start(1).await;
    put(&cluster, "/tables/jobs/a/1", br#"{"id":1}"#).await;
    put(&cluster, "/tables/jobs/a/10", b"\xff").await;
    put(&cluster, "/tables/jobs/b/1", b"2").await;
    put(&cluster, "/tables/jobs2/a/2", b"3").await;
    assert_eq!(keys(&cluster, "table get jobs"), ["a/1", "a/10", "b/1"]);
    assert!(keys(&cluster, "table get job").is_empty());
    assert_eq!(
        cluster.succeeds(&words("table get jobs --prefix a/")),
        "KEY   REVISION  VALUE\n\
         a/1          2  {\"id\":1}\n\
         a/10         3  (1 bytes that are not UTF-8)\n"
    );
    assert_eq!(
        cluster.json(&words("table get jobs a/1")),
        json!({"key": "a/1", "value": r#"{"id":1}"#, "value_bytes": 8, "revision": 2})
    );
    let error = cluster.fails(&words("table get jobs a/"));
    assert!(error.contains(r#"has no row "a/""#), "{error}");

    enable_auth(&cluster.local.seeds()[0]).await;
    let error = cluster.fails(&words("table get jobs"));
    assert!(error.contains("needs a login"), "{error}");
    assert_eq!(keys(&cluster, "table get jobs b/1 --user root:se:cret"), ["b/1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_several_pages_has_each_row_once() {
    let cluster = TestCluster::start(1).await;
    let want = ["", "a", "b", "c", "d", "e"];
    for key in want {
        put(&cluster, &format!("/tables/files/{key}"), &vec![0xff; 1 << 20]).await;
    }
    assert_eq!(keys(&cluster, "table get files"), want);
}
