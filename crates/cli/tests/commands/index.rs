//! Tests of every `quorate index` command, on one replica.

use serde_json::json;

use crate::test_cluster::TestCluster;

fn index<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["index"], arguments, &["--collection", "books"]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn index_is_created_altered_and_dropped() {
    let cluster = TestCluster::start(1).await;
    cluster.create_collection("books", &[]);

    let create = index(&["create", "--field", "vec", "--type", "HNSW", "--param", "M=16"]);
    let created = cluster.succeeds(&create);
    assert!(
        created.starts_with("the index on field vec was created with id "),
        "{created}"
    );
    assert_eq!(
        cluster.succeeds(&create),
        created,
        "creating it again has no effect"
    );

    let described = cluster.json(&index(&["describe", "vec"]));
    assert_eq!(described["metric_type"], "COSINE");
    assert_eq!(described["params"], json!({"M": "16"}));
    let altered = cluster.succeeds(&index(&["alter", "vec", "--set", "mmap.enabled=true"]));
    assert_eq!(altered, "index vec was altered\n");
    let listed = cluster.json(&index(&["list"]));
    assert_eq!((&listed["name"], &listed["version"]), (&json!("vec"), &json!(2)));
    let progress = cluster.json(&index(&["progress"]));
    assert_eq!(
        (&progress["state"], &progress["total_rows"]),
        (&json!("finished"), &json!(0))
    );
    let progress = cluster.succeeds(&index(&["progress", "vec"]));
    assert!(progress.starts_with("INDEX  STATE"), "{progress}");
    let segments = cluster.succeeds(&index(&["progress", "vec", "--segments", "--output", "json"]));
    assert_eq!(segments, "");

    let rejected = [
        (index(&["create", "--field", "vec"]), "REASON_INDEX_EXISTS"),
        (
            index(&["create", "--field", "vec", "--type", "FLAT"]),
            "REASON_INDEX_EXISTS",
        ),
        (index(&["create", "--field", "no"]), "REASON_INVALID_INDEX"),
        (
            index(&["create", "--field", "vec", "--type", "hnsw"]),
            "index_type is not one of AUTOINDEX",
        ),
        (index(&["alter", "vec", "--set", "M=8"]), "REASON_INVALID_INDEX"),
        (index(&["describe", "no"]), "REASON_INDEX_NOT_FOUND"),
        (index(&["progress", "no"]), "REASON_INDEX_NOT_FOUND"),
        (
            vec!["index", "list", "--collection", "no"],
            "REASON_COLLECTION_NOT_FOUND",
        ),
    ];
    for (arguments, want) in rejected {
        let rejected = cluster.fails(&arguments);
        assert!(rejected.contains(want), "{arguments:?}: {rejected}");
    }
    assert_eq!(
        cluster.succeeds(&index(&["drop", "vec"])),
        "index vec was dropped\n"
    );
    assert_eq!(
        cluster.succeeds(&index(&["drop", "vec"])),
        "index vec does not exist\n"
    );
}
