//! Tests of every `quorate catalog` command, on one replica.

use std::fs;

use serde_json::{Value, json};

use crate::test_cluster::{TestCluster, words};

const COLLECTION: [&str; 2] = ["catalog", "collection"];

fn collection<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&COLLECTION, arguments].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn collection_is_created_altered_renamed_and_dropped() {
    let cluster = TestCluster::start(1).await;
    let create = collection(&[
        "create",
        "books",
        "--field",
        "id:int64,primary,auto_id",
        "--field",
        "title:varchar,max_length=64,nullable,default=\"a, \\\"b\\\"\"",
        "--field",
        "vec:float_vector,dim=8",
        "--shards",
        "2",
        "--description",
        "all of them",
        "--property",
        "ttl=60",
        "--consistency",
        "strong",
    ]);
    let created = cluster.succeeds(&create);
    assert!(
        created.starts_with("collection books was created with id "),
        "{created}"
    );
    assert!(created.ends_with(" and 2 shards\n"), "{created}");
    // As in Milvus, repeating the same create succeeds, and another schema under the same name fails.
    assert_eq!(cluster.succeeds(&create), created);
    let other = [&create[..], &["--dynamic-fields"]].concat();
    let rejected = cluster.fails(&other);
    assert!(rejected.contains("REASON_COLLECTION_EXISTS"), "{rejected}");

    let described = cluster.json(&collection(&["describe", "books"]));
    let id = described["collection_id"].as_u64().unwrap();
    assert_eq!(described["description"], "all of them");
    assert_eq!(described["consistency_level"], "strong");
    assert_eq!(described["properties"], json!({"ttl": "60"}));
    assert_eq!(described["shards"].as_array().unwrap().len(), 2);
    assert_eq!(described["schema"]["fields"][1]["default_value"], "a, \"b\"");
    assert_eq!(described["schema"]["fields"][2]["dimension"], 8);
    assert_eq!(described["read"]["leader_contact_ms"], Value::Null);
    let by_id = cluster.json(&collection(&["describe", "--id", &id.to_string()]));
    assert_eq!(by_id["name"], "books");
    let table = cluster.succeeds(&collection(&["describe", "books"]));
    assert!(
        table.contains("\n101  title  varchar       nullable,max_length=64,default=\"a, \\\"b\\\"\"\n"),
        "{table}"
    );

    // The schema that `describe` prints is accepted by `--schema`.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("schema.json");
    fs::write(&file, described["schema"].to_string()).unwrap();
    let file = file.to_str().unwrap();
    let copy = cluster.json(&collection(&["create", "copies", "--schema", file]));
    assert!(copy["collection_id"].as_u64().unwrap() > id);
    let copied = cluster.json(&collection(&["describe", "copies"]));
    assert_eq!(copied["schema"], described["schema"]);

    cluster.succeeds(&collection(&[
        "alter",
        "books",
        "--set",
        "a=b",
        "--remove",
        "ttl",
        "--description",
        "x\u{1b}[2J",
    ]));
    let altered = cluster.json(&collection(&["describe", "books"]));
    assert_eq!(altered["properties"], json!({"a": "b"}));
    assert_eq!(altered["description"], "x\u{1b}[2J");
    let raw = cluster.succeeds(&collection(&["describe", "books", "--output", "json"]));
    let table = cluster.succeeds(&collection(&["describe", "books"]));
    assert!(
        !raw.contains('\u{1b}') && !table.contains('\u{1b}'),
        "control characters are escaped"
    );
    assert!(table.contains("x\\u{1b}[2J"), "{table}");

    assert_eq!(cluster.succeeds(&collection(&["has", "books"])), "true\n");
    assert_eq!(
        cluster.succeeds(&collection(&["rename", "books", "novels"])),
        "collection books was renamed to novels\n"
    );
    assert_eq!(cluster.succeeds(&collection(&["has", "books"])), "false\n");
    assert_eq!(cluster.json(&collection(&["has", "novels"]))["exists"], true);
    let listed = cluster.succeeds(&collection(&["list"]));
    assert!(listed.starts_with("NAME"), "{listed}");
    let listed = cluster.json_rows(&collection(&["list"]));
    let names: Vec<&Value> = listed.iter().map(|row| &row["name"]).collect();
    assert_eq!(names, ["copies", "novels"]);

    assert_eq!(
        cluster.succeeds(&collection(&["drop", "novels"])),
        "collection novels was dropped\n"
    );
    assert_eq!(
        cluster.succeeds(&collection(&["drop", "novels"])),
        "collection novels does not exist\n"
    );
    assert_eq!(
        cluster.json(&collection(&["drop", "copies"])),
        json!({"existed": true})
    );
    assert_eq!(cluster.succeeds(&collection(&["list", "--output", "json"])), "");
    let missing = cluster.fails(&collection(&["describe", "novels"]));
    assert!(missing.contains("REASON_COLLECTION_NOT_FOUND"), "{missing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_partitions_and_aliases() {
    let cluster = TestCluster::start(1).await;
    let created = cluster.succeeds(&words("catalog database create library --property owner=me"));
    assert!(
        created.starts_with("database library was created with id "),
        "{created}"
    );
    cluster.succeeds(&words(
        "catalog database alter library --set owner=you --set note=",
    ));
    let described = cluster.json(&["catalog", "database", "describe", "library"]);
    assert_eq!(described["properties"], json!({"note": "", "owner": "you"}));
    assert_eq!(
        cluster.succeeds(&["catalog", "database", "has", "library"]),
        "true\n"
    );
    assert_eq!(
        cluster.succeeds(&["catalog", "database", "has", "archive"]),
        "false\n"
    );
    let table = cluster.succeeds(&["catalog", "database", "list"]);
    assert_eq!(table.lines().count(), 3, "{table}");

    let fields = words("--field id:int64,primary --field vec:float_vector,dim=8 --database library");
    for name in ["books", "novels"] {
        cluster.succeeds(&[&collection(&["create", name])[..], &fields].concat());
    }
    let rejected = cluster.fails(&["catalog", "database", "drop", "library"]);
    assert!(rejected.contains("REASON_DATABASE_NOT_EMPTY"), "{rejected}");
    cluster.succeeds(&collection(&words(
        "rename novels novels --database library --to-database default",
    )));
    assert_eq!(cluster.succeeds(&collection(&["has", "novels"])), "true\n");

    let scope_flags = ["--collection", "books", "--database", "library"];
    let partition =
        |arguments: &[&'static str]| [&["catalog", "partition"], arguments, &scope_flags].concat();
    let id = cluster.json(&partition(&["create", "y2026"]))["partition_id"].clone();
    assert!(id.is_u64());
    let described = cluster.json(&partition(&["describe", "y2026"]));
    assert_eq!(
        (&described["partition_id"], &described["name"]),
        (&id, &json!("y2026"))
    );
    let missing = cluster.fails(&partition(&["describe", "y2027"]));
    assert!(missing.contains("REASON_PARTITION_NOT_FOUND"), "{missing}");
    assert_eq!(cluster.succeeds(&partition(&["has", "y2026"])), "true\n");
    assert_eq!(cluster.succeeds(&partition(&["has", "y2027"])), "false\n");
    let names: Vec<Value> = cluster
        .json_rows(&partition(&["list"]))
        .iter()
        .map(|row| row["name"].clone())
        .collect();
    assert_eq!(names, ["_default", "y2026"]);
    assert_eq!(
        cluster.succeeds(&partition(&["drop", "y2026"])),
        "partition y2026 was dropped\n"
    );
    let undroppable = cluster.fails(&partition(&["drop", "_default"]));
    assert!(undroppable.contains("REASON_PARTITION_FIXED"), "{undroppable}");

    let alias = |arguments: &[&'static str]| [&["catalog", "alias"], arguments].concat();
    cluster.succeeds(&alias(&["create", "latest", "--collection", "novels"]));
    let described = cluster.json(&alias(&["describe", "latest"]));
    assert_eq!(described["collection"], "novels");
    assert_eq!(cluster.succeeds(&alias(&["has", "latest"])), "true\n");
    assert_eq!(cluster.succeeds(&alias(&["has", "novels"])), "false\n");
    cluster.succeeds(&[&collection(&["create", "news"])[..], &fields[..4]].concat());
    cluster.succeeds(&alias(&["alter", "latest", "--collection", "news"]));
    let listed = cluster.succeeds(&alias(&["list", "--collection", "news"]));
    assert!(listed.contains("\nlatest  news"), "{listed}");
    assert_eq!(
        cluster.succeeds(&alias(&["list", "--collection", "novels", "--output", "json"])),
        ""
    );
    assert_eq!(cluster.json_rows(&alias(&["list"])).len(), 1);
    assert_eq!(
        cluster.succeeds(&alias(&["drop", "latest"])),
        "alias latest was dropped\n"
    );
    assert_eq!(
        cluster.succeeds(&alias(&["drop", "latest"])),
        "alias latest does not exist\n"
    );

    cluster.succeeds(&collection(&["drop", "books", "--database", "library"]));
    assert_eq!(
        cluster.succeeds(&["catalog", "database", "drop", "library"]),
        "database library was dropped\n"
    );
}
