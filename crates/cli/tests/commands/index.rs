//! Every command on indexes, on one replica.

use serde_json::json;

use crate::house::House;

/// A command on the indexes of `books`.
fn index<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["index"], arguments, &["--collection", "books"]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn index_is_created_altered_and_dropped() {
    let house = House::of(1).await;
    let collection = [
        "catalog",
        "collection",
        "create",
        "books",
        "--field",
        "id:int64,primary",
    ];
    house.works(&[&collection[..], &["--field", "vec:float_vector,dim=8"]].concat());
    let create = index(&["create", "--field", "vec", "--type", "HNSW", "--param", "M=16"]);
    let created = house.works(&create);
    assert!(
        created.starts_with("the index on field vec was created with id "),
        "{created}"
    );
    assert_eq!(house.works(&create), created, "again");

    let described = house.json(&index(&["describe", "vec"]));
    assert_eq!(described["metric_type"], "COSINE");
    assert_eq!(described["params"], json!({"M": "16"}));
    let altered = house.works(&index(&["alter", "vec", "--set", "mmap.enabled=true"]));
    assert_eq!(altered, "index vec was altered\n");
    let listed = house.json(&index(&["list"]));
    assert_eq!((&listed["name"], &listed["version"]), (&json!("vec"), &json!(2)));
    let progress = house.json(&index(&["progress"]));
    assert_eq!(
        (&progress["state"], &progress["total_rows"]),
        (&json!("finished"), &json!(0))
    );
    let progress = house.works(&index(&["progress", "vec"]));
    assert!(progress.starts_with("INDEX  STATE"), "{progress}");
    let segments = house.works(&index(&["progress", "vec", "--segments", "--output", "json"]));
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
        let rejected = house.refused(&arguments);
        assert!(rejected.contains(want), "{arguments:?}: {rejected}");
    }
    assert_eq!(house.works(&index(&["drop", "vec"])), "index vec was dropped\n");
    assert_eq!(
        house.works(&index(&["drop", "vec"])),
        "index vec does not exist\n"
    );
}
