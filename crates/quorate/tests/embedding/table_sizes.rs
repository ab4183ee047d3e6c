//! The sizes and rows of the tables, as the CLI and the console get them.

use quorate::{Table, TestCoordinator};
use quorate_client::v1;
use serde_json::{Value, json};

use crate::callers::enable_auth;
use crate::cluster::{Cluster, WAIT};

async fn put_all(coordinator: &TestCoordinator, keys: &[String]) {
    let write = coordinator.leader().transact(|tx| {
        for key in keys {
            tx.put(Table::raw(""), key, &b"abc".to_vec());
        }
        Ok(())
    });
    write.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_current_rows_of_tables_count_and_the_listing_is_bounded() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let list = async || coordinator.client().cluster().tables().await.unwrap();
    let empty = list().await;
    assert_eq!((empty.total, empty.data_version), (0, Some(0)));

    let keys = "/tables/a/1 /tables/a/2/3 /tables/ab/ /tables/a /tables//x /tables0/a/1".split(' ');
    let keys = Vec::from_iter(keys.map(str::to_owned));
    put_all(&coordinator, &keys).await;
    put_all(&coordinator, &keys).await;
    let tables = list().await.tables;
    let sizes = Vec::from_iter(tables.iter().map(|table| (&*table.name, table.rows, table.bytes)));
    assert_eq!(sizes, [("a", 2, 30), ("ab", 1, 14)]);

    let mut keys = Vec::from_iter((0..1_100).map(|number| format!("/tables/t{number}/")));
    keys.push(format!("/tables/{}/", "b".repeat(1_000)));
    keys.push("/quorate/data-version".to_owned());
    put_all(&coordinator, &keys).await;
    let many = list().await;
    assert_eq!(
        (many.total, many.tables.len(), many.data_version),
        (1_103, 1_000, None)
    );
    assert_eq!((many.tables[2].name.len(), many.tables[999].rows), (255, 1));
}

#[tokio::test]
async fn the_console_shows_no_contents_and_hides_names_if_login_is_required() {
    for (is_login_required, name) in [(false, json!("classified")), (true, Value::Null)] {
        let cluster = Cluster::start(1, |_, builder| {
            builder
                .http("127.0.0.1:0")
                .data_version(2)
                .require_login(is_login_required)
        })
        .await;
        cluster.etcd_put("/tables/classified/private", "private").await;
        cluster.at(0).store().raise_data_version(2).await.unwrap();
        enable_auth(&cluster).await;
        let document = WAIT
            .until("the table sizes", async || {
                let response = cluster.http_get(0, "/console.json").await;
                let document: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).unwrap();
                document["tables"].is_object().then_some(document)
            })
            .await;
        let rows = json!([{"name": name, "rows": 1, "bytes": 33}]);
        assert_eq!(
            document["tables"],
            json!({"data_version": 2, "total": 1, "rows": rows})
        );
        assert!(!document.to_string().contains("private"));
        assert_eq!(document.to_string().contains("classified"), !is_login_required);
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_of_rows_is_bounded_and_stays_within_its_prefix() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let mut keys = Vec::from_iter((0..1_001).map(|number| format!("/tables/t/b{number:04}")));
    keys.extend(["/tables/t/a", "/tables/t/c", "/tables/u/b"].map(str::to_owned));
    put_all(&coordinator, &keys).await;
    for (after, rows, want) in [
        (None, 0, (1_000, true)),
        (None, u32::MAX, (1_000, true)),
        (Some(""), 2, (2, true)),
        (Some("b0999"), 1, (1, false)),
        (Some("b1000"), 0, (0, false)),
    ] {
        let request = v1::ListTableRowsRequest {
            table: "t".to_owned(),
            prefix: "b".into(),
            after: after.map(Vec::from),
            rows,
        };
        let page = coordinator.client().cluster().table_rows(request).await.unwrap();
        assert_eq!((page.rows.len(), page.more), want, "{after:?} {rows}");
        assert!(page.rows.iter().all(|row| row.key.starts_with(b"b")));
    }
}
